//! A simulated node: its core, mesh and links.

mod outputs;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    FailKind, Network as NetworkKeys, NetworkTag, PeerEvent, SignedAnnouncement, Tags,
    UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use iroh_gossip::{TopicId, proto::PeerData};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Id, Message, Network, SimEvent, World};
use crate::{
    AccessList, KeyringHint, Now, View,
    failure_detector::LinkCounters,
    gossip::{
        RateLimiter,
        mesh::{self, CROSSED_DIAL_WINDOW, Mesh},
        wire::{self, FrameRules, InboundFrame},
    },
    membership::{Membership, MembershipConfig, OwnFacts, SavedPeer},
    overlay::{Core, Input},
};

/// The age at which the swarm closes a link to a non-neighbour.
const LINK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Node {
    pub(super) key: PublicKey,
    pub(super) is_alive: bool,
    pub(super) group: usize,
    pub(super) links: Links,
    /// `None` in the placeholder for the running node.
    inner: Option<Box<Inner>>,
}

/// The parameters of a starting node.
#[derive(Default, Clone)]
pub(super) struct NodeParams {
    /// The zero of the host's monotonic clock.
    pub(super) started_at: Duration,
    pub(super) clock_error: Duration,
    /// How often the host's address has changed.
    pub(super) n_moves: u16,
    pub(super) tags: Tags,
    pub(super) access: AccessList,
    /// The contents of the data directory.
    pub(super) seq_floor: u64,
    pub(super) remembered: Vec<SignedAnnouncement>,
    pub(super) known: Vec<SavedPeer>,
    /// The node's secret, unless it is the network's.
    pub(super) keys: Option<NetworkKeys>,
    /// Whether the node keeps its [`Reports`].
    pub(super) has_reader: bool,
}

impl NodeParams {
    pub(super) fn facts(&self) -> OwnFacts {
        let here = TransportAddr::Ip(([8, 8, 8, 8], 1 + self.n_moves).into());
        OwnFacts { name: None, blob_count: 0, addrs: vec![here] }
    }

    pub(super) fn clock(&self, now: Duration) -> Now {
        Now { mono: now - self.started_at, unix: unix(now, self.clock_error) }
    }
}

/// The outputs of a node for the task that follows the secrets.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) events: Vec<PeerEvent>,
    pub(super) hints: Vec<KeyringHint>,
}

struct Inner {
    core: Core,
    /// The node's topics, starting with that of the secret in use.
    topics: Vec<Topic>,
    started_at: Duration,
    clock_error: Duration,
    ticks_at: Duration,
    reports: Option<Reports>,
}

/// A node's part of one topic.
struct Topic {
    tag: NetworkTag,
    id: TopicId,
    mesh: Mesh,
    rate_limiter: RateLimiter,
    /// The neighbours in other topics that have proved this one's secret.
    proven: BTreeSet<Id>,
}

impl Topic {
    fn new(me: PublicKey, keys: &NetworkKeys, rng: StdRng, all: &Network) -> Self {
        let id = keys.gossip_topic().into();
        let mut mesh = mesh::Config::new(id, all.is_private);
        mesh.max_retained = all.max_retained.unwrap_or(mesh.max_retained);
        let mesh =
            Mesh::new(me, PeerData::new(vec![1; 20]), mesh, rng, n0_future::time::Instant::now());
        Self {
            tag: keys.tag(),
            id,
            mesh,
            rate_limiter: RateLimiter::default(),
            proven: BTreeSet::new(),
        }
    }
}

/// A node's links, one per topic and peer, and the frames queued for pending dials.
#[derive(Default)]
pub(super) struct Links {
    open: BTreeMap<(NetworkTag, Id), u64>,
    waiting: BTreeMap<(NetworkTag, Id), Vec<Message>>,
}

impl Links {
    pub(super) fn to(&self, peer: Id) -> impl Iterator<Item = u64> + '_ {
        self.open().filter(move |it| it.1 == peer).map(|it| it.2)
    }

    pub(super) fn open(&self) -> impl Iterator<Item = (NetworkTag, Id, u64)> + '_ {
        self.open.iter().map(|((tag, peer), link)| (*tag, *peer, *link))
    }

    fn of(&self, topic: NetworkTag) -> Vec<(Id, u64)> {
        self.open().filter(|it| it.0 == topic).map(|(_, peer, link)| (peer, link)).collect()
    }
}

