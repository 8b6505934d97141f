//! The processes of a trial: the members, and the relay if there is one.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    ops::Range,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use id_harness::{Process, http, logs, project::capture};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    case::{Fault, System},
    journal::Journal,
    network::{Network, RELAY, addr},
    observer,
    trial::Trial,
};

const HTTP_PORT: u16 = 9479;
const RELAY_PORT: u16 = 3340;
const SERF_RPC_PORT: u16 = 7373;
/// Timeout for a program's start. Origin: a guess for a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a node's invitation names its relay. Origin: measured, with a margin.
const RELAY_CONNECT_TIME: Duration = Duration::from_secs(6);

/// Running members. Dropping the cluster kills them.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    pub(super) network: Network,
    trial: &'a Trial,
    journal: Journal,
    processes: BTreeMap<usize, Process>,
}

impl<'a> Cluster<'a> {
    /// Builds the network and starts the members, which all join through the first.
    pub(super) fn start(trial: &'a Trial, journal: &Journal) -> Result<Self> {
        let relay = trial.has(Fault::RelayOutage).then_some(RELAY);
        let network = Network::build(&trial.scratch, (0..trial.n_members).chain(relay))?;
        let mut cluster =
            Self { network, trial, journal: journal.clone(), processes: BTreeMap::new() };
        if relay.is_some() {
            cluster.network.drop_packets("meta l4proto udp")?;
            cluster.start_relay()?;
        }
        for member in 0..trial.n_members {
            cluster.write_config(member, None)?;
            match trial.system {
                System::Id => cluster.start_id(member)?,
                System::Serf => cluster.start_serf(member)?,
            }
        }
        Ok(cluster)
    }

    /// Starts an id-node. The first one founds the network, and writes the invitation of the others.
    fn start_id(&mut self, member: usize) -> Result<()> {
        let invitation = self.trial.scratch.join("invitation");
        let has_relay = self.trial.has(Fault::RelayOutage);
        let server = SocketAddr::from((addr(member), HTTP_PORT));
        let data_dir = self.trial.scratch.join(format!("n{member}"));
        let mut command = self.command(member, &self.trial.programs.join("id-node"));
        match member {
            0 => command.args(["init", "faults"]),
            _ => command.args(["join", "--file"]).arg(&invitation),
        };
        command.arg("--config").arg(self.config(member)).arg("--data-dir").arg(&data_dir);
        command.args(["--name", &format!("n{member}"), "--http", &server.to_string()]);
        command.args(["--no-mdns", "--bind", "0.0.0.0:4433"]);
        command.args(["--log-format", "json", "--log-level", "info"]).args(&self.trial.flag);
        command.args(has_relay.then(|| format!("--relay=http://{}:{RELAY_PORT}", addr(RELAY))));
        self.spawn(member, command, "http: ", |_| {})?;
        observer::follow_id(&self.journal, member, server)?;
        if member > 0 {
            return Ok(());
        }
        if has_relay {
            thread::sleep(RELAY_CONNECT_TIME);
        }
        let mut cli = self.command(member, &self.trial.programs.join("id-cli"));
        cli.args(["invite", "--reusable", "--data-dir"]).arg(data_dir);
        Ok(fs::write(invitation, capture(&mut cli)?)?)
    }

    fn start_serf(&mut self, member: usize) -> Result<()> {
        let server = SocketAddr::from((addr(member), SERF_RPC_PORT));
        let mut command = self.command(member, "serf".as_ref());
        command.args(["agent", "-config-file"]).arg(self.config(member));
        command.args([format!("-node=n{member}"), format!("-bind={}:7946", addr(member))]);
        command.arg(format!("-rpc-addr={server}")).args(&self.trial.flag);
        if member > 0 {
            command.args(["-retry-join", &addr(0).to_string(), "-retry-interval=1s"]);
        }
        let journal = self.journal.clone();
        self.spawn(member, command, "agent running", move |line| {
            if let Some((subject, change)) = observer::parse_serf_event(line) {
                journal.record(member, subject, change);
            }
        })?;
        if self.trial.has(Fault::Tags) {
            observer::poll_serf_tag(&self.journal, member, self.trial.n_members - 1, server)?;
        }
        Ok(())
    }

