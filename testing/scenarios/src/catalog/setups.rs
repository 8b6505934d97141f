//! The set-ups of docs/guides/networking.md and docs/guides/deployment.md, with twelve nodes each.
//!
//! Each ends with `id-cli peers --json` on every host, and with `id-cli doctor` on the first and the last.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::poll;
use serde_json::Value;

use super::{
    Bound, PATIENCE, PRIVATE, Scenario,
    Tier::{self, Ci, Release},
    converge, leak,
};
use crate::{
    network::{DOCKER_SUBNET, NODE_PORT, Nat, Router, Site, addr},
    report::Finding,
    world::World,
};

const N_HOSTS: usize = 12;
const BIND: [&str; 2] = ["--bind", "0.0.0.0:4433"];
/// A published port that differs from the bound one, so that no peer can observe it.
const OTHER_PORT: u16 = 14433;

type Setup = fn(&mut World) -> Result<()>;

#[rustfmt::skip]
const SETUPS: &[(Tier, &str, Setup, &str)] = &[
    (Ci,      "forwarded-port", forwarded_port, "all behind NAT, one with a forwarded port"),
    (Release, "own-relay",      own_relay,      "all behind NAT, and a relay with a token"),
    (Release, "public",         public,         "the public network behind NAT; the lab's relay and DHT stand in for the internet's"),
    (Release, "relay-only",     relay_only,     "no UDP except DNS; all start together by the ticket printed at start"),
    (Release, "proxy",          proxy,          "only an HTTP proxy leads to the relay"),
    (Release, "offline",        offline,        "mDNS only"),
    (Release, "subnets",        subnets,        "three routed subnets"),
    (Release, "own-dht",        own_dht,        "two nodes serve the DHT"),
    (Release, "host-network",   host_network,   "one port, and the same docker0 on each host"),
    (Release, "published",      published,      "containers that publish the bound port"),
    (Release, "advertised",     advertised,     "containers that publish another port, with --advertise"),
    (Release, "one-to-one-nat", one_to_one_nat, "VMs with the same inner address behind 1:1 NAT"),
];

pub(super) fn scenarios() -> impl Iterator<Item = Scenario> {
    SETUPS.iter().map(|&(tier, name, setup, shows)| Scenario {
        tier,
        name: format!("setup-{name}").leak(),
        shows: format!("{shows}: errors of `peers --json` and `doctor`").leak(),
        runs_alone: false,
        bound: Bound::None,
        n_hosts: N_HOSTS,
        run: leak(move |world| setup(world).map(|()| Finding::count(0))),
    })
}

fn forwarded_port(world: &mut World) -> Result<()> {
    world.move_home(1, Nat::Forwarding(NODE_PORT))?;
    (2..=N_HOSTS).try_for_each(|host| world.move_home(host, Nat::Usual))?;
    world.start(1, &[&PRIVATE[..], &BIND].concat())?;
    join(world, &world.outer_reference(1)?, &PRIVATE)?;
    await_outer_addrs(world, &[1])?;
    verify(world, |to| to == 1)
}

fn own_relay(world: &mut World) -> Result<()> {
    mixed_nats(world)?;
    join_by_relay(world)
}

fn public(world: &mut World) -> Result<()> {
    mixed_nats(world)?;
    world.start_dht()?;
    let relay = world.start_own_relay()?;
    world.start_together(&hosts_from(1), &["--relay", &relay])?;
    verify(world, |_| true)
}

fn relay_only(world: &mut World) -> Result<()> {
    world.network().filter("udp dport != 53 drop")?;
    join_by_relay(world)
}

fn proxy(world: &mut World) -> Result<()> {
    let proxy = world.start_proxy()?;
    world.allow_only_proxy()?;
    world.set_variable("HTTPS_PROXY", &proxy);
    join_by_relay(world)
}

fn offline(world: &mut World) -> Result<()> {
    world.start_together(&hosts_from(1), &["--no-dht", "--no-relay"])?;
    verify(world, |_| true)
}

