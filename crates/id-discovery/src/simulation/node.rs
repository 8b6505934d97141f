//! A simulated node: its core, mesh and links.

mod first_release;
mod outputs;

use std::{collections::BTreeMap, num::NonZeroU64, time::Duration};

use id_client::FailKind;
use id_proto::{
    PeerState, SignedAnnouncement, Tags, UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use iroh_gossip::{TopicId, proto::PeerData};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::first_release::First;
use super::{DIAL_TIMEOUT, Id, Message, Network, SimEvent, World};
use crate::{
    core::{
        AccessList, KeyringHint, Now, PeerEvent, View,
        failure_detector::LinkCounters,
        membership::{Event, Membership, MembershipConfig, OwnFacts},
        overlay::{Core, Input},
    },
    gossip::{
        ban_list::RateLimiter,
        mesh::{self, Mesh},
        wire::{self, FrameRules, InboundFrame},
    },
};

/// The age at which the swarm closes a link to a non-neighbour.
const LINK_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The age from which the swarm takes a neighbour's second connection for a restart.
const CROSSED_DIAL_WINDOW: Duration = Duration::from_secs(1);

/// The release that a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// The current code.
    Current,
    /// A model of commit 9d15a8b, which rejoins whenever it has fewer than three neighbours.
    First,
}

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
    pub(super) known: Vec<(SignedAnnouncement, PeerState, Duration)>,
    /// The size of the large network from which the node takes over.
    pub(super) takes_over: Option<usize>,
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

/// The outputs of a node for the tasks that span its host's networks.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) events: Vec<PeerEvent>,
    pub(super) hints: Vec<KeyringHint>,
}

struct Inner {
    core: Core,
    first: Option<First>,
    topic: Mesh,
    topic_id: TopicId,
    started_at: Duration,
    clock_error: Duration,
    ticks_at: Duration,
    rate_limiter: RateLimiter,
    reports: Option<Reports>,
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

    pub(super) fn open(&self) -> impl Iterator<Item = (Id, u64)> + '_ {
        self.open.iter().map(|(peer, link)| (*peer, *link))
    }
}

