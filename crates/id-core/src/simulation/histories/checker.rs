//! Judges the lists and events of all hosts by the guarantees in docs/reference/failure-detection.md.

mod readers;
mod refusals;
mod totals;

use std::{sync::Arc, time::Duration};

pub(super) use self::totals::Totals;
use id_proto::{Peer, SignedAnnouncement, TagSet};

use super::{
    cluster::Cluster,
    history::{Fault, History, OPERATOR},
    host::Host,
};
use crate::{
    View,
    simulation::{Id, REQUEST_BYTES, presence::kind_of},
};

/// How long a dead peer may be listed: in an otherwise healthy network, and during other faults.
const DEAD_WHEN_HEALTHY: Duration = Duration::from_secs(30);
const DEAD_DURING_FAULTS: Duration = Duration::from_secs(120);

/// The shortest isolation after which a node may list dead peers as long as during other faults.
/// Origin: the manual's limit of about 7 s.
const LONG_ISOLATION: Duration = Duration::from_millis(6500);

/// How long after its end a fault may still have effects.
const RECOVERY: Duration = Duration::from_secs(45);

/// How long the lists must stay correct after the recovery, and the limit on the mean traffic
/// during that time, in bytes per second and node.
const REST: Duration = Duration::from_secs(40);
const TRAFFIC_AT_REST: u64 = 1000;

/// The limits that a check enforces.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// Whether a host that has found a neighbour after a [`LONG_ISOLATION`] gets the longer bound
    /// for dead peers.
    pub(super) excuses_isolation: bool,
    /// Whether starved hosts count as reachable, and the bound for a healthy network also applies
    /// to a host that shuts down.
    pub(super) is_strict: bool,
}

impl Bounds {
    pub(super) const DOCUMENTED: Self = Self { excuses_isolation: false, is_strict: false };
    pub(super) const MASS_FAILURE: Self = Self { excuses_isolation: true, ..Self::DOCUMENTED };
    pub(super) const STRICT: Self = Self { is_strict: true, ..Self::DOCUMENTED };
}

/// The guarantee that a history has broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    DeadListed,
    WrongList,
    FalseDeparture,
    ShortAnswer,
    Refusal,
    DeadReturned,
    Replay,
    Traffic,
}

pub(super) type Judgement = Result<(), (Broken, String)>;

/// What one host (the observer) has reported about another (the subject), and their true
/// connectivity.
#[derive(Default, Clone)]
struct Pair {
    /// The result of replaying the events.
    listed: Option<Peer>,
    has_departed: bool,
    /// Since when the observer could have kept an uninterrupted connection to the subject.
    dialable_since: Option<Duration>,
}

struct Checker<'a> {
    cluster: Cluster<'a>,
    /// By observer, then by subject.
    pairs: Vec<Vec<Pair>>,
    readers: Vec<readers::Reader>,
    refusals: refusals::Refusals,
    /// Present if the history is being scored.
    score: Option<totals::Score>,
    checked_views: Vec<Option<Arc<View>>>,
    died_at: Vec<Option<Duration>>,
    awake_since: Vec<Option<Duration>>,
    /// Since when each host is neither paused nor starved.
    fit_since: Vec<Option<Duration>>,
    /// Since when each host has no running neighbour.
    isolated_since: Vec<Option<Duration>>,
    /// Each host's longest isolation that has ended.
    longest_isolation: Vec<Duration>,
    bounds: Bounds,
}

/// Runs a history, and returns the first broken guarantee.
pub(super) fn check_with(history: &History, bounds: Bounds) -> Judgement {
    Checker::new(history, bounds).verdict()
}

/// Checks a history by the documented bounds, and also returns the history's totals for the scorecard.
pub(super) fn score(history: &History) -> (Totals, Judgement) {
    let mut checker = Checker::new(history, Bounds::DOCUMENTED);
    checker.score = Some(totals::Score::default());
    let verdict = checker.verdict();
    (checker.totals(), verdict)
}

impl<'a> Checker<'a> {
    fn new(history: &'a History, bounds: Bounds) -> Self {
        let n = history.layout.len();
        Self {
            cluster: Cluster::new(history),
            pairs: vec![vec![Pair::default(); n]; n],
            readers: vec![readers::Reader::new(n); n],
            refusals: refusals::Refusals::new(n),
            score: None,
            checked_views: vec![None; n],
            died_at: vec![None; n],
            awake_since: vec![None; n],
            fit_since: vec![None; n],
            isolated_since: vec![None; n],
            longest_isolation: vec![Duration::ZERO; n],
            bounds,
        }
    }

