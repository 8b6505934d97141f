//! A running node: discovery on a dedicated endpoint.

use std::{sync::Arc, time::Duration};

use id_discovery::{
    AccessList, Builder, Discovery, NetworkChanges, NobodyMet, NodeError, Peer, RegisterError,
    Role, SecretSettings, Standing, TaskFailure,
    daemon::{Acceptor, HostConfig, MAX_SEEDS, ReloadEnd, Supervisor, membership::View},
};
use id_proto::{
    Network, PeerEntry, Seed, SignedAnnouncement, Source, Tags, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Endpoint;
use tokio::{sync::watch, time::timeout};
use tracing::debug;

#[cfg(feature = "http")]
use crate::http::{HostNames, HttpServer, ServerState};
#[cfg(feature = "program")]
use crate::services::{self, Services};
use crate::{NodeConfig, PeerEvents};

/// Timeout for closing the endpoint. Origin: live peers acknowledge within a round trip; iroh would
/// wait 3 s for the others.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The same, if the ports must be freed. Origin: longer than those 3 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// A running node on a dedicated endpoint. To share an endpoint with other protocols, use
/// [`Discovery`](id_discovery::Discovery).
///
/// [`Node::shutdown`] announces the departure to peers. Dropping the node stops it without an
/// announcement, and leaves the endpoint open.
#[derive(Debug)]
pub struct Node {
    discovery: Discovery,
    acceptor: Acceptor,
    _relay: Option<tokio_util::task::AbortOnDropHandle<()>>,
    #[cfg(feature = "http")]
    served: Arc<ServerState>,
}

/// The parts of the `id-node` program's configuration that a [`NodeConfig`] lacks.
#[cfg(feature = "program")]
#[derive(Debug, Default)]
pub struct DaemonOptions {
    /// The declared services, and the node's other tags.
    pub services: services::Config,
    /// The relay that makes the node a hub.
    pub relay: Option<crate::relay::Listener>,
    /// The secrets, if the network of the [`NodeConfig`] is not all of them.
    pub secrets: Option<SecretSettings>,
    /// The settings that contain host names.
    pub hosts: HostConfig,
}

impl Node {
    /// Starts a node on `endpoint`. No other code may accept connections on that endpoint.
    ///
    /// Returns once the node serves requests; it joins the network in the background.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid. Unreachable peers are not an error.
    pub async fn spawn(endpoint: Endpoint, config: NodeConfig) -> Result<Self, NodeError> {
        Self::without_services(endpoint, config, HostConfig::default()).await
    }

    /// Starts a node as the `id-node` program does, with services if its network is private.
    ///
    /// The endpoint must have no hooks, because the node accepts request connections by a faster
    /// path that needs half the packets and bypasses hooks.
    ///
    /// # Errors
    ///
    /// See [`Node::spawn`].
    #[cfg(feature = "program")]
    #[doc(hidden)]
    pub async fn spawn_daemon(
        endpoint: Endpoint,
        config: NodeConfig,
        DaemonOptions { services: declared, relay, secrets, mut hosts }: DaemonOptions,
    ) -> Result<(Self, Services), NodeError> {
        let secrets = secrets.unwrap_or_else(|| SecretSettings::of(config.network.clone()));
        let startup = services::Startup::check(&endpoint, declared, config.data_dir.clone()).await;
        let (tags, mut started, mut relaying) = (startup.tags(), None, None);
        hosts.relay = relay.as_ref().map(crate::relay::Listener::counts);
        let serve = |discovery: &Discovery| {
            let (services, mut protocols) = Services::new(discovery, startup);
            started = Some(services);
            let (task, protocol) = relay.map(|it| it.start(discovery)).unzip();
            relaying = task;
            protocols.extend(protocol);
            discovery.serve_with(protocols, false)
        };
        let node = Self::start(endpoint, config, tags, secrets, hosts, serve).await?;
        let services = started.expect("a running node serves");
        node.served.services.get_or_init(|| services.reporter());
        Ok((Self { _relay: relaying, ..node }, services))
    }

    /// Records why the relay failed to start, so that the status explains why the node is not a
    /// hub.
    #[cfg(feature = "program")]
    #[doc(hidden)]
    pub fn report_relay_error(&self, error: &std::io::Error) {
        self.discovery.reader().responder().hubs.report_relay_error(error.to_string());
    }

    /// Records the address at which the sponsor completed a handshake during enrolment. If the
    /// sponsor is a hub, that address then needs no second verification.
    #[cfg(feature = "program")]
    pub(crate) fn report_sponsor(&self, (id, addr): id_discovery::daemon::enrolment::Sponsor) {
        self.discovery.reader().responder().routes.reached_at(id, addr);
    }

    async fn without_services(
        endpoint: Endpoint,
        config: NodeConfig,
        hosts: HostConfig,
    ) -> Result<Self, NodeError> {
        let secrets = SecretSettings::of(config.network.clone());
        let serve = |discovery: &Discovery| discovery.serve_with(Vec::new(), true);
        Self::start(endpoint, config, Tags::default(), secrets, hosts, serve).await
    }

    async fn start(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        secrets: SecretSettings,
        hosts: HostConfig,
        serve: impl FnOnce(&Discovery) -> Result<Acceptor, RegisterError>,
    ) -> Result<Self, NodeError> {
        #[cfg(feature = "http")]
        let data_dir = config.data_dir.clone();
        let builder = Discovery::builder(endpoint, config.network.clone())
            .configure(|defaults| *defaults = config)
            .without_preset_advice()
            .secrets(secrets)
            .tags(tags.iter())
            .seeds(hosts.seeds.into_iter().take(MAX_SEEDS))
            .advertise(hosts.advertise);
        let builder = hosts.default_port.into_iter().fold(builder, Builder::default_port);
        let builder = hosts.relay.into_iter().fold(builder, Builder::relay_counts);
        let builder = if hosts.uses_system_dns { builder.uses_system_dns() } else { builder };
        let discovery = builder.spawn().await?;
        let acceptor = serve(&discovery).expect("nothing serves it yet");
        Ok(Self {
            #[cfg(feature = "http")]
            served: Arc::new(ServerState::of(&discovery, data_dir)),
            discovery,
            acceptor,
            _relay: None,
        })
    }

    /// Returns the node's id.
    pub fn id(&self) -> PublicKey {
        self.endpoint().id()
    }

    /// Returns the node's endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        self.discovery.endpoint()
    }

    /// Returns the network that the node started in. After a secret rotation, see
    /// [`Node::networks`].
    pub fn network(&self) -> &Network {
        self.discovery.network()
    }

    /// Returns the current networks: one, or several during a secret rotation. The first is the
    /// primary, whose secret goes into invitations.
    pub fn networks(&self) -> Vec<Network> {
        self.discovery.networks()
    }

    /// Subscribes to changes of [`Node::networks`].
    #[doc(hidden)]
    pub fn watch_networks(&self) -> NetworkChanges {
        self.discovery.watch_networks()
    }

    /// Replaces the configured secrets.
    #[doc(hidden)]
    pub async fn set_secrets(&self, secrets: SecretSettings) {
        self.discovery.set_secrets(secrets).await;
    }

    /// Returns whether the secret of `network` is a current or former secret of this node.
    #[doc(hidden)]
    pub fn knows_secret_of(&self, network: &Network) -> bool {
        self.discovery.knows_secret_of(network)
    }

    /// Returns whether the configured secret has been rotated out.
    #[doc(hidden)]
    pub fn is_secret_replaced(&self) -> bool {
        self.discovery.is_secret_replaced()
    }

    /// Returns the node's standing in its network.
    pub fn standing(&self) -> Standing {
        self.discovery.standing()
    }

    /// Returns the network's roster, if it has one.
    #[doc(hidden)]
    pub fn roster(&self) -> Option<id_discovery::daemon::Roster> {
        self.discovery.answerer().roster()
    }

    /// Replaces the invitation with which the node renews its lease, or becomes a member again.
    #[cfg(feature = "program")]
    pub(crate) async fn offer_invitation(&self, invitation: id_proto::roster::RosterInvitation) {
        self.discovery.offer_invitation(invitation).await;
    }

    /// Returns a snapshot of the membership state.
    pub fn view(&self) -> Arc<View> {
        self.discovery.view()
    }

    /// Subscribes to snapshots. A slow receiver may skip some, but always sees the latest.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.discovery.watch()
    }

    /// Subscribes to membership events. See [`Discovery::events`](id_discovery::Discovery::events).
    pub fn events(&self) -> PeerEvents {
        self.discovery.events()
    }

    /// Returns the peer table as it is served to other nodes, with this node's entry first.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.discovery.entries()
    }

    /// Returns the remembered peers that have left, are lost or are out of reach. See
    /// [`Discovery::gone`](id_discovery::Discovery::gone).
    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        self.discovery.gone()
    }

    /// Forgets a gone peer. See [`Discovery::forget`](id_discovery::Discovery::forget). Cancel safe.
    pub async fn forget(&self, peer: PublicKey) -> bool {
        self.discovery.forget(peer).await
    }

    /// Sets how long gone peers are remembered. See
    /// [`Discovery::remember_gone`](id_discovery::Discovery::remember_gone). Cancel safe.
    pub async fn remember_gone(&self, time: Duration) {
        self.discovery.remember_gone(time).await;
    }

    /// Changes the [failure timeout](id_discovery::Builder::failure_timeout). Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails unless it is between one second and ten minutes. The previous value stays.
    pub async fn set_failure_timeout(&self, timeout: Duration) -> Result<(), NodeError> {
        self.discovery.set_failure_timeout(timeout).await
    }

    /// Waits until the node has joined. See [`Discovery::joined`](id_discovery::Discovery::joined). Cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// Fails if no peer was found before the timeout.
    pub async fn joined(&self, within: Duration) -> Result<(), NobodyMet> {
        self.discovery.joined(within).await
    }

    /// Returns a bootstrap ticket with this node's id and addresses.
    pub fn ticket(&self) -> Ticket {
        self.discovery.ticket()
    }

    /// Changes the announced name. See [`Discovery::set_name`](id_discovery::Discovery::set_name). Cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid; the old name is kept.
    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        self.discovery.set_name(name).await
    }

    /// Replaces the announced tags. See [`Discovery::set_tags`](id_discovery::Discovery::set_tags). Cancel
    /// safe.
    pub async fn set_tags(&self, tags: Tags) {
        self.discovery.set_tags(tags).await;
    }

    /// Sets the announced number of blobs. Cancel safe.
    pub async fn set_blob_count(&self, count: u64) {
        self.discovery.set_blob_count(count).await;
    }

    /// Replaces the allow and deny lists. See
    /// [`Discovery::set_access`](id_discovery::Discovery::set_access). If cancelled, the change may or may
    /// not be applied.
    pub async fn set_access(&self, list: AccessList) {
        self.discovery.set_access(list).await;
    }

    /// Replaces the bootstrap peers. See
    /// [`Discovery::set_bootstrap`](id_discovery::Discovery::set_bootstrap). If cancelled, the change may
    /// or may not be applied.
    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.discovery.set_bootstrap(peers).await;
    }

    /// Replaces the bootstrap hosts. See [`Discovery::set_seeds`](id_discovery::Discovery::set_seeds).
    /// Cancel safe.
    pub async fn set_seeds(&self, seeds: Vec<Seed>) {
        self.discovery.set_seeds(seeds);
    }

    /// Informs the node of its endpoint's relays. See
    /// [`Discovery::set_relays`](id_discovery::Discovery::set_relays). Cancel safe.
    pub async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.discovery.set_relays(relays).await;
    }

    /// Waits for a response from the membership actor, as a liveness check. Returns `false` if the
    /// actor has stopped. Cancel safe.
    pub async fn turn(&self) -> bool {
        self.discovery.turn().await
    }

    /// Waits until the node has stopped by itself. See
    /// [`Discovery::failed`](id_discovery::Discovery::failed). Cancel safe.
    pub async fn failed(&self) -> TaskFailure {
        self.discovery.failed().await
    }

    /// Returns the supervisor of the node's tasks.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &Supervisor {
        self.discovery.supervisor()
    }

    #[cfg(feature = "http")]
    /// Serves the peers page, JSON, metrics and health checks on `listener`, without
    /// authentication.
    ///
    /// The `Host` header must be an IP address, `localhost` or one of `names`. Shut the server down
    /// before the node.
    ///
    /// # Errors
    ///
    /// Fails if the listener's local address is unavailable.
    pub fn serve_http(
        &self,
        listener: tokio::net::TcpListener,
        names: HostNames,
    ) -> std::io::Result<HttpServer> {
        HttpServer::start(listener, names, self.served.clone(), &self.supervisor().untracked())
    }

    /// Records the outcome of a settings reload, for `id-cli status`.
    pub fn note_reload(&self, end: ReloadEnd) {
        self.discovery.note_reload(end);
    }

    /// Announces the node's departure, closes the endpoint, and frees its UDP ports. They stay bound
    /// while the application holds a clone of the endpoint, a connection, or the node's HTTP server.
    ///
    /// Takes at most a few seconds, even if peers or gossip hang. Not cancel safe: the endpoint may
    /// stay open.
    pub async fn shutdown(self) {
        let closer = self.discovery.closer();
        self.stop(DRAIN_TIMEOUT).await;
        closer.close().await;
    }

    /// Like [`Node::shutdown`], but may leave the ports bound instead of waiting for dead peers.
    pub(crate) async fn shutdown_quickly(self) {
        self.stop(CLOSE_TIMEOUT).await;
    }

    async fn stop(self, within: Duration) {
        // The block drops the other fields, and so ends their tasks, which `close` awaits.
        let discovery = {
            let node = self;
            node.discovery.say_goodbye().await;
            if timeout(within, node.acceptor.shutdown()).await.is_err() {
                debug!("timed out closing the endpoint");
            }
            node.discovery
        };
        discovery.close().await;
    }
}

