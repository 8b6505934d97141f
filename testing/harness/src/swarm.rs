//! Real nodes on this machine: loopback only, by default without DHT and relay, each with its own data directory.

mod loopback;

use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use crate::{
    Process, Program, Watchdog, forget_settings,
    logs::{self, Log},
    node_addrs, poll,
    project::line,
    terminate,
    usage::Usage,
};
use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

pub use self::loopback::{Loopback, obstacle as no_loopback};

/// How long nodes may take to say goodbye after SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// Rest between two looks at something that costs next to nothing to look at.
pub const REST: Duration = Duration::from_millis(25);

/// Nodes that know each other through the first of them.
#[derive(Debug)]
pub struct Swarm {
    // Dropped in this order: the nodes, who watches them, their files.
    nodes: Vec<Node>,
    loopback: Option<Loopback>,
    watchdog: Watchdog,
    dir: TempDir,
    binary: PathBuf,
    flags: Vec<String>,
    /// Whether the bootstrap peer is named without its id.
    omits_id: bool,
    /// The servers that the nodes use instead of none.
    servers: Servers,
}

/// Servers on loopback.
#[derive(Debug, Default)]
pub struct Servers {
    /// The address of a DHT node.
    pub dht: Option<String>,
    /// The URL of a relay, and the file with the certificate of its authority if it uses TLS.
    pub relay: Option<(String, Option<PathBuf>)>,
}

/// One running node.
#[derive(Debug)]
pub struct Node {
    /// What it calls itself.
    pub name: String,
    /// Its node id, 64 hex digits.
    pub id: String,
    /// The command that started it, as one would type it.
    pub command: String,
    /// Its log.
    pub log: Log,
    /// When it was started.
    pub started_at: SystemTime,
    /// From its start to its startup lines.
    pub served_after: Duration,
    addrs: Vec<String>,
    program: Program,
}

impl Swarm {
    /// No nodes yet; `binary` is what will be started.
    pub fn new(binary: &Path) -> Result<Self> {
        Self::with_flags(binary, &[])
    }

    /// The same, of nodes that are given more flags.
    pub fn with_flags(binary: &Path, flags: &[&str]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("id-xtask-").tempdir()?;
        let watchdog = Watchdog::start(dir.path())?;
        let flags = flags.iter().map(ToString::to_string).collect();
        let (nodes, binary) = (Vec::new(), binary.to_owned());
        let servers = Servers::default();
        Ok(Self { omits_id: false, nodes, loopback: None, watchdog, dir, binary, flags, servers })
    }

    /// The same as [`Swarm::new`], in a network of their own.
    pub fn isolated(binary: &Path) -> Result<Self> {
        let mut swarm = Self::new(binary)?;
        swarm.loopback = Some(Loopback::new(&swarm.watchdog)?);
        Ok(swarm)
    }

    /// The network that only the nodes use, if it is one.
    pub fn loopback(&self) -> Option<&Loopback> {
        self.loopback.as_ref()
    }

    /// `program` where the nodes are.
    pub fn program(&self, program: &Path) -> Command {
        match &self.loopback {
            Some(loopback) => loopback.command(program),
            None => Command::new(program),
        }
    }

    /// Starts another program among the nodes: it ends with them.
    pub fn spawn(&self, command: &mut Command) -> Result<Process> {
        forget_settings(command);
        self.watchdog.spawn(command)
    }

    /// The same, with somebody who listens to it.
    pub fn run(&self, command: &mut Command) -> Result<Program> {
        Program::start(&self.watchdog, command)
    }

    /// Where the nodes' files are.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The names of nodes that have ended without being told to.
    pub fn dead(&mut self) -> Result<Vec<String>> {
        let mut dead = Vec::new();
        for node in &mut self.nodes {
            if node.program.ended_now()?.is_some() {
                dead.push(node.name.clone());
            }
        }
        Ok(dead)
    }

    /// Gives all nodes that are started from now on these flags, too.
    pub fn add_flags(&mut self, flags: &[&str]) {
        self.flags.extend(flags.iter().map(ToString::to_string));
    }

    /// Makes the nodes that are started from now on use these servers.
    pub fn set_servers(&mut self, servers: Servers) {
        self.servers = servers;
    }

    /// Starts one more node and waits until it serves.
    pub fn start(&mut self, name: &str) -> Result<&Node> {
        self.start_with(name, &["--name", name])
    }

