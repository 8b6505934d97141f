//! Application topics. They use the same transport as the membership topic.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use id_core::{
    Backoff, Counts, View,
    gossip::wire::{FrameRules, MAX_MESSAGE_LEN},
};
use id_proto::{Peer, iroh_base::PublicKey};
use iroh_gossip::{TopicId, api::Event as GossipEvent};
use rand::seq::IteratorRandom;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    MAX_COMMANDS, MAX_EVENTS, MAX_INCOMING, SHUTDOWN_TIMEOUT,
    shared_connection::Topics,
    swarm::{Channels, Swarm, TopicCommand, TopicKind},
};
use crate::net::{Context, Routes, peer_ip::seen_from_here};

/// An error from joining a topic or sending to it.
///
/// Topics are best effort, so a message that is lost after it was queued causes no error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// The topic is already joined, or is the network's membership topic.
    #[error("topic is already joined")]
    Joined,
    /// Gossip is disabled on this node.
    #[error("gossip is disabled on this node")]
    NoGossip,
    /// The message exceeds [`MAX_MESSAGE_LEN`]. The field is its length in bytes.
    #[error("message of {0} bytes exceeds the limit of {MAX_MESSAGE_LEN} bytes")]
    TooLong(usize),
    /// The node has left the topic, for example because it has shut down.
    #[error("node has left the topic")]
    Left,
}

/// A subscription to an application gossip topic, from
/// [`Discovery::join_topic`](crate::Discovery::join_topic).
///
/// Delivery is best effort: messages may be lost or reordered, and are not acknowledged. Losses are
/// likeliest during a burst, a partition or a change of neighbours. An application that needs every
/// message must detect gaps and repair them itself.
///
/// Dropping this value leaves the topic. After [`split`](Self::split), the topic is left when the
/// last [`GossipSender`] is dropped.
#[derive(Debug)]
pub struct GossipTopic {
    sender: GossipSender,
    receiver: GossipReceiver,
}

/// The sending half of a [`GossipTopic`]. Delivery is best effort.
///
/// Cloning is cheap. Dropping the last clone leaves the topic, which also ends the
/// [`GossipReceiver`].
#[derive(Debug, Clone)]
pub struct GossipSender(mpsc::Sender<TopicCommand>);

/// The receiving half of a [`GossipTopic`]. It yields messages and changes of neighbours.
///
/// Delivery is best effort. A receiver that falls too far behind gets
/// [`Lagged`](GossipEvent::Lagged) in place of the dropped messages. Messages lost in the network
/// are not reported.
#[derive(Debug)]
pub struct GossipReceiver {
    events: mpsc::Receiver<super::Event>,
    neighbours: BTreeSet<PublicKey>,
}

impl GossipTopic {
    /// Splits the topic into its sending and receiving halves.
    ///
    /// Keep the sender even if you only receive: dropping it leaves the topic.
    pub fn split(self) -> (GossipSender, GossipReceiver) {
        (self.sender, self.receiver)
    }

    /// Broadcasts a message, best effort. See [`GossipSender::broadcast`].
    ///
    /// # Errors
    ///
    /// Fails if the message exceeds [`MAX_MESSAGE_LEN`], or the node has left the topic.
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<(), GossipError> {
        self.sender.broadcast(message).await
    }

    /// Waits for the first neighbour. See [`GossipReceiver::joined`].
    pub async fn joined(&mut self) -> bool {
        self.receiver.joined().await
    }

    /// Returns the next event. See [`GossipReceiver::next`].
    pub async fn next(&mut self) -> Option<GossipEvent> {
        self.receiver.next().await
    }
}

impl GossipSender {
    /// Broadcasts a message to the other members of the topic, best effort.
    ///
    /// `Ok` means that the message was queued, not that a peer received it. Slow neighbours apply
    /// backpressure to this call; stalled ones do not. The message is cached for ten seconds, for
    /// neighbours that fell behind or connect in that time.
    ///
    /// Cancel safe: the message is either queued whole or not at all.
    ///
    /// # Errors
    ///
    /// Fails if the message exceeds [`MAX_MESSAGE_LEN`], or the node has left the topic.
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<(), GossipError> {
        let message = message.into();
        if message.len() > MAX_MESSAGE_LEN {
            return Err(GossipError::TooLong(message.len()));
        }
        self.0.send(TopicCommand::Broadcast(message)).await.map_err(|_| GossipError::Left)
    }

