//! Whom gossip talks to: not those who did harm a while ago. Time is an argument.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;
use tokio::time::Instant;

use crate::core::rate_limit::{Bucket, PeerBuckets, Rate, make_room};

/// How long the first offence keeps a peer out; each further one doubles it. Origin: a node that was
/// only slow is missed for a minute, and one that does it on purpose costs us a second in sixty.
const FIRST_BAR: Duration = Duration::from_secs(60);
/// How often it is doubled. Origin: an hour is long for whoever has repaired their node.
const MAX_DOUBLINGS: u32 = 6;
/// After how long behind its bar an offence is forgiven. Origin: the longest bar.
const FORGIVEN_AFTER: Duration = Duration::from_secs(3600);
/// Most offenders that are remembered. Origin: what the newcomers of an hour can be, twice over.
const MAX_OFFENDERS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct BanList {
    offenders: BTreeMap<PublicKey, Bar>,
}

#[derive(Debug, Clone, Copy)]
struct Bar {
    until: Instant,
    doublings: u32,
}

impl BanList {
    /// Notes that `peer` did harm.
    pub(super) fn ban(&mut self, peer: PublicKey, now: Instant) {
        let before = self.offenders.get(&peer).filter(|bar| now < bar.until + FORGIVEN_AFTER);
        let doublings = before.map_or(0, |bar| (bar.doublings + 1).min(MAX_DOUBLINGS));
        let until = now + FIRST_BAR * 2_u32.pow(doublings);
        make_room(&mut self.offenders, MAX_OFFENDERS, &peer, |bar| bar.until);
        self.offenders.insert(peer, Bar { until, doublings });
    }

    /// Whether `peer` did harm a while ago.
    pub(super) fn is_barred(&self, peer: &PublicKey, now: Instant) -> bool {
        self.offenders.get(peer).is_some_and(|bar| now < bar.until)
    }
}

// What of gossip is rationed: statements of strangers that a neighbour brings, and dials to whom messages
// name. Time is an argument.

/// How many statements of strangers one neighbour may bring. More are neither heard nor sent on, so that
/// whoever makes up identities floods its neighbours alone. Origin: 16 a second are three times the newcomers
/// of a network of 20,000 whose peers stay for an hour on average, and with the burst a thousand within a
/// minute, when parts of a network that was cut meet. Each costs each node of the network half a millisecond:
/// five neighbours that flood (HyParView's active view) take a twenty-fifth of a core.
const STRANGERS: Rate = Rate { burst: 256, gap: Duration::from_micros(62_500) };
/// How many dials may fail to those whom messages name; their addresses may be anybody's. Origin: as many
/// as gossip remembers to be somewhere, and then as often as a peer that we were only told of is probed.
const DIALS: Rate = Rate { burst: 32, gap: Duration::from_secs(1) };

/// Most neighbours whose buckets are kept. Origin: a guess at those of a day, a thousand times over; 50 kB.
const MAX_LIMITED: usize = 1024;

#[derive(Debug)]
pub(super) struct RateLimiter {
    strangers: PeerBuckets<1>,
    dials: Bucket,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self { strangers: PeerBuckets::new(MAX_LIMITED), dials: Bucket::default() }
    }
}

impl RateLimiter {
    /// Takes the price of a stranger's statement that `neighbour` brings, if it has as much left.
    pub(super) fn takes_stranger(&mut self, neighbour: PublicKey, now: Duration) -> bool {
        self.strangers.take(neighbour, 0, STRANGERS, now)
    }

    /// Takes the price of a dial, if there is as much.
    pub(super) fn takes_dial(&mut self, now: Duration) -> bool {
        self.dials.take(DIALS, now)
    }

    /// Gives it back: the peer was there.
    pub(super) fn dial_answered(&mut self) {
        self.dials.give_back(DIALS);
    }

    /// Drops full buckets.
    pub(super) fn expire(&mut self, now: Duration) {
        self.strangers.expire(now);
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
    fn an_offender_is_kept_out_for_longer_each_time_up_to_about_an_hour() {
        let (mut ban_list, mut now) = (BanList::default(), Instant::now());
        for minutes in [1, 2, 4, 8, 16, 32, 64, 64] {
            ban_list.ban(peer(1), now);
            now += Duration::from_secs(minutes * 60 - 1);
            assert!(ban_list.is_barred(&peer(1), now), "{minutes}");
            now += Duration::from_secs(1);
            assert!(!ban_list.is_barred(&peer(1), now), "{minutes}");
        }
        now += FORGIVEN_AFTER;
        ban_list.ban(peer(1), now);
        assert!(!ban_list.is_barred(&peer(1), now + FIRST_BAR), "forgiven");
    }

    #[test]
    fn the_memory_is_bounded_and_those_free_soonest_are_forgotten_first() {
        let (mut ban_list, now) = (BanList::default(), Instant::now());
        for n in 0..=MAX_OFFENDERS as u16 {
            let later = now + Duration::from_millis(n.into());
            ban_list.ban(peer(n), later);
        }
        assert_eq!(ban_list.offenders.len(), MAX_OFFENDERS);
        assert!(!ban_list.is_barred(&peer(0), now));
        assert!(ban_list.is_barred(&peer(1), now));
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

    fn n_strangers(rate_limiter: &mut RateLimiter, seed: u8, now: Duration) -> u32 {
        (0..10_000).filter(|_| rate_limiter.takes_stranger(peer(seed), now)).count() as u32
    }

    #[test]
    fn a_neighbour_brings_a_crowd_of_strangers_at_once_and_then_sixteen_a_second() {
        let mut rate_limiter = RateLimiter::default();
        assert_eq!(n_strangers(&mut rate_limiter, 1, START), STRANGERS.burst);
        assert_eq!(n_strangers(&mut rate_limiter, 1, START + Duration::from_secs(1)), 16);
        assert_eq!(n_strangers(&mut rate_limiter, 2, START), STRANGERS.burst, "each has its own");
    }

    #[test]
    fn what_a_neighbour_owes_is_remembered_until_it_is_paid() {
        let mut rate_limiter = RateLimiter::default();
        assert_eq!(n_strangers(&mut rate_limiter, 1, START), STRANGERS.burst);
        let paid = START + STRANGERS.gap * STRANGERS.burst;
        rate_limiter.expire(paid - Duration::from_millis(1));
        assert_eq!(rate_limiter.strangers.len(), 1);
        rate_limiter.expire(paid);
        assert_eq!(rate_limiter.strangers.len(), 0);
        assert_eq!(n_strangers(&mut rate_limiter, 1, paid), STRANGERS.burst);
    }

    #[test]
    fn some_dials_may_fail_at_once_and_then_one_a_second() {
        let mut rate_limiter = RateLimiter::default();
        let mut dials = |now| (0..100).filter(|_| rate_limiter.takes_dial(now)).count();
        assert_eq!(dials(START), 32);
        assert_eq!(dials(START + Duration::from_millis(999)), 0);
        assert_eq!(dials(START + Duration::from_secs(1)), 1);
        assert_eq!(dials(START + Duration::from_secs(1000)), 32);
    }

    #[test]
    fn whoever_is_there_costs_nothing() {
        let mut rate_limiter = RateLimiter::default();
        for _ in 0..1000 {
            assert!(rate_limiter.takes_dial(START));
            rate_limiter.dial_answered();
        }
        assert_eq!(
            (0..100).filter(|_| rate_limiter.takes_dial(START)).count(),
            DIALS.burst as usize
        );
    }
}
