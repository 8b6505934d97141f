//! Machines that must stay out, each beside a machine that must not be refused.

use id_proto::roster::{RecordAction, SignedRecord, Voucher};

use super::*;

const LEASE: u64 = 3600;
const NOW: u64 = UNIX.as_secs();
const GUEST: u8 = 7;
const INVITATION: u8 = 50;

/// Returns a founder, and a guest that has joined by a reusable invitation.
fn founder_and_guest() -> (Secrets, Secrets) {
    let (mut founder, mut guest) = (founder(), node(GUEST, "old"));
    let (valid_secs, lease_secs) = (100 * LEASE, Some(LEASE as u32));
    let invite = RosterChange::Invite { key: id(INVITATION), name: None, valid_secs, lease_secs };
    founder.change_roster(&invite, &keys(1, 100), String::new(), UNIX).unwrap();
    let roster = founder.roster.as_ref().unwrap().id();
    let voucher = Voucher::sign(&key(INVITATION), roster, &id(GUEST));
    let join = RecordAction::Join { voucher, name: None };
    let join = SignedRecord::sign(roster, join, NOW, &key(GUEST)).unwrap();
    founder.sponsor(&id(GUEST), join.bytes(), UNIX).unwrap();
    assert!(pull_at(&mut guest, &founder, NOW));
    (founder, guest)
}

fn pull_at(to: &mut Secrets, from: &Secrets, now: u64) -> bool {
    let response = from.respond(peer(&to.me), &to.request(&from.me, true, now), now);
    response.is_ok_and(|it| to.merge_from(&from.me, it, now))
}

fn revoke(founder: &mut Secrets, target: u8, currency: Currency) {
    founder.set_currency(currency);
    let revoke = RosterChange::Revoke { keys: vec![id(target)], with_members: false };
    founder.change_roster(&revoke, &keys(1, 100), format!("after {target}"), UNIX).unwrap();
}

/// Lets the guest sign a lease at `now`, if its own roster allows that.
fn renew(guest: &mut Secrets, now: u64) {
    let keys = SigningKeys { identity: key(GUEST), operator: None };
    guest.settle(&keys, String::new, Duration::from_secs(now));
    assert!(guest.is_listed(&id(GUEST), now));
}

#[test]
fn lapsed_machine_returns_only_while_its_invitation_is_open() {
    for closed in [None, Some(Currency::Current), Some(Currency::MayBeStale)] {
        let ((mut founder, mut guest), later) = (founder_and_guest(), NOW + 3 * LEASE);
        closed.into_iter().for_each(|currency| revoke(&mut founder, INVITATION, currency));
        renew(&mut guest, later);
        let lease = guest.roster.as_ref().unwrap().leases_of(&id(GUEST))[0].bytes().to_vec();
        let mut neighbour = restarted(&founder, wanted("old", &[]));
        neighbour.merge_admissions(&id(GUEST), &[lease], later);
        pull_at(&mut founder, &guest, later);
        for member in [&founder, &neighbour] {
            assert_eq!(member.is_listed(&id(GUEST), later), closed.is_none(), "{closed:?}");
        }
        pull_at(&mut guest, &founder, later);
        assert_eq!(guest.keyring == founder.keyring, closed.is_none(), "{closed:?}");
    }
}

/// The founder was off, so the guest's lease seems to have lapsed. It may also have revoked another
/// member meanwhile, which the guest has not heard of.
#[test]
fn running_member_of_a_revoked_invitation_is_accepted_by_a_stale_node() {
    for has_revoked_offline in [false, true] {
        let ((mut founder, mut guest), later) = (founder_and_guest(), NOW + 3 * LEASE);
        revoke(&mut founder, INVITATION, Currency::Current);
        assert!(pull_at(&mut guest, &founder, NOW));
        (NOW..=later).step_by(LEASE as usize / 2).for_each(|now| renew(&mut guest, now));
        if has_revoked_offline {
            revoke(&mut founder, 3, Currency::MayBeStale);
        }
        assert!(!founder.is_listed(&id(GUEST), later));
        assert!(pull_at(&mut founder, &guest, later) && founder.is_listed(&id(GUEST), later));
    }
}

/// A mark adds no exclusion if an earlier revocation has used the marker.
#[test]
fn only_the_members_that_have_followed_a_mark_are_accepted() {
    for (is_first, has_followed) in [(true, true), (true, false), (false, true), (false, false)] {
        let ((mut founder, mut guest), later) = (founder_and_guest(), NOW + 3 * LEASE);
        let (name, valid_secs, lease_secs) = (None, LEASE, Some(LEASE as u32));
        let other = RosterChange::Invite { key: id(51), name, valid_secs, lease_secs };
        founder.change_roster(&other, &keys(1, 100), String::new(), UNIX).unwrap();
        if !is_first {
            revoke(&mut founder, 51, Currency::MayBeStale);
            assert!(pull_at(&mut guest, &founder, NOW));
        }
        founder.set_currency(Currency::MayBeStale);
        let mark = RosterChange::Revoke { keys: vec![id(INVITATION)], with_members: false };
        let at = UNIX + Duration::from_secs(5);
        founder.change_roster(&mark, &keys(1, 100), "marked".to_owned(), at).unwrap();
        assert!(secrets_of(&founder.wanted()).starts_with("marked"));
        if has_followed {
            assert!(pull_at(&mut guest, &founder, at.as_secs()));
        }
        (NOW + 5..later).step_by(LEASE as usize / 2).for_each(|now| renew(&mut guest, now));
        pull_at(&mut founder, &guest, later);
        assert_eq!(founder.is_listed(&id(GUEST), later), has_followed, "{is_first}");
    }
}

