//! Handlers for large tag sets, of which an announcement contains only the digest.
//!
//! `slots` bounds the memory of the sets, and `fetches` plans the requests for them. Applications
//! see a peer's tags change atomically: a new peer is hidden until its set arrives, and a known
//! peer keeps its earlier tags until then.

mod fetches;
mod slots;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use id_proto::{SignedAnnouncement, TagDigest, TagSet, iroh_base::PublicKey};

pub use self::fetches::TagRequest;
use self::{
    fetches::{AuthorDial, Missing, TagFetches},
    slots::{Claim, NoSlot, TagSlots},
};
use super::{Entry, Membership, Now, SyncEnd, View, event::Provenance, liveness::lanes::Lanes};

/// How long a new peer is hidden from applications while its set is missing. Origin: this covers
/// the time for which the peer that delivered the announcement may wait for the set, and a few
/// round trips to other sources.
pub(super) const HOLD_FOR: Duration = Duration::from_secs(5);
/// How long a peer's earlier tags are shown in place of a missing set. Origin: this allows several
/// rounds of requests; after that, outdated tags mislead more than absent ones.
pub(super) const EARLIER_TAGS_FOR: Duration = Duration::from_secs(60);
/// The number of this node's replaced sets that it still serves. Origin: the node signs at most
/// five changes a second, and a request takes up to three seconds.
const MAX_FORMER_SETS: usize = 16;

/// Whether an entry has the tags that its announcement signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TagState {
    Complete,
    /// The set is missing, and applications do not see the peer yet. `is_back` is whether they last
    /// saw the peer as lost.
    Held {
        is_back: bool,
    },
    /// The set is missing. Applications see the earlier tags, or the inline ones.
    Partial,
}

impl TagState {
    pub(super) fn of(announcement: &SignedAnnouncement) -> Self {
        if announcement.missing_tags().is_some() { Self::Partial } else { Self::Complete }
    }
}

/// The scope of the delay that a missing set causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// Only the peer's entry waits for the set.
    Entry,
    /// The completion of this node's join waits for the set too.
    Join,
}

/// The components that obtain the sets of the table's entries.
#[derive(Debug)]
pub(super) struct TagSets {
    slots: TagSlots,
    fetches: TagFetches,
    /// For each missing set, until when the peer stays hidden or keeps its earlier tags.
    deadlines: Lanes<Wait>,
    /// This node's replaced sets, newest first. Shared with views, and copied on write.
    former: Arc<VecDeque<TagSet>>,
}

/// The part of [`TagSets`] that a view needs.
#[derive(Debug, Clone, Default)]
pub(crate) struct TagSnapshot {
    former: Arc<VecDeque<TagSet>>,
    /// Whether peers that were found while joining are still held back.
    pub(super) delays_join: bool,
}

impl TagSets {
    pub(super) fn new(me: PublicKey) -> Self {
        let (slots, deadlines, former) = Default::default();
        Self { slots, fetches: TagFetches::new(me), deadlines, former }
    }

    /// Returns when [`Membership::expire_tags`] next has work to do.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        self.deadlines.heads().map(|it| it.0).min()
    }

    pub(super) fn on_neighbour_up(&mut self, peer: &PublicKey) {
        self.fetches.on_neighbour_up(peer);
    }

    /// Keeps serving the set of this node's announcement, which is about to be replaced.
    pub(super) fn retire(&mut self, own: &SignedAnnouncement) {
        if let Some(set) = own.tag_set().filter(|set| self.former.front() != Some(set)) {
            let former = Arc::make_mut(&mut self.former);
            former.truncate(MAX_FORMER_SETS - 1);
            former.push_front(set.clone());
        }
    }

    /// Drops all state of a peer.
    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.slots.release(peer);
        self.stop_waiting(peer);
    }

    fn stop_waiting(&mut self, peer: &PublicKey) {
        self.fetches.cancel(peer);
        self.deadlines.remove(peer);
    }

    pub(super) fn snapshot(&self) -> TagSnapshot {
        let delays_join = self.deadlines.lane(Wait::Join).next().is_some();
        TagSnapshot { former: self.former.clone(), delays_join }
    }
}

