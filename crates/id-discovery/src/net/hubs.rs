//! The state of an endpoint's hubs and of its own relay, which status, metrics and advice format.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicU64, atomic::Ordering};

use id_client::{AddressPolicy, Hubs};
use id_proto::iroh_base::EndpointAddr;

use crate::core::hubs::{HubState, Known};

/// The name of the status line about the hubs.
pub const HUBS_CHANNEL: &str = "hubs";
/// The name of the status line that says how to get a working hub. It exists only while there is none.
pub const HUB_ADVICE_CHANNEL: &str = "hub_advice";

/// The counters of a node's own relay.
#[derive(Debug, Default)]
pub struct RelayCounts {
    /// The connected clients.
    pub clients: AtomicU64,
    /// The bytes sent to clients.
    pub bytes: AtomicU64,
    /// The frames dropped for a full queue, a rate limit or an invalid size.
    pub dropped: AtomicU64,
    /// The connections refused for lack of admission or room.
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
}

impl HubConfig {
    pub(crate) fn new(endpoint: &iroh::Endpoint, relay: Option<Arc<RelayCounts>>) -> Self {
        Self { hubs: Hubs::of(endpoint), relay, known: Arc::default() }
    }

    /// Forbids announced relays if the endpoint has a relay transport only for its hubs.
    pub(crate) fn restrict(&self, policy: AddressPolicy) -> AddressPolicy {
        self.hubs.iter().fold(policy, AddressPolicy::through)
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

    /// Returns the number of hubs that are up, and of the others.
    pub fn n_hubs(&self) -> (u64, u64) {
        let known = self.lock();
        let n_up = known.iter().filter(|it| matches!(it.state, HubState::Up(_))).count();
        (n_up as u64, (known.len() - n_up) as u64)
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
        let mut lines = Vec::new();
        if self.hubs.is_some() {
            let known = self.lock();
            let hubs = known.iter().map(describe).collect::<Vec<_>>().join("; ");
            lines.push((HUBS_CHANNEL, if known.is_empty() { "none".to_owned() } else { hubs }));
            lines.extend(advice(&known).map(|it| (HUB_ADVICE_CHANNEL, it)));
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

    fn lock(&self) -> MutexGuard<'_, Vec<Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn name(hub: &Known) -> String {
    hub.candidate.name.clone().unwrap_or_else(|| hub.candidate.id.fmt_short().to_string())
}

pub(crate) fn describe(hub: &Known) -> String {
    match hub.state {
        HubState::Unchecked => format!("{} is being checked", name(hub)),
        HubState::Up(addr) => format!("{} is up at {addr}", name(hub)),
        HubState::PortClosed(addr) => {
            format!("{} has TCP port {} closed at {}", name(hub), addr.port(), addr.ip())
        }
        HubState::Unreachable => format!("{} is unreachable", name(hub)),
    }
}

/// Returns how to get a working hub, unless there is one.
fn advice(known: &[Known]) -> Option<String> {
    const ANOTHER: &str = "run `id-node config set serve-relay=true` on a member with a public \
                           address, restart it, and open its port for UDP and TCP";
    if known.iter().any(|it| matches!(it.state, HubState::Up(_) | HubState::Unchecked)) {
        return None;
    }
    let closed = known.iter().find_map(|hub| match hub.state {
        HubState::PortClosed(addr) => Some((name(hub), addr.port())),
        _ => None,
    });
    Some(match (closed, known.first().map(name)) {
        (Some((hub, port)), _) => {
            format!("open TCP port {port} of the hub {hub}, in its firewall and its router")
        }
        (None, Some(hub)) => format!(
            "the hub {hub} is unreachable: start it and open its port for UDP and TCP, or {ANOTHER}"
        ),
        (None, None) => format!("the network has no hub: {ANOTHER}"),
    })
}
