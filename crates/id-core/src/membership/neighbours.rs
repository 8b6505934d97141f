//! The neighbours in the gossip topic (HyParView's active view), and the state of their links.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::Entry;
use crate::failure_detector::FailureTimeout;

/// The number of neighbours below which a node has too few: they may all be faulty, or be its last
/// links before a partition. Origin: a guess; HyParView keeps five.
pub(crate) const FEW_NEIGHBOURS: usize = 3;
/// How long after its first neighbour a node accepts up to [`super::MembershipConfig::max_joining`]
/// peers from one introducer. Origin: fetching a table of 65,536 peers takes seconds, and the first
/// neighbour may have just joined too, so that the node must fetch another table.
const JOIN_WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of complete tables for which the higher limit of the join window applies. Origin:
/// it equals [`FEW_NEIGHBOURS`], because a later neighbour may have connected only because it saw
/// the join.
const MAX_JOIN_TABLES: usize = FEW_NEIGHBOURS;
/// How long after a neighbour announced new addresses its silence is attributed to the move, in
/// steps. Origin: a silent link is detected after three steps.
const MOVE_STEPS: u32 = 5;
/// The gap between repeated suspicions of a silent neighbour, in steps. Origin: a suspicion may be
/// lost, or arrive before the suspect is known.
const REPEAT_STEPS: u32 = 10;
/// The number of refutations after which a silent neighbour counts as alive, and only its link as
/// dead. Origin: a single one may be just a periodic announcement from a node that can send but not
/// receive.
const DEAD_LINK_REFUTATIONS: u32 = 2;
/// How long a refusal at the neighbour limit is shown. Origin: a refused node retries at least
/// every 30 s.
const LIMIT_SHOWN_FOR: Duration = Duration::from_secs(60);

/// The meaning of a silent connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silence {
    /// The neighbour is alive, and only the connection is dead.
    DeadLink,
    /// The neighbour may have failed.
    Suspect,
}

/// This node's suspicions of a silent neighbour.
#[derive(Debug, Default)]
struct Accusations {
    /// The time of the last one, and the neighbour's sequence number then.
    last: Option<(Duration, u64)>,
    n_refuted: u32,
    /// When the neighbour first responded to a dial that this node made while it was isolated.
    answered_at: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Neighbours {
    all: BTreeSet<PublicKey>,
    /// The neighbours whose connections are silent.
    silent: BTreeMap<PublicKey, Accusations>,
    /// When neighbours announced entirely new addresses.
    moved: BTreeMap<PublicKey, Duration>,
    /// The end of the join window.
    join_until: Duration,
    /// The number of further tables for which the higher limit of the join window applies.
    n_join_tables: usize,
    /// The node that last refused a request at its neighbour limit, and when.
    limit: Option<(PublicKey, Duration)>,
}

impl Neighbours {
    pub(super) fn all(&self) -> &BTreeSet<PublicKey> {
        &self.all
    }

    pub(super) fn silent(&self) -> impl Iterator<Item = &PublicKey> {
        self.silent.keys()
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.all.contains(peer)
    }

