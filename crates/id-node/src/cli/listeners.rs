//! The sockets of the HTTP, DNS and relay servers, and how they are announced.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Error, Result};
use id_discovery::{
    DataDir, Hubs,
    daemon::endpoint::{self, EndpointOptions},
};
use id_proto::{Tags, hub};
use id_settings::{Listen, Settings, service::check_room, with_listener};
use tokio::net::TcpListener;
use tracing::warn;

use crate::{relay, services};

/// Returns the addresses at which local processes reach these bound sockets.
pub(crate) fn local_addrs(bound: &[SocketAddr]) -> Vec<SocketAddr> {
    bound.iter().copied().map(local_addr).collect()
}

pub(crate) fn local_addr(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}

/// The servers that the node's tags announce.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listening {
    pub(crate) http: Option<SocketAddr>,
    pub(crate) is_hub: bool,
}

/// Binds the relay's ports, if the node is to be a hub. A taken port is logged, and the node runs on.
pub(crate) fn listen_relay(
    settings: &Settings,
    endpoint: &iroh::Endpoint,
) -> std::io::Result<Option<relay::Listener>> {
    let bound = settings.relay_rate().map(|rate| relay::Listener::bind(endpoint, rate));
    bound.transpose().inspect_err(|error| {
        warn!(
            event = "relay_not_served",
            %error,
            "this node is no hub: free that port, or set --listen-port or --bind to another"
        );
    })
}

/// Binds the node's endpoint. Unlike the port of the previous run, `--listen-port` has no fallback.
pub(crate) async fn bind_endpoint(
    settings: &Settings,
    options: EndpointOptions,
    hubs: Option<Hubs>,
) -> Result<iroh::Endpoint> {
    let port = settings.layers.listen_port();
    let options = EndpointOptions { preferred_port: port.or(options.preferred_port), ..options };
    let endpoint =
        endpoint::bind_with_hubs(options, hubs).await.context("can't bind the endpoint")?;
    let bound = endpoint.bound_sockets().first().map(SocketAddr::port);
    let Some(port) = port.filter(|it| Some(*it) != bound) else { return Ok(endpoint) };
    // The endpoint has taken another port. A plain socket meets the same error.
    endpoint.close().await;
    let error = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).err();
    let error = error.unwrap_or_else(|| std::io::ErrorKind::AddrInUse.into());
    Err(error).context(format!("--listen-port: can't listen on UDP port {port}"))
}

/// Returns the services and tags. These include the hub's tag, and the HTTP address for `/targets` if
/// the network is private and the server is not on loopback.
pub(crate) fn announced(settings: &Settings, listening: Listening) -> services::Config {
    let (mut config, Listening { http, is_hub }) = (settings.services(), listening);
    if is_hub {
        let others = config.tags.iter().filter(|(key, _)| *key != hub::TAG);
        let tags = Tags::new(others.chain([(hub::TAG, "")])).map_err(Error::from);
        match tags.and_then(|tags| check_room(&config.specs, &tags).map(|()| tags)) {
            Ok(tags) => config.tags = tags,
            Err(error) => {
                warn!(%error, "no room for the tag {}: members will not find this hub", hub::TAG)
            }
        }
    }
    let served = http.filter(|addr| settings.network.is_private() && !addr.ip().is_loopback());
    let Some(addr) = served else { return config };
    let tags = with_listener(&config.tags, addr).map_err(Error::from);
    match tags.and_then(|tags| check_room(&config.specs, &tags).map(|()| tags)) {
        Ok(tags) => config.tags = tags,
        Err(error) => {
            warn!(%error, "no room for the http-port tag: /targets will not list this node")
        }
    }
    config
}

/// Binds the sockets of the DNS server, if one is configured.
pub(crate) async fn listen_dns(settings: &Settings) -> Result<Option<services::dns::Sockets>> {
    let Some(addr) = settings.layers.dns() else { return Ok(None) };
    if !addr.ip().is_loopback() {
        warn!(%addr, "DNS isn't on loopback: any client can look up the addresses of members and services");
    }
    let sockets = services::dns::Sockets::bind(addr).await;
    sockets.map(Some).with_context(|| format!("--dns: can't listen on {addr}"))
}

/// Binds the HTTP listener. Returns `None` if HTTP is off.
///
/// The default is loopback, on the port of the previous run or else a free one. With a fixed
/// default port, whichever local node starts first would get it, and a bookmark or a scraper could
/// silently reach another node after a restart.
pub(crate) async fn listen_http(
    wanted: Option<Listen>,
    dir: Option<&DataDir>,
) -> Result<Option<TcpListener>> {
    match wanted {
        Some(Listen::Off) => Ok(None),
        Some(Listen::At(addr)) => {
            if !addr.ip().is_loopback() {
                warn!(
                    %addr,
                    "HTTP isn't on loopback and has no authentication: any client can read this node's id, \
                     topic and metrics, and the names, ids and addresses of all peers"
                );
            }
            let listener = TcpListener::bind(addr).await;
            listener.map(Some).with_context(|| format!("--http: can't listen on {addr}"))
        }
        None => bind_loopback(dir)
            .await
            .map(Some)
            .context("can't listen on loopback for HTTP: try --http off"),
    }
}

/// Binds on loopback, preferring the port of the previous run.
async fn bind_loopback(dir: Option<&DataDir>) -> Result<TcpListener> {
    let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let last = dir.and_then(DataDir::last_http_port);
    if let Some(port) = last
        && let Ok(listener) = TcpListener::bind(at(port)).await
    {
        return Ok(listener);
    }
    let listener = TcpListener::bind(at(0)).await?;
    let port = listener.local_addr()?.port();
    if let Some(Err(error)) = dir.map(|dir| dir.save_http_port(port)) {
        warn!(%error, "can't save the HTTP port: it will change at the next start");
    }
    Ok(listener)
}
