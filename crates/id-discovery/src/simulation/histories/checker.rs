//! Judges the lists and events of all hosts by the guarantees in docs/failure-detection.md.

use std::{sync::Arc, time::Duration};

use super::{
    cluster::Cluster,
    history::{Fault, History, OPERATOR},
};
use crate::{
    core::{Peer, View},
    simulation::{Id, presence::kind_of},
};

/// How long a dead peer may be listed: in an otherwise healthy network, and during other faults.
const DEAD_FOR: Duration = Duration::from_secs(30);
const DEAD_DURING_FAULTS: Duration = Duration::from_secs(120);

/// How long after its end a fault may still have effects.
const RECOVERY: Duration = Duration::from_secs(45);

/// How long the lists must then stay right, and the mean bytes per second and host in that time.
const REST: Duration = Duration::from_secs(40);
const TRAFFIC_AT_REST: u64 = 1000;

/// The guarantee that a history has broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    DeadListed,
    WrongList,
    FalseDeparture,
    DeadReturned,
    Replay,
    Traffic,
}

pub(super) type Verdict = Result<(), (Broken, String)>;

/// What one host has reported of another, and their true connectivity.
#[derive(Default, Clone)]
struct Pair {
    /// The result of replaying the events.
    listed: Option<Peer>,
    has_departed: bool,
    /// Since when the two have been reachable for each other.
    reachable_since: Option<Duration>,
}

struct Checker<'a> {
    cluster: Cluster<'a>,
    /// By observer, then by subject.
    pairs: Vec<Vec<Pair>>,
    checked_views: Vec<Option<Arc<View>>>,
    died_at: Vec<Option<Duration>>,
    awake_since: Vec<Option<Duration>>,
}

/// Runs a history, and returns the first broken guarantee.
pub(super) fn check(history: &History) -> Verdict {
    let n = history.layout.len();
    let mut checker = Checker {
        cluster: Cluster::new(history),
        pairs: vec![vec![Pair::default(); n]; n],
        checked_views: vec![None; n],
        died_at: vec![None; n],
        awake_since: vec![None; n],
    };
    checker.run().map_err(|(broken, what)| (broken, format!("at {:?}, {what}", checker.now())))
}

