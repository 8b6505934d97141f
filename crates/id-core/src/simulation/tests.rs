//! Tests of whole simulated networks. Long tests use more nodes, seeds or time.

use std::{
    collections::BTreeSet,
    io::Write,
    ops::{Range, RangeInclusive},
};

use super::*;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

const MINUTE: Duration = secs(60);
/// Upper bound for removing a crashed node. It covers four announcement intervals, a sweep and a
/// probe.
const REMOVAL_LIMIT: Duration = secs(200);

pub(super) fn report(line: &str) {
    writeln!(std::io::stderr(), "{line}").unwrap();
}

/// Returns a converged network.
fn converged(seed: u64, n: usize) -> Network {
    let mut network = Network::new(seed);
    network.start_many(n, Duration::from_millis(50));
    assert!(network.time_to_converge(MINUTE).is_some(), "{} wrong entries", network.n_wrong());
    network
}

/// A join must not trigger further joins, which would never end on busy machines.
#[test]
#[ignore = "long"]
fn joins_do_not_cascade() {
    let mut network = Network::new(1);
    network.start_many(100, Duration::from_millis(10));
    assert!(network.time_to_converge(MINUTE).is_some());
    network.run_for(secs(30));
    let current = network.counts().neighbours_up / 100;
    report(&format!("new neighbours of each of 100 nodes until they settle: {current}"));
    assert!(current < 10, "each slot is filled twice at most: {current}");
    // Nodes that joined with a partial table have promised an early second announcement.
    network.run_for(10 * MINUTE);
    let rest = network.measure(10 * MINUTE);
    report(&format!("100 nodes at rest: {rest:?}"));
    assert!(rest.neighbours_up == 0.0 && rest.bytes_per_sec <= 350.0, "{rest:?}");
}

#[test]
fn sequential_joins_converge_and_settle() {
    join_and_settle(40);
}

#[test]
#[ignore = "long"]
fn sequential_joins_of_300_nodes_converge_and_settle() {
    join_and_settle(300);
}

fn join_and_settle(n: usize) {
    let mut network = Network::new(2);
    network.start_many(n, Duration::from_millis(50));
    let took = network.time_to_converge(MINUTE);
    let degrees = network.degrees();
    report(&format!("{n} nodes: agreed {took:?} after the last start; neighbours {degrees:?}"));
    assert!(took.is_some_and(|took| took <= secs(3)), "{} wrong", network.n_wrong());
    network.run_for(secs(20));
    let rest = network.measure(secs(20));
    report(&format!("{n} nodes at rest: {rest:?}"));
    assert!(rest.neighbours_up <= 0.2, "{rest:?}");
    assert_eq!(network.counts().false_removals, 0);
}

/// Round trips take up to 80 ms, which is as long as iroh-gossip waits before it requests a copy.
#[test]
fn broadcasts_arrive_about_once() {
    let mut network = converged(3, 40);
    network.run_for(MINUTE);
    let (copies, deliveries) = (network.counts().copies, network.counts().deliveries);
    // One announcement interval.
    network.run_for(5 * MINUTE);
    let counts = network.counts();
    let ratio = (counts.copies - copies) as f64 / (counts.deliveries - deliveries) as f64;
    report(&format!("each broadcast arrives {ratio:.2} times"));
    assert!(ratio <= 1.15, "{ratio}");
}

/// Simultaneous starts happen after a power cut or a secret rotation. All nodes then have the same
/// neighbours, and none has a free slot.
#[test]
#[ignore = "long"]
fn simultaneous_starts_settle() {
    for (seed, n) in (1..=4).flat_map(|seed| [6, 8, 12, 30].map(|n| (seed, n))) {
        let mut network = Network::new(seed);
        for id in 0..n {
            let seeds: Vec<_> = (0..id.min(5)).collect();
            network.start(0, &seeds);
        }
        assert!(network.time_to_converge(MINUTE).is_some(), "{} wrong entries", network.n_wrong());
        network.run_for(secs(30));
        let rest = network.measure(secs(30));
        report(&format!("{n} nodes that started together, at rest: {rest:?}"));
        assert!(rest.connections <= 2.0 && rest.neighbours_up <= 0.5, "{n} nodes: {rest:?}");
    }
}

