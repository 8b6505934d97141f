//! The schedule of a node that has found nothing for a while: one new slot every two minutes.
//!
//! Newcomers read the slots of two minutes, so a record in every even minute is enough for them to
//! find this node at once. It is written during the minute before, and checked in its own: a newcomer
//! that cannot dial this node has overwritten it by then. Reading a slot again costs a third of the
//! first query.

use std::time::Duration;

use id_core::Now;

use super::record::{SlotId, SlotKind};

/// How long the slots must have been empty. Origin: every peer writes at least once a minute.
pub(super) const AFTER: Duration = Duration::from_secs(60);
/// The earliest start of a write within its minute. Origin: leaves time for a slow line.
const WRITE_AT: Duration = Duration::from_secs(5);
/// The same for a check. Origin: an isolated node polls at least every 23 s.
const CHECK_AT: Duration = Duration::from_secs(30);
/// The random delay of both. Of two nodes in standby, the later finds the earlier.
const SPREAD: Duration = Duration::from_secs(20);
/// Minutes between checks of the tracker's slot, which has the records of tracker peers and of
/// partitions that cannot dial this node. Origin: the traffic stays below 2 kB/s.
const TRACKER_MINUTES: u64 = 6;

/// The next poll in standby.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standby {
    pub(super) step: Step,
    /// Its minute. After a suspension or a change of the clock, it falls into another one.
    pub(super) minute: u64,
    pub(super) at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Reads the next minute's slot, and writes it.
    Write,
    Check,
}

impl Standby {
    /// Schedules the step of `minute`. `spread` is a random number in 0..1.
    pub(super) fn new(minute: u64, spread: f64, now: Now) -> Self {
        let (step, offset) = match minute % 2 {
            0 => (Step::Check, CHECK_AT),
            _ => (Step::Write, WRITE_AT),
        };
        let unix = Duration::from_secs(minute * 60) + offset + SPREAD.mul_f64(spread);
        Self { step, minute, at: now.mono + unix.saturating_sub(now.unix).min(2 * AFTER) }
    }

    pub(super) fn next(self, spread: f64, now: Now) -> Self {
        Self::new(self.minute + 1, spread, now)
    }

    pub(super) fn slot(self) -> SlotId {
        match self.minute % TRACKER_MINUTES {
            0 => SlotId::new(SlotKind::Tracker, self.minute),
            _ => SlotId::new(SlotKind::Isolated, self.minute.next_multiple_of(2)),
        }
    }
}
