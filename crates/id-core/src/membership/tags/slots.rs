//! The memory budget for tag sets on a public network.
//!
//! A peer needs a slot before its set is fetched. Verified peers, neighbours and configured peers
//! have a reserve. The other slots are shared among introducers with max-min fairness: an
//! introducer may use all that are free, and once none is, it takes them from the largest share.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::iroh_base::PublicKey;

/// Number of shared slots. Origin: with the reserve, 18 MiB of the largest sets, a quarter of a
/// full table.
const SHARED: usize = 3072;
/// Number of reserved slots. Origin: a guess; a node verifies one peer a minute.
const RESERVED: usize = 1024;
/// Number of all slots.
pub(super) const N_SLOTS: usize = SHARED + RESERVED;

/// A peer's claim to a slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub(super) author: PublicKey,
    pub(super) introducer: PublicKey,
    /// Whether the author may use the reserve.
    pub(super) is_certain: bool,
}

/// No slot is free, and the introducer has its fair share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NoSlot;

#[derive(Debug)]
pub(super) struct TagSlots {
    max_shared: usize,
    max_reserved: usize,
    reserved: BTreeSet<PublicKey>,
    /// The introducer that each holder of a shared slot is charged to.
    shared: BTreeMap<PublicKey, PublicKey>,
    /// Each introducer's holders, oldest first. No share is empty.
    shares: BTreeMap<PublicKey, Vec<PublicKey>>,
}

impl Default for TagSlots {
    fn default() -> Self {
        Self::new(SHARED, RESERVED)
    }
}

impl TagSlots {
    pub(super) fn new(max_shared: usize, max_reserved: usize) -> Self {
        let (reserved, shared, shares) = Default::default();
        Self { max_shared, max_reserved, reserved, shared, shares }
    }

    /// Grants a slot, unless the author has one. Returns the peer that loses its slot for it: the
    /// newest of the largest share, so that a flood displaces itself.
    pub(super) fn acquire(&mut self, claim: Claim) -> Result<Option<PublicKey>, NoSlot> {
        let Claim { author, introducer, is_certain } = claim;
        if is_certain && self.reserved.len() < self.max_reserved {
            self.release(&author);
            self.reserved.insert(author);
        }
        if self.contains(&author) {
            return Ok(None);
        }
        let mut evicted = None;
        if self.shared.len() >= self.max_shared {
            let own = self.shares.get(&introducer).map_or(0, Vec::len);
            let largest = self.shares.values().max_by_key(|share| share.len());
            let newest = largest.filter(|share| share.len() > own + 1).and_then(|it| it.last());
            let newest = *newest.ok_or(NoSlot)?;
            self.release(&newest);
            evicted = Some(newest);
        }
        self.shared.insert(author, introducer);
        self.shares.entry(introducer).or_default().push(author);
        Ok(evicted)
    }

    pub(super) fn release(&mut self, author: &PublicKey) {
        self.reserved.remove(author);
        if let Some(introducer) = self.shared.remove(author)
            && let Some(share) = self.shares.get_mut(&introducer)
        {
            share.retain(|it| it != author);
            if share.is_empty() {
                self.shares.remove(&introducer);
            }
        }
    }

    pub(super) fn contains(&self, author: &PublicKey) -> bool {
        self.reserved.contains(author) || self.shared.contains_key(author)
    }

    #[cfg(test)]
    pub(super) fn holders(&self) -> impl Iterator<Item = &PublicKey> {
        self.reserved.iter().chain(self.shared.keys())
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn claim(author: u8, introducer: u8) -> Claim {
        Claim { author: id(author), introducer: id(introducer), is_certain: false }
    }

    #[test]
    fn largest_share_loses_its_newest_until_shares_are_equal() {
        let mut slots = TagSlots::new(4, 0);
        assert_eq!([1, 2, 3, 4].map(|it| slots.acquire(claim(it, 100))), [Ok(None); 4]);
        assert_eq!(slots.acquire(claim(5, 100)), Err(NoSlot));
        let other = [6, 7, 8].map(|it| slots.acquire(claim(it, 101)));
        assert_eq!(other, [Ok(Some(id(4))), Ok(Some(id(3))), Err(NoSlot)]);
        assert_eq!(slots.acquire(claim(4, 100)), Err(NoSlot), "the shares are stable");
        assert_eq!(slots.acquire(claim(1, 100)), Ok(None), "a holder keeps its slot");
        slots.release(&id(6));
        assert_eq!(slots.acquire(claim(4, 100)), Ok(None));
        assert_eq!(slots.holders().count(), 4);
    }

    #[test]
    fn certain_peers_use_the_reserve_first() {
        let mut slots = TagSlots::new(1, 1);
        let certain = |author| Claim { is_certain: true, ..claim(author, 100) };
        assert_eq!(slots.acquire(claim(1, 100)), Ok(None));
        assert_eq!(slots.acquire(claim(2, 100)), Err(NoSlot));
        assert_eq!(slots.acquire(certain(1)), Ok(None), "it moves to the reserve");
        assert_eq!(slots.acquire(certain(2)), Ok(None));
        assert_eq!(slots.acquire(certain(3)), Err(NoSlot));
    }
}
