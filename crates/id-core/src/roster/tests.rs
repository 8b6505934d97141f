mod age;
mod append;

use id_proto::roster::{RosterChange, Voucher};
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::*;

const NOW: u64 = 1_800_000_000;
const HOUR: u64 = 3600;
const DAY: u32 = 86_400;

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn id(seed: u8) -> PublicKey {
    key(seed).public()
}

fn admit(seed: u8, name: &str) -> RosterChange {
    RosterChange::Admit(vec![(id(seed), Some(name.to_owned()))])
}

fn revoke(seed: u8) -> RosterChange {
    RosterChange::Revoke { keys: vec![id(seed)], with_members: false }
}

fn invite(seed: u8, name: Option<&str>, lease_secs: Option<u32>) -> RosterChange {
    RosterChange::Invite { key: id(seed), name: name.map(Into::into), valid_secs: HOUR, lease_secs }
}

/// Returns a roster with the operators 1, 2 and 3, in order of seniority, and the member 4.
fn office() -> Roster {
    let network = Network::derive("office", "s").unwrap();
    let mut roster = Roster::found(&network, id(1), &key(101), NOW).unwrap();
    for (seed, name) in [(1, "cellar"), (2, "attic"), (3, "press"), (4, "laptop")] {
        roster = after(&roster, 1, &admit(seed, name));
    }
    roster.apply(&RosterChange::AddOperator(id(2)), &key(1), NOW).unwrap();
    roster.apply(&RosterChange::AddOperator(id(3)), &key(1), NOW + 1).unwrap();
    roster
}

fn after(roster: &Roster, by: u8, change: &RosterChange) -> Roster {
    let mut roster = roster.clone();
    roster.apply(change, &key(by), NOW).unwrap();
    roster
}

fn merged(one: &Roster, other: &Roster) -> Roster {
    let mut roster = one.clone();
    roster.merge(other.missing_from(&one.buckets()), NOW);
    roster
}

fn join_record(roster: &Roster, invitation: u8, node: u8, name: &str, now: u64) -> SignedRecord {
    let voucher = Voucher::sign(&key(invitation), roster.id(), &id(node));
    let action = RecordAction::Join { voucher, name: Some(name.to_owned()) };
    SignedRecord::sign(roster.id(), action, now, &key(node)).unwrap()
}

fn joined(roster: &Roster, invitation: u8, node: u8, now: u64) -> Result<Roster, JoinRefusal> {
    let mut roster = roster.clone();
    roster
        .sponsor(&id(node), join_record(&roster, invitation, node, "Laptop", now), now)
        .map(|()| roster)
}

/// Renews the lease of a node if that is due.
fn renew(roster: &mut Roster, node: u8, now: u64) -> bool {
    let join = roster.leases_of(&id(node))[0].action.clone();
    roster.renewal_due(&id(node), &join, now).is_some_and(|at| now >= at)
        && roster.renew(&key(node), &join, now)
}

fn members(roster: &Roster) -> Vec<u8> {
    (1..=30).filter(|seed| roster.member(&id(*seed), NOW).is_some()).collect()
}

fn name(roster: &Roster, seed: u8) -> &str {
    roster.member(&id(seed), NOW).unwrap().name.as_deref().unwrap()
}

#[test]
fn member_is_admitted_when_it_uses_its_invitation() {
    let roster = joined(&after(&office(), 1, &invite(50, None, None)), 50, 5, NOW + 900).unwrap();
    assert_eq!([4, 5].map(|seed| roster.admitted_at(&id(seed))), [Some(NOW), Some(NOW + 900)]);
}

#[test]
fn merging_is_independent_of_order() {
    let base = after(&office(), 1, &invite(50, None, None));
    let mut branches = [
        after(&base, 1, &revoke(2)),
        after(&after(&base, 2, &admit(5, "db")), 2, &revoke(3)),
        after(&after(&base, 3, &admit(6, "DB")), 3, &revoke(4)),
        after(&base, 3, &RosterChange::RemoveOperator(id(1))),
        joined(&base, 50, 7, NOW).unwrap(),
        joined(&base, 50, 8, NOW).unwrap(),
    ];
    let mut rng = StdRng::seed_from_u64(1);
    let results: BTreeSet<_> = (0..50)
        .map(|_| {
            branches.shuffle(&mut rng);
            let all = branches.iter().fold(base.clone(), |all, it| merged(&all, it));
            (all.digest(), members(&all), all.operators().to_vec())
        })
        .collect();
    let results: Vec<_> = results.into_iter().map(|it| (it.1, it.2)).collect();
    assert_eq!(results, [(vec![1, 3, 6], vec![id(3)])]);
}

