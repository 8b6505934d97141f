//! Chooses the peers that this node dials to confirm a failure.
//!
//! A peer with one accuser is dialled by the nodes that follow it in id order. After correlated
//! failures, nodes also dial possible orphans: peers whose neighbours may all be dead, so that no
//! node would suspect them.

use std::{collections::VecDeque, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{DialReason, Suspicions, Table};
use crate::core::{Bucket, Rate};

/// Deaths within this time may have one cause, which may also have killed all neighbours of another
/// peer.
const CORRELATION_WINDOW: Duration = Duration::from_secs(10);
/// Deaths are correlated from one in this many peers on. Origin: below that, fewer than one dead
/// peer in 100,000 has lost all five neighbours.
const CORRELATED_SHARE: usize = 10;
/// The fewest and most deaths that make a mass failure. Origin: the maximum is ten times the deaths
/// per window among 50,000 peers with one-day sessions.
const MIN_CORRELATED: usize = 2;
const MAX_CORRELATED: usize = 64;
/// How long after correlated deaths further ones are attributed to the same cause. Origin: a peer
/// without live neighbours is found by the second or third comparison.
const AFTERMATH: Duration = Duration::from_secs(30);
/// The rate of checks that no valid suspicion has caused. Origin: each costs 20 kB.
const ORPHAN_CHECKS: Rate = Rate { burst: 8, gap: Duration::from_secs(10) };
/// This many concurrent suspects may have one cause too.
const MASS_FAILURE: usize = 3;
/// Maximum number of peers scanned for a possible orphan. Origin: more than a run of neighbours and
/// suspects.
const MAX_SCANNED: usize = 32;
/// How many nodes dial a peer that has one accuser. Origin: one confirmation suffices, and one node
/// in three may be busy or wrong.
const CHECKERS: usize = 3;

#[derive(Debug)]
pub(super) struct Checks {
    me: PublicKey,
    /// The times of the recent deaths, oldest first.
    deaths: VecDeque<Duration>,
    /// The last death that was correlated, or that one more would be.
    last_notable: Option<Duration>,
    aftermath_until: Duration,
    budget: Bucket,
    /// The position of the orphan scan in the ring of ids.
    last_orphan: PublicKey,
    /// Whether most dials of live peers fail, as behind NAT.
    is_confined: bool,
}

impl Checks {
    pub(super) fn new(me: PublicKey) -> Self {
        Self {
            me,
            deaths: VecDeque::new(),
            last_notable: None,
            aftermath_until: Duration::ZERO,
            budget: Bucket::default(),
            last_orphan: me,
            is_confined: false,
        }
    }

    pub(super) fn set_confined(&mut self, is_confined: bool) {
        self.is_confined = is_confined;
    }

    /// Returns whether a mass failure may have been under way within `time`. The ordinary churn of
    /// a large network does not count.
    pub(super) fn had_notable_death(&self, time: Duration, now: Duration) -> bool {
        self.last_notable.is_some_and(|last| now < last + time)
    }

    /// Records the death of one of `n_peers`. Returns whether it may be part of a mass failure.
    pub(super) fn on_death(&mut self, n_peers: usize, now: Duration) -> bool {
        self.deaths.retain(|at| now < *at + CORRELATION_WINDOW);
        if self.deaths.len() == MAX_CORRELATED {
            self.deaths.pop_front();
        }
        let n_before = n_peers + self.deaths.len();
        let threshold = n_before.div_ceil(CORRELATED_SHARE).clamp(MIN_CORRELATED, MAX_CORRELATED);
        self.deaths.push_back(now);
        if self.deaths.len() >= threshold {
            self.aftermath_until = now + AFTERMATH;
        }
        let is_correlated = now < self.aftermath_until;
        if is_correlated || self.deaths.len() + 1 >= threshold {
            self.last_notable = Some(now);
        }
        if !is_correlated {
            self.last_orphan = self.me;
        }
        is_correlated
    }

    pub(super) fn has_budget(&self, now: Duration) -> bool {
        self.budget.has(ORPHAN_CHECKS, now)
    }

    pub(super) fn charge(&mut self, now: Duration) {
        self.budget.take(ORPHAN_CHECKS, now);
    }

    /// Returns the next possible orphan. Each node starts after its own id, so together they cover
    /// all peers.
    pub(super) fn next_orphan(
        &self,
        table: &Table,
        is_watched: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) -> Option<PublicKey> {
        // The spokes of a hub cannot dial each other, and would all raise suspicions.
        if self.is_confined || !self.has_budget(now) {
            return None;
        }
        table.after(&self.last_orphan).take(MAX_SCANNED).find(|it| !is_watched(it)).copied()
    }

    pub(super) fn on_orphan_dialled(&mut self, peer: PublicKey, now: Duration) {
        self.last_orphan = peer;
        self.charge(now);
    }

    /// Returns why this node must dial a suspect: as its accuser, or as one of the few nodes that
    /// follow it in id order.
    pub(super) fn duty(
        &self,
        peer: &PublicKey,
        table: &Table,
        suspicions: &Suspicions,
        now: Duration,
    ) -> Option<DialReason> {
        if suspicions.is_by(&self.me, peer) {
            return Some(DialReason::Final);
        }
        // When several peers fail at once, the checkers may be among them.
        let is_mass = self.had_notable_death(CORRELATION_WINDOW, now)
            || suspicions.n_suspects() >= MASS_FAILURE;
        let n_checkers = if is_mass { 3 * CHECKERS } else { CHECKERS };
        let position = |id: &PublicKey| (id <= peer, *id);
        let last = table.after(peer).filter(|it| !suspicions.is_by(it, peer)).nth(n_checkers - 1);
        last.is_none_or(|last| position(&self.me) < position(last)).then_some(DialReason::Check)
    }
}