    /// Starts the relay and waits until it listens.
    pub(super) fn start_relay(&mut self) -> Result<()> {
        let mut command = self.command(RELAY, &self.trial.programs.join("id-lab"));
        command.args(["relay", "--bind", &format!("{}:{RELAY_PORT}", addr(RELAY))]);
        self.spawn(RELAY, command, "ready", |_| {})
    }

    /// Starts a program and passes each line of its output to `on_line`.
    ///
    /// Waits until it has printed `marker`.
    fn spawn(
        &mut self,
        host: usize,
        mut command: Command,
        marker: &str,
        on_line: impl Fn(&str) + Send + 'static,
    ) -> Result<()> {
        let mut log = File::options().create(true).append(true).open(self.log(host))?;
        let mut process = Process::spawn(command.stdout(Stdio::piped()).stderr(log.try_clone()?))?;
        let stdout = BufReader::new(process.take_stdout().context("stdout is not a pipe")?);
        self.processes.insert(host, process);
        let (sender, lines) = mpsc::sync_channel(0);
        let journal = self.journal.clone();
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                on_line(&line);
                let _ = writeln!(log, "{line}");
                // Fails without blocking once the start is over.
                let _ = sender.send(line);
            }
            journal.record_gap(host, "the process exited".to_owned());
        });
        while let Ok(line) = lines.recv_timeout(START_TIMEOUT) {
            if line.contains(marker) {
                return Ok(());
            }
        }
        bail!("n{host} did not start:\n{}", logs::tail(&self.log(host)))
    }

    /// Kills the process on `host`.
    pub(super) fn kill(&mut self, host: usize) {
        self.processes.remove(&host);
    }

    /// Sends a signal to each of `members`.
    pub(super) fn signal(&self, members: Range<usize>, signal: Signal) -> Result<()> {
        for (_, process) in self.processes.range(members) {
            kill(Pid::from_raw(process.id().cast_signed()), signal)?;
        }
        Ok(())
    }

    /// Changes a member's tag by reloading its configuration.
    pub(super) fn set_tag(&self, member: usize, value: u64) -> Result<()> {
        self.write_config(member, Some(value))?;
        self.signal(member..member + 1, Signal::SIGHUP)
    }

    /// Fails if the events of any of `members` are incomplete.
    pub(super) fn ensure_observed(&self, members: Range<usize>) -> Result<()> {
        let Some((member, cause)) = self.journal.gap(members) else { return Ok(()) };
        bail!("events of n{member} are incomplete: {cause}\n{}", logs::tail(&self.log(member)))
    }

    fn write_config(&self, member: usize, value: Option<u64>) -> Result<()> {
        let tag = value.map_or("initial".to_owned(), observer::tag);
        let config = match self.trial.system {
            System::Id => format!("[tag]\nv = \"{tag}\"\n"),
            System::Serf => format!(r#"{{"tags": {{"v": "{tag}"}}}}"#),
        };
        let new = self.trial.scratch.join("new.conf");
        fs::write(&new, config)?;
        Ok(fs::rename(new, self.config(member))?)
    }

    /// Returns a command for `host` that no setting in the caller's environment affects.
    fn command(&self, host: usize, program: &Path) -> Command {
        let mut command = self.network.command(host, program);
        command.env_clear().env("HOME", &self.trial.scratch);
        command.envs(env::var_os("PATH").map(|path| ("PATH", path)));
        command
    }

    fn config(&self, member: usize) -> PathBuf {
        self.trial.scratch.join(format!("n{member}.conf"))
    }

    fn log(&self, host: usize) -> PathBuf {
        let name = if host == RELAY { "relay.log".to_owned() } else { format!("n{host}.log") };
        self.trial.log_dir.join(name)
    }
}

/// Returns whether an id-node's readiness check fails for lack of a reachable peer.
pub(super) fn is_isolated(member: usize) -> Result<bool> {
    let response = http::get((addr(member), HTTP_PORT).into(), "/readyz?min_peers=1")?;
    // An unresponsive node has the same status, but another reason.
    Ok(response.status == 503 && response.text()?.contains("min_peers"))
}
