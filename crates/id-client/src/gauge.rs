//! A wrapper of congestion controllers that measures which packet sizes a path carries, and can
//! mute the path.
//!
//! The controller is the only part of a path that iroh lets its user supply, and the only one that
//! sees each packet's size and fate. `hubs::black_hole` acts on the measurements.

mod deliveries;

#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use std::time::Instant;
use std::{
    any::Any,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use iroh::endpoint::{
    Connection, Controller, ControllerFactory, ControllerMetrics, PathId, RttEstimator,
};
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use n0_future::time::Instant;
use tokio::sync::watch;

pub(crate) use self::deliveries::{DEAD_TIME, Deliveries, Losses, Stall};
use crate::per_process::PerProcess;

/// How long a path stays muted. Origin: the peer abandons it after a keep-alive interval and an idle
/// timeout, 20 s in all. If it has not, it has no other path.
const MUTE_TIME: Duration = Duration::from_secs(25);

/// Changes whenever a stalled or dead path sends. It is global, because a controller is not told its
/// endpoint.
static STALLS: PerProcess<watch::Sender<()>> = PerProcess::new();

/// What happens to a connection whose direct path drops large packets.
#[derive(Debug, Clone, Copy)]
pub enum Recovery {
    /// It is closed, and its owner dials again.
    Redial,
    /// It moves to its path through the hubs. The function makes it send a small packet that needs
    /// an acknowledgement.
    Migrate(fn(&Connection)),
}

/// Returns a factory that adds a gauge to each controller of `inner`.
pub fn gauged(
    inner: Arc<dyn ControllerFactory + Send + Sync>,
    recovery: Recovery,
) -> Arc<dyn ControllerFactory + Send + Sync> {
    Arc::new(Factory { inner, recovery })
}

/// Returns a receiver that changes when a path of this process may have stalled.
pub(crate) fn stalls() -> watch::Receiver<()> {
    STALLS.subscribe()
}

/// The measurements of one path. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Gauge {
    pub(crate) recovery: Recovery,
    epoch: Instant,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    deliveries: Deliveries,
    muted_until: Option<Instant>,
}

impl Gauge {
    /// Returns the gauge of a path, unless the connection's settings are an application's own.
    pub(crate) fn of(connection: &Connection, path: PathId) -> Option<Self> {
        let controller = connection.congestion_state(path)?.into_any();
        controller.downcast::<Gauged>().ok().map(|it| it.gauge)
    }

    pub(crate) fn stall(&self) -> Option<Stall> {
        self.lock().deliveries.stall()
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.lock().deliveries.is_dead()
    }

    pub(crate) fn small_losses(&self) -> Losses {
        self.lock().deliveries.small_losses()
    }

    /// Closes the congestion window. Once the connection has a frame to send, that holds back its
    /// acknowledgements too, so the peer abandons the path as idle.
    pub(crate) fn mute(&self) {
        if !self.is_muted() {
            self.lock().muted_until = Some(Instant::now() + MUTE_TIME);
        }
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.lock().muted_until.is_some_and(|until| Instant::now() < until)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Factory {
    inner: Arc<dyn ControllerFactory + Send + Sync>,
    recovery: Recovery,
}

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let state = State { deliveries: Deliveries::new(mtu), muted_until: None };
        let gauge = Gauge { recovery: self.recovery, epoch: now, state: Arc::new(state.into()) };
        Box::new(Gauged { inner: self.inner.clone().build(now, mtu), gauge })
    }
}

#[derive(Debug)]
struct Gauged {
    inner: Box<dyn Controller>,
    gauge: Gauge,
}

impl Controller for Gauged {
    fn window(&self) -> u64 {
        if self.gauge.is_muted() { 0 } else { self.inner.window() }
    }

    fn on_packet_sent(&mut self, now: Instant, bytes: u16, number: u64) {
        let time = now.saturating_duration_since(self.gauge.epoch);
        if self.gauge.lock().deliveries.on_sent(bytes, time) {
            STALLS.send_replace(());
        }
        self.inner.on_packet_sent(now, bytes, number);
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
        self.gauge.lock().deliveries.on_acked(bytes.try_into().unwrap_or(u16::MAX), rtt.get());
        self.inner.on_ack(now, sent, bytes, number, is_app_limited, rtt);
    }

    fn on_packet_lost(&mut self, bytes: u16, number: u64, now: Instant) {
        self.gauge.lock().deliveries.on_lost(bytes);
        self.inner.on_packet_lost(bytes, number, now);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.gauge.lock().deliveries.set_mtu(mtu);
        self.inner.on_mtu_update(mtu);
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, largest: u64) {
        self.inner.on_sent(now, bytes, largest);
    }

    fn on_cwnd_limited(&mut self) {
        self.inner.on_cwnd_limited();
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        is_app_limited: bool,
        largest_acked: Option<u64>,
    ) {
        self.inner.on_end_acks(now, in_flight, is_app_limited, largest_acked);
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
        self.inner.on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, largest_lost);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.inner.on_spurious_congestion_event();
    }

    fn on_ack_frequency_update(&mut self, threshold: u64, max_ack_delay: Duration) {
        self.inner.on_ack_frequency_update(threshold, max_ack_delay);
    }

    /// These keep the open window, since the pacer divides by it.
    fn metrics(&self) -> ControllerMetrics {
        self.inner.metrics()
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { inner: self.inner.clone_box(), gauge: self.gauge.clone() })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
