//! The current settings of a node, for its networks and for those it joins later.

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
        AccessList,
        keyring::Secrets,
        membership::{MembershipConfig, REMEMBER_GONE},
    },
    net::{HostConfig, KeyringHints},
    runtime::{Change, EventSender, Host, Instance, NodeConfig, NodeError, StartOptions},
    store::data_dir::DataDir,
};

/// The settings, locked during a change so that a network joined meanwhile does not miss it.
#[derive(Debug)]
pub(super) struct Settings(Mutex<State>);

#[derive(Debug)]
struct State {
    config: NodeConfig,
    hosts: HostConfig,
    tags: Tags,
    relays: Vec<RelayUrl>,
    remember_gone: Duration,
    /// The peers that the keyring revokes, in addition to the deny list.
    excluded: BTreeSet<PublicKey>,
}

impl State {
    /// Returns the configuration for one of the node's networks.
    fn config_for(&self, network: Network) -> NodeConfig {
        let config = &self.config;
        let membership = MembershipConfig {
            network_tag: network.tag(),
            address_policy: MembershipConfig::new(&network).address_policy,
            access: self.access(),
            ..config.membership.clone()
        };
        NodeConfig { network, membership, ..config.clone() }
    }

    fn access(&self) -> AccessList {
        let mut access = self.config.membership.access.clone();
        access.deny.extend(&self.excluded);
        access
    }
}

impl Settings {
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

    /// Returns the data directory.
    pub(super) async fn data_dir(&self) -> Option<Arc<DataDir>> {
        self.0.lock().await.config.data_dir.clone()
    }

    /// Returns the configured bootstrap peers.
    pub(super) async fn bootstrap(&self) -> Vec<EndpointAddr> {
        self.0.lock().await.config.bootstrap.clone()
    }

    /// Joins the first network.
    pub(super) async fn start_first(
        &self,
        endpoint: Endpoint,
        secrets: &Secrets,
        notes: KeyringHints,
    ) -> Result<Instance, NodeError> {
        let mut state = self.0.lock().await;
        state.excluded = secrets.excluded().copied().collect();
        let config = state.config_for(secrets.wanted().used);
        let options = StartOptions {
            hosts: state.hosts.clone(),
            ..start_options(secrets, Vec::new(), notes)
        };
        Instance::start_advertised(endpoint, config, state.tags.clone(), options).await
    }

    /// Joins another network and appends it to `networks`.
    pub(super) async fn join(
        &self,
        host: &Arc<Host>,
        network: Network,
        options: StartOptions,
        networks: &watch::Sender<Networks>,
    ) -> Result<(), NodeError> {
        let state = self.0.lock().await;
        let config = state.config_for(network);
        let options = StartOptions { hosts: state.hosts.clone(), ..options };
        #[cfg(feature = "blobs")]
        let options = StartOptions { blobs: host.blobs(), ..options };
        let events = EventSender::default();
        let joined = Instance::enter(host.clone(), config, state.tags.clone(), events, options)?;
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

/// Returns the start parameters that link a network to the node's others.
pub(super) fn start_options(
    secrets: &Secrets,
    through: Vec<EndpointAddr>,
    notes: KeyringHints,
) -> StartOptions {
    StartOptions {
        former: secrets.removed().map(Network::tag).collect(),
        keyrings: Some(notes),
        through,
        ..StartOptions::default()
    }
}
