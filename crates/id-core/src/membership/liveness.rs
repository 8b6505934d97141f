//! Decides which peers are suspected, challenged and removed.
//!
//! [`Liveness`] reads a [`Situation`] with each input, and returns [`Decision`]s.
//!
//! Suspicion works as in SWIM. A node whose connection to a neighbour falls silent broadcasts a
//! suspicion, and the suspect refutes it with a newer announcement, or the accuser retracts it. A
//! peer that several nodes suspect is removed unless that happens in time. If only one node
//! suspects it, a few others [challenge](self::challenges) it.
//!
//! Forged suspicions cannot remove a peer that is able to refute them, and no node removes a
//! neighbour whose connection is alive. As a last resort, a stale peer is probed (see
//! [`super::dials`]).
//!
//! The submodules implement the stages. `links` suspects silent neighbours, and `watch_graph` finds
//! the peers that no live node watches. `challenges` requests a response from these peers.
//! `accusations` judges suspicions, retractions and recalls, and `suspicions` decides when a suspect
//! is removed. `lanes` is a table of timers.

mod accusations;
pub(super) mod challenges;
pub(super) mod lanes;
mod links;
pub(super) mod suspicions;
pub(super) mod watch_graph;

use std::{ops::Range, sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

pub(super) use self::links::RECOVERY_STEPS;
use self::{challenges::Challenges, suspicions::Suspicions};
use super::{Budgets, Entry, Neighbours, Table, peers::Records};
use crate::failure_detector::{FailureDetector, FailureTimeout, LocalHealth};

/// The failure detection of one node.
#[derive(Debug)]
pub(super) struct Liveness {
    me: PublicKey,
    pub(super) detector: FailureDetector,
    suspicions: Suspicions,
    challenges: Challenges,
    /// The period from the start of this node's last stall until the messages that were buffered
    /// during the stall have been read.
    stall: Range<Duration>,
}

/// The rest of the node, as far as failure detection depends on it, and the decisions so far.
#[derive(Debug)]
pub(super) struct Situation<'a> {
    pub(super) table: &'a Table,
    pub(super) records: &'a Records,
    pub(super) neighbours: &'a mut Neighbours,
    pub(super) budgets: &'a mut Budgets,
    /// Whether the rules for [large networks](crate::scale) apply.
    pub(super) is_large: bool,
    /// Whether another node with the same key is active. Peers would attribute this node's
    /// suspicions to that one.
    pub(super) is_muted: bool,
    pub(super) now: Duration,
    pub(super) decisions: Vec<Decision>,
}

/// An action that failure detection needs. `seq` names the peer's announcement that it is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// Broadcast a suspicion.
    Accuse { peer: PublicKey, seq: u64 },
    /// Broadcast the retraction of this node's suspicion.
    Retract { peer: PublicKey, seq: u64 },
    /// Broadcast a request for a new announcement.
    Recall { peer: PublicKey, seq: u64 },
    /// Dial a challenged peer.
    Dial(PublicKey),
    /// Close a dead link.
    Disconnect(PublicKey),
    /// The peer has become a suspect, and has been in doubt since this time.
    Suspect(PublicKey, Duration),
    /// The peer is no longer in doubt.
    Acquit(PublicKey),
    /// Remove a suspect from the table.
    Remove(PublicKey),
    /// Many peers have failed at once, so tables may differ.
    MassFailure,
}

impl Liveness {
    pub(super) fn new(me: PublicKey) -> Self {
        let (detector, suspicions, challenges, stall) = Default::default();
        Self { me, detector, suspicions, challenges, stall }
    }

    pub(super) fn health(&self) -> &LocalHealth {
        self.detector.health()
    }

    /// Returns this node's own failure timeout.
    pub(super) fn timeout(&self) -> FailureTimeout {
        self.detector.timeout()
    }

    /// Returns the failure timeout that applies between this node and `peer`.
    pub(super) fn timeout_of(&self, peer: &PublicKey, table: &Table) -> FailureTimeout {
        table.get(peer).map_or(self.timeout(), |entry| self.timeout().max(entry.timeout()))
    }

