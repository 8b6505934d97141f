//! The phases of a testnet, and their figures.

use std::{
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail};
use id_harness::{
    swarm::{Node, Swarm},
    tables::{self, Proof},
    usage::Usage,
};

use super::{
    costs::{Costs, Reading},
    rest::{self, Profile, Windows},
};

/// Starts nodes, waits until they know each other, and measures what they cost. No node is queried meanwhile, because
/// queries cause traffic.
pub(super) fn settle(
    swarm: &mut Swarm,
    cli: &Path,
    n_nodes: u16,
    limit: Duration,
    windows: Windows,
) -> Result<Profile> {
    let start = Reading::take(swarm)?;
    start_all(swarm, n_nodes)?;
    let last_start = Instant::now() - last(swarm).started_at.elapsed().unwrap_or_default();
    agree(swarm, cli, limit)?;
    let profile = rest::watch(swarm, windows, &start, last_start)?;
    let Profile { rss_mib, private_mib, changes_per_min, .. } = profile;
    print_costs("settling", &profile.first);
    print_costs("at rest", &profile.rest);
    println!("  neighbours    {changes_per_min:.2} won or lost a minute by each node at rest");
    println!("  memory        {rss_mib:.1} MiB per node at rest, {private_mib:.1} of it private");
    Ok(profile)
}

fn start_all(swarm: &mut Swarm, n_nodes: u16) -> Result<()> {
    let started = Instant::now();
    for number in 1..=n_nodes {
        swarm.start(&format!("n{number:02}"))?;
    }
    println!("{n_nodes} nodes, started one after another within {}", secs(started.elapsed()));
    let served_after = swarm.nodes().iter().map(|node| node.served_after.as_secs_f64());
    println!("  served after  {} s from exec", spread(served_after));
    Ok(())
}

/// Queries every node; each table must be right.
pub(super) fn prove(swarm: &Swarm, cli: &Path, limit: Duration) -> Result<()> {
    print_proof(&tables::prove(swarm, cli, Instant::now() + limit)?);
    Ok(())
}

/// Waits until all logs say that all know all.
fn agree(swarm: &mut Swarm, cli: &Path, limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    let Some(agreed_at) = tables::await_logs(swarm, deadline)? else {
        // Says who misses whom.
        tables::prove(swarm, cli, deadline)?;
        bail!(LOGS_ARE_SILENT);
    };
    let usages: Vec<Usage> = swarm.nodes().iter().filter_map(Node::usage).collect();
    let last = last(swarm);
    let agreed_after = since(last.started_at, agreed_at);
    println!(
        "  agreement     {} after the last start, every table holds every other",
        secs(agreed_after)
    );
    println!("  last node     {}", joined(swarm, last)?);
    print_usage(&usages);
    Ok(())
}

pub(super) fn join(swarm: &mut Swarm, cli: &Path, limit: Duration) -> Result<()> {
    println!("one more joins");
    swarm.start("joiner")?;
    let deadline = Instant::now() + limit;
    let agreed_at = tables::await_logs(swarm, deadline)?;
    let proof = tables::prove(swarm, cli, deadline)?;
    let agreed_at = agreed_at.context(LOGS_ARE_SILENT)?;

    let joiner = last(swarm);
    println!("  joiner        {}", joined(swarm, joiner)?);
    println!("  agreement     {} after its start", secs(since(joiner.started_at, agreed_at)));
    print_proof(&proof);
    Ok(())
}

pub(super) fn leave(swarm: &mut Swarm, cli: &Path, limit: Duration) -> Result<()> {
    // One from the middle: neither the one that all were told of, nor the one that came last.
    let index = swarm.nodes().len() / 2;
    println!("{} is stopped with SIGTERM", swarm.nodes()[index].name);
    let (told_at, told) = (SystemTime::now(), Instant::now());
    let gone = swarm.stop_one(index)?;
    let ended_after = told.elapsed();
    let deadline = told + limit;
    let forgotten_at = tables::await_forgotten(swarm, &gone.id, deadline)?;
    let proof = tables::prove(swarm, cli, deadline)?;
    let forgotten_at = forgotten_at.context(LOGS_ARE_SILENT)?;

    println!("  ended         {} after the signal", secs(ended_after));
    println!("  forgotten     {} after the signal, by all", secs(since(told_at, forgotten_at)));
    print_proof(&proof);
    Ok(())
}

const LOGS_ARE_SILENT: &str = "the tables are right, but the logs don't say since when";

/// What a node needed to hold all others.
fn joined(swarm: &Swarm, node: &Node) -> Result<String> {
    let holds_since = node.log.holds_since(&swarm.others(node)).context(LOGS_ARE_SILENT)?;
    let after_start = secs(since(node.started_at, holds_since));
    let after_neighbour = match node.log.first_neighbour_at() {
        Some(up_at) => secs(since(up_at, holds_since)),
        None => "-".to_owned(),
    };
    Ok(format!(
        "holds all {after_neighbour} after its first neighbour, {after_start} after its start"
    ))
}

fn last(swarm: &Swarm) -> &Node {
    &swarm.nodes()[swarm.nodes().len() - 1]
}

/// From `start` to `end`; zero if the end came first, as it may for two events of one instant.
fn since(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}

fn print_usage(usages: &[Usage]) {
    let rss = usages.iter().map(Usage::rss_mib);
    let cpu = usages.iter().map(|usage| usage.cpu.as_secs_f64());
    println!("  memory        {} MiB per node (RSS)", spread(rss));
    println!("  processor     {} s per node since its start", spread(cpu));
}

fn print_costs(when: &str, costs: &Costs) {
    println!("  {when:<13} {costs} per node, over {}", secs(costs.over));
}

pub(super) fn print_sources() {
    println!("\nTimes are from the nodes' own logs, which have microseconds and one clock.");
    println!("The queries are the proof that what the logs say is what a client is told.");
}

fn print_proof(proof: &Proof) {
    let each = proof.took / proof.n_queries.max(1);
    println!("  proof         {} queries by id-cli agree, {} each", proof.n_queries, secs(each));
}

fn secs(duration: Duration) -> String {
    format!("{:.3} s", duration.as_secs_f64())
}

/// Least, median and most of some figures.
fn spread(figures: impl Iterator<Item = f64>) -> String {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    let Some(max) = figures.last() else {
        return "-".to_owned();
    };
    let (min, median) = (figures[0], figures[figures.len() / 2]);
    format!("min {min:.2}, median {median:.2}, max {max:.2}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_is_independent_of_the_order() {
        assert_eq!(spread([3.0, 1.0, 2.0].into_iter()), "min 1.00, median 2.00, max 3.00");
    }

    #[test]
    fn spread_of_nothing_is_unknown() {
        assert_eq!(spread(std::iter::empty()), "-");
    }
}
