//! Real nodes on this machine, each a process of its own, on loopback alone.

use std::{
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use id_harness::{Program, Signal, Watchdog};
use id_proto::{Invitation, Ticket};
use tempfile::TempDir;

const TOPIC: &str = "browser";
const SECRET: &str = "its own";

/// A node without third parties and files, in a network of our own: strangers that crash are forgotten.
const FLAGS: [&str; 12] = [
    "--topic",
    TOPIC,
    "--topic-secret",
    SECRET,
    "--bind",
    "127.0.0.1:0",
    "--http",
    "127.0.0.1:0",
    "--no-dht",
    "--no-mdns",
    "--ephemeral",
    "--name",
];

/// Nodes that know each other through the first of them.
#[derive(Debug)]
pub(crate) struct Nodes {
    // Dropped in this order: the nodes, who watches them, their files.
    nodes: Vec<Node>,
    watchdog: Watchdog,
    dir: TempDir,
    binary: PathBuf,
    relay: String,
}

/// A running node; it is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: String,
    /// Where its page is.
    pub(crate) url: String,
    ticket: String,
    program: Program,
}

impl Node {
    /// Returns the address of its HTTP server.
    pub(crate) fn http_addr(&self) -> Result<SocketAddr> {
        Ok(self.url.split('/').nth(2).context("invalid URL")?.parse()?)
    }
}

impl Nodes {
    pub(crate) fn new(binary: &Path) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("id-browser-nodes-").tempdir()?;
        // A node is started elsewhere than we are.
        let binary = binary.canonicalize().with_context(|| format!("{}", binary.display()))?;
        let (watchdog, relay) = (Watchdog::start(dir.path())?, "disabled".to_owned());
        Ok(Self { nodes: Vec::new(), watchdog, dir, binary, relay })
    }

    /// Has those that are started from now on use that relay server.
    pub(crate) fn with_relay(self, url: &str) -> Self {
        Self { relay: url.to_owned(), ..self }
    }

    /// Starts one more of this name, and waits until it serves.
    pub(crate) fn start(&mut self, name: &str) -> Result<&Node> {
        self.start_tagged(name, &[])
    }

    /// The same with tags.
    pub(crate) fn start_tagged(&mut self, name: &str, tags: &[&str]) -> Result<&Node> {
        let log = File::create(self.dir.path().join(format!("{}.log", self.nodes.len())))?;
        let mut command = Command::new(&self.binary);
        command.current_dir(self.dir.path()).args(FLAGS).arg(name).stderr(log);
        command.args(["--relay", &self.relay]);
        command.args(tags.iter().flat_map(|tag| ["--tag", tag]));
        if let Some(first) = self.nodes.first() {
            command.args(["--bootstrap", &first.ticket]);
        }
        let program = Program::start(&self.watchdog, &mut command)?;
        let [id, ticket, url] = ["node id", "ticket", "http"].map(|label| program.value(label));
        self.nodes.push(Node { id: id?, ticket: ticket?, url: url?, program });
        Ok(&self.nodes[self.nodes.len() - 1])
    }

    /// A ticket of the first, with the network's secret.
    pub(crate) fn invitation(&self) -> Result<String> {
        let ticket: Ticket = self.nodes.first().context("there is a node")?.ticket.parse()?;
        let invitation = Invitation { topic: TOPIC.to_owned(), secret: SECRET.to_owned() };
        Ok(Ticket { invitation: Some(invitation), ..ticket }.to_string())
    }

    /// Has the one that came last say goodbye, and waits for its end.
    pub(crate) fn stop_last(&mut self) -> Result<()> {
        let mut node = self.nodes.pop().context("there is a node")?;
        node.program.stop(Signal::SIGTERM)
    }

    /// Has the one that came last crash.
    pub(crate) fn kill_last(&mut self) -> Result<()> {
        let mut node = self.nodes.pop().context("there is a node")?;
        node.program.kill();
        Ok(())
    }
}
