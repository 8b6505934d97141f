//! Plans the requests for missing tag sets: when, from which peer, and in which batches.
//!
//! The first source is the peer that delivered the announcement, which responds as soon as it has
//! the set itself. Sets thus follow the broadcast tree: they pass NATs as gossip does, and an author
//! serves only its neighbours. After a failure, the other neighbours and the author are tried in
//! rounds, with exponential backoff.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{
    SignedAnnouncement, TagDigest, TagSet,
    iroh_base::PublicKey,
    limits::{MAX_REQUESTED_SETS, MAX_TAGS_WAIT},
};

use super::slots::N_SLOTS;
use crate::{
    Bucket, PeerBuckets, Rate, make_room,
    membership::{
        SyncEnd, Table,
        announce::jitter,
        dials::ABANDON_AFTER,
        liveness::lanes::Lanes,
        neighbours::Neighbours,
        table::budgets::{DIALS, MAX_BUDGETED_PEERS},
    },
    with_jitter,
};

/// How long a set waits for others to share its request. Origin: a guess; the entries of a page
/// arrive within it.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// Maximum number of requests in flight. Origin: the retries, and two for each neighbour.
const MAX_IN_FLIGHT: usize = 16;
/// The same for one deliverer, and for all retries. Origin: together they leave room for a sync and
/// a probe within the eight connections that a node accepts from one caller.
const MAX_PER_DELIVERER: usize = 2;
const MAX_RETRIES: usize = 3;
/// The rate of requests. Origin: below the rate at which a node serves one caller.
const REQUESTS: Rate = Rate { burst: 16, gap: Duration::from_millis(50) };
/// The rate of requested sets on a public network. Origin: the burst fills all slots; authors that
/// keep changing their tags then cause at most 150 kB/s.
const PUBLIC_SETS: Rate = Rate { burst: N_SLOTS as u32, gap: Duration::from_millis(30) };
/// Maximum number of sources in one round. Origin: the active view, and the author.
const MAX_SOURCES: usize = 6;
/// How many sources are tried before the author. Origin: the deliverer and one more neighbour; each
/// costs round trips, while an author behind NAT costs a timeout.
const BEFORE_AUTHOR: usize = 2;
/// The pause after the first round, and the longest one. Origin: guesses; a set that no peer has
/// then costs 80 B/s.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// How long a peer that serves no sets is skipped. Origin: it needs an upgrade.
const NO_SOURCE_FOR: Duration = Duration::from_secs(600);
/// Maximum number of such peers that are remembered. Origin: several active views.
const MAX_NO_SOURCES: usize = 32;
/// How many due retries are examined for one batch. Origin: four batches.
const MAX_EXAMINED: usize = 4 * MAX_REQUESTED_SETS;

/// A request that the driver must send. It reports the sets, and then the end exactly once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagRequest {
    /// The number by which the driver reports the results.
    pub id: u64,
    /// The peer that gets the request.
    pub source: PublicKey,
    /// The author and digest of each requested set of tags.
    pub wanted: Vec<(PublicKey, TagDigest)>,
    /// How long the source should wait for sets that it lacks.
    pub wait: Duration,
}

/// An announcement whose set is missing, and the ways to obtain it.
#[derive(Debug, Clone)]
pub(super) struct Missing {
    pub(super) announcement: SignedAnnouncement,
    pub(super) digest: TagDigest,
    /// The peer that delivered the announcement, unless it serves no requests.
    pub(super) deliverer: Option<PublicKey>,
    pub(super) author_dial: AuthorDial,
}

/// Whether an author that is not a neighbour may be dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AuthorDial {
    Allowed,
    /// A failure is charged to this introducer.
    ChargedTo(PublicKey),
    Forbidden,
}

#[derive(Debug)]
struct Fetch {
    missing: Missing,
    /// The sources of the current round.
    tried: Vec<PublicKey>,
    n_rounds: u32,
    /// The id of its last request, which is in flight unless the fetch is queued.
    request: Option<u64>,
}

