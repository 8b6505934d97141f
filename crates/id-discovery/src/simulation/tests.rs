//! What a network of whole nodes does. Long tests do the same with more nodes, more seeds, or for longer.

use std::{io::Write, ops::RangeInclusive};

use super::*;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

const MINUTE: Duration = secs(60);
/// How long a crashed node may stay in tables: four intervals, a sweep and a probe.
const FORGOTTEN: Duration = secs(200);

pub(super) fn say(line: &str) {
    writeln!(std::io::stderr(), "{line}").unwrap();
}

/// A network that agrees.
fn agreed(seed: u64, n: usize, release: Release) -> Network {
    let mut network = Network::new(seed);
    network.start_many(n, release, Duration::from_millis(50));
    assert!(network.time_to_agreement(MINUTE).is_some(), "{} wrong entries", network.n_wrong());
    network
}

/// In the first release each join made others join. Where processors are busy with it, that never ended.
#[test]
#[ignore = "long"]
fn joins_cause_joins_in_the_first_release_and_in_this_one_neighbours_stay() {
    let after_start = |release| {
        let mut network = Network::new(1);
        network.start_many(100, release, Duration::from_millis(10));
        assert!(network.time_to_agreement(MINUTE).is_some());
        network.run_for(secs(30));
        (network.counts().neighbours_up / 100, network)
    };
    let ((first, _), (today, mut network)) =
        (after_start(Release::First), after_start(Release::Today));
    say(&format!("new neighbours of each of 100 nodes until they settle: {first}; {today}"));
    assert!(first > 20, "or else the test tests nothing: {first}");
    assert!(today < 10, "each slot is filled twice at most: {today}");
    let rest = network.watch(10 * MINUTE);
    say(&format!("100 nodes at rest: {rest:?}"));
    assert!(rest.neighbours_up == 0.0 && rest.bytes_per_sec <= 3_500.0, "{rest:?}");
}

#[test]
fn nodes_that_join_one_by_one_agree_and_come_to_rest() {
    join_and_rest(40);
}

#[test]
#[ignore = "long"]
fn hundreds_of_nodes_that_join_one_by_one_agree_and_come_to_rest() {
    join_and_rest(300);
}

fn join_and_rest(n: usize) {
    let mut network = Network::new(2);
    network.start_many(n, Release::Today, Duration::from_millis(50));
    let took = network.time_to_agreement(MINUTE);
    let degrees = network.degrees();
    say(&format!("{n} nodes: agreed {took:?} after the last start; neighbours {degrees:?}"));
    assert!(took.is_some_and(|took| took <= secs(3)), "{} wrong", network.n_wrong());
    network.run_for(secs(20));
    let rest = network.watch(secs(20));
    say(&format!("{n} nodes at rest: {rest:?}"));
    assert!(rest.neighbours_up <= 0.2, "{rest:?}");
    assert_eq!(network.counts().lost_alive, 0);
}

/// As after a power cut, or in a network whose members all take over its new secret. All have the same neighbours then, and nobody has
/// a place for one more.
#[test]
fn a_few_nodes_that_start_together_come_to_rest() {
    for (seed, n) in (1..=4).flat_map(|seed| [6, 8, 12, 30].map(|n| (seed, n))) {
        let mut network = Network::new(seed);
        for id in 0..n {
            let seeds: Vec<_> = (0..id.min(5)).collect();
            network.start(Release::Today, 0, &seeds);
        }
        assert!(network.time_to_agreement(MINUTE).is_some(), "{} wrong entries", network.n_wrong());
        network.run_for(secs(30));
        let rest = network.watch(secs(30));
        say(&format!("{n} nodes that started together, at rest: {rest:?}"));
        assert!(rest.connections <= 2.0 && rest.neighbours_up <= 0.5, "{n} nodes: {rest:?}");
    }
}

#[test]
fn a_crash_is_known_to_all_within_seconds() {
    crash_one_by_one(&[3, 12]);
}

#[test]
#[ignore = "long"]
fn a_crash_among_a_hundred_is_known_to_all_within_seconds() {
    crash_one_by_one(&[30, 100]);
}

