//! An in-memory network of peers that respond, fail, forge entries or stay silent.
//!
//! Announcements and signatures are real. With tokio's paused clock, timeouts take no real time.
//!
//! ```
//! use id_client::{Crawler, memory::{Behaviour, MemoryNetwork}};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let network = MemoryNetwork::star(5).with(3, Behaviour::Refuses);
//! let crawl = Crawler::with_transport(network.clone()).seeds([network.addr(0)]).start();
//! let summary = crawl.run().await.summary();
//! assert_eq!((summary.known, summary.answered, summary.failed), (5, 4, 1));
//! # }
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures::{
    FutureExt, Stream, StreamExt, TryStreamExt, future,
    stream::{self, BoxStream},
};
use id_proto::{
    Network, PeerAnnouncement, PeerEntry, PeersPage, SignedAnnouncement, Source,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
    limits::{MAX_CLOCK_SKEW, MAX_ENTRY_LEN},
};
use iroh::EndpointAddr;

use crate::{
    AskError, FailKind, clock,
    transport::{PathKind, Reply, Route, Transport},
};

/// The announce interval that the peers report, in seconds.
const INTERVAL_SECS: u32 = 30;

/// The age that peers report for their entries.
const AGE: Duration = Duration::from_secs(1);

/// Number of entries on an undecodable page.
const UNREADABLE_ITEMS: usize = 100;

/// The route of every connection.
const ROUTE: Route = Route { path: PathKind::Direct, rtt: Duration::from_millis(1) };

/// A simulated network of peers, numbered from 0. Clones share one request log.
#[derive(Debug, Clone)]
pub struct MemoryNetwork {
    nodes: Vec<Arc<Node>>,
    by_id: BTreeMap<PublicKey, usize>,
    log: Arc<Mutex<Log>>,
}

/// A simulated peer's reaction to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Behaviour {
    /// Responds immediately.
    Honest,
    /// Responds after this delay.
    Slow(Duration),
    /// Neither accepts nor refuses the connection.
    Silent,
    /// Accepts the connection, but never responds.
    Mute,
    /// Refuses the connection.
    Refuses,
    /// Disconnects after this many pages.
    HangsUpAfter(usize),
    /// Disconnects after this many pages on the first request, and responds to later ones.
    HangsUpOnceAfter(usize),
    /// Disconnects after this many pages on the first request, and is silent afterwards.
    DiesAfter(usize),
    /// Responds `Busy` to the first request, and normally to later ones.
    BusyOnce,
    /// Sends its table, and then undecodable pages without end.
    Endless,
    /// Repeats its first page without end.
    RepeatsItself,
}

/// A kind of invalid entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lie {
    /// An announcement that its author didn't sign.
    Forged,
    /// A signed announcement with one bit flipped.
    Altered,
    /// Signed, for another network.
    OtherNetwork,
    /// Signed, with a timestamp too far ahead.
    FutureDated,
    /// Signed, and too old for a live peer.
    Expired,
    /// Bytes that are not an entry.
    Malformed,
    /// An entry above the size limit.
    Oversized,
    /// An entry of a later version.
    UnknownVersion,
}

impl Lie {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::Forged,
        Self::Altered,
        Self::OtherNetwork,
        Self::FutureDated,
        Self::Expired,
        Self::Malformed,
        Self::Oversized,
        Self::UnknownVersion,
    ];
}

impl MemoryNetwork {
    /// Creates `n` peers of the public network. An edge `(from, to)` puts `to` into the table of
    /// `from`.
    pub fn new(n: usize, edges: impl IntoIterator<Item = (usize, usize)>) -> Self {
        let mut nodes: Vec<_> = (0..n).map(Node::new).collect();
        let mut named = BTreeSet::new();
        for (from, to) in edges {
            // A table starts with the peer's own entry, and has no duplicates.
            if from != to && named.insert((from, to)) {
                let item = nodes[to].item.clone();
                nodes[from].items.push(item);
            }
        }
        let by_id = nodes.iter().enumerate().map(|(i, node)| (node.id, i)).collect();
        let nodes = nodes.into_iter().map(Arc::new).collect();
        Self { nodes, by_id, log: Arc::default() }
    }

