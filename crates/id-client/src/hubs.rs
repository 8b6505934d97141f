//! Dials through the hubs of a private network.
//!
//! Each peer stays connected to all hubs that it can reach, but does not list them in its
//! announcement. A dial tries the hubs in addition to the peer's own addresses, and iroh then looks
//! for a direct path. As a result, a hub's failure requires no new announcements, and an
//! announcement cannot make the endpoint contact a relay.

mod black_hole;
mod groups;
mod head_start;
mod lookup;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
pub(crate) mod mux;
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
#[path = "hubs/no_mux.rs"]
mod mux;
mod outer_addr;
mod preset;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{TryStreamExt, future::join_all};
use id_proto::{
    hub::{self, Hub, MAX_HUBS},
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use iroh::{
    Endpoint,
    endpoint::{Connection, WeakConnectionHandle},
};
use n0_future::time::timeout;

pub use id_proto::hub::Login;

pub(crate) use self::head_start::{BRIEF_HEAD_START, hold_hubs_for};
pub(crate) use self::lookup::{fallback, is_logging_in, name_hubs, with_hubs};
use self::{
    groups::{Groups, Lease},
    head_start::HeadStarts,
};
pub use self::{
    head_start::{connect_direct_first, subnet, with_head_start},
    lookup::Uplinks,
};
use crate::{AddressPolicy, Client, Depth, Limits, PathKind, Route};

/// Timeout for finding the hubs before a crawl. Origin: it allows for two requests, each with one
/// retransmission.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The hubs through which an endpoint reaches members behind NAT. Clones share their state.
///
/// `&Hubs` is a preset for iroh's endpoint builder. It replaces the relays and turns port mapping off;
/// the DNS resolver and any lookup services stay. `id-discovery` adds the current hubs of each network
/// that the endpoint joins, and a [`Target`](crate::Target) adds the hubs that its ticket names. Dial
/// peers by id: iroh contacts any relay in an address.
///
/// iroh sees all hubs as a single virtual relay, `http://hubs.invalid/`, which is not published to
/// lookup services. That relay stays connected even if all hubs fail, and does not exist until a
/// hub is known. So do not await `Endpoint::online`: a `Target` can be used at once, and a node can
/// await `Discovery::joined` instead.
///
/// The preset also points the endpoint's HTTP proxy at a loopback port, on which it serves the
/// virtual relay. If you set another proxy after the preset, the hubs still work, but a failed hub
/// can block the others. A relay, proxy or address filter that conflicts with the preset is logged
/// as a warning (`preset_conflict`).
#[derive(Debug, Clone, Default)]
pub struct Hubs {
    state: Arc<Mutex<HubsShared>>,
    /// Identifies the network whose hubs this handle reads and sets. `None` for the preset itself.
    lease: Option<Arc<Lease>>,
}

#[derive(Debug, Default)]
struct HubsShared {
    groups: Groups,
    /// The node on this machine, which is never dialled through a hub.
    local: Option<PublicKey>,
    connections: Vec<(PublicKey, WeakConnectionHandle)>,
    /// The endpoint's last two external addresses of each IP version, the newest last. The previous
    /// one is kept because the endpoint still reports a removed address for a while.
    outer: Vec<SocketAddr>,
    head_starts: HeadStarts,
}

impl Hubs {
    /// Sets the id of this machine's node, which is then never dialled through a hub.
    #[doc(hidden)]
    pub fn set_local(&self, node: PublicKey) {
        self.lock().local = Some(node);
    }

    /// Prepares a crawl by adding the hubs that are in the first seed's table. A hub is used only
    /// at an address where a handshake has authenticated it.
    ///
    /// Does nothing if a hub with a global address is already known, if the crawl has depth 0, or
    /// if the first seed is this machine's node.
    #[doc(hidden)]
    pub async fn discover(&self, endpoint: &Endpoint, seeds: &[EndpointAddr], limits: &Limits) {
        let has_global = self.own().iter().any(|hub| AddressPolicy::is_global(hub.addr.ip()));
        let is_shallow = limits.max_depth == Depth::Hops(0);
        let is_local = seeds.first().map(|it| it.id) == self.lock().local;
        if !(has_global || is_shallow || is_local) {
            let time = DISCOVERY_TIMEOUT.min(limits.timeout / 4);
            let _ = timeout(time, self.add_listed(endpoint, seeds)).await;
        }
    }

    async fn add_listed(&self, endpoint: &Endpoint, seeds: &[EndpointAddr]) {
        let network = self.network();
        let Some((network, seed)) = network.zip(seeds.first().cloned()) else { return };
        let policy = AddressPolicy::of_crawl(&network, &endpoint.addr(), seeds);
        let client = Client::new(endpoint.clone()).with_network(network.clone());
        let listed = client.list_peers(seed).try_filter_map(async |entry| {
            Ok(entry.announcement.tag(hub::TAG).map(|_| entry.announcement.endpoint_addr()))
        });
        let tagged: Vec<_> = listed.try_collect().await.unwrap_or_default();
        let dials = tagged.into_iter().take(MAX_HUBS).map(async |addr| {
            let session =
                client.connect(crate::default_route::select(policy.select(addr))).await.ok()?;
            let hub =
                Hub { id: session.remote_id(), addr: session.paths().iter().find_map(socket_of)? };
            self.set(&network, [hub].into_iter().chain(self.own()));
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
        let mut routes = BTreeMap::new();
        for connection in self.connections(None) {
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

    /// Returns the open connections to `peer`, or to all peers.
    fn connections(&self, peer: Option<&PublicKey>) -> impl Iterator<Item = Connection> + use<> {
        let state = self.lock();
        let matching = state.connections.iter().filter(|it| peer.is_none_or(|id| *id == it.0));
        let handles: Vec<_> = matching.map(|it| it.1.clone()).collect();
        handles.into_iter().filter_map(|it| it.upgrade()).filter(|it| it.close_reason().is_none())
    }

    fn lock(&self) -> MutexGuard<'_, HubsShared> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removes the relays that `endpoint` must not contact from a peer's address. Hub URLs are always
/// removed, because a hub admits only endpoints that log in through [`Hubs`]. An endpoint with that
/// preset uses no other relays, so for it all relay URLs are removed.
pub(crate) fn dialable(endpoint: &Endpoint, mut peer: EndpointAddr) -> EndpointAddr {
    if peer.relay_urls().next().is_some() && Hubs::of(endpoint).is_some() {
        peer.addrs.retain(|it| !matches!(it, TransportAddr::Relay(_)));
    }
    hub::without_hubs(peer)
}

fn socket_of(addr: &TransportAddr) -> Option<SocketAddr> {
    match addr {
        TransportAddr::Ip(addr) => Some(*addr),
        _ => None,
    }
}
