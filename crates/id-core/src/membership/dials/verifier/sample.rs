//! Estimates how many entries of a large table are real, from a few dials of random ones.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::membership::{Entry, Table, table::UNVERIFIED_ALLOWANCE};

/// The size of a sample. Origin: the estimate sets the announcement interval, where a factor of two
/// is harmless; one introducer's budget pays for as many failed dials.
const SIZE: usize = 16;
/// How long a sample is valid, unless the table doubles. Origin: a new one then costs 6 B/s.
const VALID_FOR: Duration = Duration::from_secs(6 * 3600);

/// A drawn peer.
#[derive(Debug)]
struct Draw {
    peer: PublicKey,
    /// The size of the table at the time. Later entries gain no credibility from this one.
    n_entries: usize,
    has_answered: bool,
}

#[derive(Debug)]
pub(super) struct Sample {
    rng: StdRng,
    /// The latest draws, oldest first.
    draws: VecDeque<Draw>,
    /// The size of the table when the current sample began, and when that was.
    began: (usize, Duration),
    /// The number of draws that the current sample still needs.
    n_missing: usize,
}

impl Sample {
    pub(super) fn new(seed: [u8; 32]) -> Self {
        let (rng, began) = (StdRng::from_seed(seed), (0, Duration::ZERO));
        Self { rng, draws: VecDeque::new(), began, n_missing: 0 }
    }

    /// Returns whether a table of `n_entries` needs further draws.
    pub(super) fn is_incomplete(&self, n_entries: usize) -> bool {
        self.n_missing > 0 || self.is_outgrown(n_entries)
    }

    fn is_outgrown(&self, n_entries: usize) -> bool {
        n_entries > 2 * self.began.0.max(UNVERIFIED_ALLOWANCE)
    }

    /// Returns a random entry if the sample needs one. It counts as invented unless it is verified
    /// or answers later. Linear in the size of the table.
    pub(super) fn draw(&mut self, table: &Table, now: Duration) -> Option<Arc<Entry>> {
        let n_entries = table.len();
        let has_expired = !self.draws.is_empty() && now >= self.began.1 + VALID_FOR;
        if self.is_outgrown(n_entries) || has_expired {
            (self.began, self.n_missing) = ((n_entries, now), SIZE);
        }
        if n_entries <= UNVERIFIED_ALLOWANCE {
            (self.began.0, self.n_missing) = (0, 0);
            self.draws.clear();
        }
        self.n_missing = self.n_missing.checked_sub(1)?;
        let entry = table.iter().nth(self.rng.random_range(..n_entries))?;
        if self.draws.len() == SIZE {
            self.draws.pop_front();
        }
        let has_answered = entry.verified.is_some();
        self.draws.push_back(Draw { peer: entry.node_id(), n_entries, has_answered });
        Some(entry.clone())
    }

    pub(super) fn on_answered(&mut self, peer: &PublicKey) {
        self.draws.iter_mut().filter(|it| it.peer == *peer).for_each(|it| it.has_answered = true);
    }

    /// Returns the estimated number of entries that answer dials.
    pub(super) fn estimate(&self) -> usize {
        self.draws.iter().filter(|it| it.has_answered).map(|it| it.n_entries).sum::<usize>() / SIZE
    }
}
