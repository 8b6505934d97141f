//! One node of the simulation: its core, its topic, its links.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
    time::Duration,
};

use id_client::FailKind;
use id_proto::{
    Network as NetworkKeys, UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, SecretKey, TransportAddr},
};
use iroh_gossip::{TopicId, api::Event as TopicEvent, proto::PeerData};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{Arrival, DIAL_TIMEOUT, Id, LULL, Message, World};
use crate::{
    core::{
        backoff::Backoff,
        membership::{
            Effect as MemberEffect, Event, Membership, MembershipConfig, Now, OwnFacts,
            RemovalReason, SyncEnd,
        },
        overlay::{Core, Input, Output},
    },
    gossip::{
        Notice,
        mesh::{self, Mesh},
        wire::{self, InboundFrame, Rules},
    },
};

/// Which program a node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    /// This one.
    Today,
    /// 0.1.0, which joins anew whenever it has fewer than three neighbours.
    First,
}

pub(super) struct Node {
    pub(super) key: PublicKey,
    pub(super) is_alive: bool,
    pub(super) group: usize,
    pub(super) links: Links,
    /// None while the node acts.
    inner: Option<Box<Inner>>,
}

/// When and how a node comes to be.
pub(super) struct Birth {
    pub(super) seed: u64,
    pub(super) group: usize,
    pub(super) born: Duration,
    pub(super) clock_error: Duration,
    pub(super) max_retained: Option<usize>,
}

struct Inner {
    core: Core,
    first: Option<First>,
    topic: Mesh,
    topic_id: TopicId,
    born: Duration,
    clock_error: Duration,
    ticks_at: Duration,
}

/// How the first release looks for neighbours.
struct First {
    rng: StdRng,
    backoff: Backoff,
    wanted: BTreeSet<PublicKey>,
}

/// The links of a node, one for each peer, and what waits for those that are being opened.
#[derive(Default)]
pub(super) struct Links {
    open: BTreeMap<Id, u64>,
    waiting: BTreeMap<Id, Vec<Message>>,
}

impl Links {
    pub(super) fn open(&self) -> impl Iterator<Item = (Id, u64)> + '_ {
        self.open.iter().map(|(peer, link)| (*peer, *link))
    }
}

impl Node {
    pub(super) fn new(
        release: Release,
        key: SecretKey,
        mut config: MembershipConfig,
        Birth { seed, group, born, clock_error, max_retained }: Birth,
    ) -> Self {
        let network = NetworkKeys::public();
        if release == Release::First {
            config.max_received_per_sec = NonZeroU64::new(100).expect("not zero");
        }
        let here = TransportAddr::Ip(([8, 8, 8, 8], 1).into());
        let facts = OwnFacts { name: None, blob_count: 0, addrs: vec![here] };
        let now = Now { mono: Duration::ZERO, unix: unix(born, clock_error) };
        let id = key.public();
        let (mut membership, _) = Membership::new(key, config, facts, 0, now);
        membership.begin_with_known(Vec::new(), true, now);
        let mut rng = StdRng::seed_from_u64(seed);
        let first = (release == Release::First).then(|| First {
            rng: StdRng::seed_from_u64(rng.random()),
            backoff: Backoff::new(Duration::ZERO),
            wanted: BTreeSet::new(),
        });
        let mut mesh = mesh::Config::new(network.gossip_topic().into(), true);
        mesh.max_retained = max_retained.unwrap_or(mesh.max_retained);
        if release == Release::First {
            mesh.max_retained = 0;
        }
        let inner = Inner {
            core: Core::new(membership, rng.random(), Duration::ZERO),
            first,
            topic: Mesh::new(
                id,
                PeerData::new(vec![1; 20]),
                mesh,
                rng,
                tokio::time::Instant::now(),
            ),
            topic_id: network.gossip_topic().into(),
            born,
            clock_error,
            ticks_at: Duration::MAX,
        };
        let links = Links::default();
        Self { key: id, is_alive: true, group, links, inner: Some(Box::new(inner)) }
    }

    /// Stands in for one that acts.
    pub(super) fn nobody(key: PublicKey, group: usize) -> Self {
        Self { key, is_alive: true, group, links: Links::default(), inner: None }
    }

    fn inner(&self) -> &Inner {
        self.inner.as_deref().expect("the node doesn't act")
    }

    pub(super) fn members(&self) -> &Membership {
        self.inner().core.membership()
    }

    pub(super) fn own_announcement(&self) -> Option<UnverifiedAnnouncement> {
        UnverifiedAnnouncement::decode(self.members().own_announcement().bytes()).ok()
    }

