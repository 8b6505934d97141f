//! Identification of the node behind a socket address.
//!
//! iroh dials by public key, but every iroh endpoint presents its key in the TLS handshake before
//! the client authenticates. [`server_key`] starts a plain QUIC handshake, records that key and
//! aborts. The key is only a claim until [`authenticate`] has dialled it and both sides have proved
//! the secret.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use id_client::{Client, FailKind, crypto_provider};
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
    version::META_ALPN,
};
use iroh::Endpoint;
use noq::crypto::rustls::QuicClientConfig;
use rustls::{
    CertificateError, DigitallySignedStruct, SignatureScheme,
    client::{
        ResolvesClientCert,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime, alg_id},
    sign::{CertifiedKey, public_key_to_spki},
};
use tokio::time::timeout;

/// Timeout of the key handshake. Origin: QUIC retransmits after one second; later attempts are the
/// caller's.
const KEY_TIMEOUT: Duration = Duration::from_millis(2500);
/// Timeout of the authentication. Origin: two round trips and two retransmissions.
const AUTH_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why an address yields no peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("no response on this UDP port")]
    NoResponse,
    #[error("cannot start a handshake: {0}")]
    Local(String),
    #[error("handshake refused: not an id node, or overloaded")]
    Refused,
    #[error("node {} is excluded by the access lists", .0.fmt_short())]
    Denied(PublicKey),
    #[error("node {} has another topic or secret", .0.fmt_short())]
    OtherNetwork(PublicKey),
    #[error("node {} is too old to prove the secret: upgrade it, or use ID@HOST:PORT", .0.fmt_short())]
    TooOld(PublicKey),
    #[error("authentication of node {} failed: {}", .0.fmt_short(), .1.as_str())]
    Failed(PublicKey, FailKind),
}

/// Returns the public key that the QUIC server at `addr` presents. Reveals neither this node's id
/// nor its network.
pub(super) async fn server_key(
    endpoint: &Endpoint,
    addr: SocketAddr,
) -> Result<PublicKey, ProbeError> {
    let recorder = Arc::new(KeyRecorder::default());
    let handshake = connect(endpoint, addr, recorder.clone())
        .map_err(|error| ProbeError::Local(error.to_string()))?;
    // The handshake always fails. Its error is dropped, because it may contain text from the
    // server.
    let _ = timeout(KEY_TIMEOUT, handshake).await.map_err(|_| ProbeError::NoResponse)?;
    recorder.0.get().copied().ok_or(ProbeError::Refused)
}

/// Verifies that the node `id` at `addr` is a member of `network`.
pub(super) async fn authenticate(
    endpoint: &Endpoint,
    network: &Network,
    id: PublicKey,
    addr: SocketAddr,
) -> Result<(), ProbeError> {
    let client =
        Client::new(endpoint.clone()).with_network(network.clone()).with_timeout(AUTH_TIMEOUT);
    let result = client.authenticate(EndpointAddr::new(id).with_ip_addr(addr)).await;
    result.map_err(|error| match error.kind {
        FailKind::NotMember => ProbeError::OtherNetwork(id),
        FailKind::Unsupported => ProbeError::TooOld(id),
        kind => ProbeError::Failed(id, kind),
    })
}

/// Starts a handshake from a temporary socket on the endpoint's IP address. The socket closes with
/// the connection.
fn connect(
    endpoint: &Endpoint,
    addr: SocketAddr,
    recorder: Arc<KeyRecorder>,
) -> Result<noq::Connecting, Box<dyn std::error::Error + Send + Sync>> {
    let mut tls = rustls::ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(recorder)
        .with_client_cert_resolver(Arc::new(NoClientKey));
    tls.alpn_protocols = vec![META_ALPN.to_vec()];
    let config = noq::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    let local = endpoint.bound_sockets().into_iter().find(|it| it.is_ipv4() == addr.is_ipv4());
    let mut local = local.ok_or("no socket of this IP version")?;
    local.set_port(0);
    Ok(noq::Endpoint::client(local)?.connect_with(config, addr, &addr.ip().to_string())?)
}

/// A verifier that records the server's raw public key (RFC 7250) and rejects every server.
#[derive(Debug, Default)]
struct KeyRecorder(OnceLock<PublicKey>);

const REJECTED: rustls::Error = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);

impl ServerCertVerifier for KeyRecorder {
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
            let _ = self.0.set(key);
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
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(REJECTED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// A client identity without a key. iroh responds only to clients that offer the raw public key
/// certificate type.
#[derive(Debug)]
struct NoClientKey;

impl ResolvesClientCert for NoClientKey {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }

    fn has_certs(&self) -> bool {
        false
    }
}
