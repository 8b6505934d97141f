//! The admitted clients, and the forwarding between them.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use id_discovery::daemon::RelayCounts;
use id_proto::{hub::is_valid_binding, iroh_base::PublicKey};
use iroh_relay::{
    KeyCache,
    protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg},
    server::streams::RelayedStream,
};
use tokio::{
    sync::Notify,
    task::{coop::consume_budget, yield_now},
    time::{interval, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    Admission, Status,
    queue::{FairQueue, RateLimit},
    refusals::{Refusal, RefusalLog},
    socket::Socket,
};

/// Interval at which each client's admission is checked. Origin: half of the 2 s in which a
/// revocation takes effect.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A client that is silent for one such interval gets a ping, and is dropped after the next. Origin:
/// iroh's client pings every 15 s.
const SILENCE: Duration = Duration::from_secs(20);
/// Maximum number of connections with one key. Origin: a guess; concurrent runs of `id-cli` may share
/// a key, and a connection from a former address lingers.
const MAX_PER_KEY: usize = 4;
/// Maximum number of waiting reports of absent receivers. Origin: a guess; the next packet repeats a
/// dropped one.
const MAX_ABSENT: usize = 16;
/// The bytes that are queued for one client. Origin: 8 ms at a gigabit per second.
const MAX_QUEUED: usize = 1 << 20;
/// The bytes in all queues, above which each is limited to [`MIN_QUEUED`]. Origin: a guess.
const MAX_TOTAL: usize = 32 << 20;
const MIN_QUEUED: usize = 16 << 10;
/// The bytes that a client may send before the others have their turn. Origin: a quarter of a queue.
const TURN: usize = MAX_QUEUED / 4;

pub(super) struct Clients {
    admission: Admission,
    max_clients: usize,
    rate: u64,
    counts: Arc<RelayCounts>,
    links: Mutex<HashMap<PublicKey, Vec<Arc<Link>>>>,
    n_guests: AtomicUsize,
    /// The bytes in all queues.
    n_queued: AtomicUsize,
    keys: KeyCache,
    refusals: Mutex<RefusalLog>,
}

/// What a client has sent in its request to the `hub`. Neither text is verified.
pub(super) struct Credentials {
    pub(super) token: String,
    pub(super) binding: String,
    pub(super) hub: PublicKey,
}

/// One connection of a client.
struct Link {
    token: String,
    /// Whether the client has signed this hub's id. If not, another hub may have replayed its login.
    is_bound: bool,
    queue: Mutex<FairQueue<PublicKey, Datagrams>>,
    /// The next ping or pong, which bypasses the queue.
    control: Mutex<Option<RelayToClientMsg>>,
    /// The absent receivers that the client has addressed, until they are reported to it.
    absent: Mutex<VecDeque<PublicKey>>,
    has_output: Notify,
    was_heard: AtomicBool,
    closed: CancellationToken,
}

/// A registered client. Dropping it frees its slot.
pub(super) struct Client {
    clients: Arc<Clients>,
    id: PublicKey,
    status: Status,
    link: Arc<Link>,
}

impl Clients {
    pub(super) fn new(
        admission: Admission,
        max_clients: usize,
        rate: u64,
        counts: Arc<RelayCounts>,
    ) -> Arc<Self> {
        Arc::new(Self {
            admission,
            max_clients,
            rate,
            counts,
            links: Mutex::default(),
            n_guests: AtomicUsize::new(0),
            n_queued: AtomicUsize::new(0),
            keys: KeyCache::new(1024),
            refusals: Mutex::new(RefusalLog::new(Instant::now())),
        })
    }

    /// Counts and logs a refused connection.
    pub(super) fn refuse(&self, from: IpAddr, refusal: Refusal) {
        self.counts.refused.fetch_add(1, Relaxed);
        lock(&self.refusals).record(from, refusal, Instant::now());
    }

    /// Adds a client that has proved its key, or returns the reason for its refusal. Any member can
    /// make keys for guests, so these get a quarter of the places.
    pub(super) fn admit(
        self: &Arc<Self>,
        id: PublicKey,
        credentials: Credentials,
    ) -> Result<Client, Refusal> {
        let Credentials { token, binding, hub } = credentials;
        let is_full = |status: Status| {
            self.counts.clients.load(Relaxed) >= self.max_clients as u64
                || status == Status::Guest && self.n_guests.load(Relaxed) >= self.max_clients / 4
        };
        let status = self.admission.current()(&id, &token).ok_or(Refusal::NotMember(id))?;
        if is_full(status) {
            return Err(Refusal::Full(id));
        }
        let link = Arc::new(Link {
            token,
            is_bound: is_valid_binding(&id, &hub, &binding),
            queue: Mutex::default(),
            control: Mutex::default(),
            absent: Mutex::default(),
            has_output: Notify::new(),
            was_heard: AtomicBool::new(true),
            closed: CancellationToken::new(),
        });
        let mut links = lock(&self.links);
        let same = links.entry(id).or_default();
        if same.len() >= MAX_PER_KEY {
            let oldest = same.iter().position(|it| !it.is_bound).or(link.is_bound.then_some(0));
            same.remove(oldest.ok_or(Refusal::Full(id))?).closed.cancel();
        }
        same.push(link.clone());
        self.counts.clients.fetch_add(1, Relaxed);
        self.n_guests.fetch_add(usize::from(status == Status::Guest), Relaxed);
        Ok(Client { clients: self.clone(), id, status, link })
    }

    /// Closes the connections of clients that are no longer admitted. Never returns.
    pub(super) async fn review(&self) {
        loop {
            sleep(REVIEW_INTERVAL).await;
            let admits = self.admission.current();
            for (id, links) in lock(&self.links).iter() {
                links
                    .iter()
                    .filter(|it| admits(id, &it.token).is_none())
                    .for_each(|it| it.closed.cancel());
            }
        }
    }

    /// Queues `datagrams` on all connections of `to`. QUIC discards the packets of other connections.
    /// Returns whether `to` has any.
    fn forward(
        &self,
        from: PublicKey,
        to: &PublicKey,
        datagrams: &Datagrams,
        now: Instant,
    ) -> bool {
        let links = lock(&self.links);
        for link in links.get(to).into_iter().flatten() {
            // A copy, because a slice would keep the sender's whole read buffer.
            let copy =
                Datagrams { contents: Bytes::copy_from_slice(&datagrams.contents), ..*datagrams };
            let limit =
                if self.n_queued.load(Relaxed) < MAX_TOTAL { MAX_QUEUED } else { MIN_QUEUED };
            self.change(link, |queue| queue.push(from, datagrams.contents.len(), copy, limit, now));
            link.has_output.notify_one();
        }
        links.contains_key(to)
    }

    /// Changes a queue, and updates the totals.
    fn change<T>(
        &self,
        link: &Link,
        change: impl FnOnce(&mut FairQueue<PublicKey, Datagrams>) -> T,
    ) -> T {
        let mut queue = lock(&link.queue);
        self.n_queued.fetch_sub(queue.n_bytes(), Relaxed);
        let result = change(&mut queue);
        self.n_queued.fetch_add(queue.n_bytes(), Relaxed);
        self.counts.dropped.fetch_add(queue.take_dropped(), Relaxed);
        result
    }
}

impl Client {
    /// Forwards the client's frames until either side closes the connection.
    pub(super) async fn serve(self, socket: Socket) {
        let (sink, stream) = RelayedStream::new(socket, self.clients.keys.clone()).split();
        tokio::select! {
            () = self.read(stream) => {}
            _ = self.write(sink) => {}
            () = self.until_silent() => {}
            () = self.link.closed.cancelled() => {}
        }
    }

    async fn read<E>(&self, mut stream: impl Stream<Item = Result<ClientToRelayMsg, E>> + Unpin) {
        let (mut limit, mut n_bytes) = (RateLimit::new(self.clients.rate, Instant::now()), 0);
        while let Some(Ok(message)) = stream.next().await {
            self.link.was_heard.store(true, Relaxed);
            match message {
                ClientToRelayMsg::Ping(data) => self.link.send(RelayToClientMsg::Pong(data)),
                ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams } => {
                    // Frames above the rate are dropped, because a delay would also hold up pings.
                    // So are empty ones: iroh's codec refuses to send them, which would end the
                    // receiver's connection.
                    let (len, now) = (datagrams.contents.len(), Instant::now());
                    if len == 0 || !limit.admits(len, now) {
                        self.clients.counts.dropped.fetch_add(1, Relaxed);
                    } else if !self.clients.forward(self.id, &dst_endpoint_id, &datagrams, now) {
                        self.link.report_absent(dst_endpoint_id);
                    }
                    n_bytes += len;
                }
                _ => {}
            }
            consume_budget().await;
            if n_bytes >= TURN {
                n_bytes = 0;
                yield_now().await;
            }
        }
    }

    async fn write<S: Sink<RelayToClientMsg> + Unpin>(&self, mut sink: S) -> Result<(), S::Error> {
        loop {
            while let Some(message) = self.next() {
                sink.feed(message).await?;
            }
            sink.flush().await?;
            self.link.has_output.notified().await;
        }
    }

    fn next(&self) -> Option<RelayToClientMsg> {
        let gone = || lock(&self.link.absent).pop_front().map(RelayToClientMsg::EndpointGone);
        let control = lock(&self.link.control).take();
        control.or_else(gone).or_else(|| {
            let (remote_endpoint_id, datagrams) =
                self.clients.change(&self.link, |it| it.pop(Instant::now()))?;
            self.clients.counts.bytes.fetch_add(datagrams.contents.len() as u64, Relaxed);
            Some(RelayToClientMsg::Datagrams { remote_endpoint_id, datagrams })
        })
    }

    async fn until_silent(&self) {
        let (mut ticks, mut is_pinged) = (interval(SILENCE), false);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let is_silent = !self.link.was_heard.swap(false, Relaxed);
            match (is_silent, std::mem::replace(&mut is_pinged, is_silent)) {
                (true, true) => return,
                (true, false) => self.link.send(RelayToClientMsg::Ping([0; 8])),
                (false, _) => {}
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let mut links = lock(&self.clients.links);
        let same = links.entry(self.id).or_default();
        same.retain(|it| !Arc::ptr_eq(it, &self.link));
        if same.is_empty() {
            links.remove(&self.id);
        }
        self.clients.change(&self.link, std::mem::take);
        self.clients.counts.clients.fetch_sub(1, Relaxed);
        self.clients.n_guests.fetch_sub(usize::from(self.status == Status::Guest), Relaxed);
    }
}

impl Link {
    /// Tells the client that `receiver` is not here. iroh would otherwise divert the packets for other
    /// relays to this one, if it has heard the receiver here before.
    fn report_absent(&self, receiver: PublicKey) {
        let mut absent = lock(&self.absent);
        if absent.len() < MAX_ABSENT && !absent.contains(&receiver) {
            absent.push_back(receiver);
            self.has_output.notify_one();
        }
    }

    fn send(&self, control: RelayToClientMsg) {
        *lock(&self.control) = Some(control);
        self.has_output.notify_one();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
