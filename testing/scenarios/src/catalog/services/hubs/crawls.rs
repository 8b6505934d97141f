//! A crawl gives up on a silent member soon, but on none that is only distant or busy.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Signal, project::capture};
use serde_json::Value;

use super::{Finding, Strict, World, await_agreement, found, homes, join, name, until};

/// The host that crawls, and the one that is hard to reach. Host 1 is the hub.
const CRAWLER: usize = 2;
const SUBJECT: usize = 4;
const N_CRAWLS: usize = 20;
/// How long a busy member does not run. Origin: twice the time after which a crawl gives up.
const PAUSE: Duration = Duration::from_millis(2500);

/// Forms a network of the hosts up to [`SUBJECT`]. Long failure timeouts keep all of them listed.
fn form(world: &mut World, founder_flags: &[&str]) -> Result<()> {
    let patient = ["--failure-timeout", "60s"];
    found(world, &[founder_flags, &patient].concat())?;
    (2..=SUBJECT).try_for_each(|host| join(world, host, &patient))?;
    await_agreement(world, &world.running())
}

/// Crawls, and returns the subject's row. Fails unless all other members have responded.
fn crawl(world: &World, options: &[&str]) -> Result<Value> {
    let document = world.document(CRAWLER, &[&["peers"], options].concat())?;
    let peers = document["peers"].as_array().into_iter().flatten();
    let (mut subject, others): (Vec<_>, Vec<_>) = peers.partition(|it| it["name"] == name(SUBJECT));
    let n_answered = others.iter().filter(|it| it["status"] == "answered").count();
    ensure!(n_answered == SUBJECT - 1, "a healthy member has failed: {document}");
    subject.pop().cloned().with_context(|| format!("the subject is missing: {document}"))
}

/// Counts the crawls in which the subject fails, or responds by another path than `path`.
fn count_misses(world: &World, path: &str) -> Result<Finding> {
    let rows = (0..N_CRAWLS).map(|_| crawl(world, &[])).collect::<Result<Vec<_>>>()?;
    let is_miss = |it: &&Value| it["status"] != "answered" || it["path"] != path;
    let misses: Vec<_> = rows.iter().filter(is_miss).map(Value::to_string).collect();
    Ok(Finding::count(misses.len()).noting(misses.join("\n")))
}

/// A member is busy, then reachable only through the hub, and then crashes.
pub(crate) fn silent(world: &mut World) -> Result<Finding> {
    form(world, &[])?;
    let subject = name(SUBJECT);
    for options in [
        &["--expect", &subject][..],
        &["--probe"],
        &["--check"],
        &["--min-peers", "3"],
        &["--status", "answered"],
    ] {
        world.signal(SUBJECT, Signal::SIGSTOP)?;
        let pid = world.pid(SUBJECT)?;
        let waker = thread::spawn(move || {
            thread::sleep(PAUSE);
            id_harness::signal(Signal::SIGCONT, &[pid])
        });
        let row = crawl(world, options);
        waker.join().ok().context("the waker panicked")??;
        ensure!(row?["status"] == "answered", "{options:?} loses a busy member");
    }
    // The crawler's packets arrive in the second case, but the responses do not.
    for (hook, field) in [("input", "saddr"), ("output", "daddr")] {
        let firewall = format!(
            "nft 'flush ruleset; add table inet f; \
             add chain inet f c {{ type filter hook {hook} priority 0; }}; \
             add rule inet f c ip {field} {} meta l4proto udp drop; \
             add rule inet f c meta nfproto ipv6 drop'",
            crate::network::addr(CRAWLER)
        );
        capture(&mut world.shell(SUBJECT, &firewall))?;
        let row = crawl(world, &[])?;
        ensure!(row["status"] == "answered" && row["path"] == "relay", "{hook}: {row}");
    }
    world.kill(&[SUBJECT]);
    let start = Instant::now();
    let row = crawl(world, &[])?;
    ensure!(row["error"] == "timeout", "a crashed member has not failed: {row}");
    Ok(Finding::took(start.elapsed()))
}

/// A member is 600 ms away, among near ones.
pub(crate) fn distant(world: &mut World) -> Result<Finding> {
    world.delay(Duration::from_millis(600), Some(SUBJECT))?;
    form(world, &[])?;
    count_misses(world, "direct")
}

/// A member is behind strict NAT, and the others are near. The round trip through the relay on host
/// 5 is 300 ms.
pub(crate) fn relayed(world: &mut World) -> Result<Finding> {
    const RELAY: usize = SUBJECT + 1;
    world.delay(Duration::from_millis(150), Some(RELAY))?;
    world.move_home(SUBJECT, Strict)?;
    world.start_relay_on(RELAY)?;
    let relay = world.relay_on(RELAY);
    form(world, &["--relay", &relay])?;
    // A node's first announcement precedes its connection to the relay.
    until("the subject announces its relay", || {
        let list = world.document(CRAWLER, &["peers", "--depth", "0"])?;
        let mut peers = list["peers"].as_array().into_iter().flatten();
        Ok(peers.any(|it| it["name"] == name(SUBJECT) && it["addrs"].to_string().contains(&relay)))
    })?;
    count_misses(world, "relay")
}

/// The same through the hub.
pub(crate) fn through_hub(world: &mut World) -> Result<Finding> {
    world.delay(Duration::from_millis(150), Some(1))?;
    homes(world, &[Strict])?;
    form(world, &[])?;
    count_misses(world, "relay")
}
