//! Per-peer token buckets that bound the work and table space that a peer can cause.
//!
//! Keys are free, so limits per author would not hold. Connections are not free, so the peer that
//! delivers a statement is charged.
//!
//! # Introduced peers
//!
//! A peer's introducer is the neighbour that delivered its first announcement, or the peer whose
//! table first listed it. Updates of known peers are free, as are peers that answered a dial, and
//! the share of a long table that [a sample](crate::membership::sync::audits) has shown to answer.
//!
//! - [`Budget::Insert`]: unverified peers while the table has room. The burst is a sixteenth of the
//!   table, so an honest neighbour in a network of thousands is never throttled.
//! - [`Budget::Evict`]: unverified peers once that is exhausted or the table is full, when each new
//!   peer displaces another.
//! - [`Budget::Dial`]: dials of the introducer's unverified peers. A response refunds the token, so
//!   only dead and invented peers consume it.
//!
//! # Bad signatures
//!
//! Verifying a signature is the only expensive step that a stranger can trigger. Only failed
//! verifications are charged, so honest traffic is never limited.
//!
//! - Gossip relays messages unchecked, so an honest neighbour delivers a forger's flood too.
//!   Forgeries in unknown names drain only [`Budget::ForgedStranger`]; statements of known peers
//!   use the larger [`Budget::ForgedKnown`]. Forgeries in known names do compete with genuine
//!   updates. A peer that goes stale as a result is dialled, and its response is never limited.
//! - An honest node serves only entries that it has verified, so sync responses have the small
//!   [`Budget::ForgedResponse`]. It is separate, so that a neighbour that relays a flood can still
//!   serve its table. An operator's imports use it too.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use crate::{PeerBuckets, Rate};

/// One introducer may fill this fraction of the table with unverified peers while there is room.
///
/// Origin: five hostile neighbours (HyParView's active view) together stay below a third of the
/// table, and 4,096 of 65,536 is more than most networks have.
const ROOM_DIVISOR: usize = 16;
/// The refill gap of both budgets for new peers. Origin: a guess; "slowly" in protocol.md. A
/// network of 20,000 peers with a mean stay of an hour changes by one peer per second and
/// neighbour.
const REFILL_GAP: Duration = Duration::from_secs(1);
/// The rate of new peers once the quota is exhausted or the table is full. Origin: protocol.md.
const EVICT: Rate = Rate { burst: 64, gap: REFILL_GAP };
/// The rate of failed dials per introducer. Origin: a quarter of the probe slots; at one
/// verification per second, five hostile neighbours cause an eighth of the dials, and one causes a
/// fortieth.
pub(in crate::membership) const DIALS: Rate = Rate { burst: 16, gap: Duration::from_secs(40) };
/// Origin: a newcomer is still heard under fewer than 50 forgeries per second. A check takes at
/// most 50 µs, so this costs 0.25 % of a core.
const FORGED_STRANGERS: Rate = Rate { burst: 64, gap: Duration::from_millis(20) };
/// Origin: five times a rate of 100 genuine announcements per second, which an attacker must exceed
/// on every path to silence a peer. This costs 1 to 2 % of a core for each of five neighbours.
const FORGED_KNOWN: Rate = Rate { burst: 512, gap: Duration::from_millis(2) };
/// Origin: an honest table holds no forgeries. The burst tolerates memory corruption, and one check
/// every ten seconds shows whether it has ended.
const FORGED_RESPONSES: Rate = Rate { burst: 16, gap: Duration::from_secs(10) };
/// Origin: a node watches five neighbours and dials a few other peers.
const SUSPICIONS: Rate = Rate { burst: 32, gap: Duration::from_secs(10) };
/// The rate of unanswered recalls of removed peers. Origin: a response refunds its token, so the
/// burst allows 50 recalls a second while responses take 2.5 s.
const RETURNS: Rate = Rate { burst: 128, gap: Duration::from_secs(1) };
/// Maximum number of peers with budgets; 150 kB. Origin: a guess at a day's neighbours, and an
/// empty budget refills within about an hour.
pub(in crate::membership) const MAX_BUDGETED_PEERS: usize = 1024;

/// The average gap at which one author's announcements are accepted. Origin: rate-limits.md.
pub(in crate::membership) const AUTHOR_GAP: Duration = Duration::from_secs(5);
/// The burst that is accepted from one author. Origin: a node may refute a suspicion, leave and
/// restart within seconds.
pub(in crate::membership) const AUTHOR_BURST: u32 = 5;

