//! The task of one topic. It connects the [`Mesh`] to its links.
//!
//! Sending never blocks. Frames are queued per link, and a full queue drops them for that peer
//! alone. An application topic advertises the dropped messages later, and pauses for neighbours
//! that are slow but not stalled.

mod admission;
mod effects;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    pin::pin,
    time::Duration,
};

use futures::StreamExt;
use id_core::{
    MeshPolicy,
    gossip::{
        Notice, RateLimiter,
        mesh::{self, CROSSED_DIAL_WINDOW, Input, Mesh, Timer},
        wire::{FrameRules, InboundFrame},
    },
    overlay::Priority,
};
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use iroh::endpoint::Connection;
use iroh_gossip::{
    TopicId,
    api::{Event, Message as Content},
    proto::{DeliveryScope, PeerData},
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, sleep_until},
};
use tracing::{debug, warn};

pub(super) use self::admission::Admission;
pub(crate) use self::admission::Secrets;
use self::effects::{DialResult, MAX_DIALS};
use super::{
    GossipCount,
    app_topic::JoinSelector,
    backlog::{Backlog, IHAVE_INTERVAL},
    ban_list::BanList,
    link::{End, LinkEvent},
    links::Links,
    peer_addr_cache::{self, PeerAddrCache},
    shared_connection::{Incoming, NetworkTopics, Topics},
};
use crate::net::{Context, tracked};

/// Maximum number of frames queued per pending dial. Origin: a guess; a new peer gets two or three.
const MAX_QUEUED: usize = 16;
/// Number of queued events beyond which messages are dropped and `Lagged` is reported. Origin:
/// iroh-gossip's two queues.
const MAX_EVENTS: usize = 2048;
/// Number of queued events beyond which links are not read. Origin: twice [`MAX_EVENTS`].
const MAX_ALL_EVENTS: usize = 4096;
/// Capacity of the link event channel. Origin: a guess; each takes microseconds to process.
const MAX_LINK_EVENTS: usize = 256;
/// Poll interval of an application topic under backpressure. Origin: half a send queue drains in
/// 0.5 to a few milliseconds.
const BACKPRESSURE_POLL: Duration = Duration::from_millis(1);
/// Interval of periodic maintenance. Origin: the shortest timeout that it checks.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// A command for the topic's task.
#[derive(Debug)]
pub(crate) enum TopicCommand {
    Broadcast(Vec<u8>),
    GraftAll,
    Policy(MeshPolicy),
    Serve(Secrets),
    Join(Vec<PublicKey>),
    RequestNeighbour(PublicKey, Priority),
    Disconnect(PublicKey),
    /// Reports the counters of all neighbours, with this time.
    Poll(Duration),
    Ping(Vec<PublicKey>),
    Notify(PublicKey, Notice),
    /// Responds once all earlier commands have been processed.
    Flush(oneshot::Sender<Listeners>),
    /// Leaves the topic, and responds once the links are flushed.
    Leave(oneshot::Sender<()>),
}

/// Who would receive a broadcast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listeners {
    Nobody,
    /// Nobody yet, but a link is open whose peer may already have accepted this node.
    Pending,
    Neighbours,
}

/// The kind of messages that a topic carries.
#[derive(Debug)]
pub(super) enum TopicKind {
    /// Signed membership statements. Unknown authors are rate-limited.
    Membership(Box<Admission>),
    /// Application messages, with backpressure.
    App(JoinSelector),
}

impl TopicKind {
    /// Returns whether the topic's secrets or its audience admit `peer`.
    fn admits(&self, context: &Context, peer: &PublicKey) -> bool {
        match self {
            Self::Membership(admission) => {
                admission.contexts.iter().any(|it| it.access.admits(peer))
            }
            Self::App(selector) => context.access.admits(peer) && selector.admits(peer),
        }
    }
}

/// The task's inputs and output.
#[derive(Debug)]
pub(super) struct Channels {
    pub(super) commands: mpsc::Receiver<TopicCommand>,
    pub(super) incoming: mpsc::Receiver<Incoming>,
    pub(super) events: mpsc::Sender<super::Event>,
}

