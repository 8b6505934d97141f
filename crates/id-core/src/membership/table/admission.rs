//! Handlers for signed statements, from their bytes to the table.
//!
//! The cheap checks come first, then the budgets, then the signature.

use std::{sync::Arc, time::Duration};

use id_proto::{
    GossipMessage, IdRange, NetworkTag, SealedEntry, Statement, UnverifiedAnnouncement,
    UnverifiedLeave, iroh_base::PublicKey, limits,
};

use super::{
    EvictionPriority,
    budgets::{Budget, author_rate},
    participation::Participation,
    refusals::Refused,
};
use crate::membership::{
    Entry, Membership, Moment, Now, Output, Refusal, Removal, Verdict,
    dials::verifier::VERIFY_AFTER,
    event::{Provenance, valid_for},
    liveness::challenges::Stage,
    statement::Claim,
    sync::SMALL_TABLE,
};

impl Membership {
    pub(in crate::membership) fn on_gossip(
        &mut self,
        tag: NetworkTag,
        message: &[u8],
        from: PublicKey,
        now: Now,
    ) {
        if !self.rules.admits_under(tag, &from) {
            return self.out.stats.count_refusal(Refusal::Denied);
        }
        let admitted = match Claim::decode(message) {
            Ok(Claim::Announcement(it)) => {
                let age = now.mono - self.liveness.arrival(now.mono);
                self.admit_announcement(tag, it, Provenance::Gossip(from), age, now);
                return;
            }
            Ok(Claim::Leave(it)) => return self.on_leave(tag, it, from, now),
            Ok(Claim::Suspicion(it)) => self.admit_suspicion(tag, it, from, now),
            Ok(Claim::Retraction(it)) => self.admit_retraction(tag, it, from, now),
            Ok(Claim::Recall(recall, it)) => self.admit_recall(tag, recall, it, from, now),
            Err(refusal) => Err(refusal),
        };
        if let Err(refusal) = admitted {
            self.out.stats.count_refusal(refusal);
        }
    }

    /// Handles one entry of a sync response from `by`.
    pub(in crate::membership) fn on_sync_entry(
        &mut self,
        tag: NetworkTag,
        item: &[u8],
        by: PublicKey,
        now: Now,
    ) {
        if !self.rules.admits_under(tag, &by) {
            return self.out.stats.count_refusal(Refusal::Denied);
        }
        let sealed = SealedEntry::decode(item);
        if let Some(held) = sealed.as_ref().ok().and_then(|sealed| self.stored_author(sealed)) {
            self.on_vouched(&held, &by);
            self.count_listed(&by, &held, Verdict::Refused(Refusal::NotNewer));
            return self.out.stats.count_refusal(Refusal::NotNewer);
        }
        let entry = match sealed.and_then(SealedEntry::open) {
            Ok(entry) => entry,
            Err(error) => return self.out.stats.count_refusal(Refusal::from(&error)),
        };
        let (author, seq) =
            (entry.announcement.claimed().node_id, entry.announcement.claimed().seq);
        let age = entry.age.saturating_add(self.syncs.time_reading(&by, now.mono));
        let was_suspect = self.peers.is_suspect(&author);
        let verdict =
            self.admit_announcement(tag, entry.announcement, Provenance::Synced(by), age, now);
        self.count_listed(&by, &author, verdict);
        self.out.changed |= self.peers.on_mention(&author, now.mono);
        match verdict {
            Verdict::Refused(_) if self.table.contains(&author) => {}
            Verdict::Refused(Refusal::Departed)
                if self.budgets.has(&by, Budget::Return, now.mono) =>
            {
                self.liveness.dispute_removal(author, seq, by, now.mono)
            }
            Verdict::Refused(Refusal::Expired)
                if self.budgets.has(&by, Budget::Recall, now.mono) =>
            {
                self.budgets.charge(by, Budget::Recall, now.mono);
                self.liveness.dispute(author, seq, now.mono)
            }
            Verdict::New => self.on_fetched(author, by, now),
            // The other nodes on this side of a partition have missed the refutation too.
            Verdict::Newer if was_suspect && !self.peers.is_suspect(&author) => {
                if let Some(entry) = self.table.get(&author) {
                    self.out.broadcast(GossipMessage::announce(&entry.announcement), true);
                }
            }
            _ => {}
        }
    }