    fn verdict(&mut self) -> Judgement {
        self.run().map_err(|(broken, what)| (broken, format!("at {:?}, {what}", self.now())))?;
        self.refusals.verdict.clone()
    }

    fn now(&self) -> Duration {
        self.cluster.network.now
    }

    fn run(&mut self) -> Judgement {
        let end = self.cluster.history.end();
        self.run_until(end + RECOVERY)?;
        let was_isolated = self.longest_isolation.iter().any(|it| *it >= LONG_ISOLATION);
        let recovered = end + if was_isolated { DEAD_DURING_FAULTS } else { RECOVERY };
        self.run_until(recovered)?;
        self.check_lists()?;
        let bytes = |it: &Self| it.cluster.network.counts.bytes;
        let before = bytes(self);
        self.run_until(recovered + REST)?;
        self.check_lists()?;
        self.check_none_is_joining()?;
        let n_nodes = self.cluster.hosts.iter().flat_map(Host::view).count().max(1) as u64;
        // Allow two requests per node, because nodes that started together may all verify a peer
        // and sync during this period.
        let rate =
            ((bytes(self) - before) / n_nodes).saturating_sub(2 * REQUEST_BYTES) / REST.as_secs();
        // A revoked host that still runs keeps trying to rejoin, so the traffic limit does not
        // apply.
        let has_outcast = (0..self.pairs.len())
            .any(|id| self.died_at[id].is_none() && self.is_revoked(id, OPERATOR));
        require(rate <= TRAFFIC_AT_REST || has_outcast, Broken::Traffic, || {
            format!("nodes send {rate} B/s")
        })
    }

    fn run_until(&mut self, end: Duration) -> Judgement {
        while self.now() < end {
            if self.cluster.tick() {
                self.update_truth();
                self.update_components();
            }
            for id in 0..self.pairs.len() {
                if self.awake_since[id].is_some() {
                    self.check_events(id)?;
                    self.check_replay(id)?;
                    self.check_answers(id)?;
                    self.track_isolation(id);
                }
            }
            self.check_refusals();
            self.score_tick();
            (0..self.pairs.len()).try_for_each(|id| self.check_dead(id))?;
        }
        Ok(())
    }

    fn is_revoked(&self, id: Id, according_to: Id) -> bool {
        self.cluster.hosts[according_to].secrets.is_revoked(&self.cluster.key(id))
    }

    fn update_truth(&mut self) {
        let (now, network) = (self.now(), &self.cluster.network);
        let since = |old: Option<Duration>, holds: bool| holds.then(|| old.unwrap_or(now));
        let moves =
            self.cluster.history.steps.iter().filter(|it| it.fault == Fault::Move && it.at == now);
        let moved: Vec<_> = moves.flat_map(|it| it.hosts.clone()).collect();
        let History { steps, layout, .. } = self.cluster.history;
        let has_revoked = steps.iter().any(|it| it.fault == Fault::Revoke && it.at <= now);
        let is_up = |id: Id| {
            self.cluster.is_awake(id)
                && !(has_revoked && layout.stubborn.contains(&id))
                && !self.is_revoked(id, OPERATOR)
                && (self.bounds.is_strict || network.faults[id].n_processes_per_cpu == 0)
        };
        let is_up: Vec<_> = (0..self.pairs.len()).map(is_up).collect();
        let passes = |from: Id, to: Id| {
            is_up[from] && network.faults[from].blocked_from & network.faults[to].blocked_to == 0
        };
        for (id, row) in self.pairs.iter_mut().enumerate() {
            let is_dead = self.cluster.hosts[id].process.is_none();
            self.died_at[id] = since(self.died_at[id], is_dead);
            self.awake_since[id] = since(self.awake_since[id], self.cluster.is_awake(id));
            let is_fit = self.cluster.is_awake(id) && network.faults[id].n_processes_per_cpu == 0;
            self.fit_since[id] = since(self.fit_since[id], is_fit);
            if is_dead {
                row.fill(Pair::default());
            }
            for (peer, pair) in row.iter_mut().enumerate() {
                let is_dialable = passes(id, peer)
                    && passes(peer, id)
                    && network.are_connected(id, peer)
                    && !network.undialable.contains(&(id, peer));
                let before =
                    pair.dialable_since.filter(|_| !moved.contains(&id) && !moved.contains(&peer));
                pair.dialable_since = since(before, is_dialable);
                let is_open = |from: Id, to: Id| {
                    network.faults[from].blocked_from & network.faults[to].blocked_to == 0
                };
                let could_dial = is_dialable
                    || is_dead
                        && is_up[peer]
                        && is_open(id, peer)
                        && is_open(peer, id)
                        && network.nodes[id].group == network.nodes[peer].group
                        && !network.undialable.contains(&(id, peer));
                let route = &mut self.readers[id].routes[peer];
                *route = since(
                    route.filter(|_| !moved.contains(&id) && !moved.contains(&peer)),
                    could_dial,
                );
            }
        }
    }