fn subnets(world: &mut World) -> Result<()> {
    for hosts in hosts_from(1).chunks(4) {
        let subnet = format!("10.80.{}", hosts[0]);
        world.add_site(Site { router: Router::Open, subnet, hosts: hosts.to_vec() })?;
    }
    world.start(1, &[&PRIVATE[..], &BIND].concat())?;
    join(world, &world.outer_reference(1)?, &PRIVATE)?;
    verify(world, |_| true)
}

fn own_dht(world: &mut World) -> Result<()> {
    world.mute_mdns()?;
    let servers = [1, 2].map(|host| format!("{}:6881", addr(host)));
    let bootstrap = servers.join(",");
    let flags = ["--no-relay", "--dht-bootstrap", &bootstrap];
    for (host, server) in (1..).zip(&servers) {
        world.start(host, &[&flags[..], &["--dht-server", server]].concat())?;
    }
    world.start_together(&hosts_from(3), &flags)?;
    verify(world, |_| true)
}

fn host_network(world: &mut World) -> Result<()> {
    world.mute_mdns()?;
    let flags = [&PRIVATE[..], &BIND].concat();
    world.start(1, &flags)?;
    join(world, &world.ticket(1)?, &flags)?;
    verify(world, |_| true)
}

fn published(world: &mut World) -> Result<()> {
    without_advertise(world, Nat::Forwarding(NODE_PORT), DOCKER_SUBNET)
}

fn one_to_one_nat(world: &mut World) -> Result<()> {
    without_advertise(world, Nat::OneToOne, "10.0.2")
}

fn without_advertise(world: &mut World, nat: Nat, subnet: &str) -> Result<()> {
    (1..=N_HOSTS).try_for_each(|host| world.add_site(Site::behind(nat, subnet, host)))?;
    let flags = [&PRIVATE[..], &BIND].concat();
    world.start(1, &flags)?;
    join(world, &world.outer_reference(1)?, &flags)?;
    await_outer_addrs(world, &hosts_from(1))?;
    verify(world, |_| true)
}

fn advertised(world: &mut World) -> Result<()> {
    for host in 1..=N_HOSTS {
        world.add_site(Site::behind(Nat::Forwarding(OTHER_PORT), DOCKER_SUBNET, host))?;
        start_advertising(world, host)?;
    }
    verify(world, |_| true)
}

/// A container's published port differs from the port that it binds. Checks that `doctor` on
/// another host reports the unreachable peer, and that its advice works.
pub(super) fn unadvertised(world: &mut World) -> Result<Finding> {
    for host in [1, 2] {
        world.add_site(Site::behind(Nat::Forwarding(OTHER_PORT), DOCKER_SUBNET, host))?;
    }
    start_advertising(world, 1)?;
    world.start(2, &[&PRIVATE[..], &BIND, &["--bootstrap", &world.ticket(1)?]].concat())?;
    verify(world, |to| to == 1)?;
    world.kill(&[2]);
    start_advertising(world, 2)?;
    await_outer_addrs(world, &[2])?;
    verify_host(world, 1, |_| true).map(|()| Finding::count(0))
}

/// Times the table of `id-cli peers` beside a peer that drops inbound connections.
pub(super) fn table_beside_firewall(world: &mut World) -> Result<Finding> {
    world.set_firewall(2, "meta l4proto udp ct state new drop")?;
    super::start_through_first(world, &PRIVATE)?;
    verify(world, |to| to != 2)?;
    let start = Instant::now();
    let (table, code) = world.cli(1, &["peers"])?;
    let took = start.elapsed();
    let is_up = |host| table.lines().any(|it| it.contains(&addr(host)) && it.contains(" up "));
    ensure!(code == Some(0) && world.running().into_iter().all(is_up), "{code:?}:\n{table}");
    Ok(Finding::took(took))
}

fn start_advertising(world: &mut World, host: usize) -> Result<()> {
    let outer = world.network().outer_addr(host);
    let first = (host > 1).then(|| world.ticket(1)).transpose()?;
    let mut flags = [&PRIVATE[..], &BIND, &["--advertise", &outer]].concat();
    flags.extend(first.iter().flat_map(|ticket| ["--bootstrap", ticket]));
    world.start(host, &flags)
}

fn mixed_nats(world: &mut World) -> Result<()> {
    (1..=N_HOSTS).try_for_each(|host| world.move_home(host, [Nat::Usual, Nat::Strict][host % 2]))
}

