//! Dials through the hubs of a private network.
//!
//! A peer is connected to all hubs that it can reach, and announces none. A dial tries the hubs beside
//! the peer's own addresses, and iroh then looks for a direct path. Nothing has to be announced when a
//! hub fails, and no announcement can name a relay.

mod head_start;
mod lookup;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
pub(crate) mod mux;
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
#[path = "hubs/no_mux.rs"]
mod mux;
mod outer_addr;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{TryStreamExt, future::join_all};
use id_proto::{
    Network,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use iroh::{
    Endpoint, NetReportConfig, RelayMap, RelayMode,
    endpoint::{
        AfterHandshakeOutcome, Builder, Connection, EndpointHooks, PortmapperConfig,
        WeakConnectionHandle, presets::Preset,
    },
};
use n0_future::time::timeout;
use tracing::debug;

pub(crate) use self::lookup::{name_hubs, with_hubs};
use self::{head_start::HeadStarts, lookup::LookupBuilder, mux::Proxy};
pub use self::{
    head_start::{connect_direct_first, subnet, with_head_start},
    lookup::Uplinks,
};
use crate::{AddressPolicy, Client, Depth, Limits, PathKind, Route, quic::crypto_provider};

/// Timeout for finding the hubs before a crawl. Origin: two requests, each with a retransmission.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The hubs through which an endpoint reaches members behind NAT. Clones share their state.
///
/// `&Hubs` is a preset for iroh's endpoint builder. Such an endpoint has no other relay, no lookup
/// service and no port mapping; its DNS resolver stays as it is. A node of `id-discovery` on that endpoint
/// finds the hubs and keeps them current. Dial peers by id: iroh contacts any relay in an address.
///
/// The preset also sets the endpoint's HTTP proxy, to a port on loopback from which it serves the
/// hubs. With another proxy the hubs still work, but a failed one can then block the others.
#[derive(Debug, Clone, Default)]
pub struct Hubs(Arc<Mutex<State>>);

/// The result of an endpoint's last dial of a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Login {
    /// The first dial, or the first after a lost connection, has not ended.
    Pending,
    /// The hub relays for this endpoint.
    Active,
    /// The hub does not admit this endpoint's key.
    Refused,
    /// No hub has responded at the address.
    Failed,
}

#[derive(Debug, Default)]
struct State {
    hubs: Vec<Hub>,
    /// The network whose secret the tokens prove.
    network: Option<Network>,
    /// A node that is never dialled through a hub.
    local: Option<PublicKey>,
    connections: Vec<WeakConnectionHandle>,
    /// The last two outer addresses, the newest last. An endpoint drops an address with a delay.
    outer: Vec<SocketAddr>,
    head_starts: HeadStarts,
}

impl Hubs {
    /// Returns the hubs in use.
    pub fn list(&self) -> Vec<Hub> {
        self.lock().hubs.clone()
    }

    /// Replaces the hubs and their network. An endpoint adopts them with its next dial.
    #[doc(hidden)]
    pub fn set(&self, network: &Network, hubs: impl IntoIterator<Item = Hub>) {
        let mut distinct: Vec<Hub> = Vec::new();
        for hub in hubs {
            if distinct.len() < MAX_HUBS && distinct.iter().all(|it| it.id != hub.id) {
                distinct.push(hub);
            }
        }
        let mut state = self.lock();
        (state.hubs, state.network) = (distinct, Some(network.clone()));
    }

    /// Names this machine's node, which needs no hub.
    #[doc(hidden)]
    pub fn set_local(&self, node: PublicKey) {
        self.lock().local = Some(node);
    }

    /// Prepares a crawl: adds the hubs that the first seed lists, unless one with a global address is
    /// known. A hub is used only at an address where it has proved its key.
    #[doc(hidden)]
    pub async fn discover(&self, endpoint: &Endpoint, seeds: &[EndpointAddr], limits: &Limits) {
        let has_global = self.list().iter().any(|hub| AddressPolicy::is_global(hub.addr.ip()));
        let is_shallow = limits.max_depth == Depth::Hops(0);
        let is_local = seeds.first().map(|it| it.id) == self.lock().local;
        if !(has_global || is_shallow || is_local) {
            let time = DISCOVERY_TIMEOUT.min(limits.timeout / 4);
            let _ = timeout(time, self.add_listed(endpoint, seeds)).await;
        }
    }