/// A queue with its own limit of requests in flight, so that a slow source delays no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Deliverer(PublicKey),
    Retries,
}

#[derive(Debug)]
struct InFlight {
    lane: Lane,
    source: PublicKey,
    since: Duration,
    /// The announcements whose sets have yet to arrive. Newer ones may have replaced them.
    awaited: Vec<SignedAnnouncement>,
    /// The introducer that paid for the dial.
    charged: Option<PublicKey>,
}

#[derive(Debug)]
pub(super) struct TagFetches {
    me: PublicKey,
    /// By author.
    fetches: BTreeMap<PublicKey, Fetch>,
    /// The queued authors.
    lanes: Lanes<Lane>,
    in_flight: BTreeMap<u64, InFlight>,
    next_id: u64,
    /// Peers that serve no sets, and until when they are skipped.
    no_sources: BTreeMap<PublicKey, Duration>,
    requests: Bucket,
    /// Charged only on a public network.
    sets: Bucket,
    /// The failed dials of each introducer's authors, whose addresses may be a third party's.
    author_dials: PeerBuckets<1>,
}

impl TagFetches {
    pub(super) fn new(me: PublicKey) -> Self {
        Self {
            me,
            fetches: BTreeMap::new(),
            lanes: Lanes::default(),
            in_flight: BTreeMap::new(),
            next_id: 0,
            no_sources: BTreeMap::new(),
            requests: Bucket::default(),
            sets: Bucket::default(),
            author_dials: PeerBuckets::new(MAX_BUDGETED_PEERS),
        }
    }

    /// Starts fetching a set. A fetch of the same set continues with its backoff.
    pub(super) fn want(&mut self, missing: Missing, now: Duration) {
        let author = missing.announcement.node_id;
        let same = self.fetches.get_mut(&author).filter(|it| it.missing.digest == missing.digest);
        if let Some(fetch) = same {
            fetch.missing = missing;
            return;
        }
        let deliverer = missing.deliverer.filter(|it| *it == author || self.is_source(it, now));
        let (lane, due) = (deliverer.map_or(Lane::Retries, Lane::Deliverer), now + BATCH_DELAY);
        self.fetches
            .insert(author, Fetch { missing, tried: Vec::new(), n_rounds: 0, request: None });
        self.lanes.insert(author, lane, due);
    }

    /// Stops fetching the author's sets.
    pub(super) fn cancel(&mut self, author: &PublicKey) {
        self.lanes.remove(author);
        if self.fetches.remove(author).is_some() {
            self.stop_awaiting(author, u64::MAX);
        }
    }

    /// Records a new neighbour, which may have been restarted or upgraded.
    pub(super) fn on_neighbour_up(&mut self, peer: &PublicKey) {
        self.no_sources.remove(peer);
    }

    /// Returns when [`Self::start`] next has work to do.
    pub(super) fn due(&self) -> Option<Duration> {
        let (due, _) = self.next_lane()?;
        let refilled = |bucket: &Bucket, rate| bucket.next_in(rate, Duration::ZERO);
        Some(due.max(refilled(&self.requests, REQUESTS)).max(refilled(&self.sets, PUBLIC_SETS)))
    }

    /// Starts a request if one is due.
    pub(super) fn start(
        &mut self,
        neighbours: &Neighbours,
        table: &Table,
        is_public: bool,
        now: Duration,
    ) -> Option<TagRequest> {
        let overdue =
            self.in_flight.first_key_value().filter(|it| now >= it.1.since + ABANDON_AFTER);
        if let Some((&id, _)) = overdue {
            self.on_ended(id, SyncEnd::Failed, now);
        }
        while self.due()? <= now {
            let (_, lane) = self.next_lane()?;
            let max = MAX_REQUESTED_SETS.min(self.sets.left(PUBLIC_SETS, now) as usize);
            let batch = match lane {
                Lane::Deliverer(source) => {
                    Some((source, self.lanes.lane(lane).take(max).map(|it| it.1).collect()))
                }
                Lane::Retries => self.retries(neighbours, table, max, now),
            };
            if let Some((source, authors)) = batch {
                if is_public {
                    authors.iter().for_each(|_| _ = self.sets.take(PUBLIC_SETS, now));
                }
                return Some(self.request(lane, source, &authors, neighbours, now));
            }
        }
        None
    }

