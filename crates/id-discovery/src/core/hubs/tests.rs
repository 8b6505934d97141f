use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::testing::id;

const T: Duration = Duration::from_secs(1000);

fn hub(seed: u16) -> Hub {
    Hub { id: id(seed), addr: ([44, 1, 0, seed as u8], 4433).into() }
}

fn candidate(seed: u16) -> Candidate {
    let addrs = vec![hub(seed).addr];
    Candidate { id: id(seed), name: None, addrs, is_in_doubt: false, is_operator: false }
}

fn checked(results: &[(u16, bool)]) -> HubTable {
    let mut table = HubTable::default();
    table.update(results.iter().map(|it| candidate(it.0)).collect(), |_| true, T);
    assert_eq!((table.usable(), table.start_checks(T).len()), (Vec::new(), results.len()));
    for (seed, is_up) in results {
        let state = if *is_up { HubState::Up(hub(*seed).addr) } else { HubState::Unreachable };
        table.on_checked(id(*seed), state, T);
    }
    table
}

#[test]
fn first_four_working_hubs_are_used() {
    let table = checked(&[(1, false), (2, true), (3, true), (4, true), (5, true), (6, true)]);
    assert_eq!(table.usable(), [2, 3, 4, 5].map(hub));
}

/// Runs a table for four minutes beside `n_hubs` hubs, and calls `observe` after each step. A check
/// succeeds if `responds` holds for its hub at its start or at a retransmission.
fn simulate(
    rng: &mut StdRng,
    n_hubs: u16,
    responds: impl Fn(u16, Duration) -> bool,
    mut observe: impl FnMut(&HubTable, Duration),
) {
    const STEP: Duration = Duration::from_millis(50);
    const DETECTION: Duration = Duration::from_secs(5);
    let mut table = checked(&(1..=n_hubs).map(|it| (it, true)).collect::<Vec<_>>());
    let hubs: Vec<_> = (1..=n_hubs).map(candidate).collect();
    let mut running: Vec<(Duration, PublicKey, HubState)> = Vec::new();
    for now in (0..4800).map(|n| T + STEP * n) {
        let in_doubt = |seed| !responds(seed, now - DETECTION) && !responds(seed, now - STEP);
        let listed = (1..)
            .zip(&hubs)
            .map(|(seed, it)| Candidate { is_in_doubt: in_doubt(seed), ..it.clone() });
        table.update(listed.collect(), |_| true, now);
        for (_, id, state) in running.extract_if(.., |it| it.0 <= now).collect::<Vec<_>>() {
            table.on_checked(id, state, now);
            observe(&table, now);
        }
        for known in table.start_checks(now) {
            let Candidate { id, ref addrs, .. } = known.candidate;
            let seed = (1..).zip(&hubs).find(|it| it.1.id == id).unwrap().0;
            let round_trips = STEP * rng.random_range(1..5);
            let success = [now, now + MIN_INTERVAL].into_iter().find(|at| responds(seed, *at));
            let timeout = Duration::from_millis(if known.is_confirming() { 1300 } else { 3000 });
            running.push(match success {
                Some(at) => (at + round_trips, id, HubState::Up(addrs[0])),
                None => (now + timeout + round_trips, id, HubState::Unreachable),
            });
        }
        observe(&table, now);
    }
}

#[test]
fn outage_of_the_own_line_drops_no_hub() {
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let start = T + Duration::from_millis(rng.random_range(10_000..70_000));
        let outage = start..start + Duration::from_millis(rng.random_range(1_000..120_000));
        let n_hubs = rng.random_range(1..=3);
        simulate(
            &mut rng,
            n_hubs,
            |_, at| !outage.contains(&at),
            |table, now| {
                assert_eq!(
                    table.usable().len(),
                    usize::from(n_hubs),
                    "seed {seed}: {now:?} in {outage:?}"
                );
            },
        );
    }
}

#[test]
fn failed_hub_is_dropped_beside_a_working_one_until_it_is_back() {
    const LIMIT: Duration = Duration::from_secs(11);
    let [failing, working] = [1, 2].map(hub);
    for seed in 0..100 {
        let mut rng = StdRng::seed_from_u64(seed);
        let start = T + Duration::from_millis(rng.random_range(10_000..70_000));
        let failure = start..start + Duration::from_millis(rng.random_range(15_000..120_000));
        let n_hubs = rng.random_range(2..=3);
        simulate(
            &mut rng,
            n_hubs,
            |hub, at| hub != 1 || !failure.contains(&at),
            |table, now| {
                let is_used = table.usable().contains(&failing);
                assert!(table.usable().contains(&working), "seed {seed}");
                assert!(
                    !is_used || !(failure.start + LIMIT..failure.end).contains(&now),
                    "seed {seed}"
                );
                assert!(
                    is_used || (failure.start..failure.end + LIMIT).contains(&now),
                    "seed {seed}"
                );
            },
        );
    }
}

#[test]
fn doubt_triggers_a_check_each_second() {
    let mut table = checked(&[(1, true)]);
    assert_eq!(table.due(), Some(T + MAX_INTERVAL));
    table.update(vec![Candidate { is_in_doubt: true, ..candidate(1) }], |_| true, T);
    assert_eq!((table.start_checks(T).len(), table.due()), (1, None));
    table.on_checked(id(1), HubState::Up(hub(1).addr), T);
    assert_eq!(table.due(), Some(T + MIN_INTERVAL));
}

#[test]
fn failed_checks_back_off_until_a_change() {
    let (mut table, mut now, mut waits) = (checked(&[(1, false)]), T, Vec::new());
    for _ in 0..8 {
        let due = table.due().unwrap();
        waits.push((due - std::mem::replace(&mut now, due)).as_secs());
        table.start_checks(now);
        table.on_checked(id(1), HubState::Unreachable, now);
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
    table.hurry(now);
    assert_eq!(table.due(), Some(now));
}

#[test]
fn remembered_hub_is_used_at_once_and_until_it_cannot_return() {
    let mut table = HubTable::new([hub(1)]);
    table.update(Vec::new(), |_| true, T);
    assert_eq!(table.usable(), [hub(1)]);
    table.update(Vec::new(), |_| false, T);
    assert_eq!((table.usable(), table.proven()), (Vec::new(), Vec::new()));
}

#[test]
fn members_of_a_large_network_spare_a_hub_that_fails() {
    let n_checks = |n_peers| {
        let (mut table, mut n_checks) = (HubTable::new([hub(1)]), 0);
        table.set_size(n_peers, 0.5);
        for now in (0..60).map(|secs| T + Duration::from_secs(secs)) {
            // The relay connection keeps breaking.
            table.hurry(now);
            for hub in table.start_checks(now) {
                table.on_checked(hub.candidate.id, HubState::Unreachable, now);
                n_checks += 1;
            }
        }
        n_checks
    };
    assert_eq!([10, 116, 316].map(n_checks), [60, 6, 2]);
}
