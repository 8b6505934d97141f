//! Decides which received keyrings are accepted, whatever their sender, and hands received records
//! to the roster.
//!
//! The keyring that includes more revocations wins, and otherwise the newer one. A valid keyring
//! that can neither replace ours nor be ignored is kept as a *rival*, until an operator's node
//! merges the two.

use std::collections::BTreeSet;

use id_proto::{
    Keyring, SecretState, SignedKeyring,
    iroh_base::PublicKey,
    limits::MAX_SYNC_KEYRINGS,
    roster::{RosterChange, RosterId, SignedRecord, SyncResponse},
};

use super::Secrets;
use crate::roster::{Roster, Via};

/// The treatment of a received keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Adopt,
    Rival,
    Ignore,
}

impl Secrets {
    /// Merges the response to a pull from `peer`. Returns whether anything changed. `now` is the
    /// Unix time in seconds.
    ///
    /// With a roster, keyrings are accepted only together with the sender's records. Every holder
    /// of a secret then knows the revocations that its signer knew.
    pub(crate) fn merge_from(
        &mut self,
        peer: &PublicKey,
        response: SyncResponse,
        now: u64,
    ) -> bool {
        // The peer may have been revoked while the request was in flight.
        if self.is_revoked(peer) {
            return false;
        }
        let before = (self.summary(), self.revoking.is_some());
        let SyncResponse { summary, operators, records, keyrings, .. } = response;
        let via = Via::Pull(peer, keyrings.first().filter(|it| self.is_valid(it)).map(|it| &**it));
        match (&mut self.roster, summary.roster) {
            (Some(roster), theirs) if theirs != Some(roster.id()) => return false,
            (Some(_), _) if operators.is_empty() && keyrings.is_empty() => {
                self.review_revocation(records, now);
            }
            (Some(roster), _) => self.is_unsaved |= roster.receive(records, via, now),
            (None, Some(id)) => self.offer_roster(id, records, keyrings.first(), now),
            (None, None) => {}
        }
        let is_taken =
            |it: &&SignedKeyring| self.yields_to(it, &operators) || self.is_from_operator(it, peer);
        if let Some(theirs) = keyrings.first().filter(is_taken) {
            self.set(theirs.clone());
        }
        // The sender's keyrings lack those removals too.
        if self.lost_removals.is_empty() {
            self.merge_keyrings(keyrings);
        }
        self.review_revocation(Vec::new(), now);
        self.lacks_roster = self.roster.is_none() && summary.roster.is_some();
        (self.summary(), self.revoking.is_some()) != before
    }

    /// Adopts the best of `keyrings`, and keeps the rivals.
    pub(crate) fn merge_keyrings(&mut self, keyrings: Vec<SignedKeyring>) {
        keyrings.into_iter().for_each(|keyring| self.consider(keyring));
        self.review_rivals();
    }

    /// Merges the admissions that the neighbour `peer` has pushed. Returns whether the roster
    /// changed.
    pub(crate) fn merge_admissions(
        &mut self,
        peer: &PublicKey,
        encoded: &[Vec<u8>],
        now: u64,
    ) -> bool {
        let Some(roster) = &mut self.roster else { return false };
        let records = roster.verify_admissions(encoded);
        let deadline = records.iter().map(|it| roster.save_deadline(it, now)).min();
        if !roster.receive(records, Via::Push(peer), now) {
            return false;
        }
        self.save_at = self.save_at.into_iter().chain(deadline).min();
        self.review_rivals();
        self.review_revocation(Vec::new(), now);
        true
    }

