//! The records that only let nodes in. They need no keyring, so neighbours push them to each other.

use id_proto::roster::{RecordAction, SignedRecord};

use super::Roster;

/// Maximum number of seconds for which another member's renewal stays unsaved. Origin: a guess; a
/// node that crashes pulls the renewals again.
const MAX_UNSAVED: u64 = 600;

fn is_admission(record: &SignedRecord) -> bool {
    use RecordAction::{Admit, Invite, Join};
    matches!(record.action, Admit { .. } | Invite { .. } | Join { .. })
}

impl Roster {
    /// Returns the records that `earlier` lacks, unless the change is more than admissions.
    pub(crate) fn admissions_since(&self, earlier: &Self) -> Option<Vec<SignedRecord>> {
        let new = self.records().filter(|it| !earlier.contains(&it.hash()));
        let new: Vec<_> = new.cloned().collect();
        let is_same = self.id() == earlier.id() && self.exclusions() == earlier.exclusions();
        (is_same && new.iter().all(is_admission)).then_some(new)
    }

    /// Verifies the unknown ones of the `encoded` admissions, up to the first invalid one.
    pub(crate) fn verify_admissions(&self, encoded: &[Vec<u8>]) -> Vec<SignedRecord> {
        let new = encoded.iter().filter(|it| !self.contains(&SignedRecord::hash_of(it)));
        new.map_while(|it| SignedRecord::decode(self.id(), it).ok().filter(is_admission)).collect()
    }

    /// Returns when a new record has to be on disk. A renewal can wait while the saved lease lasts.
    pub(crate) fn save_deadline(&self, record: &SignedRecord, now: u64) -> u64 {
        let RecordAction::Join { voucher, .. } = &record.action else { return now };
        let member = self.member(&record.author, now);
        let end = member.filter(|it| it.invitation == Some(voucher.invitation()));
        end.and_then(|it| it.expires).map_or(now, |end| now + MAX_UNSAVED.min((end - now) / 2))
    }
}
