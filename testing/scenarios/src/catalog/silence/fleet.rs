//! A scheduler whose ephemeral workers come and go.

use std::{fs, time::Instant};

use anyhow::{Context, Result, ensure};

use super::{
    CONFIG, HUB as SCHEDULER, RULES, active_alerts, api, await_agreement, headline, invitation,
    until,
};
use crate::{catalog::standing::await_standing, report::Finding, world::World};

const HTTP: [&str; 2] = ["--http", "0.0.0.0:9479"];
/// How long after a fault its alert may become pending, in seconds. Origin: detection takes about
/// 5 s, and Prometheus scrapes and evaluates each second.
const ALERT_LIMIT_SECS: u64 = 12;

/// Starts the scheduler, and returns the workers' invitation.
fn start(world: &mut World) -> Result<String> {
    world.start(SCHEDULER, &[&["init", "office"], &HTTP[..]].concat())?;
    invitation(world, SCHEDULER, &["--name", "ci", "--reusable"])
}

fn await_metric(world: &World, line: &str) -> Result<()> {
    until(line, || Ok(world.get(SCHEDULER, "/metrics")?.lines().any(|it| it == line)))
}

/// Checks that the scheduler's surfaces show no fault, and only count the `n_gone` workers.
fn ensure_well(world: &World, n_gone: usize) -> Result<()> {
    let line = headline(world, SCHEDULER)?;
    ensure!(line.starts_with("All is well"), "{line}");
    let [table, notes] = world.expect(SCHEDULER, &["peers", "--local", "--tag", "role=ci"], 0)?;
    ensure!(!table.contains(" lost ") && !table.contains(" left "), "{table}");
    ensure!(notes.contains(&format!("{n_gone} ephemeral member")), "{notes}");
    let gone = world.document(SCHEDULER, &["peers", "--local"])?["gone"].take();
    ensure!(gone.as_array().is_some_and(|it| it.len() == n_gone), "{gone}");
    let targets = world.get(SCHEDULER, "/targets")?;
    ensure!(!targets.contains("\"lost\""), "{targets}");
    let metrics = world.get(SCHEDULER, "/metrics")?;
    let mut unreachable = metrics.lines().filter(|it| it.contains("state=\"unreachable\""));
    ensure!(unreachable.all(|it| it.ends_with(" 0")), "{metrics}");
    Ok(())
}

/// One worker crashes, and the last one stops normally. Then the last instance of a service crashes,
/// and the last worker vanishes.
pub(in crate::catalog) fn empties(world: &mut World) -> Result<Finding> {
    let reusable = start(world)?;
    let idle = [&["join", &reusable, "--tag", "role=ci"], &HTTP[..]].concat();
    let serving = [&idle[..], &["--service", "job=80,check=none"]].concat();
    world.start_together(&[2, 3], &serving)?;
    await_agreement(world, &[SCHEDULER, 2, 3])?;
    world.forget(2)?;
    await_metric(world, "id_lost_ephemeral_members 1")?;
    ensure_well(world, 1)?;
    let (diagnosis, _) = world.cli(SCHEDULER, &["doctor"])?;
    ensure!(
        diagnosis.contains("1 peer in its table") && !diagnosis.contains(" lost"),
        "{diagnosis}"
    );

    world.stop(&[3])?;
    await_standing(world, SCHEDULER, "alone")?;
    ensure_well(world, 2)?;
    world.stop(&[SCHEDULER])?;
    world.start(SCHEDULER, &[])?;
    await_standing(world, SCHEDULER, "alone")?;
    ensure_well(world, 2)?;

    world.start(2, &serving)?;
    world.start(4, &idle)?;
    await_agreement(world, &[SCHEDULER, 2, 4])?;
    world.kill(&[2]);
    let down = "1 service down: ○ job 0/1 up. If job is no longer needed, id-cli forget ";
    until("the service is down", || Ok(headline(world, SCHEDULER)?.starts_with(down)))?;
    await_metric(world, "id_service_instances{service=\"job\",state=\"unreachable\"} 1")?;
    world.kill(&[4]);
    await_standing(world, SCHEDULER, "isolated")?;
    world.expect(SCHEDULER, &["peers", "--local"], 3)?;
    // An observer on the same machine is a neighbour, but says nothing about the line.
    world.cli(SCHEDULER, &["peers", "--gossip", "--min-peers", "3", "--timeout", "8"])?;
    world.expect(SCHEDULER, &["peers", "--local"], 3)?;
    Ok(Finding::count(0))
}

