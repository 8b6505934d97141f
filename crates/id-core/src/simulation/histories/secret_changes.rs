//! Changes of the secret under the [strict](Bounds::STRICT) check, in which slow hosts count as
//! reachable.

use std::time::Duration;

use id_proto::{PeerEvent, PeerState};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    check_sweep,
    checker::{Bounds, Judgement, check_with},
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
    host::Host,
    seeds_by_hand,
};

const REVOKED_AT: f64 = 100.0;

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

/// Returns a revocation among 20 hosts, of which one stops while the members follow it.
fn stop_during_handover(seed: u64) -> History {
    let rng = &mut StdRng::seed_from_u64(seed);
    let (host, at) = (rng.random_range(OPERATOR + 1..19), rng.random_range(0.0..2.0));
    let steps = vec![
        Step::new(40.0, Fault::Revoke, [19], 0.0),
        Step::new(40.0 + at, Fault::Stop, [host], 0.0),
    ];
    History { seed, rules: Rules::Roster, layout: Layout::open(20), steps }
}

/// Checks what the changes of the secret cost. A host can be so starved that it is reported as lost
/// anyway, so a history counts only if it passes without those changes.
fn check_change(history: &History) -> Judgement {
    check_with(history, Bounds::STRICT).or_else(|failure| {
        let mut control = history.clone();
        // `UseSecret` has no effect if no secret was added, and keeps the length of the history.
        for step in control.steps.iter_mut().filter(|it| it.fault.changes_secret()) {
            (step.fault, step.hosts) = (Fault::UseSecret, Vec::new());
        }
        check_with(&control, Bounds::STRICT).map_or(Ok(()), |()| Err(failure))
    })
}

fn assert_strict(history: &History) {
    assert_eq!(check_with(history, Bounds::STRICT), Ok(()), "{history}");
}

#[test]
#[ignore = "takes minutes; N is the number of histories, SEED the first seed"]
fn strict_revocations_by_hand() {
    check_sweep("strict-revocations", check_change, seeds_by_hand(300), generate);
}

#[test]
#[ignore = "long"]
fn stop_during_a_handover_is_reported_in_time() {
    seeds_by_hand(10).map(stop_during_handover).for_each(|it| assert_strict(&it));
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
fn revocations_in_a_loop_report_no_member() {
    let steps = (8..18).map(|id| {
        [Fault::Revoke, Fault::Crash].map(|it| Step::new(22.0 + id as f64, it, [id], 0.0))
    });
    let history = History {
        seed: 1,
        rules: Rules::Roster,
        layout: Layout::open(18),
        steps: steps.flatten().collect(),
    };
    assert_strict(&history);
}