#[test]
fn revocation_wins_over_admission_and_appointment() {
    let appointed = after(&office(), 1, &RosterChange::AddOperator(id(4)));
    let renamed = after(&appointed, 1, &admit(4, "again"));
    let mut all = merged(&renamed, &after(&office(), 3, &revoke(4)));
    assert_eq!((members(&all), all.operators().len()), (vec![1, 2, 3], 3));
    assert_eq!(all.apply(&admit(4, "again"), &key(1), NOW), Err(RosterRefusal::Revoked));
    assert_eq!(name(&after(&all, 1, &admit(5, "again")), 5), "again", "the name is free");
}

#[test]
fn removed_operator_keeps_only_records_that_the_remover_saw() {
    let seen = after(&after(&office(), 2, &admit(5, "seen")), 2, &revoke(9));
    let unseen = after(&after(&seen, 2, &admit(6, "unseen")), 2, &revoke(4));
    let all = merged(&after(&seen, 1, &revoke(2)), &unseen);
    assert_eq!(members(&all), [1, 3, 4, 5]);
    assert!(all.revoked().contains(&id(9)) && !all.may_sign(&id(2)));
    assert_eq!(all.former()[&id(6)].why, Removal::OperatorRemoved);
    assert_eq!(all.disputed().keys().collect::<Vec<_>>(), [&id(4)]);
    for decision in [revoke(4), admit(4, "laptop")] {
        assert!(after(&all, 1, &decision).disputed().is_empty());
    }
}

#[test]
fn senior_operator_wins_a_mutual_removal() {
    // The junior one also appoints a puppet, with a timestamp before all others.
    let mut junior = after(&office(), 3, &admit(5, "puppet"));
    junior.apply(&RosterChange::AddOperator(id(5)), &key(3), 0).unwrap();
    let junior = merged(&after(&junior, 5, &revoke(2)), &after(&junior, 3, &revoke(2)));
    let all = merged(&junior, &after(&office(), 2, &revoke(3)));
    assert_eq!((all.operators(), members(&all)), (&[id(1), id(2)][..], vec![1, 2, 4]));
}

#[test]
fn founder_can_be_revoked_with_its_keyring_key() {
    let open = after(&office(), 1, &invite(50, None, None));
    assert!(open.may_sign(&id(101)));
    let roster = after(&open, 2, &revoke(1));
    assert_eq!((roster.operators(), members(&roster)), (&[id(2), id(3)][..], vec![2, 3, 4]));
    assert!(!roster.may_sign(&id(101)));
    assert_eq!(joined(&roster, 50, 7, NOW).unwrap_err(), JoinRefusal::Revoked);
}

#[test]
fn demoted_operator_stays_a_member_and_changes_the_exclusions() {
    let mut roster = after(&office(), 1, &RosterChange::RemoveOperator(id(2)));
    assert_eq!(members(&roster), [1, 2, 3, 4]);
    assert!(roster.exclusions().len() == 1 && !roster.exclusions().contains(&id(2)));
    assert_eq!(roster.apply(&revoke(4), &key(2), NOW), Err(RosterRefusal::NotOperator));
    let again = roster.apply(&RosterChange::AddOperator(id(2)), &key(1), NOW);
    assert_eq!(again, Err(RosterRefusal::FormerOperator));
    assert_eq!(roster.apply(&revoke(1), &key(1), NOW), Err(RosterRefusal::SelfRemoval));
}

#[test]
fn records_of_non_operators_are_dropped() {
    let mut roster = office();
    let action = RecordAction::Revoke { key: id(1), kept: Vec::new() };
    let record = SignedRecord::sign(roster.id(), action, NOW, &key(4)).unwrap();
    assert!(!roster.merge(vec![record], NOW));
}