    /// Returns the length of a step, the unit of all timers for `peer`. Packet loss and processor
    /// load extend it.
    pub(super) fn step_of(&self, peer: &PublicKey, table: &Table) -> Duration {
        self.timeout_of(peer, table).step().mul_f64(self.health().slowdown())
    }

    /// Returns whether this node is fit to suspect a peer.
    fn may_accuse(&self, cx: &Situation<'_>) -> bool {
        cx.neighbours.hears_any() && self.health().is_healthy(cx.now) && !cx.is_muted
    }

    /// Returns when a suspicion or a challenge next needs attention.
    pub(super) fn due(&self) -> Option<Duration> {
        let challenge = self.challenges.due().map(|due| due.max(self.health().overloaded_until()));
        self.suspicions.due().into_iter().chain(challenge).min()
    }

    /// Requests a scan for unwatched peers, because the table or the neighbours have changed.
    pub(super) fn on_change(&mut self) {
        self.challenges.on_change();
    }

    /// Like [`Self::on_change`], for a change that this node's first announcement waits for.
    pub(super) fn on_urgent_change(&mut self) {
        self.challenges.scan_at_once();
    }

    /// Like [`Self::on_change`], for a change that can wait `until` a later time if no peer is in
    /// doubt. One that does not add a peer also needs that there is no suspect.
    pub(super) fn on_minor_change(&mut self, is_addition: bool, until: Duration) {
        let can_wait =
            (is_addition || self.suspicions.n_suspects() == 0) && self.challenges.is_empty();
        self.challenges.scan_by(if can_wait { until } else { Duration::ZERO });
    }

    pub(super) fn is_challenged(&self, peer: &PublicKey) -> bool {
        self.challenges.since(peer).is_some()
    }

    /// Returns whether this node has requested a new announcement from the peer, and still waits
    /// for it.
    pub(super) fn awaits(&self, peer: &PublicKey) -> bool {
        self.challenges.awaits(peer)
    }

    /// Challenges a peer about its announcement `seq`, starting with a recall.
    pub(super) fn dispute(&mut self, peer: PublicKey, seq: u64, now: Duration) {
        self.challenges.dispute(peer, seq, challenges::Stage::Recall, now);
    }

    /// Challenges a peer that this node has removed, but `by` still lists.
    pub(super) fn dispute_removal(
        &mut self,
        peer: PublicKey,
        seq: u64,
        by: PublicKey,
        now: Duration,
    ) {
        self.challenges.dispute_removal(peer, seq, by, now);
    }

    /// Challenges the peers with these entries, starting with a recall.
    pub(super) fn dispute_all<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a Arc<Entry>>,
        now: Duration,
    ) {
        entries.for_each(|it| self.dispute(it.node_id(), it.announcement.seq, now));
    }

    /// Drops the doubts about a peer that was removed from the table.
    pub(super) fn on_removed(&mut self, peer: PublicKey) {
        self.suspicions.on_removed(peer);
        self.challenges.on_removed(&peer);
    }

    /// Ends the suspicion and the challenge of a peer that has proved alive.
    fn acquit(&mut self, peer: PublicKey, cx: &mut Situation<'_>) {
        self.challenges.on_response(&peer, cx.now);
        self.suspicions.clear(&peer);
        cx.decisions.push(Decision::Acquit(peer));
    }

    /// Drops all suspicions and challenges after an isolation, in which this node may have missed
    /// refutations. A peer that is really dead is challenged again.
    pub(super) fn on_reconnected(&mut self, cx: &mut Situation<'_>) {
        for peer in self.suspicions.suspects().copied().collect::<Vec<_>>() {
            self.acquit(peer, cx);
        }
        self.challenges.clear();
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.suspicions.expire(now);
    }

    /// Asserts that the suspects are those of the records.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, records: &Records) {
        self.suspicions.check_invariants();
        assert!(records.suspects().map(|(peer, _)| peer).eq(self.suspicions.suspects()));
    }
}