    /// Accepts a roster that a trusted operator has founded in this network, or that this node has
    /// lost.
    fn offer_roster(
        &mut self,
        id: RosterId,
        records: Vec<SignedRecord>,
        keyring: Option<&SignedKeyring>,
        now: u64,
    ) {
        let is_acceptable = |roster: &Roster| {
            let origin = roster.origin();
            // A node that was invited after a rotation never had the founding secret. It recognises
            // the roster by an operator's keyring that contains a secret it knows.
            let descends = |keyring: &SignedKeyring| {
                let networks = keyring.networks().unwrap_or_default();
                roster.may_sign(&keyring.operator)
                    && networks.iter().any(|(it, _)| self.has_held_secret(it.tag()))
            };
            let was_own = self.admission.as_ref().is_some_and(|it| it.roster == id);
            // A node that has also lost its keyring requires a known secret, since nothing else
            // shows that the sender is not a revoked machine.
            let is_known =
                self.has_held_secret(origin.network) || was_own && self.keyring.is_some();
            (was_own || self.trusts(&origin.signer))
                && origin.topic == self.configured.used.topic()
                && (is_known || keyring.is_some_and(descends))
        };
        let Some(roster) = Roster::new(id, records, now).filter(is_acceptable) else { return };
        // A stale copy of a lost roster would undo the removals that this node has saved. The node
        // waits for a better copy. An operator signs them again instead, since no other node may
        // have received them.
        let missed = self.removals_missed_by(&roster, keyring);
        let is_operator = roster.operators().contains(&self.me)
            && !missed.contains(&RosterChange::RemoveOperator(self.me));
        if missed.is_empty() || is_operator {
            (self.roster, self.lost_removals, self.is_unsaved) = (Some(roster), missed, true);
        }
    }

    /// Returns the removals in this node's keyring that a peer's copy of its lost roster lacks.
    /// `theirs` is the peer's keyring.
    fn removals_missed_by(
        &self,
        roster: &Roster,
        theirs: Option<&SignedKeyring>,
    ) -> Vec<RosterChange> {
        let Some(own) = self.keyring.as_ref().filter(|_| self.has_lost_roster()) else {
            return Vec::new();
        };
        // The signer of a later keyring knew these removals, and has found them void.
        let is_later = |it: &SignedKeyring| {
            it.version > own.version
                && roster.may_sign(&it.operator)
                && own.used().is_some_and(|secret| has(it, secret))
        };
        match theirs.is_some_and(is_later) {
            true => Vec::new(),
            false => roster.removals_missed_from(own),
        }
    }

    /// Returns whether this node should replace a keyring that it has signed by the peer's keyring,
    /// `theirs`. That can be necessary if this node's key is not in `followed`, the operator keys
    /// that the peer trusts. The node would otherwise stay in a network of its own.
    fn yields_to(&self, theirs: &SignedKeyring, followed: &BTreeSet<PublicKey>) -> bool {
        let is_unfollowed = |own: &&SignedKeyring| {
            Some(own.operator) == self.own_key && !followed.contains(&own.operator)
        };
        let Some(own) = self.keyring.as_ref().filter(is_unfollowed) else { return false };
        self.roster.is_none()
            && theirs.operator != own.operator
            && self.is_valid(theirs)
            && own.excluded.is_subset(&theirs.excluded)
            && own.secrets[own.n_stolen..].iter().any(|it| has(theirs, &it.secret))
    }

    /// Returns whether this node has lost its keyring, and `peer` is an operator whose keyring,
    /// `theirs`, lists all known removals. A keyring holds only the latest secrets, so it may be
    /// current although it lacks the one that this node has saved.
    fn is_from_operator(&self, theirs: &SignedKeyring, peer: &PublicKey) -> bool {
        let is_current =
            |it: &Roster| it.operators().contains(peer) && theirs.excluded == *it.exclusions();
        self.keyring.is_none()
            && self.is_valid(theirs)
            && self.roster.as_ref().is_some_and(is_current)
    }

    fn is_valid(&self, keyring: &Keyring) -> bool {
        keyring.topic == self.configured.used.topic()
            && self.trusts(&keyring.operator)
            && !keyring.excluded.contains(&self.me)
    }

    fn consider(&mut self, keyring: SignedKeyring) {
        match self.judge(&keyring) {
            Treatment::Adopt => self.set(keyring),
            Treatment::Rival if !self.rivals.contains(&keyring) => self.rivals.push(keyring),
            Treatment::Rival | Treatment::Ignore => {}
        }
    }