    /// Creates a network in which each peer knows the next.
    pub fn line(n: usize) -> Self {
        Self::new(n, (1..n).map(|i| (i - 1, i)))
    }

    /// Creates a network in which each peer knows the next, and the last knows the first.
    pub fn ring(n: usize) -> Self {
        Self::new(n, (0..n).map(|i| (i, (i + 1) % n)))
    }

    /// Creates a network in which peer 0 knows all others, and they know only peer 0.
    pub fn star(n: usize) -> Self {
        Self::new(n, (1..n).flat_map(|i| [(0, i), (i, 0)]))
    }

    /// Creates a network in which each peer knows up to `degree` random others, determined by
    /// `seed`.
    pub fn random(n: usize, degree: usize, seed: u64) -> Self {
        Self::new(n, random_edges(n, degree, seed))
    }

    /// Sets the behaviour of peer `i`.
    pub fn with(mut self, i: usize, behaviour: Behaviour) -> Self {
        self.node_mut(i).behaviour = behaviour;
        self
    }

    /// Appends an invalid entry for a nonexistent peer to the table of peer `i`.
    pub fn with_lie(self, i: usize, lie: Lie) -> Self {
        let item = lie.item(i);
        self.with_item(i, item)
    }

    /// Appends arbitrary bytes as an entry to the table of peer `i`.
    pub(crate) fn with_item(mut self, i: usize, item: Vec<u8>) -> Self {
        self.node_mut(i).items.push(item.into());
        self
    }

    /// Limits every page to `n` entries.
    pub fn with_page_len(mut self, n: usize) -> Self {
        (0..self.nodes.len()).for_each(|i| self.node_mut(i).page_len = n);
        self
    }

    /// Returns the number of peers.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the id of peer `i`.
    pub fn id(&self, i: usize) -> PublicKey {
        self.nodes[i].id
    }

    /// Returns the address of peer `i`, for use as a seed.
    pub fn addr(&self, i: usize) -> EndpointAddr {
        self.nodes[i].id.into()
    }

    /// Returns the announcement of peer `i`.
    pub fn announcement(&self, i: usize) -> &SignedAnnouncement {
        &self.nodes[i].announcement
    }

    /// Returns the index of the peer with this id.
    pub fn index_of(&self, id: &PublicKey) -> Option<usize> {
        self.by_id.get(id).copied()
    }

    /// Returns the peers that were queried, in order.
    pub fn asked(&self) -> Vec<PublicKey> {
        lock(&self.log).asked.clone()
    }

    /// Returns the peak number of concurrent requests.
    pub fn max_asked_at_once(&self) -> usize {
        lock(&self.log).max_open
    }

    /// Returns the number of requests in flight.
    pub fn n_being_asked(&self) -> usize {
        lock(&self.log).n_open
    }

    /// Returns a peer's behaviour for the request that was just logged.
    fn current_behaviour(&self, id: &PublicKey) -> Behaviour {
        let behaviour = self.nodes[self.by_id[id]].behaviour.clone();
        let is_first = || lock(&self.log).asked.iter().filter(|asked| *asked == id).count() == 1;
        match behaviour {
            Behaviour::HangsUpOnceAfter(n) if is_first() => Behaviour::HangsUpAfter(n),
            Behaviour::BusyOnce if is_first() => Behaviour::BusyOnce,
            Behaviour::HangsUpOnceAfter(_) | Behaviour::BusyOnce => Behaviour::Honest,
            Behaviour::DiesAfter(n) if is_first() => Behaviour::HangsUpAfter(n),
            Behaviour::DiesAfter(_) => Behaviour::Silent,
            always => always,
        }
    }

    fn node_mut(&mut self, i: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[i])
    }
}

impl Transport for MemoryNetwork {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        let node = self.index_of(&peer.id).map(|i| self.nodes[i].clone());
        let open = Open::new(&self.log, peer.id);
        let answer = match node {
            Some(node) => {
                node.behave_as(self.current_behaviour(&peer.id)).answer(max_entries as usize)
            }
            None => fail(FailKind::NoAddress, "unknown node id"),
        };
        answer.inspect(move |_| open.keep()).boxed()
    }
}

