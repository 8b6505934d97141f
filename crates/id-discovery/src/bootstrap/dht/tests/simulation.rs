//! Many searches on one board as bad as the DHT, in virtual time.
//!
//! The board is a number of servers. Each keeps one item of a slot, answers late or never, and loses some of
//! what it is told. Of items with the same sequence number most DHT nodes keep the first and answer as if they
//! had taken the other, and some keep the last. Of announcements each keeps as many as there is room for. Whoever is led
//! to somebody becomes its neighbour; gossip is perfect among those whom neighbours connect.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddrV4},
    ops::Range,
    time::Duration,
};

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::fixture::{
    MINUTE, UNIX_START, announcement, id, item, key, millis, network, secs, view,
};
use crate::{
    bootstrap::dht::{
        Item,
        record::{Records, SlotId, SlotKind},
        search::{Effect, Event, Search, TRACKER_SEQ},
    },
    core::{Role, membership::Now},
};

const N_SERVERS: usize = 12;
/// How many neighbours a node keeps. Origin: HyParView's active view.
const MAX_NEIGHBOURS: usize = 5;

/// The author of records who can't be reached.
const DEAD: u16 = u16::MAX;

/// Most announcements of a minute that a server keeps, and most that it returns at a time. Origin: libtorrent's
/// defaults.
const MAX_PEERS: usize = 500;
const MAX_PEERS_REPLY: usize = 100;
/// How long a look takes: two queries one behind the other.
const LOOK: Duration = millis(800);

/// Which of two items with the same sequence number servers keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Keeps {
    /// As libtorrent's nodes.
    TheFirst,
    /// As the `mainline` crate's.
    TheLast,
}

/// What is under way to a node.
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
    /// Answers to an earlier look are dropped with it.
    n_looks: u64,
    n_leads: usize,
}

