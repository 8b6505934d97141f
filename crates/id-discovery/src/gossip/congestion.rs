//! Congestion control for gossip connections: CUBIC, with the initial window as its minimum.
//!
//! Random loss shrinks CUBIC's window to two packets. One lost burst then blocks the connection,
//! pings and acknowledgements included, until a probe timeout that backs off to many seconds. A
//! live neighbour would look dead.

use std::{any::Any, sync::Arc, time::Instant};

use id_client::internals::{Recovery, for_questions, gauged, limited_transport};
use iroh::endpoint::{Controller, ControllerFactory, QuicTransportConfigBuilder, RttEstimator};
use noq::congestion::CubicConfig;

/// Returns the transport settings for both ends of a gossip connection.
///
/// Like a request, it skips MTU discovery, whose probes would double the cost of a new link.
pub(crate) fn transport() -> QuicTransportConfigBuilder {
    for_questions(limited_transport())
        .congestion_controller_factory(gauged(Arc::new(Factory), Recovery::Redial))
}

struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(WindowFloor(Arc::new(CubicConfig::default()).build(now, mtu)))
    }
}

#[derive(Debug)]
struct WindowFloor(Box<dyn Controller>);

impl Controller for WindowFloor {
    fn window(&self) -> u64 {
        self.0.window().max(self.initial_window())
    }

    fn initial_window(&self) -> u64 {
        self.0.initial_window()
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        number: u64,
        is_app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.0.on_ack(now, sent, bytes, number, is_app_limited, rtt);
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
        self.0.on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, largest_lost);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.0.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.0.on_mtu_update(mtu);
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self(self.0.clone_box()))
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistent_loss_leaves_the_initial_window() {
        let now = Instant::now();
        let mut controller = Arc::new(Factory).build(now, 1200);
        let initial = controller.window();
        controller.on_congestion_event(now, now, true, false, 1200, 1);
        assert_eq!(controller.window(), initial);
        let inner = controller.into_any().downcast::<WindowFloor>().unwrap().0;
        assert!(inner.window() < initial);
    }
}
