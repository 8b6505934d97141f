//! Roll calls in seeded networks, with links that delay notices and nodes that misbehave.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng;

use super::{
    flood::{ALL_QUERIES, HOLD_TIME, LIFETIME, NEIGHBOUR_QUERIES},
    tally::{MAX_RECALLS, OWN_QUERIES, RECALL_DELAY},
    *,
};
use crate::gossip::wire::MAX_FRAME;

const OLD: NetworkTag = NetworkTag([1; 16]);
const NEW: NetworkTag = NetworkTag([2; 16]);
const REVOKE: Inquiry =
    Inquiry { awaited: NEW, max_age: Duration::ZERO, wait: secs(20), awaits_save: true };
const STATUS: Inquiry = Inquiry { awaits_save: false, ..REVOKE };
/// The time after which a recall of an unreachable node fails.
const DIAL_TIMEOUT: Duration = secs(3);

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn key(at: usize) -> SecretKey {
    SecretKey::from_bytes(blake3::hash(&at.to_le_bytes()).as_bytes())
}

fn saved(tag: NetworkTag) -> Vec<HeldSecret> {
    vec![HeldSecret { tag, is_saved: true }]
}

struct Host {
    machine: RollCall,
    held: Vec<HeldSecret>,
    neighbours: Vec<PublicKey>,
    is_dialable: bool,
    drops_receipts: bool,
    tick_at: Option<Duration>,
}

struct At<'a> {
    me: PublicKey,
    held: &'a [HeldSecret],
    neighbours: &'a [PublicKey],
    present: &'a BTreeSet<PublicKey>,
    guests: &'a BTreeSet<PublicKey>,
}

impl Surroundings for At<'_> {
    fn held(&self) -> Vec<HeldSecret> {
        self.held.to_vec()
    }

    fn neighbours(&self) -> &[PublicKey] {
        self.neighbours
    }

    fn present(&self) -> impl Iterator<Item = PublicKey> {
        self.present.iter().copied().filter(|it| *it != self.me)
    }

    fn is_present(&self, peer: &PublicKey) -> bool {
        *peer != self.me && self.present.contains(peer)
    }

    fn is_entitled(&self, peer: &PublicKey) -> bool {
        !self.guests.contains(peer)
    }
}

enum Event {
    Input(Input),
    Hold(Vec<HeldSecret>),
}

/// A network in which node 0 asks.
struct World {
    ids: Vec<PublicKey>,
    index: BTreeMap<PublicKey, usize>,
    hosts: Vec<Host>,
    present: BTreeSet<PublicKey>,
    guests: BTreeSet<PublicKey>,
    rng: StdRng,
    now: Duration,
    events: BTreeMap<(Duration, u64), (usize, Event)>,
    n_events: u64,
    /// The last reported receipt of each node.
    reported: BTreeMap<PublicKey, Receipt>,
    n_ended: usize,
    /// The nonces of all queries that were sent.
    nonces: Vec<Nonce>,
    n_bytes: usize,
    n_recalls: usize,
}

impl World {
    /// Returns `n` nodes in a line, which have all saved the new secret.
    fn line(n: usize, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let ids: Vec<_> = (0..n).map(|at| key(at).public()).collect();
        let hosts = (0..n).map(|at| Host {
            machine: RollCall::new(key(at), Role::Member, StdRng::from_rng(&mut rng)),
            held: saved(NEW),
            neighbours: Vec::new(),
            is_dialable: true,
            drops_receipts: false,
            tick_at: None,
        });
        let mut world = Self {
            hosts: hosts.collect(),
            index: ids.iter().copied().zip(0..).collect(),
            present: ids.iter().copied().collect(),
            guests: BTreeSet::new(),
            ids,
            rng,
            now: secs(1000),
            events: BTreeMap::new(),
            n_events: 0,
            reported: BTreeMap::new(),
            n_ended: 0,
            nonces: Vec::new(),
            n_bytes: 0,
            n_recalls: 0,
        };
        (1..n).for_each(|at| world.link(at - 1, at));
        world
    }

