//! The clock that the runtime passes to the core.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use id_core::Now;

/// The clock of a running node.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the time since the start, and the wall-clock time.
    pub fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: self.start.elapsed(), unix }
    }

    /// Returns the instant at which [`Now::mono`] equals `mono`.
    pub(crate) fn instant(&self, mono: Duration) -> Instant {
        self.start + mono
    }
}