#[test]
fn names_are_unique_and_operators_choose_first() {
    let mut roster = after(&office(), 1, &invite(50, Some("db"), None));
    for taken in [admit(5, "LAPTOP."), admit(5, "db"), invite(51, Some("laptop"), None)] {
        assert_eq!(roster.apply(&taken, &key(1), NOW), Err(RosterRefusal::NameTaken));
    }
    // The node backdates its record, and asks for a name that is taken.
    let mut roster = after(&roster, 1, &invite(52, None, None));
    roster.merge(vec![join_record(&roster, 52, 7, "Laptop", 0)], NOW);
    assert_eq!(name(&roster, 7), format!("Laptop-{}", &id(7).to_string()[..8]));
    assert_eq!(name(&joined(&roster, 50, 8, NOW).unwrap(), 8), "db");
    let names = roster.reserved_names();
    assert!(names.permits(&id(4), Some("laptop")) && !names.permits(&id(7), Some("LAPTOP")));
    assert_eq!(name(&after(&roster, 2, &admit(4, "renamed")), 4), "renamed");
}

#[test]
fn single_use_invitation_admits_one_node() {
    let open = after(&office(), 1, &invite(50, None, None));
    assert_eq!(joined(&open, 51, 7, NOW).unwrap_err(), JoinRefusal::Unknown);
    assert_eq!(joined(&open, 50, 7, NOW + HOUR + 1).unwrap_err(), JoinRefusal::Expired);
    let used = joined(&open, 50, 7, NOW).unwrap();
    assert_eq!(joined(&used, 50, 8, NOW).unwrap_err(), JoinRefusal::Used);
    assert_eq!(joined(&used, 50, 7, NOW + 2 * HOUR).unwrap().digest(), used.digest(), "a retry");
    // Two sides of a partition each admit one.
    let both = merged(&used, &joined(&open, 50, 8, NOW).unwrap());
    assert_eq!((members(&both), both.exclusions().len()), (vec![1, 2, 3, 4], 1));
    assert_eq!(members(&after(&both, 1, &admit(7, "right"))), [1, 2, 3, 4, 7]);
}

#[test]
fn revoked_invitation_keeps_known_members_unless_told_otherwise() {
    let open = after(&office(), 1, &invite(50, Some("web"), Some(DAY)));
    let (seen, unseen) = (joined(&open, 50, 7, NOW).unwrap(), joined(&open, 50, 8, NOW).unwrap());
    assert_eq!(members(&merged(&after(&seen, 1, &revoke(50)), &unseen)), [1, 2, 3, 4, 7]);
    let all = after(&seen, 1, &RosterChange::Revoke { keys: vec![id(50)], with_members: true });
    assert_eq!(members(&all), [1, 2, 3, 4]);
    let later = RosterChange::Revoke { keys: vec![id(50)], with_members: true };
    assert_eq!(members(&after(&after(&seen, 1, &revoke(50)), 1, &later)), [1, 2, 3, 4]);
}

#[test]
fn ephemeral_member_expires_unless_it_renews() {
    let open = after(&office(), 1, &invite(50, Some("web"), Some(DAY)));
    let mut roster = joined(&joined(&open, 50, 7, NOW).unwrap(), 50, 8, NOW).unwrap();
    let (n_records, day) = (roster.records().len(), u64::from(DAY));
    assert!(!renew(&mut roster, 7, NOW + day / 2 - 1) && renew(&mut roster, 7, NOW + day / 2));
    assert_eq!(roster.records().len(), n_records, "a renewal replaces the join");
    assert!(
        roster.member(&id(7), NOW + day).is_some() && roster.member(&id(8), NOW + day).is_none()
    );
    let future = join_record(&roster, 50, 8, "web", NOW + 100 * day);
    assert!(!roster.merge(vec![future], NOW + day / 2));
    while let Some(at) = roster.next_expiry(u64::MAX) {
        assert!(roster.expire(at));
    }
    assert_eq!(roster.digest(), office().digest(), "neither members nor invitation leave a trace");
}

#[test]
fn flood_displaces_no_revocation_or_permanent_member() {
    let before = after(&after(&office(), 3, &revoke(4)), 1, &invite(50, None, Some(DAY)));
    let flooded = (10..30).fold(before.clone(), |it, node| joined(&it, 50, node, NOW).unwrap());
    let mut records = flooded.0.records.clone();
    retention::truncate(&mut records, &flooded.0.state, before.size() + 500);
    assert!(before.records().all(|it| records.contains_key(&it.hash())));
    assert_eq!(records.len(), before.records().len() + 2);
}

fn signed(roster: &Roster, by: u8, actions: impl Iterator<Item = RecordAction>) -> Roster {
    let (mut roster, key) = (roster.clone(), key(by));
    let records = actions.map(|it| SignedRecord::sign(roster.id(), it, 0, &key).unwrap()).collect();
    roster.merge(records, NOW);
    roster
}

