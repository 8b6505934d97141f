//! Verifies signatures, within the [budgets](super::budgets) for forgeries.

use std::time::Duration;

use id_proto::{Signed, Statement, Unverified};

use super::{
    Table,
    budgets::{Budget, Budgets},
};
use crate::membership::{Refusal, event::Provenance};

impl Budgets {
    /// Verifies a signature, unless the sender has exhausted its budget for bad signatures.
    pub(in crate::membership) fn verify<T: Statement + Clone + 'static>(
        &mut self,
        statement: Unverified<T>,
        via: Provenance,
        table: &Table,
        now: Duration,
    ) -> Result<Signed<T>, Refusal> {
        #[cfg(test)]
        let verify = super::decode_cache::verify;
        #[cfg(not(test))]
        let verify = Unverified::verify;
        let author = statement.claimed().author();
        let is_known = table.contains(&author) || table.is_protected(&author);
        let (by, budget) = match via {
            Provenance::Gossip(by) if is_known => (by, Budget::ForgedKnown),
            Provenance::Gossip(by) => (by, Budget::ForgedStranger),
            Provenance::Synced(by) | Provenance::Imported(by) => (by, Budget::ForgedResponse),
            // A dial has one response, and it comes from its author.
            Provenance::Dialled => return verify(statement).map_err(|_| Refusal::BadSignature),
        };
        if !self.has(&by, budget, now) {
            return Err(Refusal::SignatureBudget);
        }
        verify(statement).map_err(|_| {
            self.charge(by, budget, now);
            Refusal::BadSignature
        })
    }
}
