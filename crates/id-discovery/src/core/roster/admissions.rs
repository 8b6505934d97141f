//! The records that only let nodes in. They need no keyring, so neighbours push them to each other.

use std::{collections::VecDeque, sync::Arc};

use id_proto::roster::{Digest, RecordAction, SignedRecord};

use super::Roster;

/// Maximum number of seconds for which another member's renewal stays unsaved. Origin: a guess; a
/// node that crashes pulls the renewals again.
const MAX_UNSAVED: u64 = 600;
/// Any other admission stays unsaved for a second for each of these bytes of the roster. A save writes
/// the whole file, so this bounds the writes while a fleet starts. The sponsor has saved the record.
/// Origin: a guess; up to 280 members, nothing waits.
const SAVED_PER_SEC: u64 = 64 * 1024;
/// Number of changes that are remembered. Origin: a merge, and the three that may follow from it, twice.
const MAX_STEPS: usize = 8;

/// The last changes of a roster, the newest first: the digest before each, and its new records unless it
/// was more than admissions. They spare a reader the comparison with an earlier copy.
#[derive(Debug, Clone, Default)]
pub(super) struct Steps(VecDeque<(Digest, Option<Vec<SignedRecord>>)>);

impl Steps {
    pub(super) fn push(&mut self, before: Digest, admissions: Option<Vec<SignedRecord>>) {
        self.0.truncate(MAX_STEPS - 1);
        self.0.push_front((before, admissions));
    }
}

fn is_admission(record: &SignedRecord) -> bool {
    use RecordAction::{Admit, Invite, Join};
    matches!(record.action, Admit { .. } | Invite { .. } | Join { .. })
}

impl Roster {
    /// Returns the records that were added since the roster had the digest `earlier`, unless that is
    /// long ago, or the change is more than admissions.
    pub(crate) fn admissions_since(&self, earlier: Digest) -> Option<Vec<SignedRecord>> {
        let (mut steps, mut digest, mut new) = (self.0.steps.0.iter(), self.digest(), Vec::new());
        while digest != earlier {
            let (before, admissions) = steps.next()?;
            new.extend(admissions.iter().flatten().filter(|it| self.contains(&it.hash())).cloned());
            digest = admissions.as_ref().map(|_| *before)?;
        }
        Some(new)
    }

    /// Takes over the steps of `old`, from which this roster was rebuilt, and adds that step.
    pub(super) fn record_step_from(&mut self, old: &Self) {
        let mut steps = old.0.steps.clone();
        if old.digest() != self.digest() {
            let new: Vec<_> =
                self.records().filter(|it| !old.contains(&it.hash())).cloned().collect();
            let are_admissions =
                self.exclusions() == old.exclusions() && new.iter().all(is_admission);
            steps.push(old.digest(), are_admissions.then_some(new));
        }
        Arc::make_mut(&mut self.0).steps = steps;
    }

    /// Verifies the unknown ones of the `encoded` admissions, up to the first invalid one.
    pub(crate) fn verify_admissions(&self, encoded: &[Vec<u8>]) -> Vec<SignedRecord> {
        let new = encoded.iter().filter(|it| !self.contains(&SignedRecord::hash_of(it)));
        new.map_while(|it| SignedRecord::decode(self.id(), it).ok().filter(is_admission)).collect()
    }

    /// Returns when a new record has to be on disk. A renewal can wait while the saved lease lasts.
    pub(crate) fn save_deadline(&self, record: &SignedRecord, now: u64) -> u64 {
        let soon = now + self.size() as u64 / SAVED_PER_SEC;
        let RecordAction::Join { voucher, .. } = &record.action else { return soon };
        let member = self.member(&record.author, now);
        let end = member.filter(|it| it.invitation == Some(voucher.invitation()));
        end.and_then(|it| it.expires).map_or(soon, |end| now + MAX_UNSAVED.min((end - now) / 2))
    }
}
