//! The private network that the stories look at.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use id_harness::swarm::{Node, Servers, Swarm};
use id_proto::{Invitation, Ticket};

const TOPIC: &str = "browser";
/// The network is private, because a public one forgets the strangers that crash.
const SECRET: &str = "its own";
const FLAGS: [&str; 7] =
    ["--topic", TOPIC, "--topic-secret", SECRET, "--http", "127.0.0.1:0", "--no-mdns"];

/// A swarm whose nodes may have any name. Dropping it kills them, and removes their files.
#[derive(Debug)]
pub(crate) struct Nodes {
    swarm: Swarm,
    binary: PathBuf,
    n_started: usize,
}

impl Nodes {
    pub(crate) fn new(binary: &Path) -> Result<Self> {
        // Nodes run in another directory.
        let binary = binary.canonicalize().with_context(|| format!("{}", binary.display()))?;
        Ok(Self { swarm: Swarm::with_flags(&binary, &FLAGS)?, binary, n_started: 0 })
    }

    /// Makes the nodes that are started from now on use this relay.
    pub(crate) fn with_relay(mut self, url: &str) -> Self {
        self.swarm.set_servers(Servers { dht: None, relay: Some((url.to_owned(), None)) });
        self
    }

    /// Starts a node, and waits until it serves.
    pub(crate) fn start(&mut self, name: &str) -> Result<&Node> {
        self.start_tagged(name, &[])
    }

    /// Starts a node with tags, and waits until it serves.
    pub(crate) fn start_tagged(&mut self, name: &str, tags: &[&str]) -> Result<&Node> {
        let mut flags = vec!["--name", name];
        flags.extend(tags.iter().flat_map(|tag| ["--tag", tag]));
        self.start_with(&flags)
    }

    /// Starts a node with these flags, and waits until it serves.
    pub(crate) fn start_with(&mut self, flags: &[&str]) -> Result<&Node> {
        self.n_started += 1;
        self.swarm.start_with(&format!("n{}", self.n_started), flags)
    }

    /// Changes settings of the running node with this index.
    pub(crate) fn configure(&self, index: usize, settings: &[&str]) -> Result<()> {
        self.run(index, self.swarm.program(&self.binary).args(["config", "set"]).args(settings))
    }

    /// Runs `id-cli` on the node with this index.
    pub(crate) fn cli(&self, index: usize, args: &[&str]) -> Result<()> {
        self.run(index, self.swarm.program(&self.binary.with_file_name("id-cli")).args(args))
    }

    fn run(&self, index: usize, command: &mut Command) -> Result<()> {
        let dir = self.swarm.dir().join(&self.swarm.nodes()[index].name);
        let output = command.env("ID_DATA_DIR", dir).output()?;
        ensure!(
            output.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Returns the first node's ticket, with the network's secret.
    pub(crate) fn invitation(&self) -> Result<String> {
        let first = self.swarm.nodes().first().context("no node runs")?;
        let ticket: Ticket = first.ticket()?.parse()?;
        let invitation = Invitation { topic: TOPIC.to_owned(), secret: SECRET.to_owned() };
        Ok(Ticket { invitation: Some(invitation), ..ticket }.to_string())
    }

    /// Stops the newest node with SIGTERM, and waits for its end.
    pub(crate) fn stop_last(&mut self) -> Result<()> {
        self.swarm.stop_one(self.last()?).map(drop)
    }

    /// Ends the newest node with SIGKILL.
    pub(crate) fn kill_last(&mut self) -> Result<()> {
        self.swarm.kill_one(self.last()?);
        Ok(())
    }

    fn last(&self) -> Result<usize> {
        self.swarm.nodes().len().checked_sub(1).context("no node runs")
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        while self.kill_last().is_ok() {}
    }
}
