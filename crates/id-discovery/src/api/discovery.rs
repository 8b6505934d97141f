//! The handle that applications use.

use std::{sync::Arc, time::Duration};

use id_proto::{
    Network, PeerEntry, Seed, SignedAnnouncement, Tags, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::{
    Endpoint,
    endpoint::{ConnectError, ConnectOptions, Connection},
    protocol::{IncomingFilter, RouterBuilder},
};
use iroh_gossip::TopicId;
use tokio::sync::watch;

use super::builder::Builder;
use crate::{
    core::{AccessList, Peer, RegisterError, View},
    gossip::{GossipError, GossipTopic},
    net::Advertiser,
    rpc::{Responder, operator::ReloadEnd},
    runtime::{
        Change, Command, Instance, NobodyMet, NodeConfig, NodeError, PeerEvents, StartOptions,
        acceptor::{Acceptor, Connections},
        config::check_name,
        instance,
    },
};

/// A node's membership of one network, on an endpoint that the application also uses for its own
/// protocols.
///
/// [`Discovery::leave`] notifies the network; dropping the handle does not. Both leave the endpoint
/// open.
#[derive(Debug)]
pub struct Discovery(pub(super) Instance);

impl Discovery {
    /// Returns a builder for joining `network` on `endpoint`. The defaults need no bootstrap peer.
    ///
    /// - [`Network::derive`] makes a private network from a name and a secret, and
    ///   [`Network::open`] one that needs only the name. [`Network::public`] is the default network
    ///   of `id-node`.
    /// - Peers are found on the same machine and the local network by multicast DNS, and on a
    ///   network without a secret also in the [DHT](Builder::dht).
    /// - An endpoint bound only to loopback, as in a test, uses neither. Give it a peer to join
    ///   through: `.bootstrap([other.endpoint().addr()])`.
    /// - Members announce their addresses: see [`AnnounceAddrs`](crate::AnnounceAddrs).
    pub fn builder(endpoint: Endpoint, network: Network) -> Builder {
        Builder::new(endpoint, None, network)
    }

    /// Adds the discovery protocols to `router`, for all networks of the endpoint.
    ///
    /// The router must be the only acceptor of the endpoint: a second accept loop silently takes
    /// some of its connections. Applications without a router use [`Discovery::accept`]. The
    /// protocols include iroh-gossip, and replace an existing handler for it; use
    /// [`Discovery::join_topic`] for your own topics.
    ///
    /// # Errors
    ///
    /// Fails if the router belongs to another endpoint, or the protocols are served already.
    pub fn register(&self, router: RouterBuilder) -> Result<RouterBuilder, RegisterError> {
        self.0.host.register(router)
    }

    /// Accepts connections without a router, until the returned [`Connections`] is dropped.
    ///
    /// Serves the discovery protocols for all networks of the endpoint, and yields connections to
    /// `alpns`, the application's own protocols, which may be empty. Callers are not checked for
    /// membership. At most 1,024 connections are queued; further ones are closed.
    ///
    /// This must be the only acceptor of the endpoint: a second accept loop silently takes some of
    /// its connections.
    ///
    /// ```no_run
    /// # async fn serve(id: &id_discovery::Discovery) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut connections = id.accept(&[b"my/protocol/1"])?;
    /// while let Some(connection) = connections.next().await {
    ///     tokio::spawn(async move { connection.accept_bi().await });
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the protocols are served already, by an earlier call or by a router.
    pub fn accept(&self, alpns: &[&[u8]]) -> Result<Connections, RegisterError> {
        self.0.host.accept(alpns)
    }

    /// Returns a filter for [`RouterBuilder::incoming_filter`] that limits connection floods.
    ///
    /// It also ignores [dials](Self::connect) that are meant for another node with the same address,
    /// which this node would otherwise cause to fail.
    pub fn incoming_filter(&self) -> IncomingFilter {
        self.0.host.incoming_filter()
    }

    /// Returns a builder for joining another network with the same endpoint and identity.
    ///
    /// Each network has its own table, name, tags and access list, and this node reveals no member
    /// of one network to another. [`Discovery::leave`] leaves only the network of its handle. An
    /// endpoint that started as an [observer](Builder::observer) is one in every network.
    pub fn join(&self, network: Network) -> Builder {
        Builder::new(self.endpoint().clone(), Some(self.0.host.clone()), network)
    }

    /// Returns the peers that are currently present. Empty while this node is isolated.
    pub fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        let view = self.view();
        (0..view.entries.len()).map(move |i| view.peer(&view.entries[i]))
    }

    /// Returns a present peer that matches `predicate`, waiting for one if necessary. Cancel safe.
    ///
    /// Waits indefinitely, even after the endpoint is closed; bound it with
    /// [`tokio::time::timeout`].
    ///
    /// ```no_run
    /// # async fn call(id: &id_discovery::Discovery) -> Result<(), Box<dyn std::error::Error>> {
    /// let worker = id.find(|peer| peer.tag("role") == Some("worker")).await;
    /// let connection = id.connect(worker.id, b"my/protocol/1").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn find(&self, predicate: impl Fn(&Peer) -> bool) -> Peer {
        let mut views = self.watch();
        loop {
            views.borrow_and_update();
            if let Some(peer) = self.peers().find(&predicate) {
                return peer;
            }
            if views.changed().await.is_err() {
                // The actor has ended: the node has left, or a panic was logged.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Connects to `peer` like [`Endpoint::connect`], even if another node responds first at one of
    /// its addresses, as happens when every host has 172.17.0.1. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the peer cannot be reached, or does not serve `alpn`.
    pub async fn connect(
        &self,
        peer: impl Into<EndpointAddr>,
        alpn: &[u8],
    ) -> Result<Connection, ConnectError> {
        id_client::connect(self.endpoint(), peer, alpn, ConnectOptions::new()).await
    }

    /// Returns the peers that are gone; see [`Peer::state`] and [`Peer::gone_since`].
    ///
    /// Peers that left or were lost are listed for [a limited time](Builder::remember_gone), and on
    /// the public network only if they have responded to this node.
    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        let now = self.0.context.clock.now();
        self.view().gone().into_iter().map(move |peer| peer.shown(now))
    }

    /// Removes a peer from [`Discovery::gone`] and returns whether it was listed. The peer can still
    /// rejoin. If cancelled, the peer may or may not have been removed.
    pub async fn forget(&self, peer: PublicKey) -> bool {
        self.0.forget(peer).await
    }

    /// Sets how long [`Discovery::gone`] lists a peer. Cancel safe.
    pub async fn remember_gone(&self, time: Duration) {
        self.0.apply(Change::RememberGone(time)).await;
    }

    /// Changes the [failure timeout](Builder::failure_timeout). Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails unless it is between one second and ten minutes. The previous value stays.
    pub async fn set_failure_timeout(&self, timeout: Duration) -> Result<(), NodeError> {
        self.0.apply(Change::failure_timeout(timeout)?).await;
        Ok(())
    }

    /// Waits until this node has joined the network and fetched a peer's table, so that
    /// [`Discovery::peers`] is complete. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if that takes longer than `within`. The node keeps searching.
    pub async fn joined(&self, within: Duration) -> Result<(), NobodyMet> {
        instance::joined(self.watch(), within).await
    }

    /// Returns a stream that yields the present peers, and then every change of membership.
    ///
    /// A slow subscriber delays nothing: it receives [`PeerEvent::Missed`](crate::PeerEvent::Missed)
    /// in place of the events that were dropped.
    pub fn events(&self) -> PeerEvents {
        self.0.events()
    }

    /// Joins an application gossip topic through the peers that match `is_member`, typically by a
    /// tag. Delivery is best effort, and a stalled neighbour blocks no topic.
    ///
    /// # Errors
    ///
    /// Fails if the topic is joined already, or gossip is disabled.
    pub fn join_topic(
        &self,
        topic: impl Into<TopicId>,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        self.0.programs.join(topic.into(), is_member)
    }

    /// Returns this node's id.
    pub fn id(&self) -> PublicKey {
        self.endpoint().id()
    }

    /// Returns the endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        &self.0.context.endpoint
    }

    /// Returns the network.
    pub fn network(&self) -> &Network {
        self.0.network()
    }

    /// Returns the table as it is served to callers: signed announcements, this node's first.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.view().to_wire(self.0.context.clock.now().mono).collect()
    }

    /// Returns a ticket with this node's id and addresses, through which other nodes can join. It
    /// does not contain the network secret.
    pub fn ticket(&self) -> Ticket {
        self.0.ticket()
    }

    /// Changes the announced name. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid. The previous name stays.
    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
        self.0.apply(Change::Name(name)).await;
        Ok(())
    }

    /// Replaces the announced tags. Cancel safe.
    pub async fn set_tags(&self, tags: Tags) {
        self.0.apply(Change::Tags(tags)).await;
    }

    /// Replaces the allow and deny lists.
    ///
    /// On return, peers that are no longer admitted are disconnected and removed from the table,
    /// bootstrap peers included. If cancelled, the change may or may not have been applied.
    pub async fn set_access(&self, list: AccessList) {
        self.0.apply(Change::Access(list)).await;
    }

    /// Replaces the bootstrap peers, and starts joining through the new ones.
    ///
    /// Former bootstrap peers become ordinary peers. If cancelled, the change may or may not have
    /// been applied.
    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.0.apply(Change::Bootstrap(peers)).await;
    }

    /// Replaces the [seeds](Builder::seeds), and resolves them in the background. Only the first 64
    /// are used.
    pub fn set_seeds(&self, seeds: Vec<Seed>) {
        self.0.set_seeds(seeds);
    }

    /// Sets the relays that the endpoint was configured with, which iroh does not expose. Cancel
    /// safe.
    ///
    /// Unresponsive peers are then dialled at all of these relays, and the endpoint switches within
    /// seconds when its home relay fails.
    pub async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.0.apply(Change::Relays(relays)).await;
    }

    /// Notifies the network that this node is leaving, and stops discovery.
    ///
    /// Takes at most a few seconds, even if peers are unresponsive. If cancelled, peers may report
    /// this node as lost. The endpoint stays open; close it after this call, not before.
    ///
    /// To switch networks, [`join`](Self::join) the new one first: the router keeps serving it, and
    /// cannot be registered again.
    pub async fn leave(self) {
        self.0.leave().await;
        self.0.close().await;
    }

    /// Like [`leave`](Self::leave), but takes `&self`, for use through an [`Arc`]. Resources are
    /// released when the handle is dropped.
    pub async fn say_goodbye(&self) {
        self.0.leave().await;
    }
}

