//! The bounded peer table and its eviction policy.
//!
//! Operations take logarithmic time unless documented otherwise.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
    time::Duration,
};

use id_client::FailKind;
use id_proto::{
    IdRange, PeerEntry, SignedAnnouncement, Source, Statement, iroh_base::PublicKey, limits,
};

use super::{
    budgets::{self, Space},
    event::Moment,
    tags::TagState,
};
use crate::core::{Bucket, failure_detector::FailureTimeout};

/// How many peers count toward the network's size without evidence. Origin: this many give an
/// announcement interval of half an hour.
pub(super) const TRUSTED_CLAIMS: usize = 128;

/// The result of a dial by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DialEnd {
    /// The peer answered.
    Answered,
    /// The peer answered as a member of another network, or with another id.
    OtherNetwork,
    /// The dial or the request failed.
    Failed(FailKind),
}

impl DialEnd {
    /// Returns the result as applications see it.
    pub(super) fn result(self) -> Result<(), FailKind> {
        match self {
            Self::Answered => Ok(()),
            Self::OtherNetwork => Err(FailKind::NotMember),
            Self::Failed(kind) => Err(kind),
        }
    }

    /// Returns the stable lower-case name.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::OtherNetwork => "other_network",
            Self::Failed(kind) => kind.as_str(),
        }
    }
}

/// The result of a dial, and its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dialled {
    pub(super) at: Duration,
    pub(super) end: DialEnd,
}

/// This node's record of one peer. It is immutable: an update replaces it, and readers keep the old
/// one.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The newest signed announcement.
    pub announcement: SignedAnnouncement,
    /// How the first announcement arrived.
    pub source: Source,
    /// The neighbour that delivered the first announcement, or the peer whose table listed it. A
    /// peer that was then a neighbour, configured or dialled is its own introducer.
    pub introducer: PublicKey,
    /// When the peer was last heard, by this node or by the peer whose table listed it.
    pub heard: Moment,
    /// Like `heard`, but excluding this node's own dials.
    pub(super) relayed: Option<Moment>,
    /// When the peer last answered a dial by this node, on the clock of [`super::Now::mono`].
    pub verified: Option<Duration>,
    /// The earliest time to verify the peer, if it is unverified.
    pub(super) verify_at: Duration,
    /// The result of the last dial since the peer entered the table.
    pub(super) last_dial: Option<Dialled>,
    /// The rate limit on the peer's announcements.
    pub(super) author: Bucket,
    /// The announced failure timeout, which each poll of a link needs.
    pub(super) timeout: FailureTimeout,
    /// Whether the announcement has its tag set.
    pub(crate) tags: TagState,
}

impl Entry {
    /// Creates the entry of an unverified peer.
    pub fn new(
        announcement: SignedAnnouncement,
        source: Source,
        introducer: PublicKey,
        heard: Moment,
    ) -> Self {
        Self {
            timeout: FailureTimeout::of(&announcement),
            tags: TagState::of(&announcement),
            announcement,
            source,
            introducer,
            heard,
            relayed: None,
            verified: None,
            verify_at: Duration::ZERO,
            last_dial: None,
            author: Bucket::default(),
        }
    }

    /// Returns the entry with this result of its last dial.
    #[cfg(feature = "test-util")]
    pub(crate) fn dialled(self, end: Result<(), FailKind>) -> Self {
        let end = end.map_or_else(DialEnd::Failed, |()| DialEnd::Answered);
        Self { last_dial: Some(Dialled { at: Duration::ZERO, end }), ..self }
    }

    /// Returns the entry with the local state of `old`, which it replaces.
    pub(super) fn after(self, old: &Self) -> Self {
        Self {
            announcement: self.announcement,
            timeout: self.timeout,
            tags: self.tags,
            heard: self.heard.max(old.heard),
            relayed: self.relayed.max(old.relayed),
            // Listed singly, because `..old.clone()` would copy the old announcement.
            source: old.source,
            introducer: old.introducer,
            verified: old.verified,
            verify_at: old.verify_at,
            last_dial: old.last_dial,
            author: old.author,
        }
    }

    /// Returns the peer's id.
    pub fn node_id(&self) -> PublicKey {
        self.announcement.node_id
    }

    /// Returns whether the peer is hidden from applications until its tags arrive.
    pub(crate) fn is_held(&self) -> bool {
        matches!(self.tags, TagState::Held { .. })
    }

