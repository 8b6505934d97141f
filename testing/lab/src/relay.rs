//! A relay as iroh's own are: over TLS and with address discovery, if there is a certificate; else over plain HTTP.

use std::{net::SocketAddr, num::NonZeroU32, path::PathBuf, sync::Arc};

use anyhow::{Context, Result};
use clap::Args;
use iroh_relay::{
    defaults::{DEFAULT_HTTP_PORT, DEFAULT_RELAY_QUIC_PORT},
    server::{
        Access, AccessControl, CertConfig, ClientRateLimit, ClientRequest, QuicConfig, RelayConfig,
        Server, ServerConfig, TlsConfig,
    },
    tls::default_provider,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

/// One relay.
#[derive(Debug, Args)]
pub(crate) struct Relay {
    /// Where it listens
    #[arg(long, value_name = "ADDR:PORT")]
    bind: SocketAddr,
    /// Where its certificate and key are: default.crt and default.key, as iroh-relay's program calls them
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// Admit only clients with this token
    #[arg(long)]
    token: Option<String>,
    /// Bytes per second that each client may send
    #[arg(long, value_name = "BYTES")]
    rate_limit: Option<NonZeroU32>,
}

/// The `access.shared_token` of iroh-relay's program.
#[derive(Debug)]
struct SharedToken(String);

impl AccessControl for SharedToken {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        match request.auth_token() {
            Some(token) if token == self.0 => Access::Allow,
            _ => Access::Deny { reason: None },
        }
    }
}

impl Relay {
    /// Says `ready` once it listens, and serves until it is killed.
    pub(crate) async fn run(&self) -> Result<()> {
        let mut server = Server::spawn(self.config()?).await?;
        println!("ready");
        server.join().await??;
        Ok(())
    }

    /// What iroh-relay's program makes of `packaging/relay/iroh-relay.toml`.
    fn config(&self) -> Result<ServerConfig> {
        let mut config = ServerConfig::default();
        let mut relay = RelayConfig::new(self.bind);
        relay.limits.client_rx = self.rate_limit.map(ClientRateLimit::new);
        if let Some(token) = &self.token {
            relay.access = Arc::new(SharedToken(token.clone()));
        }
        let Some(dir) = &self.cert_dir else {
            config.relay = Some(relay);
            return Ok(config);
        };
        let certs = CertificateDer::pem_file_iter(dir.join("default.crt"))
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .context("no certificate")?;
        let key = PrivateKeyDer::from_pem_file(dir.join("default.key")).context("no key")?;
        let server_config = rustls::ServerConfig::builder_with_provider(default_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(certs, key)?;
        relay.http_bind_addr.set_port(DEFAULT_HTTP_PORT);
        relay.tls = Some(TlsConfig::new(self.bind, CertConfig::Manual { server_config }));
        config.relay = Some(relay);
        config.quic = Some(QuicConfig::new((self.bind.ip(), DEFAULT_RELAY_QUIC_PORT)));
        Ok(config)
    }
}
