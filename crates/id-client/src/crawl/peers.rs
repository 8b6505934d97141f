//! A crawl's peers, indexed by id and by number.
//!
//! There may be hundreds of thousands, so each is stored once and converted into its report entry
//! in table_entry.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    ops::Index,
};

use hashbrown::HashTable;
use id_proto::iroh_base::PublicKey;

use crate::crawl::{frontier::Number, peer::Visit};

/// An index into [`Peers::slots`].
type Slot = u32;

#[derive(Debug, Default)]
pub(super) struct Peers {
    slots: Vec<Visit>,
    by_id: HashTable<Slot>,
    by_number: BTreeMap<Number, Slot>,
    /// Randomly keyed, because remote peers choose the ids.
    hasher: RandomState,
}

impl Peers {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn contains(&self, id: &impl Borrow<[u8; 32]>) -> bool {
        self.slot(id).is_some()
    }

    pub(super) fn get(&self, id: &impl Borrow<[u8; 32]>) -> Option<&Visit> {
        self.slot(id).map(|slot| &self.slots[slot as usize])
    }

    pub(super) fn get_mut(&mut self, id: &impl Borrow<[u8; 32]>) -> Option<&mut Visit> {
        self.slot(id).map(|slot| &mut self.slots[slot as usize])
    }

    pub(super) fn numbered(&self, number: Number) -> Option<&Visit> {
        self.by_number.get(&number).map(|slot| &self.slots[*slot as usize])
    }

    /// Iterates in arbitrary order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Visit> {
        self.slots.iter()
    }

    /// Adds a peer, which must not be present.
    pub(super) fn insert(&mut self, peer: Visit) {
        let slot = self.slots.len() as Slot;
        let Self { slots, by_id, hasher, .. } = self;
        let hash = |slot: &Slot| hasher.hash_one(prefix(slots[*slot as usize].id().as_bytes()));
        by_id.insert_unique(hasher.hash_one(prefix(peer.id().as_bytes())), slot, hash);
        self.by_number.insert(peer.number, slot);
        self.slots.push(peer);
    }

    pub(super) fn remove(&mut self, number: Number) -> Option<Visit> {
        let slot = self.by_number.remove(&number)?;
        self.table_entry(slot).remove();
        // `swap_remove` moves the last peer into this slot.
        let last = self.slots.len() as Slot - 1;
        if slot != last {
            *self.table_entry(last).get_mut() = slot;
            self.by_number.insert(self.slots[last as usize].number, slot);
        }
        Some(self.slots.swap_remove(slot as usize))
    }

    /// Returns the peers, sorted by id.
    pub(super) fn into_sorted(self) -> Vec<Visit> {
        let Self { mut slots, by_id, by_number, .. } = self;
        drop((by_id, by_number));
        // Sorting contiguous id prefixes is ten times as fast as comparing ids scattered in memory.
        let prefixes = slots.iter().map(|peer| prefix(peer.id().as_bytes()));
        let mut order: Vec<_> = prefixes.zip(0..).collect();
        let id = |slot: Slot| slots[slot as usize].id();
        order.sort_unstable_by(|(a, a_slot), (b, b_slot)| {
            a.cmp(b).then_with(|| id(*a_slot).cmp(id(*b_slot)))
        });
        let mut order: Vec<_> = order.into_iter().map(|(_, at)| at as usize).collect();
        // Peers are large, so apply the permutation with one swap each.
        for at in 0..order.len() {
            let mut from = order[at];
            // A peer at an earlier index has already been swapped away: follow it.
            while from < at {
                from = order[from];
            }
            order[at] = from;
            slots.swap(at, from);
        }
        slots
    }

    fn slot(&self, id: &impl Borrow<[u8; 32]>) -> Option<Slot> {
        let id = id.borrow();
        let is_it = |slot: &Slot| self.slots[*slot as usize].id().as_bytes() == id;
        self.by_id.find(self.hasher.hash_one(prefix(id)), is_it).copied()
    }

    /// Returns the hash table entry for the peer in `slot`.
    fn table_entry(&mut self, slot: Slot) -> hashbrown::hash_table::OccupiedEntry<'_, Slot> {
        let hash = self.hasher.hash_one(prefix(self.slots[slot as usize].id().as_bytes()));
        let table_entry = self.by_id.find_entry(hash, |other| *other == slot);
        table_entry.expect("every slot is indexed by id")
    }
}

/// Returns the first eight bytes of an id. Finding a key with a given prefix takes 2^64 attempts.
fn prefix(id: &[u8; 32]) -> u64 {
    u64::from_be_bytes(*id.first_chunk().expect("an id is longer"))
}

impl Index<&PublicKey> for Peers {
    type Output = Visit;

    fn index(&self, id: &PublicKey) -> &Visit {
        self.get(id).expect("the peer is known")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use id_proto::iroh_base::SecretKey;

    use super::*;

    #[test]
    fn removal_keeps_indexes_consistent() {
        let id = |number: Number| SecretKey::from_bytes(&[number as u8; 32]).public();
        let mut peers = Peers::default();
        (1..=100).for_each(|n| peers.insert(Visit::new(id(n), n, BTreeSet::new(), 0)));
        let is_gone = |number: &Number| number.is_multiple_of(3) || *number == 100;
        for number in (1..=100).filter(is_gone) {
            assert_eq!(peers.remove(number).map(|peer| *peer.id()), Some(id(number)));
            assert!(peers.remove(number).is_none());
        }
        for number in 1..=100 {
            let found = (!is_gone(&number)).then_some(number);
            assert_eq!(peers.get(&id(number)).map(|peer| peer.number), found);
            assert_eq!(peers.numbered(number).map(|peer| peer.number), found);
        }
        let sorted: Vec<_> = peers.into_sorted().iter().map(|peer| *peer.id()).collect();
        let expected: BTreeSet<_> = (1..=100).filter(|number| !is_gone(number)).map(id).collect();
        assert_eq!(sorted, expected.into_iter().collect::<Vec<_>>());
    }
}