    /// Returns whether the peer is unverified and introduced itself, so that other known peers may
    /// not know it.
    pub(super) fn is_self_introduced(&self) -> bool {
        let is_heard = self.source == Source::Gossip && self.introducer == self.node_id();
        is_heard && self.verified.is_none()
    }

    /// Returns whether the peer's next announcement is late. A single lost message can cause that.
    pub fn is_overdue(&self, now: Duration) -> bool {
        self.heard.age(now) > self.overdue_after()
    }

    /// Returns when the peer becomes overdue, or `now` if it already is.
    pub fn overdue_at(&self, now: Duration) -> Duration {
        now + self.overdue_after().saturating_sub(self.heard.age(now))
    }

    /// Returns whether gossip delivers the peer's announcements on schedule, regardless of dials.
    pub(super) fn is_relayed(&self, now: Duration) -> bool {
        self.relayed.is_some_and(|relayed| relayed.age(now) <= self.overdue_after())
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(self.announcement.interval_secs.into()) * 3 / 2
    }

    /// Returns whether the peer has been silent for longer than its announcement's lifetime.
    pub fn is_stale(&self, now: Duration) -> bool {
        self.heard.age(now) > self.announcement.lifetime()
    }

    /// Returns the result of the last dial since the peer entered the table, if there was one.
    pub fn last_dial(&self) -> Option<Result<(), FailKind>> {
        self.last_dial.map(|dialled| dialled.end.result())
    }

    /// Returns the entry in wire form, with its ages at `now`.
    pub fn to_wire(&self, now: Duration) -> PeerEntry<SignedAnnouncement> {
        PeerEntry {
            announcement: self.announcement.clone(),
            age: self.heard.age(now),
            source: self.source,
            verified_age: self.verified.map(|at| now.saturating_sub(at)),
        }
    }
}

/// The table is full, and no entry may be evicted for the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TableFull;

/// A new peer's claim to a slot in a full table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionPriority {
    /// Only another peer vouches for it.
    Claimed,
    /// It is a neighbour, is configured, or answered a dial.
    Certain,
}

/// One introducer's share of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// The introducer.
    pub introducer: PublicKey,
    /// The number of entries that it introduced.
    pub n_entries: usize,
    /// How many of them never answered a dial by this node.
    pub n_unverified: usize,
}

/// The entries of one introducer.
#[derive(Debug, Default)]
struct Group {
    n_entries: usize,
    /// The unverified, unprotected entries, oldest first.
    evictable: BTreeSet<(Moment, PublicKey)>,
    /// The unverified entries, by their earliest time of verification.
    unverified: BTreeSet<(Duration, PublicKey)>,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    max_entries: usize,
    entries: BTreeMap<PublicKey, Arc<Entry>>,
    n_unverified: usize,
    /// How many entries would answer a dial, according to a sample.
    n_estimated: usize,
    /// The entries by introducer. No group is empty.
    groups: BTreeMap<PublicKey, Group>,
    /// The introducers that have evictable entries, by the number of these.
    by_size: BTreeSet<(usize, PublicKey)>,
    /// Neighbours and configured peers, which are never evicted. They need not be in the table.
    protected: BTreeSet<PublicKey>,
}