pub(super) struct Swarm {
    context: Context,
    kind: TopicKind,
    /// The registry that routes the streams of dialled connections.
    topics: Topics,
    config: mesh::Config,
    mesh: Mesh,
    links: Links,
    ban_list: BanList,
    peer_addrs: PeerAddrCache,
    /// Frames queued until a dial completes.
    pending: BTreeMap<PublicKey, Vec<Vec<u8>>>,
    backlog: Backlog,
    dials: JoinSet<DialResult>,
    /// Incoming streams that wait for a proof of the secret.
    unproven: JoinSet<Option<Incoming>>,
    rate_limiter: RateLimiter,
    started: Instant,
    /// The peers of the current join or neighbour request. Their dials are not rate-limited.
    requested: BTreeSet<PublicKey>,
    maintain_at: Instant,
    /// The timers of the mesh, each with how late it may run.
    timers: BTreeMap<(Instant, u64), (Duration, Timer)>,
    n_timers: u64,
    events: VecDeque<super::Event>,
    /// The restarted peer whose new connection must stay open during this step.
    reconnecting: Option<PublicKey>,
    /// Peers evicted from `peer_addrs`, to be removed from the state machine too.
    evicted: Vec<PublicKey>,
    /// Former neighbours to join after a rebuild.
    to_rejoin: Vec<PublicKey>,
    /// The time of the first ban since the last `Lagged`. The offender may have withheld messages.
    banned_at: Option<Instant>,
}

fn new_mesh(context: &Context, config: mesh::Config, epoch: Instant) -> Mesh {
    let rng = StdRng::from_rng(&mut rand::rng());
    Mesh::new(context.endpoint.id(), own_addrs(context, &context.own_addr()), config, rng, epoch)
}

fn own_addrs(context: &Context, own: &EndpointAddr) -> PeerData {
    peer_addr_cache::write(&context.announced(own))
}

impl Swarm {
    pub(super) fn new(
        context: Context,
        rules: FrameRules,
        kind: TopicKind,
        topics: Topics,
    ) -> (Self, mpsc::Receiver<(u64, LinkEvent)>) {
        let (link_events, queue) = mpsc::channel(MAX_LINK_EVENTS);
        let mut config = mesh::Config::new(rules.topic, context.network.is_private());
        config.has_statements = matches!(kind, TopicKind::Membership(_));
        let started = Instant::now();
        let mut swarm = Self {
            config,
            mesh: new_mesh(&context, config, started),
            links: Links::new(rules, link_events, config.max_retained),
            context,
            kind,
            topics,
            ban_list: BanList::default(),
            peer_addrs: PeerAddrCache::default(),
            pending: BTreeMap::new(),
            backlog: Backlog::default(),
            dials: JoinSet::new(),
            unproven: JoinSet::new(),
            rate_limiter: RateLimiter::default(),
            started,
            requested: BTreeSet::new(),
            maintain_at: started,
            timers: BTreeMap::new(),
            n_timers: 0,
            events: VecDeque::new(),
            reconnecting: None,
            evicted: Vec::new(),
            to_rejoin: Vec::new(),
            banned_at: None,
        };
        // A join without peers subscribes to the topic.
        swarm.join(Vec::new());
        (swarm, queue)
    }

