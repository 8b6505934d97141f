//! The world of one scenario: its network, and the programs that run in it.

mod browser;
mod cells;
mod changes;
mod commands;
mod dht;
mod doctor;
mod helpers;
mod monitoring;
mod relays;
mod stability;
mod zone;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{
    Program, Watchdog, forget_settings,
    logs::{self, Log},
    node_addrs, poll,
    project::{Binaries, capture},
    swarm::REST,
    terminate,
};

pub(crate) use self::{
    dht::{DhtServers, Hostility},
    doctor::Report,
    helpers::MemberEvent,
    relays::{CERTIFY, CREDENTIALS},
};
use super::network::{NODE_PORT, Network, Side};

/// How long nodes may take to say goodbye. Origin: swarm.rs.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// The programs of a lab.
#[derive(Debug, Clone)]
pub(crate) struct Tools {
    node: PathBuf,
    cli: PathBuf,
    lab: PathBuf,
    adversary: PathBuf,
}

/// Hosts 1 to n, on each at most one node; and the DHT's host.
#[derive(Debug)]
pub(crate) struct World {
    // Dropped in this order: who runs, who watches them.
    nodes: BTreeMap<usize, Node>,
    helpers: BTreeMap<String, Program>,
    watchdog: Watchdog,
    network: Network,
    tools: Tools,
    /// Everything that is kept of a scenario that fails.
    files: PathBuf,
    n_started: usize,
    /// How far controlled clocks are ahead of the real time.
    clocks_ahead: Duration,
}

/// A running node.
#[derive(Debug)]
struct Node {
    id: String,
    ticket: String,
    addrs: String,
    log: Log,
    started_at: SystemTime,
    served_after: Duration,
    /// Only members are told anything, and we ask without a secret.
    is_private: bool,
    program: Program,
}

/// When all tables held each other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Agreement {
    /// By the nodes' clocks.
    at: SystemTime,
    /// By our clock, from the start of the wait.
    pub(crate) seen_after: Duration,
}

/// A node that was launched and may not serve yet.
#[derive(Debug)]
pub(crate) struct Launched {
    host: usize,
    dir: PathBuf,
    log: PathBuf,
    started: Instant,
    started_at: SystemTime,
    program: Program,
}

impl Tools {
    /// The programs that the lab is about, and its own, which a build left.
    pub(crate) fn of(build: &Binaries, tested: Binaries) -> Result<Self> {
        let [lab, adversary] =
            ["id-lab", "id-adversary"].map(|name| build.node.with_file_name(name));
        for path in [&lab, &adversary] {
            ensure!(path.exists(), "the build left no {}", path.display());
        }
        Ok(Self { node: tested.node, cli: tested.cli, lab, adversary })
    }
}

impl World {
    /// Builds the network; nothing runs yet.
    pub(crate) fn new(tools: Tools, scratch: &Path, n_hosts: usize) -> Result<Self> {
        Self::in_dirs(tools, &scratch.join("hosts"), scratch.join("files"), n_hosts)
    }

    fn in_dirs(tools: Tools, hosts: &Path, files: PathBuf, n_hosts: usize) -> Result<Self> {
        let network = Network::build(hosts, n_hosts)?;
        fs::create_dir_all(&files)?;
        let watchdog = Watchdog::start(&files)?;
        let (nodes, helpers) = (BTreeMap::new(), BTreeMap::new());
        let (n_started, clocks_ahead) = (0, Duration::ZERO);
        let mut world =
            Self { nodes, helpers, watchdog, network, tools, files, n_started, clocks_ahead };
        world.add_latency()?;
        Ok(world)
    }

    /// How many hosts there are besides the DHT's.
    pub(crate) fn n_hosts(&self) -> usize {
        self.network.n_hosts()
    }

    /// Starts a node and waits until it serves.
    pub(crate) fn start(&mut self, host: usize, flags: &[&str]) -> Result<()> {
        let launched = self.launch(host, flags)?;
        self.await_serving(launched)
    }

