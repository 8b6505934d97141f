//! Exchanges [digests](super::digests) in all topics, and reads what they say about the neighbours.

use std::time::Duration;

use id_proto::{NetworkTag, iroh_base::PublicKey};

use super::{
    Sources, Syncs,
    digests::{Coverage, Digests, TableDigest, TableStatus},
};
use crate::{
    failure_detector::FailureTimeout,
    membership::{Neighbours, Topic, liveness::RECOVERY_STEPS},
};

impl Syncs {
    pub(in crate::membership) fn enter_topic(&mut self, tag: NetworkTag) {
        self.digests.entry(tag).or_default();
    }

    /// Sets the digest of this node's announcements in a topic.
    pub(in crate::membership) fn set_digest(
        &mut self,
        tag: NetworkTag,
        digest: TableDigest,
        now: Duration,
    ) {
        self.digests.entry(tag).or_default().set_own(digest, now);
    }

    /// Schedules a sync of a topic from a new neighbour for `at`. The neighbour's first digest
    /// replaces that schedule.
    pub(in crate::membership) fn expect(&mut self, tag: NetworkTag, peer: PublicKey, at: Duration) {
        self.digests.entry(tag).or_default().expect(peer, at);
    }

    /// Returns whether the peer says that it is recovering, if it has sent a digest on any link.
    pub(in crate::membership) fn is_recovering(&self, peer: &PublicKey) -> Option<bool> {
        self.digests.values().filter_map(|it| it.is_recovering(peer)).max()
    }

    /// Returns whether all neighbours that have sent a digest hold more announcements in a topic
    /// than this node.
    pub(in crate::membership) fn is_behind(&self, tag: NetworkTag) -> bool {
        self.digests.get(&tag).is_some_and(Digests::is_behind)
    }

    /// Returns whether this node holds all of the table of a [witness](crate::membership::peers) for
    /// `n_missing` peers, and no other table is due.
    pub(in crate::membership) fn has_witness(
        &self,
        n_missing: usize,
        topics: &[Topic],
        neighbours: &Neighbours,
    ) -> bool {
        let is_witness_in = |topic: &Topic| {
            let mut sizes =
                self.digests.get(&topic.tag).into_iter().flat_map(|it| it.whole_tables());
            sizes.any(|n| n > n_missing && n <= topic.n_peers + 1)
        };
        topics.iter().filter(|it| !it.is_removed).any(is_witness_in)
            && !neighbours.heard().any(|it| self.is_pending(&it))
    }

    /// Returns whether a neighbour may list peers that its table in a topic omits.
    pub(in crate::membership) fn has_partial_table(&self) -> bool {
        self.digests.values().any(Digests::has_partial)
    }

    pub(in crate::membership) fn leave_topic(&mut self, tag: NetworkTag) {
        self.digests.remove(&tag);
    }

    /// Records that a known peer has become a neighbour in a further topic.
    pub(in crate::membership) fn await_catch_up(&mut self, tag: NetworkTag, peer: PublicKey) {
        self.digests.entry(tag).or_default().await_catch_up(peer);
    }

    pub(in crate::membership) fn on_unlinked(&mut self, tag: NetworkTag, peer: &PublicKey) {
        self.digests.get_mut(&tag).into_iter().for_each(|it| it.forget(peer));
    }

    pub(in crate::membership) fn on_digest(
        &mut self,
        tag: NetworkTag,
        peer: PublicKey,
        digest: TableStatus,
        now: Duration,
    ) {
        self.digests.entry(tag).or_default().on_digest(peer, digest, now);
    }

    /// Records that all of a neighbour's table in a topic was read.
    pub(in crate::membership) fn on_read(&mut self, tag: NetworkTag, peer: &PublicKey) {
        self.digests.get_mut(&tag).into_iter().for_each(|it| it.on_read(peer));
    }

    /// Records the end of a pause or an isolation, after which this node may list long-dead peers.
    pub(in crate::membership) fn begin_recovery(&mut self, timeout: FailureTimeout, now: Duration) {
        self.reset_timer(now);
        self.recovery = now..now + timeout.step() * RECOVERY_STEPS;
    }

    /// Like [`Self::begin_recovery`], for an isolation, which the neighbours may have shared.
    pub(in crate::membership) fn on_reconnected(&mut self, timeout: FailureTimeout, now: Duration) {
        self.digests.values_mut().for_each(Digests::forget_coverage);
        self.begin_recovery(timeout, now);
    }

    /// Returns when this node's last pause or isolation ended.
    pub(in crate::membership) fn resumed_at(&self) -> Duration {
        self.recovery.start
    }

    /// Returns whether this node may list long-dead peers.
    pub(in crate::membership) fn is_in_recovery(&self, now: Duration) -> bool {
        now < self.recovery.end
    }

    /// Returns the digests that are due, given the neighbours that are being `pinged`.
    pub(in crate::membership) fn take_digests(
        &mut self,
        Sources { neighbours, table, topics, .. }: Sources<'_>,
        can_witness: bool,
        pinged: &[PublicKey],
        step: Duration,
        now: Duration,
    ) -> Vec<(NetworkTag, PublicKey, TableStatus)> {
        let (mut due, is_recovering) = (Vec::new(), self.is_in_recovery(now));
        for topic in topics {
            let Some(digests) = self.digests.get_mut(&topic.tag) else { continue };
            let is_partial = topic.is_removed || topics.len() > 1 && topic.n_peers < table.len();
            digests.is_recovering = is_recovering;
            digests.coverage = match (is_partial, can_witness) {
                (true, _) => Coverage::Partial,
                (false, true) => Coverage::Whole,
                (false, false) => Coverage::Unproven,
            };
            // In the topic of a removed secret, digests go only to peers that have not moved to a
            // newer secret, since no other peer syncs there.
            let reads = |peer: &PublicKey| {
                !topic.is_removed || table.get(peer).is_none_or(|it| it.tag() == topic.tag)
            };
            for peer in neighbours.heard().filter(|it| topic.neighbours.contains(it) && reads(it)) {
                let status = digests.take_due(peer, pinged.contains(&peer), step, now);
                due.extend(status.map(|it| (topic.tag, peer, it)));
            }
        }
        due
    }

    /// Returns each neighbour whose digest of an accepted topic differs from this node's, with the
    /// time to sync from it and the topic.
    pub(super) fn differing<'a>(
        &'a self,
        Sources { topics, is_large, .. }: Sources<'a>,
    ) -> impl Iterator<Item = (Duration, PublicKey, NetworkTag)> {
        let surge_ends_at = self.surge.until();
        topics.iter().filter(|it| !it.is_removed).flat_map(move |topic| {
            // In a large network, gossip delivers most announcements of a new topic, so the sync
            // waits for the end of the surge.
            let from = topic.filling_until.filter(|_| is_large).map(|_| surge_ends_at);
            let differing = self.digests[&topic.tag].differing(surge_ends_at);
            differing.map(move |(due, peer)| (due.max(from.unwrap_or_default()), peer, topic.tag))
        })
    }
}
