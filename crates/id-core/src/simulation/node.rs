//! A simulated node: its core, mesh and links.

mod outputs;
mod secrets;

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
    AccessList, KeyringHint, Now, Served, View,
    failure_detector::LinkCounters,
    gossip::{
        RateLimiter,
        gate::{Gate, Passage},
        mesh::{self, CROSSED_DIAL_WINDOW, Mesh},
        wire::{self, FrameRules, InboundFrame},
    },
    membership::{Membership, MembershipConfig, OwnFacts, SavedPeer, SavedState},
    overlay::{Core, Input},
};

/// The age at which the swarm closes a link to a non-neighbour.
const LINK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Node {
    pub(super) key: PublicKey,
    pub(super) is_alive: bool,
    pub(super) group: usize,
    /// Whether the node only accepts dials, and ignores what it receives.
    pub(super) is_puppet: bool,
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
    topic: Topic,
    gate: Gate,
    /// The peers that have a secret's topic id, as far as this node knows.
    evidence: BTreeSet<(NetworkTag, Id)>,
    /// The secret that the link of the frame in the mesh has proved.
    carrier: NetworkTag,
    started_at: Duration,
    clock_error: Duration,
    ticks_at: Duration,
    reports: Option<Reports>,
}

/// A node's part of the topic.
struct Topic {
    id: TopicId,
    mesh: Mesh,
    rate_limiter: RateLimiter,
}

impl Topic {
    fn new(me: PublicKey, keys: &NetworkKeys, rng: StdRng, all: &Network) -> Self {
        let id = keys.gossip_topic().into();
        let mut mesh = mesh::Config::new(id, all.is_private);
        mesh.max_retained = all.max_retained.unwrap_or(mesh.max_retained);
        let mesh =
            Mesh::new(me, PeerData::new(vec![1; 20]), mesh, rng, n0_future::time::Instant::now());
        Self { id, mesh, rate_limiter: RateLimiter::default() }
    }
}

/// A node's links, one per peer, and the frames queued for pending dials.
#[derive(Default)]
pub(super) struct Links {
    open: BTreeMap<Id, u64>,
    waiting: BTreeMap<Id, Vec<Message>>,
}

impl Links {
    pub(super) fn to(&self, peer: Id) -> Option<u64> {
        self.open.get(&peer).copied()
    }

    pub(super) fn open(&self) -> impl Iterator<Item = (Id, u64)> + use<> {
        self.open.clone().into_iter()
    }
}

impl Node {
    pub(super) fn new(id: Id, params: NodeParams, all: &mut Network) -> Self {
        let (key, group, seed) = (super::key(id), all.nodes[id].group, all.rng.random());
        let network = &params.keys.clone().unwrap_or(all.keys.clone());
        let (facts, now) = (params.facts(), params.clock(all.now));
        let NodeParams { started_at, clock_error, access, .. } = params;
        let served = Served::only(network.clone(), access.clone().into());
        let config = MembershipConfig { access, ..MembershipConfig::new(network) };
        let id = key.public();
        let mut membership = Membership::start(key, config, facts, params.seq_floor, now);
        membership.begin_with_tags(params.tags, now);
        membership.take_outputs();
        let was_listed = |peer: &PublicKey| {
            params.known.iter().any(|it| it.0.node_id == *peer && it.1 == SavedState::Present)
        };
        let saved = params
            .remembered
            .iter()
            .filter(|it| it.network_tag == network.tag() && was_listed(&it.node_id));
        let evidence =
            saved.map(|it| (network.tag(), all.ids[&super::short(&it.node_id)])).collect();
        membership.remember(params.remembered, now);
        membership.begin_with_known(params.known, all.is_private, now);
        let mut rng = StdRng::seed_from_u64(seed);
        let core = Core::new(membership, network.clone(), rng.random(), now.mono);
        let inner = Inner {
            core,
            topic: Topic::new(id, network, rng, all),
            gate: Gate::new(id, served),
            evidence,
            carrier: network.tag(),
            started_at,
            clock_error,
            ticks_at: Duration::MAX,
            reports: params.has_reader.then(Reports::default),
        };
        let links = Links::default();
        Self {
            key: id,
            is_alive: true,
            is_puppet: false,
            group,
            links,
            inner: Some(Box::new(inner)),
        }
    }

    /// Returns a placeholder for the running node.
    pub(super) fn placeholder(key: PublicKey, group: usize) -> Self {
        Self { key, is_alive: true, is_puppet: false, group, links: Links::default(), inner: None }
    }

    fn inner(&self) -> &Inner {
        self.inner.as_deref().expect("not a placeholder")
    }

