//! The current settings of a node, for its networks and for those it joins later.

use std::{sync::Arc, time::Duration};

use id_proto::{
    Network, NetworkTag, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Endpoint;
use tokio::sync::{Mutex, watch};
use tracing::warn;

use super::merged_view::Networks;
use crate::{
    core::{
        AccessList,
        failure_detector::FailureTimeout,
        keyring::{Restrictions, Secrets},
        membership::{MembershipConfig, REMEMBER_GONE},
    },
    net::{HostConfig, KeyringHints},
    runtime::{Change, Command, EventSender, Host, Instance, NodeConfig, NodeError, StartOptions},
    store::data_dir::DataDir,
};

/// The settings, locked during a change so that a network joined meanwhile does not miss it.
#[derive(Debug)]
pub(super) struct Settings(Mutex<State>);

#[derive(Debug)]
struct State {
    me: PublicKey,
    config: NodeConfig,
    hosts: HostConfig,
    tags: Tags,
    relays: Vec<RelayUrl>,
    remember_gone: Duration,
    failure_timeout: FailureTimeout,
    restrictions: Restrictions,
}

impl State {
    /// Returns the configuration for one of the node's networks.
    fn config_for(&self, network: Network) -> NodeConfig {
        let config = &self.config;
        let membership = MembershipConfig {
            network_tag: network.tag(),
            address_policy: MembershipConfig::new(&network).address_policy,
            access: self.access(network.tag()),
            ..config.membership.clone()
        };
        NodeConfig { network, membership, name: self.name(), ..config.clone() }
    }

    fn access(&self, network: NetworkTag) -> AccessList {
        self.restrictions.narrow(&self.config.membership.access, network)
    }

    async fn apply_access(&self, networks: &watch::Receiver<Networks>) {
        let networks = networks.borrow().clone();
        for network in networks {
            network.apply(Change::Access(self.access(network.network().tag()))).await;
        }
    }

    /// Returns the name to announce: the roster's, or else the configured one unless it is taken.
    fn name(&self) -> Option<String> {
        let Restrictions { own_name, names, .. } = &self.restrictions;
        let configured = self.config.name.clone().filter(|it| names.permits(&self.me, Some(it)));
        own_name.clone().or(configured)
    }

    fn warn_of_name(&self) {
        if let Some(name) = self.config.name.as_deref().filter(|_| self.name().is_none()) {
            warn!(event = "name_taken", name, "the roster reserves this name for another node");
        }
    }
}

impl Settings {
    pub(super) fn new(me: PublicKey, config: NodeConfig, hosts: HostConfig, tags: Tags) -> Self {
        Self(Mutex::new(State {
            config,
            hosts,
            tags,
            relays: Vec::new(),
            remember_gone: REMEMBER_GONE,
            failure_timeout: FailureTimeout::default(),
            restrictions: Restrictions::default(),
            me,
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
        now: Duration,
    ) -> Result<Instance, NodeError> {
        let mut state = self.0.lock().await;
        state.restrictions = secrets.restrictions(&[], now.as_secs());
        state.warn_of_name();
        let config = state.config_for(secrets.wanted().used);
        let options = StartOptions {
            hosts: state.hosts.clone(),
            ..start_options(secrets, Vec::new(), notes)
        };
        let first =
            Instance::start_advertised(endpoint, config, state.tags.clone(), options).await?;
        first.send(Command::ReserveNames(state.restrictions.names.clone())).await;
        Ok(first)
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
        joined.apply(Change::FailureTimeout(state.failure_timeout)).await;
        joined.send(Command::ReserveNames(state.restrictions.names.clone())).await;
        joined.apply(Change::RememberGone(state.remember_gone)).await;
        joined.apply(Change::Relays(state.relays.clone())).await;
        networks.send_modify(|networks| networks.push(Arc::new(joined)));
        Ok(())
    }

    /// Applies a change to all networks.
    pub(super) async fn set(&self, mut change: Change, networks: &watch::Receiver<Networks>) {
        let mut state = self.0.lock().await;
        match &mut change {
            Change::Name(name) => {
                state.config.name.clone_from(name);
                state.warn_of_name();
                *name = state.name();
            }
            Change::Tags(tags) => state.tags = tags.clone(),
            Change::Access(list) => {
                state.config.membership.access = list.clone();
                return state.apply_access(networks).await;
            }
            Change::Bootstrap(peers) => state.config.bootstrap.clone_from(peers),
            Change::Seeds(seeds) => state.hosts.seeds.clone_from(seeds),
            Change::Relays(relays) => state.relays.clone_from(relays),
            Change::RememberGone(time) => state.remember_gone = *time,
            Change::FailureTimeout(timeout) => state.failure_timeout = *timeout,
        }
        apply(change, networks).await;
    }

    /// Applies the revocations and names of the roster or keyring to all networks.
    pub(super) async fn restrict(&self, new: Restrictions, networks: &watch::Receiver<Networks>) {
        let mut state = self.0.lock().await;
        let name = state.name();
        let old = std::mem::replace(&mut state.restrictions, new);
        let new = &state.restrictions;
        if (&old.denied, &old.confined, &old.members) != (&new.denied, &new.confined, &new.members)
        {
            state.apply_access(networks).await;
        }
        if old.names != new.names {
            let all = networks.borrow().clone();
            for network in all {
                network.send(Command::ReserveNames(new.names.clone())).await;
            }
        }
        if name != state.name() {
            state.warn_of_name();
            apply(Change::Name(state.name()), networks).await;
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
