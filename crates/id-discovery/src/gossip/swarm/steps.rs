//! Steps of the mesh, and what comes of each: messages, timers, and events for whoever listens.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use id_client::limited_transport;
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use iroh::{
    Endpoint,
    endpoint::{ConnectOptions, Connection},
};
use iroh_gossip::{
    ALPN,
    api::{Event, Message as Content},
    proto::DeliveryScope,
};
use tokio::{
    task::JoinError,
    time::{Instant, timeout},
};
use tracing::{info, warn};

use super::{MAX_EVENTS, MAX_WAITING, Swarm, new_mesh};
use crate::{
    core::failure_detector::{Finding, KEEP_ALIVE},
    gossip::{
        self, TopicKind,
        mesh::{Input, Output},
        missed::Missed,
        shared_connection::SharedConnection,
        wire,
    },
    net::status::GossipCount,
};

impl Swarm {
    /// Steps the state, and does what it wants. What makes it panic costs us the neighbours.
    pub(super) fn step(&mut self, input: Input) {
        let now = Instant::now();
        let step = || self.mesh.handle(input, now - self.started);
        match catch_unwind(AssertUnwindSafe(step)) {
            Ok(wanted) => wanted.into_iter().for_each(|wanted| self.perform(wanted, now)),
            Err(_) => self.rebuild(),
        }
    }

    fn perform(&mut self, wanted: Output, now: Instant) {
        match wanted {
            Output::Send(peer, frame) if wire::is_for_neighbours(&frame) && !self.is_met(&peer) => {
            }
            Output::Send(peer, frame) => self.send(peer, frame),
            Output::Notice(peer, notice) => self.emit_for_node(gossip::Event::Notice(peer, notice)),
            Output::LimitReached => self.emit_for_node(gossip::Event::LimitReached),
            Output::Event(event) => {
                self.note(&event);
                self.emit(event);
            }
            Output::Schedule(delay, timer) => {
                self.n_timers += 1;
                self.timers.insert((now + delay, self.n_timers), timer);
            }
            Output::Close(peer) if self.reconnecting == Some(peer) => {}
            Output::Close(peer) => self.links.finish(|it, _| *it == peer),
            Output::PeerAddrs(peer, data) => {
                self.forgotten.extend(self.peer_addrs.note(peer, &data));
            }
        }
    }

    /// Whether the peer is a neighbour, or there is a connection to it, or will be.
    fn is_met(&self, peer: &PublicKey) -> bool {
        self.mesh.neighbours().contains(peer)
            || self.links.can_send_to(peer)
            || self.waiting.contains_key(peer)
    }

    pub(super) fn send(&mut self, peer: PublicKey, frame: Vec<u8>) {
        if self.links.can_send_to(&peer) {
            if let Err(frame) = self.links.send(&peer, frame) {
                self.context.gossip.count(GossipCount::Dropped);
                self.on_missed(peer, &frame);
            }
            return;
        }
        let waiting = self.waiting.entry(peer).or_default();
        let is_first = waiting.is_empty();
        match waiting.len() < MAX_WAITING {
            true => waiting.push(frame),
            false => self.on_missed(peer, &frame),
        }
        if is_first {
            self.dial(peer);
        }
    }

    /// Queues an event that programs have no use for, unless the queue is full.
    fn emit_for_node(&mut self, event: gossip::Event) {
        if matches!(self.kind, TopicKind::Statements) && self.events.len() < MAX_EVENTS {
            self.events.push_back(event);
        }
    }

    fn note(&mut self, event: &Event) {
        match event {
            Event::NeighborUp(peer) => self.missed.on_neighbour_up(*peer, self.started.elapsed()),
            Event::NeighborDown(peer) => self.missed.on_neighbour_down(peer),
            Event::Received(Content { content, scope: DeliveryScope::Swarm(_), .. }) => {
                self.on_said(content);
            }
            Event::Received(_) | Event::Lagged => {}
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        let is_content = matches!(event, Event::Received(_));
        let is_full = self.events.len() >= MAX_EVENTS;
        let event = match (is_content && is_full, self.events.back()) {
            (false, _) => event,
            (true, Some(gossip::Event::Gossip(Event::Lagged))) => return,
            (true, _) => Event::Lagged,
        };
        self.events.push_back(gossip::Event::Gossip(event));
    }
}

// Connections to peers whom gossip wants to speak to.

/// How long a dial may take. Origin: a probe's.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Most dials at the same time. Origin: gossip dials a handful; a crowd of names costs no more.
pub(super) const MAX_DIALS: usize = 64;

/// How a dial has ended.
#[derive(Debug)]
pub(super) struct DialResult {
    pub(super) peer: PublicKey,
    pub(super) way: DialKind,
    pub(super) connection: Option<Connection>,
}

/// Why a peer is dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DialKind {
    /// It isn't.
    None,
    /// We were told to join it.
    Asked,
    /// Others named it, and it is paid for.
    Named,
}

