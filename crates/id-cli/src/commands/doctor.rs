//! `doctor`: gathers the facts for a diagnosis.

mod line;
mod listed;
pub(super) mod local;
mod network;
mod peers;
mod relays;
mod topic;

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, stdout},
    path::Path,
    sync::OnceLock,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result};
use futures::{FutureExt, future::join_all};
use id_client::{
    Client,
    id_proto::{
        Seed,
        iroh_base::{EndpointAddr, PublicKey},
    },
    iroh::Endpoint,
    local::socket::Audience,
};
use id_discovery::{
    Relay,
    daemon::{
        checkup,
        data_dir::{RuntimeFile, cli_key, pending_enrolment, read_key},
        endpoint::{self, EndpointOptions},
    },
};
use id_settings::{Given, Options, Settings, running};
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    cli::{DoctorArgs, NodeArg},
    context::CommandContext,
    doctor::{
        Diagnosis, Facts,
        facts::{Instance, LocalNetwork, Own, Peer, TopicPeers, Why},
    },
    exit::{CliError, Exit},
    local_node::LocalNode,
    output::{doctor::Document, fit},
    relays::Relays,
    stderr,
};

/// Timeout of a probe. Origin: the whole run must end within 15 s, and the probes run concurrently,
/// so each may use nearly all of that time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(13);
/// How long to listen for mDNS. Origin: queries start after half a second, and repeat twice a
/// second.
const MDNS_TIME: Duration = Duration::from_millis(1_600);
/// Timeout for closing the endpoints. Origin: the other commands use the same value.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The state of a run.
struct DoctorRun {
    settings: Settings,
    /// The peers given on the command line.
    named: Vec<EndpointAddr>,
    /// The hosts given on the command line.
    named_hosts: Vec<Seed>,
    endpoint: Endpoint,
    client: Client,
    as_node: OnceLock<AsNode>,
}

/// A client with the node's own identity, if its key is readable.
struct AsNode {
    endpoint: Endpoint,
    client: Client,
    /// The node's neighbours, which this client must not dial.
    neighbours: BTreeSet<PublicKey>,
}

/// Looks for this machine's node. Its files need not be readable if the settings are given.
pub(super) fn find_local(args: &DoctorArgs, ctx: &CommandContext) -> Result<()> {
    let found = ctx.find_local(args.node.data_dir.as_deref());
    if has_settings(args) {
        return Ok(());
    }
    found?.elsewhere().map_or(Ok(()), |error| Err(error.into()))
}

pub(crate) async fn run(args: DoctorArgs, local: &LocalNode) -> Result<Exit> {
    let given = Given::of_options(args.config.clone(), options(&args, local)?);
    let (mut settings, is_enrolled) = resolve(&given)?;
    // Send the node's relay token only if the relays being tested are those that the node uses.
    let has_same_relays =
        |dir: &&Path| running(dir).and_then(|it| it.relay).as_ref() == Some(&settings.relay);
    let token =
        settings.data_dir.as_deref().filter(has_same_relays).and_then(endpoint::saved_token);
    settings.relay = settings.relay.with_token(token.as_deref());
    if settings.node_config().dial_private {
        id_client::default_route::lift();
    }
    let doctor = DoctorRun::new(settings, &args.nodes).await?;
    let is_trial = has_settings(&args) || !args.nodes.is_empty();
    let facts = doctor.examine(local, is_trial, is_enrolled).await;
    let as_node = doctor.as_node.get().map(|it| it.endpoint.clone());
    let endpoints = [Some(doctor.endpoint.clone()), as_node].into_iter().flatten();
    let closed = join_all(endpoints.map(|endpoint| async move { endpoint.close().await }));
    let _ = timeout(CLOSE_TIMEOUT, closed).await;

    let diagnosis = Diagnosis::of(&facts);
    let document = Document::new(&facts, &diagnosis, SystemTime::now());
    match args.json {
        true => document.render_json(&mut stdout().lock())?,
        false => {
            let mut text = Vec::new();
            document.render_text(&mut text)?;
            fit::print(&text, Document::indent)?;
        }
    }
    Ok(diagnosis.fault().map_or(Exit::Ok, |_| Exit::Unmet))
}

