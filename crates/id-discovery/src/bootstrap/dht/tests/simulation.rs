//! Many searches on a lossy simulated DHT, in virtual time.
//!
//! Each server keeps one item per slot, responds late or never, and loses some requests. On equal
//! sequence numbers, most real DHT nodes keep the first item and still report success; some keep
//! the last. Announcements are kept up to a limit. Every join of a live peer succeeds, and gossip
//! within a partition is perfect.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddrV4},
    ops::Range,
    time::Duration,
};

use id_core::{Now, Role};
use id_proto::{SignedAnnouncement, iroh_base::PublicKey};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::fixture::{
    MINUTE, UNIX_START, announcement, id, item, key, millis, network, secs, view,
};
use crate::bootstrap::dht::{
    Item,
    record::{Records, SlotId, SlotKind},
    search::{Effect, Event, Search, TRACKER_SEQ},
};

const N_SERVERS: usize = 12;
/// Maximum number of neighbours. Origin: HyParView's active view.
const MAX_NEIGHBOURS: usize = 5;

/// The seed of an unreachable author.
const DEAD: u16 = u16::MAX;

/// Maximum number of announcements that a server keeps per minute, and returns per response.
/// Origin: libtorrent's defaults.
const MAX_PEERS: usize = 500;
const MAX_PEERS_REPLY: usize = 100;
/// The duration of a poll: two sequential queries.
const POLL_DURATION: Duration = millis(800);

/// Which of two items with the same sequence number a server keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keeps {
    /// Like libtorrent.
    TheFirst,
    /// Like the `mainline` crate.
    TheLast,
}

/// An event in flight to a node.
#[derive(Debug)]
enum Arrival {
    Event(Event),
    Neighbour(usize),
}

#[derive(Debug, Clone, Default)]
struct Server {
    items: BTreeMap<SlotId, Item>,
    announced: BTreeMap<u64, BTreeSet<SocketAddrV4>>,
}

struct Node {
    search: Search,
    records: Records,
    announcement: SignedAnnouncement,
    neighbours: BTreeSet<usize>,
    born: Duration,
    /// The number of the current poll. Responses to earlier ones are dropped.
    n_polls: u64,
    n_joins: usize,
}

struct Simulation {
    rng: StdRng,
    /// The fraction of requests that are lost.
    loss: f64,
    now: Duration,
    keeps: Keeps,
    servers: Vec<Server>,
    /// The next minute in which a dead peer writes all slots first.
    next_dead_minute: Option<u64>,
    nodes: Vec<Node>,
    in_flight: BTreeMap<(Duration, u64), (usize, Option<u64>, Arrival)>,
    n_sent: u64,
    /// When all views were last refreshed.
    refreshed_at: Duration,
}

