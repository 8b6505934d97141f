//! Redials peers that have vanished, to heal network partitions.
//!
//! After a split, each partition has its own neighbours, and gossip never looks for the other
//! partition again. Peers are dialled directly, because gossip's dial of an absent peer takes
//! half a minute and blocks later dials. Each node's interval for a lost peer grows with the
//! network, so that the peer receives dials at a constant total rate. Former neighbours dial it
//! more often, since they may be the only nodes that can reach it.
//!
//! Ephemeral members are expected to vanish. Those that stay lost share a lower rate, so they neither
//! keep an idle node busy nor delay the dials of other peers.

use std::{sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{Evidence, Peers, Record};
use crate::{
    backoff,
    membership::{Entry, table::Dialled},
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
pub(in crate::membership) const MAX_LOST: usize = 256;

/// The evidence that a lost peer was real and can be dialled. Keys and addresses are free, so Sybil
/// identities must not displace former neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) enum RetryPriority {
    /// The peer held the network's secret.
    Member,
    /// It answered a dial.
    Answered,
    /// It was a neighbour.
    Neighbour,
}

/// The circumstances in which a peer has vanished.
#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct Loss {
    pub(in crate::membership) priority: RetryPriority,
    /// When the peer begins to count as lost. For a former neighbour this is when its announcement
    /// is overdue, since until then it may just have changed its neighbours.
    pub(in crate::membership) since: Duration,
    /// The size of the network.
    pub(in crate::membership) n_nodes: usize,
    /// A value in 0..1 that keeps the nodes' first dials apart.
    pub(in crate::membership) jitter: f64,
}

/// The schedule on which a vanished peer is dialled.
#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct Redial {
    pub(in crate::membership) priority: RetryPriority,
    /// When the peer begins to count as lost.
    pub(in crate::membership) since: Duration,
    /// The number of dials since the loss stopped being recent.
    n_dials: u32,
    pub(in crate::membership) dial_at: Duration,
    /// The result of the last dial since the loss.
    pub(in crate::membership) last_dial: Option<Dialled>,
}

/// A dial of a lost peer that is due.
#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct DueRedial {
    /// The time until the next dial at the same rate.
    pub(in crate::membership) gap: Duration,
    pub(in crate::membership) is_brief: bool,
}

impl Redial {
    /// Returns the schedule after a loss, given the earlier one.
    pub(super) fn after(
        old: Option<Self>,
        Loss { priority, since, n_nodes, jitter }: Loss,
    ) -> Self {
        let mut new = Self { priority, since, n_dials: 0, dial_at: Duration::MAX, last_dial: None };
        if let Some(old) = old {
            (new.priority, new.since) = (priority.max(old.priority), since.min(old.since));
            (new.dial_at, new.last_dial) = (old.dial_at, old.last_dial);
        }
        let first = since + new.interval(n_nodes, since).mul_f64(0.1 + 0.9 * jitter);
        Self { dial_at: new.dial_at.min(first), ..new }
    }

    pub(super) fn moved_to(self, dial_at: Duration, is_counted: bool) -> Self {
        Self { dial_at, n_dials: self.n_dials.wrapping_add(is_counted.into()), ..self }
    }

    pub(super) fn after_failure(self, dialled: Dialled) -> Self {
        Self { last_dial: Some(dialled), ..self }
    }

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

impl Peers {
    /// Begins to redial a peer, which is in the table or just was if `is_listed`.
    pub(in crate::membership) fn begin_redials(
        &mut self,
        entry: &Arc<Entry>,
        is_listed: bool,
        loss: Loss,
        now: Duration,
    ) {
        let peer = entry.node_id();
        if self.n_redialled() >= MAX_LOST && self.redial_of(&peer).is_none() {
            let rank = |(record, it): &(&Record, &Redial)| {
                (record.search().is_some(), it.priority, it.since)
            };
            let least = self.redialled().min_by_key(rank).map(|(it, _)| it.entry().node_id());
            least.iter().for_each(|least| self.apply(least, Evidence::EndOfRedials, now));
        }
        let listed = is_listed.then_some(entry);
        self.change(&peer, listed, Evidence::Disappearance(entry.clone(), loss), now);
    }

