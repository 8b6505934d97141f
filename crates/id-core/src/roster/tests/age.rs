//! Stale copies, wrong clocks and invitations that expire.

use super::*;

const LATER: u64 = NOW + 3 * DAY as u64;

/// Returns the roster of a laptop that knew the worker 7, and the network's roster three days
/// later. The worker 8 has joined meanwhile, and the invitation 50 by operator 3 has expired.
fn stale_and_current() -> (Roster, Roster) {
    let mut stale = joined(&after(&office(), 3, &invite(50, None, Some(DAY))), 50, 7, NOW).unwrap();
    let mut current = joined(&stale, 50, 8, NOW).unwrap();
    for now in (NOW..=LATER).step_by(DAY as usize / 2) {
        [7, 8].into_iter().for_each(|node| _ = renew(&mut current, node, now));
    }
    assert!(stale.expire(LATER));
    (stale, current)
}

fn united(one: &Roster, other: &Roster, now: u64) -> Roster {
    let mut roster = one.clone();
    roster.merge(other.records().cloned().collect(), now);
    roster
}

#[test]
fn stale_revocation_closes_invitations_only_after_a_merge() {
    let (stale, current) = stale_and_current();
    // A member, the invitation itself, and its author.
    for target in [4, 50, 3] {
        let mut stale = stale.clone();
        stale.apply_as(Currency::MayBeStale, &revoke(target), &key(2), LATER).unwrap();
        let mut all = united(&stale, &current, LATER);
        assert!(!all.former().contains_key(&*state::CLOSING));
        assert!(!all.finish_closing(&key(7), LATER), "only an operator closes it");
        assert!(all.finish_closing(&key(2), LATER) && !all.has_closing());
        all.merge(vec![join_record(&all, 50, 9, "thief", LATER)], LATER);
        let is_member = [7, 8, 9].map(|it| all.member(&id(it), LATER).is_some());
        assert_eq!(is_member, [true, true, false], "{target}");
    }
}

#[test]
fn closing_invitation_admits_no_newcomer() {
    let mut roster = after(&office(), 3, &invite(50, None, Some(DAY)));
    roster.apply_as(Currency::MayBeStale, &revoke(3), &key(2), NOW).unwrap();
    assert_eq!(joined(&roster, 50, 7, NOW).unwrap_err(), JoinRefusal::Revoked);
}

#[test]
fn removing_an_operator_keeps_its_invitation_that_a_stale_copy_has_dropped() {
    let (mut stale, mut current) = stale_and_current();
    let end = NOW + 30 * u64::from(DAY);
    (LATER..=end).step_by(DAY as usize / 2).for_each(|now| _ = renew(&mut current, 7, now));
    assert!(stale.expire(end) && stale.invitations().is_empty());
    stale.apply_as(Currency::MayBeStale, &revoke(3), &key(2), end).unwrap();
    let all = united(&stale, &current, end);
    assert!(all.member(&id(7), end).is_some() && all.has_closing());
}

#[test]
fn member_that_has_moved_on_survives_its_old_invitation() {
    let mut roster =
        joined(&after(&office(), 1, &invite(50, None, Some(DAY))), 50, 7, NOW).unwrap();
    roster.apply(&invite(51, None, Some(DAY)), &key(1), NOW + 1).unwrap();
    let roster = joined(&joined(&roster, 50, 8, NOW).unwrap(), 51, 7, NOW + 1).unwrap();
    let change = RosterChange::Revoke { keys: vec![id(50)], with_members: true };
    assert_eq!(members(&after(&roster, 1, &change)), [1, 2, 3, 4, 7]);
}

#[test]
fn corrected_clock_restores_the_dropped_records() {
    let (_, current) = stale_and_current();
    let year = 365 * u64::from(DAY);
    for wrong in [LATER + 3 * u64::from(DAY), LATER + 8 * year, LATER - 5 * year] {
        let mut roster = current.clone();
        assert!(roster.expire(wrong) && roster.member(&id(7), 0).is_none());
        assert!(roster.next_expiry(LATER).is_some_and(|at| at <= LATER) && roster.expire(LATER));
        assert_eq!(roster.digest(), current.digest());
    }
}

#[test]
fn renewal_for_the_future_is_not_kept() {
    let (_, mut roster) = stale_and_current();
    let future = LATER + 10 * u64::from(DAY);
    roster.merge(vec![join_record(&roster, 50, 7, "web", future)], LATER);
    roster.expire(future);
    assert!(roster.member(&id(7), future).is_none());
    assert_eq!(roster.lapsed(future).into_keys().collect::<BTreeSet<_>>(), [7, 8].map(id).into());
}

#[test]
fn expiry_is_announced_until_the_members_have_moved_on() {
    let open = after(&office(), 1, &invite(50, Some("web"), Some(DAY)));
    assert_eq!(open.expiring(NOW + HOUR).count(), 0, "it has no member");
    let mut roster = joined(&open, 50, 7, NOW).unwrap();
    let left = |now| roster.expiring(now).map(|it| it.secs_left).collect::<Vec<_>>();
    let expected = [vec![], vec![Some(HOUR / 4)], vec![None]];
    assert_eq!([NOW + HOUR / 2, NOW + HOUR / 4 * 3, NOW + 2 * HOUR].map(left), expected);
    roster.apply(&invite(51, Some("web"), Some(DAY)), &key(1), NOW + HOUR).unwrap();
    assert_eq!(joined(&roster, 51, 7, NOW + HOUR).unwrap().expiring(NOW + HOUR).count(), 0);
}

/// The invitation 50 by operator 3 is valid for an hour, and has the member 7.
#[test]
fn revocation_under_a_wrong_clock_closes_only_what_a_right_clock_would() {
    let office = joined(&after(&office(), 3, &invite(50, None, Some(DAY))), 50, 7, NOW).unwrap();
    // The first error makes the invitation expire, and the second drops its record.
    for wrong in [NOW + 2 * HOUR, NOW + 3000 * u64::from(DAY)] {
        for (target, now, state) in [
            (4, NOW, InviteState::Open),
            (4, NOW + 2 * HOUR, InviteState::Revoked),
            (3, NOW, InviteState::Revoked),
        ] {
            let mut roster = office.clone();
            roster.expire(wrong);
            roster.apply_as(Currency::MayBeStale, &revoke(target), &key(1), wrong).unwrap();
            roster.expire(now);
            assert!(roster.finish_closing(&key(1), now) && !roster.has_closing());
            assert_eq!(roster.invitations()[&id(50)].state(now), state, "{wrong} {target}");
            assert!(roster.member(&id(7), now).is_some());
            assert!(!roster.finish_closing(&key(1), NOW + 3 * HOUR), "the request is answered");
        }
    }
}
