//! The correction of a wrong clock, for the rendezvous alone.
//!
//! Slots change every minute, so a node whose clock is minutes off would search the wrong ones.
//! Trying the neighbouring minutes would cost twenty queries; a relay tells the time for one.

use std::time::Duration;

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use iroh::Endpoint;
use tokio::time::sleep;
use tracing::warn;

use crate::{bootstrap::relay_clock::seconds_ahead, core::Now, net::Clock};

/// The error up to which the local clock is used, in seconds. Origin: a poll covers two minutes.
const TOLERANCE_SECS: u64 = 30;
/// Interval at which the wall clock is compared with the monotonic one. Origin: a clock that NTP
/// has just set must not stay corrected for long.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Interval of the attempts while the relay tells no time. Origin: some 6 kB each.
const RETRY_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// How many seconds the local clock is ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Skew(pub(super) i64);

impl Skew {
    pub(super) fn correct(self, now: Now) -> Now {
        let by = Duration::from_secs(self.0.unsigned_abs());
        let unix = if self.0 > 0 { now.unix.saturating_sub(by) } else { now.unix + by };
        Now { unix, ..now }
    }
}

/// Streams the skew, at the start and after each step of the wall clock.
pub(super) fn changes(endpoint: Endpoint, clock: Clock) -> BoxStream<'static, Skew> {
    let round = move |()| {
        let measured = stream::once(measure(endpoint.clone()));
        measured.chain(stream::once(async move {
            stepped(clock).await;
            Skew::default()
        }))
    };
    stream::repeat(()).flat_map(round).boxed()
}

async fn measure(endpoint: Endpoint) -> Skew {
    loop {
        match seconds_ahead(&endpoint).await {
            None => sleep(RETRY_INTERVAL).await,
            Some(secs) if secs.unsigned_abs() <= TOLERANCE_SECS => return Skew::default(),
            Some(secs) => {
                let direction = if secs > 0 { "ahead of" } else { "behind" };
                warn!(
                    event = "rendezvous",
                    "this clock is {} s {direction} the relay's; searching the DHT by the relay's \
                     time. Set the clock, preferably by NTP",
                    secs.unsigned_abs()
                );
                return Skew(secs);
            }
        }
    }
}

/// Waits until the wall clock has been set, or the machine has been suspended.
async fn stepped(clock: Clock) {
    let epoch = |now: Now| now.unix.saturating_sub(now.mono);
    let before = epoch(clock.now());
    while epoch(clock.now()).abs_diff(before).as_secs() <= TOLERANCE_SECS {
        sleep(CHECK_INTERVAL).await;
    }
}
