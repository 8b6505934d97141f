//! The crawl as a deterministic sans-IO state machine.

mod cache;
mod edges;
mod entries;
mod held;
mod retry;
mod tags;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    num::NonZeroUsize,
    sync::Arc,
    time::Duration,
};

use id_proto::{
    Network, NetworkTag, SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};

#[cfg(test)]
pub(super) use entries::MAX_FORGED;

use self::{held::BaselineCache, tags::MissingTags};
use crate::{
    AddressPolicy, AskError, FailKind,
    crawl::{
        event::CrawlEvent,
        eviction_tree::EvictionTree,
        frontier::{Claim, Frontier, Number, Outcome, Position},
        limits::{Depth, Limits, MAX_PARKED},
        past::{Answer, Recording},
        peer::{InFlight, Progress, Visit},
        peers::Peers,
        report::{CrawlReport, CrawledPeer, StopReason},
    },
    transport::Route,
};

/// The crawler's own peer number, for responses that list it.
const OWN_NUMBER: Number = 0;

/// A bounded breadth-first crawl as a deterministic state machine, without I/O or a clock.
///
/// [`crate::Crawl`] or a simulation drives it:
///
/// 1. Call [`Self::poll`] until it returns `None`, and send each request.
/// 2. Report the results, in any order across peers, to [`Self::on_slow`], [`Self::on_connected`],
///    [`Self::on_paths`], [`Self::on_page`] and [`Self::on_done`], and cached responses to
///    [`Self::on_recalled`]. To verify a page on another thread, use [`Self::look_at`] and
///    [`Self::on_checked_page`].
/// 3. When [`Self::is_done`], call [`Self::finish`].
///
/// Input for a peer without a request in flight is ignored.
#[derive(Debug)]
pub(crate) struct CrawlState {
    limits: Limits,
    /// The tags of the network's current and other secrets.
    network_tags: Arc<[NetworkTag]>,
    is_private: bool,
    /// The responders that have proved the secret, and may therefore list entries with any tag.
    vouching: BTreeSet<PublicKey>,
    own_id: Option<PublicKey>,
    peers: Peers,
    /// The last peer number assigned. Numbers of evicted peers are not reused.
    last_number: Number,
    frontier: Frontier,
    eviction: EvictionTree,
    n_in_flight: usize,
    /// Number of requests in flight that have freed their concurrency slot.
    n_parked: usize,
    /// Peers that failed transiently, to be retried at the end.
    queue_retry: VecDeque<PublicKey>,
    /// Whether a peer was dropped or evicted because of [`Limits::max_peers`].
    has_overflowed: bool,
    stopped_by: Option<StopReason>,
    address_policy: AddressPolicy,
    /// A further filter for announced addresses, which is asked once for each dial.
    pub(super) is_routed: fn(&TransportAddr) -> bool,
    /// Further addresses of peers, which the caller vouches for.
    pub(super) paths: BTreeMap<PublicKey, SocketAddr>,
    /// Failure events of peers that `poll` skipped.
    undialled: Vec<CrawlEvent>,
    /// The recorded edges of each responder: the listed peer, and the entry's age in seconds.
    named: BTreeMap<Number, Vec<(Number, u32)>>,
    /// Number of recorded edges, including those of requests in flight.
    n_edges: usize,
    /// Number of edges dropped because of [`Limits::max_edges`].
    n_edges_left_out: u64,
    /// The recorded responses, for use by a later crawl.
    kept: BTreeMap<PublicKey, Answer>,
    /// Remaining capacity for entries of recorded responses.
    room_for_named: usize,
    missing_tags: MissingTags,
    baseline: BaselineCache,
}

/// A request that the driver must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ask {
    /// The peer, with its allowed announced addresses and any given with a seed. It may have none,
    /// in which case the transport must look it up.
    pub(crate) peer: EndpointAddr,
    /// Hops from the seeds.
    pub(crate) depth: u32,
    /// The attempt's number, starting at 1.
    pub(crate) attempt: u8,
}

