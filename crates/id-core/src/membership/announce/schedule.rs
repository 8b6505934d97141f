//! Decides when to announce: at every interval, and soon after an event.
//!
//! A broadcast may have to wait for the rate limit that peers apply to each author. Responses to
//! queries include a change without that wait.

use std::time::Duration;

use super::jitter;
use crate::{
    Bucket, Rate,
    failure_detector::FailureTimeout,
    membership::{Now, table::budgets::AUTHOR_GAP},
};

/// Minimum gap between refutations, unless the failure timeout needs a shorter one. Origin: this is
/// about a fifth of the time that a suspect has to refute by default.
const REFUTATION_GAP: Duration = Duration::from_millis(500);
/// How long a change is held back to batch it with further ones. Origin: a guess; too short for
/// people to notice.
const CHANGE_DEBOUNCE: Duration = Duration::from_millis(200);
/// The burst of announcements that a node plans with. Origin: it is two less than peers accept from
/// one author, which leaves room for a refutation and a leave.
const AUTHOR_BURST: u32 = 3;
/// The part of the burst that stays unused, so that peers accept the first announcement after an
/// immediate restart.
const KEPT_FOR_RESTART: u32 = 1;
/// The margin that is added to the peers' minimum gap between announcements. Without it, an
/// announcement that travels faster than its predecessor would exceed the limit and be dropped.
/// Origin: a guess; the delays of gossip paths differ by less.
const TRAVEL_SLACK: Duration = Duration::from_secs(1);
/// The time that one announcement is charged against the rate limit.
const ANNOUNCEMENT_COST: Duration = AUTHOR_GAP.saturating_add(TRAVEL_SLACK);
/// The rate at which tag changes are announced in a private network. Origin: it stays below the
/// limit that peers apply, [`crate::membership::table::budgets::MEMBER_RATE`].
const EXPEDITED_RATE: Rate = Rate { burst: 8, gap: Duration::from_millis(500) };

#[derive(Debug, Default)]
pub(in crate::membership) struct AnnounceSchedule {
    /// When the next periodic announcement is due.
    regular_at: Duration,
    /// When an announcement that an event triggered is due.
    wanted_at: Option<Duration>,
    /// When an announcement that bypasses the public rate limit is due.
    expedited_at: Option<Duration>,
    expedited: Bucket,
    /// When to sign a change for queries, unless it is broadcast by then.
    renewal_at: Option<Duration>,
    /// When to refute a suspicion.
    refutation_at: Option<Duration>,
    /// When to refute a suspicion a second time.
    repetition_at: Duration,
    /// When to repeat an announcement that some peers may have dropped.
    confirmation_at: Option<Duration>,
    /// Until when all announcements are suppressed.
    held_until: Duration,
    /// Until when announcements are signed for queries, but not broadcast.
    deferred_until: Duration,
    /// When an announcement was last sent to at least one neighbour.
    last_sent: Option<Duration>,
    /// When the rate limit is fully replenished, at one announcement per [`ANNOUNCEMENT_COST`].
    charged_until: Duration,
}

impl AnnounceSchedule {
    pub(in crate::membership) fn new(now: Now) -> Self {
        Self { regular_at: now.mono, ..Self::default() }
    }

    /// Schedules a debounced announcement of a change.
    pub(in crate::membership) fn on_change(&mut self, now: Now) {
        self.want(now.mono + CHANGE_DEBOUNCE);
        self.renewal_at.get_or_insert(now.mono + CHANGE_DEBOUNCE);
    }

    /// Sends a change within the higher rate limit of private networks.
    pub(in crate::membership) fn expedite(&mut self, now: Now) {
        self.expedite_after(CHANGE_DEBOUNCE, now);
    }

    /// Like [`Self::expedite`], after at least `delay`.
    pub(in crate::membership) fn expedite_after(&mut self, delay: Duration, now: Now) {
        let at = now.mono + delay.max(self.expedited.next_in(EXPEDITED_RATE, now.mono));
        self.expedited_at = Some(self.expedited_at.map_or(at, |wanted| wanted.min(at)));
    }

    /// Schedules a refutation. One announcement refutes all earlier suspicions, and peers that
    /// received them exempt it from the rate limit.
    pub(in crate::membership) fn refute(&mut self, timeout: FailureTimeout, now: Now) {
        let gap = REFUTATION_GAP.min(timeout.refutation() / 5);
        let after_gap = self.last_sent.map_or(Duration::ZERO, |last| last + gap);
        let at = now.mono.max(after_gap);
        self.refutation_at = Some(self.refutation_at.map_or(at, |wanted| wanted.min(at)));
    }

