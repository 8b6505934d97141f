//! The metrics of services. Labels name only the services that this node's operator has declared.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use id_proto::services::{Health, wire::Refusal};
use iroh_metrics::{Counter, EncodeLabelSet, Family, Gauge, MetricsGroup};

use super::Shared;

/// The refusals with their labels. A host gives the first [`N_OF_HOST`].
const REASONS: [(Refusal, &str); 8] = [
    (Refusal::Failing, "failing"),
    (Refusal::Draining, "draining"),
    (Refusal::NotAllowed, "not_allowed"),
    (Refusal::NotForwarded, "not_forwarded"),
    (Refusal::Busy, "busy"),
    (Refusal::UnknownService, "unknown_service"),
    (Refusal::Unreachable, "unreachable"),
    (Refusal::NotMember, "not_member"),
];
const N_OF_HOST: usize = 5;

/// The counters of a declared service.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) connections: AtomicU64,
    /// The bytes from the backend, and to it.
    pub(super) bytes: [AtomicU64; 2],
    pub(super) refusals: Refusals,
}

/// A count for each of [`REASONS`].
#[derive(Debug, Default)]
pub(super) struct Refusals([AtomicU64; REASONS.len()]);

impl Refusals {
    pub(super) fn count(&self, refusal: Refusal) {
        if let Some(at) = REASONS.iter().position(|it| it.0 == refusal) {
            self.0[at].fetch_add(1, Relaxed);
        }
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, u64)> {
        REASONS.iter().zip(&self.0).map(|(reason, n)| (reason.1, n.load(Relaxed)))
    }
}

macro_rules! labels {
    ($($set:ident { $($label:ident),+ })+) => {$(
        #[derive(Debug, Clone, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
        struct $set { $($label: String,)+ }
    )+};
}

labels! {
    ByService { service }
    ByState { service, state }
    ByDirection { service, direction }
    ByRefusal { service, reason }
    ByReason { reason }
}

/// The doc comments are the help texts.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "id_service")]
pub(super) struct ServiceMetrics {
    /// 1 for the health of each declared service, and 0 for the other states
    health: Family<ByState, Gauge>,
    /// Open connections to the backend
    open_connections: Family<ByService, Gauge>,
    /// Connections made to the backend
    connections: Family<ByService, Counter>,
    /// Bytes sent by the backend, and received by it
    bytes: Family<ByDirection, Counter>,
    /// Connections to a declared service that this node has refused
    refusals: Family<ByRefusal, Counter>,
    /// Connections of local programs that no instance has accepted
    client_failures: Family<ByReason, Counter>,
    /// The used part of the memory budget for unread data
    window_bytes: Gauge,
}

impl ServiceMetrics {
    pub(super) fn of(shared: &Shared) -> Self {
        let metrics = Self::default();
        for (name, health, counters) in shared.registry.borrow().states() {
            let n_open = shared.open.borrow().of(name);
            let labels = ByService { service: name.to_string() };
            metrics.open_connections.get_or_create(&labels).set(n_open as i64);
            metrics.record(&labels, health, counters);
        }
        for (reason, n) in shared.failures.all() {
            metrics.client_failures.get_or_create(&ByReason { reason: reason.into() }).inc_by(n);
        }
        metrics.window_bytes.set(shared.budget.used() as i64);
        metrics
    }

    fn record(&self, labels: &ByService, health: Health, counters: &Counters) {
        let service = || labels.service.clone();
        self.connections.get_or_create(labels).inc_by(counters.connections.load(Relaxed));
        for state in [Health::Up, Health::Failing, Health::Draining] {
            let labels = ByState { service: service(), state: state.as_str().into() };
            self.health.get_or_create(&labels).set((state == health).into());
        }
        for (direction, n) in ["sent", "received"].into_iter().zip(&counters.bytes) {
            let labels = ByDirection { service: service(), direction: direction.into() };
            self.bytes.get_or_create(&labels).inc_by(n.load(Relaxed));
        }
        for (reason, n) in counters.refusals.all().take(N_OF_HOST) {
            let labels = ByRefusal { service: service(), reason: reason.into() };
            self.refusals.get_or_create(&labels).inc_by(n);
        }
    }
}
