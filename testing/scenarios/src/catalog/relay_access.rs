//! Access to a relay: proxies, tokens and rate limits.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, PRIVATE, converge};
use crate::{
    network::Dns,
    report::Finding,
    world::{CREDENTIALS, World},
};

/// Runs nodes that can resolve and reach the relay only through a proxy. Counts the lines of their
/// trace-level logs that contain credentials.
pub(super) fn proxy(world: &mut World) -> Result<Finding> {
    let (relay, proxy) = (world.start_own_relay()?, world.start_proxy()?);
    world.allow_only_proxy()?;
    [1, 2].into_iter().try_for_each(|host| world.set_dns(host, Dns::BlackHole))?;
    world.set_variable("HTTPS_PROXY", &proxy);
    world.set_variable("RUST_LOG", "trace");
    meet(world, &relay)?;
    world.set_variable("ID_RELAY_TOKEN", "");
    // `status` dials by itself, whereas `ping` would use the node's connection.
    ensure!(world.cli(1, &["status", "n02"])?.1 == Some(0), "id-cli doesn't reach its peer");
    let report = world.doctor(1, &[])?;
    ensure!(report.exit_code == Some(0), "{}", report.json["cause"]);
    world.set_variable("NO_PROXY", ".lab.example");
    let (_, code) = world.cli(1, &["status", "n02", "--timeout", "2"])?;
    ensure!(code != Some(0), "NO_PROXY is ignored");
    let logs = world.all_logs()?;
    let leaks = logs.lines().filter(|line| CREDENTIALS.iter().any(|it| line.contains(it)));
    Ok(Finding::count(leaks.clone().count()).noting(leaks.take(1).collect::<String>()))
}

/// A proxy is configured, but the relay can only be reached directly. The relay starts after the
/// first node.
pub(super) fn unneeded_proxy(world: &mut World) -> Result<Finding> {
    let proxy = world.start_proxy()?;
    world.network().filter("meta l4proto udp drop")?;
    world.set_variable("HTTPS_PROXY", &proxy);
    let relay = world.relay_on(3);
    let flags = [&PRIVATE[..], &["--relay", &relay]].concat();
    world.start(1, &flags)?;
    world.start_relay_on(3)?;
    world.start(2, &[&flags[..], &["--bootstrap", &world.ticket(1)?]].concat())?;
    super::agreed_since(world, &[1, 2], world.started_at(2)?)
}

pub(super) fn wrong_token(world: &mut World) -> Result<Finding> {
    let relay = world.start_own_relay()?;
    world.set_variable("ID_RELAY_TOKEN", "wrong");
    world.start(1, &[&PRIVATE[..], &["--relay", &relay]].concat())?;
    let report = world.doctor(1, &[])?;
    let cause = report.json["cause"].as_str().unwrap_or_default();
    ensure!(report.json["fault"] == "relay" && cause.contains("not authorized"), "{cause}");
    let n_warnings = world.all_logs()?.matches("relay_denied").count();
    ensure!(n_warnings == 1, "the node warns {n_warnings} times");
    Ok(Finding::took(report.took).noting(cause))
}

pub(super) fn rate_limit(world: &mut World) -> Result<Finding> {
    world.network().filter("meta l4proto udp drop")?;
    let (relay, start) = (world.start_relay_with(&["--rate-limit", "8000"])?, Instant::now());
    meet(world, &relay)?;
    let warned = poll(start + PATIENCE, REST, || {
        Ok(world.all_logs()?.contains("rate-limiting this endpoint").then(|| start.elapsed()))
    })?;
    warned.map(Finding::took).context("no node logs the rate limit")
}

fn meet(world: &mut World, relay: &str) -> Result<()> {
    let flags = [&PRIVATE[..], &["--relay", relay]].concat();
    world.start(1, &flags)?;
    world.start(2, &[&flags[..], &["--bootstrap", &world.ticket(1)?]].concat())?;
    converge(world)
}
