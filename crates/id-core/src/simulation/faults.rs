//! Tests of failure detection under faults that are not crashes, and of the failure timeout.

use std::{any::Any, ops::Range, panic::catch_unwind, time::Duration};

use id_harness::known_faults::KnownFaults;
use id_proto::Tags;

use super::{Id, Network, tests::report};
use crate::{failure_detector::FailureTimeout, overlay::Input};

const MINUTE: Duration = secs(60);
/// The size of the networks, and the quarter of it that is faulty.
const N: usize = 16;
const FAULTY: Range<Id> = 12..N;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

impl Network {
    fn n_events(&self, kind: &str, matches: impl Fn(Id, Id) -> bool) -> usize {
        self.events.iter().flatten().filter(|it| it.2 == kind && matches(it.1, it.3)).count()
    }

    /// Sets each node's failure timeout, in seconds.
    pub(super) fn set_failure_timeouts(&mut self, timeout_of: impl Fn(Id) -> u64) {
        for id in 0..self.nodes.len() {
            let timeout = FailureTimeout::new(secs(timeout_of(id))).unwrap();
            self.with(id, |node, world| node.step(Input::FailureTimeout(timeout), world));
        }
    }

    fn n_lost(&self) -> usize {
        self.n_events("lost", |_, _| true)
    }

    fn pause(&mut self, nodes: Range<Id>, time: Duration) {
        nodes.for_each(|id| self.faults[id].paused_until = self.now + time);
        self.run_for(time);
    }

    fn blackout(&mut self, time: Duration) {
        self.partition(|id| id);
        self.run_for(time);
        self.partition(|_| 0);
    }

    /// Kills a node, and returns when the last of `observers` has reported it lost.
    fn time_to_lose(&mut self, victim: Id, observers: Range<Id>) -> Duration {
        let killed_at = self.now;
        self.kill(victim);
        self.run_until_lost(victim..victim + 1, observers, killed_at)
    }

    fn run_until_lost(&mut self, victims: Range<Id>, by: Range<Id>, since: Duration) -> Duration {
        let n_pairs = by.clone().filter(|id| self.nodes[*id].is_alive).count() * victims.len();
        let is_meant = |observer, peer| by.contains(&observer) && victims.contains(&peer);
        while self.n_events("lost", is_meant) < n_pairs {
            assert!(self.now < since + 20 * MINUTE, "{victims:?} are never lost");
            self.run_for(Duration::from_millis(50));
        }
        self.now - since
    }
}

/// Runs `check` on a few networks, or on many in the long test.
fn for_seeds(seeds: Range<u64>, check: Check) {
    for seed in seeds {
        report(&format!("seed {seed}"));
        check(Network::settled(seed, N));
    }
}

type Check = fn(Network);

const CHECKS: [(&str, Check); 8] = [
    ("blackout", blackout),
    ("short_partition", short_partition),
    ("heavy_loss", heavy_loss),
    ("short_pauses", short_pauses),
    ("long_pauses", long_pauses),
    ("shared_pauses", shared_pauses),
    ("deaf_nodes", deaf_nodes),
    ("bufferbloat", bufferbloat),
];

#[test]
#[ignore = "long"]
fn faults_cause_no_false_event_for_more_seeds() {
    CHECKS.into_iter().for_each(|(_, check)| for_seeds(2..5, check));
}

#[test]
#[ignore = "takes minutes; N is the number of seeds, SEED the first"]
fn faults_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let seeds = number("SEED", 1)..number("SEED", 1) + number("N", 100);
    let (known, mut failures) = (KnownFaults::of("faults"), Vec::new());
    for (name, check) in CHECKS {
        for seed in seeds.clone() {
            let result = catch_unwind(|| for_seeds(seed..seed + 1, check)).map_err(message_of);
            let case = format!("{name} {seed}");
            failures.extend(known.judge(&case, result).err().map(|it| format!("{case}: {it}")));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

fn message_of(panic: Box<dyn Any + Send>) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast().ok().map(|it| *it)).unwrap_or_default()
}

#[test]
fn blackout_shows_isolation_and_loses_no_peer() {
    for_seeds(1..2, blackout);
}