    /// Starts a node with further flags, and waits until it serves. `name` only names its files.
    pub fn start_with(&mut self, name: &str, flags: &[&str]) -> Result<&Node> {
        let mut command = self.command(name, flags);
        let log_path = self.dir.path().join(format!("{name}.log"));
        command.stderr(File::create(&log_path)?);

        let (started_at, started) = (SystemTime::now(), Instant::now());
        let program = Program::start(&self.watchdog, &mut command)?;
        program.value("ticket").with_context(|| {
            format!("{name} didn't start; its log ends:\n{}", logs::tail(&log_path))
        })?;
        let served_after = started.elapsed();
        let id = program.value("node id")?;
        let addrs = node_addrs(&self.dir.path().join(name))?;

        let log = Log::open(&log_path)?;
        let command = line(&command);
        let name = name.to_owned();
        let node = Node { name, id, command, log, started_at, served_after, addrs, program };
        self.nodes.push(node);
        Ok(&self.nodes[self.nodes.len() - 1])
    }

    /// Gives later nodes only the address of the first.
    pub fn bootstrap_by_address(&mut self) {
        self.omits_id = true;
    }

    /// The running nodes, in the order of their start.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Reads the nodes' logs up to now.
    pub fn follow_logs(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(|node| node.log.follow())
    }

    /// The ids of all nodes but `node`: what its table should hold.
    pub fn others(&self, node: &Node) -> BTreeSet<String> {
        self.nodes.iter().map(|other| other.id.clone()).filter(|id| *id != node.id).collect()
    }

    /// The name of the node with this id, or the id if it is none of ours.
    pub fn name_of<'a>(&'a self, id: &'a str) -> &'a str {
        self.nodes.iter().find(|node| node.id == id).map_or(id, |node| &node.name)
    }

    /// Stops one node with SIGTERM, and waits for its end.
    pub fn stop_one(&mut self, index: usize) -> Result<Node> {
        let mut node = self.nodes.remove(index);
        stop(std::slice::from_mut(&mut node))?;
        Ok(node)
    }

    /// Ends one node with SIGKILL.
    pub fn kill_one(&mut self, index: usize) -> Node {
        let mut node = self.nodes.remove(index);
        node.program.kill();
        node
    }

    /// Stops all nodes with SIGTERM, and waits for their end. It is an error if one fails at it.
    pub fn stop(mut self) -> Result<()> {
        stop(&mut self.nodes)?;
        self.nodes.clear();
        Ok(())
    }

    fn command(&self, name: &str, flags: &[&str]) -> Command {
        let mut command = self.program(&self.binary);
        command
            .current_dir(self.dir.path())
            .args(["--bind", "127.0.0.1:0"])
            .args(["--data-dir", name])
            .args(flags)
            .args(["--log-format", "json", "-v"])
            .args(&self.flags);
        match &self.servers.dht {
            Some(addr) => command.args(["--dht-bootstrap", addr]),
            None => command.arg("--no-dht"),
        };
        match &self.servers.relay {
            Some((url, authority)) => {
                let authority = authority.iter().map(|file| ("SSL_CERT_FILE", file));
                command.args(["--relay", url]).envs(authority)
            }
            None => command.args(["--relay", "disabled"]),
        };
        if let Some(first) = self.nodes.first() {
            let peer = if self.omits_id { first.addrs[0].clone() } else { first.reference() };
            command.args(["--bootstrap", &peer]);
        }
        forget_settings(&mut command);
        command
    }
}

/// Nodes that nobody stopped are those of a failure: data directories and logs stay for whoever looks for its cause.
impl Drop for Swarm {
    fn drop(&mut self) {
        if !self.nodes.is_empty() {
            self.dir.disable_cleanup(true);
            eprintln!("the nodes' files stay in {}", self.dir.path().display());
        }
    }
}

impl Node {
    /// How to name it on a command line: `id@ip:port`.
    pub fn reference(&self) -> String {
        format!("{}@{}", self.id, self.addrs.join(","))
    }

    /// Returns the ticket that it printed at its start.
    pub fn ticket(&self) -> Result<String> {
        self.program.value("ticket")
    }

    /// Returns the URL of its page.
    pub fn url(&self) -> Result<String> {
        self.program.value("http")
    }

    /// Returns the address of its HTTP server.
    pub fn http_addr(&self) -> Result<String> {
        Ok(self.url()?.split('/').nth(2).context("its HTTP server is off")?.to_owned())
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.program.id()
    }

    /// What it uses now.
    pub fn usage(&self) -> Option<Usage> {
        Usage::of(self.program.id())
    }
}

fn stop(nodes: &mut [Node]) -> Result<()> {
    let deadline = Instant::now() + STOP_LIMIT;
    let pids: Vec<u32> = nodes.iter().map(|node| node.program.id()).collect();
    terminate(&pids)?;
    nodes.iter_mut().try_for_each(|node| await_end(node, deadline))
}

fn await_end(node: &mut Node, deadline: Instant) -> Result<()> {
    let Some(status) = poll(deadline, REST, || node.program.ended_now())? else {
        bail!("{} didn't end within {STOP_LIMIT:?} of SIGTERM:\n{}", node.name, node.log.tail());
    };
    ensure!(status.success(), "{} ended badly ({status}):\n{}", node.name, node.log.tail());
    Ok(())
}
