//! The open links of a topic, by number and by peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_core::{
    LinkCounters,
    gossip::{Notice, wire::FrameRules},
};
use id_proto::iroh_base::PublicKey;
use iroh_gossip::TopicId;
use tokio::time::Instant;

use super::{
    link::{End, Events, Link},
    shared_connection::{Frames, SharedConnection},
};

/// Maximum number of links besides one per retained neighbour. Origin: HyParView keeps 5, and a few
/// more while it refills; the rest absorbs a burst of joins.
const SPARE_LINKS: usize = 128;
/// How long a congested link may make no progress and still apply backpressure. Origin: a guess; a
/// round trip across a continent.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum wait that one poll adds. A longer gap means that this process was not scheduled, which
/// is not the peer's fault. Origin: polls are 1 ms apart.
const MAX_WAIT_PER_POLL: Duration = Duration::from_millis(5);
/// Maximum number of links per peer. The oldest is closed first, since a killed and restarted node
/// leaves a stale one. Origin: both ends dial at once, and reconnect before the old links close.
const MAX_PER_PEER: usize = 4;

#[derive(Debug)]
pub(super) struct Links {
    rules: FrameRules,
    events: Events,
    max: usize,
    n_opened: u64,
    open: BTreeMap<u64, Open>,
    /// An index of `open`, since a hub sends each broadcast to hundreds of peers.
    by_peer: BTreeSet<(PublicKey, u64)>,
}

#[derive(Debug)]
struct Open {
    peer: PublicKey,
    since: Instant,
    link: Link,
    /// Whether all frames were written, so that the link only lingers for the peer's last frames.
    is_flushed: bool,
    progress: Progress,
}

/// The send progress of a congested link.
#[derive(Debug)]
struct Progress {
    n_written: u64,
    polled_at: Instant,
    /// The time without progress.
    waited: Duration,
}

impl Progress {
    fn new(now: Instant) -> Self {
        Self { n_written: 0, polled_at: now, waited: Duration::ZERO }
    }

    /// Records the number of frames written, and returns whether to keep waiting for the peer.
    fn poll(&mut self, n_written: u64, now: Instant) -> bool {
        let since = now.duration_since(self.polled_at).min(MAX_WAIT_PER_POLL);
        let waited = if n_written == self.n_written { self.waited + since } else { Duration::ZERO };
        *self = Self { n_written, polled_at: now, waited };
        waited < BACKPRESSURE_TIMEOUT
    }
}

impl Links {
    pub(super) fn new(rules: FrameRules, events: Events, max_retained: usize) -> Self {
        let max = max_retained + SPARE_LINKS;
        Self { rules, events, max, n_opened: 0, open: BTreeMap::new(), by_peer: BTreeSet::new() }
    }

    /// Opens a link whose streams start with `topic`, and returns its number.
    pub(super) fn open(
        &mut self,
        peer: PublicKey,
        shared_connection: Arc<SharedConnection>,
        topic: TopicId,
    ) -> u64 {
        while self.links_to(&peer).count() >= MAX_PER_PEER {
            self.close_oldest_of(&peer);
        }
        self.n_opened += 1;
        let link = Link::open(self.n_opened, shared_connection, self.rules, self.events.clone());
        link.topic.send_replace(topic);
        let now = Instant::now();
        let open = Open { peer, since: now, link, is_flushed: false, progress: Progress::new(now) };
        self.open.insert(self.n_opened, open);
        self.by_peer.insert((peer, self.n_opened));
        self.n_opened
    }

    fn close_oldest_of(&mut self, peer: &PublicKey) {
        let Some(oldest) = self.links_to(peer).next().map(|(number, _)| number) else { return };
        self.by_peer.remove(&(*peer, oldest));
        if let Some(open) = self.open.remove(&oldest) {
            open.link.close(End::Closed);
        }
    }

    /// Passes a stream to the link over `shared_connection`. Returns the stream if there is none.
    pub(super) fn read(
        &self,
        shared_connection: &Arc<SharedConnection>,
        frames: Frames,
    ) -> Option<Frames> {
        match self.open.values().find(|open| open.link.is_over(shared_connection)) {
            Some(open) => {
                open.link.read(frames);
                None
            }
            None => Some(frames),
        }
    }

    /// Returns whether another link to `peer` may be opened.
    pub(super) fn has_capacity_for(&self, peer: &PublicKey) -> bool {
        self.open.len() < self.max || self.links_to(peer).count() >= MAX_PER_PEER
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.links_to(peer).next().is_some()
    }

    /// Returns the totals of the open links to `peer`.
    pub(super) fn counters(&self, peer: &PublicKey) -> LinkCounters {
        let mut total = LinkCounters::default();
        self.links_to(peer).for_each(|(_, link)| link.count(&mut total));
        total
    }

