//! The open links of a topic, by number and by peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::iroh_base::PublicKey;
use tokio::time::Instant;

use super::{
    link::{End, Events, Link},
    shared_connection::{Frames, SharedConnection},
    wire::Rules,
};

/// Most gossip connections besides one for each retained neighbour. Origin: gossip keeps 5 neighbours, and a
/// few more while it looks for others; the rest is room for a crowd that joins at once.
const SPARE_LINKS: usize = 128;
/// How long a peer that is behind may take nothing and still be waited for. Origin: a guess; a round trip of a
/// continent.
const WAITED_FOR: Duration = Duration::from_millis(100);
/// Most that a look adds to the time waited. If it comes later, this process had no processor time, and the peer no
/// chance. Origin: looks come each millisecond.
const MAX_PER_LOOK: Duration = Duration::from_millis(5);
/// Most of them to one peer, of which the oldest goes first: a node that was killed and comes back leaves one
/// that nobody closes, and it is the newest that leads to it. Origin: both dial at once, and reconnect before
/// the old one is gone.
const MAX_PER_PEER: usize = 4;

#[derive(Debug)]
pub(super) struct Links {
    rules: Rules,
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
    /// Whether its peer has all that there was for it, and only its own last words are waited for.
    is_flushed: bool,
    progress: Progress,
}

/// How a peer that is behind gets on.
#[derive(Debug)]
struct Progress {
    n_taken: u64,
    looked_at: Instant,
    /// How long it has taken nothing.
    waited: Duration,
}

impl Progress {
    fn new(now: Instant) -> Self {
        Self { n_taken: 0, looked_at: now, waited: Duration::ZERO }
    }

    /// Whether the peer is still worth waiting for, now that it has taken `n_taken` frames.
    fn look(&mut self, n_taken: u64, now: Instant) -> bool {
        let since = now.duration_since(self.looked_at).min(MAX_PER_LOOK);
        let waited = if n_taken == self.n_taken { self.waited + since } else { Duration::ZERO };
        *self = Self { n_taken, looked_at: now, waited };
        waited < WAITED_FOR
    }
}

impl Links {
    pub(super) fn new(rules: Rules, events: Events, max_retained: usize) -> Self {
        let max = max_retained + SPARE_LINKS;
        Self { rules, events, max, n_opened: 0, open: BTreeMap::new(), by_peer: BTreeSet::new() }
    }

    pub(super) fn open(&mut self, peer: PublicKey, shared_connection: Arc<SharedConnection>) {
        while self.of(&peer).count() >= MAX_PER_PEER {
            self.close_oldest_of(&peer);
        }
        self.n_opened += 1;
        let link = Link::open(self.n_opened, shared_connection, self.rules, self.events.clone());
        let now = Instant::now();
        let open = Open { peer, since: now, link, is_flushed: false, progress: Progress::new(now) };
        self.open.insert(self.n_opened, open);
        self.by_peer.insert((peer, self.n_opened));
    }

    fn close_oldest_of(&mut self, peer: &PublicKey) {
        let Some(oldest) = self.of(peer).next().map(|(number, _)| number) else { return };
        self.by_peer.remove(&(*peer, oldest));
        if let Some(open) = self.open.remove(&oldest) {
            open.link.close(End::Closed);
        }
    }

    /// Has a stream read that came over `shared_connection`; returns it if no link is over that.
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

    /// Whether one more may be opened to `peer`.
    pub(super) fn have_room_for(&self, peer: &PublicKey) -> bool {
        self.open.len() < self.max || self.of(peer).count() >= MAX_PER_PEER
    }

    pub(super) fn have(&self, peer: &PublicKey) -> bool {
        self.of(peer).next().is_some()
    }

    /// How many packets have come from `peer` over those that are open.
    pub(super) fn n_received(&self, peer: &PublicKey) -> u64 {
        self.of(peer).map(|(_, link)| link.n_received()).sum()
    }

