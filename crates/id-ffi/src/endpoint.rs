//! Binds and closes the endpoint of a node.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use id_discovery::{DataDir, Hubs, Relay};
use iroh::{
    Endpoint,
    endpoint::{BindOpts, Builder},
    tls::CaTlsConfig,
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tracing::warn;

use crate::error::{Result, failed, invalid};

/// Time to wait for the endpoint to close. Origin: live peers acknowledge within a round trip; iroh
/// would wait 3 s for dead ones.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay between attempts to bind a fixed port. Origin: iroh released one after 2 ms.
const BIND_INTERVAL: Duration = Duration::from_millis(20);
/// Number of such attempts. Origin: together as long as [`CLOSE_TIMEOUT`].
const MAX_BIND_ATTEMPTS: usize = 25;

/// Binds an endpoint to `addr`, or else to all interfaces. With a data directory, it has the same
/// identity as in the last run, and if possible the same port.
pub(crate) async fn bind(
    (relay, hubs): (&Relay, Option<Hubs>),
    addr: Option<&str>,
    dir: Option<&DataDir>,
) -> Result<Endpoint> {
    let key = dir.map(DataDir::identity).transpose().map_err(failed)?;
    let roots = match relay {
        Relay::Disabled => CaTlsConfig::embedded(),
        Relay::Default | Relay::Custom(_) => system_roots().await,
    };
    let builder = || {
        let builder = hubs.iter().fold(Endpoint::builder(relay.clone()), Builder::preset);
        let builder = builder.ca_tls_config(roots.clone());
        key.clone().into_iter().fold(builder, Builder::secret_key)
    };
    if let Some(addr) = addr {
        return bind_port(|| builder().clear_ip_transports().bind_addr(addr).map_err(invalid))
            .await;
    }
    if let Some(port) = dir.and_then(DataDir::last_port)
        && let Ok(endpoint) = bind_port(|| listen_on_all(builder(), port)).await
    {
        return Ok(endpoint);
    }
    builder().bind().await.map_err(failed)
}

/// Closes an endpoint. Unresponsive peers are awaited in the background.
pub(crate) async fn close(endpoint: Endpoint) {
    let _ = timeout(CLOSE_TIMEOUT, tokio::spawn(async move { endpoint.close().await })).await;
}

/// Binds a fixed port. iroh releases its sockets shortly after the endpoint is dropped, so a node of
/// this process that has just left may still hold the port.
async fn bind_port(builder: impl Fn() -> Result<Builder>) -> Result<Endpoint> {
    for _ in 1..MAX_BIND_ATTEMPTS {
        match builder()?.bind().await {
            Ok(endpoint) => return Ok(endpoint),
            Err(_) => sleep(BIND_INTERVAL).await,
        }
    }
    builder()?.bind().await.map_err(failed)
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