impl Membership {
    /// Returns an accepted entry with its set attached if that is known, and else starts to fetch
    /// it. `old` is the entry that it replaces.
    pub(super) fn resolve_tags(
        &mut self,
        entry: Entry,
        old: Option<&Entry>,
        via: Provenance,
        now: Now,
    ) -> Entry {
        let author = entry.node_id();
        let digest = entry.announcement.tag_digest();
        let Some(digest) = digest.filter(|_| self.acquire_slot(&entry)) else {
            self.tags.remove(&author);
            return entry;
        };
        let last = old.or_else(|| self.peers.last_entry(&author));
        let known = last.and_then(|last| last.announcement.tag_set());
        if let Some(announcement) = known.and_then(|set| entry.announcement.with_tag_set(set)) {
            self.tags.stop_waiting(&author);
            return Entry { announcement, tags: TagState::Complete, ..entry };
        }
        self.tags.fetches.want(self.missing(&entry, digest, via), now.mono);
        let Some(old) = old else {
            let wait = if self.peers.has_joined() { Wait::Entry } else { Wait::Join };
            self.tags.deadlines.insert(author, wait, now.mono + HOLD_FOR);
            return Entry {
                tags: TagState::Held { is_back: self.seen(&author).is_missing() },
                ..entry
            };
        };
        if old.tags == TagState::Complete {
            self.tags.deadlines.insert(author, Wait::Entry, now.mono + EARLIER_TAGS_FOR);
        }
        let announcement = entry.announcement.with_earlier_tags(&old.announcement);
        Entry { announcement, tags: if old.is_held() { old.tags } else { entry.tags }, ..entry }
    }

    /// Returns whether the entry may hold a set. On a private network, every member may.
    fn acquire_slot(&mut self, entry: &Entry) -> bool {
        if self.is_private() {
            return true;
        }
        let (author, introducer) = (entry.node_id(), entry.introducer);
        let is_certain = self.is_certain(entry);
        let acquired = self.tags.slots.acquire(Claim { author, introducer, is_certain });
        if let Ok(Some(evicted)) = acquired {
            self.tags.remove(&evicted);
            self.show_inline_tags(&evicted);
        }
        self.out.stats.tags_over_budget += u64::from(acquired != Ok(None));
        acquired != Err(NoSlot)
    }

    pub(super) fn is_certain(&self, entry: &Entry) -> bool {
        entry.verified.is_some() || self.table.is_protected(&entry.node_id())
    }

    fn missing(&self, entry: &Entry, digest: TagDigest, via: Provenance) -> Missing {
        // Observers and other programs forward gossip, but are in no table and serve no requests.
        let may_serve = |by: &PublicKey| {
            *by == entry.node_id() || self.table.contains(by) || !self.peers.has_synced()
        };
        let deliverer = match via {
            Provenance::Gossip(by) => Some(by).filter(may_serve),
            Provenance::Synced(by) => Some(by),
            Provenance::Dialled => Some(entry.node_id()),
            Provenance::Imported(_) => None,
        };
        let author_dial = match () {
            () if self.is_private() => AuthorDial::Allowed,
            // Without a dialable address, the dial would need an address lookup, which is too
            // costly for a peer that may be invented.
            () if !self.is_certain(entry) && self.dialable(&entry.announcement).is_empty() => {
                AuthorDial::Forbidden
            }
            () => AuthorDial::ChargedTo(entry.introducer),
        };
        Missing { announcement: entry.announcement.clone(), digest, deliverer, author_dial }
    }

    /// Returns when [`Self::next_tag_request`] next has work to do.
    pub(crate) fn tag_request_due(&self) -> Option<Duration> {
        self.tags.fetches.due().filter(|_| self.may_request_tags())
    }

    /// Returns a request for missing sets, if one is due.
    pub(crate) fn next_tag_request(&mut self, now: Duration) -> Option<TagRequest> {
        if !self.may_request_tags() {
            return None;
        }
        let is_public = !self.is_private();
        let request = self.tags.fetches.start(&self.neighbours, &self.table, is_public, now)?;
        self.out.stats.tag_requests += 1;
        Some(request)
    }

    /// Returns whether requests can succeed. Those of an isolated node would only lengthen the
    /// backoff.
    fn may_request_tags(&self) -> bool {
        !self.is_isolated() && !self.announcer.is_leaving()
    }