impl CrawlState {
    /// Creates a crawl from `seeds`, which count towards [`Limits::max_peers`].
    ///
    /// Entries with a tag other than `network_tag` are rejected. A node that crawls its own network
    /// passes `own_id`, which is neither queried nor listed.
    pub(crate) fn new(
        seeds: impl IntoIterator<Item = EndpointAddr>,
        limits: Limits,
        network_tag: NetworkTag,
        own_id: Option<PublicKey>,
    ) -> Self {
        let mut state = Self {
            limits,
            network_tags: [network_tag].into(),
            is_private: false,
            vouching: BTreeSet::new(),
            own_id,
            peers: Peers::default(),
            last_number: OWN_NUMBER,
            frontier: Frontier::default(),
            eviction: EvictionTree::default(),
            n_in_flight: 0,
            n_parked: 0,
            queue_retry: VecDeque::new(),
            has_overflowed: false,
            stopped_by: None,
            address_policy: AddressPolicy::anything(),
            is_routed: |_| true,
            paths: BTreeMap::new(),
            undialled: Vec::new(),
            named: BTreeMap::new(),
            n_edges: 0,
            n_edges_left_out: 0,
            kept: BTreeMap::new(),
            room_for_named: 0,
            missing_tags: MissingTags::default(),
            baseline: BaselineCache::default(),
        };
        seeds.into_iter().for_each(|seed| state.add_seed(seed));
        state
    }

    /// Accepts entries with any of the tags of `network`.
    pub(crate) fn network(self, network: &Network) -> Self {
        Self { network_tags: network.tags().into(), is_private: network.is_private(), ..self }
    }

    /// Records that `from` has proved the secret.
    pub(crate) fn on_vouched(&mut self, from: PublicKey) {
        self.vouching.insert(from);
    }

    /// Sets the filter for announced addresses. By default all are allowed.
    ///
    /// Addresses given with seeds bypass it, and a seed that announces local addresses opens their
    /// scopes.
    pub(crate) fn address_policy(self, policy: AddressPolicy) -> Self {
        Self { address_policy: policy, ..self }
    }

    /// Returns the next request to send, if the limits allow one now.
    ///
    /// A peer whose addresses are all forbidden is skipped, and fails with
    /// [`FailKind::ForbiddenAddress`]; see [`CrawlState::undialled`].
    pub(crate) fn poll(&mut self) -> Option<Ask> {
        loop {
            if self.stopped_by.is_some() || self.is_busy() {
                return None;
            }
            let id = match self.frontier.pop() {
                Some(position) => self.begin(position),
                None => self.begin_retry()?,
            };
            let peer = self.peers.get_mut(&id).expect("the peer is known");
            peer.report.attempts += 1;
            peer.seed_addrs.extend(self.paths.get(&id).copied().map(TransportAddr::Ip));
            peer.dial(|addr| self.address_policy.allows(addr) && (self.is_routed)(addr));
            self.n_in_flight += 1;
            match peer.endpoint_addr(&self.address_policy) {
                Some(addr) => {
                    let CrawledPeer { depth, attempts, .. } = peer.report;
                    return Some(Ask { peer: addr, depth, attempt: attempts });
                }
                None => self.forbid(id),
            }
        }
    }

    /// Returns whether all concurrency slots are in use.
    pub(super) fn is_busy(&self) -> bool {
        self.n_in_flight - self.n_parked >= self.limits.concurrency.get()
    }

    /// Sets the number of concurrency slots.
    pub(super) fn set_concurrency(&mut self, concurrency: NonZeroUsize) {
        self.limits.concurrency = concurrency;
    }

    /// Marks a dequeued peer as in flight.
    fn begin(&mut self, position: Position) -> PublicKey {
        let id = *self.peers.numbered(position.peer).expect("the peer is known").id();
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let recording = (self.room_for_named > 0).then(Recording::default);
        peer.progress = Progress::InFlight(Box::new(InFlight::new(position, recording)));
        self.eviction.keep(position.peer);
        id
    }

    /// Takes the events of the peers that [`CrawlState::poll`] skipped.
    pub(crate) fn undialled(&mut self) -> Vec<CrawlEvent> {
        std::mem::take(&mut self.undialled)
    }

    /// Reports that the dial to `from` is slow.
    ///
    /// The request continues, but frees its concurrency slot unless [`MAX_PARKED`] others have.
    /// With unlimited depth, deeper levels stop waiting for it.
    pub(crate) fn on_slow(&mut self, from: PublicKey) {
        let peer = self.peers.get(&from).map(|peer| &peer.progress);
        if let Some(Progress::InFlight(in_flight)) = peer
            && self.n_parked < MAX_PARKED
        {
            // With a depth limit, depths must be exact.
            if self.limits.max_depth == Depth::Unlimited {
                self.frontier.overtake(in_flight.position);
            }
            self.park(from, true);
        }
    }