    /// Judges the rivals again after a change, and keeps the newest ones.
    pub(super) fn review_rivals(&mut self) {
        std::mem::take(&mut self.rivals).into_iter().for_each(|rival| self.consider(rival));
        let mut rivals = std::mem::take(&mut self.rivals);
        rivals.retain(|rival| self.judge(rival) == Treatment::Rival);
        rivals.sort_by(|one, other| age(other).cmp(&age(one)));
        rivals.truncate(MAX_SYNC_KEYRINGS - 1);
        self.rivals = rivals;
    }

    fn judge(&self, new: &SignedKeyring) -> Treatment {
        match (&self.keyring, &self.roster) {
            (own, _) if !self.is_valid(new) || own.as_ref() == Some(new) => Treatment::Ignore,
            (Some(own), Some(roster)) => judge_by_roster(new, own, roster),
            (Some(own), None) => judge_by_lists(new, own),
            // The saved secret is known to be outdated, and the node serves no peer with it.
            (None, Some(_)) if self.is_behind => Treatment::Adopt,
            // Any other keyring may be older than the secret in use, and lead back to a revoked one.
            (None, _) if has(new, &self.used().invitation().secret) => Treatment::Adopt,
            (None, _) => Treatment::Ignore,
        }
    }
}

/// Prefers a keyring by a current operator, and then one that knows all removals.
fn judge_by_roster(new: &SignedKeyring, own: &SignedKeyring, roster: &Roster) -> Treatment {
    let rank = |it: &Keyring| (roster.may_sign(&it.operator), it.excluded == *roster.exclusions());
    match rank(new).cmp(&rank(own)) {
        std::cmp::Ordering::Greater => Treatment::Adopt,
        std::cmp::Ordering::Less => Treatment::Ignore,
        std::cmp::Ordering::Equal => judge_by_age(new, own),
    }
}

/// Compares keyrings in a network without a roster. A keyring that lacks one of our exclusions is
/// never adopted. A keyring from another signer must also contain our secret in use or another
/// uncompromised one, because an excluded node may hold a trusted operator key too.
fn judge_by_lists(new: &SignedKeyring, own: &SignedKeyring) -> Treatment {
    let Some(shared) = own.secrets.iter().rposition(|it| has(new, &it.secret)) else {
        return Treatment::Ignore;
    };
    let descends = new.operator == own.operator
        || shared >= own.n_stolen
        || own.used().is_some_and(|used| has(new, used));
    let gains = !new.excluded.is_subset(&own.excluded);
    let loses = !own.excluded.is_subset(&new.excluded);
    let verdict = match (gains, loses) {
        (true, true) => Treatment::Rival,
        (true, false) => Treatment::Adopt,
        (false, true) => Treatment::Ignore,
        (false, false) => judge_by_age(new, own),
    };
    if verdict == Treatment::Adopt && !descends { Treatment::Rival } else { verdict }
}

/// Prefers the newer keyring, unless it accepts a secret that the older one has removed.
fn judge_by_age(new: &SignedKeyring, own: &SignedKeyring) -> Treatment {
    let is_newer = age(new) > age(own);
    let (newer, older) = if is_newer { (new, own) } else { (own, new) };
    let is_removed = |secret: &str| {
        older.secrets.iter().any(|it| it.secret == secret && it.state == SecretState::Removed)
    };
    let mut live = newer.secrets.iter().filter(|it| it.state != SecretState::Removed);
    match (live.any(|it| is_removed(&it.secret)), is_newer) {
        (true, _) => Treatment::Rival,
        (false, true) => Treatment::Adopt,
        (false, false) => Treatment::Ignore,
    }
}

/// Returns a sort key that orders all keyrings, oldest first.
fn age(keyring: &SignedKeyring) -> (u64, &[u8]) {
    (keyring.version, keyring.bytes())
}

fn has(keyring: &Keyring, secret: &str) -> bool {
    keyring.secrets.iter().any(|it| it.secret == secret)
}