// Methods for daemons. They are released, so cargo-semver-checks must see them.
impl Discovery {
    /// Returns the latest snapshot of the membership.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn view(&self) -> Arc<View> {
        self.0.view()
    }

    /// Returns a receiver of snapshots. It may skip intermediate ones, but never the latest.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.0.watch()
    }

    /// Sets the announced blob count of a node without a blob store. Cancel safe.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub async fn set_blob_count(&self, count: u64) {
        self.0.send(Command::SetBlobCount(count)).await;
    }

    /// Waits for the actor to process a command, as a watchdog check. Returns `false` if it has
    /// ended. Cancel safe.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub async fn turn(&self) -> bool {
        self.0.is_responsive().await
    }

    /// Records the result of a configuration reload, for `status`.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn note_reload(&self, end: ReloadEnd) {
        self.0.note_reload(end);
    }

    /// Starts discovery without a builder.
    #[doc(hidden)]
    pub fn start(endpoint: Endpoint, config: NodeConfig, tags: Tags) -> Result<Self, NodeError> {
        Instance::start(endpoint, config, tags, StartOptions::default(), Advertiser::default())
            .map(Self)
    }

    /// Serves only the discovery protocols. `has_hooks` is whether the endpoint has hooks.
    #[doc(hidden)]
    pub fn serve_alone(&self, has_hooks: bool) -> Result<Acceptor, RegisterError> {
        self.0.host.serve_alone(has_hooks)
    }

    /// Returns the state from which requests are served.
    #[doc(hidden)]
    pub fn answerer(&self) -> Arc<Responder> {
        self.0.responder.clone()
    }

    /// Releases resources: the second half of [`Discovery::leave`].
    #[doc(hidden)]
    pub async fn close(self) {
        self.0.close().await;
    }
}
