//! Gossip topics of programs, over links like those of the network's own topic.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;
use iroh_gossip::{TopicId, api::Event as GossipEvent};
use rand::seq::IteratorRandom;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    MAX_ARRIVALS, MAX_COMMANDS, MAX_EVENTS, SHUTDOWN_TIMEOUT,
    shared_connection::Topics,
    swarm::{Channels, Swarm, TopicCommand, TopicKind},
    wire::Rules,
};
use crate::{
    core::{backoff::Backoff, counters::Counts, event::Peer, membership::View},
    net::{address_book::Routes, context::Context},
};

/// Longest message of a program, in bytes. Origin: a frame of iroh-gossip has 4095, and up to 40 go around it.
pub const MAX_MESSAGE_LEN: usize = 4000;

/// Why a topic can't be joined, or a message not be sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// The topic is joined already, or is the network's own.
    #[error("the topic is joined already")]
    Joined,
    /// The node doesn't speak gossip.
    #[error("the node runs without gossip")]
    NoGossip,
    /// The message is longer than [`MAX_MESSAGE_LEN`].
    #[error("the message has {0} bytes; at most {MAX_MESSAGE_LEN} are possible")]
    TooLong(usize),
    /// The topic was left.
    #[error("the topic was left")]
    Left,
}

/// A gossip topic of a program's. It is left when all its handles are dropped.
#[derive(Debug)]
pub struct GossipTopic {
    sender: GossipSender,
    receiver: GossipReceiver,
}

/// Sends to a topic. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GossipSender(mpsc::Sender<TopicCommand>);

/// Receives what is sent to a topic, and who its neighbours are.
#[derive(Debug)]
pub struct GossipReceiver {
    events: mpsc::Receiver<super::Event>,
    neighbours: BTreeSet<PublicKey>,
}

impl GossipTopic {
    /// Both ends.
    pub fn split(self) -> (GossipSender, GossipReceiver) {
        (self.sender, self.receiver)
    }

    /// As [`GossipSender::broadcast`].
    ///
    /// # Errors
    ///
    /// As there.
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<(), GossipError> {
        self.sender.broadcast(message).await
    }

    /// As [`GossipReceiver::joined`].
    pub async fn joined(&mut self) -> bool {
        self.receiver.joined().await
    }

    /// As [`GossipReceiver::next`].
    pub async fn next(&mut self) -> Option<GossipEvent> {
        self.receiver.next().await
    }
}

impl GossipSender {
    /// Sends a message to everyone in the topic. Waits while neighbours are behind, but not for one that takes
    /// nothing. For ten seconds the message is kept for those who were behind, or join meanwhile. Cancel safe: the
    /// message is sent or not.
    ///
    /// # Errors
    ///
    /// If it is too long, or the topic was left.
    pub async fn broadcast(&self, message: impl Into<Vec<u8>>) -> Result<(), GossipError> {
        let message = message.into();
        if message.len() > MAX_MESSAGE_LEN {
            return Err(GossipError::TooLong(message.len()));
        }
        self.0.send(TopicCommand::Broadcast(message)).await.map_err(|_| GossipError::Left)
    }

    /// Joins the topic through more peers. Cancel safe: they are joined or not.
    ///
    /// # Errors
    ///
    /// If the topic was left.
    pub async fn join_peers(&self, peers: Vec<PublicKey>) -> Result<(), GossipError> {
        self.0.send(TopicCommand::Join(peers)).await.map_err(|_| GossipError::Left)
    }
}

impl GossipReceiver {
    /// What happens next; `None` once the topic was left. Cancel safe.
    pub async fn next(&mut self) -> Option<GossipEvent> {
        loop {
            // Silent neighbours are of interest to the network's own topic only.
            let super::Event::Gossip(event) = self.events.recv().await? else { continue };
            match &event {
                GossipEvent::NeighborUp(peer) => drop(self.neighbours.insert(*peer)),
                GossipEvent::NeighborDown(peer) => drop(self.neighbours.remove(peer)),
                GossipEvent::Received(_) | GossipEvent::Lagged => {}
            }
            return Some(event);
        }
    }

    /// Waits until there is a neighbour, and skips what happens before; `false` if the topic was left. Cancel safe.
    pub async fn joined(&mut self) -> bool {
        while self.neighbours.is_empty() {
            if self.next().await.is_none() {
                return false;
            }
        }
        true
    }

    /// The neighbours, by the events that were taken.
    pub fn neighbours(&self) -> impl Iterator<Item = PublicKey> {
        self.neighbours.iter().copied()
    }
}