impl Simulation {
    fn new(seed: u64, loss: f64, keeps: Keeps) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            loss,
            keeps,
            next_dead_minute: None,
            now: secs(0),
            servers: vec![Server::default(); N_SERVERS],
            nodes: Vec::new(),
            in_flight: BTreeMap::new(),
            n_sent: 0,
            refreshed_at: secs(0),
        }
    }

    /// Adds an unreachable peer that writes all slots at the start of every minute.
    fn add_dead_writer(&mut self) {
        self.next_dead_minute = Some(MINUTE - 1);
        self.write_dead_records();
    }

    fn write_dead_records(&mut self) {
        while let Some(minute) = self.next_dead_minute
            && minute <= MINUTE + self.now.as_secs() / 60
        {
            let begin = UNIX_START + secs(60) * u32::try_from(minute + 1 - MINUTE).unwrap();
            let begin = i64::try_from((begin - secs(60)).as_micros()).unwrap();
            for kind in [SlotKind::Tracker, SlotKind::Connected, SlotKind::Isolated] {
                let seq = if kind == SlotKind::Tracker { TRACKER_SEQ } else { begin };
                let item = Item { seq, ..item(DEAD, minute, &[id(DEAD - 1)]) };
                (0..N_SERVERS).for_each(|at| self.put(at, SlotId::new(kind, minute), item.clone()));
            }
            self.next_dead_minute = Some(minute + 1);
        }
    }

    /// Adds an attacker that, for an hour, blocks all slots with garbage at the maximum sequence
    /// number, and announces `n_announced` invented slots per minute from one address.
    fn add_squatter(&mut self, n_announced: u16) {
        let garbage = Item { seq: i64::MAX, value: vec![7; 900] };
        for minute in MINUTE - 1..MINUTE + 60 {
            for server in 0..N_SERVERS {
                for kind in [SlotKind::Tracker, SlotKind::Connected, SlotKind::Isolated] {
                    self.put(server, SlotId::new(kind, minute), garbage.clone());
                }
                for number in 1..=n_announced {
                    self.announce(server, minute, SocketAddrV4::new(Ipv4Addr::LOCALHOST, number));
                }
            }
        }
    }

    fn announce(&mut self, server: usize, minute: u64, peer: SocketAddrV4) {
        let announced = self.servers[server].announced.entry(minute).or_default();
        if announced.len() < MAX_PEERS {
            announced.insert(peer);
        }
    }

    /// Delivers an item to a server, which always reports success.
    fn put(&mut self, server: usize, slot: SlotId, item: Item) {
        let is_kept = self.servers[server].items.get(&slot).is_some_and(|kept| match self.keeps {
            Keeps::TheFirst => kept.seq >= item.seq,
            Keeps::TheLast => kept.seq > item.seq,
        });
        if !is_kept {
            self.servers[server].items.insert(slot, item);
        }
    }

    fn join(&mut self) -> usize {
        let node = self.nodes.len();
        let seed = u16::try_from(node).unwrap() + 1;
        let own = announcement(seed);
        let records = Records::new(&network(), &key(seed));
        let empty_view = view(&own, &[], [], secs(0));
        let seed = self.rng.random();
        self.nodes.push(Node {
            search: Search::new(records.clone(), Role::Member, empty_view, secs(0), seed),
            records,
            announcement: own,
            neighbours: BTreeSet::new(),
            born: self.now,
            n_polls: 0,
            n_joins: 0,
        });
        node
    }

    fn send(&mut self, to: usize, poll: Option<u64>, delay: Duration, arrival: Arrival) {
        self.n_sent += 1;
        self.in_flight.insert((self.now + delay, self.n_sent), (to, poll, arrival));
    }

    fn delay(&mut self) -> Duration {
        millis(self.rng.random_range(5..400))
    }

    /// Processes events until `end`.
    fn run_until(&mut self, end: Duration) {
        loop {
            let arrival = self.in_flight.first_key_value().map(|((at, _), _)| *at);
            let ticks = self.nodes.iter().map(|node| node.born + node.search.next_due());
            let (node, tick) = ticks.enumerate().min_by_key(|(_, at)| *at).unwrap();
            let next = arrival.unwrap_or(tick).min(tick).max(self.now);
            if next > end {
                self.now = end;
                return;
            }
            self.now = next;
            self.write_dead_records();
            if arrival.is_some_and(|at| at <= tick) {
                let (_, (to, poll, arrival)) = self.in_flight.pop_first().unwrap();
                self.arrive(to, poll, arrival);
            } else {
                self.step(node, Event::Tick);
            }
        }
    }

    fn arrive(&mut self, to: usize, poll: Option<u64>, arrival: Arrival) {
        match arrival {
            Arrival::Event(_) if poll.is_some_and(|poll| poll != self.nodes[to].n_polls) => {}
            Arrival::Event(event) => self.step(to, event),
            Arrival::Neighbour(other) => self.link(to, other),
        }
    }

    fn link(&mut self, one: usize, other: usize) {
        for (node, neighbour) in [(one, other), (other, one)] {
            self.nodes[node].neighbours.insert(neighbour);
            if self.nodes[node].neighbours.len() > MAX_NEIGHBOURS {
                self.unlink_one(node, neighbour);
            }
        }
        for node in self.partition_of(one) {
            self.refresh_view(node);
        }
    }

    /// Drops one neighbour of `node` that stays reachable through others.
    fn unlink_one(&mut self, node: usize, keep: usize) {
        let candidates = self.nodes[node].neighbours.clone();
        for other in candidates.into_iter().filter(|other| *other != keep) {
            self.cut(node, other);
            if self.partition_of(node).contains(&other) {
                return;
            }
            self.nodes[node].neighbours.insert(other);
            self.nodes[other].neighbours.insert(node);
        }
    }

    fn cut(&mut self, one: usize, other: usize) {
        self.nodes[one].neighbours.remove(&other);
        self.nodes[other].neighbours.remove(&one);
    }

    /// Returns the partition of `node`, including the node itself.
    fn partition_of(&self, node: usize) -> BTreeSet<usize> {
        let (mut part, mut next) = (BTreeSet::from([node]), vec![node]);
        while let Some(node) = next.pop() {
            for &neighbour in &self.nodes[node].neighbours {
                if part.insert(neighbour) {
                    next.push(neighbour);
                }
            }
        }
        part
    }

    /// Gives the node a fresh view of its partition.
    fn refresh_view(&mut self, node: usize) {
        let part = self.partition_of(node);
        let others = part.iter().filter(|other| **other != node);
        let known = others.map(|other| self.nodes[*other].announcement.clone());
        let this = &self.nodes[node];
        let ids: Vec<_> = this.neighbours.iter().map(|it| self.public(*it)).collect();
        let view = view(&this.announcement, &ids, known, self.now - this.born);
        self.step(node, Event::View(view));
    }

    fn public(&self, node: usize) -> PublicKey {
        self.nodes[node].announcement.node_id
    }

    fn step(&mut self, node: usize, event: Event) {
        let unix = UNIX_START + self.now;
        let now = Now { mono: self.now - self.nodes[node].born, unix };
        for effect in self.nodes[node].search.handle(event, now) {
            self.perform(node, effect);
        }
    }

    fn perform(&mut self, node: usize, effect: Effect) {
        match effect {
            Effect::Poll(slots) => self.poll(node, &slots),
            Effect::FindAnnounced { minute } => self.find_announced(node, minute),
            Effect::ReadSlot(slot) => self.read_slot(node, slot),
            Effect::CancelPoll => self.nodes[node].n_polls += 1,
            Effect::Publish { slot, seq, neighbours } => self.publish(node, slot, seq, &neighbours),
            Effect::ResolveAndJoin(peer) => {
                self.nodes[node].n_joins += 1;
                let delay = self.delay();
                if let Some(peer) = (0..self.nodes.len()).find(|it| self.public(*it) == peer) {
                    self.send(node, None, delay, Arrival::Neighbour(peer));
                }
            }
            Effect::Report { .. } => {}
        }
    }

    fn poll(&mut self, node: usize, slots: &[SlotId]) {
        self.nodes[node].n_polls += 1;
        slots.iter().for_each(|slot| self.read_slot(node, *slot));
        self.respond(node, POLL_DURATION, Event::PollEnded);
    }

    fn read_slot(&mut self, node: usize, slot: SlotId) {
        for server in 0..N_SERVERS {
            if !self.rng.random_bool(self.loss)
                && let Some(item) = self.servers[server].items.get(&slot).cloned()
            {
                let delay = self.delay();
                self.respond(node, delay, Event::Item { slot, item });
            }
        }
    }

    fn find_announced(&mut self, node: usize, minute: u64) {
        for server in 0..N_SERVERS {
            if !self.rng.random_bool(self.loss)
                && let Some(all) = self.servers[server].announced.get(&minute)
            {
                let all: Vec<_> = all.iter().copied().collect();
                let by = all.sample(&mut self.rng, MAX_PEERS_REPLY).copied().collect();
                let delay = self.delay();
                self.respond(node, delay, Event::Announced { minute, by });
            }
        }
    }

    /// Sends a response to the node's current poll.
    fn respond(&mut self, node: usize, delay: Duration, event: Event) {
        let poll = Some(self.nodes[node].n_polls);
        self.send(node, poll, delay, Arrival::Event(event));
    }

    fn publish(&mut self, node: usize, slot: SlotId, seq: i64, neighbours: &[PublicKey]) {
        let records = &self.nodes[node].records;
        let value = records.seal(&records.slot(slot), neighbours).unwrap();
        for server in 0..N_SERVERS {
            if !self.rng.random_bool(self.loss) {
                self.put(server, slot, Item { seq, value: value.clone() });
                if let SlotKind::Announced(number) = slot.kind {
                    let addr = Ipv4Addr::from(u32::try_from(node).unwrap() + (10 << 24));
                    self.announce(server, slot.minute, SocketAddrV4::new(addr, number));
                }
            }
        }
        if matches!(slot.kind, SlotKind::Connected | SlotKind::Isolated) {
            self.send(node, None, millis(700), Arrival::Event(Event::Published(Ok(()))));
        }
    }

    /// Runs for `time` while gossip keeps the tables fresh. Returns the number of polls.
    fn rest(&mut self, time: Duration) -> u64 {
        let n_polls = |it: &Self| it.nodes.iter().map(|node| node.n_polls).sum::<u64>();
        let (before, end) = (n_polls(self), self.now + time);
        while self.now < end {
            self.run_until(self.now + secs(30));
            (0..self.nodes.len()).for_each(|node| self.refresh_view(node));
        }
        n_polls(self) - before
    }

    /// Runs until every node has a neighbour. Returns the elapsed time.
    #[track_caller]
    fn time_to_first_neighbours(&mut self, at_most: Duration) -> Duration {
        let start = self.now;
        while self.nodes.iter().any(|node| node.neighbours.is_empty()) {
            assert!(self.now < start + at_most, "some are alone after {at_most:?}");
            self.run_until(self.now + millis(50));
        }
        self.now - start
    }

    /// Runs until there is one partition. Returns the elapsed time.
    #[track_caller]
    fn time_to_merge(&mut self, at_most: Duration) -> Duration {
        let start = self.now;
        while self.partition_of(0).len() < self.nodes.len() {
            assert!(self.now < start + at_most, "apart after {at_most:?}: {:?}", self.parts());
            self.run_until(self.now + millis(50));
            // Gossip announcements keep the tables fresh.
            if self.now >= self.refreshed_at + secs(10) {
                self.refreshed_at = self.now;
                (0..self.nodes.len()).for_each(|node| self.refresh_view(node));
            }
        }
        self.now - start
    }

    fn parts(&self) -> BTreeSet<BTreeSet<usize>> {
        (0..self.nodes.len()).map(|node| self.partition_of(node)).collect()
    }
}

