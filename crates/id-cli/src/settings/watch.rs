//! Settings of `watch`.

use std::{
    num::{NonZeroU64, NonZeroUsize},
    time::Duration,
};

use anyhow::Result;
use id_client::{
    Limits,
    id_proto::{
        Network, PeerRef,
        iroh_base::{EndpointAddr, SecretKey},
    },
};
use id_node::endpoint::Relay;

use super::{bootstrap, limits, max_concurrency, relay};
use crate::{
    cli::WatchArgs,
    source::{LocalNode, Source, Wanted},
};

/// Settings of `watch`.
#[derive(Debug)]
pub(crate) struct WatchSettings {
    pub(crate) seeds: Vec<EndpointAddr>,
    pub(crate) network: Network,
    pub(crate) relay: Relay,
    /// The client's key; ephemeral if `None`.
    pub(crate) key: Option<SecretKey>,
    /// The limits of each round.
    pub(crate) limits: Limits,
    pub(crate) max_concurrency: NonZeroUsize,
    pub(crate) every: Duration,
    /// The number of rounds; unlimited if `None`.
    pub(crate) times: Option<NonZeroU64>,
    pub(crate) json: bool,
}

impl WatchSettings {
    pub(crate) fn new(args: &WatchArgs) -> Result<Self> {
        let (bootstrap, network) = bootstrap(&args.crawl, args.node.as_ref(), &args.network)?;
        let node = args.node.as_ref().map(PeerRef::addrs);
        let more = bootstrap.iter().flat_map(PeerRef::addrs).cloned().collect();
        let mut key = None;
        let local = || {
            let local = LocalNode::find(args.network.data_dir.as_deref())?;
            key = local.key();
            Ok(local)
        };
        let (Source::Rpc(seeds) | Source::Gossip(seeds)) =
            Source::choose(Wanted::Rpc, node, more, local, &network)?;
        Ok(Self {
            seeds,
            key,
            relay: relay(&args.network, &network)?,
            network,
            limits: limits(&args.crawl),
            max_concurrency: max_concurrency(&args.crawl),
            every: args.every,
            times: args.times,
            json: args.json,
        })
    }
}
