//! The gossip topic: bytes in, bytes out. Whom to join is [`crate::core::overlay`]'s to say.
//!
//! It is iroh-gossip's protocol, by iroh-gossip's own state machine, but with network code of ours. That
//! of iroh-gossip 0.101 waits for each neighbour, so that one that takes nothing stops it for ever and
//! for everybody; it reads frames that it can't write again, and then silently sends no more; and it
//! dials whoever is named, wherever they are said to be. Ours (`swarm`) waits for nobody, lets nothing
//! in that can't be sent on (`wire`), cuts off whoever takes nothing (`link`), keeps offenders out for a
//! while and limits what strangers say (`ban_list`), dials where our policy allows it
//! (`peer_addr_cache`), and tells those who missed a program's message of it (`missed`). `mesh` keeps
//! the neighbours that depend on this node.

mod ban_list;
mod link;
mod links;
pub(crate) mod mesh;
mod missed;
mod notice;
mod peer_addr_cache;
mod program;
mod shared_connection;
mod swarm;
pub(crate) mod wire;

use std::time::Duration;

use id_proto::{iroh_base::PublicKey, limits::MAX_GOSSIP_LEN};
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

pub use self::program::{GossipError, GossipReceiver, GossipSender, GossipTopic, MAX_MESSAGE_LEN};
use self::{
    link::End,
    shared_connection::{NetworkTopics, SharedConnection},
    swarm::{Channels, Swarm, TopicKind},
    wire::Rules,
};
pub(crate) use self::{
    notice::Notice, program::ProgramTopics, shared_connection::Topics, swarm::TopicCommand,
};
use crate::net::{access::Access, context::Context, status::GossipCount};

/// How long what was sent before may take to be on its way. Origin: a node shall be gone a second and a half after it
/// was told to, whoever hangs; this, the next and the endpoint's closing share that.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(250);
/// How long gossip may take to stop. Origin: a goodbye takes a round trip, which is a third of a second to the
/// other end of the world.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(350);
/// Most commands that wait for gossip. Origin: a guess; more than a few mean that it hangs.
const MAX_COMMANDS: usize = 64;
/// Most streams of peers that wait for gossip. Origin: [`MAX_COMMANDS`].
const MAX_ARRIVALS: usize = 64;
/// Most accepted connections that may be open without a stream. Origin: as many as gossip keeps.
const MAX_UNUSED: usize = 256;
/// Most events that are handed over ahead of whoever listens. Origin: gossip queues more by itself, and
/// then says that it lost some.
const MAX_EVENTS: usize = 64;

/// Sends to the topic. What it sends may get lost: gossip is a best effort.
#[derive(Debug)]
pub(crate) struct Topic {
    commands: mpsc::Sender<TopicCommand>,
    running: AbortOnDropHandle<()>,
}

/// What happens in the topic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// What iroh-gossip says.
    Gossip(GossipEvent),
    /// A neighbour isn't heard any more.
    Silent(PublicKey),
    /// It is heard again.
    Heard(PublicKey),
    /// A peer has sent a notice.
    Notice(PublicKey, Notice),
    /// A peer was refused at the neighbour limit.
    LimitReached,
}

/// Ends with the topic.
pub(crate) type Events = mpsc::Receiver<Event>;

impl Topic {
    /// Subscribes to the topic of a network.
    pub(crate) fn subscribe(context: &Context, topics: &Topics) -> (Self, Events) {
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (arrivals, arrived) = mpsc::channel(MAX_ARRIVALS);
        let (event_sender, events) = mpsc::channel(MAX_EVENTS);
        let rules = Rules { topic: context.network.gossip_topic().into(), max_len: MAX_GOSSIP_LEN };
        topics.add_network(rules.topic, arrivals);
        let channels =
            Channels { commands: command_queue, arrivals: arrived, events: event_sender };
        let (swarm, heard) =
            Swarm::new(context.clone(), rules, TopicKind::Statements, topics.clone());
        let running = AbortOnDropHandle::new(tokio::spawn(swarm.run(heard, channels)));
        (Self { commands, running }, events)
    }

    /// Sends a message to everyone in the topic, some time soon.
    pub(crate) fn broadcast(&self, message: Vec<u8>) {
        if message.len() > MAX_GOSSIP_LEN {
            return warn!(len = message.len(), "a message is too long for gossip, not sent");
        }
        self.command(TopicCommand::Broadcast(message));
    }

    /// Waits until everything that was sent before is on its way, within the time-out.
    pub(crate) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        self.command(TopicCommand::Flush(done));
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }

    /// Leaves the topic and stops gossip, within the time-out.
    pub(crate) async fn shutdown(self) {
        let (done, left) = oneshot::channel();
        self.command(TopicCommand::Leave(done));
        if timeout(SHUTDOWN_TIMEOUT, left).await.is_err() {
            warn!("not every neighbour takes our goodbye, leaving without");
        }
        drop(self.running);
    }

    /// Asks gossip for something, some time soon.
    pub(crate) fn command(&self, command: TopicCommand) {
        if let Err(error) = self.commands.try_send(command) {
            warn!(%error, "gossip doesn't keep up, a command is lost");
        }
    }
}

/// Hands connections to gossip.
#[derive(Debug)]
pub(crate) struct GossipHandler {
    topics: Topics,
    /// The union of the access lists of all networks.
    access: Access,
    /// How many more connections may be open that haven't said what they are for.
    room: Semaphore,
}

impl GossipHandler {
    pub(crate) fn new(topics: Topics, access: Access) -> Self {
        Self { topics, access, room: Semaphore::new(MAX_UNUSED) }
    }
}

impl ProtocolHandler for GossipHandler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let topics = self.topics.clone();
        let is_denied = matches!(topics.networks(), NetworkTopics::Several)
            && !self.access.admits(&connection.remote_id());
        match self.room.try_acquire() {
            Ok(_place) if !is_denied => SharedConnection::accept(connection, topics).await,
            _ => End::Refused.close(&connection),
        }
        Ok(())
    }
}
