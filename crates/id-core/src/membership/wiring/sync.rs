//! Connects the syncs, digests and audits to the neighbours and the table.

use std::time::Duration;

use id_proto::{Source, iroh_base::PublicKey};

use crate::{
    interface::TopicOutput,
    membership::{
        DialReason, Membership, Now, Output, SyncEnd, TableStatus,
        liveness::challenges::STAGE_STEPS,
        sync::{NextSync, SMALL_TABLE, Sources},
    },
    timings::SURGE,
};

impl Membership {
    fn sources(&self) -> Sources<'_> {
        Sources { neighbours: &self.neighbours, table: &self.table }
    }

    /// Returns the next sync. Under heavy packet loss, syncs are postponed unless they complete this
    /// node's join or merge two partitions.
    pub(in crate::membership) fn next_sync(&self) -> Option<NextSync> {
        let optional_at =
            self.peers.has_synced().then(|| self.liveness.health().optional_dial_at());
        let next = self.syncs.next(self.sources(), optional_at.unwrap_or_default())?;
        Some(NextSync { due: next.due.max(self.sync_allowed_at()), ..next })
    }

    /// Starts a sync if one is due, and the dials that sample the table that is being read.
    pub(in crate::membership) fn sync(&mut self, now: Duration) {
        if let Some(NextSync { source, .. }) = self.next_sync().filter(|it| now >= it.due) {
            self.syncs.start(source, &self.table, now);
            self.liveness.detector.on_optional_dial(now);
            self.out.stats.syncs += 1;
            self.out.push(Output::SyncFrom(source));
        }
        let source = self.syncs.source().filter(|_| self.config.verify_gap.is_some());
        let Some(by) = source.filter(|by| self.is_near_quota(by, now)) else { return };
        // A peer that is gone or cannot be dialled counts as invented.
        for peer in self.audits.poll(&by, now) {
            self.queue_probe(peer, DialReason::Unverified, now);
        }
    }

    pub(in crate::membership) fn on_synced(&mut self, peer: PublicKey, end: SyncEnd, now: Now) {
        // Challenge the peers that the source did not list, since it may have removed them.
        // Recently heard peers are exempt: the source has probably not learned of them yet.
        let recent = self.liveness.timeout().step() * 5 * STAGE_STEPS;
        let is_whole = self.syncs.is_wanted(&peer);
        let unlisted = self.syncs.ended(peer, end, now.mono);
        let unlisted = unlisted.iter().filter_map(|peer| self.table.get(peer));

        let doubtful = unlisted.filter(|it| it.heard.age(now.mono) >= recent);
        self.liveness.dispute_all(doubtful.take(SMALL_TABLE / 2), now.mono);
        self.liveness.on_change();
        self.announcer.stop_waiting(now.mono + SURGE.join);
        if end != SyncEnd::Failed {
            self.out.changed |= self.peers.on_synced(now.mono);
        }
        if end == SyncEnd::Complete {
            self.neighbours.count_table();
            // The source has exhausted its budget for new peers. Sync from another neighbour, which
            // has its own.
            if self.syncs.was_cut_short() && self.neighbours.is_joining(now.mono) {
                self.syncs.want();
            }
            // A small table may be that of a node that is still joining.
            if self.table.len() >= SMALL_TABLE {
                self.syncs.drop_strangers(|it| {
                    self.table.get(it).is_some_and(|it| it.source == Source::Told(peer))
                });
            }
            // This node dialled the peer, so the handshake verifies it.
            self.mark_verified(peer, now);
            if is_whole {
                self.syncs.on_read(&peer);
            }
        }
        self.consult_neighbours(now.mono);
    }

    /// Returns the digests that are due, given the neighbours that are being `pinged`.
    pub(crate) fn due_digests(&mut self, pinged: &[PublicKey], now: Duration) -> Vec<Output> {
        if self.config.verify_gap.is_none() || self.announcer.forwarder().is_some() {
            return Vec::new();
        }
        let step = self.liveness.step_of(&self.me, &self.table);
        let can_witness =
            !self.is_isolated() && self.peers.can_witness(self.syncs.resumed_at(), now);
        let due = self.syncs.take_digests(&self.neighbours, can_witness, pinged, step, now);
        due.into_iter().map(|(peer, it)| Output::Topic(TopicOutput::SendDigest(peer, it))).collect()
    }

    pub(crate) fn on_digest(&mut self, peer: PublicKey, digest: TableStatus, now: Duration) {
        if self.neighbours.contains(&peer) && self.config.verify_gap.is_some() {
            self.syncs.on_digest(peer, digest, now);
            self.on_neighbour_table(digest.n_entries(), now);
            self.consult_neighbours(now);
            // A neighbour that had no outage shows that this node's isolation may have been a mass
            // failure of its peers, after which it needed many dials to find a live one.
            if self.is_large() && self.syncs.is_recovering(&peer) == Some(false) {
                self.liveness.detector.on_unaffected_neighbour(now);
            }
        }
    }

    /// Returns whether the next page of `by`'s table should wait for the dials of a sample.
    pub fn pauses_sync(&self, by: &PublicKey) -> bool {
        self.audits.drawn(by).any(|peer| self.is_dialled_for(peer, DialReason::Unverified))
            && self.syncs.source() == Some(*by)
            && self.is_near_quota(by, self.last_event)
    }

    /// Returns whether the table of `by` may be invented, and this node can serve without it.
    pub fn throttles_sync(&self, by: &PublicKey) -> bool {
        !self.is_private() && self.peers.has_synced() && self.audits.credit(by) == 0
    }

    fn is_near_quota(&self, by: &PublicKey, now: Duration) -> bool {
        let joining = if self.neighbours.is_joining(now) { self.config.max_joining } else { 0 };
        self.audits.is_near_quota(by, &self.table, &self.budgets, joining, now)
    }
}
