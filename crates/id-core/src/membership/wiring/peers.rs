//! Connects the records of peers to the table and the dials.

use std::{sync::Arc, time::Duration};

use id_proto::{GossipMessage, PeerState, SignedAnnouncement, SignedLeave, iroh_base::PublicKey};

use crate::membership::{
    Entry, Membership, Now, Output, PeerIps, Removal, SavedPeer, SavedState,
    announce::jitter,
    peers::{Evidence, Loss, RetryPriority, Seen},
};

impl Membership {
    /// Applies a change that leaves the peer in the table, and emits its events. Departures go
    /// through [`Self::remove`].
    pub(in crate::membership) fn transition(
        &mut self,
        peer: &PublicKey,
        change: impl FnOnce(&mut Self),
    ) {
        let (before, digested) = (self.seen(peer), self.digested_seq(peer));
        change(self);
        self.digest = self.digest.replace(peer, digested, self.digested_seq(peer));
        if let Some(entry) = self.table.get(peer) {
            self.peers.report(&before, entry, self.last_event, &mut self.out);
        }
        self.out.changed = true;
        // The scan for unwatched peers may wait for the end of a surge. It reads the whole table,
        // and during a surge a newcomer's announcement may arrive before those of its watchers.
        let is_addition = !before.is_present();
        let can_wait = is_addition
            && self.last_event < self.syncs.surge.until()
            && self.announcer.forwarder().is_none();
        match can_wait {
            true => self.liveness.on_minor_change(is_addition, self.syncs.surge.until()),
            false => self.liveness.on_change(),
        }
    }

    /// Returns the sequence number with which the digest includes the peer, if it does.
    fn digested_seq(&self, peer: &PublicKey) -> Option<u64> {
        self.table.get(peer).filter(|_| !self.peers.is_suspect(peer)).map(|it| it.announcement.seq)
    }

    /// Returns the peer as applications last saw it.
    pub(in crate::membership) fn seen(&self, peer: &PublicKey) -> Seen {
        self.peers.seen(peer, &self.table, self.tombstones.fell_silent(peer))
    }

    /// Records a sign of life, and reports the peer as back if it was out of reach.
    pub(in crate::membership) fn on_sign_of_life(&mut self, peer: &PublicKey) {
        if self.peers.is_out_of_reach(peer) {
            self.transition(peer, |this| {
                this.peers.apply(peer, Evidence::SignOfLife, this.last_event)
            });
        }
    }

    /// Removes a peer that has not left from the table.
    pub(in crate::membership) fn remove(&mut self, peer: PublicKey, why: Removal, now: Now) {
        let evidence = match why {
            Removal::Denied if self.is_revoked() => Evidence::Expulsion,
            Removal::Denied if !self.access.admits(&peer) => Evidence::Revocation,
            _ if why.is_silence() => Evidence::Silence,
            _ => Evidence::Eviction,
        };
        self.unlist(peer, why, evidence, now);
    }

    /// Handles a verified leave from the network.
    pub(in crate::membership) fn on_left(&mut self, leave: SignedLeave, now: Now) {
        let (peer, seq) = (leave.node_id, leave.seq);
        if self.table.contains(&peer) {
            self.unlist(peer, Removal::Left { seq }, Evidence::Leave(leave), now);
        } else {
            self.tombstones.remember_stranger(peer, seq, now);
            self.peers.on_late_leave(leave, now, &mut self.out);
        }
    }

    /// Takes a peer out of the table; all removals go through here. A tombstone keeps replays from
    /// restoring the peer, and it is redialled if it may return.
    fn unlist(&mut self, peer: PublicKey, why: Removal, evidence: Evidence, now: Now) {
        self.digest = self.digest.replace(&peer, self.digested_seq(&peer), None);
        let Some(entry) = self.table.remove(&peer) else { return };
        let last_seq = entry.announcement.seq;
        if !matches!(why, Removal::Evicted | Removal::Denied) {
            let seq = if let Removal::Left { seq } = why { seq.max(last_seq) } else { last_seq };
            self.tombstones.remember(&entry, seq, why, now);
            if let Some(priority) = self.retry_priority(&entry, why) {
                self.begin_redials(&entry, true, priority, now.mono);
            }
        }
        self.peers.on_removed(&entry, evidence, &self.table, now, &mut self.out);
        self.liveness.on_removed(peer);
        self.tags.remove(&peer);
        self.unreserved.remove(&peer);
        self.out.stats.count_removal(why);
        self.out.push(Output::Forgotten { peer, reason: why.into() });
    }

    /// Returns the priority of a removed peer's redials. A stranger that never answered may be a
    /// Sybil identity, and is not redialled.
    fn retry_priority(&self, entry: &Entry, why: Removal) -> Option<RetryPriority> {
        let peer = entry.node_id();
        if self.neighbours.contains(&peer) || self.peers.was_neighbour(&peer) {
            Some(RetryPriority::Neighbour)
        } else if entry.verified.is_some() {
            Some(RetryPriority::Answered)
        } else {
            (self.is_private() && why != Removal::Unasked).then_some(RetryPriority::Member)
        }
    }

