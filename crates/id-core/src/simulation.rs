//! A deterministic discrete-event simulation of whole nodes. The same seed gives the same history.
//!
//! Each node runs the production `Core`, with its failure detector, `Gate` and `Mesh`: their decisions,
//! timers and encoded messages are real. So are signatures, though each is verified once for all
//! nodes. The runtime, `Swarm`, QUIC and bootstrap do not run. Models replace them:
//!
//! - **Links** have a fixed one-way latency of 2 to 40 ms and unlimited bandwidth. `transport`
//!   sends packets and acknowledgements, retransmits and times out, without congestion control,
//!   multiple paths or iroh's keep-alive, which matters only for failure timeouts above 20 s.
//! - **Handshakes** take 1.5 round trips, and longer under loss.
//! - **Proofs of a secret** that a dial needs take a request each, except those of bootstrap peers.
//! - **Probes and requests for tables and tags** read the peer's state directly after their handshake.
//! - **Traffic** is the bytes of all link packets, plus a measured constant per handshake.
//! - **Processing** takes no time, unless a node is starved (`processor`). Send queues and the rate
//!   limit for unknown authors apply; bans are absent.

mod convergence;
mod faults;
mod fleet;
#[cfg(unix)]
mod histories;
mod node;
mod presence;
mod processor;
mod stand_ins;
mod sync;
mod tags;
mod tests;
#[cfg(unix)]
mod topologies;
mod trace;
mod transport;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap, HashSet},
    time::Duration,
};

