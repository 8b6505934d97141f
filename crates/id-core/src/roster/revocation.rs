//! Revocations as evidence: the records that prove one to the revoked node, and the keyring that
//! shows which ones a roster lacks.

use std::collections::BTreeSet;

use id_proto::{
    Keyring,
    iroh_base::PublicKey,
    roster::{RecordAction, RosterChange, SignedRecord},
};

use super::{Roster, state::marker};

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

    /// Returns the changes that repeat the removals which `keyring` lists, and of which this roster
    /// has no record. A void record counts as one.
    pub(crate) fn removals_missed_from(&self, keyring: &Keyring) -> Vec<RosterChange> {
        let (state, origin) = (&self.0.state, self.origin());
        let signer =
            if keyring.operator == origin.signer { &origin.founder } else { &keyring.operator };
        let is_known = |key: &&PublicKey| {
            self.revoked().contains(*key) || state.contested.contains(key.as_bytes())
        };
        let missed = keyring.excluded.difference(self.exclusions()).filter(|it| !is_known(it));
        let mut keys: BTreeSet<_> = missed.copied().collect();
        if keys.is_empty() || state.authority.is_removed(signer) {
            return Vec::new();
        }
        let demoted = state.authority.ranks.keys().filter(|it| keys.remove(&marker([*it])));
        let demoted = demoted.filter(|it| !state.authority.is_removed(it));
        let mut changes: Vec<_> = demoted.copied().map(RosterChange::RemoveOperator).collect();
        if !keys.is_empty() {
            changes.push(RosterChange::Revoke {
                keys: keys.into_iter().collect(),
                with_members: false,
            });
        }
        changes
    }

    /// Returns this roster with `records`, which are signed for it, if `node` is then revoked.
    pub fn revoking(&self, node: &PublicKey, records: Vec<SignedRecord>, now: u64) -> Option<Self> {
        let mut roster = self.clone();
        roster.merge(records, now);
        roster.revoked().contains(node).then_some(roster)
    }
}