/// Opens a connection that shows soon if the other end is gone. Gossip's streams lead one way.
pub(super) async fn connect(endpoint: &Endpoint, addr: EndpointAddr) -> Option<Connection> {
    let config = limited_transport().max_concurrent_bidi_streams(0_u32.into());
    let config = config.keep_alive_interval(KEEP_ALIVE).build();
    let options = ConnectOptions::new().with_transport_config(config);
    id_client::connect(endpoint, addr, ALPN, options).await.ok()
}

impl Swarm {
    pub(super) fn on_dialled(&mut self, dialled: Result<DialResult, JoinError>) {
        let DialResult { peer, way, connection } = match dialled {
            Ok(dialled) => dialled,
            Err(error) => return warn!(%error, "a dial of gossip's failed"),
        };
        if way == DialKind::Named && connection.is_some() {
            self.rate_limiter.dial_answered();
        }
        match connection {
            // The peer's own dial was faster. It would close this connection after 10 s without a stream,
            // and that would look like its crash.
            Some(_) if !self.waiting.contains_key(&peer) => {}
            Some(connection) if self.may_talk_to(&peer) => {
                self.open(peer, SharedConnection::new(connection, self.topics.clone()));
            }
            Some(connection) => {
                self.refuse(&connection);
                self.on_unreachable(peer);
            }
            None => self.on_unreachable(peer),
        }
    }

    pub(super) fn on_unreachable(&mut self, peer: PublicKey) {
        self.waiting.remove(&peer);
        if !self.links.can_send_to(&peer) {
            self.step(Input::Disconnected(peer));
        }
    }

    pub(super) fn dial(&mut self, peer: PublicKey) {
        let way = self.way_to(&peer);
        let endpoint = self.context.endpoint.clone();
        let policy = self.context.policy_at(&endpoint.addr());
        let addr = self.peer_addrs.of(peer, &policy);
        self.dials.spawn(async move {
            let connected = match way {
                DialKind::None => return DialResult { peer, way, connection: None },
                DialKind::Asked | DialKind::Named => connect(&endpoint, addr),
            };
            let connected = timeout(DIAL_TIMEOUT, connected).await;
            DialResult { peer, way, connection: connected.ok().flatten() }
        });
    }

    pub(super) fn way_to(&mut self, peer: &PublicKey) -> DialKind {
        match self.dials.len() < MAX_DIALS && self.may_talk_to(peer) {
            false => DialKind::None,
            true if self.asked.contains(peer) => DialKind::Asked,
            // Gossip remembers it for longer, and the dial would hold up who closes the endpoint.
            true if self.context.view.borrow().has_left(peer) => DialKind::None,
            true if self.rate_limiter.takes_dial(self.started.elapsed()) => DialKind::Named,
            true => DialKind::None,
        }
    }
}

// Periodic upkeep: neighbours that are missing, state that grows, gossip that has stopped.

/// How long after an offence others have taken the offender's place. Origin: a guess; who has too few
/// neighbours asks others at once.
pub(super) const RECOVERED_AFTER: Duration = Duration::from_secs(1);

/// How long a connection is kept that is nobody's neighbour. Origin: gossip needs it for a second at most.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(30);

