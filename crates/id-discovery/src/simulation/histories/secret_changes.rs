//! Histories that break the ordinary guarantees only because the secret changes.
//!
//! Each secret has its own table and failure detector, and docs/failure-detection.md lists the
//! resulting limits. These tests pin them: a history must fail the [strict](Bounds::STRICT) check,
//! and pass it without its changes of the secret. A test fails when its limit has gone.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    MISSED_CRASH_SEED, REVOKED_BRIDGE_SEED,
    checker::{Bounds, Broken, check, check_with},
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
    seeds_by_hand,
};
use crate::simulation::tests::report;

const REVOKED_AT: f64 = 100.0;

/// Returns the guarantee that `history` breaks, if it breaks none without its changes of the secret.
fn broken_by_change(history: &History) -> Option<Broken> {
    let (broken, what) = check_with(history, Bounds::STRICT).err()?;
    let mut control = history.clone();
    // A delay of no host keeps the length of the history.
    for step in control.steps.iter_mut().filter(|it| it.fault.changes_secret()) {
        (step.fault, step.hosts) = (Fault::Delay(0), Vec::new());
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

#[test]
#[ignore = "fails at the pinned limits; N is the number of histories, SEED the first seed"]
fn strict_revocations_by_hand() {
    let failed = seeds_by_hand(300).filter(|seed| broken_by_change(&generate(*seed)).is_some());
    assert_eq!(failed.collect::<Vec<_>>(), [0; 0]);
}

#[test]
#[ignore = "long"]
fn slow_members_are_reported_lost() {
    assert_eq!(broken_by_change(&generate(18)), Some(Broken::FalseDeparture));
}

#[test]
#[ignore = "long"]
fn member_that_goes_after_its_handover_stays_listed() {
    // It crashes in the first, and shuts down in the second.
    for seed in [8, 10] {
        assert_eq!(broken_by_change(&generate(seed)), Some(Broken::DeadListed), "{seed}");
    }
}

#[test]
#[ignore = "long"]
fn starved_hosts_report_each_other_as_lost() {
    let steps = vec![
        Step::new(50.0, Fault::Starve(2000), 0..24, 150.0),
        Step::new(70.0, Fault::Revoke, [23], 0.0),
    ];
    let history = History { seed: 1, rules: Rules::Roster, layout: Layout::open(24), steps };
    assert_eq!(broken_by_change(&history), Some(Broken::FalseDeparture));
}

#[test]
#[ignore = "long"]
fn revoked_bridge_causes_false_reports() {
    let history = History::generate(REVOKED_BRIDGE_SEED);
    assert_eq!(broken_by_change(&history), Some(Broken::FalseDeparture));
}

#[test]
#[ignore = "long"]
fn handover_delays_the_report_of_a_missed_crash() {
    let history = History::generate(MISSED_CRASH_SEED);
    let verdict = check(&history).map_err(|(broken, _)| broken);
    assert_eq!(verdict, Err(Broken::DeadListed), "the sweep no longer needs its exception");
    let bounds = Bounds { dead_during_faults: Duration::from_secs(125), ..Bounds::DOCUMENTED };
    assert_eq!(check_with(&history, bounds), Ok(()));
}
