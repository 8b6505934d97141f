//! The difference between this machine's clock and its relay's, for the rendezvous alone.
//!
//! Slots change every minute, so a node whose clock is minutes off would search the wrong ones.
//! Trying the neighbouring minutes would cost twenty queries; a relay tells the time for one.
//! That time may be the wrong one, so it only adds a second search.

use std::time::Duration;

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use id_core::Now;
use iroh::Endpoint;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::{bootstrap::relay_clock::seconds_ahead, net::Clock};

/// The error up to which the local clock is used, in seconds. Origin: a poll covers two minutes.
const TOLERANCE_SECS: u64 = 30;
/// Interval at which the wall clock is compared with the monotonic one. Origin: a clock that NTP
/// has just set must not stay corrected for long.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Interval of the measurements while the clocks differ. Origin: a slot lasts as long.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of the attempts while the relay tells no time. Origin: some 6 kB each.
const RETRY_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// How many seconds the local clock is ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Skew(pub(super) i64);

impl Skew {
    /// Returns the skew after a measurement of `secs`. A small change is ignored, since each change
    /// restarts the search.
    fn after(self, secs: i64) -> Self {
        if secs.unsigned_abs() <= TOLERANCE_SECS {
            return Self::default();
        }
        if secs.abs_diff(self.0) <= TOLERANCE_SECS {
            return self;
        }
        let direction = if secs > 0 { "ahead of" } else { "behind" };
        warn!(
            event = "rendezvous",
            "this clock is {} s {direction} the relay's; searching the DHT by both. Set the \
             wrong clock, preferably by NTP",
            secs.unsigned_abs()
        );
        Self(secs)
    }

    pub(super) fn correct(self, now: Now) -> Now {
        let by = Duration::from_secs(self.0.unsigned_abs());
        let unix = if self.0 > 0 { now.unix.saturating_sub(by) } else { now.unix + by };
        Now { unix, ..now }
    }
}

/// Streams the skew: at the start, after each step of the wall clock, and regularly while there is
/// one, since either clock may be corrected.
pub(super) fn changes(endpoint: Endpoint, clock: Clock) -> BoxStream<'static, Skew> {
    // The state is the last measurement, unless a step has outdated it.
    let next = move |last: Option<Skew>| {
        let endpoint = endpoint.clone();
        async move {
            if let Some(last) = last {
                let wait = if last == Skew::default() { Duration::MAX } else { REPEAT_INTERVAL };
                if timeout(wait, stepped(clock)).await.is_ok() {
                    return Some((Skew::default(), None));
                }
            }
            let skew = last.unwrap_or_default().after(measure(&endpoint).await);
            Some((skew, Some(skew)))
        }
    };
    stream::unfold(None, next).boxed()
}

async fn measure(endpoint: &Endpoint) -> i64 {
    loop {
        match seconds_ahead(endpoint).await {
            Some(secs) => return secs,
            None => sleep(RETRY_INTERVAL).await,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_follows_only_large_changes() {
        let after = [(0, 20), (0, -180), (180, 181), (180, 120), (180, 5)];
        assert_eq!(after.map(|(skew, secs)| Skew(skew).after(secs).0), [0, -180, 180, 120, 0]);
    }
}