impl Swarm {
    /// Whether there is nobody to watch and nothing to clean up, so that a node that waits alone needn't wake for it. A program's
    /// topic always looks for members.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.kind, TopicKind::Statements)
            && self.links.are_none()
            && self.mesh.neighbours().is_empty()
            && self.failures.is_empty()
            && self.forgotten.is_empty()
            && self.lost.is_empty()
    }

    pub(super) fn look_for_failures(&mut self) {
        let (links, neighbours) = (&self.links, self.mesh.neighbours().iter());
        let received = neighbours.map(|peer| (peer, links.n_received(&peer)));
        for (peer, finding) in self.failures.look(received, Instant::now().into_std()) {
            match finding {
                Finding::Ask => self.send(peer, wire::PING.to_vec()),
                Finding::Silent => self.events.push_back(gossip::Event::Silent(peer)),
                Finding::Heard => self.events.push_back(gossip::Event::Heard(peer)),
            }
        }
    }

    /// Starts with a new state: the old one can't be trusted any more.
    pub(super) fn rebuild(&mut self) {
        warn!(event = "gossip_rebuilt", "gossip has failed, starting it anew");
        self.context.gossip.count(GossipCount::Rebuilt);
        self.lost = self.mesh.neighbours().iter().collect();
        self.mesh = new_mesh(&self.context, self.config, self.started);
        self.links.close_all();
        self.waiting.clear();
        self.missed = Missed::default();
        self.timers.clear();
        let down: Vec<_> = self.lost.iter().copied().map(Event::NeighborDown).collect();
        down.into_iter().for_each(|event| self.emit(event));
        self.join(Vec::new());
    }

    pub(super) fn on_maintenance_tick(&mut self) {
        let now = Instant::now();
        let is_idle = |since: Instant| now >= since + IDLE_AFTER;
        self.links.finish(|peer, since| is_idle(since) && !self.mesh.neighbours().contains(peer));
        if matches!(self.kind, TopicKind::Statements) {
            self.mesh.neighbours().iter().for_each(|peer| self.links.report_addr(&peer));
        }
        self.clean_state();
        self.rate_limiter.expire(self.started.elapsed());
        self.missed.expire(self.started.elapsed());
        self.ask_for_what_we_lack(now);
        self.join_members();
        let lost = std::mem::take(&mut self.lost);
        if !lost.is_empty() {
            info!("joining the neighbours of before again");
            self.join(lost);
        }
    }

    /// In a program's topic. In that of nodes, the overlay says whom to join.
    pub(super) fn join_members(&mut self) {
        let (now, neighbours) = (self.started.elapsed(), self.mesh.neighbours());
        if let TopicKind::Program(joiner) = &mut self.kind {
            let peers = joiner.whom_to_join(neighbours, now);
            if !peers.is_empty() {
                self.join(peers);
            }
        }
    }

    /// Offenders may have been all our neighbours for a while, or all of somebody who spoke.
    pub(super) fn ask_for_what_we_lack(&mut self, now: Instant) {
        let is_due = self.may_lack_since.is_some_and(|since| now >= since + RECOVERED_AFTER);
        if is_due && !self.mesh.neighbours().is_empty() {
            self.may_lack_since = None;
            self.emit(Event::Lagged);
        }
    }

    /// The state keeps what it is told of peers, and of messages that never come, until somebody
    /// disconnects.
    pub(super) fn clean_state(&mut self) {
        for peer in std::mem::take(&mut self.forgotten) {
            if !self.links.have(&peer) {
                self.step(Input::Disconnected(peer));
            }
        }
        self.step(Input::Disconnected(self.context.endpoint.id()));
    }
}

// Contents that neighbours may lack, in a program's topic.

impl Swarm {
    /// Nodes compare their tables, and need no more than that.
    fn are_contents_repeated(&self) -> bool {
        matches!(self.kind, TopicKind::Program(_))
    }

    pub(super) fn on_said(&mut self, content: &[u8]) {
        if self.are_contents_repeated() {
            let content = *blake3::hash(content).as_bytes();
            self.missed.on_said(content, self.started.elapsed());
        }
    }

    pub(super) fn on_missed(&mut self, peer: PublicKey, frame: &[u8]) {
        // Whoever is a neighbour later is told then.
        if self.are_contents_repeated()
            && self.mesh.neighbours().contains(&peer)
            && let Some(content) = wire::content_of(frame)
        {
            self.missed.on_missed(peer, content);
        }
    }

    pub(super) fn tell_missed(&mut self) {
        for (peer, contents) in self.missed.next(|peer| self.links.keeps_up(peer)) {
            if let Some(frame) = wire::ihave(&contents) {
                self.send(peer, frame);
            }
        }
    }
}
