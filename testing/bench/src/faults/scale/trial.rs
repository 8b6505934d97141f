//! One system's run of a case, inside its sandbox. All members share the loopback interface.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use id_harness::{Process, poll};
use id_testbed::{project::capture, usage::Usage};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Case, System};
use crate::faults::{count::Change, journal::Journal, observer};

const START_GAP: Duration = Duration::from_millis(100);
/// Only one member in this many is observed, since that costs processor time too.
const OBSERVED_EVERY: usize = 20;
/// The timeout of each phase.
const LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A network is at rest if its members send fewer bytes per second than this, over [`WINDOW`].
const REST_RATE: u64 = 1000;
const WINDOW: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// The time until the costs at rest are measured, and for which they are. Origin: a new node has
/// then verified eight peers.
const REST_TIME: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Figure {
    Complete,
    Cpu,
    Rest,
    Crashes,
    FalseEvents,
    Crawl,
    IdleCpu,
    IdleTraffic,
    Resident,
    Private,
}

impl Figure {
    /// Returns the label and the number of decimals.
    pub(super) fn format(self) -> (&'static str, usize) {
        match self {
            Self::Complete => ("lists complete after, s", 1),
            Self::Cpu => ("processor time to form, s", 1),
            Self::Rest => ("at rest after, s", 0),
            Self::Crashes => ("ten crashes known after, s", 1),
            Self::FalseEvents => ("false events", 0),
            Self::Crawl => ("complete crawl, s", 1),
            Self::IdleCpu => ("processor per member, % of a core", 2),
            Self::IdleTraffic => ("traffic per member, kB/s", 2),
            Self::Resident => ("resident memory, MiB", 1),
            Self::Private => ("private memory, MiB", 1),
        }
    }
}

/// The figures of the phases that ran; `None` for one that timed out.
pub(super) type Outcome = BTreeMap<Figure, Option<f64>>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) system: System,
    pub(super) case: Case,
    pub(super) programs: PathBuf,
    pub(super) scratch: PathBuf,
}

impl Trial {
    pub(super) fn run(&self) -> Result<Outcome> {
        capture(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        let mut run = Run {
            trial: self,
            journal: Journal::new(),
            members: BTreeMap::new(),
            killed_at: f64::MAX,
            outcome: Outcome::new(),
        };
        run.play()?;
        if let Some((member, cause)) = run.journal.gap(0..usize::MAX) {
            bail!("events of n{member} are incomplete: {cause}");
        }
        let gone = run.journal.events().into_iter().filter(|it| it.change == Change::Gone);
        let n_false = gone
            .filter(|it| it.at < run.killed_at || run.members.contains_key(&it.subject))
            .count();
        run.outcome.insert(Figure::FalseEvents, Some(n_false as f64));
        Ok(run.outcome)
    }

    /// Returns a command with a lower priority than the observers', and no settings from the environment.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nice");
        command
            .env_clear()
            .env("HOME", &self.scratch)
            .envs(env::var_os("PATH").map(|it| ("PATH", it)));
        command.current_dir(&self.scratch).args(["-n", "15"]).arg(program);
        command
    }
}

struct Run<'a> {
    trial: &'a Trial,
    journal: Journal,
    members: BTreeMap<usize, Process>,
    killed_at: f64,
    outcome: Outcome,
}

