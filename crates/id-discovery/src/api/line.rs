//! Measures the line to a hub or a peer: each direction of UDP, TCP, and the largest packet.
//!
//! | probe | from | shows |
//! |---|---|---|
//! | a knock | the endpoint's own port | that UDP makes a round trip |
//! | the hub's report of that knock, by TCP | | which direction fails |
//! | QUIC's version negotiation | a temporary port | the largest packet on the way there |
//! | a handshake | a temporary port | that QUIC's smallest full packet passes on the way back |
//! | a small and a large HTTP request | | that TCP passes, with full segments too |
//!
//! Each probe is repeated until it succeeds, so loss and delay do not look like a fault.
//! [`Report::of`] judges the results without I/O.

mod meter;
mod report;
mod sizes;
mod tcp;
#[cfg(test)]
mod tests;

use std::{future::pending, net::SocketAddr, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use id_client::AddressPolicy;
use id_proto::{
    hub::{Hub, MAX_HUBS},
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::Endpoint;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

pub use self::{
    meter::{MAX_MESSAGE_LEN, Meter, request},
    report::{Cause, Report},
    tcp::{ARRIVAL_PATH, ARRIVAL_TIME, PADDING_PATH},
};
use self::{sizes::Sizes, tcp::Tcp};
use crate::net::{arrivals::Nonce, knock, plain_quic::responds_at};

/// The time between the starts of two attempts at a probe. Origin: most round trips are shorter.
const ATTEMPT_GAP: Duration = Duration::from_millis(500);
/// Origin: at 5 % loss and round trips of 600 ms, five attempts end in time, and each repeats its
/// lost packets.
const N_ATTEMPTS: u32 = 8;
/// The time after which a probe has failed.
const PROBE_TIME: Duration = ATTEMPT_GAP.saturating_mul(N_ATTEMPTS);
/// Maximum number of addresses of peers that are measured at once. Origin: a guess.
const MAX_PEERS: usize = 4;

/// The far end of a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    id: PublicKey,
    /// Chosen by the peer, so it must be sanitized where it is printed.
    name: Option<String>,
    addr: SocketAddr,
    /// Whether it is a hub at an address to which the node may open TCP connections.
    is_hub: bool,
    /// Whether a request to its TCP port is to show whether it is a hub.
    may_be_hub: bool,
}

impl Target {
    /// Returns the `hubs` and those that the tickets of `peers` name, and then a few IP
    /// addresses of the other `peers`: global ones first, and none on loopback.
    pub fn all(hubs: &[Hub], peers: &[EndpointAddr]) -> Vec<Self> {
        let mut all = Vec::new();
        for Hub { id, addr } in hubs.iter().copied().chain(peers.iter().flat_map(Hub::all_in)) {
            let hub = Self { is_hub: true, ..Self::peer(id, addr) };
            if all.len() < MAX_HUBS && !all.contains(&hub) {
                all.push(hub);
            }
        }
        let others = peers.iter().filter(|peer| all.iter().all(|hub| hub.id != peer.id));
        let others = others.flat_map(|peer| peer.ip_addrs().map(|addr| Self::peer(peer.id, *addr)));
        let mut others: Vec<_> = others.filter(|it| !it.addr.ip().is_loopback()).collect();
        others.sort_by_key(|it| !AddressPolicy::is_global(it.addr.ip()));
        all.extend(others.into_iter().take(MAX_PEERS));
        all
    }

    /// Returns the node's id.
    pub fn id(&self) -> PublicKey {
        self.id
    }

    /// Has the measurement find out whether this peer is a hub. That opens TCP connections, so the
    /// address must come from an operator.
    pub fn try_as_hub(&mut self) {
        self.may_be_hub = true;
    }

    fn peer(id: PublicKey, addr: SocketAddr) -> Self {
        Self { id, name: None, addr, is_hub: false, may_be_hub: false }
    }
}

/// The port from which an endpoint sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// That of the node, for which a firewall may have rules of its own.
    OfNode,
    /// Any other.
    Temporary,
}

/// The fate of the knocks from the endpoint's own port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Udp {
    RoundTrip,
    /// The hub has received one, but no response has arrived.
    OneWay,
    /// The hub has received none.
    Lost,
    /// No response has arrived, and no hub has told why.
    Silent,
}

