//! Machines with a public address: what they send to private ranges, which direct paths they keep,
//! and what a large routing table costs.
//!
//! The hosts share the bridge but not a subnet, so their packets pass the DHT's host as a router.
//! Host `n` has the address `n` in each of its subnets, and the router has 254.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{project::capture, usage::Usage};
use serde_json::Value;

use super::{
    NONE, OPEN, PRIVATE, Scenario,
    Tier::{Bench, Ci, Release},
    converge, manual,
    roster::until,
    s,
};
use crate::{network::DHT_HOST, report::Finding, world::World};

#[rustfmt::skip]
pub(super) const SCENARIOS: &[Scenario] = &[
    s(Ci,      "server-scan",         3, NONE, &|it| scan(it, Duration::ZERO),          "a rented hub of members with Docker at home: its dials to private ranges, and all packets with the guide's routes"),
    s(Bench,   "server-scan-rest",    5, NONE, &|it| scan(it, Duration::from_secs(60)), "the same with four members, and a minute at rest"),
    s(Release, "server-direct-paths", 9, NONE, &direct_paths,                           "without a hub, a VPC, a VPN, routed sites, a home LAN and a campus keep their direct paths"),
    s(Bench,   "server-routes",       1, OPEN, &route_changes,                          "processor time at two route changes a second, with up to 200,000 routes"),
];

const SERVER: usize = 1;
const PUBLIC: &str = "44.1.0.";
const PUBLIC_V6: &str = "2a01:44::";

/// Counts what leaves for private ranges. A probe of iroh's hole punching is a small QUIC packet
/// with a short header; a dial is anything else, except a query to the lab's name server.
const COUNTERS: &str = "nft -f - <<'END'
table inet seen {
    counter probes {}
    counter dials {}
    chain private {
        udp dport 53 return
        udp length < 100 @th,64,1 0 counter name probes return
        counter name dials
    }
    chain out {
        type filter hook postrouting priority 0
        oifname eth0 ip daddr { 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, 100.64.0.0/10 } jump private
        oifname eth0 ip6 daddr fc00::/7 jump private
    }
}
END";

/// Lets homes reach the internet through NAT, and nothing reach them.
const HOME_ROUTER: &str = "nft -f - <<'END'
table inet homes {
    chain translate {
        type nat hook postrouting priority 100
        ip saddr 192.168.0.0/16 snat ip to 44.1.0.254
    }
    chain through {
        type filter hook forward priority 0
        ip daddr != 44.1.0.0/24 ct state != established drop
        meta nfproto ipv6 drop
    }
}
END";

fn run(world: &World, host: usize, script: &str) -> Result<String> {
    capture(&mut world.shell(host, script))
}

/// Replaces the addresses of `host` by one in each subnet. The first subnet of each IP version has
/// the default route.
fn connect(world: &World, host: usize, subnets: &[&str]) -> Result<()> {
    let mut script = "ip link del docker0; ip addr flush dev eth0 scope global\n".to_owned();
    let mut router =
        "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding\n\
                      for it in all eth0; do echo 0 >ipv4/conf/$it/send_redirects; done\n"
            .to_owned();
    let mut versions = BTreeSet::new();
    for subnet in subnets {
        let is_v6 = subnet.contains(':');
        let rest = if is_v6 { "64 dev eth0 nodad" } else { "24 dev eth0" };
        writeln!(script, "ip addr add {subnet}{host}/{rest}")?;
        writeln!(router, "ip addr replace {subnet}254/{rest}")?;
        if versions.insert(is_v6) {
            writeln!(script, "ip route replace default via {subnet}254")?;
        }
    }
    run(world, DHT_HOST, &router)?;
    run(world, host, &script).map(drop)
}

/// Returns the server's dials and probes since the last call.
fn take_counts(world: &World) -> Result<[u64; 2]> {
    let listed = run(world, SERVER, "nft -j reset counters table inet seen")?;
    let listed: Value = serde_json::from_str(&listed)?;
    let counters = || listed["nftables"].as_array().into_iter().flatten().map(|it| &it["counter"]);
    let count = |name: &str| {
        let found = counters().find(|it| it["name"] == name).and_then(|it| it["packets"].as_u64());
        found.with_context(|| format!("no counter {name} in {listed}"))
    };
    Ok([count("dials")?, count("probes")?])
}

/// Crawls from `host`, and returns the names of the peers that did not answer by a direct path, each
/// with its error.
fn unreached(world: &World, host: usize, command: &str, n_peers: usize) -> Result<Vec<String>> {
    let crawl = run(world, host, &format!("{command} --depth -1 --json || :"))?;
    let crawl: Value = serde_json::from_str(&crawl)?;
    let peers = crawl["peers"].as_array().context("no peers")?;
    ensure!(peers.len() == n_peers, "expected {n_peers} peers: {crawl}");
    let failed = peers.iter().filter(|it| it["status"] != "answered");
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
    let failed = failed.map(|it| format!("{}: {}", text(&it["name"]), text(&it["error"])));
    Ok(failed.collect::<BTreeSet<_>>().into_iter().collect())
}