const BOTH: [Keeps; 2] = [Keeps::TheFirst, Keeps::TheLast];

#[test]
fn simultaneous_start_connects_within_four_polls() {
    start_together(0..3);
}

#[test]
#[ignore = "long"]
fn simultaneous_start_connects_with_more_seeds() {
    start_together(3..12);
}

fn start_together(seeds: Range<u64>) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for (n, loss) in [(2, 0.0), (3, 0.3), (12, 0.3)] {
            let mut simulation = Simulation::new(seed, loss, keeps);
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            let most = simulation.nodes.iter().map(|node| node.n_polls).max().unwrap();
            assert!(most <= 4, "{most} polls of {n} nodes, seed {seed}");
            simulation.time_to_merge(secs(30));
        }
    }
}

#[test]
fn dead_writer_does_not_prevent_joining() {
    beside_dead_writer(0..1, &[(3, 0.2, 58)]);
}

#[test]
#[ignore = "long"]
fn dead_writer_does_not_prevent_joining_of_twelve_for_more_seeds() {
    beside_dead_writer(0..3, &[(2, 0.0, 0), (3, 0.2, 58), (12, 0.2, 30), (12, 0.0, 59)]);
}

/// Runs cases of (nodes, loss rate, start second within the minute).
fn beside_dead_writer(seeds: Range<u64>, cases: &[(usize, f64, u64)]) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for &(n, loss, into_minute) in cases {
            let mut simulation = Simulation::new(seed, loss, keeps);
            simulation.now = secs(into_minute);
            simulation.add_dead_writer();
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            simulation.time_to_merge(secs(30));
            // A new node can join at any time.
            for _ in 0..4 {
                simulation.run_until(simulation.now + secs(47));
                (0..simulation.nodes.len()).for_each(|node| simulation.refresh_view(node));
                simulation.join();
                simulation.time_to_first_neighbours(secs(5));
            }
        }
    }
}

