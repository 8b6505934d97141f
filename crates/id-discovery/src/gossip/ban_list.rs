//! Temporary bans and rate limits for gossip peers. Sans-IO.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;
use tokio::time::Instant;

use crate::core::{Bucket, PeerBuckets, Rate, make_room};

/// Length of the first ban; each further offence doubles it. Origin: a node that was only slow is
/// excluded for a minute, and a deliberate offender costs one second in sixty.
const FIRST_BAN: Duration = Duration::from_secs(60);
/// Maximum number of doublings. Origin: an hour is long for an operator who has fixed the node.
const MAX_DOUBLINGS: u32 = 6;
/// How long after a ban has expired its length is reset. Origin: the longest ban.
const RESET_AFTER: Duration = Duration::from_secs(3600);
/// Capacity of the ban list. Origin: twice the new peers that an hour can bring.
const MAX_OFFENDERS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct BanList {
    offenders: BTreeMap<PublicKey, Ban>,
}

#[derive(Debug, Clone, Copy)]
struct Ban {
    until: Instant,
    doublings: u32,
}

impl BanList {
    /// Bans `peer`, for twice as long as last time if that was recent.
    pub(super) fn ban(&mut self, peer: PublicKey, now: Instant) {
        let before = self.offenders.get(&peer).filter(|ban| now < ban.until + RESET_AFTER);
        let doublings = before.map_or(0, |ban| (ban.doublings + 1).min(MAX_DOUBLINGS));
        let until = now + FIRST_BAN * 2_u32.pow(doublings);
        make_room(&mut self.offenders, MAX_OFFENDERS, &peer, |ban| ban.until);
        self.offenders.insert(peer, Ban { until, doublings });
    }

    /// Returns whether `peer` is banned at `now`.
    pub(super) fn is_banned(&self, peer: &PublicKey, now: Instant) -> bool {
        self.offenders.get(peer).is_some_and(|ban| now < ban.until)
    }
}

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

#[derive(Debug)]
pub(crate) struct RateLimiter {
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
    pub(crate) fn try_unknown_author(&mut self, neighbour: PublicKey, now: Duration) -> bool {
        self.unknown_authors.take(neighbour, 0, UNKNOWN_AUTHORS, now)
    }

    /// Takes a token for a dial, if one is left.
    pub(super) fn try_dial(&mut self, now: Duration) -> bool {
        self.dials.take(DIALS, now)
    }

    /// Refunds the token of a successful dial.
    pub(super) fn refund_dial(&mut self) {
        self.dials.give_back(DIALS);
    }

    /// Drops full buckets.
    pub(super) fn expire(&mut self, now: Duration) {
        self.unknown_authors.expire(now);
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn peer(n: u16) -> PublicKey {
        let mut seed = [0; 32];
        seed[..2].copy_from_slice(&n.to_le_bytes());
        SecretKey::from_bytes(&seed).public()
    }

    #[test]
    fn ban_doubles_up_to_64_minutes() {
        let (mut ban_list, mut now) = (BanList::default(), Instant::now());
        for minutes in [1, 2, 4, 8, 16, 32, 64, 64] {
            ban_list.ban(peer(1), now);
            now += Duration::from_secs(minutes * 60 - 1);
            assert!(ban_list.is_banned(&peer(1), now), "{minutes}");
            now += Duration::from_secs(1);
            assert!(!ban_list.is_banned(&peer(1), now), "{minutes}");
        }
        now += RESET_AFTER;
        ban_list.ban(peer(1), now);
        assert!(!ban_list.is_banned(&peer(1), now + FIRST_BAN), "forgiven");
    }

    #[test]
    fn full_list_evicts_earliest_expiry() {
        let (mut ban_list, now) = (BanList::default(), Instant::now());
        for n in 0..=MAX_OFFENDERS as u16 {
            let later = now + Duration::from_millis(n.into());
            ban_list.ban(peer(n), later);
        }
        assert_eq!(ban_list.offenders.len(), MAX_OFFENDERS);
        assert!(!ban_list.is_banned(&peer(0), now));
        assert!(ban_list.is_banned(&peer(1), now));
    }
}

#[cfg(test)]
mod rate_limiter_tests {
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
