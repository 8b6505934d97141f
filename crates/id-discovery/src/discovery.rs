//! Discovery on an endpoint of a program's: who else is in its network, what they say of themselves, and how to reach
//! them.

mod start;

use std::{sync::Arc, time::Duration};

use id_proto::{
    Network, PeerEntry, PeerState, Seed, SignedAnnouncement, TagError, Tags, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::{
    Endpoint,
    endpoint::{ConnectError, ConnectOptions, Connection},
    protocol::{IncomingFilter, RouterBuilder},
};
use iroh_gossip::TopicId;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

pub use self::start::Builder;
pub(crate) use self::start::Ties;
pub use crate::acceptor::Acceptor;
use crate::{
    acceptor::Connections,
    access::AccessList,
    actor::Command,
    address_book::LookupInUse,
    bootstrap::Channels,
    config::{AnnounceAddrs, check_name},
    events::{Peer, PeerEvents},
    handover::ReloadEnd,
    host::Host,
    hosts::MAX_SEEDS,
    membership::{Stats, View},
    networks::Joined,
    registration::RegisterError,
    service::Answerer,
    shared::Shared,
    topic::{GossipError, GossipTopic, ProgramTopics},
};

/// How long a node may take to say goodbye. Origin: its own time-outs, summed up.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a node can't be spawned. The endpoint stays open and is still the caller's.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The name is too long or odd.
    #[error("name: {0}")]
    Name(String),
    /// A field of the membership's configuration is out of its bounds.
    #[error("{0} is out of bounds")]
    OutOfBounds(&'static str),
    /// It is to do what takes a feature of this crate that is off.
    #[error("the feature `{0}` of id-node is off")]
    Lacks(&'static str),
    /// The tags are none, or too many.
    #[error("tags: {0}")]
    Tags(#[from] TagError),
    /// Another node runs on the endpoint.
    #[error("another node runs on this endpoint")]
    Taken,
    /// The endpoint is in this network already.
    #[error("this endpoint is in that network already")]
    Joined,
    /// The endpoint is closed already.
    #[error("the endpoint is closed")]
    EndpointClosed,
    /// [`Builder::advertise`] was called on a builder from [`Discovery::join`].
    #[error("advertised addresses must be set for the endpoint's first network")]
    AdvertiseOnJoin,
}

/// Nobody of the network was met in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("met no peer of the network within {within:?}")]
pub struct NobodyMet {
    /// How long that was waited for.
    pub within: Duration,
}

/// Finds the other nodes of a network, and is found by them, on an endpoint that the program uses for its own protocols
/// too.
///
/// [`Discovery::leave`] says goodbye to the network; dropping doesn't. Both leave the endpoint open.
#[derive(Debug)]
pub struct Discovery {
    /// What the other networks of the endpoint use, too.
    host: Arc<Host>,
    shared: Shared,
    commands: mpsc::Sender<Command>,
    answerer: Arc<Answerer>,
    joined: Joined,
    programs: ProgramTopics,
    /// The relays that the endpoint may use, as far as we were told.
    relays: watch::Sender<Vec<RelayUrl>>,
    channels: Channels,
    _lookup: LookupInUse,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl Discovery {
    /// What discovery on `endpoint` is to be like; without more, it finds `network` by itself:
    ///
    /// - [`Network::derive`] makes a private network of a name and a secret, [`Network::open`] one without a secret, for everybody
    ///   who knows its name. [`Network::public`] is the one that `id-node` joins if nothing is said.
    /// - Others are found on the same machine and on the local network, by multicast DNS; on a network without a secret also in
    ///   the [DHT](Builder::dht).
    /// - An endpoint that is bound to loopback, as in a test, finds nobody by itself. Name one that it can join through:
    ///   `.bootstrap([other.endpoint().addr()])`.
    /// - Members tell each other where they are: see [`AnnounceAddrs`](crate::AnnounceAddrs).
    pub fn builder(endpoint: Endpoint, network: Network) -> Builder {
        Builder::new(endpoint, network)
    }

    /// Has `router` serve the protocols of discovery beside the program's own, for all networks of the endpoint.
    ///
    /// An endpoint has one router, and no loop besides that accepts connections: each would take some of the other's, and
    /// neither is told. A program without a router uses [`Discovery::accept`]. iroh-gossip is among the protocols: a handler of
    /// your own for it is replaced, and [`Discovery::join_topic`] does its work.
    ///
    /// # Errors
    ///
    /// If the router is another endpoint's, or another router serves them.
    pub fn register(&self, router: RouterBuilder) -> Result<RouterBuilder, RegisterError> {
        self.host.register(router)
    }

    /// Accepts connections in place of a router: serves the protocols of discovery, for all networks of the endpoint, and hands
    /// over the connections to `alpns`, the program's own protocols. It does so until [`Connections`] is dropped.
    ///
    /// There must be no other loop that accepts connections, or each takes some of the other's. More than a thousand that wait
    /// for the program are closed. A member that has no protocol of its own names none, and keeps what is returned.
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
    /// If it was called before, or a router serves them.
    pub fn accept(&self, alpns: &[&[u8]]) -> Result<Connections, RegisterError> {
        self.host.accept(alpns)
    }

    /// Serves the protocols of discovery, and no other, on an endpoint that has hooks or none. For [`crate::daemon`].
    #[doc(hidden)]
    pub fn serve_alone(&self, has_hooks: bool) -> Result<Acceptor, RegisterError> {
        self.host.serve_alone(has_hooks)
    }

    /// What keeps a flood of connections from wearing the endpoint out, for a router to filter what comes in.
    ///
    /// It also keeps this node from failing [dials](Self::connect) that are meant for another node with the same address.
    pub fn incoming_filter(&self) -> IncomingFilter {
        self.host.incoming_filter()
    }

    /// What discovery in another network is to be like, on the same endpoint and with the same identity. The networks are apart:
    /// each has its own table, name, tags and access, and nobody in one learns from this node who is in another.
    ///
    /// [`Discovery::leave`] of what comes of it leaves that network only. An endpoint of an [observer](Builder::observer) only
    /// looks others up in every network.
    pub fn join(&self, network: Network) -> Builder {
        Builder::beside(self.host.clone(), network)
    }

    /// The peers that are there now, as far as it is known: none, if this node hears nobody.
    pub fn peers(&self) -> impl Iterator<Item = Peer> + use<> {
        let view = self.view();
        (0..view.entries.len()).map(move |i| view.peer(&view.entries[i]))
    }

    /// Waits for the first peer that `is_wanted`, if none of [`Discovery::peers`] is. For ever, if none comes: see
    /// [`tokio::time::timeout`]; also if the endpoint is closed meanwhile. Cancel safe.
    ///
    /// ```no_run
    /// # async fn ask(id: &id_discovery::Discovery) -> Result<(), Box<dyn std::error::Error>> {
    /// let worker = id.find(|peer| peer.tag("role") == Some("worker")).await;
    /// let connection = id.connect(worker.id, b"my/protocol/1").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn find(&self, is_wanted: impl Fn(&Peer) -> bool) -> Peer {
        let mut views = self.watch();
        loop {
            views.borrow_and_update();
            if let Some(peer) = self.peers().find(&is_wanted) {
                return peer;
            }
            if views.changed().await.is_err() {
                // The table's task has panicked, and that is in the log.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Connects to `peer` like [`Endpoint::connect`], also if another node responds first at one of its addresses, as happens
    /// when every host has 172.17.0.1. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the peer cannot be reached, or does not serve `alpn`.
    pub async fn connect(
        &self,
        peer: impl Into<EndpointAddr>,
        alpn: &[u8],
    ) -> Result<Connection, ConnectError> {
        id_client::connect(self.endpoint(), peer, alpn, ConnectOptions::new()).await
    }

    /// The peers that are gone, and why: [`Peer::state`], [`Peer::gone_since`]. Those that left or were lost are remembered
    /// for [a while](Builder::remember_gone), on the public network only if they had answered this node.
    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        let now = self.shared.clock.now();
        self.view().gone().into_iter().map(move |peer| peer.shown(now))
    }

    /// Forgets a peer that is gone. Returns whether it was known. If it comes back, it is a peer like others. Cancel safe:
    /// it is forgotten or not.
    pub async fn forget(&self, peer: PublicKey) -> bool {
        let (done, forgotten) = oneshot::channel();
        self.command(Command::Forget(peer, done)).await;
        forgotten.await.unwrap_or(false)
    }

    /// Changes for how long peers are remembered that are gone. Cancel safe.
    pub async fn remember_gone(&self, time: Duration) {
        self.command(Command::RememberGone(time)).await;
    }

    /// Waits until this node has joined others and knows whom they know. Whoever isn't among [`Discovery::peers`] then
    /// isn't there. Cancel safe.
    ///
    /// # Errors
    ///
    /// If nobody was met within this time. The search goes on.
    pub async fn joined(&self, within: Duration) -> Result<(), NobodyMet> {
        let mut views = self.watch();
        let joined = views.wait_for(|view| view.has_joined());
        match timeout(within, joined).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(NobodyMet { within }),
        }
    }

    /// Who is there, and then what happens to peers: who comes, changes, is suspected, goes and comes back.
    ///
    /// A program that doesn't take its events in time is told how many it missed, and holds nobody up.
    pub fn events(&self) -> PeerEvents {
        PeerEvents::new(self.commands.clone())
    }

    /// Joins a gossip topic of the program's own, through those peers that `is_member` is true of, which others may know by
    /// a tag. A neighbour that takes nothing stops neither this topic nor another.
    ///
    /// # Errors
    ///
    /// If it is joined already, or if there is no gossip.
    pub fn join_topic(
        &self,
        topic: impl Into<TopicId>,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        self.programs.join(topic.into(), is_member)
    }

    /// The node's id.
    pub fn id(&self) -> PublicKey {
        self.shared.endpoint.id()
    }

    /// Its endpoint.
    pub fn endpoint(&self) -> &Endpoint {
        &self.shared.endpoint
    }

    /// Its network.
    pub fn network(&self) -> &Network {
        &self.shared.network
    }

    /// What it knows now.
    pub fn view(&self) -> Arc<View> {
        self.shared.view.borrow().clone()
    }

    /// What it knows, as it changes. Values in between may be skipped, never the last.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.shared.view.clone()
    }

    /// The entries of its table as it would tell them to others, its own first.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.view().to_wire(self.shared.clock.now().mono).collect()
    }

    /// What to hand to somebody who shall find this network: this node's id and addresses.
    pub fn ticket(&self) -> Ticket {
        let mut addr = self.endpoint().addr();
        // Until the endpoint has a home relay, name a configured one: callers then try all of theirs (`at_relays`).
        if addr.relay_urls().next().is_none() {
            addr = self
                .relays
                .borrow()
                .first()
                .cloned()
                .into_iter()
                .fold(addr, EndpointAddr::with_relay_url);
        }
        let own = AnnounceAddrs::All.select(&addr, self.network().is_private());
        let addrs = self.shared.networks.advertised().prepend_to(own);
        Ticket {
            network_tag: self.shared.network.tag(),
            peers: vec![EndpointAddr::from_parts(self.id(), addrs)],
            invitation: None,
        }
    }

    /// Changes the name that others see.
    ///
    /// # Errors
    ///
    /// If it is no name; the old one stays. Cancel safe.
    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
        self.command(Command::SetName(name)).await;
        Ok(())
    }

    /// Changes the tags that others see. Cancel safe.
    pub async fn set_tags(&self, tags: Tags) {
        self.command(Command::SetTags(tags)).await;
    }

    /// Changes the number of blobs that others see, of a node that holds none itself: one that does tells
    /// how many these are. Cancel safe.
    pub async fn set_blob_count(&self, count: u64) {
        self.command(Command::SetBlobCount(count)).await;
    }

    /// Changes whom the node has to do with. Once it returns, connections to those who aren't admitted
    /// any more are closed, and they are in no table. Peers that are configured to join through are
    /// no exception. Cancel safe: the change may be made or not.
    pub async fn set_access(&self, list: AccessList) {
        let (done, changed) = oneshot::channel();
        self.command(Command::SetAccess(list, done)).await;
        let _ = changed.await;
    }

    /// Changes through which peers to join. The new ones are joined through, and whoever isn't among them
    /// any more is a peer like others. Once it returns, that has begun. Cancel safe: the change may be made
    /// or not.
    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        let (done, changed) = oneshot::channel();
        self.command(Command::SetBootstrap(peers, done)).await;
        let _ = changed.await;
        self.channels.resubmit();
    }

    /// Replaces the [seeds](Builder::seeds), and resolves them in the background. Only the first 64 are used.
    pub fn set_seeds(&self, mut seeds: Vec<Seed>) {
        seeds.truncate(MAX_SEEDS);
        self.channels.set_seeds(seeds);
    }

    /// Tells the node which relays its endpoint was configured with, for the endpoint doesn't say. Peers that aren't
    /// heard are then looked for at all of them, not only at the one where they were last; and if the endpoint's own
    /// relay is gone, it looks for another one within seconds. Cancel safe.
    pub async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.relays.send_replace(relays.clone());
        self.command(Command::SetRelays(relays)).await;
    }

    /// Waits until the task that owns the table, and decides everything, has taken a turn: whether it still
    /// does is what a watchdog wants to know. `false` if it has ended. Cancel safe.
    pub async fn turn(&self) -> bool {
        let (done, taken) = oneshot::channel();
        self.commands.send(Command::Turn(done)).await.is_ok() && taken.await.is_ok()
    }

    /// What its answers are made of. For [`crate::daemon`].
    #[doc(hidden)]
    pub fn answerer(&self) -> Arc<Answerer> {
        self.answerer.clone()
    }

    /// Notes how an attempt to read settings again has ended, for `status` to show.
    pub fn note_reload(&self, end: ReloadEnd) {
        self.answerer.reloads.note(end, self.shared.clock.now().mono);
    }

    /// Says goodbye to the network. The endpoint stays open: close it afterwards, or else peers take this node for lost.
    /// Takes at most a few seconds, also if peers or gossip hang. Not cancel safe: peers may not hear of it.
    ///
    /// To be in another network then, [`join`](Self::join) that before: a router goes on serving it, and can't be registered
    /// again.
    pub async fn leave(self) {
        self.say_goodbye().await;
        self.close().await;
    }

    /// The same for who shares it with tasks that still run: what it holds is free once the last of them has dropped it.
    pub async fn say_goodbye(&self) {
        self.programs.leave().await;
        let (done, goodbye) = oneshot::channel();
        self.command(Command::Leave(done)).await;
        if timeout(LEAVE_TIMEOUT, goodbye).await.is_err() {
            warn!("the goodbye takes too long, leaving without");
        }
        self.joined.leave();
    }

    pub(crate) fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// Says from now on which version of the network's keyring the node has; at once, if that is news to all others.
    pub(crate) async fn set_keyring(&self, version: Option<u64>, is_news: bool) {
        self.command(Command::SetKeyring(version, is_news)).await;
    }

    /// Looks for these, who are in another network of the node, and may be in this one.
    pub(crate) async fn introduce(&self, peers: Vec<EndpointAddr>) {
        self.command(Command::Introduce(peers)).await;
    }

    /// Remembers whom the network knew whose secret was replaced, and what was counted there.
    pub(crate) async fn inherit(
        &self,
        known: Vec<(SignedAnnouncement, PeerState, Duration)>,
        counted: Stats,
    ) {
        self.command(Command::Inherit(known, counted.into())).await;
    }

    /// Closes what it holds, the second half of [`Discovery::leave`]. For [`crate::daemon`].
    #[doc(hidden)]
    pub async fn close(self) {
        #[cfg(feature = "blobs")]
        if self.joined.end() {
            self.host.close_blobs().await;
        }
    }

    async fn command(&self, command: Command) {
        // The actor ends before the node only if it panicked, and that is in the log.
        let _ = self.commands.send(command).await;
    }
}