    /// Handles a peer that `by` lists with the same announcement as this node. That counts as a
    /// sign of life, unless the table of `by` may be outdated. With hundreds of peers it always
    /// counts, because recalling them all would cost more than briefly listing a dead one.
    fn on_vouched(&mut self, peer: &PublicKey, by: &PublicKey) {
        if !self.may_be_outdated(by) || self.table.len() > 4 * SMALL_TABLE {
            self.on_sign_of_life(peer);
        }
        self.out.changed |= self.peers.on_mention(peer, self.last_event);
    }

    /// Returns whether the table of `by` may list long-dead peers. Its digest reports that, but a
    /// sync response can arrive before the first digest or after the link has closed. Without a
    /// digest the table counts as outdated, unless none is expected: observers and peers without
    /// watchers exchange no digests.
    fn may_be_outdated(&self, by: &PublicKey) -> bool {
        self.syncs.is_recovering(by).unwrap_or_else(|| {
            let entry = self.entry(by).or_else(|| self.peers.last_entry(by));
            self.config.verify_gap.is_some() && entry.is_some_and(|it| it.watchers.is_some())
        })
    }

    fn count_listed(&mut self, by: &PublicKey, author: &PublicKey, verdict: Verdict) {
        // Read the whole response while peers are out of reach, since even a known entry is a sign
        // of life.
        self.syncs.on_listed(by, author, verdict, self.peers.has_out_of_reach());
    }

    /// Handles a new peer from the table of `by`. The first announcements from another partition
    /// are rebroadcast, so that the other nodes need not wait for their own syncs.
    fn on_fetched(&mut self, author: PublicKey, by: PublicKey, now: Now) {
        self.audits.on_added(by, author, now.mono);
        let is_own_join = !self.peers.has_synced()
            || self.neighbours.in_join_window(now.mono) && self.table.len() >= SMALL_TABLE;
        let is_merge = self.syncs.is_merging(&by);
        if let Some(entry) =
            self.table.get(&author).filter(|_| is_merge && !is_own_join && !self.is_resuming())
        {
            self.out.broadcast(GossipMessage::announce(&entry.announcement), false);
        }
    }

    /// Handles ranges in which the responder `by` holds the same announcements as this node.
    pub(crate) fn on_matching(&mut self, tag: NetworkTag, by: PublicKey, ranges: &[IdRange]) {
        if !self.rules.admits_under(tag, &by) {
            return;
        }
        let listed = ranges.iter().flat_map(|range| self.table.ids_in(*range));

        for peer in listed.copied().collect::<Vec<_>>() {
            self.on_vouched(&peer, &by);
            self.syncs.on_matched(&by, &peer);
        }
    }

    /// Returns the author if the table holds exactly these bytes. This is the common case in a
    /// sync, and needs no decoding.
    fn stored_author(&self, sealed: &SealedEntry<'_>) -> Option<PublicKey> {
        let held = self.table.get_by_bytes(&sealed.claimed_author()?)?;

        (held.announcement.bytes() == sealed.signed).then(|| held.node_id())
    }

    /// Handles an announcement that an operator imports. It passes the usual checks. Its age comes
    /// from its timestamp, so importing does not make it fresher.
    pub(in crate::membership) fn on_import(
        &mut self,
        tag: NetworkTag,
        signed: &[u8],
        by: PublicKey,
        now: Now,
    ) {
        let verdict = if self.access.is_operator(&by) {
            match UnverifiedAnnouncement::decode(signed) {
                Ok(announcement) => {
                    let signed_at = Duration::from_secs(announcement.claimed().timestamp_secs);
                    let age = now.unix.saturating_sub(signed_at);
                    self.admit_announcement(tag, announcement, Provenance::Imported(by), age, now)
                }
                Err(error) => self.refuse_unrecorded(Refusal::from(&error)),
            }
        } else {
            self.refuse_unrecorded(Refusal::Denied)
        };
        self.out.push(Output::Judged(verdict));
    }

    /// Increments the counter of a refusal that has no author to record.
    fn refuse_unrecorded(&mut self, reason: Refusal) -> Verdict {
        self.out.stats.count_refusal(reason);
        Verdict::Refused(reason)
    }

