//! Repeats a peer's leave for the nodes that have missed it, and would show the peer as lost.
//!
//! A node keeps the signed leave of each gone peer, and rebroadcasts it when a neighbour recalls
//! the peer or still lists it. To obtain missed leaves, a node recalls the peers that it lost while
//! it was off, isolated or in another partition. In a private network it also recalls peers that
//! are lost one or two at a time, because it may not have noticed a short outage of its own. Only
//! the peer's own signature turns `lost` into `left`.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Evidence, Peers, RecordState};
use crate::scale::LARGE;

/// The delay before the first recalls. Origin: peers that are about to return have done so by then.
const FIRST_DELAY: Duration = Duration::from_secs(2);
/// In a large network, each node adds between one and two times this delay. Origin: most nodes then
/// see another node's recall first, and send none.
const RECALL_JITTER: Duration = Duration::from_secs(10);
/// The number of recalls in a round. Origin: it equals the burst of the rate limit for challenges.
const RECALLS_PER_ROUND: usize = 16;
/// The gap between two rounds.
const ROUND_GAP: Duration = Duration::from_secs(30);
/// Peers that were lost within this time of each other may be in the same partition. Origin: this
/// is twice the guaranteed time for detecting a failure.
const SAME_OUTAGE: Duration = Duration::from_secs(60);
/// Maximum number of recalls of one lost peer. Origin: a guess; a partition may heal in steps.
const MAX_RECALLS: u8 = 3;
/// The most peers that are recalled if they are lost together while this node has no outage. Any
/// further ones are assumed to have failed. Origin: a guess; recalls by all nodes would double the
/// traffic after a mass failure.
const MAX_LOST_TOGETHER: usize = 2;

/// The recalls of one lost peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Recalls {
    is_wanted: bool,
    n_sent: u8,
}

impl Recalls {
    pub(super) fn is_wanted(self) -> bool {
        self.is_wanted
    }

    /// Returns the recalls with another one wanted, unless the limit is reached.
    pub(super) fn wanted(self) -> Self {
        Self { is_wanted: self.n_sent < MAX_RECALLS, ..self }
    }

    /// Returns the recalls after one was broadcast.
    pub(super) fn sent(self) -> Self {
        Self { is_wanted: false, n_sent: self.n_sent + u8::from(self.is_wanted) }
    }
}

/// The schedule of this node's recalls.
#[derive(Debug, Default)]
pub(super) struct RecallRounds {
    next: Option<Duration>,
    /// Whether the network, counting the peers to recall, was large when the current rounds began.
    was_large: bool,
}

impl Peers {
    /// Returns whether a further lost peer is recalled, although this node has had no outage.
    pub(super) fn has_few_to_recall(&self) -> bool {
        self.n_to_recall() < MAX_LOST_TOGETHER
    }

    /// Records that a missing peer has announced itself. If it was lost, a partition may have
    /// healed.
    pub(super) fn on_return(&mut self, peer: &PublicKey, now: Duration) {
        let Some(returned) = self.get_if(peer, |it| it == RecordState::Lost) else { return };
        let others = self.select(|it| it == RecordState::Lost).filter(|it| {
            it.since().mono().abs_diff(returned.since().mono()) <= SAME_OUTAGE
                && it.recalls().wanted() != it.recalls()
        });
        for other in others.map(|it| it.entry().node_id()).collect::<Vec<_>>() {
            self.apply(&other, Evidence::PossibleLeave, now);
        }
    }

    /// Begins the recalls now, unless the network is large.
    pub(super) fn hurry_recalls(&mut self, is_large: bool, now: Duration) {
        if !is_large && !self.rounds.was_large && self.n_to_recall() > 0 {
            self.rounds.next = Some(now);
        }
    }

    /// Records another node's recall. The response is a broadcast, and serves this node too.
    pub(in crate::membership) fn on_recall(
        &mut self,
        peer: &PublicKey,
        is_large: bool,
        now: Duration,
    ) {
        if is_large || self.rounds.was_large {
            self.apply(peer, Evidence::Recall, now);
        }
    }

    /// Returns when [`Self::take_recalls`] has work to do.
    pub(in crate::membership) fn recalls_due(&self) -> Option<Duration> {
        self.rounds.next
    }

    /// Returns the lost peers to recall now, each with the sequence number of its last
    /// announcement. The table has `n_listed` peers, and `jitter` in 0..1 keeps nodes out of step.
    pub(in crate::membership) fn take_recalls(
        &mut self,
        n_listed: usize,
        is_large: bool,
        jitter: f64,
        now: Duration,
    ) -> Vec<(PublicKey, u64)> {
        let n_wanted = self.n_to_recall();
        if self.rounds.next.is_none() && n_wanted > 0 {
            let was_large = is_large || n_listed + n_wanted > LARGE;
            let spread =
                if was_large { RECALL_JITTER.mul_f64(1.0 + jitter) } else { Duration::ZERO };
            self.rounds = RecallRounds { next: Some(now + FIRST_DELAY + spread), was_large };
        }
        if self.rounds.next.take_if(|at| now >= *at).is_none() {
            return Vec::new();
        }
        let round = self.to_recall().take(RECALLS_PER_ROUND).map(|it| &it.entry().announcement);
        let round: Vec<_> = round.map(|it| (it.node_id, it.seq)).collect();
        round.iter().for_each(|(peer, _)| self.apply(peer, Evidence::Recall, now));
        self.rounds.next = (self.n_to_recall() > 0).then_some(now + ROUND_GAP);
        self.rounds.was_large &= self.rounds.next.is_some();
        round
    }
}
