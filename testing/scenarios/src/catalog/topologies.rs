//! The topologies of the simulation, built from namespaces and processes.
//!
//! The invariant: tables converge, no live peer is reported gone, neighbours stop changing, and every node detects a crash.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use id_harness::topology::{Gateway, Topology};

use super::{
    PATIENCE, PRIVATE, Scenario,
    Tier::{Bench, Ci, Release},
    converge, leak, within,
};
use crate::{
    network::{NODE_PORT, Nat, Router, Site},
    report::Finding,
    world::World,
};

const MAX_HOSTS: usize = 16;
/// A sample of the topologies that the simulation sweeps.
const SEEDS: [u64; 3] = [7, 10, 20];
/// The time without a neighbour change after which a network is at rest. Origin: twice the timeout of a dial.
const QUIET: Duration = Duration::from_secs(20);
/// Bytes per second that a hub may send and receive for each spoke at rest, including headers.
const MAX_SPOKE_RATE: f64 = 1000.0;

pub(super) fn scenarios() -> impl Iterator<Item = Scenario> {
    let generated = SEEDS.map(|seed| {
        let topology = Topology::generate(seed, MAX_HOSTS);
        Scenario {
            tier: Release,
            name: format!("topology-{seed}").leak(),
            shows: format!("{topology}: stable, and all detect a crash").leak(),
            runs_alone: false,
            bound: within(30),
            n_hosts: topology.hosts.len(),
            run: leak(move |world| generated(world, &topology)),
        }
    });
    let hubs = [
        (Release, "hub-6", 1, 6, 30),
        (Ci, "hub-15", 1, 15, 30),
        (Release, "hub-pair", 2, 15, 30),
        (Bench, "long-hub-6", 1, 6, 600),
        (Bench, "long-hub-15", 1, 15, 600),
        (Bench, "long-hub-100", 1, 100, 600),
        (Bench, "long-hub-pair", 2, 15, 600),
    ];
    let hubs = hubs.into_iter().map(|(tier, name, n_hubs, n_spokes, secs)| Scenario {
        tier,
        name,
        shows: format!(
            "{n_hubs} public, {n_spokes} behind NAT: stable for {secs} s, and all detect a crash"
        )
        .leak(),
        runs_alone: false,
        bound: within(8),
        n_hosts: n_hubs + n_spokes,
        run: leak(move |world| hub_and_spokes(world, n_hubs, Duration::from_secs(secs))),
    });
    hubs.chain(generated)
}

fn generated(world: &mut World, topology: &Topology) -> Result<Finding> {
    start(world, topology)?;
    world.await_stable(QUIET, 2 * PATIENCE)?;
    let detected = world.crash(topology.victim + 1, PATIENCE)?;
    world.ensure_no_false_events()?;
    Ok(Finding::took(detected))
}

/// Of two hubs, the one that all spokes joined through crashes before the rest period. A spoke crashes after it.
fn hub_and_spokes(world: &mut World, n_hubs: usize, rest: Duration) -> Result<Finding> {
    let n_spokes = world.n_hosts() - n_hubs;
    let topology = Topology::hubs(n_hubs, n_spokes);
    start(world, &topology)?;
    world.await_stable(QUIET, PATIENCE)?;
    let mut detected = Duration::ZERO;
    for hub in 1..n_hubs {
        detected = detected.max(world.crash(hub, PATIENCE)?);
        world.await_stable(QUIET, PATIENCE)?;
    }
    let (before, start) = (world.network().bytes_carried(n_hubs)?, Instant::now());
    world.ensure_stable(rest)?;
    let bytes = world.network().bytes_carried(n_hubs)? - before;
    let rate = bytes as f64 / start.elapsed().as_secs_f64() / n_spokes as f64;
    detected = detected.max(world.crash(topology.victim + 1, PATIENCE)?);
    world.ensure_no_false_events()?;
    let traffic = format!("hub traffic: {rate:.0} B/s per spoke");
    ensure!(rate <= MAX_SPOKE_RATE, "{traffic}; crash detected after {detected:.1?}");
    Ok(Finding::took(detected).noting(traffic))
}

/// Builds the sites, starts each node after its bootstrap peers, and waits for complete tables.
fn start(world: &mut World, topology: &Topology) -> Result<()> {
    build(world, topology)?;
    let relay = if topology.has_relay { world.start_own_relay()? } else { "disabled".to_owned() };
    let mut waiting: Vec<usize> = (0..topology.hosts.len()).collect();
    while let Some(next) = waiting
        .iter()
        .position(|it| topology.hosts[*it].bootstrap.iter().all(|peer| !waiting.contains(peer)))
    {
        let index = waiting.remove(next);
        let host = &topology.hosts[index];
        let peers = host.bootstrap.iter().map(|peer| {
            match topology.has_relay || topology.hosts[*peer].site == host.site {
                true => world.ticket(peer + 1),
                false => world.outer_reference(peer + 1),
            }
        });
        let peers = peers.collect::<Result<Vec<_>>>()?.join(",");
        let mut flags = [&PRIVATE[..], &["--no-mdns", "--relay", &relay]].concat();
        if !peers.is_empty() {
            flags.extend(["--bootstrap", &peers]);
        }
        world.fix_port(index + 1)?;
        world.start(index + 1, &flags)?;
    }
    converge(world)
}

/// Host `i` of the topology is host `i + 1` of the lab.
fn build(world: &mut World, topology: &Topology) -> Result<()> {
    for (index, site) in topology.sites.iter().enumerate() {
        let router = match site.gateway {
            Gateway::Open => Router::Open,
            Gateway::Firewall => Router::Firewall,
            Gateway::ConeNat => Router::Nat(Nat::Usual),
            Gateway::SymmetricNat => Router::Nat(Nat::Strict),
            Gateway::ForwardedPort => Router::Nat(Nat::Forwarding(NODE_PORT)),
        };
        let range = if site.gateway.is_nat() { "192.168" } else { "10.80" };
        let hosts = (1..).zip(&topology.hosts).filter(|(_, host)| host.site == index);
        let hosts = hosts.map(|(number, _)| number).collect();
        world.add_site(Site { router, subnet: format!("{range}.{}", site.range), hosts })?;
    }
    if topology.is_chain { world.network().chain_sites() } else { Ok(()) }
}