    /// Adds random links to a line, for an average degree of five.
    fn mesh(n: usize, seed: u64) -> Self {
        let mut world = Self::line(n, seed);
        for _ in 0..n * 3 / 2 {
            let (one, other) = (world.rng.random_range(0..n), world.rng.random_range(0..n));
            world.link(one, other);
        }
        world
    }

    fn link(&mut self, one: usize, other: usize) {
        if one != other && !self.hosts[one].neighbours.contains(&self.ids[other]) {
            self.hosts[one].neighbours.push(self.ids[other]);
            self.hosts[other].neighbours.push(self.ids[one]);
        }
    }

    fn unlink(&mut self, one: usize, other: usize) {
        self.hosts[one].neighbours.retain(|it| *it != self.ids[other]);
        self.hosts[other].neighbours.retain(|it| *it != self.ids[one]);
    }

    fn schedule(&mut self, delay: Duration, at: usize, event: Event) {
        self.n_events += 1;
        self.events.insert((self.now + delay, self.n_events), (at, event));
    }

    /// Makes a node save the new secret only after `delay`.
    fn lag(&mut self, at: usize, delay: Duration) {
        self.hosts[at].held = saved(OLD);
        self.schedule(delay, at, Event::Hold(saved(NEW)));
    }

    fn step(&mut self, at: usize, input: Input) {
        let (host, me) = (&mut self.hosts[at], self.ids[at]);
        let (present, guests) = (&self.present, &self.guests);
        let state = At { me, held: &host.held, neighbours: &host.neighbours, present, guests };
        let outputs = host.machine.handle(input, &state, self.now);
        let due = host.machine.due();
        assert!(due.is_none_or(|due| due > self.now), "a busy loop");
        if let Some(due) = due.filter(|_| host.tick_at != due) {
            host.tick_at = Some(due);
            self.schedule(due - self.now, at, Event::Input(Input::Tick));
        }
        outputs.into_iter().for_each(|it| self.perform(at, it));
    }

    fn perform(&mut self, at: usize, output: Output) {
        let delay = millis(self.rng.random_range(1..10));
        match output {
            Output::Send(_, Notice::Receipts { .. }) if self.hosts[at].drops_receipts => {}
            Output::Send(to, _) if !self.hosts[at].neighbours.contains(&to) => {}
            Output::Send(to, notice) => {
                if let Notice::RollCall { nonce, .. } = notice
                    && !self.nonces.contains(&nonce)
                {
                    self.nonces.push(nonce);
                }
                let frame = notice.to_frame();
                assert!(frame.len() <= MAX_FRAME);
                self.n_bytes += frame.len();
                let input = Input::Notice(self.ids[at], Notice::from_frame(&frame).unwrap());
                self.schedule(delay, self.index[&to], Event::Input(input));
            }
            Output::Recall(peer, nonce) => {
                self.n_recalls += 1;
                let (host, key) = (&self.hosts[self.index[&peer]], key(self.index[&peer]));
                let receipt = host.is_dialable.then(|| Receipt::sign(&host.held, &nonce, &key));
                let delay = if host.is_dialable { delay } else { DIAL_TIMEOUT };
                self.schedule(delay, at, Event::Input(Input::Recalled(peer, receipt)));
            }
            Output::Report(_, receipts) => {
                self.reported.extend(receipts.into_iter().map(|it| (it.author(), it)));
            }
            Output::End(_) => self.n_ended += 1,
        }
    }

    /// Handles the next event, unless it is after `end`.
    fn advance(&mut self, end: Duration) -> bool {
        let Some(next) = self.events.first_entry().filter(|it| it.key().0 <= end) else {
            return false;
        };
        let ((time, _), (at, event)) = next.remove_entry();
        self.now = time;
        match event {
            Event::Input(input) => self.step(at, input),
            Event::Hold(held) => {
                self.hosts[at].held = held;
                self.step(at, Input::Tick);
            }
        }
        true
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.advance(end) {}
        self.now = end;
    }

    fn begin(&mut self, inquiry: Inquiry) {
        self.reported.clear();
        self.n_ended = 0;
        self.step(0, Input::Inquire(1, inquiry));
    }

    /// Runs until the inquiry ends, and returns how long that took.
    fn finish(&mut self) -> Duration {
        let start = self.now;
        while self.n_ended == 0 {
            assert!(self.advance(Duration::MAX), "the inquiry never ends");
        }
        self.now - start
    }

