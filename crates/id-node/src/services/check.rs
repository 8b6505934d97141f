//! Runs the TCP or HTTP check of one service. Its error is shown on this node, and is never
//! announced.

mod http;
mod ip_versions;

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use id_proto::services::{IpVersions, ServiceName};
use id_settings::service::{Check, DEFAULT_THRESHOLD, Spec};
use iroh::Watcher;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};
use tracing::{info, warn};

use super::{
    Shared,
    backend::Connector,
    registry::{Outcome, Registry},
};

/// Longest wait for each check that confirms a change, and for the next check of a closed port, which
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
    let (mut is_wanted, mut own_addr) = (false, shared.endpoint.watch_addr());
    loop {
        let started = Instant::now();
        let (outcome, result) = once(&shared.connector, &spec, &shared.registry).await;
        let cause = result.as_ref().err().and_then(|it| it.downcast_ref::<io::Error>());
        let is_closed = cause.is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
        let is_settled = !is_closed && matches!(outcome, Outcome::Unchanged | Outcome::Changed);
        let interval = if is_settled { spec.interval } else { spec.interval.min(SHORT_INTERVAL) };
        if result.is_err() {
            trigger.failed.notify_waiters();
        }
        // A threshold stands for a time, which callers may shorten only for a default recovery.
        let is_unconfirmed = outcome == Outcome::Unconfirmed;
        let may_hurry = !is_unconfirmed || result.is_ok() && spec.rise <= DEFAULT_THRESHOLD;
        is_wanted = is_wanted && is_unconfirmed && may_hurry
            || tokio::select! {
                () = trigger.wanted.notified(), if may_hurry => true,
                () = sleep_until(started + interval) => false,
                // The backend may not listen at a new address.
                Ok(_) = own_addr.updated(), if is_settled && result.is_ok() => false,
            };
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
    // A backend elsewhere has no DNS records, and an unchecked one must get no connection.
    let versions = if result.is_ok() && spec.check != Check::None && spec.backend.is_local() {
        ip_versions::probe(connector.own_ips().into_iter(), spec.backend.port).await
    } else {
        IpVersions::Both
    };
    registry.send_if_modified(|registry| {
        outcome =
            registry.record(spec, result.as_ref().map(|()| versions).map_err(ToString::to_string));
        matches!(outcome, Outcome::Changed | Outcome::Rebound)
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
