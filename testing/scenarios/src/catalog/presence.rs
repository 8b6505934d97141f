//! Who is there, who is gone, and how soon programs and operators know: in the smallest networks, too.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use id_harness::{poll, swarm::REST};

use super::PATIENCE;
use crate::{
    report::Finding,
    world::{MemberEvent, World},
};

/// How long a network of programs has before anything happens to it.
const SETTLED: Duration = Duration::from_secs(3);

/// The program on host 1 is asked, the others are killed.
pub(super) fn others_killed(world: &mut World) -> Result<Finding> {
    let others = start_members(world, Meeting::ByAddress)?;
    let killed_at = Instant::now();
    others.iter().for_each(|name| world.end_helper(name));
    let told = await_told(world, "m1", "lost", &others)?;
    finding(world, told, killed_at)
}

/// The last one is killed.
pub(super) fn one_killed(world: &mut World) -> Result<Finding> {
    let others = start_members(world, Meeting::ByAddress)?;
    let killed = &others[others.len() - 1..];
    let killed_at = Instant::now();
    world.end_helper(&killed[0]);
    let told = await_told(world, "m1", "lost", killed)?;
    finding(world, told, killed_at)
}

/// One of two is stopped for half a minute.
pub(super) fn other_stopped(world: &mut World) -> Result<Finding> {
    let others = start_members(world, Meeting::ByAddress)?;
    world.freeze(&others[0], true)?;
    thread::sleep(Duration::from_secs(30));
    if !is_told(world, "m1", "lost", &others)? {
        return Ok(Finding::timed_out("it wasn't lost within 30 s"));
    }
    world.freeze(&others[0], false)?;
    let continued_at = Instant::now();
    let told = await_told(world, "m1", "back", &others)?;
    finding(world, told, continued_at)
}

/// The cable is pulled out of the last host for a minute.
pub(super) fn cable_pulled(world: &mut World) -> Result<Finding> {
    const PULLED: Duration = Duration::from_secs(60);
    let others = start_members(world, Meeting::ByAddress)?;
    let (last, host) = (others.last().context("there are others")?.clone(), world.n_hosts());
    let near: Vec<String> = (1..host).map(|host| format!("m{host}")).collect();
    let pulled_at = Instant::now();
    world.network().set_cable(host, false)?;
    let all_lost = await_told(world, &last, "lost", &near)?;
    for name in &near {
        await_told(world, name, "lost", std::slice::from_ref(&last))?;
    }
    let Some(all_lost) = all_lost else { return finding(world, None, pulled_at) };
    thread::sleep(PULLED.saturating_sub(pulled_at.elapsed()));
    let plugged_at = Instant::now();
    world.network().set_cable(host, true)?;
    let mut back = await_told(world, &last, "back", &near)?;
    for name in &near {
        let told = await_told(world, name, "back", std::slice::from_ref(&last))?;
        back = back.zip(told).map(|(earlier, later)| earlier.max(later));
    }
    let noticed = format!("noticed after {:.1} s", (all_lost - pulled_at).as_secs_f64());
    Ok(finding(world, back, plugged_at)?.noting(noticed))
}

/// Every host loses its link for 8 s, as when a switch restarts.
pub(super) fn switch_restarts(world: &mut World) -> Result<Finding> {
    const OUTAGE: Duration = Duration::from_secs(8);
    /// Longer than an isolated node waits before it reports its peers.
    const OBSERVED: Duration = Duration::from_secs(20);
    start_members(world, Meeting::ByAddress)?;
    let hosts = 1..=world.n_hosts();
    for (is_up, time) in [(false, OUTAGE), (true, OBSERVED)] {
        hosts.clone().try_for_each(|host| world.network().set_cable(host, is_up))?;
        thread::sleep(time);
    }
    let mut n_lost = 0;
    for host in hosts {
        n_lost += count_lost(world, &format!("m{host}"))?;
    }
    Ok(Finding::count(n_lost))
}

/// How long a program runs before it is killed again. Origin: what others accept of its announcements, of which each start
/// takes two.
const RUNS_FOR: Duration = Duration::from_secs(11);

/// Programs are killed one after the other and started again, as a service manager does.
pub(super) fn quick_restarts(world: &mut World) -> Result<Finding> {
    restarts(world, Meeting::ByMdns)
}

/// The same with nodes.
pub(super) fn quick_restarts_of_nodes(world: &mut World) -> Result<Finding> {
    restarts(world, Meeting::NodesByMdns)
}

