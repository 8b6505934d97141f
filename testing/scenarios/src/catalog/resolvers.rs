//! Name servers that come late, or are others than before.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::Result;
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, agreed_since, since};
use crate::{
    network::{Dns, Nat, RELAY_NAME},
    report::Finding,
    world::World,
};

const PEERS: &str = "peers.lab.example";
/// How long nodes are without names. Origin: by then they ask as rarely as they ever do.
const WITHOUT: Duration = Duration::from_secs(40);

/// This machine is told to ask somebody else, as when it joins another network.
pub(super) fn changed(world: &mut World) -> Result<Finding> {
    start_without_names(world, Dns::Refused)?;
    publish_first(world)?;
    thread::sleep(WITHOUT);
    let changed_at = SystemTime::now();
    world.set_dns(2, Dns::Served)?;
    agreed_since(world, &[1, 2], changed_at)
}

/// The server that it is told to ask starts after the node.
pub(super) fn late(world: &mut World) -> Result<Finding> {
    start_without_names(world, Dns::Served)?;
    thread::sleep(WITHOUT);
    publish_first(world)?;
    agreed_since(world, &[1, 2], SystemTime::now())
}

/// The name server that a home router announces is at a link-local address.
pub(super) fn link_local(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.set_dns(2, Dns::LinkLocal)?;
    world.start(1, &["--no-dht"])?;
    let peer = world.reference(1)?;
    world.start_link_local_dns(PEERS, &peer)?;
    world.start(2, &["--no-dht", "--bootstrap-dns", PEERS])?;
    let started_at = world.started_at(2)?;
    agreed_since(world, &[1, 2], started_at)
}

/// The only peer of a record is gone, and then the record is. Nobody looks for that peer any longer.
pub(super) fn removed(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.set_dns(2, Dns::Served)?;
    world.start(1, &["--no-dht"])?;
    publish_first(world)?;
    world.start(2, &["--no-dht", "--bootstrap-dns", PEERS])?;
    if let Err(gaps) = world.await_agreement(&[1, 2], PATIENCE)? {
        return Ok(Finding::timed_out(gaps));
    }
    world.kill(&[1]);
    world.start_dns("others.lab.example", "nothing")?;
    let removed_at = SystemTime::now();
    let forgotten = poll(Instant::now() + PATIENCE, REST, || {
        let status = world.describe_channels(2)?;
        Ok(status.contains("dns: no TXT record").then(SystemTime::now))
    })?;
    Ok(match forgotten {
        Some(at) => Finding::took(since(removed_at, at)),
        None => Finding::timed_out(world.describe_channels(2)?),
    })
}

fn start_without_names(world: &mut World, dns: Dns) -> Result<()> {
    world.mute_mdns()?;
    world.set_dns(2, dns)?;
    world.start(1, &["--no-dht"])?;
    world.start(2, &["--no-dht", "--bootstrap-dns", PEERS])
}

fn publish_first(world: &mut World) -> Result<()> {
    let peer = world.reference(1)?;
    world.start_dns(PEERS, &peer)
}

/// Two homes whose only way is a relay, and the relay has a name.
pub(super) fn relay(world: &mut World) -> Result<Finding> {
    let url = format!("http://{RELAY_NAME}:3340");
    for host in [1, 2] {
        world.move_home(host, Nat::Strict)?;
        world.set_dns(host, Dns::BlackHole)?;
    }
    world.start_relay()?;
    world.start_dns_with_relay()?;
    let flags = ["--no-dht", "--relay", url.as_str()];
    world.start(1, &flags)?;
    // The id only: it is at the relay, if anywhere.
    let peer = world.id(1)?;
    world.start(2, &[&flags[..], &["--bootstrap", &peer]].concat())?;
    thread::sleep(WITHOUT);
    let changed_at = SystemTime::now();
    for host in [1, 2] {
        world.set_dns(host, Dns::Served)?;
    }
    match world.await_new_neighbours(&[1, 2], changed_at, PATIENCE)? {
        Some(met_at) => Ok(Finding::took(since(changed_at, met_at))),
        None => Ok(Finding::timed_out(format!("after {PATIENCE:?}"))),
    }
}
