//! Checks the guarantees of the peer list under generated histories of overlapping faults.
//!
//! Dials reach a host by its id, as with a relay or DNS, so a change of address only breaks the
//! host's connections. A crash loses none of the state that belongs in the data directory.

mod availability;
mod checker;
mod churn;
mod cluster;
mod guests;
mod history;
mod host;
mod isolation;
mod rosters;
mod scorecard;
mod secret_changes;
mod thief;
mod written;

use std::{ops::Range, time::Duration};

use id_harness::{known_faults::KnownFaults, topology::Topology};
use id_proto::{PeerEvent, PeerState};

use self::{
    checker::{Bounds, Broken, Judgement, check_with},
    cluster::Cluster,
    history::{Fault, History, Layout, Rules, Step},
};
use super::tests::report;

/// Checks the documented guarantees.
fn check(history: &History) -> Judgement {
    check_with(history, Bounds::DOCUMENTED)
}

/// Returns the smallest variant of a history that still breaks the same guarantee.
fn shrink(mut history: History, check: fn(&History) -> Judgement, broken: Broken) -> History {
    let fails = |it: &History| check(it).is_err_and(|(other, _)| other == broken);
    while let Some(smaller) = history.smaller().into_iter().find(fails) {
        history = smaller;
    }
    history
}

/// Checks the history of each seed, and expects the known faults of `sweep`. If there is only one
/// seed and its history fails, that history is shrunk.
fn check_sweep(
    sweep: &str,
    check: fn(&History) -> Judgement,
    seeds: Range<u64>,
    history_of: impl Fn(u64) -> History,
) {
    let (known, mut n_failed) = (KnownFaults::of(sweep), 0);
    for history in seeds.clone().map(history_of) {
        let verdict = check(&history);
        let result = verdict.clone().map_err(|(broken, what)| format!("{broken:?} {what}"));
        let Err(what) = known.judge(history.seed, result) else { continue };
        report(&format!("{sweep}: SEED={} {what}\n{history}", history.seed));
        n_failed += 1;
        if let (Err((broken, _)), 1) = (verdict, seeds.end - seeds.start) {
            let smallest = shrink(history, check, broken);
            report(&format!("the smallest history: {:?}\n{smallest}", check(&smallest)));
        }
    }
    assert_eq!(n_failed, 0, "failed histories among the seeds {seeds:?}");
}

fn check_seeds(seeds: Range<u64>, history_of: impl Fn(u64) -> History) {
    check_sweep("case", check, seeds, history_of);
}

fn check_case(n_seeds: u64, rules: Rules, layout: &Layout, steps: &[Step]) {
    check_seeds(0..n_seeds, |seed| History {
        seed,
        rules,
        layout: layout.clone(),
        steps: steps.to_vec(),
    });
}

#[test]
fn generated_histories_keep_the_guarantees() {
    check_seeds(0..10, History::generate);
}

#[test]
#[ignore = "takes hours unless optimised; N is the number of histories, SEED the first seed"]
fn histories_by_hand() {
    check_sweep("histories", check, seeds_by_hand(10_000), History::generate);
}

#[test]
#[ignore = "long"]
fn overloaded_histories_keep_the_guarantees() {
    check_seeds(110..114, History::overloaded);
}

#[test]
#[ignore = "takes an hour unless optimised; N is the number of histories, SEED the first seed"]
fn overloads_by_hand() {
    check_sweep("overloads", check, seeds_by_hand(300), History::overloaded);
}

/// The histories with a known fault must still keep the longer bound that
/// docs/reference/failure-detection.md gives an isolated survivor.
#[test]
#[ignore = "takes an hour unless optimised; N is the number of histories, SEED the first seed"]
fn mass_failures_by_hand() {
    let (seeds, known) = (seeds_by_hand(400), KnownFaults::of("mass-failures"));
    check_sweep("mass-failures", check, seeds.clone(), History::mass_failure);
    for history in seeds.filter(|it| known.has(it)).map(History::mass_failure) {
        assert_eq!(check_with(&history, Bounds::MASS_FAILURE), Ok(()), "{history}");
    }
}

fn seeds_by_hand(n: u64) -> Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    number("SEED", 0)..number("SEED", 0) + number("N", n)
}

#[test]
fn host_dies_with_its_bastion() {
    check_case(
        1,
        Rules::Secret,
        &Layout::branch(30, 1),
        &[Step::new(100.0, Fault::Crash, 28..30, 0.0)],
    );
}

#[test]
#[ignore = "long"]
fn branch_office_loses_power() {
    check_case(
        2,
        Rules::Secret,
        &Layout::branch(73, 2),
        &[Step::new(100.0, Fault::Crash, 70..73, 0.0)],
    );
}

