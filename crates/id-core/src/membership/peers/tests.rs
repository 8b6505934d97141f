//! Walks every pair of state and evidence, and prints the transitions for the specification.

use std::{collections::BTreeMap, fmt::Write, sync::Arc, time::Duration};

use id_proto::{PeerState, Source};

use super::{
    Evidence, Loss, Record, RecordState, RetryPriority, SavedState, rules::Report, wait::Testimony,
};
use crate::membership::{
    Entry, Moment, Now,
    table::{DialEnd, Dialled},
    tests::fixture::{Peer, UNIX_START, secs},
};

const NOW: Duration = secs(5);

fn entry() -> Arc<Entry> {
    let (mut peer, now) = (Peer::new(1), Now { mono: secs(0), unix: UNIX_START });
    Arc::new(Entry::new(peer.announce(now), Source::Gossip, peer.id(), Moment::at(secs(0))))
}

fn leave(seq: u64) -> Evidence {
    Evidence::Leave(Peer { seq, ..Peer::new(1) }.leave(Now { mono: NOW, unix: UNIX_START }))
}

fn saved(state: impl Into<SavedState>) -> Evidence {
    Evidence::Saved { entry: entry(), state: state.into(), since: Moment::at(secs(0)) }
}

fn disappearance() -> Evidence {
    let loss = Loss { priority: RetryPriority::Member, since: NOW, n_nodes: 5, jitter: 0.5 };
    Evidence::Disappearance(entry(), loss)
}

/// Returns the name of a piece of evidence in the specification, and the next one. The match is
/// exhaustive, so a new kind must be added to this chain.
fn name_and_next(evidence: &Evidence) -> (String, Option<Evidence>) {
    use Evidence::*;
    let at = Moment::at(NOW);
    let (name, next) = match evidence {
        Saved { state, .. } => {
            let next = match state {
                SavedState::Present => saved(PeerState::OutOfReach),
                SavedState::Gone(PeerState::OutOfReach) => saved(SavedState::Unverified),
                SavedState::Unverified => saved(PeerState::Lost),
                SavedState::Gone(PeerState::Lost) => saved(PeerState::Replaced),
                SavedState::Gone(PeerState::Replaced) => saved(PeerState::Left),
                SavedState::Gone(PeerState::Left) => saved(PeerState::Revoked),
                SavedState::Gone(_) => Announcement,
            };
            return (format!("saved as `{}`", state.name()), Some(next));
        }
        Announcement => ("announcement", SignOfLife),
        SignOfLife => ("sign of life", Suspicion(at)),
        Suspicion(_) => ("suspicion", Acquittal),
        Acquittal => ("acquittal", Silence),
        Silence => ("silence", leave(200)),
        Leave(_) => ("leave", Revocation),
        Revocation => ("revocation", Expulsion),
        Expulsion => ("expulsion", Isolation(at)),
        Isolation(_) => ("isolation", Omission),
        Omission => ("omission", Successor),
        Successor => ("successor", Expiry),
        Expiry => ("expiry", Extension),
        Extension => ("extension", Eviction),
        Eviction => ("eviction", Dismissal),
        Dismissal => ("dismissal", Update),
        Update => ("update", Reconnection),
        Reconnection => ("reconnection", Mention),
        Mention => ("mention", Testimony(self::Testimony::Gone)),
        Testimony(_) => ("testimony", EndOfWait),
        EndOfWait => ("end of the wait", disappearance()),
        Disappearance(..) => ("disappearance", NextRedial { at: NOW, is_counted: true }),
        NextRedial { .. } => ("redial", FailedDial(Dialled { at, end: DialEnd::OtherNetwork })),
        FailedDial(_) => ("failed dial", EndOfRedials),
        EndOfRedials => ("end of the redials", PossibleLeave),
        PossibleLeave => ("possible leave", Recall),
        Recall => return ("recall".to_owned(), None),
    };
    (name.to_owned(), Some(next))
}

fn all_evidence() -> Vec<Evidence> {
    std::iter::successors(Some(saved(PeerState::Here)), |it| name_and_next(it).1).collect()
}

fn after(record: &Record, evidence: &Evidence) -> Record {
    let mut record = record.clone();
    record.apply(evidence.clone(), None, NOW);
    record
}

/// Returns a record for each reachable combination of a state and the fields that are set.
fn all_records() -> Vec<Record> {
    let key = |it: &Record| {
        let fields = [it.doubted_at().is_some(), it.leave().is_some(), it.wait().is_some()];
        (it.state(), fields, it.redial().is_some(), it.recalls().is_wanted())
    };
    let (mut open, mut found) = (vec![Record::new(RecordState::Unknown, entry())], BTreeMap::new());
    let all = all_evidence();
    while let Some(record) = open.pop() {
        found.entry(key(&record)).or_insert_with(|| {
            open.extend(all.iter().map(|it| after(&record, it)));
            record
        });
    }
    found.into_values().collect()
}

fn is_present(state: RecordState) -> bool {
    state.shown().is_some_and(PeerState::is_present)
}

