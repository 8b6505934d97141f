//! A topic's link to one peer: a rate-limited reader, and a writer with stall detection.

use std::{
    future::Future,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures::FutureExt;
use id_client::Route;
use id_core::{
    LinkCounters,
    gossip::{
        MAX_QUEUED, Notice,
        wire::{self, FrameRules, InboundFrame, MAX_FRAME},
    },
};
use iroh::endpoint::{Connection, ConnectionError, RecvStream, SendStream, VarInt, WriteError};
use iroh_gossip::TopicId;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, Interval, MissedTickBehavior, interval, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::shared_connection::{Frames, SharedConnection, UNKNOWN_TOPIC};
use crate::net::{address_book::remote_addr, contain, tracked};

/// Maximum number of streams waiting to be read; further ones are discarded. Origin: a peer opens a
/// stream only after its last has ended, and waiting streams take memory.
const MAX_STREAMS: usize = 1;
/// Interval at which a blocked write is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of polls for which a write may block: 3 s. Counting polls keeps a suspended process from
/// blaming its peers. Origin: a guess; a bad path makes progress every second or two.
const MAX_BLOCKED_POLLS: u32 = 6;
/// Number of silent polls after which a peer is considered dead rather than stalled: 7 s. QUIC's
/// idle timeout handles that case. Origin: iroh sends keep-alives every 5 s.
const MAX_SILENT_POLLS: u32 = 14;
/// Maximum average number of messages read per second and link. Origin: a guess; four times what an
/// honest neighbour forwards during the adversary suite's largest flood.
const MAX_RATE: u32 = 4000;
/// How long a closing link waits for the peer's acknowledgement, and for its last frames. Origin:
/// iroh-gossip.
const LINGER: Duration = Duration::from_secs(5);
/// How long a departing peer may take to close the connection after stopping a stream. Origin: a
/// guess.
const CLOSE_GRACE: Duration = Duration::from_millis(1500);
/// The part of [`CLOSE_GRACE`] in which packets of a dead peer may still arrive. Origin: a guess; a
/// few packets and a satellite round trip.
const DRAIN_TIME: Duration = Duration::from_millis(700);

/// The reason with which [`End::Refused`] closes a connection.
const REFUSED: &[u8] = b"refused";
/// The reason with which [`End::Outdated`] closes a connection.
const OUTDATED: &[u8] = b"outdated";

/// An event of a link.
#[derive(Debug)]
pub(super) enum LinkEvent {
    Frame(InboundFrame),
    /// The link is finished, and its send queue has been written.
    Flushed,
    Ended(End),
}

/// An open link. Dropping it closes the connection, if no other topic uses it.
#[derive(Debug)]
pub(super) struct Link {
    queue: Option<mpsc::Sender<Vec<u8>>>,
    streams: mpsc::Sender<Frames>,
    /// The id with which further streams are opened.
    pub(super) topic: watch::Sender<TopicId>,
    pub(super) shared_connection: Arc<SharedConnection>,
    n_written: Arc<AtomicU64>,
    /// The address that was last reported to the peer.
    reported: Option<SocketAddr>,
    _task: AbortOnDropHandle<()>,
}

/// The channel for link events, each tagged with the link's number.
pub(super) type Events = mpsc::Sender<(u64, LinkEvent)>;

impl Link {
    pub(super) fn open(
        number: u64,
        shared_connection: Arc<SharedConnection>,
        rules: FrameRules,
        events: Events,
    ) -> Self {
        let (sender, queue) = mpsc::channel(MAX_QUEUED);
        let (streams, opened) = mpsc::channel(MAX_STREAMS);
        let connection = shared_connection.connection().clone();
        let reader = Reader { number, rules, streams: opened, events, pacer: Pacer::new() };
        let stall_detector = StallDetector::new(connection.clone());
        let n_written = Arc::<AtomicU64>::default();
        let topic = watch::Sender::new(rules.topic);
        let writer = Writer {
            topic: topic.subscribe(),
            stream: None,
            queue,
            stall_detector,
            n_written: n_written.clone(),
        };
        let _task = AbortOnDropHandle::new(tokio::spawn(tracked(run(connection, reader, writer))));
        Self {
            queue: Some(sender),
            streams,
            topic,
            shared_connection,
            n_written,
            reported: None,
            _task,
        }
    }

    /// Returns whether the link runs over this connection.
    pub(super) fn is_over(&self, shared_connection: &Arc<SharedConnection>) -> bool {
        Arc::ptr_eq(&self.shared_connection, shared_connection)
    }

    /// Queues an incoming stream for reading.
    pub(super) fn read(&self, frames: Frames) {
        let _ = self.streams.try_send(frames);
    }

    /// Returns whether the send queue is more than half full.
    pub(super) fn is_congested(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.capacity() < MAX_QUEUED / 2)
    }

    /// Returns the number of frames handed to QUIC.
    pub(super) fn n_written(&self) -> u64 {
        self.n_written.load(Ordering::Relaxed)
    }

    /// Returns whether the link still accepts frames.
    pub(super) fn is_writable(&self) -> bool {
        self.queue.is_some()
    }

    /// Queues a frame without blocking. Returns the frame if the queue is full.
    pub(super) fn send(&self, frame: Vec<u8>) -> Result<(), Vec<u8>> {
        match self.queue.as_ref().map(|queue| queue.try_send(frame)) {
            Some(Err(mpsc::error::TrySendError::Full(frame))) => Err(frame),
            _ => Ok(()),
        }
    }

    /// Returns the peer's address, if the link has a direct path.
    pub(super) fn remote_addr(&self) -> Option<SocketAddr> {
        remote_addr(self.shared_connection.connection())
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

    /// Adds the connection's counters to `total`.
    pub(super) fn count(&self, total: &mut LinkCounters) {
        let stats = self.shared_connection.connection().stats();
        total.received += stats.udp_rx.datagrams;
        // QUIC sends these frames only in response to a packet.
        total.acks += stats.frame_rx.acks + stats.frame_rx.path_acks;
        total.sent += stats.udp_tx.datagrams;
        total.lost += stats.lost_packets;
        total.rtt = total.rtt.max(self.route().map(|it| it.rtt).unwrap_or_default());
    }

    pub(super) fn route(&self) -> Option<Route> {
        Route::of(self.shared_connection.connection())
    }

    /// Closes the send queue. The link ends soon after its last frame is written.
    pub(super) fn finish(&mut self) {
        self.queue = None;
    }

    pub(super) fn close(&self, end: End) {
        end.close(self.shared_connection.connection());
    }
}

async fn run(connection: Connection, reader: Reader, writer: Writer) {
    let (number, events) = (reader.number, reader.events.clone());
    let mut reading =
        pin!(contain(reader.run(connection.clone())).map(|end| end.unwrap_or(End::Malformed)));
    let end = tokio::select! {
        end = &mut reading => end,
        written = contain(writer.run()) => match written.unwrap_or(Err(End::Closed)) {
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
    let end = refusal(&connection).unwrap_or(end);
    let _ = events.send((number, LinkEvent::Ended(end))).await;
}

/// Returns why the peer has refused the connection, if it has. It is alive then, and a revoked node
/// must not make the other members suspect it.
fn refusal(connection: &Connection) -> Option<End> {
    let ConnectionError::ApplicationClosed(close) = connection.close_reason()? else { return None };
    match &close.reason[..] {
        REFUSED => Some(End::Refused),
        OUTDATED => Some(End::Outdated),
        _ => None,
    }
}

struct Reader {
    number: u64,
    rules: FrameRules,
    streams: mpsc::Receiver<Frames>,
    events: Events,
    pacer: Pacer,
}

impl Reader {
    /// Reads the peer's streams in sequence, as iroh-gossip opens them, until the link ends.
    async fn run(mut self, connection: Connection) -> End {
        let mut newest = 0;
        loop {
            let mut frames = tokio::select! {
                biased;
                Some(frames) = self.streams.recv() => frames,
                _ = connection.closed() => return End::Closed,
            };
            // A retransmitted `Disconnect` on an older stream must not undo a newer join.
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
            let (inbound, cost) = wire::decode(self.rules, &frame).map_err(|_| End::Malformed)?;
            let event = (self.number, LinkEvent::Frame(inbound));
            self.events.send(event).await.map_err(|_| End::Closed)?;
            self.pacer.spend(cost).await;
        }
        Ok(())
    }
}

/// A limiter that averages [`MAX_RATE`], with a burst of one second.
struct Pacer {
    busy_until: Instant,
}

impl Pacer {
    fn new() -> Self {
        Self { busy_until: Instant::now() }
    }

    async fn spend(&mut self, cost: u32) {
        self.busy_until =
            self.busy_until.max(Instant::now()) + Duration::from_secs(cost.into()) / MAX_RATE;
        let free_at = self.busy_until - Duration::from_secs(1);
        if free_at > Instant::now() {
            sleep_until(free_at).await;
        }
    }
}

struct Writer {
    topic: watch::Receiver<TopicId>,
    stream: Option<SendStream>,
    queue: mpsc::Receiver<Vec<u8>>,
    stall_detector: StallDetector,
    n_written: Arc<AtomicU64>,
}

impl Writer {
    /// Writes frames until the queue is closed and drained.
    async fn run(mut self) -> Result<(), End> {
        while let Some(frame) = self.queue.recv().await {
            self.write(&frame).await?;
            self.n_written.fetch_add(1, Ordering::Relaxed);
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
            let opened = self.stall_detector.unless_stalled(connection.open_uni()).await?;
            let stream = self.stream.insert(opened.map_err(|_| End::Closed)?);
            let header = framed(self.topic.borrow().as_bytes());
            write_all(&mut self.stall_detector, stream, &header).await?;
        }
        let Some(stream) = &mut self.stream else { return Ok(()) };
        write_all(&mut self.stall_detector, stream, &framed(frame)).await
    }

    /// Finishes the stream, and waits up to [`LINGER`] for the acknowledgement.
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

async fn write_all(
    stall_detector: &mut StallDetector,
    stream: &mut SendStream,
    bytes: &[u8],
) -> Result<(), End> {
    match stall_detector.unless_stalled(stream.write_all(bytes)).await? {
        Ok(()) => Ok(()),
        Err(WriteError::Stopped(code)) if code == UNKNOWN_TOPIC => Err(End::Closed),
        Err(WriteError::Stopped(_)) => Err(classify_stop(&stall_detector.connection, stream).await),
        Err(_) => Err(End::Closed),
    }
}

/// Classifies a `STOP_SENDING` as a stall or a departure.
///
/// A departing peer stops its streams just before it closes. If it is killed or force-stopped in
/// between, it never closes, and may already have restarted.
async fn classify_stop(connection: &Connection, stream: &mut SendStream) -> End {
    if timeout(DRAIN_TIME, connection.closed()).await.is_ok() {
        return End::Closed;
    }
    let n_received = connection.stats().udp_rx.datagrams;
    // A live peer acknowledges the reset.
    let _ = stream.reset(VarInt::from_u32(0));
    match timeout(CLOSE_GRACE - DRAIN_TIME, connection.closed()).await {
        Err(_) if connection.stats().udp_rx.datagrams > n_received => End::Stalled,
        _ => End::Closed,
    }
}

/// Detector of writes that stay blocked while the peer still sends packets, if only ACKs.
struct StallDetector {
    connection: Connection,
    polls: Interval,
    n_datagrams: u64,
    n_silent_polls: u32,
}

impl StallDetector {
    fn new(connection: Connection) -> Self {
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { connection, polls, n_datagrams: 0, n_silent_polls: 0 }
    }

    async fn poll(&mut self) {
        self.polls.tick().await;
        let n_datagrams = self.connection.stats().udp_rx.datagrams;
        let is_alive = n_datagrams != self.n_datagrams;
        self.n_datagrams = n_datagrams;
        self.n_silent_polls = if is_alive { 0 } else { self.n_silent_polls + 1 };
    }

    /// Awaits `future`, or fails with [`End::Stalled`] if it stays blocked while the peer is alive.
    async fn unless_stalled<T>(&mut self, future: impl Future<Output = T>) -> Result<T, End> {
        let (mut future, mut n_polls) = (pin!(future), 0);
        if let Poll::Ready(done) = futures::poll!(&mut future) {
            return Ok(done);
        }
        self.n_datagrams = self.connection.stats().udp_rx.datagrams;
        self.n_silent_polls = 0;
        self.polls.reset();
        loop {
            tokio::select! {
                biased;
                done = &mut future => return Ok(done),
                () = self.poll() => n_polls += 1,
            }
            let is_alive = self.n_silent_polls < n_polls.min(MAX_SILENT_POLLS + 1);
            if n_polls > MAX_BLOCKED_POLLS && is_alive {
                return Err(End::Stalled);
            }
        }
    }
}

/// The reason why a link ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Either side closed it, or the path failed.
    Closed,
    /// The peer is alive but does not read, or has stopped the stream.
    Stalled,
    /// The peer sent a frame longer than any conforming peer writes.
    Poisoned,
    /// The peer sent a frame that cannot be decoded.
    Malformed,
    /// One side has banned the other, denies it by its access lists, or is over a limit.
    Refused,
    /// One side no longer serves any secret that the other has proved.
    Outdated,
}

impl End {
    /// Closes the connection with this reason. Origin of code 5: `busy` in id/meta/1.
    pub(super) fn close(self, connection: &Connection) {
        let (code, reason): (u32, &[u8]) = match self {
            Self::Closed => (0, b"done"),
            Self::Stalled => (5, b"stalled"),
            Self::Poisoned => (5, b"poisoned"),
            Self::Malformed => (5, b"malformed"),
            Self::Refused => (5, REFUSED),
            Self::Outdated => (5, OUTDATED),
        };
        connection.close(VarInt::from_u32(code), reason);
    }
}

/// Maximum size of one read. Origin: a guess; four frames of maximum length.
const MAX_READ: usize = 16 * 1024;

/// A reader of length-prefixed frames. It reads in large chunks, since unread data takes memory.
#[derive(Debug)]
pub(super) struct FrameReader {
    stream: RecvStream,
    /// The buffer; `next` is the offset of its first unconsumed byte.
    bytes: Vec<u8>,
    next: usize,
}

impl FrameReader {
    pub(super) fn new(stream: RecvStream) -> Self {
        Self { stream, bytes: Vec::new(), next: 0 }
    }

    /// Returns the next frame, or `None` at the end of the stream. Cancel safe.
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

    /// Returns the index of the QUIC stream.
    pub(super) fn number(&self) -> u64 {
        self.stream.id().index()
    }

    /// Returns the stream, and discards the buffer.
    pub(super) fn into_inner(self) -> RecvStream {
        self.stream
    }
}
