//! Appending records must give the result of a whole evaluation.

use rand::{RngExt, seq::IndexedRandom};

use super::*;

/// Returns a random record. It draws on few nodes, invitations and names, so that records often
/// conflict.
fn random_record(roster: &Roster, rng: &mut StdRng, now: u64) -> SignedRecord {
    let (node, invitation) = (rng.random_range(2..30), rng.random_range(50..55));
    let (other, later) = (id(rng.random_range(2..30)), rng.random_range(60..70));
    let names = ["web".to_owned(), with_id("WEB", &other), other.to_string()[..4].to_owned()];
    let name = match rng.random() {
        true => names.choose(rng).cloned(),
        false => Some(format!("n{}", rng.random_range(0..20))),
    };
    let expires = now + HOUR;
    let action = match rng.random_range(0..20) {
        0 => RecordAction::Admit { node: id(node), name },
        1 => RecordAction::Revoke { key: id(node), kept: Vec::new() },
        2 if node < 8 => RecordAction::Revoke { key: id(invitation), kept: vec![*other] },
        3 | 8 | 9 => {
            let lease_secs = (node % 5 == 0).then_some(DAY);
            RecordAction::Invite {
                key: id(later),
                name: name.filter(|_| node % 3 > 0),
                expires,
                lease_secs,
            }
        }
        10 => RecordAction::Revoke { key: *state::CLOSING, kept: vec![*id(later)] },
        11..=13 => return join_record(roster, later, node, &name.unwrap(), now),
        4 => return join_record(roster, invitation, node, "web", now + HOUR),
        5 => return join_record(roster, invitation, node, "web", now - 3 * HOUR),
        6 | 7 => return join_record(roster, invitation, node, &name.unwrap(), now),
        _ => return join_record(roster, rng.random_range(50..52), node, "web", now),
    };
    SignedRecord::sign(roster.id(), action, now, &key(rng.random_range(1..=3))).unwrap()
}

#[test]
fn appending_equals_the_evaluation() {
    // The records of operator 3 are void, and its revocations disputed.
    let mut base = after(&office(), 1, &RosterChange::RemoveOperator(id(3)));
    for (seed, lease_secs) in (50..).zip([Some(DAY), Some(3600), None, None, None]) {
        base = after(&base, 1, &invite(seed, None, lease_secs));
    }
    let (mut n_invitations, mut n_permanent, mut n_ephemeral) = (0, 0, 0);
    for seed in 0..200 {
        let (mut roster, rng, mut now) = (base.clone(), &mut StdRng::seed_from_u64(seed), NOW);
        for _ in 0..40 {
            now = now.saturating_add_signed(rng.random_range(-200..600));
            let batch = (0..rng.random_range(1..=3)).map(|_| random_record(&roster, rng, now));
            let mut new: Records = batch.map(|it| (it.hash(), it)).collect();
            new.retain(|hash, _| !roster.contains(hash));
            let (before, mut short) = (roster.clone(), roster.clone());
            let is_appended = !new.is_empty() && short.append(&new, now).is_some();
            roster.rebuild(new.clone(), roster.0.shelf.clone(), now);
            if !is_appended {
                // A failed attempt must leave nothing behind.
                short.rebuild(new, short.0.shelf.clone(), now);
            }
            let (stable, mut state) = (&short.0.stable, short.0.state.clone());
            state.valid = roster.0.state.valid.clone();
            assert_eq!(state, roster.0.state, "seed {seed}");
            assert_eq!(&state::overlap(stable, &roster.0.stable), stable, "seed {seed}");
            assert_eq!((short.digest(), short.size()), (roster.digest(), roster.size()));
            assert!(short.shelved().eq(roster.shelved()), "seed {seed}");
            let since = |it: &Roster| it.admissions_since(before.digest());
            assert_eq!(since(&short), since(&roster), "seed {seed}");
            if is_appended {
                let is_new = |(node, _): &(&PublicKey, &Member)| before.member(node, now).is_none();
                for (_, member) in short.members(now).filter(is_new) {
                    *member.expires.map_or(&mut n_permanent, |_| &mut n_ephemeral) += 1;
                }
                n_invitations += short.invitations().len() - before.invitations().len();
                roster = short;
            }
        }
    }
    let counts = [n_invitations, n_permanent, n_ephemeral];
    assert!(counts.iter().all(|n| *n > 50), "only {counts:?}");
}

#[test]
fn joins_neither_copy_the_roster_nor_its_names() {
    let mut roster = after(&office(), 1, &invite(50, None, Some(DAY)));
    let (address, mut n_copies) = (Arc::as_ptr(&roster.0), 0);
    for node in 5..=250 {
        let (names, digest) = (roster.reserved_names(), roster.digest());
        let record = join_record(&roster, 50, node, "web", NOW);
        assert!(roster.merge(vec![record.clone()], NOW));
        assert_eq!(Arc::as_ptr(&roster.0), address);
        assert_eq!(roster.admissions_since(digest), Some(vec![record]));
        n_copies += usize::from(!roster.reserved_names().extends(&names));
    }
    assert_eq!(n_copies, 3);
    let evaluated = Roster::new(roster.id(), roster.records().cloned().collect(), NOW).unwrap();
    assert_eq!(roster.reserved_names(), evaluated.reserved_names());
}

#[test]
fn admissions_are_known_across_steps_until_a_removal() {
    let first = office();
    let third = after(&after(&first, 1, &admit(5, "five")), 1, &invite(50, Some("six"), None));
    assert_eq!(third.admissions_since(first.digest()).unwrap().len(), 2);
    assert_eq!(third.admissions_since(third.digest()), Some(Vec::new()));
    assert_eq!(third.admissions_since([0; 8]), None);
    let fifth = after(&after(&third, 1, &revoke(5)), 1, &admit(7, "seven"));
    assert_eq!(fifth.admissions_since(third.digest()), None);
}