    /// Sends join requests to additional peers, without waiting for their responses. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the node has left the topic.
    pub async fn join_peers(&self, peers: Vec<PublicKey>) -> Result<(), GossipError> {
        self.0.send(TopicCommand::Join(peers)).await.map_err(|_| GossipError::Left)
    }
}

impl GossipReceiver {
    /// Returns the next event, or `None` once the node has left the topic. Cancel safe.
    pub async fn next(&mut self) -> Option<GossipEvent> {
        loop {
            // Only the membership topic uses the other events.
            let super::Event::Gossip(event) = self.events.recv().await? else { continue };
            match &event {
                GossipEvent::NeighborUp(peer) => drop(self.neighbours.insert(*peer)),
                GossipEvent::NeighborDown(peer) => drop(self.neighbours.remove(peer)),
                GossipEvent::Received(_) | GossipEvent::Lagged => {}
            }
            return Some(event);
        }
    }

    /// Waits until the topic has a neighbour, and discards the events up to then. Returns `false`
    /// if the node leaves the topic first. Cancel safe.
    pub async fn joined(&mut self) -> bool {
        while self.neighbours.is_empty() {
            if self.next().await.is_none() {
                return false;
            }
        }
        true
    }

    /// Returns the direct neighbours, as of the last event that this receiver consumed.
    pub fn neighbours(&self) -> impl Iterator<Item = PublicKey> {
        self.neighbours.iter().copied()
    }
}

/// The nodes that may be neighbours in an application topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Any node that knows the topic's id.
    Open,
    /// The peers in the table that have proved the secret.
    Members,
}

/// The application topics of a node.
#[derive(Debug)]
pub(crate) struct AppTopics {
    context: Context,
    networks: watch::Receiver<Vec<Context>>,
    /// `None` if gossip is disabled.
    topics: Option<Topics>,
    /// The command channels of joined topics. Some may have been left since.
    joined: Mutex<Vec<mpsc::WeakSender<TopicCommand>>>,
}

impl AppTopics {
    pub(crate) fn new(
        context: Context,
        networks: watch::Receiver<Vec<Context>>,
        topics: Option<&Topics>,
    ) -> Self {
        Self { context, networks, topics: topics.cloned(), joined: Mutex::default() }
    }

    /// Joins a topic through the known peers that match `is_member`.
    pub(crate) fn join(
        &self,
        topic: TopicId,
        audience: Audience,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        let topics = self.topics.clone().ok_or(GossipError::NoGossip)?;
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (incoming, incoming_queue) = mpsc::channel(MAX_INCOMING);
        let (event_sender, events) = mpsc::channel(MAX_EVENTS);
        if !topics.add_app(topic, incoming, &commands) {
            return Err(GossipError::Joined);
        }
        let selector = JoinSelector::new(
            self.context.view.clone(),
            self.networks.clone(),
            audience,
            Box::new(is_member),
        );
        // Counters and routes in the status describe only the membership topic.
        let (gossip, routes) = (Counts::default(), Routes::default());
        let context = Context { gossip, routes, ..self.context.clone() };
        let rules = FrameRules { topic, max_len: MAX_MESSAGE_LEN };
        let (swarm, link_events) = Swarm::new(context, rules, TopicKind::App(selector), topics);
        let channels =
            Channels { commands: command_queue, incoming: incoming_queue, events: event_sender };
        // The task ends when the last sender is dropped.
        self.context.supervisor.spawn("topic", swarm.run(link_events, channels)).detach();
        let mut joined = self.joined.lock().unwrap_or_else(PoisonError::into_inner);
        joined.retain(|topic| topic.strong_count() > 0);
        joined.push(commands.downgrade());
        let receiver = GossipReceiver { events, neighbours: BTreeSet::new() };
        Ok(GossipTopic { sender: GossipSender(commands), receiver })
    }

    /// Leaves all topics, within [`SHUTDOWN_TIMEOUT`].
    pub(crate) async fn leave(&self) {
        let joined =
            std::mem::take(&mut *self.joined.lock().unwrap_or_else(PoisonError::into_inner));
        let leaving = joined.iter().filter_map(mpsc::WeakSender::upgrade).map(async |topic| {
            let (done, left) = oneshot::channel();
            if topic.send(TopicCommand::Leave(done)).await.is_ok() {
                let _ = left.await;
            }
        });
        let _ = timeout(SHUTDOWN_TIMEOUT, futures::future::join_all(leaving)).await;
    }
}