    /// Returns whether the peer is a neighbour whose connection is not silent.
    pub(super) fn is_heard(&self, peer: &PublicKey) -> bool {
        self.contains(peer) && !self.silent.contains_key(peer)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = PublicKey> {
        self.all.iter().copied().filter(|peer| !self.silent.contains_key(peer))
    }

    pub(super) fn n_heard(&self) -> usize {
        self.all.len() - self.silent.len()
    }

    /// Returns whether any neighbour is responsive. If none is, the fault is probably local.
    pub(super) fn hears_any(&self) -> bool {
        self.n_heard() > 0
    }

    /// Adds a neighbour. Returns whether it is new.
    pub(super) fn insert(&mut self, peer: PublicKey) -> bool {
        self.all.insert(peer)
    }

    /// Removes a neighbour. Returns whether it was one.
    pub(super) fn remove(&mut self, peer: &PublicKey) -> bool {
        self.silent.remove(peer);
        self.moved.remove(peer);
        self.all.remove(peer)
    }

    /// Records and interprets the silence of a connection.
    pub(super) fn on_silent(
        &mut self,
        peer: PublicKey,
        timeout: FailureTimeout,
        now: Duration,
    ) -> Silence {
        let has_moved = |at: &Duration| now < *at + timeout.step() * MOVE_STEPS;
        if !self.contains(&peer) || self.moved.get(&peer).is_some_and(has_moved) {
            return Silence::DeadLink;
        }
        self.silent.entry(peer).or_default();
        Silence::Suspect
    }

    /// Returns the action that is due for a silent neighbour whose last announcement has `seq`.
    pub(super) fn review(
        &mut self,
        peer: &PublicKey,
        seq: u64,
        step: Duration,
        now: Duration,
    ) -> Option<Silence> {
        let accusations = self.silent.get_mut(peer)?;
        if let Some((at, accused_seq)) = accusations.last {
            let is_refuted = seq > accused_seq;
            if now < at + step * if is_refuted { 1 } else { REPEAT_STEPS } {
                return None;
            }
            accusations.n_refuted += u32::from(is_refuted);
        }
        accusations.last = Some((now, seq));
        Some(if accusations.n_refuted < DEAD_LINK_REFUTATIONS {
            Silence::Suspect
        } else {
            Silence::DeadLink
        })
    }

    /// Records that a peer has answered a dial, if it is a silent neighbour.
    pub(super) fn on_answered(&mut self, peer: &PublicKey, now: Duration) {
        self.silent.get_mut(peer).map(|it| it.answered_at.get_or_insert(now));
    }

    pub(super) fn answered_at(&self, peer: &PublicKey) -> Option<Duration> {
        self.silent.get(peer)?.answered_at
    }

    /// Records that a connection is no longer silent.
    pub(super) fn on_heard(&mut self, peer: &PublicKey) {
        self.silent.remove(peer);
    }

    /// Records a peer's new announcement, and returns whether its link is dead.
    ///
    /// A silent neighbour with entirely new direct addresses was restarted elsewhere. Its
    /// connection leads to the old process, and new dials would follow the same path.
    pub(super) fn on_announced(&mut self, old: &Entry, new: &Entry, now: Duration) -> bool {
        let (old, new) = (&old.announcement, &new.announcement);
        let mut before = old.addrs.iter().filter(|addr| addr.is_ip()).peekable();
        let has_moved = before.peek().is_some() && before.all(|addr| !new.addrs.contains(addr));
        if has_moved && self.is_heard(&new.node_id) {
            self.moved.insert(new.node_id, now);
        }
        has_moved && self.silent.contains_key(&new.node_id)
    }

    /// Starts the period after the first neighbour in which whole tables are accepted.
    pub(super) fn open_join_window(&mut self, now: Duration) {
        (self.join_until, self.n_join_tables) = (now + JOIN_WINDOW, MAX_JOIN_TABLES);
    }

    pub(super) fn in_join_window(&self, now: Duration) -> bool {
        now < self.join_until
    }

    /// Returns whether the higher limit of the join window applies to the next table.
    pub(super) fn is_joining(&self, now: Duration) -> bool {
        self.n_join_tables > 0 && self.in_join_window(now)
    }

    /// Records that `node` has refused a request at its limit. Returns whether none had before.
    pub(super) fn on_limit(&mut self, node: PublicKey, now: Duration) -> bool {
        self.limit.replace((node, now)).is_none()
    }

    /// Returns the node that has recently refused a request at its neighbour limit.
    pub(super) fn limit(&self) -> Option<PublicKey> {
        self.limit.map(|(node, _)| node)
    }

    /// Forgets an old refusal at a neighbour limit. Returns whether there was one.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        self.limit.take_if(|(_, at)| now >= *at + LIMIT_SHOWN_FOR).is_some()
    }

    /// Records a complete table.
    pub(super) fn count_table(&mut self) {
        self.n_join_tables = self.n_join_tables.saturating_sub(1);
    }
}
