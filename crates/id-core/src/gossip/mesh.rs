//! The neighbours of a topic and the broadcasts between them, without I/O.
//!
//! iroh-gossip's HyParView assumes that every node can dial every other: a full node evicts a
//! random neighbour for each newcomer. Behind NAT, that link may be the neighbour's only one, or
//! the only one between two sites. [`Mesh`] therefore *retains* an evicted neighbour: it leaves
//! HyParView's active view, stays in Plumtree, and is not notified. The link closes once both ends
//! have enough other neighbours (`neighbours`) and a broadcast has taken a path around it
//! (`redundancy`).
//!
//! The state machine has no hooks for this, so the mesh forges its inputs and filters its outputs.
//! Each behaviour that it relies on has a test in `upstream`.

mod batch;
mod grafts;
mod neighbours;
mod redundancy;
mod refill;
mod requests;
mod surge;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upstream;

use std::{collections::BTreeSet, time::Duration};

use id_proto::iroh_base::PublicKey;
use iroh_gossip::{
    TopicId,
    proto::{
        self, Command, DeliveryScope, Event, HyparviewConfig, InEvent, OutEvent, PeerData,
        PlumtreeConfig, Scope,
    },
};
use n0_future::time::Instant;
use rand::rngs::StdRng;
use tracing::warn;

use self::{
    batch::{Batches, Item},
    grafts::GraftTimeouts,
    redundancy::{Redundancy, TRIAL_TIME},
    refill::Refill,
};
pub use self::{neighbours::Neighbours, requests::CROSSED_DIAL_WINDOW};
use super::{
    notice::Notice,
    wire::{self, InboundFrame, Message},
};
use crate::{
    overlay::{ACTIVE_VIEW, Priority},
    scale::MeshPolicy,
};

/// How long Plumtree caches a message for `Graft` requests. Origin: requests arrive within a
/// second; iroh-gossip's 30 s would triple the memory that a flood takes.
pub const CACHE_RETENTION: Duration = Duration::from_secs(10);
/// Number of neighbours that a node needs. Origin: broadcasts reach all nodes if each has three,
/// which is two fewer than the size of the active view.
const MIN_NEIGHBOURS: usize = 3;
/// Interval of HyParView's shuffle. Origin: each shuffle opens a connection, so at iroh-gossip's
/// default of 60 s, shuffles would cause a third of the idle traffic. A node with few neighbours
/// takes candidates from the peer table instead.
const SHUFFLE_INTERVAL: Duration = Duration::from_secs(900);
/// Debounce delay for notices. Origin: a guess; it bounds the traffic of a flapping neighbour.
const NOTICE_DELAY: Duration = Duration::from_millis(50);
/// How long after a ban the mesh guards against the banned peer returning under another key.
/// Origin: a peer's first ban lasts this long.
const BAN_ALERT: Duration = Duration::from_secs(60);
/// Log filters name the library that users know.
const LOG_TARGET: &str = "id_discovery::gossip::mesh";

/// The configuration of a [`Mesh`].
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The id of the topic.
    pub topic: TopicId,
    /// Whether only holders of a secret can become neighbours.
    pub(crate) is_private: bool,
    /// Maximum number of neighbours that are retained beyond the active view. With zero, evicted
    /// neighbours are disconnected as in plain HyParView.
    pub max_retained: usize,
    /// Whether the broadcasts are `GossipMessage`s rather than application messages.
    pub has_statements: bool,
}

impl Config {
    /// Returns the configuration for a network's membership topic.
    pub fn new(topic: TopicId, is_private: bool) -> Self {
        Self {
            topic,
            is_private,
            // Origin: each neighbour that depends on this node costs it 0.5 kB/s. In a public
            // network, retained neighbours may take half of the node's 256 links.
            max_retained: if is_private { 512 } else { 128 },
            has_statements: true,
        }
    }
}

