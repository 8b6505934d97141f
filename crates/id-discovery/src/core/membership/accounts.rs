//! What a peer may still cause here: one account for each, with a bucket for everything that is limited.
//!
//! Keys are free, so the author of a statement can't be held to anything. Connections are not: whoever delivers a statement
//! has one with us, and pays.
//!
//! **For peers that it introduces.** An introducer is whoever brought us a peer first: the neighbour that delivered its
//! announcement by gossip, or the peer whose table we asked for. News of a peer that the table holds costs nothing, and
//! neither does a peer that answered our own dial.
//!
//! - [`Budget::Insert`]: peers that we haven't verified, while the table has room. As deep as a sixteenth of the table, so
//!   that an honest neighbour of a network of thousands is never asked to wait.
//! - [`Budget::Evict`]: the same once that is used up or the table is full, when each newcomer costs another its place.
//! - [`Budget::Dial`]: dials of its peers that nobody has verified. An answer puts the dial back, so only the dead and the
//!   made-up use it up.
//!
//! **For bad signatures.** A signature check is the one thing that a stranger's bytes cost much, and whoever floods us with
//! forgeries decides how many there are. A good signature costs nothing, so honest traffic is never limited.
//!
//! - Gossip relays what it can't check, so an honest neighbour delivers a forger's flood too. Forgeries in the name of peers
//!   that the table lacks empty only [`Budget::ForgedStranger`]; news of known peers goes on being checked from the larger
//!   [`Budget::ForgedKnown`]. Forgeries in the names of known peers do compete with honest news of them. A peer that becomes
//!   stale by that is dialled, and its own answer is never limited.
//! - An honest node tells only what it has checked itself. Whoever tells forgeries has the small [`Budget::ForgedAnswer`]
//!   for everything that it tells. It is apart from the others, so that a neighbour through whom a flood comes by gossip can
//!   still tell us its table. What an operator hands over is paid for in the same way.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use crate::core::rate_limit::{PeerBuckets, Rate};

/// The part of the table that one introducer may fill at once with peers that we haven't verified, while there is room:
/// one in this many.
///
/// Origin: five hostile neighbours (HyParView's active view) together stay below a third of it; and 4,096 of 65,536 are more
/// than most networks have.
const ROOM_DIVISOR: usize = 16;
/// How soon each of them may be followed by another. Origin: a guess; "slowly" of protocol.md. A network of 20,000 whose
/// peers stay for an hour on average changes by one a second per neighbour.
const REFILL_GAP: Duration = Duration::from_secs(1);
/// How many it may add when it has used that up, or the table is full. Origin: protocol.md.
const EVICT: Rate = Rate { burst: 64, gap: REFILL_GAP };
/// How many dials on its word may fail. Origin: a quarter of the slots for probes; with a verification each second, five
/// hostile neighbours cause an eighth of the dials, one of five a fortieth.
const DIALS: Rate = Rate { burst: 16, gap: Duration::from_secs(40) };
/// Origin: a newcomer that its neighbours announce is heard if forgeries come more slowly than 50 a second; a check takes
/// 50 µs at most, so this is a quarter of a hundredth of a core.
const FORGED_STRANGERS: Rate = Rate { burst: 64, gap: Duration::from_millis(20) };
/// Origin: five times as many as all announcements that a node asks its network for (100 a second), so that who wants to
/// silence a peer has to send more than that through each way to us; a hundredth of a core or two, for each of five
/// neighbours.
const FORGED_KNOWN: Rate = Rate { burst: 512, gap: Duration::from_millis(2) };
/// Origin: an honest table holds none; 16 are a fault of somebody's memory, and then one each ten seconds shows whether it
/// is over.
const FORGED_ANSWERS: Rate = Rate { burst: 16, gap: Duration::from_secs(10) };
/// Origin: a node watches five neighbours, and dials a few others.
const SUSPICIONS: Rate = Rate { burst: 32, gap: Duration::from_secs(10) };
/// Most accounts. Origin: a thousand times the neighbours that a node has at a time is a guess at a day's, and the emptiest
/// account is full again within an hour or so; 150 kB.
pub(super) const MAX_ACCOUNTS: usize = 1024;

/// What is limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Budget {
    Insert,
    Evict,
    Dial,
    ForgedStranger,
    ForgedKnown,
    ForgedAnswer,
    /// Suspicions of which the peer is the author.
    Suspicion,
}

/// Whether the table has room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    Free,
    Full,
}

#[derive(Debug, Clone)]
pub(super) struct Accounts {
    insert: Rate,
    buckets: PeerBuckets<7>,
}

/// Those of an empty table, for a view of nothing.
impl Default for Accounts {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Accounts {
    pub(super) fn new(max_entries: usize) -> Self {
        let insert = Rate { burst: quota(max_entries), gap: REFILL_GAP };
        Self { insert, buckets: PeerBuckets::new(MAX_ACCOUNTS) }
    }

    fn rate(&self, budget: Budget) -> Rate {
        match budget {
            Budget::Insert => self.insert,
            Budget::Evict => EVICT,
            Budget::Dial => DIALS,
            Budget::ForgedStranger => FORGED_STRANGERS,
            Budget::ForgedKnown => FORGED_KNOWN,
            Budget::ForgedAnswer => FORGED_ANSWERS,
            Budget::Suspicion => SUSPICIONS,
        }
    }

    pub(super) fn left(&self, peer: &PublicKey, budget: Budget, now: Duration) -> u32 {
        self.buckets.left(peer, budget as usize, self.rate(budget), now)
    }

    pub(super) fn has(&self, peer: &PublicKey, budget: Budget, now: Duration) -> bool {
        self.left(peer, budget, now) > 0
    }

    pub(super) fn charge(&mut self, peer: PublicKey, budget: Budget, now: Duration) {
        let rate = self.rate(budget);
        self.buckets.take(peer, budget as usize, rate, now);
    }

    pub(super) fn give_back(&mut self, peer: &PublicKey, budget: Budget) {
        let rate = self.rate(budget);
        self.buckets.give_back(peer, budget as usize, rate);
    }

    /// What would pay for one more peer that `by` introduces, if anything does. It has `n_claimed` already that nobody
    /// verified.
    pub(super) fn pays_for_peer(
        &self,
        by: &PublicKey,
        n_claimed: usize,
        space: Space,
        now: Duration,
    ) -> Option<Budget> {
        let is_within = n_claimed < self.insert.burst as usize;
        if space == Space::Free && is_within && self.has(by, Budget::Insert, now) {
            return Some(Budget::Insert);
        }
        self.has(by, Budget::Evict, now).then_some(Budget::Evict)
    }

    /// How many peers that nobody verified each may have before it has to give up others for more.
    pub(super) fn quota(&self) -> u32 {
        self.insert.burst
    }

    /// Forgets those that are full.
    pub(super) fn expire(&mut self, now: Duration) {
        self.buckets.expire(now);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.buckets.len()
    }

    /// What must hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, now: Duration) {
        use Budget::{Dial, Evict, ForgedAnswer, ForgedKnown, ForgedStranger, Insert, Suspicion};
        let all = [Insert, Evict, Dial, ForgedStranger, ForgedKnown, ForgedAnswer, Suspicion];
        self.buckets.check_invariants(|number| self.rate(all[number]), now);
    }
}

/// How many peers that we haven't verified one introducer may have in a table of `max_entries` before it has to give up one
/// for each that it adds.
pub(super) fn quota(max_entries: usize) -> u32 {
    let share = u32::try_from(max_entries / ROOM_DIVISOR).unwrap_or(u32::MAX);
    share.max(EVICT.burst)
}
