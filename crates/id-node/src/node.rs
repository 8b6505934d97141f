//! A running node: discovery on a dedicated endpoint.

#[cfg(feature = "program")]
mod socket;

use std::{sync::Arc, time::Duration};

use id_discovery::{
    Builder, Discovery, NodeError, RegisterError, SecretSettings,
    daemon::{Acceptor, RelayCounts},
};
use id_proto::{Ticket, iroh_base::PublicKey};
use iroh::Endpoint;
use tokio::time::timeout;
use tracing::debug;

#[cfg(feature = "http")]
use crate::http::{HostNames, HttpServer, ServerState};
#[cfg(feature = "program")]
use crate::services::{self, Services};
use crate::{NodeConfig, PeerEvents};

/// Timeout for closing the endpoint. Origin: live peers acknowledge within a round trip; iroh would
/// wait 3 s for the others.
#[cfg(feature = "program")]
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// The same, if the ports must be freed. Origin: longer than those 3 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// A running node on a dedicated endpoint. To share an endpoint with other protocols, use
/// [`Discovery`].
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
        let secrets = SecretSettings::of(config.network.clone());
        let serve = |discovery: &Discovery| discovery.serve_with(Vec::new(), true);
        Self::start(endpoint, config, secrets, None, serve).await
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
        DaemonOptions { services: declared, relay, secrets }: DaemonOptions,
    ) -> Result<(Self, Services), NodeError> {
        let secrets = secrets.unwrap_or_else(|| SecretSettings::of(config.network.clone()));
        let startup = services::Startup::check(&endpoint, declared, config.data_dir.clone()).await;
        let config = NodeConfig { tags: startup.tags(), ..config };
        let (mut started, mut relaying) = (None, None);
        let relay_counts = relay.as_ref().map(crate::relay::Listener::counts);
        let serve = |discovery: &Discovery| {
            let (services, mut protocols) = Services::new(discovery, startup);
            started = Some(services);
            let (task, protocol) = relay.map(|it| it.start(discovery)).unzip();
            relaying = task;
            protocols.extend(protocol);
            discovery.serve_with(protocols, false)
        };
        let node = Self::start(endpoint, config, secrets, relay_counts, serve).await?;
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

    async fn start(
        endpoint: Endpoint,
        config: NodeConfig,
        secrets: SecretSettings,
        relay_counts: Option<Arc<RelayCounts>>,
        serve: impl FnOnce(&Discovery) -> Result<Acceptor, RegisterError>,
    ) -> Result<Self, NodeError> {
        #[cfg(feature = "http")]
        let data_dir = config.data_dir.clone();
        let builder = Discovery::builder(endpoint, config.network.clone())
            .configure(|defaults| *defaults = config)
            .without_preset_advice()
            .secrets(secrets);
        let builder = relay_counts.into_iter().fold(builder, Builder::relay_counts);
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

    /// Returns the node's discovery: its peers, its standing and the settings that can change.
    pub fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    /// Returns the node's id.
    pub fn id(&self) -> PublicKey {
        self.endpoint().id()
    }

    /// Returns the node's endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        self.discovery.endpoint()
    }

    /// Returns the network's roster, if it has one.
    #[doc(hidden)]
    pub fn roster(&self) -> Option<id_discovery::daemon::Roster> {
        self.discovery.answerer().roster()
    }

    /// Subscribes to membership events. See [`Discovery::events`].
    pub fn events(&self) -> PeerEvents {
        self.discovery.events()
    }

    /// Returns a bootstrap ticket with this node's id and addresses.
    pub fn ticket(&self) -> Ticket {
        self.discovery.ticket()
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
        HttpServer::start(
            listener,
            names,
            self.served.clone(),
            &self.discovery.supervisor().untracked(),
        )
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
    #[cfg(feature = "program")]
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