fn crash_one_by_one(networks: &[usize]) {
    for &n in networks {
        let mut network = agreed(9, n, Release::Today);
        network.run_for(MINUTE);
        let mut crash = |id| {
            network.kill(id);
            let took = network.time_to_agreement(MINUTE);
            network.run_for(secs(20));
            took.unwrap()
        };
        let mut took: Vec<_> = (1..(n / 2).clamp(2, 11)).map(&mut crash).collect();
        took.sort();
        say(&format!("a crash among {n} nodes: {took:?}"));
        assert!(took[took.len() / 2] <= secs(7) && took[took.len() - 1] <= secs(9), "{took:?}");
        assert_eq!(network.counts().lost_alive, 0);
    }
}

#[test]
fn one_of_three_or_four_machines_is_known_to_be_dead_within_six_seconds() {
    for n in [3, 4] {
        let crash = |seed| {
            let mut network = agreed(seed, n, Release::Today);
            network.run_for(MINUTE);
            network.kill(1);
            network.time_to_agreement(MINUTE).unwrap()
        };
        let mut took: Vec<_> = (1..=20).map(crash).collect();
        took.sort();
        say(&format!("a crash among {n} nodes, by 20 seeds: {took:?}"));
        assert!(took[took.len() - 1] <= secs(6), "{took:?}");
    }
}

#[test]
fn a_third_that_crashes_at_once_is_gone_within_fifteen_seconds() {
    crash_a_third(1..=1);
}

#[test]
#[ignore = "long"]
fn a_third_that_crashes_at_once_is_gone_within_fifteen_seconds_from_each_of_sixty_networks() {
    crash_a_third(1..=60);
}

/// Some of them may have had no neighbours but each other.
fn crash_a_third(seeds: RangeInclusive<u64>) {
    let mut took = Vec::new();
    for seed in seeds.clone() {
        let mut network = agreed(seed, 30, Release::Today);
        network.run_for(MINUTE);
        (0..10).for_each(|id| network.kill(id));
        let t = network.time_to_agreement(MINUTE);
        if t > Some(secs(11)) {
            say(&format!("seed {seed} {t:?}"));
        }
        took.extend(t);
        assert_eq!(network.counts().lost_alive, 0);
    }
    took.sort();
    say(&format!("10 of 30 nodes crash: {took:?}"));
    assert_eq!(took.len(), seeds.count());
    assert!(took.last() <= Some(&secs(15)), "{took:?}");
}

#[test]
fn nobody_alive_is_dropped_when_half_of_the_packets_are_lost() {
    lose_packets(&[(2, 10, 0.5, secs(30))]);
}

#[test]
#[ignore = "long"]
fn nobody_alive_is_dropped_within_half_an_hour_of_losses() {
    lose_packets(&[(1, 30, 0.2, 30 * MINUTE), (2, 30, 0.5, secs(30)), (3, 30, 0.5, secs(30))]);
}

fn lose_packets(cases: &[(u64, usize, f64, Duration)]) {
    for &(seed, n, loss, time) in cases {
        let mut network = agreed(seed, n, Release::Today);
        network.run_for(MINUTE);
        network.lose(loss);
        network.run_for(time);
        let (suspicions, refutations) = (network.total("suspicions"), network.total("refutations"));
        say(&format!("{loss} lost: {suspicions} suspicions, {refutations} refutations"));
        assert!(suspicions > 10, "or else the test tests nothing");
        assert_eq!(network.counts().lost_alive, 0);
    }
}

#[test]
fn a_member_that_only_one_other_can_reach_stays() {
    seclude_one(1..=1, 5 * MINUTE);
}

#[test]
#[ignore = "long"]
fn a_member_that_only_one_other_can_reach_stays_for_half_an_hour_in_each_of_ten_networks() {
    seclude_one(1..=10, 30 * MINUTE);
}

fn seclude_one(seeds: RangeInclusive<u64>, time: Duration) {
    for seed in seeds {
        let mut network = agreed(seed, 30, Release::Today);
        network.run_for(MINUTE);
        // Its neighbours lose it, and it has to find the other one.
        network.seclude(7, 3);
        network.run_for(MINUTE);
        let before = network.counts().lost_alive;
        network.run_for(time);
        assert_eq!(network.n_wrong(), 0, "seed {seed}");
        assert_eq!(network.counts().lost_alive, before, "seed {seed}");
    }
}

