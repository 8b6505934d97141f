//! Token buckets and bounded maps, which limit the work and memory that peers can cause.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

/// The parameters of a token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The capacity, in tokens.
    pub burst: u32,
    /// The time to refill one token.
    pub gap: Duration,
}

/// The state of a token bucket, stored as the time at which it will be full (GCRA). That time is
/// never more than one burst ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Bucket {
    /// The time in nanoseconds. Each table entry has a bucket, and a `u64` takes half the space of
    /// a `Duration`.
    full_at: u64,
}

impl Bucket {
    /// Returns the number of available tokens.
    pub(crate) fn left(&self, rate: Rate, now: Duration) -> u32 {
        let missing = self.deficit(now).as_nanos().div_ceil(rate.gap.as_nanos());
        rate.burst.saturating_sub(u32::try_from(missing).unwrap_or(u32::MAX))
    }

    pub(crate) fn has(&self, rate: Rate, now: Duration) -> bool {
        self.left(rate, now) > 0
    }

    /// Takes a token and returns whether one was available.
    pub fn take(&mut self, rate: Rate, now: Duration) -> bool {
        let has_one = self.has(rate, now);
        if has_one {
            self.set_full_at(self.full_at().max(now) + rate.gap);
        }
        has_one
    }

    /// Refunds a token.
    pub(crate) fn give_back(&mut self, rate: Rate) {
        self.set_full_at(self.full_at().saturating_sub(rate.gap));
    }

    /// Returns the time until a token is available.
    pub fn next_in(&self, rate: Rate, now: Duration) -> Duration {
        let may_be_missing = rate.gap * rate.burst.saturating_sub(1);
        self.deficit(now).saturating_sub(may_be_missing)
    }

    /// Returns the time until the bucket is full.
    fn deficit(&self, now: Duration) -> Duration {
        self.full_at().saturating_sub(now)
    }

    fn full_at(&self) -> Duration {
        Duration::from_nanos(self.full_at)
    }

    fn set_full_at(&mut self, at: Duration) {
        self.full_at = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
    }
}

/// `N` token buckets per peer. Peers whose buckets are full need no entry.
#[derive(Debug, Clone)]
pub struct PeerBuckets<const N: usize> {
    /// Maximum number of entries. The emptiest buckets are kept.
    max: usize,
    of: BTreeMap<PublicKey, [Bucket; N]>,
}

impl<const N: usize> PeerBuckets<N> {
    /// Creates a map that holds the buckets of up to `max` peers.
    pub fn new(max: usize) -> Self {
        Self { max, of: BTreeMap::new() }
    }

    /// Returns the number of tokens in the peer's bucket `number`.
    pub(crate) fn left(&self, peer: &PublicKey, number: usize, rate: Rate, now: Duration) -> u32 {
        self.of.get(peer).map_or(rate.burst, |buckets| buckets[number].left(rate, now))
    }

    /// Takes a token and returns whether one was available.
    ///
    /// If the map overflows, the peer with the fullest buckets is evicted, which refunds the fewest
    /// tokens.
    pub fn take(&mut self, peer: PublicKey, number: usize, rate: Rate, now: Duration) -> bool {
        if self.of.len() >= self.max && !self.of.contains_key(&peer) {
            self.expire(now);
        }
        let buckets = self.of.entry(peer).or_insert([Bucket::default(); N]);
        let has_one = buckets[number].take(rate, now);
        if self.of.len() > self.max {
            remove_least(&mut self.of, |buckets| deficit(buckets, now));
        }
        has_one
    }

    /// Refunds a token.
    pub(crate) fn give_back(&mut self, peer: &PublicKey, number: usize, rate: Rate) {
        if let Some(buckets) = self.of.get_mut(peer) {
            buckets[number].give_back(rate);
        }
    }

    /// Removes the peers whose buckets are full.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.of.retain(|_, buckets| !deficit(buckets, now).is_zero());
    }

    /// Returns the number of peers with buckets.
    #[cfg(any(test, feature = "test-util"))]
    #[expect(clippy::len_without_is_empty, reason = "only tests count the buckets")]
    pub fn len(&self) -> usize {
        self.of.len()
    }

    /// Asserts the bounds on the map and on each bucket.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self, rate: impl Fn(usize) -> Rate, now: Duration) {
        assert!(self.of.len() <= self.max);
        for (number, bucket) in self.of.values().flat_map(|buckets| buckets.iter().enumerate()) {
            assert!(bucket.deficit(now) <= rate(number).gap * rate(number).burst);
        }
    }
}

fn deficit(buckets: &[Bucket], now: Duration) -> Duration {
    buckets.iter().map(|bucket| bucket.deficit(now)).max().unwrap_or_default()
}

/// Makes room for `key` in a map of at most `max` entries by evicting the entry of the lowest rank.
pub fn make_room<K: Ord + Copy, V, R: Ord>(
    map: &mut BTreeMap<K, V>,
    max: usize,
    key: &K,
    rank: impl Fn(&V) -> R,
) {
    if map.len() >= max && !map.contains_key(key) {
        remove_least(map, rank);
    }
}

fn remove_least<K: Ord + Copy, V, R: Ord>(map: &mut BTreeMap<K, V>, rank: impl Fn(&V) -> R) {
    let least = map.iter().min_by_key(|(_, value)| rank(value)).map(|(key, _)| *key);
    least.and_then(|least| map.remove(&least));
}
