//! Who is there and who is gone, in networks of two as of a thousand.

use std::time::Duration;

use super::{Id, Network, Release, World};
use crate::core::event::{Peer, PeerEvent};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// What a node told its program: when, which node, what, and of whom.
pub(super) type Told = (Duration, Id, &'static str, Id);

impl World<'_> {
    pub(super) fn note_told(&mut self, event: &PeerEvent) {
        let (what, peer): (_, &Peer) = match event {
            PeerEvent::Up(peer) => ("up", peer),
            PeerEvent::Back(peer) => ("back", peer),
            PeerEvent::Left(peer) => ("left", peer),
            PeerEvent::Lost(peer) => ("lost", peer),
            PeerEvent::Suspect(peer) => ("suspect", peer),
            _ => return,
        };
        let told = (self.now(), self.me, what, self.id(&peer.id));
        self.network.told.iter_mut().for_each(|all| all.push(told));
    }
}

impl Network {
    /// A settled network, which notes from now on what programs are told.
    fn settled(seed: u64, n: usize) -> Self {
        let mut network = Self::new(seed);
        network.start_many(n, Release::Today, Duration::from_millis(50));
        assert!(network.time_to_agreement(MINUTE).is_some());
        network.run_for(MINUTE);
        network.told = Some(Vec::new());
        network
    }

    /// Whom a node was told that of since then, and after which time the last of it.
    fn told(&self, by: Id, what: &str, since: Duration) -> (Vec<Id>, Duration) {
        let told =
            self.told.iter().flatten().filter(|it| it.0 >= since && it.1 == by && it.2 == what);
        let last = told.clone().map(|it| it.0 - since).max().unwrap_or_default();
        let mut peers: Vec<_> = told.map(|it| it.3).collect();
        peers.sort_unstable();
        // It may be suspected, and back again.
        peers.dedup();
        (peers, last)
    }

    /// How many peers a node lists as present, and how many as gone.
    fn counts_of(&mut self, id: Id) -> (usize, usize) {
        self.nodes[id].presence()
    }
}

#[test]
fn whoever_is_left_alone_is_told_within_seconds_that_the_others_are_lost() {
    for (seed, n) in [(1, 2), (2, 3), (3, 4)] {
        let mut network = Network::settled(seed, n);
        let killed_at = network.now;
        (1..n).for_each(|id| network.kill(id));
        network.run_for(10 * SECOND);
        let (lost, took) = network.told(0, "lost", killed_at);
        assert_eq!(lost, (1..n).collect::<Vec<_>>());
        assert!(took <= 7 * SECOND, "{took:?}");
        assert_eq!(network.counts_of(0), (0, n - 1));
        assert_eq!(network.table_size(0), n - 1, "it may be cut off itself, and removes nobody");
    }
}

#[test]
fn whoever_is_cut_off_lists_the_others_as_gone_and_each_is_back_after_the_cut() {
    let mut network = Network::settled(4, 6);
    let cut_at = network.now;
    network.regroup(|id| usize::from(id == 5));
    network.run_for(MINUTE);
    assert_eq!(network.told(5, "lost", cut_at).0, [0, 1, 2, 3, 4]);
    assert_eq!((network.counts_of(5), network.counts_of(0)), ((0, 5), (4, 1)));
    assert_eq!(network.told(0, "lost", cut_at).0, [5]);
    let healed_at = network.now;
    network.regroup(|_| 0);
    network.run_for(MINUTE);
    assert_eq!(network.told(5, "back", healed_at).0, [0, 1, 2, 3, 4]);
    assert_eq!(network.told(0, "back", healed_at).0, [5]);
    assert!((0..6).all(|id| network.counts_of(id) == (5, 0)));
    assert_eq!(network.told(5, "lost", healed_at).0, [0; 0]);
}

#[test]
fn of_those_who_died_during_a_cut_none_is_back_after_it() {
    let mut network = Network::settled(5, 4);
    network.regroup(|id| usize::from(id == 3));
    network.run_for(10 * SECOND);
    network.kill(2);
    network.run_for(20 * SECOND);
    let healed_at = network.now;
    network.regroup(|_| 0);
    network.run_for(MINUTE);
    assert_eq!(network.told(3, "back", healed_at).0, [0, 1]);
    assert_eq!(network.counts_of(3), (2, 1));
}

#[test]
fn halves_that_are_cut_for_ten_minutes_lose_nobody_of_their_own_and_forget_nobody() {
    cut_halves(6, 40);
}

// With this seed, all whom one node has a connection to are in the other half: nobody is left who would notice its silence.
#[test]
#[ignore = "long"]
fn halves_that_are_cut_lose_those_whom_nobody_watches() {
    cut_halves(7, 120);
}

#[test]
#[ignore = "takes minutes; N says how many nodes, SEED is one of many"]
fn halves_of_any_number_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    cut_halves(number("SEED", 6), number("N", 1000) as usize);
}

/// Of a thousand nodes, one or two find their half minutes later, and keep some of the dead until the next comparison of tables.
fn cut_halves(seed: u64, n: usize) {
    let mut network = Network::settled(seed, n);
    let (cut_at, half) = (network.now, n / 2);
    network.regroup(|id| id / half);
    network.run_for(10 * MINUTE);
    let counts = (0..n).map(|id| (id, network.counts_of(id)));
    let late: Vec<_> = counts.filter(|(_, counts)| *counts != (half - 1, half)).collect();
    assert!(late.len() <= n / 500, "{late:?}");
    for (id, (here, gone)) in &late {
        assert_eq!(here + gone, n - 1, "{id} forgot somebody");
        let lost = network.told(*id, "lost", cut_at).0;
        assert!(lost.iter().all(|other| other / half != id / half), "{id} lost one of its own");
    }
    for id in [0, 1, half, n - 1] {
        let others: Vec<_> = (0..n).filter(|other| other / half != id / half).collect();
        assert_eq!(network.told(id, "lost", cut_at).0, others, "by {id}");
    }
}