    /// Runs until a `Leave` command arrives or all command senders are dropped.
    pub(super) async fn run(
        mut self,
        mut link_events: mpsc::Receiver<(u64, LinkEvent)>,
        channels: Channels,
    ) {
        let Channels { mut commands, mut incoming, events } = channels;
        let mut addrs = self.context.own_addrs();
        let mut lists = self.context.access.changes();
        let mut ihaves = tokio::time::interval(IHAVE_INTERVAL);
        ihaves.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut timer = pin!(sleep_until(self.started));
        loop {
            let deadline = self.deadline();
            if let Some(at) = deadline.filter(|at| *at != timer.deadline()) {
                timer.as_mut().reset(at);
            }
            let is_busy = self.has_backpressure();
            if events.is_closed() {
                self.events.clear();
            }
            tokio::select! {
                () = sleep_until(Instant::now() + BACKPRESSURE_POLL), if is_busy => self.on_timers(),
                command = commands.recv(), if !is_busy => match command {
                    Some(TopicCommand::Leave(done)) => {
                        self.leave(link_events).await;
                        let _ = done.send(());
                        return;
                    }
                    Some(command) => self.on_command(command),
                    None => return self.leave(link_events).await,
                },
                Some(next) = incoming.recv() => self.on_incoming(next),
                Some((link, event)) = link_events.recv(),
                    if !is_busy && self.events.len() < MAX_ALL_EVENTS =>
                {
                    self.on_link(link, event);
                }
                Some(dialled) = self.dials.join_next() => self.on_dialled(dialled),
                Some(proven) = self.unproven.join_next() => if let Ok(Some(stream)) = proven {
                    self.on_incoming(stream);
                },
                Some(addr) = addrs.next() => self.on_addr(&addr),
                Ok(()) = lists.changed(), if matches!(self.kind, TopicKind::App(_)) => self.on_lists_changed(),
                Ok(permit) = events.reserve(), if !self.events.is_empty() => {
                    if let Some(event) = self.events.pop_front() {
                        permit.send(event);
                    }
                }
                () = &mut timer, if deadline.is_some() && !is_busy => self.on_timers(),
                _ = ihaves.tick(), if !self.backlog.is_empty() => self.advertise_backlog(),
            }
        }
    }

    fn on_command(&mut self, command: TopicCommand) {
        match command {
            TopicCommand::Broadcast(message) => {
                if let TopicKind::Membership(admission) = &mut self.kind {
                    admission.gate.on_broadcast(&message);
                }
                self.on_broadcast(&message);
                self.step(Input::Broadcast(message));
            }
            TopicCommand::GraftAll => self.step(Input::GraftAll),
            TopicCommand::Policy(policy) => self.step(Input::Policy(policy)),
            TopicCommand::Serve(secrets) => self.serve(secrets),
            TopicCommand::Join(peers) => self.join(peers),
            TopicCommand::RequestNeighbour(peer, priority) => {
                self.request_neighbour(peer, priority)
            }
            TopicCommand::Disconnect(peer) => self.links.close(End::Closed, |it| *it == peer),
            TopicCommand::Poll(at) => {
                self.report_counters(at);
                self.on_timers();
            }
            TopicCommand::Ping(peers) => self.step(Input::Ping(peers)),
            TopicCommand::Notify(peer, notice) => self.step(Input::Notify(peer, notice)),
            TopicCommand::Flush(done) => drop(done.send(self.listeners())),
            TopicCommand::Leave(done) => drop(done.send(())),
        }
    }

    fn listeners(&self) -> Listeners {
        match (self.mesh.neighbours().is_empty(), self.links.is_empty()) {
            (false, _) => Listeners::Neighbours,
            (true, false) => Listeners::Pending,
            (true, true) => Listeners::Nobody,
        }
    }

    fn join(&mut self, peers: Vec<PublicKey>) {
        self.requested.extend(&peers);
        self.step(Input::Join(peers));
        // Any dials have started by now.
        self.requested.clear();
    }

    fn request_neighbour(&mut self, peer: PublicKey, priority: Priority) {
        self.requested.insert(peer);
        self.step(Input::RequestNeighbour(peer, priority));
        self.requested.clear();
    }

    fn on_addr(&mut self, addr: &EndpointAddr) {
        self.step(Input::OwnAddrs(own_addrs(&self.context, addr)));
    }

    /// Closes an application topic's links to peers that are no longer admitted.
    fn on_lists_changed(&mut self) {
        if let TopicKind::App(selector) = &self.kind {
            self.links.close(End::Refused, |peer| {
                !(self.context.access.admits(peer) && selector.keeps(peer))
            });
        }
    }