#[test]
fn removal_with_a_split_list_keeps_all_records() {
    let many = (0..2500).map(|n| RecordAction::Admit { node: crate::testing::id(n), name: None });
    let before = signed(&office(), 1, many);
    for by in [2, 3] {
        let roster = after(&before, by, &revoke(1));
        assert_eq!(roster.operators(), [id(2), id(3)]);
        assert_eq!(roster.members(NOW).count(), before.members(NOW).count() - 1);
    }
}

#[test]
fn void_appointments_displace_no_operator() {
    let deep = after(&office(), 3, &RosterChange::AddOperator(id(4)));
    let before = after(&after(&deep, 4, &revoke(9)), 1, &revoke(2));
    let puppets = (0..300).map(|n| RecordAction::AddOperator { node: crate::testing::id(n) });
    let roster = signed(&before, 2, puppets);
    assert_eq!(roster.operators(), [id(1), id(3), id(4)]);
    assert!(roster.revoked().contains(&id(9)));
}

#[test]
fn revocation_by_a_concurrently_appointed_operator_is_disputed() {
    let appointed =
        after(&after(&office(), 2, &admit(5, "new")), 2, &RosterChange::AddOperator(id(5)));
    let all = merged(&after(&appointed, 5, &revoke(4)), &after(&office(), 1, &revoke(2)));
    assert!(all.disputed().contains_key(&id(4)));
}

#[test]
fn revocation_closes_expired_invitations() {
    let mut roster = after(&office(), 1, &invite(50, None, None));
    roster.apply(&revoke(4), &key(1), NOW + 2 * HOUR).unwrap();
    roster.merge(vec![join_record(&roster, 50, 7, "back", NOW)], NOW + 2 * HOUR);
    assert_eq!(members(&roster), [1, 2, 3]);
}

#[test]
fn expired_invitation_is_reported_as_expired_after_a_revocation() {
    let (mut roster, later) = (after(&office(), 1, &invite(50, None, None)), NOW + 2 * HOUR);
    roster.apply(&revoke(4), &key(1), later).unwrap();
    assert_eq!(joined(&roster, 50, 7, later).unwrap_err(), JoinRefusal::Expired);
}

#[test]
fn junior_flood_displaces_no_senior_admission() {
    let flood = (0..20).map(|n| RecordAction::Revoke { key: id(9), kept: vec![[n; 32]; 10] });
    let flooded = signed(&office(), 3, flood);
    let mut records = flooded.0.records.clone();
    retention::truncate(&mut records, &flooded.0.state, office().size() + 1000);
    assert!(office().records().all(|it| records.contains_key(&it.hash())));
}

#[test]
fn founder_key_can_be_revoked_alone() {
    let roster = after(&office(), 1, &revoke(101));
    assert!(!roster.may_sign(&id(101)) && roster.may_sign(&id(1)));
}

#[test]
fn revocation_is_proven_by_its_record_and_the_missed_appointments() {
    let old = after(&office(), 1, &admit(5, "desk"));
    let appointed = after(&old, 2, &RosterChange::AddOperator(id(5)));
    let new = after(&after(&appointed, 1, &admit(6, "unrelated")), 5, &revoke(4));
    let proof = new.proof_of_revocation(&id(4)).unwrap();
    assert!(old.revoking(&id(4), proof[..1].to_vec(), NOW).is_none(), "signed by a plain member");
    let told = old.revoking(&id(4), proof, NOW).unwrap();
    assert_eq!(told.records().len(), old.records().len() + 2);
    assert_eq!(new.proof_of_revocation(&id(6)), None);
}

#[test]
fn proof_of_revocation_lapses_when_its_author_is_removed_concurrently() {
    let proof = after(&office(), 2, &revoke(1)).proof_of_revocation(&id(1)).unwrap();
    assert!(office().revoking(&id(1), proof.clone(), NOW).is_some());
    assert!(after(&office(), 1, &revoke(2)).revoking(&id(1), proof, NOW).is_none());
}

