//! Settings of `watch`.

use std::{
    num::{NonZeroU64, NonZeroUsize},
    path::PathBuf,
    time::Duration,
};

use anyhow::Result;
use id_client::{
    Limits, Target,
    id_proto::{
        Network, PeerRef,
        iroh_base::{EndpointAddr, SecretKey},
    },
};
use id_discovery::daemon::{read_secret, text::seen};

use super::{limits, max_concurrency, network, relay, variable};
use crate::{
    cli::{NetworkArgs, WatchArgs},
    local_node::LocalNode,
    relays::Relays,
    source::{Source, Wanted},
};

/// Settings of `watch`.
#[derive(Debug)]
pub(crate) struct WatchSettings {
    pub(crate) seeds: Vec<EndpointAddr>,
    /// Whether the first seed is this machine's node.
    pub(crate) is_local: bool,
    /// The network at the start.
    pub(crate) network: Network,
    /// The source of later secrets, if any.
    pub(crate) secrets: Option<SecretSource>,
    pub(crate) relay: Relays,
    /// The data directory of this machine's node, which has its hubs.
    pub(crate) data_dir: Option<std::path::PathBuf>,
    /// The client's key; ephemeral if `None`.
    pub(crate) key: Option<SecretKey>,
    /// The limits of each round.
    pub(crate) limits: Limits,
    pub(crate) max_concurrency: NonZeroUsize,
    pub(crate) every: Duration,
    /// The number of rounds; unlimited if `None`.
    pub(crate) times: Option<NonZeroU64>,
    pub(crate) json: bool,
    /// The first seed, if it is this machine's node.
    local: Option<Target>,
}

impl WatchSettings {
    pub(crate) fn new(args: &WatchArgs, local: &LocalNode) -> Result<Self> {
        let (node, bootstrap) = (args.node.as_deref(), args.crawl.bootstrap_peers());
        let given = node.into_iter().chain(bootstrap.clone());
        let network = network(&args.network, local, given.clone())?;
        let more = bootstrap.flat_map(PeerRef::addrs).cloned().collect();
        let (Source::Rpc(seeds) | Source::Gossip(seeds)) =
            Source::choose(Wanted::Rpc, node.map(PeerRef::addrs), more, local, &network)?;
        let is_local = node.is_none() && local.runs();
        Ok(Self {
            seeds,
            is_local,
            key: local.key().filter(|_| is_local),
            relay: relay(&args.network, local, &network, given)?,
            data_dir: local.data_dir().map(Into::into),
            secrets: SecretSource::of(&args.network, local, &network),
            network,
            limits: limits(&args.crawl),
            max_concurrency: max_concurrency(&args.crawl),
            every: args.every,
            times: args.times,
            json: args.json,
            local: is_local.then(|| local.target()),
        })
    }

    /// Returns the first seed as a target in `network`.
    pub(crate) fn target(&self, network: &Network) -> Target {
        match &self.local {
            Some(local) if self.follows_local_node() => local.clone(),
            Some(local) => local.clone().with_network(network.clone()),
            None => Target::of_node(self.seeds[0].clone(), network.clone()),
        }
    }

    /// Returns whether the target reads each new secret by itself.
    pub(crate) fn follows_local_node(&self) -> bool {
        self.is_local && matches!(self.secrets, Some(SecretSource::LocalNode(_)))
    }
}

/// A source of a private network's current secret, which can change during a watch.
#[derive(Debug)]
pub(crate) enum SecretSource {
    LocalNode(LocalNode),
    File(PathBuf),
}

impl SecretSource {
    /// Returns the local node if it has the secret of `network`, else the secret file.
    fn of(args: &NetworkArgs, local: &LocalNode, network: &Network) -> Option<Self> {
        let local = Self::LocalNode(local.clone());
        let has_secret = |own: Network| {
            own.tag() == network.tag() || own.accepted().iter().any(|it| it.tag() == network.tag())
        };
        if local.read(network).is_some_and(has_secret) {
            return Some(local);
        }
        let from_env = || variable("ID_CLI_TOPIC_SECRET_FILE").map(PathBuf::from);
        let file = args.topic_secret_file.clone().or_else(from_env).map(Self::File);
        file.filter(|file| file.read(network).is_some_and(has_secret))
    }

    /// Returns `network` with its current secrets, or `None` if they are unavailable.
    pub(crate) fn read(&self, network: &Network) -> Option<Network> {
        let current = match self {
            Self::LocalNode(local) => {
                let local = local.find_again().ok()?;
                local.with_other_secrets(local.network()?.network().ok()?)
            }
            // A pipe can be read only once.
            Self::File(path) if !path.is_file() => return None,
            Self::File(path) => {
                Network::derive(network.topic(), &seen(&read_secret(path).ok()?)).ok()?
            }
        };
        let is_successor =
            current.topic() == network.topic() && current.is_private() && network.is_private();
        let mut oldest_first = network.tags();
        oldest_first.rotate_left(1 + network.accepted().len());
        is_successor.then(|| current.formerly(oldest_first))
    }
}
