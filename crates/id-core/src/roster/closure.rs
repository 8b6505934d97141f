//! Decides what a revocation removes, and which invitations it closes.
//!
//! A revoked machine may still hold the keys of invitations that it has made, and of expired ones,
//! for which it could backdate a join. The record that closes an invitation lists the users that
//! stay members, and so expels all other users. Only a node with a current copy of the roster knows
//! all users, and may sign that record. A node with a stale copy marks the invitation as *closing*
//! instead. Its clock may be wrong too, so it does not decide which invitations have expired: it
//! *requests* that a node with a current copy closes them.

use std::collections::BTreeSet;

use id_proto::{
    Keyring,
    iroh_base::{PublicKey, SecretKey},
    roster::{RecordAction, RecordHash, RosterChange, SignedRecord},
};

use super::{Invite, InviteState, Roster, RosterRefusal, changes::in_chunks, state::CLOSING};

/// Whether a copy of the roster has all joins that the network has accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Currency {
    #[default]
    MayBeStale,
    Current,
}

impl Roster {
    /// Returns the invitations that a revocation of `keys` closes, although it does not name them.
    pub fn closed_with(
        &self,
        keys: &[PublicKey],
        now: u64,
    ) -> impl Iterator<Item = (&PublicKey, &Invite)> {
        self.invitations().iter().filter(move |(key, it)| match it.state(now) {
            _ if keys.contains(key) => false,
            InviteState::Open => keys.contains(&it.by),
            InviteState::Expired => true,
            InviteState::Used | InviteState::Revoked => it.is_closing(),
        })
    }

    /// Returns the nodes that are revoked with the invitations `keys`. A user that has moved on to
    /// another reusable invitation stays.
    pub fn removed_with(&self, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
        let removed = |invite: &Invite, user: &PublicKey| {
            !self.reusable().any(|(key, other)| {
                !keys.contains(key)
                    && other.created > invite.created
                    && other.users.contains(user)
                    && other.refusal(user).is_none()
            })
        };
        let named = keys.iter().filter_map(|key| self.invitations().get(key));
        named
            .flat_map(|it| it.users.iter().filter(move |user| removed(it, user)))
            .copied()
            .collect()
    }

    pub(super) fn revocations(
        &self,
        currency: Currency,
        keys: &[PublicKey],
        with_members: bool,
        me: PublicKey,
        now: u64,
    ) -> Result<Vec<RecordAction>, RosterRefusal> {
        if keys.contains(&me) {
            return Err(RosterRefusal::SelfRemoval);
        }
        // Revoking a single-use invitation is meant to remove its one user, so only reusable
        // invitations keep their users.
        let keeps_users = |key: &&PublicKey| {
            !with_members && self.invitations().get(*key).is_some_and(|it| it.lease_secs.is_some())
        };
        let exposed = self.closed_with(keys, now).map(|(key, _)| key);
        let mut closed: BTreeSet<_> =
            exposed.chain(keys.iter().filter(keeps_users)).copied().collect();
        let mut revoked: BTreeSet<_> = keys.iter().filter(|it| !keeps_users(it)).copied().collect();
        if with_members {
            revoked.extend(self.removed_with(keys).into_iter().filter(|it| *it != me));
        }
        let (mut requests_closure, mut answered) = (false, Vec::new());
        match currency {
            Currency::Current => {
                revoked.append(&mut closed);
                answered.extend(self.open_requests());
            }
            Currency::MayBeStale => {
                let is_only_expired = |key: &PublicKey| {
                    let invite = &self.invitations()[key];
                    !keys.contains(key) && !keys.contains(&invite.by) && !invite.is_closing()
                };
                requests_closure = closed.extract_if(.., is_only_expired).count() > 0;
                // The network may still have members of an invitation that this copy has dropped.
                for record in self.shelved() {
                    let RecordAction::Invite { key, lease_secs, .. } = record.action else {
                        continue;
                    };
                    closed.extend(keys.contains(&record.author).then_some(key));
                    requests_closure |= lease_secs.is_some();
                }
            }
        }
        let revoke = |key: &PublicKey| {
            let users = self.invitations().get(key).into_iter().flat_map(|it| &it.users);
            let users = users.map(|node| *node.as_bytes());
            let kept = users.chain(self.valid_records_of(*key).map(SignedRecord::hash)).collect();
            in_chunks(kept, |kept| RecordAction::Revoke { key: *key, kept })
        };
        let mut actions: Vec<_> = revoked.difference(self.revoked()).flat_map(revoke).collect();
        closed.retain(|key| {
            !self.revoked().contains(key)
                && !self.invitations().get(key).is_some_and(Invite::is_closing)
        });
        let mark = |kept| RecordAction::Revoke { key: *CLOSING, kept };
        let marked: Vec<_> = closed.iter().map(|key| *key.as_bytes()).chain(answered).collect();
        if !marked.is_empty() {
            actions.extend(in_chunks(marked, mark));
        }
        actions.extend(requests_closure.then(|| mark(Vec::new())));
        Ok(actions)
    }

    /// Returns the hashes of the requests to close expired invitations that no operator has
    /// answered.
    fn open_requests(&self) -> impl Iterator<Item = RecordHash> {
        self.0.state.closure_requests.difference(&self.0.state.contested).copied()
    }

    /// Returns the valid records of `operator`. They include invitations that this copy has dropped
    /// as expired, since their members may still be running.
    pub(super) fn valid_records_of(
        &self,
        operator: PublicKey,
    ) -> impl Iterator<Item = &SignedRecord> {
        let authority = &self.0.state.authority;
        let records = authority.is_ranked(&operator).then(|| self.records().chain(self.shelved()));
        let records = records.into_iter().flatten();
        records.filter(move |it| it.author == operator && authority.counts(it))
    }

    /// Returns the number of invitations that are marked as closing.
    pub(crate) fn n_closing(&self) -> usize {
        self.invitations().values().filter(|it| it.is_closing()).count()
    }

    /// Returns whether `keyring` was signed after the invitation `key` was revoked or marked.
    pub(super) fn is_revoked_in(&self, keyring: &Keyring, key: &PublicKey) -> bool {
        // A keyring's version is the time of its signature, in milliseconds.
        let marked_at = self.invitations().get(key).and_then(|it| it.marked_at);
        keyring.excluded.contains(key)
            || keyring.excluded.contains(&*CLOSING)
                && marked_at.is_some_and(|at| keyring.version / 1000 >= at)
    }

    /// Returns whether an operator has yet to close an invitation.
    pub(crate) fn has_closing(&self) -> bool {
        self.revoked().contains(&*CLOSING)
            && (self.open_requests().next().is_some()
                || self.invitations().values().any(Invite::is_closing))
    }

    /// Closes the invitations that are marked as closing or have expired, if a stale copy has asked
    /// for that and `key` is an operator's identity. This copy must be current. Returns whether it
    /// has changed.
    pub(crate) fn finish_closing(&mut self, key: &SecretKey, now: u64) -> bool {
        let change = RosterChange::Revoke { keys: Vec::new(), with_members: false };
        self.has_closing() && self.apply(&change, key, now).is_ok()
    }
}