    /// Returns when to wake up for timers. Periodic ones get time to run with the next poll instead.
    fn deadline(&self) -> Option<Instant> {
        let maintenance =
            (!self.is_idle()).then(|| self.maintain_at + self.slack(MAINTENANCE_INTERVAL));
        // Only the timer that cleans Plumtree's cache has slack.
        let timers = self.timers.iter().take(2).map(|((at, _), (slack, _))| *at + *slack);
        timers.chain(maintenance).min()
    }

    fn slack(&self, delay: Duration) -> Duration {
        let is_polled = matches!(self.kind, TopicKind::Membership(_));
        if is_polled && delay == MAINTENANCE_INTERVAL { delay } else { Duration::ZERO }
    }

    fn on_timers(&mut self) {
        let now = Instant::now();
        if now >= self.maintain_at {
            self.maintain_at = now + MAINTENANCE_INTERVAL;
            self.on_maintenance_tick();
        }
        // Many timers may be due at once, each with a message to the same neighbour.
        while !self.has_backpressure()
            && let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now)
        {
            let (_, timer) = entry.remove();
            self.step(Input::Timer(timer));
        }
    }

    fn on_incoming(&mut self, incoming: Incoming) {
        let (shared_connection, frames) = match incoming {
            Incoming::Connection(shared_connection) if self.admits(&shared_connection.peer()) => {
                return;
            }
            Incoming::Connection(shared_connection) => {
                return self.refuse(shared_connection.connection());
            }
            Incoming::Stream(shared_connection, frames) => (shared_connection, frames),
        };
        let Some(frames) = self.links.read(&shared_connection, frames) else { return };
        let peer = shared_connection.peer();
        if let TopicKind::App(selector) = &self.kind
            && self.admits(&peer)
            && let Some(proof) = selector.missing_proof(peer)
        {
            if self.unproven.len() < MAX_DIALS {
                let stream = Incoming::Stream(shared_connection, frames);
                self.unproven.spawn(tracked(async move { proof.await.then_some(stream) }));
            }
            return;
        }
        match (self.admits_with(frames.topic, &peer), &self.kind) {
            (true, _) => {
                self.open(peer, shared_connection.clone(), frames.topic);
                self.links.read(&shared_connection, frames);
            }
            (false, TopicKind::Membership(_))
                if matches!(self.topics.networks(), NetworkTopics::One(_)) =>
            {
                self.refuse(shared_connection.connection());
            }
            // Other topics may go on using the connection.
            (false, _) => {}
        }
    }

    /// Returns whether an application topic must pause for a slow neighbour.
    fn has_backpressure(&mut self) -> bool {
        matches!(self.kind, TopicKind::App(_)) && self.links.has_backpressure(Instant::now())
    }

    fn refuse(&self, connection: &Connection) {
        self.context.gossip.count(GossipCount::Refused);
        End::Refused.close(connection);
    }

    /// Returns whether `peer` may have a link that opens with the id `topic`.
    fn admits_with(&self, topic: TopicId, peer: &PublicKey) -> bool {
        self.admits(peer)
            && match &self.kind {
                TopicKind::Membership(admission) => admission.context_of(topic, peer).is_some(),
                TopicKind::App(_) => true,
            }
    }

    fn admits(&self, peer: &PublicKey) -> bool {
        let is_banned = self.ban_list.is_banned(peer, Instant::now());
        self.kind.admits(&self.context, peer) && !is_banned && self.links.has_capacity_for(peer)
    }

    fn on_link(&mut self, link: u64, event: LinkEvent) {
        let Some(peer) = self.links.peer_of(link) else { return };
        match event {
            LinkEvent::Frame(frame) => {
                if let Some(frame) = self.pass(peer, link, frame) {
                    self.on_frame(peer, link, frame)
                }
            }
            LinkEvent::Flushed => self.links.mark_flushed(link),
            LinkEvent::Ended(end) => self.on_ended(link, peer, end),
        }
    }

    fn on_frame(&mut self, peer: PublicKey, link: u64, frame: InboundFrame) {
        match frame {
            InboundFrame::Statement { author, .. } if self.is_unknown(author) => {
                let is_neighbour = author.is_some_and(|it| self.mesh.neighbours().contains(&it));
                return match is_neighbour
                    || self.rate_limiter.try_unknown_author(peer, self.started.elapsed())
                {
                    true => self.step(Input::Newcomer(peer, frame)),
                    false => self.context.gossip.count(GossipCount::Rationed),
                };
            }
            InboundFrame::TooLong(content) => return self.deliver_locally(peer, content),
            InboundFrame::Request(_) => self.detect_restart(peer, link),
            _ => {}
        }
        self.step(Input::Frame(peer, frame));
    }

    /// Detects a restart: a neighbour sends a request over a new connection. Its old links are
    /// closed, since the state machine would respond only once, over one of them.
    fn detect_restart(&mut self, peer: PublicKey, link: u64) {
        let Some(since) = self.mesh.neighbours().since(&peer) else { return };
        if self.links.close_before(link, &peer, self.started + since + CROSSED_DIAL_WINDOW) {
            // The state machine would close the new connection too.
            self.reconnecting = Some(peer);
            self.step(Input::Disconnected(peer));
            self.reconnecting = None;
        }
    }

    /// Returns whether the author of a membership statement is not listed.
    fn is_unknown(&self, author: Option<[u8; 32]>) -> bool {
        let is_known = |id| self.context.address_book.has(id);
        matches!(self.kind, TopicKind::Membership(_)) && !author.as_ref().is_some_and(is_known)
    }

    /// Delivers an oversized or invalid message locally, so that it is counted. It is not forwarded.
    fn deliver_locally(&mut self, peer: PublicKey, content: Vec<u8>) {
        let (content, scope) = (content.into(), DeliveryScope::Neighbors);
        self.emit(Event::Received(Content { content, scope, delivered_from: peer }));
    }

    fn on_ended(&mut self, link: u64, peer: PublicKey, end: End) {
        debug!(%peer, ?end, "gossip link closed");
        let was_in_use = self.links.remove(link);
        match end {
            End::Stalled => self.ban(peer, end, GossipCount::CutOff),
            End::Poisoned => self.ban(peer, end, GossipCount::Poisoned),
            End::Closed | End::Malformed | End::Refused | End::Outdated => {}
        }
        if was_in_use {
            // A peer that changes neighbours sends `Disconnect` first, so this one has exited or
            // lost its path.
            match end {
                _ if !self.mesh.neighbours().contains(&peer) => {}
                End::Closed => self.events.push_back(super::Event::LinkLost(peer)),
                End::Outdated => self.events.push_back(super::Event::Outdated(peer)),
                _ => {}
            }
            self.step(Input::Disconnected(peer));
        }
        if !self.links.contains(&peer) && !self.mesh.neighbours().contains(&peer) {
            self.step(Input::Forget(peer));
        }
    }

    fn ban(&mut self, peer: PublicKey, end: End, counter: GossipCount) {
        let reason = match end {
            End::Poisoned => "it sent what stops iroh-gossip",
            _ => "it takes nothing",
        };
        warn!(event = "neighbour_cut_off", %peer, reason, "banned gossip neighbour");
        self.ban_list.ban(peer, Instant::now());
        self.step(Input::PeerBanned);
        self.context.gossip.count(counter);
        self.banned_at.get_or_insert(Instant::now());
        self.links.close(end, |it| *it == peer);
    }

    async fn leave(mut self, mut link_events: mpsc::Receiver<(u64, LinkEvent)>) {
        self.step(Input::Quit);
        self.links.finish(|_, _| true);
        // Links that were flushed earlier send no second `Flushed`, and would linger.
        self.links.close_flushed();
        while !self.links.is_empty() {
            if let Some((link, LinkEvent::Flushed | LinkEvent::Ended(_))) = link_events.recv().await
            {
                self.links.remove(link);
            }
        }
    }
}

#[cfg(test)]
mod tests;
