//! Tests of presence events after crashes and partitions, from 2 to 1,000 nodes.

use std::time::Duration;

use id_proto::{Peer, PeerEvent};

use super::{Id, Network, World};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// An application event: time, observer, kind and subject.
pub(super) type RecordedEvent = (Duration, Id, &'static str, Id);

pub(super) fn kind_of(event: &PeerEvent) -> Option<(&'static str, &Peer)> {
    Some(match event {
        PeerEvent::Up(peer) => ("up", peer),
        PeerEvent::Changed(peer) => ("changed", peer),
        PeerEvent::Back(peer) => ("back", peer),
        PeerEvent::Left(peer) => ("left", peer),
        PeerEvent::Lost(peer) => ("lost", peer),
        PeerEvent::Suspect(peer) => ("suspect", peer),
        _ => return None,
    })
}

impl World<'_> {
    pub(super) fn record_event(&mut self, event: &PeerEvent) {
        let Some((kind, peer)) = kind_of(event) else { return };
        let entry = (self.now(), self.me, kind, self.id(&peer.id));
        self.network.events.iter_mut().for_each(|all| all.push(entry));
    }
}

impl Network {
    /// Returns a converged network that records application events.
    pub(super) fn settled(seed: u64, n: usize) -> Self {
        let mut network = Self::new(seed);
        network.start_many(n, Duration::from_millis(50));
        assert!(network.time_to_converge(MINUTE).is_some());
        network.run_for(MINUTE);
        network.events = Some(Vec::new());
        network
    }

    /// Returns the subjects of a node's events of one kind after `since`, and the delay of the
    /// last.
    fn events_of(&self, by: Id, kind: &str, since: Duration) -> (Vec<Id>, Duration) {
        let events =
            self.events.iter().flatten().filter(|it| it.0 >= since && it.1 == by && it.2 == kind);
        let last = events.clone().map(|it| it.0 - since).max().unwrap_or_default();
        let mut peers: Vec<_> = events.map(|it| it.3).collect();
        peers.sort_unstable();
        // A peer may be suspected and come back repeatedly.
        peers.dedup();
        (peers, last)
    }

    /// Returns a node's numbers of present and departed peers.
    fn counts_of(&mut self, id: Id) -> (usize, usize) {
        self.nodes[id].presence()
    }
}

#[test]
fn sole_survivor_reports_peers_lost_within_seconds() {
    // Several simultaneous crashes look like an outage of the network, and take longer.
    for (seed, n, within) in [(1, 2, 6), (2, 3, 11), (3, 4, 16)] {
        let mut network = Network::settled(seed, n);
        let killed_at = network.now;
        (1..n).for_each(|id| network.kill(id));
        network.run_for(20 * SECOND);
        let (lost, took) = network.events_of(0, "lost", killed_at);
        assert_eq!(lost, (1..n).collect::<Vec<_>>());
        assert!(took <= within * SECOND, "{took:?}");
        assert_eq!(network.counts_of(0), (0, n - 1));
        assert_eq!(network.table_size(0), n - 1, "an isolated node keeps its table");
    }
}

#[test]
fn isolated_node_reports_peers_lost_then_back() {
    let mut network = Network::settled(4, 6);
    let cut_at = network.now;
    network.partition(|id| usize::from(id == 5));
    network.run_for(MINUTE);
    assert_eq!(network.events_of(5, "lost", cut_at).0, [0, 1, 2, 3, 4]);
    assert_eq!((network.counts_of(5), network.counts_of(0)), ((0, 5), (4, 1)));
    assert_eq!(network.events_of(0, "lost", cut_at).0, [5]);
    let healed_at = network.now;
    network.partition(|_| 0);
    network.run_for(MINUTE);
    assert_eq!(network.events_of(5, "back", healed_at).0, [0, 1, 2, 3, 4]);
    assert_eq!(network.events_of(0, "back", healed_at).0, [5]);
    assert!((0..6).all(|id| network.counts_of(id) == (5, 0)));
    assert_eq!(network.events_of(5, "lost", healed_at).0, [0; 0]);
}

#[test]
fn peer_crashed_during_partition_stays_lost() {
    let mut network = Network::settled(5, 4);
    network.partition(|id| usize::from(id == 3));
    network.run_for(10 * SECOND);
    network.kill(2);
    network.run_for(20 * SECOND);
    let healed_at = network.now;
    network.partition(|_| 0);
    network.run_for(MINUTE);
    assert_eq!(network.events_of(3, "back", healed_at).0, [0, 1]);
    assert_eq!(network.counts_of(3), (2, 1));
}

#[test]
fn partition_loses_only_the_other_half() {
    check_partition(6, 40);
}

// With this seed, all neighbours of one node are in the other half, so no peer in its own half
// monitors it.
#[test]
#[ignore = "long"]
fn partition_loses_unmonitored_peers() {
    check_partition(7, 120);
}

#[test]
#[ignore = "takes minutes; N is the number of nodes, SEED the seed"]
fn halves_of_any_number_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    check_partition(number("SEED", 6), number("N", 1000) as usize);
}

/// Partitions a network into halves for ten minutes.
fn check_partition(seed: u64, n: usize) {
    let mut network = Network::settled(seed, n);
    let (cut_at, half) = (network.now, n / 2);
    network.partition(|id| id / half);
    network.run_for(10 * MINUTE);
    let counts = (0..n).map(|id| (id, network.counts_of(id)));
    let late: Vec<_> = counts.filter(|(_, counts)| *counts != (half - 1, half)).collect();
    assert!(late.is_empty(), "{late:?}");
    for id in [0, 1, half, n - 1] {
        let others: Vec<_> = (0..n).filter(|other| other / half != id / half).collect();
        assert_eq!(network.events_of(id, "lost", cut_at).0, others, "by {id}");
    }
}