impl World<'_> {
    /// Returns the key of the link to `peer` in the current topic.
    fn link(&self, peer: Id) -> (NetworkTag, Id) {
        (self.network.topic, peer)
    }
}

impl Node {
    pub(super) fn new(id: Id, params: NodeParams, all: &mut Network) -> Self {
        let (key, group, seed) = (super::key(id), all.nodes[id].group, all.rng.random());
        let network = &params.keys.clone().unwrap_or(all.keys.clone());
        let (facts, now) = (params.facts(), params.clock(all.now));
        let NodeParams { started_at, clock_error, access, .. } = params;
        let config = MembershipConfig { access, ..MembershipConfig::new(network) };
        let id = key.public();
        let mut membership = Membership::start(key, config, facts, params.seq_floor, now);
        membership.begin_with_tags(params.tags, now);
        membership.take_outputs();
        membership.remember(params.remembered, now);
        membership.begin_with_known(params.known, all.is_private, now);
        let mut rng = StdRng::seed_from_u64(seed);
        let core = Core::new(membership, network.clone(), rng.random(), now.mono);
        let inner = Inner {
            core,
            topics: vec![Topic::new(id, network, rng, all)],
            started_at,
            clock_error,
            ticks_at: Duration::MAX,
            reports: params.has_reader.then(Reports::default),
        };
        let links = Links::default();
        Self { key: id, is_alive: true, group, links, inner: Some(Box::new(inner)) }
    }

    /// Returns a placeholder for the running node.
    pub(super) fn placeholder(key: PublicKey, group: usize) -> Self {
        Self { key, is_alive: true, group, links: Links::default(), inner: None }
    }

    fn inner(&self) -> &Inner {
        self.inner.as_deref().expect("not a placeholder")
    }

    /// Returns the tag of the secret in use, unless this is a placeholder.
    pub(super) fn tag(&self) -> Option<NetworkTag> {
        self.inner.as_ref().map(|it| it.topics[0].tag)
    }

    pub(super) fn topics(&self) -> Vec<NetworkTag> {
        self.inner.iter().flat_map(|it| &it.topics).map(|it| it.tag).collect()
    }

    /// Returns the current topic, unless the node has left it.
    fn topic(&mut self, world: &World<'_>) -> Option<&mut Topic> {
        self.inner.as_mut()?.topics.iter_mut().find(|it| it.tag == world.network.topic)
    }

    /// Runs `act` with this topic as the current one.
    pub(super) fn in_topic(
        &mut self,
        tag: NetworkTag,
        world: &mut World<'_>,
        act: impl FnOnce(&mut Self, &mut World<'_>),
    ) {
        let before = std::mem::replace(&mut world.network.topic, tag);
        act(self, world);
        world.network.topic = before;
    }

    fn in_each_topic(&mut self, world: &mut World<'_>, act: impl Fn(&mut Self, &mut World<'_>)) {
        self.topics().into_iter().for_each(|tag| self.in_topic(tag, world, &act));
    }

    fn is_neighbour(&mut self, peer: &PublicKey, world: &World<'_>) -> bool {
        self.topic(world).is_some_and(|it| it.mesh.neighbours().contains(peer))
    }

    pub(super) fn members(&self) -> &Membership {
        self.inner().core.membership()
    }

    pub(super) fn view(&mut self) -> View {
        self.inner.as_mut().expect("not a placeholder").core.view()
    }

    pub(super) fn own_announcement(&self, tag: NetworkTag) -> UnverifiedAnnouncement {
        UnverifiedAnnouncement::decode(self.members().own_in(tag).bytes()).expect("valid")
    }

    /// Describes this node's state for `peer`.
    pub(super) fn explain(&mut self, peer: &PublicKey, now: Duration) -> String {
        let inner = self.inner.as_mut().expect("not a placeholder");
        format!("{:?}", inner.core.view().explain(peer, now - inner.started_at))
    }

    /// Returns the numbers of present and departed peers.
    pub(super) fn presence(&mut self) -> (usize, usize) {
        let view = self.inner.as_mut().expect("not a placeholder").core.view();
        (view.entries.len(), view.n_gone())
    }

