//! Runs the TCP or HTTP check of one service. Its output goes to the log, and is never announced.

use std::{pin::pin, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::future::{Either, select};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use tracing::{info, warn};

use super::{
    registry::{Outcome, Registry},
    spec::{Check, Spec},
};

/// Timeout of a check. Origin: twice Kubernetes' default.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for the check that confirms a change. Origin: a guess; HAProxy's `fastinter`.
const CONFIRM_DELAY: Duration = Duration::from_secs(1);

pub(super) async fn run(spec: Spec, registry: watch::Sender<Registry>) {
    if spec.check == Check::None {
        return;
    }
    let service = spec.name.to_string();
    loop {
        let (started, mut outcome) = (Instant::now(), Outcome::Unchanged);
        let result = timeout(TIMEOUT, check(&spec)).await.ok().context("timed out").flatten();
        registry.send_if_modified(|registry| {
            outcome = registry.record(&spec, result.is_ok());
            outcome == Outcome::Changed
        });
        let mut delay = spec.interval;
        match (outcome, result) {
            (Outcome::Unchanged, _) => {}
            (Outcome::Unconfirmed, _) => delay = delay.min(CONFIRM_DELAY),
            (Outcome::Changed, Ok(())) => info!(event = "service_up", service, "check passed"),
            (Outcome::Changed, Err(error)) => {
                warn!(event = "service_failing", service, backend = %spec.backend, %error, "check failed");
            }
        }
        sleep_until(started + delay).await;
    }
}

async fn check(spec: &Spec) -> Result<()> {
    let stream = TcpStream::connect(spec.backend).await?;
    let Check::Http(path) = &spec.check else { return Ok(()) };
    let request = Request::get(path.as_str())
        .header(header::HOST, spec.backend.to_string())
        .header(header::USER_AGENT, "id-node")
        .header(header::CONNECTION, "close")
        .body(String::new())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let status = match select(pin!(sender.send_request(request)), connection).await {
        Either::Left((response, _)) => response?.status(),
        Either::Right((_, response)) => response.await?.status(),
    };
    ensure!(status.is_success(), "HTTP status {status}");
    Ok(())
}