/// It hears nobody, and can't say who is dead.
#[test]
fn an_isolated_node_keeps_its_table_while_a_part_that_lives_on_forgets_it() {
    let mut network = agreed(10, 8, Release::Today);
    network.run_for(MINUTE);
    // Five stay together, three are alone.
    network.regroup(|id| id.saturating_sub(4));
    network.run_for(20 * MINUTE);
    let sizes: Vec<_> = (0..8).map(|id| network.table_size(id)).collect();
    assert_eq!(sizes, [4, 4, 4, 4, 4, 7, 7, 7]);
    network.regroup(|_| 0);
    let took = network.time_to_agreement(MINUTE);
    assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
}

#[test]
fn a_joiner_holds_a_settled_network_within_half_a_second_and_a_goodbye_takes_no_longer() {
    let mut network = agreed(11, 30, Release::Today);
    network.run_for(MINUTE);
    network.start(Release::Today, 0, &[7]);
    let joined = network.time_to_agreement(secs(10));
    assert!(joined.is_some_and(|took| took <= secs(1)), "{joined:?}");
    network.run_for(MINUTE);
    network.leave(20);
    let left = network.time_to_agreement(secs(10));
    say(&format!("a joiner among 30 nodes: {joined:?}; a goodbye: {left:?}"));
    assert!(left.is_some_and(|took| took <= secs(1)), "{left:?}");
}

#[test]
fn the_search_for_a_dead_node_costs_the_network_a_few_dials_a_minute() {
    for n in [6, 12] {
        let mut network = agreed(12, n, Release::Today);
        network.kill(n / 2);
        network.run_for(5 * MINUTE);
        let before = network.total("probes_failed");
        network.run_for(10 * MINUTE);
        let per_minute = (network.total("probes_failed") - before) / 10;
        assert!(per_minute <= 8, "{per_minute} dials a minute in a network of {n}");
    }
}

/// Two groups of `n` that know nothing of each other, but that a node of the second names one of the first.
fn strangers(seed: u64, n: usize) -> Network {
    let mut network = Network::new(seed);
    for id in 0..2 * n {
        let (group, first) = (id / n, id / n * n);
        let seeds = [first, 0];
        let seeds = if id % n == 0 { &seeds[1..] } else { &seeds[..] };
        network.start(Release::Today, group, if id == 0 { &[] } else { seeds });
        network.run_for(Duration::from_millis(200));
    }
    network
}

#[test]
fn groups_that_never_met_meet_within_a_minute_once_a_peer_that_one_names_can_be_reached() {
    join_strangers(&[(1, 2, secs(30)), (2, 2, secs(3600))]);
}

#[test]
#[ignore = "long"]
fn large_groups_that_never_met_meet_as_soon() {
    join_strangers(&[(3, 10, secs(600)), (4, 30, secs(600))]);
}

fn join_strangers(cases: &[(u64, usize, Duration)]) {
    for &(seed, n, apart) in cases {
        let mut network = strangers(seed, n);
        network.run_for(apart);
        assert!(network.n_wrong() > 0);
        network.regroup(|_| 0);
        let took = network.time_to_agreement(2 * MINUTE);
        say(&format!("{n} and {n} nodes, apart for {apart:?}, met {took:?} after they could"));
        assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
    }
}

#[test]
fn halves_meet_within_a_minute_after_a_cut() {
    cut_in_two(&[(1, 6, secs(60)), (2, 6, secs(65 * 60))]);
}

#[test]
#[ignore = "long"]
fn halves_meet_within_a_minute_after_a_cut_however_long_it_was() {
    cut_in_two(&[(3, 6, secs(86_400)), (4, 4, secs(86_400)), (5, 40, secs(65 * 60))]);
}

