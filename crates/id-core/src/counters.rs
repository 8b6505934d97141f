//! Monotonic counters with stable names, for `status` and metrics.

use std::{
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// An enum whose variants have stable names.
pub trait Named: Copy + 'static {
    /// All variants, in declaration order.
    const ALL: &'static [Self];
    /// The names of [`Self::ALL`].
    const NAMES: &'static [&'static str];

    /// Returns the position in [`Self::ALL`].
    fn index(self) -> usize;

    /// Returns the variant's name.
    fn name(self) -> &'static str {
        Self::NAMES[self.index()]
    }
}

/// Declares an enum whose variants have stable names.
#[macro_export]
macro_rules! named {
    ($(#[$meta:meta])* $vis:vis enum $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        $vis enum $name { $($(#[$doc])* $variant,)+ }

        impl $crate::Named for $name {
            const ALL: &'static [Self] = &[$(Self::$variant,)+];
            const NAMES: &'static [&'static str] = &[$($text,)+];

            fn index(self) -> usize {
                self as usize
            }
        }
    };
}

/// One counter for each variant of `K`. Clones share their state.
#[derive(Debug, Clone)]
pub struct Counts<K>(Arc<[AtomicU64]>, PhantomData<K>);

impl<K: Named> Default for Counts<K> {
    fn default() -> Self {
        Self(K::ALL.iter().map(|_| AtomicU64::new(0)).collect(), PhantomData)
    }
}

impl<K: Named> Counts<K> {
    /// Adds one to a counter.
    pub fn count(&self, what: K) {
        self.0[what.index()].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the value of a counter.
    pub fn get(&self, what: K) -> u64 {
        self.0[what.index()].load(Ordering::Relaxed)
    }

    /// Returns the name and value of each counter.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        K::ALL.iter().map(|what| (what.name(), self.get(*what)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    named! {
        enum Outcome {
            Found = "found",
            Failed = "failed",
        }
    }

    #[test]
    fn each_variant_is_counted_under_its_name() {
        for outcome in Outcome::ALL {
            let counts = Counts::<Outcome>::default();
            counts.count(*outcome);
            let counted: Vec<_> = counts.all().filter(|(_, n)| *n > 0).collect();
            assert_eq!(counted, [(outcome.name(), 1)]);
        }
    }
}
