//! Neighbours exchange digests of their tables, and sync while these differ.
//!
//! As in Trickle (RFC 6206), agreement costs almost nothing. A difference that syncs cannot remove,
//! as between nodes with different access lists, doubles the wait for that neighbour each time.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

use crate::{
    failure_detector::FailureTimeout, membership::announce::jitter, scale::LARGE, timings::SURGE,
};

/// Maximum number of this node's former digests that still count as a match. Origin: even a network
/// of the largest size has fewer changes in flight.
const MAX_RECENT: usize = 64;
/// The most steps between two digests on a link while a change waits to be piggybacked on a ping.
/// Origin: this is the longest gap between pings.
const PIGGYBACK_STEPS: u32 = 5;
/// A sync starts early if the neighbour has more entries than this node, by over this node's number
/// divided by this value.
const SURPLUS_DIVISOR: u32 = 32;
/// The divisor that applies until the digests have matched once. It makes the threshold lower,
/// because this node may have joined too late to receive a broadcast.
const FIRST_SURPLUS_DIVISOR: u32 = 256;
/// An early sync waits for the shortest ordinary wait divided by this.
const EARLY_DIVISOR: u32 = 4;
/// The wait before an ordinary sync grows by the default ping timeout for this many entries.
const ENTRIES_PER_SILENCE: u32 = 256;
/// The size above which a lasting surplus shortens that wait. Origin: the two waits are equal there.
const LONG_WAIT_ENTRIES: u32 = 1024;
/// The most times that a lasting difference doubles the wait before a sync.
const MAX_DOUBLINGS: u32 = 10;
/// A surge does not delay a sync if the neighbour's surplus of entries exceeds this node's number
/// divided by this value, plus the size at which a network counts as large.
const URGENT_SURPLUS_DIVISOR: u32 = 4;
/// The time that a broadcast may take grows by the default ping timeout for this many nodes.
const NODES_PER_SILENCE: u32 = 32;
/// The most ping timeouts that are added to that time.
const MAX_EXTRA_SILENCES: u32 = 3;

/// A summary of the unsuspected entries of a table, its owner's included. It is only a hint: a
/// hostile author can craft collisions, which the periodic sync then finds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableDigest {
    n_entries: u32,
    hash: u32,
}

impl TableDigest {
    /// Returns the digest after a peer's sequence number has changed from `old` to `new`. Either is
    /// `None` if the digest does not include the peer at that point.
    pub(in crate::membership) fn replace(
        self,
        peer: &PublicKey,
        old: Option<u64>,
        new: Option<u64>,
    ) -> Self {
        let hash = |seq: u64| (jitter::spread(jitter::bits(peer) ^ seq) >> 32) as u32;
        Self {
            n_entries: self.n_entries + u32::from(new.is_some()) - u32::from(old.is_some()),
            hash: self.hash ^ old.map_or(0, hash) ^ new.map_or(0, hash),
        }
    }
}

/// The summary of its table that a node sends to its neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatus {
    digest: TableDigest,
    /// Whether the node was paused or isolated so recently that it may list long-dead peers.
    is_recovering: bool,
    coverage: Coverage,
}

/// What it means that a peer is missing from a node's table. Append only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Coverage {
    /// Nothing; the node has not said.
    #[default]
    Partial,
    /// The node has had a fault itself, or the network is public.
    Unproven,
    /// The peer is gone, as far as the node can reach.
    Whole,
}

impl TableStatus {
    pub(in crate::membership) fn n_entries(&self) -> usize {
        self.digest.n_entries as usize
    }
}

#[derive(Debug, Default)]
pub(super) struct Digests {
    own: TableDigest,
    /// Whether this node reports that it is recovering.
    pub(super) is_recovering: bool,
    /// The coverage that this node reports.
    pub(super) coverage: Coverage,
    /// Former values of `own`, and when each was replaced.
    recent: VecDeque<(TableDigest, Duration)>,
    links: BTreeMap<PublicKey, Comparison>,
    /// The start of the last sync.
    synced_at: Duration,
}

#[derive(Debug, Default)]
struct Comparison {
    sent: Option<(TableStatus, Duration)>,
    theirs: Option<TableDigest>,
    is_recovering: bool,
    /// The neighbour's coverage, and whether its table was read, since this node's last isolation.
    coverage: Option<Coverage>,
    was_read: bool,
    sync_at: Option<Duration>,
    /// Since when the neighbour has had more entries than this node, counted from the last sync.
    surplus_since: Option<Duration>,
    /// The syncs since the digests last matched.
    n_syncs: u32,
    /// Whether the digests have ever matched. Until they do, this node may lack a broadcast that
    /// was sent before it joined.
    has_matched: bool,
    /// Whether the neighbour was unknown, and has not been synced from.
    is_stranger: bool,
    /// Whether the sync is due early, because the neighbour had more entries.
    is_early: bool,
}

