//! The swarm's side effects: outputs of the mesh, dials, maintenance and the backlog.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use id_core::{
    LinkCounters,
    gossip::{
        mesh::{Input, Output},
        wire,
    },
};
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use iroh::{
    Endpoint,
    endpoint::{ConnectOptions, Connection},
};
use iroh_gossip::{
    ALPN, TopicId,
    api::{Event, Message as Content},
    proto::DeliveryScope,
};
use tokio::{
    task::JoinError,
    time::{Instant, timeout},
};
use tracing::{info, warn};

use super::{MAX_EVENTS, MAX_QUEUED, Swarm, admission::topic_id, new_mesh};
use crate::{
    gossip::{self, TopicKind, backlog::Backlog, shared_connection::SharedConnection},
    net::{Context, GossipCount, tracked},
};

impl Swarm {
    /// Steps the mesh and performs its outputs. After a panic the mesh is rebuilt, without
    /// neighbours.
    pub(super) fn step(&mut self, input: Input) {
        let now = Instant::now();
        let step = || self.mesh.handle(input, now - self.started);
        match catch_unwind(AssertUnwindSafe(step)) {
            Ok(outputs) => outputs.into_iter().for_each(|output| self.perform(output, now)),
            Err(_) => self.rebuild(),
        }
    }

    fn perform(&mut self, output: Output, now: Instant) {
        match output {
            Output::Send(peer, frame) if wire::is_plumtree(&frame) && !self.is_linked(&peer) => {}
            Output::Send(peer, frame) => self.send(peer, frame),
            Output::Notice(peer, notice) => self.emit_for_node(gossip::Event::Notice(peer, notice)),
            Output::LimitReached => self.emit_for_node(gossip::Event::LimitReached),
            Output::Event(event) => {
                let event = event.into();
                self.update_backlog(&event);
                self.emit(event);
            }
            Output::Schedule(delay, timer) => {
                self.n_timers += 1;
                self.timers.insert((now + delay, self.n_timers), (self.slack(delay), timer));
            }
            Output::Close(peer) if self.reconnecting == Some(peer) => {}
            Output::Close(peer) => self.links.finish(|it, _| *it == peer),
            Output::PeerAddrs(peer, data) => {
                self.evicted.extend(self.peer_addrs.insert(peer, &data));
            }
        }
    }

    /// Returns whether `peer` is a neighbour, connected, or being dialled.
    fn is_linked(&self, peer: &PublicKey) -> bool {
        self.mesh.neighbours().contains(peer)
            || self.links.can_send_to(peer)
            || self.pending.contains_key(peer)
    }

    pub(super) fn send(&mut self, peer: PublicKey, frame: Vec<u8>) {
        if self.links.can_send_to(&peer) {
            if let Err(frame) = self.links.send(&peer, frame) {
                self.context.gossip.count(GossipCount::Dropped);
                self.on_dropped(peer, &frame);
            }
            return;
        }
        let pending = self.pending.entry(peer).or_default();
        let is_first = pending.is_empty();
        match pending.len() < MAX_QUEUED {
            true => pending.push(frame),
            false => self.on_dropped(peer, &frame),
        }
        if is_first {
            self.dial(peer);
        }
    }

    /// Queues an event that only the membership topic uses, unless the queue is full.
    fn emit_for_node(&mut self, event: gossip::Event) {
        if matches!(self.kind, TopicKind::Membership(_)) && self.events.len() < MAX_EVENTS {
            self.events.push_back(event);
        }
    }

    fn update_backlog(&mut self, event: &Event) {
        match event {
            Event::NeighborUp(peer) => self.backlog.on_neighbour_up(*peer, self.started.elapsed()),
            Event::NeighborDown(peer) => self.backlog.on_neighbour_down(peer),
            Event::Received(Content { content, scope: DeliveryScope::Swarm(_), .. }) => {
                self.on_broadcast(content);
            }
            Event::Received(_) | Event::Lagged => {}
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        let event = match (event, &self.kind) {
            (Event::Received(_), _) if self.events.len() >= MAX_EVENTS => {
                if self.events.back() == Some(&gossip::Event::Gossip(Event::Lagged)) {
                    return;
                }
                gossip::Event::Gossip(Event::Lagged)
            }
            (Event::Received(it), TopicKind::Membership(admission)) => {
                gossip::Event::Statement(admission.carrier, it)
            }
            (event, _) => gossip::Event::Gossip(event),
        };
        self.events.push_back(event);
    }
}

// Dialling.

/// Timeout of a dial. Origin: that of a probe.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent dials. Origin: HyParView needs a handful; this bounds a flood.
pub(super) const MAX_DIALS: usize = 64;

/// The outcome of a dial.
#[derive(Debug)]
pub(super) struct DialResult {
    pub(super) peer: PublicKey,
    pub(super) kind: DialKind,
    /// The connection, and the topic id that the peer may get.
    pub(super) connection: Option<(Connection, TopicId)>,
}

/// The admission decision for a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DialKind {
    /// The dial is not attempted.
    Denied,
    /// A local command named the peer.
    Requested,
    /// A message named the peer, and the dial took a token from the rate limiter.
    Referred,
}

