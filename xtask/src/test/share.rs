//! The rotation: checks that are too slow for every run are divided into shares.

use std::{fmt, path::Path, process::Command, str::FromStr};

use crate::project::capture;

/// The number of shares. Origin: a share then takes about three minutes.
const N_SHARES: usize = 10;

/// One share of the rotation, numbered from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(usize);

impl Share {
    /// Returns the share of the commit that is checked out, or the first outside a git clone.
    pub(super) fn of_head(root: &Path) -> Self {
        let head = capture(Command::new("git").current_dir(root).args(["rev-parse", "HEAD"]));
        head.ok().and_then(|hash| Self::of_commit(&hash)).unwrap_or(Self(1))
    }

    fn of_commit(hash: &str) -> Option<Self> {
        Some(Self(usize::from_str_radix(hash.get(..7)?, 16).ok()? % N_SHARES + 1))
    }

    /// Returns the items of this share. They are dealt in turn, which spreads slow families.
    pub(crate) fn select<T>(self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        items.into_iter().skip(self.0 - 1).step_by(N_SHARES).collect()
    }

    /// Rotates `items`, so that each comes first in some shares.
    pub(super) fn rotate<T>(self, items: &mut [T]) {
        // Halved, so that it varies independently of `pick`.
        items.rotate_left((self.0 - 1) / 2 % items.len().max(1));
    }

    /// Returns one of a few items, so that each share has one.
    pub(crate) fn pick<T, const N: usize>(self, items: &[T; N]) -> &T {
        &items[(self.0 - 1) % N]
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.parse().ok().filter(|number| (1..=N_SHARES).contains(number));
        number.map(Self).ok_or_else(|| format!("expected a number from 1 to {N_SHARES}"))
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "share {0} of {N_SHARES}: cargo xtask test rotation --share {0}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_reach_all_shares_and_cover_each_item_once() {
        let shares = (0..N_SHARES).map(|n| Share::of_commit(&format!("{n:07x}ff")).unwrap());
        for n_items in 0..100 {
            let mut all: Vec<_> = shares.clone().flat_map(|it| it.select(0..n_items)).collect();
            all.sort_unstable();
            assert_eq!(all, Vec::from_iter(0..n_items));
        }
    }

    #[test]
    fn consecutive_shares_pick_each_item() {
        assert_eq!([1, 2, 3, 10].map(|n| *Share(n).pick(&['a', 'b', 'c'])), ['a', 'b', 'c', 'a']);
    }

    #[test]
    fn out_of_range_share_is_rejected() {
        assert_eq!("10".parse(), Ok(Share(10)));
        assert!("0".parse::<Share>().is_err() && "11".parse::<Share>().is_err());
    }
}
