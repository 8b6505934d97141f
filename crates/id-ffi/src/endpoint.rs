//! Binds and closes the endpoint of a node.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use id_discovery::{DataDir, Relay};
use iroh::{
    Endpoint,
    endpoint::{BindOpts, Builder},
    tls::CaTlsConfig,
};
use tokio::{task::spawn_blocking, time::timeout};
use tracing::warn;

use crate::error::{Result, failed, invalid};

/// Time to wait for the endpoint to close. Origin: live peers acknowledge within a round trip; iroh
/// would wait 3 s for dead ones.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Binds an endpoint to `addr`, or else to all interfaces. With a data directory, it has the same
/// identity as in the last run, and if possible the same port.
pub(crate) async fn bind(
    relay: &Relay,
    addr: Option<&str>,
    dir: Option<&DataDir>,
) -> Result<Endpoint> {
    let key = dir.map(DataDir::identity).transpose().map_err(failed)?;
    let roots = match relay {
        Relay::Disabled => CaTlsConfig::embedded(),
        Relay::Default | Relay::Custom(_) => system_roots().await,
    };
    let builder = || {
        let builder = Endpoint::builder(relay.clone()).ca_tls_config(roots.clone());
        key.clone().into_iter().fold(builder, Builder::secret_key)
    };
    if let Some(addr) = addr {
        let builder = builder().clear_ip_transports().bind_addr(addr).map_err(invalid)?;
        return builder.bind().await.map_err(failed);
    }
    if let Some(port) = dir.and_then(DataDir::last_port)
        && let Ok(endpoint) = listen_on_all(builder(), port)?.bind().await
    {
        return Ok(endpoint);
    }
    builder().bind().await.map_err(failed)
}

/// Closes an endpoint. Unresponsive peers are awaited in the background.
pub(crate) async fn close(endpoint: Endpoint) {
    let _ = timeout(CLOSE_TIMEOUT, tokio::spawn(async move { endpoint.close().await })).await;
}

/// Listens on all IPv4 and, if available, IPv6 interfaces.
fn listen_on_all(builder: Builder, port: u16) -> Result<Builder> {
    let optional = BindOpts::default().set_is_required(false);
    let builder = builder.bind_addr((Ipv4Addr::UNSPECIFIED, port)).map_err(failed)?;
    builder.bind_addr_with_opts((Ipv6Addr::UNSPECIFIED, port), optional).map_err(failed)
}

/// Returns Mozilla's root certificates and the system's, among which may be an operator's own.
async fn system_roots() -> CaTlsConfig {
    let found = spawn_blocking(rustls_native_certs::load_native_certs).await.unwrap_or_default();
    for error in &found.errors {
        warn!(%error, "cannot read the system's root certificates: relays may be rejected");
    }
    CaTlsConfig::embedded().with_extra_roots(found.certs)
}
