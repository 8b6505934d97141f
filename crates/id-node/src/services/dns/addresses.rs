//! Verifies announced addresses on demand, so that a member cannot direct clients to a third party.
//!
//! The handshake comes from a new socket, so it reaches the addresses that a TCP client can reach,
//! and none that needs hole punching. A success holds while the member announces the address.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use id_client::AddressPolicy;
use id_discovery::daemon::responds_at;
use id_proto::iroh_base::{PublicKey, TransportAddr};
use tokio::{
    sync::{Semaphore, SetOnce},
    time::{Instant, timeout, timeout_at},
};

use crate::{
    http::may_probe,
    services::{Shared, directory::Directory, lock},
};

/// Timeout of a handshake. Origin: QUIC retransmits after one second.
const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long queries wait for the first probe of an address. Origin: below HAProxy's timeout of 1 s.
const FIRST_WAIT: Duration = Duration::from_millis(800);
/// The least and the most time between probes of a silent address. Origin: like `/targets`.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));
/// Maximum number of handshakes at once. Origin: a guess; each takes a socket.
const MAX_PROBES: usize = 64;
/// Maximum number of probes that run or wait. Origin: all addresses of one response.
const MAX_PENDING: usize = 1024;

#[derive(Debug)]
pub(super) struct Addresses {
    shared: Arc<Shared>,
    probes: Mutex<BTreeMap<(PublicKey, SocketAddr), Arc<Probe>>>,
    running: Arc<Semaphore>,
    pending: Arc<Semaphore>,
}

#[derive(Debug)]
struct Probe {
    /// The start of the first probe of this address.
    first: Instant,
    started: Instant,
    is_verified: SetOnce<bool>,
}

impl Probe {
    fn is_due(&self) -> bool {
        let delay = (self.started - self.first).clamp(RETRY_DELAYS.0, RETRY_DELAYS.1);
        self.is_verified.get() == Some(&false) && self.started.elapsed() >= delay
    }
}

impl Addresses {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let [running, pending] = [MAX_PROBES, MAX_PENDING].map(Semaphore::new).map(Arc::new);
        Self { shared, probes: Mutex::default(), running, pending }
    }

    /// Returns the verified addresses of a live member, in its order of preference.
    pub(super) async fn verified(&self, directory: &Directory, id: PublicKey) -> Vec<IpAddr> {
        let verify = |addr: SocketAddr| async move {
            let ip = addr.ip().to_canonical();
            if id == self.shared.endpoint.id() {
                return Some(ip);
            }
            let probe = self.probe(directory, id, addr)?;
            timeout_at(probe.first + FIRST_WAIT, probe.is_verified.wait()).await.ok()?.then_some(ip)
        };
        join_all(announced(directory, id).into_iter().map(verify))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the last probe of an address, or starts one.
    fn probe(&self, directory: &Directory, id: PublicKey, addr: SocketAddr) -> Option<Arc<Probe>> {
        let (mut probes, now) = (lock(&self.probes), Instant::now());
        let first = match probes.get(&(id, addr)) {
            Some(probe) if !probe.is_due() => return Some(probe.clone()),
            probe => probe.map_or(now, |it| it.first),
        };
        let slot = self.pending.clone().try_acquire_owned().ok()?;
        if first == now && probes.len().is_multiple_of(MAX_PROBES) {
            probes.retain(|(id, addr), _| announced(directory, *id).contains(addr));
        }
        let probe = Arc::new(Probe { first, started: now, is_verified: SetOnce::new() });
        probes.insert((id, addr), probe.clone());
        let (shared, running, result) = (self.shared.clone(), self.running.clone(), probe.clone());
        self.shared.spawn(async move {
            let _slots = (slot, running.acquire().await);
            let endpoint = &shared.endpoint;
            let policy =
                AddressPolicy::new(&shared.reader.responder().network).open(&endpoint.addr());
            let is_verified = may_probe(&policy, addr)
                && timeout(PROBE_TIMEOUT, responds_at(endpoint, id, addr)).await == Ok(true);
            let _ = result.is_verified.set(is_verified);
        });
        Some(probe)
    }
}

/// Returns a member's announced addresses, except link-local IPv6, which needs a scope.
fn announced(directory: &Directory, id: PublicKey) -> Vec<SocketAddr> {
    let usable = |addr: &TransportAddr| match addr {
        TransportAddr::Ip(SocketAddr::V6(addr)) if addr.ip().is_unicast_link_local() => None,
        TransportAddr::Ip(addr) => Some(*addr),
        _ => None,
    };
    directory.get(id).iter().flat_map(|it| it.addrs.iter()).filter_map(usable).collect()
}