/// Dials a peer. Gossip uses only unidirectional streams.
pub(super) async fn connect(endpoint: &Endpoint, addr: EndpointAddr) -> Option<Connection> {
    let config = gossip::congestion::transport().max_concurrent_bidi_streams(0_u32.into()).build();
    let options = ConnectOptions::new().with_transport_config(config);
    id_client::internals::connect_direct_first(endpoint, addr, ALPN, options).await.ok()
}

impl Swarm {
    pub(super) fn on_dialled(&mut self, dialled: Result<DialResult, JoinError>) {
        let DialResult { peer, kind, connection } = match dialled {
            Ok(dialled) => dialled,
            Err(error) => return warn!(%error, "gossip dial task failed"),
        };
        if kind == DialKind::Referred && connection.is_some() {
            self.rate_limiter.refund_dial();
        }
        match connection {
            // The peer's own dial was faster. It would close this connection after 10 s without a
            // stream, and that would look like a crash.
            Some(_) if !self.pending.contains_key(&peer) => {}
            Some((connection, topic)) if self.admits_with(topic, &peer) => {
                self.open(peer, SharedConnection::new(connection, self.topics.clone()), topic);
            }
            Some((connection, _)) => {
                self.refuse(&connection);
                self.on_unreachable(peer);
            }
            None => self.on_unreachable(peer),
        }
    }

    pub(super) fn on_unreachable(&mut self, peer: PublicKey) {
        self.pending.remove(&peer);
        if !self.links.can_send_to(&peer) {
            self.step(Input::Disconnected(peer));
        }
    }

    pub(super) fn dial(&mut self, peer: PublicKey) {
        let kind = self.admit_dial(&peer);
        let endpoint = self.context.endpoint.clone();
        let policy = self.context.policy_at(&endpoint.addr());
        let mut addr = self.peer_addrs.get(peer, &policy);
        // The endpoint would look these up, but they also decide whether the dial needs a hub.
        addr.addrs.extend(self.context.address_book.get(&peer).into_iter().flatten());
        let addr = id_client::default_route::select(addr);
        let admission = self.admission(peer);
        self.dials.spawn(tracked(async move {
            let connected = match kind {
                DialKind::Denied => return DialResult { peer, kind, connection: None },
                DialKind::Requested | DialKind::Referred => connect(&endpoint, addr),
            };
            let connection = match timeout(DIAL_TIMEOUT, connected).await {
                Ok(Some(connection)) => admission.await.map(|topic| (connection, topic)),
                _ => None,
            };
            DialResult { peer, kind, connection }
        }));
    }

    /// Returns the check that a dialled peer must pass before it gets a stream. It yields the topic
    /// id with which that stream starts.
    fn admission(&self, peer: PublicKey) -> BoxFuture<'static, Option<TopicId>> {
        match &self.kind {
            TopicKind::Membership(admission) => {
                let chosen = Context::choose(admission.contexts.clone(), peer);
                chosen.map(|it| it.ok().as_ref().map(topic_id)).boxed()
            }
            TopicKind::App(selector) => {
                let (proof, topic) = (selector.missing_proof(peer), self.config.topic);
                proof
                    .unwrap_or_else(|| ready(true).boxed())
                    .map(move |it| it.then_some(topic))
                    .boxed()
            }
        }
    }

    pub(super) fn admit_dial(&mut self, peer: &PublicKey) -> DialKind {
        match self.dials.len() < MAX_DIALS && self.admits(peer) {
            false => DialKind::Denied,
            true if self.requested.contains(peer) => DialKind::Requested,
            // The passive view outlives a departure, and the dial would delay closing the endpoint.
            true if self.context.view.borrow().has_left(peer) => DialKind::Denied,
            true if self.rate_limiter.try_dial(self.started.elapsed()) => DialKind::Referred,
            true => DialKind::Denied,
        }
    }
}

// Periodic maintenance.

/// How long after a ban the offender has been replaced. Origin: a guess; a node with too few
/// neighbours sends requests at once.
pub(super) const RECOVERY_DELAY: Duration = Duration::from_secs(1);

/// Age at which a link to a non-neighbour is closed. Origin: HyParView needs it for at most 1 s.
pub(super) const LINK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

