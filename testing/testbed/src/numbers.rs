//! Random numbers that can be had again: splitmix64.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Where they go on.
#[derive(Debug)]
pub struct Numbers(u64);

impl Numbers {
    /// The same for the same seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Any number below `end`, which isn't 0.
    pub fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    /// Any moment before `end`.
    pub fn before(&mut self, end: Duration) -> Duration {
        end.mul_f64(self.next() as f64 / u64::MAX as f64)
    }
}

/// One that nobody has given.
pub fn seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_nanos() as u64 % 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_the_same_moments_and_all_are_in_time() {
        let moments = |seed| {
            let mut numbers = Numbers::new(seed);
            (0..100).map(|_| numbers.before(Duration::from_secs(1))).collect::<Vec<_>>()
        };
        assert_eq!(moments(1), moments(1));
        assert_ne!(moments(1), moments(2));
        assert!(moments(1).iter().all(|moment| *moment <= Duration::from_secs(1)));
        let late = moments(1).iter().filter(|moment| moment.as_millis() >= 500).count();
        assert!((30..70).contains(&late), "{late} of 100 are in the second half");
    }
}
