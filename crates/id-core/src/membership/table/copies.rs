//! The announcements of a peer that is in several [topics](crate::membership::topics).
//!
//! The announcement from the highest-ranked topic is the peer's entry in the table. The other
//! topics keep theirs as copies, for the nodes and clients that accept only that topic's tag.

use std::{sync::Arc, time::Duration};

use id_proto::{NetworkTag, SignedLeave, iroh_base::PublicKey};

use crate::{
    membership::{Entry, Membership, Now, Output, Removal, TagState, Topic, event::Provenance},
    timings::HANDOVER,
};

impl Membership {
    /// Returns the peer's announcement in a topic.
    pub(crate) fn entry_in(&self, tag: NetworkTag, peer: &PublicKey) -> Option<&Arc<Entry>> {
        let listed = self.table.get(peer)?;
        if listed.tag() == tag { Some(listed) } else { self.topic(tag)?.copies.get(peer) }
    }

    /// Returns whether `new` replaces `old` as the peer's entry. The higher-ranked topic usually
    /// wins. However, an announcement that is no longer renewed loses to a newer one under any
    /// accepted secret, since its author may have lost the other secret.
    pub(in crate::membership) fn replaces(&self, new: &Entry, old: &Entry) -> bool {
        let outdates = |one: &Entry, other: &Entry| {
            let overdue =
                other.announcement.timestamp_secs.saturating_add(other.overdue_after().as_secs());
            self.is_accepted(one.tag()) && one.announcement.timestamp_secs > overdue
        };
        new.tag() == old.tag()
            || outdates(new, old)
            || self.rank(new.tag()) < self.rank(old.tag()) && !outdates(old, new)
    }

    /// Makes an announcement the peer's entry, and keeps the previous one if it is from another topic.
    pub(in crate::membership) fn store_entry(&mut self, entry: Arc<Entry>) {
        let peer = entry.node_id();
        if let Some(old) = self.table.get(&peer).filter(|it| it.tag() != entry.tag()).cloned() {
            self.topic_mut(entry.tag()).map(|it| it.copies.remove(&peer));
            self.topic_mut(old.tag()).map(|it| it.copies.insert(peer, old));
        }
        self.note_name(&entry);
        self.table.insert(entry);
    }

    /// Keeps an announcement beside the peer's entry.
    pub(in crate::membership) fn store_copy(&mut self, copy: Arc<Entry>) {
        let peer = copy.node_id();
        self.table.update(&peer, |it| (it.heard, it.relayed) = (copy.heard, copy.relayed));
        self.topic_mut(copy.tag()).map(|it| it.copies.insert(peer, copy));
    }

    /// Makes a copy the peer's entry.
    fn promote(&mut self, copy: &Entry, now: Now) {
        let Some(old) = self.table.get(&copy.node_id()).cloned() else { return };
        let announcement = copy.announcement.without_tag_set();
        let new = Entry { tags: TagState::of(&announcement), announcement, ..copy.clone() };
        let new = Entry { author: copy.author, ..new.after(&old) };
        let entry = Arc::new(self.resolve_tags(new, Some(&old), Provenance::Dialled, now));
        self.transition(&copy.node_id(), |this| this.store_entry(entry.clone()));
        self.out.push(Output::Learned { entry, is_new: false });
    }

    /// Chooses each peer's entry again, after the order of the topics has changed.
    pub(in crate::membership) fn promote_copies(&mut self, now: Now) {
        let copies: Vec<_> =
            self.topics.iter().flat_map(|it| it.copies.values().cloned()).collect();
        for copy in copies {
            if self.entry(&copy.node_id()).is_some_and(|old| self.replaces(&copy, old)) {
                self.promote(&copy, now);
            }
        }
    }

    /// Drops the peer's announcement in one topic. If that announcement is the peer's entry and no
    /// accepted topic has a copy to replace it, changes nothing and returns `false`.
    pub(in crate::membership) fn drop_announcement(
        &mut self,
        tag: NetworkTag,
        peer: &PublicKey,
        now: Now,
    ) -> bool {
        if self.entry(peer).is_some_and(|it| it.tag() == tag) {
            let mut accepted = self.topics.iter().filter(|it| !it.is_removed);
            let Some(copy) = accepted.find_map(|it| it.copies.get(peer)).cloned() else {
                return false;
            };
            self.promote(&copy, now);
        }
        self.transition(peer, |this| drop(this.topic_mut(tag).map(|it| it.copies.remove(peer))));
        true
    }

    /// Drops the copies that `is_unwanted` selects.
    pub(in crate::membership) fn drop_copies(
        &mut self,
        is_unwanted: impl Fn(&Self, &Entry) -> bool,
        now: Now,
    ) {
        let copies = self.topics.iter().flat_map(|it| it.copies.values());
        for copy in copies.filter(|it| is_unwanted(self, it)).cloned().collect::<Vec<_>>() {
            self.drop_announcement(copy.tag(), &copy.node_id(), now);
        }
    }

    /// Applies the leave of a listed peer to its topic. Returns whether the peer has left the network.
    ///
    /// A peer that is known only under a removed secret may have left that topic for a newer one.
    /// It is therefore challenged, and counts as having left only if it fails to respond. The
    /// exception is a leave within `HANDOVER.linger` after this node entered a newer topic: no peer
    /// leaves the old topic that soon, unless it is stopping.
    pub(in crate::membership) fn is_final_leave(&mut self, leave: &SignedLeave, now: Now) -> bool {
        let (peer, tag) = (leave.node_id, leave.network_tag);
        let Some(entry) = self.table.get(&peer).cloned() else { return true };
        if self.is_accepted(tag) && !self.is_accepted(entry.tag()) {
            return leave.seq > entry.announcement.seq;
        }
        if self.drop_announcement(tag, &peer, now) {
            return false;
        }
        let is_late = |at: Duration| now.mono >= at + HANDOVER.linger;
        let may_have_moved =
            |it: &&mut Topic| it.is_removed && it.superseded_at.is_none_or(is_late);
        let Some(topic) = self.topic_mut(tag).filter(may_have_moved) else { return true };
        topic.leaves.insert(peer, leave.clone());
        self.liveness.dispute(peer, entry.announcement.seq, now.mono);
        false
    }

    /// Returns a leave that [`Self::is_final_leave`] has kept, and forgets it.
    pub(in crate::membership) fn take_leave(&mut self, peer: &PublicKey) -> Option<SignedLeave> {
        self.topics.iter_mut().filter_map(|it| it.leaves.remove(peer)).last()
    }

    /// Drops the copies of a peer that was removed, and returns their highest sequence number.
    pub(in crate::membership) fn remove_copies(&mut self, peer: &PublicKey) -> u64 {
        let copies = self.topics.iter_mut().filter_map(|it| it.copies.remove(peer));
        copies.map(|it| it.announcement.seq).max().unwrap_or_default()
    }

    /// Removes the peer from the topics that no longer admit it. Returns whether it is still listed.
    pub(in crate::membership) fn enforce_topic_access(&mut self, entry: &Entry, now: Now) -> bool {
        let (peer, tag) = (entry.node_id(), entry.tag());
        let is_refused = self.topic(tag).is_some_and(|it| !it.access.admits(&peer));
        let is_gone =
            !self.access.admits(&peer) || is_refused && !self.drop_announcement(tag, &peer, now);
        if is_gone {
            self.remove(peer, Removal::Denied, now);
        }
        !is_gone
    }

    /// Drops the copies that their authors have stopped renewing.
    pub(in crate::membership) fn expire_copies(&mut self, now: Now) {
        self.drop_copies(|_, copy| copy.is_stale(now.mono), now);
    }
}