#[test]
fn crash_is_detected_within_seconds() {
    crash_one_by_one(&[3, 12]);
}

#[test]
#[ignore = "long"]
fn crash_among_100_nodes_is_detected_within_seconds() {
    crash_one_by_one(&[30, 100]);
}

fn crash_one_by_one(networks: &[usize]) {
    for &n in networks {
        let mut network = converged(9, n);
        network.run_for(MINUTE);
        let mut crash = |id| {
            network.kill(id);
            let took = network.time_to_converge(MINUTE);
            network.run_for(secs(20));
            took.unwrap()
        };
        let mut took: Vec<_> = (1..(n / 2).clamp(2, 11)).map(&mut crash).collect();
        took.sort();
        report(&format!("a crash among {n} nodes: {took:?}"));
        assert!(took[took.len() / 2] <= secs(7) && took[took.len() - 1] <= secs(9), "{took:?}");
        assert_eq!(network.counts().false_removals, 0);
    }
}

#[test]
fn crash_in_small_network_is_detected_within_6s() {
    for n in [3, 4] {
        let crash = |seed| {
            let mut network = converged(seed, n);
            network.run_for(MINUTE);
            network.kill(1);
            network.time_to_converge(MINUTE).unwrap()
        };
        let mut took: Vec<_> = (1..=20).map(crash).collect();
        took.sort();
        report(&format!("a crash among {n} nodes, by 20 seeds: {took:?}"));
        assert!(took[took.len() - 1] <= secs(6), "{took:?}");
    }
}

#[test]
fn mass_crash_is_detected_within_15s() {
    crash_a_third(1..=1);
}

#[test]
#[ignore = "long"]
fn mass_crash_is_detected_within_15s_for_60_seeds() {
    crash_a_third(1..=60);
}

/// Crashes 10 of 30 nodes. Some of them may have had only each other as neighbours.
///
/// If the crash splits the survivors' overlay, each part misses the suspicions of the others.
/// A survivor learns of the missed crashes from a new neighbour, and then needs a dial of 2 s and
/// another failure timeout.
fn crash_a_third(seeds: RangeInclusive<u64>) {
    let mut took = Vec::new();
    for seed in seeds {
        let mut network = converged(seed, 30);
        network.run_for(MINUTE);
        let limit = if are_linked(&network, 10..30) { secs(15) } else { secs(22) };
        (0..10).for_each(|id| network.kill(id));
        let time = network.time_to_converge(MINUTE).filter(|time| *time <= limit);
        took.push(time.unwrap_or_else(|| panic!("seed {seed} took over {limit:?}")));
        assert_eq!(network.counts().false_removals, 0);
    }
    took.sort();
    report(&format!("10 of 30 nodes crash: {took:?}"));
}

/// Returns whether the links among these nodes connect all of them.
fn are_linked(network: &Network, ids: Range<usize>) -> bool {
    let (mut reached, mut frontier) = (BTreeSet::from([ids.start]), vec![ids.start]);
    while let Some(id) = frontier.pop() {
        let peers = network.nodes[id].links.open().map(|(peer, _)| peer);
        frontier.extend(peers.filter(|peer| ids.contains(peer) && reached.insert(*peer)));
    }
    reached.len() == ids.len()
}

#[test]
fn heavy_packet_loss_removes_no_live_peer() {
    lose_packets(&[(2, 10, 0.5, secs(30))]);
}

#[test]
#[ignore = "long"]
fn sustained_packet_loss_removes_no_live_peer() {
    lose_packets(&[(1, 30, 0.2, 30 * MINUTE), (2, 30, 0.5, secs(30)), (3, 30, 0.5, secs(30))]);
}

fn lose_packets(cases: &[(u64, usize, f64, Duration)]) {
    for &(seed, n, loss, time) in cases {
        let mut network = converged(seed, n);
        network.run_for(MINUTE);
        network.loss = loss;
        network.run_for(time);
        let (suspicions, refutations) = (network.total("suspicions"), network.total("refutations"));
        report(&format!("{loss} lost: {suspicions} suspicions, {refutations} refutations"));
        assert_eq!(network.counts().false_removals, 0);
    }
}

