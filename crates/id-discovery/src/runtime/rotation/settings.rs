//! What a node is like now, for its networks of today and those that it joins later.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    Network, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Endpoint;
use tokio::sync::{Mutex, watch};

use super::merged_view::Networks;
use crate::{
    core::{
        access::AccessList,
        keyring::Secrets,
        membership::{MembershipConfig, REMEMBER_GONE},
    },
    net::{context::KeyringNotes, hosts::HostConfig},
    runtime::{
        config::NodeConfig,
        error::NodeError,
        events::EventSender,
        host::Host,
        instance::{Change, Instance, Ties},
    },
    store::data_dir::DataDir,
};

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
    pub(super) async fn start_first(
        &self,
        endpoint: Endpoint,
        secrets: &Secrets,
        notes: KeyringNotes,
    ) -> Result<Instance, NodeError> {
        let mut state = self.0.lock().await;
        state.excluded = secrets.excluded().copied().collect();
        let config = state.config_for(secrets.wanted().used);
        let ties = Ties { hosts: state.hosts.clone(), ..ties(secrets, Vec::new(), notes) };
        Instance::start_advertised(endpoint, config, state.tags.clone(), ties).await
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
        let joined = Instance::enter(host.clone(), config, state.tags.clone(), events, ties)?;
        joined.apply(Change::RememberGone(state.remember_gone)).await;
        joined.apply(Change::Relays(state.relays.clone())).await;
        networks.send_modify(|networks| networks.push(Arc::new(joined)));
        Ok(())
    }

    /// Applies a change to all networks.
    pub(super) async fn set(&self, mut change: Change, networks: &watch::Receiver<Networks>) {
        let mut state = self.0.lock().await;
        match &mut change {
            Change::Name(name) => state.config.name.clone_from(name),
            Change::Tags(tags) => state.tags = tags.clone(),
            Change::Access(list) => {
                state.config.membership.access = list.clone();
                *list = state.access();
            }
            Change::Bootstrap(peers) => state.config.bootstrap.clone_from(peers),
            Change::Seeds(seeds) => state.hosts.seeds.clone_from(seeds),
            Change::Relays(relays) => state.relays.clone_from(relays),
            Change::RememberGone(time) => state.remember_gone = *time,
        }
        apply(change, networks).await;
    }

    /// Replaces the peers that the keyring revokes, in all networks.
    pub(super) async fn set_excluded(
        &self,
        excluded: BTreeSet<PublicKey>,
        networks: &watch::Receiver<Networks>,
    ) {
        let mut state = self.0.lock().await;
        if state.excluded != excluded {
            state.excluded = excluded;
            apply(Change::Access(state.access()), networks).await;
        }
    }
}

async fn apply(change: Change, networks: &watch::Receiver<Networks>) {
    let networks = networks.borrow().clone();
    for network in networks {
        network.apply(change.clone()).await;
    }
}

/// What a network has to do with the others of the node.
pub(super) fn ties(secrets: &Secrets, through: Vec<EndpointAddr>, notes: KeyringNotes) -> Ties {
    Ties {
        former: secrets.removed().map(Network::tag).collect(),
        keyrings: Some(notes),
        through,
        ..Ties::default()
    }
}