struct Simulation {
    rng: StdRng,
    /// The share of requests to servers that are lost.
    loss: f64,
    now: Duration,
    keeps: Keeps,
    servers: Vec<Server>,
    /// The next minute of which a dead peer is the first to write all slots.
    next_dead_minute: Option<u64>,
    nodes: Vec<Node>,
    under_way: BTreeMap<(Duration, u64), (usize, Option<u64>, Arrival)>,
    n_sent: u64,
    /// When every node was last told what it knows.
    shown_at: Duration,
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
            under_way: BTreeMap::new(),
            n_sent: 0,
            shown_at: secs(0),
        }
    }

    /// From now on a peer that can't be reached writes into all slots as soon as a minute begins.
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

    /// For an hour, garbage is in all slots before anybody else writes, with a sequence number that none exceeds; and
    /// so many made-up slots are announced from one address in every minute.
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

    /// A server is told an item, and answers that it has taken it.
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
        let nobody = view(&own, &[], [], secs(0));
        let seed = self.rng.random();
        self.nodes.push(Node {
            search: Search::new(records.clone(), Role::Member, nobody, secs(0), seed),
            records,
            announcement: own,
            neighbours: BTreeSet::new(),
            born: self.now,
            n_looks: 0,
            n_leads: 0,
        });
        node
    }

    fn send(&mut self, to: usize, look: Option<u64>, delay: Duration, arrival: Arrival) {
        self.n_sent += 1;
        self.under_way.insert((self.now + delay, self.n_sent), (to, look, arrival));
    }

    fn delay(&mut self) -> Duration {
        millis(self.rng.random_range(5..400))
    }

    /// Lets happen what happens next, until `end`.
    fn run_until(&mut self, end: Duration) {
        loop {
            let arrival = self.under_way.first_key_value().map(|((at, _), _)| *at);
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
                let (_, (to, look, arrival)) = self.under_way.pop_first().unwrap();
                self.arrive(to, look, arrival);
            } else {
                self.step(node, Event::Tick);
            }
        }
    }

    fn arrive(&mut self, to: usize, look: Option<u64>, arrival: Arrival) {
        match arrival {
            Arrival::Event(_) if look.is_some_and(|look| look != self.nodes[to].n_looks) => {}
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
        for node in self.part_of(one) {
            self.show(node);
        }
    }

    /// A node with too many neighbours drops one that it reaches by others, too.
    fn unlink_one(&mut self, node: usize, keep: usize) {
        let candidates = self.nodes[node].neighbours.clone();
        for other in candidates.into_iter().filter(|other| *other != keep) {
            self.cut(node, other);
            if self.part_of(node).contains(&other) {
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

    /// All that gossip connects with a node, itself included.
    fn part_of(&self, node: usize) -> BTreeSet<usize> {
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

    /// Tells a node's search what the node knows: all that gossip connects it with, heard just now.
    fn show(&mut self, node: usize) {
        let part = self.part_of(node);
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
            Effect::Look(slots) => self.look(node, &slots),
            Effect::FindAnnounced { minute } => self.find_announced(node, minute),
            Effect::LookInto(slot) => self.look_into(node, slot),
            Effect::StopLooking => self.nodes[node].n_looks += 1,
            Effect::Publish { slot, seq, neighbours } => self.publish(node, slot, seq, &neighbours),
            Effect::ResolveAndJoin(peer) => {
                self.nodes[node].n_leads += 1;
                let delay = self.delay();
                if let Some(peer) = (0..self.nodes.len()).find(|it| self.public(*it) == peer) {
                    self.send(node, None, delay, Arrival::Neighbour(peer));
                }
            }
            Effect::Report { .. } => {}
        }
    }

    fn look(&mut self, node: usize, slots: &[SlotId]) {
        self.nodes[node].n_looks += 1;
        slots.iter().for_each(|slot| self.look_into(node, *slot));
        self.answer(node, LOOK, Event::LookEnded);
    }

    fn look_into(&mut self, node: usize, slot: SlotId) {
        for server in 0..N_SERVERS {
            if !self.rng.random_bool(self.loss)
                && let Some(item) = self.servers[server].items.get(&slot).cloned()
            {
                let delay = self.delay();
                self.answer(node, delay, Event::Item { slot, item });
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
                self.answer(node, delay, Event::Announced { minute, by });
            }
        }
    }

    /// Sends an answer to the look that is under way.
    fn answer(&mut self, node: usize, delay: Duration, event: Event) {
        let look = Some(self.nodes[node].n_looks);
        self.send(node, look, delay, Arrival::Event(event));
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

    /// Runs until every node has a neighbour. Returns how long it took.
    #[track_caller]
    fn time_to_first_neighbours(&mut self, at_most: Duration) -> Duration {
        let start = self.now;
        while self.nodes.iter().any(|node| node.neighbours.is_empty()) {
            assert!(self.now < start + at_most, "some are alone after {at_most:?}");
            self.run_until(self.now + millis(50));
        }
        self.now - start
    }

    /// Runs until all are connected. Returns how long it took.
    #[track_caller]
    fn time_to_one_part(&mut self, at_most: Duration) -> Duration {
        let start = self.now;
        while self.part_of(0).len() < self.nodes.len() {
            assert!(self.now < start + at_most, "apart after {at_most:?}: {:?}", self.parts());
            self.run_until(self.now + millis(50));
            // Announcements keep tables fresh.
            if self.now >= self.shown_at + secs(10) {
                self.shown_at = self.now;
                (0..self.nodes.len()).for_each(|node| self.show(node));
            }
        }
        self.now - start
    }

    fn parts(&self) -> BTreeSet<BTreeSet<usize>> {
        (0..self.nodes.len()).map(|node| self.part_of(node)).collect()
    }
}

const BOTH: [Keeps; 2] = [Keeps::TheFirst, Keeps::TheLast];

#[test]
fn nodes_that_start_together_all_find_somebody_within_a_few_looks() {
    start_together(0..3);
}

#[test]
#[ignore = "long"]
fn nodes_that_start_together_all_find_somebody_with_any_luck() {
    start_together(3..12);
}

fn start_together(seeds: Range<u64>) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for (n, loss) in [(2, 0.0), (3, 0.3), (12, 0.3)] {
            let mut simulation = Simulation::new(seed, loss, keeps);
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            let most = simulation.nodes.iter().map(|node| node.n_looks).max().unwrap();
            assert!(most <= 4, "{most} looks of {n} nodes, seed {seed}");
            simulation.time_to_one_part(secs(30));
        }
    }
}

#[test]
fn a_dead_peer_that_writes_first_in_every_minute_hides_nobody() {
    beside_dead_writer(0..1, &[(3, 0.2, 58)]);
}

#[test]
#[ignore = "long"]
fn a_dead_peer_that_writes_first_in_every_minute_hides_none_of_twelve() {
    beside_dead_writer(0..3, &[(2, 0.0, 0), (3, 0.2, 58), (12, 0.2, 30), (12, 0.0, 59)]);
}

/// How many nodes start so many seconds into a minute, and what share of their requests is lost.
fn beside_dead_writer(seeds: Range<u64>, cases: &[(usize, f64, u64)]) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for &(n, loss, into_minute) in cases {
            let mut simulation = Simulation::new(seed, loss, keeps);
            simulation.now = secs(into_minute);
            simulation.add_dead_writer();
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            simulation.time_to_one_part(secs(30));
            // A newcomer finds the network at any time.
            for _ in 0..4 {
                simulation.run_until(simulation.now + secs(47));
                (0..simulation.nodes.len()).for_each(|node| simulation.show(node));
                simulation.join();
                simulation.time_to_first_neighbours(secs(5));
            }
        }
    }
}

