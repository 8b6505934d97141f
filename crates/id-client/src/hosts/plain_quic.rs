//! QUIC handshakes with a node from a temporary socket. They can do two things that an iroh
//! endpoint cannot: dial a node whose key is unknown, and dial exactly one address.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use id_proto::{
    iroh_base::{PublicKey, SecretKey, Signature},
    version::META_ALPN,
};
use iroh::Endpoint;
use noq::crypto::rustls::QuicClientConfig;
use rustls::{
    CertificateError, DigitallySignedStruct, SignatureScheme,
    client::{
        AlwaysResolvesClientRawPublicKeys,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, alg_id},
    sign::{CertifiedKey, public_key_to_spki},
};

use crate::crypto_provider;

/// The bytes before the seed in the PKCS #8 form of an Ed25519 key. Origin: RFC 8410, 10.3.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// Maximum number of unread bytes per connection. Origin: a guess. No stream on these
/// connections is read.
const RECEIVE_WINDOW: u32 = 64 * 1024;

/// The additional ALPN that marks a handshake which only reads the server's key. A busy node
/// refuses such handshakes before others.
pub const KEY_ALPN: &[u8] = b"id/key";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Returns whether `peer` completes a handshake at exactly this address, without hole punching. The
/// caller sets the timeout.
pub async fn responds_at(endpoint: &Endpoint, peer: PublicKey, addr: SocketAddr) -> bool {
    let start = |it: PlainQuic| it.connect(peer);
    match PlainQuic::bind(endpoint, addr).and_then(start) {
        Ok(connecting) => connecting.await.is_ok(),
        Err(_) => false,
    }
}

/// A socket for connections to one address. It closes when its last connection does.
#[derive(Debug)]
pub(super) struct PlainQuic {
    socket: noq::Endpoint,
    server: SocketAddr,
}

impl PlainQuic {
    /// Binds a socket on the IP address of `endpoint`.
    pub(super) fn bind(endpoint: &Endpoint, server: SocketAddr) -> Result<Self, Error> {
        let local =
            endpoint.bound_sockets().into_iter().find(|it| it.is_ipv4() == server.is_ipv4());
        let mut local = local.ok_or("no socket of this IP version")?;
        local.set_port(0);
        Ok(Self { socket: noq::Endpoint::client(local)?, server })
    }

    /// Returns the key that the server claims, and aborts the handshake.
    pub(super) async fn server_key(&self) -> Result<Option<PublicKey>, Error> {
        let verifier = Arc::new(Verifier::default());
        // The error is dropped, because it may contain text from the server.
        let _ = self.start(verifier.clone())?.await;
        Ok(verifier.presented.get().copied())
    }

    fn connect(&self, peer: PublicKey) -> Result<noq::Connecting, Error> {
        self.start(Arc::new(Verifier { expected: Some(peer), ..Verifier::default() }))
    }

    /// Starts a handshake under a new key.
    fn start(&self, verifier: Arc<Verifier>) -> Result<noq::Connecting, Error> {
        let key = SecretKey::generate();
        let provider = crypto_provider();
        let hint = verifier.expected.is_none().then(|| KEY_ALPN.to_vec());
        let pkcs8 = PrivateKeyDer::Pkcs8([PKCS8_PREFIX, &key.to_bytes()].concat().into());
        let spki = public_key_to_spki(&alg_id::ED25519, key.public().as_bytes()).to_vec();
        let key =
            CertifiedKey::new(vec![spki.into()], provider.key_provider.load_private_key(pkcs8)?);
        let mut tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                key.into(),
            )));
        tls.alpn_protocols = vec![META_ALPN.to_vec()];
        tls.alpn_protocols.extend(hint);
        let mut config = noq::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
        let mut transport = noq::TransportConfig::default();
        transport.receive_window(RECEIVE_WINDOW.into()).datagram_receive_buffer_size(None);
        transport.mtu_discovery_config(None);
        config.transport_config(transport.into());
        Ok(self.socket.connect_with(config, self.server, &self.server.ip().to_string())?)
    }
}

/// A verifier that records the server's raw public key (RFC 7250), and accepts only the expected one.
#[derive(Debug, Default)]
struct Verifier {
    expected: Option<PublicKey>,
    presented: OnceLock<PublicKey>,
}

const REJECTED: rustls::Error = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        spki: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(bytes) = spki.last_chunk::<32>()
            && *public_key_to_spki(&alg_id::ED25519, bytes) == **spki
            && let Ok(key) = PublicKey::from_bytes(bytes)
        {
            let _ = self.presented.set(key);
            if self.expected == Some(key) {
                return Ok(ServerCertVerified::assertion());
            }
        }
        Err(REJECTED)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(REJECTED)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let signature = Signature::from_bytes(signed.signature().try_into().map_err(|_| REJECTED)?);
        self.expected.ok_or(REJECTED)?.verify(message, &signature).map_err(|_| REJECTED)?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