    /// Stops redialling a peer. Returns whether it was redialled.
    pub(in crate::membership) fn on_found(&mut self, peer: &PublicKey, now: Duration) -> bool {
        let was_redialled = self.redial_of(peer).is_some();
        if was_redialled {
            self.apply(peer, Evidence::EndOfRedials, now);
        }
        was_redialled
    }

    /// Gives up the peers that have been gone for too long, and the ones that `admits` rejects.
    pub(in crate::membership) fn end_redials(
        &mut self,
        admits: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) {
        let ended = self.redialled().filter_map(|(record, it)| {
            let peer = record.entry().node_id();
            let time = record.search().map_or(RECONNECT.recent_loss, |_| RECONNECT.lost_for);
            (!admits(&peer) || now >= it.since + time).then_some(peer)
        });
        for peer in ended.collect::<Vec<_>>() {
            self.apply(&peer, Evidence::EndOfRedials, now);
        }
    }

    /// Returns whether the peer is not yet overdue, and may just have other neighbours now.
    pub(in crate::membership) fn expects(&self, peer: &PublicKey, now: Duration) -> bool {
        self.redial_of(peer).is_some_and(|it| now < it.since)
    }

    /// Returns whether the peer was a neighbour, and has not been heard since.
    pub(in crate::membership) fn was_neighbour(&self, peer: &PublicKey) -> bool {
        self.redial_of(peer).is_some_and(|it| it.priority == RetryPriority::Neighbour)
    }

    /// Postpones the redial of a peer, because the overlay is dialling it repeatedly.
    pub(in crate::membership) fn postpone_redial(&mut self, peer: &PublicKey, now: Duration) {
        if let Some(redial) = self.redial_of(peer) {
            let at = redial.dial_at.max(now + RECONNECT.healer_postponement);
            self.apply(peer, Evidence::NextRedial { at, is_counted: false }, now);
        }
    }

    /// Returns whether the peer is an ephemeral member of the roster with these `names`, and has
    /// been lost for long.
    pub(in crate::membership) fn is_presumed_gone(
        &self,
        peer: &PublicKey,
        names: &ReservedNames,
        now: Duration,
    ) -> bool {
        self.redial_of(peer).is_some_and(|it| !it.is_recent(now))
            && *names != ReservedNames::default()
            && !names.is_permanent(peer)
    }

    /// Returns whether the peers that have left are worth dialling. Such a peer rejoins by itself
    /// after a restart, unless it knows only peers that are absent too.
    pub(in crate::membership) fn needs_left_peers(
        &self,
        has_few_neighbours: bool,
        now: Duration,
    ) -> bool {
        self.redialled().any(|(it, _)| it.search().is_some_and(|it| it.since <= now))
            || self.n_redialled() > 1 && has_few_neighbours
    }

    /// Schedules the next redial of a peer whose redial is due, in a network of `n_nodes`. Returns
    /// the parameters of the due one, if it `is_needed`.
    pub(in crate::membership) fn on_redial_due(
        &mut self,
        peer: &PublicKey,
        is_needed: bool,
        names: &ReservedNames,
        (n_nodes, jitter): (usize, f64),
        now: Duration,
    ) -> Option<DueRedial> {
        let redial = *self.redial_of(peer)?;
        let at = now + redial.interval(n_nodes, now).mul_f64(0.8 + 0.4 * jitter);
        let is_counted = is_needed && !redial.is_recent(now);
        self.apply(peer, Evidence::NextRedial { at, is_counted }, now);
        if !is_counted {
            return is_needed
                .then_some(DueRedial { gap: RECONNECT.redial_gap / 4, is_brief: true });
        }
        let is_brief = !self.redial_of(peer)?.n_dials.is_multiple_of(backoff::FULL_TIMEOUT_EVERY);
        let is_slow = |peer: &PublicKey| self.is_presumed_gone(peer, names, now);
        let slow = self.redialled().filter(|(it, _)| is_slow(&it.entry().announcement.node_id));
        let n_gaps = if is_slow(peer) { slow.take(MAX_SLOW_GAPS).count() } else { 1 };
        Some(DueRedial { gap: RECONNECT.redial_gap * n_gaps as u32, is_brief })
    }
}