    pub(super) fn begin(&mut self, seeds: &[PublicKey], world: &mut World<'_>) {
        self.gossip(mesh::Input::Join(Vec::new()), world);
        self.set_seeds(seeds, world);
    }

    /// Replaces the bootstrap peers.
    pub(super) fn set_seeds(&mut self, seeds: &[PublicKey], world: &mut World<'_>) {
        let addrs = seeds.iter().map(|seed| (*seed, EndpointAddr::new(*seed))).collect();
        let now = self.clock(world);
        let inner = self.inner.as_mut().expect("not a placeholder");
        let effects = inner.core.handle(Input::Configured(addrs), now);
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    pub(super) fn reports(&mut self) -> Option<&mut Reports> {
        self.inner.as_mut()?.reports.as_mut()
    }

    /// Returns whether the node has a neighbour whose table it has fetched.
    pub(super) fn has_joined(&mut self) -> bool {
        self.inner.as_mut().expect("not a placeholder").core.view().has_joined()
    }

    pub(super) fn neighbour_limit(&mut self) -> Option<String> {
        self.inner.as_mut().expect("not a placeholder").core.view().neighbour_limit()
    }

    pub(super) fn leave(&mut self, world: &mut World<'_>) {
        self.step(Input::Leaving, world);
        self.in_each_topic(world, Self::quit);
    }

    /// Leaves the current topic.
    fn quit(&mut self, world: &mut World<'_>) {
        self.gossip(mesh::Input::Quit, world);
        for (peer, link) in self.links.of(world.network.topic) {
            self.links.open.remove(&world.link(peer));
            world.close(peer, link);
        }
        self.links.waiting.retain(|(tag, _), _| *tag != world.network.topic);
    }

    pub(super) fn clock(&self, world: &World<'_>) -> Now {
        let inner = self.inner();
        Now { mono: world.now() - inner.started_at, unix: unix(world.now(), inner.clock_error) }
    }

    pub(super) fn on_event(&mut self, event: SimEvent, world: &mut World<'_>) {
        match event {
            SimEvent::Message { from, link, message } if world.link_age(from, link).is_some() => {
                let Some(topic) = self.topic(world) else { return };
                let rules = FrameRules { topic: topic.id, max_len: usize::MAX };
                let frame = wire::decode(rules, &message).expect("valid frame").0;
                self.on_frame(world.key(from), frame, world);
            }
            SimEvent::Message { .. } => {}
            SimEvent::Redial { peer, is_link: false, time_left } => {
                self.probe(peer, time_left, world)
            }
            SimEvent::Redial { peer, time_left, .. } => {
                if self.links.waiting.contains_key(&world.link(peer)) {
                    world.dial(peer, time_left);
                }
            }
            SimEvent::Shared { peer, link } => {
                self.on_event(SimEvent::Dialled { peer, link: Some(link) }, world)
            }
            SimEvent::Dialled { peer, link: Some(link) }
                if !self.members().admits_in(world.network.topic, &world.key(peer)) =>
            {
                world.close(peer, link);
                self.on_event(SimEvent::Dialled { peer, link: None }, world);
            }
            SimEvent::Dialled { peer, link: Some(link) } => {
                let old = self.links.open.remove(&world.link(peer));
                let age = old.and_then(|old| world.link_age(peer, old));
                if age > Some(CROSSED_DIAL_WINDOW)
                    && !self.links.waiting.contains_key(&world.link(peer))
                {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
                self.links.open.insert(world.link(peer), link);
                let waiting = self.links.waiting.remove(&world.link(peer)).unwrap_or_default();
                waiting.into_iter().for_each(|message| world.send(peer, link, message));
            }
            SimEvent::Dialled { peer, link: None } => {
                self.links.waiting.remove(&world.link(peer));
                if !self.links.open.contains_key(&world.link(peer)) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
            }
            SimEvent::Closed { peer, link }
                if self.links.open.get(&world.link(peer)) == Some(&link) =>
            {
                self.on_link_ended(peer, world);
            }
            SimEvent::Retransmit { peer, link }
                if self.links.open.get(&world.link(peer)) == Some(&link) =>
            {
                if !world.retransmit(peer, link) {
                    self.on_link_ended(peer, world);
                }
            }
            SimEvent::Closed { .. } | SimEvent::Retransmit { .. } => {}
            SimEvent::Timer(timer) => self.gossip(mesh::Input::Timer(timer), world),
            SimEvent::Tick => {
                let inner = self.inner.as_mut().expect("not a placeholder");
                if world.now() >= inner.ticks_at {
                    inner.ticks_at = Duration::MAX;
                    self.step(Input::Tick, world);
                }
            }
            SimEvent::Probed { peer, answer } => {
                let is_alive = world.network.nodes[peer].is_alive;
                let answer = answer.and_then(|it| is_alive.then_some(it).ok_or(FailKind::Timeout));
                self.step(Input::Probed { peer: world.key(peer), answer }, world);
            }
            SimEvent::Synced { with, response } => self.on_synced(world.key(with), response, world),
            SimEvent::Tags { request, until } => self.on_tags(request, until, world),
        }
    }

    /// Applies the rate limit for unknown authors as the swarm does.
    fn on_frame(&mut self, from: PublicKey, frame: InboundFrame, world: &mut World<'_>) {
        let InboundFrame::Statement { author: Some(author), .. } = &frame else {
            return self.gossip(mesh::Input::Frame(from, frame), world);
        };
        world.counts().copies += 1;
        let is_known = self.members().has_entry(author);
        let Some(topic) = self.topic(world) else { return };
        if is_known {
            self.gossip(mesh::Input::Frame(from, frame), world);
        } else if topic.mesh.neighbours().contains(author)
            || topic.rate_limiter.try_unknown_author(from, world.now())
        {
            self.gossip(mesh::Input::Newcomer(from, frame), world);
        }
    }

    fn probe(&self, peer: Id, timeout: Duration, world: &mut World<'_>) {
        world.probe(peer, &self.members().topics_to_dial(&world.key(peer)), timeout);
    }

    /// Closes the link to a peer in the current topic, if there is one.
    pub(super) fn disconnect(&mut self, peer: Id, world: &mut World<'_>) {
        if let Some(link) = self.links.open.get(&world.link(peer)).copied() {
            world.close(peer, link);
            world.schedule(Duration::ZERO, SimEvent::Closed { peer, link });
        }
    }

    /// Handles the end of a connection as `Swarm::on_ended` does.
    fn on_link_ended(&mut self, peer: Id, world: &mut World<'_>) {
        self.links.open.remove(&world.link(peer));
        let peer = world.key(peer);
        if self.is_neighbour(&peer, world) {
            self.step(Input::LinkLost(peer), world);
        }
        self.gossip(mesh::Input::Disconnected(peer), world);
    }

    fn poll_links(&mut self, at: Duration, world: &mut World<'_>) {
        let tag = world.network.topic;
        for (peer, link) in self.links.of(tag) {
            if !self.is_neighbour(&world.key(peer), world)
                && world.link_age(peer, link) >= Some(LINK_IDLE_TIMEOUT)
            {
                self.disconnect(peer, world);
            }
        }
        let Some(topic) = self.inner().topics.iter().find(|it| it.tag == tag) else { return };
        let counters = |peer: &PublicKey| {
            let id = world.id(peer);
            let link = self.links.open.get(&(tag, id));
            let counters = link.map(|link| world.counters(id, *link)).unwrap_or_default();
            (*peer, LinkCounters { is_slow: topic.mesh.neighbours().is_slow(peer), ..counters })
        };
        let linked =
            self.members().neighbours().iter().filter(|it| self.members().is_linked_in(tag, it));
        let links = linked.map(counters).collect();
        let round_trips = self.links.of(tag).into_iter().map(|(peer, _)| world.latency(peer) * 2);
        self.gossip(mesh::Input::RoundTrips(round_trips.collect()), world);
        self.step(Input::Links(at, links), world);
    }

    pub(super) fn step(&mut self, input: Input<'_>, world: &mut World<'_>) {
        let now = self.clock(world);
        let effects = self.inner.as_mut().expect("not a placeholder").core.handle_in(
            world.network.topic,
            input,
            now,
        );
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    fn schedule_tick(&mut self, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("not a placeholder");
        let due = inner.core.next_deadline() + inner.started_at;
        if due < inner.ticks_at {
            inner.ticks_at = due.max(world.now());
            world.schedule(due.saturating_sub(world.now()), SimEvent::Tick);
        }
    }
}

fn unix(now: Duration, clock_error: Duration) -> Duration {
    Duration::from_secs(1_800_000_000) + now + clock_error
}
