//! Serf, measured as our nodes are, for a comparison: as many agents, on the same machine, in a network of their own.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Process, Watchdog, poll};
use id_testbed::{
    logs,
    project::{capture, succeeds},
    swarm::{self, Loopback, REST},
    usage::Usage,
};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    costs::{Costs, Reading},
    kills::{Kills, Mortal},
    phases::{Settled, secs},
    rest::{Profile, Windows},
};

const PROGRAM: &str = "serf";
/// The first port. In a network of their own all are free.
const FIRST_PORT: u16 = 20_000;
/// How long an agent may take to run. Origin: that of our nodes.
const START_LIMIT: Duration = Duration::from_secs(20);
/// The least time that the agents get to agree. Origin: an agent that missed a join learns of it
/// from a full sync, which 100 agents make every 90 s.
const MIN_LIMIT: Duration = Duration::from_secs(300);
/// Rest between two looks at all logs, which are read from their beginnings.
const LOG_REST: Duration = Duration::from_millis(100);

/// Agents that know each other through the first of them.
#[derive(Debug)]
struct Agents {
    // Dropped in this order: the agents, their network, who watches them, their files.
    agents: Vec<Agent>,
    n_started: u16,
    loopback: Loopback,
    watchdog: Watchdog,
    dir: TempDir,
    limit: Duration,
}

#[derive(Debug)]
struct Agent {
    /// Its name and ports come from it; nobody gets it again.
    number: u16,
    process: Process,
}

/// Measures as many agents as there were nodes, and prints both and their ratios. Says so if it can't.
pub(super) fn compare(
    ours: &Settled,
    kills: Option<(Kills, u16)>,
    n_agents: u16,
    limit: Duration,
    windows: Windows,
) -> Result<()> {
    let is_missing = !succeeds(Command::new(PROGRAM).arg("version"));
    let missing = is_missing.then(|| "`serf` is missing (package serf)".to_owned());
    if let Some(obstacle) = missing.or_else(swarm::no_loopback) {
        println!("\nSKIP  no comparison with Serf: {obstacle}");
        return Ok(());
    }
    println!("\n{n_agents} agents of Serf, started in the same way");
    let mut agents = Agents::new(limit.max(MIN_LIMIT))?;
    let (agreed_after, theirs) = measure(&mut agents, n_agents, windows)?;
    println!("  agreement     {} after the last start", secs(agreed_after));
    let kills = match kills {
        Some((ours, n_kills)) => Some((ours, Kills::watch(&mut agents, n_kills)?)),
        None => None,
    };
    let ours_agreed = ours.agreed_after.as_secs_f64();
    let (ours, none) = (&ours.profile, f64::NAN);
    let traffic = |costs: &Costs| costs.kb_per_s.unwrap_or(none);
    println!("{:<28}{:>9}{:>9}{:>9}", "per member", "id-node", "serf", "ratio");
    for (what, ours, theirs) in [
        ("agreement, s", ours_agreed, agreed_after.as_secs_f64()),
        ("traffic, settling, kB/s", traffic(&ours.first), traffic(&theirs.first)),
        ("traffic, at rest, kB/s", traffic(&ours.rest), traffic(&theirs.rest)),
        ("processor, settling, %", ours.first.cpu_percent, theirs.first.cpu_percent),
        ("processor, at rest, %", ours.rest.cpu_percent, theirs.rest.cpu_percent),
        ("memory, MiB", ours.rss_mib, theirs.rss_mib),
        ("peak memory, MiB", ours.peak_mib, theirs.peak_mib),
        ("private memory, MiB", ours.private_mib, theirs.private_mib),
    ] {
        print_ratio(what, ours, theirs);
    }
    if let Some((ours, theirs)) = kills {
        for (what, ours, theirs) in [
            ("a kill is known, median, s", ours.median(), theirs.median()),
            ("a kill is known, worst, s", ours.worst(), theirs.worst()),
            ("several at once, s", ours.at_once(), theirs.at_once()),
        ] {
            print_ratio(what, ours.as_secs_f64(), theirs.as_secs_f64());
        }
    }
    Ok(())
}

fn print_ratio(what: &str, ours: f64, theirs: f64) {
    println!("{what:<28}{ours:>9.3}{theirs:>9.3}{:>9.2}", ours / theirs);
}

/// Starts agents, waits until all know all, and watches what they cost. Returns how long after the last start they
/// knew each other, to a tenth of a second.
fn measure(agents: &mut Agents, n_agents: u16, windows: Windows) -> Result<(Duration, Profile)> {
    let start = agents.read()?;
    let mut last_start = Instant::now();
    for _ in 0..n_agents {
        last_start = Instant::now();
        agents.start()?;
    }
    let agreed_after = agents.await_agreement(last_start)?;
    let n_members = agents.agents.len();
    let costs = windows.watch(&start, last_start, n_members, || agents.read())?;
    let usages = agents.agents.iter().filter_map(|agent| Usage::of(agent.process.id()));
    let profile = Profile::new(costs, &usages.collect::<Vec<_>>());
    (0..n_agents).try_for_each(|number| agents.prove(number))?;
    Ok((agreed_after, profile))
}

