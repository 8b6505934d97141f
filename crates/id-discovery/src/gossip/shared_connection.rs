//! A connection that speaks gossip, and what carries the frames of each of its streams to the topic that it is of.
//!
//! Topics may share a connection. It is closed when the last of them has no use for it, or at once if a peer does harm.
//! Frames that no topic takes are read all the same: what waits in a stream is in memory, and a stock iroh-gossip peer
//! sends us nothing more, of whatever topic, once we have refused one of its streams.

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
use crate::net::refuse;

/// With this code earlier releases refuse a stream whose topic they haven't joined, or not with its peer.
pub(super) const NOT_HERE: VarInt = VarInt::from_u32(1);

/// How long an accepted connection may take to bring a stream. Origin: whoever dials has something to say; a dial may
/// take as long.
const FIRST_STREAM: Duration = Duration::from_secs(10);

/// Most bytes of a connection that are read for nobody. Origin: a guess; a busy topic that we leave brings as much until
/// its members know.
const MAX_IGNORED: usize = 16 * 1024 * 1024;
/// How many frames of a stream wait for its topic. Origin: a guess; more wait in the stream.
const MAX_CARRIED: usize = 8;
/// When a topic is asked again that took no frames. Origin: a guess; whoever is kept out is for a minute.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The frames of a stream, and how they end. None is lost on us that doesn't come this way.
#[derive(Debug)]
pub(crate) struct Frames {
    /// Which of the peer's streams it is.
    pub(super) number: u64,
    pub(super) queue: mpsc::Receiver<Result<Vec<u8>, End>>,
}

/// What comes for a topic.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// A connection, for the topic of the only network to refuse. What its streams are of isn't known yet.
    Connection(Arc<SharedConnection>),
    /// A stream of the topic's.
    Stream(Arc<SharedConnection>, Frames),
}

/// Where the streams of each topic go. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topics(Arc<Mutex<BTreeMap<TopicId, Taker>>>);

#[derive(Debug)]
struct Taker {
    to: mpsc::Sender<Arrival>,
    kind: TakerKind,
}

#[derive(Debug)]
enum TakerKind {
    /// A network's own topic.
    Network,
    /// That of a program, which can ask something of it by this.
    Program(mpsc::WeakSender<TopicCommand>),
}

impl Taker {
    /// Whether another one may take its place. A program's topic says goodbye for a moment longer than the program has it.
    fn has_left(&self) -> bool {
        let is_dropped =
            matches!(&self.kind, TakerKind::Program(program) if program.strong_count() == 0);
        is_dropped || self.to.is_closed()
    }
}

/// How many networks there are whose topics take streams.
#[derive(Debug)]
pub(super) enum NetworkTopics {
    None,
    /// It decides with whom to talk at all.
    One(mpsc::Sender<Arrival>),
    /// Each decides on its own streams.
    Several,
}

impl Topics {
    /// Notes where those of a network's topic go; `false` if they go somewhere already.
    pub(super) fn add_network(&self, topic: TopicId, to: mpsc::Sender<Arrival>) -> bool {
        self.add_taker(topic, Taker { to, kind: TakerKind::Network })
    }

    /// The same with the topic of a program, which asks something of it by `program`.
    pub(super) fn add(
        &self,
        topic: TopicId,
        to: mpsc::Sender<Arrival>,
        program: &mpsc::Sender<TopicCommand>,
    ) -> bool {
        self.add_taker(topic, Taker { to, kind: TakerKind::Program(program.downgrade()) })
    }

    fn add_taker(&self, topic: TopicId, taker: Taker) -> bool {
        let mut topics = self.lock();
        // Whoever was there before may have ended without a word.
        topics.retain(|_, taker| !taker.has_left());
        let is_free = !topics.contains_key(&topic);
        if is_free {
            topics.insert(topic, taker);
        }
        is_free
    }

    fn of(&self, topic: &TopicId) -> Option<mpsc::Sender<Arrival>> {
        let taker = self.lock().get(topic).map(|taker| taker.to.clone());
        taker.filter(|to| !to.is_closed())
    }