    /// Accepts or refuses an announcement. All announcements go through here.
    pub(in crate::membership) fn admit_announcement(
        &mut self,
        tag: NetworkTag,
        announcement: UnverifiedAnnouncement,
        via: Provenance,
        age: Duration,
        now: Now,
    ) -> Verdict {
        let (author, seq) = (announcement.claimed().node_id, announcement.claimed().seq);
        if author == self.me {
            let refusal = self.on_own_announcement(tag, announcement, via, age, now);
            return self.refuse_unrecorded(refusal);
        }
        match self.check_announcement(tag, announcement, via, age, now) {
            Ok(entry) => self.merge(entry, via, now.mono.saturating_sub(age), now),
            Err(refusal) => {
                self.refuse(author, seq, via, refusal, now);
                Verdict::Refused(refusal)
            }
        }
    }

    /// Stores an entry that takes precedence, and was heard at `heard_at`.
    fn merge(
        &mut self,
        entry: Arc<Entry>,
        via: Provenance,
        heard_at: Duration,
        now: Now,
    ) -> Verdict {
        let (author, seq) = (entry.node_id(), entry.announcement.seq);
        let old = self.table.get(&author).cloned();

        // Two kinds of announcement do not prove that the peer is alive now, and cause a challenge:
        // one that an accuser already knew, and a synced one without watchers that restores a peer
        // which had fallen silent. The suspicion ends even so, because an accuser can claim to know
        // any sequence number.
        let is_doubtful = self.liveness.is_known_to_accuser(&author, seq)
            || matches!(via, Provenance::Synced(_))
                && old.is_none()
                && self.tombstones.fell_silent(&author)
                && entry.watchers.is_none();
        self.transition(&author, |this| {
            this.note_name(&entry);
            this.table.insert(entry.clone());
            this.on_refutation(author, heard_at, now);
            this.peers.on_announcement(&entry, old.as_deref(), now.mono);
        });
        if is_doubtful {
            self.liveness.await_response(author, seq, Stage::Recall, &self.table, now.mono);
        }
        if !entry.is_overdue(now.mono) {
            self.peers.on_found(&author, now.mono);
        }
        match &old {
            Some(old) if self.neighbours.on_announced(old, &entry, now.mono) => {
                self.out.push(Output::Disconnect(author))
            }

            Some(_) => {}
            None => {
                self.syncs.announced(&author);
                self.on_restart_progress(now.mono);
            }
        }
        if old.is_none() && matches!(via, Provenance::Gossip(_)) {
            self.on_new_peer(now.mono);
        }
        self.out.stats.believed += 1;
        self.out.push(Output::Learned { entry, is_new: old.is_none() });
        if old.is_none() { Verdict::New } else { Verdict::Newer }
    }

    /// Increments the counter of a refusal, and records it for explanations unless it is routine.
    fn refuse(&mut self, author: PublicKey, seq: u64, via: Provenance, reason: Refusal, now: Now) {
        self.out.stats.count_refusal(reason);
        let held = self.table.get(&author).map(|entry| entry.announcement.seq);
        // Syncs routinely repeat current and former entries; gossip rarely delivers older ones.
        let is_ordinary = match reason {
            Refusal::OwnId => true,
            Refusal::NotNewer => !matches!(via, Provenance::Gossip(_)) || held == Some(seq),
            _ => false,
        };
        if !is_ordinary {
            let is_known = held.is_some()
                || self.tombstones.contains(&author)
                || self.configured.contains(&author);
            let refused = Refused { reason, by: via.introducer(), at: now.mono };
            Arc::make_mut(&mut self.out.refusals).note(author, is_known, refused);
        }
    }

