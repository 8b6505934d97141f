//! Limits on the work that gossip peers can cause.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use crate::{Bucket, PeerBuckets, Rate};

/// Rate limit per neighbour for statements of unknown authors. The excess is neither delivered nor
/// forwarded, so a Sybil flood reaches only the attacker's neighbours.
///
/// Origin: 16 a second is three times the join rate of 20,000 peers that stay an hour on average.
/// With the burst it admits 1,000 in a minute, as when a partition heals. Each statement costs
/// every node 0.5 ms, so five flooding neighbours (HyParView's active view) take 4 % of a core.
const UNKNOWN_AUTHORS: Rate = Rate { burst: 256, gap: Duration::from_micros(62_500) };
/// Rate limit for failed dials to peers that messages name, whose addresses may be a third party's.
/// Origin: the burst covers the passive view; the rate is that of probes of unverified peers.
const DIALS: Rate = Rate { burst: 32, gap: Duration::from_secs(1) };

/// Maximum number of per-neighbour buckets. Origin: a guess, far above a day's neighbours; 50 kB.
const MAX_BUCKETS: usize = 1024;

/// The budgets for statements of unknown authors, and for dials.
#[derive(Debug)]
pub struct RateLimiter {
    unknown_authors: PeerBuckets<1>,
    dials: Bucket,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self { unknown_authors: PeerBuckets::new(MAX_BUCKETS), dials: Bucket::default() }
    }
}

impl RateLimiter {
    /// Takes a token for a statement of an unknown author from `neighbour`, if one is left.
    pub fn try_unknown_author(&mut self, neighbour: PublicKey, now: Duration) -> bool {
        self.unknown_authors.take(neighbour, 0, UNKNOWN_AUTHORS, now)
    }

    /// Takes a token for a dial, if one is left.
    pub fn try_dial(&mut self, now: Duration) -> bool {
        self.dials.take(DIALS, now)
    }

    /// Refunds the token of a successful dial.
    pub fn refund_dial(&mut self) {
        self.dials.give_back(DIALS);
    }

    /// Drops full buckets.
    pub fn expire(&mut self, now: Duration) {
        self.unknown_authors.expire(now);
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const START: Duration = Duration::from_secs(1000);

    fn peer(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn n_admitted(rate_limiter: &mut RateLimiter, seed: u8, now: Duration) -> u32 {
        (0..10_000).filter(|_| rate_limiter.try_unknown_author(peer(seed), now)).count() as u32
    }

    #[test]
    fn unknown_authors_are_limited_per_neighbour() {
        let mut rate_limiter = RateLimiter::default();
        assert_eq!(n_admitted(&mut rate_limiter, 1, START), UNKNOWN_AUTHORS.burst);
        assert_eq!(n_admitted(&mut rate_limiter, 1, START + Duration::from_secs(1)), 16);
        assert_eq!(
            n_admitted(&mut rate_limiter, 2, START),
            UNKNOWN_AUTHORS.burst,
            "separate bucket"
        );
    }

    #[test]
    fn bucket_is_kept_until_refilled() {
        let mut rate_limiter = RateLimiter::default();
        assert_eq!(n_admitted(&mut rate_limiter, 1, START), UNKNOWN_AUTHORS.burst);
        let refilled = START + UNKNOWN_AUTHORS.gap * UNKNOWN_AUTHORS.burst;
        rate_limiter.expire(refilled - Duration::from_millis(1));
        assert_eq!(rate_limiter.unknown_authors.len(), 1);
        rate_limiter.expire(refilled);
        assert_eq!(rate_limiter.unknown_authors.len(), 0);
        assert_eq!(n_admitted(&mut rate_limiter, 1, refilled), UNKNOWN_AUTHORS.burst);
    }

    #[test]
    fn failed_dials_are_limited_after_burst() {
        let mut rate_limiter = RateLimiter::default();
        let mut dials = |now| (0..100).filter(|_| rate_limiter.try_dial(now)).count();
        assert_eq!(dials(START), 32);
        assert_eq!(dials(START + Duration::from_millis(999)), 0);
        assert_eq!(dials(START + Duration::from_secs(1)), 1);
        assert_eq!(dials(START + Duration::from_secs(1000)), 32);
    }

    #[test]
    fn successful_dials_are_refunded() {
        let mut rate_limiter = RateLimiter::default();
        for _ in 0..1000 {
            assert!(rate_limiter.try_dial(START));
            rate_limiter.refund_dial();
        }
        assert_eq!((0..100).filter(|_| rate_limiter.try_dial(START)).count(), DIALS.burst as usize);
    }
}