    pub(super) fn are_none(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn peer_of(&self, number: u64) -> Option<PublicKey> {
        self.open.get(&number).map(|open| open.peer)
    }

    fn of(&self, peer: &PublicKey) -> impl DoubleEndedIterator<Item = (u64, &Link)> {
        let numbers = self.by_peer.range((*peer, 0)..=(*peer, u64::MAX));
        numbers.filter_map(|(_, number)| Some((*number, &self.open.get(number)?.link)))
    }

    /// The one that frames for `peer` go over: the newest, as in iroh-gossip.
    fn in_use(&self, peer: &PublicKey) -> Option<(u64, &Link)> {
        self.of(peer).rfind(|(_, link)| link.takes_frames())
    }

    /// Sends `peer` the address at which it is seen, if that is news on the link in use.
    pub(super) fn report_addr(&mut self, peer: &PublicKey) {
        let number = self.in_use(peer).map(|(number, _)| number);
        if let Some(open) = number.and_then(|number| self.open.get_mut(&number)) {
            open.link.report_addr();
        }
    }

    pub(super) fn can_send_to(&self, peer: &PublicKey) -> bool {
        self.in_use(peer).is_some()
    }

    /// Sends `frame`, unless too many wait for `peer` already; then it comes back.
    pub(super) fn send(&self, peer: &PublicKey, frame: Vec<u8>) -> Result<(), Vec<u8>> {
        self.in_use(peer).map_or(Ok(()), |(_, link)| link.send(frame))
    }

    /// Whether `peer` takes what it is sent.
    pub(super) fn keeps_up(&self, peer: &PublicKey) -> bool {
        self.in_use(peer).is_some_and(|(_, link)| !link.is_behind())
    }

    /// Whether a peer is far behind with what it is sent, and catches up.
    pub(super) fn are_busy(&mut self, now: Instant) -> bool {
        let behind = self.open.values_mut().filter(|open| open.link.is_behind());
        // Each is looked at, so that their waits count at the same time.
        let are_waited_for = behind.map(|open| open.progress.look(open.link.n_taken(), now));
        are_waited_for.filter(|is_waited_for| *is_waited_for).count() > 0
    }

    /// Forgets a link; whether it was the one in use.
    pub(super) fn remove(&mut self, number: u64) -> bool {
        let Some(peer) = self.peer_of(number) else { return false };
        let was_in_use = self.in_use(&peer).is_some_and(|(newest, _)| newest == number);
        self.open.remove(&number);
        self.by_peer.remove(&(peer, number));
        was_in_use
    }

    /// Notes that a link's peer has all that there was for it.
    pub(super) fn note_flushed(&mut self, number: u64) {
        if let Some(open) = self.open.get_mut(&number) {
            open.is_flushed = true;
        }
    }

    /// Closes those whose peers have all that there was for them.
    pub(super) fn close_flushed(&mut self) {
        self.open.retain(|_, open| !open.is_flushed);
        self.by_peer.retain(|(_, number)| self.open.contains_key(number));
    }

    /// Nothing more will be sent over those that are `wanted`, by their peer and when they were opened.
    pub(super) fn finish(&mut self, wanted: impl Fn(&PublicKey, Instant) -> bool) {
        let wanted = self.open.values_mut().filter(|open| wanted(&open.peer, open.since));
        wanted.for_each(|open| open.link.finish());
    }

    /// Closes the links to a peer that are older than `newest`, if that one was opened later than `after`. Returns whether it was.
    pub(super) fn close_before(&mut self, newest: u64, peer: &PublicKey, after: Instant) -> bool {
        let is_later = self.open.get(&newest).is_some_and(|open| open.since > after);
        while is_later && self.of(peer).next().is_some_and(|(oldest, _)| oldest < newest) {
            self.close_oldest_of(peer);
        }
        is_later
    }

    pub(super) fn close(&self, end: End, wanted: impl Fn(&PublicKey) -> bool) {
        let those = self.open.values().filter(|open| wanted(&open.peer));
        those.for_each(|open| open.link.close(end));
    }

    pub(super) fn close_all(&mut self) {
        self.by_peer.clear();
        std::mem::take(&mut self.open).into_values().for_each(|open| open.link.close(End::Closed));
    }
}