#[test]
fn lapsed_lease_is_renewed_only_while_its_invitation_is_open() {
    let member = joined(&after(&office(), 1, &invite(50, None, Some(20))), 50, 9, NOW).unwrap();
    for (mut roster, now, is_renewed) in [
        (member.clone(), NOW + 100, true),
        (member.clone(), NOW + HOUR + 1, false),
        (after(&member, 1, &revoke(50)), NOW + 100, false),
    ] {
        assert_eq!(renew(&mut roster, 9, now), is_renewed);
        assert_eq!(roster.member(&id(9), now).is_some(), is_renewed);
    }
}

#[test]
fn size_is_reported_from_half_of_the_limit() {
    let mut roster = office();
    let roster_id = roster.id();
    let large = |seed| {
        let action = RecordAction::Revoke { key: id(seed), kept: vec![[0; 32]; 1000] };
        SignedRecord::sign(roster_id, action, NOW, &key(1)).unwrap()
    };
    roster.merge((10..200).map(large).collect(), NOW);
    assert_eq!(roster.nearly_full(), None);
    roster.merge((200..208).map(large).collect(), NOW);
    assert_eq!(roster.nearly_full(), Some(50));
}

/// Each history has three machines with unnamed invitations that all call themselves `db`, and one
/// invitation with that name. Some sponsors do not check the name, as in stored rosters.
#[test]
fn name_in_a_rule_never_moves_to_a_guest() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut roster, mut steps) = (office(), [5, 5, 6, 6, 7, 7, 8, 8]);
        steps.shuffle(&mut rng);
        let (mut meant, has_old_sponsor) = (None, seed % 2 == 0);
        for (now, node) in (NOW..).zip(steps) {
            let (invitation, is_named) = (node + 50, node == 5);
            if !roster.invitations().contains_key(&id(invitation)) {
                let change = invite(invitation, is_named.then_some("DB"), None);
                if roster.apply(&change, &key(1), now).is_ok() && is_named {
                    meant = Some(node);
                }
                continue;
            }
            let record = join_record(&roster, invitation, node, "db", now);
            let is_invited = meant == Some(5);
            if has_old_sponsor && is_invited {
                roster.merge(vec![record], now);
            } else if roster.sponsor(&id(node), record, now) == Err(JoinRefusal::NameTaken) {
                let other = join_record(&roster, invitation, node, &with_id("db", &id(node)), now);
                roster.sponsor(&id(node), other, now).unwrap();
            }
            let is_db = |node: &u8| {
                roster.unambiguous_name(&id(*node), now).is_some_and(|it| name_key(it) == "db")
            };
            let denoted = (5..=8).find(is_db);
            meant = meant.or(denoted);
            let has_joined = |node: &u8| roster.member(&id(*node), now).is_some();
            assert_eq!(denoted, meant.filter(has_joined), "seed {seed}: {steps:?}");
        }
    }
}

/// Stored rosters can have such a member.
#[test]
fn member_keeps_a_name_that_an_open_invitation_holds() {
    let mut roster = after(&office(), 1, &invite(50, Some("db"), None));
    roster = after(&roster, 1, &invite(51, None, None));
    roster.merge(vec![join_record(&roster, 51, 5, "db", NOW)], NOW);
    assert_eq!((name(&roster, 5), roster.unambiguous_name(&id(5), NOW)), ("db", None));
    assert_eq!(after(&roster, 1, &revoke(50)).unambiguous_name(&id(5), NOW), Some("db"));
}

#[test]
fn past_name_counts_only_if_an_operator_assigns_it() {
    for change in [revoke(4), admit(4, "desktop")] {
        let freed = after(&office(), 1, &change);
        let visited = joined(&after(&freed, 1, &invite(50, None, None)), 50, 5, NOW).unwrap();
        let records = visited.records().cloned().collect();
        for roster in [&visited, &Roster::new(visited.id(), records, NOW).unwrap()] {
            assert_eq!((name(roster, 5), roster.unambiguous_name(&id(5), NOW)), ("Laptop", None));
            assert_eq!(*roster.namesakes(), [id(5)].into());
            let inherits = ["LAPTOP", "visitor"].map(|it| roster.would_inherit(&id(5), it, NOW));
            assert_eq!(inherits, [true, false]);
        }
        let invited = joined(&after(&freed, 1, &invite(50, Some("laptop"), None)), 50, 5, NOW);
        for roster in [after(&visited, 1, &admit(5, "laptop")), invited.unwrap()] {
            assert_eq!(roster.unambiguous_name(&id(5), NOW), Some("laptop"));
            assert!(!roster.would_inherit(&id(5), "laptop", NOW));
        }
    }
}
