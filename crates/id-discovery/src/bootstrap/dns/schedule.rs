//! Sans-IO state of the DNS channel: the results so far, and when each name is resolved and each
//! address probed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    net::SocketAddr,
    time::Duration,
};

use id_core::{Bucket, Rate, is_brief, with_jitter};
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    lookup::{Query, Records},
    probe::ProbeError,
};
use crate::net::resolver::IpVersion;

/// First retry delay; it doubles with each attempt. Origin: nodes that start together appear within
/// a second.
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// Maximum lookup interval of a node without neighbours. Origin: Kubernetes' DNS records have this
/// TTL.
const ISOLATED_INTERVAL: Duration = Duration::from_secs(5);
/// The number of lookups after which a node without neighbours switches to the longer interval.
/// Origin: these lookups take about a minute.
const QUICK_LOOKUPS: u32 = 16;
/// The lookup interval of a node that is still without neighbours after `QUICK_LOOKUPS`, and the
/// maximum random delay added to it. Origin: a hub that moves to a new address is then used within
/// 30 s.
const LONG_ISOLATED_INTERVAL: Duration = Duration::from_secs(20);
const LONG_ISOLATED_JITTER: Duration = Duration::from_secs(4);
/// Maximum lookup interval of a node with neighbours. Origin: partitions merge within a minute of a
/// record's change.
const CONNECTED_INTERVAL: Duration = Duration::from_secs(30);
/// Lookup interval of TXT records whose peers are all present. Origin: a guess; they are edited by
/// hand.
const SETTLED_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum interval between probes of one address. Origin: the overlay retries configured peers at
/// the same interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// Rate of all probes, which bounds tasks, sockets and the traffic that a forged response can
/// cause. Origin: the burst covers the addresses of one name.
const PROBES: Rate = Rate { burst: 32, gap: Duration::from_secs(1) };
/// Delay between the first probes of a name's addresses, so that joining through one does not
/// compete with probing all others. Origin: within the range of RFC 8305's connection attempt
/// delay.
const STAGGER: Duration = Duration::from_millis(200);
/// Maximum number of problems in the status line. Origin: two lines of a terminal.
const MAX_PROBLEMS: usize = 3;

/// Work for the driver, which reports the result.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Task {
    Lookup(Query),
    Probe(SocketAddr),
}

/// How an address is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeKind {
    Full,
    /// A probe without a knock. The address has refused a handshake before, so a missing response
    /// indicates overload and not a firewall.
    Busy,
    /// A probe without retransmissions, for an address that has not responded for a long time.
    Brief,
    /// A probe without retransmissions and without a knock, for an address at which a member once
    /// responded. That member is redialled from the endpoint's own port anyway.
    BriefWithoutKnock,
}

#[derive(Debug)]
pub(super) struct Schedule {
    me: PublicKey,
    is_isolated: bool,
    names: BTreeMap<Query, Name>,
    /// The addresses of all names.
    targets: BTreeMap<SocketAddr, Target>,
    probes: Bucket,
    rng: StdRng,
}

#[derive(Debug, Default)]
struct Name {
    /// The last response. It stays in use while lookups fail.
    records: Records,
    error: Option<String>,
    timer: Timer,
}

#[derive(Debug, Default)]
struct Target {
    result: Option<Result<PublicKey, ProbeError>>,
    /// Whether the address has refused a probe's handshake. That handshake came from a port other
    /// than the endpoint's, so the refusal shows that no firewall blocks such ports.
    has_refused: bool,
    /// Whether a member has ever responded at the address.
    had_member: bool,
    timer: Timer,
}

/// Exponential back-off of a repeated task. Initially due.
#[derive(Debug, Default)]
struct Timer {
    due: Duration,
    n_attempts: u32,
    is_running: bool,
}

impl Timer {
    fn is_due(&self, now: Duration) -> bool {
        !self.is_running && self.due <= now
    }

    fn finish(&mut self, now: Duration, max: Duration, rng: &mut StdRng) {
        let delay = (FIRST_DELAY * (1 << self.n_attempts.min(16))).min(max);
        let n_attempts = self.n_attempts.saturating_add(1);
        *self = Self { due: now + with_jitter(delay, rng.random()), n_attempts, is_running: false };
    }
}