fn restarts(world: &mut World, meeting: Meeting) -> Result<Finding> {
    const PAUSES: [u64; 5] = [200, 500, 1000, 1500, 2000];
    start_members(world, meeting)?;
    let restarted = (2..=world.n_hosts()).filter(|host| !is_watcher(world, *host, meeting));
    let restarted: Vec<usize> = restarted.collect();
    let watchers: &[&str] = if is_watcher(world, 2, meeting) { &["m1", "m2"] } else { &["m1"] };
    let mut n_lost = 0;
    let mut notes = Vec::new();
    for (pause, host) in PAUSES.iter().zip(restarted.iter().cycle()) {
        let killed_at = Instant::now();
        world.end_helper(&format!("m{host}"));
        world.kill(&[*host]);
        thread::sleep(Duration::from_millis(*pause));
        start_member(world, *host, meeting, None)?;
        let downtime = killed_at.elapsed();
        thread::sleep(RUNS_FOR);
        let n_before = n_lost;
        n_lost = watchers.iter().map(|name| count_lost(world, name)).sum::<Result<_>>()?;
        if n_lost > n_before {
            notes.push(format!(
                "host {host} was down for {downtime:.1?}, of which {pause} ms were planned"
            ));
        }
    }
    let mut n_faults = n_lost;
    for name in watchers {
        let disagreements = behind(&world.member_events(name)?);
        n_faults += disagreements.len();
        notes.extend(disagreements);
    }
    Ok(Finding::count(n_faults).noting(notes.join("\n")))
}

/// Counts the `lost` events that a program has received.
fn count_lost(world: &World, name: &str) -> Result<usize> {
    Ok(world.member_events(name)?.iter().filter(|told| told.what == "lost").count())
}

/// Who takes part, and how they find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Meeting {
    /// Programs that are told where the first one is.
    ByAddress,
    /// Programs on a local network. Of three or more, the second only watches.
    ByMdns,
    /// The same, with nodes in place of the programs that announce themselves; but the first.
    NodesByMdns,
}

/// Starts a program on every host, and waits until the first knows all others. Returns their names.
fn start_members(world: &mut World, meeting: Meeting) -> Result<Vec<String>> {
    start_member(world, 1, meeting, None)?;
    let first = (meeting == Meeting::ByAddress).then(|| world.member("m1")).transpose()?;
    let others: Vec<usize> = (2..=world.n_hosts()).collect();
    for host in &others {
        start_member(world, *host, meeting, first.as_deref())?;
    }
    let listed = others.iter().filter(|host| !is_watcher(world, **host, meeting));
    let listed: Vec<_> = listed.map(|host| name_of(world, *host, meeting)).collect();
    await_told(world, "m1", "up", &listed)?.context("the programs don't meet")?;
    thread::sleep(SETTLED);
    Ok(listed)
}

fn is_watcher(world: &World, host: usize, meeting: Meeting) -> bool {
    meeting != Meeting::ByAddress && host == 2 && world.n_hosts() > 2
}

fn is_node(world: &World, host: usize, meeting: Meeting) -> bool {
    meeting == Meeting::NodesByMdns && host != 1 && !is_watcher(world, host, meeting)
}

/// What the others call it.
fn name_of(world: &World, host: usize, meeting: Meeting) -> String {
    if is_node(world, host, meeting) { format!("n{host:02}") } else { format!("m{host}") }
}

fn start_member(
    world: &mut World,
    host: usize,
    meeting: Meeting,
    through: Option<&str>,
) -> Result<()> {
    if is_node(world, host, meeting) {
        // The network of the programs.
        return world.start(host, &["--topic", "lab", "--topic-secret", "a secret of the lab's"]);
    }
    let mut args = through.map_or_else(Vec::new, |peer| vec!["--bootstrap", peer]);
    args.extend(is_watcher(world, host, meeting).then_some("--observer"));
    world.start_member(host, &format!("m{host}"), &args)
}

fn is_told(world: &World, by: &str, what: &str, peers: &[String]) -> Result<bool> {
    let told = world.member_events(by)?;
    let is_told = |peer: &String| told.iter().any(|told| told.what == what && told.peer == *peer);
    Ok(peers.iter().all(is_told))
}

/// Until the program has been told that of all these peers. Returns when that was.
fn await_told(world: &World, by: &str, what: &str, peers: &[String]) -> Result<Option<Instant>> {
    poll(
        Instant::now() + PATIENCE,
        REST,
        || Ok(is_told(world, by, what, peers)?.then(Instant::now)),
    )
}

/// The time since then, and what the list of peers said otherwise.
fn finding(world: &World, told: Option<Instant>, since: Instant) -> Result<Finding> {
    let notes = behind(&world.member_events("m1")?).join("\n");
    Ok(match told {
        Some(_) if !notes.is_empty() => Finding::failed(notes),
        Some(at) => Finding::took(at - since),
        None => Finding::timed_out(format!("it isn't told: {:?}", world.member_events("m1")?)),
    })
}

/// The events that weren't true of the list.
fn behind(told: &[MemberEvent]) -> Vec<String> {
    let behind = told.iter().filter(|told| !told.is_true);
    behind.map(|told| format!("{} {}: the list says otherwise", told.what, told.peer)).collect()
}