    /// Measures the isolations that crashes cause.
    fn track_isolation(&mut self, id: Id) {
        if !self.bounds.excuses_isolation || self.died_at.iter().all(Option::is_none) {
            return;
        }
        let (now, view) = (self.now(), self.checked_views[id].as_ref().expect("it was checked"));
        if view.neighbours.iter().all(|it| self.died_at[self.cluster.id(it)].is_some()) {
            self.isolated_since[id].get_or_insert(now);
        } else if let Some(since) = self.isolated_since[id].take() {
            self.longest_isolation[id] = self.longest_isolation[id].max(now - since);
        }
    }

    /// Returns, for each host, whether it has stayed reachable from `id`: some path of possible
    /// connections to it has existed without interruption for the recovery time.
    fn reachable(&self, id: Id) -> Vec<bool> {
        self.reachable_from(vec![id], RECOVERY)
    }

    /// Returns the hosts to which a path from one of `open` has existed for `time`.
    fn reachable_from(&self, mut open: Vec<Id>, time: Duration) -> Vec<bool> {
        let has_held = |from: Id, to: Id| {
            self.pairs[from][to].dialable_since.is_some_and(|since| self.now() >= since + time)
        };
        let mut is_reached = vec![false; self.pairs.len()];
        while let Some(from) = open.pop() {
            for (to, is_reached) in is_reached.iter_mut().enumerate() {
                if !*is_reached && (has_held(from, to) || has_held(to, from)) {
                    *is_reached = true;
                    open.push(to);
                }
            }
        }
        is_reached
    }

    /// Returns whether a one-way block has recently hit one of the hosts. If it has broken all links
    /// of that host, it looks like a crash until the host has found a peer that is not blocked.
    fn was_blocked(&self, hosts: [Id; 2]) -> bool {
        let steps = self.cluster.history.steps.iter();
        steps.filter(|it| (it.at..it.at + DEAD_WHEN_HEALTHY).contains(&self.now())).any(|step| {
            let Fault::Block(to) = &step.fault else { return false };
            let fewer = if to.len() < step.hosts.len() { to } else { &step.hosts };
            hosts.iter().any(|id| fewer.contains(id) || to.len() == fewer.len() && to.contains(id))
        })
    }

    fn check_events(&mut self, id: Id) -> Judgement {
        let (now, mut reachable) = (self.now(), None);
        let events = std::mem::take(&mut self.cluster.hosts[id].running().events);
        for (kind, peer) in events.iter().filter_map(kind_of) {
            let of = self.cluster.id(&peer.id);
            let is_departure = matches!(kind, "lost" | "left");
            if is_departure || kind == "suspect" {
                self.score_alarm(id, of);
            }
            let is_false = is_departure
                && reachable.get_or_insert_with(|| self.reachable(id))[of]
                && !self.was_blocked([id, of]);
            let (pair, what) = (&mut self.pairs[id][of], || format!("n{id} reports {kind} n{of}"));
            let was_listed =
                std::mem::replace(&mut pair.listed, (!is_departure).then(|| peer.clone()))
                    .is_some();
            require(was_listed || !matches!(kind, "suspect" | "changed"), Broken::Replay, what)?;
            require(!is_false, Broken::FalseDeparture, what)?;
            let has_returned =
                std::mem::replace(&mut pair.has_departed, is_departure) && !is_departure;
            let is_long_dead = self.died_at[of].is_some_and(|at| now > at + DEAD_WHEN_HEALTHY);
            require(!(has_returned && is_long_dead), Broken::DeadReturned, what)?;
        }
        if !events.is_empty() {
            self.checked_views[id] = None;
        }
        Ok(())
    }

