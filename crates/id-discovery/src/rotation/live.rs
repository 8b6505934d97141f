//! What a node is like now, for its networks of today and those that it joins later.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    Network, Seed, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Endpoint;
use tokio::sync::{Mutex, watch};

use super::{Notes, keyring::Secrets, shown::Networks};
use crate::{
    AccessList, Discovery, NodeConfig, NodeError,
    advertise::Advertiser,
    data_dir::DataDir,
    discovery::Ties,
    events::EventSender,
    host::Host,
    hosts::HostConfig,
    membership::{MembershipConfig, REMEMBER_GONE},
};

/// What may change about a node while it runs.
#[derive(Debug, Clone)]
pub(super) enum Change {
    /// A checked one.
    Name(Option<String>),
    Tags(Tags),
    Access(AccessList),
    /// Whom the keyring shuts out.
    Excluded(BTreeSet<PublicKey>),
    Bootstrap(Vec<EndpointAddr>),
    Seeds(Vec<Seed>),
    Relays(Vec<RelayUrl>),
    RememberGone(Duration),
}

/// Held while something changes, so that a network that is joined meanwhile misses nothing.
#[derive(Debug)]
pub(super) struct Live(Mutex<State>);

#[derive(Debug)]
struct State {
    config: NodeConfig,
    hosts: HostConfig,
    tags: Tags,
    relays: Vec<RelayUrl>,
    remember_gone: Duration,
    /// Whom the keyring shuts out, besides those on the operator's list.
    excluded: BTreeSet<PublicKey>,
}

impl State {
    /// The configuration of one of the node's networks.
    fn config_for(&self, network: Network) -> NodeConfig {
        let config = &self.config;
        let membership = MembershipConfig {
            network_tag: network.tag(),
            address_policy: MembershipConfig::new(&network).address_policy,
            access: self.access(),
            ..config.membership.clone()
        };
        NodeConfig {
            name: config.name.clone(),
            role: config.role,
            bootstrap: config.bootstrap.clone(),
            gossip: config.gossip,
            dht: config.dht.clone(),
            mdns: config.mdns,
            bootstrap_dns: config.bootstrap_dns.clone(),
            announce_addrs: config.announce_addrs,
            membership,
            data_dir: config.data_dir.clone(),
            #[cfg(feature = "blobs")]
            blobs: config.blobs.clone(),
            network,
        }
    }

    fn access(&self) -> AccessList {
        let mut access = self.config.membership.access.clone();
        access.deny.extend(&self.excluded);
        access
    }
}

impl Live {
    pub(super) fn new(config: NodeConfig, hosts: HostConfig, tags: Tags) -> Self {
        Self(Mutex::new(State {
            config,
            hosts,
            tags,
            relays: Vec::new(),
            remember_gone: REMEMBER_GONE,
            excluded: BTreeSet::new(),
        }))
    }

    /// Where the node keeps what shall survive a restart.
    pub(super) async fn data_dir(&self) -> Option<Arc<DataDir>> {
        self.0.lock().await.config.data_dir.clone()
    }

    /// Through which peers its operator wants it to join.
    pub(super) async fn bootstrap(&self) -> Vec<EndpointAddr> {
        self.0.lock().await.config.bootstrap.clone()
    }

    /// Joins the first network, before there is anybody to change anything.
    pub(super) fn start_first(
        &self,
        endpoint: Endpoint,
        secrets: &Secrets,
        notes: Notes,
        advertiser: Advertiser,
    ) -> Result<Discovery, NodeError> {
        let mut state = self.0.try_lock().expect("nobody else has it yet");
        state.excluded = secrets.excluded().copied().collect();
        let config = state.config_for(secrets.wanted().used);
        let ties = Ties { hosts: state.hosts.clone(), ..ties(secrets, Vec::new(), notes) };
        Discovery::start_tied(endpoint, config, state.tags.clone(), ties, advertiser)
    }

    /// Joins one more network, and returns all of them, in no order.
    pub(super) async fn join(
        &self,
        host: &Arc<Host>,
        network: Network,
        ties: Ties,
        networks: &watch::Sender<Networks>,
    ) -> Result<(), NodeError> {
        let state = self.0.lock().await;
        let config = state.config_for(network);
        let ties = Ties { hosts: state.hosts.clone(), ..ties };
        #[cfg(feature = "blobs")]
        let ties = Ties { blobs: host.blobs(), ..ties };
        let events = EventSender::default();
        let joined = Discovery::enter(host.clone(), config, state.tags.clone(), events, ties)?;
        joined.remember_gone(state.remember_gone).await;
        joined.set_relays(state.relays.clone()).await;
        networks.send_modify(|networks| networks.push(Arc::new(joined)));
        Ok(())
    }

    /// Changes something about all networks.
    pub(super) async fn set(&self, change: Change, networks: &watch::Receiver<Networks>) {
        let mut state = self.0.lock().await;
        let is_access = matches!(change, Change::Access(_) | Change::Excluded(_));
        match &change {
            Change::Name(name) => state.config.name.clone_from(name),
            Change::Tags(tags) => state.tags = tags.clone(),
            Change::Access(list) => state.config.membership.access = list.clone(),
            Change::Excluded(excluded) if state.excluded == *excluded => return,
            Change::Excluded(excluded) => state.excluded.clone_from(excluded),
            Change::Bootstrap(peers) => state.config.bootstrap.clone_from(peers),
            Change::Seeds(seeds) => state.hosts.seeds.clone_from(seeds),
            Change::Relays(relays) => state.relays.clone_from(relays),
            Change::RememberGone(time) => state.remember_gone = *time,
        }
        let all = networks.borrow().clone();
        for network in all {
            match change.clone() {
                _ if is_access => network.set_access(state.access()).await,
                // It was checked before.
                Change::Name(name) => drop(network.set_name(name).await),
                Change::Tags(tags) => network.set_tags(tags).await,
                Change::Bootstrap(peers) => network.set_bootstrap(peers).await,
                Change::Seeds(seeds) => network.set_seeds(seeds),
                Change::Relays(relays) => network.set_relays(relays).await,
                Change::RememberGone(time) => network.remember_gone(time).await,
                Change::Access(_) | Change::Excluded(_) => {}
            }
        }
    }
}

/// What a network has to do with the others of the node.
pub(super) fn ties(secrets: &Secrets, through: Vec<EndpointAddr>, notes: Notes) -> Ties {
    Ties {
        former: secrets.removed().map(Network::tag).collect(),
        keyrings: Some(notes),
        through,
        ..Ties::default()
    }
}