    /// Starts nodes together, and returns when the first was started.
    pub(crate) fn start_together(&mut self, hosts: &[usize], flags: &[&str]) -> Result<SystemTime> {
        let started_at = SystemTime::now();
        let launched: Vec<Launched> =
            hosts.iter().map(|host| self.launch(*host, flags)).collect::<Result<_>>()?;
        launched.into_iter().try_for_each(|launched| self.await_serving(launched))?;
        Ok(started_at)
    }

    /// Starts a node on what a killed one has left, as its operator would: with no flag.
    pub(crate) fn launch(&mut self, host: usize, flags: &[&str]) -> Result<Launched> {
        self.n_started += 1;
        let log = self.files.join(format!("n{host:02}-{:03}.log", self.n_started));
        let dir = self.data_dir(host);
        let mut command = self.network.command(host, &self.tools.node);
        command.args(["--data-dir".as_ref(), dir.as_os_str()]).args(flags);
        command.args(["--name", &format!("n{host:02}"), "--log-format", "json", "-v"]);
        command.stderr(File::create(&log)?);
        let (started, started_at) = (Instant::now(), SystemTime::now());
        let program = Program::start(&self.watchdog, &mut command)?;
        Ok(Launched { host, dir, log, started, started_at, program })
    }

    /// Waits until a launched node serves, and takes it in.
    pub(crate) fn await_serving(&mut self, launched: Launched) -> Result<()> {
        let Launched { host, dir, log, started, started_at, program } = launched;
        let ticket = program.value("ticket");
        let ticket = ticket.with_context(|| format!("its log ends:\n{}", logs::tail(&log)))?;
        let served_after = started.elapsed();
        let is_private = program.value("network")?.starts_with("private");
        let node = Node {
            id: program.value("node id")?,
            ticket,
            addrs: read_addrs(&dir, &self.network.addrs(host))?,
            log: Log::open(&log)?,
            started_at,
            served_after,
            is_private,
            program,
        };
        self.nodes.insert(host, node);
        Ok(())
    }

    /// Stops nodes as their operator would, and waits for their end.
    pub(crate) fn stop(&mut self, hosts: &[usize]) -> Result<()> {
        let mut nodes: Vec<Node> =
            hosts.iter().filter_map(|host| self.nodes.remove(host)).collect();
        terminate(&nodes.iter().map(|node| node.program.id()).collect::<Vec<_>>())?;
        let deadline = Instant::now() + STOP_LIMIT;
        for node in &mut nodes {
            poll(deadline, REST, || node.program.ended_now())?
                .with_context(|| format!("it doesn't stop:\n{}", node.log.tail()))?;
        }
        Ok(())
    }

