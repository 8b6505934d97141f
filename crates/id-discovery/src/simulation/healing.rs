//! Tests of the return of peers that were removed while they could not hear of it.
//!
//! Tombstones refuse such a peer until it announces itself again, and its next periodic
//! announcement may be half an hour away.

use std::{ops::Range, time::Duration};

use super::{Id, Network, tests::report};

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Two neighbours send but receive nothing.
    DeafPair,
    /// Two neighbours reach only each other.
    PairApart,
    /// One in this many nodes is in a second partition.
    Split(usize),
}

const FAULTS: [Fault; 4] = [Fault::DeafPair, Fault::PairApart, Fault::Split(2), Fault::Split(5)];
/// The lengths of faults in seconds: before and after links time out, and after most removals.
const LENGTHS: [u64; 3] = [12, 20, 60];

impl Network {
    fn neighbour_of(&self, id: Id) -> Id {
        let neighbours = self.nodes[id].members().neighbours();
        self.nodes.iter().position(|node| neighbours.contains(&node.key)).unwrap()
    }

    /// Returns how long the tables take to converge after `fault` has lasted for `length`.
    fn time_to_heal(&mut self, fault: Fault, length: Duration) -> Option<Duration> {
        let last = self.nodes.len() - 1;
        let pair = [last, self.neighbour_of(last)];
        match fault {
            Fault::DeafPair => pair.iter().for_each(|id| self.faults[*id].is_deaf = true),
            Fault::PairApart => self.partition(|id| usize::from(pair.contains(&id))),
            Fault::Split(n) => self.partition(|id| usize::from(id % n == 1)),
        }
        self.run_for(length);
        pair.iter().for_each(|id| self.faults[*id].is_deaf = false);
        self.partition(|_| 0);
        self.time_to_converge(secs(120))
    }
}

/// Checks that each fault heals within a minute in networks of `n`.
fn check(n: usize, seeds: Range<u64>, lengths: &[u64]) {
    let mut failures = Vec::new();
    for fault in FAULTS {
        for length in lengths.iter().copied().map(secs) {
            let heal = |seed| {
                let mut network = Network::settled(seed, n);
                // The comparisons after a join would repair the tables by chance.
                network.run_for(secs(200));
                network.time_to_heal(fault, length)
            };
            let times: Vec<_> = seeds.clone().map(heal).collect();
            let line = format!("{n} nodes, {fault:?} for {length:?}: {times:.0?}");
            report(&line);
            if !times.iter().all(|took| took.is_some_and(|took| took <= secs(60))) {
                failures.push(line);
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn short_faults_heal_within_a_minute() {
    check(32, 1..2, &[20]);
}

#[test]
#[ignore = "long"]
fn short_faults_of_a_hundred_nodes_heal_within_a_minute() {
    check(100, 1..2, &[20]);
}

#[test]
#[ignore = "takes minutes; N is the number of nodes, RUNS that of seeds, SEED the first"]
fn healing_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let seeds = number("SEED", 1)..number("SEED", 1) + number("RUNS", 3);
    check(number("N", 100) as usize, seeds, &LENGTHS);
}
