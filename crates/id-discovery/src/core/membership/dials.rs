//! The dials in flight, and the queue of stale peers to probe.
//!
//! A peer may be dialled for several reasons at once; one dial then serves all of them.
//!
//! Probes bound how long a dead peer stays in a table: its staleness, one sweep and one probe. By
//! default that is 120 to 190 s. If more peers die at once than there are slots, each further batch
//! takes one more probe. Nodes sweep at different times, so a live but unheard peer is not dialled
//! by all of them at once.
//!
//! Verified peers are probed first. Unverified ones follow, round-robin by introducer and within
//! the introducer's [`super::Budget::Dial`]; otherwise a thousand Sybil identities could take all
//! slots. An unverified peer that waits for [`QUEUE_TIMEOUT`] is removed without a probe.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

/// A dial without a result is abandoned after this time, so that a lost result does not leak its
/// slot. Origin: far longer than any dial may take (10 s).
pub(super) const ABANDON_AFTER: Duration = Duration::from_secs(60);
/// How long a stale, unverified peer waits for a probe. Origin: the default staleness.
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(120);

/// The reason for a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DialReason {
    /// The peer is stale, and is verified, configured or a neighbour.
    Silent,
    /// The peer is stale or due for verification, and only this introducer vouches for it. The
    /// introducer's budget pays for the dial.
    Claimed(PublicKey),
    /// The peer is challenged. Only a response matters, since the challenge has its own deadline.
    Challenged,
    /// The peer was lost and may have returned.
    Lost,
    /// A source names the peer, but it is not heard: it may be in another partition.
    Named,
    /// This node is isolated and needs any neighbour.
    Isolated,
}

impl DialReason {
    /// Returns whether the dial takes a probe slot. Other dials have their own rate limits.
    pub(super) fn is_probe(&self) -> bool {
        matches!(self, Self::Silent | Self::Claimed(_) | Self::Challenged)
    }
}

/// A dial in flight.
#[derive(Debug)]
struct Dial {
    since: Duration,
    reasons: Vec<DialReason>,
}

/// The dials in flight, and the peers that wait for a probe.
#[derive(Debug, Default)]
pub(super) struct Dials {
    /// Maximum number of concurrent probes.
    max: usize,
    /// When to look for stale peers next.
    next_sweep: Duration,
    in_flight: BTreeMap<PublicKey, Dial>,
    /// The queue of peers that are probed at no introducer's expense.
    waiting: VecDeque<PublicKey>,
    /// The queues of unverified peers, by introducer. None is empty.
    claimed: BTreeMap<PublicKey, VecDeque<PublicKey>>,
    /// The introducer that was served last.
    last: Option<PublicKey>,
    /// When each unverified peer was first queued.
    since: BTreeMap<PublicKey, Duration>,
}

impl Dials {
    pub(super) fn new(max: usize, next_sweep: Duration) -> Self {
        Self { max, next_sweep, ..Self::default() }
    }

    /// Records a reason to dial the peer. Returns whether a new dial is needed.
    pub(super) fn start(&mut self, peer: PublicKey, reason: DialReason, now: Duration) -> bool {
        self.since.remove(&peer);
        let dial = self.in_flight.remove(&peer).filter(|dial| now < dial.since + ABANDON_AFTER);
        let mut dial = dial.unwrap_or(Dial { since: now, reasons: Vec::new() });
        let is_new = dial.reasons.is_empty();
        if !dial.reasons.contains(&reason) {
            dial.reasons.push(reason);
        }
        self.in_flight.insert(peer, dial);
        is_new
    }

    /// Records the end of a dial, and returns its reasons.
    pub(super) fn ended(&mut self, peer: &PublicKey) -> Vec<DialReason> {
        self.in_flight.remove(peer).map(|dial| dial.reasons).unwrap_or_default()
    }

    pub(super) fn abandon_all(&mut self) {
        self.in_flight.clear();
    }

    pub(super) fn is_for(&self, peer: &PublicKey, is_meant: impl Fn(&DialReason) -> bool) -> bool {
        self.in_flight.get(peer).is_some_and(|dial| dial.reasons.iter().any(is_meant))
    }