impl Run<'_> {
    fn play(&mut self) -> Result<()> {
        let case = self.trial.case;
        self.start(0)?;
        let mut since = Instant::now() + Duration::from_secs(1);
        for member in 1..case.n_members() {
            since += if case == Case::Burst { Duration::ZERO } else { START_GAP };
            sleep(since.saturating_duration_since(Instant::now()));
            self.start(member)?;
        }
        let is_complete = self.await_lists(Figure::Complete, since)?;
        self.outcome.insert(Figure::Cpu, Some(self.cpu()));
        if !is_complete
            || matches!(case, Case::Form100 | Case::Form150)
            || !self.await_rest(since)?
        {
            return Ok(());
        }
        match case {
            Case::Idle => self.rest(since),
            Case::Starved => self.starve(),
            Case::Form500 if self.trial.system == System::Id => {
                self.crash().and_then(|()| self.crawl())
            }
            Case::Form300 | Case::Form500 => self.crash(),
            Case::Form100 | Case::Form150 | Case::Burst => Ok(()),
        }
    }

    /// Starts a member with the first one's address, and does not wait for it.
    fn start(&mut self, member: usize) -> Result<()> {
        let addr = |port: usize| SocketAddr::from(([127, 0, 0, 1], port as u16));
        let (seed, bind, server) = (addr(20_000), addr(20_000 + member), addr(25_000 + member));
        let (program, args, join) = match self.trial.system {
            System::Id => (
                self.trial.programs.join("id-node"),
                format!(
                    "--data-dir n{member} --name n{member} --bind {bind} --http {server} --no-mdns \
                     --topic scale --topic-secret a-secret-for-this-benchmark-only"
                ),
                format!("--bootstrap={seed}"),
            ),
            System::Serf => (
                "serf".into(),
                format!(
                    "agent -node=n{member} -bind={bind} -rpc-addr={server} -retry-interval=2s \
                     -encrypt=b25seSBhIGJlbmNobWFyaw=="
                ),
                format!("-retry-join={seed}"),
            ),
        };
        let mut command = self.trial.command(&program);
        command.args(args.split(' ')).args((member > 0).then_some(join)).stderr(Stdio::null());
        command.stdout(if is_observed(member) { Stdio::piped() } else { Stdio::null() });
        let mut process = Process::spawn(&mut command)?;
        if let Some(stdout) = process.take_stdout() {
            let journal = self.journal.clone();
            thread::spawn(move || observe(&journal, member, BufReader::new(stdout), server));
        }
        self.members.insert(member, process);
        Ok(())
    }

    fn are_lists_correct(&self) -> bool {
        let members: BTreeSet<_> = self.members.keys().copied().collect();
        members.iter().filter(|it| is_observed(**it)).all(|it| self.journal.lists(*it, &members))
    }

    /// Records how long after `since` the lists are correct. Returns whether they are.
    fn await_lists(&mut self, figure: Figure, since: Instant) -> Result<bool> {
        let took = poll(since + LIMIT, POLL_INTERVAL, || {
            Ok(self.are_lists_correct().then(|| since.elapsed().as_secs_f64()))
        })?;
        self.outcome.insert(figure, took);
        Ok(took.is_some())
    }

    /// Records how long after `since` a quiet window with correct lists begins. Returns whether one does.
    fn await_rest(&mut self, since: Instant) -> Result<bool> {
        let max_bytes = REST_RATE * WINDOW.as_secs() * self.members.len() as u64;
        let took = poll(Instant::now() + LIMIT, Duration::ZERO, || {
            let (at, before) = (since.elapsed().as_secs_f64(), n_bytes()?);
            sleep(WINDOW);
            Ok((n_bytes()? - before < max_bytes && self.are_lists_correct()).then_some(at))
        })?;
        self.outcome.insert(Figure::Rest, took);
        Ok(took.is_some())
    }

    fn rest(&mut self, since: Instant) -> Result<()> {
        sleep(REST_TIME.saturating_sub(since.elapsed()));
        let (cpu, bytes, n) = (self.cpu(), n_bytes()?, self.members.len() as f64);
        sleep(REST_TIME);
        let secs = REST_TIME.as_secs_f64();
        let totals = [
            (Figure::IdleCpu, (self.cpu() - cpu) / secs * 100.0),
            (Figure::IdleTraffic, (n_bytes()? - bytes) as f64 / secs / 1000.0),
            (Figure::Resident, self.total(Usage::rss_mib)),
            (Figure::Private, self.total(Usage::private_mib)),
        ];
        self.outcome.extend(totals.map(|(figure, total)| (figure, Some(total / n))));
        Ok(())
    }

    /// Runs one busy thread per member. By their priority, these leave the members 3 % of the machine.
    fn starve(&mut self) -> Result<()> {
        let end = Instant::now() + MINUTE;
        thread::scope(|scope| {
            self.members.keys().for_each(|_| _ = scope.spawn(|| while Instant::now() < end {}))
        });
        self.await_rest(end).map(drop)
    }

    fn crash(&mut self) -> Result<()> {
        let (n, since) = (self.members.len(), Instant::now());
        self.killed_at = self.journal.now();
        let victims = (2..n).filter(|it| !is_observed(*it)).step_by(n / 12).take(10);
        victims.for_each(|victim| drop(self.members.remove(&victim)));
        self.await_lists(Figure::Crashes, since).map(drop)
    }

    fn crawl(&mut self) -> Result<()> {
        let (mut cli, since) =
            (self.trial.command(&self.trial.programs.join("id-cli")), Instant::now());
        let output = cli.args(["peers", "--depth", "-1", "--json", "--data-dir", "n1"]).output()?;
        let took = since.elapsed().as_secs_f64();
        let document: Value = serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        let peers = document["peers"].as_array().into_iter().flatten();
        let n_answered = peers.filter(|it| it["status"] == "answered").count();
        if n_answered != self.members.len() {
            let errors = document["peers"].as_array().into_iter().flatten();
            let errors: BTreeSet<_> = errors.filter_map(|it| it["error"].as_str()).collect();
            eprintln!("incomplete crawl after {took:.1} s: {} {errors:?}", document["summary"]);
        }
        self.outcome.insert(Figure::Crawl, (n_answered == self.members.len()).then_some(took));
        Ok(())
    }

    fn cpu(&self) -> f64 {
        self.total(|usage| usage.cpu.as_secs_f64())
    }

    fn total(&self, of: impl Fn(&Usage) -> f64) -> f64 {
        self.members.values().filter_map(|it| Usage::of(it.id())).map(|it| of(&it)).sum()
    }
}

fn is_observed(member: usize) -> bool {
    member % OBSERVED_EVERY == 1
}

/// Records a member's events: Serf's from its log, and id's from its server once that listens.
fn observe(journal: &Journal, member: usize, stdout: impl BufRead, server: SocketAddr) {
    for line in stdout.lines().map_while(Result::ok) {
        if let Some((subject, change)) = observer::parse_serf_event(&line) {
            journal.record(member, subject, change);
        } else if line.starts_with("http: ")
            && let Err(error) = observer::follow_id(journal, member, server)
        {
            journal.record_gap(member, format!("{error:#}"));
        }
    }
    journal.record_gap(member, "the process exited".to_owned());
}

fn n_bytes() -> Result<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let field = devices.split_once("lo:").and_then(|it| it.1.split_whitespace().next());
    Ok(field.context("no loopback interface")?.parse()?)
}