/// Returns the node's settings, and whether the node is enrolled in a network. If its enrolment is
/// pending, returns the settings that `id-node join` would use, which contact no third party by
/// default.
fn resolve(given: &Given) -> Result<(Settings, bool), CliError> {
    let error = match Settings::new(given) {
        Ok(settings) => return Ok((settings, true)),
        Err(error) => error,
    };
    let is_pending =
        Settings::data_dir_of(given).is_some_and(|it| pending_enrolment(&it).is_some());
    let settings = if is_pending { Settings::before_enrolment(given, None) } else { Err(error) };
    let usage = |error| CliError::usage(format!("the node's settings: {error:#}"));
    settings.map(|it| (it, false)).map_err(usage)
}

fn has_settings(args: &DoctorArgs) -> bool {
    let is_given = |(key, value): (&String, &Value)| key != "data-dir" && !value.is_null();
    args.internet || args.config.is_some() || args.node.values().iter().any(is_given)
}

/// Returns the given settings, else those of the running or crashed node.
fn options(args: &DoctorArgs, local: &LocalNode) -> Result<Options> {
    if has_settings(args) {
        return Ok(Options { internet: args.internet.then_some(true), ..args.node.clone() });
    }
    let has_noted = |dir: &&Path| RuntimeFile::read(dir).is_ok_and(|runtime| runtime.is_some());
    let Some(dir) = local.data_dir().filter(has_noted) else {
        let named = local.data_dir().map(Path::to_owned);
        // Fail if the node may be in a private network whose secret this user cannot read.
        // Diagnosing the public network instead would be misleading.
        return match local.unreadable_network_error() {
            Some(stop) => Err(stop.into()),
            None => Ok(Options { data_dir: named, ..args.node.clone() }),
        };
    };
    // The node may not have recorded its settings yet.
    let only_dir = || Options { data_dir: Some(dir.to_owned()), ..Options::default() };
    Ok(running(dir).unwrap_or_else(only_dir))
}

impl DoctorRun {
    /// Binds an endpoint with the node's settings, but with another identity and port.
    async fn new(settings: Settings, nodes: &[NodeArg]) -> Result<Self> {
        let (mut named, mut named_hosts) = (Vec::new(), Vec::new());
        for node in nodes {
            match node {
                NodeArg::Peer(peer) => named.extend_from_slice(peer.addrs()),
                NodeArg::Word(word) => named_hosts.extend(word.host.clone()),
            }
        }
        let options = EndpointOptions {
            // A node with an allow list admits this key.
            secret_key: settings.data_dir.as_deref().and_then(cli_key),
            bind: settings.bind.map(|addr| (addr.ip(), 0).into()),
            ..EndpointOptions::default()
        };
        let endpoint =
            Relays::of_node(&settings).bind(options).await.context("can't open a socket")?;
        let client = Client::new(endpoint.clone())
            .with_network(settings.network.clone())
            .with_timeout(peers::PEER_TIMEOUT);
        Ok(Self { settings, named, named_hosts, endpoint, client, as_node: OnceLock::new() })
    }

    /// Binds a client with the node's identity. Peers would mistake its connections for a change of
    /// the node's address, so the client uses no relay and does not dial the node's neighbours.
    async fn bind_as_node(&self, neighbours: BTreeSet<PublicKey>) {
        let Some(dir) = &self.settings.data_dir else { return };
        let Ok(Some(key)) = read_key(&dir.join("identity")) else { return };
        let options = EndpointOptions {
            secret_key: Some(key),
            bind: self.settings.bind.map(|addr| (addr.ip(), 0).into()),
            preferred_port: None,
            relay: Relay::Disabled,
        };
        if let Ok(endpoint) = endpoint::bind(options).await {
            let client = Client::new(endpoint.clone()).with_timeout(peers::PEER_TIMEOUT);
            let client = client.with_network(self.settings.network.clone());
            let _ = self.as_node.set(AsNode { endpoint, client, neighbours });
        }
    }