    /// Returns the path and the round-trip time of the link in use.
    pub(super) fn route(&self, peer: &PublicKey) -> Option<id_client::Route> {
        self.in_use(peer)?.1.route()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn peer_of(&self, number: u64) -> Option<PublicKey> {
        self.open.get(&number).map(|open| open.peer)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Link> {
        self.open.get(&number).map(|open| &open.link)
    }

    /// Sets the number of neighbours that may be retained.
    pub(super) fn set_max_retained(&mut self, max_retained: usize) {
        self.max = max_retained + SPARE_LINKS;
    }

    fn links_to(&self, peer: &PublicKey) -> impl DoubleEndedIterator<Item = (u64, &Link)> {
        let numbers = self.by_peer.range((*peer, 0)..=(*peer, u64::MAX));
        numbers.filter_map(|(_, number)| Some((*number, &self.open.get(number)?.link)))
    }

    /// Returns the link that carries frames to `peer`: the newest, as in iroh-gossip.
    fn in_use(&self, peer: &PublicKey) -> Option<(u64, &Link)> {
        self.links_to(peer).rfind(|(_, link)| link.is_writable())
    }

    /// Sends `peer` its observed address, if that has changed on the link in use.
    pub(super) fn report_addr(&mut self, peer: &PublicKey) {
        let number = self.in_use(peer).map(|(number, _)| number);
        if let Some(open) = number.and_then(|number| self.open.get_mut(&number)) {
            open.link.report_addr();
        }
    }

    pub(super) fn can_send_to(&self, peer: &PublicKey) -> bool {
        self.in_use(peer).is_some()
    }

    /// Queues a frame for `peer`. Returns the frame if the queue is full.
    ///
    /// A digest also goes to older links with another address. Such a link may lead to a second node
    /// with the peer's key, which would otherwise hear nothing, and never learn of the first.
    pub(super) fn send(&self, peer: &PublicKey, frame: Vec<u8>) -> Result<(), Vec<u8>> {
        let Some((newest, link)) = self.in_use(peer) else { return Ok(()) };
        let is_digest = || matches!(Notice::from_frame(&frame), Some(Notice::Digest(_)));
        for (_, older) in self.links_to(peer).take_while(|(number, _)| *number < newest) {
            if is_digest() && older.remote_addr() != link.remote_addr() {
                let _ = older.send(frame.clone());
            }
        }
        link.send(frame)
    }

    /// Returns whether `peer` has a link in use that is not congested.
    pub(super) fn keeps_up(&self, peer: &PublicKey) -> bool {
        self.in_use(peer).is_some_and(|(_, link)| !link.is_congested())
    }

    /// Returns whether any link is congested but making progress.
    pub(super) fn has_backpressure(&mut self, now: Instant) -> bool {
        let congested = self.open.values_mut().filter(|open| open.link.is_congested());
        // No short circuit: all links are polled, so that their waits run concurrently.
        let are_waited_for = congested.map(|open| open.progress.poll(open.link.n_written(), now));
        are_waited_for.filter(|is_waited_for| *is_waited_for).count() > 0
    }

    /// Removes a link. Returns whether it was the one in use.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        let Some(peer) = self.peer_of(number) else { return false };
        let was_in_use = self.in_use(&peer).is_some_and(|(newest, _)| newest == number);
        self.open.remove(&number);
        self.by_peer.remove(&(peer, number));
        was_in_use
    }

    /// Marks a link as flushed.
    pub(super) fn mark_flushed(&mut self, number: u64) {
        if let Some(open) = self.open.get_mut(&number) {
            open.is_flushed = true;
        }
    }

    /// Drops all flushed links.
    pub(super) fn close_flushed(&mut self) {
        self.open.retain(|_, open| !open.is_flushed);
        self.by_peer.retain(|(_, number)| self.open.contains_key(number));
    }

    /// Finishes the links that match `filter`, which gets their peer and opening time.
    pub(super) fn finish(&mut self, filter: impl Fn(&PublicKey, Instant) -> bool) {
        let matching = self.open.values_mut().filter(|open| filter(&open.peer, open.since));
        matching.for_each(|open| open.link.finish());
    }

    /// Closes the links to `peer` that are older than `newest`, if `newest` was opened later than
    /// `after`. Returns whether it was.
    pub(super) fn close_before(&mut self, newest: u64, peer: &PublicKey, after: Instant) -> bool {
        let is_later = self.open.get(&newest).is_some_and(|open| open.since > after);
        while is_later && self.links_to(peer).next().is_some_and(|(oldest, _)| oldest < newest) {
            self.close_oldest_of(peer);
        }
        is_later
    }

    pub(super) fn close(&self, end: End, filter: impl Fn(&PublicKey) -> bool) {
        let matching = self.open.values().filter(|open| filter(&open.peer));
        matching.for_each(|open| open.link.close(end));
    }

    pub(super) fn close_all(&mut self) {
        self.by_peer.clear();
        std::mem::take(&mut self.open).into_values().for_each(|open| open.link.close(End::Closed));
    }
}