    fn inquire(&mut self, inquiry: Inquiry) -> Duration {
        self.begin(inquiry);
        self.finish()
    }

    /// Returns the nodes whose confirmation was not reported.
    fn unconfirmed(&self) -> Vec<usize> {
        let confirms = |id| self.reported.get(id).is_some_and(|it: &Receipt| it.confirms(NEW));
        (0..self.ids.len()).filter(|at| !confirms(&self.ids[*at])).collect()
    }

    fn inject(&mut self, from: usize, to: usize, nonce: Nonce, receipts: &[Vec<u8>]) {
        let notice = Notice::Receipts { nonce, receipts: receipts.to_vec() };
        self.step(to, Input::Notice(self.ids[from], notice));
    }
}

#[test]
fn change_is_confirmed_soon_after_the_last_save() {
    for (n, seed) in [(2, 0), (100, 1), (100, 2), (100, 3), (400, 4)] {
        let mut world = World::mesh(n, seed);
        for at in 1..n {
            let delay = millis(world.rng.random_range(0..700));
            world.lag(at, delay);
        }
        let took = world.inquire(REVOKE);
        assert_eq!((world.unconfirmed(), world.n_recalls, world.nonces.len()), (vec![], 0, 1));
        assert!(took < secs(1), "{n} nodes: {took:?}");
        assert!(world.n_bytes < n * 1000, "{n} nodes: {} bytes", world.n_bytes);
        world.run_for(LIFETIME * 2);
        assert!(world.hosts.iter().all(|it| it.machine.due().is_none()), "a node stays busy");
    }
}

#[test]
fn slow_change_causes_no_recalls_while_receipts_arrive() {
    let mut world = World::mesh(100, 1);
    (1..100).for_each(|at| world.lag(at, millis(35 * at as u64)));
    assert!(world.inquire(REVOKE) < secs(4));
    assert_eq!((world.unconfirmed(), world.n_recalls), (vec![], 0));
}

#[test]
fn unsaved_secret_is_reported_but_not_confirmed() {
    let (mut world, unsaved) = (World::line(3, 1), HeldSecret { tag: NEW, is_saved: false });
    world.hosts[2].held = vec![unsaved];
    assert!(world.inquire(STATUS) < HOLD_TIME + millis(200));
    assert_eq!(world.reported[&world.ids[2]].secrets(), [unsaved]);
    assert!(world.inquire(REVOKE) >= REVOKE.wait);
    assert_eq!(world.unconfirmed(), [2]);
    assert!(world.n_recalls <= 8 && world.nonces.len() <= 2, "{} recalls", world.n_recalls);

    world.hosts[2].is_dialable = false;
    world.schedule(secs(7), 2, Event::Hold(saved(NEW)));
    assert!(world.inquire(REVOKE) < secs(7) + millis(200));
    assert_eq!(world.unconfirmed(), [0; 0]);
}

#[test]
fn own_unsaved_secret_keeps_the_inquiry_open() {
    let mut world = World::line(2, 1);
    world.hosts[0].held[0].is_saved = false;
    world.schedule(secs(3), 0, Event::Hold(saved(NEW)));
    assert!(world.inquire(REVOKE) >= secs(3));
    assert_eq!(world.unconfirmed(), [0; 0]);
}

#[test]
fn withheld_receipts_are_recalled() {
    let mut world = World::line(5, 1);
    world.hosts[2].drops_receipts = true;
    let took = world.inquire(REVOKE);
    assert_eq!((world.unconfirmed(), world.n_recalls), (vec![], 3));
    assert!((RECALL_DELAY..RECALL_DELAY + millis(200)).contains(&took), "{took:?}");
}

#[test]
fn repeated_query_reaches_an_undialable_node_on_its_new_link() {
    let mut world = World::line(3, 1);
    world.hosts[2].is_dialable = false;
    world.lag(2, millis(500));
    world.begin(REVOKE);
    world.run_for(millis(100));
    world.unlink(1, 2);
    world.link(0, 2);
    assert!(world.finish() < secs(5));
    assert_eq!((world.unconfirmed(), world.nonces.len()), (vec![], 2));
}