    /// Handles a page of the response to the request `id`. Sets that were not requested are
    /// ignored.
    pub(crate) fn on_tag_sets(&mut self, id: u64, sets: &[TagSet], now: Now) {
        for set in sets {
            for complete in self.tags.fetches.on_set(id, set) {
                self.out.stats.tags_fetched += 1;
                self.adopt_tags(&complete, now);
            }
        }
    }

    /// Handles the end of the request `id`.
    pub(crate) fn on_tag_request_ended(&mut self, id: u64, end: SyncEnd, now: Now) {
        self.tags.fetches.on_ended(id, end, now.mono);
    }

    /// Attaches the set of `complete` to its author's entry. If the author has changed its tags
    /// again, this set is shown until the newer one arrives, so that applications see updates even
    /// if the tags change often.
    fn adopt_tags(&mut self, complete: &SignedAnnouncement, now: Now) {
        let author = complete.node_id;
        let Some(entry) = self.table.get(&author) else { return };
        let announcement = entry.announcement.with_earlier_tags(complete);
        match announcement.missing_tags() {
            Some(_) => self.tags.deadlines.insert(author, Wait::Entry, now.mono + EARLIER_TAGS_FOR),
            None => self.tags.stop_waiting(&author),
        }
        self.show_tags(announcement);
    }

    /// Shows only the inline tags of the peers whose sets have been missing for too long. The
    /// fetches of these sets continue.
    pub(super) fn expire_tags(&mut self, now: Now) {
        while let Some((.., peer)) = self.tags.deadlines.heads().min().filter(|it| it.0 <= now.mono)
        {
            self.tags.deadlines.remove(&peer);
            self.show_inline_tags(&peer);
        }
    }

    fn show_inline_tags(&mut self, peer: &PublicKey) {
        if let Some(entry) = self.table.get(peer) {
            self.show_tags(entry.announcement.without_tag_set());
        }
    }

    /// Replaces an entry's announcement by the same one with other tags, and reports the change.
    fn show_tags(&mut self, announcement: SignedAnnouncement) {
        let (peer, tags) = (announcement.node_id, TagState::of(&announcement));
        let change = |it: &mut Entry| (it.announcement, it.tags) = (announcement, tags);
        self.transition(&peer, |this| this.table.update(&peer, change));
    }

    /// Asserts that the state of each entry agrees with the components.
    #[cfg(test)]
    pub(super) fn check_tags(&self) {
        let TagSets { slots, fetches, deadlines, .. } = &self.tags;
        let lacks_set = |peer| self.table.get(peer).is_some_and(|it| it.tags != TagState::Complete);
        assert!(fetches.check_invariants().all(lacks_set));
        assert!(slots.holders().all(|peer| self.table.contains(peer)));
        for entry in self.table.iter() {
            let (peer, has_set) = (entry.node_id(), entry.announcement.tag_set().is_some());
            let is_concealed = entry.is_held() || has_set && entry.tags == TagState::Partial;
            assert_eq!(deadlines.places().contains_key(&peer), is_concealed);
            assert!(!has_set || self.is_private() || slots.contains(&peer));
        }
    }

    /// Replaces the number of shared and reserved slots.
    #[cfg(test)]
    pub(super) fn set_tag_slots(&mut self, shared: usize, reserved: usize) {
        self.tags.slots = TagSlots::new(shared, reserved);
    }
}

impl View {
    /// Returns the set with `digest`, if this node holds it for `author`.
    pub fn tag_set(&self, author: &PublicKey, digest: TagDigest) -> Option<&TagSet> {
        let is_wanted = |set: &&TagSet| set.digest() == digest;
        if *author == self.own.node_id {
            let former = self.knowledge.tags.former.iter();
            return self.own.tag_set().into_iter().chain(former).find(is_wanted);
        }
        let entry = self.entry(author).or_else(|| self.gone_entry(author))?;
        entry.announcement.tag_set().filter(is_wanted)
    }

    /// Returns the entries that applications see: all that are not held back for their tags.
    #[doc(hidden)]
    pub fn visible(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.iter().filter(|entry| !entry.is_held())
    }

    /// Returns the number of peers whose set is missing.
    #[doc(hidden)]
    pub fn n_missing_tags(&self) -> usize {
        self.entries.iter().filter(|entry| entry.tags != TagState::Complete).count()
    }
}
