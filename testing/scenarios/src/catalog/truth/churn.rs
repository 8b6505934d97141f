//! Many machines that are revoked or vanish, and what remains of them.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{
    OBSERVER,
    surfaces::{alerts, metrics, script},
};
use crate::{
    catalog::{
        roster::{await_agreement, await_one_network, office, until},
        standing::invitation,
    },
    report::Finding,
    world::World,
};

/// Revokes the running machine on the last host `n` times. Counts the events that any member has
/// about another, and the revocations that it does not get exactly one event for.
pub(crate) fn revocations(world: &mut World, n: usize) -> Result<Finding> {
    let (last, members) = (world.n_hosts(), Vec::from_iter(1..world.n_hosts()));
    office(world, members.len())?;
    let follow = |host: &usize| {
        let curl = format!("exec curl -sN {}/events", world.http_addr(*host)?);
        let stream = world.start_shell(*host, &curl)?;
        stream.hear(&["start"]).map(|_| stream)
    };
    let streams = members.iter().map(follow).collect::<Result<Vec<_>>>()?;
    for round in 0..n {
        let name = format!("stolen-{round}");
        world.start(last, &["join", &invitation(world, 1, &["--name", &name])?])?;
        await_agreement(world, &Vec::from_iter(1..=last))?;
        world.expect(1, &["revoke", &name], 0)?;
        await_one_network(world, &members, &[last])?;
        world.forget(last)?;
    }
    let mut faults = Vec::new();
    for (host, stream) in members.iter().zip(&streams) {
        let events = stream.said().into_iter().skip(1).flat_map(|it| serde_json::from_str(&it));
        let (mut n_revoked, events) = (0, events.collect::<Vec<Value>>());
        for event in events {
            let is_stolen = event["name"].as_str().is_some_and(|it| it.starts_with("stolen-"));
            match (event["event"].as_str(), event["state"].as_str()) {
                (Some("lost"), Some("revoked")) if is_stolen => n_revoked += 1,
                (Some("up" | "changed"), _) if is_stolen => {}
                _ => faults.push(format!("host {host}: {event}")),
            }
        }
        faults.extend((n_revoked != n).then(|| format!("host {host}: {n_revoked} are revoked")));
    }
    Ok(Finding::count(faults.len()).noting(faults.join("\n")))
}

/// Starts workers with a lease of 10 s in waves, and kills them. The observer is the only other node.
pub(crate) fn autoscaling(world: &mut World, n_workers: usize) -> Result<Finding> {
    const HTTP: [&str; 2] = ["--http", "0.0.0.0:9479"];
    world.start(1, &[&["init", "office"], &HTTP[..]].concat())?;
    world.start(
        OBSERVER,
        &[&["join", &invitation(world, 1, &["--name", "n02"])?], &HTTP[..]].concat(),
    )?;
    let reusable = invitation(world, 1, &["--name", "worker", "--reusable", "--lease", "10s"])?;
    let flags = [&["join", &reusable, "--service", "job=80,check=none"], &HTTP[..]].concat();
    let (workers, mut at_peak) = (Vec::from_iter(3..=world.n_hosts()), String::new());
    for _ in 0..n_workers / workers.len() {
        world.start_together(&workers, &flags)?;
        await_agreement(world, &Vec::from_iter(1..=world.n_hosts()))?;
        at_peak = metrics(world)?;
        workers.iter().try_for_each(|host| world.forget(*host))?;
    }
    let traces = "{ peers -v --json; id-cli services --json; id-cli members --json | jq .members
        web /peers.json; web /targets; web /peers; } | grep -c worker-";
    until("no surface has a worker", || Ok(script(world, traces)? == "0"))?;
    let firing = alerts(world, &at_peak)?;
    ensure!(firing.is_empty(), "alerts fire: {firing}");
    world.stop(&[1, OBSERVER])?;
    for host in [1, OBSERVER] {
        let known = fs::read(world.data_dir(host).join("known"))?;
        ensure!(!String::from_utf8_lossy(&known).contains("worker-"), "host {host} saves workers");
    }
    Ok(Finding::count(0))
}