/// Time without a new peer after which the table counts as settled. Origin: this is longer than a
/// table sync takes, and longer than a broadcast takes to reach 1,000 nodes.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// A passive member of the gossip topic. It validates announcements as a node does, but neither
/// announces itself nor serves requests.
#[derive(Debug)]
pub struct Observer {
    node: Node,
}

impl Observer {
    /// Starts joining the network of `config`, typically [`NodeConfig::observer`] with bootstrap
    /// peers, and through the seeds of `hosts`. The role in `config` is ignored, and nothing is
    /// advertised.
    ///
    /// # Errors
    ///
    /// See [`Node::spawn`].
    pub async fn join(
        endpoint: Endpoint,
        config: NodeConfig,
        hosts: HostConfig,
    ) -> Result<Self, NodeError> {
        let config = NodeConfig { role: Role::Observer, ..config };
        let hosts = HostConfig { advertise: Vec::new(), ..hosts };
        Ok(Self { node: Node::without_services(endpoint, config, hosts).await? })
    }

    /// Waits until at least one peer is known and no new one has appeared for a second. Never
    /// completes on an empty network, so callers need a timeout. Cancel safe.
    pub async fn settled(&self) {
        let mut views = self.node.watch();
        let mut n_known = 0;
        loop {
            let more = views.wait_for(|view| view.entries.len() > n_known);
            match timeout(SETTLE_TIME, more).await {
                Ok(Ok(view)) => n_known = view.entries.len(),
                Err(_) if n_known > 0 => break,
                Err(_) => {}
                // The node has stopped.
                Ok(Err(_)) => return,
            }
        }
        // Peers are held back for a few seconds at most while their large tags are fetched.
        let _ = views.wait_for(|view| view.visible().count() == view.entries.len()).await;
    }

    /// Returns the signed announcements of the peers known so far.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        let entries = self.node.entries().into_iter();
        entries.filter(|entry| entry.source != Source::Own).collect()
    }

    /// Returns whether the observer has yet to receive a neighbour's table.
    #[doc(hidden)]
    pub fn is_joining(&self) -> bool {
        self.node.discovery.try_peers().is_err_and(|it| it.is_joining())
    }

    /// Returns what the DHT has shown while no peer is known, if it is enabled.
    #[cfg(feature = "settings")]
    #[doc(hidden)]
    pub fn dht_contact(&self) -> Option<id_discovery::daemon::checkup::DhtContact> {
        self.node.discovery.answerer().channels.dht_contact()
    }

    /// Returns the number of gossip neighbours.
    pub fn n_neighbours(&self) -> usize {
        self.node.view().neighbours.len()
    }

    /// Leaves the topic and closes the endpoint. Not cancel safe; see [`Node::shutdown`].
    pub async fn leave(self) {
        self.node.shutdown_quickly().await;
    }
}
