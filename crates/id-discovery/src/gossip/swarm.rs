//! The task that speaks gossip: the [`Mesh`], and the links that its messages travel on.
//!
//! It never waits for a peer. What there is for one is queued at its link, and what a link can't take is
//! lost to that peer alone; in a program's topic the peer is told of it later.

mod steps;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use id_proto::iroh_base::{EndpointAddr, PublicKey};
use iroh::{Watcher, endpoint::Connection};
use iroh_gossip::{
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

use self::steps::DialResult;
use super::{
    GossipCount,
    ban_list::{BanList, RateLimiter},
    link::{End, LinkEvent},
    links::Links,
    mesh::{self, Input, Mesh, Timer},
    missed::{Missed, TELL_INTERVAL},
    peer_addr_cache::{self, PeerAddrCache},
    program::Joiner,
    shared_connection::{Arrival, NetworkTopics, SharedConnection, Topics},
    wire::{InboundFrame, Rules},
};
use crate::{
    core::{
        failure_detector::{FailureDetector, LOOK_INTERVAL},
        overlay::Priority,
    },
    net::context::Context,
};

/// Most frames that wait for a dial. Origin: a guess; gossip says two or three things to a newcomer.
const MAX_WAITING: usize = 16;
/// Most events that wait for whoever listens; contents beyond are lost, and it is told so. Origin:
/// iroh-gossip's two queues.
const MAX_EVENTS: usize = 2048;
/// Most events of all kinds; beyond, nothing more is read. Origin: [`MAX_EVENTS`], twice over.
const MAX_ALL_EVENTS: usize = 4096;
/// Most link events that wait for this task. Origin: a guess; it takes them within microseconds.
const MAX_LINK_EVENTS: usize = 256;
/// How often to look whether those who are behind have caught up, in a program's topic. Origin: half a millisecond
/// to a few take a queue's half.
const KEEP_UP: Duration = Duration::from_millis(1);
/// How often to look after what is kept. Origin: the finest of the times below, with room.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// What is asked of gossip.
#[derive(Debug)]
pub(crate) enum TopicCommand {
    Broadcast(Vec<u8>),
    Join(Vec<PublicKey>),
    RequestNeighbour(PublicKey, Priority),
    Disconnect(PublicKey),
    /// Answered once everything that was asked before is on its way.
    Flush(oneshot::Sender<()>),
    /// Leaves the topic, and ends once the neighbours have heard of it.
    Leave(oneshot::Sender<()>),
}

/// Whose messages a topic carries.
#[derive(Debug)]
pub(super) enum TopicKind {
    /// Nodes, about nodes. Strangers are rationed.
    Statements,
    /// A program, which can wait until others keep up.
    Program(Joiner),
}

/// How soon after it has become a neighbour a peer may open another connection because both have dialled. Origin: a guess; a
/// dial takes less.
const BOTH_DIAL_WITHIN: Duration = Duration::from_secs(1);

/// Where things come from, and where they go.
#[derive(Debug)]
pub(super) struct Channels {
    pub(super) commands: mpsc::Receiver<TopicCommand>,
    pub(super) arrivals: mpsc::Receiver<Arrival>,
    pub(super) events: mpsc::Sender<super::Event>,
}

pub(super) struct Swarm {
    context: Context,
    kind: TopicKind,
    /// Where streams go that are of other topics.
    topics: Topics,
    config: mesh::Config,
    mesh: Mesh,
    links: Links,
    ban_list: BanList,
    peer_addrs: PeerAddrCache,
    failures: FailureDetector,
    /// What is to be said to peers as soon as they are connected.
    waiting: BTreeMap<PublicKey, Vec<Vec<u8>>>,
    missed: Missed,
    dials: JoinSet<DialResult>,
    rate_limiter: RateLimiter,
    started: Instant,
    /// Whom we were told to join, and needn't be stingy with.
    asked: BTreeSet<PublicKey>,
    timers: BTreeMap<(Instant, u64), Timer>,
    n_timers: u64,
    events: VecDeque<super::Event>,
    /// Who has just started again, and has a new connection.
    reconnecting: Option<PublicKey>,
    /// Whose place was forgotten; the state shall forget it as well.
    forgotten: Vec<PublicKey>,
    /// Whom to join after a new start.
    lost: Vec<PublicKey>,
    /// Since when an offender may have kept from us what others said.
    may_lack_since: Option<Instant>,
}

fn new_mesh(context: &Context, config: mesh::Config, epoch: Instant) -> Mesh {
    let rng = StdRng::from_rng(&mut rand::rng());
    Mesh::new(
        context.endpoint.id(),
        own_addrs(context, &context.endpoint.addr()),
        config,
        rng,
        epoch,
    )
}

fn own_addrs(context: &Context, own: &EndpointAddr) -> PeerData {
    peer_addr_cache::write(&context.announced(own))
}

impl Swarm {
    pub(super) fn new(
        context: Context,
        rules: Rules,
        kind: TopicKind,
        topics: Topics,
    ) -> (Self, mpsc::Receiver<(u64, LinkEvent)>) {
        let (link_events, queue) = mpsc::channel(MAX_LINK_EVENTS);
        let mut config = mesh::Config::new(rules.topic, context.network.is_private());
        config.has_statements = matches!(kind, TopicKind::Statements);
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
            failures: FailureDetector::default(),
            waiting: BTreeMap::new(),
            missed: Missed::default(),
            dials: JoinSet::new(),
            rate_limiter: RateLimiter::default(),
            started,
            asked: BTreeSet::new(),
            timers: BTreeMap::new(),
            n_timers: 0,
            events: VecDeque::new(),
            reconnecting: None,
            forgotten: Vec::new(),
            lost: Vec::new(),
            may_lack_since: None,
        };
        // Joining nobody subscribes to the topic.
        swarm.join(Vec::new());
        (swarm, queue)
    }

    /// Runs until it is told to leave, or until nobody asks anything any more.
    pub(super) async fn run(
        mut self,
        mut heard: mpsc::Receiver<(u64, LinkEvent)>,
        channels: Channels,
    ) {
        let Channels { mut commands, mut arrivals, events } = channels;
        let mut addrs = self.context.endpoint.watch_addr().stream();
        let mut lists = self.context.access.changes();
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        let mut tellings = tokio::time::interval(TELL_INTERVAL);
        for interval in [&mut housekeeping, &mut looks, &mut tellings] {
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        loop {
            let timer = self.timers.first_key_value().map(|((at, _), _)| *at);
            let (is_busy, is_idle) = (self.waits_for_others(), self.is_idle());
            if events.is_closed() {
                self.events.clear();
            }
            tokio::select! {
                () = sleep_until(Instant::now() + KEEP_UP), if is_busy => {}
                command = commands.recv(), if !is_busy => match command {
                    Some(TopicCommand::Leave(done)) => {
                        self.leave(heard).await;
                        let _ = done.send(());
                        return;
                    }
                    Some(command) => self.on_command(command),
                    None => return self.leave(heard).await,
                },
                Some(arrival) = arrivals.recv() => self.on_arrival(arrival),
                Some((link, event)) = heard.recv(),
                    if !is_busy && self.events.len() < MAX_ALL_EVENTS =>
                {
                    self.on_link(link, event);
                }
                Some(dialled) = self.dials.join_next() => self.on_dialled(dialled),
                Some(addr) = addrs.next() => self.on_addr(&addr),
                Ok(()) = lists.changed() => self.on_lists_changed(),
                Ok(room) = events.reserve(), if !self.events.is_empty() => {
                    if let Some(event) = self.events.pop_front() {
                        room.send(event);
                    }
                }
                () = sleep_until(timer.unwrap_or_else(Instant::now)), if timer.is_some() && !is_busy => {
                    self.on_timers();
                }
                _ = tellings.tick(), if !self.missed.is_empty() => self.tell_missed(),
                _ = looks.tick(), if !is_idle => self.look_for_failures(),
                _ = housekeeping.tick(), if !is_idle => self.on_maintenance_tick(),
            }
        }
    }

    fn on_command(&mut self, command: TopicCommand) {
        match command {
            TopicCommand::Broadcast(message) => {
                self.on_said(&message);
                self.step(Input::Broadcast(message));
            }
            TopicCommand::Join(peers) => self.join(peers),
            TopicCommand::RequestNeighbour(peer, priority) => {
                self.request_neighbour(peer, priority)
            }
            TopicCommand::Disconnect(peer) => self.links.close(End::Closed, |it| *it == peer),
            TopicCommand::Flush(done) | TopicCommand::Leave(done) => drop(done.send(())),
        }
    }

    fn join(&mut self, peers: Vec<PublicKey>) {
        self.asked.extend(&peers);
        self.step(Input::Join(peers));
        // Their dials have begun, if there was need.
        self.asked.clear();
    }

    fn request_neighbour(&mut self, peer: PublicKey, priority: Priority) {
        self.asked.insert(peer);
        self.step(Input::RequestNeighbour(peer, priority));
        self.asked.clear();
    }

    fn on_addr(&mut self, addr: &EndpointAddr) {
        self.step(Input::OwnAddrs(own_addrs(&self.context, addr)));
    }

    /// Whoever isn't admitted any more hears no word of ours from now on.
    fn on_lists_changed(&mut self) {
        let access = &self.context.access;
        self.links.close(End::Refused, |peer| !access.admits(peer));
    }

    fn on_timers(&mut self) {
        let now = Instant::now();
        // Many may be due at once, each with a message to the same neighbour.
        while !self.waits_for_others()
            && let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now)
        {
            let timer = entry.remove();
            self.step(Input::Timer(timer));
        }
    }

    fn on_arrival(&mut self, arrival: Arrival) {
        let (shared_connection, frames) = match arrival {
            Arrival::Connection(shared_connection)
                if self.may_talk_to(&shared_connection.peer()) =>
            {
                return;
            }
            Arrival::Connection(shared_connection) => {
                return self.refuse(shared_connection.connection());
            }
            Arrival::Stream(shared_connection, frames) => (shared_connection, frames),
        };
        let Some(frames) = self.links.read(&shared_connection, frames) else { return };
        match (self.may_talk_to(&shared_connection.peer()), &self.kind) {
            (true, _) => {
                self.open(shared_connection.peer(), shared_connection.clone());
                self.links.read(&shared_connection, frames);
            }
            (false, TopicKind::Statements)
                if matches!(self.topics.networks(), NetworkTopics::One(_)) =>
            {
                self.refuse(shared_connection.connection());
            }
            // Other topics may go on using the connection.
            (false, _) => {}
        }
    }

    /// Whether a program's messages wait until neighbours have taken those before.
    fn waits_for_others(&mut self) -> bool {
        matches!(self.kind, TopicKind::Program(_)) && self.links.are_busy(Instant::now())
    }

    fn refuse(&self, connection: &Connection) {
        self.context.gossip.count(GossipCount::Refused);
        End::Refused.close(connection);
    }

    fn open(&mut self, peer: PublicKey, shared_connection: Arc<SharedConnection>) {
        let waiting = self.waiting.remove(&peer).unwrap_or_default();
        self.context.routes.opened(shared_connection.connection());
        self.links.open(peer, shared_connection);
        waiting.into_iter().for_each(|frame| self.send(peer, frame));
    }

    fn may_talk_to(&self, peer: &PublicKey) -> bool {
        let is_barred = self.ban_list.is_barred(peer, Instant::now());
        self.context.access.admits(peer) && !is_barred && self.links.have_room_for(peer)
    }

    fn on_link(&mut self, link: u64, event: LinkEvent) {
        let Some(peer) = self.links.peer_of(link) else { return };
        match event {
            LinkEvent::Frame(heard) => self.on_heard(peer, link, heard),
            LinkEvent::Flushed => self.links.note_flushed(link),
            LinkEvent::Ended(end) => self.on_ended(link, peer, end),
        }
    }

    fn on_heard(&mut self, peer: PublicKey, link: u64, heard: InboundFrame) {
        match heard {
            InboundFrame::Statement { author, .. } if !self.may_bring(peer, author) => {
                return self.context.gossip.count(GossipCount::Rationed);
            }
            InboundFrame::TooLong(content) => return self.on_too_long(peer, content),
            InboundFrame::Request(_) => self.note_restart(peer, link),
            _ => {}
        }
        self.step(Input::Frame(peer, heard));
    }

    /// A neighbour that asks to be one over a new connection has started again, and knows nothing of the old ones. The state
    /// would answer only once, over one of those.
    fn note_restart(&mut self, peer: PublicKey, link: u64) {
        let Some(since) = self.mesh.neighbours().since(&peer) else { return };
        if self.links.close_before(link, &peer, self.started + since + BOTH_DIAL_WITHIN) {
            // The state would have the new connection closed, too.
            self.reconnecting = Some(peer);
            self.step(Input::Disconnected(peer));
            self.reconnecting = None;
        }
    }

    /// What peers that we know say is never rationed.
    fn may_bring(&mut self, neighbour: PublicKey, author: Option<[u8; 32]>) -> bool {
        if matches!(self.kind, TopicKind::Program(_)) {
            return true;
        }
        let is_known =
            |id| self.context.address_book.has(id) || self.mesh.neighbours().contains(id);
        author.as_ref().is_some_and(is_known)
            || self.rate_limiter.takes_stranger(neighbour, self.started.elapsed())
    }

    /// It goes no further, but is counted as what it is.
    fn on_too_long(&mut self, peer: PublicKey, content: Vec<u8>) {
        let (content, scope) = (content.into(), DeliveryScope::Neighbors);
        self.emit(Event::Received(Content { content, scope, delivered_from: peer }));
    }

    fn on_ended(&mut self, link: u64, peer: PublicKey, end: End) {
        debug!(%peer, ?end, "a gossip connection has ended");
        let was_in_use = self.links.remove(link);
        match end {
            End::Stalled => self.ban(peer, end, GossipCount::CutOff),
            End::Poisoned => self.ban(peer, end, GossipCount::Poisoned),
            End::Closed | End::Malformed | End::Refused => {}
        }
        if was_in_use {
            // A member that wants other neighbours says so first. This one has ended, or has lost its way to us.
            if end == End::Closed && self.mesh.neighbours().contains(&peer) {
                self.events.push_back(super::Event::Silent(peer));
            }
            self.step(Input::Disconnected(peer));
        }
        if !self.links.have(&peer) && !self.mesh.neighbours().contains(&peer) {
            self.step(Input::Forget(peer));
        }
    }

    fn ban(&mut self, peer: PublicKey, end: End, what: GossipCount) {
        let reason = match end {
            End::Poisoned => "it sent what stops iroh-gossip",
            _ => "it takes nothing",
        };
        warn!(event = "neighbour_cut_off", %peer, reason, "a neighbour is cut off");
        self.ban_list.ban(peer, Instant::now());
        self.step(Input::Offence);
        self.context.gossip.count(what);
        self.may_lack_since.get_or_insert(Instant::now());
        self.links.close(end, |it| *it == peer);
    }

    async fn leave(mut self, mut heard: mpsc::Receiver<(u64, LinkEvent)>) {
        self.step(Input::Quit);
        self.links.finish(|_, _| true);
        // Those that were finished before have been heard of already, and linger for the last words of peers.
        self.links.close_flushed();
        while !self.links.are_none() {
            if let Some((link, LinkEvent::Flushed | LinkEvent::Ended(_))) = heard.recv().await {
                self.links.remove(link);
            }
        }
    }
}

#[cfg(test)]
mod tests;
