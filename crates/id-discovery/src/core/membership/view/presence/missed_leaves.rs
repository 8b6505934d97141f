//! Repeats a peer's leave for the nodes that have missed it, and would show the peer as lost.
//!
//! A node keeps the signed leave of each gone peer, and rebroadcasts it when a neighbour recalls
//! the peer or still lists it. To obtain missed leaves, a node recalls the peers that it lost while
//! it was off, isolated or in another partition. In a private network it also recalls peers that
//! are lost one or two at a time, because it may not have noticed a short outage of its own. Only
//! the peer's own signature turns `lost` into `left`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{GossipMessage, PeerState, SignedLeave, iroh_base::PublicKey};

use super::{GonePeer, GonePeers};
use crate::core::{
    PeerEvent,
    membership::{Membership, Now, announce::jitter},
    scale::LARGE,
};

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

/// The lost peers that may have left unnoticed. Bounded by the number of gone peers.
#[derive(Debug, Default)]
pub(super) struct MissedLeaves {
    wanted: BTreeSet<PublicKey>,
    n_recalls: BTreeMap<PublicKey, u8>,
    round_at: Option<Duration>,
    /// Whether the network, counting the `wanted` peers, was large when the current rounds began.
    was_large: bool,
}

impl MissedLeaves {
    pub(super) fn want(&mut self, peer: PublicKey) {
        if self.n_recalls.get(&peer).is_none_or(|n| *n < MAX_RECALLS) {
            self.wanted.insert(peer);
        }
    }

    pub(super) fn want_if_few(&mut self, peer: PublicKey) {
        if self.wanted.len() < MAX_LOST_TOGETHER {
            self.want(peer);
        }
    }

    /// Records an announcement of `peer`. If it was lost, a partition may have healed.
    pub(super) fn on_return(&mut self, peer: &PublicKey, gone: &GonePeers) {
        let is_lost = |it: &&GonePeer| it.state == PeerState::Lost;
        let Some(returned) = gone.get(peer).filter(is_lost) else { return };
        for other in gone.values().filter(is_lost) {
            if other.since.mono().abs_diff(returned.since.mono()) <= SAME_OUTAGE {
                self.want(other.entry.node_id());
            }
        }
        self.wanted.remove(peer);
        self.n_recalls.remove(peer);
    }

    /// Begins the recalls now, unless the network is large.
    pub(super) fn hurry(&mut self, is_large: bool, now: Duration) {
        if !is_large && !self.was_large && !self.wanted.is_empty() {
            self.round_at = Some(now);
        }
    }

    fn on_recalled(&mut self, peer: PublicKey) {
        if self.wanted.remove(&peer) {
            *self.n_recalls.entry(peer).or_default() += 1;
        }
    }
}

impl Membership {
    /// Returns when [`Self::recall_lost`] has work to do.
    pub(in crate::core::membership) fn recall_due(&self) -> Option<Duration> {
        self.presence.missed_leaves.round_at
    }

    /// Recalls some of the lost peers that may have left, if that is due.
    pub(in crate::core::membership) fn recall_lost(&mut self, now: Now) {
        let (is_large, is_observer) = (self.is_large(), self.config.verify_gap.is_none());
        let (gone, missed) = (&self.presence.gone, &mut self.presence.missed_leaves);
        if missed.round_at.is_none() && !missed.wanted.is_empty() {
            missed.was_large = is_large || self.table.len() + missed.wanted.len() > LARGE;
            let share = 1.0 + jitter::of_node(&self.me);
            let spread =
                if missed.was_large { RECALL_JITTER.mul_f64(share) } else { Duration::ZERO };
            missed.round_at = Some(now.mono + FIRST_DELAY + spread);
        }
        if missed.round_at.take_if(|at| now.mono >= *at).is_none() {
            return;
        }
        let is_lost = |peer: &_| gone.get(peer).is_some_and(|it| it.state == PeerState::Lost);
        missed.wanted.retain(|peer| is_lost(peer) && !is_observer);
        missed.n_recalls.retain(|peer, _| is_lost(peer));
        let round: Vec<_> = missed.wanted.iter().copied().take(RECALLS_PER_ROUND).collect();
        round.iter().for_each(|peer| missed.on_recalled(*peer));
        missed.round_at = (!missed.wanted.is_empty()).then_some(now.mono + ROUND_GAP);
        missed.was_large &= missed.round_at.is_some();
        for peer in round {
            let subjects = self.subjects(&peer, self.presence.gone[&peer].entry.announcement.seq);
            self.announcer.recall(peer, &subjects, now, &mut self.out);
        }
    }

    /// Records another node's recall. The response is a broadcast, and serves this node too.
    pub(in crate::core::membership) fn on_recall_of_lost(&mut self, peer: PublicKey) {
        if self.is_large() || self.presence.missed_leaves.was_large {
            self.presence.missed_leaves.on_recalled(peer);
        }
    }

    /// Returns the peer's leave, if it is newer than the announcement `seq`.
    pub(in crate::core::membership) fn leave_after(
        &self,
        peer: &PublicKey,
        seq: u64,
    ) -> Option<&SignedLeave> {
        let gone = self.presence.gone.get(peer).or_else(|| self.presence.retired.get(peer))?;
        gone.leave.as_ref().filter(|leave| leave.seq > seq)
    }

    /// Broadcasts the peer's leave again, if it is newer than the announcement `seq`.
    pub(in crate::core::membership) fn repeat_leave(&mut self, peer: &PublicKey, seq: u64) {
        if let Some(leave) = self.leave_after(peer, seq).cloned() {
            self.out.broadcast(leave.network_tag, GossipMessage::leave(&leave), true);
        }
    }

    /// Returns whether a leave with `seq` explains the absence of a peer, however old it is.
    pub(in crate::core::membership) fn misses_leave(&self, peer: &PublicKey, seq: u64) -> bool {
        let is_in_doubt =
            self.presence.is_out_of_reach(peer) || self.challenges.since(peer).is_some();
        let entry = match self.entry(peer) {
            Some(entry) => Some(entry).filter(|_| is_in_doubt),
            None => self.presence.last_entry(peer),
        };
        entry.is_some_and(|it| it.announcement.seq < seq) && self.leave_after(peer, 0).is_none()
    }

    /// Keeps the verified leave of a peer that is not in the table, and corrects the peer's state.
    pub(in crate::core::membership) fn keep_leave(&mut self, leave: SignedLeave, now: Now) {
        let (presence, peer) = (&mut self.presence, leave.node_id);
        let all = [&presence.gone, &presence.earlier, &presence.retired];
        let known = all.into_iter().find_map(|it| it.get(&peer));
        let Some(known) = known.filter(|it| it.entry.announcement.seq < leave.seq) else { return };
        let was_missing = known.state.is_missing();
        let state =
            if was_missing || known.state.is_present() { PeerState::Left } else { known.state };
        let gone = GonePeer { state, leave: Some(leave), ..known.clone() };
        self.out.emit(was_missing.then(|| PeerEvent::Left(gone.shown(now))));
        self.out.changed = true;
        presence.remember(gone, now.mono);
    }
}
