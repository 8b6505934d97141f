//! Tells a revoked node of its revocation, and nothing else.
//!
//! The node keeps the notice apart from its roster. A senior operator can therefore still contest its
//! removal, and the notice lapses when later records make the revocation void.

use id_proto::{
    iroh_base::PublicKey,
    roster::{SignedRecord, Summary, SyncResponse},
};

use super::Secrets;
use crate::roster::Roster;

impl Secrets {
    /// Returns the notice for a revoked caller. It repeats the caller's digests, and names no
    /// operator, which marks it as a notice.
    pub fn revocation_notice(&self, caller: &PublicKey, theirs: Summary) -> Option<SyncResponse> {
        let roster = self.roster.as_ref().filter(|it| theirs.roster == Some(it.id()))?;
        let records = roster.proof_of_revocation(caller)?;
        Some(SyncResponse { summary: theirs, records, ..SyncResponse::default() })
    }

    /// Returns the roster together with a notice, if that revokes this node.
    pub(crate) fn revoking_roster(&self) -> Option<&Roster> {
        self.revoking.as_ref().filter(|_| self.roster.is_some())
    }

    /// Judges the kept notice and the `records` of another by the current roster.
    pub(super) fn review_revocation(&mut self, mut records: Vec<SignedRecord>, now: u64) {
        records
            .extend(self.revoking.iter().flat_map(|it| it.proof_of_revocation(&self.me)).flatten());
        let roster = self.roster.as_ref().filter(|_| !records.is_empty());
        self.revoking = roster.and_then(|it| it.revoking(&self.me, records, now));
    }
}
