//! The records that prove a node's revocation to the node itself.

use std::collections::BTreeSet;

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, SignedRecord},
};

use super::Roster;

impl Roster {
    /// Returns a revocation of `node` that counts.
    pub(crate) fn revocation_of(&self, node: &PublicKey) -> Option<&SignedRecord> {
        self.records().find(|it| {
            matches!(&it.action, RecordAction::Revoke { key, .. } if key == node)
                && self.0.state.authority.counts(it)
        })
    }

    /// Returns that revocation and the appointments behind its author, which `node` may have missed.
    pub(crate) fn proof_of_revocation(&self, node: &PublicKey) -> Option<Vec<SignedRecord>> {
        let mut proof = vec![self.revocation_of(node)?.clone()];
        let (mut seen, mut next) = (BTreeSet::from([self.origin().founder]), 0);
        while let Some(author) = proof.get(next).map(|it| it.author) {
            let appoints = |it: &&SignedRecord| {
                it.action == RecordAction::AddOperator { node: author }
                    && self.0.state.authority.counts(it)
            };
            if seen.insert(author) {
                proof.extend(self.records().filter(appoints).cloned());
            }
            next += 1;
        }
        Some(proof)
    }

    /// Returns this roster with `records`, which are signed for it, if `node` is then revoked.
    pub(crate) fn revoking(
        &self,
        node: &PublicKey,
        records: Vec<SignedRecord>,
        now: u64,
    ) -> Option<Self> {
        let mut roster = self.clone();
        roster.merge(records, now);
        roster.revoked().contains(node).then_some(roster)
    }
}