    /// Runs all probes at once.
    async fn examine(&self, node: &LocalNode, is_trial: bool, is_enrolled: bool) -> Facts {
        let (instance, runtime) = match self.settings.data_dir.clone().filter(|_| !is_enrolled) {
            Some(dir) => (Instance::Unenrolled(dir), None),
            None => local::instance(&self.settings).await,
        };
        let own = peers::own(self, &instance, runtime.as_ref());
        let own = within("node", own).await.unwrap_or(Own::NotRunning);
        let own_id = runtime.as_ref().map(|runtime| runtime.node_id);
        let is_alone = matches!(instance, Instance::None | Instance::Crashed { .. });
        let neighbours = match &own {
            Own::Answers(status) => status.neighbours.clone(),
            _ => BTreeSet::new(),
        };
        self.bind_as_node(neighbours).await;
        let network = &self.settings.network;
        #[cfg(not(feature = "dht"))]
        let dht = std::future::ready(None);
        #[cfg(feature = "dht")]
        let dht = async {
            let bootstrap = self.settings.dht.as_ref()?;
            within("DHT", checkup::dht(bootstrap, network)).await
        };
        let mdns = async {
            let wanted = self.settings.mdns && self.settings.gossip;
            let listening = checkup::local_network(network, own_id, MDNS_TIME);
            if wanted { within("local network", listening).await } else { None }
        };
        let mdns = mdns.shared();
        let near = async { mdns.clone().await.map_or_else(Vec::new, |it| it.peers) };
        let listed = async {
            let node = runtime.as_ref().filter(|_| matches!(own, Own::Answers(_)))?;
            within("listed peers", listed::dial(self, node.endpoint_addr())).await?
        };
        let line = async {
            // The settings may be those of another node than this machine's.
            let is_subject =
                matches!(own, Own::Answers(_)) && node.addr().map(|it| it.id) == own_id;
            let socket = if is_subject { node.socket(Audience::Owner).await.ok() } else { None };
            within("line", Box::pin(line::measure(self, socket.as_ref()))).await?
        };
        let (line, seeds, listed, names, (relays, outside), dht, mdns, (mut peers, heard)) = tokio::join!(
            line,
            peers::seeds(self),
            listed,
            within("names", network::names(self)),
            relays::look(self),
            dht,
            mdns.clone(),
            self.query_peers(own_id, is_alone, near),
        );
        let silent_seeds = seeds.iter().filter_map(|seed| seed.as_ref().err().cloned()).collect();
        let is_wanted = |seed: &Peer| seed.why == Why::Named || Some(seed.node_id) != own_id;
        for seed in seeds.into_iter().flatten().filter(is_wanted) {
            peers.retain(|peer| peer.node_id != seed.node_id || peer.why != Why::Found);
            peers.push(seed);
        }
        let mdns = mdns.map(|it| LocalNetwork {
            check: it.summary,
            hears_itself: it.hears_itself,
            n_other_private: it.n_other_private,
            has_public: it.has_public,
        });
        let (listed, lost) = listed.unwrap_or_default();
        Facts {
            config: local::config(&self.settings, is_trial),
            data_dir: local::data_dir(&self.settings),
            key: local::key(&self.settings),
            instance,
            own,
            routes: network::routes(),
            names: names.unwrap_or_default(),
            line,
            outside,
            relays,
            dht,
            mdns,
            peers,
            listed,
            lost,
            silent_seeds,
            heard,
        }
    }

    /// Queries the configured peers, and concurrently discovers and queries other peers. Those come
    /// from `near` (mDNS), and from the node's table or, if no node runs, from gossip.
    async fn query_peers(
        &self,
        own_id: Option<PublicKey>,
        is_alone: bool,
        near: impl Future<Output = Vec<EndpointAddr>>,
    ) -> (Vec<Peer>, Option<TopicPeers>) {
        let found = async {
            match (own_id, is_alone && self.settings.gossip) {
                (_, true) => topic::listen(&self.settings).await,
                (Some(_), false) => (peers::known_to_node(self).await, None),
                (None, false) => (Vec::new(), None),
            }
        };
        let configured = within("named peers", peers::configured(self));
        let found = async {
            let found = async { tokio::join!(found, near) };
            let ((mut found, heard), near) = within("other peers", found).await.unwrap_or_default();
            let is_new = |peer: &EndpointAddr| found.iter().all(|known| known.id != peer.id);
            let new: Vec<_> = near.into_iter().filter(is_new).collect();
            found.extend(new);
            (peers::found(self, own_id, found).await, heard)
        };
        let (configured, (found, heard)) = tokio::join!(configured, found);
        (configured.into_iter().flatten().chain(found).collect(), heard)
    }
}

/// Runs `probe` within the timeout, and reports progress on a terminal.
async fn within<T>(what: &str, probe: impl Future<Output = T>) -> Option<T> {
    let started = Instant::now();
    let seen = timeout(PROBE_TIMEOUT, probe).await.ok();
    if stdout().is_terminal() && io::stderr().is_terminal() {
        let how = if seen.is_some() { "checked" } else { "timed out checking" };
        stderr::note(&format!("{how} {what} ({:.1} s)", started.elapsed().as_secs_f64()));
    }
    seen
}