impl Table {
    pub(super) fn new(max_entries: usize) -> Self {
        Self { max_entries, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn space(&self) -> Space {
        if self.len() >= self.max_entries { Space::Full } else { Space::Free }
    }

    /// Returns how many of the introducer's entries are evictable.
    pub(super) fn n_claimed(&self, introducer: &PublicKey) -> usize {
        self.groups.get(introducer).map_or(0, |group| group.evictable.len())
    }

    pub(super) fn n_unverified(&self) -> usize {
        self.n_unverified
    }

    /// Returns the largest network size that dials have made credible.
    pub(super) fn n_credible(&self) -> usize {
        TRUSTED_CLAIMS + self.n_estimated.max(self.len() - self.n_unverified)
    }

    pub(super) fn set_estimate(&mut self, n_answering: usize) {
        self.n_estimated = n_answering;
    }

    /// Returns whether Sybil identities could soon displace real peers: the free space is less
    /// than the quotas of two introducers.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.len() > self.max_entries - self.max_entries / 8
    }

    pub(super) fn ids_in(&self, range: IdRange) -> impl Iterator<Item = &PublicKey> {
        self.entries.range::<[u8; 32], _>(range.bounds()).map(|(id, _)| id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.values()
    }

    /// Returns all ids in ring order, starting after `peer`.
    pub(super) fn after(&self, peer: &PublicKey) -> impl Iterator<Item = &PublicKey> {
        let later = self.entries.range::<PublicKey, _>((Excluded(peer), Unbounded));
        let others = self.entries.range::<PublicKey, _>((Unbounded, Included(peer)));
        later.chain(others).map(|(id, _)| id)
    }

    /// Looks up an id that has not been validated as a key.
    pub(super) fn get_by_bytes(&self, peer: &[u8; 32]) -> Option<&Arc<Entry>> {
        self.entries.get(peer)
    }

    pub(super) fn get(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        self.entries.get(peer)
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.entries.contains_key(peer)
    }

    pub(super) fn is_protected(&self, peer: &PublicKey) -> bool {
        self.protected.contains(peer)
    }

    /// Exempts `peer` from eviction.
    pub(super) fn protect(&mut self, peer: PublicKey) {
        let entry = self.remove(&peer);
        self.protected.insert(peer);
        entry.into_iter().for_each(|entry| self.put(entry));
    }

    /// Undoes [`Table::protect`].
    pub(super) fn unprotect(&mut self, peer: &PublicKey) {
        let entry = self.remove(peer);
        self.protected.remove(peer);
        entry.into_iter().for_each(|entry| self.put(entry));
    }

    /// Returns the peer to evict, if any, for a new peer from `introducer` that was heard at
    /// `heard`.
    ///
    /// Verified and protected peers are never evicted. The introducer with the most evictable
    /// entries loses its oldest. An introducer that has filled its quota, or has as many as any
    /// other, can only replace its own oldest entry, and only by a more recent one.
    pub(super) fn eviction_for(
        &self,
        introducer: &PublicKey,
        heard: Moment,
        priority: EvictionPriority,
    ) -> Result<Option<PublicKey>, TableFull> {
        if self.space() == Space::Free {
            return Ok(None);
        }
        let (most, largest) = *self.by_size.last().ok_or(TableFull)?;
        let own = self.n_claimed(introducer);
        let quota = budgets::quota(self.max_entries) as usize;
        if priority == EvictionPriority::Certain || (own < most && own < quota) {
            return Ok(self.oldest_of(&largest).map(|(_, peer)| peer));
        }
        let oldest = self.oldest_of(introducer).filter(|(oldest, _)| *oldest < heard);
        oldest.map(|(_, peer)| Some(peer)).ok_or(TableFull)
    }

    /// Inserts or replaces an entry. The caller must have made room; see [`Table::eviction_for`].
    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        self.remove(&entry.node_id());
        debug_assert_eq!(self.space(), Space::Free);
        self.put(entry);
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) -> Option<Arc<Entry>> {
        let entry = self.entries.remove(peer)?;
        self.n_unverified -= usize::from(entry.verified.is_none());
        self.regroup(entry.introducer, |group| {
            group.n_entries -= 1;
            group.unverified.remove(&(entry.verify_at, *peer));
            group.evictable.remove(&(entry.heard, *peer));
        });
        Some(entry)
    }

    /// Records that the peer answered a dial. Returns its previous entry, if it is in the table.
    pub(super) fn mark_verified(&mut self, peer: &PublicKey, now: Duration) -> Option<Arc<Entry>> {
        let old = self.remove(peer)?;
        let heard = Moment::before(now, Duration::ZERO);
        let last_dial = Some(Dialled { at: now, end: DialEnd::Answered });
        self.put(Arc::new(Entry { heard, verified: Some(now), last_dial, ..(*old).clone() }));
        Some(old)
    }

    /// Makes the peer its own introducer, and forgets which table listed it.
    pub(super) fn clear_introducer(&mut self, peer: &PublicKey) {
        if let Some(old) = self.remove(peer) {
            let (introducer, source) = (*peer, Source::Gossip);
            self.put(Arc::new(Entry { introducer, source, ..(*old).clone() }));
        }
    }

    /// Records the result of a dial, if the peer is in the table.
    pub(super) fn note_dial(&mut self, peer: &PublicKey, dialled: Dialled) {
        if let Some(old) = self.remove(peer) {
            self.put(Arc::new(Entry { last_dial: Some(dialled), ..(*old).clone() }));
        }
    }

    /// Postpones the peer's verification until `at`.
    pub(super) fn verify_later(&mut self, peer: &PublicKey, at: Duration) {
        if let Some(old) = self.remove(peer) {
            self.put(Arc::new(Entry { verify_at: at, ..(*old).clone() }));
        }
    }

    /// Returns the peer to verify: the longest-waiting one of the next introducer after `last` that
    /// passes `may_dial`. Linear in the number of introducers.
    pub(super) fn to_verify(
        &self,
        last: Option<PublicKey>,
        now: Duration,
        may_dial: impl Fn(&PublicKey) -> bool,
    ) -> Option<&Arc<Entry>> {
        let later = last.map(|last| self.groups.range((Excluded(last), Unbounded)));
        let mut turns = later.into_iter().flatten().chain(&self.groups);
        let due = |group: &Group| group.unverified.first().filter(|(at, _)| *at <= now).copied();
        let next = turns.find_map(|(id, group)| due(group).filter(|_| may_dial(id)));
        next.and_then(|(_, peer)| self.entries.get(&peer))
    }

    /// Returns the number of introducers.
    pub(super) fn n_introducers(&self) -> usize {
        self.groups.len()
    }

    /// Returns the largest shares, in descending order. Reads every introducer.
    pub(super) fn shares(&self) -> Vec<Share> {
        let share = |(introducer, group): (&PublicKey, &Group)| Share {
            introducer: *introducer,
            n_entries: group.n_entries,
            n_unverified: group.unverified.len(),
        };
        let mut shares: Vec<_> = self.groups.iter().map(share).collect();
        shares.sort_by_key(|share| std::cmp::Reverse((share.n_entries, share.introducer)));
        shares.truncate(limits::MAX_INTRODUCERS);
        shares
    }

    fn put(&mut self, entry: Arc<Entry>) {
        let peer = entry.node_id();
        let is_protected = self.is_protected(&peer);
        self.n_unverified += usize::from(entry.verified.is_none());
        self.regroup(entry.introducer, |group| {
            group.n_entries += 1;
            if entry.verified.is_none() {
                group.unverified.insert((entry.verify_at, peer));
                if !is_protected {
                    group.evictable.insert((entry.heard, peer));
                }
            }
        });
        self.entries.insert(peer, entry);
    }

    /// Changes a group, and updates the index by size.
    fn regroup(&mut self, introducer: PublicKey, change: impl FnOnce(&mut Group)) {
        let group = self.groups.entry(introducer).or_default();
        let before = group.evictable.len();
        change(group);
        let after = group.evictable.len();
        if group.n_entries == 0 {
            self.groups.remove(&introducer);
        }
        if before != after {
            self.by_size.remove(&(before, introducer));
            if after > 0 {
                self.by_size.insert((after, introducer));
            }
        }
    }

    fn oldest_of(&self, introducer: &PublicKey) -> Option<(Moment, PublicKey)> {
        self.groups.get(introducer)?.evictable.first().copied()
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.entries.len() <= self.max_entries);
        assert!(self.entries.iter().all(|(peer, entry)| *peer == entry.node_id()));
        let brought: usize = self.groups.values().map(|group| group.n_entries).sum();
        assert_eq!(brought, self.entries.len(), "every entry has one introducer");
        let unverified = self.entries.values().filter(|entry| entry.verified.is_none());
        assert_eq!(unverified.count(), self.n_unverified);
        for (introducer, group) in &self.groups {
            let entries = self.entries.values().filter(|entry| entry.introducer == *introducer);
            let unverified = entries.clone().filter(|entry| entry.verified.is_none());
            let evictable = unverified.clone().filter(|it| !self.is_protected(&it.node_id()));
            assert_eq!(group.n_entries, entries.count());
            let by_turn = unverified.map(|entry| (entry.verify_at, entry.node_id()));
            assert_eq!(group.unverified, by_turn.collect());
            let by_age = evictable.map(|entry| (entry.heard, entry.node_id()));
            assert_eq!(group.evictable, by_age.collect());
        }
        let sizes = self.groups.iter().map(|(id, group)| (group.evictable.len(), *id));
        assert_eq!(self.by_size, sizes.filter(|(size, _)| *size > 0).collect());
    }
}