    fn check_replay(&mut self, id: Id) -> Judgement {
        let view = self.cluster.hosts[id].view().expect("the host runs");
        if self.checked_views[id].replace(view.clone()).is_some_and(|old| Arc::ptr_eq(&old, view)) {
            return Ok(());
        }
        for (of, pair) in self.pairs[id].iter_mut().enumerate() {
            let listed = view.entry(&self.cluster.key(of)).filter(|entry| !entry.is_held());
            let is_same = match (listed, &mut pair.listed) {
                (Some(entry), Some(peer))
                    if is_same_copy(&entry.announcement, peer.announcement()) =>
                {
                    true
                }
                (Some(entry), Some(peer)) => {
                    entry.looks_like(std::mem::replace(peer, entry.peer()).announcement())
                }
                (entry, peer) => entry.is_none() && peer.is_none(),
            };
            require(is_same, Broken::Replay, || {
                format!("the events of n{id} are wrong about n{of}")
            })?;
        }
        Ok(())
    }

    fn check_dead(&self, dead: Id) -> Judgement {
        let Some(died_at) = self.died_at[dead] else { return Ok(()) };
        let is_strict = self.bounds.is_strict;
        let steps = self.cluster.history.steps.iter();
        let steps = steps.filter(|it| !it.fault.changes_secret());
        let mut recent =
            steps.filter(|it| it.at < died_at + DEAD_WHEN_HEALTHY && died_at < it.end() + RECOVERY);
        let is_calm = recent.all(|it| {
            let is_lasting = it.until.is_none_or(|until| until >= died_at + DEAD_WHEN_HEALTHY);
            let is_death = it.fault == Fault::Crash || is_strict && it.fault == Fault::Stop;
            is_death && it.at == died_at && is_lasting
        });
        if self.now() < died_at + if is_calm { DEAD_WHEN_HEALTHY } else { DEAD_DURING_FAULTS } {
            return Ok(());
        }
        (0..self.pairs.len()).try_for_each(|id| {
            // A host that resumes from a pause but is still starved of processor time has not begun
            // its recovery.
            let lasts =
                |since: Option<Duration>, time| since.is_some_and(|it| self.now() >= it + time);
            let has_run = lasts(self.fit_since[id], RECOVERY)
                || lasts(self.awake_since[id], DEAD_DURING_FAULTS);
            let isolation = self.longest_isolation[id];
            let is_excused =
                isolation >= LONG_ISOLATION && self.now() < died_at + DEAD_DURING_FAULTS;
            let is_wrong = has_run && !is_excused && self.pairs[id][dead].listed.is_some();
            require(!is_wrong, Broken::DeadListed, || match isolation {
                Duration::ZERO => format!("n{id} lists n{dead}"),
                _ => format!("n{id} lists n{dead}, after an isolation of {isolation:?}"),
            })
        })
    }

    fn check_lists(&self) -> Judgement {
        for (id, row) in self.pairs.iter().enumerate() {
            let reachable = self.reachable(id);
            for (of, pair) in row.iter().enumerate().filter(|(of, _)| *of != id) {
                let tag = self.cluster.hosts[of].params.tags.get("v");
                let wrong = match (&pair.listed, reachable[of]) {
                    (None, true) => "lacks",
                    (Some(peer), true) if peer.tag("v") != tag => "has old tags of",
                    (Some(_), _) if self.died_at[of].is_some() || self.is_revoked(of, id) => {
                        "lists"
                    }
                    _ => continue,
                };
                return Err((Broken::WrongList, format!("n{id} {wrong} n{of}")));
            }
        }
        Ok(())
    }
}

fn require(holds: bool, broken: Broken, what: impl FnOnce() -> String) -> Judgement {
    if holds { Ok(()) } else { Err((broken, what())) }
}

/// Returns whether one announcement is a clone of the other, without comparing their contents.
fn is_same_copy(a: &SignedAnnouncement, b: &SignedAnnouncement) -> bool {
    std::ptr::eq(a.bytes(), b.bytes())
        && a.tag_set().map(TagSet::digest) == b.tag_set().map(TagSet::digest)
}
