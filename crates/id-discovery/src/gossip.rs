//! Gossip transport: best-effort broadcast of opaque messages. [`id_core::overlay`] chooses the
//! peers to join.
//!
//! The protocol is iroh-gossip's (HyParView and Plumtree), run by iroh-gossip's own state machine,
//! but the network layer is ours. That of iroh-gossip 0.101 awaits each send, so one stalled
//! neighbour blocks the topic indefinitely; it accepts frames too long to forward, and then
//! silently stops sending; and it dials any address that a message names. In this module:
//!
//! - `swarm` runs a topic and never blocks on a peer,
//! - `link` disconnects stalled peers,
//! - `congestion` keeps connections moving under heavy loss,
//! - `ban_list` bans offenders temporarily,
//! - `peer_addr_cache` applies the address policy to dials,
//! - `backlog` advertises application messages that a neighbour missed.
//!
//! [`id_core::gossip`] validates the frames, limits rates, and chooses the neighbours to retain.

mod app_topic;
mod backlog;
mod ban_list;
pub(crate) mod congestion;
#[cfg(feature = "test-util")]
pub(crate) mod fuzz;
pub(crate) mod link;
mod links;
mod peer_addr_cache;
mod shared_connection;
mod swarm;

use std::{collections::VecDeque, time::Duration};

use futures::future::join;
use id_core::{
    LinkCounters,
    gossip::{Notice, gate::Neighbourhood, wire::FrameRules},
};
use id_proto::{NetworkTag, iroh_base::PublicKey, limits::MAX_GOSSIP_LEN};
use iroh::{
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler},
};
use iroh_gossip::api::Event as GossipEvent;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

pub use self::app_topic::{GossipError, GossipReceiver, GossipSender, GossipTopic};
pub(crate) use self::{
    app_topic::{AppTopics, Audience},
    shared_connection::Topics,
    swarm::{Listeners, Secrets, TopicCommand},
};
use self::{
    link::End,
    shared_connection::{NetworkTopics, SharedConnection},
    swarm::{Admission, Channels, Swarm, TopicKind},
};
use crate::net::{Access, GossipCount};

/// Timeout for flushing queued commands. Origin: a node must exit within 1.5 s even if peers hang;
/// this, [`SHUTDOWN_TIMEOUT`] and closing the endpoint share that budget.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for leaving a topic. Origin: a `Disconnect` takes one round trip, which is a third of a
/// second to the other side of the world.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(350);
/// Capacity of the command queue. Origin: a guess; the sender waits when it is full.
const MAX_COMMANDS: usize = 64;
/// Capacity of the queue of incoming streams. Origin: [`MAX_COMMANDS`].
const MAX_INCOMING: usize = 64;
/// Maximum number of accepted connections without a stream. Origin: a public topic's link limit.
const MAX_PENDING: usize = 256;
/// Capacity of the event channel. Origin: the swarm buffers more, and then reports `Lagged`.
const MAX_EVENTS: usize = 64;

/// Handle to a network's membership topic. Delivery is best effort.
#[derive(Debug)]
pub(crate) struct Topic {
    commands: mpsc::Sender<TopicCommand>,
    /// The commands since the last [`Self::send_queued`].
    queued: VecDeque<TopicCommand>,
    task: AbortOnDropHandle<()>,
}

/// An event of the topic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// An event of iroh-gossip.
    Gossip(GossipEvent),
    /// A membership statement from a neighbour, whose link has proved the secret with this tag.
    Statement(NetworkTag, iroh_gossip::api::Message),
    /// The links show other secrets of the neighbours.
    Neighbourhood(Neighbourhood),
    /// A neighbour has closed its link, because it no longer serves this node's secret.
    Outdated(PublicKey),
    /// The response to [`TopicCommand::Poll`].
    Links(Duration, Vec<(PublicKey, LinkCounters)>),
    /// The connection to a neighbour has ended without a `Disconnect`.
    LinkLost(PublicKey),
    /// A peer has sent a notice.
    Notice(PublicKey, Notice),
    /// A peer was refused at the neighbour limit.
    LimitReached,
}

/// The topic's events. The channel closes when the topic is left.
pub(crate) type Events = mpsc::Receiver<Event>;

impl Topic {
    /// Subscribes to the topic of a network.
    pub(crate) fn subscribe(secrets: Secrets, topics: &Topics) -> (Self, Events) {
        let context = secrets.contexts[0].clone();
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (incoming, incoming_queue) = mpsc::channel(MAX_INCOMING);
        let (event_sender, events) = mpsc::channel(MAX_EVENTS);
        let rules =
            FrameRules { topic: context.network.gossip_topic().into(), max_len: MAX_GOSSIP_LEN };
        let kind = TopicKind::Membership(Box::new(Admission::new(secrets, incoming, topics)));
        let channels =
            Channels { commands: command_queue, incoming: incoming_queue, events: event_sender };
        let (swarm, link_events) = Swarm::new(context.clone(), rules, kind, topics.clone());
        let task = context.supervisor.spawn("gossip", swarm.run(link_events, channels));
        (Self { commands, queued: VecDeque::new(), task }, events)
    }

    /// Queues a message for broadcast.
    pub(crate) fn broadcast(&mut self, message: Vec<u8>) {
        if message.len() > MAX_GOSSIP_LEN {
            return warn!(len = message.len(), "dropping oversized gossip message");
        }
        self.command(TopicCommand::Broadcast(message));
    }

    /// Waits up to [`FLUSH_TIMEOUT`] until all earlier commands have been processed. Returns `None`
    /// after that time.
    pub(crate) async fn flush(&mut self) -> Option<Listeners> {
        let (done, flushed) = oneshot::channel();
        self.command(TopicCommand::Flush(done));
        timeout(FLUSH_TIMEOUT, join(self.send_queued(), flushed)).await.ok()?.1.ok()
    }

    /// Leaves the topic and stops its task, within [`SHUTDOWN_TIMEOUT`].
    pub(crate) async fn shutdown(mut self) {
        let (done, left) = oneshot::channel();
        self.command(TopicCommand::Leave(done));
        if timeout(SHUTDOWN_TIMEOUT, join(self.send_queued(), left)).await.is_err() {
            warn!("timed out disconnecting from gossip neighbours");
        }
        drop(self.task);
    }

    /// Queues a command until [`Self::send_queued`].
    pub(crate) fn command(&mut self, command: TopicCommand) {
        self.queued.push_back(command);
    }

    /// Hands the queued commands to the topic's task, which never waits for its caller or a peer.
    pub(crate) async fn send_queued(&mut self) {
        while let Some(command) = self.queued.pop_front() {
            // An error means that the task has ended, which fails the node.
            let _ = self.commands.send(command).await;
        }
    }
}

/// Protocol handler for incoming gossip connections.
#[derive(Debug)]
pub(crate) struct GossipHandler {
    topics: Topics,
    /// The union of the access lists of all networks.
    access: Access,
    /// Permits for connections that have not opened a stream yet.
    permits: Semaphore,
}

impl GossipHandler {
    pub(crate) fn new(topics: Topics, access: Access) -> Self {
        Self { topics, access, permits: Semaphore::new(MAX_PENDING) }
    }
}

impl ProtocolHandler for GossipHandler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let topics = self.topics.clone();
        let is_denied = matches!(topics.networks(), NetworkTopics::Several)
            && !self.access.admits(&connection.remote_id());
        match self.permits.try_acquire() {
            Ok(_permit) if !is_denied => SharedConnection::accept(connection, topics).await,
            _ => End::Refused.close(&connection),
        }
        Ok(())
    }
}
