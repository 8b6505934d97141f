//! Nodes that find each other by the DHT alone.

use std::{
    thread,
    time::{Duration, SystemTime},
};

use anyhow::Result;

use super::{PATIENCE, agreed_since, since};
use crate::lab::{
    report::Finding,
    world::{DhtServers, NO_LIBTORRENT, World, has_libtorrent},
};

const THREE: [usize; 3] = [1, 2, 3];
const TWELVE: [usize; 12] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12];
/// How long nodes are left to a squatter before another joins. Origin: what they wrote at their start is read for two
/// minutes at most.
const UNDER_FIRE: Duration = Duration::from_secs(130);
/// Where the stock peer runs, or the fourth node.
const FOURTH: usize = 4;
/// Where a squatter runs beside four nodes.
const FIFTH: usize = 5;
/// Where a dead writer runs, or a squatter.
const THIRTEENTH: usize = 13;

pub(super) fn dht_three(world: &mut World) -> Result<Finding> {
    by_dht(world, DhtServers::Mainline, &[])
}

pub(super) fn dht_three_no_relay(world: &mut World) -> Result<Finding> {
    by_dht(world, DhtServers::Mainline, &["--relay", "disabled"])
}

pub(super) fn dht_late(world: &mut World) -> Result<Finding> {
    late(world, DhtServers::Mainline)
}

pub(super) fn dht_mixed(world: &mut World) -> Result<Finding> {
    beside_stock_peer(world, DhtServers::Mainline)
}

pub(super) fn libtorrent_three(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| by_dht(world, DhtServers::Libtorrent, &[]))
}

pub(super) fn half_libtorrent_three(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| by_dht(world, DhtServers::HalfLibtorrent, &[]))
}

pub(super) fn libtorrent_late(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| late(world, DhtServers::Libtorrent))
}

pub(super) fn libtorrent_mixed(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| beside_stock_peer(world, DhtServers::Libtorrent))
}

pub(super) fn libtorrent_dead_writer(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| {
        enter(world, DhtServers::Libtorrent)?;
        world.start_dead_writer(THIRTEENTH)?;
        start_all(world, &TWELVE, &[])
    })
}

pub(super) fn libtorrent_squatted(world: &mut World) -> Result<Finding> {
    twelve_beside_squatter(world, &[])
}

/// The squatter announces more slots than libtorrent has room for.
pub(super) fn libtorrent_crowded(world: &mut World) -> Result<Finding> {
    twelve_beside_squatter(world, &["--announce", "600"])
}

pub(super) fn libtorrent_squatted_late(world: &mut World) -> Result<Finding> {
    where_libtorrent_is(world, |world| {
        enter(world, DhtServers::Libtorrent)?;
        world.start_squatter(FIFTH, &[])?;
        join_late(world, UNDER_FIRE)
    })
}

fn twelve_beside_squatter(world: &mut World, flags: &[&str]) -> Result<Finding> {
    where_libtorrent_is(world, |world| {
        enter(world, DhtServers::Libtorrent)?;
        world.start_squatter(THIRTEENTH, flags)?;
        start_all(world, &TWELVE, &[])
    })
}

fn where_libtorrent_is(
    world: &mut World,
    show: impl FnOnce(&mut World) -> Result<Finding>,
) -> Result<Finding> {
    if has_libtorrent() { show(world) } else { Ok(Finding::skipped(NO_LIBTORRENT)) }
}

/// Leaves the DHT as the only way to meet.
fn enter(world: &mut World, servers: DhtServers) -> Result<()> {
    world.mute_mdns()?;
    world.start_dht_of(servers)
}

fn by_dht(world: &mut World, servers: DhtServers, flags: &[&str]) -> Result<Finding> {
    enter(world, servers)?;
    start_all(world, &THREE, flags)
}

fn start_all(world: &mut World, hosts: &[usize], flags: &[&str]) -> Result<Finding> {
    let started_at = world.start_together(hosts, flags)?;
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

fn late(world: &mut World, servers: DhtServers) -> Result<Finding> {
    enter(world, servers)?;
    join_late(world, Duration::ZERO)
}

/// A fourth node joins three that have agreed `after` so long.
fn join_late(world: &mut World, after: Duration) -> Result<Finding> {
    world.start_together(&THREE, &[])?;
    if let Err(gaps) = world.await_agreement(&THREE, PATIENCE)? {
        return Ok(Finding::timed_out(format!("the first three never agreed: {gaps}")));
    }
    thread::sleep(after);
    world.start(FOURTH, &[])?;
    let started_at = world.started_at(FOURTH)?;
    agreed_since(world, &[&THREE[..], &[FOURTH]].concat(), started_at)
}

fn beside_stock_peer(world: &mut World, servers: DhtServers) -> Result<Finding> {
    enter(world, servers)?;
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
