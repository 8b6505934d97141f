//! Nodes that find each other by the DHT alone.

use std::time::SystemTime;

use anyhow::Result;

use super::{PATIENCE, agreed_since, since};
use crate::{
    report::Finding,
    world::{DhtServers, World},
};

const THREE: [usize; 3] = [1, 2, 3];
const TWELVE: [usize; 12] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12];
/// Where the stock peer runs, or the fourth node.
const FOURTH: usize = 4;
/// Where a dead writer runs, or a squatter.
const THIRTEENTH: usize = 13;

pub(super) fn dht_three(world: &mut World) -> Result<Finding> {
    by_dht(world, DhtServers::Mainline)
}

pub(super) fn libtorrent_three(world: &mut World) -> Result<Finding> {
    by_dht(world, DhtServers::Libtorrent)
}

pub(super) fn libtorrent_dead_writer(world: &mut World) -> Result<Finding> {
    enter(world, DhtServers::Libtorrent)?;
    world.start_dead_writer(THIRTEENTH)?;
    start_all(world, &TWELVE)
}

pub(super) fn libtorrent_squatted(world: &mut World) -> Result<Finding> {
    twelve_beside_squatter(world, &[])
}

/// The squatter announces more slots than libtorrent has room for.
pub(super) fn libtorrent_crowded(world: &mut World) -> Result<Finding> {
    twelve_beside_squatter(world, &["--announce", "600"])
}

fn twelve_beside_squatter(world: &mut World, flags: &[&str]) -> Result<Finding> {
    enter(world, DhtServers::Libtorrent)?;
    world.start_squatter(THIRTEENTH, flags)?;
    start_all(world, &TWELVE)
}

/// Leaves the DHT as the only way to meet.
fn enter(world: &mut World, servers: DhtServers) -> Result<()> {
    world.mute_mdns()?;
    world.start_dht_of(servers)
}

fn by_dht(world: &mut World, servers: DhtServers) -> Result<Finding> {
    enter(world, servers)?;
    start_all(world, &THREE)
}

fn start_all(world: &mut World, hosts: &[usize]) -> Result<Finding> {
    let started_at = world.start_together(hosts, &[])?;
    let agreed = agreed_since(world, hosts, started_at)?;
    Ok(agreed.noting(describe_first_neighbours(world, hosts, started_at)))
}

/// How long nodes had none.
fn describe_first_neighbours(world: &World, hosts: &[usize], start: SystemTime) -> String {
    let met = hosts.iter().filter_map(|host| world.first_neighbour_at(*host));
    let mut waits: Vec<f64> = met.map(|at| since(start, at).as_secs_f64()).collect();
    waits.sort_by(f64::total_cmp);
    match (waits.first(), waits.last()) {
        (Some(first), Some(last)) if waits.len() == hosts.len() => {
            format!("the first had a neighbour after {first:.1} s, the last after {last:.1} s")
        }
        _ => format!("{} of {} have had a neighbour", waits.len(), hosts.len()),
    }
}

/// A fourth node joins three that have agreed.
pub(super) fn dht_late(world: &mut World) -> Result<Finding> {
    enter(world, DhtServers::Mainline)?;
    world.start_together(&THREE, &[])?;
    if let Err(gaps) = world.await_agreement(&THREE, PATIENCE)? {
        return Ok(Finding::timed_out(format!("the first three never agreed: {gaps}")));
    }
    world.start(FOURTH, &[])?;
    let started_at = world.started_at(FOURTH)?;
    agreed_since(world, &[&THREE[..], &[FOURTH]].concat(), started_at)
}

pub(super) fn dht_mixed(world: &mut World) -> Result<Finding> {
    enter(world, DhtServers::Mainline)?;
    world.start_stock_peer(FOURTH)?;
    let started_at = world.start_together(&THREE, &[])?;
    let agreed = agreed_since(world, &THREE, started_at)?;
    let Some(met_at) = world.await_stock_neighbour(PATIENCE)? else {
        return Ok(Finding::timed_out(format!("nobody met the stock peer; {}", agreed.note)));
    };
    Ok(agreed
        .at_least(since(started_at, met_at))
        .noting("until the stock peer has a neighbour too"))
}
