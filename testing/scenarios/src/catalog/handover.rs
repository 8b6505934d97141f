//! A node keeps its table and its failure detector while a revocation replaces the secret.

use std::{
    ops::Range,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    PRIVATE,
    readers::DELAY,
    revocation::operators,
    roster::{await_agreement, await_one_network, invite, office, until},
    since,
};
use crate::{report::Finding, world::World};

const OPERATOR: usize = 1;
const LAGGARD: usize = 2;
const READERS: [usize; 2] = [OPERATOR, 4];
/// How long the laggard, a member that is late to adopt the new secret, stays without it. Origin:
/// it is longer than failure detection takes.
const LAG: Duration = Duration::from_secs(15);
/// The time limit of one `id-cli peers` in the scenario with the laggard. Origin: it is far below
/// [`LAG`], and far above the command's duration on a loaded machine.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// The number of revocations in a series, and the maximum number of secrets that a node may serve
/// at once during the series: two held ones, the one in use, and for an instant its successor.
const N_REVOCATIONS: usize = 10;
const MAX_SERVED: usize = 4;

/// One run of `id-cli peers`.
struct Call {
    host: usize,
    time: Range<Instant>,
    /// A description of the failure, if the command failed or omitted a member.
    fault: Option<String>,
}

impl Call {
    fn run(host: usize, peers: &mut Command, members: &[String]) -> Result<Self> {
        let (start, output, end) = (Instant::now(), peers.output()?, Instant::now());
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let listed = || answer["peers"].as_array().into_iter().flatten();
        let n_missing =
            members.iter().filter(|id| listed().all(|it| it["node_id"] != **id)).count();
        let fault = (!output.status.success() || n_missing > 0).then(|| {
            let said = String::from_utf8_lossy(&output.stderr);
            format!("host {host}: {}, {n_missing} missing: {}", output.status, said.trim())
        });
        Ok(Self { host, time: start..end, fault })
    }

    fn took(&self) -> Duration {
        self.time.end - self.time.start
    }
}

/// Counts the peer listings that fail or omit a member during a revocation.
pub(super) fn lists(world: &mut World) -> Result<Finding> {
    let last = world.n_hosts();
    delay(world)?;
    office(world, last)?;
    let (calls, took) = read_during(world, |world| revoke(world, last))?;
    Ok(count_faults(&calls).noting(format!("the revocation took {took:.2?}")))
}

/// Counts the peer listings that fail or omit a member while a laggard keeps a revocation from
/// completing.
///
/// The laggard is on the adopted roster, but ignores the roster until a reload of its settings
/// makes it trust the operator.
pub(super) fn lists_beside_laggard(world: &mut World) -> Result<Finding> {
    let last = world.n_hosts();
    delay(world)?;
    world.start(OPERATOR, &PRIVATE)?;
    let (peer, operator) = (world.reference(OPERATOR)?, operators(world, OPERATOR)?.join(","));
    let config = world.configure(LAGGARD, "")?.display().to_string();
    world.start(LAGGARD, &[PRIVATE, ["--bootstrap", &peer, "--config", &config]].concat())?;
    // The adoption needs one node that trusts the operator.
    world.start(3, &[PRIVATE, ["--bootstrap", &peer, "--secret-operator", &operator]].concat())?;
    await_agreement(world, &world.running())?;
    world.expect(OPERATOR, &["members", "adopt", "--yes"], 3)?;
    (4..=last).try_for_each(|host| invite(world, OPERATOR, host))?;
    await_agreement(world, &world.running())?;

    let (calls, lag) = read_during(world, |world| {
        world.expect(OPERATOR, &["revoke", &format!("n{last:02}"), "--timeout", "2"], 3)?;
        expect_laggard(world)?;
        let start = Instant::now();
        thread::sleep(LAG);
        let lag = start..Instant::now();
        expect_laggard(world)?;
        world.configure(LAGGARD, &format!("secret-operator = \"{operator}\""))?;
        world.reload(LAGGARD).map(|()| lag)
    })?;
    let is_in_lag = |it: &&Call| lag.contains(&it.time.start) && lag.contains(&it.time.end);
    let complete = || calls.iter().filter(is_in_lag).filter(|it| it.fault.is_none());
    let counts = READERS.map(|host| complete().filter(|it| it.host == host).count());
    let finding =
        count_faults(&calls).noting(format!("complete answers during the lag: {counts:?}"));
    ensure!(!counts.contains(&0), "a reader waits for the laggard: {}", finding.note);
    ensure!(calls.iter().all(|it| it.took() < CALL_LIMIT), "a call is slow: {}", finding.note);
    Ok(finding)
}

/// Checks that `secret status` names the laggard, which has never received the new secret.
fn expect_laggard(world: &World) -> Result<()> {
    let (status, id) = (world.document(OPERATOR, &["secret", "status"])?, world.id(LAGGARD)?);
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    let is_named = nodes.any(|it| it["node_id"] == id && it["lacks_newest"].is_string());
    ensure!(is_named, "the status does not name the laggard: {status}");
    ensure!(n_served(world, LAGGARD)? == [1], "the laggard has followed");
    Ok(())
}