/// An input to a [`Mesh`].
#[derive(Debug)]
pub enum Input {
    /// A frame from a peer.
    Frame(PublicKey, InboundFrame),
    /// A frame with a membership broadcast whose author is not in the peer table.
    Newcomer(PublicKey, InboundFrame),
    /// The rules for the size and state of the network have changed.
    Policy(MeshPolicy),
    /// Broadcasts a payload.
    Broadcast(Vec<u8>),
    /// Makes all neighbours eager peers of Plumtree, until duplicates prune them again.
    GraftAll,
    /// Joins the topic through these peers.
    Join(Vec<PublicKey>),
    /// Pings those of these peers that are neighbours.
    Ping(Vec<PublicKey>),
    /// Sends a notice to a neighbour.
    Notify(PublicKey, Notice),
    /// Requests that a peer become a neighbour.
    RequestNeighbour(PublicKey, Priority),
    /// The link to a peer has ended, or couldn't be opened.
    Disconnected(PublicKey),
    /// The last link to a non-neighbour has ended.
    Forget(PublicKey),
    /// This node's addresses have changed.
    OwnAddrs(PeerData),
    /// The round-trip times of the links to the neighbours.
    RoundTrips(Vec<Duration>),
    /// The neighbours whose links run through a relay.
    Relayed(Vec<PublicKey>),
    /// A peer was banned.
    PeerBanned,
    /// The timer of an [`Output::Schedule`] has expired.
    Timer(Timer),
    /// Leaves the topic.
    Quit,
}

/// An action for the driver of a [`Mesh`] to perform.
#[derive(Debug)]
pub enum Output {
    /// Send a frame to a peer, and dial it if necessary.
    Send(PublicKey, Vec<u8>),
    /// Close the link after sending what is queued.
    Close(PublicKey),
    /// Return the timer as an [`Input::Timer`] after this delay.
    Schedule(Duration, Timer),
    /// Report a change of the neighbours, or a received broadcast.
    Event(Event<PublicKey>),
    /// A message claims these addresses for a peer.
    PeerAddrs(PublicKey, PeerData),
    /// A notice for the layers above.
    Notice(PublicKey, Notice),
    /// A request was refused at the neighbour limit.
    LimitReached,
}

/// A timer of a [`Mesh`].
#[derive(Debug)]
pub enum Timer {
    /// A timer of HyParView or Plumtree.
    Protocol(proto::Timer<PublicKey>),
    /// The pending notices are due.
    Notices,
    /// The time to prove that a link is redundant has passed.
    TrialEnd,
    /// A batch of broadcasts is due.
    Batch,
}

/// The state machine of one node in one topic.
pub struct Mesh {
    me: PublicKey,
    config: Config,
    state: proto::State<PublicKey, StdRng>,
    own_addrs: PeerData,
    neighbours: Neighbours,
    redundancy: Redundancy,
    refill: Refill,
    policy: MeshPolicy,
    batches: Batches,
    grafts: GraftTimeouts,
    /// The neighbours that are known to be eager peers of Plumtree. Only a message from a peer or
    /// its disconnection can make it lazy, so either removes it from this set.
    grafted: BTreeSet<PublicKey>,
    are_notices_scheduled: bool,
    ban_guard_until: Duration,
    /// The time until which announcements of peers in the table may be refutations. They are not
    /// batched during that time, and are requested sooner.
    urgent_until: Duration,
    epoch: Instant,
    /// The time of the current input, since `epoch`.
    now: Duration,
    outputs: Vec<Output>,
}

impl Mesh {
    /// Creates a mesh whose times count from `epoch`. The first [`Input::Join`] subscribes it.
    pub fn new(
        me: PublicKey,
        own_addrs: PeerData,
        config: Config,
        rng: StdRng,
        epoch: Instant,
    ) -> Self {
        let broadcast =
            PlumtreeConfig { message_cache_retention: CACHE_RETENTION, ..GraftTimeouts::config() };
        let membership =
            HyparviewConfig { shuffle_interval: SHUFFLE_INTERVAL, ..HyparviewConfig::default() };
        let protocol = proto::Config { membership, broadcast, ..proto::Config::default() };
        Self {
            me,
            config,
            state: proto::State::new(me, own_addrs.clone(), protocol, rng),
            own_addrs,
            neighbours: Neighbours::default(),
            redundancy: Redundancy::default(),
            refill: Refill::default(),
            policy: MeshPolicy::default(),
            batches: Batches::default(),
            grafts: GraftTimeouts::default(),
            grafted: BTreeSet::new(),
            are_notices_scheduled: false,
            ban_guard_until: Duration::ZERO,
            urgent_until: Duration::ZERO,
            epoch,
            now: Duration::ZERO,
            outputs: Vec::new(),
        }
    }

    /// Returns the current neighbours.
    pub fn neighbours(&self) -> &Neighbours {
        &self.neighbours
    }

