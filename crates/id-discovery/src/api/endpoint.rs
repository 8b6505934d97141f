//! Creates iroh endpoints as the binaries configure them.

mod proxy;
mod token;

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use id_client::{Hubs, internals::limited_transport};
use id_proto::iroh_base::SecretKey;
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{BindError, BindOpts, Builder},
    tls::CaTlsConfig,
};
use tokio::task::spawn_blocking;
use tracing::warn;

pub use self::{
    proxy::configured_proxy,
    token::{configured_token, saved_token},
};
use crate::{bootstrap::checkup::note_proxy, net::relay_preset::Relay};

/// Maximum number of TLS session tickets; resumption saves both sides their signatures. Origin:
/// eight for each of 512 peers, at 0.6 kB each.
const MAX_TICKETS: usize = 8 * 512;

/// Options for [`bind`].
#[derive(Debug, Clone, Default)]
pub struct EndpointOptions {
    /// The endpoint's key. `None` generates one.
    pub secret_key: Option<SecretKey>,
    /// The only address to listen on. `None` listens on all interfaces.
    pub bind: Option<SocketAddr>,
    /// The port to try first if `bind` is `None`. Falls back to a free port.
    pub preferred_port: Option<u16>,
    /// The relays, which also determine whether third parties are contacted.
    pub relay: Relay,
}

/// Binds an endpoint, without waiting for its connection to a relay.
///
/// `HTTPS_PROXY`, `ALL_PROXY`, `NO_PROXY` and `ID_RELAY_TOKEN` apply. If a proxy is set, the paths
/// to [`Relay::Custom`] relays are probed first, for about four seconds at most.
///
/// Relay certificates are verified against Mozilla's and the system's root certificates.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub async fn bind(options: EndpointOptions) -> Result<Endpoint, BindError> {
    bind_with_hubs(options, None).await
}

/// Binds an endpoint like [`bind`]. With `hubs` and [`Relay::Disabled`], it reaches the members of a
/// private network through that network's hubs.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub async fn bind_with_hubs(
    options: EndpointOptions,
    hubs: Option<Hubs>,
) -> Result<Endpoint, BindError> {
    let trust = match options.relay {
        Relay::Disabled => CaTlsConfig::embedded(),
        Relay::Default | Relay::Custom(_) => system_roots().await,
    };
    let token = configured_token().inspect_err(|error| warn!("{error:#}")).unwrap_or_default();
    let options = EndpointOptions { relay: options.relay.with_token(token.as_deref()), ..options };
    let proxy = proxy::choose(&options.relay, &trust).await;
    let builder = || {
        let builder = builder(&options, hubs.as_ref()).ca_tls_config(trust.clone());
        if let Some(proxy) = &proxy {
            return builder.proxy_url(proxy.clone());
        }
        builder
    };
    let endpoint = if let Some(addr) = options.bind {
        listen(builder().clear_ip_transports(), addr).bind().await?
    } else if let Some(port) = options.preferred_port
        && let Ok(endpoint) = listen_on_all(builder(), port).bind().await
    {
        endpoint
    } else {
        builder().bind().await?
    };
    note_proxy(&endpoint, proxy);
    Ok(endpoint)
}

/// Binds an endpoint without relays to the IP addresses at which the local `node` is dialled.
///
/// A node serves local programs only from loopback and its own bound address. If the endpoint had
/// further addresses, iroh would move it to one of them, and start later connections there.
///
/// # Errors
///
/// Fails if none of the addresses can be bound.
pub async fn bind_beside(node: &EndpointAddr) -> io::Result<Endpoint> {
    let options = EndpointOptions { relay: Relay::Disabled, ..EndpointOptions::default() };
    let mut builder = builder(&options, None).clear_ip_transports();
    for is_v4 in [true, false] {
        if let Some(addr) = node.ip_addrs().find(|it| it.is_ipv4() == is_v4) {
            let optional = BindOpts::default().set_is_required(false);
            builder =
                builder.bind_addr_with_opts((addr.ip(), 0), optional).map_err(io::Error::other)?;
        }
    }
    let endpoint = builder.bind().await.map_err(io::Error::other)?;
    if endpoint.bound_sockets().is_empty() {
        endpoint.close().await;
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    Ok(endpoint)
}

/// Returns the embedded Mozilla roots plus the system's: its store, or `SSL_CERT_FILE` and
/// `SSL_CERT_DIR`.
async fn system_roots() -> CaTlsConfig {
    let found = spawn_blocking(rustls_native_certs::load_native_certs).await.unwrap_or_default();
    for error in &found.errors {
        warn!(%error, "can't read the system's root certificates: relay certificates may be rejected");
    }
    CaTlsConfig::embedded().with_extra_roots(found.certs)
}

/// Listens on all IPv4 and, if available, IPv6 interfaces, like the builder's default but on
/// `port`.
fn listen_on_all(builder: Builder, port: u16) -> Builder {
    let v4 = listen(builder, (Ipv4Addr::UNSPECIFIED, port).into());
    let optional = BindOpts::default().set_is_required(false);
    let v6 = v4.bind_addr_with_opts((Ipv6Addr::UNSPECIFIED, port), optional);
    v6.expect("valid socket address")
}

fn listen(builder: Builder, addr: SocketAddr) -> Builder {
    builder.bind_addr(addr).expect("valid socket address")
}

fn builder(options: &EndpointOptions, hubs: Option<&Hubs>) -> Builder {
    let builder = Endpoint::builder(options.relay.clone());
    let hubs = hubs.filter(|_| options.relay == Relay::Disabled);
    let builder = hubs.into_iter().fold(builder, Builder::preset);
    let builder =
        builder.transport_config(limited_transport().build()).max_tls_tickets(MAX_TICKETS);
    match &options.secret_key {
        Some(key) => builder.secret_key(key.clone()),
        None => builder,
    }
}