/// The request log.
#[derive(Debug, Default)]
struct Log {
    asked: Vec<PublicKey>,
    n_open: usize,
    max_open: usize,
}

/// A guard that counts a request as in flight while its response stream exists.
struct Open(Arc<Mutex<Log>>);

impl Open {
    fn new(log: &Arc<Mutex<Log>>, peer: PublicKey) -> Self {
        let mut guard = lock(log);
        guard.asked.push(peer);
        guard.n_open += 1;
        guard.max_open = guard.max_open.max(guard.n_open);
        Self(log.clone())
    }

    /// Does nothing; calling it makes a closure capture the guard.
    fn keep(&self) {}
}

impl Drop for Open {
    fn drop(&mut self) {
        lock(&self.0).n_open -= 1;
    }
}

fn lock(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().expect("the log's mutex is not poisoned")
}

#[derive(Debug, Clone)]
struct Node {
    id: PublicKey,
    announcement: SignedAnnouncement,
    /// The entry for this peer in other tables.
    item: Arc<[u8]>,
    /// The peer's table, its own entry first.
    items: Vec<Arc<[u8]>>,
    behaviour: Behaviour,
    page_len: usize,
}

impl Node {
    fn new(i: usize) -> Self {
        let key = secret_key(i as u64);
        let announcement = sign(&announcement(&key), &key);
        let entry = |source| entry(&announcement, source).encode();
        Self {
            id: key.public(),
            item: entry(Source::Gossip).into(),
            items: vec![entry(Source::Own).into()],
            announcement,
            behaviour: Behaviour::Honest,
            page_len: usize::MAX,
        }
    }

    fn behave_as(self: Arc<Self>, behaviour: Behaviour) -> Arc<Self> {
        match self.behaviour == behaviour {
            true => self,
            false => Arc::new(Self { behaviour, ..(*self).clone() }),
        }
    }

    fn answer(self: Arc<Self>, max_entries: usize) -> BoxStream<'static, Result<Reply, AskError>> {
        let connected = stream::once(future::ok(Reply::Connected(ROUTE)));
        let pages = stream::iter(self.clone().pages(max_entries)).map(Reply::Page).map(Ok);
        match self.behaviour {
            Behaviour::Honest => connected.chain(pages).boxed(),
            Behaviour::Slow(delay) => {
                let wait = clock::sleep(delay).map(|()| connected.chain(pages));
                wait.flatten_stream().boxed()
            }
            Behaviour::Silent => stream::pending().boxed(),
            Behaviour::Mute => connected.chain(stream::pending()).boxed(),
            Behaviour::Refuses => fail(FailKind::Refused, "no"),
            Behaviour::BusyOnce => connected.chain(fail(FailKind::Busy, "not now")).boxed(),
            Behaviour::HangsUpAfter(n)
            | Behaviour::HangsUpOnceAfter(n)
            | Behaviour::DiesAfter(n) => {
                let rest = fail(FailKind::Lost, "hung up");
                connected.chain(pages.take(n)).chain(rest).boxed()
            }
            Behaviour::Endless => {
                let table = pages.map_ok(with_more);
                connected.chain(table).chain(for_ever(Self::unreadable())).boxed()
            }
            Behaviour::RepeatsItself => {
                let first = self.pages(max_entries).next().unwrap_or_default();
                connected.chain(for_ever(first)).boxed()
            }
        }
    }

    /// Returns a page of entries of an unknown version.
    fn unreadable() -> PeersPage {
        let mut page = PeersPage::default();
        let item = Lie::UnknownVersion.item(0);
        for _ in 0..UNREADABLE_ITEMS {
            assert!(page.push(&item), "a hundred small items fit");
        }
        page
    }

    fn pages(self: Arc<Self>, max_entries: usize) -> impl Iterator<Item = PeersPage> {
        let end = self.items.len().min(max_entries);
        let mut next = 0;
        std::iter::from_fn(move || {
            let (mut page, n) = (next < end).then(|| self.page(&self.items[next..end]))?;
            next += n;
            page.more = next < end;
            Some(page)
        })
    }

    /// Returns a page with the first of `items`, and their number.
    fn page(&self, items: &[Arc<[u8]>]) -> (PeersPage, usize) {
        let mut page = PeersPage::default();
        let fitting = items.iter().take(self.page_len).take_while(|item| page.push(item));
        let n = fitting.count();
        (page, n)
    }
}