#[test]
fn node_reachable_by_one_peer_stays_listed() {
    isolate_one(1..=1, 5 * MINUTE);
}

#[test]
#[ignore = "long"]
fn node_reachable_by_one_peer_stays_listed_for_10_seeds() {
    isolate_one(1..=10, 30 * MINUTE);
}

fn isolate_one(seeds: RangeInclusive<u64>, time: Duration) {
    for seed in seeds {
        let mut network = converged(seed, 30);
        network.run_for(MINUTE);
        // Node 7 loses its neighbours, and has to find node 3.
        network.isolate(7, 3);
        network.run_for(MINUTE);
        let before = network.counts().false_removals;
        network.run_for(time);
        assert_eq!(network.n_wrong(), 0, "seed {seed}");
        assert_eq!(network.counts().false_removals, before, "seed {seed}");
    }
}

/// An isolated node cannot tell which peers are dead.
#[test]
fn isolated_node_keeps_table_while_majority_removes_it() {
    let mut network = converged(10, 8);
    network.run_for(MINUTE);
    // Five stay together, and three are isolated.
    network.partition(|id| id.saturating_sub(4));
    network.run_for(20 * MINUTE);
    let sizes: Vec<_> = (0..8).map(|id| network.table_size(id)).collect();
    assert_eq!(sizes, [4, 4, 4, 4, 4, 7, 7, 7]);
    network.partition(|_| 0);
    let took = network.time_to_converge(MINUTE);
    assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
}

#[test]
fn join_and_leave_converge_within_1s() {
    let mut network = converged(11, 30);
    network.run_for(MINUTE);
    network.start(0, &[7]);
    let joined = network.time_to_converge(secs(10));
    assert!(joined.is_some_and(|took| took <= secs(1)), "{joined:?}");
    network.run_for(MINUTE);
    network.leave(20);
    let left = network.time_to_converge(secs(10));
    report(&format!("a joiner among 30 nodes: {joined:?}; a leave: {left:?}"));
    assert!(left.is_some_and(|took| took <= secs(1)), "{left:?}");
}

#[test]
fn reconnecting_to_dead_node_costs_few_dials() {
    for n in [6, 12] {
        let mut network = converged(12, n);
        network.kill(n / 2);
        network.run_for(5 * MINUTE);
        let before = network.total("probes_failed");
        network.run_for(10 * MINUTE);
        let per_minute = (network.total("probes_failed") - before) / 10;
        assert!(per_minute <= 8, "{per_minute} dials a minute in a network of {n}");
    }
}

/// Returns two partitioned groups of `n` that have never met. One node of the second has a
/// bootstrap peer in the first.
fn separate_groups(seed: u64, n: usize) -> Network {
    let mut network = Network::new(seed);
    for id in 0..2 * n {
        let (group, first) = (id / n, id / n * n);
        let seeds = [first, 0];
        let seeds = if id % n == 0 { &seeds[1..] } else { &seeds[..] };
        network.start(group, if id == 0 { &[] } else { seeds });
        network.run_for(Duration::from_millis(200));
    }
    network
}

#[test]
fn groups_merge_once_bootstrap_peer_is_reachable() {
    merge_groups(&[(1, 2, secs(30)), (2, 2, secs(3600))]);
}

#[test]
#[ignore = "long"]
fn large_groups_merge_once_bootstrap_peer_is_reachable() {
    merge_groups(&[(3, 10, secs(600)), (4, 30, secs(600))]);
}

fn merge_groups(cases: &[(u64, usize, Duration)]) {
    for &(seed, n, apart) in cases {
        let mut network = separate_groups(seed, n);
        network.run_for(apart);
        assert!(network.n_wrong() > 0);
        network.partition(|_| 0);
        let took = network.time_to_converge(2 * MINUTE);
        report(&format!("{n} and {n} nodes, apart for {apart:?}, met {took:?} after they could"));
        assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
    }
}

