//! The shortcut for newcomers must give the result of a whole evaluation.

use rand::{RngExt, seq::IndexedRandom};

use super::*;

/// Returns a record about few nodes, invitations and names, so that records often conflict.
fn random_record(roster: &Roster, rng: &mut StdRng, now: u64) -> SignedRecord {
    let (node, invitation) = (rng.random_range(2..30), rng.random_range(50..55));
    let other = id(rng.random_range(2..30));
    let names = ["web".to_owned(), with_id("WEB", &other), other.to_string()[..4].to_owned()];
    let name = names.choose(rng).cloned();
    let expires = now + HOUR;
    let action = match rng.random_range(0..20) {
        0 => RecordAction::Admit { node: id(node), name },
        1 => RecordAction::Revoke { key: id(node), kept: Vec::new() },
        2 if node < 8 => RecordAction::Revoke { key: id(invitation), kept: vec![*other] },
        3 => RecordAction::Invite { key: id(node + 60), name, expires, lease_secs: None },
        4 => return join_record(roster, invitation, node, "web", now + HOUR),
        5 => return join_record(roster, invitation, node, "web", now - 3 * HOUR),
        6 | 7 => return join_record(roster, invitation, node, &name.unwrap(), now),
        _ => return join_record(roster, rng.random_range(50..52), node, "web", now),
    };
    SignedRecord::sign(roster.id(), action, now, &key(rng.random_range(1..=3))).unwrap()
}

#[test]
fn shortcut_equals_the_evaluation() {
    // The records of operator 3 are void, and its revocations disputed.
    let mut base = after(&office(), 1, &RosterChange::RemoveOperator(id(3)));
    for (seed, lease_secs) in (50..).zip([Some(DAY), Some(3600), None, None, None]) {
        base = after(&base, 1, &invite(seed, None, lease_secs));
    }
    let mut n_shortcuts = 0;
    for seed in 0..200 {
        let (mut roster, rng, mut now) = (base.clone(), &mut StdRng::seed_from_u64(seed), NOW);
        for _ in 0..40 {
            now = now.saturating_add_signed(rng.random_range(-200..600));
            let batch = (0..rng.random_range(1..=3)).map(|_| random_record(&roster, rng, now));
            let mut new: Records = batch.map(|it| (it.hash(), it)).collect();
            new.retain(|hash, _| !roster.contains(hash));
            let short = roster.with_newcomers(&new, now);
            roster.rebuild(new, roster.0.shelf.clone(), now);
            if let Some(short) = short {
                assert_eq!(short.0.state, roster.0.state, "seed {seed}");
                assert_eq!((short.digest(), &short.0.stable), (roster.digest(), &roster.0.stable));
                assert!(short.shelved().eq(roster.shelved()), "seed {seed}");
                n_shortcuts += 1;
            }
        }
    }
    assert!(n_shortcuts > 500, "only {n_shortcuts}");
}

#[test]
fn only_new_reservations_are_checked_again() {
    let before = office();
    let moved = after(&after(&before, 1, &admit(4, "zebra")), 1, &admit(5, "laptop"));
    let new = moved.reserved_names().since(&before.reserved_names());
    let owners = ["attic", "laptop", "press", "zebra"].map(|name| new.owner(name).copied());
    assert_eq!(owners, [None, Some(id(5)), None, Some(id(4))]);
}