    /// Schedules a second refutation, halfway through the time that a suspect has to refute.
    pub(in crate::membership) fn repeat_refutation(&mut self, timeout: FailureTimeout, now: Now) {
        self.repetition_at = now.mono + timeout.refutation() / 2;
    }

    /// Returns whether the next announcement is a refutation.
    pub(in crate::membership) fn is_refuting(&self) -> bool {
        self.refutation_at.is_some()
    }

    /// Schedules another announcement for the time when the peers' rate limit for this key has
    /// refilled. Another node with the same key may have exhausted it.
    pub(in crate::membership) fn confirm_later(&mut self, now: Now) {
        self.confirmation_at = Some(now.mono + ANNOUNCEMENT_COST * AUTHOR_BURST);
    }

    /// Returns when an announcement was last sent to at least one neighbour.
    pub(in crate::membership) fn last_sent(&self) -> Option<Duration> {
        self.last_sent
    }

    /// Suppresses announcements until the given time.
    pub(in crate::membership) fn hold(&mut self, until: Duration) {
        self.confirmation_at = None;
        self.held_until = until;
    }

    /// Postpones broadcasts until the given time.
    pub(in crate::membership) fn defer(&mut self, until: Duration) {
        self.deferred_until = until;
    }

    pub(in crate::membership) fn resume_by(&mut self, at: Duration) {
        self.deferred_until = self.deferred_until.min(at);
    }

    /// Schedules an announcement for `at`, or as soon after it as the rate limit allows.
    pub(in crate::membership) fn want(&mut self, at: Duration) {
        self.wanted_at = Some(self.wanted_at.map_or(at, |wanted| wanted.min(at)));
    }

    /// Returns when the next announcement or renewal is due.
    pub(in crate::membership) fn next_due(&self) -> Duration {
        let renewal = self.renewal_at.map(|at| at.max(self.held_until));
        renewal.map_or(self.announcement_at(), |at| at.min(self.announcement_at()))
    }

    /// Returns when the public rate limit admits the next announcement.
    fn next_allowed_at(&self) -> Duration {
        let at_once = AUTHOR_BURST - KEPT_FOR_RESTART;
        self.charged_until.saturating_sub(ANNOUNCEMENT_COST * (at_once - 1))
    }

    fn announcement_at(&self) -> Duration {
        let caused = self.wanted_at.map(|at| at.max(self.next_allowed_at()));
        let others = [caused, self.expedited_at, self.refutation_at, self.confirmation_at];
        let first = others.into_iter().flatten().fold(self.regular_at, Duration::min);
        first.max(self.held_until).max(self.deferred_until)
    }

    /// Returns whether an announcement is due.
    pub(in crate::membership) fn is_due(&self, now: Now) -> bool {
        now.mono >= self.announcement_at()
    }

    /// Returns whether a change must be signed for queries before it can be broadcast.
    pub(in crate::membership) fn is_renewal_due(&self, now: Now) -> bool {
        self.renewal_at.is_some_and(|at| now.mono >= at.max(self.held_until))
    }

    /// Records that pending changes were signed.
    pub(in crate::membership) fn renewed(&mut self) {
        self.renewal_at = None;
    }

    /// Records an announcement whose successor is due within `interval`. `was_sent` is whether it
    /// went to any neighbour. The jitter comes from `seed`, and keeps nodes that start together out
    /// of step.
    pub(in crate::membership) fn announced(
        &mut self,
        interval: Duration,
        seed: u64,
        was_sent: bool,
        now: Now,
    ) {
        let mixed = jitter::spread(seed);
        // Up to an eighth earlier, never later: peers expect it within the announced interval.
        self.regular_at = now.mono + interval - interval * (mixed >> 57) as u32 / 1024;
        self.wanted_at = None;
        self.refutation_at = Some(self.repetition_at).filter(|at| *at > now.mono);
        self.confirmation_at = self.confirmation_at.filter(|at| *at > now.mono);
        let is_expedited = self.expedited_at.take().is_some();
        if !was_sent {
            return;
        }
        self.last_sent = Some(now.mono);
        if is_expedited {
            self.expedited.take(EXPEDITED_RATE, now.mono);
        }
        if is_expedited && now.mono < self.next_allowed_at() {
            // The public limit is exhausted. Charging beyond it would delay other changes.
            self.charged_until = now.mono + ANNOUNCEMENT_COST * (AUTHOR_BURST - KEPT_FOR_RESTART);
        } else {
            self.charged_until = self.charged_until.max(now.mono) + ANNOUNCEMENT_COST;
        }
    }
}
