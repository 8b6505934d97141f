//! Outside services that are slow, silent or broken: the DHT, name servers and firewalls.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, PRIVATE, agreed_since};
use crate::{
    network::{Dns, Nat, Network, addr},
    report::Finding,
    world::{Hostility, World},
};

const SEED: &str = "seed.lab.example";

/// One of the DHT's routers responds with a malformed request. Each node has received that before the
/// next starts.
pub(super) fn malformed_put(world: &mut World) -> Result<Finding> {
    let (hosts, servers) = ([1, 2, 3], Network::dht_servers());
    hosts.into_iter().try_for_each(|host| world.move_home(host, Nat::Usual))?;
    world.start_dht_at(&servers[1..])?;
    world.start_hostile_dht(Hostility::MalformedPut, &servers[..1])?;
    let relay = world.start_relay()?;
    for host in hosts {
        world.start(host, &["--relay", &relay])?;
        let hit = poll(Instant::now() + PATIENCE, REST, || {
            let senders = world.printed("hostile-dht", "request")?;
            // The first request is a ping from another socket.
            let is_hit = |ip: &&String| senders.iter().filter(|it| it == ip).count() > 1;
            Ok((senders.iter().filter(is_hit).collect::<BTreeSet<_>>().len() == host).then_some(()))
        })?;
        hit.context("a node never queried the hostile router")?;
    }
    let finding = agreed_since(world, &hosts, world.started_at(3)?)?;
    ensure!(!world.all_logs()?.contains("panicked"), "a node has panicked");
    for host in hosts {
        let crawl = world.document(host, &["peers"])?;
        let peers = crawl["peers"].as_array().map_or(0, Vec::len);
        ensure!(crawl["crawl"]["complete"] == true && peers == hosts.len(), "{crawl}");
    }
    Ok(finding)
}

pub(super) fn slow_dht(world: &mut World) -> Result<Finding> {
    world.impair(0, Duration::from_millis(750))?;
    world.mute_mdns()?;
    world.start_dht()?;
    let started_at = world.start_together(&[1, 2], &["--relay", "disabled"])?;
    agreed_since(world, &[1, 2], started_at)
}

/// Counts the requests beyond ten a minute, and then checks that the nodes notice the DHT's return.
pub(super) fn silent_dht(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.start_hostile_dht(Hostility::Silent, &Network::dht_servers())?;
    world.start_together(&[1, 2], &["--relay", "disabled"])?;
    let n_requests_after = |secs| {
        thread::sleep(Duration::from_secs(secs));
        world.printed("hostile-dht", "request").map(|it| it.len())
    };
    let (before, after) = (n_requests_after(10)?, n_requests_after(30)?);
    world.end_helper("hostile-dht");
    world.start_dht()?;
    super::converge(world)?;
    Ok(Finding::count((after - before).saturating_sub(10)))
}

/// Only the slower first name server knows the names, as with a VPN.
pub(super) fn second_name_server(world: &mut World) -> Result<Finding> {
    start_seed(world)?;
    let txt = format!("--txt=txt.{SEED}={}", world.reference(1)?);
    world.serve_zone(&[format!("--a={SEED}={}", addr(1)), txt, "--delay=150".to_owned()])?;
    world.help(1, "router", &["dns", "--bind", &format!("{}:53", addr(1))])?;
    for (host, flag) in
        [(2, format!("--bootstrap={SEED}:4433")), (3, format!("--bootstrap-dns=txt.{SEED}"))]
    {
        world.set_dns(host, Dns::Served)?;
        world.append_etc(host, "resolv.conf", format!("nameserver {}", addr(1)))?;
        world.start(host, &[&PRIVATE[..], &[&flag]].concat())?;
    }
    agreed_since(world, &[1, 2, 3], world.started_at(3)?)
}

/// The name has a dot and exists only in the search domain, where its AAAA query fails.
pub(super) fn search_list(world: &mut World) -> Result<Finding> {
    start_seed(world)?;
    world.serve_zone(&[format!("--a=hub.site.corp={}", addr(1)), "--fail=hub.site.corp".into()])?;
    world.set_dns(2, Dns::Served)?;
    world.append_etc(2, "resolv.conf", "search corp")?;
    join(world, "hub.site")
}

pub(super) fn hosts_file(world: &mut World) -> Result<Finding> {
    start_seed(world)?;
    world.set_dns(2, Dns::BlackHole)?;
    world.append_etc(2, "hosts", b"# B\xfcro")?;
    world.append_etc(2, "hosts", format!("{} {SEED}", addr(1)))?;
    join(world, SEED)
}

/// Counts the advertised addresses that are withdrawn. The name does not exist in the search domain.
pub(super) fn server_failure(world: &mut World) -> Result<Finding> {
    const OUTER: &str = "10.77.9.9";
    world.set_dns(1, Dns::Served)?;
    world.serve_zone(&[format!("--a={SEED}={OUTER}")])?;
    world.start(1, &[&PRIVATE[..], &["--advertise", SEED]].concat())?;
    world.serve_zone(&[format!("--fail={SEED}")])?;
    world.append_etc(1, "resolv.conf", "search lan")?;
    let failed = poll(Instant::now() + 2 * PATIENCE, REST, || {
        Ok(world.all_logs()?.contains("cannot resolve the advertised").then_some(()))
    })?;
    failed.context("the name was not resolved again")?;
    let is_kept =
        world.get(1, "/peers.json")?.contains(OUTER) && !world.all_logs()?.contains("no A or AAAA");
    Ok(Finding::count(usize::from(!is_kept)))
}

pub(super) fn one_open_port(world: &mut World) -> Result<Finding> {
    for host in [1, 2] {
        world.set_firewall(host, "udp dport != 4433 drop")?;
    }
    start_seed(world)?;
    join(world, &addr(1))
}

fn start_seed(world: &mut World) -> Result<()> {
    world.mute_mdns()?;
    world.start(1, &[&PRIVATE[..], &["--bind=0.0.0.0:4433"]].concat())
}

fn join(world: &mut World, host: &str) -> Result<Finding> {
    let flags = ["--bind=0.0.0.0:4433", &format!("--bootstrap={host}:4433")];
    world.start(2, &[&PRIVATE[..], &flags].concat())?;
    agreed_since(world, &[1, 2], world.started_at(2)?)
}