impl Swarm {
    /// Returns whether periodic timers can pause, so that a lone node does not wake up. An
    /// application topic always polls for members.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.kind, TopicKind::Membership(_))
            && self.links.is_empty()
            && self.mesh.neighbours().is_empty()
            && self.evicted.is_empty()
            && self.to_rejoin.is_empty()
    }

    pub(super) fn report_counters(&mut self, at: Duration) {
        let neighbours = self.mesh.neighbours();
        let counters = |peer| LinkCounters {
            is_slow: neighbours.is_slow(&peer),
            ..self.links.counters(&peer)
        };
        let counters = neighbours.iter().map(|peer| (peer, counters(peer))).collect();
        self.emit_for_node(gossip::Event::Links(at, counters));
    }

    /// Replaces the mesh after a panic, which may have left it inconsistent.
    pub(super) fn rebuild(&mut self) {
        warn!(event = "gossip_rebuilt", "gossip state machine panicked, rebuilding it");
        self.context.gossip.count(GossipCount::Rebuilt);
        self.links.close_all();
        self.replace_mesh(self.mesh.neighbours().iter().collect());
    }

    /// Replaces the mesh by one without neighbours, which will join the former `neighbours`.
    pub(super) fn replace_mesh(&mut self, neighbours: Vec<PublicKey>) {
        self.to_rejoin = neighbours;
        self.mesh = new_mesh(&self.context, self.config, self.started);
        self.pending.clear();
        self.backlog = Backlog::default();
        self.timers.clear();
        let down: Vec<_> = self.to_rejoin.iter().copied().map(Event::NeighborDown).collect();
        down.into_iter().for_each(|event| self.emit(event));
        self.join(Vec::new());
    }

    pub(super) fn on_maintenance_tick(&mut self) {
        let now = Instant::now();
        let is_idle = |since: Instant| now >= since + LINK_IDLE_TIMEOUT;
        self.links.finish(|peer, since| is_idle(since) && !self.mesh.neighbours().contains(peer));
        if matches!(self.kind, TopicKind::Membership(_)) {
            self.mesh.neighbours().iter().for_each(|peer| self.links.report_addr(&peer));
        } else {
            self.on_lists_changed();
        }
        let neighbours = self.mesh.neighbours().iter();
        let routes: Vec<_> =
            neighbours.filter_map(|peer| Some((peer, self.links.route(&peer)?))).collect();
        self.step(Input::RoundTrips(routes.iter().map(|it| it.1.rtt).collect()));
        let relayed = routes.iter().filter(|it| it.1.path == id_client::PathKind::Relay);
        self.step(Input::Relayed(relayed.map(|it| it.0).collect()));
        self.prune_state();
        self.rate_limiter.expire(self.started.elapsed());
        self.backlog.expire(self.started.elapsed());
        self.report_lag_after_ban(now);
        self.join_members();
        let to_rejoin = std::mem::take(&mut self.to_rejoin);
        if !to_rejoin.is_empty() {
            info!("rejoining previous gossip neighbours");
            self.join(to_rejoin);
        }
    }

    /// Joins more members of an application topic. For the membership topic, the overlay does that.
    pub(super) fn join_members(&mut self) {
        let (now, neighbours) = (self.started.elapsed(), self.mesh.neighbours());
        if let TopicKind::App(selector) = &mut self.kind {
            let peers = selector.select(neighbours, now);
            if !peers.is_empty() {
                self.join(peers);
            }
        }
    }

    /// Reports `Lagged` after a ban, which triggers anti-entropy. Offenders may have eclipsed this
    /// node or the author of a broadcast.
    pub(super) fn report_lag_after_ban(&mut self, now: Instant) {
        let is_due = self.banned_at.is_some_and(|since| now >= since + RECOVERY_DELAY);
        if is_due && !self.mesh.neighbours().is_empty() {
            self.banned_at = None;
            self.emit(Event::Lagged);
        }
    }

    /// Frees memory in the state machine, which drops peer data and the ids of missing messages
    /// only when a peer disconnects.
    pub(super) fn prune_state(&mut self) {
        for peer in std::mem::take(&mut self.evicted) {
            if !self.links.contains(&peer) {
                self.step(Input::Disconnected(peer));
            }
        }
        self.step(Input::Disconnected(self.context.endpoint.id()));
    }
}

// The backlog of broadcasts that a neighbour may lack.

impl Swarm {
    /// Returns whether missed messages are advertised. The membership topic has anti-entropy
    /// instead, except while the whole network restarts. The first announcements outrun the links then, and syncs
    /// would pass them on too slowly, one hop at a time.
    fn has_backlog(&self) -> bool {
        matches!(self.kind, TopicKind::App(_)) || self.mesh.is_resuming()
    }

    pub(super) fn on_broadcast(&mut self, content: &[u8]) {
        // A suspicion is outdated within seconds, and an isolated node's announcement at its first link.
        let lasts = wire::is_about_author(content) && !self.mesh.neighbours().is_empty();
        if self.has_backlog() && (lasts || matches!(self.kind, TopicKind::App(_))) {
            let content = *blake3::hash(content).as_bytes();
            self.backlog.on_broadcast(content, self.started.elapsed());
        }
    }

    pub(super) fn on_dropped(&mut self, peer: PublicKey, frame: &[u8]) {
        // A peer that becomes a neighbour later gets all recent ids then.
        if self.has_backlog()
            && self.mesh.neighbours().contains(&peer)
            && let Some(content) = wire::message_id(frame)
        {
            self.backlog.on_dropped(peer, content);
        }
    }

    pub(super) fn advertise_backlog(&mut self) {
        for (peer, contents) in self.backlog.next_batches(|peer| self.links.keeps_up(peer)) {
            if let Some(frame) = wire::ihave(&contents) {
                self.send(peer, frame);
            }
        }
    }
}
