//! The throughput of a hub, its effect on failure detection, and its cost at rest.

use std::{
    fs,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{figures, project::capture};

use super::{
    super::{
        await_agreement, await_up,
        costs::{count, n_removed, send},
        sockets::{connect, finish, forward, listen, serve},
    },
    DELAY, Nat, Strict, await_count, counter, found, homes, join, name, until,
};
use crate::{network::DHT_HOST, report::Finding, world::World};

const N_RUNS: usize = 5;
const SEND_TIME: Duration = Duration::from_secs(3);
const SINK: [&str; 2] = ["--service", "sink=9,check=none"];
/// Origin: four announce intervals.
const REST_WINDOW: Duration = Duration::from_secs(120);

/// `$1` is the node's number, and `$2` the address of node 1, which is Nebula's lighthouse and relay.
/// With the address of `docker0`, which all hosts share, Nebula has a tenth of its rate.
const NEBULA: &str = r#"
[ -e ca.crt ] || nebula-cert ca -name lab
nebula-cert sign -name "n$1" -ip "172.30.0.$1/24"
is_hub=false others='["172.30.0.1"]'
[ "$1" != 1 ] || is_hub=true others='[]'
cat >"nebula$1.yml" <<END
pki: {ca: ca.crt, cert: n$1.crt, key: n$1.key}
static_host_map: {"172.30.0.1": ["$2:4242"]}
lighthouse: {am_lighthouse: $is_hub, hosts: $others, local_allow_list: {interfaces: {docker0: false}}}
relay: {am_relay: $is_hub, relays: $others}
listen: {host: 0.0.0.0, port: 4242}
firewall: {outbound: [{port: any, proto: any, host: any}], inbound: [{port: any, proto: any, host: any}]}
END
exec nebula -config "nebula$1.yml"
"#;

/// Hosts 2 and 3 use the hub, 4 and 5 the stand-alone relay, and 6 and 7 Nebula's. The wires have no
/// delay, so the processor sets the limit.
pub(crate) fn throughput(world: &mut World) -> Result<Finding> {
    capture(&mut world.shell(1, "command -v iroh-relay && command -v nebula"))
        .context("needs `cargo install iroh-relay --features server`, and Debian's nebula")?;
    world.remove_latency()?;
    homes(world, &[Strict; 6])?;
    let _relay = world.start_shell(DHT_HOST, "exec iroh-relay --dev")?;
    let (server, mut nebulas) = (world.network().addrs(DHT_HOST).0, Vec::new());
    for (n, host) in [(1, DHT_HOST), (2, 6), (3, 7)] {
        nebulas.push(world.start_shell(host, &format!("set -- {n} {server}; {NEBULA}"))?);
        nebulas[n - 1].hear(&["Nebula interface is active"])?;
    }
    let url = format!("http://{server}:3340");
    [3, 4, 7].into_iter().try_for_each(|host| listen(world, host, 9).map(|it| serve(it, count)))?;
    found(world, &[])?;
    join(world, 2, &[])?;
    join(world, 3, &SINK)?;
    world.start(4, &[&["init", "other", "--relay", &url], &SINK[..]].concat())?;
    world.start(5, &["join", &world.expect(4, &["invite"], 0)?[0]])?;
    await_up(world, 2, 3)?;
    await_up(world, 5, 1)?;
    let _forwarders = [forward(world, 2, "9000 sink")?, forward(world, 5, "9000 sink")?];
    let by_nebula =
        || finish(world.network().thread(6, || Ok(std::net::TcpStream::connect("172.30.0.3:9")?)));
    until("Nebula connects", || Ok(by_nebula().is_ok()))?;
    let run = |_| {
        let [ours, stock] = [2, 5].map(|host| send(connect(world, host, 9000)?, SEND_TIME));
        Ok([ours?, stock?, send(by_nebula()?, SEND_TIME)?])
    };
    let runs = (0..N_RUNS).map(run).collect::<Result<Vec<_>>>()?;
    let [to_stock, to_nebula] = [1, 2].map(|other| {
        let mut ratios: Vec<_> = runs.iter().map(|it| it[0] / it[other]).collect();
        ratios.sort_by(f64::total_cmp);
        ratios[N_RUNS / 2]
    });
    let sent = runs.iter().map(|it| it[0] * 1e6 * SEND_TIME.as_secs_f64()).sum::<f64>();
    ensure!(counter(world, 1, "relay_bytes")? as f64 >= sent, "a direct path was used");
    let [ours, stock, nebula] = [0, 1, 2].map(|at| figures::runs(runs.iter().map(|it| it[at]), 0));
    let row =
        ["one relayed stream, MB/s".into(), ours, format!("iroh-relay: {stock}; Nebula: {nebula}")];
    Ok(Finding::count(usize::from(to_stock < 0.9) + usize::from(to_nebula < 1.0)).with_rows([row]))
}

/// Four senders fill the hub's uplink of `megabits`, two of them towards the same receiver.
pub(crate) fn saturated(world: &mut World, megabits: u32, time: Duration) -> Result<Finding> {
    let (n_hosts, pairs) = (world.n_hosts(), [(2, 6), (3, 6), (4, 7), (5, 8)]);
    world.impair(0, DELAY)?;
    homes(world, &vec![Strict; n_hosts - 1])?;
    let shape =
        format!("tc qdisc add dev eth0 root tbf rate {megabits}mbit burst 64k latency 100ms");
    capture(&mut world.shell(1, &shape))?;
    found(world, &[])?;
    (6..=8).try_for_each(|host| listen(world, host, 9).map(|it| serve(it, count)))?;
    (2..=n_hosts).try_for_each(|host| {
        join(world, host, if (6..=8).contains(&host) { &SINK } else { &[] })
    })?;
    await_agreement(world, &world.running())?;
    await_count(world, 1, "relay_clients", n_hosts as u64)?;
    let (mut forwarders, mut senders) = (Vec::new(), Vec::new());
    for (from, to) in pairs {
        await_up(world, from, n_hosts + 2)?;
        forwarders.push(forward(world, from, &format!("9000 sink --on {}", name(to)))?);
        let stream = connect(world, from, 9000)?;
        senders.push(thread::spawn(move || send(stream, time)));
    }
    let rates = senders.into_iter().map(|it| Ok(8.0 * finish(it)?)).collect::<Result<Vec<_>>>()?;
    let note = format!(
        "{rates:.1?} of {megabits} Mbit/s; {} frames dropped",
        counter(world, 1, "relay_dropped")?
    );
    Ok(Finding::count(n_removed(world)?).noting(note))
}

/// The hub's traffic and memory with idle spokes, which alternate between `nats`.
pub(crate) fn rest(world: &mut World, nats: [Nat; 2]) -> Result<Finding> {
    let n_spokes = world.n_hosts() as u64 - 1;
    homes(world, &nats.repeat(n_spokes as usize / 2))?;
    found(world, &[])?;
    let resident = |world: &World| {
        let status = fs::read_to_string(format!("/proc/{}/status", world.pid(1)?))?;
        let line = status.lines().find_map(|it| it.strip_prefix("VmRSS:")).context("no VmRSS")?;
        anyhow::Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
    };
    await_count(world, 1, "relay_clients", 1)?;
    let alone = resident(world)?;
    (2..=world.n_hosts()).try_for_each(|host| join(world, host, &[]))?;
    await_agreement(world, &world.running())?;
    await_count(world, 1, "relay_clients", n_spokes + 1)?;
    sleep(REST_WINDOW / 2);
    let (start, before) = (Instant::now(), world.network().bytes_carried(1)?);
    sleep(REST_WINDOW);
    let rate = (world.network().bytes_carried(1)? - before) / n_spokes / start.elapsed().as_secs();
    let added = resident(world)? - alone;
    let kind = if nats.contains(&Strict) {
        "half of them behind strict NAT"
    } else {
        "behind ordinary NAT"
    };
    let name =
        format!("{n_spokes} idle spokes, {kind}: the hub's traffic for each, and its added memory");
    let row = [name, format!("{:.2} kB/s, {added:.1} MiB", rate as f64 / 1e3), String::new()];
    let n_missed = usize::from(rate > 1000) + usize::from(added > 15.0) + n_removed(world)?;
    Ok(Finding::count(n_missed).with_rows([row]))
}

/// The traffic of an idle member behind strict NAT, among five, and the time until its crash is known.
pub(crate) fn idle_member(world: &mut World, flags: &[&str]) -> Result<Finding> {
    /// Origin: the longest interval of a sync.
    const WINDOW: Duration = Duration::from_secs(300);
    world.impair(0, DELAY)?;
    homes(world, &[Strict, Strict, Nat::Usual, Nat::Usual])?;
    found(world, &[])?;
    join(world, 2, flags)?;
    (3..=5).try_for_each(|host| join(world, host, &[]))?;
    await_agreement(world, &world.running())?;
    sleep(REST_WINDOW);
    let before = world.network().bytes_carried(2)?;
    sleep(WINDOW);
    let rate = (world.network().bytes_carried(2)? - before) / WINDOW.as_secs();
    let (n_lost, start) = (n_removed(world)?, Instant::now());
    world.kill(&[2]);
    until("all report the crash", || Ok(n_removed(world)? >= n_lost + 4))?;
    let name = format!(
        "an idle member behind strict NAT, among five: {}",
        if flags.is_empty() { "defaults".to_owned() } else { format!("`{}`", flags.join(" ")) }
    );
    let figures = format!(
        "{:.2} kB/s, or {} MB a day; its crash is known after {:.1} s",
        rate as f64 / 1e3,
        rate * 86_400 / 1_000_000,
        start.elapsed().as_secs_f64()
    );
    Ok(Finding::count(usize::from(rate > 1200) + n_lost).with_rows([[
        name,
        figures,
        String::new(),
    ]]))
}