#[test]
fn a_squatter_of_all_slots_that_announces_hundreds_of_its_own_hides_nobody() {
    beside_squatter(0..1, &[(3, 0.2, 100)]);
}

#[test]
#[ignore = "long"]
fn a_squatter_of_all_slots_that_announces_hundreds_of_its_own_hides_none_of_twelve() {
    beside_squatter(0..3, &[(2, 0.0, 0), (3, 0.2, 100), (12, 0.2, 0), (12, 0.0, 100)]);
}

/// How many nodes start beside how many announced slots, and what share of their requests is lost.
fn beside_squatter(seeds: Range<u64>, cases: &[(usize, f64, u16)]) {
    for (seed, keeps) in seeds.flat_map(|seed| BOTH.map(|keeps| (seed, keeps))) {
        for &(n, loss, n_announced) in cases {
            let mut simulation = Simulation::new(seed, loss, keeps);
            simulation.add_squatter(n_announced);
            (0..n).for_each(|_| _ = simulation.join());
            simulation.time_to_first_neighbours(secs(5));
            simulation.time_to_one_part(secs(30));
            // A newcomer finds the network, once that has noticed.
            for _ in 0..4 {
                simulation.run_until(simulation.now + secs(47));
                (0..simulation.nodes.len()).for_each(|node| simulation.show(node));
                simulation.join();
                simulation.time_to_first_neighbours(secs(5));
            }
        }
    }
}

#[test]
fn a_late_joiner_finds_somebody_at_its_first_looks() {
    for seed in 20..21 {
        let mut simulation = Simulation::new(seed, 0.2, Keeps::TheFirst);
        (0..6).for_each(|_| _ = simulation.join());
        simulation.time_to_one_part(secs(240));
        let later = simulation.now + secs(200);
        while simulation.now < later {
            simulation.run_until(simulation.now + secs(10));
            (0..simulation.nodes.len()).for_each(|node| simulation.show(node));
        }
        let joiner = simulation.join();
        let joined = simulation.now;
        while simulation.nodes[joiner].neighbours.is_empty() {
            simulation.run_until(simulation.now + millis(50));
            assert!(simulation.now < joined + secs(5), "seed {seed}");
        }
        assert!(simulation.nodes[joiner].n_looks <= 3);
    }
}

#[test]
fn two_bubbles_merge_within_a_few_looks_of_a_node_with_neighbours() {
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
        let took = simulation.time_to_one_part(secs(240));
        assert!(took <= secs(200), "seed {seed}: {took:?}");
    }
}

#[test]
fn whoever_is_connected_is_left_in_peace() {
    let mut simulation = Simulation::new(60, 0.2, Keeps::TheFirst);
    (0..6).for_each(|_| _ = simulation.join());
    simulation.time_to_one_part(secs(240));
    let before: usize = simulation.nodes.iter().map(|node| node.n_leads).sum();
    let end = simulation.now + secs(1200);
    while simulation.now < end {
        simulation.run_until(simulation.now + secs(10));
        (0..simulation.nodes.len()).for_each(|node| simulation.show(node));
    }
    let after: usize = simulation.nodes.iter().map(|node| node.n_leads).sum();
    // A record of the first minute may name nobody.
    assert!(after - before <= 2 * 6, "{} leads", after - before);
    assert_eq!(simulation.parts().len(), 1);
    assert_eq!(simulation.public(0), id(1));
}
