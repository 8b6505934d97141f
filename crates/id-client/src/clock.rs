//! Clocks and timers: tokio's, or JavaScript's in browsers. The state machine reads no clock.

use std::time::Duration;

use n0_future::time::SystemTime;
pub(crate) use n0_future::time::{Instant, sleep, sleep_until, timeout};

/// A duration that stands for "no deadline". Origin: tokio's far future, 30 years.
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
const NEVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);
/// A duration that stands for "no deadline". Origin: JavaScript's timers take 31 bits of
/// milliseconds, 24 days.
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
const NEVER: Duration = Duration::from_millis(i32::MAX as u64);

/// Returns the Unix time, or zero for a clock set before 1970.
pub(crate) fn unix_time() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Returns the Unix time in seconds.
pub(crate) fn unix_secs() -> u64 {
    unix_time().as_secs()
}

/// Returns the instant `timeout` from now, capped at [`NEVER`].
pub(crate) fn deadline(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(NEVER)
}
