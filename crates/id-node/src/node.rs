//! A running node: discovery on an endpoint of its own.

use std::{sync::Arc, time::Duration};

use id_discovery::daemon::{Acceptor, HostConfig, NetworkChanges, Rotation, SecretSettings};
use id_proto::{
    Network, PeerEntry, Seed, SignedAnnouncement, Source, Tags, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Endpoint;
use tokio::{sync::watch, time::timeout};
use tracing::debug;

#[cfg(feature = "http")]
use crate::http::{HostNames, HttpServer, Served};
use crate::{
    AccessList, NobodyMet, NodeConfig, NodeError, Peer, PeerEvents, ReloadEnd, Role,
    membership::View,
};

/// How long the endpoint may take to close. Origin: peers that are there acknowledge within a round trip; iroh would
/// wait 3 s for the others.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A node that runs until it is shut down or dropped, on an endpoint that serves nothing else. For an endpoint that has
/// other protocols too there is [`Discovery`](crate::Discovery).
///
/// [`Node::shutdown`] says goodbye to the network; dropping doesn't, and leaves the endpoint open.
#[derive(Debug)]
pub struct Node {
    discovery: Rotation,
    acceptor: Acceptor,
    #[cfg(feature = "http")]
    served: Arc<Served>,
}

impl Node {
    /// Starts a node on `endpoint`, which must not accept connections elsewhere.
    ///
    /// Returns once the node serves; joining its network goes on in the background.
    ///
    /// # Errors
    ///
    /// If the configuration makes no node. Not if no peer can be reached: a node runs alone.
    pub async fn spawn(endpoint: Endpoint, config: NodeConfig) -> Result<Self, NodeError> {
        let secrets = SecretSettings::of(config.network.clone());
        Self::start(endpoint, config, Tags::default(), secrets, HostConfig::default(), true).await
    }

    /// The same with tags, which others see from the first announcement on, and on an endpoint that has no hooks: none would be
    /// asked about connections for a question, which take half the packets here.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`].
    pub async fn spawn_without_hooks(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
    ) -> Result<Self, NodeError> {
        let secrets = SecretSettings::of(config.network.clone());
        Self::start(endpoint, config, tags, secrets, HostConfig::default(), false).await
    }

    /// The same in the networks of `secrets`, whatever `config` says.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`].
    #[doc(hidden)]
    pub async fn spawn_in(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        secrets: SecretSettings,
    ) -> Result<Self, NodeError> {
        Self::start(endpoint, config, tags, secrets, HostConfig::default(), false).await
    }

    /// Starts a node like [`Node::spawn_in`], with the settings that contain host names.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`].
    #[doc(hidden)]
    pub async fn spawn_with_hosts(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        secrets: SecretSettings,
        hosts: HostConfig,
    ) -> Result<Self, NodeError> {
        Self::start(endpoint, config, tags, secrets, hosts, false).await
    }

    async fn start(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        secrets: SecretSettings,
        hosts: HostConfig,
        has_hooks: bool,
    ) -> Result<Self, NodeError> {
        let discovery = Rotation::start(endpoint, config, tags, secrets, hosts).await?;
        let acceptor = discovery.serve_alone(has_hooks).expect("nothing serves it yet");
        Ok(Self {
            #[cfg(feature = "http")]
            served: Arc::new(Served::of(&discovery)),
            discovery,
            acceptor,
        })
    }

    /// The node's id.
    pub fn id(&self) -> PublicKey {
        self.endpoint().id()
    }

    /// Its endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        self.discovery.endpoint()
    }

    /// The network in which it was started. The secret may have been changed since: see [`Node::networks`].
    pub fn network(&self) -> &Network {
        self.discovery.first_network()
    }

    /// The networks that it is in now: one, or several while the secret is being changed. The first is the one whose secret is handed
    /// on.
    pub fn networks(&self) -> Vec<Network> {
        self.discovery.networks()
    }

    /// Tells when they change.
    #[doc(hidden)]
    pub fn watch_networks(&self) -> NetworkChanges {
        self.discovery.watch_networks()
    }

    /// Takes over what the settings say of the secrets.
    #[doc(hidden)]
    pub async fn set_secrets(&self, secrets: SecretSettings) {
        self.discovery.set_secrets(secrets).await;
    }

    /// Whether the secret of this network is one of ours, or was.
    #[doc(hidden)]
    pub fn knows_secret_of(&self, network: &Network) -> bool {
        self.discovery.knows(network)
    }

    /// Whether the settings name a secret that was replaced.
    #[doc(hidden)]
    pub fn is_secret_replaced(&self) -> bool {
        self.discovery.is_configured_replaced()
    }

    /// What it knows now.
    pub fn view(&self) -> Arc<View> {
        self.discovery.view()
    }

    /// What it knows, as it changes. Values in between may be skipped, never the last.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.discovery.watch()
    }

    /// As [`Discovery::events`](crate::Discovery::events).
    pub fn events(&self) -> PeerEvents {
        self.discovery.events()
    }

    /// The entries of its table as it would tell them to others, its own first.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.discovery.entries()
    }

    /// As [`Discovery::gone`](crate::Discovery::gone).
    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        self.discovery.gone()
    }

    /// As [`Discovery::forget`](crate::Discovery::forget). Cancel safe.
    pub async fn forget(&self, peer: PublicKey) -> bool {
        self.discovery.forget(peer).await
    }

    /// As [`Discovery::remember_gone`](crate::Discovery::remember_gone). Cancel safe.
    pub async fn remember_gone(&self, time: Duration) {
        self.discovery.remember_gone(time).await;
    }

    /// As [`Discovery::joined`](crate::Discovery::joined). Cancel safe.
    ///
    /// # Errors
    ///
    /// If nobody was met within this time.
    pub async fn joined(&self, within: Duration) -> Result<(), NobodyMet> {
        self.discovery.joined(within).await
    }

    /// What to hand to somebody who shall find this network: this node's id and addresses.
    pub fn ticket(&self) -> Ticket {
        self.discovery.ticket()
    }

    /// As [`Discovery::set_name`](crate::Discovery::set_name).
    ///
    /// # Errors
    ///
    /// If it is no name; the old one stays. Cancel safe.
    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        self.discovery.set_name(name).await
    }

    /// As [`Discovery::set_tags`](crate::Discovery::set_tags). Cancel safe.
    pub async fn set_tags(&self, tags: Tags) {
        self.discovery.set_tags(tags).await;
    }

    /// As [`Discovery::set_blob_count`](crate::Discovery::set_blob_count). Cancel safe.
    pub async fn set_blob_count(&self, count: u64) {
        self.discovery.set_blob_count(count).await;
    }

    /// As [`Discovery::set_access`](crate::Discovery::set_access). Cancel safe: the change may be made or not.
    pub async fn set_access(&self, list: AccessList) {
        self.discovery.set_access(list).await;
    }

    /// As [`Discovery::set_bootstrap`](crate::Discovery::set_bootstrap). Cancel safe: the change may be made or not.
    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.discovery.set_bootstrap(peers).await;
    }

    /// As [`Discovery::set_seeds`](crate::Discovery::set_seeds). Cancel safe.
    pub async fn set_seeds(&self, seeds: Vec<Seed>) {
        self.discovery.set_seeds(seeds).await;
    }

    /// As [`Discovery::set_relays`](crate::Discovery::set_relays). Cancel safe.
    pub async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.discovery.set_relays(relays).await;
    }

    /// As [`Discovery::turn`](crate::Discovery::turn). Cancel safe.
    pub async fn turn(&self) -> bool {
        self.discovery.turn().await
    }

    #[cfg(feature = "http")]
    /// Serves what the node knows by HTTP, to whoever reaches `listener` and calls it by an address, `localhost`
    /// or one of `names`. Stop it before the node.
    ///
    /// # Errors
    ///
    /// If the listener has no address any more.
    pub fn serve_http(
        &self,
        listener: tokio::net::TcpListener,
        names: HostNames,
    ) -> std::io::Result<HttpServer> {
        HttpServer::start(listener, names, self.served.clone())
    }

    /// Notes how an attempt to read settings again has ended, for `status` to show.
    pub fn note_reload(&self, end: ReloadEnd) {
        self.discovery.note_reload(end);
    }

    /// Says goodbye to the network, and closes the endpoint. Takes at most a few seconds, also if
    /// peers or gossip hang. Not cancel safe: the endpoint may stay open.
    pub async fn shutdown(self) {
        self.discovery.say_goodbye().await;
        if timeout(CLOSE_TIMEOUT, self.acceptor.shutdown()).await.is_err() {
            debug!("not every peer has acknowledged in time that the endpoint closes");
        }
        self.discovery.close().await;
    }
}