#[test]
fn silent_nodes_stay_unconfirmed_and_recalls_are_bounded() {
    let mut world = World::line(100, 1);
    world.unlink(1, 2);
    world.hosts.iter_mut().for_each(|it| it.is_dialable = false);
    world.begin(STATUS);
    world.run_for(RECALL_DELAY + DIAL_TIMEOUT - millis(1));
    assert_eq!(world.n_recalls, MAX_RECALLS);
    assert!(world.finish() < secs(10));
    assert_eq!((world.unconfirmed(), world.n_recalls), ((2..100).collect(), 98));
}

#[test]
fn departed_nodes_and_guests_are_not_awaited() {
    let mut world = World::line(4, 1);
    (world.hosts[2].held, world.hosts[3].held) = (saved(OLD), saved(OLD));
    world.guests.insert(world.ids[2]);
    world.begin(REVOKE);
    world.run_for(secs(5));
    assert_eq!(world.n_ended, 0);
    world.present.remove(&world.ids[3]);
    assert!(world.finish() <= millis(100));
}

#[test]
fn later_change_ends_the_inquiry() {
    let mut world = World::line(2, 1);
    world.hosts[1].held = saved(OLD);
    world.schedule(secs(1), 0, Event::Hold(saved(NetworkTag([3; 16]))));
    assert!(world.inquire(REVOKE) < secs(2));
    assert_eq!(world.unconfirmed(), [1]);
}

#[test]
fn observer_relays_but_does_not_sign() {
    let mut world = World::line(3, 1);
    world.hosts[1].machine.signer.role = Role::Observer;
    world.begin(REVOKE);
    world.run_for(HOLD_TIME + millis(500));
    assert_eq!((world.unconfirmed(), world.reported.len()), (vec![1], 2));
}

#[test]
fn public_network_ignores_queries() {
    let mut world = World::line(3, 1);
    world.hosts[1].held.clear();
    world.step(1, Input::Notice(world.ids[0], Notice::RollCall { nonce: [0; 16], awaited: NEW.0 }));
    world.run_for(LIFETIME);
    assert_eq!(world.n_bytes, 0);
}

#[test]
fn forged_and_replayed_receipts_confirm_nothing() {
    let sign =
        |tag, nonce: &Nonce, by| Receipt::sign(&saved(tag), nonce, &key(by)).bytes().to_vec();
    for victim in [0, 1] {
        for kind in 0..4 {
            let mut world = World::line(4, kind);
            world.link(victim, 3);
            world.inquire(REVOKE);
            world.run_for(secs(2));
            // Node 2 is restored from a backup, and node 3 pretends otherwise.
            world.hosts[2].held = saved(OLD);
            world.begin(REVOKE);
            world.run_for(millis(200));
            let [earlier, nonce] = world.nonces[..] else { panic!("one query each") };
            let (genuine, stranger) = (sign(OLD, &nonce, 2), sign(NEW, &nonce, 9));
            let body = &sign(NEW, &nonce, 2)[64..];
            let forged = match kind {
                0 => sign(NEW, &earlier, 2),
                1 => [&genuine[..64], body].concat(),
                2 => [&sign(NEW, &nonce, 3)[..64], body].concat(),
                _ => stranger,
            };
            let n_bytes = world.n_bytes;
            world.inject(3, victim, nonce, &[forged]);
            world.run_for(millis(200));
            assert_eq!(world.n_bytes, n_bytes, "a relay has forwarded it");
            world.finish();
            assert_eq!((world.unconfirmed(), world.reported.len()), (vec![2], 4));
        }
    }
}

#[test]
fn forgery_does_not_block_the_genuine_receipt() {
    let mut world = World::line(3, 1);
    world.link(0, 2);
    world.lag(2, millis(500));
    world.begin(REVOKE);
    world.run_for(millis(100));
    let forged = Receipt::sign(&saved(NEW), &[0; 16], &key(2)).bytes().to_vec();
    world.inject(1, 0, world.nonces[0], &[forged]);
    assert!(world.finish() < millis(500));
    assert_eq!(world.unconfirmed(), [0; 0]);
}