    /// Handles a set of a response. Returns the requested announcements that sign it, with the set
    /// attached.
    pub(super) fn on_set(&mut self, id: u64, set: &TagSet) -> Vec<SignedAnnouncement> {
        let Some(request) = self.in_flight.get_mut(&id) else { return Vec::new() };
        let complete: Vec<_> =
            request.awaited.iter().filter_map(|it| it.with_tag_set(set)).collect();
        if let Some(introducer) = request.charged.take_if(|_| !complete.is_empty()) {
            self.author_dials.give_back(&introducer, 0, DIALS);
        }
        // An older set that arrives later must not replace this one.
        complete.iter().for_each(|it| self.stop_awaiting(&it.node_id, it.seq));
        complete
    }

    /// Handles the end of a request, and queues the sets that are still missing.
    pub(super) fn on_ended(&mut self, id: u64, end: SyncEnd, now: Duration) {
        let Some(InFlight { source, awaited, .. }) = self.in_flight.remove(&id) else { return };
        if end == SyncEnd::NoSource {
            make_room(&mut self.no_sources, MAX_NO_SOURCES, &source, |until| *until);
            self.no_sources.insert(source, now + NO_SOURCE_FOR);
        }
        for author in awaited.iter().map(|it| it.node_id) {
            if self.fetches.get(&author).is_some_and(|it| it.request == Some(id)) {
                self.lanes.insert(author, Lane::Retries, now);
            }
        }
    }

    /// Returns the lane that is due first, among those that may start another request.
    fn next_lane(&self) -> Option<(Duration, Lane)> {
        let has_room = |lane: &Lane| {
            let max = if *lane == Lane::Retries { MAX_RETRIES } else { MAX_PER_DELIVERER };
            self.in_flight.len() < MAX_IN_FLIGHT
                && self.in_flight.values().filter(|it| it.lane == *lane).count() < max
        };
        self.lanes.heads().map(|(due, lane, _)| (due, lane)).filter(|it| has_room(&it.1)).min()
    }

    /// Returns the next source of the first retry, and the due retries that share it. If the first
    /// has no source left, its round ends instead.
    fn retries(
        &mut self,
        neighbours: &Neighbours,
        table: &Table,
        max: usize,
        now: Duration,
    ) -> Option<(PublicKey, Vec<PublicKey>)> {
        let (_, first) = self.lanes.lane(Lane::Retries).next()?;
        let Some(source) = self.next_source(&first, neighbours, table, now) else {
            self.end_round(first, now);
            return None;
        };
        let due = self.lanes.lane(Lane::Retries).take_while(|it| it.0 <= now + BATCH_DELAY);
        let shares_source =
            |it: &PublicKey| self.next_source(it, neighbours, table, now) == Some(source);
        let authors = due.take(MAX_EXAMINED).map(|it| it.1).filter(shares_source);
        Some((source, authors.take(max).collect()))
    }

