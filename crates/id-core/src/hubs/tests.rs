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

#[test]
fn failed_hub_stays_unless_a_spare_needs_its_place() {
    for (n_hubs, expected) in [(2, &[2, 1][..]), (5, &[2, 3, 4, 5])] {
        let mut table = checked(&(1..=n_hubs).map(|it| (it, true)).collect::<Vec<_>>());
        table.on_logins(&[(hub(1), Login::Failed), (hub(2), Login::Active)], T);
        assert_eq!(table.start_checks(T).len(), 1);
        table.on_checked(id(1), HubState::Unreachable, T);
        assert_eq!(table.usable(), expected.iter().map(|it| hub(*it)).collect::<Vec<_>>());
    }
}

#[test]
fn connected_hub_is_checked_only_after_a_change_of_an_address() {
    let mut table = HubTable::new([hub(1)]);
    table.update(vec![candidate(1)], |_| true, T);
    table.on_logins(&[(hub(1), Login::Active)], T);
    table.start_checks(T);
    table.on_checked(id(1), HubState::Up(hub(1).addr), T);
    table.update(vec![Candidate { is_in_doubt: true, ..candidate(1) }], |_| true, T);
    assert_eq!(table.due(), None);
    table.update(vec![Candidate { addrs: vec![hub(2).addr], ..candidate(1) }], |_| true, T);
    assert_eq!(table.due(), Some(T));
}

#[test]
fn new_address_of_a_name_triggers_one_check() {
    let mut table = checked(&[(1, true)]);
    for (addr, n_checks) in [(hub(1).addr, 0), (hub(2).addr, 1), (hub(2).addr, 0)] {
        table.on_named(id(1), addr, T);
        assert_eq!(table.start_checks(T).len(), n_checks);
        table.on_checked(id(1), HubState::Up(hub(1).addr), T);
    }
}

#[test]
fn hub_relays_only_while_it_is_connected() {
    let mut table = checked(&[(1, true)]);
    for login in [Login::Pending, Login::Refused, Login::Active, Login::Failed] {
        table.on_logins(&[(hub(1), login)], T);
        assert_eq!(table.known()[0].relays(), login == Login::Active);
    }
    table.start_checks(T);
    assert_eq!(table.on_checked(id(1), HubState::Up(hub(1).addr), T), Some(hub(1)));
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
    assert_eq!(waits, [1, 2, 4, 8, 16, 16, 16, 16]);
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

#[test]
fn login_cancels_only_the_periodic_check() {
    for is_hurried in [false, true] {
        let mut table = checked(&[(1, true), (2, true)]);
        is_hurried.then(|| table.hurry(T));
        table.on_logins(&[(hub(1), Login::Active)], T);
        assert_eq!(table.start_checks(T + MAX_INTERVAL).len(), 1 + usize::from(is_hurried));
    }
}

#[test]
fn hub_counts_as_off_until_the_membership_finds_it() {
    let mut table = checked(&[(1, true)]);
    table.on_logins(&[(hub(1), Login::Failed)], T);
    table.update(vec![Candidate { is_in_doubt: true, ..candidate(1) }], |_| true, T);
    let check = |table: &mut HubTable| {
        let now = table.due().unwrap();
        let is_off = table.start_checks(now)[0].is_off();
        table.on_checked(id(1), HubState::Unreachable, now);
        is_off
    };
    assert_eq!([(); 6].map(|()| check(&mut table)), [false, false, false, false, true, true]);
    table.update(vec![candidate(1)], |_| true, 2 * T);
    assert_eq!([(); 6].map(|()| check(&mut table)), [false; 6]);
}