/// Runs the commands that dial members, and checks that all are reached.
fn use_members(world: &World) -> Result<()> {
    let n_peers = world.running().len();
    until("a crawl reaches all members", || {
        Ok(unreached(world, SERVER, "id-cli peers", n_peers)?.is_empty())
    })?;
    run(world, SERVER, "id-cli peers --json --probe; id-cli ping n02; id-cli status n02")?;
    world.expect(SERVER, &["doctor"], 0).map(drop)
}

fn scan(world: &mut World, rest: Duration) -> Result<Finding> {
    // iroh repeats its probes only if the round trip exceeds 10 ms.
    world.impair(0, Duration::from_millis(10))?;
    world.mute_mdns()?;
    connect(world, SERVER, &[PUBLIC, PUBLIC_V6])?;
    let members = 2..=world.n_hosts();
    for host in members.clone() {
        connect(world, host, &[&format!("192.168.{host}.")])?;
        let others = format!(
            "ip link add docker0 up type veth peer name inner0; ip link set inner0 up
             for it in 172.{}.0.1/16 100.64.0.{host}/32 fd00:{host}::1/64; do ip addr add $it dev docker0; done",
            16 + host
        );
        run(world, host, &others)?;
    }
    run(world, DHT_HOST, HOME_ROUTER)?;
    run(world, SERVER, COUNTERS)?;

    let (mut note, mut n_faults) = (String::new(), 0);
    let mut tally = |world: &World, phase: &str, has_routes: bool| {
        let [n_dials, n_probes] = take_counts(world)?;
        n_faults += n_dials + if has_routes { n_probes } else { 0 };
        anyhow::Ok(writeln!(note, "{phase}: {n_dials} packets of dials, {n_probes} probes")?)
    };
    world.start(SERVER, &["init", "office", "--listen-port", "4433"])?;
    for host in members {
        let [invitation, _] =
            world.expect(SERVER, &["invite", "--name", &format!("n{host:02}")], 0)?;
        world.start(host, &["join", &invitation])?;
    }
    converge(world)?;
    world.await_stable(Duration::from_secs(5), super::PATIENCE)?;
    tally(world, "joins", false)?;
    if !rest.is_zero() {
        world.ensure_stable(rest)?;
        tally(world, "at rest", false)?;
    }
    use_members(world)?;
    tally(world, "commands", false)?;
    let last = world.n_hosts();
    world.crash(last, super::PATIENCE)?;
    world.stop(&[SERVER])?;
    world.start(SERVER, &[])?;
    converge(world)?;

    let [_, _, routes, ..] = manual::NETWORKING.commands()?;
    run(world, SERVER, &routes.replace("sudo ", ""))?;
    tally(world, "a member's crash and the hub's restart", false)?;
    world.start(last, &[])?;
    converge(world)?;
    use_members(world)?;
    tally(world, "a return and commands, with the guide's routes", true)?;
    Ok(Finding::count(n_faults as usize).noting(note))
}