use id_proto::{
    FailKind, Network as NetworkKeys, NetworkTag,
    iroh_base::{PublicKey, SecretKey},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::{
    node::{Node, NodeParams},
    transport::{End, Faults, MAX_PTO},
};
use crate::membership;

/// A node's index, in order of starting.
type Id = usize;
/// A gossip frame.
type Message = Vec<u8>;

/// Bytes that both ends send to open a link, and for a one-request connection. Origin: both were
/// measured on loopback.
const LINK_BYTES: u64 = 9_000;
const REQUEST_BYTES: u64 = 8_000;
/// Timeout of a dial to an unreachable peer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// An event for one node.
#[derive(Debug)]
enum SimEvent {
    /// A gossip frame arrives.
    Message { from: Id, link: u64, message: Message },
    /// A dial has failed, or has opened a link with the topic id of this secret.
    Dialled { peer: Id, link: Option<(u64, NetworkTag)> },
    /// A handshake that got no response is retransmitted. It is for a link if `is_link` is set, and
    /// otherwise for a probe.
    Redial { peer: Id, is_link: bool, time_left: Duration },
    /// The link was closed, perhaps because the peer no longer serves this node's secret.
    Closed { peer: Id, link: u64, is_outdated: bool },
    /// The link's retransmission timer may have expired.
    Retransmit { peer: Id, link: u64 },
    /// A timer of the mesh expires.
    Timer(crate::gossip::mesh::Timer),
    /// A deadline of the core expires.
    Tick,
    /// A probe under this secret completes.
    Probed { tag: NetworkTag, peer: Id, answer: membership::ProbeResult },
    /// A sync completes; `None` if the peer is unreachable.
    Synced { with: Id, response: Option<sync::Response> },
    /// A request for tag sets reaches its source and stays open until `until`, which is `None` if
    /// the source is unreachable.
    Tags { request: membership::TagRequest, until: Option<Duration> },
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
    /// Bytes of IP packets.
    pub(super) bytes: u64,
    /// Connections opened for links and requests.
    pub(super) connections: u64,
    /// The number of received frames that carry a broadcast, and in `deliveries` the number of
    /// those that were new to their receivers.
    pub(super) copies: u64,
    pub(super) deliveries: u64,
    /// `NeighborUp` events.
    pub(super) neighbours_up: u64,
    /// `NeighborDown` events.
    pub(super) neighbours_down: u64,
    /// Removals of live peers, other than by a leave message.
    pub(super) false_removals: u64,
}

pub(super) struct Network {
    /// The secret of nodes that start without their own.
    keys: NetworkKeys,
    /// The nodes that were sent the topic id of a secret that they do not serve.
    exposed: HashSet<(Id, NetworkTag)>,
    /// Whether nodes apply the rules of a private network, whatever the keys.
    is_private: bool,
    /// Whether the decisions of all nodes are printed.
    is_traced: bool,
    /// The number of the first event of each node's current run. Events with lower numbers were
    /// meant for a previous run, and are dropped.
    first_events: Vec<u64>,
    rng: StdRng,
    now: Duration,
    queue: BinaryHeap<Reverse<Scheduled>>,
    n_sent: u64,
    /// Both ends of every link, by its number.
    ends: Vec<[End; 2]>,
    nodes: Vec<Node>,
    ids: HashMap<[u8; 8], Id>,
    counts: Counts,
    faults: Vec<Faults>,
    /// How many tag sets each node has sent.
    sets_served: Vec<usize>,
    /// The packet loss rate.
    loss: f64,
    /// An isolated node, and the only peer with which it can exchange packets.
    isolated: Option<(Id, Id)>,
    /// Pairs in which the first node cannot dial the second, unless they have a link.
    undialable: HashSet<(Id, Id)>,
    /// The time until which an undialable pair can connect anyway, through the NAT mapping of a
    /// connection in the other direction.
    mappings: HashMap<(Id, Id), Duration>,
    /// Replaces the neighbour limit of nodes that start from now on.
    max_retained: Option<usize>,
    /// The application events of all nodes, if they are being recorded.
    events: Option<Vec<presence::RecordedEvent>>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Self {
        membership::decode_cache::turn_on();
        Self {
            keys: NetworkKeys::public(),
            exposed: HashSet::new(),
            is_private: true,
            is_traced: std::env::var_os("TRACE").is_some(),
            first_events: Vec::new(),
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            queue: BinaryHeap::new(),
            n_sent: 0,
            ends: Vec::new(),
            nodes: Vec::new(),
            ids: HashMap::new(),
            counts: Counts::default(),
            faults: Vec::new(),
            sets_served: Vec::new(),
            loss: 0.0,
            isolated: None,
            undialable: HashSet::new(),
            mappings: HashMap::new(),
            max_retained: None,
            events: None,
        }
    }

    /// Starts a node in a partition `group`, with `seeds` as its bootstrap peers.
    pub(super) fn start(&mut self, group: usize, seeds: &[Id]) -> Id {
        let id = self.add_host(group);
        let seeds: Vec<_> = seeds.iter().map(|seed| self.nodes[*seed].key).collect();
        let clock_error = Duration::from_millis(self.rng.random_range(0..20_000));
        let params = NodeParams { started_at: self.now, clock_error, ..NodeParams::default() };
        self.launch(id, params, &seeds);
        id
    }

    /// Adds a host on which no node runs yet.
    fn add_host(&mut self, group: usize) -> Id {
        let id = self.nodes.len();
        self.nodes.push(Node::placeholder(key(id).public(), group));
        self.nodes[id].is_alive = false;
        self.ids.insert(short(&self.nodes[id].key), id);
        self.faults.push(Faults::default());
        self.sets_served.push(0);
        self.first_events.push(0);
        id
    }

    /// Starts or restarts the node of a host.
    fn launch(&mut self, id: Id, params: NodeParams, seeds: &[PublicKey]) {
        self.first_events[id] = self.n_sent + 1;
        self.nodes[id] = Node::new(id, params, self);
        self.with(id, |node, world| node.begin(seeds, world));
    }

    /// Starts `n` nodes, `gap` apart, with node 0 as their bootstrap peer.
    pub(super) fn start_many(&mut self, n: usize, gap: Duration) {
        for _ in 0..n {
            let seeds: &[Id] = if self.nodes.is_empty() { &[] } else { &[0] };
            self.start(0, seeds);
            self.run_for(gap);
        }
    }

    /// Crashes a node.
    pub(super) fn kill(&mut self, id: Id) {
        self.break_links(id);
        self.nodes[id].is_alive = false;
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
    }

    /// Cuts `id` off from all nodes except `bridge`.
    pub(super) fn isolate(&mut self, id: Id, bridge: Id) {
        self.isolated = Some((id, bridge));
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
            let Some(Reverse(Scheduled { at, to, event, number })) = self.queue.pop() else {
                break;
            };
            self.now = at;
            if number < self.first_events[to] {
                continue;
            }
            if at < self.faults[to].runs_at() {
                self.schedule_at(self.faults[to].runs_at(), to, *event);
            } else if self.nodes[to].is_alive {
                self.charge(to, event.cost());
                self.with(to, |node, world| node.on_event(*event, world));
            }
        }
        self.now = end;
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

    /// Returns whether this node can dial `peer`. An open connection makes that possible despite
    /// NATs and firewalls, because iroh sends the dial over that connection's path.
    fn can_dial(&self, peer: Id) -> bool {
        let is_linked = || {
            self.network.are_linked(self.me, peer)
                || self.network.mappings.get(&(self.me, peer)) > Some(&self.now())
        };
        self.carries(self.me, peer)
            && self.carries(peer, self.me)
            && (!self.network.undialable.contains(&(self.me, peer)) || is_linked())
    }

    fn is_alive(&self, peer: &PublicKey) -> bool {
        self.network.nodes[self.id(peer)].is_alive
    }

    fn schedule(&mut self, after: Duration, event: SimEvent) {
        let at = self.network.now + after;
        self.network.schedule_at(at, self.me, event);
    }

    /// Opens a link with the topic id of `secret`, after one and a half round trips and `n_proofs`
    /// requests. It fails without a secret.
    fn dial(&mut self, peer: Id, (secret, n_proofs): (Option<NetworkTag>, u32), timeout: Duration) {
        if self.redials(peer, true, timeout) {
            return;
        }
        let Some(after) = self.handshake(peer, 3, timeout) else {
            return self.schedule(timeout, SimEvent::Dialled { peer, link: None });
        };
        let after = after + self.request_proofs(peer, n_proofs);
        let Some(tag) = secret.filter(|it| self.network.nodes[peer].serves(*it)) else {
            self.network.exposed.extend(secret.map(|it| (peer, it)));
            return self.schedule(after, SimEvent::Dialled { peer, link: None });
        };
        self.network.counts.connections += 1;
        self.network.counts.bytes += LINK_BYTES;
        let (link, me, at) =
            (Some((self.network.ends.len() as u64, tag)), self.me, self.now() + after);
        self.network.ends.push([End::new(at), End::new(at)]);
        self.schedule(after, SimEvent::Dialled { peer, link });
        self.network.schedule_at(at, peer, SimEvent::Dialled { peer: me, link });
    }

    /// Counts `n` requests for a proof, and returns their time.
    fn request_proofs(&mut self, peer: Id, n: u32) -> Duration {
        self.network.counts.connections += u64::from(n);
        self.network.counts.bytes += REQUEST_BYTES * u64::from(n);
        self.network.charge(peer, processor::HANDSHAKE_COST * n);
        self.latency(peer) * 4 * n
    }

    /// Returns whether the peer runs, and serves this secret to this node.
    fn is_served(&self, peer: Id, tag: NetworkTag) -> bool {
        let node = &self.network.nodes[peer];
        node.serves(tag) && node.members().rules().admits_under(tag, &self.key(self.me))
    }

    /// Schedules a retransmission of the handshake if the peer is unreachable now and enough of
    /// `timeout` remains. Returns whether it has done so.
    fn redials(&mut self, peer: Id, is_link: bool, timeout: Duration) -> bool {
        let time_left = timeout.saturating_sub(MAX_PTO);
        let redials = !time_left.is_zero() && !self.can_dial(peer);
        if redials {
            self.schedule(MAX_PTO, SimEvent::Redial { peer, is_link, time_left });
        }
        redials
    }

    /// Dials the peer with each of `secrets` in turn, until it serves one.
    fn probe(&mut self, peer: Id, secrets: &[NetworkTag], timeout: Duration) {
        if self.redials(peer, false, timeout) {
            return;
        }
        let Some(after) = self.handshake(peer, 4, timeout) else {
            return self.schedule(
                timeout,
                SimEvent::Probed { tag: secrets[0], peer, answer: Err(FailKind::Timeout) },
            );
        };
        let node = &self.network.nodes[peer];
        let is_served = |tag: &NetworkTag| self.is_served(peer, *tag);
        let n_tried = secrets.iter().position(is_served).map_or(secrets.len(), |at| at + 1);
        let tag = secrets[n_tried - 1];
        let answer = is_served(&tag).then(|| node.own_announcement(tag)).ok_or(FailKind::NotMember);
        self.network.counts.connections += n_tried as u64;
        self.network.counts.bytes += REQUEST_BYTES * n_tried as u64;
        self.network.charge(peer, processor::HANDSHAKE_COST * n_tried as u32);
        self.schedule(after * n_tried as u32, SimEvent::Probed { tag, peer, answer });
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