    /// What it knows of a peer.
    pub(super) fn explain(&mut self, peer: &PublicKey, now: Duration) -> String {
        let inner = self.inner.as_mut().expect("the node doesn't act");
        format!("{:?}", inner.core.view().explain(peer, now - inner.born))
    }

    /// How many peers it lists as present, and how many as gone.
    pub(super) fn presence(&mut self) -> (usize, usize) {
        let view = self.inner.as_mut().expect("the node doesn't act").core.view();
        (view.entries.len(), view.gone().len())
    }

    /// Its table, as it tells it.
    pub(super) fn told(&self, now: Duration) -> Vec<Vec<u8>> {
        let now = now - self.inner().born;
        self.members().to_wire(now).map(|entry| entry.encode()).collect()
    }

    pub(super) fn begin(&mut self, seeds: &[PublicKey], world: &mut World<'_>) {
        self.gossip(mesh::Input::Join(Vec::new()), world);
        if self.inner().first.is_some() {
            self.gossip(mesh::Input::Join(seeds.to_vec()), world);
            return self.step(Event::Tick, world);
        }
        self.name(seeds, world);
    }

    /// Its operator names these to join through.
    pub(super) fn name(&mut self, seeds: &[PublicKey], world: &mut World<'_>) {
        let addrs = seeds.iter().map(|seed| (*seed, EndpointAddr::new(*seed))).collect();
        let now = self.clock(world);
        let inner = self.inner.as_mut().expect("it acts");
        let effects = inner.core.handle(Input::Configured(addrs), now);
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    /// Says from now on which version of the keyring it has.
    pub(super) fn say_keyring(&mut self, version: u64, is_news: bool, world: &mut World<'_>) {
        let now = self.clock(world);
        let inner = self.inner.as_mut().expect("it acts");
        let effects = inner.core.handle(Input::Keyring(Some(version), is_news), now);
        self.perform_all(effects, world);
        self.schedule_tick(world);
    }

    /// Which version of the keyring a peer says that it has.
    pub(super) fn keyring_of(&self, peer: &PublicKey) -> Option<u64> {
        self.members().keyring_of(peer)
    }

    /// Whether it has a neighbour whose table it knows.
    pub(super) fn has_joined(&mut self) -> bool {
        self.inner.as_mut().expect("it acts").core.view().has_joined()
    }

    pub(super) fn neighbour_limit(&mut self) -> Option<String> {
        self.inner.as_mut().expect("it acts").core.view().neighbour_limit()
    }

    pub(super) fn leave(&mut self, world: &mut World<'_>) {
        self.step(Event::Leaving, world);
        self.gossip(mesh::Input::Quit, world);
        let links: Vec<_> = self.links.open().collect();
        links.into_iter().for_each(|(peer, link)| world.close(peer, link));
    }

    fn clock(&self, world: &World<'_>) -> Now {
        let inner = self.inner();
        Now { mono: world.now() - inner.born, unix: unix(world.now(), inner.clock_error) }
    }

    pub(super) fn on_arrival(&mut self, arrival: Arrival, world: &mut World<'_>) {
        match arrival {
            Arrival::Message { from, link, message }
                if self.links.open.get(&from) == Some(&link) =>
            {
                let rules = Rules { topic: self.inner().topic_id, max_len: usize::MAX };
                let frame = match wire::judge(rules, &message).expect("a node wrote it").0 {
                    // The first release tries every peer that it is told of, and knows no notices.
                    InboundFrame::Introduction(it) if self.inner().first.is_some() => {
                        InboundFrame::Message(it)
                    }
                    InboundFrame::Notice(_) if self.inner().first.is_some() => return,
                    frame => frame,
                };
                self.gossip(mesh::Input::Frame(world.key(from), frame), world);
            }
            Arrival::Message { .. } => {}
            Arrival::Dialled { peer, link: Some(link) } => {
                self.links.open.insert(peer, link);
                world.network.schedule_lull(world.me, peer, link);
                let waiting = self.links.waiting.remove(&peer).unwrap_or_default();
                waiting.into_iter().for_each(|message| world.send(peer, link, message));
            }
            Arrival::Dialled { peer, link: None } => {
                self.links.waiting.remove(&peer);
                if !self.links.open.contains_key(&peer) {
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
            }
            Arrival::Closed { peer, link } if self.links.open.get(&peer) == Some(&link) => {
                self.links.open.remove(&peer);
                self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
            }
            Arrival::Closed { .. } => {}
            Arrival::Silence { peer, link } if self.links.open.get(&peer) == Some(&link) => {
                self.on_silence(peer, !world.reaches(peer), world);
            }
            Arrival::Silence { .. } => {}
            Arrival::Lull { peer, link, is_over } if self.links.open.get(&peer) == Some(&link) => {
                self.on_silence(peer, !is_over || !world.reaches(peer), world);
                if is_over {
                    world.network.schedule_lull(world.me, peer, link);
                } else {
                    let lasts = Duration::from_millis(world.network.rng.random_range(LULL));
                    world.later(lasts, Arrival::Lull { peer, link, is_over: true });
                }
            }
            Arrival::Lull { .. } => {}
            Arrival::Idle { peer, link } => {
                let is_open = self.links.open.get(&peer) == Some(&link);
                if is_open && !world.reaches(peer) {
                    self.links.open.remove(&peer);
                    self.gossip(mesh::Input::Disconnected(world.key(peer)), world);
                }
            }
            Arrival::Timer(timer) => self.gossip(mesh::Input::Timer(timer), world),
            Arrival::Tick => {
                let inner = self.inner.as_mut().expect("it acts");
                if world.now() >= inner.ticks_at {
                    inner.ticks_at = Duration::MAX;
                    self.step(Event::Tick, world);
                }
            }
            Arrival::Probed { peer, answer } => {
                let (peer, is_there) = (world.key(peer), answer.is_some());
                self.step(Event::Probed { peer, answer: answer.ok_or(FailKind::Timeout) }, world);
                self.first_on_probed(peer, is_there, world);
            }
            Arrival::Table { of, entries } => self.on_table(world.key(of), entries, world),
        }
    }

    /// The first release says nothing of it.
    fn on_silence(&mut self, peer: Id, is_silent: bool, world: &mut World<'_>) {
        let (peer, now) = (world.key(peer), self.clock(world));
        let inner = self.inner.as_mut().expect("it acts");
        if inner.first.is_none() {
            let effects = inner.core.handle(Input::Silence { peer, is_silent }, now);
            self.perform_all(effects, world);
            self.schedule_tick(world);
        }
    }

    fn on_table(&mut self, by: PublicKey, entries: Option<Vec<Vec<u8>>>, world: &mut World<'_>) {
        let end = if entries.is_some() { SyncEnd::Complete } else { SyncEnd::Failed };
        for item in entries.iter().flatten() {
            if !self.members().wants_more_of(&by) {
                break;
            }
            self.step(Event::Told { item, by }, world);
        }
        self.step(Event::Synced { peer: by, end }, world);
    }

    pub(super) fn step<'a>(&mut self, event: impl Into<Input<'a>>, world: &mut World<'_>) {
        let now = self.clock(world);
        let effects = self.inner.as_mut().expect("it acts").core.handle(event, now);
        self.perform_all(effects, world);
        self.first_looks(world);
        self.schedule_tick(world);
    }

    fn schedule_tick(&mut self, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("it acts");
        let first = inner.first.as_ref().and_then(|first| first.backoff.due());
        let due = inner.core.next_deadline().min(first.unwrap_or(Duration::MAX)) + inner.born;
        if due < inner.ticks_at {
            inner.ticks_at = due.max(world.now());
            world.later(due.saturating_sub(world.now()), Arrival::Tick);
        }
    }

    fn perform_all(&mut self, outputs: Vec<Output>, world: &mut World<'_>) {
        let is_first = self.inner().first.is_some();
        for output in outputs {
            match output {
                Output::Effect(effect) => self.perform(effect, world),
                Output::Join(peer) => self.gossip(mesh::Input::Join(vec![peer]), world),
                // It has no such word, and joins instead.
                Output::RequestNeighbour(peer, crate::core::overlay::Priority::High)
                    if is_first =>
                {
                    self.gossip(mesh::Input::Join(vec![peer]), world);
                }
                Output::RequestNeighbour(..) if is_first => {}
                Output::Tell(event) => world.note_told(&event),
                Output::AskForSecret(_) | Output::ObservedAddrsChanged => {}
                Output::Disconnect(peer) => {
                    let id = world.id(&peer);
                    if let Some(link) = self.links.open.remove(&id) {
                        world.close(id, link);
                        self.gossip(mesh::Input::Disconnected(peer), world);
                    }
                }
                Output::RequestNeighbour(peer, priority) => {
                    self.gossip(mesh::Input::RequestNeighbour(peer, priority), world);
                }
            }
        }
    }

    fn perform(&mut self, effect: MemberEffect, world: &mut World<'_>) {
        match effect {
            MemberEffect::Broadcast(bytes) => {
                self.gossip(mesh::Input::Broadcast(bytes), world);
            }
            MemberEffect::Probe(addr) => {
                let timeout = self.members().dial_timeout(&addr.id).unwrap_or(DIAL_TIMEOUT);
                world.probe(world.id(&addr.id), timeout);
            }
            MemberEffect::SyncFrom(peer) => world.ask_for_table(world.id(&peer)),
            MemberEffect::Forgotten { peer, reason } => {
                let is_lost = reason != RemovalReason::Left && world.is_alive(&peer);
                world.counts().lost_alive += u64::from(is_lost);
            }
            MemberEffect::Join(_)
            | MemberEffect::Learned { .. }
            | MemberEffect::Judged(_)
            | MemberEffect::ReserveSeq(_) => {}
        }
    }

    /// Events come last, as the actor receives them after the topic has sent its frames.
    fn gossip(&mut self, input: mesh::Input, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("it acts");
        let is_first = inner.first.is_some();
        let mut outputs = inner.topic.handle(input, world.now());
        outputs.sort_by_key(|it| matches!(it, mesh::Output::Event(_)));
        for output in outputs {
            match output {
                mesh::Output::Send(peer, message) => self.send(peer, message, world),
                mesh::Output::Schedule(_, mesh::Timer::Notices) if is_first => {}
                mesh::Output::Schedule(delay, timer) => world.later(delay, Arrival::Timer(timer)),
                mesh::Output::Close(peer) => {
                    let peer = world.id(&peer);
                    if let Some(link) = self.links.open.remove(&peer) {
                        world.close(peer, link);
                    }
                }
                mesh::Output::Event(event) => self.on_topic(event, world),
                mesh::Output::Notice(_, Notice::Referral(peers)) => {
                    self.step(Input::Referral(peers), world)
                }
                mesh::Output::Notice(peer, Notice::Full) => {
                    self.step(Input::LimitReached(peer), world)
                }
                mesh::Output::LimitReached => self.step(Input::LimitReached(self.key), world),
                mesh::Output::PeerAddrs(..) | mesh::Output::Notice(..) => {}
            }
        }
    }

    fn on_topic(&mut self, event: TopicEvent, world: &mut World<'_>) {
        match event {
            TopicEvent::NeighborUp(peer) => {
                world.counts().neighbours_up += 1;
                self.step(Event::NeighbourUp(peer), world);
            }
            TopicEvent::NeighborDown(peer) => {
                world.counts().neighbours_down += 1;
                self.step(Event::NeighbourDown(peer), world);
            }
            TopicEvent::Lagged => {}
            // It knows no suspicions.
            TopicEvent::Received(it)
                if self.inner().first.is_some() && it.content.first() == Some(&2) => {}
            TopicEvent::Received(it) => {
                self.step(Event::Gossip { message: &it.content, from: it.delivered_from }, world);
            }
        }
    }

    fn send(&mut self, peer: PublicKey, message: Message, world: &mut World<'_>) {
        let peer = world.id(&peer);
        if let Some(link) = self.links.open.get(&peer) {
            return world.send(peer, *link, message);
        }
        let is_neighbour = self.members().neighbours().contains(&world.key(peer));
        if self.inner().first.is_none()
            && !is_neighbour
            && !self.links.waiting.contains_key(&peer)
            && wire::is_for_neighbours(&message)
        {
            return;
        }
        let waiting = self.links.waiting.entry(peer).or_default();
        waiting.push(message);
        if waiting.len() == 1 {
            world.dial(peer);
        }
    }

    /// The first release asks sixteen peers whenever it has fewer than three neighbours…
    fn first_looks(&mut self, world: &mut World<'_>) {
        let now = self.clock(world).mono;
        let Some(inner) = self.inner.as_mut() else { return };
        let (members, Some(first)) = (inner.core.membership(), &mut inner.first) else { return };
        first.backoff.observe(members.wants_neighbours(), now, Duration::ZERO);
        if first.backoff.due().is_none_or(|due| now < due) {
            return;
        }
        first.backoff.attempted(now, first.rng.random());
        let others = members.entries().map(|entry| entry.node_id());
        let others = others.filter(|peer| !members.neighbours().contains(peer));
        first.wanted = others.sample(&mut first.rng, 16).into_iter().collect();
        first.wanted.iter().for_each(|peer| world.probe(world.id(peer), DIAL_TIMEOUT));
    }

    /// … and joins those that answer, for as long as it has.
    fn first_on_probed(&mut self, peer: PublicKey, is_there: bool, world: &mut World<'_>) {
        let Some(inner) = self.inner.as_mut() else { return };
        let is_wanted = inner.first.as_mut().is_some_and(|first| first.wanted.remove(&peer));
        if is_wanted && is_there && inner.core.membership().wants_neighbours() {
            self.gossip(mesh::Input::Join(vec![peer]), world);
        }
    }
}

fn unix(now: Duration, clock_error: Duration) -> Duration {
    Duration::from_secs(1_800_000_000) + now + clock_error
}