    /// Kills nodes, as a power cut would.
    pub(crate) fn kill(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.nodes.remove(host);
        }
    }

    /// Kills a node and forgets what it left: the next one here is somebody else.
    pub(crate) fn forget(&mut self, host: usize) -> Result<()> {
        self.kill(&[host]);
        Ok(fs::remove_dir_all(self.data_dir(host))?)
    }

    /// How to name a node on a command line: `id@ip:port`.
    pub(crate) fn reference(&self, host: usize) -> Result<String> {
        let node = self.node(host)?;
        Ok(format!("{}@{}", node.id, node.addrs))
    }

    /// Returns `id@ip:port` for callers in other sites. The node must listen on [`NODE_PORT`].
    pub(crate) fn outer_reference(&self, host: usize) -> Result<String> {
        Ok(format!("{}@{}", self.id(host)?, self.network.outer_addr(host)))
    }

    /// Makes the next node on `host` listen on [`NODE_PORT`] with both IP versions, as after a restart.
    pub(crate) fn fix_port(&self, host: usize) -> Result<()> {
        fs::create_dir_all(self.data_dir(host))?;
        Ok(fs::write(self.data_dir(host).join("port"), format!("{NODE_PORT}\n"))?)
    }

    /// The id of a node.
    pub(crate) fn id(&self, host: usize) -> Result<String> {
        Ok(self.node(host)?.id.clone())
    }

    /// The ticket that a node printed when it started.
    pub(crate) fn ticket(&self, host: usize) -> Result<String> {
        Ok(self.node(host)?.ticket.clone())
    }

    /// When a node was started.
    pub(crate) fn started_at(&self, host: usize) -> Result<SystemTime> {
        Ok(self.node(host)?.started_at)
    }

    /// How long a node took from its start to its startup lines.
    pub(crate) fn served_after(&self, host: usize) -> Result<Duration> {
        Ok(self.node(host)?.served_after)
    }

    /// Until the tables of all `hosts` hold all others of them. Returns when the last became so, or
    /// who misses whom at the limit.
    pub(crate) fn await_agreement(
        &mut self,
        hosts: &[usize],
        limit: Duration,
    ) -> Result<Result<SystemTime, String>> {
        Ok(self.await_agreement_since(Instant::now(), hosts, limit)?.map(|agreed| agreed.at))
    }

    /// The same, with the time since `start` by our own clock, for nodes whose clocks differ from it.
    pub(crate) fn await_agreement_since(
        &mut self,
        start: Instant,
        hosts: &[usize],
        limit: Duration,
    ) -> Result<Result<Agreement, String>> {
        let agreed = poll(start + limit, REST, || {
            self.follow_logs()?;
            Ok(hosts.iter().map(|host| self.holds_since(*host, hosts)).collect::<Option<Vec<_>>>())
        })?;
        let seen_after = start.elapsed();
        let Some(agreed) = agreed else {
            return Ok(Err(self.who_misses_whom(hosts)));
        };
        hosts.iter().try_for_each(|host| self.prove(*host, hosts))?;
        let at = agreed.into_iter().max().unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(Ok(Agreement { at, seen_after }))
    }

    /// An error if a node has ended by itself.
    pub(crate) fn ensure_running(&mut self, hosts: &[usize]) -> Result<()> {
        for host in hosts {
            let node = self.nodes.get_mut(host).context("it was never started")?;
            if let Some(status) = node.program.ended_now()? {
                bail!("the node on host {host} ended with {status}:\n{}", node.log.tail());
            }
        }
        Ok(())
    }

    /// Reads every log up to now.
    pub(crate) fn follow_logs(&mut self) -> Result<()> {
        self.nodes.values_mut().try_for_each(|node| node.log.follow())
    }

    /// Which of `others` the table on `host` holds, by the log as far as it was read.
    pub(crate) fn held(&self, host: usize, others: &[usize]) -> Vec<usize> {
        let holds = |other: &usize| self.holds_since(host, &[*other]).is_some();
        others.iter().copied().filter(|other| *other != host).filter(holds).collect()
    }

    /// When the node on `host` won its first neighbour, by the log as far as it was read.
    pub(crate) fn first_neighbour_at(&self, host: usize) -> Option<SystemTime> {
        self.nodes.get(&host)?.log.first_neighbour_at()
    }

    /// Whether the node on `host` has ever lost its last neighbour, by the log as far as it was read.
    pub(crate) fn was_isolated(&self, host: usize) -> bool {
        self.nodes.get(&host).is_some_and(|node| node.log.was_isolated())
    }

    /// How many peers somebody on host `from` who knows no secret is told by the node on `host`.
    pub(crate) fn n_told_to_outsider(&self, from: usize, host: usize) -> Result<usize> {
        let mut command = self.list_command(from, &self.reference(host)?);
        let output = command.output().context("can't run id-cli")?;
        let listed = String::from_utf8_lossy(&output.stdout).into_owned();
        // The one that was asked is listed in any case, as one that gave no answer.
        let asked = &self.node(host)?.id;
        Ok(listed.lines().filter(|line| !line.starts_with(asked)).count())
    }

    /// A node and how to get to it from outside, for people.
    pub(crate) fn describe(&self, host: usize) -> Result<String> {
        let reference = self.reference(host)?;
        Ok(format!(
            "host {host}: {reference}\n  nsenter --user --preserve-credentials --net --mount --pid \
             --target \"$(pgrep -nf -- '--name n{host:02} ')\""
        ))
    }

    /// Cuts the network in two: those `there` hear nothing of the others.
    pub(crate) fn cut(&self, there: &[usize]) -> Result<()> {
        self.network.move_to(Side::There, there)
    }

    /// Heals the cut.
    pub(crate) fn heal(&self, there: &[usize]) -> Result<()> {
        self.network.move_to(Side::Here, there)
    }

    /// The network, for what only one scenario does.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Asks the node of that reference for its table.
    fn list_command(&self, from: usize, reference: &str) -> Command {
        let mut command = self.network.command(from, &self.tools.cli);
        command.args(["peers", reference, "--depth", "0", "--format", "tsv"]);
        command.args(["--no-relay", "--progress", "none"]);
        forget_settings(&mut command);
        command
    }

    /// What the logs say must be what a client is told.
    fn prove(&self, host: usize, hosts: &[usize]) -> Result<()> {
        let node = self.node(host)?;
        if node.is_private {
            return Ok(());
        }
        let listed = capture(&mut self.list_command(host, &self.reference(host)?))?;
        for other in hosts {
            let is_listed = listed.contains(&self.node(*other)?.id);
            ensure!(is_listed, "by its log, {host} holds {other}; a client isn't told so");
        }
        Ok(())
    }

    fn holds_since(&self, host: usize, hosts: &[usize]) -> Option<SystemTime> {
        let wanted: BTreeSet<String> = hosts
            .iter()
            .filter(|other| **other != host)
            .filter_map(|other| self.nodes.get(other))
            .map(|node| node.id.clone())
            .collect();
        self.nodes.get(&host)?.log.holds_since(&wanted)
    }

    /// Who of `hosts` doesn't hold whom of them, by the logs as far as they were read.
    pub(crate) fn who_misses_whom(&self, hosts: &[usize]) -> String {
        let gap = |host: &usize| {
            let held = self.held(*host, hosts);
            let missing = |other: &&usize| *other != host && !held.contains(other);
            let missing: Vec<String> = hosts.iter().filter(missing).map(usize::to_string).collect();
            (!missing.is_empty()).then(|| format!("{host} misses {}", missing.join(" ")))
        };
        let gaps: Vec<String> = hosts.iter().filter_map(gap).collect();
        gaps.join("; ")
    }

    fn node(&self, host: usize) -> Result<&Node> {
        self.nodes.get(&host).with_context(|| format!("no node runs on host {host}"))
    }

    pub(crate) fn data_dir(&self, host: usize) -> PathBuf {
        self.files.join(format!("data{host:02}"))
    }
}