/// The measurements of one line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    target: Target,
    /// The node's port, if the knocks were sent from it.
    port: Option<u16>,
    udp: Udp,
    sizes: Sizes,
    /// Whether the target has proved its key to a temporary port. `None` if it was silent.
    handshake: Option<bool>,
    tcp: Tcp,
}

/// Measures the lines to all `targets` at once. A healthy line takes about four round trips, and a
/// broken one less than ten seconds.
pub async fn measure(endpoint: &Endpoint, port: Port, targets: Vec<Target>) -> Vec<Line> {
    let lines = targets.into_iter().filter_map(|target| {
        let mut bound = endpoint.bound_sockets().into_iter();
        let local = bound.find(|it| it.is_ipv4() == target.addr.is_ipv4())?;
        Some(measure_one(endpoint, local, port, target))
    });
    join_all(lines).await
}

async fn measure_one(endpoint: &Endpoint, local: SocketAddr, port: Port, target: Target) -> Line {
    let Target { id, addr, is_hub, may_be_hub, .. } = target;
    let (hub, nonce) = ((is_hub || may_be_hub).then_some(Hub { id, addr }), rand::random());
    let udp_and_tcp = async {
        let small = async { tcp::small(hub?).await };
        let (has_response, small) = tokio::join!(knocks(endpoint, addr, nonce), small);
        let (hub, took) = match (hub, small) {
            (Some(hub), Some((true, took))) => (hub, took),
            (_, small) => {
                let udp = if has_response { Udp::RoundTrip } else { Udp::Silent };
                let failure = small.map_or(Tcp::Fails, |_| Tcp::OtherServer);
                return (udp, if is_hub { failure } else { Tcp::Untested });
            }
        };
        let udp = async {
            if has_response { Udp::RoundTrip } else { direction(endpoint, hub, nonce).await }
        };
        tokio::join!(udp, tcp::large(hub, took))
    };
    let handshake = persist(|| async move { Some(responds_at(endpoint, id, addr).await) });
    let all = async { tokio::join!(udp_and_tcp, sizes::measure(local.ip(), addr), handshake) };
    // A machine on which no node runs says so at once.
    let is_stopped = async {
        let is_closed = sizes::is_refused(local.ip(), addr).await
            && (hub.is_none() || tcp::is_refused(addr).await);
        if !is_closed {
            pending::<()>().await;
        }
    };
    let ((udp, tcp), sizes, handshake) = tokio::select! {
        all = Box::pin(all) => all,
        () = is_stopped => ((Udp::Silent, Tcp::Untested), Sizes::default(), None),
    };
    let port = (port == Port::OfNode).then_some(local.port());
    let target = Target { is_hub: is_hub || tcp != Tcp::Untested, ..target };
    Line { target, port, udp, sizes, handshake, tcp }
}

/// Returns whether any knock at `addr` gets a response.
async fn knocks(endpoint: &Endpoint, addr: SocketAddr, nonce: Nonce) -> bool {
    let knock = || async move { knock::round_trip(endpoint, addr, nonce).await.then_some(()) };
    persist(knock).await.is_some()
}

/// Keeps knocking, and asks the hub whether any knock arrives.
async fn direction(endpoint: &Endpoint, hub: Hub, nonce: Nonce) -> Udp {
    tokio::select! {
        true = knocks(endpoint, hub.addr, nonce) => Udp::RoundTrip,
        arrival = timeout(PROBE_TIME, tcp::arrival(hub, nonce)) => match arrival {
            Ok(Some(true)) => Udp::OneWay,
            Ok(Some(false)) => Udp::Lost,
            Ok(None) | Err(_) => Udp::Silent,
        },
    }
}

/// Starts attempts at intervals, and returns the first result. Earlier attempts keep running. The
/// attempts are counted instead of timed, so that a pause of this process does not use them up.
async fn persist<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> Option<T> {
    let mut attempts = FuturesUnordered::new();
    for _ in 0..N_ATTEMPTS {
        attempts.push(attempt());
        let first = async {
            loop {
                match attempts.next().await {
                    Some(Some(result)) => return result,
                    Some(None) => {}
                    None => pending().await,
                }
            }
        };
        if let Ok(result) = timeout(ATTEMPT_GAP, first).await {
            return Some(result);
        }
    }
    None
}