/// No hub or relay helps, and no member's dial reaches the machines under test. So each path that
/// they have is one that they have dialled.
fn direct_paths(world: &mut World) -> Result<Finding> {
    const VM: usize = 2;
    const HOME: usize = 3;
    const SEED: usize = 4;
    const CAMPUS: usize = 8;
    const FORBIDDEN: [&str; 2] = ["n08: forbidden_address", "n09: forbidden_address"];
    world.mute_mdns()?;
    let subnets: [&[&str]; 9] = [
        &[PUBLIC, PUBLIC_V6, "10.1.0.", "100.64.0."],
        &["10.5.0.", "fd05::"],
        &["192.168.1.", "2a01:45::", "fd06::"],
        &["10.4.0.", "fd04::"],
        // The provider's private network, a VPN, a routed site, and a campus with both IP versions.
        &["10.1.0."],
        &["100.64.0."],
        &["10.2.0."],
        &["10.3.0."],
        &["fd03::"],
    ];
    (1..).zip(subnets).try_for_each(|(host, subnets)| connect(world, host, subnets))?;
    run(world, SERVER, &format!("ip route add 10.2.0.0/16 via {PUBLIC}254"))?;
    let closed = "meta l4proto udp ct state new drop";
    world.set_firewall(SERVER, closed)?;

    let flags = [&PRIVATE[..], &["--no-relay", "--listen-port", "4433"]].concat();
    world.start(SEED, &flags)?;
    let id = world.id(SEED)?;
    let seed = format!("{id}@10.4.0.{SEED}:4433,{id}@[fd04::{SEED}]:4433");
    let joining = [&flags[..], &["--bootstrap", &seed]].concat();
    world.start_together(&[5, 6, 7, 8, 9], &joining)?;
    converge(world)?;

    let crawl = format!("id-cli peers {id}@10.4.0.{SEED}:4433 --no-relay {}", PRIVATE.join(" "));
    let lifted = format!("ID_NODE_DIAL_PRIVATE=true {crawl}");
    let mut faults = Vec::new();
    let mut expect = |what: &str, found: Vec<String>, expected: &[&str]| {
        faults.extend((found != expected).then(|| format!("{what}: {found:?}, not {expected:?}")));
    };
    expect("a crawl in a VPC", unreached(world, VM, &crawl, 6)?, &[]);
    expect("a crawl at home", unreached(world, HOME, &crawl, 6)?, &[]);
    expect("a crawl on the server", unreached(world, SERVER, &crawl, 6)?, &FORBIDDEN);
    expect("a crawl without the rule", unreached(world, SERVER, &lifted, 6)?, &[]);

    let unpinged = |world: &World| {
        let fails = |host: &usize| {
            let said = run(world, SERVER, &format!("id-cli ping n{host:02}"));
            !said.is_ok_and(|it| it.contains("direct path"))
        };
        Vec::from_iter((SEED..=9).filter(fails).map(|host| format!("n{host:02}")))
    };
    let restart = |world: &mut World, flags: &[&str]| {
        world.stop(&[SERVER])?;
        world.start(SERVER, flags)?;
        converge(world)
    };
    world.start(SERVER, &joining)?;
    converge(world)?;
    expect("the node", unpinged(world), &["n08", "n09"]);

    // A campus host dials first. The server remembers that beyond a restart.
    world.set_firewall(SERVER, &format!("ip saddr 10.3.0.{CAMPUS} accept\n{closed}"))?;
    let server = format!("{}@{PUBLIC}{SERVER}:4433", world.id(SERVER)?);
    world.stop(&[CAMPUS])?;
    world.forget_peers(CAMPUS)?;
    world.start(CAMPUS, &[&flags[..], &["--bootstrap", &server]].concat())?;
    converge(world)?;
    world.set_firewall(SERVER, closed)?;
    expect(
        "a crawl beside the node",
        unreached(world, SERVER, "id-cli peers", 7)?,
        &FORBIDDEN[1..],
    );
    // The firewall knows no flow of another port.
    let moved =
        [&PRIVATE[..], &["--no-relay", "--listen-port", "4434", "--bootstrap", &seed]].concat();
    restart(world, &moved)?;
    expect("the node after a campus host's dial", unpinged(world), &["n09"]);

    restart(world, &[&moved[..], &["--dial-private"]].concat())?;
    expect("the node without the rule", unpinged(world), &[]);
    expect("a crawl beside that node", unreached(world, SERVER, "id-cli peers", 7)?, &[]);

    // A node that has no record of its senders, and only a campus peer, must still return.
    world.stop(&[SEED, 5, 6, 7, 9])?;
    converge(world)?;
    world.stop(&[SERVER])?;
    fs::remove_file(world.data_dir(SERVER).join("known"))?;
    world.start(SERVER, &[&PRIVATE[..], &["--no-relay", "--listen-port", "4435"]].concat())?;
    converge(world)?;
    Ok(Finding::count(faults.len()).noting(faults.join("\n")))
}

fn route_changes(world: &mut World) -> Result<Finding> {
    const CHANGES: &str = "for it in $(seq 20); do for verb in add del; do
        ip route $verb 45.0.0.0/24 via 44.1.0.254; sleep 0.5
    done; done";
    connect(world, SERVER, &[PUBLIC])?;
    let mut note = String::new();
    for n_routes in [0, 10_000, 200_000] {
        let route = |n: u32| {
            let prefix = std::net::Ipv4Addr::from_bits((46 << 24) + (n << 8));
            format!("route replace {prefix}/24 via {PUBLIC}254\n")
        };
        fs::write(world.file("routes"), (0..n_routes).map(route).collect::<String>())?;
        run(world, SERVER, "ip -batch routes")?;
        world.start(SERVER, &PRIVATE)?;
        let pid = world.pid(SERVER)?;
        let usage = || Usage::of(pid).context("the node has ended");
        let (before, start) = (usage()?, Instant::now());
        run(world, SERVER, CHANGES)?;
        let after = usage()?;
        let share = 100.0 * (after.cpu - before.cpu).div_duration_f64(start.elapsed());
        let peak = after.peak_kib / 1024;
        writeln!(note, "{n_routes} routes: {share:.1} % of a core, at most {peak} MiB")?;
        world.forget(SERVER)?;
    }
    Ok(Finding::count(0).noting(note))
}