    /// Runs all checks, the signature last, and returns the entry to store.
    ///
    /// Budgets are charged only after the signature is verified, or a forger could exhaust those of
    /// other peers.
    fn check_announcement(
        &mut self,
        tag: NetworkTag,
        announcement: UnverifiedAnnouncement,
        via: Provenance,
        age: Duration,
        now: Now,
    ) -> Result<Arc<Entry>, Refusal> {
        let claimed = announcement.claimed();
        self.precheck(tag, claimed, age, now)?;
        if !self.names.permits(&claimed.node_id, claimed.name.as_deref()) {
            return Err(Refusal::Denied);
        }
        let author = claimed.node_id;
        let rate = author_rate(self.is_private(), claimed.interval_secs);
        let old = self.table.get(&author).cloned();
        let mut budget =
            old.as_ref().map_or_else(|| self.tombstones.author(&author), |it| it.author);
        // Responses and refutations are exempt from the author's rate limit.
        let tombstone = self.tombstones.get(&author).filter(|_| old.is_none()).map(|it| it.reason);
        let is_wanted = via.is_solicited()
            || self.liveness.awaits(&author)
            || self.peers.is_suspect(&author)
            || tombstone.is_some_and(|it| !matches!(it, Removal::Left { .. }));
        if !is_wanted && !budget.has(rate, now.mono) {
            return Err(Refusal::AuthorBudget);
        }
        let heard = Moment::before(now.mono, age);
        let slot = match &old {
            Some(old) => TableSlot { introducer: old.introducer, budget: None, evicts: None },
            None => self.allocate_slot(author, via, heard, now)?,
        };
        let announcement = self.budgets.verify(announcement, via, &self.table, now.mono)?;
        // An old announcement does not restore a gone peer, since it may be the last one before a
        // crash. A live peer sends a fresh one when it is recalled.
        let is_old =
            age > 2 * limits::DEFAULT_FAILURE_TIMEOUT && !matches!(via, Provenance::Imported(_));
        let is_hearsay = via.introducer().is_some_and(|by| self.may_be_outdated(&by));
        let is_gone = tombstone.is_some()
            || self.peers.was_lost_after(&author, heard)
            || is_hearsay && self.peers.is_gone(&author);
        if is_gone && is_old && Participation::of(&announcement) == Participation::Watching {
            return Err(Refusal::Departed);
        }
        if !via.is_solicited() {
            budget.take(rate, now.mono);
        }
        if let Some(budget) = slot.budget {
            self.budgets.charge(slot.introducer, budget, now.mono);
        }
        slot.evicts.into_iter().for_each(|peer| self.remove(peer, Removal::Evicted, now));
        let relayed = via.introducer().map_or(Moment::NEVER, |_| heard);
        let new = Entry::new(announcement, via.source(), slot.introducer, heard);
        let new = Entry { relayed, ..new };
        let new = match &old {
            Some(old) => new.after(old),
            None => Entry { verify_at: Moment::at(now.mono + VERIFY_AFTER), ..new },
        };
        let new = self.resolve_tags(new, old.as_deref(), via, now);
        Ok(Arc::new(Entry { author: budget, ..new }))
    }

    /// Finds a slot for a new peer: the introducer to charge, and the entry to evict.
    fn allocate_slot(
        &self,
        author: PublicKey,
        via: Provenance,
        heard: Moment,
        now: Now,
    ) -> Result<TableSlot, Refusal> {
        let is_protected = self.table.is_protected(&author);
        let Some(by) = via.introducer().filter(|_| !is_protected) else {
            let evicts = self.table.eviction_for(&author, heard, EvictionPriority::Certain)?;
            return Ok(TableSlot { introducer: author, budget: None, evicts });
        };
        let evicts = self.table.eviction_for(&by, heard, EvictionPriority::Claimed)?;
        let has_room = !self.table.is_full();
        let is_synced = matches!(via, Provenance::Synced(_));
        let n_claimed = if is_synced {
            self.audits.n_unproven(&by, &self.table)
        } else {
            self.table.n_claimed(&by)
        };
        // A joining node accepts more peers from one table, since it has no other table to compare
        // with, and filling free slots costs only memory.
        let is_joining = is_synced
            && self.neighbours.is_joining(now.mono)
            && n_claimed < self.config.max_joining;
        let can_pay = |budget| self.budgets.has(&by, budget, now.mono);
        let is_within_quota = n_claimed < self.budgets.quota() as usize;
        let budget = if has_room && is_joining {
            None
        } else if has_room && is_within_quota && can_pay(Budget::Insert) {
            Some(Budget::Insert)
        } else if can_pay(Budget::Evict) {
            Some(Budget::Evict)
        } else {
            return Err(Refusal::IntroducerBudget);
        };
        Ok(TableSlot { introducer: by, budget, evicts })
    }

    /// Runs the checks that need no signature, on a statement that was received `age` ago.
    fn precheck<T: Statement>(
        &self,
        tag: NetworkTag,
        claimed: &T,
        age: Duration,
        now: Now,
    ) -> Result<(), Refusal> {
        let author = claimed.author();
        self.check_origin(tag, claimed, now)?;
        // The statement is stale even for the node that supplied it, so the peer is probably dead.
        // Accepting it would pass the entry from table to table for as long as nodes join.
        if age > claimed.lifetime() {
            return Err(Refusal::Expired);
        }
        self.check_precedence(&author, claimed.seq())
    }

