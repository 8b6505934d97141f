//! Whole nodes in virtual time: each is a [`Core`] on the topic's own `Mesh`, with the real timers,
//! joined by a model of links.
//!
//! What is real: every decision, every message of the topic, every statement, its signature (checked once
//! for all nodes, as it is the same for all), and the order of things. What is modelled: a link takes one and
//! a half round trips to open and costs what was measured; what it carries comes in order, later if a packet
//! was lost; a peer that vanishes is noticed after iroh's idle time-out. The same seed gives the same history.

mod change;
mod node;
mod presence;
mod tables;
mod tests;
#[cfg(unix)]
mod topologies;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap, HashSet},
    time::Duration,
};

use id_proto::{
    Network as NetworkKeys, UnverifiedAnnouncement,
    iroh_base::{PublicKey, SecretKey},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

pub(super) use self::node::Release;
use self::node::{Birth, Node};
use crate::core::membership::{self, MembershipConfig};

/// A node by its place in the order of births.
type Id = usize;
/// A frame of the topic.
type Message = Vec<u8>;

/// What a new link costs both ends together, and a connection for one question, in bytes. Origin: measured on loopback.
const CONNECTION: u64 = 15_000;
const QUESTION: u64 = 8_000;
/// What a message costs besides its own bytes: headers, and its share of acknowledgements. Origin: the
/// same.
const PACKET: u64 = 100;
/// When a neighbour that vanished is found silent, in milliseconds. Origin: `topic/failure_detector.rs`.
const SILENT_AFTER: std::ops::Range<u64> = 1500..3000;
/// When the link to a peer that vanished is dead, and a dial of one is given up.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a packet that was lost takes to be sent again, beyond a round trip.
const RESEND: Duration = Duration::from_millis(50);
/// How often QUIC asks for a sign of life before a neighbour is found silent.
const QUESTIONS: i32 = 7;
/// How long a lull lasts beyond that, in milliseconds.
const LULL: std::ops::Range<u64> = 200..1500;

/// What comes to a node.
#[derive(Debug)]
enum Arrival {
    /// A message of the topic, over this link.
    Message { from: Id, link: u64, message: Message },
    /// A link has opened, or couldn't.
    Dialled { peer: Id, link: Option<u64> },
    /// The other end has closed the link.
    Closed { peer: Id, link: u64 },
    /// Nothing may have come over the link for a while.
    Silence { peer: Id, link: u64 },
    /// Packets may be lost in a row for so long that the peer seems silent, or come again.
    Lull { peer: Id, link: u64, is_over: bool },
    /// Nothing may have come for so long that it is dead.
    Idle { peer: Id, link: u64 },
    /// A timer of the topic's.
    Timer(crate::gossip::mesh::Timer),
    /// A deadline of the core's.
    Tick,
    /// The answer to a probe.
    Probed { peer: Id, answer: Option<UnverifiedAnnouncement> },
    /// The table that was asked for; none, if the peer isn't there.
    Table { of: Id, entries: Option<Vec<Vec<u8>>> },
}

/// Something under way: when it comes, which of those that come at once is first, to whom.
struct UnderWay {
    at: Duration,
    number: u64,
    to: Id,
    // Boxed, for what is under way is moved about all the time.
    arrival: Box<Arrival>,
}

impl PartialEq for UnderWay {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}
impl Eq for UnderWay {}
impl PartialOrd for UnderWay {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for UnderWay {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

/// What is counted, of all nodes together.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Counts {
    /// What was sent.
    pub(super) bytes: u64,
    /// Links and questions, each a connection.
    pub(super) connections: u64,
    /// Times that a node got a neighbour.
    pub(super) neighbours_up: u64,
    /// Times that a node lost one.
    pub(super) neighbours_down: u64,
    /// Live peers that were removed without a goodbye.
    pub(super) lost_alive: u64,
}

pub(super) struct Network {
    rng: StdRng,
    now: Duration,
    under_way: BinaryHeap<Reverse<UnderWay>>,
    n_sent: u64,
    n_links: u64,
    nodes: Vec<Node>,
    ids: HashMap<[u8; 8], Id>,
    counts: Counts,
    /// Links of nodes over which nothing comes.
    broken: HashSet<(Id, u64)>,
    /// The share of packets that are lost.
    loss: f64,
    /// A node, and the only other one that it reaches and is reached by.
    recluse: Option<(Id, Id)>,
    /// The pairs of which the first can't open a connection to the second, unless they have a link.
    undialable: HashSet<(Id, Id)>,
    /// Replaces the neighbour limit of nodes that start from now on.
    max_retained: Option<usize>,
    /// What programs were told, if anybody wants to know.
    told: Option<Vec<presence::Told>>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        membership::memo::turn_on();
        Self {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            under_way: BinaryHeap::new(),
            n_sent: 0,
            n_links: 0,
            nodes: Vec::new(),
            ids: HashMap::new(),
            counts: Counts::default(),
            broken: HashSet::new(),
            loss: 0.0,
            recluse: None,
            undialable: HashSet::new(),
            max_retained: None,
            told: None,
        }
    }

    /// A node is born in a group; it is told of `seeds`.
    pub(super) fn start(&mut self, release: Release, group: usize, seeds: &[Id]) -> Id {
        let id = self.nodes.len();
        let key = key(id);
        self.ids.insert(short(&key.public()), id);
        let seeds: Vec<_> = seeds.iter().map(|seed| self.nodes[*seed].key).collect();
        let clock_error = Duration::from_millis(self.rng.random_range(0..20_000));
        let seed = self.rng.random();
        let config = MembershipConfig::new(&NetworkKeys::public());
        let birth =
            Birth { seed, group, born: self.now, clock_error, max_retained: self.max_retained };
        self.nodes.push(Node::new(release, key, config, birth));
        self.with(id, |node, world| node.begin(&seeds, world));
        id
    }

    /// `n` nodes join one by one, each through the first.
    pub(super) fn start_many(&mut self, n: usize, release: Release, gap: Duration) {
        for _ in 0..n {
            let seeds: &[Id] = if self.nodes.is_empty() { &[] } else { &[0] };
            self.start(release, 0, seeds);
            self.run_for(gap);
        }
    }

    /// The node vanishes without a word.
    pub(super) fn kill(&mut self, id: Id) {
        self.nodes[id].is_alive = false;
        self.break_links();
    }

    /// The node says goodbye.
    pub(super) fn leave(&mut self, id: Id) {
        self.with(id, Node::leave);
        self.nodes[id].is_alive = false;
    }

    /// Cuts the network into groups that can't reach each other, or joins them again.
    pub(super) fn regroup(&mut self, group_of: impl Fn(Id) -> usize) {
        for (id, node) in self.nodes.iter_mut().enumerate() {
            node.group = group_of(id);
        }
        self.break_links();
        // Those that still lead somewhere carry packets again.
        for id in 0..self.nodes.len() {
            let links = self.nodes[id].links.open();
            let whole: Vec<_> = links.filter(|(peer, _)| self.reaches(id, *peer)).collect();
            for (peer, link) in whole {
                self.broken.remove(&(id, link));
                self.send_at(self.now + RESEND, id, Arrival::Silence { peer, link });
            }
        }
    }

    /// Links whose ends can't reach each other are noticed after a while.
    fn break_links(&mut self) {
        for id in 0..self.nodes.len() {
            let links = self.nodes[id].links.open();
            let broken: Vec<_> = links.filter(|(peer, _)| !self.reaches(id, *peer)).collect();
            for (peer, link) in broken {
                if !self.broken.insert((id, link)) {
                    continue;
                }
                let silent_after = Duration::from_millis(self.rng.random_range(SILENT_AFTER));
                self.send_at(self.now + silent_after, id, Arrival::Silence { peer, link });
                self.send_at(self.now + IDLE_TIMEOUT, id, Arrival::Idle { peer, link });
            }
        }
    }

    /// When packets are lost, a link seems dead from time to time to either end.
    fn schedule_lull(&mut self, id: Id, peer: Id, link: u64) {
        let lost = 1.0 - (1.0 - self.loss).powi(2);
        let per_second = lost.powi(QUESTIONS);
        if per_second > 0.0 {
            let after = -self.rng.random::<f64>().max(1e-9).ln() / per_second;
            let at = self.now + Duration::from_secs_f64(after.min(1e9));
            self.send_at(at, id, Arrival::Lull { peer, link, is_over: false });
        }
    }

    /// Loses this share of all packets from now on.
    pub(super) fn lose(&mut self, loss: f64) {
        self.loss = loss;
        for id in 0..self.nodes.len() {
            for (peer, link) in self.nodes[id].links.open().collect::<Vec<_>>() {
                self.schedule_lull(id, peer, link);
            }
        }
    }

    /// From now on only `friend` and `recluse` reach each other, of all connections of the latter.
    pub(super) fn seclude(&mut self, recluse: Id, friend: Id) {
        self.recluse = Some((recluse, friend));
        self.break_links();
    }

    fn reaches(&self, from: Id, to: Id) -> bool {
        self.nodes[from].is_alive && self.nodes[to].is_alive && self.are_connected(from, to)
    }

    /// Whether packets come from one to the other.
    fn are_connected(&self, one: Id, other: Id) -> bool {
        let is_barred = |(recluse, friend): (Id, Id)| {
            (one == recluse && other != friend) || (other == recluse && one != friend)
        };
        self.nodes[one].group == self.nodes[other].group && !self.recluse.is_some_and(is_barred)
    }

    fn send_at(&mut self, at: Duration, to: Id, arrival: Arrival) {
        self.n_sent += 1;
        let arrival = Box::new(arrival);
        self.under_way.push(Reverse(UnderWay { at, number: self.n_sent, to, arrival }));
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.under_way.peek().is_some_and(|next| next.0.at <= end) {
            let Some(Reverse(UnderWay { at, to, arrival, .. })) = self.under_way.pop() else {
                break;
            };
            self.now = at;
            if self.nodes[to].is_alive && self.arrives(to, &arrival) {
                self.with(to, |node, world| node.on_arrival(*arrival, world));
            }
        }
        self.now = end;
    }

    /// What was on its way when a cut came is lost.
    fn arrives(&self, to: Id, arrival: &Arrival) -> bool {
        match arrival {
            Arrival::Message { from, .. } => self.are_connected(*from, to),
            _ => true,
        }
    }

    /// Lends a node the rest of the world.
    fn with(&mut self, id: Id, act: impl FnOnce(&mut Node, &mut World<'_>)) {
        let placeholder = Node::nobody(self.nodes[id].key, self.nodes[id].group);
        let mut node = std::mem::replace(&mut self.nodes[id], placeholder);
        act(&mut node, &mut World { network: self, me: id });
        self.nodes[id] = node;
    }

    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    fn alive(&self) -> impl Iterator<Item = (Id, &Node)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.is_alive)
    }

    pub(super) fn n_alive(&self) -> usize {
        self.alive().count()
    }

    /// How many nodes there ever were.
    pub(super) fn n_born(&self) -> usize {
        self.nodes.len()
    }

    /// No operator names anybody any more: only what nodes found out themselves is left.
    pub(super) fn forget_seeds(&mut self) {
        (0..self.nodes.len()).for_each(|id| self.with(id, |node, world| node.name(&[], world)));
    }

    /// What all live nodes have counted by that name.
    pub(super) fn total(&self, counter: &str) -> u64 {
        let of = |node: &Node| {
            let counters = node.members().counters();
            counters.into_iter().find(|(name, _)| name == counter).map_or(0, |(_, n)| n)
        };
        self.alive().map(|(_, node)| of(node)).sum()
    }

    /// Runs until all tables are right. Returns how long it took, or nothing if it takes longer.
    pub(super) fn time_to_agreement(&mut self, at_most: Duration) -> Option<Duration> {
        let start = self.now;
        while !self.is_agreed() {
            if self.now >= start + at_most {
                return None;
            }
            self.run_for(Duration::from_millis(100));
        }
        Some(self.now - start)
    }

    /// What happens within `time`, of each node on average.
    pub(super) fn watch(&mut self, time: Duration) -> Rest {
        let before = self.counts;
        self.run_for(time);
        let n = self.n_alive() as f64;
        let per_node = |count: u64| count as f64 / n;
        Rest {
            bytes_per_sec: per_node(self.counts.bytes - before.bytes) / time.as_secs_f64(),
            connections: per_node(self.counts.connections - before.connections),
            neighbours_up: per_node(self.counts.neighbours_up - before.neighbours_up),
        }
    }

    /// How many neighbours nodes have: how many have none, one, two and so on.
    pub(super) fn degrees(&self) -> Vec<usize> {
        let mut degrees = vec![0; 8];
        for (_, node) in self.alive() {
            let n = node.members().neighbours().len();
            degrees[n.min(7)] += 1;
        }
        degrees
    }
}

