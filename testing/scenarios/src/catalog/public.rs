//! The public network: what a lone node and a guest report, and what the DHT costs them.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::figures::{Row, runs};

use super::{
    NONE, OPEN, Scenario,
    Tier::{Bench, Ci, Release},
    agreed_since, converge,
    roster::until,
    s,
    standing::await_standing,
    within,
};
use crate::{network::DHT_HOST, report::Finding, world::World};

/// The arguments of a guest. Without a topic, `id-cli` refuses the empty data directory of its host.
const GUEST: [&str; 3] = ["peers", "--topic", "id-peer-discovery-v1"];
/// How long a router keeps an unanswered flow. Origin: the default of Linux.
pub(super) const FLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after its start a small network is at rest, and how long its traffic is then measured.
/// Origin: the polls of a lone node repeat after six minutes.
const SETTLE: Duration = Duration::from_secs(150);
const WINDOW: Duration = Duration::from_secs(360);

#[rustfmt::skip]
pub(super) fn scenarios() -> impl Iterator<Item = Scenario> {
    [
        s(Ci,    "public-alone",   3, NONE,       &alone,       "the only stranger vanishes: the node is alone while the DHT responds, and isolated once it does not"),
        s(Ci,    "public-silence", 2, NONE,       &silence,     "`peers` tells an empty network from a blocked DHT and from a dead line"),
        s(Ci,    "public-clock",   3, within(15), &wrong_clock, "a clock is three minutes ahead: the node joins by the DHT; `doctor` notices an hour"),
        s(Release, "public-relay-clock", 3, within(30), &wrong_relay, "a relay's clock is an hour ahead: a newcomer without a relay finds its connected node"),
        s(Ci,    "public-by-id",   2, NONE,       &by_id,       "n0's servers are down: `peers ID` finds the node in the DHT"),
        s(Bench, "public-large",   5, OPEN,       &large,       "flows and traffic in a model of a DHT of eight million nodes"),
    ]
    .into_iter()
}

/// Leaves the DHT as the only way to meet. Returns the relay's URL.
fn prepare(world: &mut World) -> Result<String> {
    world.mute_mdns()?;
    world.start_dht()?;
    world.start_relay()
}

fn alone(world: &mut World) -> Result<Finding> {
    let flags = ["--relay", &prepare(world)?];
    world.start_together(&[1, 2], &flags)?;
    converge(world)?;
    world.switch_off(&[2])?;
    world.kill(&[2]);
    await_standing(world, 1, "alone")?;
    for (host, args) in [(1, vec!["peers"]), (3, [&GUEST[..], &flags].concat())] {
        let [_, said] = world.expect(host, &args, 0)?;
        ensure!(!said.contains("warning"), "{said}");
    }
    let document = world.document(1, &["peers"])?;
    ensure!(
        document["summary"]["known"] == 1 && document["gone"][0]["state"] == "lost",
        "{document}"
    );
    world.switch_off(&[1])?;
    await_standing(world, 1, "isolated")?;
    world.expect(1, &["peers"], 3)?;
    Ok(Finding::count(0))
}

fn silence(world: &mut World) -> Result<Finding> {
    let relay = prepare(world)?;
    let hears = |world: &World, cause: &str| {
        let script = format!("exec id-cli {} --relay {relay} 2>&1", GUEST.join(" "));
        let guest = world.start_shell(2, &script)?;
        guest.hear(&[cause, "still listening"]).map(drop)
    };
    hears(world, "no node of this network online")?;
    // A node that has never had a peer must not wait for the table of its guest.
    world.start(1, &["--relay", &relay])?;
    await_standing(world, 1, "alone")?;
    world.expect(2, &[&GUEST[..], &["--relay", &relay]].concat(), 0)?;
    world.end_helper("dht");
    hears(world, "a relay responds, but the DHT does not")?;
    world.end_helper("relay");
    hears(world, "neither the DHT nor a relay responds")?;
    // A machine without the internet is a working network.
    let warning = "the DHT does not respond";
    until("it warns", || Ok(world.expect(1, &["peers"], 0)?[1].contains(warning)))?;
    world.start_dht()?;
    until("the warning ends", || Ok(!world.expect(1, &["peers"], 0)?[1].contains("DHT")))?;
    Ok(Finding::count(0))
}

