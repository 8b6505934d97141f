//! Verifies announced addresses on demand, so that a member cannot direct clients to a third party.
//!
//! A probe is a handshake from a new socket, so it reaches the addresses that a TCP client can
//! reach, and none that needs hole punching. A successful result expires soon, and at once when
//! this node's own addresses change: on another network, the same address may belong to another
//! machine.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use id_client::AddressPolicy;
use id_discovery::daemon::{
    probe::{PROBE_TIMEOUT, may_probe},
    responds_at,
};
use id_proto::iroh_base::{PublicKey, TransportAddr};
use tokio::{
    sync::{Semaphore, SetOnce},
    time::{Instant, timeout, timeout_at},
};

use crate::services::{Shared, directory::Directory, lock};

/// How long queries wait for a probe, measured from the probe's start. Origin: this is below
/// HAProxy's timeout of 1 s.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(800);
/// The longer wait for a query whose answer would otherwise be empty. Origin: it covers a whole
/// probe, and is below the 5 s after which resolvers give up.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(4);
/// After this many failures in a row, an address counts as unreachable, and queries no longer wait
/// for its probes. Origin: the next probe starts 10 s after the first, by when a node whose own
/// link has failed knows that it is isolated.
const MAX_FAILURES: u32 = 2;
/// Minimum and maximum delay between probes of an unresponsive address. Origin: `/targets` retries
/// at similar intervals.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));
/// Time for which an address stays verified after a successful probe. Origin: a guess.
const VERIFICATION_TTL: Duration = Duration::from_secs(30);
/// Age of a successful probe at which a query starts a new one. Origin: this leaves time for two
/// more attempts before the result expires.
const RENEW_AFTER: Duration = Duration::from_secs(15);
/// Maximum number of handshakes at once. Origin: a guess; each takes a socket.
const MAX_PROBES: usize = 64;
/// Maximum number of probes that are running or queued. Origin: this covers all addresses of one
/// response.
const MAX_PENDING: usize = 1024;

#[derive(Debug)]
pub(super) struct Addresses {
    shared: Arc<Shared>,
    probes: Mutex<BTreeMap<(PublicKey, SocketAddr), Arc<Probe>>>,
    /// This node's addresses at the time of the probes.
    own: Mutex<Vec<SocketAddr>>,
    running: Arc<Semaphore>,
    pending: Arc<Semaphore>,
}

/// The addresses of a member.
#[derive(Debug, Default)]
pub(super) struct Lookup {
    /// In the member's order of preference.
    pub(super) verified: Vec<IpAddr>,
    /// The addresses whose probe was still running when the wait ended, or could not be queued.
    /// If none is verified, also the addresses that have only just failed: the fault may be this
    /// node's.
    pub(super) undecided: Vec<IpAddr>,
}

impl Lookup {
    fn of(results: &[(IpAddr, Verdict)]) -> Self {
        let is_reached = results.iter().any(|it| it.1 == Verdict::Verified);
        let mut lookup = Self::default();
        for (ip, verdict) in results {
            match verdict {
                Verdict::Verified => lookup.verified.push(*ip),
                Verdict::Failed if is_reached => {}
                Verdict::Pending | Verdict::Failed => lookup.undecided.push(*ip),
                Verdict::Unreachable => {}
            }
        }
        lookup
    }
}

/// The state of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Verified,
    Pending,
    /// Its last probe has failed.
    Failed,
    /// It has failed [`MAX_FAILURES`] times before its last probe.
    Unreachable,
}

#[derive(Debug)]
struct Probe {
    /// The start of the first probe since the last success.
    first: Instant,
    started: Instant,
    /// The number of failed probes from `first` until this one.
    n_failures: u32,
    /// The start of the last successful probe before this one.
    earlier_success: Option<Instant>,
    is_verified: SetOnce<bool>,
}

impl Probe {
    fn after(last: Option<&Self>, now: Instant) -> Self {
        let failed = last.filter(|it| it.is_verified.get() != Some(&true));
        let (first, n_failures) =
            failed.map_or((now, 0), |it| (it.first, it.n_failures.saturating_add(1)));
        let earlier_success = last.and_then(Self::last_success);
        Self { first, started: now, n_failures, earlier_success, is_verified: SetOnce::new() }
    }

    fn last_success(&self) -> Option<Instant> {
        if self.is_verified.get() == Some(&true) {
            Some(self.started)
        } else {
            self.earlier_success
        }
    }

    fn has_recent_success(&self, now: Instant) -> bool {
        self.last_success().is_some_and(|at| now < at + VERIFICATION_TTL)
    }

    /// Returns the state of the address, at most `wait` after the probe's start.
    async fn result(&self, wait: Duration) -> Verdict {
        if self.has_recent_success(Instant::now()) {
            return Verdict::Verified;
        }
        if self.n_failures >= MAX_FAILURES {
            return Verdict::Unreachable;
        }
        match timeout_at(self.started + wait, self.is_verified.wait()).await {
            Ok(_) if self.has_recent_success(Instant::now()) => Verdict::Verified,
            Ok(_) => Verdict::Failed,
            Err(_) => Verdict::Pending,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        let delay = match self.is_verified.get() {
            None => return false,
            Some(true) => RENEW_AFTER,
            Some(false) => (self.started - self.first).clamp(RETRY_DELAYS.0, RETRY_DELAYS.1),
        };
        now >= self.started + delay
    }
}

impl Addresses {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let [running, pending] = [MAX_PROBES, MAX_PENDING].map(Semaphore::new).map(Arc::new);
        Self { shared, probes: Mutex::default(), own: Mutex::default(), running, pending }
    }

