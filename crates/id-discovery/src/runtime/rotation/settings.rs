//! The current settings of a node, for its networks and for those it joins later.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::FutureExt;
use id_proto::{
    Network, NetworkTag, Seed, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use tokio::{
    sync::{Mutex, watch},
    task::coop::unconstrained,
};
use tracing::warn;

use super::merged_view::Networks;
#[cfg(feature = "blobs")]
use crate::store::blobs::Blobs;
use crate::{
    core::{
        AccessList,
        failure_detector::FailureTimeout,
        keyring::{Restrictions, Secrets},
        membership::{MembershipConfig, REMEMBER_GONE},
        overlay::Input,
    },
    net::{Access, HostConfig, KeyringHints, hubs::HubConfig},
    rpc::SecretsHandle,
    runtime::{Change, Host, Instance, NodeConfig, NodeError, StartOptions},
    store::data_dir::DataDir,
};

/// The settings, locked during a change so that a network joined meanwhile does not miss it.
#[derive(Debug)]
pub(super) struct Settings {
    state: Mutex<State>,
    /// Not locked with the rest, so that the seeds can be set without waiting.
    hosts: watch::Sender<HostConfig>,
    /// The hosts through which the node joined its roster. They outlast a change of the seeds.
    invited_hosts: Vec<Seed>,
    pub(super) secrets: Arc<OnceLock<SecretsHandle>>,
    /// The access list of the network in use, for the topics that outlive it.
    pub(super) access: Access,
    pub(super) hubs: HubConfig,
    /// The blob store, which only the endpoint's first network serves.
    #[cfg(feature = "blobs")]
    blobs: Option<Blobs>,
}

#[derive(Debug)]
struct State {
    me: PublicKey,
    config: NodeConfig,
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

    async fn apply_access(&self, networks: &watch::Receiver<Networks>, in_use: &Access) {
        let networks = networks.borrow().clone();
        in_use.set(Arc::new(self.access(networks[0].network().tag())));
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
    /// Joins the first network. `is_first` is whether it is also the endpoint's first.
    pub(super) fn start(
        (host, is_first): (&Arc<Host>, bool),
        (config, tags, mut hosts): (NodeConfig, Tags, HostConfig),
        invited_hosts: Vec<Seed>,
        secrets: &Secrets,
        options: StartOptions,
    ) -> Result<(Self, Instance), NodeError> {
        let state = State {
            me: host.endpoint.id(),
            config,
            tags,
            relays: Vec::new(),
            remember_gone: REMEMBER_GONE,
            failure_timeout: FailureTimeout::default(),
            restrictions: secrets.restrictions(&[], host.clock.now().unix.as_secs()),
        };
        state.warn_of_name();
        let (config, tags) = (state.config_for(secrets.wanted().used), state.tags.clone());
        let names = Input::ReservedNames(state.restrictions.names.clone());
        #[cfg(not(feature = "blobs"))]
        let _ = is_first;
        hosts.seeds.extend(invited_hosts.iter().cloned());
        let settings = Self {
            invited_hosts,
            secrets: Arc::default(),
            hubs: host.addresses.hubs.for_network(),
            state: Mutex::new(state),
            hosts: watch::Sender::new(hosts),
            access: host.networks.access().beside(config.membership.access.clone()),
            #[cfg(feature = "blobs")]
            blobs: host.blobs().filter(|_| is_first),
        };
        let first = Instance::enter(host.clone(), config, tags, settings.complete(options))?;
        unconstrained(first.send(names)).now_or_never().expect("the command queue is empty");
        Ok((settings, first))
    }

    fn complete(&self, options: StartOptions) -> StartOptions {
        StartOptions {
            hosts: self.hosts.borrow().clone(),
            secrets: self.secrets.clone(),
            hubs: self.hubs.clone(),
            #[cfg(feature = "blobs")]
            blobs: self.blobs.clone(),
            ..options
        }
    }

    /// Returns the data directory.
    pub(super) async fn data_dir(&self) -> Option<Arc<DataDir>> {
        self.state.lock().await.config.data_dir.clone()
    }

    /// Returns the configured bootstrap peers.
    pub(super) async fn bootstrap(&self) -> Vec<EndpointAddr> {
        self.state.lock().await.config.bootstrap.clone()
    }

    pub(super) async fn uses_mdns(&self) -> bool {
        self.state.lock().await.config.mdns
    }

    /// Returns the configured name.
    pub(super) async fn name(&self) -> Option<String> {
        self.state.lock().await.config.name.clone()
    }

    /// Joins another network and appends it to `networks`.
    pub(super) async fn join(
        &self,
        host: &Arc<Host>,
        network: Network,
        options: StartOptions,
        networks: &watch::Sender<Networks>,
    ) -> Result<(), NodeError> {
        let state = self.state.lock().await;
        let config = state.config_for(network);
        let hosts = self.hosts.subscribe();
        let joined =
            Instance::enter(host.clone(), config, state.tags.clone(), self.complete(options))?;
        joined.apply(Change::FailureTimeout(state.failure_timeout)).await;
        joined.send(Input::ReservedNames(state.restrictions.names.clone())).await;
        joined.apply(Change::RememberGone(state.remember_gone)).await;
        joined.apply(Change::Relays(state.relays.clone())).await;
        let joined = Arc::new(joined);
        networks.send_modify(|networks| networks.push(joined.clone()));
        let hosts = hosts.borrow();
        if hosts.has_changed() {
            joined.set_seeds(hosts.seeds.clone());
        }
        Ok(())
    }

    /// Replaces the seeds of all networks.
    pub(super) fn set_seeds(&self, mut seeds: Vec<Seed>, networks: &watch::Receiver<Networks>) {
        seeds.extend(self.invited_hosts.iter().cloned());
        self.hosts.send_modify(|hosts| hosts.seeds.clone_from(&seeds));
        networks.borrow().iter().for_each(|network| network.set_seeds(seeds.clone()));
    }

    /// Updates [`Self::access`] after `network` has become the one in use.
    pub(super) async fn use_access_of(&self, network: NetworkTag) {
        let state = self.state.lock().await;
        self.access.set(Arc::new(state.access(network)));
    }

    /// Applies a change to all networks.
    pub(super) async fn set(&self, mut change: Change, networks: &watch::Receiver<Networks>) {
        let mut state = self.state.lock().await;
        match &mut change {
            Change::Name(name) => {
                state.config.name.clone_from(name);
                state.warn_of_name();
                *name = state.name();
            }
            Change::Tags(tags) => state.tags = tags.clone(),
            Change::Access(list) => {
                state.config.membership.access = list.clone();
                return state.apply_access(networks, &self.access).await;
            }
            Change::Bootstrap(peers) => state.config.bootstrap.clone_from(peers),
            Change::Relays(relays) => state.relays.clone_from(relays),
            Change::RememberGone(time) => state.remember_gone = *time,
            Change::FailureTimeout(timeout) => state.failure_timeout = *timeout,
        }
        apply(change, networks).await;
    }

    /// Applies the revocations and names of the roster or keyring to all networks.
    pub(super) async fn restrict(&self, new: Restrictions, networks: &watch::Receiver<Networks>) {
        let mut state = self.state.lock().await;
        let name = state.name();
        let old = std::mem::replace(&mut state.restrictions, new);
        let new = &state.restrictions;
        if (&old.denied, &old.confined, &old.members) != (&new.denied, &new.confined, &new.members)
        {
            state.apply_access(networks, &self.access).await;
        }
        if old.names != new.names {
            let all = networks.borrow().clone();
            for network in all {
                network.send(Input::ReservedNames(new.names.clone())).await;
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
