//! The processes of a trial, and the commands of their operator. All share the loopback interface.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{Process, poll, project::capture, usage::Usage};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{slow_clock, trial::LIMIT};
use crate::faults::{count::Change, journal::Journal, observer};

/// Only one member in this many is observed, since that costs processor time too.
const OBSERVED_EVERY: usize = 20;
const SERF_KEYS: [&str; 2] = ["b25seSBhIGJlbmNobWFyaw==", "YW5vdGhlciBvbmUgaGVyZQ=="];
/// The file of the reusable invitation.
const REUSABLE: &str = "invitation";

/// The ports on which members talk to each other. The ports of their local servers follow.
pub(super) const PEER_PORTS: Range<usize> = 20_000..25_000;

/// A way in which a script lists the members. Serf has no crawl, and returns its agent's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Query {
    /// One node's list, as a table.
    Table,
    /// The same as JSON.
    List,
    /// JSON, for which each listed member is dialled.
    Crawl,
}

/// How the members are admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// By `init` and `join`. The founder is a hub.
    Roster,
    /// By `--topic-secret`, without a hub.
    Secret,
    /// Serf, with a key.
    Serf,
}

/// What distinguishes the members of a benchmark.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    /// The address at which members talk to each other.
    pub(super) ip: Ipv4Addr,
    /// Returns further flags for a member.
    pub(super) flags: fn(Kind, usize) -> String,
}

impl Default for Options {
    fn default() -> Self {
        Self { ip: Ipv4Addr::LOCALHOST, flags: |_, _| String::new() }
    }
}

pub(super) struct Fleet<'a> {
    kind: Kind,
    programs: &'a Path,
    scratch: &'a Path,
    options: Options,
    journal: Journal,
    members: BTreeMap<usize, Process>,
    /// The revoked members, which keep running.
    revoked: Vec<Process>,
    /// When each former member was killed or revoked.
    removed_at: BTreeMap<usize, f64>,
}