fn join_by_relay(world: &mut World) -> Result<()> {
    let relay = world.start_own_relay()?;
    let flags = [&PRIVATE[..], &["--relay", &relay]].concat();
    world.start(1, &flags)?;
    join(world, &world.ticket(1)?, &flags)?;
    // id-cli finds the token in the node's data directory.
    world.set_variable("ID_RELAY_TOKEN", "");
    converge(world)?;
    world.await_stable(Duration::from_secs(10), PATIENCE)?;
    verify(world, |_| true)
}

fn join(world: &mut World, peer: &str, flags: &[&str]) -> Result<()> {
    world.start_together(&hosts_from(2), &[flags, &["--bootstrap", peer]].concat()).map(drop)
}

fn hosts_from(first: usize) -> Vec<usize> {
    (first..=N_HOSTS).collect()
}

/// Waits until all tables hold the outer addresses of `hosts`.
fn await_outer_addrs(world: &World, hosts: &[usize]) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    for host in world.running() {
        let mut missing: Vec<_> = hosts.iter().map(|it| world.network().outer_addr(*it)).collect();
        poll(deadline, Duration::from_millis(200), || {
            let table = world.get(host, "/peers.json")?;
            missing.retain(|addr| !table.contains(addr));
            Ok(missing.is_empty().then_some(()))
        })?;
        ensure!(missing.is_empty(), "host {host} never learns {missing:?}");
    }
    Ok(())
}

/// Checks the listing of every host. `is_dialable` says which hosts the others must be able to
/// dial.
fn verify(world: &mut World, is_dialable: fn(usize) -> bool) -> Result<()> {
    converge(world)?;
    let world = &*world;
    // Check three hosts at a time, because each crawl waits 5 s for a peer that can't be dialled.
    for hosts in world.running().chunks(3) {
        thread::scope(|scope| {
            let spawn = |&host| scope.spawn(move || verify_host(world, host, is_dialable));
            let checks: Vec<_> = hosts.iter().map(spawn).collect();
            checks.into_iter().try_for_each(|check| check.join().expect("checks don't panic"))
        })?;
    }
    world.ensure_no_false_events()
}

fn verify_host(world: &World, host: usize, is_dialable: fn(usize) -> bool) -> Result<()> {
    let (json, code) = world.cli(host, &["peers", "--json"])?;
    ensure!(code == Some(0), "`peers` on host {host} exits with {code:?}");
    let json: Value = serde_json::from_str(&json)?;
    let peers = json["peers"].as_array().context("no peers")?;
    ensure!(peers.len() == world.n_hosts(), "host {host} lists {} peers", peers.len());
    let mut n_failed = 0;
    for other in world.running() {
        let id = world.id(other)?;
        let peer = peers.iter().find(|peer| peer["node_id"] == id).unwrap_or(&Value::Null);
        let status = if other == host || is_dialable(other) { "answered" } else { "failed" };
        let is_right = peer["status"] == status && peer["state"] == "here";
        let seen = ["status", "state", "error_message", "dialled"].map(|it| peer[it].to_string());
        ensure!(is_right, "host {host} should list {other} as {status}: {}", seen.join(" "));
        n_failed += usize::from(status == "failed");
    }
    if host == 1 || host == world.n_hosts() { verify_doctor(world, host, n_failed) } else { Ok(()) }
}

fn verify_doctor(world: &World, host: usize, n_failed: usize) -> Result<()> {
    let report = world.doctor(host, &[])?.json;
    let mut steps = report["steps"].as_array().into_iter().flatten();
    let step = steps.find(|step| step["step"] == "peers").context("no step `peers`")?;
    let has = |text: &Value, part: &str| text.as_str().is_some_and(|text| text.contains(part));
    let count = format!("{n_failed} of {} listed peers can't be dialled", world.n_hosts() - 1);
    let is_right = match n_failed {
        0 => step["verdict"] == "ok",
        _ => has(&report["cause"], &count) && has(&step["advice"], "--advertise"),
    };
    ensure!(is_right, "doctor on host {host}: {}\n{step}", report["cause"]);
    Ok(())
}