    fn inner_mut(&mut self) -> &mut Inner {
        self.inner.as_deref_mut().expect("not a placeholder")
    }

    fn is_neighbour(&self, peer: &PublicKey) -> bool {
        self.inner().topic.mesh.neighbours().contains(peer)
    }

    pub(super) fn members(&self) -> &Membership {
        self.inner().core.membership()
    }

    pub(super) fn view(&mut self) -> View {
        self.inner_mut().core.view()
    }

    pub(super) fn own_announcement(&self, tag: NetworkTag) -> UnverifiedAnnouncement {
        UnverifiedAnnouncement::decode(self.members().own_under(tag).bytes()).expect("valid")
    }

    /// Describes this node's state for `peer`.
    pub(super) fn explain(&mut self, peer: &PublicKey, now: Duration) -> String {
        let inner = self.inner_mut();
        format!("{:?}", inner.core.view().explain(peer, now - inner.started_at))
    }

    /// Returns the numbers of present and departed peers.
    pub(super) fn presence(&mut self) -> (usize, usize) {
        let view = self.inner_mut().core.view();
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
        let inner = self.inner_mut();
        let effects = inner.core.handle(Input::Configured(addrs), now);
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    pub(super) fn reports(&mut self) -> Option<&mut Reports> {
        self.inner.as_mut()?.reports.as_mut()
    }

    /// Returns whether the node has a neighbour whose table it has fetched.
    pub(super) fn has_joined(&mut self) -> bool {
        self.inner_mut().core.view().has_joined()
    }

    pub(super) fn neighbour_limit(&mut self) -> Option<String> {
        self.inner_mut().core.view().neighbour_limit()
    }

    pub(super) fn leave(&mut self, world: &mut World<'_>) {
        self.step(Input::Leaving, world);
        self.quit(world);
    }

    /// Leaves the topic.
    fn quit(&mut self, world: &mut World<'_>) {
        self.gossip(mesh::Input::Quit, world);
        self.links.open().for_each(|(peer, _)| self.close(peer, world));
        self.links.waiting.clear();
    }

    /// Closes the link to a peer, after its queued frames.
    fn close(&mut self, peer: Id, world: &mut World<'_>) {
        if let Some(link) = self.remove_link(peer) {
            world.close(peer, link, false);
        }
    }

    fn remove_link(&mut self, peer: Id) -> Option<u64> {
        self.links.open.remove(&peer).inspect(|link| self.inner_mut().gate.retain(|it| it != *link))
    }

    pub(super) fn clock(&self, world: &World<'_>) -> Now {
        let inner = self.inner();
        Now { mono: world.now() - inner.started_at, unix: unix(world.now(), inner.clock_error) }
    }

    pub(super) fn on_event(&mut self, event: SimEvent, world: &mut World<'_>) {
        match event {
            SimEvent::Message { .. } if self.is_puppet => {}
            SimEvent::Message { from, link, message } if world.link_age(from, link).is_some() => {
                let rules = FrameRules { topic: self.inner().topic.id, max_len: usize::MAX };
                let frame = wire::decode(rules, &message).expect("valid frame").0;
                // Frames may still arrive on a link that a newer one has replaced.
                let link = self.links.to(from).unwrap_or(link);
                let (passage, from) =
                    (self.inner_mut().gate.on_frame(link, frame), world.key(from));
                self.perform_gate(world);
                match passage {
                    Passage::Pass(carrier, frame) => {
                        self.inner_mut().carrier = carrier;
                        self.on_frame(from, frame, world);
                    }
                    Passage::Stop(carrier, message) => {
                        self.step_under(carrier, Input::Gossip { message: &message, from }, world);
                    }
                    Passage::Drop => {}
                }
            }
            SimEvent::Message { .. } => {}
            SimEvent::Redial { peer, is_link: false, time_left } => {
                self.probe(peer, time_left, world)
            }
            SimEvent::Redial { peer, time_left, .. } => {
                if self.links.waiting.contains_key(&peer) {
                    world.dial(peer, self.choose_secret(peer, world), time_left);
                }
            }
            SimEvent::Dialled { peer, link: Some((link, tag)) }
                if !self.members().rules().admits_under(tag, &world.key(peer)) =>
            {
                world.close(peer, link, false);
                self.on_event(SimEvent::Dialled { peer, link: None }, world);
            }
            SimEvent::Dialled { peer, link: Some((link, tag)) } => {
                let old = self.remove_link(peer);
                let age = old.and_then(|old| world.link_age(peer, old));
                if age > Some(CROSSED_DIAL_WINDOW) && !self.links.waiting.contains_key(&peer) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
                self.links.open.insert(peer, link);
                self.inner_mut().evidence.insert((tag, peer));
                self.inner_mut().gate.open(link, world.key(peer), tag);
                self.perform_gate(world);
                let waiting = self.links.waiting.remove(&peer).unwrap_or_default();
                waiting.into_iter().for_each(|message| world.send(peer, link, message));
            }
            SimEvent::Dialled { peer, link: None } => {
                self.links.waiting.remove(&peer);
                if !self.links.open.contains_key(&peer) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
            }
            SimEvent::Closed { peer, link, is_outdated } if self.links.to(peer) == Some(link) => {
                self.on_link_ended(peer, is_outdated, world);
            }
            SimEvent::Retransmit { peer, link } if self.links.open.get(&peer) == Some(&link) => {
                if !world.retransmit(peer, link) {
                    self.on_link_ended(peer, false, world);
                }
            }
            SimEvent::Closed { .. } | SimEvent::Retransmit { .. } => {}
            SimEvent::Timer(timer) => self.gossip(mesh::Input::Timer(timer), world),
            SimEvent::Tick => {
                let inner = self.inner_mut();
                if world.now() >= inner.ticks_at {
                    inner.ticks_at = Duration::MAX;
                    self.step(Input::Tick, world);
                }
            }
            SimEvent::Probed { tag, peer, answer } => {
                let is_alive = world.network.nodes[peer].is_alive;
                let answer = answer.and_then(|it| is_alive.then_some(it).ok_or(FailKind::Timeout));
                self.inner_mut().evidence.extend(answer.is_ok().then_some((tag, peer)));
                self.step_under(tag, Input::Probed { peer: world.key(peer), answer }, world);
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
        let topic = &mut self.inner_mut().topic;
        if is_known {
            self.gossip(mesh::Input::Frame(from, frame), world);
        } else if topic.mesh.neighbours().contains(author)
            || topic.rate_limiter.try_unknown_author(from, world.now())
        {
            self.gossip(mesh::Input::Newcomer(from, frame), world);
        }
    }

    fn probe(&self, peer: Id, timeout: Duration, world: &mut World<'_>) {
        world.probe(peer, &self.members().rules().dial_order(&world.key(peer)), timeout);
    }

    /// Closes the link to a peer at once, if there is one.
    pub(super) fn disconnect(&mut self, peer: Id, is_outdated: bool, world: &mut World<'_>) {
        if let Some(link) = self.links.to(peer) {
            world.close(peer, link, is_outdated);
            world.schedule(Duration::ZERO, SimEvent::Closed { peer, link, is_outdated: false });
        }
    }

    /// Handles the end of a connection as `Swarm::on_ended` does.
    fn on_link_ended(&mut self, peer: Id, is_outdated: bool, world: &mut World<'_>) {
        self.remove_link(peer);
        let peer = world.key(peer);
        if self.is_neighbour(&peer) {
            self.step(
                if is_outdated { Input::Outdated(peer) } else { Input::LinkLost(peer) },
                world,
            );
        }
        self.gossip(mesh::Input::Disconnected(peer), world);
    }

    fn poll_links(&mut self, at: Duration, world: &mut World<'_>) {
        for (peer, link) in self.links.open() {
            if !self.is_neighbour(&world.key(peer))
                && world.link_age(peer, link) >= Some(LINK_IDLE_TIMEOUT)
            {
                self.disconnect(peer, false, world);
            }
        }
        let counters = |peer: &PublicKey| {
            let id = world.id(peer);
            let counters =
                self.links.to(id).map(|link| world.counters(id, link)).unwrap_or_default();
            (
                *peer,
                LinkCounters {
                    is_slow: self.inner().topic.mesh.neighbours().is_slow(peer),
                    ..counters
                },
            )
        };
        let links = self.members().neighbours().iter().map(counters).collect();
        let round_trips = self.links.open().map(|(peer, _)| world.latency(peer) * 2);
        self.gossip(mesh::Input::RoundTrips(round_trips.collect()), world);
        self.step(Input::Links(at, links), world);
    }

    pub(super) fn step(&mut self, input: Input<'_>, world: &mut World<'_>) {
        self.step_under(self.members().tag(), input, world);
    }

    /// Handles an input whose carrier has proved the secret with this tag.
    pub(super) fn step_under(&mut self, tag: NetworkTag, input: Input<'_>, world: &mut World<'_>) {
        let now = self.clock(world);
        let effects = self.inner_mut().core.handle_under(tag, input, now);
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    fn schedule_tick(&mut self, world: &mut World<'_>) {
        let inner = self.inner_mut();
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
