//! Set-ups that are broken on purpose, each in one way: `id-cli doctor` must name that way and no other.
//!
//! All of them have everything else that a node can use: a DHT, a relay, a peer, the local network.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Bound, PRIVATE};
use crate::{
    network::{DHT_HOST, Dns, Network, addr},
    report::Finding,
    third_parties,
    world::{Hostility, Report, World},
};

/// How long a doctor may take. Origin: ours; whoever waits for one is in a hurry.
pub(super) const BOUND: Bound = Bound::Within(Duration::from_secs(15));

const SICK: usize = 1;
const WELL: usize = 2;

pub(super) fn healthy(world: &mut World) -> Result<Finding> {
    let flags = start_both(world)?;
    let running = judge(&world.doctor(SICK, &strs(&flags))?, None)?;
    world.stop(&[SICK])?;
    let without = judge(&world.doctor(SICK, &strs(&flags))?, None)?;
    let took = without.value().with_context(|| format!("without a node: {}", without.note))?;
    let running = running.at_least(Duration::from_secs_f64(took));
    Ok(running.noting(format!("without a running node: {}", without.note)))
}

/// Without a flag, a doctor examines the node that runs, and asks nobody whom that one doesn't ask.
pub(super) fn private(world: &mut World) -> Result<Finding> {
    const BLUE: [&str; 4] = ["--topic", "office", "--topic-secret", "blue"];
    // Both are there, and a private network uses neither.
    prepare(world)?;
    world.start(WELL, &BLUE)?;
    let peer = world.reference(WELL)?;
    world.start(SICK, &[&BLUE[..], &["--bootstrap", &peer]].concat())?;
    third_parties::watch(world.network())?;
    let verdict = judge(&world.doctor(SICK, &[])?, None)?;
    let asked = third_parties::seen()?;
    ensure!(asked.is_empty(), "it sends packets to {}", asked.join(", "));
    // That says something only if the watch sees who is asked.
    world.doctor(SICK, &[&BLUE[..], &["--no-dht=false"]].concat())?;
    ensure!(!third_parties::seen()?.is_empty(), "nobody saw it ask the DHT");
    Ok(verdict)
}

pub(super) fn no_dns(world: &mut World) -> Result<Finding> {
    world.set_dns(SICK, Dns::BlackHole)?;
    let flags = start_both(world)?;
    super::standing::await_standing(world, SICK, "member")?;
    let connected = world.doctor(SICK, &strs(&flags))?.json;
    ensure!(connected["fault"].is_null(), "a connected node needs no names: {connected}");
    world.stop(&[WELL])?;
    // The stopped bootstrap peer is a second fault.
    judge_all(&world.doctor(SICK, &strs(&flags))?, &["dns", "peers"])
}

pub(super) fn no_udp(world: &mut World) -> Result<Finding> {
    let relay = prepare(world)?;
    world.start(WELL, &["--relay", &relay])?;
    let ticket = world.ticket(WELL)?;
    world.block_udp(SICK)?;
    let flags = ["--relay", &relay, "--bootstrap", &ticket];
    world.start(SICK, &flags)?;
    judge(&world.doctor(SICK, &flags)?, Some("udp"))
}

/// The bootstrap peer is given by host alone. First nothing runs there, then a node with another secret.
pub(super) fn bootstrap_host(world: &mut World) -> Result<Finding> {
    let host = format!("{}:4433", addr(WELL));
    world.start(SICK, &[&PRIVATE[..], &["--no-mdns", "--bootstrap", &host]].concat())?;
    let cause = world.doctor(SICK, &[])?.json["cause"].to_string();
    ensure!(cause.contains("cause is peers") && cause.contains(&host), "{cause}");
    world.start(WELL, &["--topic", "office", "--topic-secret", "red", "--bind", &host])?;
    judge(&world.doctor(SICK, &[])?, Some("membership"))
}

pub(super) fn dead_dht(world: &mut World) -> Result<Finding> {
    world.start_hostile_dht(Hostility::Silent, &Network::dht_servers())?;
    let relay = world.start_relay()?;
    let flags = start_through(world, &relay)?;
    judge(&world.doctor(SICK, &strs(&flags))?, Some("dht"))
}

pub(super) fn relay_down(world: &mut World) -> Result<Finding> {
    world.start_dht()?;
    let nobody = format!("http://{}:3340", addr(DHT_HOST));
    let flags = start_through(world, &nobody)?;
    judge(&world.doctor(SICK, &strs(&flags))?, Some("relay"))
}

pub(super) fn newer_peer(world: &mut World) -> Result<Finding> {
    let relay = prepare(world)?;
    let peer = world.start_newer_peer(WELL)?;
    let flags = ["--relay", &relay, "--bootstrap", &peer];
    world.start(SICK, &flags)?;
    judge(&world.doctor(SICK, &flags)?, Some("versions"))
}

pub(super) fn full_disk(world: &mut World) -> Result<Finding> {
    let relay = prepare(world)?;
    world.start(WELL, &["--relay", &relay])?;
    let peer = world.reference(WELL)?;
    world.use_small_disk(SICK)?;
    world.set_disk_full(SICK, true)?;
    judge(&world.doctor(SICK, &["--relay", &relay, "--bootstrap", &peer])?, Some("data_dir"))
}

/// A DHT and a relay, whose URL is returned.
fn prepare(world: &mut World) -> Result<String> {
    world.start_dht()?;
    world.start_relay()
}

/// Both nodes, with all that there can be. Returns the settings of the one that is to be looked at.
fn start_both(world: &mut World) -> Result<Vec<String>> {
    let relay = prepare(world)?;
    start_through(world, &relay)
}

fn start_through(world: &mut World, relay: &str) -> Result<Vec<String>> {
    world.start(WELL, &["--relay", relay])?;
    let flags =
        ["--relay".to_owned(), relay.to_owned(), "--bootstrap".to_owned(), world.reference(WELL)?];
    world.start(SICK, &strs(&flags))?;
    Ok(flags.to_vec())
}

fn strs(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

/// That fault, and no other.
fn judge(report: &Report, fault: Option<&str>) -> Result<Finding> {
    judge_all(report, fault.as_slice())
}

/// Expects exactly these faults, with the first as the cause.
fn judge_all(report: &Report, expected: &[&str]) -> Result<Finding> {
    let Report { json, exit_code, took } = report;
    let steps = json["steps"].as_array().map_or(&[][..], Vec::as_slice);
    let of_verdict = |verdict: &str| -> Vec<&Value> {
        steps.iter().filter(|step| step["verdict"] == verdict).collect()
    };
    let faults: Vec<&str> =
        of_verdict("fault").iter().filter_map(|step| step["step"].as_str()).collect();
    let fault = expected.first().copied();
    let expected_code = if fault.is_some() { 3 } else { 0 };
    let is_right = faults == expected && json["fault"] == Value::from(fault);
    if !is_right || *exit_code != Some(expected_code) || steps.is_empty() {
        let (faults, warnings) = (of_verdict("fault"), of_verdict("warning"));
        return Ok(Finding::failed(format!(
            "{expected:?} was expected; exit code {exit_code:?}, faults {faults:#?}, warnings {warnings:#?}"
        )));
    }
    let cause = json["cause"].as_str().unwrap_or_default();
    Ok(Finding::took(*took).noting(cause))
}
