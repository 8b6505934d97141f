//! Hosts with many networks, with two, and without IPv4.

use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, agreed_since, since};
use crate::{report::Finding, world::World};

/// The host of containers is known by `id-cli ticket`, which holds as many addresses as an announcement.
pub(super) fn ticket_of_container_host(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.network().add_container_bridges(1)?;
    world.start(1, &["--no-dht"])?;
    let ticket = world.cli_ticket(1)?;
    world.start(2, &["--no-dht", "--bootstrap", &ticket])?;
    let started_at = world.started_at(2)?;
    agreed_since(world, &[1, 2], started_at)
}

/// Every host has them.
pub(super) fn mdns_among_container_hosts(world: &mut World) -> Result<Finding> {
    for host in 1..=world.n_hosts() {
        world.network().add_container_bridges(host)?;
    }
    meet_by_mdns(world, &["--no-dht"])
}

/// A ticket has room for eight addresses, and nine interfaces have no carrier. Only the one behind them leads to the other
/// host.
pub(super) fn ticket_of_host_with_dead_interfaces(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.network().add_dead_interfaces(1)?;
    world.move_to_annex(2, 1)?;
    world.start(1, &["--no-dht"])?;
    let ticket = world.cli_ticket(1)?;
    world.start(2, &["--no-dht", "--bootstrap", &ticket])?;
    let started_at = world.started_at(2)?;
    agreed_since(world, &[1, 2], started_at)
}

/// The first host is in all networks, and the only one that each of the others can find.
pub(super) fn mdns_in_many_lans(world: &mut World) -> Result<Finding> {
    world.network().give_each_a_network()?;
    let hosts: Vec<usize> = (1..=world.n_hosts()).collect();
    let started_at = world.start_together(&hosts, &["--no-dht"])?;
    let found = poll(Instant::now() + PATIENCE, REST, || {
        world.follow_logs()?;
        let n_found = world.held(1, &hosts).len();
        Ok((n_found == hosts.len() - 1).then(SystemTime::now))
    })?;
    Ok(match found {
        Some(at) => Finding::took(since(started_at, at)),
        None => Finding::timed_out(world.who_misses_whom(&hosts)),
    })
}

pub(super) fn mdns_in_second_lan(world: &mut World) -> Result<Finding> {
    world.move_to_annex(2, 1)?;
    meet_by_mdns(world, &["--no-dht"])
}

pub(super) fn mdns_by_ipv6(world: &mut World) -> Result<Finding> {
    world.network().drop_v4()?;
    meet_by_mdns(world, &["--no-dht"])
}

/// A node and an endpoint that uses iroh's own lookup.
pub(super) fn mdns_with_stock(world: &mut World) -> Result<Finding> {
    let started_at = SystemTime::now();
    world.start_stock_mdns(2)?;
    world.start(1, &["--no-dht"])?;
    let Some(found_at) = world.await_stock_find(1, PATIENCE)? else {
        return Ok(Finding::timed_out("iroh's lookup doesn't find the node"));
    };
    let deadline = Instant::now() + PATIENCE;
    let found = poll(deadline, REST, || {
        let is_found = world.describe_channels(1)?.contains("mdns: found 1 peer");
        Ok(is_found.then(SystemTime::now))
    })?;
    Ok(match found {
        Some(at) => Finding::took(since(started_at, at.max(found_at))),
        None => Finding::timed_out("the node doesn't find iroh's lookup"),
    })
}

fn meet_by_mdns(world: &mut World, flags: &[&str]) -> Result<Finding> {
    // As long as an interface takes to be usable.
    std::thread::sleep(Duration::from_millis(500));
    let hosts: Vec<usize> = (1..=world.n_hosts()).collect();
    let started_at = world.start_together(&hosts, flags)?;
    agreed_since(world, &hosts, started_at)
}
