//! The state of an endpoint's hubs and of its own relay, and its formatting as status lines,
//! metrics and advice.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::AtomicU64, atomic::Ordering},
};

use id_client::{AddressPolicy, Hubs, internals::Login};
use id_core::{
    View,
    hubs::{Fault, HubState, Known},
};
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use tokio::sync::watch;

/// The name of the status line about the hubs.
pub const HUBS_CHANNEL: &str = "hubs";
/// The name of the status line that says how to get a working hub. It exists only while there is none.
pub const HUB_ADVICE_CHANNEL: &str = "hub_advice";

/// Maximum number of peers that a status line names. Origin: this many names of maximum length
/// still fit into the line.
const MAX_NAMED: usize = 12;

/// The counters of a node's own relay.
#[derive(Debug, Default)]
pub struct RelayCounts {
    /// The connected clients.
    pub clients: AtomicU64,
    /// The bytes sent to clients.
    pub bytes: AtomicU64,
    /// The frames dropped for a full queue, a rate limit or an invalid size.
    pub dropped: AtomicU64,
    /// The connections refused because the client was not admitted or the relay was full.
    pub refused: AtomicU64,
}

/// How a node uses and serves as a hub. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct HubConfig {
    /// The preset of the endpoint, if it reaches peers through hubs.
    pub(crate) hubs: Option<Hubs>,
    /// The counters of the node's relay, if it has one.
    pub relay: Option<Arc<RelayCounts>>,
    known: Arc<Mutex<Vec<Known>>>,
    /// The ids of the hubs that were found through a configured host name, each with the address at
    /// which it was last found.
    pub(crate) named: watch::Sender<BTreeMap<PublicKey, SocketAddr>>,
    /// The reason why the node has no relay, although its settings ask for one.
    relay_error: Arc<OnceLock<String>>,
}

impl HubConfig {
    pub(crate) fn new(endpoint: &iroh::Endpoint, relay: Option<Arc<RelayCounts>>) -> Self {
        Self { hubs: Hubs::of(endpoint), relay, ..Self::default() }
    }

    /// Returns the state for one network of the endpoint.
    pub(crate) fn for_network(&self) -> Self {
        let (relay, relay_error) = (self.relay.clone(), self.relay_error.clone());
        Self {
            hubs: self.hubs.as_ref().map(Hubs::for_network),
            relay,
            relay_error,
            ..Self::default()
        }
    }

    /// Restricts `policy` so that the relays that peers announce are not dialled, if the endpoint
    /// uses its relay transport only for its hubs.
    pub(crate) fn restrict(&self, policy: AddressPolicy) -> AddressPolicy {
        self.hubs.iter().fold(policy, |policy, hubs| policy.through(&hubs.list()))
    }

    /// Removes the relays that the endpoint must not dial from the addresses of bootstrap peers.
    pub(crate) fn dialable(&self, peers: Vec<EndpointAddr>) -> Vec<EndpointAddr> {
        let policy = self.restrict(AddressPolicy::anything());
        peers.into_iter().map(|peer| policy.select(id_proto::hub::without_hubs(peer))).collect()
    }

    /// Removes what the hubs have added from the endpoint's own address.
    pub(crate) fn own(&self, addr: EndpointAddr) -> EndpointAddr {
        self.hubs.iter().fold(addr, |addr, hubs| hubs.without_own(addr))
    }

    pub(crate) fn report(&self, known: &[Known]) {
        *self.lock() = known.to_vec();
    }

    /// Records that the node `id` was found at `addr` through a configured host name. Does nothing
    /// unless `id` is a known hub.
    pub(crate) fn report_named(&self, id: PublicKey, addr: SocketAddr) {
        let known: Vec<_> = self.lock().iter().map(|it| it.candidate.id).collect();
        self.named.send_if_modified(|named| {
            named.retain(|id, _| known.contains(id));
            known.contains(&id) && named.insert(id, addr) != Some(addr)
        });
    }

    /// Records why the node's own relay has not started.
    pub fn report_relay_error(&self, error: String) {
        self.relay_error.get_or_init(|| error);
    }