#[test]
fn recall_accepts_only_the_peers_receipt_for_its_nonce() {
    for (signer, has_nonce, is_accepted) in [(1, true, true), (1, false, false), (2, true, false)] {
        let mut world = World::line(3, 1);
        world.unlink(0, 1);
        world.begin(REVOKE);
        let (now, me, peer) = (world.now + RECALL_DELAY, world.ids[0], world.ids[1]);
        let (present, guests) = (&world.present, &world.guests);
        let at = At { me, held: &saved(NEW), neighbours: &[], present, guests };
        let machine = &mut world.hosts[0].machine;
        let nonce = machine.handle(Input::Tick, &at, now).into_iter().find_map(|it| match it {
            Output::Recall(to, nonce) if to == peer => Some(nonce),
            _ => None,
        });
        let nonce = if has_nonce { nonce.unwrap() } else { [0; 16] };
        let receipt = Receipt::sign(&saved(NEW), &nonce, &key(signer));
        let outputs = machine.handle(Input::Recalled(peer, Some(receipt)), &at, now + millis(50));
        assert_eq!(outputs.iter().any(|it| matches!(it, Output::Report(..))), is_accepted);
    }
}

#[test]
fn duplicate_receipts_are_forwarded_once() {
    let mut world = World::line(3, 1);
    world.inquire(REVOKE);
    let (nonce, n_bytes) = (world.nonces[0], world.n_bytes);
    let again = [NEW, OLD].map(|it| Receipt::sign(&saved(it), &nonce, &key(2)).bytes().to_vec());
    world.inject(2, 1, nonce, &again);
    world.run_for(secs(1));
    assert_eq!(world.n_bytes, n_bytes);
}

#[test]
fn long_receipts_are_split_into_frames() {
    let mut world = World::line(2, 1);
    let held: Vec<_> = (2..18).flat_map(|n| saved(NetworkTag([n; 16]))).collect();
    world.present.extend((2..66).map(|at| key(at).public()));
    world.begin(REVOKE);
    world.run_for(millis(100));
    let nonce = world.nonces[0];
    let receipts: Vec<_> =
        (2..66).map(|at| Receipt::sign(&held, &nonce, &key(at)).bytes().to_vec()).collect();
    world.inject(0, 1, nonce, &receipts);
    world.finish();
    assert_eq!(world.reported.len(), 66);
}

#[test]
fn flood_of_queries_is_limited_and_leaves_room_for_others() {
    let flood = |world: &mut World, from: usize| {
        for _ in 0..1000 {
            let query = Notice::RollCall { nonce: world.rng.random(), awaited: NEW.0 };
            world.step(1, Input::Notice(world.ids[from], query));
        }
    };
    let mut world = World::line(6, 1);
    (3..6).for_each(|at| world.link(1, at));
    flood(&mut world, 2);
    assert_eq!(world.nonces.len(), NEIGHBOUR_QUERIES.burst as usize);
    world.begin(REVOKE);
    world.run_for(millis(200));
    assert!(world.reported.contains_key(&world.ids[1]), "one neighbour has starved the others");
    (3..6).for_each(|from| flood(&mut world, from));
    assert_eq!(world.nonces.len(), ALL_QUERIES.burst as usize);
    world.finish();
    assert_eq!(world.unconfirmed(), [0; 0]);
}

#[test]
fn cached_confirmations_spare_the_query() {
    let mut world = World::mesh(20, 1);
    world.inquire(REVOKE);
    world.run_for(secs(60));
    assert_eq!(world.inquire(Inquiry { max_age: Duration::MAX, ..STATUS }), Duration::ZERO);
    assert_eq!((world.unconfirmed(), world.nonces.len()), (vec![], 1));
    world.hosts[7].held = saved(OLD);
    world.inquire(STATUS);
    assert_eq!((world.unconfirmed(), world.nonces.len()), (vec![7], 2));
}

#[test]
fn polling_caller_is_served_within_the_rate_limit() {
    let (mut world, start) = (World::mesh(20, 1), secs(1000));
    while world.now < start + secs(60) {
        assert!(world.inquire(STATUS) < millis(300));
        assert_eq!(world.unconfirmed(), [0; 0]);
        world.run_for(millis(100));
    }
    assert!(world.nonces.len() <= 60 + OWN_QUERIES.burst as usize && world.n_recalls == 0);
}
