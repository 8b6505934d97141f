//! Helpers for running `id-node` processes. No process outlives its test.

use std::{
    fmt, fs,
    path::Path,
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use futures::{TryStream, TryStreamExt, future::BoxFuture};
use id_discovery::daemon::{
    data_dir::RuntimeFile,
    endpoint::{self, EndpointOptions},
};
use id_harness::{Process, Program};
use id_node::{
    id_client::{
        AskError, Client, Whoami,
        id_proto::{
            DiscoverReport, Network, PeerEntry, PeerRef, SignedAnnouncement,
            iroh_base::{EndpointAddr, PublicKey, SecretKey},
        },
    },
    iroh::Endpoint,
};

/// Timeout for any wait, generous enough for a busy machine.
pub(crate) const PATIENCE: Duration = id_harness::PATIENCE;
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The flags that name the public network, which a first start with a configuration file needs.
pub(crate) const PUBLIC: [&str; 2] = ["--topic", "id-peer-discovery-v1"];

/// The label of the last startup line.
const LAST_LABEL: &str = "network";

/// A builder for an `id-node` command.
#[derive(Debug)]
pub(crate) struct IdNode(Command);

/// Returns `id-node` without flags or environment.
pub(crate) fn id_node() -> IdNode {
    let mut command = Command::new(env!("CARGO_BIN_EXE_id-node"));
    command.env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    IdNode(command)
}

/// Returns `id-node` restricted to loopback.
pub(crate) fn offline() -> IdNode {
    id_node().args(["--bind", "127.0.0.1:0", "--no-relay", "--no-dht"])
}

/// Returns [`offline`] with a data directory.
pub(crate) fn at(dir: &Path) -> IdNode {
    offline().arg("--data-dir").arg(dir.to_str().unwrap())
}

/// Returns [`offline`] without a data directory.
pub(crate) fn ephemeral() -> IdNode {
    offline().arg("--ephemeral")
}

impl IdNode {
    pub(crate) fn arg(self, arg: &str) -> Self {
        self.args([arg])
    }

    pub(crate) fn args<const N: usize>(mut self, args: [&str; N]) -> Self {
        self.0.args(args);
        self
    }

    pub(crate) fn env(mut self, name: &str, value: &str) -> Self {
        self.0.env(name, value);
        self
    }

    pub(crate) fn current_dir(mut self, dir: &Path) -> Self {
        self.0.current_dir(dir);
        self
    }

    /// Returns the output of `config show --json`.
    pub(crate) async fn shown(self) -> serde_json::Value {
        let ended = self.args(["config", "show", "--json"]).run().await;
        serde_json::from_str(&ended.assert_code(0).stdout).unwrap()
    }

    pub(crate) fn stdin(mut self, from: impl Into<Stdio>) -> Self {
        self.0.stdin(from);
        self
    }

    pub(crate) fn stdout(mut self, to: impl Into<Stdio>) -> Self {
        self.0.stdout(to);
        self
    }

    /// Redirects stderr, so that the log is not captured.
    pub(crate) fn stderr(mut self, to: impl Into<Stdio>) -> Self {
        self.0.stderr(to);
        self
    }

    /// Runs the process until it exits by itself.
    pub(crate) async fn run(self) -> Ended {
        let mut running = Running { program: self.spawn(), startup: Vec::new() };
        running.ended().await
    }

    /// Starts the process without waiting.
    pub(crate) fn spawn(mut self) -> Program {
        Program::of(Process::spawn(&mut self.0).unwrap())
    }

    /// Starts the process and waits for its startup lines.
    pub(crate) async fn start(self) -> Running {
        let mut program = self.spawn();
        let started = Instant::now();
        while program.value_now(LAST_LABEL).is_none() {
            let has_ended = program.ended_now().unwrap().is_some();
            assert!(!has_ended && started.elapsed() < PATIENCE, "{}", program.log());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let startup = program.said();
        Running { program, startup }
    }
}

/// A running process.
pub(crate) struct Running {
    program: Program,
    /// The startup lines.
    pub(crate) startup: Vec<String>,
}

impl Running {
    pub(crate) fn pid(&self) -> u32 {
        self.program.id()
    }

    /// Returns the value of a startup line.
    pub(crate) fn said(&self, label: &str) -> &str {
        let said = self.startup.iter().find_map(|line| line.strip_prefix(label));
        said.and_then(|said| said.strip_prefix(": ")).expect("such a line")
    }

    pub(crate) fn id(&self) -> PublicKey {
        self.said("node id").parse().unwrap()
    }

    pub(crate) fn ticket(&self) -> &str {
        self.said("ticket")
    }

    pub(crate) fn addr(&self) -> EndpointAddr {
        self.ticket().parse::<PeerRef>().unwrap().addrs()[0].clone()
    }

    /// Returns stderr so far.
    pub(crate) fn log(&self) -> String {
        self.program.log()
    }

    pub(crate) async fn logged(&self, what: &str) {
        let deadline = Instant::now() + PATIENCE;
        while !self.log().contains(what) {
            assert!(
                Instant::now() < deadline,
                "{what}: not after {PATIENCE:?}, but:\n{}",
                self.log()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the log so far as JSON; needs `--log-format json`.
    pub(crate) fn events(&self) -> Vec<serde_json::Value> {
        let log = self.log();
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    /// Sends the signal SIG`name`.
    pub(crate) fn signal(&self, name: &str) {
        self.program.signal(format!("SIG{name}").parse().unwrap()).unwrap();
    }

    /// Waits for the process to exit.
    pub(crate) async fn ended(&mut self) -> Ended {
        let started = Instant::now();
        let status = loop {
            if let Some(status) = self.program.ended_now().unwrap() {
                break status;
            }
            assert!(started.elapsed() < PATIENCE, "it runs on: {}", self.log());
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let said = self.program.said().split_off(self.startup.len());
        let stdout = said.iter().flat_map(|line| [line, "\n"]).collect();
        Ended { status, stdout, stderr: self.log() }
    }

    pub(crate) async fn terminate(mut self) -> Ended {
        self.signal("TERM");
        self.ended().await
    }
}

/// The exit status and output of a process.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    /// The output after the startup lines.
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    #[track_caller]
    pub(crate) fn assert_code(&self, code: i32) -> &Self {
        assert_eq!(self.status.code(), Some(code), "{self}");
        self
    }

    /// Asserts success, and that stderr contains all `mentions`.
    #[track_caller]
    pub(crate) fn assert_says(&self, mentions: &[&str]) {
        self.assert_code(0).assert_mentions(mentions);
    }

    /// Asserts that stderr contains all `mentions`.
    #[track_caller]
    pub(crate) fn assert_mentions(&self, mentions: &[&str]) {
        for mention in mentions {
            assert!(self.stderr.contains(mention), "{mention}: {self}");
        }
    }

    /// Asserts one error line on stderr, and an empty stdout.
    #[track_caller]
    pub(crate) fn assert_one_line(&self, mentions: &[&str]) -> &Self {
        assert_eq!(self.stdout, "", "{self}");
        assert_eq!(self.stderr.lines().count(), 1, "{self}");
        assert!(self.stderr.starts_with("error: "), "{self}");
        for mention in mentions {
            assert!(self.stderr.contains(mention), "{mention}: {self}");
        }
        self
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\nstdout:\n{}\nstderr:\n{}", self.status, self.stdout, self.stderr)
    }
}

/// Polls until `holds` returns true.
pub(crate) async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}: not after {PATIENCE:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs a test with an RPC client for the public network.
pub(crate) async fn asking(test: impl AsyncFnOnce(&Asking)) {
    asking_in(Network::public(), test).await;
}

pub(crate) async fn asking_in(network: Network, test: impl AsyncFnOnce(&Asking)) {
    use futures::FutureExt;
    let bind = Some("127.0.0.1:0".parse().unwrap());
    let options = EndpointOptions { bind, ..Default::default() };
    let endpoint = endpoint::bind(options.clone()).await.unwrap();
    let client = Client::new(endpoint.clone()).with_network(network.clone());
    let asking = Asking { endpoint: endpoint.clone(), client, network, options };
    let outcome = std::panic::AssertUnwindSafe(test(&asking)).catch_unwind().await;
    endpoint.close().await;
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

pub(crate) struct Asking {
    endpoint: Endpoint,
    client: Client,
    network: Network,
    options: EndpointOptions,
}

impl Asking {
    /// Returns a client with another key.
    pub(crate) async fn with_key(&self, key: SecretKey) -> Self {
        let options = EndpointOptions { secret_key: Some(key), ..self.options.clone() };
        let endpoint = endpoint::bind(options.clone()).await.unwrap();
        let client = Client::new(endpoint.clone()).with_network(self.network.clone());
        Self { endpoint, client, network: self.network.clone(), options }
    }

    pub(crate) async fn close(self) {
        self.endpoint.close().await;
    }

    /// Returns a node's table without its own entry.
    pub(crate) async fn table(&self, node: &Running) -> Vec<PeerEntry<SignedAnnouncement>> {
        // A fresh endpoint, because tests exceed the per-caller rate limit.
        let endpoint = endpoint::bind(self.options.clone()).await.unwrap();
        let client = Client::new(endpoint.clone()).with_network(self.network.clone());
        let listed = client.list_peers(node.addr()).try_collect::<Vec<_>>().await;
        endpoint.close().await;
        listed.unwrap_or_else(|error| panic!("{error}: {}", node.log())).split_off(1)
    }

    pub(crate) async fn knows(&self, node: &Running, peer: PublicKey) -> bool {
        self.entry(node, peer).await.is_some()
    }

    pub(crate) async fn entry(
        &self,
        node: &Running,
        peer: PublicKey,
    ) -> Option<PeerEntry<SignedAnnouncement>> {
        let table = self.table(node).await;
        table.into_iter().find(|entry| entry.announcement.node_id == peer)
    }

    /// Opens a session for several requests.
    #[cfg(feature = "blobs")]
    pub(crate) async fn session(&self, node: &Running) -> id_node::id_client::Session {
        self.client.connect(node.addr()).await.unwrap()
    }

    #[cfg(feature = "blobs")]
    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Imports `found` into a node.
    pub(crate) async fn discover(
        &self,
        node: &Running,
        found: Vec<SignedAnnouncement>,
    ) -> Result<impl TryStream<Ok = DiscoverReport, Error = AskError> + use<>, AskError> {
        Ok(self.client.connect(node.addr()).await?.discover(found))
    }

    pub(crate) fn whoami(&self, addr: EndpointAddr) -> BoxFuture<'_, Result<Whoami, AskError>> {
        Box::pin(self.client.whoami(addr))
    }

    /// Returns the node's `access` status line.
    pub(crate) async fn access(&self, node: &Running) -> String {
        let status = self.client.status(node.addr()).await.unwrap();
        let access = status.channels.into_iter().find(|(name, _)| name == "access");
        access.expect("it says so").1
    }

    /// Returns one of the node's counters.
    pub(crate) async fn counter(&self, node: &Running, name: &str) -> u64 {
        let status = self.client.status(node.addr()).await.unwrap();
        let counter = status.counters.into_iter().find(|(counted, _)| counted == name);
        counter.expect("it is counted").1
    }

    /// Returns the node's announced name.
    pub(crate) async fn name(&self, node: &Running) -> Option<String> {
        let about = self.whoami(node.addr()).await.unwrap().about.unwrap();
        about.announcement.name.clone()
    }
}

/// Reads `node.json`.
pub(crate) fn node_json(dir: &Path) -> Option<RuntimeFile> {
    RuntimeFile::read(dir).unwrap()
}

pub(crate) fn read(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap()
}