fn blackout(mut network: Network) {
    for length in [1, 2, 3, 5] {
        network.blackout(secs(length));
        network.run_for(secs(15));
    }
    network.run_for(MINUTE);
    network.partition(|id| id);
    network.run_for(secs(4));
    assert!((0..N).all(|id| !network.nodes[id].has_joined()));
    network.blackout(secs(4));
    network.run_for(secs(2));
    assert!((0..N).all(|id| network.nodes[id].has_joined()), "a node rejoins late");
    network.run_for(secs(20));
    assert_eq!(network.n_lost(), 0);
    assert!(network.time_to_lose(N - 1, 0..N) <= secs(6), "the blackout is forgotten");
}

#[test]
fn blackout_of_three_nodes_loses_no_peer() {
    let mut network = Network::settled(1, 3);
    network.blackout(secs(8));
    network.run_for(MINUTE);
    assert_eq!(network.n_lost(), 0);
}

/// Clients reconnect to a relay one by one, as their backoff ends.
#[test]
fn staggered_recovery_loses_no_peer() {
    let mut network = Network::settled(1, N);
    network.blackout(secs(8));
    for n_back in 1..=N {
        network.partition(|id| if id < n_back { 0 } else { id });
        network.run_for(Duration::from_millis(640));
    }
    network.run_for(MINUTE);
    assert_eq!(network.n_lost(), 0);
}

#[test]
fn short_partition_loses_no_peer() {
    for_seeds(1..2, short_partition);
}

fn short_partition(mut network: Network) {
    network.partition(|id| id % 2);
    network.run_for(secs(8));
    network.partition(|_| 0);
    network.run_for(secs(30));
    assert_eq!(network.n_lost(), 0);
}

#[test]
fn heavy_loss_is_cheap_and_loses_no_peer() {
    for_seeds(1..2, heavy_loss);
}

fn heavy_loss(mut network: Network) {
    network.loss = 0.5;
    let traffic = network.measure(MINUTE).bytes_per_sec;
    let n_suspicions = network.total("suspicions");
    assert_eq!(network.n_lost(), 0);
    let took = network.time_to_lose(N - 1, 0..N);
    report(&format!("50 % loss: {traffic:.0} B/s, {n_suspicions} suspicions, crash {took:?}"));
    assert!(traffic <= 5000.0 && took <= MINUTE);
}

#[test]
fn pauses_of_4s_lose_no_peer() {
    // In seed 2, a node must request a refutation. In seed 47, a node misses one, and then fetches
    // it from a neighbour that has dated it to the start of its own pause.
    [1..3, 47..48].into_iter().for_each(|seeds| for_seeds(seeds, short_pauses));
}

fn short_pauses(mut network: Network) {
    network.pause(0..1, secs(4));
    for _ in 0..5 {
        network.run_for(secs(4));
        network.pause(FAULTY, secs(4));
    }
    network.run_for(secs(30));
    assert_eq!(network.n_lost(), 0);
}

#[test]
fn only_the_first_long_pause_counts() {
    for_seeds(1..2, long_pauses);
}

fn long_pauses(mut network: Network) {
    for _ in 0..6 {
        network.pause(0..1, secs(6));
        network.run_for(secs(4));
        assert_eq!(network.n_lost(), N - 1);
    }
    assert_eq!(network.n_events("suspect", |_, peer| peer != 0), 0, "it accuses no peer");
    assert!(network.is_converged());
}

/// In these seeds, a challenger gets the response to its dial before the refutation.
#[test]
fn long_pauses_of_several_nodes_lose_no_peer() {
    [14..15, 18..19].into_iter().for_each(|seeds| for_seeds(seeds, shared_pauses));
}

fn shared_pauses(mut network: Network) {
    for _ in 0..3 {
        network.pause(FAULTY, secs(6));
        network.run_for(secs(4));
    }
    assert_eq!(network.n_events("lost", |by, _| !FAULTY.contains(&by)), 0);
}

#[test]
fn node_that_only_sends_is_lost_within_8s() {
    for_seeds(1..2, deaf_nodes);
}

