//! Redials peers that have vanished, to heal network partitions.
//!
//! After a split, each partition has its own neighbours, and gossip never looks for the other
//! partition again. The healer dials peers directly, because gossip's dial of an absent peer takes
//! half a minute and blocks later dials. Each node's interval for a lost peer grows with the
//! network, so that the peer receives dials at a constant total rate. Former neighbours dial it
//! more often, since they may be the only nodes that can reach it.
//!
//! Ephemeral members are expected to vanish. Those that stay lost share a lower rate, so they neither
//! keep an idle node busy nor delay the dials of other peers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::iroh_base::{EndpointAddr, PublicKey};

use crate::core::{
    backoff, make_room,
    membership::{Entry, Membership, announce::jitter, neighbours::FEW_NEIGHBOURS, table::Dialled},
    overlay::ACTIVE_VIEW,
    roster::ReservedNames,
    timings::RECONNECT,
};

/// The gap between dials of long-lost ephemeral members is the redial gap times their number, with
/// that number capped at this value. Origin: the node then dials once a minute. If at least this
/// many such members are alive in another partition, together they still dial once per redial gap.
const MAX_SLOW_GAPS: usize = 6;
/// Once a loss is no longer recent, all nodes together dial the peer at an interval of the age of
/// the loss divided by this. Origin: after a one-day split, partitions of a few nodes should still
/// merge within a minute.
const INTERVAL_DIVISOR: u32 = 4320;
/// Maximum number of lost peers that are redialled. Origin: a node of a large network dials fewer
/// than this within `RECONNECT.lost_for`.
pub(in crate::core::membership) const MAX_LOST: usize = 256;

/// The evidence that a lost peer was real and can be dialled. Keys and addresses are free, so Sybil
/// identities must not displace former neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core::membership) enum RetryPriority {
    /// The peer held the network's secret.
    Member,
    /// It answered a dial.
    Answered,
    /// It was a neighbour.
    Neighbour,
}

/// A lost peer and its redial schedule.
#[derive(Debug, Clone)]
pub(in crate::core::membership) struct LostPeer {
    pub(in crate::core::membership) entry: Arc<Entry>,
    priority: RetryPriority,
    /// When the peer begins to count as lost. For a former neighbour this is when its announcement
    /// is overdue, since until then it may just have changed its neighbours.
    pub(in crate::core::membership) since: Duration,
    has_left: bool,
    /// The number of dials since the loss stopped being recent.
    n_dials: u32,
    pub(in crate::core::membership) dial_at: Duration,
    /// The result of the last dial since the loss.
    pub(in crate::core::membership) last_dial: Option<Dialled>,
}

/// A dial of a lost peer that is due.
#[derive(Debug, Clone, Copy)]
pub(in crate::core::membership) struct Redial {
    /// The time until the next dial at the same rate.
    pub(in crate::core::membership) gap: Duration,
    pub(in crate::core::membership) is_brief: bool,
}

impl LostPeer {
    fn is_recent(&self, now: Duration) -> bool {
        now < self.since + RECONNECT.recent_loss
    }

    /// Returns the mean time between this node's dials, in a network of `n_nodes`.
    fn interval(&self, n_nodes: usize, now: Duration) -> Duration {
        let (each, n_neighbours) = match now.checked_sub(self.since + RECONNECT.recent_loss) {
            None => (RECONNECT.redial_gap / 10, ACTIVE_VIEW),
            Some(age) => (
                RECONNECT.redial_gap.max(age / INTERVAL_DIVISOR),
                ACTIVE_VIEW + age.div_duration_f64(RECONNECT.redial_gap) as usize,
            ),
        };
        let n = if self.priority == RetryPriority::Neighbour { n_neighbours } else { n_nodes };
        each.saturating_mul(n.min(n_nodes) as u32)
            .clamp(RECONNECT.redial_interval, RECONNECT.lost_for)
    }
}

#[derive(Debug, Default)]
pub(in crate::core::membership) struct PartitionHealer(BTreeMap<PublicKey, LostPeer>);

impl PartitionHealer {
    /// Returns the peers that vanished without a leave.
    pub(in crate::core::membership) fn missing(
        &self,
    ) -> impl Iterator<Item = (&PublicKey, &LostPeer)> {
        self.0.iter().filter(|(_, it)| !it.has_left)
    }

    pub(in crate::core::membership) fn is_missing(&self, peer: &PublicKey) -> bool {
        self.0.get(peer).is_some_and(|it| !it.has_left)
    }

    pub(in crate::core::membership) fn entry(&self, peer: &PublicKey) -> Option<&Entry> {
        self.0.get(peer).map(|it| &*it.entry)
    }

    /// Stops redialling a peer. Returns whether it was lost.
    pub(in crate::core::membership) fn found(&mut self, peer: &PublicKey) -> bool {
        self.0.remove(peer).is_some()
    }

    pub(in crate::core::membership) fn on_left(&mut self, peer: PublicKey) {
        self.0.entry(peer).and_modify(|it| it.has_left = true);
    }

    /// Forgets the peers that have been gone for too long, and the ones that `admits` rejects.
    pub(in crate::core::membership) fn keep(
        &mut self,
        admits: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) {
        let until = |it: &LostPeer| {
            it.since + if it.has_left { RECONNECT.recent_loss } else { RECONNECT.lost_for }
        };
        self.0.retain(|peer, it| admits(peer) && now < until(it));
    }

