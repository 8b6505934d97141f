//! Private networks: who sees them, and whom they send packets to.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, agreed_since};
use crate::{
    network::{Dns, Network, addr},
    report::Finding,
    third_parties,
    world::World,
};

pub(super) fn private(world: &mut World) -> Result<Finding> {
    let blue = ["--topic", "office", "--topic-secret", "blue"];
    let red = ["--topic", "office", "--topic-secret", "red"];
    world.start_dht()?;
    world.start(1, &blue)?;
    world.start(3, &red)?;
    // Told of a member of the other network too, which is more than an outsider should know.
    let peers = format!("{},{}", world.reference(1)?, world.reference(3)?);
    world.start(2, &[&blue[..], &["--bootstrap", &peers]].concat())?;
    world.start(4, &[&red[..], &["--bootstrap", &peers]].concat())?;
    for network in [[1, 2], [3, 4]] {
        if let Err(gaps) = world.await_agreement(&network, PATIENCE)? {
            return Ok(Finding::timed_out(format!("a network of its own isn't found: {gaps}")));
        }
    }
    thread::sleep(Duration::from_secs(10));
    world.follow_logs()?;
    let foreign = [([1, 2], [3, 4]), ([3, 4], [1, 2])];
    let n_foreign: usize = foreign
        .iter()
        .flat_map(|(own, others)| own.map(|host| world.held(host, others).len()))
        .sum();
    let n_told = world.n_told_to_outsider(3, 1)?;
    let note = format!("in tables {n_foreign}, told to an outsider who knows the address {n_told}");
    Ok(Finding::count(n_foreign + n_told).noting(note))
}

pub(super) fn private_dht(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.start_dht()?;
    for host in [1, 2, 3] {
        world.set_dns(host, Dns::BlackHole)?;
    }
    let servers = Network::dht_servers()[..2].join(",");
    let started_at = world.start_together(&[1, 2, 3], &["--dht-bootstrap", &servers])?;
    agreed_since(world, &[1, 2, 3], started_at)
}

/// Two of them serve the DHT in which all meet.
pub(super) fn own_dht(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    let servers = [1, 2].map(|host| format!("{}:6881", addr(host)));
    let bootstrap = servers.join(",");
    for (host, server) in [1, 2].into_iter().zip(&servers) {
        world.start(host, &["--dht-server", server, "--dht-bootstrap", &bootstrap])?;
    }
    world.start(3, &["--dht-bootstrap", &bootstrap])?;
    let started_at = world.started_at(3)?;
    agreed_since(world, &[1, 2, 3], started_at)
}

/// The only server of a DHT gets another address, which its name follows; and somebody new comes.
pub(super) fn moved_dht(world: &mut World) -> Result<Finding> {
    const NAME: &str = "dht.lab.example";
    world.mute_mdns()?;
    let servers = Network::dht_servers();
    let (old, new) = (&servers[0], &servers[1]);
    let ip_of = |server: &str| server.split(':').next().unwrap_or_default().to_owned();
    for host in [1, 2, 3] {
        world.set_dns(host, Dns::Served)?;
    }
    world.start_dns_with(NAME, &ip_of(old))?;
    world.start_dht_at(std::slice::from_ref(old))?;
    let flags = ["--dht-bootstrap", &format!("{NAME}:6881")];
    world.start_together(&[1, 2], &flags)?;
    if let Err(gaps) = world.await_agreement(&[1, 2], PATIENCE)? {
        return Ok(Finding::timed_out(gaps));
    }
    world.start_dht_at(std::slice::from_ref(new))?;
    world.start_dns_with(NAME, &ip_of(new))?;
    let moved_at = SystemTime::now();
    world.start(3, &flags)?;
    agreed_since(world, &[1, 2, 3], moved_at)
}

/// Both servers of a DHT start when neither can find the other, and each is the only one that another node knows.
pub(super) fn early_dht_servers(world: &mut World) -> Result<Finding> {
    const NAME: &str = "others.lab.example";
    world.mute_mdns()?;
    for host in [1, 2] {
        world.set_dns(host, Dns::Served)?;
    }
    // One knows the other by a name, which nobody can tell yet.
    let servers = [1, 2].map(|host| format!("{}:6881", addr(host)));
    let others = format!("{NAME}:6881");
    for (host, server) in [1, 2].into_iter().zip(&servers) {
        world.start(host, &["--dht-server", server, "--dht-bootstrap", &others])?;
    }
    world.start_dns_with(NAME, &addr(1))?;
    let told_at = SystemTime::now();
    for (host, server) in [3, 4].into_iter().zip(&servers) {
        world.start(host, &["--dht-bootstrap", server])?;
    }
    agreed_since(world, &[1, 2, 3, 4], told_at)
}

pub(super) fn no_third_party(world: &mut World) -> Result<Finding> {
    world.start_dht()?;
    third_parties::watch(world.network())?;
    let secret = ["--topic-secret", "blue"];
    world.start(1, &secret)?;
    let peer = world.reference(1)?;
    world.start_together(&[2, 3], &[&secret[..], &["--bootstrap", &peer]].concat())?;
    if let Err(gaps) = world.await_agreement(&[1, 2, 3], PATIENCE)? {
        return Ok(Finding::timed_out(gaps));
    }
    thread::sleep(Duration::from_secs(20));
    let seen = third_parties::seen()?;
    // A count of none is worth something only if the watch sees what is there.
    world.start(4, &[])?;
    let asked = poll(Instant::now() + PATIENCE, REST, || {
        Ok(Some(third_parties::seen()?).filter(|now| now.len() > seen.len()))
    })?;
    let asked = asked.context("a node of the public network wasn't seen to ask anyone")?;
    let control = format!("control: a node of the public network asks {} at once", asked.len());
    Ok(Finding::count(seen.len()).noting(seen.join("\n")).noting(control))
}

/// How long to watch. Origin: `mainline` changes what it does after 15 minutes.
const WATCHED: Duration = Duration::from_secs(20 * 60);

pub(super) fn contacts_of_public_node(world: &mut World) -> Result<Finding> {
    contacts(world, &[])
}

pub(super) fn contacts_of_private_node(world: &mut World) -> Result<Finding> {
    contacts(world, &["--topic-secret", "blue"])
}

fn contacts(world: &mut World, flags: &[&str]) -> Result<Finding> {
    world.start_dht()?;
    third_parties::watch(world.network())?;
    world.start(1, flags)?;
    thread::sleep(WATCHED);
    let seen = third_parties::seen()?;
    Ok(Finding::count(seen.len()).noting(seen.join("\n")))
}