impl Comparison {
    fn note_surplus(&mut self, own: TableDigest, now: Duration) {
        let has_surplus = self.theirs.is_some_and(|it| it.n_entries > own.n_entries);
        self.surplus_since = has_surplus.then(|| self.surplus_since.unwrap_or(now));
    }

    /// Returns when a sync is due. In a table of thousands, an ordinary difference waits for
    /// minutes, because most are announcements in flight. A surplus that outlasts any broadcast is
    /// not: gossip has dropped these peers, or a budget has refused them.
    fn due(&self, n: u32) -> Option<Duration> {
        let wait = time_in_flight(n) * 2 * (1 << self.n_syncs.min(MAX_DOUBLINGS));
        let lasting = self.surplus_since.filter(|_| n > LONG_WAIT_ENTRIES).map(|it| it + wait);
        self.sync_at.into_iter().chain(lasting).min()
    }
}

impl Digests {
    pub(super) fn set_own(&mut self, own: TableDigest, now: Duration) {
        if own != self.own {
            self.recent.truncate(MAX_RECENT - 1);
            self.recent.push_front((std::mem::replace(&mut self.own, own), now));
            for link in self.links.values_mut().filter(|link| link.theirs == Some(own)) {
                (link.sync_at, link.n_syncs, link.has_matched) = (None, 0, true);
            }
            self.links.values_mut().for_each(|link| link.note_surplus(own, now));
        }
    }

    /// Returns the digest to send to a neighbour now, if any. A changed digest is piggybacked on
    /// the next ping, or sent alone once [`PIGGYBACK_STEPS`] have passed since the last one.
    pub(super) fn take_due(
        &mut self,
        peer: PublicKey,
        is_pinged: bool,
        step: Duration,
        now: Duration,
    ) -> Option<TableStatus> {
        let Self { own: digest, is_recovering, coverage, .. } = *self;
        let own = TableStatus { digest, is_recovering, coverage };
        let link = self.links.entry(peer).or_default();
        let is_due = |(sent, at)| sent != own && (is_pinged || now >= at + step * PIGGYBACK_STEPS);
        link.sent.is_none_or(is_due).then(|| link.sent.insert((own, now)).0)
    }

    /// Handles a neighbour's digest. A difference gets time to resolve by gossip, and more in a
    /// larger network, where some broadcast is usually in flight.
    pub(super) fn on_digest(&mut self, peer: PublicKey, status: TableStatus, now: Duration) {
        let TableStatus { digest: theirs, is_recovering, coverage } = status;

        let (link, n) = (self.links.entry(peer).or_default(), self.own.n_entries);
        let (shortest, in_flight) = (FailureTimeout::default().silence(), time_in_flight(n));
        link.sync_at.take_if(|_| link.theirs.is_none());
        (link.theirs, link.is_recovering, link.coverage) =
            (Some(theirs), is_recovering, Some(coverage));
        link.note_surplus(self.own, now);
        if theirs == self.own
            || self.recent.iter().any(|it| it.0 == theirs && now < it.1 + in_flight)
        {
            (link.sync_at, link.n_syncs, link.has_matched) = (None, 0, true);
            link.surplus_since = None;
            return;
        }
        let lacks_peers = theirs.n_entries
            > n + n / if link.has_matched { SURPLUS_DIVISOR } else { FIRST_SURPLUS_DIVISOR };
        let wait = if lacks_peers {
            shortest / EARLY_DIVISOR
        } else {
            in_flight + shortest * (n / ENTRIES_PER_SILENCE)
        };
        let at = now + wait * (1 << link.n_syncs.min(MAX_DOUBLINGS));
        if link.sync_at.is_none_or(|due| at < due) {
            (link.sync_at, link.is_early) = (Some(at), lacks_peers);
        }
    }

    /// Schedules a sync from an unknown neighbour for `at`. The neighbour's first digest replaces
    /// that schedule.
    pub(super) fn expect(&mut self, peer: PublicKey, at: Duration) {
        let link = self.links.entry(peer).or_default();
        (link.sync_at, link.is_stranger) = (Some(at), true);
    }

