//! A gossip connection, and the demultiplexer that routes each of its streams to a topic.
//!
//! Topics may share a connection. It closes when the last of them drops it, or at once if the peer
//! misbehaves. Frames without a topic are read and discarded: unread data takes memory, and a stock
//! iroh-gossip peer stops sending on all topics once one of its streams is stopped.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::iroh_base::PublicKey;
use iroh::endpoint::{Connection, RecvStream, VarInt};
use iroh_gossip::TopicId;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    link::{End, FrameReader},
    swarm::TopicCommand,
};
use crate::net::{contain, refuse, tracked};

/// The code with which a node stops a stream that belongs to none of its topics.
pub(super) const UNKNOWN_TOPIC: VarInt = VarInt::from_u32(1);

/// Timeout for the first stream of an accepted connection. Origin: the dial timeout; a peer dials
/// only when it has a frame to send.
const FIRST_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of discarded bytes per connection. Origin: a guess; a busy topic sends as much
/// before its members learn that this node has left.
const MAX_DISCARDED: usize = 16 * 1024 * 1024;
/// Number of frames buffered per stream. Origin: a guess; the rest wait in QUIC.
const MAX_BUFFERED: usize = 8;
/// Delay before a stream is offered again to a topic that dropped it. Origin: a guess; a ban lasts
/// a minute.
const REOFFER_DELAY: Duration = Duration::from_secs(1);

/// The frames of one stream, followed by its error, if any.
#[derive(Debug)]
pub(crate) struct Frames {
    /// The topic id that has opened the stream.
    pub(super) topic: TopicId,
    /// The index of the QUIC stream.
    pub(super) number: u64,
    pub(super) queue: mpsc::Receiver<Result<Vec<u8>, End>>,
}

/// An incoming connection or stream for a topic.
#[derive(Debug)]
pub(crate) enum Incoming {
    /// A new connection, whose topics are still unknown. The node's only network may refuse it.
    Connection(Arc<SharedConnection>),
    /// A stream of this topic.
    Stream(Arc<SharedConnection>, Frames),
}

/// The registry of joined topics. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topics {
    subscribers: Arc<Mutex<BTreeMap<TopicId, Subscriber>>>,
}

#[derive(Debug)]
struct Subscriber {
    to: mpsc::Sender<Incoming>,
    kind: SubscriberKind,
}

#[derive(Debug)]
enum SubscriberKind {
    /// A network's membership topic.
    Network,
    /// An application topic and its command channel.
    App(mpsc::WeakSender<TopicCommand>),
}

impl Subscriber {
    /// Returns whether the entry may be replaced. An application topic's task outlives its handles
    /// while it disconnects.
    fn has_left(&self) -> bool {
        let is_dropped =
            matches!(&self.kind, SubscriberKind::App(commands) if commands.strong_count() == 0);
        is_dropped || self.to.is_closed()
    }
}

/// The registered membership topics.
#[derive(Debug)]
pub(super) enum NetworkTopics {
    None,
    /// The only one, which admits or refuses whole connections.
    One(mpsc::Sender<Incoming>),
    /// Several, each of which admits or refuses its own streams.
    Several,
}

impl Topics {
    /// Registers a membership topic under exactly the ids of its served secrets, in place of an
    /// earlier task that may still be disconnecting.
    pub(super) fn set_network(
        &self,
        ids: impl Iterator<Item = TopicId>,
        to: &mpsc::Sender<Incoming>,
    ) {
        let mut topics = self.lock();
        topics.retain(|_, it| !it.has_left() && !it.to.same_channel(to));
        topics.extend(
            ids.map(|id| (id, Subscriber { to: to.clone(), kind: SubscriberKind::Network })),
        );
    }

    /// Registers an application topic. Returns `false` if the topic is already registered.
    pub(super) fn add_app(
        &self,
        topic: TopicId,
        to: mpsc::Sender<Incoming>,
        commands: &mpsc::Sender<TopicCommand>,
    ) -> bool {
        let subscriber = Subscriber { to, kind: SubscriberKind::App(commands.downgrade()) };
        let mut topics = self.lock();
        // Topics don't unregister when they end.
        topics.retain(|_, subscriber| !subscriber.has_left());
        let is_free = !topics.contains_key(&topic);
        if is_free {
            topics.insert(topic, subscriber);
        }
        is_free
    }

    fn get(&self, topic: &TopicId) -> Option<mpsc::Sender<Incoming>> {
        let subscriber = self.lock().get(topic).map(|subscriber| subscriber.to.clone());
        subscriber.filter(|to| !to.is_closed())
    }