    fn next_source(
        &self,
        author: &PublicKey,
        neighbours: &Neighbours,
        table: &Table,
        now: Duration,
    ) -> Option<PublicKey> {
        let Fetch { missing, tried, n_rounds, .. } = self.fetches.get(author)?;
        let may_dial = match missing.author_dial {
            _ if neighbours.contains(author) => true,
            AuthorDial::Allowed => true,
            AuthorDial::ChargedTo(by) => self.author_dials.left(&by, 0, DIALS, now) > 0,
            AuthorDial::Forbidden => false,
        };
        let author = Some(*author).filter(|it| may_dial && !tried.contains(it));
        // Each round starts at another neighbour, since a hub has more than a round takes.
        let all = neighbours.all();
        let turn = all.iter().cycle().skip(*n_rounds as usize * MAX_SOURCES % all.len().max(1));
        let heard = turn.take(all.len()).filter(|it| neighbours.is_heard(it) && table.contains(it));
        let mut relays = missing.deliverer.iter().chain(heard).copied();
        let relay = relays.find(|it| self.is_source(it, now) && !tried.contains(it));
        match tried.len() {
            ..BEFORE_AUTHOR => relay.or(author),
            BEFORE_AUTHOR..MAX_SOURCES => author.or(relay),
            MAX_SOURCES.. => None,
        }
    }

    fn end_round(&mut self, author: PublicKey, now: Duration) {
        let Some(fetch) = self.fetches.get_mut(&author) else { return };
        let pause = FIRST_PAUSE.saturating_mul(1 << fetch.n_rounds.min(16)).min(MAX_PAUSE);
        fetch.tried.clear();
        fetch.n_rounds = fetch.n_rounds.saturating_add(1);
        // The jitter is the node's, so that sets that failed together stay in one batch.
        let due = now + with_jitter(pause, jitter::of_node(&self.me));
        self.lanes.insert(author, Lane::Retries, due);
    }

    fn request(
        &mut self,
        lane: Lane,
        source: PublicKey,
        authors: &[PublicKey],
        neighbours: &Neighbours,
        now: Duration,
    ) -> TagRequest {
        let id = self.next_id;
        self.next_id += 1;
        self.requests.take(REQUESTS, now);
        let (mut wanted, mut awaited, mut charged) = (Vec::new(), Vec::new(), None);
        for author in authors {
            self.lanes.remove(author);
            let Some(fetch) = self.fetches.get_mut(author) else { continue };
            fetch.request = Some(id);
            fetch.tried.push(source);
            wanted.push((*author, fetch.missing.digest));
            awaited.push(fetch.missing.announcement.clone());
            if let AuthorDial::ChargedTo(introducer) = fetch.missing.author_dial
                && *author == source
                && !neighbours.contains(author)
            {
                self.author_dials.take(introducer, 0, DIALS, now);
                charged = Some(introducer);
            }
        }
        self.in_flight.insert(id, InFlight { lane, source, since: now, awaited, charged });
        // Only a deliverer is certain to be ahead of this node; others may be waiting for it.
        let wait = if lane == Lane::Retries { Duration::ZERO } else { MAX_TAGS_WAIT };
        TagRequest { id, source, wanted, wait }
    }

    fn is_source(&self, peer: &PublicKey, now: Duration) -> bool {
        self.no_sources.get(peer).is_none_or(|until| now >= *until)
    }

    /// Ignores the responses for the author's announcements up to `seq`.
    fn stop_awaiting(&mut self, author: &PublicKey, seq: u64) {
        for request in self.in_flight.values_mut() {
            request.awaited.retain(|it| it.node_id != *author || it.seq > seq);
        }
    }

    /// Asserts that each fetch is queued or in flight, and returns the authors.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) -> impl Iterator<Item = &PublicKey> {
        assert!(self.in_flight.len() <= MAX_IN_FLIGHT);
        for (author, fetch) in &self.fetches {
            assert!(fetch.tried.len() <= MAX_SOURCES);
            let request = fetch.request.and_then(|id| self.in_flight.get(&id));
            let is_awaited =
                request.is_some_and(|it| it.awaited.iter().any(|it| it.node_id == *author));
            assert_ne!(is_awaited, self.lanes.places().contains_key(author));
        }
        assert!(self.lanes.places().keys().all(|author| self.fetches.contains_key(author)));
        self.fetches.keys()
    }
}
