//! Decides whether a node's copy of the roster is current. Only then may an operator close an
//! invitation, which decides which of its members stay.
//!
//! A copy becomes current once it has been equal to another member's copy, and the node reaches
//! most members. It stays current until the node is isolated or suspended, or its clock jumps.

use std::time::Duration;

use id_proto::{iroh_base::PublicKey, limits::MAX_CLOCK_SKEW};

use super::Peers;
use crate::{
    Now,
    roster::{Currency, Roster},
};

/// The longest interval between calls of [`Freshness::observe`]. Origin: a node should recover from
/// a wrong clock within a minute, and this is a third of that.
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_secs(20);
/// The smallest jump of the wall clock that is detected. Origin: NTP corrects smaller errors
/// gradually.
const MIN_CLOCK_JUMP: Duration = Duration::from_secs(30);
/// A longer interval between two calls means that the process was stopped. Origin: a guess.
const MAX_INTERVAL: Duration = Duration::from_secs(120);
/// How long a node waits to reach most members, before it considers its roster current anyway. The
/// missing members may be laptops that are off. The node keeps waiting while a more senior operator
/// is missing, so that only one side of a partition stops waiting. Origin: a guess; it is twenty
/// times as long as a node needs to find the running members.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of other members that are present, and of permanent members that are missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attendance {
    n_present: usize,
    n_missing: usize,
    /// Whether one of the missing is an operator that is senior to this node.
    misses_senior: bool,
    /// Whether all permanent members are present, also those whose absence is excused.
    is_complete: bool,
}

impl Attendance {
    /// Counts the members among the `peers` of `me`. `now` is the Unix time in seconds.
    pub(super) fn of(roster: &Roster, me: &PublicKey, peers: &impl Peers, now: u64) -> Self {
        let others = || roster.members(now).filter(|(id, _)| *id != me);
        let is_missing = |id: &PublicKey| peers.sighting(id).is_none() && !peers.is_excused(id);
        let permanent = others().filter(|(_, member)| member.expires.is_none());
        // Entries outlast a jump of the clock, but only a member with the same time shows that
        // this node can tell which invitations have expired.
        let is_present = |id: &PublicKey| {
            peers.sighting(id).is_some_and(|it| {
                it.signed_at.abs_diff(now) <= (it.lifetime + MAX_CLOCK_SKEW).as_secs()
            })
        };
        Self {
            n_present: others().filter(|(id, _)| is_present(id)).count(),
            is_complete: others().all(|(id, it)| it.expires.is_some() || is_present(id)),
            n_missing: permanent.filter(|(id, _)| is_missing(id)).count(),
            misses_senior: roster.operators().iter().take_while(|it| *it != me).any(is_missing),
        }
    }

    /// Returns whether all permanent members are present. One that has left may be back behind a
    /// partition.
    pub(super) fn is_complete(self) -> bool {
        self.is_complete
    }

    fn is_majority(self) -> bool {
        self.n_present > self.n_missing
    }

    /// Returns whether the node may decide for the network, once it has waited for the missing
    /// members.
    pub(super) fn may_decide(self) -> bool {
        self.is_majority() || self.n_present > 0 && !self.misses_senior
    }
}

#[derive(Debug, Default)]
pub(super) struct Freshness {
    observed_at: Option<Now>,
    /// When a member first had the same roster and keyrings.
    agreed_at: Option<Duration>,
    currency: Currency,
}

impl Freshness {
    /// Returns whether the clock has jumped, or the process was stopped, since the last call.
    pub(super) fn observe(&mut self, is_isolated: bool, now: Now) -> bool {
        let has_jumped = self.observed_at.replace(now).is_some_and(|last| {
            let elapsed = now.mono.saturating_sub(last.mono);
            elapsed > MAX_INTERVAL || now.unix.abs_diff(last.unix + elapsed) >= MIN_CLOCK_JUMP
        });
        if has_jumped || is_isolated {
            (self.agreed_at, self.currency) = (None, Currency::MayBeStale);
        }
        has_jumped
    }

    /// Records that a member has this node's roster and keyrings.
    pub(super) fn on_agreement(&mut self, now: Duration) {
        self.agreed_at.get_or_insert(now);
    }

    pub(super) fn has_agreed(&self) -> bool {
        self.agreed_at.is_some()
    }

    pub(super) fn currency(
        &mut self,
        attendance: impl FnOnce() -> Attendance,
        now: Duration,
    ) -> Currency {
        if let Some(agreed_at) = self.agreed_at.filter(|_| self.currency != Currency::Current) {
            let (attendance, has_waited) = (attendance(), now >= agreed_at + MAJORITY_TIMEOUT);
            if attendance.is_majority() || has_waited && attendance.may_decide() {
                self.currency = Currency::Current;
            }
        }
        self.currency
    }
}