/// The hub has saved no spoke, because none was verified, and the spokes' connections still lead to
/// the hub's old process.
#[test]
fn spokes_return_to_a_hub_that_restarts() {
    for (seed, n_spokes) in [(0, 2), (1, 3), (2, 6)] {
        let layout = Layout::of(&Topology::hubs(1, n_spokes));
        let steps = vec![Step::new(10.0, Fault::Crash, [0], 1.0)];
        let history = History { seed, rules: Rules::Public, layout, steps };
        let mut cluster = Cluster::new(&history);
        for until in [17, 50].map(Duration::from_secs) {
            while cluster.network.now < until {
                cluster.tick();
            }
            for host in &mut cluster.hosts {
                assert_eq!(host.view().unwrap().entries.len(), n_spokes, "at {until:?}");
                assert!(!host.running().events.iter().any(|it| matches!(it, PeerEvent::Lost(_))));
            }
        }
    }
}

#[test]
fn crash_just_before_a_partition_heals() {
    let steps =
        [Step::new(100.0, Fault::Cut, 3..6, 40.0), Step::new(137.0, Fault::Crash, [5], 0.0)];
    check_case(8, Rules::Secret, &Layout::open(6), &steps);
}

/// The last host leaves while others are cut off, alone or together, or are off or paused.
#[test]
fn nodes_that_miss_a_leave_learn_of_it() {
    for (fault, hosts) in
        [(Fault::Cut, 1..2), (Fault::Cut, 1..3), (Fault::Stop, 1..2), (Fault::Pause, 1..2)]
    {
        for (seed, (n, length)) in (0..).zip([(4, 5.0), (4, 15.0), (5, 400.0), (20, 60.0)]) {
            let leave = Step::new(62.0, Fault::Stop, [n - 1], 0.0);
            let steps = vec![Step::new(60.0, fault.clone(), hosts.clone(), length), leave];
            let history = History { seed, rules: Rules::Secret, layout: Layout::open(n), steps };
            let mut cluster = Cluster::new(&history);
            while cluster.network.now < history.end() + Duration::from_secs(90) {
                cluster.tick();
            }
            for (id, view) in cluster.hosts.iter().filter_map(|it| it.view()).enumerate() {
                let state = view.absent(&cluster.key(n - 1)).map(|it| it.state);
                assert_eq!(state, Some(PeerState::Left), "at n{id}: {history}");
            }
        }
    }
}

#[test]
fn revocation_in_a_healthy_network() {
    check_case(4, Rules::Roster, &Layout::open(8), &[Step::new(60.0, Fault::Revoke, [7], 0.0)]);
}

#[test]
fn crash_just_before_a_revocation() {
    let steps = [Step::new(60.0, Fault::Crash, [3], 0.0), Step::new(61.0, Fault::Revoke, [4], 0.0)];
    check_case(4, Rules::Roster, &Layout::open(5), &steps);
}

#[test]
fn paused_node_holds_the_last_announcement_of_a_dead_one() {
    let steps = [
        Step::new(60.0, Fault::Cut, [2, 3], 4.0),
        Step::new(61.0, Fault::Tag { is_large: false }, [3], 0.0),
        Step::new(62.5, Fault::Pause, [2], 45.0),
        Step::new(63.0, Fault::Crash, [3], 0.0),
    ];
    check_case(4, Rules::Secret, &Layout::open(5), &steps);
}

/// Checks that partitions heal. Each side removes peers that cannot learn of their removal, and
/// whose next announcement is minutes away.
fn check_healing(n: usize, n_seeds: u64, lengths: &[f64]) {
    for length in lengths {
        for (fault, hosts) in [
            (Fault::Block(vec![n - 2, n - 1]), 0..n),
            (Fault::Cut, n - 2..n),
            (Fault::Cut, n / 2..n),
            (Fault::Cut, n - n / 5..n),
        ] {
            check_case(
                n_seeds,
                Rules::Secret,
                &Layout::open(n),
                &[Step::new(60.0, fault, hosts, *length)],
            );
        }
    }
}

#[test]
fn two_hosts_that_are_cut_off_find_each_other() {
    check_seeds(6..7, |seed| History {
        seed,
        rules: Rules::Secret,
        layout: Layout::open(32),
        steps: vec![Step::new(60.0, Fault::Cut, 30..32, 60.0)],
    });
}

#[test]
fn short_partitions_heal() {
    check_healing(32, 1, &[20.0]);
}

#[test]
#[ignore = "long"]
fn partitions_heal_for_more_seeds() {
    check_healing(32, 15, &[12.0, 20.0, 60.0]);
    check_healing(100, 3, &[12.0, 20.0, 60.0]);
}
