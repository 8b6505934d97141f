//! The wall clock.

use std::time::SystemTime;

/// Returns the Unix time in seconds.
pub(crate) fn unix_now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