    /// Redials a peer that counts as lost from `since` on. Does nothing without gossip, since there
    /// is then no overlay to heal.
    pub(in crate::membership) fn begin_redials(
        &mut self,
        entry: &Arc<Entry>,
        is_listed: bool,
        priority: RetryPriority,
        since: Duration,
    ) {
        if self.config.gossip {
            let (peer, n_nodes) = (entry.node_id(), self.table.len() + 1);
            let loss =
                Loss { priority, since, n_nodes, jitter: jitter::of_pair(&self.me, &peer, since) };
            self.peers.begin_redials(entry, is_listed, loss, self.last_event);
            self.dials.queue_redial(peer, &self.peers);
        }
    }

    /// Recalls some of the lost peers that may have left, if that is due. An observer's recalls
    /// would reach no peer.
    pub(in crate::membership) fn recall_lost(&mut self, now: Now) {
        let (n_listed, is_large, jitter) =
            (self.table.len(), self.is_large(), jitter::of_node(&self.me));
        let due = self.peers.take_recalls(n_listed, is_large, jitter, now.mono);
        for (peer, seq) in due.into_iter().filter(|_| self.config.verify_gap.is_some()) {
            self.announcer.recall(peer, seq, now, &mut self.out);
        }
    }

    /// Broadcasts the peer's leave again, if it is newer than the announcement `seq`.
    pub(in crate::membership) fn repeat_leave(&mut self, peer: &PublicKey, seq: u64) {
        if let Some(leave) = self.peers.leave_after(peer, seq) {
            self.out.broadcast(GossipMessage::leave(leave), true);
        }
    }

    /// Returns whether a leave with `seq` explains the absence of a peer, however old it is.
    pub(in crate::membership) fn misses_leave(&self, peer: &PublicKey, seq: u64) -> bool {
        let is_in_doubt = self.peers.is_out_of_reach(peer) || self.liveness.is_challenged(peer);
        let entry = match self.entry(peer) {
            Some(entry) => is_in_doubt.then_some(entry),
            None => self.peers.last_entry(peer),
        };
        entry.is_some_and(|it| it.announcement.seq < seq)
            && self.peers.leave_after(peer, 0).is_none()
    }

    /// Applies what the neighbours' tables show to the wait for missing peers.
    pub(in crate::membership) fn consult_neighbours(&mut self, now: Duration) {
        let n_missing = self.peers.awaited(now).count();
        if n_missing == 0 || !self.is_private() {
            return;
        }
        if self.syncs.has_witness(n_missing, &self.table, &self.neighbours) {
            let hub = self.is_hub().then(|| self.announcer.own());
            self.out.changed |= self.peers.on_witness(&self.table, hub, self.is_large(), now);
        }
    }

    /// Returns whether this node announces itself as a hub.
    pub fn is_hub(&self) -> bool {
        self.announcer.own().tag(id_proto::hub::TAG).is_some()
    }

    /// Records the IP addresses at which peers were reached, in this run or an earlier one.
    pub fn note_ips(&mut self, ips: PeerIps) {
        self.peers.note_ips(ips, &self.table);
    }

    /// Restores the peers of an earlier run, each with the age of its state.
    pub fn begin_with_known(&mut self, known: Vec<SavedPeer>, is_private: bool, now: Now) {
        self.peers.is_private = is_private;
        for saved in known {
            let (peer, is_revoked) = (saved.0.node_id, saved.1 == PeerState::Revoked.into());
            if peer != self.me && (is_revoked || self.access.admits(&peer)) {
                self.peers.restore(saved, now.mono);
            }
        }
        self.resume_run(self.peers.n_undecided(), now);
    }

    /// Returns the peers to persist for the next run, the most important first, with their states
    /// and the time since each went.
    pub(crate) fn known(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (&SignedAnnouncement, SavedState, Duration)> {
        self.peers.to_save(&self.table, now)
    }

    /// Sets how long gone peers are remembered.
    pub(crate) fn remember_gone(&mut self, time: Duration, now: Now) {
        self.peers.set_retention(time);
        self.peers.expire(&self.names, now.mono);
        self.out.changed = true;
    }

    /// Forgets a peer that is gone, and stops redialling it.
    pub(crate) fn forget(&mut self, peer: &PublicKey, now: Now) {
        if self.peers.is_out_of_reach(peer) {
            self.remove(*peer, Removal::Denied, now);
        }
        if !self.table.contains(peer) {
            self.peers.apply(peer, Evidence::Dismissal, now.mono);
        }
        self.out.changed = true;
    }
}