/// A node's addresses in the lab. Its runtime file names those for programs on the same host.
fn read_addrs(data_dir: &Path, ips: &Ips) -> Result<String> {
    let in_lab: Vec<String> =
        node_addrs(data_dir)?.iter().filter_map(|addr| lab_addr(addr, ips)).collect();
    Ok(in_lab.join(","))
}

/// A host's IPv4 address, and its IPv6 address where it has one.
type Ips = (String, Option<String>);

fn lab_addr(addr: &str, (v4, v6): &Ips) -> Option<String> {
    let (ip, port) = addr.rsplit_once(':')?;
    match ip.starts_with('[') {
        true => v6.as_ref().map(|v6| format!("[{v6}]:{port}")),
        false => Some(format!("{v4}:{port}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_become_those_of_the_lab() {
        let ips = ("10.77.0.3".to_owned(), Some("fd77::3".to_owned()));
        let in_lab = |addr: &str| lab_addr(addr, &ips);
        assert_eq!(in_lab("127.0.0.1:77").as_deref(), Some("10.77.0.3:77"));
        assert_eq!(in_lab("[::1]:78").as_deref(), Some("[fd77::3]:78"));
        assert_eq!(in_lab("nonsense"), None);
        let v4_only = ("10.77.0.3".to_owned(), None);
        assert_eq!(lab_addr("[::1]:78", &v4_only), None);
    }
}