/// The topics of programs.
#[derive(Debug)]
pub(crate) struct ProgramTopics {
    context: Context,
    /// `None`: no gossip at all.
    topics: Option<Topics>,
    /// What leads to topics that are joined, or were.
    joined: Mutex<Vec<mpsc::WeakSender<TopicCommand>>>,
}

impl ProgramTopics {
    pub(crate) fn new(context: Context, topics: Option<&Topics>) -> Self {
        Self { context, topics: topics.cloned(), joined: Mutex::default() }
    }

    /// Joins a topic through peers of the table that `is_member` is true of.
    pub(crate) fn join(
        &self,
        topic: TopicId,
        is_member: impl Fn(&Peer) -> bool + Send + Sync + 'static,
    ) -> Result<GossipTopic, GossipError> {
        let topics = self.topics.clone().ok_or(GossipError::NoGossip)?;
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (arrivals, arrived) = mpsc::channel(MAX_ARRIVALS);
        let (event_sender, events) = mpsc::channel(MAX_EVENTS);
        if !topics.add(topic, arrivals, &commands) {
            return Err(GossipError::Joined);
        }
        let joiner = Joiner::new(self.context.view.clone(), Box::new(is_member));
        // Status tells of the network's own topic.
        let (gossip, routes) = (Counts::default(), Routes::default());
        let context = Context { gossip, routes, ..self.context.clone() };
        let rules = Rules { topic, max_len: MAX_MESSAGE_LEN };
        let (swarm, heard) = Swarm::new(context, rules, TopicKind::Program(joiner), topics);
        let channels =
            Channels { commands: command_queue, arrivals: arrived, events: event_sender };
        // It ends once nobody can ask anything any more.
        tokio::spawn(swarm.run(heard, channels));
        let mut joined = self.joined.lock().unwrap_or_else(PoisonError::into_inner);
        joined.retain(|topic| topic.strong_count() > 0);
        joined.push(commands.downgrade());
        let receiver = GossipReceiver { events, neighbours: BTreeSet::new() };
        Ok(GossipTopic { sender: GossipSender(commands), receiver })
    }

    /// Leaves all of them, within the time-out.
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

// Through whom a program's topic is joined.

/// With fewer neighbours, others are joined. Origin: that of the network's own topic.
const FEW_NEIGHBOURS: usize = 3;
/// How many are joined at a time. Origin: [`FEW_NEIGHBOURS`].
const MAX_JOINED: usize = 3;

/// Says through whom a program's topic is joined.
#[derive(Debug)]
pub(super) struct Joiner {
    view: watch::Receiver<Arc<View>>,
    is_member: IsMember,
    /// How many peers might be in the topic when that was looked at.
    n_members: usize,
    backoff: Backoff,
}

struct IsMember(Box<dyn Fn(&Peer) -> bool + Send + Sync>);

impl fmt::Debug for IsMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IsMember")
    }
}

impl Joiner {
    /// Joins those of `view` whom `is_member` holds for members of the topic.
    pub(super) fn new(
        view: watch::Receiver<Arc<View>>,
        is_member: Box<dyn Fn(&Peer) -> bool + Send + Sync>,
    ) -> Self {
        let is_member = IsMember(is_member);
        Self { view, is_member, n_members: 0, backoff: Backoff::default() }
    }

    /// Some members, if there are few neighbours and it is time to try again.
    pub(super) fn whom_to_join(
        &mut self,
        neighbours: &super::mesh::Neighbours,
        now: Duration,
    ) -> Vec<PublicKey> {
        let is_needed = neighbours.len() < FEW_NEIGHBOURS;
        self.backoff.observe(is_needed, now, Duration::ZERO);
        if !is_needed {
            return Vec::new();
        }
        let view = self.view.borrow().clone();
        let peers = view.entries.iter().cloned().map(Peer::new);
        let members: Vec<_> =
            peers.filter(|peer| (self.is_member.0)(peer)).map(|it| it.id).collect();
        let are_more = members.len() > std::mem::replace(&mut self.n_members, members.len());
        let others = members.iter().filter(|peer| !neighbours.contains(peer)).copied();
        if !are_more && self.backoff.due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.backoff.attempted(now, rand::random());
        // Behind NAT, the node's own neighbours may be the only members that it can dial.
        let is_reachable = |peer: &PublicKey| view.neighbours.contains(peer);
        let reachable = others.clone().filter(is_reachable).choose(&mut rand::rng());
        let random =
            others.filter(|it| Some(*it) != reachable).sample(&mut rand::rng(), MAX_JOINED);
        reachable.into_iter().chain(random).take(MAX_JOINED).collect()
    }
}