    /// Processes one input. The outputs must be performed in order.
    pub fn handle(&mut self, input: Input, now: Duration) -> Vec<Output> {
        self.now = now;
        let sender = match &input {
            Input::Frame(peer, _) | Input::Newcomer(peer, _) => Some(*peer),
            _ => None,
        };
        match input {
            Input::Frame(peer, frame) => self.on_inbound(peer, frame, false),
            Input::Newcomer(peer, frame) => self.on_inbound(peer, frame, true),
            Input::Policy(policy) => {
                self.neighbours.pin(&policy.pinned);
                self.policy = policy;
            }
            Input::Broadcast(content) => self.broadcast(content),
            Input::GraftAll => self.graft_all(),
            Input::Join(peers) => self.command(Command::Join(peers)),
            Input::Ping(peers) => {
                let peers = peers.into_iter().filter(|peer| self.neighbours.contains(peer));
                self.outputs.extend(peers.map(|peer| Output::Send(peer, wire::PING.to_vec())));
            }
            Input::Notify(peer, _) if !self.neighbours.contains(&peer) => {}
            Input::Notify(peer, Notice::Roster(update)) if update.can_wait() => {
                self.send_batched(peer, Item::Roster(update))
            }
            Input::Notify(peer, notice) => self.outputs.push(Output::Send(peer, notice.to_frame())),
            Input::RequestNeighbour(peer, _) if self.neighbours.contains(&peer) => {}
            // iroh-gossip's state machine sends `Neighbor` requests only to peers of its own
            // choice, so this request bypasses it. The state machine treats the response as an
            // incoming request.
            Input::RequestNeighbour(peer, priority) => {
                let request = wire::neighbour_request(priority, &self.own_addrs);
                self.outputs.extend(request.map(|frame| Output::Send(peer, frame)));
            }
            Input::Disconnected(peer) => {
                self.on_disconnected(peer);
                self.skip_needless_refill();
            }
            // The state machine drops its connection entry for a peer only when that peer sends a
            // message as a non-neighbour, so inject an empty one.
            Input::Forget(peer) => {
                self.inject(peer, &wire::EMPTY_SHUFFLE_REPLY);
                self.withdraw_request();
            }
            Input::OwnAddrs(addrs) => {
                self.own_addrs = addrs.clone();
                self.step(InEvent::UpdatePeerData(addrs));
            }
            Input::RoundTrips(times) => self.grafts.set_round_trips(times),
            Input::Relayed(peers) => {
                if self.neighbours.set_relayed(&peers) {
                    self.schedule_notices();
                }
            }
            Input::PeerBanned => self.ban_guard_until = now + BAN_ALERT,
            Input::Timer(Timer::Protocol(timer)) => {
                self.step(InEvent::TimerExpired(timer));
                // When a `Neighbor` request times out, the state machine sends another, which must
                // be limited too.
                self.limit_refill();
            }
            Input::Timer(Timer::Notices) => self.send_notices(),
            Input::Timer(Timer::TrialEnd) => self.finish_trial(),
            Input::Timer(Timer::Batch) => self.batches.on_timer(now),
            Input::Quit => self.quit(),
        }
        for peer in self.redundancy.take_proven() {
            if self.neighbours.spare().any(|spare| spare == peer) {
                self.dismiss(peer);
            }
        }
        self.batches.release(&mut self.outputs, sender, self.policy.batch_time, now);
        std::mem::take(&mut self.outputs)
    }

    fn broadcast(&mut self, content: Vec<u8>) {
        self.note_statement(wire::is_announcement(&content));
        self.start_trial(&content, None);
        self.command(Command::Broadcast(content.into(), Scope::Swarm));
    }

    fn on_frame(&mut self, peer: PublicKey, frame: InboundFrame) {
        match frame {
            InboundFrame::Message(message) | InboundFrame::Statement { message, .. } => {
                let is_retained = self.neighbours.is_retained(&peer);
                if is_retained || self.batches.contains(&peer) {
                    for content in wire::offered(&message) {
                        self.batches.on_offer(&peer, content);
                        if is_retained {
                            self.redundancy.on_offer(peer, content);
                        }
                    }
                }
                self.receive(peer, *message);
            }
            InboundFrame::ShuffleReply(message) => self.on_shuffle_reply(peer, *message),
            InboundFrame::Request(message) if self.policy.is_large && wire::is_join(&message) => {
                self.on_large_join(peer, *message)
            }
            InboundFrame::Request(message) => self.on_request(peer, *message),
            InboundFrame::Disconnect(message) => {
                self.on_disconnect_message(peer, *message);
                self.skip_needless_refill();
            }
            InboundFrame::Notice(notice) => self.on_notice(peer, notice),
            InboundFrame::TooLong(_) | InboundFrame::HopLimit => {}
        }
    }