    pub(super) fn networks(&self) -> NetworkTopics {
        let topics = self.lock();
        let mut takers = topics
            .values()
            .filter(|it| matches!(it.kind, TakerKind::Network) && !it.to.is_closed());
        match (takers.next(), takers.next()) {
            (None, _) => NetworkTopics::None,
            (Some(only), None) => NetworkTopics::One(only.to.clone()),
            (Some(_), Some(_)) => NetworkTopics::Several,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicId, Taker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    connection: Connection,
    /// Told once a topic has been handed a stream.
    is_used: Notify,
    carrying: OnceLock<AbortOnDropHandle<()>>,
}

impl SharedConnection {
    /// Carries what comes over `connection` to its topics from now on.
    pub(super) fn new(connection: Connection, topics: Topics) -> Arc<Self> {
        let shared_connection = Arc::new(Self {
            connection: connection.clone(),
            is_used: Notify::new(),
            carrying: OnceLock::new(),
        });
        // It gives up streams whose connection is gone, so the connection must be there first.
        let carrier = Carrier {
            shared_connection: Arc::downgrade(&shared_connection),
            connection,
            topics,
            n_ignored: AtomicUsize::new(0),
        };
        let carrying = AbortOnDropHandle::new(tokio::spawn(async move { carrier.run().await }));
        let _ = shared_connection.carrying.set(carrying);
        shared_connection
    }

    /// The same with an accepted connection. Topics keep it open from the first stream on.
    pub(super) async fn accept(connection: Connection, topics: Topics) {
        let networks = topics.networks();
        let shared_connection = Self::new(connection, topics);
        match networks {
            NetworkTopics::None => return,
            NetworkTopics::One(topic) => {
                let arrival = Arrival::Connection(shared_connection.clone());
                if topic.send(arrival).await.is_err() {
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
        let _ = timeout(FIRST_STREAM, is_decided).await;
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

/// Carries frames from the streams of a connection to their topics.
struct Carrier {
    shared_connection: Weak<SharedConnection>,
    connection: Connection,
    topics: Topics,
    n_ignored: AtomicUsize,
}

impl Carrier {
    async fn run(&self) {
        let mut streams = FuturesUnordered::new();
        loop {
            tokio::select! {
                stream = self.connection.accept_uni() => match stream {
                    Ok(stream) => streams.push(self.carry(stream)),
                    Err(_) => return,
                },
                stream = self.connection.accept_bi() => match stream {
                    // Gossip has none.
                    Ok(stream) => refuse(stream, NOT_HERE),
                    Err(_) => return,
                },
                // The end of one must not keep the others from being read.
                Some(ended) = streams.next() => if let Err(end) = ended {
                    return end.close(&self.connection);
                },
            }
        }
    }

    /// Reads a stream to its end. An error is one of the connection's.
    async fn carry(&self, stream: RecvStream) -> Result<(), End> {
        let mut stream = FrameReader::new(stream);
        let header = match stream.next().await {
            Ok(Some(header)) => header,
            Ok(None) | Err(End::Closed) => return Ok(()),
            Err(end) => return Err(end),
        };
        let topic = TopicId::from(<[u8; 32]>::try_from(header).map_err(|_| End::Malformed)?);
        let (mut taker, mut asked_at) = (None::<mpsc::Sender<_>>, None::<Instant>);
        while let Some(mut frame) = stream.next().await.transpose() {
            let is_last = frame.is_err();
            if let Some(topic) = &taker {
                match topic.send(frame).await {
                    Ok(()) if is_last => return Ok(()),
                    Ok(()) => continue,
                    Err(unsent) => frame = unsent.0,
                }
            }
            if matches!(frame, Err(End::Closed)) {
                return Ok(());
            }
            let may_ask = asked_at.is_none_or(|at| at.elapsed() >= ASK_AGAIN);
            match self.topics.of(&topic).filter(|_| may_ask) {
                Some(to) => {
                    let (sender, queue) = mpsc::channel(MAX_CARRIED);
                    let _ = sender.try_send(frame);
                    (taker, asked_at) = (Some(sender), Some(Instant::now()));
                    let Some(shared_connection) = self.shared_connection.upgrade() else {
                        return Ok(());
                    };
                    let frames = Frames { number: stream.number(), queue };
                    let _ = to.send(Arrival::Stream(shared_connection.clone(), frames)).await;
                    shared_connection.is_used.notify_one();
                }
                None => self.note_ignored(frame.map_or(0, |frame| frame.len()))?,
            }
            if is_last {
                // The members of another topic may have agreed on longer frames.
                return self.ignore(stream.into_rest()).await;
            }
        }
        Ok(())
    }

    async fn ignore(&self, mut stream: RecvStream) -> Result<(), End> {
        while let Ok(Some(chunk)) = stream.read_chunk(usize::MAX).await {
            self.note_ignored(chunk.len())?;
        }
        Ok(())
    }

    fn note_ignored(&self, len: usize) -> Result<(), End> {
        let n_before = self.n_ignored.fetch_add(len, Ordering::Relaxed);
        if n_before + len > MAX_IGNORED { Err(End::Refused) } else { Ok(()) }
    }
}
