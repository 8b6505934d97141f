//! How soon operators know that a machine is missing, wherever they look; and whom Prometheus finds.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, swarm::REST};
use serde_json::Value;

use super::PATIENCE;
use crate::{report::Finding, world::World};

const OFFICE: [&str; 4] = ["--topic", "office", "--topic-secret", "blue"];
/// How long a goodbye may take to be told.
const GOODBYE: Duration = Duration::from_secs(1);

/// One of six machines is killed, and another one stopped.
pub(super) fn missing_machine(world: &mut World) -> Result<Finding> {
    let n_hosts = world.n_hosts();
    let all: Vec<usize> = (1..n_hosts).collect();
    world.start_together(&all, &OFFICE)?;
    world.start_watching(1)?;
    world.start(n_hosts, &OFFICE)?;
    let last = format!("up n{n_hosts:02}");
    await_true(|| Ok(world.noted(1, &last).is_some()))?.context("no event comes")?;
    // Whoever dies as it joins is watched by fewer, and may take the news of others with it.
    let everybody: Vec<usize> = (1..=n_hosts).collect();
    if let Err(gaps) = world.await_agreement(&everybody, PATIENCE)? {
        return Ok(Finding::timed_out(gaps));
    }
    await_true(|| is_watched(world, 2))?.context("it doesn't win enough neighbours")?;

    world.kill(&[2]);
    let killed_at = Instant::now();
    let Some(()) = await_true(|| is_shown(world, "n02", "lost"))? else {
        return Ok(Finding::timed_out("it isn't shown everywhere"));
    };
    let took = killed_at.elapsed();
    let (_, exit_code) = world.cli(1, &["peers", "--expect", "n02"])?;
    ensure!(exit_code == Some(3), "--expect isn't missing it: {exit_code:?}");

    let stopped_at = SystemTime::now();
    world.stop(&[3])?;
    await_true(|| is_shown(world, "n03", "left"))?.context("a goodbye isn't shown everywhere")?;
    let told_at = world.noted(1, "left n03").context("it was told")?;
    let goodbye = told_at.duration_since(stopped_at).context("it was told before")?;
    Ok(Finding::took(took)
        .also_within("the goodbye", goodbye, GOODBYE)
        .noting(format!("the goodbye of another after {:.2} s", goodbye.as_secs_f64())))
}

/// Whether three others would notice at once that the node on `host` is silent.
fn is_watched(world: &World, host: usize) -> Result<bool> {
    let metrics = world.get(host, "/metrics")?;
    let n_neighbours = metrics.lines().find_map(|it| it.strip_prefix("id_neighbours "));
    Ok(n_neighbours.context("no metric `id_neighbours`")?.parse::<usize>()? >= 3)
}

/// Whether `peers`, JSON, the page, the metrics and a command all have been told.
fn is_shown(world: &World, name: &str, state: &str) -> Result<bool> {
    let document: Value = serde_json::from_str(&world.get(1, "/peers.json")?)?;
    let gone = document["gone"].as_array().context("no array `gone`")?;
    if !gone.iter().any(|peer| peer["name"] == name && peer["state"] == state) {
        // `peers` would dial it, and wait for an answer.
        return Ok(false);
    }
    let (table, _) = world.cli(1, &["peers"])?;
    let is_row = |line: &str| line.starts_with(name) && line.contains(state);
    Ok(table.lines().any(is_row)
        && world.get(1, "/peers")?.contains(&format!(">{state}<"))
        && world.get(1, "/metrics")?.contains(&format!("id_gone_peers{{state=\"{state}\"}} 1"))
        && world.noted(1, &format!("{state} {name}")).is_some())
}

/// Six nodes serve their metrics to the others, and a seventh comes.
pub(super) fn prometheus(world: &mut World) -> Result<Finding> {
    const HTTP: u16 = 9479;
    let http = format!("0.0.0.0:{HTTP}");
    let flags = [&OFFICE[..], &["--http", &http, "--tag", "app/odd.key=\u{e9}\""]].concat();
    let n_hosts = world.n_hosts();
    let first: Vec<usize> = (1..n_hosts).collect();
    let names = |hosts: &[usize]| hosts.iter().map(|it| format!("n{it:02}")).collect::<Vec<_>>();
    world.start_together(&first, &flags)?;
    world.start_prometheus(1, HTTP)?;
    let wanted = names(&first);
    await_true(|| Ok(world.scraped(1, true) == wanted))?
        .with_context(|| format!("it scrapes {:?}", world.scraped(1, true)))?;
    let joined_at = Instant::now();
    world.start(n_hosts, &flags)?;
    let wanted = names(&(1..=n_hosts).collect::<Vec<_>>());
    let Some(()) = await_true(|| Ok(world.scraped(1, true) == wanted))? else {
        return Ok(Finding::timed_out(format!("it scrapes {:?}", world.scraped(1, true))));
    };
    let took = joined_at.elapsed();
    world.kill(&[2]);
    world.stop(&[3])?;
    await_true(|| Ok(world.scraped(1, false) == ["n02"]))?
        .with_context(|| format!("down are {:?}", world.scraped(1, false)))?;
    Ok(Finding::took(took)
        .noting(format!("{n_hosts} nodes are scraped; one that is killed is down")))
}

fn await_true(is_true: impl Fn() -> Result<bool>) -> Result<Option<()>> {
    poll(Instant::now() + PATIENCE, REST, || Ok(is_true()?.then_some(())))
}