    fn on_notice(&mut self, peer: PublicKey, notice: Notice) {
        if let Notice::Roster(update) = &notice {
            self.batches.on_update(&peer, update);
        }
        match (self.neighbours.contains(&peer), notice) {
            (true, Notice::Degree(degree)) => {
                if self.neighbours.set_degree(&peer, degree) {
                    self.on_change();
                }
            }
            (true, Notice::Pace { is_slow }) => self.neighbours.set_pace(&peer, is_slow),
            // The peer considers this node a neighbour, because a `Neighbor` request and a
            // `Disconnect` have crossed. Disconnect again, or the peer would report this node as
            // silent.
            (false, Notice::Degree(_)) => {
                self.outputs.push(Output::Send(peer, wire::DISCONNECT.to_vec()));
            }
            (false, Notice::Full) => {
                // Keep the state machine from retrying this peer, since retries are up to the
                // caller's backoff. It removes a live peer from its passive view only at the second
                // disconnection, so report two.
                self.step(InEvent::PeerDisconnected(peer));
                self.step(InEvent::PeerDisconnected(peer));
                self.outputs.push(Output::Notice(peer, Notice::Full));
            }
            (false, Notice::Forwarded) if self.neighbours.is_empty() => {
                self.refill.on_forwarded(self.now);
                self.outputs.push(Output::Notice(peer, Notice::Forwarded));
            }
            (true, Notice::Full | Notice::Forwarded) | (false, _) => {}
            (true, notice) => self.outputs.push(Output::Notice(peer, notice)),
        }
    }

    fn on_disconnect_message(&mut self, peer: PublicKey, disconnect: Message) {
        self.receive(peer, disconnect);
        if self.neighbours.is_retained(&peer) {
            self.on_disconnected(peer);
        }
    }

    fn on_disconnected(&mut self, peer: PublicKey) {
        if self.neighbours.is_retained(&peer) {
            self.on_down(peer);
            self.outputs.push(Output::Close(peer));
        }
        self.step(InEvent::PeerDisconnected(peer));
    }

    /// Disconnects from a neighbour.
    fn dismiss(&mut self, peer: PublicKey) {
        self.outputs.extend(self.batches.take(peer));
        self.outputs.push(Output::Send(peer, wire::DISCONNECT.to_vec()));
        if let Ok(disconnect) = wire::read(self.config.topic, &wire::DISCONNECT) {
            self.on_disconnect_message(peer, *disconnect);
        }
    }

    fn quit(&mut self) {
        self.outputs.extend(self.neighbours.iter().flat_map(|peer| self.batches.take(peer)));
        self.finish_trial();
        for peer in self.neighbours.iter().filter(|peer| self.neighbours.is_retained(peer)) {
            self.outputs.extend([Output::Send(peer, wire::QUIT.to_vec()), Output::Close(peer)]);
        }
        self.command(Command::Quit);
    }

    fn command(&mut self, command: Command<PublicKey>) {
        self.step(InEvent::Command(self.config.topic, command));
    }

    fn receive(&mut self, peer: PublicKey, message: Message) {
        self.step(InEvent::RecvMessage(peer, message));
    }

    /// Feeds the state machine a frame as if `peer` had sent it.
    fn inject(&mut self, peer: PublicKey, frame: &[u8]) {
        if let Ok(message) = wire::read(self.config.topic, frame) {
            self.receive(peer, *message);
        }
    }

    /// Steps iroh-gossip's state machine, and turns its evictions into retentions.
    fn step(&mut self, event: InEvent<PublicKey>) {
        let subject = match &event {
            InEvent::RecvMessage(peer, _) | InEvent::PeerDisconnected(peer) => Some(*peer),
            _ => None,
        };
        if let Some(peer) = &subject {
            self.grafted.remove(peer);
        }
        let outs: Vec<_> = self.state.handle(event, self.epoch + self.now, None).collect();
        // The state machine emits the forwarded copies of a new broadcast before the `Received`
        // event. Start the trial first, so that it can withhold those copies.
        if let Some(OutEvent::EmitEvent(_, Event::Received(it))) = outs.last()
            && matches!(it.scope, DeliveryScope::Swarm(_))
        {
            self.start_trial(&it.content, subject);
        }
        let mut evicted = None;
        for out in outs {
            match out {
                OutEvent::EmitEvent(_, Event::NeighborDown(peer))
                    if subject != Some(peer) && self.config.max_retained > 0 =>
                {
                    self.neighbours.retain(&peer);
                    evicted = Some(peer);
                }
                out => self.perform(out),
            }
        }
        if let Some(peer) = evicted {
            self.inject(peer, &wire::GRAFT);
            self.on_change();
        }
    }