impl Node {
    pub(super) fn new(id: Id, release: Release, params: NodeParams, all: &mut Network) -> Self {
        let (key, group, seed) = (super::key(id), all.nodes[id].group, all.rng.random());
        let (network, facts, now) = (&all.keys, params.facts(), params.clock(all.now));
        let NodeParams { started_at, clock_error, access, .. } = params;
        let mut config = MembershipConfig { access, ..MembershipConfig::new(network) };
        if release == Release::First {
            config.max_received_per_sec = NonZeroU64::new(100).expect("not zero");
        }
        let id = key.public();
        let (mut membership, _) = Membership::new(key, config, facts, params.seq_floor, now);
        membership.begin_with_tags(params.tags, now);
        membership.remember(params.remembered, now);
        membership.begin_with_known(params.known, all.is_private, now);
        params.takes_over.into_iter().for_each(|n_peers| membership.take_over(n_peers, now));
        let mut rng = StdRng::seed_from_u64(seed);
        let first = (release == Release::First).then(|| First::new(rng.random()));
        let mut mesh = mesh::Config::new(network.gossip_topic().into(), all.is_private);
        mesh.max_retained = all.max_retained.unwrap_or(mesh.max_retained);
        if release == Release::First {
            mesh.max_retained = 0;
        }
        let inner = Inner {
            core: Core::new(membership, rng.random(), now.mono),
            first,
            topic: Mesh::new(
                id,
                PeerData::new(vec![1; 20]),
                mesh,
                rng,
                tokio::time::Instant::now(),
            ),
            topic_id: network.gossip_topic().into(),
            started_at,
            clock_error,
            ticks_at: Duration::MAX,
            rate_limiter: RateLimiter::default(),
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

    pub(super) fn members(&self) -> &Membership {
        self.inner().core.membership()
    }

    pub(super) fn release(&self) -> Release {
        if self.inner().first.is_some() { Release::First } else { Release::Current }
    }

    pub(super) fn view(&mut self) -> View {
        self.inner.as_mut().expect("not a placeholder").core.view()
    }

    pub(super) fn own_announcement(&self) -> UnverifiedAnnouncement {
        UnverifiedAnnouncement::decode(self.members().own_announcement().bytes()).expect("valid")
    }

    /// Describes this node's state for `peer`.
    pub(super) fn explain(&mut self, peer: &PublicKey, now: Duration) -> String {
        let inner = self.inner.as_mut().expect("not a placeholder");
        format!("{:?}", inner.core.view().explain(peer, now - inner.started_at))
    }

    /// Returns the numbers of present and departed peers.
    pub(super) fn presence(&mut self) -> (usize, usize) {
        let view = self.inner.as_mut().expect("not a placeholder").core.view();
        (view.entries.len(), view.gone().len())
    }

    pub(super) fn begin(&mut self, seeds: &[PublicKey], world: &mut World<'_>) {
        self.gossip(mesh::Input::Join(Vec::new()), world);
        if self.inner().first.is_some() {
            self.gossip(mesh::Input::Join(seeds.to_vec()), world);
            return self.step(Event::Tick, world);
        }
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
        self.step(Event::Leaving, world);
        self.gossip(mesh::Input::Quit, world);
        let links: Vec<_> = self.links.open().collect();
        links.into_iter().for_each(|(peer, link)| world.close(peer, link));
    }

    pub(super) fn clock(&self, world: &World<'_>) -> Now {
        let inner = self.inner();
        Now { mono: world.now() - inner.started_at, unix: unix(world.now(), inner.clock_error) }
    }

    pub(super) fn on_event(&mut self, event: SimEvent, world: &mut World<'_>) {
        match event {
            SimEvent::Message { from, link, message } if world.link_age(from, link).is_some() => {
                let rules = FrameRules { topic: self.inner().topic_id, max_len: usize::MAX };
                let frame = match wire::decode(rules, &message).expect("valid frame").0 {
                    // The first release tries every introduced peer, and ignores notices.
                    InboundFrame::ShuffleReply(it) if self.inner().first.is_some() => {
                        InboundFrame::Message(it)
                    }
                    InboundFrame::Notice(_) if self.inner().first.is_some() => return,
                    frame => frame,
                };
                self.on_frame(world.key(from), frame, world);
            }
            SimEvent::Message { .. } => {}
            SimEvent::Redial { peer, is_link: false, time_left } => world.probe(peer, time_left),
            SimEvent::Redial { peer, time_left, .. } => {
                if self.links.waiting.contains_key(&peer) {
                    world.dial(peer, time_left);
                }
            }
            SimEvent::Dialled { peer, link: Some(link) }
                if !self.members().admits(&world.key(peer)) =>
            {
                world.close(peer, link);
                self.on_event(SimEvent::Dialled { peer, link: None }, world);
            }
            SimEvent::Dialled { peer, link: Some(link) } => {
                let old = self.links.open.remove(&peer);
                let age = old.and_then(|old| world.link_age(peer, old));
                if age > Some(CROSSED_DIAL_WINDOW) && !self.links.waiting.contains_key(&peer) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
                self.links.open.insert(peer, link);
                let waiting = self.links.waiting.remove(&peer).unwrap_or_default();
                waiting.into_iter().for_each(|message| world.send(peer, link, message));
            }
            SimEvent::Dialled { peer, link: None } => {
                self.links.waiting.remove(&peer);
                if !self.links.open.contains_key(&peer) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
            }
            SimEvent::Closed { peer, link } if self.links.open.get(&peer) == Some(&link) => {
                self.on_link_ended(peer, world);
            }
            SimEvent::Retransmit { peer, link } if self.links.open.get(&peer) == Some(&link) => {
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
                    self.step(Event::Tick, world);
                }
            }
            SimEvent::Probed { peer, answer } => {
                let is_alive = world.network.nodes[peer].is_alive;
                let answer = answer.and_then(|it| is_alive.then_some(it).ok_or(FailKind::Timeout));
                let (peer, is_reachable) = (world.key(peer), answer.is_ok());
                self.step(Event::Probed { peer, answer }, world);
                self.first_release_on_probed(peer, is_reachable, world);
            }
            SimEvent::Synced { with, response } => self.on_synced(world.key(with), response, world),
            SimEvent::Tags { request, until } => self.on_tags(request, until, world),
        }
    }

    /// Applies the rate limit for unknown authors as the swarm does.
    fn on_frame(&mut self, from: PublicKey, frame: InboundFrame, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("not a placeholder");
        let InboundFrame::Statement { author: Some(author), .. } = &frame else {
            return self.gossip(mesh::Input::Frame(from, frame), world);
        };
        world.counts().copies += 1;
        if inner.core.membership().has_entry(author) {
            self.gossip(mesh::Input::Frame(from, frame), world);
        } else if inner.topic.neighbours().contains(author)
            || inner.rate_limiter.try_unknown_author(from, world.now())
        {
            self.gossip(mesh::Input::Newcomer(from, frame), world);
        }
    }

    /// Closes the link to a peer, if there is one.
    pub(super) fn disconnect(&mut self, peer: Id, world: &mut World<'_>) {
        if let Some(link) = self.links.to(peer) {
            world.close(peer, link);
            world.schedule(Duration::ZERO, SimEvent::Closed { peer, link });
        }
    }

    /// Handles the end of a connection as `Swarm::on_ended` does.
    fn on_link_ended(&mut self, peer: Id, world: &mut World<'_>) {
        self.links.open.remove(&peer);
        let (peer, inner) = (world.key(peer), self.inner());
        if inner.first.is_none() && inner.topic.neighbours().contains(&peer) {
            self.step(Input::LinkLost(peer), world);
        }
        self.gossip(mesh::Input::Disconnected(peer), world);
    }

    fn poll_links(&mut self, at: Duration, world: &mut World<'_>) {
        for (peer, link) in self.links.open().collect::<Vec<_>>() {
            let is_neighbour = self.inner().topic.neighbours().contains(&world.key(peer));
            if !is_neighbour && world.link_age(peer, link) >= Some(LINK_IDLE_TIMEOUT) {
                self.disconnect(peer, world);
            }
        }
        let counters = |peer: &PublicKey| {
            let id = world.id(peer);
            let link = self.links.open.get(&id);
            let counters = link.map(|link| world.counters(id, *link)).unwrap_or_default();
            let is_slow = self.inner().topic.neighbours().is_slow(peer);
            (*peer, LinkCounters { is_slow, ..counters })
        };
        let links = self.members().neighbours().iter().map(counters).collect();
        let round_trips = self.links.open().map(|(peer, _)| world.latency(peer) * 2).collect();
        self.gossip(mesh::Input::RoundTrips(round_trips), world);
        self.step(Input::Links(at, links), world);
    }

    pub(super) fn step<'a>(&mut self, event: impl Into<Input<'a>>, world: &mut World<'_>) {
        let now = self.clock(world);
        let effects = self.inner.as_mut().expect("not a placeholder").core.handle(event, now);
        self.perform_all(effects, world);
        self.first_release_search(world);
        self.schedule_tick(world);
    }

    fn schedule_tick(&mut self, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("not a placeholder");
        let first = inner.first.as_ref().and_then(|first| first.backoff.due());
        let due = inner.core.next_deadline().min(first.unwrap_or(Duration::MAX)) + inner.started_at;
        if due < inner.ticks_at {
            inner.ticks_at = due.max(world.now());
            world.schedule(due.saturating_sub(world.now()), SimEvent::Tick);
        }
    }
}

fn unix(now: Duration, clock_error: Duration) -> Duration {
    Duration::from_secs(1_800_000_000) + now + clock_error
}
