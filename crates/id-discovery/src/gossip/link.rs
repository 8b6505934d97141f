//! One connection to a peer: reads frames from it, and writes frames to it, each at the peer's pace.

use std::{
    future::Future,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use iroh::endpoint::{Connection, RecvStream, SendStream, VarInt, WriteError};
use iroh_gossip::TopicId;
use tokio::{
    sync::mpsc,
    time::{Instant, Interval, MissedTickBehavior, interval, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    notice::Notice,
    shared_connection::{Frames, NOT_HERE, SharedConnection},
    wire::{self, InboundFrame, MAX_FRAME, Rules},
};
use crate::net::address_book::remote_addr;

/// Most frames that wait for a peer; further ones are not sent to it. Origin: a burst of a second, and
/// half a megabyte of our own messages.
const MAX_WAITING: usize = 512;
/// Most streams of a peer that wait to be read; what further ones say is lost. Origin: a peer opens the next one when the
/// last has ended, and what waits is in memory.
const MAX_STREAMS: usize = 1;
/// How often to look whether a peer takes what it is sent.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a frame may be seen stuck, at [`LOOK_INTERVAL`]: 3 s. Counted, so that a process that was
/// stopped for a while blames nobody. Origin: a guess; on a bad path something leaves every second or two.
const MAX_LOOKS_STUCK: u32 = 6;
/// How often a peer may be seen silent and still be there, at [`LOOK_INTERVAL`]: 7 s. Whoever is silent
/// longer doesn't stall but is gone, which QUIC notices. Origin: iroh's keep-alives come every 5 s.
const MAX_LOOKS_SILENT: u32 = 14;
/// Most messages of one peer, a second, on the average; more are read later. Origin: a guess; four times
/// what the loudest flood of the adversary's makes an honest neighbour say.
const MAX_RATE: u32 = 4000;
/// How long a peer has to take our last frames, and to say its own last words. Origin: iroh-gossip's.
const LINGER: Duration = Duration::from_secs(5);
/// How long after refusing a stream a peer that leaves may take to close. Origin: a guess.
const LEAVES_WITHIN: Duration = Duration::from_millis(1500);
/// How long what a peer sent before it was gone may be on its way, of that. Origin: a guess; a few packets at most, and
/// a round trip by satellite.
const LAST_WORDS: Duration = Duration::from_millis(700);

/// What is known of a link by its number.
#[derive(Debug)]
pub(super) enum LinkEvent {
    Frame(InboundFrame),
    /// Everything that there was for the peer was taken.
    Flushed,
    Ended(End),
}

/// An open link. Dropping it closes the connection, if no other topic uses it.
#[derive(Debug)]
pub(super) struct Link {
    queue: Option<mpsc::Sender<Vec<u8>>>,
    streams: mpsc::Sender<Frames>,
    shared_connection: Arc<SharedConnection>,
    n_taken: Arc<AtomicU64>,
    /// The address that was last reported to the peer.
    reported: Option<SocketAddr>,
    _task: AbortOnDropHandle<()>,
}

/// Where the events of a link go: its number, and what there is.
pub(super) type Events = mpsc::Sender<(u64, LinkEvent)>;

impl Link {
    pub(super) fn open(
        number: u64,
        shared_connection: Arc<SharedConnection>,
        rules: Rules,
        events: Events,
    ) -> Self {
        let (sender, queue) = mpsc::channel(MAX_WAITING);
        let (streams, opened) = mpsc::channel(MAX_STREAMS);
        let connection = shared_connection.connection().clone();
        let reader = Reader { number, rules, streams: opened, events, pace: Pace::new() };
        let stall_detector = StallDetector::new(connection.clone());
        let n_taken = Arc::<AtomicU64>::default();
        let writer = Writer {
            topic: rules.topic,
            stream: None,
            queue,
            stall_detector,
            n_taken: n_taken.clone(),
        };
        let _task = AbortOnDropHandle::new(tokio::spawn(run(connection, reader, writer)));
        Self { queue: Some(sender), streams, shared_connection, n_taken, reported: None, _task }
    }

    /// Whether it is over this connection.
    pub(super) fn is_over(&self, shared_connection: &Arc<SharedConnection>) -> bool {
        Arc::ptr_eq(&self.shared_connection, shared_connection)
    }

    /// Has a stream read that the peer has opened.
    pub(super) fn read(&self, frames: Frames) {
        let _ = self.streams.try_send(frames);
    }

    /// Whether half as many frames wait for the peer as can.
    pub(super) fn is_behind(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.capacity() < MAX_WAITING / 2)
    }

    /// How many frames were handed to QUIC.
    pub(super) fn n_taken(&self) -> u64 {
        self.n_taken.load(Ordering::Relaxed)
    }

    /// Whether there can be more frames.
    pub(super) fn takes_frames(&self) -> bool {
        self.queue.is_some()
    }

    /// Queues a frame. Never waits: if the peer doesn't keep up, the frame comes back.
    pub(super) fn send(&self, frame: Vec<u8>) -> Result<(), Vec<u8>> {
        match self.queue.as_ref().map(|queue| queue.try_send(frame)) {
            Some(Err(mpsc::error::TrySendError::Full(frame))) => Err(frame),
            _ => Ok(()),
        }
    }

    /// Sends the peer the address at which it is seen, if that has changed.
    pub(super) fn report_addr(&mut self) {
        let connection = self.shared_connection.connection();
        if let Some(addr) = remote_addr(connection).filter(|addr| self.reported != Some(*addr)) {
            let was_dialled = connection.side().is_client();
            let sent = self.send(Notice::Observed { addr, was_dialled }.to_frame());
            self.reported = sent.is_ok().then_some(addr);
        }
    }

    /// How many packets have come over it.
    pub(super) fn n_received(&self) -> u64 {
        self.shared_connection.connection().stats().udp_rx.datagrams
    }

    /// There will be no more frames: it ends soon after the last one was taken.
    pub(super) fn finish(&mut self) {
        self.queue = None;
    }

    pub(super) fn close(&self, end: End) {
        end.close(self.shared_connection.connection());
    }
}

async fn run(connection: Connection, reader: Reader, writer: Writer) {
    let (number, events) = (reader.number, reader.events.clone());
    let mut reading = pin!(reader.run(connection.clone()));
    let end = tokio::select! {
        end = &mut reading => end,
        written = writer.run() => match written {
            Err(end) => end,
            Ok(()) => {
                let _ = events.send((number, LinkEvent::Flushed)).await;
                timeout(LINGER, reading).await.unwrap_or(End::Closed)
            }
        },
    };
    if end != End::Closed {
        end.close(&connection);
    }
    let _ = events.send((number, LinkEvent::Ended(end))).await;
}

struct Reader {
    number: u64,
    rules: Rules,
    streams: mpsc::Receiver<Frames>,
    events: Events,
    pace: Pace,
}

impl Reader {
    /// Reads one stream after the other, as iroh-gossip makes them, until the link has to end.
    async fn run(mut self, connection: Connection) -> End {
        let mut newest = 0;
        loop {
            let mut frames = tokio::select! {
                biased;
                Some(frames) = self.streams.recv() => frames,
                _ = connection.closed() => return End::Closed,
            };
            // The goodbye of an earlier stream, lost at first, would end what a later one began.
            if frames.number < newest {
                continue;
            }
            newest = frames.number;
            if let Err(end) = self.read(&mut frames).await {
                return end;
            }
        }
    }

    async fn read(&mut self, frames: &mut Frames) -> Result<(), End> {
        while let Some(frame) = frames.queue.recv().await {
            let frame = frame?;
            let (heard, cost) = wire::judge(self.rules, &frame).map_err(|_| End::Malformed)?;
            let event = (self.number, LinkEvent::Frame(heard));
            self.events.send(event).await.map_err(|_| End::Closed)?;
            self.pace.spend(cost).await;
        }
        Ok(())
    }
}

/// Keeps the average at [`MAX_RATE`], with a second's worth at once.
struct Pace {
    paid: Instant,
}

impl Pace {
    fn new() -> Self {
        Self { paid: Instant::now() }
    }

    async fn spend(&mut self, cost: u32) {
        self.paid = self.paid.max(Instant::now()) + Duration::from_secs(cost.into()) / MAX_RATE;
        sleep_until(self.paid - Duration::from_secs(1)).await;
    }
}

struct Writer {
    topic: TopicId,
    stream: Option<SendStream>,
    queue: mpsc::Receiver<Vec<u8>>,
    stall_detector: StallDetector,
    n_taken: Arc<AtomicU64>,
}

impl Writer {
    /// Writes whatever is queued, until there will be no more and the peer has taken it.
    async fn run(mut self) -> Result<(), End> {
        while let Some(frame) = self.queue.recv().await {
            self.write(&frame).await?;
            self.n_taken.fetch_add(1, Ordering::Relaxed);
            if wire::is_last(&frame) {
                self.finish().await;
            }
        }
        self.finish().await;
        Ok(())
    }

    async fn write(&mut self, frame: &[u8]) -> Result<(), End> {
        let connection = self.stall_detector.connection.clone();
        if self.stream.is_none() {
            let opened = self.stall_detector.unless_stuck(connection.open_uni()).await?;
            let stream = self.stream.insert(opened.map_err(|_| End::Closed)?);
            let header = framed(self.topic.as_bytes());
            give(&mut self.stall_detector, stream, &header).await?;
        }
        let Some(stream) = &mut self.stream else { return Ok(()) };
        give(&mut self.stall_detector, stream, &framed(frame)).await
    }

    /// Ends the stream, and waits until the peer has all of it, or ought to.
    async fn finish(&mut self) {
        if let Some(mut stream) = self.stream.take()
            && stream.finish().is_ok()
        {
            let _ = timeout(LINGER, stream.stopped()).await;
        }
    }
}

fn framed(message: &[u8]) -> Vec<u8> {
    let len = message.len() as u32;
    [&len.to_be_bytes(), message].concat()
}

async fn give(
    stall_detector: &mut StallDetector,
    stream: &mut SendStream,
    bytes: &[u8],
) -> Result<(), End> {
    match stall_detector.unless_stuck(stream.write_all(bytes)).await? {
        Ok(()) => Ok(()),
        Err(WriteError::Stopped(code)) if code == NOT_HERE => Err(End::Closed),
        Err(WriteError::Stopped(_)) => Err(refused(&stall_detector.connection, stream).await),
        Err(_) => Err(End::Closed),
    }
}

/// What it means that a peer refuses a stream. Whoever leaves does so a moment before it closes; and whoever
/// is killed in that moment, or told twice to stop, is gone without, and may be back already.
async fn refused(connection: &Connection, stream: &mut SendStream) -> End {
    if timeout(LAST_WORDS, connection.closed()).await.is_ok() {
        return End::Closed;
    }
    let n_heard = connection.stats().udp_rx.datagrams;
    // Whoever is there acknowledges this.
    let _ = stream.reset(VarInt::from_u32(0));
    match timeout(LEAVES_WITHIN - LAST_WORDS, connection.closed()).await {
        Err(_) if connection.stats().udp_rx.datagrams > n_heard => End::Stalled,
        _ => End::Closed,
    }
}

/// Whether the peer is heard, on whatever stream, if only by its acknowledgements.
struct StallDetector {
    connection: Connection,
    looks: Interval,
    n_datagrams: u64,
    n_looks_silent: u32,
}

impl StallDetector {
    fn new(connection: Connection) -> Self {
        let mut looks = interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { connection, looks, n_datagrams: 0, n_looks_silent: 0 }
    }

    async fn look(&mut self) {
        self.looks.tick().await;
        let n_datagrams = self.connection.stats().udp_rx.datagrams;
        let is_heard = n_datagrams != self.n_datagrams;
        self.n_datagrams = n_datagrams;
        self.n_looks_silent = if is_heard { 0 } else { self.n_looks_silent + 1 };
    }

    /// Gives `future` up if the peer is there and still takes nothing.
    async fn unless_stuck<T>(&mut self, future: impl Future<Output = T>) -> Result<T, End> {
        let (mut future, mut n_looks) = (pin!(future), 0);
        self.n_datagrams = self.connection.stats().udp_rx.datagrams;
        self.n_looks_silent = 0;
        self.looks.reset();
        loop {
            tokio::select! {
                biased;
                done = &mut future => return Ok(done),
                () = self.look() => n_looks += 1,
            }
            let is_heard = self.n_looks_silent < n_looks.min(MAX_LOOKS_SILENT + 1);
            if n_looks > MAX_LOOKS_STUCK && is_heard {
                return Err(End::Stalled);
            }
        }
    }
}

// Frames as they come from a stream, and how a link ends that breaks their rules.

/// Why a link has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Either side has closed it, or the path is gone.
    Closed,
    /// The peer takes nothing, or says that it won't.
    Stalled,
    /// The peer sent a frame that no well-behaved member can have written.
    Poisoned,
    /// The peer sent something that can't be read.
    Malformed,
    /// The peer is kept out, for now or by our operator.
    Refused,
}