    /// Returns whether the peer is not yet overdue, and may just have other neighbours now.
    pub(in crate::core::membership) fn expects(&self, peer: &PublicKey, now: Duration) -> bool {
        self.0.get(peer).is_some_and(|it| now < it.since)
    }

    /// Returns whether the peer was a neighbour, and has not been heard since.
    pub(in crate::core::membership) fn was_neighbour(&self, peer: &PublicKey) -> bool {
        self.0.get(peer).is_some_and(|it| it.priority == RetryPriority::Neighbour)
    }

    pub(in crate::core::membership) fn last_dial(&self, peer: &PublicKey) -> Option<Dialled> {
        self.0.get(peer)?.last_dial
    }

    pub(in crate::core::membership) fn note_dial(&mut self, peer: PublicKey, dialled: Dialled) {
        self.0.entry(peer).and_modify(|it| it.last_dial = Some(dialled));
    }
}

impl Membership {
    /// Records a peer as lost from `since` on, and schedules its first redial. Does nothing without
    /// gossip, since there is then no overlay to heal.
    pub(in crate::core::membership) fn schedule_redials(
        &mut self,
        entry: Arc<Entry>,
        priority: RetryPriority,
        since: Duration,
    ) {
        if !self.config.gossip {
            return;
        }
        let (peer, dial_at) = (entry.node_id(), Duration::MAX);
        let mut new = LostPeer {
            entry,
            priority,
            since,
            has_left: false,
            n_dials: 0,
            dial_at,
            last_dial: None,
        };
        if let Some(old) = self.healer.0.remove(&peer) {
            (new.priority, new.since) = (priority.max(old.priority), since.min(old.since));
            (new.dial_at, new.last_dial) = (old.dial_at, old.last_dial);
        }
        let share = 0.1 + 0.9 * jitter::of_pair(&self.me, &peer, since);
        new.dial_at =
            new.dial_at.min(since + new.interval(self.table.len() + 1, since).mul_f64(share));
        self.dials.queue_redial(peer, new.priority, new.dial_at);
        make_room(&mut self.healer.0, MAX_LOST, &peer, |it| (!it.has_left, it.priority, it.since));
        self.healer.0.insert(peer, new);
    }

    /// Postpones the healer's redial of a lost peer, because the overlay is dialling that peer
    /// repeatedly. Returns the addresses that the healer would have tried, which the overlay's dial
    /// must include.
    pub(in crate::core::membership) fn take_over_redial(
        &mut self,
        peer: PublicKey,
        now: Duration,
    ) -> Option<EndpointAddr> {
        let lost = self.healer.0.get_mut(&peer)?;
        lost.dial_at = lost.dial_at.max(now + RECONNECT.healer_postponement);
        self.dials.queue_redial(peer, lost.priority, lost.dial_at);
        let entry = lost.entry.clone();
        Some(self.search_addr(self.dialable(&entry.announcement)))
    }

    /// Returns whether the peer is an ephemeral member of a roster, and has been lost for long.
    pub(in crate::core::membership) fn is_presumed_gone(
        &self,
        peer: &PublicKey,
        now: Duration,
    ) -> bool {
        let has_roster = self.names != ReservedNames::default();
        self.healer.0.get(peer).is_some_and(|it| !it.is_recent(now))
            && has_roster
            && !self.names.is_permanent(peer)
    }

    /// Schedules the peer's next redial. Returns the parameters of the redial that is due now, or
    /// `None` if that one is not needed.
    pub(in crate::core::membership) fn on_redial_due(
        &mut self,
        peer: PublicKey,
        now: Duration,
    ) -> Option<Redial> {
        let is_needed = match self.healer.is_missing(&peer) {
            // An isolated node dials the peers in its table anyway.
            true => !(self.is_isolated() && self.table.contains(&peer)),
            // A peer that has left rejoins by itself after a restart, unless it knows only peers
            // that are absent too. It is therefore dialled only if other peers are absent.
            false => {
                self.healer.missing().any(|(_, it)| it.since <= now)
                    || self.healer.0.len() > 1 && self.n_heard() < FEW_NEIGHBOURS
            }
        };
        let lost = self.healer.0.get_mut(&peer)?;
        let share = 0.8 + 0.4 * jitter::of_pair(&self.me, &peer, now);
        lost.dial_at = now + lost.interval(self.table.len() + 1, now).mul_f64(share);
        self.dials.queue_redial(peer, lost.priority, lost.dial_at);
        if !is_needed {
            return None;
        }
        if lost.is_recent(now) {
            return Some(Redial { gap: RECONNECT.redial_gap / 4, is_brief: true });
        }
        lost.n_dials = lost.n_dials.wrapping_add(1);
        let is_brief = !lost.n_dials.is_multiple_of(backoff::FULL_TIMEOUT_EVERY);
        let n_gaps = match self.is_presumed_gone(&peer, now) {
            true => {
                let gone = self.healer.0.keys().filter(|it| self.is_presumed_gone(it, now));
                gone.take(MAX_SLOW_GAPS).count()
            }
            false => 1,
        };
        Some(Redial { gap: RECONNECT.redial_gap * n_gaps as u32, is_brief })
    }
}
