//! The neighbours that an announcement names as the watchers of its author.

use std::num::NonZeroU32;

use iroh_base::PublicKey;

/// Capability bit: the upper 56 bits name watchers.
const NAMES_WATCHERS: u64 = 2;

/// The width of an [`IdPrefix`], and the positions of the two among the capability bits.
const PREFIX_BITS: u32 = 28;
const POSITIONS: [u32; 2] = [8, 8 + PREFIX_BITS];

/// The first 28 bits of a node id, or 1 if they are all zero. Prefixes sort like their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdPrefix(NonZeroU32);

impl From<&PublicKey> for IdPrefix {
    fn from(id: &PublicKey) -> Self {
        let [a, b, c, d, ..] = *id.as_bytes();
        let prefix = u32::from_be_bytes([a, b, c, d]) >> (u32::BITS - PREFIX_BITS);
        Self(NonZeroU32::new(prefix).unwrap_or(NonZeroU32::MIN))
    }
}

/// Up to two gossip neighbours that would notice the author's failure.
///
/// They travel in the capability bits, because an item of their own would displace an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Watchers([Option<IdPrefix>; 2]);

impl Watchers {
    /// Returns the prefixes of the watchers' ids.
    pub fn iter(self) -> impl Iterator<Item = IdPrefix> + Clone {
        self.0.into_iter().flatten()
    }

    /// Returns whether a watcher has the prefix of `id`.
    pub fn contains(self, id: &PublicKey) -> bool {
        self.0.contains(&Some(id.into()))
    }

    pub(crate) fn to_capabilities(self) -> u64 {
        let shifted = self.iter().zip(POSITIONS).map(|(it, at)| u64::from(it.0.get()) << at);
        NAMES_WATCHERS + shifted.sum::<u64>()
    }

    pub(crate) fn from_capabilities(bits: u64) -> Option<Self> {
        let prefix = |at| NonZeroU32::new((bits >> at) as u32 % (1 << PREFIX_BITS)).map(IdPrefix);
        (bits & NAMES_WATCHERS != 0).then(|| POSITIONS.into_iter().filter_map(prefix).collect())
    }
}

/// Takes the first two distinct prefixes.
impl FromIterator<IdPrefix> for Watchers {
    fn from_iter<I: IntoIterator<Item = IdPrefix>>(prefixes: I) -> Self {
        let mut prefixes = prefixes.into_iter().fuse();
        let first = prefixes.next();
        Self([first, prefixes.find(|it| Some(*it) != first)])
    }
}

#[cfg(test)]
mod tests {
    use iroh_base::SecretKey;

    use super::*;

    #[test]
    fn capability_bits_have_the_documented_layout() {
        // The ids start with 8a88e3d and 8139770.
        let [a, b] =
            [1, 2].map(|seed| IdPrefix::from(&SecretKey::from_bytes(&[seed; 32]).public()));
        for (named, bits) in
            [(&[][..], 2), (&[a, a], 0x8_a88e_3d02), (&[a, b], 0x8139_7708_a88e_3d02)]
        {
            let watchers: Watchers = named.iter().copied().collect();
            assert_eq!(watchers.to_capabilities(), bits);
            assert_eq!(Watchers::from_capabilities(bits | 0xfd), Some(watchers));
            assert_eq!(Watchers::from_capabilities(bits ^ 3), None);
        }
    }
}