#[test]
fn squatter_does_not_prevent_joining() {
    beside_squatter(0..1, &[(3, 0.2, 100)]);
}

#[test]
#[ignore = "long"]
fn squatter_does_not_prevent_joining_of_twelve_for_more_seeds() {
    beside_squatter(0..3, &[(2, 0.0, 0), (3, 0.2, 100), (12, 0.2, 0), (12, 0.0, 100)]);
}

/// Runs cases of (nodes, loss rate, invented slots).
fn beside_squatter(seeds: Range<u64>, cases: &[(usize, f64, u16)]) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for &(n, loss, n_announced) in cases {
            let mut simulation = Simulation::new(seed, loss, keeps);
            simulation.add_squatter(n_announced);
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            simulation.time_to_merge(secs(30));
            // A new node can join once the network has noticed the attack.
            for _ in 0..4 {
                simulation.run_until(simulation.now + secs(47));
                (0..simulation.nodes.len()).for_each(|node| simulation.refresh_view(node));
                simulation.join();
                simulation.time_to_first_neighbours(secs(5));
            }
        }
    }
}

#[test]
fn late_joiner_connects_within_three_polls() {
    for seed in 20..21 {
        let mut simulation = Simulation::new(seed, 0.2, Keeps::TheFirst);
        (0..6).for_each(|_| _ = simulation.join());
        simulation.time_to_merge(secs(240));
        let later = simulation.now + secs(200);
        while simulation.now < later {
            simulation.run_until(simulation.now + secs(10));
            (0..simulation.nodes.len()).for_each(|node| simulation.refresh_view(node));
        }
        let joiner = simulation.join();
        let joined = simulation.now;
        while simulation.nodes[joiner].neighbours.is_empty() {
            simulation.run_until(simulation.now + millis(50));
            assert!(simulation.now < joined + secs(5), "seed {seed}");
        }
        assert!(simulation.nodes[joiner].n_polls <= 3);
    }
}