    /// Checks that the peer's own statement with `seq` is newer than what this node holds, under
    /// any tag.
    fn check_precedence(&self, peer: &PublicKey, seq: u64) -> Result<(), Refusal> {
        match self.table.get(peer) {
            Some(held) if held.announcement.seq >= seq => Err(Refusal::NotNewer),
            None if self.tombstones.get(peer).is_some_and(|it| it.seq >= seq) => {
                Err(Refusal::Departed)
            }
            _ => Ok(()),
        }
    }

    /// Checks the network, the author and the timestamp of a statement whose carrier has proved the
    /// secret with this tag.
    pub(in crate::membership) fn check_origin<T: Statement>(
        &self,
        tag: NetworkTag,
        claimed: &T,
        now: Now,
    ) -> Result<(), Refusal> {
        let author = claimed.author();
        self.rules.check(author.as_bytes(), claimed.network_tag(), tag)?;
        if author == self.me {
            return Err(Refusal::OwnId);
        }
        if !self.access.admits(&author) {
            return Err(Refusal::Denied);
        }
        let latest = now.unix.as_secs().saturating_add(limits::MAX_CLOCK_SKEW.as_secs());
        if claimed.timestamp_secs() > latest {
            return Err(Refusal::FutureDated);
        }
        if valid_for(claimed, now).is_zero() { Err(Refusal::Expired) } else { Ok(()) }
    }

    fn on_leave(&mut self, tag: NetworkTag, leave: UnverifiedLeave, from: PublicKey, now: Now) {
        let (author, seq) = (leave.claimed().node_id, leave.claimed().seq);
        if author == self.me {
            return self.on_own_leave(tag, leave, from, now);
        }
        let admitted = match self.precheck(tag, leave.claimed(), Duration::ZERO, now) {
            // An expired leave is accepted if it explains a peer's absence. Another node has
            // rebroadcast it for the nodes that missed it.
            Err(Refusal::Expired) if self.misses_leave(&author, seq) => {
                self.check_precedence(&author, seq)
            }
            Err(Refusal::Expired) if self.peers.leave_after(&author, 0).is_some() => {
                Err(Refusal::Departed)
            }
            checked => checked,
        };
        match admitted.and_then(|()| {
            self.budgets.verify(leave, Provenance::Gossip(from), &self.table, now.mono)
        }) {
            Ok(leave) => self.on_left(leave, now),
            Err(refusal) => self.refuse(author, seq, Provenance::Gossip(from), refusal, now),
        }
    }

    /// Handles an announcement in this node's name, and returns the reason for refusing it.
    fn on_own_announcement(
        &mut self,
        tag: NetworkTag,
        announcement: UnverifiedAnnouncement,
        via: Provenance,
        age: Duration,
        now: Now,
    ) -> Refusal {
        let claimed = announcement.claimed();
        let refusal = self.check_origin(tag, claimed, now).err().unwrap_or(Refusal::OwnId);
        let may_be_ours = self.announcer.has_used(claimed.seq) || age > claimed.lifetime();
        if refusal == Refusal::OwnId && !may_be_ours {
            match self.budgets.verify(announcement, via, &self.table, now.mono) {
                Ok(theirs) => {
                    self.announcer.on_duplicate(&theirs, age, &self.table, now, &mut self.out)
                }
                Err(refusal) => return refusal,
            }
        } else if self.announcer.is_duplicate_beacon(claimed, age)
            && let Ok(theirs) = self.budgets.verify(announcement, via, &self.table, now.mono)
        {
            self.announcer.duplicates.show_until(now.mono + theirs.lifetime());
            self.out.changed = true;
        }
        refusal
    }

    /// Handles a leave in this node's name, which makes peers remove this node too.
    fn on_own_leave(&mut self, tag: NetworkTag, leave: UnverifiedLeave, from: PublicKey, now: Now) {
        let mut refusal =
            self.check_origin(tag, leave.claimed(), now).err().unwrap_or(Refusal::OwnId);
        if refusal == Refusal::OwnId && !self.announcer.has_used(leave.claimed().seq) {
            match self.budgets.verify(leave, Provenance::Gossip(from), &self.table, now.mono) {
                Ok(leave) => self.announcer.on_duplicate_leave(leave.seq, now),
                Err(reason) => refusal = reason,
            }
        }
        self.out.stats.count_refusal(refusal);
    }
}

/// The slot that an accepted announcement takes in the table.
struct TableSlot {
    introducer: PublicKey,
    /// The introducer's budget to charge, if any.
    budget: Option<Budget>,
    /// The peer to evict.
    evicts: Option<PublicKey>,
}
