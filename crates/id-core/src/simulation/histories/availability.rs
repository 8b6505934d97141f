//! Everyday faults, and how soon readers are served after them. The general checker has only the
//! bounds that hold in every history.

use std::time::Duration;

use id_harness::topology::Topology;

use super::{
    check_case, check_seeds,
    cluster::Cluster,
    history::{Fault, History, Layout, Rules, Step},
    host::Host,
};
use crate::simulation::Id;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Returns for how long `holds` is true of a host, from `from` until a minute after the last fault.
fn time_with(
    history: &History,
    (id, from): (Id, Duration),
    holds: impl Fn(&Host, &Cluster<'_>) -> bool,
) -> Duration {
    let (mut cluster, mut time) = (Cluster::new(history), Duration::ZERO);
    while cluster.network.now < history.end() + secs(60) {
        let before = cluster.network.now;
        cluster.tick();
        if before >= from && cluster.is_awake(id) && holds(&cluster.hosts[id], &cluster) {
            time += cluster.network.now - before;
        }
    }
    time
}

fn is_joining(host: &Host, cluster: &Cluster<'_>) -> bool {
    host.listing(cluster.network.now).doubt().is_some_and(|it| it.is_joining())
}

#[test]
fn routine_histories_keep_the_guarantees() {
    check_seeds(0..6, History::routine);
}

/// Host 1 is away while host 2 dies, and host 3 may be revoked.
#[test]
fn witness_ends_the_wait_for_a_dead_peer() {
    let cases = [(6, Fault::Stop), (6, Fault::Cut), (8, Fault::Pause), (20, Fault::Crash)];
    for (seed, (n, absence)) in (0..).zip(cases) {
        for revokes in [false, true] {
            let mut steps = vec![
                Step::new(50.0, absence.clone(), [1], 40.0),
                Step::new(52.0, Fault::Crash, [2], 0.0),
            ];
            steps.extend(revokes.then(|| Step::new(70.0, Fault::Revoke, [3], 0.0)));
            let history = History { seed, rules: Rules::Roster, layout: Layout::open(n), steps };
            let waited = time_with(&history, (1, secs(90)), |host, cluster| {
                is_joining(host, cluster) && host.view().is_some_and(|it| it.has_joined())
            });
            assert!(waited <= secs(3), "{waited:?}\n{history}");
        }
    }
}

/// Host 1 reads its first table in the old topic, while the others still hand over to the new one.
#[test]
fn witness_ends_the_wait_after_a_handover() {
    for seed in 0..4 {
        let steps = vec![
            Step::new(50.0, Fault::Stop, [1], 40.0),
            Step::new(52.0, Fault::Crash, [2], 0.0),
            Step::new(89.3, Fault::Revoke, [3], 0.0),
        ];
        let history = History { seed, rules: Rules::Roster, layout: Layout::open(6), steps };
        let waited = time_with(&history, (1, secs(90)), is_joining);
        assert!(waited <= secs(10), "{waited:?}\n{history}");
    }
}

/// The only neighbour was isolated too, so there is no witness.
#[test]
fn revocation_does_not_prolong_the_wait_for_a_dead_peer() {
    let steps = vec![
        Step::new(50.0, Fault::Stop, [1], 40.0),
        Step::new(52.0, Fault::Crash, [2], 0.0),
        Step::new(70.0, Fault::Revoke, [3], 0.0),
    ];
    let history = History { seed: 0, rules: Rules::Roster, layout: Layout::open(4), steps };
    let waited = time_with(&history, (1, secs(90)), is_joining);
    assert!(waited <= secs(12), "{waited:?}");
}

/// All peers stay up, but the witnesses have lost those that only the restarted host can reach.
#[test]
fn restarted_bridge_awaits_the_peers_behind_it() {
    for n_behind in [1, 2, 4] {
        let steps = [Step::new(60.0, Fault::Crash, [8 - n_behind], 40.0)];
        check_case(2, Rules::Secret, &Layout::branch(9, n_behind), &steps);
    }
    // The spokes have to dial the hub, which the general checker does not wait for.
    let mut layout = Layout::of(&Topology::hubs(4, 2));
    layout.undialable.extend((1..4).flat_map(|hub| [(4, hub), (5, hub)]));
    for seed in 0..4 {
        let steps = vec![Step::new(60.0, Fault::Crash, [0], 9.0)];
        let history = History { seed, rules: Rules::Secret, layout: layout.clone(), steps };
        let short = time_with(&history, (0, secs(69)), |host, cluster| {
            cluster.network.now < secs(79)
                && host.listing(cluster.network.now).doubt().is_none()
                && host.view().is_some_and(|it| it.entries.len() < 5)
        });
        assert_eq!(short, Duration::ZERO, "{history}");
    }
}

/// The sides lose each other while host 0 is off, and it reaches both when it returns.
#[test]
fn restarted_host_awaits_both_sides_of_a_partition() {
    for n_small in [2, 4] {
        let (small, large) = (1..=n_small, n_small + 1..9);
        let steps = [
            Step::new(60.0, Fault::Crash, [0], 50.0),
            Step::new(61.0, Fault::Block(large.clone().collect()), small.clone(), 70.0),
            Step::new(61.0, Fault::Block(small.collect()), large, 70.0),
        ];
        check_case(3, Rules::Secret, &Layout::open(9), &steps);
    }
}

#[test]
fn sleeping_laptop_delays_no_list_after_a_revocation() {
    let mut layout = Layout::open(5);
    layout.patient = vec![1];
    let steps =
        vec![Step::new(50.0, Fault::Cut, [1], 0.0), Step::new(60.0, Fault::Revoke, [2], 0.0)];
    let history = History { seed: 0, rules: Rules::Roster, layout, steps };
    let short = time_with(&history, (0, secs(60)), |host, cluster| {
        host.listing(cluster.network.now).doubt().is_some()
            || host.view().unwrap().entry(&cluster.key(1)).is_none()
    });
    assert_eq!(short, Duration::ZERO);
}

#[test]
fn excluded_host_hears_the_members_for_at_most_45s_through_a_laggard() {
    let mut layout = Layout::open(5);
    layout.stubborn = vec![1];
    let steps = vec![Step::new(60.0, Fault::Revoke, [2], 0.0)];
    let history = History { seed: 0, rules: Rules::Secret, layout, steps };
    let heard = time_with(&history, (2, secs(60)), |host, cluster| {
        [0, 3, 4].iter().any(|it| host.view().unwrap().entry(&cluster.key(*it)).is_some())
    });
    assert!((secs(30)..=secs(45)).contains(&heard), "{heard:?}");
}