#[test]
fn two_partitions_merge() {
    for seed in 40..43 {
        let mut simulation = Simulation::new(seed, 0.2, Keeps::TheFirst);
        (0..8).for_each(|_| _ = simulation.join());
        for bubble in [[0, 1, 2, 3], [4, 5, 6, 7]] {
            for one in bubble {
                for other in bubble.into_iter().filter(|other| *other > one) {
                    simulation.link(one, other);
                }
            }
        }
        assert_eq!(simulation.parts().len(), 2);
        let took = simulation.time_to_merge(secs(240));
        assert!(took <= secs(200), "seed {seed}: {took:?}");
    }
}

#[test]
fn connected_network_causes_few_joins() {
    let mut simulation = Simulation::new(60, 0.2, Keeps::TheFirst);
    (0..6).for_each(|_| _ = simulation.join());
    simulation.time_to_merge(secs(240));
    let before: usize = simulation.nodes.iter().map(|node| node.n_joins).sum();
    let end = simulation.now + secs(1200);
    while simulation.now < end {
        simulation.run_until(simulation.now + secs(10));
        (0..simulation.nodes.len()).for_each(|node| simulation.refresh_view(node));
    }
    let after: usize = simulation.nodes.iter().map(|node| node.n_joins).sum();
    // A record of the first minute may list no neighbours.
    assert!(after - before <= 2 * 6, "{} joins", after - before);
    assert_eq!(simulation.parts().len(), 1);
    assert_eq!(simulation.public(0), id(1));
}

#[test]
fn settled_nodes_poll_three_times_a_minute_in_total() {
    for n in [4, 16] {
        let mut simulation = Simulation::new(1, 0.2, Keeps::TheFirst);
        (0..n).for_each(|_| _ = simulation.join());
        simulation.time_to_merge(secs(60));
        simulation.rest(secs(180));
        let n_polls = simulation.rest(secs(600));
        assert!((30..=36).contains(&n_polls), "{n_polls} polls of {n} nodes");
        // Every minute still has a record.
        for _ in 0..3 {
            simulation.rest(secs(90));
            simulation.join();
            simulation.time_to_first_neighbours(secs(1));
        }
    }
}

#[test]
fn lone_node_polls_rarely_and_is_found_at_any_second() {
    for seed in 0..40 {
        let mut simulation = Simulation::new(seed, 0.1, Keeps::TheFirst);
        simulation.now = secs(seed * 7);
        let (lone, born) = (simulation.join(), simulation.now);
        simulation.run_until(born + secs(60 + seed * 11));
        if seed >= 20 {
            let n_polls = simulation.nodes[lone].n_polls;
            simulation.run_until(simulation.now + secs(600));
            assert!(simulation.nodes[lone].n_polls - n_polls <= 17, "seed {seed}");
        }
        simulation.join();
        simulation.run_until(simulation.now + secs(2));
        assert_eq!(simulation.partition_of(lone).len(), 2, "seed {seed}");
    }
}

#[test]
fn squatter_ends_the_standby() {
    let mut simulation = Simulation::new(1, 0.1, Keeps::TheFirst);
    let lone = simulation.join();
    simulation.run_until(secs(600));
    simulation.add_squatter(0);
    simulation.run_until(secs(720));
    simulation.join();
    simulation.run_until(secs(725));
    assert_eq!(simulation.partition_of(lone).len(), 2);
}