    fn perform(&mut self, out: OutEvent<PublicKey>) {
        match out {
            OutEvent::SendMessage(peer, message) => match wire::write(&message) {
                // A retained neighbour is not sent the `Disconnect`. It does get the preceding
                // `ShuffleReply`, which may help it to find other neighbours.
                Some(frame) if wire::is_last(&frame) && self.neighbours.is_retained(&peer) => {}
                Some(frame) if frame == wire::PRUNE && self.policy.is_surging() => {}
                Some(frame) => {
                    let frame = self.redundancy.filter(&peer, frame);
                    self.outputs.extend(frame.map(|frame| Output::Send(peer, frame)));
                }
                None => warn!(target: LOG_TARGET, %peer, "dropping oversized gossip message"),
            },
            OutEvent::EmitEvent(_, Event::NeighborUp(peer)) => self.on_up(peer),
            OutEvent::EmitEvent(_, Event::NeighborDown(peer)) => self.on_down(peer),
            OutEvent::EmitEvent(_, event) => self.outputs.push(Output::Event(event)),
            OutEvent::ScheduleTimer(delay, timer) => {
                // A refutation may have only a quarter of a second to reach all nodes. A large
                // network is exempt, because its leaves would make all broadcasts urgent.
                let is_urgent = self.config.has_statements
                    && !self.policy.is_large
                    && self.now < self.urgent_until;
                let delay = self.grafts.scale(delay, is_urgent);
                self.outputs.push(Output::Schedule(delay, Timer::Protocol(timer)));
            }
            OutEvent::DisconnectPeer(peer) if self.neighbours.is_retained(&peer) => {}
            OutEvent::DisconnectPeer(peer) => self.outputs.push(Output::Close(peer)),
            OutEvent::PeerData(peer, data) => self.outputs.push(Output::PeerAddrs(peer, data)),
        }
    }

    fn on_up(&mut self, peer: PublicKey) {
        if self.neighbours.activate(peer, self.now) {
            self.outputs.push(Output::Event(Event::NeighborUp(peer)));
            self.refill.restart(self.now);
            self.on_change();
        }
    }

    fn on_down(&mut self, peer: PublicKey) {
        self.neighbours.remove(&peer);
        self.grafted.remove(&peer);
        drop(self.batches.take(peer));
        self.outputs.push(Output::Event(Event::NeighborDown(peer)));
        self.refill.restart(self.now);
        self.on_change();
    }

    fn on_change(&mut self) {
        self.redundancy.rearm(self.now);
        self.schedule_notices();
    }

    fn schedule_notices(&mut self) {
        if !std::mem::replace(&mut self.are_notices_scheduled, true) {
            self.outputs.push(Output::Schedule(NOTICE_DELAY, Timer::Notices));
        }
    }

    fn send_notices(&mut self) {
        self.are_notices_scheduled = false;
        let mut notices = self.neighbours.take_notices();
        if self.config.has_statements {
            notices.extend(self.neighbours.take_pace_notices(&self.me));
        }
        notices
            .into_iter()
            .for_each(|(peer, it)| self.send_batched(peer, Item::Other(it.to_frame())));
    }

    /// Uses a new broadcast to test whether the spare links are redundant, if a trial is due. No
    /// trial starts shortly after a ban, or while the whole network restarts, when it would
    /// delay a peer's only announcement.
    fn start_trial(&mut self, content: &[u8], from: Option<PublicKey>) {
        let is_due = self.redundancy.is_due(self.now) && self.now >= self.ban_guard_until;
        let is_urgent = self.config.has_statements && !wire::is_announcement(content);
        if !is_due || is_urgent || self.policy.is_resuming {
            return;
        }
        let peers: Vec<_> = self.neighbours.spare().filter(|peer| Some(*peer) != from).collect();
        if !peers.is_empty() {
            self.redundancy.start(*blake3::hash(content).as_bytes(), peers);
            self.outputs.push(Output::Schedule(TRIAL_TIME, Timer::TrialEnd));
        }
    }

    fn finish_trial(&mut self) {
        let owed = self.redundancy.finish().into_iter();
        self.outputs.extend(owed.map(|(peer, frame)| Output::Send(peer, frame)));
    }
}
