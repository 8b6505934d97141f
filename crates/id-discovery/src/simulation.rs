//! A deterministic discrete-event simulation of whole nodes. The same seed gives the same history.
//!
//! Each node runs the production `Core` and `Mesh`: their decisions, timers and encoded messages
//! are real. So are signatures, though each is verified once for all nodes. The runtime, `Swarm`,
//! QUIC and bootstrap do not run. Models replace them:
//!
//! - **Failure detection.** `FailureDetector` is not simulated. A broken link is reported silent
//!   after a random delay of 1.5 to 3 s, which is part of every crash detection time measured
//!   here, and closes after iroh's idle timeout.
//! - **False alarms** are drawn from a formula of the packet loss rate. Without loss there are
//!   none, so a lossless run says little about false positives.
//! - **Traffic** is message bytes plus measured constants per message, link and request.
//!   Keep-alives and pings cost no bytes, so a real node sends more.
//! - **Links** open in 1.5 round trips, with a fixed one-way latency of 2 to 40 ms and unlimited
//!   bandwidth. A lost message arrives late, and may be overtaken, which QUIC would prevent.
//! - **Probes and table requests** read the peer's state directly, and suffer no packet loss.
//! - **Processing** takes no time. Send queues, bans and the swarm's rate limits are absent.

mod convergence;
mod node;
mod presence;
mod rotation;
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
use self::node::{Node, NodeParams};
use crate::core::membership::{self, MembershipConfig};

/// A node's index, in order of starting.
type Id = usize;
/// A gossip frame.
type Message = Vec<u8>;

/// Bytes that both ends send to open a link, and for a one-request connection. Origin: measured on
/// loopback.
const LINK_BYTES: u64 = 15_000;
const REQUEST_BYTES: u64 = 8_000;
/// Overhead per message, in bytes: headers and a share of the ACKs. Origin: measured on loopback.
const MESSAGE_OVERHEAD: u64 = 100;
/// Delay until a broken link is reported silent, in milliseconds. Origin: it stands in for
/// `core/failure_detector.rs`.
const SILENT_AFTER: std::ops::Range<u64> = 1500..3000;
/// Timeouts of a broken link, and of a dial to an unreachable peer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Retransmission delay beyond one round trip.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(50);
/// Number of consecutive lost pings that cause a false alarm.
const LOST_PINGS: i32 = 7;
/// Duration of a false alarm, in milliseconds.
const FALSE_ALARM_MS: std::ops::Range<u64> = 200..1500;

/// An event for one node.
#[derive(Debug)]
enum SimEvent {
    /// A gossip frame arrives.
    Message { from: Id, link: u64, message: Message },
    /// A dial has succeeded or failed.
    Dialled { peer: Id, link: Option<u64> },
    /// The peer has closed the link.
    Closed { peer: Id, link: u64 },
    /// The modelled failure detector checks the link.
    Silence { peer: Id, link: u64 },
    /// A false alarm due to packet loss starts or ends.
    FalseAlarm { peer: Id, link: u64, is_over: bool },
    /// The idle timeout expires, if the link is still broken.
    Idle { peer: Id, link: u64 },
    /// A timer of the mesh expires.
    Timer(crate::gossip::mesh::Timer),
    /// A deadline of the core expires.
    Tick,
    /// A probe completes.
    Probed { peer: Id, answer: Option<UnverifiedAnnouncement> },
    /// A table request completes; `None` if the peer is unreachable.
    Table { of: Id, entries: Option<Vec<Vec<u8>>> },
}

/// A queued event. `number` orders simultaneous events.
struct Scheduled {
    at: Duration,
    number: u64,
    to: Id,
    // Boxed, since the heap moves its entries often.
    event: Box<SimEvent>,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

/// Totals over all nodes.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Counts {
    /// Bytes sent, without keep-alives.
    pub(super) bytes: u64,
    /// Connections opened for links and requests.
    pub(super) connections: u64,
    /// `NeighborUp` events.
    pub(super) neighbours_up: u64,
    /// `NeighborDown` events.
    pub(super) neighbours_down: u64,
    /// Removals of live peers, other than by a leave message.
    pub(super) false_removals: u64,
}

