//! Admissions: the `Admit`, `Invite` and `Join` records, which only add members. They need no new
//! keyring, so neighbours push them to each other.

use std::{collections::VecDeque, sync::Arc};

use id_proto::roster::{Digest, RecordAction, SignedRecord};

use super::Roster;

/// Maximum number of seconds for which another member's renewal stays unsaved. Origin: a guess; a
/// node that crashes pulls the renewals again.
const MAX_UNSAVED_SECS: u64 = 600;
/// The save of any other admission is delayed by one second for each multiple of this many bytes in
/// the roster. A save writes the whole file, so this bounds the write rate while a fleet starts.
/// The delay is safe because the sponsor has already saved the record. Origin: a guess; with up to
/// 280 members there is no delay.
const SAVE_BYTES_PER_SEC: u64 = 64 * 1024;
/// The number of changes that are remembered. Origin: one merge can cause three further changes,
/// and two such series fit.
const MAX_RECENT_CHANGES: usize = 8;

/// The last changes of a roster, the newest first. Each has the digest before the change, and the
/// new records if the change consisted only of admissions. A caller can thus find the new records
/// without comparing the roster with an earlier copy.
#[derive(Debug, Clone, Default)]
pub(super) struct RecentChanges(VecDeque<(Digest, Option<Vec<SignedRecord>>)>);

impl RecentChanges {
    pub(super) fn push(&mut self, before: Digest, admissions: Option<Vec<SignedRecord>>) {
        self.0.truncate(MAX_RECENT_CHANGES - 1);
        self.0.push_front((before, admissions));
    }
}

fn is_admission(record: &SignedRecord) -> bool {
    use RecordAction::{Admit, Invite, Join};
    matches!(record.action, Admit { .. } | Invite { .. } | Join { .. })
}

impl Roster {
    /// Returns the records that were added since the roster had the digest `earlier`. Returns
    /// `None` if that digest is no longer remembered, or if a change since then was not only
    /// admissions.
    pub(crate) fn admissions_since(&self, earlier: Digest) -> Option<Vec<SignedRecord>> {
        let (mut recent_changes, mut digest, mut new) =
            (self.0.recent_changes.0.iter(), self.digest(), Vec::new());
        while digest != earlier {
            let (before, admissions) = recent_changes.next()?;
            new.extend(admissions.iter().flatten().filter(|it| self.contains(&it.hash())).cloned());
            digest = admissions.as_ref().map(|_| *before)?;
        }
        Some(new)
    }

    /// Copies the recent changes of `old`, from which this roster was rebuilt, and adds the change
    /// from `old` to this roster.
    pub(super) fn record_change_from(&mut self, old: &Self) {
        let mut recent_changes = old.0.recent_changes.clone();
        if old.digest() != self.digest() {
            let new: Vec<_> =
                self.records().filter(|it| !old.contains(&it.hash())).cloned().collect();
            let are_admissions =
                self.exclusions() == old.exclusions() && new.iter().all(is_admission);
            recent_changes.push(old.digest(), are_admissions.then_some(new));
        }
        Arc::make_mut(&mut self.0).recent_changes = recent_changes;
    }

    /// Decodes and verifies the `encoded` admissions that the roster lacks. Stops at the first
    /// invalid one.
    pub(crate) fn verify_admissions(&self, encoded: &[Vec<u8>]) -> Vec<SignedRecord> {
        let new = encoded.iter().filter(|it| !self.contains(&SignedRecord::hash_of(it)));
        new.map_while(|it| SignedRecord::decode(self.id(), it).ok().filter(is_admission)).collect()
    }

    /// Returns the Unix time by which a new record must be on disk. A renewal can wait longer,
    /// because the previous lease is still running.
    pub(crate) fn save_deadline(&self, record: &SignedRecord, now: u64) -> u64 {
        let soon = now + self.size() as u64 / SAVE_BYTES_PER_SEC;
        let RecordAction::Join { voucher, .. } = &record.action else { return soon };
        let member = self.member(&record.author, now);
        let end = member.filter(|it| it.invitation == Some(voucher.invitation()));
        end.and_then(|it| it.expires)
            .map_or(soon, |end| now + MAX_UNSAVED_SECS.min((end - now) / 2))
    }
}
