//! Redials peers that vanished without a leave, to heal network partitions.
//!
//! After a split each partition has its own neighbours, and gossip never looks for the other one
//! again. So lost peers that were neighbours or verified are dialled periodically. These are direct
//! dials: gossip's dial of an absent peer takes half a minute and blocks later ones.
//!
//! The cost does not grow with the network. Each node's delay is proportional to the network's
//! size, so all nodes together dial a lost peer once per [`PEER_INTERVAL`], and one node dials at
//! most once per [`GAP`]. Former neighbours start sooner, since they may be the only ones to dial.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{
    Entry, Now,
    jitter::{bits, spread},
    table::Dialled,
};
use crate::core::make_room;

/// How long a lost peer is redialled. Origin: a guess; a machine that was off for a month is set up
/// anew.
pub(super) const LOST_FOR: Duration = Duration::from_secs(30 * 24 * 3600);
/// Minimum gap between two dials by this node. Origin: a dial of a dead peer takes as long.
pub(super) const GAP: Duration = Duration::from_secs(10);
/// How often all nodes together dial a peer that they have just lost. Origin: two partitions of
/// three nodes should merge within half a minute after a one-minute split.
const PEER_INTERVAL: Duration = Duration::from_secs(10);
/// The upper limit of that interval. Origin: a peer that was away for weeks can wait ten minutes.
const MAX_PEER_INTERVAL: Duration = Duration::from_secs(600);
/// The interval is the time since the loss divided by this. Origin: after a one-day split,
/// partitions of a few nodes should still merge within a minute.
const INTERVAL_DIVISOR: u32 = 4320;
/// How many nodes share the first dials of a lost neighbour. Origin: HyParView's active view and one
/// more; in a large network, few others have verified the peer.
const N_DIALLERS: usize = 6;
/// That number grows by one in this time, up to the network's size. Origin: a node then dials a dead
/// neighbour nine times in the first hour, and eighteen times in the first day.
const BACKOFF: Duration = Duration::from_secs(30);
/// Maximum number of lost peers. Origin: more than a node of a large network dials within
/// [`LOST_FOR`].
pub(super) const MAX_LOST: usize = 256;
/// How long after a lost peer has answered its table counts as that of another partition. Origin:
/// gossip connects and the table arrives within seconds.
const RETURNED_FOR: Duration = Duration::from_secs(60);
/// Maximum number of peers that have just returned. Origin: several times as many as answer within
/// [`RETURNED_FOR`].
const MAX_RETURNED: usize = 32;
/// Maximum number of announcements from another partition that are rebroadcast per link. Origin:
/// the rest arrive by themselves within one interval; 64 of 300 bytes are 20 kB.
const MAX_REBROADCASTS: u32 = 64;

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

#[derive(Debug)]
struct Returned {
    until: Duration,
    rebroadcasts: u32,
}

#[derive(Debug)]
pub(super) struct PartitionHealer {
    me: PublicKey,
    missing: BTreeMap<PublicKey, LostPeer>,
    next_dial: Duration,
    returned: BTreeMap<PublicKey, Returned>,
}

impl PartitionHealer {
    pub(super) fn new(me: PublicKey) -> Self {
        Self { me, missing: BTreeMap::new(), next_dial: Duration::ZERO, returned: BTreeMap::new() }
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
        make_room(&mut self.missing, MAX_LOST, &peer, |missing| (missing.priority, missing.since));
        self.missing.insert(peer, missing);
    }

    /// Stops redialling a peer that was heard or has left.
    pub(super) fn found(&mut self, peer: &PublicKey) {
        self.missing.remove(peer);
    }

    /// Forgets the peers that `admits` rejects.
    pub(super) fn keep(&mut self, admits: impl Fn(&PublicKey) -> bool) {
        self.missing.retain(|peer, _| admits(peer));
        self.returned.retain(|peer, _| admits(peer));
    }

    /// Returns when the next dial is due.
    pub(super) fn due(&self) -> Option<Duration> {
        let first = self.missing.values().map(|missing| missing.dial_at).min()?;
        Some(first.max(self.next_dial))
    }