    /// Forgets all results.
    pub(super) fn clear(&self) {
        lock(&self.probes).clear();
    }

    /// Verifies the addresses of a live member. `wait` counts from the start of each probe.
    pub(super) async fn look_up(
        &self,
        directory: &Directory,
        id: PublicKey,
        client: IpAddr,
        wait: Duration,
    ) -> Lookup {
        let me = self.shared.endpoint.id();
        let own = announced(directory, me);
        if std::mem::replace(&mut *lock(&self.own), own.clone()) != own {
            self.clear();
        }
        if id == me {
            return Lookup { verified: own_ips(&own, client), undecided: Vec::new() };
        }
        let verify = |addr: SocketAddr| async move {
            let verdict = match self.probe(directory, id, addr) {
                Some(probe) => probe.result(wait).await,
                None => Verdict::Pending,
            };
            (addr.ip().to_canonical(), verdict)
        };
        Lookup::of(&join_all(announced(directory, id).into_iter().map(verify)).await)
    }

    /// Returns the last probe of an address, or starts one.
    fn probe(&self, directory: &Directory, id: PublicKey, addr: SocketAddr) -> Option<Arc<Probe>> {
        let (mut probes, now) = (lock(&self.probes), Instant::now());
        let last = probes.get(&(id, addr)).cloned();
        let is_due = last.as_ref().is_none_or(|it| it.is_due(now));
        let slot = is_due.then(|| self.pending.clone().try_acquire_owned().ok()).flatten();
        let Some(slot) = slot else { return last };
        if last.is_none() && probes.len().is_multiple_of(MAX_PROBES) {
            probes.retain(|(id, addr), _| announced(directory, *id).contains(addr));
        }
        let probe = Arc::new(Probe::after(last.as_deref(), now));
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

/// Returns this node's addresses for `client`. An address that belongs to no local interface, such
/// as a router's public address, is returned only to clients on the internet.
fn own_ips(announced: &[SocketAddr], client: IpAddr) -> Vec<IpAddr> {
    let is_outside = AddressPolicy::is_global(client.to_canonical());
    let ips = announced.iter().map(|it| it.ip().to_canonical());
    ips.filter(|ip| is_outside || UdpSocket::bind((*ip, 0)).is_ok()).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_expires_unless_it_is_renewed() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let ended = |last: Option<&Probe>, secs, is_verified| {
            assert!(last.is_none_or(|it| it.is_due(at(secs)) && !it.is_due(at(secs - 1))));
            let probe = Probe::after(last, at(secs));
            probe.is_verified.set(is_verified).unwrap();
            probe
        };
        let lost = ended(Some(&ended(None, 0, true)), 15, false);
        assert!(lost.has_recent_success(at(29)) && !lost.has_recent_success(at(30)));
        let renewed = ended(Some(&lost), 20, true);
        assert!(renewed.has_recent_success(at(49)) && !renewed.has_recent_success(at(50)));
    }

    #[tokio::test(start_paused = true)]
    async fn queries_wait_for_a_probe_until_two_have_failed() {
        let mut last = None;
        let early = (Verdict::Pending, SHORT_WAIT, Verdict::Failed);
        let late = (Verdict::Unreachable, Duration::ZERO, Verdict::Unreachable);
        for (running, wait, ended) in [early, early, late] {
            let probe = Probe::after(last.as_ref(), Instant::now());
            assert_eq!((probe.result(SHORT_WAIT).await, probe.started.elapsed()), (running, wait));
            probe.is_verified.set(false).unwrap();
            assert_eq!(probe.result(LONG_WAIT).await, ended);
            last = Some(probe);
        }
    }

    #[test]
    fn recent_failure_decides_only_if_the_member_is_reached() {
        let [one, other] = [1, 2].map(|n| IpAddr::from([10, 0, 0, n]));
        let lists = |first, second| {
            let lookup = Lookup::of(&[(one, first), (other, second)]);
            [lookup.verified, lookup.undecided]
        };
        assert_eq!(lists(Verdict::Failed, Verdict::Unreachable), [vec![], vec![one]]);
        assert_eq!(lists(Verdict::Failed, Verdict::Verified), [vec![other], vec![]]);
    }

    #[test]
    fn advertised_address_is_only_for_clients_on_the_internet() {
        let announced = ["192.0.2.1:1", "127.0.0.1:1"].map(|it| it.parse::<SocketAddr>().unwrap());
        let [advertised, own] = announced.map(|it| it.ip());
        assert_eq!(own_ips(&announced, [192, 168, 1, 7].into()), [own]);
        assert_eq!(own_ips(&announced, [44, 1, 0, 7].into()), [advertised, own]);
    }
}