    fn park(&mut self, peer: PublicKey, park: bool) {
        if let Some(Progress::InFlight(in_flight)) =
            self.peers.get_mut(&peer).map(|it| &mut it.progress)
            && in_flight.is_parked != park
        {
            in_flight.is_parked = park;
            self.n_parked = if park { self.n_parked + 1 } else { self.n_parked - 1 };
        }
    }

    /// Reports that the connection to `from` is established.
    pub(crate) fn on_connected(&mut self, from: PublicKey, route: Route) {
        self.park(from, false);
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if let Progress::InFlight(in_flight) = &mut peer.progress {
            in_flight.is_reached = true;
            peer.report.route = Some(route);
        }
    }

    /// Reports the addresses of the connection's paths to `from`.
    pub(crate) fn on_paths(&mut self, from: PublicKey, addrs: Vec<TransportAddr>) {
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.is_asking()) {
            peer.reached_by(addrs);
        }
    }

    /// Reports that the response of `from` is complete or has failed. Entries received so far are
    /// kept.
    ///
    /// A transient failure is retried when no other peer is waiting, for at most
    /// `MAX_ATTEMPTS` attempts in total.
    pub(crate) fn on_done(
        &mut self,
        from: PublicKey,
        outcome: Result<(), AskError>,
    ) -> Vec<CrawlEvent> {
        if let Err(error) = &outcome
            && self.may_retry(&from, error)
        {
            return self.queue_retry(from, error.clone()).into_iter().collect();
        }
        let ended = self.end(from, outcome, Cut::No);
        let is_full = self.frontier.is_empty() && self.has_overflowed && self.stopped_by.is_none();
        let limit = (ended.is_some() && is_full).then(|| {
            self.stopped_by = Some(StopReason::MaxPeers);
            CrawlEvent::LimitHit(StopReason::MaxPeers)
        });
        ended.into_iter().chain(limit).collect()
    }

    /// Ends the crawl early, unless it is already done. Requests in flight fail as described by
    /// [`StopReason`].
    pub(crate) fn stop(&mut self, reason: StopReason) -> Vec<CrawlEvent> {
        if self.is_done() {
            return Vec::new();
        }
        self.stopped_by = Some(reason);
        let in_flight = self.peers.iter().filter(|peer| peer.is_asking());
        let in_flight: BTreeSet<_> = in_flight.map(|peer| *peer.id()).collect();
        let why = match reason {
            StopReason::Interrupted => "the crawl was interrupted",
            _ => "the crawl timed out",
        };
        let take_in_flight =
            |id| self.end(id, Err(AskError::new(FailKind::Timeout, why)), Cut::Short);
        let mut events: Vec<_> = in_flight.into_iter().filter_map(take_in_flight).collect();
        events.extend(self.cancel_retries());
        events.push(CrawlEvent::LimitHit(reason));
        events
    }

    /// Returns whether the crawl was stopped, or has no queued peers and no requests in flight.
    pub(crate) fn is_done(&self) -> bool {
        self.stopped_by.is_some() || self.frontier.is_empty()
    }

    /// Returns whether a request to `peer` is in flight.
    pub(crate) fn is_asking(&self, peer: &PublicKey) -> bool {
        self.peers.get(peer).is_some_and(Visit::is_asking)
    }

    /// Returns the current report entry for `peer`.
    pub(crate) fn peer(&self, peer: &PublicKey) -> Option<CrawledPeer> {
        self.peers.get(peer).map(|known| known.clone().into_report(None))
    }

    /// Returns the newest announcement of `peer` seen so far.
    pub(crate) fn announcement(&self, peer: &PublicKey) -> Option<&SignedAnnouncement> {
        self.peers.get(peer)?.report.announcement.as_ref()
    }

    /// Returns the reason why the crawl was stopped, if it was.
    pub(crate) fn stopped_by(&self) -> Option<StopReason> {
        self.stopped_by
    }

    /// Returns the report. An unfinished crawl is marked [`StopReason::Interrupted`].
    pub(crate) fn finish(mut self, duration: Duration) -> CrawlReport {
        self.stop(StopReason::Interrupted);
        let mut alone = BTreeMap::new();
        self.peers.iter().for_each(|peer| peer.count_alone(&mut alone));
        let peers = std::mem::take(&mut self.peers).into_sorted();
        let graph = self.graph(&peers);
        let peers = peers.into_iter().map(|peer| {
            let alone = alone.remove(peer.id()).unwrap_or_default();
            peer.into_report(Some(alone))
        });
        CrawlReport {
            // Collects in place, reusing the allocation.
            peers: peers.collect(),
            stopped_by: self.stopped_by,
            duration,
            limits: self.limits,
            graph,
        }
    }

    fn add_seed(&mut self, seed: EndpointAddr) {
        if self.own_id == Some(seed.id) {
            return;
        }
        if let Some(known) = self.peers.get_mut(&seed.id) {
            known.seed_addrs.extend(seed.addrs);
        } else if self.is_full() {
            self.stopped_by = Some(StopReason::MaxPeers);
        } else {
            self.insert(seed.id, seed.addrs, 0);
            self.queue(seed.id, None, Claim::Vouched);
        }
    }

    fn forbid(&mut self, id: PublicKey) {
        let why = "the address policy forbids all announced addresses";
        let failed = self.on_done(id, Err(AskError::new(FailKind::ForbiddenAddress, why)));
        self.undialled.extend(failed);
    }

    fn queue(&mut self, id: PublicKey, introducer: Option<Number>, claim: Claim) {
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let depth = peer.report.depth;
        let is_asked = self.limits.max_depth.includes(depth);
        let position = is_asked.then(|| self.frontier.push(peer.number, depth, introducer, claim));
        peer.progress = Progress::Known(position);
        let number = peer.number;
        if let Some(introducer) = introducer {
            self.eviction.add(number, introducer, claim);
        }
    }

    /// Ends a request. Returns `None` if none to `id` is in flight.
    fn end(
        &mut self,
        id: PublicKey,
        outcome: Result<(), AskError>,
        cut: Cut,
    ) -> Option<CrawlEvent> {
        let in_flight = self.take_in_flight(id)?;
        Some(self.conclude(id, *in_flight, outcome, cut))
    }

    /// Removes and returns the state of the request in flight to `id`.
    fn take_in_flight(&mut self, id: PublicKey) -> Option<Box<InFlight>> {
        self.park(id, false);
        let peer = self.peers.get_mut(&id).filter(|peer| peer.is_asking())?;
        let progress = std::mem::replace(&mut peer.progress, Progress::Known(None));
        let Progress::InFlight(in_flight) = progress else {
            unreachable!("the request is in flight")
        };
        self.n_in_flight -= 1;
        Some(in_flight)
    }

    /// Records a peer's final outcome.
    fn conclude(
        &mut self,
        id: PublicKey,
        in_flight: InFlight,
        outcome: Result<(), AskError>,
        cut: Cut,
    ) -> CrawlEvent {
        let InFlight { position, told, mut named_before, ages_secs, recording, is_reached, .. } =
            in_flight;
        named_before.extend(&told.named);
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        if let Err(error) = &outcome
            && !is_reached
        {
            peer.not_reached(error.kind);
        }
        peer.end(outcome.clone(), is_reached, cut == Cut::Short);
        let result = if outcome.is_ok() { Outcome::Answered } else { Outcome::Failed };
        self.frontier.finished(position, result);
        self.keep_edges(id, &named_before, ages_secs);
        self.keep_answer(id, recording);
        match outcome {
            Ok(()) => CrawlEvent::Answered { peer: id, n_entries: told.n_entries },
            Err(error) => CrawlEvent::Failed { peer: id, error },
        }
    }

    fn insert(&mut self, id: PublicKey, seed_addrs: BTreeSet<TransportAddr>, depth: u32) -> Number {
        self.last_number += 1;
        self.peers.insert(Visit::new(id, self.last_number, seed_addrs, depth));
        self.last_number
    }

    fn is_full(&self) -> bool {
        self.peers.len() >= self.limits.max_peers.get()
    }
}

/// Whether a request was aborted by the end of the crawl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cut {
    Short,
    No,
}