#[test]
fn damaged_keyring_does_not_revive_a_configured_secret() {
    let mut founder = founder();
    revoke(&mut founder, 3, Currency::Current);
    for configured in [wanted("old", &[]), wanted("after 3", &["old"])] {
        for roster in [founder.roster.clone(), None] {
            let (used, admission) = (Some(founder.wanted().used), founder.admission.clone());
            let persisted = PersistedSecrets { used, roster, admission, ..Default::default() };
            let mut node = Secrets::new(id(2), configured.clone(), BTreeSet::new(), persisted);
            assert_eq!(secrets_of(&node.wanted()), "after 3");
            node.configure(configured.clone());
            assert_eq!(secrets_of(&node.wanted()), "after 3", "after a reload");
            assert!(pull_at(&mut node, &founder, NOW));
            assert_eq!(node.summary(), founder.summary());
            assert_eq!(secrets_of(&node.wanted()), "after 3");
        }
    }
}

/// Returns `node` after a restart that has found its keyring damaged.
fn without_keyring(node: &Secrets) -> Secrets {
    let (used, roster, admission) =
        (Some(node.wanted().used), node.roster.clone(), node.admission.clone());
    let persisted = PersistedSecrets { used, roster, admission, ..Default::default() };
    Secrets::new(node.me, node.wanted(), node.trusted.clone(), persisted)
}

#[test]
fn damaged_keyring_is_replaced_only_by_one_with_the_saved_secret() {
    let [mut founder, mut member, mut other] = office();
    revoke(&mut founder, 8, Currency::Current);
    assert!(pull_at(&mut other, &founder, NOW));
    revoke(&mut founder, 9, Currency::Current);
    assert!(pull_at(&mut member, &founder, NOW));
    let mut member = without_keyring(&member);
    assert!(!pull_at(&mut member, &other, NOW));
    assert_eq!(secrets_of(&member.wanted()), "after 9");
    revoke(&mut founder, 10, Currency::Current);
    assert!(pull_at(&mut other, &founder, NOW) && pull_at(&mut member, &other, NOW));
    assert_eq!(member.summary(), founder.summary());
}

#[test]
fn operator_replaces_a_damaged_keyring_whose_secret_no_keyring_holds() {
    let [mut founder, member, _] = office();
    let mut member = without_keyring(&member);
    for node in 10..10 + 2 * id_proto::limits::MAX_SECRETS as u8 {
        revoke(&mut founder, node, Currency::Current);
    }
    assert!(pull_at(&mut member, &founder, NOW));
    assert_eq!(member.summary(), founder.summary());
}

/// Returns `node` after a restart that has found its roster damaged.
fn without_roster(node: &Secrets) -> Secrets {
    let (keyring, history, admission) =
        (node.keyring.clone(), node.history.clone(), node.admission.clone());
    let persisted = PersistedSecrets { keyring, history, admission, ..Default::default() };
    Secrets::new(node.me, node.wanted(), node.trusted.clone(), persisted)
}

/// Returns a founder, and its members 2 and 3.
fn office() -> [Secrets; 3] {
    let [founder, mut second, mut third] = [founder(), node(2, "old"), node(3, "old")];
    for member in [&mut second, &mut third] {
        assert!(pull_at(member, &founder, NOW));
        member.update_admission();
    }
    [founder, second, third]
}

#[test]
fn damaged_roster_is_not_replaced_by_one_that_lacks_a_revocation() {
    let [mut founder, mut member, stale] = office();
    revoke(&mut founder, 9, Currency::Current);
    assert!(pull_at(&mut member, &founder, NOW));
    let mut member = without_roster(&member);
    assert!(!pull_at(&mut member, &stale, NOW));
    assert!(member.is_revoked(&id(9)) && member.keyring == founder.keyring);
    revoke(&mut founder, 10, Currency::Current);
    assert!(pull_at(&mut member, &founder, NOW));
    assert_eq!(member.summary(), founder.summary());
}

#[test]
fn operator_with_a_damaged_roster_repeats_the_removals_that_only_it_knew() {
    let [mut founder, mut member, _] = office();
    let change = |founder: &mut Secrets, change| {
        founder.change_roster(&change, &keys(1, 100), format!("{change:?}"), UNIX).unwrap();
    };
    change(&mut founder, RosterChange::AddOperator(id(2)));
    assert!(pull_at(&mut member, &founder, NOW));
    change(&mut founder, RosterChange::RemoveOperator(id(2)));
    revoke(&mut founder, 3, Currency::Current);
    let (keyring, mut founder) = (founder.keyring.clone(), without_roster(&founder));
    assert!(pull_at(&mut founder, &member, NOW));
    founder.settle(&keys(1, 100), || "unused".to_owned(), UNIX);
    assert!(pull_at(&mut member, &founder, NOW));
    for node in [&founder, &member] {
        let roster = node.roster().unwrap();
        assert_eq!((roster.operators(), roster.revoked()), (&[id(1)][..], &[id(3)].into()));
        assert_eq!(node.keyring, keyring);
    }
}

#[test]
fn removed_operator_with_a_damaged_roster_does_not_regain_its_office() {
    let [mut founder, mut removed, mut stale] = office();
    let change = |founder: &mut Secrets, change| {
        founder.change_roster(&change, &keys(1, 100), format!("{change:?}"), UNIX).unwrap();
    };
    change(&mut founder, RosterChange::AddOperator(id(2)));
    assert!(pull_at(&mut stale, &founder, NOW));
    change(&mut founder, RosterChange::RemoveOperator(id(2)));
    assert!(pull_at(&mut removed, &founder, NOW));
    let mut removed = without_roster(&removed);
    assert!(!pull_at(&mut removed, &stale, NOW));
    assert!(pull_at(&mut removed, &founder, NOW));
    assert_eq!(removed.summary(), founder.summary());
}