/// What happened to a node on average.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rest {
    pub(super) bytes_per_sec: f64,
    pub(super) connections: f64,
    pub(super) neighbours_up: f64,
}

/// All but one node.
struct World<'a> {
    network: &'a mut Network,
    me: Id,
}

impl World<'_> {
    fn now(&self) -> Duration {
        self.network.now
    }

    fn id(&self, key: &PublicKey) -> Id {
        self.network.ids[&short(key)]
    }

    fn key(&self, id: Id) -> PublicKey {
        self.network.nodes[id].key
    }

    fn counts(&mut self) -> &mut Counts {
        &mut self.network.counts
    }

    /// The same for a pair at all times, so that what one sends comes in order.
    fn latency(&self, peer: Id) -> Duration {
        let (low, high) = (self.me.min(peer) as u64, self.me.max(peer) as u64);
        let mixed = (low << 32 | high).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40;
        Duration::from_micros(2_000 + mixed % 38_000)
    }

    fn reaches(&self, peer: Id) -> bool {
        self.network.nodes[peer].is_alive && self.network.are_connected(self.me, peer)
    }

    /// iroh sends a dial over the path of an open connection, which passes NATs and firewalls.
    fn can_dial(&self, peer: Id) -> bool {
        let is_linked = || self.network.nodes[peer].links.open().any(|(it, _)| it == self.me);
        self.reaches(peer) && (!self.network.undialable.contains(&(self.me, peer)) || is_linked())
    }

    fn is_alive(&self, peer: &PublicKey) -> bool {
        self.network.nodes[self.id(peer)].is_alive
    }

    fn later(&mut self, after: Duration, arrival: Arrival) {
        let at = self.network.now + after;
        self.network.send_at(at, self.me, arrival);
    }

    /// Opens a link, after one and a half round trips.
    fn dial(&mut self, peer: Id) {
        if !self.can_dial(peer) {
            return self.later(DIAL_TIMEOUT, Arrival::Dialled { peer, link: None });
        }
        self.network.counts.connections += 1;
        self.network.counts.bytes += CONNECTION;
        self.network.n_links += 1;
        let (link, me) = (Some(self.network.n_links), self.me);
        let after = self.latency(peer) * 3;
        self.later(after, Arrival::Dialled { peer, link });
        let at = self.network.now + after;
        self.network.send_at(at, peer, Arrival::Dialled { peer: me, link });
    }

    fn send(&mut self, to: Id, link: u64, message: Message) {
        self.network.counts.bytes += message.len() as u64 + PACKET;
        let mut delay = self.latency(to);
        if self.network.loss > 0.0 && self.network.rng.random_bool(self.network.loss) {
            delay += delay * 2 + RESEND;
        }
        let (at, from) = (self.network.now + delay, self.me);
        self.network.send_at(at, to, Arrival::Message { from, link, message });
    }

    /// The other end hears of it behind all that was sent.
    fn close(&mut self, peer: Id, link: u64) {
        let at = self.network.now + self.latency(peer);
        let me = self.me;
        self.network.send_at(at, peer, Arrival::Closed { peer: me, link });
    }

    fn probe(&mut self, peer: Id, timeout: Duration) {
        if !self.can_dial(peer) {
            return self.later(timeout, Arrival::Probed { peer, answer: None });
        }
        self.network.counts.connections += 1;
        self.network.counts.bytes += QUESTION;
        let answer = self.network.nodes[peer].own_announcement();
        self.later(self.latency(peer) * 4, Arrival::Probed { peer, answer });
    }

    fn ask_for_table(&mut self, of: Id) {
        if !self.can_dial(of) {
            return self.later(DIAL_TIMEOUT, Arrival::Table { of, entries: None });
        }
        let entries = self.network.nodes[of].told(self.network.now);
        let len: usize = entries.iter().map(Vec::len).sum();
        self.network.counts.connections += 1;
        self.network.counts.bytes += QUESTION + len as u64 * 11 / 10;
        self.later(self.latency(of) * 4, Arrival::Table { of, entries: Some(entries) });
    }
}

/// Enough of a key to tell nodes apart.
fn short(key: &PublicKey) -> [u8; 8] {
    *key.as_bytes().first_chunk().expect("a key is longer")
}

fn key(id: Id) -> SecretKey {
    let mut bytes = [9; 32];
    bytes[..8].copy_from_slice(&(id as u64).to_le_bytes());
    SecretKey::from_bytes(&bytes)
}
