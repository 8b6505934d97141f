//! The handle that applications use.

use std::{sync::Arc, time::Duration};

use id_core::{AccessList, View};
use id_proto::{
    Network, Peer, PeerEntry, RegisterError, SignedAnnouncement, Standing, StandingState, Tags,
    Ticket,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::{
    Endpoint,
    endpoint::{ConnectError, ConnectingError, Connection, ConnectionError},
    protocol::{IncomingFilter, ProtocolHandler, RouterBuilder},
};
use iroh_gossip::TopicId;
use n0_error::e;
use tokio::{sync::Mutex, time::Instant};

use super::{builder::Builder, find::find, invitation::Invitation, loss};
use crate::{
    gossip::{Audience, GossipError, GossipTopic},
    net::{peer_ip::seen_from_here, supervisor::TaskFailure},
    runtime::{
        NobodyMet, NodeError, PeerEvents,
        acceptor::Connections,
        config::{NodeConfig, Running},
        error::NoMatch,
        gate::{ConnectMemberError, Gate, MembersOnly},
        instance,
        node::{NetworkChanges, Node, SecretSettings},
    },
};

/// A node's membership of one network, on an endpoint that the application also uses for its own
/// protocols.
///
/// The node follows changes of the secret and of the roster, if it was [invited](Self::invited) or
/// trusts the [operator](Builder::operators). Events, topics and connections continue across them.
///
/// [`Discovery::leave`] notifies the network; dropping the handle does not. Both leave the endpoint
/// open.
#[derive(Debug)]
pub struct Discovery(pub(super) Node, Audience, Box<Mutex<Running>>);

impl Discovery {
    /// Wraps a started node. `members_only` is the argument of [`Builder::members_only`], if any.
    pub(super) fn new(node: Node, running: Running, members_only: Option<bool>) -> Self {
        let is_restricted = members_only.unwrap_or(node.first.is_private());
        let audience = if is_restricted { Audience::Members } else { Audience::Open };
        Self(node, audience, Box::new(Mutex::new(running)))
    }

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

    /// Returns a builder for joining the network of `invitation`.
    ///
    /// Bind the endpoint with the preset `&invitation`, which selects the network's [hubs](crate::Hubs) or
    /// relays. Members behind NAT need them, and no third party is contacted unless the inviter uses one.
    /// Then await [`joined`](Self::joined), and not `Endpoint::online`. With a [data directory](Builder::data_dir), the
    /// same call works at every restart, even though the invitation is used up or its secret was
    /// replaced.
    pub fn invited(endpoint: Endpoint, invitation: Invitation) -> Builder {
        Builder::invited(endpoint, None, invitation)
    }

    /// Adds the discovery protocols to `router`, for all networks of the endpoint.
    ///
    /// The router must be the only acceptor of the endpoint: a second accept loop silently takes
    /// some of its connections. Applications without a router use
    /// [`Discovery::accept`]. The protocols include iroh-gossip, and replace an existing handler for it,
    /// with a warning. Use [`Discovery::join_topic`] for your own topics, or give your own instance
    /// another ALPN with `Gossip::builder().alpn(…)`.
    ///
    /// The router's other protocols are open to any caller, unless their handlers are wrapped in
    /// [`Discovery::members_only`].
    ///
    /// Also give the router [`Discovery::incoming_filter`]. This method does not, because that would
    /// replace a filter of the application.
    ///
    /// # Errors
    ///
    /// Fails if the router belongs to another endpoint, or the protocols are served already.
    pub fn register(&self, router: RouterBuilder) -> Result<RouterBuilder, RegisterError> {
        self.0.host().register(router)
    }

    /// Wraps a protocol handler so that it serves only members of the network.
    ///
    /// A member is a node that has proved an accepted secret, is not revoked, and passes the
    /// [access lists](Self::set_access). Its first connection may wait two round trips for the
    /// proof. Other callers, observers included, are disconnected with the code
    /// [`NOT_A_MEMBER`](crate::NOT_A_MEMBER), and so is a peer as soon as it ceases to be a member.
    /// After this node has left, new callers are refused and open connections stay.
    ///
    /// Any node can join a network without a secret. The handler's `on_accepting` is not called, so
    /// it receives no 0-RTT data.
    ///
    /// ```no_run
    /// # use id_discovery::iroh::protocol::{ProtocolHandler, Router};
    /// # fn serve(id: &id_discovery::Discovery, handler: impl ProtocolHandler) -> Result<(), Box<dyn std::error::Error>> {
    /// let router = Router::builder(id.endpoint().clone()).incoming_filter(id.incoming_filter());
    /// let router = id.register(router)?;
    /// let router = router.accept(b"my/protocol/1", id.members_only(handler)).spawn();
    /// # Ok(())
    /// # }
    /// ```
    pub fn members_only<H: ProtocolHandler>(&self, handler: H) -> MembersOnly<H> {
        self.0.gate.protect(handler)
    }

    /// Accepts connections without a router, until the returned [`Connections`] is dropped.
    ///
    /// Serves the discovery protocols for all networks of the endpoint, and yields the connections to
    /// `alpns`, the application's own protocols, which may be empty. At most 1,024 connections are
    /// queued; further ones are closed.
    ///
    /// In a private network, it yields only the connections of that network's
    /// [members](Self::members_only), unless [`Builder::members_only`] is `false`.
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
        self.0.host().accept(alpns, self.gate_for(self.1))
    }

    /// Like [`accept`](Self::accept), but only from [members](Self::members_only), regardless of
    /// the network and of [`Builder::members_only`].
    ///
    /// # Errors
    ///
    /// Fails if the protocols are served already, by an earlier call or by a router.
    pub fn accept_members(&self, alpns: &[&[u8]]) -> Result<Connections, RegisterError> {
        self.0.host().accept(alpns, self.gate_for(Audience::Members))
    }

    fn gate_for(&self, audience: Audience) -> Option<&Gate> {
        (audience == Audience::Members).then_some(&self.0.gate)
    }

    /// Returns the filter for [`RouterBuilder::incoming_filter`], which every router should have.
    ///
    /// - It limits connection floods.
    /// - It ignores [dials](Self::connect) that are meant for another node with the same address,
    ///   which this node would otherwise cause to fail.
    /// - It receives the outer IPv4 address that a hub reports. Without that, the traffic between a
    ///   dual-stack node behind NAT and a peer with only IPv4 can stay on the hub.
    ///
    /// It reads the ALPN from a caller's first packet, so bind endpoints with a preset of this
    /// crate, or with [`crypto_provider`](crate::crypto_provider). Between endpoints with iroh's own
    /// presets, it cannot do the last two tasks, and accepts 16 connections a second after a burst
    /// of 256.
    ///
    /// An application with a filter of its own should call this one first, and return any outcome
    /// other than `Accept`.
    pub fn incoming_filter(&self) -> IncomingFilter {
        self.0.host().incoming_filter()
    }

    /// Returns a builder for joining another network with the same endpoint and identity.
    ///
    /// Each network has its own table, name, tags, access list and hubs, and this node reveals no
    /// member of one network to another. The one exception is a peer that this node dials before
    /// the peer is in a table: the hubs of all networks learn that peer's id. [`Discovery::leave`]
    /// leaves only the network of its handle. An endpoint that started as an
    /// [observer](Builder::observer) is one in every network.
    pub fn join(&self, network: Network) -> Builder {
        Builder::new(self.endpoint().clone(), Some(self.0.claimed_host().clone()), network)
    }

    /// Like [`join`](Self::join), for the network of an [invitation](Self::invited).
    pub fn join_invited(&self, invitation: Invitation) -> Builder {
        Builder::invited(self.endpoint().clone(), Some(self.0.claimed_host().clone()), invitation)
    }

    /// Returns the peers that are currently present. Empty while this node is isolated, and after
    /// it has [failed](Self::failed). Use [`Self::try_peers`] if acting on an incomplete list would
    /// do harm.
    pub fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        self.peers_in(self.view())
    }

    /// Returns the same as [`Self::peers`], if that list is complete.
    ///
    /// # Errors
    ///
    /// Returns the node's standing while it is joining or isolated, or has lost its membership.
    pub fn try_peers(&self) -> Result<impl Iterator<Item = Peer> + use<>, Standing> {
        let view = self.view();
        let (doubt, peers) = (self.0.node().responder().doubt(&view), self.peers_in(view));
        let failure =
            self.supervisor().failure().map(|it| StandingState::Isolated.because(it.to_string()));
        failure.or(doubt).map_or(Ok(peers), Err)
    }

    fn peers_in(&self, view: Arc<View>) -> impl Iterator<Item = Peer> + use<> {
        let n_entries = if self.supervisor().failure().is_none() { view.entries.len() } else { 0 };
        let visible = move |i: usize| {
            Some(&view.entries[i])
                .filter(|it| !it.is_held())
                .map(|it| seen_from_here(view.peer(it)))
        };
        (0..n_entries).filter_map(visible)
    }

    /// Returns a present peer that matches `predicate`, waiting for one if necessary. Cancel safe.
    ///
    /// Of several, it returns the healthy one that was heard last. If only
    /// [suspected](crate::PeerState::Suspected) peers match, it waits up to 3 s for a healthy one.
    /// Without any match it waits indefinitely, even after the endpoint is closed.
    ///
    /// ```no_run
    /// # async fn call(id: &id_discovery::Discovery) -> Result<(), Box<dyn std::error::Error>> {
    /// let worker = id.find(|peer| peer.tag("role") == Some("worker")).await;
    /// let connection = id.connect(worker.id, b"my/protocol/1").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn find(&self, predicate: impl Fn(&Peer) -> bool) -> Peer {
        find(self.watch(), None, predicate).await.expect("only a deadline ends the search")
    }

    /// Like [`find`](Self::find), with a timeout. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if no peer matches after `within`, not even a suspected one.
    pub async fn find_within(
        &self,
        within: Duration,
        predicate: impl Fn(&Peer) -> bool,
    ) -> Result<Peer, NoMatch> {
        let deadline = Instant::now().checked_add(within);
        find(self.watch(), deadline, predicate).await.ok_or(NoMatch { within })
    }

    /// Connects to `peer` like [`Endpoint::connect`], even if another node responds first at one of
    /// its addresses, as happens when every host has 172.17.0.1. Cancel safe.
    ///
    /// In a private network, the peer must be a [member](Self::members_only), unless
    /// [`Builder::members_only`] is `false`. The connection is closed as soon as it ceases to be one.
    ///
    /// # Errors
    ///
    /// Fails if the peer cannot be reached, or does not serve `alpn`, and with
    /// [`ConnectingError::LocallyRejected`] if it is refused as an outsider. The dial times out early
    /// if the peer is [lost](ConnectMemberError::Lost).
    pub fn connect<A: Into<EndpointAddr>>(
        &self,
        peer: A,
        alpn: &[u8],
    ) -> impl Future<Output = Result<Connection, ConnectError>> + Send + use<A> {
        let connecting = self.connect_with_cause(peer.into(), alpn);
        async move {
            connecting.await.map_err(|error| match error {
                ConnectMemberError::Connect(error) => error,
                ConnectMemberError::NotMember => e!(ConnectingError::LocallyRejected).into(),
                ConnectMemberError::Lost => ConnectionError::TimedOut.into(),
            })
        }
    }

    /// Like [`connect`](Self::connect), but only to a [member](Self::members_only), regardless of the
    /// network and of [`Builder::members_only`]. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the peer cannot be reached, is [lost](ConnectMemberError::Lost), does not serve
    /// `alpn`, or is not a member.
    pub fn connect_member<A: Into<EndpointAddr>>(
        &self,
        peer: A,
        alpn: &[u8],
    ) -> impl Future<Output = Result<Connection, ConnectMemberError>> + Send + use<A> {
        self.dial(peer.into(), alpn, Audience::Members)
    }

    /// Like [`connect`](Self::connect), with the errors of [`connect_member`](Self::connect_member).
    #[doc(hidden)]
    pub fn connect_with_cause(
        &self,
        peer: EndpointAddr,
        alpn: &[u8],
    ) -> impl Future<Output = Result<Connection, ConnectMemberError>> + Send + use<> {
        self.dial(peer, alpn, self.1)
    }

    fn dial(
        &self,
        peer: EndpointAddr,
        alpn: &[u8],
        audience: Audience,
    ) -> impl Future<Output = Result<Connection, ConnectMemberError>> + Send + use<> {
        let (endpoint, gate) = (self.endpoint().clone(), self.gate_for(audience).cloned());
        let peer = self.0.node().with_relays(peer);
        let (alpn, views) = (alpn.to_vec(), self.watch());
        async move {
            let connected = loss::connect_unless_lost(views, &endpoint, peer, &alpn).await;
            let connection = connected.ok_or(ConnectMemberError::Lost)??;
            if let Some(gate) = gate
                && !gate.admit(&connection).await
            {
                return Err(ConnectMemberError::NotMember);
            }
            Ok(connection)
        }
    }

    /// Closes `connection` with [`PEER_LOST`](crate::PEER_LOST) when its peer is lost, so that
    /// pending reads and writes fail. Otherwise a connection outlasts an outage of up to 30 s.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn close_when_lost(&self, connection: &Connection) {
        loss::close_when_lost(self.watch(), connection);
    }

    /// Returns the peers that are gone; see [`Peer::state`] and [`Peer::gone_since`].
    ///
    /// Peers that left or were lost are listed for [a limited time](Builder::remember_gone), and on
    /// the public network only if they have responded to this node.
    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        let now = self.0.host().clock.now();
        self.view()
            .gone()
            .map(|peer| seen_from_here(peer.shown(now)))
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Removes a peer from [`Discovery::gone`] and returns whether it was listed. The peer can still
    /// rejoin. If cancelled, the peer may or may not have been removed.
    pub async fn forget(&self, peer: PublicKey) -> bool {
        self.0.node().forget(peer).await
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

    /// Waits until the node has stopped by itself, because a task that holds its state panicked, or
    /// the endpoint did. Cancel safe.
    ///
    /// The [events](Self::events) end at the same time, and members-only protocols refuse all
    /// callers. To recover, start a new node on a new endpoint.
    pub async fn failed(&self) -> TaskFailure {
        self.supervisor().failed().await
    }

    /// Returns a stream that yields the present peers, and then every change of membership.
    ///
    /// A slow subscriber delays nothing: it receives [`PeerEvent::Missed`](crate::PeerEvent::Missed)
    /// in place of the events that were dropped.
    pub fn events(&self) -> PeerEvents {
        self.0.node().events()
    }

    /// Joins an application gossip topic through the peers that match `is_member`, typically by a
    /// tag. Delivery is best effort, and a stalled neighbour blocks no topic.
    ///
    /// In a private network, only peers in [`Discovery::peers`] that have proved the secret become
    /// this node's neighbours in the topic, unless [`Builder::members_only`] is `false`. Neighbours
    /// forward messages, so a member that serves outsiders opens the topic to them.
    ///
    /// # Errors
    ///
    /// Fails if the topic is joined already, or gossip is disabled.
    pub fn join_topic(
        &self,
        topic: impl Into<TopicId>,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        self.0.topics.join(topic.into(), self.1, is_member)
    }

    /// Like [`join_topic`](Self::join_topic), but only with members as neighbours, regardless of the
    /// network and of [`Builder::members_only`].
    ///
    /// # Errors
    ///
    /// Fails if the topic is joined already, or gossip is disabled.
    pub fn join_member_topic(
        &self,
        topic: impl Into<TopicId>,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        self.0.topics.join(topic.into(), Audience::Members, is_member)
    }

    /// Returns this node's standing, such as joining, member, isolated or revoked, with its cause.
    pub fn standing(&self) -> Standing {
        self.0.node().responder().standing()
    }

    /// Returns this node's id.
    pub fn id(&self) -> PublicKey {
        self.endpoint().id()
    }

    /// Returns the endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        &self.0.host().endpoint
    }

    /// Returns the network in which the node started. See [`Discovery::networks`] for the current one.
    pub fn network(&self) -> &Network {
        &self.0.first
    }

    /// Returns the network of the secret in use, then the networks of other accepted secrets, and of
    /// removed ones that the node still serves.
    pub fn networks(&self) -> Vec<Network> {
        self.0.node().networks()
    }

    /// Subscribes to changes of [`Discovery::networks`], for example to store a new secret.
    pub fn watch_networks(&self) -> NetworkChanges {
        NetworkChanges::new(self.0.node().served.clone())
    }

    /// Returns whether the secret of `network` is or was accepted.
    pub fn knows_secret_of(&self, network: &Network) -> bool {
        self.0.has_held_secret(network)
    }

    /// Returns whether the network has replaced the configured secret. If so, the node could not
    /// rejoin after a restart without its [data directory](Builder::data_dir).
    pub fn is_secret_replaced(&self) -> bool {
        self.0.is_configured_replaced()
    }

    /// Replaces the configured secrets and operators of a private network, to change the secret
    /// without an operator's node. Configuring a secret that the network has already replaced does
    /// not bring it back into use. If cancelled, the change may or may not have been applied.
    ///
    /// While another handle of the endpoint is in the new network, this one stays in its old one and
    /// retries. [`Discovery::networks`] shows the result.
    pub async fn set_secrets(&self, secrets: SecretSettings) {
        self.0.set_secrets(secrets).await;
    }

    /// Returns the table as it is served to callers: signed announcements, this node's first.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.view().to_wire(self.0.host().clock.now().mono).collect()
    }

    /// Returns a ticket with this node's id and addresses, through which other nodes can join. It
    /// does not contain the network secret.
    pub fn ticket(&self) -> Ticket {
        self.0.node().ticket()
    }

    /// Changes the configuration of the running node.
    ///
    /// The node applies `name`, `tags`, `bootstrap`, `seeds`, `relays`, `failure_timeout`,
    /// `remember_gone` and `membership.access`. It reads the other fields only when it starts, and
    /// ignores their changes. If cancelled, the change may have been applied in part, and the next
    /// one completes it.
    ///
    /// ```no_run
    /// # async fn be_patient(id: &id_discovery::Discovery) -> Result<(), id_discovery::NodeError> {
    /// id.reconfigure(|config| config.failure_timeout = std::time::Duration::from_secs(60)).await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the new configuration is invalid. The previous one stays.
    pub async fn reconfigure(&self, change: impl FnOnce(&mut NodeConfig)) -> Result<(), NodeError> {
        self.2.lock().await.change(&self.0, change).await
    }

    /// [Changes](Self::reconfigure) the announced name.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid. The previous name stays.
    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        self.reconfigure(|config| config.name = name).await
    }

    /// [Replaces](Self::reconfigure) the announced tags.
    pub async fn set_tags(&self, tags: Tags) {
        self.reconfigure(|config| config.tags = tags).await.expect("any tags are valid");
    }

    /// [Replaces](Self::reconfigure) the allow and deny lists.
    ///
    /// On return, peers that are no longer admitted are disconnected and removed from the table,
    /// bootstrap peers included.
    pub async fn set_access(&self, list: AccessList) {
        self.reconfigure(|config| config.membership.access = list)
            .await
            .expect("any list is valid");
    }

    /// [Replaces](Self::reconfigure) the bootstrap peers, and starts joining through the new ones.
    /// Former bootstrap peers become ordinary peers.
    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.reconfigure(|config| config.bootstrap = peers).await.expect("any peers are valid");
    }

    /// Notifies the network that this node is leaving, and stops discovery.
    ///
    /// Takes at most a few seconds, even if peers are unresponsive. If cancelled, peers may report
    /// this node as lost. The endpoint stays open; close it after this call, not before.
    /// To bind its port again at once, use [`shutdown`](Self::shutdown).
    ///
    /// To switch networks, [`join`](Self::join) the new one first: the router keeps serving it, and
    /// cannot be registered again. Connections through this network's hubs then end.
    pub async fn leave(self) {
        self.0.leave().await;
        self.0.close().await;
    }

    /// Leaves the network, closes the endpoint, and frees its UDP ports, so that they can be bound
    /// again at once. After `Endpoint::close`, iroh frees them only some time after the endpoint is
    /// dropped.
    ///
    /// The ports stay bound while the application holds a clone of the endpoint, a connection, a
    /// stream, [`Connections`] with unread connections, a router, or another network of the endpoint.
    /// Drop those first; call [`say_goodbye`](Self::say_goodbye) before a router's `shutdown`.
    ///
    /// An unresponsive peer delays this by about three seconds. Not cancel safe: the endpoint may
    /// stay open.
    pub async fn shutdown(self) {
        let closer = self.closer();
        self.leave().await;
        closer.close().await;
    }

    /// Like [`leave`](Self::leave), but takes `&self`, for use through an [`Arc`](std::sync::Arc). Resources are
    /// released when the handle is dropped.
    pub async fn say_goodbye(&self) {
        self.0.leave().await;
    }
}