impl End {
    /// What the peer is told. Origin of the number: `busy` of id/meta/1.
    pub(super) fn close(self, connection: &Connection) {
        let (code, reason): (u32, &[u8]) = match self {
            Self::Closed => (0, b"done"),
            Self::Stalled => (5, b"stalled"),
            Self::Poisoned => (5, b"poisoned"),
            Self::Malformed => (5, b"malformed"),
            Self::Refused => (5, b"refused"),
        };
        connection.close(VarInt::from_u32(code), reason);
    }
}

/// How much of a stream is read at once. Origin: a guess; four of the longest frames.
const MAX_READ: usize = 16 * 1024;

/// A stream of frames. As much as has come is read at once, since what is sent faster than it is read takes memory.
#[derive(Debug)]
pub(super) struct FrameReader {
    stream: RecvStream,
    /// What has come, and from where on it wasn't given out yet.
    bytes: Vec<u8>,
    next: usize,
}

impl FrameReader {
    pub(super) fn new(stream: RecvStream) -> Self {
        Self { stream, bytes: Vec::new(), next: 0 }
    }

    /// The next frame, or none at the end of the stream. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>, End> {
        loop {
            let rest = &self.bytes[self.next..];
            if let Some((len, rest)) = rest.split_first_chunk::<4>() {
                let len = u32::from_be_bytes(*len) as usize;
                if len > MAX_FRAME {
                    return Err(End::Poisoned);
                }
                if let Some(frame) = rest.get(..len) {
                    self.next += 4 + len;
                    return Ok(Some(frame.to_vec()));
                }
            }
            self.bytes.drain(..std::mem::take(&mut self.next));
            match self.stream.read_chunk(MAX_READ).await {
                Ok(Some(chunk)) => self.bytes.extend_from_slice(&chunk),
                Ok(None) if self.bytes.len() < 4 => return Ok(None),
                Ok(None) | Err(_) => return Err(End::Closed),
            }
        }
    }

    /// Which of the peer's streams it is.
    pub(super) fn number(&self) -> u64 {
        self.stream.id().index()
    }

    /// The stream, without what has come of it.
    pub(super) fn into_rest(self) -> RecvStream {
        self.stream
    }
}
