//! Redials peers that vanished without a leave, to heal network partitions.
//!
//! After a split each partition has its own neighbours, and gossip never looks for the other one
//! again. So lost peers that were neighbours or verified are dialled periodically. These are direct
//! dials: gossip's dial of an absent peer takes half a minute and blocks later ones.
//!
//! The cost does not grow with the network. Each node's delay is proportional to the network's
//! size, so all nodes together dial a lost peer about once per [`GAP`], and one node spends at most
//! the bytes of one such dial. Former neighbours dial more often, since they may be the only ones that can.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{
    Entry, Now,
    jitter::{bits, spread},
    table::Dialled,
};
use crate::core::{make_room, overlay::ACTIVE_VIEW};

/// How long a lost peer is redialled. Origin: a guess; a machine that was off for a month is set up
/// anew.
pub(super) const LOST_FOR: Duration = Duration::from_secs(30 * 24 * 3600);
/// Minimum gap between two dials by this node. Origin: a dial of a dead peer takes as long.
pub(super) const GAP: Duration = Duration::from_secs(10);
/// How long after a loss dials are shorter and more frequent. Origin: most outages end by then.
const RECENT: Duration = Duration::from_secs(300);

/// Later, the gap for a peer is the time since its loss divided by this. Origin: after a one-day
/// split, partitions of a few nodes should still merge within a minute.
const INTERVAL_DIVISOR: u32 = 4320;

/// Maximum number of lost peers. Origin: more than a node of a large network dials within
/// [`LOST_FOR`].
pub(super) const MAX_LOST: usize = 256;
/// The evidence that a lost peer was real. Keys and addresses are free, so Sybil identities must
/// not displace former neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RetryPriority {
    /// It answered a dial.
    Answered,
    /// It was a neighbour.
    Neighbour,
}

/// A lost peer and its redial schedule.
#[derive(Debug, Clone)]
pub(super) struct LostPeer {
    pub(super) entry: Arc<Entry>,
    priority: RetryPriority,
    pub(super) since: Duration,
    /// Until this time the peer may just have changed its neighbours.
    dial_from: Duration,
    n_dials: u64,
    pub(super) dial_at: Duration,
    /// The result of the last dial since the loss.
    pub(super) last_dial: Option<Dialled>,
}

impl LostPeer {
    /// Returns how often all nodes together dial this peer, which is also a dial's timeout.
    pub(super) fn gap(&self, now: Duration) -> Duration {
        if now < self.since + RECENT { GAP / 3 } else { GAP }
    }
}

#[derive(Debug)]
pub(super) struct PartitionHealer {
    me: PublicKey,
    missing: BTreeMap<PublicKey, LostPeer>,
    next_dial: Duration,
    /// No peer is due before this time.
    earliest: Option<Duration>,
}

impl PartitionHealer {
    pub(super) fn new(me: PublicKey) -> Self {
        Self { me, missing: BTreeMap::new(), next_dial: Duration::ZERO, earliest: None }
    }

    /// Records that a peer may be lost, in a network of `n_nodes`. It is dialled from `dial_from`
    /// on.
    pub(super) fn lose(
        &mut self,
        entry: &Arc<Entry>,
        priority: RetryPriority,
        dial_from: Duration,
        n_nodes: usize,
        now: Duration,
    ) {
        let peer = entry.node_id();
        let old = self.missing.remove(&peer);
        let mut missing = LostPeer {
            entry: entry.clone(),
            priority: old.as_ref().map_or(priority, |old| old.priority.max(priority)),
            since: old.as_ref().map_or(now, |old| old.since),
            dial_from: old.as_ref().map_or(dial_from, |old| old.dial_from.min(dial_from)),
            n_dials: old.as_ref().map_or(0, |old| old.n_dials),
            dial_at: Duration::ZERO,
            last_dial: old.as_ref().and_then(|old| old.last_dial),
        };
        let first = dial_from + self.turn(&missing, n_nodes, now);
        missing.dial_at = old.map_or(first, |old| old.dial_at.min(first));
        self.earliest = Some(self.earliest.map_or(first, |at| at.min(first)));
        make_room(&mut self.missing, MAX_LOST, &peer, |missing| (missing.priority, missing.since));
        self.missing.insert(peer, missing);
    }