    async fn add_listed(&self, endpoint: &Endpoint, seeds: &[EndpointAddr]) {
        let network = self.lock().network.clone();
        let Some((network, seed)) = network.zip(seeds.first().cloned()) else { return };
        let policy = AddressPolicy::of_crawl(&network, &endpoint.addr(), seeds);
        let client = Client::new(endpoint.clone()).with_network(network.clone());
        let listed = client.list_peers(seed).try_filter_map(async |entry| {
            Ok(entry.announcement.tag(hub::TAG).map(|_| entry.announcement.endpoint_addr()))
        });
        let tagged: Vec<_> = listed.try_collect().await.unwrap_or_default();
        let dials = tagged.into_iter().take(MAX_HUBS).map(async |addr| {
            let session = client.connect(policy.select(addr)).await.ok()?;
            let hub =
                Hub { id: session.remote_id(), addr: session.paths().iter().find_map(socket_of)? };
            self.set(&network, [hub].into_iter().chain(self.list()));
            Some(())
        });
        join_all(dials).await;
    }

    /// Returns the peers that have an open connection, each with whether its path is direct.
    #[doc(hidden)]
    pub fn paths(&self) -> BTreeMap<PublicKey, bool> {
        self.routes().into_iter().map(|(peer, it)| (peer, it.path == PathKind::Direct)).collect()
    }

    /// Returns the route to each peer that has an open connection.
    #[doc(hidden)]
    pub fn routes(&self) -> BTreeMap<PublicKey, Route> {
        let (connections, mut routes) = (self.lock().connections.clone(), BTreeMap::new());
        let open = connections.iter().filter_map(WeakConnectionHandle::upgrade);
        for connection in open.filter(|it| it.close_reason().is_none()) {
            let Some(route) = Route::of(&connection) else { continue };
            let rank = |it: Route| (it.path == PathKind::Relay, it.rtt);
            let best = routes.entry(connection.remote_id()).or_insert(route);
            // A new connection may not have moved to the direct path of the others yet.
            if rank(route) < rank(*best) {
                *best = route;
            }
        }
        routes
    }

    /// Returns the token by which the endpoint `me` proves the secret.
    fn token(&self, me: &PublicKey) -> Option<String> {
        self.lock().network.as_ref().map(|network| hub::token(network, me))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes the relays that `endpoint` must not contact from a peer's address: a hub admits only an
/// endpoint with [`Hubs`], and such an endpoint uses no other relay.
pub(crate) fn dialable(endpoint: &Endpoint, mut peer: EndpointAddr) -> EndpointAddr {
    if peer.relay_urls().next().is_some() && Hubs::of(endpoint).is_some() {
        peer.addrs.retain(|it| !matches!(it, TransportAddr::Relay(_)));
    }
    hub::without_hubs(peer)
}

impl Preset for &Hubs {
    fn apply(self, builder: Builder) -> Builder {
        let (relays, mut probes) = (RelayMap::empty(), NetReportConfig::default());
        // That check would contact port 80.
        probes.captive_portal_check = false;
        let proxy =
            Proxy::bind().inspect_err(|error| debug!(%error, "cannot listen on loopback")).ok();
        proxy
            .iter()
            .fold(builder, |builder, it| it.apply(builder))
            .relay_mode(RelayMode::Custom(relays.clone()))
            .net_report_config(probes)
            .portmapper_config(PortmapperConfig::Disabled)
            .address_lookup(LookupBuilder { hubs: self.clone(), relays, proxy })
            .hooks(ConnectionTracker(self.clone()))
            .crypto_provider(crypto_provider())
    }
}

/// Records the open connections, without keeping them open.
#[derive(Debug)]
struct ConnectionTracker(Hubs);

impl EndpointHooks for ConnectionTracker {
    async fn after_handshake(&self, connection: &Connection) -> AfterHandshakeOutcome {
        let connections = &mut self.0.lock().connections;
        // A handle keeps its connection's allocation. Pruning when full costs a constant on average.
        if connections.len() == connections.capacity() {
            connections.retain(|it| it.upgrade().is_some_and(|it| it.close_reason().is_none()));
            connections.shrink_to(2 * connections.len());
            connections.reserve(connections.len());
        }
        connections.push(connection.weak_handle());
        AfterHandshakeOutcome::Accept
    }
}

fn socket_of(addr: &TransportAddr) -> Option<SocketAddr> {
    match addr {
        TransportAddr::Ip(addr) => Some(*addr),
        _ => None,
    }
}