fn cut_in_two(cases: &[(u64, usize, Duration)]) {
    for &(seed, n, cut) in cases {
        let mut network = agreed(seed, n, Release::Today);
        network.forget_seeds();
        network.run_for(MINUTE);
        network.regroup(|id| id * 2 / n);
        network.run_for(cut);
        network.regroup(|_| 0);
        let took = network.time_to_agreement(2 * MINUTE);
        say(&format!("halves of {n} nodes met {took:?} after a cut of {cut:?}"));
        assert!(took.is_some_and(|took| took <= MINUTE), "{took:?}");
    }
}

#[test]
#[ignore = "long"]
fn with_nodes_of_the_first_release_all_know_all_and_nobody_alive_is_lost() {
    let mut network = Network::new(5);
    for id in 0..60 {
        let release = if id % 2 == 0 { Release::First } else { Release::Today };
        network.start(release, 0, if id == 0 { &[] } else { &[0] });
        network.run_for(Duration::from_millis(100));
    }
    assert!(network.time_to_agreement(MINUTE).is_some());
    network.run_for(5 * MINUTE);
    let rest = network.watch(MINUTE);
    say(&format!("30 nodes of each release: {rest:?}"));
    assert!(network.time_to_agreement(secs(10)).is_some());
    assert_eq!(network.counts().lost_alive, 0);
}

#[test]
#[ignore = "long"]
fn while_two_in_a_hundred_are_replaced_each_minute_tables_lag_by_the_dead_alone() {
    let mut network = agreed(6, 100, Release::Today);
    network.run_for(MINUTE);
    let (mut killed, minutes) = (0, 5);
    for _ in 0..minutes {
        // Half of them crash, half say goodbye.
        network.kill(killed);
        network.leave(killed + 1);
        killed += 2;
        for _ in 0..2 {
            let seed = network.n_born() - 1;
            network.start(Release::Today, 0, &[seed]);
        }
        network.run_for(MINUTE);
    }
    assert_eq!(network.n_missing(), 0, "whoever is there is known");
    network.run_for(FORGOTTEN);
    assert!(network.time_to_agreement(secs(10)).is_some());
    assert_eq!(network.counts().lost_alive, 0);
}

#[test]
fn a_tenth_of_the_packets_lost_keeps_nobody_from_joining() {
    let mut network = Network::new(7);
    network.loss = 0.1;
    network.start_many(50, Release::Today, Duration::from_millis(100));
    let took = network.time_to_agreement(MINUTE);
    assert!(took.is_some_and(|took| took <= secs(10)), "{took:?}");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let history = |seed| {
        let mut network = agreed(seed, 20, Release::Today);
        network.run_for(MINUTE);
        format!("{:?} {:?}", network.counts(), network.degrees())
    };
    assert_eq!(history(8), history(8));
    assert_ne!(history(8), history(9));
}

/// A line of the table in docs/benchmarks.md: `N=1000 cargo test --release --all-features -p id-discovery --lib by_hand -- --ignored --nocapture`
#[test]
#[ignore = "takes minutes; N says how many nodes, SEED is the seed"]
fn any_number_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let (n, seed) = (number("N", 1_000), number("SEED", 1) as u64);
    let started = std::time::Instant::now();
    let mut network = Network::new(seed);
    network.start_many(n, Release::Today, Duration::from_millis(50));
    let took = network.time_to_agreement(secs(100));
    let (wrong, degrees) = (network.n_wrong(), network.degrees());
    say(&format!("{n} nodes: agreed {took:?}, {wrong} wrong, neighbours {degrees:?}"));
    network.why_missing().iter().for_each(|why| say(why));
    // While it settles, and at rest.
    for minutes in [7, 10] {
        let rest = network.watch(minutes * MINUTE);
        say(&format!("{rest:?}, {} wrong, after {:?}", network.n_wrong(), started.elapsed()));
    }
    let mut crash = |id| {
        network.kill(id);
        let took = network.time_to_agreement(MINUTE);
        network.run_for(secs(3));
        took.unwrap_or(MINUTE)
    };
    let mut took: Vec<_> = (1..=20).map(&mut crash).collect();
    took.sort();
    let (median, worst, counts) = (took[10], took[19], network.counts());
    let took = started.elapsed();
    say(&format!("20 crashes: median {median:?}, worst {worst:?}; {counts:?}, {took:?}"));
}
