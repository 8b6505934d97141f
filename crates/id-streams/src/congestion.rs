//! Congestion control for streams: CUBIC, which also takes a long queue for congestion.
//!
//! A relayed path runs over TCP, and loses no packet until megabytes are queued. On a slow line, CUBIC
//! alone would fill TCP's buffers, and a key press would wait for seconds behind a download.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, Instant},
};

use iroh::endpoint::{Controller, ControllerFactory, ControllerMetrics, RttEstimator};
use noq::congestion::CubicConfig;

/// The queueing delay that counts as congestion. Origin: a guess; above the buffers of most routers,
/// at which other flows back off only on loss, and still usable for typing.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(400);

pub(super) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::new(CubicConfig::default()).build(now, mtu);
        Box::new(DelayLimit { cubic, base_rtt: Duration::MAX, small_since: Some(now) })
    }
}

#[derive(Debug)]
struct DelayLimit {
    cubic: Box<dyn Controller>,
    /// The round trip without a queue of this connection's own packets.
    base_rtt: Duration,
    /// Since when the window is too small to cause a queue.
    small_since: Option<Instant>,
}

impl DelayLimit {
    /// Returns whether a packet has waited in a long queue that this connection may have caused.
    fn was_queued(&mut self, sent: Instant, now: Instant) -> bool {
        let sample = now.saturating_duration_since(sent);
        // The delay is then due to other flows or to a new route, and yielding would not shorten it.
        if self.small_since.is_some_and(|since| sent >= since) {
            self.base_rtt = sample;
        }
        self.base_rtt = self.base_rtt.min(sample);
        sample > self.base_rtt + MAX_QUEUE_DELAY
    }

    fn note_window(&mut self, now: Instant) {
        let is_small = self.window() <= self.initial_window();
        self.small_since = is_small.then(|| self.small_since.unwrap_or(now));
    }
}

impl Controller for DelayLimit {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        number: u64,
        is_app_limited: bool,
        rtt: &RttEstimator,
    ) {
        if self.was_queued(sent, now) {
            // As for an ECN mark, CUBIC reduces its window once in each round trip.
            self.cubic.on_congestion_event(now, sent, false, true, 0, number);
        } else {
            self.cubic.on_ack(now, sent, bytes, number, is_app_limited, rtt);
        }
        self.note_window(now);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        largest_lost: u64,
    ) {
        self.cubic.on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, largest_lost);
        self.note_window(now);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.cubic.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), ..*self })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delay_that_the_window_can_cause_counts() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut it =
            Arc::new(Factory).build(start, 1200).into_any().downcast::<DelayLimit>().unwrap();
        assert!(!it.was_queued(at(0), at(40)));
        it.small_since = None;
        assert!(!it.was_queued(at(100), at(540)));
        assert!(it.was_queued(at(100), at(541)));

        it.note_window(at(1000));
        assert!(it.was_queued(at(900), at(2000)), "it was sent with the larger window");
        assert!(!it.was_queued(at(1000), at(2000)), "the path itself has become slow");
        it.small_since = None;
        assert!(!it.was_queued(at(2000), at(3300)));
        assert!(!it.was_queued(at(4000), at(4040)) && it.was_queued(at(4000), at(4500)));
    }
}
