//! Assigns the sequence numbers of this node's statements, and reserves them on disk.

use std::time::Duration;

use crate::core::membership::{Effect, Now, Outbox};

/// How far ahead of the clock sequence numbers are reserved on disk. Origin: one small write a
/// minute.
const RESERVE: Duration = Duration::from_secs(60);
/// Minimum reservation while the last number is ahead of the clock. Origin: a guess; more than a
/// minute uses, yet small, since each restart within that minute skips this many.
const SPARE: u64 = 1000;

/// Returns the sequence floor to use if the stored reservation is missing or was restored from a
/// backup. It is as far ahead of the clock as an earlier reservation can be, so peers accept the
/// first announcement.
pub(crate) fn floor_without_record(unix: Duration) -> u64 {
    millis(unix.saturating_add(RESERVE))
}

/// A sequence number that keeps increasing across restarts and clock steps.
#[derive(Debug)]
pub(in crate::core::membership) struct Seq {
    pub(super) last: u64,
    reserved: u64,
}

impl Seq {
    /// Continues above `floor`, the highest number that an earlier run may have used.
    pub(in crate::core::membership) fn new(floor: u64) -> Self {
        Self { last: floor, reserved: floor }
    }

    /// Returns the next number: Unix milliseconds, or the last number plus one if that is higher.
    pub(in crate::core::membership) fn next(&mut self, now: Now, out: &mut Outbox) -> u64 {
        self.last = millis(now.unix).max(self.last.saturating_add(1));
        if self.last > self.reserved {
            let soon = millis(now.unix.saturating_add(RESERVE));
            self.reserved = soon.max(self.last.saturating_add(SPARE));
            out.push(Effect::ReserveSeq(self.reserved));
        }
        self.last
    }
}

fn millis(unix: Duration) -> u64 {
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}