impl Checker<'_> {
    fn now(&self) -> Duration {
        self.cluster.networks.now
    }

    fn run(&mut self) -> Verdict {
        let recovered = self.cluster.history.end() + RECOVERY;
        self.run_until(recovered)?;
        self.check_lists()?;
        let bytes =
            |it: &Self| it.cluster.networks.all.iter().map(|it| it.counts.bytes).sum::<u64>();
        let before = bytes(self);
        self.run_until(recovered + REST)?;
        self.check_lists()?;
        let n_awake = self.awake_since.iter().flatten().count().max(1) as u64;
        let rate = (bytes(self) - before) / n_awake / REST.as_secs();
        require(rate <= TRAFFIC_AT_REST, Broken::Traffic, || format!("hosts send {rate} B/s"))
    }

    fn run_until(&mut self, end: Duration) -> Verdict {
        while self.now() < end {
            if self.cluster.tick() {
                self.update_truth();
            }
            for id in 0..self.pairs.len() {
                if self.awake_since[id].is_some() {
                    self.check_events(id)?;
                    self.check_replay(id)?;
                }
            }
            (0..self.pairs.len()).try_for_each(|id| self.check_dead(id))?;
        }
        Ok(())
    }

    fn is_revoked(&self, id: Id, according_to: Id) -> bool {
        self.cluster.hosts[according_to].secrets.is_revoked(&self.cluster.key(id))
    }

    fn update_truth(&mut self) {
        let (now, parts) = (self.now(), self.components());
        let since = |old: Option<Duration>, holds: bool| holds.then(|| old.unwrap_or(now));
        for (id, row) in self.pairs.iter_mut().enumerate() {
            let is_dead = self.cluster.hosts[id].process.is_none();
            self.died_at[id] = since(self.died_at[id], is_dead);
            self.awake_since[id] = since(self.awake_since[id], self.cluster.is_awake(id));
            if is_dead {
                row.fill(Pair::default());
            }
            for (peer, pair) in row.iter_mut().enumerate() {
                pair.reachable_since = since(pair.reachable_since, parts[id] == parts[peer]);
            }
        }
    }

    /// Returns each host's component in the graph of the connections that can be opened now.
    fn components(&self) -> Vec<Id> {
        let (network, n) = (&self.cluster.networks.all[0], self.pairs.len());
        let is_up: Vec<_> =
            (0..n).map(|id| self.cluster.is_awake(id) && !self.is_revoked(id, OPERATOR)).collect();
        let passes = |from: Id, to: Id| {
            is_up[from] && network.faults[from].blocked_from & network.faults[to].blocked_to == 0
        };
        let mut parts: Vec<_> = (0..n).collect();
        for (from, to) in (0..n).flat_map(|from| (0..n).map(move |to| (from, to))) {
            let (kept, merged) = (parts[from], parts[to]);
            if kept != merged
                && passes(from, to)
                && passes(to, from)
                && network.are_connected(from, to)
                && !network.undialable.contains(&(from, to))
            {
                parts.iter_mut().filter(|it| **it == merged).for_each(|it| *it = kept);
            }
        }
        parts
    }

    fn check_events(&mut self, id: Id) -> Verdict {
        let now = self.now();
        let events = std::mem::take(&mut self.cluster.hosts[id].running().events);
        for (kind, peer) in events.iter().filter_map(kind_of) {
            let of = self.cluster.id(&peer.id);
            let (pair, what) = (&mut self.pairs[id][of], || format!("n{id} reports {kind} n{of}"));
            let is_departure = matches!(kind, "lost" | "left");
            let was_listed =
                std::mem::replace(&mut pair.listed, (!is_departure).then(|| peer.clone()))
                    .is_some();
            require(was_listed || !matches!(kind, "suspect" | "changed"), Broken::Replay, what)?;
            let has_stayed = pair.reachable_since.is_some_and(|since| now > since + RECOVERY);
            require(!(is_departure && has_stayed), Broken::FalseDeparture, what)?;
            let has_returned =
                std::mem::replace(&mut pair.has_departed, is_departure) && !is_departure;
            let is_long_dead = self.died_at[of].is_some_and(|at| now > at + DEAD_FOR);
            require(!(has_returned && is_long_dead), Broken::DeadReturned, what)?;
        }
        if !events.is_empty() {
            self.checked_views[id] = None;
        }
        Ok(())
    }

    fn check_replay(&mut self, id: Id) -> Verdict {
        let view = self.cluster.hosts[id].view().expect("the host runs");
        if self.checked_views[id].replace(view.clone()).is_some_and(|old| Arc::ptr_eq(&old, view)) {
            return Ok(());
        }
        for (of, pair) in self.pairs[id].iter().enumerate() {
            let listed = view.entry(&self.cluster.key(of)).filter(|entry| !entry.is_held());
            let is_same = match (listed, &pair.listed) {
                (Some(entry), Some(peer)) => {
                    Arc::ptr_eq(entry, peer.entry()) || entry.announcement.tag("v") == peer.tag("v")
                }
                (entry, peer) => entry.is_none() && peer.is_none(),
            };
            require(is_same, Broken::Replay, || {
                format!("the events of n{id} are wrong about n{of}")
            })?;
        }
        Ok(())
    }

    fn check_dead(&self, dead: Id) -> Verdict {
        let Some(died_at) = self.died_at[dead] else { return Ok(()) };
        let steps = self.cluster.history.steps.iter();
        let mut recent =
            steps.filter(|it| it.at < died_at + DEAD_FOR && died_at < it.end() + RECOVERY);
        let is_calm = recent.all(|it| {
            let is_lasting = it.until.is_none_or(|until| until >= died_at + DEAD_FOR);
            it.fault == Fault::Crash && it.at == died_at && is_lasting
        });
        if self.now() < died_at + if is_calm { DEAD_FOR } else { DEAD_DURING_FAULTS } {
            return Ok(());
        }
        (0..self.pairs.len()).try_for_each(|id| {
            let has_run = self.awake_since[id].is_some_and(|since| self.now() >= since + RECOVERY);
            let is_wrong = has_run && self.pairs[id][dead].listed.is_some();
            require(!is_wrong, Broken::DeadListed, || format!("n{id} lists n{dead}"))
        })
    }

    fn check_lists(&self) -> Verdict {
        for (id, row) in self.pairs.iter().enumerate() {
            for (of, pair) in row.iter().enumerate().filter(|(of, _)| *of != id) {
                let tag = self.cluster.hosts[of].params.tags.get("v");
                let wrong = match (&pair.listed, pair.reachable_since) {
                    (None, Some(_)) => "lacks",
                    (Some(peer), Some(_)) if peer.tag("v") != tag => "has old tags of",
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

fn require(holds: bool, broken: Broken, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err((broken, what())) }
}