fn wrong_clock(world: &mut World) -> Result<Finding> {
    let flags = ["--relay", &prepare(world)?];
    world.shift_clock(3, "+1h")?;
    let report = world.doctor(3, &flags)?.json;
    ensure!(report["fault"] == "clock", "{report}");
    world.start(1, &flags)?;
    world.shift_clock(2, "+3m")?;
    let started_at = world.start_together(&[2], &flags)?;
    until("both list each other", || {
        let n_peers = |host| -> Result<_> {
            Ok(world.document(host, &["peers", "--depth", "0"])?["peers"].as_array().map(Vec::len))
        };
        Ok(n_peers(1)? == Some(2) && n_peers(2)? == Some(2))
    })?;
    Ok(Finding::took(started_at.elapsed()?))
}

fn wrong_relay(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.shift_clock(DHT_HOST, "+1h")?;
    let relay = world.start_relay()?;
    // The neighbour writes no record, so the newcomer depends on those of the relay's node.
    world.start(2, &["--no-dht"])?;
    let peer = world.reference(2)?;
    world.start(1, &["--relay", &relay, "--announce-addrs", "all", "--bootstrap", &peer])?;
    let is_noticed = || Ok(world.all_logs()?.contains("behind the relay's"));
    until("the node has the relay's time", is_noticed)?;
    converge(world)?;
    // Only now, so that it has no record from before the relay's time was known.
    world.start_dht()?;
    let started_at = world.start_together(&[3], &[])?;
    agreed_since(world, &[1, 2, 3], started_at)
}

fn by_id(world: &mut World) -> Result<Finding> {
    prepare(world)?;
    world.start(1, &["--announce-addrs", "all"])?;
    let published = "id_dht_total{what=\"publish_done\"} 0";
    until("it has published its address", || Ok(!world.get(1, "/metrics")?.contains(published)))?;
    let id = world.id(1)?;
    world.expect(2, &["peers", &id], 0)?;
    let reference = world.reference(1)?;
    world.expect(2, &["ping", reference.split(['@', ',']).nth(1).unwrap_or_default()], 0)?;
    // Without relays, `id-cli` contacts no third party.
    let [_, said] = world.expect(2, &["peers", &id, "--no-relay"], 5)?;
    ensure!(said.contains("no_address"), "{said}");
    // Nor does it use the DHT beside a node that avoids it.
    world.start(2, &["--no-dht"])?;
    world.expect(2, &["peers", &id], 5)?;
    Ok(Finding::count(0))
}

/// Hosts 1 and 2 are a pair, host 3 is alone in its topic, and hosts 4 and 5 are their guests.
fn large(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.start_large_dht(&[])?;
    let relay = world.start_relay()?;
    let public = ["--relay", &relay];
    let lone = ["--relay", &relay, "--topic", "mine"];
    let n_flows = |world: &World, host| world.n_dht_flows(host).map(|it| it as f64);
    let mut rows: Vec<Row> = Vec::new();
    let mut add = |name: &str, value, decimals| {
        rows.push([name.to_owned(), runs([value], decimals), String::new()]);
    };
    let started = Instant::now();
    world.start(1, &public)?;
    world.start(3, &lone)?;
    thread::sleep(FLOW_TIMEOUT);
    add("a node starts alone: flows in 30 s", n_flows(world, 3)?, 0);
    let started_at = world.start_together(&[2], &public)?;
    let joined = agreed_since(world, &[1, 2], started_at)?;
    thread::sleep(FLOW_TIMEOUT.saturating_sub(started_at.elapsed()?));
    add("a node joins another: flows in 30 s", n_flows(world, 2)?, 0);
    add("… both list each other after, s", joined.value().unwrap_or(f64::INFINITY), 1);
    world.expect(4, &[&GUEST[..], &public].concat(), 0)?;
    add("`id-cli peers` without a node: flows", n_flows(world, 4)?, 0);
    thread::sleep(SETTLE.saturating_sub(started.elapsed()));
    let bytes = |world: &World| -> Result<Vec<u64>> {
        (1..=3).map(|host| world.network().bytes_carried(host)).collect()
    };
    let before = bytes(world)?;
    thread::sleep(WINDOW);
    let after = bytes(world)?;
    let rate = |at: usize| (after[at] - before[at]) as f64 / 1000.0 / WINDOW.as_secs_f64();
    add("two nodes at rest: traffic per node, kB/s", (rate(0) + rate(1)) / 2.0, 2);
    add("a lone node at rest, kB/s", rate(2), 2);
    let asked = Instant::now();
    world.expect(5, &[&["peers"], &lone[..]].concat(), 0)?;
    add("… `id-cli peers` lists it after, s", asked.elapsed().as_secs_f64(), 1);
    let note = rows.iter().map(|[name, value, _]| format!("{name} {value}")).collect::<Vec<_>>();
    Ok(joined.noting(note.join("; ")).with_rows(rows))
}