    /// Returns the peer to dial now, in a network of `n_nodes`, and schedules its next dial.
    pub(super) fn start(&mut self, n_nodes: usize, now: Now) -> Option<Arc<Entry>> {
        if self.due().is_none_or(|due| now.mono < due) {
            return None;
        }
        self.missing.retain(|_, missing| now.mono < missing.since + LOST_FOR);
        let due = self.missing.iter().min_by_key(|(_, missing)| missing.dial_at);
        let (&peer, _) = due.filter(|(_, missing)| missing.dial_at <= now.mono)?;
        let mut missing = self.missing.remove(&peer)?;
        missing.n_dials += 1;
        missing.dial_at = now.mono + PEER_INTERVAL / 2 + self.turn(&missing, n_nodes, now.mono);
        let entry = missing.entry.clone();
        self.missing.insert(peer, missing);
        self.next_dial = now.mono + GAP;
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

    /// Records that the peer answered a dial. Returns whether it was lost.
    pub(super) fn answered(&mut self, peer: &PublicKey, now: Duration) -> bool {
        let is_back = self.missing.remove(peer).is_some();
        if is_back {
            self.returned(*peer, now);
        }
        is_back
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

    /// Records a new neighbour. Returns whether it comes from a lost partition.
    pub(super) fn neighbour_up(&mut self, peer: &PublicKey, overdue: bool, now: Duration) -> bool {
        self.missing.remove(peer);
        if overdue {
            self.returned(*peer, now);
        }
        self.has_returned(peer, now)
    }

    /// Returns whether the peer's table counts as that of another partition.
    pub(super) fn has_returned(&self, peer: &PublicKey, now: Duration) -> bool {
        self.returned.get(peer).is_some_and(|returned| now < returned.until)
    }

    /// Records that the sync from the peer has ended.
    pub(super) fn on_sync_ended(&mut self, peer: &PublicKey) {
        self.returned.remove(peer);
    }

    /// Returns whether to rebroadcast an entry from `by`, whose author this partition may have lost
    /// too, and counts it.
    pub(super) fn take_rebroadcast(&mut self, by: &PublicKey, now: Duration) -> bool {
        match self.returned.get_mut(by) {
            Some(returned) if now < returned.until && returned.rebroadcasts > 0 => {
                returned.rebroadcasts -= 1;
                true
            }
            _ => false,
        }
    }

    /// Records that a peer from another partition is about to become a neighbour.
    pub(super) fn returned(&mut self, peer: PublicKey, now: Duration) {
        self.returned.retain(|_, returned| now < returned.until);
        if self.returned.len() < MAX_RETURNED {
            let returned = Returned { until: now + RETURNED_FOR, rebroadcasts: MAX_REBROADCASTS };
            self.returned.insert(peer, returned);
        }
    }

    /// Returns the delay until this node's next dial. Its mean is at most one round of all `n_nodes`.
    fn turn(&self, missing: &LostPeer, n_nodes: usize, now: Duration) -> Duration {
        let lost_for = now.saturating_sub(missing.since);
        let each = (lost_for / INTERVAL_DIVISOR).clamp(PEER_INTERVAL, MAX_PEER_INTERVAL);
        let n_nodes = match missing.priority {
            RetryPriority::Neighbour => {
                n_nodes.min(N_DIALLERS + lost_for.div_duration_f64(BACKOFF) as usize)
            }
            RetryPriority::Answered => n_nodes,
        };
        let n_nodes = u32::try_from(n_nodes).unwrap_or(u32::MAX);
        let longest = each.saturating_mul(n_nodes).min(LOST_FOR) * 2;
        longest.mul_f64(self.spread(missing))
    }

    /// Returns a jitter in 0..1 that differs by node, peer and attempt.
    fn spread(&self, missing: &LostPeer) -> f64 {
        let peer = bits(&missing.entry.node_id()).rotate_left(32);
        (spread(bits(&self.me) ^ peer ^ missing.n_dials) >> 40) as f64 / (1_u64 << 24) as f64
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.missing.len() <= MAX_LOST && self.returned.len() <= MAX_RETURNED);
    }
}
