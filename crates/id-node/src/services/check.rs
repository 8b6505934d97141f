//! Runs the TCP or HTTP check of one service. Its error is shown on this node, and is never
//! announced.

mod http;

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use id_proto::services::ServiceName;
use id_settings::service::{Check, Spec};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tracing::{info, warn};

use super::{
    Shared,
    backend::Connector,
    registry::{Outcome, Registry},
};

/// Longest wait for the check that confirms a change, and for the next check of a closed port, which
/// costs the backend nothing. Origin: a guess; HAProxy's `fastinter`.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between checks that callers cause. Origin: the shortest interval.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// How long a caller waits for such a check. Origin: below the time after which it would redial.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The signals between a failing service's check and its callers.
#[derive(Debug, Default)]
pub(super) struct Trigger {
    wanted: Notify,
    failed: Notify,
}

pub(super) async fn run(shared: Arc<Shared>, spec: Spec) {
    let trigger = shared.registry.borrow().trigger(&spec.name);
    let Some(trigger) = trigger.filter(|_| spec.check != Check::None) else { return };
    let mut is_wanted = false;
    loop {
        let started = Instant::now();
        let (outcome, result) = once(&shared.connector, &spec, &shared.registry).await;
        let cause = result.as_ref().err().and_then(|it| it.downcast_ref::<io::Error>());
        let is_closed = cause.is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
        let interval = match is_closed || outcome == Outcome::Unconfirmed {
            true => spec.interval.min(SHORT_INTERVAL),
            false => spec.interval,
        };
        if result.is_err() {
            trigger.failed.notify_waiters();
        }
        is_wanted = is_wanted && result.is_ok() && outcome == Outcome::Unconfirmed
            || timeout_at(started + interval, trigger.wanted.notified()).await.is_ok();
        sleep_until(started + MIN_INTERVAL).await;
    }
}

/// Has a failing service checked now. Returns once it is up or has failed again, or after a timeout.
pub(super) async fn repeat(shared: &Shared, service: &ServiceName) {
    let mut registry = shared.registry.subscribe();
    let Some(trigger) = registry.borrow().trigger(service) else { return };
    let failed = trigger.failed.notified();
    trigger.wanted.notify_one();
    tokio::select! {
        _ = timeout(RECHECK_TIMEOUT, failed) => {}
        _ = registry.wait_for(|it| !it.is_failing(service)) => {}
    }
}

/// Checks a service, and records the result.
pub(super) async fn once(
    connector: &Connector,
    spec: &Spec,
    registry: &watch::Sender<Registry>,
) -> (Outcome, Result<()>) {
    let result = timeout(spec.timeout, check(connector, spec)).await;
    let (result, mut outcome) = (result.ok().context("timed out").flatten(), Outcome::Unchanged);
    registry.send_if_modified(|registry| {
        outcome = registry.record(spec, result.as_ref().copied().map_err(ToString::to_string));
        outcome == Outcome::Changed
    });
    let service = spec.name.to_string();
    match (outcome, &result) {
        (Outcome::Changed, Ok(())) => info!(event = "service_up", service, "check passed"),
        (Outcome::Changed, Err(error)) => {
            warn!(event = "service_failing", service, backend = %spec.backend, %error, "check failed");
        }
        _ => {}
    }
    (outcome, result)
}

async fn check(connector: &Connector, spec: &Spec) -> Result<()> {
    match &spec.check {
        Check::None => Ok(()),
        Check::Tcp => Ok(connector.connect(&spec.backend).await.map(drop)?),
        Check::Http(path) => http::get(connector.connect(&spec.backend).await?, path, spec).await,
    }
}