    /// Stops redialling a peer that was heard or has left. Returns whether it was lost.
    pub(super) fn found(&mut self, peer: &PublicKey) -> bool {
        self.missing.remove(peer).is_some()
    }

    /// Forgets the peers that `admits` rejects.
    pub(super) fn keep(&mut self, admits: impl Fn(&PublicKey) -> bool) {
        self.missing.retain(|peer, _| admits(peer));
    }

    /// Returns when the next dial is due.
    pub(super) fn due(&self) -> Option<Duration> {
        Some(self.earliest?.max(self.next_dial))
    }

    /// Returns the peer to dial now, in a network of `n_nodes`, and schedules its next dial.
    pub(super) fn start(&mut self, n_nodes: usize, now: Now) -> Option<Arc<Entry>> {
        if self.due().is_none_or(|due| now.mono < due) {
            return None;
        }
        self.missing.retain(|_, missing| now.mono < missing.since + LOST_FOR);
        self.earliest = self.missing.values().map(|missing| missing.dial_at).min();
        let due = self.missing.iter().filter(|(_, missing)| missing.dial_at <= now.mono);
        // Former neighbours go first, unless another peer has waited a minute longer.
        let (&peer, _) = due.min_by_key(|(_, it)| {
            it.dial_at + GAP * if it.priority == RetryPriority::Neighbour { 0 } else { 6 }
        })?;
        let mut missing = self.missing.remove(&peer)?;
        missing.n_dials += 1;
        missing.dial_at = now.mono + self.turn(&missing, n_nodes, now.mono);
        let entry = missing.entry.clone();
        // Retransmissions back off, so a short dial costs more than half as much as a long one.
        self.next_dial = now.mono + GAP.min(missing.gap(now.mono) * 2);
        self.missing.insert(peer, missing);
        Some(entry)
    }

    /// Returns whether the peer is not yet overdue, and may just have other neighbours now.
    pub(super) fn expects(&self, peer: &PublicKey, now: Duration) -> bool {
        self.missing.get(peer).is_some_and(|missing| now < missing.dial_from)
    }

    /// Returns whether the peer was a neighbour, and has not been heard since.
    pub(super) fn was_neighbour(&self, peer: &PublicKey) -> bool {
        self.missing.get(peer).is_some_and(|missing| missing.priority == RetryPriority::Neighbour)
    }

    /// Records the result of a dial, if the peer is lost.
    pub(super) fn note_dial(&mut self, peer: &PublicKey, dialled: Dialled) {
        if let Some(missing) = self.missing.get_mut(peer) {
            missing.last_dial = Some(dialled);
        }
    }

    /// Returns the lost peers.
    pub(super) fn missing(&self) -> &BTreeMap<PublicKey, LostPeer> {
        &self.missing
    }

    /// Returns the delay until this node's next dial. Its mean is at most one round of all `n_nodes`.
    fn turn(&self, missing: &LostPeer, n_nodes: usize, now: Duration) -> Duration {
        let lost_for = now.saturating_sub(missing.since);
        let each = (lost_for / INTERVAL_DIVISOR).max(missing.gap(now));
        let n_nodes = match missing.priority {
            RetryPriority::Neighbour => n_nodes
                .min(ACTIVE_VIEW + lost_for.saturating_sub(RECENT).div_duration_f64(GAP) as usize),
            RetryPriority::Answered => n_nodes,
        };
        let n_nodes = u32::try_from(n_nodes).unwrap_or(u32::MAX);
        each.saturating_mul(n_nodes).min(LOST_FOR).mul_f64(0.5 + self.spread(missing))
    }

    /// Returns a jitter in 0..1 that differs by node, peer and attempt.
    fn spread(&self, missing: &LostPeer) -> f64 {
        let peer = bits(&missing.entry.node_id()).rotate_left(32);
        (spread(bits(&self.me) ^ peer ^ missing.n_dials) >> 40) as f64 / (1_u64 << 24) as f64
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.missing.len() <= MAX_LOST);
    }
}