impl Lie {
    /// Encodes the invalid entry that peer `i` sends.
    fn item(self, i: usize) -> Vec<u8> {
        let key = secret_key(u64::MAX - i as u64);
        let honest = announcement(&key);
        let far = MAX_CLOCK_SKEW.as_secs() * 4;
        let signed = |announcement| entry(&sign(&announcement, &key), Source::Gossip).encode();
        match self {
            Self::Forged => forge(signed(honest), 3),
            Self::Altered => {
                let item = signed(PeerAnnouncement { agent: "altered".into(), ..honest });
                let at = find(&item, b"altered");
                forge(item, at)
            }
            Self::OtherNetwork => {
                let other = Network::derive("another topic", "secret").expect("a valid network");
                signed(PeerAnnouncement { network_tag: other.tag(), ..honest })
            }
            Self::FutureDated => {
                signed(PeerAnnouncement { timestamp_secs: honest.timestamp_secs + far, ..honest })
            }
            Self::Expired => {
                signed(PeerAnnouncement { timestamp_secs: honest.timestamp_secs - far, ..honest })
            }
            Self::Malformed => vec![0, 1],
            Self::Oversized => vec![0; MAX_ENTRY_LEN + 1],
            Self::UnknownVersion => vec![99],
        }
    }
}

/// Flips one bit of the byte at `at`.
fn forge(mut item: Vec<u8>, at: usize) -> Vec<u8> {
    item[at] ^= 1;
    item
}

fn find(item: &[u8], what: &[u8]) -> usize {
    let position = item.windows(what.len()).position(|window| window == what);
    position.expect("it was put there")
}

/// Returns the key of peer `i`.
pub(crate) fn secret_key(i: u64) -> SecretKey {
    let mut bytes = [7; 32];
    bytes[..8].copy_from_slice(&i.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

fn announcement(key: &SecretKey) -> PeerAnnouncement {
    let now = clock::unix_secs();
    PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: now,
        seq: now * 1000,
        network_tag: Network::public().tag(),
        interval_secs: INTERVAL_SECS,
        addrs: vec![TransportAddr::Ip((Ipv4Addr::LOCALHOST, 1).into())],
        agent: "memory".into(),
    }
}

fn sign(announcement: &PeerAnnouncement, key: &SecretKey) -> SignedAnnouncement {
    SignedAnnouncement::sign(announcement.clone(), key).expect("its own key, in bounds")
}

pub(crate) fn entry(
    announcement: &SignedAnnouncement,
    source: Source,
) -> PeerEntry<SignedAnnouncement> {
    let age = if source == Source::Own { Duration::ZERO } else { AGE };
    PeerEntry { announcement: announcement.clone(), age, source, verified_age: None }
}

/// Sets a page's `more` flag.
fn with_more(mut reply: Reply) -> Reply {
    if let Reply::Page(page) = &mut reply {
        page.more = true;
    }
    reply
}

fn for_ever(page: PeersPage) -> impl Stream<Item = Result<Reply, AskError>> {
    stream::repeat(Ok(with_more(Reply::Page(page))))
}

fn fail(kind: FailKind, message: &str) -> BoxStream<'static, Result<Reply, AskError>> {
    stream::once(future::err(AskError::new(kind, message))).boxed()
}

pub(crate) fn random_edges(n: usize, degree: usize, seed: u64) -> Vec<(usize, usize)> {
    let mut random = Random(seed);
    let from = (0..n).flat_map(|from| std::iter::repeat_n(from, degree));
    from.map(|from| (from, random.below(n))).filter(|(from, to)| from != to).collect()
}

/// SplitMix64 (Steele, Lea and Flood, 2014): enough for graphs.
struct Random(u64);

impl Random {
    fn below(&mut self, n: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % n as u64) as usize
    }
}
