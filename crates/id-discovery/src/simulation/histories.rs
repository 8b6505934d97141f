//! Checks the guarantees of the peer list under generated histories of overlapping faults.
//!
//! Dials reach a host by its id, as with a relay or DNS, so a change of address only breaks the
//! host's connections. A crash loses none of the state that belongs in the data directory.

mod checker;
mod cluster;
mod history;
mod host;
mod isolation;
mod rosters;
mod secret_changes;

use std::{ops::Range, time::Duration};

use id_harness::topology::Topology;
use id_proto::PeerState;

use self::{
    checker::{Bounds, Broken, check, check_with},
    cluster::Cluster,
    history::{Fault, History, Layout, Rules, Step},
};
use super::tests::report;
use crate::core::PeerEvent;

/// Returns the smallest variant of a history that still breaks the same guarantee.
fn shrink(mut history: History, broken: Broken) -> History {
    let fails = |it: &History| check(it).is_err_and(|(other, _)| other == broken);
    while let Some(smaller) = history.smaller().into_iter().find(fails) {
        history = smaller;
    }
    history
}

/// Checks the history of each seed. If there is only one seed and its history fails, that history
/// is shrunk.
fn check_seeds(seeds: Range<u64>, history_of: impl Fn(u64) -> History) {
    let mut n_failed = 0;
    for mut history in seeds.clone().map(history_of) {
        let mut verdict = check(&history);
        if let (Err((broken, _)), 1) = (&verdict, seeds.end - seeds.start) {
            report(&format!("shrinking a history that fails with {verdict:?}"));
            history = shrink(history, *broken);
            report("the smallest history:");
            verdict = check(&history);
        }
        if let Err((broken, what)) = verdict {
            report(&format!("SEED={} {broken:?} {what}: {history}", history.seed));
            n_failed += 1;
        }
    }
    assert_eq!(n_failed, 0, "failed histories among the seeds {seeds:?}");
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
#[ignore = "long"]
fn more_generated_histories_keep_the_guarantees() {
    check_seeds(200..300, History::generate);
}

/// In each of these histories, the network can be reconnected only through one or two pairs of
/// hosts that have never been linked.
#[test]
fn rare_paths_through_nat_are_found() {
    for seed in [4512, 6971, 7377, 9707] {
        check_seeds(seed..seed + 1, History::generate);
    }
}

/// Restarted neighbours do not list the peers on the far side of a blocked bridge host, and so
/// challenge those peers.
#[test]
#[ignore = "long"]
fn challenger_is_not_taken_for_a_witness() {
    check_seeds(9689..9690, History::generate);
}

/// These have races between mass failures, pauses and changes of the secret.
#[test]
fn rare_races_keep_the_guarantees() {
    for seed in [1867, 1881, 4570, 7407, 7736] {
        check_seeds(seed..seed + 1, History::generate);
    }
}

/// A host restarts during a revocation, while packet loss keeps others on the old secret.
#[test]
fn restarted_host_awaits_the_peers_that_lag() {
    check_seeds(6546..6547, History::generate);
}

/// A host misses a crash shortly before a revocation, and is then alone in the old network.
#[test]
#[ignore = "long"]
fn dead_peer_does_not_prolong_a_handover() {
    check_seeds(1029..1030, History::generate);
    check_seeds(0..1, History::overloaded);
}

#[test]
#[ignore = "takes hours unless optimised; N is the number of histories, SEED the first seed"]
fn histories_by_hand() {
    check_seeds(seeds_by_hand(10_000), History::generate);
}

#[test]
#[ignore = "long"]
fn overloaded_histories_keep_the_guarantees() {
    check_seeds(110..114, History::overloaded);
    // A host resumes from a pause while it is starved.
    check_seeds(226..227, History::overloaded);
}

#[test]
#[ignore = "takes an hour unless optimised; N is the number of histories, SEED the first seed"]
fn overloads_by_hand() {
    check_seeds(seeds_by_hand(300), History::overloaded);
}

/// A survivor that is isolated for about 7 s or more restarts its timeouts, a limit that
/// docs/reference/failure-detection.md documents. Only such a survivor gets the longer bound, and
/// at most one history in fifty may need that.
#[test]
#[ignore = "takes an hour unless optimised; N is the number of histories, SEED the first seed"]
fn mass_failures_by_hand() {
    let seeds = seeds_by_hand(400);
    let histories = seeds.clone().map(History::mass_failure);
    let late: Vec<_> = histories.filter(|it| check(it).is_err()).collect();
    let verdicts = late.iter().map(|it| (it.seed, check_with(it, Bounds::MASS_FAILURE)));
    let verdicts: Vec<_> = verdicts.collect();
    report(&format!("seeds that need the longer bound: {verdicts:?}"));
    assert!(verdicts.iter().all(|it| it.1.is_ok()));
    assert!(late.len() as u64 <= (seeds.end - seeds.start).div_ceil(50));
}

/// A survivor is isolated for some seconds, or two groups of survivors meet again.
#[test]
#[ignore = "long"]
fn survivors_of_mass_failures_remove_the_dead() {
    for seed in [86, 97, 193] {
        check_seeds(seed..seed + 1, History::mass_failure);
    }
    let steps = vec![Step::new(60.0, Fault::Crash, [9, 23, 26, 28, 37], 0.0)];
    check_seeds(168..169, |seed| History { steps: steps.clone(), ..History::mass_failure(seed) });
}

/// When one survivor returns, all survivors want to know whether the dead peers have left. One
/// survivor's recall of each dead peer should suffice.
#[test]
#[ignore = "long"]
fn survivors_share_the_recalls_of_the_dead() {
    check_seeds(199..200, History::overloaded);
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
