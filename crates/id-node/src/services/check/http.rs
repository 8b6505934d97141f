//! The request of an HTTP check. It follows no redirect and, like Kubernetes' probe, reads the start
//! of the body and accepts any certificate.

use std::{future::poll_fn, pin::Pin, sync::Arc};

use anyhow::{Result, ensure};
use hyper::{
    Request, Response,
    body::{Body, Incoming},
    header,
    http::uri::{Authority, PathAndQuery},
};
use id_discovery::daemon::fetch;
use id_settings::service::{Host, Spec};
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        self, ClientConfig, DigitallySignedStruct, SignatureScheme,
        client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        pki_types::{CertificateDer, ServerName, UnixTime},
    },
};
use tokio_util::either::Either;

/// Maximum length of a response head. Origin: hyper's default; a backend may send large cookies.
const MAX_HEAD_LEN: usize = 408 << 10;
/// The most that is read of a body. Origin: Kubernetes' probe.
const MAX_BODY_LEN: usize = 10 << 10;

pub(super) async fn get(socket: TcpStream, path: &PathAndQuery, spec: &Spec) -> Result<()> {
    let host = match (&spec.http.host, &spec.backend.host) {
        (Some(host), _) => host.clone(),
        (None, Host::Name(_)) => spec.backend.to_string().parse()?,
        (None, _) => socket.peer_addr()?.to_string().parse()?,
    };
    let request = Request::get(path.as_str())
        .header(header::HOST, host.as_str())
        .header(header::USER_AGENT, "id-node")
        .header(header::CONNECTION, "close")
        .body(String::new())?;
    let stream = match spec.http.uses_tls {
        true => Either::Left(Box::new(start_tls(socket, &host).await?)),
        false => Either::Right(socket),
    };
    let judge = async |response: Response<Incoming>| {
        let (head, body) = response.into_parts();
        let (status, read) = (head.status, skip(body).await);
        let is_expected = match &spec.http.statuses[..] {
            [] => status.is_success(),
            ranges => ranges.iter().any(|it| it.contains(&status.as_u16())),
        };
        ensure!(is_expected, "HTTP status {status}");
        read
    };
    fetch(stream, request, MAX_HEAD_LEN, judge).await?
}

async fn skip(mut body: Incoming) -> Result<()> {
    let mut len = 0;
    while len < MAX_BODY_LEN
        && let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
    {
        len += frame?.data_ref().map_or(0, bytes::Bytes::len);
    }
    Ok(())
}

async fn start_tls(socket: TcpStream, host: &Authority) -> Result<TlsStream<TcpStream>> {
    let provider = id_client::compatible_crypto_provider();
    let verifier = AnyCertificate(provider.signature_verification_algorithms.supported_schemes());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let name = ServerName::try_from(host.host().trim_matches(['[', ']']).to_owned())?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, socket).await?)
}

/// A verifier for backends, whose certificates rarely name the address at which they are checked.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use id_settings::service::Check;
    use rustls::{
        ServerConfig,
        pki_types::PrivateKeyDer,
        sign::{CertifiedKey, SingleCertAndKey},
    };
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Returns a check with these options, and the server's end of its connection.
    async fn start(options: &str) -> (impl Future<Output = Result<(), String>> + use<>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let spec: Spec = format!("web=1,check=/up{options}").parse().unwrap();
        let check = async move {
            let Check::Http(path) = &spec.check else { panic!() };
            if !spec.http.uses_tls {
                socket.readable().await.unwrap();
            }
            get(socket, path, &spec).await.map_err(|it| it.to_string())
        };
        (check, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn status_and_body_decide() {
        let endless =
            format!("200 OK\r\nContent-Length: 99999\r\n\r\n{}", "x".repeat(MAX_BODY_LEN));
        for (options, response, is_up) in [
            ("", "200 OK\r\n\r\nfine", true),
            ("", "302 Found\r\n\r\n", false),
            (",status=200-399", "302 Found\r\n\r\n", true),
            (",status=200,status=401", "401 No\r\n\r\n", true),
            (",status=401", "200 OK\r\n\r\n", false),
            ("", "200 OK\r\nContent-Length: 9\r\n\r\ncut", false),
            ("", &endless, true),
        ] {
            let (check, mut server) = start(options).await;
            // This server responds before the request, and never reads it.
            server.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            drop(server);
            assert_eq!(check.await.is_ok(), is_up, "{options}: {response:.40}");
        }
    }

    #[tokio::test]
    async fn check_waits_for_the_body() {
        let (check, mut server) = start("").await;
        let mut check = pin!(check);
        server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n").await.unwrap();
        tokio::select! {
            result = &mut check => panic!("{result:?}"),
            _ = server.read_u8() => assert!(check.as_mut().now_or_never().is_none()),
        }
        server.write_all(b"ok").await.unwrap();
        assert_eq!(check.await, Ok(()));
    }

    #[tokio::test]
    async fn host_goes_into_the_handshake_and_the_request() {
        const ED25519_PKCS8: &[u8] =
            b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        let provider = id_client::crypto_provider();
        let key = PrivateKeyDer::Pkcs8([ED25519_PKCS8, &[1; 32]].concat().into());
        let key = provider.key_provider.load_private_key(key).unwrap();
        let certified = SingleCertAndKey::from(CertifiedKey::new(vec![vec![0].into()], key));
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(certified));
        let (check, server) = start(",tls=true,host=wiki.example:8443").await;
        let serve = async {
            let mut stream = TlsAcceptor::from(Arc::new(config)).accept(server).await.unwrap();
            assert_eq!(stream.get_ref().1.server_name(), Some("wiki.example"));
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nfine").await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let (result, request) = tokio::join!(check, serve);
        assert_eq!(result, Ok(()));
        assert!(
            request.starts_with("GET /up HTTP/1.1\r\nhost: wiki.example:8443\r\n"),
            "{request}"
        );
    }
}