impl Agents {
    fn new(limit: Duration) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("id-xtask-serf-").tempdir()?;
        let watchdog = Watchdog::start(dir.path())?;
        let loopback = Loopback::new(&watchdog)?;
        Ok(Self { agents: Vec::new(), n_started: 0, loopback, watchdog, dir, limit })
    }

    /// Starts one more, and waits until it runs.
    fn start(&mut self) -> Result<()> {
        let number = self.n_started;
        self.n_started += 1;
        let log = self.log(number);
        let mut command = self.loopback.command(PROGRAM.as_ref());
        command.args(["agent", "-log-level=info", &format!("-node={}", name(number))]);
        command.arg(format!("-bind={}", addr(number)));
        command.arg(format!("-rpc-addr={}", rpc_addr(number)));
        if number > 0 {
            command.arg(format!("-join={}", addr(0)));
        }
        let out = File::create(&log)?;
        command.stderr(out.try_clone()?).stdout(out);
        let process = self.watchdog.spawn(&mut command)?;
        self.agents.push(Agent { number, process });
        let runs = poll(Instant::now() + START_LIMIT, REST, || {
            Ok(fs::read_to_string(&log)?.contains("agent running").then_some(()))
        })?;
        runs.with_context(|| format!("serf doesn't start:\n{}", logs::tail(&log)))
    }

    fn await_agreement(&self, last_start: Instant) -> Result<Duration> {
        let everybody = self.agents.iter().map(|agent| name(agent.number)).collect();
        let agreed = self.await_all(last_start, |log| holds_all(&joined(log), &everybody))?;
        agreed
            .with_context(|| format!("after {:?}, serf's agents don't know each other", self.limit))
    }

    /// Waits until each agent's log says so; returns how long after `start` that was.
    fn await_all(&self, start: Instant, says: impl Fn(&str) -> bool) -> Result<Option<Duration>> {
        poll(start + self.limit, LOG_REST, || {
            for agent in &self.agents {
                if !says(&fs::read_to_string(self.log(agent.number))?) {
                    return Ok(None);
                }
            }
            Ok(Some(start.elapsed()))
        })
    }

    /// What the log says must be what a client is told.
    fn prove(&self, number: u16) -> Result<()> {
        let mut members = self.loopback.command(PROGRAM.as_ref());
        members.args(["members", "-format=json", "-status=alive"]);
        members.arg(format!("-rpc-addr={}", rpc_addr(number)));
        let document: Value = serde_json::from_str(&capture(&mut members)?)?;
        let n_members = document["members"].as_array().map_or(0, Vec::len);
        let n_agents = self.agents.len();
        ensure!(n_members == n_agents, "{} knows {n_members} of {n_agents}", name(number));
        Ok(())
    }

    fn read(&self) -> Result<Reading> {
        Reading::take(Some(&self.loopback), self.agents.iter().map(|agent| agent.process.id()))
    }

    fn log(&self, number: u16) -> PathBuf {
        self.dir.path().join(format!("{}.log", name(number)))
    }
}

impl Mortal for Agents {
    fn n_members(&self) -> usize {
        self.agents.len()
    }

    fn kill(&mut self, victims: &[usize]) -> Result<Duration> {
        let at = Instant::now();
        let mut gone = BTreeSet::new();
        for index in victims {
            let mut agent = self.agents.remove(*index);
            agent.process.kill();
            gone.insert(name(agent.number));
        }
        let known = self.await_all(at, |log| holds_all(&failed(log), &gone))?;
        known.with_context(|| format!("serf's agents didn't notice the end of {gone:?}"))
    }

    fn replace(&mut self) -> Result<()> {
        self.start()?;
        self.await_agreement(Instant::now()).map(drop)
    }
}

fn name(number: u16) -> String {
    format!("n{number:03}")
}

fn addr(number: u16) -> String {
    format!("127.0.0.1:{}", FIRST_PORT + 2 * number)
}

fn rpc_addr(number: u16) -> String {
    format!("127.0.0.1:{}", FIRST_PORT + 2 * number + 1)
}

/// Who has joined, by an agent's log.
fn joined(log: &str) -> BTreeSet<&str> {
    members(log, "EventMemberJoin: ")
}

/// Who was found dead, by an agent's log.
fn failed(log: &str) -> BTreeSet<&str> {
    members(log, "EventMemberFailed: ")
}

fn members<'a>(log: &'a str, event: &str) -> BTreeSet<&'a str> {
    let events = log.lines().filter_map(|line| line.split_once(event));
    events.filter_map(|(_, member)| member.split(' ').next()).collect()
}

fn holds_all(seen: &BTreeSet<&str>, wanted: &BTreeSet<String>) -> bool {
    wanted.iter().all(|name| seen.contains(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_counted_once() {
        let log = "2026/12/18 03:41:59 [INFO] serf: EventMemberJoin: n001 127.0.0.1\n\
                   2026/12/18 03:41:59 [INFO] agent: joining: [127.0.0.1:20000] replay: false\n\
                   2026/12/18 03:42:00 [INFO] serf: EventMemberJoin: n002 127.0.0.1\n\
                   2026/12/18 03:42:05 [INFO] serf: EventMemberFailed: n001 127.0.0.1\n\
                   2026/12/18 03:42:09 [INFO] serf: EventMemberJoin: n001 127.0.0.1\n";
        assert_eq!(joined(log), BTreeSet::from(["n001", "n002"]));
        assert_eq!(failed(log), BTreeSet::from(["n001"]));
    }
}