/// Prometheus applies the manual's rules to the scheduler, while `n_workers` come and go, a third by
/// crashing. No alert may even be pending, so no length of the run would fire one. Then a permanent
/// member crashes, and the scheduler is cut off.
pub(in crate::catalog) fn is_silent(world: &mut World, n_workers: usize) -> Result<Finding> {
    const LAST: usize = 2;
    const PERMANENT: usize = 3;
    let reusable = start(world)?;
    let path = world.file("alerts.yml");
    fs::write(&path, RULES)?;
    let global = format!("global: {{ evaluation_interval: 1s }}\nrule_files: [{path:?}]\n");
    let flags = ["join", &reusable, "--tag", "role=ci"];
    world.start(LAST, &flags)?;
    await_agreement(world, &[SCHEDULER, LAST])?;
    world.start_prometheus_with(SCHEDULER, &(global + &CONFIG.replace("15s", "1s")))?;
    until("Prometheus scrapes it", || Ok(world.scraped(SCHEDULER, true) == ["n01"]))?;

    let (slots, mut n_crashed) = (Vec::from_iter(LAST + 1..=world.n_hosts()), 0);
    for wave in Vec::from_iter(1..n_workers).chunks(slots.len()) {
        let hosts = &slots[..wave.len()];
        world.start_together(hosts, &flags)?;
        let ids = hosts.iter().map(|host| world.id(*host)).collect::<Result<Vec<_>>>()?;
        until("the scheduler lists the wave", || {
            let listed = world.get(SCHEDULER, "/peers.json")?;
            Ok(ids.iter().all(|id| listed.contains(id)))
        })?;
        let stopping = hosts.iter().zip(wave).filter(|(_, n)| !n.is_multiple_of(3));
        let stopping: Vec<_> = stopping.map(|(host, _)| *host).collect();
        n_crashed += hosts.len() - stopping.len();
        world.stop(&stopping)?;
        hosts.iter().try_for_each(|host| world.forget(*host))?;
    }
    until("one worker remains", || {
        let peers = world.document(SCHEDULER, &["peers", "--local"])?["peers"].take();
        Ok(peers.as_array().is_some_and(|it| it.len() == 2))
    })?;
    world.stop(&[LAST])?;
    await_standing(world, SCHEDULER, "alone")?;
    ensure_well(world, n_workers)?;
    // By the third such scrape, the rules have been evaluated on the first.
    until("Prometheus has seen the empty fleet", || {
        Ok(!query(world, "sum_over_time(id_standing%7Bstate=%22alone%22%7D%5B1h%5D)%3E2")?
            .is_empty())
    })?;
    let alerts = query(world, "count_over_time(ALERTS%5B1h%5D)")?;
    ensure!(alerts.is_empty(), "churn has caused these alerts: {alerts:?}");

    world.forget(LAST)?;
    world.start(LAST, &flags)?;
    let permanent = invitation(world, SCHEDULER, &["--name", "db"])?;
    world.start(PERMANENT, &[&["join", &permanent], &HTTP[..]].concat())?;
    await_agreement(world, &[SCHEDULER, LAST, PERMANENT])?;
    until("Prometheus scrapes both", || Ok(world.scraped(SCHEDULER, true) == ["db", "n01"]))?;
    world.kill(&[PERMANENT]);
    await_pending(world, &["IdMemberMissing db", "IdNodeDown db"])?;
    world.cut(&[SCHEDULER])?;
    await_pending(world, &["IdNodeIsolated n01"])?;
    Ok(Finding::count(0).noting(format!("{n_crashed} of {n_workers} workers have crashed")))
}

/// Returns the labels of each series in the result of a URL-encoded query.
fn query(world: &World, query: &str) -> Result<Vec<serde_json::Value>> {
    let data =
        api(world, &format!("query?query={query}")).context("Prometheus does not respond")?;
    let series = data["result"].as_array().context("no array `result`")?;
    Ok(series.iter().map(|it| it["metric"].clone()).collect())
}

/// Waits until the conditions of the `alerts` are met, and fails if that is late.
fn await_pending(world: &World, alerts: &[&str]) -> Result<()> {
    let start = Instant::now();
    until(&format!("{alerts:?} are pending"), || {
        let active = active_alerts(world)?;
        Ok(alerts.iter().all(|alert| active.contains(&format!("{alert} (pending)"))))
    })?;
    let took = start.elapsed();
    ensure!(took.as_secs() < ALERT_LIMIT_SECS, "{alerts:?} are pending only after {took:?}");
    Ok(())
}
