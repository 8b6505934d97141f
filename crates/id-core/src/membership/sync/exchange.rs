//! Exchanges [digests](super::digests), and reads what they say about the neighbours.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{
    Syncs,
    digests::{Coverage, TableDigest, TableStatus},
};
use crate::{
    failure_detector::FailureTimeout,
    membership::{Neighbours, Table, liveness::RECOVERY_STEPS},
};

impl Syncs {
    /// Sets the digest of this node's table.
    pub(in crate::membership) fn set_digest(&mut self, digest: TableDigest, now: Duration) {
        self.digests.set_own(digest, now);
    }

    /// Schedules a sync from a new neighbour for `at`. The neighbour's first digest replaces that
    /// schedule.
    pub(in crate::membership) fn expect(&mut self, peer: PublicKey, at: Duration) {
        self.digests.expect(peer, at);
    }

    /// Returns whether the peer says that it is recovering, if it has sent a digest.
    pub(in crate::membership) fn is_recovering(&self, peer: &PublicKey) -> Option<bool> {
        self.digests.is_recovering(peer)
    }

    /// Returns whether this node holds all of the table of a [witness](crate::membership::peers) for
    /// `n_missing` peers, and no other table is due.
    pub(in crate::membership) fn has_witness(
        &self,
        n_missing: usize,
        table: &Table,
        neighbours: &Neighbours,
    ) -> bool {
        self.digests.whole_tables().any(|n| n > n_missing && n <= table.len() + 1)
            && !neighbours.heard().any(|it| self.is_pending(&it))
    }

    pub(in crate::membership) fn on_digest(
        &mut self,
        peer: PublicKey,
        digest: TableStatus,
        now: Duration,
    ) {
        self.digests.on_digest(peer, digest, now);
    }

    /// Records that all of a neighbour's table was read.
    pub(in crate::membership) fn on_read(&mut self, peer: &PublicKey) {
        self.digests.on_read(peer);
    }

    /// Records the end of a pause or an isolation, after which this node may list long-dead peers.
    pub(in crate::membership) fn begin_recovery(&mut self, timeout: FailureTimeout, now: Duration) {
        self.reset_timer(now);
        self.recovery = now..now + timeout.step() * RECOVERY_STEPS;
    }

    /// Like [`Self::begin_recovery`], for an isolation, which the neighbours may have shared.
    pub(in crate::membership) fn on_reconnected(&mut self, timeout: FailureTimeout, now: Duration) {
        self.digests.forget_coverage();
        self.begin_recovery(timeout, now);
    }

    /// Returns when this node's last pause or isolation ended.
    pub(in crate::membership) fn resumed_at(&self) -> Duration {
        self.recovery.start
    }

    /// Returns the digests that are due, given the neighbours that are being `pinged`.
    pub(in crate::membership) fn take_digests(
        &mut self,
        neighbours: &Neighbours,
        can_witness: bool,
        pinged: &[PublicKey],
        step: Duration,
        now: Duration,
    ) -> Vec<(PublicKey, TableStatus)> {
        self.digests.is_recovering = now < self.recovery.end;
        self.digests.coverage = if can_witness { Coverage::Whole } else { Coverage::Unproven };
        let due =
            |peer| Some((peer, self.digests.take_due(peer, pinged.contains(&peer), step, now)?));
        neighbours.heard().filter_map(due).collect()
    }
}