impl<'a> Fleet<'a> {
    /// Starts the first member.
    pub(super) fn found(
        kind: Kind,
        programs: &'a Path,
        scratch: &'a Path,
        options: Options,
    ) -> Result<Self> {
        capture(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        if !options.ip.is_loopback() {
            capture(Command::new("ip").args([
                "addr",
                "add",
                &format!("{}/24", options.ip),
                "dev",
                "lo",
            ]))?;
        }
        let (members, revoked, removed_at) = Default::default();
        let journal = Journal::new();
        let mut fleet =
            Self { kind, programs, scratch, options, journal, members, revoked, removed_at };
        fleet.start(0, "init scale")?;
        if kind == Kind::Roster {
            let invite = || Ok(fleet.invite("--reusable", REUSABLE).ok());
            let (deadline, interval) =
                (Instant::now() + Duration::from_secs(10), Duration::from_millis(100));
            poll(deadline, interval, invite)?.context("the founder makes no invitation")?;
        }
        Ok(fleet)
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Starts a new member, and does not wait for it.
    pub(super) fn join(&mut self) -> Result<()> {
        self.start(self.next_member(), &format!("join --file {REUSABLE}"))
    }

    /// Does the same with an invitation for that member alone.
    pub(super) fn join_by_name(&mut self) -> Result<()> {
        let member = self.next_member();
        if self.kind == Kind::Roster {
            self.invite(&format!("--name n{member}"), &format!("{REUSABLE}-{member}"))?;
        }
        self.start(member, &format!("join --file {REUSABLE}-{member}"))
    }

    fn next_member(&self) -> usize {
        self.members.len() + self.removed_at.len()
    }

    fn invite(&self, flags: &str, file: &str) -> Result<()> {
        let invitation = capture(&mut self.cli(0, &format!("invite {flags}")))?;
        Ok(fs::write(self.scratch.join(file), invitation)?)
    }

    /// Kills all members, and starts them again together. Their events count from then on.
    pub(super) fn restart(&mut self) -> Result<()> {
        let members: Vec<_> = self.members.keys().copied().collect();
        id_harness::signal(
            id_harness::Signal::SIGKILL,
            &self.members.values().map(Process::id).collect::<Vec<_>>(),
        )?;
        (self.members, self.revoked) = Default::default();
        self.journal = Journal::new();
        self.removed_at.values_mut().for_each(|at| *at = 0.0);
        members.into_iter().try_for_each(|member| self.start(member, ""))
    }

    /// Kills `n` members that are not observed.
    pub(super) fn crash(&mut self, n: usize) {
        for victim in self.victims(n) {
            self.remove(victim);
        }
    }

    /// Revokes a member, or replaces Serf's key. Fails if the command does.
    pub(super) fn revoke(&mut self) -> Result<()> {
        if self.kind == Kind::Serf {
            let [old, new] = SERF_KEYS;
            let steps =
                [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")];
            let server = format!("-rpc-addr={}", server(0));
            return steps.iter().try_for_each(|step| {
                capture(self.command("serf".into()).args(["keys", &server, step])).map(drop)
            });
        }
        let victim = self.victims(1)[0];
        let process = self.remove(victim);
        self.revoked.extend(process);
        let file = fs::read(self.scratch.join(format!("n{victim}/node.json")))?;
        let node: Value = serde_json::from_slice(&file)?;
        let id = node["node_id"].as_str().context("node.json has no id")?;
        capture(&mut self.cli(0, &format!("revoke {id} --yes --timeout {}", LIMIT.as_secs())))
            .map(drop)
    }

    /// Runs a query on an observed member, and returns its duration. Fails if it omits a member that runs.
    pub(super) fn time(&self, query: Query) -> Result<Duration> {
        let mut command = if self.kind == Kind::Serf {
            let format = if query == Query::Table { "-format=text" } else { "-format=json" };
            let mut serf = self.command("serf".into());
            serf.args(["members", format, &format!("-rpc-addr={}", server(1))]);
            serf
        } else {
            self.cli(
                1,
                match query {
                    Query::Table => "peers",
                    Query::List => "peers --json --depth 0",
                    Query::Crawl => "peers --json",
                },
            )
        };
        let start = Instant::now();
        let output = capture(&mut command)?;
        let took = start.elapsed();
        let words: BTreeSet<_> = output.split(|it: char| !it.is_alphanumeric()).collect();
        for member in self.members.keys() {
            ensure!(words.contains(&*format!("n{member}")), "{query:?} omits n{member}");
        }
        Ok(took)
    }

    /// Crawls, and returns the number of members that have not responded.
    pub(super) fn n_unanswered(&self) -> Result<usize> {
        let crawl: Value = serde_json::from_str(&capture(&mut self.cli(1, "peers --json"))?)?;
        let peers = crawl["peers"].as_array().context("the crawl has no peers")?;
        Ok(self.len() - peers.iter().filter(|it| it["status"] == "answered").count())
    }

    fn victims(&self, n: usize) -> Vec<usize> {
        let candidates = self.members.keys().copied().filter(|it| *it > 1 && !is_observed(*it));
        candidates.step_by(self.len() / (n + 2)).take(n).collect()
    }

    fn remove(&mut self, member: usize) -> Option<Process> {
        self.removed_at.insert(member, self.journal.now());
        self.members.remove(&member)
    }

    /// Returns an `id-cli` command on a member's machine.
    fn cli(&self, member: usize, args: &str) -> Command {
        let mut cli = self.command(self.programs.join("id-cli"));
        cli.args(args.split(' ')).args(["--data-dir", &format!("n{member}")]);
        cli
    }

    /// Returns a shell on the founder's machine, which runs `line`.
    pub(super) fn shell(&self, line: &str) -> Command {
        let mut shell = self.command("sh".into());
        let path = format!("{}:{}", self.programs.display(), env::var("PATH").unwrap_or_default());
        shell.env("PATH", path).env("ID_DATA_DIR", "n0");
        shell.env("SERF_RPC_ADDR", server(0).to_string()).args(["-c", line]);
        shell
    }

    /// Starts a member. With a roster, `enrolment` is its command; the others use the first one's address.
    fn start(&mut self, member: usize, enrolment: &str) -> Result<()> {
        let addr = |port| SocketAddr::from((self.options.ip, port as u16));
        let (seed, bind, server) =
            (addr(PEER_PORTS.start), addr(PEER_PORTS.start + member), server(member));
        let node = format!(
            "--data-dir n{member} --name n{member} --bind {bind} --http {server} --no-mdns"
        );
        let join = |flag| if member > 0 { format!("{flag}={seed}") } else { String::new() };
        let args = match self.kind {
            Kind::Roster => format!("{enrolment} {node}"),
            Kind::Secret => format!(
                "{node} --topic scale --topic-secret a-secret-for-this-benchmark-only {}",
                join("--bootstrap")
            ),
            Kind::Serf => format!(
                "agent -node=n{member} -bind={bind} -rpc-addr={server} -retry-interval=2s -encrypt={} {}",
                SERF_KEYS[0],
                join("-retry-join")
            ),
        };
        let program =
            if self.kind == Kind::Serf { "serf".into() } else { self.programs.join("id-node") };
        let mut command = self.command(program);
        command.args(args.split_whitespace()).stderr(Stdio::null());
        command.args((self.options.flags)(self.kind, member).split_whitespace());
        command.stdout(if is_observed(member) { Stdio::piped() } else { Stdio::null() });
        let mut process = Process::spawn(&mut command)?;
        if let Some(stdout) = process.take_stdout() {
            let journal = self.journal.clone();
            thread::spawn(move || observe(&journal, member, BufReader::new(stdout), server));
        }
        self.members.insert(member, process);
        Ok(())
    }

    /// Returns a command with a lower priority than the observers', and no settings from the environment.
    fn command(&self, program: PathBuf) -> Command {
        let mut command = Command::new("nice");
        command
            .env_clear()
            .env("HOME", self.scratch)
            .envs(slow_clock::variables())
            .envs(env::var_os("PATH").map(|it| ("PATH", it)));
        command.current_dir(self.scratch).args(["-n", "15"]).arg(program);
        command
    }

    /// Returns whether each observed member lists exactly the others.
    pub(super) fn are_lists_correct(&self) -> bool {
        let members: BTreeSet<_> = self.members.keys().copied().collect();
        members.iter().filter(|it| is_observed(**it)).all(|it| self.journal.lists(*it, &members))
    }

    /// Returns how often a running member was reported gone. Fails if events are missing.
    pub(super) fn n_false_events(&self) -> Result<usize> {
        if let Some((member, cause)) = self.journal.gap(0..usize::MAX) {
            bail!("events of n{member} are incomplete: {cause}");
        }
        let gone = self.journal.events().into_iter().filter(|it| it.change == Change::Gone);
        let early = gone.filter(|it| self.removed_at.get(&it.subject).is_none_or(|at| it.at < *at));
        let early: Vec<_> = early.collect();
        if self.kind != Kind::Serf && !early.is_empty() {
            // The times of the revocation and the crashes show in which phase these occurred.
            eprintln!("false events: {early:.1?}\nreal removals: {:.1?}", self.removed_at);
        }
        Ok(early.len())
    }

    /// Returns the sum of a cost over the running processes.
    pub(super) fn total(&self, of: impl Fn(&Usage) -> f64) -> f64 {
        let processes = self.members.values().chain(&self.revoked);
        processes.filter_map(|it| Usage::of(it.id())).map(|it| of(&it)).sum()
    }
}

pub(super) fn server(member: usize) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, (PEER_PORTS.end + member) as u16).into()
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