/// The rate limit for an author in a private network. Origin: members change their tags twice a
/// second at most; the rest is margin for announcements that overtake each other.
pub(in crate::membership) const MEMBER_RATE: Rate =
    Rate { burst: 16, gap: Duration::from_millis(400) };

/// Returns the rate limit for an author with this announcement interval. In the public network, an
/// interval below five seconds, as in tests, is honoured, less the eighth by which nodes jitter.
pub(in crate::membership) fn author_rate(is_private: bool, interval_secs: u32) -> Rate {
    if is_private {
        return MEMBER_RATE;
    }
    let interval = Duration::from_secs(interval_secs.into());
    Rate { burst: AUTHOR_BURST, gap: AUTHOR_GAP.min(interval * 7 / 8) }
}

/// A resource that is limited per peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum Budget {
    Insert,
    Evict,
    Dial,
    ForgedStranger,
    ForgedKnown,
    ForgedResponse,
    /// Suspicions that the peer has signed.
    Suspicion,
    /// Recalls of the expired entries in its table, which a flood leaves by the thousand.
    Recall,
    /// Recalls of the peers that it lists and this node has removed. A response refunds the token.
    Return,
}

#[derive(Debug, Clone)]
pub(in crate::membership) struct Budgets {
    insert: Rate,
    buckets: PeerBuckets<9>,
}

/// The budgets of an empty table, for an empty view.
impl Default for Budgets {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Budgets {
    pub(in crate::membership) fn new(max_entries: usize) -> Self {
        let insert = Rate { burst: quota(max_entries), gap: REFILL_GAP };
        Self { insert, buckets: PeerBuckets::new(MAX_BUDGETED_PEERS) }
    }

    fn rate(&self, budget: Budget) -> Rate {
        match budget {
            Budget::Insert => self.insert,
            Budget::Evict => EVICT,
            Budget::Dial => DIALS,
            Budget::ForgedStranger => FORGED_STRANGERS,
            Budget::ForgedKnown => FORGED_KNOWN,
            Budget::ForgedResponse => FORGED_RESPONSES,
            Budget::Suspicion | Budget::Recall => SUSPICIONS,
            Budget::Return => RETURNS,
        }
    }

    pub(in crate::membership) fn left(
        &self,
        peer: &PublicKey,
        budget: Budget,
        now: Duration,
    ) -> u32 {
        self.buckets.left(peer, budget as usize, self.rate(budget), now)
    }

    pub(in crate::membership) fn has(
        &self,
        peer: &PublicKey,
        budget: Budget,
        now: Duration,
    ) -> bool {
        self.left(peer, budget, now) > 0
    }

    pub(in crate::membership) fn charge(&mut self, peer: PublicKey, budget: Budget, now: Duration) {
        let rate = self.rate(budget);
        self.buckets.take(peer, budget as usize, rate, now);
    }

    pub(in crate::membership) fn give_back(&mut self, peer: &PublicKey, budget: Budget) {
        let rate = self.rate(budget);
        self.buckets.give_back(peer, budget as usize, rate);
    }

    /// Returns the quota of unverified peers per introducer.
    pub(in crate::membership) fn quota(&self) -> u32 {
        self.insert.burst
    }

    /// Drops the buckets that are full.
    pub(in crate::membership) fn expire(&mut self, now: Duration) {
        self.buckets.expire(now);
    }

    #[cfg(test)]
    pub(in crate::membership) fn len(&self) -> usize {
        self.buckets.len()
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(in crate::membership) fn check_invariants(&self, now: Duration) {
        use Budget::{
            Dial, Evict, ForgedKnown, ForgedResponse, ForgedStranger, Insert, Recall, Return,
            Suspicion,
        };
        let all = [
            Insert,
            Evict,
            Dial,
            ForgedStranger,
            ForgedKnown,
            ForgedResponse,
            Suspicion,
            Recall,
            Return,
        ];
        self.buckets.check_invariants(|number| self.rate(all[number]), now);
    }
}

/// Returns how many unverified peers one introducer may have in a table of `max_entries` before
/// each further one replaces one of its own.
pub(in crate::membership) fn quota(max_entries: usize) -> u32 {
    let share = u32::try_from(max_entries / ROOM_DIVISOR).unwrap_or(u32::MAX);
    share.max(EVICT.burst)
}