#[test]
fn every_pair_of_state_and_evidence_keeps_the_rules() {
    use Evidence::*;
    let (records, all) = (all_records(), all_evidence());
    assert!(RecordState::ALL.iter().all(|state| records.iter().any(|it| it.state() == *state)));
    for (record, evidence) in records.iter().flat_map(|it| all.iter().map(move |ev| (it, ev))) {
        let next = after(record, evidence);
        let (from, to) = (record.state(), next.state());
        let check = |holds: bool, rule: &str| {
            assert!(holds, "{rule}: {from:?} and {} give {to:?}", name_and_next(evidence).0);
        };
        let is_suspect = next.doubted_at().is_some();
        let listed = from.after(evidence);
        let listed = if is_suspect { listed.after(&Suspicion(Moment::at(NOW))) } else { listed };
        check(to == listed, "the record follows the table");
        check(after(&next, evidence).state() == to, "repeated evidence changes nothing");
        check(
            from.is_listed() || !to.is_listed() || matches!(evidence, Announcement),
            "only the peer's own announcement lists it",
        );
        let removes = matches!(evidence, Silence | Leave(_) | Revocation | Expulsion | Eviction);
        check(!from.is_listed() || to.is_listed() != removes, "exactly the removals unlist a peer");
        check(
            to.shown() != Some(PeerState::Left)
                || from.shown() == to.shown()
                || matches!(evidence, Leave(_) | Saved { .. }),
            "only the peer's own signature makes it left",
        );
        check(!from.is_excused() || !to.is_missing(), "an excused peer does not become missing");
        check(
            from != RecordState::Unverified || !to.is_gone() && !to.is_retired(),
            "a peer that may be invented is never shown as gone",
        );
        check(
            next.wait().is_none() || !is_present(to) && !to.is_excused(),
            "nobody waits for a peer that is present or excused",
        );
        check(
            to == RecordState::OutOfReach || is_suspect == (to == RecordState::Suspected),
            "only suspects are in doubt",
        );
        check(
            !next.recalls().is_wanted() || to == RecordState::Lost,
            "only lost peers are recalled",
        );
        check(
            !matches!(evidence, Revocation | Dismissal) || next.redial().is_none(),
            "a denied or dropped peer is not redialled",
        );
        check(next.absent().is_some() == (to.is_gone() || to.is_retired()), "the lists agree");
    }
}

#[test]
fn events_reproduce_the_state_that_applications_see() {
    let pairs = RecordState::ALL.into_iter().flat_map(|from| RecordState::ALL.map(|to| (from, to)));
    for (from, to) in pairs {
        let listed = |state: RecordState| state.shown().filter(|it| it.is_present());
        let replayed = from.reports(to).iter().fold(listed(from), |shown, report| match report {
            Report::Up if shown.is_none() => Some(PeerState::Here),
            Report::Back if shown != Some(PeerState::Here) => Some(PeerState::Here),
            Report::Suspect if shown == Some(PeerState::Here) => Some(PeerState::Suspected),
            Report::Lost if shown.is_some() => None,
            Report::Left if shown.is_some() || from.is_missing() => None,
            _ => panic!("{report:?} is needless between {from:?} and {to:?}"),
        });
        assert_eq!(replayed, listed(to), "from {from:?} to {to:?}");
    }
}

#[test]
fn leave_of_an_earlier_run_explains_no_absence() {
    for record in all_records().iter().filter(|it| !it.state().is_listed()) {
        let next = after(record, &leave(1));
        assert_eq!((next.state(), next.wait()), (record.state(), record.wait()));
        assert_eq!(next.search().is_some(), record.search().is_some());
    }
}

/// An isolated node has a record for each of up to 65,536 peers.
#[test]
#[cfg(target_pointer_width = "64")]
fn record_stays_small() {
    assert!(size_of::<Record>() <= 192, "{}", size_of::<Record>());
}

mod reference {
    use super::*;

    fn words(value: impl std::fmt::Debug) -> String {
        format!("{value:?}").replace("OutOfReach", "out of reach").to_lowercase()
    }

    #[test]
    fn specification_has_the_transitions() {
        let mut text =
            "\n| evidence | in state | next state | event |\n|---|---|---|---|\n".to_owned();
        for evidence in all_evidence() {
            let mut rows = BTreeMap::<_, Vec<_>>::new();
            for from in RecordState::ALL {
                let to = from.after(&evidence);
                if to != from {
                    rows.entry((to, from.reports(to))).or_default().push(words(from));
                }
            }
            let mut name = name_and_next(&evidence).0;
            for ((to, reports), from) in rows {
                let events: Vec<_> = reports.iter().map(|it| format!("`{}`", words(it))).collect();
                let (name, from) = (std::mem::take(&mut name), from.join(", "));
                let row = [name, from, words(to), events.join(", ")].join(" | ");
                writeln!(text, "{}", format!("| {row} |").replace("  ", " ")).unwrap();
            }
        }
        id_harness::manual::check_generated("../internals/peer-records.md", &text);
    }
}
