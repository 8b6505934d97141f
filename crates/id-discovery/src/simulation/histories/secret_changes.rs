//! Changes of the secret under the [strict](Bounds::STRICT) check, in which slow hosts count as
//! reachable. A history is not a failure here if its other faults break a guarantee even without
//! the change of the secret.

use std::time::Duration;

use id_proto::PeerState;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    checker::{Bounds, Broken, check, check_with},
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
    host::Host,
    seeds_by_hand,
};
use crate::{core::PeerEvent, simulation::tests::report};

const REVOKED_AT: f64 = 100.0;

/// Returns the guarantee that `history` breaks, if it breaks none without its changes of the secret.
fn broken_by_change(history: &History) -> Option<Broken> {
    let (broken, what) = check_with(history, Bounds::STRICT).err()?;
    let mut control = history.clone();
    // Replace each change with `UseSecret`, which has no effect if no secret was added. That keeps
    // the length of the history.
    for step in control.steps.iter_mut().filter(|it| it.fault.changes_secret()) {
        (step.fault, step.hosts) = (Fault::UseSecret, Vec::new());
    }
    check_with(&control, Bounds::STRICT).ok()?;
    report(&format!("SEED={} {broken:?} {what}: {history}", history.seed));
    Some(broken)
}

/// Returns a revocation among 18 to 24 hosts. Depending on the seed, up to three other members are
/// slow, or one stops or crashes at about that time.
fn generate(seed: u64) -> History {
    let rng = &mut StdRng::seed_from_u64(seed);
    let n = rng.random_range(18..=24);
    let (hosts, at) = ((OPERATOR + 1..n - 1).sample(rng, 3), rng.random_range(-3.0..12.0));
    let fault = match seed % 3 {
        0 => Step::new(40.0, Fault::Starve(rng.random_range(100..1500)), hosts, 140.0),
        1 => Step::new(REVOKED_AT + at, Fault::Stop, [hosts[0]], 0.0),
        _ => Step::new(REVOKED_AT + at, Fault::Crash, [hosts[0]], 0.0),
    };
    let steps = vec![fault, Step::new(REVOKED_AT, Fault::Revoke, [n - 1], 0.0)];
    History { seed, rules: Rules::Roster, layout: Layout::open(n), steps }
}

/// Returns a revocation among 20 hosts, of which one stops while the members enter the new topic.
fn stop_during_handover(seed: u64) -> History {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (host, at) = (rng.random_range(OPERATOR + 1..19), rng.random_range(0.0..2.0));
    let steps = vec![
        Step::new(40.0, Fault::Revoke, [19], 0.0),
        Step::new(40.0 + at, Fault::Stop, [host], 0.0),
    ];
    History { seed, rules: Rules::Roster, layout: Layout::open(20), steps }
}

fn check_strictly(histories: impl Iterator<Item = History>) {
    let failed = histories.filter(|it| broken_by_change(it).is_some()).map(|it| it.seed);
    assert_eq!(failed.collect::<Vec<_>>(), [0; 0]);
}

fn assert_strict(history: &History) {
    assert_eq!(check_with(history, Bounds::STRICT), Ok(()), "{history}");
}

#[test]
#[ignore = "takes minutes; N is the number of histories, SEED the first seed"]
fn strict_revocations_by_hand() {
    check_strictly(seeds_by_hand(300).map(generate));
}

#[test]
#[ignore = "long"]
fn stop_during_a_handover_is_reported_in_time() {
    check_strictly(seeds_by_hand(10).map(stop_during_handover));
}

#[test]
#[ignore = "long"]
fn slow_members_stay_listed() {
    assert_strict(&generate(18));
}

#[test]
#[ignore = "long"]
fn member_that_goes_after_it_has_followed_is_reported_in_time() {
    // The member crashes with the first seed, and shuts down with the second.
    [8, 10].into_iter().for_each(|seed| assert_strict(&generate(seed)));
}

#[test]
#[ignore = "long"]
fn starved_hosts_stay_listed() {
    let steps = vec![
        Step::new(50.0, Fault::Starve(2000), 0..24, 150.0),
        Step::new(70.0, Fault::Revoke, [23], 0.0),
    ];
    assert_strict(&History { seed: 1, rules: Rules::Roster, layout: Layout::open(24), steps });
}

/// The revoked host is the only link between two groups behind NAT.
#[test]
#[ignore = "long"]
fn revoked_bridge_causes_no_false_report() {
    assert_strict(&History::generate(437));
}

/// Paused hosts of a large network miss a crash and two revocations.
#[test]
#[ignore = "long"]
fn missed_crash_is_reported_in_time() {
    assert_eq!(check(&History::generate(9978)), Ok(()));
}

/// Runs a history, and passes each host to `inspect` after each tick.
fn observe(history: &History, mut inspect: impl FnMut(Duration, &mut Host)) {
    let mut cluster = Cluster::new(history);
    while cluster.network.now < history.end() + Duration::from_secs(20) {
        cluster.tick();
        let running = cluster.hosts.iter_mut().filter(|it| it.process.is_some());
        running.for_each(|host| inspect(cluster.network.now, host));
    }
}

/// The other nodes extend their timeout for a member after its first pause, and a change of the
/// secret must not reset that.
#[test]
fn member_that_pauses_repeatedly_is_reported_once() {
    let pauses = (0..4).map(|n| Step::new(40.0 + 20.0 * f64::from(n), Fault::Pause, [3], 6.0));
    let steps = pauses.chain([Step::new(70.0, Fault::Revoke, [7], 0.0)]).collect();
    let history = History { seed: 1, rules: Rules::Roster, layout: Layout::open(8), steps };
    let mut n_reports = [0; 2];
    observe(&history, |now, host| {
        let events = std::mem::take(&mut host.running().events).into_iter();
        let lost =
            events.filter(|it| matches!(it, PeerEvent::Lost(it) if it.state() == PeerState::Lost));
        n_reports[usize::from(now.as_secs() >= 60)] += if host.id < 3 { lost.count() } else { 0 };
    });
    assert_eq!(n_reports, [3, 0]);
}

#[test]
fn revocations_in_a_loop_do_not_stack_topics() {
    let steps = (8..18).map(|id| {
        [Fault::Revoke, Fault::Crash].map(|it| Step::new(22.0 + id as f64, it, [id], 0.0))
    });
    let history = History {
        seed: 1,
        rules: Rules::Roster,
        layout: Layout::open(18),
        steps: steps.flatten().collect(),
    };
    let mut most = 0;
    observe(&history, |_, host| most = most.max(host.topics().len()));
    // A node keeps a topic until it has the newer announcements, which takes a few seconds.
    assert!((2..=5).contains(&most), "{most}");
    assert_strict(&history);
}