    #[cfg(feature = "daemon")]
    pub(crate) fn known(&self) -> Vec<Known> {
        self.lock().clone()
    }

    /// Returns the number of hubs that are up, and of the others.
    pub fn n_hubs(&self) -> (u64, u64) {
        let known = self.lock();
        let n_up = known.iter().filter(|it| it.relays()).count();
        (n_up as u64, (known.len() - n_up) as u64)
    }

    /// Returns whether there are hubs, and all have long been silent.
    pub(crate) fn are_all_off(&self) -> bool {
        let known = self.lock();
        !known.is_empty() && known.iter().all(Known::is_off)
    }

    /// Returns the global IPv4 addresses of the hubs that relay for this node, other than `me`. A hub
    /// may respond from any of its addresses, and a NAT admits only those that were contacted.
    pub(crate) fn ipv4_addrs(&self, me: PublicKey) -> Vec<SocketAddr> {
        let is_usable = |addr: &SocketAddr| addr.is_ipv4() && AddressPolicy::is_global(addr.ip());
        let known = self.lock();
        let hubs = known.iter().filter(|it| it.relays() && it.candidate.id != me);
        hubs.flat_map(|it| it.candidate.addrs.iter().copied().filter(is_usable)).collect()
    }

    /// Returns the counters under their stable names.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let (n_up, n_down) = self.n_hubs();
        let hubs = self.hubs.iter().flat_map(|_| [("hubs_up", n_up), ("hubs_down", n_down)]);
        let relay = self.relay.iter().flat_map(|it| {
            [
                ("relay_clients", &it.clients),
                ("relay_bytes", &it.bytes),
                ("relay_dropped", &it.dropped),
                ("relay_refused", &it.refused),
            ]
        });
        let relay = relay.map(|(name, n)| (name, n.load(Ordering::Relaxed)));
        hubs.chain(relay).map(|(name, n)| (name.to_owned(), n)).collect()
    }

    /// Returns the status lines.
    pub(crate) fn channels(&self) -> Vec<(String, String)> {
        let (mut lines, error) = (Vec::new(), self.relay_error.get().map(String::as_str));
        lines.extend(error.map(|error| ("relaying", format!("no: {error}"))));
        if self.hubs.is_some() {
            let known = self.lock();
            let hubs = known.iter().map(describe).collect::<Vec<_>>().join("; ");
            lines.push((HUBS_CHANNEL, if known.is_empty() { "none".to_owned() } else { hubs }));
            lines.extend(advice(&known, error).map(|it| (HUB_ADVICE_CHANNEL, it)));
        }
        if let Some(relay) = &self.relay {
            let [clients, bytes] =
                [&relay.clients, &relay.bytes].map(|n| n.load(Ordering::Relaxed));
            let noun = if clients == 1 { "client" } else { "clients" };
            let megabytes = bytes as f64 / 1e6;
            lines.push(("relaying", format!("{clients} {noun}, {megabytes:.1} MB relayed")));
        }
        lines.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
    }

    /// Returns the status lines that name the peers to which this node has a direct path, and a
    /// relayed one. Only peers with an open connection have a path.
    pub(crate) fn path_channels(&self, view: &View) -> Vec<(String, String)> {
        let paths = self.hubs.as_ref().map(Hubs::paths).unwrap_or_default();
        let label = |peer: &PublicKey| {
            let name = view.entry(peer)?.announcement.name.clone();
            Some(name.unwrap_or_else(|| peer.fmt_short().to_string()))
        };
        let line = |(channel, is_direct): (&str, bool)| {
            let peers = paths.iter().filter(|it| *it.1 == is_direct);
            let mut names: Vec<_> = peers.filter_map(|it| label(it.0)).collect();
            names.sort();
            if let n_more @ 1.. = names.len().saturating_sub(MAX_NAMED) {
                names.splice(MAX_NAMED.., [format!("and {n_more} more")]);
            }
            (!names.is_empty()).then(|| (channel.to_owned(), names.join(", ")))
        };
        [("direct", true), ("relayed", false)].into_iter().filter_map(line).collect()
    }

    /// Returns advice on how to get a working hub, if the network is meant to have one and no hub
    /// relays for this node.
    pub(crate) fn fault(&self) -> Option<String> {
        let (known, error) = (self.lock(), self.relay_error.get().map(String::as_str));
        let is_expected = self.hubs.is_some() && (!known.is_empty() || error.is_some());
        advice(&known, error).filter(|_| is_expected)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn name(hub: &Known) -> String {
    hub.candidate.name.clone().unwrap_or_else(|| hub.candidate.id.fmt_short().to_string())
}

pub(crate) fn describe(hub: &Known) -> String {
    if let Some(addr) = hub.proven.filter(|_| hub.relays()) {
        return format!("{} is up at {addr}", name(hub));
    }
    let state = match hub.state {
        _ if hub.login == Some(Login::Detached) => {
            "responds, but this endpoint is not connected to its own relay on loopback".to_owned()
        }
        HubState::Unchecked => "is being checked".to_owned(),
        HubState::Up(addr) if hub.login == Some(Login::Refused) => {
            format!("refuses this node at {addr}")
        }
        HubState::Up(addr) => format!("is being dialled at {addr}"),
        HubState::Faulty(addr, Fault::PortClosed) => {
            format!("has TCP port {} closed at {}", addr.port(), addr.ip())
        }
        HubState::Faulty(addr, Fault::OtherServer) => format!("is not the server at {addr}"),
        HubState::Faulty(addr, Fault::NoWebSocket) => format!("accepts no WebSocket at {addr}"),
        HubState::Unreachable => "is unreachable".to_owned(),
    };
    format!("{} {state}", name(hub))
}

/// Returns advice on how to get a working hub, or `None` if a hub works or is still being checked.
/// `own_error` is the reason why this node's own relay has failed to start.
fn advice(known: &[Known], own_error: Option<&str>) -> Option<String> {
    const ANOTHER: &str = "run `id-node config set serve-relay=true` on a member with a public \
                           address, restart it, and open its port for UDP and TCP";
    if known.iter().any(|it| it.relays() || it.is_pending()) {
        return None;
    }
    if known.iter().any(|it| it.login == Some(Login::Detached)) {
        return Some(
            "allow this process TCP connections to 127.0.0.1, over which it reaches its hubs; a \
             program must also set no relay mode after the preset `&Hubs`"
                .to_owned(),
        );
    }
    if let Some(error) = own_error {
        return Some(format!(
            "this node cannot be a hub ({error}): free that port or set another, and restart it"
        ));
    }
    // Prefer a hub that has responded, because its state gives a more precise cause.
    let Some(hub) = known.iter().min_by_key(|it| it.state == HubState::Unreachable) else {
        return Some(format!("the network has no hub: {ANOTHER}"));
    };
    let name = name(hub);
    Some(match hub.state {
        HubState::Up(addr) if hub.login != Some(Login::Refused) => format!(
            "the connection to the hub {name} at {addr} has failed: if that lasts, look for a proxy or \
             a firewall that ends WebSockets"
        ),
        HubState::Up(_) => format!(
            "the hub {name} refuses this node: its log has the reason (`relay_refused`), such as a \
             revocation or a deny list"
        ),
        HubState::Faulty(addr, Fault::PortClosed) => {
            format!(
                "open TCP port {} of the hub {name}, in its firewall and its router",
                addr.port()
            )
        }
        HubState::Faulty(addr, Fault::OtherServer) => format!(
            "another server than the hub {name} responds at {addr}: correct the port's forwarding, or \
             restore the hub's data directory if it has lost its key"
        ),
        HubState::Faulty(addr, Fault::NoWebSocket) => format!(
            "let the proxy at {addr} pass the headers Upgrade and Connection to the hub {name}"
        ),
        _ if !hub.candidate.is_in_doubt => format!(
            "the hub {name} is unreachable from here, although other members reach it: this network \
             may block its port, or the hub may lack --advertise; otherwise {ANOTHER}"
        ),
        _ => format!(
            "the hub {name} is unreachable: start it and open its port for UDP and TCP, check that this \
             network does not block that port, or {ANOTHER}; if it has a new address, run `id-node \
             config set bootstrap+=HOST:PORT` here"
        ),
    })
}