/// Number of neighbours below which more peers are joined. Origin: the membership topic uses the
/// same threshold.
const FEW_NEIGHBOURS: usize = 3;
/// Maximum number of peers per join attempt. Origin: one attempt can then reach [`FEW_NEIGHBOURS`].
const MAX_PEERS_PER_JOIN: usize = 3;

/// Selector of the peers through which an application topic is joined.
#[derive(Debug)]
pub(super) struct JoinSelector {
    view: watch::Receiver<Arc<View>>,
    /// The networks of the accepted secrets.
    networks: watch::Receiver<Vec<Context>>,
    audience: Audience,
    is_member: IsMember,
    /// The number of matching peers at the last check.
    n_members: usize,
    backoff: Backoff,
}

struct IsMember(Box<dyn Fn(&Peer) -> bool + Send + Sync>);

impl fmt::Debug for IsMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IsMember")
    }
}

impl JoinSelector {
    /// Creates a selector of the peers in `view` that match `is_member`.
    pub(super) fn new(
        view: watch::Receiver<Arc<View>>,
        networks: watch::Receiver<Vec<Context>>,
        audience: Audience,
        is_member: Box<dyn Fn(&Peer) -> bool + Send + Sync>,
    ) -> Self {
        let is_member = IsMember(is_member);
        Self { view, networks, audience, is_member, n_members: 0, backoff: Backoff::default() }
    }

    /// Returns whether `peer` may become a neighbour, once it has given any [missing
    /// proof](Self::missing_proof).
    pub(super) fn admits(&self, peer: &PublicKey) -> bool {
        self.audience == Audience::Open || self.view.borrow().entry(peer).is_some()
    }

    /// Returns whether `peer` may stay a neighbour.
    pub(super) fn keeps(&self, peer: &PublicKey) -> bool {
        // Check the served secrets and not just the table, which may keep a peer for a while after
        // this node has stopped serving the peer's secret.
        self.audience == Audience::Open || self.networks.borrow().iter().any(|it| it.lists(peer))
    }

    /// Returns a future that requests a proof of the secret from `peer` and resolves to whether it
    /// succeeded. Returns `None` if a link to `peer` needs no further proof.
    pub(super) fn missing_proof(&self, peer: PublicKey) -> Option<BoxFuture<'static, bool>> {
        let mut networks = self.networks.borrow().clone();
        networks.retain(|it| it.access.admits(&peer));
        if self.audience == Audience::Open || networks.iter().any(|it| it.is_proven(&peer)) {
            return None;
        }
        let proves = move |it: Context| async move { it.prove(peer).await.is_ok() };
        Some(stream::iter(networks).any(proves).boxed())
    }

    /// Returns peers to join if the topic has too few neighbours, and either the backoff has
    /// expired or the number of matching peers has grown.
    pub(super) fn select(
        &mut self,
        neighbours: &id_core::gossip::mesh::Neighbours,
        now: Duration,
    ) -> Vec<PublicKey> {
        let is_needed = neighbours.len() < FEW_NEIGHBOURS;
        self.backoff.observe(is_needed, now, Duration::ZERO);
        if !is_needed {
            return Vec::new();
        }
        let view = self.view.borrow().clone();
        let peers = view.visible().map(|it| seen_from_here(it.peer()));
        let members: Vec<_> =
            peers.filter(|peer| (self.is_member.0)(peer)).map(|it| it.id).collect();
        let has_new_members = members.len() > std::mem::replace(&mut self.n_members, members.len());
        let others = members.iter().filter(|peer| !neighbours.contains(peer)).copied();
        if !has_new_members && self.backoff.due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.backoff.attempted(now, rand::random());
        // Behind NAT, the node's own neighbours may be the only members that it can dial.
        let is_reachable = |peer: &PublicKey| view.neighbours.contains(peer);
        let reachable = others.clone().filter(is_reachable).choose(&mut rand::rng());
        let random =
            others.filter(|it| Some(*it) != reachable).sample(&mut rand::rng(), MAX_PEERS_PER_JOIN);
        reachable.into_iter().chain(random).take(MAX_PEERS_PER_JOIN).collect()
    }
}
