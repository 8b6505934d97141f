//! The bounded peer table and its eviction policy.
//!
//! Operations take logarithmic time unless documented otherwise.
//!
//! The submodules decide which statements enter the table. `admission` runs the cheap checks, and
//! checks the sender's `budgets`, the `signatures`, and the precedence over what is held.
//! `tombstones` keeps removed peers out, `refusals` records why statements were refused, and
//! `duplicate` handles another node with this node's key.

pub(super) mod admission;
pub(super) mod budgets;

#[cfg(test)]
pub(crate) mod decode_cache;
pub(super) mod duplicate;
mod entry;
mod index;
pub(super) mod participation;
pub(super) mod refusals;
mod signatures;
pub(super) mod tombstones;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
    time::Duration,
};

use id_proto::{IdRange, iroh_base::PublicKey, limits};

pub use self::entry::Entry;
pub(super) use self::entry::{DialEnd, Dialled};
pub use self::index::ById;
use self::index::{ByAge, ByTurn};
use super::{Moment, Refusal};

/// How many peers count toward the network's size without being verified. Origin: this many peers
/// give an announcement interval of half an hour.
pub(super) const UNVERIFIED_ALLOWANCE: usize = 128;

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
    evictable: BTreeSet<ByAge>,
    /// The unverified entries, by their earliest time of verification.
    unverified: BTreeSet<ByTurn>,
}

#[derive(Debug, Default)]
pub(super) struct Table {
    max_entries: usize,
    entries: BTreeSet<ById>,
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

    pub(super) fn is_full(&self) -> bool {
        self.len() >= self.max_entries
    }

    /// Returns how many of the introducer's entries are evictable.
    pub(super) fn n_claimed(&self, introducer: &PublicKey) -> usize {
        self.groups.get(introducer).map_or(0, |group| group.evictable.len())
    }

    pub(super) fn n_unverified(&self) -> usize {
        self.n_unverified
    }

    /// Returns the largest network size that the results of dials support, including a fixed
    /// allowance for unverified peers.
    pub(super) fn n_credible(&self) -> usize {
        UNVERIFIED_ALLOWANCE + self.n_estimated.max(self.len() - self.n_unverified)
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
        self.entries.range::<[u8; 32], _>(range.bounds()).map(|it| &it.entry().announcement.node_id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> + Clone {
        self.entries.iter().map(ById::entry)
    }

    /// Looks up an id that has not been validated as a key.
    pub(super) fn get_by_bytes(&self, peer: &[u8; 32]) -> Option<&Arc<Entry>> {
        self.entries.get(peer).map(ById::entry)
    }

    pub(super) fn get(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        self.get_by_bytes(peer.as_bytes())
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.entries.contains(peer.as_bytes())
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
    ) -> Result<Option<PublicKey>, Refusal> {
        if !self.is_full() {
            return Ok(None);
        }
        let (most, largest) = *self.by_size.last().ok_or(Refusal::TableFull)?;
        let own = self.n_claimed(introducer);
        let quota = budgets::quota(self.max_entries) as usize;
        if priority == EvictionPriority::Certain || (own < most && own < quota) {
            return Ok(self.oldest_of(&largest).map(|(_, peer)| peer));
        }
        let oldest = self.oldest_of(introducer).filter(|(oldest, _)| *oldest < heard);
        oldest.map(|(_, peer)| Some(peer)).ok_or(Refusal::TableFull)
    }

    /// Inserts or replaces an entry. The caller must have made room; see [`Table::eviction_for`].
    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        self.remove(&entry.node_id());
        debug_assert!(!self.is_full());
        self.put(entry);
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) -> Option<Arc<Entry>> {
        let entry = self.entries.take(peer.as_bytes())?.entry().clone();
        self.n_unverified -= usize::from(entry.verified.is_none());
        self.regroup(entry.introducer, |group| {
            group.n_entries -= 1;
            group.unverified.remove(&ByTurn::new(&entry));
            group.evictable.remove(&ByAge::new(&entry));
        });
        Some(entry)
    }

    /// Replaces the peer's entry, if it has one, by a changed copy.
    pub(super) fn update(&mut self, peer: &PublicKey, change: impl FnOnce(&mut Entry)) {
        if let Some(mut entry) = self.remove(peer) {
            change(Arc::make_mut(&mut entry));
            self.put(entry);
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
        turns.find_map(|(introducer, group)| {
            let entry = group.unverified.first()?.entry();
            (entry.verify_at.mono() <= now && may_dial(introducer)).then_some(entry)
        })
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
                group.unverified.insert(ByTurn::new(&entry));
                if !is_protected {
                    group.evictable.insert(ByAge::new(&entry));
                }
            }
        });
        self.entries.replace(ById::new(&entry));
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
        let entry = self.groups.get(introducer)?.evictable.first()?.entry();
        Some((entry.heard, entry.node_id()))
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.entries.len() <= self.max_entries);
        let brought: usize = self.groups.values().map(|group| group.n_entries).sum();
        assert_eq!(brought, self.entries.len(), "every entry has one introducer");
        let unverified = self.iter().filter(|entry| entry.verified.is_none());
        assert_eq!(unverified.count(), self.n_unverified);
        for (introducer, group) in &self.groups {
            let entries = self.iter().filter(|entry| entry.introducer == *introducer);
            let unverified = entries.clone().filter(|entry| entry.verified.is_none());
            let evictable = unverified.clone().filter(|it| !self.is_protected(&it.node_id()));
            assert_eq!(group.n_entries, entries.count());
            let by_turn = unverified.map(ByTurn::new);
            assert_eq!(group.unverified, by_turn.collect());
            let by_age = evictable.map(ByAge::new);
            assert_eq!(group.evictable, by_age.collect());
        }
        let sizes = self.groups.iter().map(|(id, group)| (group.evictable.len(), *id));
        assert_eq!(self.by_size, sizes.filter(|(size, _)| *size > 0).collect());
    }
}
