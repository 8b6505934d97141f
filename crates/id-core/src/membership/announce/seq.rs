//! Assigns the sequence numbers of this node's statements, and reserves them on disk.
//!
//! The first number of a run is the Unix time in milliseconds, and each further number is one
//! higher. If the numbers kept following the clock, even an idle node would soon exhaust each
//! reservation and have to write a new one.
//!
//! They do follow the clock for a minute after an isolation or a recall. Another machine may have
//! run with this node's key meanwhile, and peers refuse all numbers up to its last one.

use std::time::Duration;

use crate::membership::{Now, Outbox, Output};

/// How far beyond the start of a run sequence numbers are reserved on disk. Origin: stored
/// reservations are this far ahead of the clock, which [`floor_without_record`] relies on.
const RESERVE_AHEAD: Duration = Duration::from_secs(60);
/// The minimum number of sequence numbers in a reservation. Origin: an idle node then needs three
/// reservations a day, and a restart skips no more numbers than there are milliseconds in a second.
const MIN_RESERVATION: u64 = 1000;

/// Returns the sequence floor to use if the stored reservation is missing or was restored from a
/// backup. It is as far ahead of the clock as an earlier reservation can be, so peers accept the
/// first announcement.
pub fn floor_without_record(unix: Duration) -> u64 {
    millis(unix.saturating_add(RESERVE_AHEAD))
}

/// A sequence number that keeps increasing across restarts and clock steps.
#[derive(Debug)]
pub(in crate::membership) struct Seq {
    pub(super) last: u64,
    reserved: u64,
    /// Until this monotonic time, each number is at least the Unix time in milliseconds; later
    /// numbers only count up. The first number sets it, and [`Self::follow_clock`] extends it.
    follows_until: Option<Duration>,
}

impl Seq {
    /// Continues above `floor`, the highest number that an earlier run may have used.
    pub(in crate::membership) fn new(floor: u64) -> Self {
        Self { last: floor, reserved: floor, follows_until: None }
    }

    /// Follows the clock until it has passed the numbers of a restored copy of this node, which
    /// begin at [`floor_without_record`].
    pub(in crate::membership) fn follow_clock(&mut self, now: Duration) {
        self.follows_until = Some(now + RESERVE_AHEAD + Duration::from_millis(MIN_RESERVATION));
    }

    /// Returns the next number: the last one plus one, or the time up to which the numbers follow
    /// the clock, in Unix milliseconds, if that is higher. That time is derived from the current
    /// one, so it moves when a wrong clock is corrected.
    pub(in crate::membership) fn next(&mut self, now: Now, out: &mut Outbox) -> u64 {
        let elapsed = now.mono.saturating_sub(*self.follows_until.get_or_insert(now.mono));
        let start = now.unix.saturating_sub(elapsed);
        self.last = millis(start).max(self.last.saturating_add(1));
        if self.last > self.reserved {
            self.reserved =
                floor_without_record(start).max(self.last.saturating_add(MIN_RESERVATION));
            out.push(Output::ReserveSeq(self.reserved));
        }
        self.last
    }
}

fn millis(unix: Duration) -> u64 {
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}