/// Lists the peers continuously, from before `change` until all members have dropped the old secret.
/// `change` must revoke the last host.
fn read_during<T>(
    world: &mut World,
    change: impl FnOnce(&World) -> Result<T>,
) -> Result<(Vec<Call>, T)> {
    let (members, start) = (Vec::from_iter(1..world.n_hosts()), SystemTime::now());
    let ids = &members.iter().map(|host| world.id(*host)).collect::<Result<Vec<_>>>()?;
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let readers = READERS.map(|host| {
            let mut peers = world.cli_command(host, &["peers", "--local", "--depth=0", "--json"]);
            scope.spawn(move || {
                let turns = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
                turns.map(|_| Call::run(host, &mut peers, ids)).collect::<Result<Vec<_>>>()
            })
        });
        let outcome = change(world).and_then(|it| settle(world, &members, start).map(|()| it));
        is_over.store(true, Ordering::Relaxed);
        let mut calls = Vec::new();
        for reader in readers {
            calls.extend(reader.join().expect("readers do not panic")?);
        }
        let outcome = outcome.with_context(|| count_faults(&calls).note)?;
        Ok((calls, outcome))
    })
}

fn count_faults(calls: &[Call]) -> Finding {
    let faults = || calls.iter().filter_map(|it| it.fault.as_deref());
    let slowest = calls.iter().map(Call::took).max().unwrap_or_default();
    let note = format!("{} calls, of which the slowest took {slowest:.2?}", calls.len());
    faults().take(3).fold(Finding::count(faults().count()).noting(note), Finding::noting)
}

/// Stops a member as soon as it has the new secret of a revocation, and measures the time until all
/// others report its leave. Then revokes more members in quick succession.
pub(super) fn series(world: &mut World) -> Result<Finding> {
    let (last, leaver) = (world.n_hosts(), world.n_hosts() - 1);
    delay(world)?;
    office(world, last)?;
    let (id, start) = (world.id(leaver)?, SystemTime::now());
    let mut command = world.start_cli(OPERATOR, &["revoke", &format!("n{last:02}")])?;
    until("the member follows", || Ok(n_served(world, leaver)?.len() > 1))?;
    let (stopped, mut took) = (SystemTime::now(), Duration::ZERO);
    world.stop(&[leaver])?;
    for host in 1..leaver {
        let removal = || {
            let removals = world.logged_fields(host, "peer_removed")?;
            anyhow::Ok(removals.into_iter().find(|(_, it)| it["peer"] == id))
        };
        until(&format!("host {host} removes the member"), || Ok(removal()?.is_some()))?;
        let (at, fields) = removal()?.context("the log has shrunk")?;
        ensure!(fields["reason"] == "left", "host {host} reports no leave: {fields}");
        took = took.max(since(stopped, at));
    }
    let exit = command.ended()?;
    ensure!(exit.success(), "`revoke` has waited for the member that has left: {exit}");

    let first = leaver - N_REVOCATIONS;
    let series = (first..leaver).map(|host| revoke(world, host)).sum::<Result<Duration>>()?;
    settle(world, &Vec::from_iter(1..first), start)?;
    let mut most = 0;
    for host in world.running() {
        most = n_served(world, host)?.into_iter().fold(most, usize::max);
        ensure!(most <= MAX_SERVED, "host {host} serves {most} secrets at once");
    }
    Ok(Finding::took(took)
        .noting(format!("the series took {series:.2?}, with at most {most} secrets at once")))
}

fn delay(world: &mut World) -> Result<()> {
    world.impair(0, DELAY)?;
    world.mute_mdns()
}

/// Revokes a member, and returns the duration of the command.
fn revoke(world: &World, host: usize) -> Result<Duration> {
    let start = Instant::now();
    world.expect(OPERATOR, &["revoke", &format!("n{host:02}"), "--timeout", "60"], 0)?;
    Ok(start.elapsed())
}

/// Waits until `members` serve only the new secret, and checks that none has removed another since
/// `start`.
fn settle(world: &mut World, members: &[usize], start: SystemTime) -> Result<()> {
    for host in members {
        let has_moved = || Ok(matches!(n_served(world, *host)?[..], [_, .., 1]));
        until(&format!("host {host} drops the old secret"), has_moved)?;
    }
    await_one_network(world, members, &[])?;
    let ids = members.iter().map(|host| world.id(*host)).collect::<Result<Vec<_>>>()?;
    for host in members {
        for (at, fields) in world.logged_fields(*host, "peer_removed")? {
            let is_member = ids.iter().any(|id| fields["peer"] == *id);
            ensure!(at < start || !is_member, "host {host} has removed a member: {fields}");
        }
    }
    Ok(())
}

/// Returns the history of the number of secrets that the node on `host` serves, with one value for
/// each change.
fn n_served(world: &World, host: usize) -> Result<Vec<usize>> {
    let mut steps = Vec::new();
    // Read the `network_left` events first. An event that is logged between the two reads then
    // cannot make a count too low.
    for (event, is_entry) in [("network_left", false), ("serving", true)] {
        steps.extend(world.logged(host, event)?.into_iter().map(|at| (at, is_entry)));
    }
    steps.sort();
    let counts = steps.into_iter().scan(0, |n, (_, is_entry)| {
        *n = if is_entry { *n + 1 } else { *n - 1 };
        Some(*n)
    });
    Ok(counts.collect())
}