    /// Returns the neighbours whose tables differ, each with the time to sync from it.
    ///
    /// Tables always differ during a surge. Until `surge_ends_at`, a node of a large network
    /// therefore syncs only once per `SURGE.sync_gap`, to check for gaps.
    pub(super) fn differing(
        &self,
        surge_ends_at: Duration,
    ) -> impl Iterator<Item = (Duration, PublicKey)> {
        let n = self.own.n_entries;
        self.links.iter().filter_map(move |(peer, link)| {
            let (due, n_theirs) = (link.due(n)?, link.theirs.map_or(0, |it| it.n_entries));

            if n as usize <= LARGE + 1 || n_theirs > n + n / URGENT_SURPLUS_DIVISOR + LARGE as u32 {
                return Some((due, *peer));
            }
            let has_caught_up = link.is_early && n >= n_theirs;
            let due = if has_caught_up { due + time_in_flight(n) } else { due };
            let surge_ends_at =
                if n_theirs > n { surge_ends_at } else { surge_ends_at + time_in_flight(n) / 2 };
            Some((due.max(surge_ends_at.min(due.max(self.synced_at) + SURGE.sync_gap)), *peer))
        })
    }

    /// Returns whether a sync from this neighbour waits for its first digest.
    pub(super) fn is_expected(&self, peer: &PublicKey) -> bool {
        self.links.get(peer).is_some_and(|link| link.is_stranger)
    }

    /// Returns whether the peer says that it is recovering, if it has sent a digest on this link.
    pub(super) fn is_recovering(&self, peer: &PublicKey) -> Option<bool> {
        self.links.get(peer).filter(|link| link.theirs.is_some()).map(|link| link.is_recovering)
    }

    /// Returns the size of each neighbour's table that is whole, and that this node has read or
    /// holds already.
    pub(super) fn whole_tables(&self) -> impl Iterator<Item = usize> {
        let is_whole = |link: &&Comparison| {
            link.coverage == Some(Coverage::Whole)
                && (link.was_read || link.theirs == Some(self.own))
        };
        self.links
            .values()
            .filter(is_whole)
            .flat_map(|it| it.theirs)
            .map(|it| it.n_entries as usize)
    }

    /// Records that all of a neighbour's table was read.
    pub(super) fn on_read(&mut self, peer: &PublicKey) {
        self.links.get_mut(peer).into_iter().for_each(|link| link.was_read = true);
    }

    /// Forgets the neighbours' coverage, since they may have shared this node's isolation.
    pub(super) fn forget_coverage(&mut self) {
        self.links.values_mut().for_each(|link| (link.coverage, link.was_read) = (None, false));
    }

    /// Ends the backoff, and syncs by `at` from the neighbours whose tables differ.
    pub(super) fn reset(&mut self, at: Duration) {
        for link in self.links.values_mut() {
            (link.sync_at, link.n_syncs) = (link.sync_at.map(|due| due.min(at)), 0);
        }
    }

    /// Records the start of a sync from `peer`. Returns whether the peer is a previously unknown
    /// neighbour whose digest has never matched.
    pub(super) fn on_sync_started(&mut self, peer: &PublicKey, now: Duration) -> bool {
        self.synced_at = now;
        self.links.get_mut(peer).is_some_and(|link| {
            (link.sync_at, link.n_syncs) = (None, link.n_syncs.saturating_add(1));
            link.surplus_since = link.surplus_since.map(|_| now);
            std::mem::take(&mut link.is_stranger) && !link.has_matched
        })
    }

    /// Records the end of a sync, and makes this node's digest due for the source, which may have
    /// to sync in turn. If the sync has added peers, the digest is due for all neighbours, because
    /// gossip will not deliver these peers to them.
    pub(super) fn on_sync_ended(
        &mut self,
        source: &PublicKey,
        has_added: bool,
        is_productive: bool,
    ) {
        for (peer, link) in &mut self.links {
            link.sent.take_if(|_| has_added || peer == source);
            if is_productive {
                link.n_syncs = 0;
            }
        }
    }

    pub(super) fn forget(&mut self, peer: &PublicKey) {
        self.links.remove(peer);
    }
}

/// Returns how long a broadcast may take among `n` nodes. Syncs wait for this time, because every
/// node that a slow broadcast has yet to reach would otherwise sync, and slow it further.
fn time_in_flight(n: u32) -> Duration {
    FailureTimeout::default().silence() * (1 + (n / NODES_PER_SILENCE).min(MAX_EXTRA_SILENCES))
}