fn deaf_nodes(mut network: Network) {
    let (deaf, since) = (N - 2..N, network.now);
    deaf.clone().for_each(|id| network.faults[id].is_deaf = true);
    let took = network.run_until_lost(deaf.clone(), 0..deaf.start, since);
    report(&format!("deaf nodes are lost after {took:?}"));
    assert!(took <= secs(8));
    network.run_for(MINUTE);
    let by_others = |kind| network.n_events(kind, |by, _| !deaf.contains(&by));
    assert_eq!(by_others("lost"), deaf.len() * deaf.start, "no flap, and no healthy peer");
}

#[test]
fn bufferbloat_loses_no_peer() {
    // In the later seeds, a delayed node must request a refutation.
    [1..2, 78..79, 84..85].into_iter().for_each(|seeds| for_seeds(seeds, bufferbloat));
}

/// A queue fills to 3 s within 5 s, stays full for 5 s, and is empty for 10 s.
fn bufferbloat(mut network: Network) {
    for tenth in 0..600 {
        let filled = if tenth % 200 < 100 { (tenth % 200).min(50) } else { 0 };
        FAULTY.for_each(|id| network.faults[id].delay = secs(3) * filled / 50);
        network.run_for(secs(1) / 10);
    }
    assert_eq!(network.n_lost(), 0);
}

/// Its dials fail, and it gets the refutations that it must request late.
#[test]
fn node_with_a_slow_uplink_gives_suspects_more_time() {
    let mut network = Network::settled(1, N);
    for tenth in 0..100 {
        network.faults[0].delay = secs(3) * tenth.min(50) / 50;
        network.run_for(secs(1) / 10);
    }
    let took = network.time_to_lose(N - 1, 0..1);
    assert!((secs(7)..=secs(13)).contains(&took), "{took:?}");
}

#[test]
fn sudden_delay_below_the_timeout_loses_no_peer() {
    for_seeds(1..2, sudden_delay);
}

/// The refutation comes too late, since it takes as long again as the response to the ping.
fn sudden_delay(mut network: Network) {
    network.faults[0].delay = Duration::from_millis(3500);
    network.run_for(secs(30));
    assert_eq!(network.n_lost(), 0);
}

fn with_timeouts(n: usize, timeout_of: impl Fn(Id) -> u64) -> Network {
    let mut network = Network::settled(1, n);
    network.set_failure_timeouts(timeout_of);
    network.run_for(secs(10));
    network
}

#[test]
fn crash_is_known_after_about_the_failure_timeout() {
    for (n, timeout) in [(8, 1), (8, 5), (8, 30), (8, 600), (2, 1), (2, 5), (2, 120)] {
        let took = with_timeouts(n, |_| timeout).time_to_lose(n - 1, 0..n);
        report(&format!("{n} nodes, {timeout} s: {took:?}"));
        let latest = secs(timeout) * 6 / 5 + Duration::from_millis(300);
        assert!((secs(timeout) * 4 / 5..=latest).contains(&took), "{n}, {timeout}: {took:?}");
    }
}

#[test]
fn each_pair_uses_the_longer_timeout() {
    let mut network = with_timeouts(8, |id| if id == 7 { 120 } else { 1 });
    network.partition(|id| usize::from(id == 7));
    network.run_for(secs(80));
    network.partition(|_| 0);
    network.run_for(2 * MINUTE);
    assert_eq!(network.n_lost(), 0, "a long timeout outlasts its connections");
    assert!(network.time_to_lose(0, 0..7) <= secs(2));
    assert!(network.run_until_lost(0..1, 7..8, network.now) >= MINUTE);
}

#[test]
fn tag_changes_spread_within_half_a_second() {
    let mut network = Network::settled(1, N);
    let key = network.nodes[0].key;
    for value in (0..30).map(|value: u32| value.to_string()) {
        let tags = Tags::new([("load", &value)]).unwrap();
        network.with(0, |node, world| node.step(Input::Tags(tags), world));
        network.run_for(secs(1) / 2);
        for node in &network.nodes[1..] {
            let entry = node.members().entry(&key).unwrap();
            assert_eq!(entry.announcement.tag("load"), Some(&*value));
        }
        network.run_for(secs(1) / 2);
    }
}