pub(super) struct Network {
    rng: StdRng,
    now: Duration,
    queue: BinaryHeap<Reverse<Scheduled>>,
    n_sent: u64,
    n_links: u64,
    nodes: Vec<Node>,
    ids: HashMap<[u8; 8], Id>,
    counts: Counts,
    /// The links that carry no packets, by node.
    broken: HashSet<(Id, u64)>,
    /// The packet loss rate.
    loss: f64,
    /// An isolated node, and the only peer with which it can exchange packets.
    isolated: Option<(Id, Id)>,
    /// Pairs in which the first node cannot dial the second, unless they have a link.
    undialable: HashSet<(Id, Id)>,
    /// Replaces the neighbour limit of nodes that start from now on.
    max_retained: Option<usize>,
    /// The application events of all nodes, if they are being recorded.
    events: Option<Vec<presence::RecordedEvent>>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        membership::decode_cache::turn_on();
        Self {
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            queue: BinaryHeap::new(),
            n_sent: 0,
            n_links: 0,
            nodes: Vec::new(),
            ids: HashMap::new(),
            counts: Counts::default(),
            broken: HashSet::new(),
            loss: 0.0,
            isolated: None,
            undialable: HashSet::new(),
            max_retained: None,
            events: None,
        }
    }

    /// Starts a node in a partition `group`, with `seeds` as its bootstrap peers.
    pub(super) fn start(&mut self, release: Release, group: usize, seeds: &[Id]) -> Id {
        let id = self.nodes.len();
        let key = key(id);
        self.ids.insert(short(&key.public()), id);
        let seeds: Vec<_> = seeds.iter().map(|seed| self.nodes[*seed].key).collect();
        let clock_error = Duration::from_millis(self.rng.random_range(0..20_000));
        let seed = self.rng.random();
        let config = MembershipConfig::new(&NetworkKeys::public());
        let params = NodeParams {
            seed,
            group,
            started_at: self.now,
            clock_error,
            max_retained: self.max_retained,
        };
        self.nodes.push(Node::new(release, key, config, params));
        self.with(id, |node, world| node.begin(&seeds, world));
        id
    }

    /// Starts `n` nodes, `gap` apart, with node 0 as their bootstrap peer.
    pub(super) fn start_many(&mut self, n: usize, release: Release, gap: Duration) {
        for _ in 0..n {
            let seeds: &[Id] = if self.nodes.is_empty() { &[] } else { &[0] };
            self.start(release, 0, seeds);
            self.run_for(gap);
        }
    }

    /// Crashes a node.
    pub(super) fn kill(&mut self, id: Id) {
        self.nodes[id].is_alive = false;
        self.break_links();
    }

    /// Shuts a node down gracefully.
    pub(super) fn leave(&mut self, id: Id) {
        self.with(id, Node::leave);
        self.nodes[id].is_alive = false;
    }

    /// Assigns each node to a group. Different groups cannot reach each other.
    pub(super) fn partition(&mut self, group_of: impl Fn(Id) -> usize) {
        for (id, node) in self.nodes.iter_mut().enumerate() {
            node.group = group_of(id);
        }
        self.break_links();
        // Links within a group carry packets again.
        for id in 0..self.nodes.len() {
            let links = self.nodes[id].links.open();
            let whole: Vec<_> = links.filter(|(peer, _)| self.reaches(id, *peer)).collect();
            for (peer, link) in whole {
                self.broken.remove(&(id, link));
                self.schedule_at(self.now + RETRANSMIT_DELAY, id, SimEvent::Silence { peer, link });
            }
        }
    }

    /// Schedules the silence report and the idle timeout of each newly broken link.
    fn break_links(&mut self) {
        for id in 0..self.nodes.len() {
            let links = self.nodes[id].links.open();
            let broken: Vec<_> = links.filter(|(peer, _)| !self.reaches(id, *peer)).collect();
            for (peer, link) in broken {
                if !self.broken.insert((id, link)) {
                    continue;
                }
                let silent_after = Duration::from_millis(self.rng.random_range(SILENT_AFTER));
                self.schedule_at(self.now + silent_after, id, SimEvent::Silence { peer, link });
                self.schedule_at(self.now + IDLE_TIMEOUT, id, SimEvent::Idle { peer, link });
            }
        }
    }

    /// Schedules a link's next false alarm, as a Poisson process whose rate depends on the loss.
    fn schedule_false_alarm(&mut self, id: Id, peer: Id, link: u64) {
        let lost = 1.0 - (1.0 - self.loss).powi(2);
        let per_second = lost.powi(LOST_PINGS);
        if per_second > 0.0 {
            let after = -self.rng.random::<f64>().max(1e-9).ln() / per_second;
            let at = self.now + Duration::from_secs_f64(after.min(1e9));
            self.schedule_at(at, id, SimEvent::FalseAlarm { peer, link, is_over: false });
        }
    }

    /// Sets the packet loss rate.
    pub(super) fn set_loss(&mut self, loss: f64) {
        self.loss = loss;
        for id in 0..self.nodes.len() {
            for (peer, link) in self.nodes[id].links.open().collect::<Vec<_>>() {
                self.schedule_false_alarm(id, peer, link);
            }
        }
    }

    /// Cuts `id` off from all nodes except `bridge`.
    pub(super) fn isolate(&mut self, id: Id, bridge: Id) {
        self.isolated = Some((id, bridge));
        self.break_links();
    }

    fn reaches(&self, from: Id, to: Id) -> bool {
        self.nodes[from].is_alive && self.nodes[to].is_alive && self.are_connected(from, to)
    }

    /// Returns whether packets pass between two nodes.
    fn are_connected(&self, one: Id, other: Id) -> bool {
        let is_blocked = |(id, bridge): (Id, Id)| {
            (one == id && other != bridge) || (other == id && one != bridge)
        };
        self.nodes[one].group == self.nodes[other].group && !self.isolated.is_some_and(is_blocked)
    }

    fn schedule_at(&mut self, at: Duration, to: Id, event: SimEvent) {
        self.n_sent += 1;
        let event = Box::new(event);
        self.queue.push(Reverse(Scheduled { at, number: self.n_sent, to, event }));
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.queue.peek().is_some_and(|next| next.0.at <= end) {
            let Some(Reverse(Scheduled { at, to, event, .. })) = self.queue.pop() else {
                break;
            };
            self.now = at;
            if self.nodes[to].is_alive && self.arrives(to, &event) {
                self.with(to, |node, world| node.on_event(*event, world));
            }
        }
        self.now = end;
    }

    /// Returns `false` for a message that was in flight when a partition began.
    fn arrives(&self, to: Id, event: &SimEvent) -> bool {
        match event {
            SimEvent::Message { from, .. } => self.are_connected(*from, to),
            _ => true,
        }
    }

    /// Runs `act` on a node, with access to the rest of the network.
    fn with(&mut self, id: Id, act: impl FnOnce(&mut Node, &mut World<'_>)) {
        let placeholder = Node::placeholder(self.nodes[id].key, self.nodes[id].group);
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

    /// Returns the number of nodes ever started.
    pub(super) fn n_started(&self) -> usize {
        self.nodes.len()
    }

    /// Removes all bootstrap peers, which leaves only the peers that nodes have discovered.
    pub(super) fn forget_seeds(&mut self) {
        (0..self.nodes.len())
            .for_each(|id| self.with(id, |node, world| node.set_seeds(&[], world)));
    }

    /// Returns the sum of a counter over all live nodes.
    pub(super) fn total(&self, counter: &str) -> u64 {
        let of = |node: &Node| {
            let counters = node.members().counters();
            counters.into_iter().find(|(name, _)| name == counter).map_or(0, |(_, n)| n)
        };
        self.alive().map(|(_, node)| of(node)).sum()
    }

    /// Runs until all tables are correct. Returns the time taken, or `None` after `at_most`.
    pub(super) fn time_to_converge(&mut self, at_most: Duration) -> Option<Duration> {
        let start = self.now;
        while !self.is_converged() {
            if self.now >= start + at_most {
                return None;
            }
            self.run_for(Duration::from_millis(100));
        }
        Some(self.now - start)
    }

    /// Runs for `time`, and returns the averages per node.
    pub(super) fn measure(&mut self, time: Duration) -> Averages {
        let before = self.counts;
        self.run_for(time);
        let n = self.n_alive() as f64;
        let per_node = |count: u64| count as f64 / n;
        Averages {
            bytes_per_sec: per_node(self.counts.bytes - before.bytes) / time.as_secs_f64(),
            connections: per_node(self.counts.connections - before.connections),
            neighbours_up: per_node(self.counts.neighbours_up - before.neighbours_up),
        }
    }

    /// Returns a histogram of neighbour counts. The last bucket is 7 or more.
    pub(super) fn degrees(&self) -> Vec<usize> {
        let mut degrees = vec![0; 8];
        for (_, node) in self.alive() {
            let n = node.members().neighbours().len();
            degrees[n.min(7)] += 1;
        }
        degrees
    }
}

/// Averages per node over a period.
#[derive(Debug, Clone, Copy)]
pub(super) struct Averages {
    pub(super) bytes_per_sec: f64,
    pub(super) connections: f64,
    pub(super) neighbours_up: f64,
}

/// The network as seen from the running node.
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

    /// Returns the one-way latency, which is constant per pair to keep messages in order.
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

    fn schedule(&mut self, after: Duration, event: SimEvent) {
        let at = self.network.now + after;
        self.network.schedule_at(at, self.me, event);
    }

    /// Opens a link, after one and a half round trips.
    fn dial(&mut self, peer: Id) {
        if !self.can_dial(peer) {
            return self.schedule(DIAL_TIMEOUT, SimEvent::Dialled { peer, link: None });
        }
        self.network.counts.connections += 1;
        self.network.counts.bytes += LINK_BYTES;
        self.network.n_links += 1;
        let (link, me) = (Some(self.network.n_links), self.me);
        let after = self.latency(peer) * 3;
        self.schedule(after, SimEvent::Dialled { peer, link });
        let at = self.network.now + after;
        self.network.schedule_at(at, peer, SimEvent::Dialled { peer: me, link });
    }

    fn send(&mut self, to: Id, link: u64, message: Message) {
        self.network.counts.bytes += message.len() as u64 + MESSAGE_OVERHEAD;
        let mut delay = self.latency(to);
        if self.network.loss > 0.0 && self.network.rng.random_bool(self.network.loss) {
            delay += delay * 2 + RETRANSMIT_DELAY;
        }
        let (at, from) = (self.network.now + delay, self.me);
        self.network.schedule_at(at, to, SimEvent::Message { from, link, message });
    }

    /// Closes a link. The peer learns of it after one latency.
    fn close(&mut self, peer: Id, link: u64) {
        let at = self.network.now + self.latency(peer);
        let me = self.me;
        self.network.schedule_at(at, peer, SimEvent::Closed { peer: me, link });
    }

    fn probe(&mut self, peer: Id, timeout: Duration) {
        if !self.can_dial(peer) {
            return self.schedule(timeout, SimEvent::Probed { peer, answer: None });
        }
        self.network.counts.connections += 1;
        self.network.counts.bytes += REQUEST_BYTES;
        let answer = self.network.nodes[peer].own_announcement();
        self.schedule(self.latency(peer) * 4, SimEvent::Probed { peer, answer });
    }

    fn request_table(&mut self, of: Id) {
        if !self.can_dial(of) {
            return self.schedule(DIAL_TIMEOUT, SimEvent::Table { of, entries: None });
        }
        let entries = self.network.nodes[of].encoded_table(self.network.now);
        let len: usize = entries.iter().map(Vec::len).sum();
        self.network.counts.connections += 1;
        self.network.counts.bytes += REQUEST_BYTES + len as u64 * 11 / 10;
        self.schedule(self.latency(of) * 4, SimEvent::Table { of, entries: Some(entries) });
    }
}

/// Returns a key prefix that is long enough to be unique.
fn short(key: &PublicKey) -> [u8; 8] {
    *key.as_bytes().first_chunk().expect("a key has 32 bytes")
}

fn key(id: Id) -> SecretKey {
    let mut bytes = [9; 32];
    bytes[..8].copy_from_slice(&(id as u64).to_le_bytes());
    SecretKey::from_bytes(&bytes)
}