    pub(super) fn is_probed(&self, peer: &PublicKey) -> bool {
        self.is_for(peer, DialReason::is_probe)
    }

    /// Returns the peers that are being dialled.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = &PublicKey> {
        self.in_flight.keys()
    }

    /// Returns until when no lost peer may be dialled. Only one such dial runs at a time.
    pub(super) fn lost_until(&self) -> Duration {
        let lost = self.in_flight.values().filter(|dial| dial.reasons.contains(&DialReason::Lost));
        lost.map(|dial| dial.since + ABANDON_AFTER).max().unwrap_or_default()
    }

    pub(super) fn next_sweep(&self) -> Duration {
        self.next_sweep
    }

    /// Returns whether a sweep is due, and then schedules the next one.
    pub(super) fn start_sweep(&mut self, interval: Duration, now: Duration) -> bool {
        let is_due = now >= self.next_sweep;
        if is_due {
            self.next_sweep = now + interval;
        }
        is_due
    }

    /// Replaces the queues with the `stale` peers, each with the introducer to charge, if any.
    /// Returns the peers that have waited too long.
    pub(super) fn sweep(
        &mut self,
        stale: impl Iterator<Item = (PublicKey, Option<PublicKey>)>,
        now: Duration,
    ) -> Vec<PublicKey> {
        self.abandon_overdue(now);
        let before = std::mem::take(&mut self.since);
        self.cancel_waiting();
        let mut given_up = Vec::new();
        for (peer, introducer) in stale {
            if self.is_probed(&peer) {
                continue;
            }
            let Some(introducer) = introducer else {
                self.waiting.push_back(peer);
                continue;
            };
            let since = before.get(&peer).copied().unwrap_or(now);
            if now >= since + QUEUE_TIMEOUT {
                given_up.push(peer);
            } else {
                self.since.insert(peer, since);
                self.claimed.entry(introducer).or_default().push_back(peer);
            }
        }
        given_up
    }

    /// Abandons the dials whose results never arrived.
    pub(super) fn abandon_overdue(&mut self, now: Duration) {
        self.in_flight.retain(|_, dial| now < dial.since + ABANDON_AFTER);
    }

    /// Empties the queues.
    pub(super) fn cancel_waiting(&mut self) {
        self.waiting.clear();
        self.claimed.clear();
        self.since.clear();
    }

    pub(super) fn has_slot(&self) -> bool {
        let is_probe = |dial: &&Dial| dial.reasons.iter().any(DialReason::is_probe);
        self.in_flight.values().filter(is_probe).count() < self.max
    }

    /// Dequeues the next peer to probe, if a slot is free. `may_dial` filters introducers.
    pub(super) fn next(
        &mut self,
        may_dial: impl Fn(&PublicKey) -> bool,
    ) -> Option<(PublicKey, DialReason)> {
        if !self.has_slot() {
            return None;
        }
        if let Some(peer) = self.waiting.pop_front() {
            return Some((peer, DialReason::Silent));
        }
        let introducer = self.next_introducer(may_dial)?;
        let queue = self.claimed.get_mut(&introducer)?;
        let peer = queue.pop_front()?;
        if queue.is_empty() {
            self.claimed.remove(&introducer);
        }
        self.last = Some(introducer);
        Some((peer, DialReason::Claimed(introducer)))
    }

    fn next_introducer(&self, may_dial: impl Fn(&PublicKey) -> bool) -> Option<PublicKey> {
        let later = self.last.map(|last| self.claimed.range((Excluded(last), Unbounded)));
        let turns = later.into_iter().flatten().chain(&self.claimed);
        turns.map(|(introducer, _)| *introducer).find(|introducer| may_dial(introducer))
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, may_dial: impl Fn(&PublicKey) -> bool) {
        let n_probes = self.in_flight.keys().filter(|peer| self.is_probed(peer)).count();
        assert!(n_probes <= self.max);
        assert!(self.waiting.is_empty() || !self.has_slot(), "a slot is idle");
        let idle = self.has_slot() && self.next_introducer(may_dial).is_some();
        assert!(!idle, "a slot is idle");
        assert!(self.claimed.values().all(|queue| !queue.is_empty()));
    }
}
