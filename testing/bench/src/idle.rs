//! `cargo xtask bench idle`: what a DHT and a relay add to a node at rest, and what a lone node costs.

use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::{
    Program,
    figures::{Row, runs},
    project::capture,
    swarm::{Servers, Swarm},
};

use super::{
    Report,
    nodes::{self, Costs, Setup},
};

/// How long after its start a network is at rest. Origin: a node has then verified eight peers.
const SETTLE: Duration = Duration::from_secs(300);
/// Origin: more than a lookup asks.
const N_DHT_SERVERS: u16 = 32;
const RELAY_NAME: &str = "localhost";
const CERTIFY: &str = include_str!("../../../packaging/relay/certify");
/// The target for thirty nodes with the DHT.
const MAX_KB_PER_S: f64 = 1.0;
/// The most that the largest network may add to the DHT operations of the smallest. Origin: their noise.
const MAX_GROWTH: f64 = 1.2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Server {
    None,
    Dht,
    Relay,
}

const CASES: [(usize, Server); 8] = [
    (1, Server::None),
    (1, Server::Relay),
    (1, Server::Dht),
    (30, Server::None),
    (30, Server::Relay),
    (10, Server::Dht),
    (30, Server::Dht),
    (60, Server::Dht),
];

#[derive(Debug)]
struct Measured {
    costs: Costs,
    /// The lookups and writes of the topic's records per minute, by all nodes together.
    dht_operations: f64,
}

pub(super) fn measure(setup: &Setup, report: &mut Report) -> Result<()> {
    let measured = nodes::side_by_side(&CASES, |(n_nodes, server)| run(setup, *n_nodes, *server))?;
    report
        .line("nodes  servers    kB/s per node  % of a core  lookups and writes a minute, by all");
    for ((n_nodes, server), Measured { costs, dht_operations }) in CASES.iter().zip(&measured) {
        let (name, operations) = match server {
            Server::None => ("none", String::new()),
            Server::Dht => ("DHT", format!("{dht_operations:.1}")),
            Server::Relay => ("relay", String::new()),
        };
        let Costs { kb_per_s, cpu_percent } = costs;
        report.line(&format!(
            "{n_nodes:>5}  {name:<7} {kb_per_s:>16.2} {cpu_percent:>12.2}  {operations}"
        ));
    }
    let [.., small, medium, large] = &measured[..] else { unreachable!("there are eight cases") };
    report.at_most("30 nodes with the DHT, kB/s", medium.costs.kb_per_s, MAX_KB_PER_S);
    let growth = large.dht_operations / small.dht_operations;
    report.at_most("lookups and writes of 60 nodes / 10 nodes", growth, MAX_GROWTH);
    Ok(())
}

/// Returns the published traffic with and without a relay.
pub(super) fn rows(setup: &Setup) -> Result<Vec<Row>> {
    let cases = [
        (30, Server::None, "30 nodes without servers"),
        (30, Server::Relay, "30 nodes with a relay"),
    ];
    nodes::side_by_side(&cases, |(n_nodes, server, name)| {
        let rate = run(setup, *n_nodes, *server)?.costs.kb_per_s;
        Ok([format!("{name}: traffic per node, kB/s"), runs([rate], 2), String::new()])
    })
}

fn run(setup: &Setup, n_nodes: usize, server: Server) -> Result<Measured> {
    let mut swarm = Swarm::isolated(&setup.binaries.node)?;
    let _server = start_server(setup, &mut swarm, server)?;
    for number in 0..n_nodes {
        swarm.start(&format!("n{number:02}"))?;
    }
    thread::sleep(SETTLE);
    let operations = || -> Result<f64> {
        let counts = ["look", "leave"]
            .map(|it| setup.metric(&swarm, &format!("id_dht_total{{what=\"{it}\"")));
        counts.into_iter().map(|counts| Ok(counts?.iter().sum::<f64>())).sum()
    };
    let (before, started) = (operations()?, Instant::now());
    let costs = nodes::watch(&swarm, setup.window)?;
    let dht_operations = (operations()? - before) * 60.0 / started.elapsed().as_secs_f64();
    let sizes = setup.metric(&swarm, "id_table_peers")?;
    ensure!(sizes.iter().all(|size| *size as usize == n_nodes - 1), "wrong tables: {sizes:?}");
    if server == Server::Relay {
        let peers = setup.get(&swarm, &swarm.nodes()[0], "/peers.json")?;
        ensure!(peers.contains(RELAY_NAME), "the nodes have not reached the relay");
    }
    swarm.stop()?;
    Ok(Measured { costs, dht_operations })
}

/// Starts the server, and makes the nodes use it.
fn start_server(setup: &Setup, swarm: &mut Swarm, server: Server) -> Result<Option<Program>> {
    let mut command = swarm.program(&setup.lab);
    match server {
        Server::None => return Ok(None),
        Server::Dht => {
            let addrs: Vec<_> = (1..=N_DHT_SERVERS).map(|n| format!("127.0.1.{n}:6881")).collect();
            command.args(["dht", "--bind"]).args(&addrs);
            swarm.set_servers(Servers { dht: addrs.into_iter().next(), relay: None });
        }
        Server::Relay => {
            let dir = swarm.dir().to_owned();
            capture(
                Command::new("sh").args(["-c", CERTIFY, "certify", RELAY_NAME]).current_dir(&dir),
            )?;
            command.args(["relay", "--bind", "127.0.0.1:443", "--cert-dir"]).arg(&dir);
            let relay = Some((format!("https://{RELAY_NAME}"), Some(dir.join("ca.crt"))));
            swarm.set_servers(Servers { dht: None, relay });
        }
    }
    let program = swarm.run(&mut command)?;
    program.hear(&["ready"])?;
    Ok(Some(program))
}