#[test]
fn partition_heals_within_a_minute() {
    check_healing(&[(1, 6, secs(60)), (2, 6, secs(65 * 60))]);
}

#[test]
#[ignore = "long"]
fn long_partition_heals_within_a_minute() {
    check_healing(&[(3, 6, secs(86_400)), (4, 4, secs(86_400)), (5, 40, secs(65 * 60))]);
}

fn check_healing(cases: &[(u64, usize, Duration)]) {
    for &(seed, n, cut) in cases {
        let mut network = converged(seed, n);
        network.forget_seeds();
        if cut > 60 * MINUTE {
            // Polls of the failure detector take most of the simulation's time, and a long failure
            // timeout makes them rare.
            network.set_failure_timeouts(|_| 25);
        }
        network.run_for(MINUTE);
        network.partition(|id| id * 2 / n);
        network.run_for(cut);
        network.partition(|_| 0);
        let took = network.time_to_converge(2 * MINUTE);
        report(&format!("halves of {n} nodes met {took:?} after a cut of {cut:?}"));
        assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
    }
}

#[test]
#[ignore = "long"]
fn churn_leaves_no_live_peer_missing() {
    let mut network = converged(6, 100);
    network.run_for(MINUTE);
    let (mut killed, minutes) = (0, 5);
    for _ in 0..minutes {
        // One node crashes, and one leaves gracefully.
        network.kill(killed);
        network.leave(killed + 1);
        killed += 2;
        for _ in 0..2 {
            let seed = network.n_started() - 1;
            network.start(0, &[seed]);
        }
        network.run_for(MINUTE);
    }
    assert_eq!(network.n_missing(), 0, "a live peer is missing");
    network.run_for(REMOVAL_LIMIT);
    assert!(network.time_to_converge(secs(10)).is_some());
    assert_eq!(network.counts().false_removals, 0);
}

#[test]
fn joins_converge_with_10_percent_loss() {
    let mut network = Network::new(7);
    network.loss = 0.1;
    network.start_many(50, Duration::from_millis(100));
    let took = network.time_to_converge(MINUTE);
    assert!(took.is_some_and(|took| took <= secs(10)), "{took:?}");
}

#[test]
fn same_seed_gives_same_history() {
    let history = |seed| {
        let mut network = converged(seed, 20);
        network.run_for(MINUTE);
        format!("{:?} {:?}", network.counts(), network.degrees())
    };
    assert_eq!(history(8), history(8));
    assert_ne!(history(8), history(9));
}

/// Prints the traffic at rest and the detection times of a network of any size, and checks the
/// documented bounds.
#[test]
#[ignore = "takes minutes; N is the number of nodes, SEED the seed"]
fn any_number_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let (n, seed) = (number("N", 1_000), number("SEED", 1) as u64);
    let started = std::time::Instant::now();
    let mut network = Network::new(seed);
    network.start_many(n, Duration::from_millis(50));
    let took = network.time_to_converge(secs(100));
    let (wrong, degrees) = (network.n_wrong(), network.degrees());
    report(&format!("{n} nodes: agreed {took:?}, {wrong} wrong, neighbours {degrees:?}"));
    network.why_missing().iter().for_each(|why| report(why));
    assert!(took.is_some(), "the tables do not converge");
    // The windows of `cargo xtask testnet --settle 120 --rest 60`, then the steady state.
    for minutes in [2, 1, 10] {
        let rest = network.measure(minutes * MINUTE);
        report(&format!("{rest:?}, {} wrong, after {:?}", network.n_wrong(), started.elapsed()));
    }
    let mut crash = |id| {
        network.kill(id);
        let took = network.time_to_converge(MINUTE);
        network.start(0, &[0]);
        network.run_for(secs(3));
        took.unwrap_or(MINUTE)
    };
    let mut took: Vec<_> = (1..=20).map(&mut crash).collect();
    took.sort();
    let (median, worst, counts) = (took[10], took[19], network.counts());
    let took = started.elapsed();
    report(&format!("20 crashes: median {median:?}, worst {worst:?}; {counts:?}, {took:?}"));
    assert!(worst <= secs(30) && counts.false_removals == 0);
}
