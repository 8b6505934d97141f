//! A timer table: peers by due time, in lanes that their owner serves under separate limits.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

/// Each key is in at most one lane, and no lane is empty.
#[derive(Debug)]
pub(in crate::membership) struct Lanes<L, K = PublicKey> {
    places: BTreeMap<K, (L, Duration)>,
    lanes: BTreeMap<L, BTreeSet<(Duration, K)>>,
}

impl<L, K> Default for Lanes<L, K> {
    fn default() -> Self {
        Self { places: BTreeMap::new(), lanes: BTreeMap::new() }
    }
}

impl<L: Ord + Copy, K: Ord + Copy> Lanes<L, K> {
    /// Adds or moves a key.
    pub(in crate::membership) fn insert(&mut self, key: K, lane: L, due: Duration) {
        self.remove(&key);
        self.places.insert(key, (lane, due));
        self.lanes.entry(lane).or_default().insert((due, key));
    }

    pub(in crate::membership) fn remove(&mut self, key: &K) {
        let Some((lane, due)) = self.places.remove(key) else { return };
        let queue = self.lanes.entry(lane).or_default();
        if queue.remove(&(due, *key)) && queue.is_empty() {
            self.lanes.remove(&lane);
        }
    }

    /// Returns the lane and the due time of each key.
    pub(in crate::membership) fn places(&self) -> &BTreeMap<K, (L, Duration)> {
        &self.places
    }

    /// Returns the first key of each lane.
    pub(in crate::membership) fn heads(&self) -> impl Iterator<Item = (Duration, L, K)> {
        self.lanes.iter().filter_map(|(lane, all)| all.first().map(|it| (it.0, *lane, it.1)))
    }

    /// Returns the keys of a lane, by due time.
    pub(in crate::membership) fn lane(&self, lane: L) -> impl Iterator<Item = (Duration, K)> {
        self.lanes.get(&lane).into_iter().flatten().copied()
    }
}