impl Schedule {
    pub(super) fn new(me: PublicKey, seed: u64) -> Self {
        Self {
            me,
            is_isolated: true,
            names: BTreeMap::new(),
            targets: BTreeMap::new(),
            probes: Bucket::default(),
            rng: StdRng::seed_from_u64(seed),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns whether a query needs a name server.
    pub(super) fn uses_dns(&self) -> bool {
        self.names.keys().any(Query::uses_dns)
    }

    /// Replaces the queries, keeping the results of those that remain.
    pub(super) fn set_queries(&mut self, queries: BTreeSet<Query>) {
        self.names.retain(|query, _| queries.contains(query));
        for query in queries {
            self.names.entry(query).or_default();
        }
        self.prune_targets();
        self.restart(Duration::ZERO);
    }

    /// Resets all back-offs, and makes every task due by `at`.
    pub(super) fn restart(&mut self, at: Duration) {
        let names = self.names.values_mut().map(|name| &mut name.timer);
        for timer in names.chain(self.targets.values_mut().map(|target| &mut target.timer)) {
            (timer.due, timer.n_attempts) = (timer.due.min(at), 0);
        }
    }

    /// Records whether the node lacks neighbours. Losing the last one restarts the search.
    pub(super) fn set_isolated(&mut self, is_isolated: bool, now: Duration) {
        if is_isolated && !self.is_isolated {
            self.restart(now + FIRST_DELAY);
        }
        self.is_isolated = is_isolated;
    }

    /// Returns the tasks to start now. The address of a peer that `is_present` is not probed again.
    pub(super) fn poll(
        &mut self,
        now: Duration,
        is_present: impl Fn(&PublicKey) -> bool,
    ) -> Vec<Task> {
        let mut tasks = Vec::new();
        for (query, name) in self.names.iter_mut().filter(|(_, name)| name.timer.is_due(now)) {
            name.timer.is_running = true;
            tasks.push(Task::Lookup(query.clone()));
        }
        let mut due: Vec<_> =
            self.targets.iter_mut().filter(|(_, it)| it.timer.is_due(now)).collect();
        due.sort_by_key(|(_, target)| target.timer.n_attempts);
        for (addr, Target { result, timer, .. }) in due {
            if !self.is_isolated
                && matches!(result, Some(Ok(id)) if *id == self.me || is_present(id))
            {
                *timer = Timer {
                    due: now + with_jitter(PROBE_INTERVAL, self.rng.random()),
                    ..Timer::default()
                };
            } else if self.probes.take(PROBES, now) {
                timer.is_running = true;
                tasks.push(Task::Probe(*addr));
            } else {
                timer.due = now + self.probes.next_in(PROBES, now);
            }
        }
        tasks
    }

    /// Returns when [`Self::poll`] is next due.
    pub(super) fn deadline(&self) -> Option<Duration> {
        let timers = self
            .names
            .values()
            .map(|it| &it.timer)
            .chain(self.targets.values().map(|it| &it.timer));
        timers.filter(|timer| !timer.is_running).map(|timer| timer.due).min()
    }

    pub(super) fn on_lookup(
        &mut self,
        query: &Query,
        result: Result<Records, String>,
        now: Duration,
        is_present: impl Fn(&PublicKey) -> bool,
    ) {
        let Some(name) = self.names.get_mut(query) else { return };
        name.error = result.map(|records| name.records = records).err();
        let peers = &name.records.peers;
        let is_settled = matches!(query, Query::Any(_))
            && name.error.is_none()
            && !peers.is_empty()
            && peers.iter().all(|peer| peer.id == self.me || is_present(&peer.id));
        let max = match (self.is_isolated, is_settled) {
            (true, _) => ISOLATED_INTERVAL,
            (false, false) => CONNECTED_INTERVAL,
            (false, true) => SETTLED_INTERVAL,
        };
        name.timer.finish(now, max, &mut self.rng);
        if self.is_isolated && name.timer.n_attempts > QUICK_LOOKUPS {
            name.timer.due =
                now + LONG_ISOLATED_INTERVAL + LONG_ISOLATED_JITTER.mul_f64(self.rng.random());
        }
        let mut due = now;
        for addr in &name.records.addrs {
            if let Entry::Vacant(entry) = self.targets.entry(*addr) {
                entry.insert(Target::default()).timer.due = due;
                due += STAGGER;
            }
        }
        self.prune_targets();
    }

    pub(super) fn on_probe(
        &mut self,
        addr: SocketAddr,
        result: Result<PublicKey, ProbeError>,
        now: Duration,
    ) {
        if let Some(target) = self.targets.get_mut(&addr) {
            // Refusing a handshake costs a busy node little, and it may soon have capacity again.
            // An isolated node therefore retries sooner, with a linear back-off.
            let is_waiting = self.is_isolated && result == Err(ProbeError::Refused);
            target.has_refused = result.is_err() && (target.has_refused || is_waiting);
            target.had_member |= result.is_ok();
            target.result = Some(result);
            let linear = FIRST_DELAY * target.timer.n_attempts.saturating_add(1);
            let max = if is_waiting { linear.min(PROBE_INTERVAL / 2) } else { PROBE_INTERVAL };
            target.timer.finish(now, max, &mut self.rng);
        }
    }

    pub(super) fn probe_kind(&self, addr: &SocketAddr) -> ProbeKind {
        match self.targets.get(addr) {
            Some(Target { has_refused: true, .. }) => ProbeKind::Busy,
            Some(Target {
                result: Some(Err(ProbeError::NoResponse)), timer, had_member, ..
            }) if is_brief(timer.n_attempts) => {
                if *had_member {
                    ProbeKind::BriefWithoutKnock
                } else {
                    ProbeKind::Brief
                }
            }
            _ => ProbeKind::Full,
        }
    }

    /// Returns the only IP version that the next lookup needs to query, if any. A host that has long
    /// had addresses of one version rarely gains the other.
    pub(super) fn only_version(&self, query: &Query) -> Option<IpVersion> {
        let Name { records, error, timer } = self.names.get(query)?;
        let addrs = records.peers.iter().flat_map(EndpointAddr::ip_addrs).chain(&records.addrs);
        let mut versions = addrs.map(|addr| IpVersion::of(addr.ip()));
        let first = versions.next()?;
        let is_routine = error.is_none() && is_brief(timer.n_attempts);
        (is_routine && versions.all(|it| it == first)).then_some(first)
    }

    /// Returns the peers that the names lead to, without this node.
    pub(super) fn peers(&self) -> BTreeMap<PublicKey, EndpointAddr> {
        let listed = self.names.values().flat_map(|name| name.records.peers.iter().cloned());
        let probed = self.targets.iter().filter_map(|(addr, target)| match target.result {
            Some(Ok(id)) => Some(EndpointAddr::new(id).with_ip_addr(*addr)),
            _ => None,
        });
        let mut peers = BTreeMap::new();
        for peer in listed.chain(probed).filter(|peer| peer.id != self.me) {
            peers
                .entry(peer.id)
                .or_insert_with(|| EndpointAddr::new(peer.id))
                .addrs
                .extend(peer.addrs);
        }
        peers
    }

    /// Returns the status line: the number of peers, and why names or addresses yield none.
    pub(super) fn summary(&self) -> String {
        let of_names = self.names.iter().filter_map(|(query, name)| {
            Some(format!("{} ({query})", name.error.as_ref().or(name.records.why_empty.as_ref())?))
        });
        let of_targets = self.targets.iter().filter_map(|(addr, target)| {
            Some(format!("{} ({addr})", target.result.as_ref()?.as_ref().err()?))
        });
        let mut parts: Vec<_> = of_names.chain(of_targets).collect();
        if parts.len() > MAX_PROBLEMS {
            let n_more = parts.split_off(MAX_PROBLEMS).len();
            parts.push(format!("and {n_more} more"));
        }
        let is_pending = self.targets.values().any(|target| target.result.is_none())
            || self
                .names
                .values()
                .any(|it| it.records.peers.is_empty() && it.records.addrs.is_empty());
        match self.peers().len() {
            0 if !parts.is_empty() => {}
            0 if is_pending => parts.push("starting".to_owned()),
            0 => parts.push("found only this node".to_owned()),
            1 => parts.insert(0, "found 1 peer".to_owned()),
            n => parts.insert(0, format!("found {n} peers")),
        }
        parts.join("; ")
    }

    fn prune_targets(&mut self) {
        let addrs: BTreeSet<_> = self.names.values().flat_map(|name| &name.records.addrs).collect();
        self.targets.retain(|addr, _| addrs.contains(addr));
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const START: Duration = Duration::ZERO;
    const HOUR: Duration = Duration::from_secs(3600);

    fn id(n: u16) -> PublicKey {
        SecretKey::from_bytes(&[n.try_into().unwrap(); 32]).public()
    }

    fn addr(port: u16) -> SocketAddr {
        ([10, 0, 0, 1], port).into()
    }

    fn query() -> Query {
        Query::Any("a.test".to_owned())
    }

    fn records(ports: std::ops::Range<u16>) -> Records {
        Records { addrs: ports.map(addr).collect(), ..Records::default() }
    }

    fn isolated() -> Schedule {
        let mut schedule = Schedule::new(id(0), 1);
        schedule.set_queries([query()].into());
        schedule
    }

    fn connected() -> Schedule {
        Schedule { is_isolated: false, ..isolated() }
    }

    /// Runs for an hour with all peers present. Returns the longest gap between lookups and the
    /// number of probes.
    fn run(
        schedule: &mut Schedule,
        mut lookup: impl FnMut() -> Records,
        probe: fn(SocketAddr) -> Result<PublicKey, ProbeError>,
    ) -> (Duration, u32) {
        let (mut now, mut last, mut gap, mut n_probes) = (START, START, Duration::ZERO, 0);
        while now < HOUR {
            for task in schedule.poll(now, |_| true) {
                match task {
                    Task::Lookup(query) => {
                        (gap, last) = (gap.max(now - last), now);
                        schedule.on_lookup(&query, Ok(lookup()), now, |_| true);
                    }
                    Task::Probe(addr) => {
                        n_probes += 1;
                        schedule.on_probe(addr, probe(addr), now);
                    }
                }
            }
            now = now.max(schedule.deadline().unwrap());
        }
        (gap, n_probes)
    }

    #[test]
    fn lookup_interval_depends_on_need() {
        let txt = Records { peers: vec![id(1).into()], ..Records::default() };
        for (mut schedule, records, secs) in [
            (isolated(), Records::default(), 20..24),
            (connected(), Records::default(), 30..45),
            (connected(), records(1..2), 30..45),
            (connected(), txt, 300..900),
        ] {
            let (gap, _) = run(&mut schedule, || records.clone(), |_| Ok(id(1)));
            assert!(secs.contains(&gap.as_secs()), "{gap:?}");
        }
    }

    #[test]
    fn isolated_node_looks_up_often_in_its_first_minute() {
        let (mut schedule, mut now) = (isolated(), START);
        while now < Duration::from_secs(45) {
            assert_eq!(schedule.poll(now, |_| false), [Task::Lookup(query())]);
            schedule.on_lookup(&query(), Ok(Records::default()), now, |_| false);
            let last = std::mem::replace(&mut now, schedule.deadline().unwrap());
            assert!(now - last < Duration::from_secs(8), "at {now:?}");
        }
    }

    #[test]
    fn host_that_stays_off_costs_few_queries_and_full_probes() {
        for mut schedule in [isolated(), connected()] {
            let (mut now, mut n_queries, mut kinds) = (START, 0, Vec::new());
            while now < 24 * HOUR {
                for task in schedule.poll(now, |_| false) {
                    match task {
                        Task::Lookup(query) => {
                            n_queries += schedule.only_version(&query).map_or(2, |_| 1);
                            schedule.on_lookup(&query, Ok(records(1..2)), now, |_| false);
                        }
                        Task::Probe(addr) => {
                            kinds.push(schedule.probe_kind(&addr));
                            schedule.on_probe(addr, Err(ProbeError::NoResponse), now);
                        }
                    }
                }
                now = now.max(schedule.deadline().unwrap());
            }
            assert!(n_queries < 5000, "{n_queries}");
            assert_eq!(kinds[..6], [ProbeKind::Full; 6]);
            let n_full = kinds.iter().filter(|it| **it == ProbeKind::Full).count();
            assert!((kinds.len() / 9..kinds.len() / 7).contains(&n_full), "{n_full}");
        }
    }

    #[test]
    fn former_member_gets_no_knock_in_a_brief_probe() {
        let mut schedule = connected();
        schedule.on_lookup(&query(), Ok(records(1..3)), START, |_| false);
        schedule.on_probe(addr(1), Ok(id(1)), START);
        for port in [1, 2].repeat(10) {
            schedule.on_probe(addr(port), Err(ProbeError::NoResponse), START);
        }
        let kinds = [1, 2].map(|port| schedule.probe_kind(&addr(port)));
        assert_eq!(kinds, [ProbeKind::BriefWithoutKnock, ProbeKind::Brief]);
    }

    #[test]
    fn host_with_both_ip_versions_is_looked_up_in_full() {
        let mut both = records(1..2);
        both.addrs.push("[fd00::1]:1".parse().unwrap());
        let mut schedule = connected();
        for _ in 0..20 {
            schedule.on_lookup(&query(), Ok(both.clone()), START, |_| true);
            assert_eq!(schedule.only_version(&query()), None);
        }
    }

    #[test]
    fn address_is_probed_again_only_when_its_peer_is_missing() {
        let mut schedule = connected();
        assert_eq!(run(&mut schedule, || records(0..10), |addr| Ok(id(addr.port()))).1, 10);
        assert_eq!(schedule.summary(), "found 9 peers");
        let tasks = schedule.poll(2 * HOUR, |peer| *peer != id(3));
        assert_eq!(tasks, [Task::Lookup(query()), Task::Probe(addr(3))]);
        schedule.on_probe(addr(3), Ok(id(33)), 2 * HOUR);
        assert!(schedule.peers().contains_key(&id(33)) && !schedule.peers().contains_key(&id(3)));
    }

    #[test]
    fn changing_records_cannot_exceed_the_probe_rate() {
        let (mut schedule, mut port) = (isolated(), 0);
        let fresh = || {
            port += 30;
            records(port..port + 30)
        };
        let (_, n_probes) = run(&mut schedule, fresh, |_| Err(ProbeError::NoResponse));
        assert!((3500..=3632).contains(&n_probes), "{n_probes}");
        assert_eq!(schedule.targets.len(), 30);
    }

    #[test]
    fn first_probes_are_staggered_without_waiting_for_results() {
        let mut schedule = isolated();
        schedule.on_lookup(&query(), Ok(records(1..4)), START, |_| true);
        assert_eq!(schedule.poll(START, |_| true), [Task::Probe(addr(1))]);
        assert_eq!(schedule.poll(STAGGER, |_| true), [Task::Probe(addr(2))]);
    }

    #[test]
    fn isolation_restarts_the_search() {
        let mut schedule = connected();
        run(&mut schedule, || records(1..2), |_| Ok(id(1)));
        schedule.set_isolated(true, HOUR);
        assert_eq!(
            schedule.poll(HOUR + FIRST_DELAY, |_| true),
            [Task::Lookup(query()), Task::Probe(addr(1))]
        );
    }

    #[test]
    fn peers_outlast_an_outage_but_not_their_records() {
        let mut schedule = isolated();
        run(&mut schedule, || records(0..2), |addr| Ok(id(addr.port())));
        schedule.on_lookup(&query(), Err("timeout".to_owned()), HOUR, |_| true);
        assert_eq!(schedule.summary(), "found 1 peer; timeout (a.test)");
        schedule.on_lookup(&query(), Ok(records(0..1)), HOUR, |_| true);
        assert_eq!(schedule.summary(), "found only this node");
    }
}