    pub(super) fn networks(&self) -> NetworkTopics {
        let topics = self.lock();
        let mut subscribers = topics
            .values()
            .filter(|it| matches!(it.kind, SubscriberKind::Network) && !it.to.is_closed());
        match subscribers.next() {
            None => NetworkTopics::None,
            Some(first) if subscribers.all(|it| it.to.same_channel(&first.to)) => {
                NetworkTopics::One(first.to.clone())
            }
            Some(_) => NetworkTopics::Several,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicId, Subscriber>> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    connection: Connection,
    /// Notified when a stream is handed to a topic.
    is_used: Notify,
    task: OnceLock<AbortOnDropHandle<()>>,
}

impl SharedConnection {
    /// Wraps `connection`, and starts routing its streams.
    pub(super) fn new(connection: Connection, topics: Topics) -> Arc<Self> {
        let shared_connection = Arc::new(Self {
            connection: connection.clone(),
            is_used: Notify::new(),
            task: OnceLock::new(),
        });
        // The task abandons a stream if it cannot upgrade its pointer, so the `Arc` must exist
        // first.
        let demux = Demux {
            shared_connection: Arc::downgrade(&shared_connection),
            connection,
            topics,
            n_discarded: AtomicUsize::new(0),
        };
        let task = AbortOnDropHandle::new(tokio::spawn(tracked(async move {
            if contain(demux.run()).await.is_none() {
                End::Malformed.close(&demux.connection);
            }
        })));
        let _ = shared_connection.task.set(task);
        shared_connection
    }

    /// Wraps an accepted connection, and holds it until a topic gets its first stream.
    pub(super) async fn accept(connection: Connection, topics: Topics) {
        let networks = topics.networks();
        let shared_connection = Self::new(connection, topics);
        match networks {
            NetworkTopics::None => return,
            NetworkTopics::One(topic) => {
                let incoming = Incoming::Connection(shared_connection.clone());
                if topic.send(incoming).await.is_err() {
                    return;
                }
            }
            NetworkTopics::Several => {}
        }
        let is_decided = async {
            tokio::select! {
                () = shared_connection.is_used.notified() => {}
                _ = shared_connection.connection.closed() => {}
            }
        };
        let _ = timeout(FIRST_STREAM_TIMEOUT, is_decided).await;
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    pub(super) fn peer(&self) -> PublicKey {
        self.connection.remote_id()
    }
}

impl Drop for SharedConnection {
    fn drop(&mut self) {
        End::Closed.close(&self.connection);
    }
}

/// The task that routes a connection's streams to their topics.
struct Demux {
    shared_connection: Weak<SharedConnection>,
    connection: Connection,
    topics: Topics,
    n_discarded: AtomicUsize,
}

impl Demux {
    async fn run(&self) {
        let mut streams = FuturesUnordered::new();
        loop {
            tokio::select! {
                stream = self.connection.accept_uni() => match stream {
                    Ok(stream) => streams.push(self.route(stream)),
                    Err(_) => return,
                },
                stream = self.connection.accept_bi() => match stream {
                    // Gossip uses no bidirectional streams.
                    Ok(stream) => refuse(stream, UNKNOWN_TOPIC),
                    Err(_) => return,
                },
                // Only an error closes the connection; the end of one stream does not.
                Some(ended) = streams.next() => if let Err(end) = ended {
                    return end.close(&self.connection);
                },
            }
        }
    }

    /// Routes a stream until it ends. An error is fatal to the connection.
    async fn route(&self, stream: RecvStream) -> Result<(), End> {
        let mut stream = FrameReader::new(stream);
        let header = match stream.next().await {
            Ok(Some(header)) => header,
            Ok(None) | Err(End::Closed) => return Ok(()),
            Err(end) => return Err(end),
        };
        let topic = TopicId::from(<[u8; 32]>::try_from(header).map_err(|_| End::Malformed)?);
        let (mut subscriber, mut offered_at) = (None::<mpsc::Sender<_>>, None::<Instant>);
        while let Some(mut frame) = stream.next().await.transpose() {
            let is_last = frame.is_err();
            if let Some(topic) = &subscriber {
                match topic.send(frame).await {
                    Ok(()) if is_last => return Ok(()),
                    Ok(()) => continue,
                    Err(unsent) => frame = unsent.0,
                }
            }
            if matches!(frame, Err(End::Closed)) {
                return Ok(());
            }
            let may_offer = offered_at.is_none_or(|at| at.elapsed() >= REOFFER_DELAY);
            match self.topics.get(&topic).filter(|_| may_offer) {
                Some(to) => {
                    let (sender, queue) = mpsc::channel(MAX_BUFFERED);
                    let _ = sender.try_send(frame);
                    (subscriber, offered_at) = (Some(sender), Some(Instant::now()));
                    let Some(shared_connection) = self.shared_connection.upgrade() else {
                        return Ok(());
                    };
                    let frames = Frames { topic, number: stream.number(), queue };
                    let _ = to.send(Incoming::Stream(shared_connection.clone(), frames)).await;
                    shared_connection.is_used.notify_one();
                }
                None => self.count_discarded(frame.map_or(0, |frame| frame.len()))?,
            }
            if is_last {
                // Another topic may allow longer frames, so this is not a connection error.
                return self.discard(stream.into_inner()).await;
            }
        }
        Ok(())
    }

    async fn discard(&self, mut stream: RecvStream) -> Result<(), End> {
        while let Ok(Some(chunk)) = stream.read_chunk(usize::MAX).await {
            self.count_discarded(chunk.len())?;
        }
        Ok(())
    }

    fn count_discarded(&self, len: usize) -> Result<(), End> {
        let n_before = self.n_discarded.fetch_add(len, Ordering::Relaxed);
        if n_before + len > MAX_DISCARDED { Err(End::Refused) } else { Ok(()) }
    }
}