// Watching a network in silence: who is there, by gossip alone.

/// How long nothing may change before a table counts as settled. Origin: a sync takes less, and so
/// does an announcement through a network of a thousand nodes.
const QUIET: Duration = Duration::from_secs(1);

/// Joins a topic, announces nothing and answers nothing; what it hears passes a node's own gate.
#[derive(Debug)]
pub struct Observer {
    node: Node,
}

impl Observer {
    /// Starts to join the topic of the network that `config` names, by the ways that it names, such as
    /// [`NodeConfig::observer`] with peers to join through. It observes, whatever the role there.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`]; not if nobody can be reached.
    pub async fn join(endpoint: Endpoint, config: NodeConfig) -> Result<Self, NodeError> {
        Self::join_with_hosts(endpoint, config, HostConfig::default()).await
    }

    /// Joins like [`Observer::join`], also through the seeds of `hosts`. Advertises nothing.
    ///
    /// # Errors
    ///
    /// As [`Node::spawn`].
    #[doc(hidden)]
    pub async fn join_with_hosts(
        endpoint: Endpoint,
        config: NodeConfig,
        hosts: HostConfig,
    ) -> Result<Self, NodeError> {
        let config = NodeConfig { role: Role::Observer, ..config };
        let hosts = HostConfig { advertise: Vec::new(), ..hosts };
        let secrets = SecretSettings::of(config.network.clone());
        Ok(Self {
            node: Node::start(endpoint, config, Tags::default(), secrets, hosts, true).await?,
        })
    }

    /// Waits until somebody is known and nobody new has come for a second. For ever, if nobody is
    /// there: the deadline is the caller's. Cancel safe.
    pub async fn settled(&self) {
        let mut views = self.node.watch();
        let mut n_known = 0;
        loop {
            let more = views.wait_for(|view| view.entries.len() > n_known);
            match timeout(QUIET, more).await {
                Ok(Ok(view)) => n_known = view.entries.len(),
                Err(_) if n_known > 0 => return,
                Err(_) => {}
                // The node is gone: there will be no more news.
                Ok(Err(_)) => return,
            }
        }
    }

    /// Who is known by now, each by the signed original.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        let entries = self.node.entries().into_iter();
        entries.filter(|entry| entry.source != Source::Own).collect()
    }

    /// How many neighbours it has in the topic.
    pub fn n_neighbours(&self) -> usize {
        self.node.view().neighbours.len()
    }

    /// Leaves the topic and closes the endpoint. Not cancel safe, as [`Node::shutdown`].
    pub async fn leave(self) {
        self.node.shutdown().await;
    }
}
