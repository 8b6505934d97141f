//! The keyrings and records that a node signs: on its operator's request, or to finish a change.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Exclusion, Invitation, Keyring, KeyringSecret, Network, SecretChange, SecretState,
    SignedKeyring,
    iroh_base::{PublicKey, SecretKey},
    limits::{MAX_KEYRING_VERSION, MAX_SECRETS},
    roster::{Admission, RosterChange, SignedRecord},
};

use super::{ActiveNetworks, MAX_MEMBERS, PersistedSecrets, Refusal, Secrets};
use crate::{
    roster::{Currency, JoinRefusal, Roster, RosterRefusal},
    timings::SECRET_CHANGE,
};

/// A year in milliseconds, the unit of keyring versions.
const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;

/// The keys in a node's data directory.
#[derive(Debug, Clone)]
pub struct SigningKeys {
    /// The node's key, which signs roster records.
    pub identity: SecretKey,
    /// The key that signs keyrings if the network has no roster, or this node is its founder.
    pub operator: Option<SecretKey>,
}

impl Secrets {
    /// Changes the secrets.
    ///
    /// `known` returns the peers that this node knows in a network, including departed ones.
    /// `fresh` is a newly generated secret, and `now` the Unix time, as everywhere in this module.
    pub(crate) fn change(
        &mut self,
        change: SecretChange,
        keys: &SigningKeys,
        known: impl Fn(&Network) -> BTreeSet<PublicKey>,
        fresh: String,
        now: Duration,
    ) -> Result<(), Refusal> {
        let mut keyring = self.to_unsigned()?;
        let key = self.signing_key(keys)?;
        let has_accepted = keyring.secrets.iter().any(|it| it.state == SecretState::Accepted);
        match change {
            SecretChange::Exclude(exclusion) if self.roster.is_some() => {
                let revoked = exclusion.excluded().map_err(|_| Refusal::InvalidNodeId)?;
                let keys_revoked = revoked.into_iter().collect();
                let change = RosterChange::Revoke { keys: keys_revoked, with_members: false };
                return self.change_roster(&change, keys, fresh, now);
            }
            SecretChange::Exclude(exclusion) => {
                self.exclude(&mut keyring, &exclusion)?;
                add(&mut keyring, fresh)?;
            }
            SecretChange::Add(secret) => add(&mut keyring, secret.unwrap_or(fresh))?,
            // The node may have completed the exclusion by itself before this request arrived.
            _ if !has_accepted && keyring.n_stolen + 1 == keyring.secrets.len().max(2) => {
                return Ok(());
            }
            _ if !has_accepted => return Err(Refusal::NothingAccepted),
            // The request may be a retry.
            SecretChange::Use if !use_newest(&mut keyring) && self.keyring.is_some() => {
                return Ok(());
            }
            SecretChange::Use => {}
            SecretChange::Remove => {
                // Abandoning the new secret of an exclusion would keep the compromised one.
                if self.accepts_compromised() {
                    use_newest(&mut keyring);
                }
                remove_accepted(&mut keyring);
            }
        }
        // The peers known under a compromised secret may include the attacker.
        let is_uncompromised = |network: &&Network| {
            let Invitation { secret, .. } = network.invitation();
            !keyring.secrets[..keyring.n_stolen].iter().any(|it| it.secret == secret)
        };
        let known: Vec<_> = self.wanted().all().filter(is_uncompromised).flat_map(known).collect();
        keyring.members.extend(known);
        self.sign(keyring, &key, now)
    }

    /// Changes the roster, and replaces the secret if the change removes a member.
    pub(crate) fn change_roster(
        &mut self,
        change: &RosterChange,
        keys: &SigningKeys,
        fresh: String,
        now: Duration,
    ) -> Result<(), Refusal> {
        let n_closing = |it: &Self| it.roster.as_ref().map_or(0, Roster::n_closing);
        let (closing_before, version) = (n_closing(self), self.version());
        match (change, &mut self.roster) {
            (RosterChange::Adopt(members), None) => self.adopt_roster(members, keys, now)?,
            (_, None) => return Err(RosterRefusal::NoRoster.into()),
            (_, Some(roster)) => {
                roster.apply_as(self.currency, change, &keys.identity, now.as_secs())?;
            }
        }
        self.is_unsaved = true;
        self.review_revocation(Vec::new(), now.as_secs());
        self.review_rivals();
        // A revocation replaces the secret at once, even if this node has lost its keyring and is
        // still waiting for a member to send it again.
        let is_urgent =
            matches!(change, RosterChange::Revoke { .. } | RosterChange::RemoveOperator(_));
        self.settle_with(is_urgent, keys, || fresh.clone(), now);
        // Only the first mark ever adds an exclusion, but each needs a new secret. Running members
        // confirm it by their receipts.
        if n_closing(self) > closing_before && self.version() == version {
            self.rekey(keys, fresh, now)?;
        }
        Ok(())
    }

    /// Replaces all secrets by `fresh` in one step. As after a revocation, they count as
    /// compromised, so they serve only members from now on.
    pub(crate) fn rekey(
        &mut self,
        keys: &SigningKeys,
        fresh: String,
        now: Duration,
    ) -> Result<(), Refusal> {
        let (signer, mut keyring) = (self.signing_key(keys)?, self.to_unsigned()?);
        keyring.n_stolen = keyring.secrets.len();
        self.replace_secrets(&mut keyring, fresh);
        self.sign(keyring, &signer, now)
    }

    /// Closes the expired invitations as every revocation does, and replaces all secrets by `fresh`.
    pub(crate) fn close_and_rekey(
        &mut self,
        keys: &SigningKeys,
        fresh: String,
        now: Duration,
    ) -> Result<(), Refusal> {
        let (close, version) =
            (RosterChange::Revoke { keys: Vec::new(), with_members: false }, self.version());
        self.change_roster(&close, keys, fresh.clone(), now)?;
        if self.version() == version { self.rekey(keys, fresh, now) } else { Ok(()) }
    }

    /// Uses the keyring's newest secret, and removes all others.
    pub(crate) fn finish_change(
        &mut self,
        keys: &SigningKeys,
        now: Duration,
    ) -> Result<(), Refusal> {
        let signer = self.signing_key(keys)?;
        let mut keyring = self.keyring.as_deref().cloned().ok_or(Refusal::NothingAccepted)?;
        use_newest(&mut keyring);
        remove_accepted(&mut keyring);
        self.sign(keyring, &signer, now)
    }

    /// Founds `network` with a roster, in which this node is the only member and has `name`.
    pub fn found(
        network: Network,
        keys: &SigningKeys,
        name: Option<String>,
        now: Duration,
    ) -> Result<Self, Refusal> {
        let (me, trusted) = (keys.identity.public(), keys.operator.iter().map(SecretKey::public));
        let configured = ActiveNetworks { used: network, accepted: Vec::new() };
        let mut secrets = Self::new(me, configured, trusted.collect(), PersistedSecrets::default());
        secrets.adopt_roster(&[(me, name)], keys, now)?;
        secrets.update_admission();
        Ok(secrets)
    }

    /// Founds a roster that admits `members` and keeps the keyring's exclusions. The secret stays.
    fn adopt_roster(
        &mut self,
        members: &[Admission],
        keys: &SigningKeys,
        now: Duration,
    ) -> Result<(), Refusal> {
        let (keyring, signer) = (self.to_unsigned()?, self.signing_key(keys)?);
        let founded = Roster::found(&self.wanted().used, self.me, &signer, now.as_secs());
        let mut roster = founded.map_err(|_| Refusal::InvalidSecret)?;
        let excluded = self.keyring.iter().chain(&self.rivals).flat_map(|it| &it.excluded);
        let revoke =
            RosterChange::Revoke { keys: excluded.copied().collect(), with_members: false };
        for change in [revoke, RosterChange::Admit(members.to_vec())] {
            roster.apply(&change, &keys.identity, now.as_secs())?;
        }
        self.roster = Some(roster);
        self.sign(keyring, &signer, now)
    }

    /// Admits the caller if `record` is its valid use of an open invitation.
    pub(crate) fn sponsor(
        &mut self,
        caller: &PublicKey,
        record: &[u8],
        now: Duration,
    ) -> Result<(), Refusal> {
        // Without the current secret, the new member would be isolated.
        let is_ready = self.keyring.is_some() && !self.is_behind;
        let roster = self.roster.as_mut().filter(|_| is_ready).ok_or(JoinRefusal::Unknown)?;
        let record = SignedRecord::decode(roster.id(), record).ok();
        let record = record.ok_or(JoinRefusal::Unknown)?;
        let before = roster.digest();
        roster.sponsor(caller, record, now.as_secs())?;
        self.is_unsaved |= roster.digest() != before;
        Ok(())
    }

    /// Performs the automatic maintenance: renews this node's lease and drops expired records. An
    /// operator's node also closes invitations, replaces a compromised secret, and merges
    /// conflicting keyrings.
    ///
    /// Returns whether anything changed. Call it after each change, and at [`Self::next_due`].
    pub(crate) fn settle(
        &mut self,
        keys: &SigningKeys,
        fresh: impl FnOnce() -> String,
        now: Duration,
    ) -> bool {
        self.settle_with(false, keys, fresh, now)
    }

    fn settle_with(
        &mut self,
        is_urgent: bool,
        keys: &SigningKeys,
        fresh: impl FnOnce() -> String,
        now: Duration,
    ) -> bool {
        let before = self.summary();
        self.is_unsaved |= self.save_at.take_if(|at| now.as_secs() >= *at).is_some();
        self.update_admission();
        if let Some(roster) = &mut self.roster {
            for change in std::mem::take(&mut self.lost_removals) {
                // A refusal shows in the log, as a dropped exclusion.
                let _ =
                    roster.apply_as(Currency::MayBeStale, &change, &keys.identity, now.as_secs());
            }
            self.is_unsaved |= roster.expire(now.as_secs());
            if self.currency == Currency::Current {
                self.is_unsaved |= roster.finish_closing(&keys.identity, now.as_secs());
            }
        }
        self.renew_lease(&keys.identity, now.as_secs());
        if !is_urgent && self.awaits_keyring(now.as_secs()) {
            return self.summary() != before;
        }
        // Without a roster, only the signer of the current keyring may act. Every node trusts its
        // own key, but other nodes may not trust that key.
        let is_responsible = |key: &SecretKey| {
            self.roster.is_some() || self.keyring.iter().any(|it| it.operator == key.public())
        };
        let key = self.signing_key(keys).ok().filter(is_responsible);
        let finish_at = self.finish_at.take().unwrap_or(now + SECRET_CHANGE.finish_after);
        let Some((key, mut keyring)) = key.zip(self.needs_signature()) else {
            return self.summary() != before;
        };
        if self.is_outdated() || !self.rivals.is_empty() {
            self.replace_secrets(&mut keyring, fresh());
        } else if self.has_lost_keyring() {
            // Sign a new keyring with the same secrets.
        } else if now >= finish_at {
            use_newest(&mut keyring);
            remove_accepted(&mut keyring);
        } else {
            self.finish_at = Some(finish_at);
            return self.summary() != before;
        }
        // A refusal leaves the work unfinished, which the status reports.
        let _ = self.sign(keyring, &key, now);
        self.summary() != before
    }

    /// Returns when [`Self::settle`] has work to do, in Unix time.
    pub(crate) fn next_due(&self, now: Duration) -> Option<Duration> {
        let expiry = self.roster.as_ref().and_then(|it| it.next_expiry(now.as_secs()));
        let has_gone_back = now.as_secs() < self.renewal_planned_at;
        let renewal = if has_gone_back { Some(now.as_secs()) } else { self.renew_at };
        let others = [renewal, expiry, self.save_at].into_iter().flatten();
        others.map(Duration::from_secs).chain(self.finish_at).min()
    }

    fn has_lost_keyring(&self) -> bool {
        self.roster.is_some() && self.keyring.is_none()
    }

    /// Returns whether a member may still send the keyring that this node has lost. Signing another
    /// would replace the network's secret.
    fn awaits_keyring(&self, now: u64) -> bool {
        let has_others =
            |it: &Roster| it.members(now).nth(1).is_some() || it.shelved().next().is_some();
        self.has_lost_keyring()
            && self.currency != Currency::Current
            && self.roster.as_ref().is_some_and(has_others)
    }

    /// Returns an unsigned copy of the keyring if an operator has to sign a new one.
    fn needs_signature(&self) -> Option<Keyring> {
        let is_due = self.is_outdated()
            || !self.rivals.is_empty()
            || self.accepts_compromised()
            || self.has_lost_keyring();
        let unsigned = || self.keyring.as_deref().cloned().or_else(|| self.to_unsigned().ok());
        is_due.then(unsigned).flatten()
    }

    /// Replaces all secrets by `fresh`, and adds the exclusions of the rival keyrings. The rivals'
    /// secrets are listed as removed, so that the nodes which hold a rival accept the result.
    fn replace_secrets(&self, keyring: &mut Keyring, fresh: String) {
        let mut is_compromise = self.is_outdated() || keyring.n_stolen > 0;
        let own = keyring.excluded.clone();
        let mut secrets = std::mem::take(&mut keyring.secrets);
        for rival in &self.rivals {
            match rival.excluded.is_subset(&own) {
                false => keyring.members.retain(|it| rival.members.contains(it)),
                // No secret is compromised, so the rival cannot have been signed by an attacker.
                true if keyring.n_stolen == 0 => keyring.members.extend(&rival.members),
                true => {}
            }
            keyring.excluded.extend(&rival.excluded);
            is_compromise |= rival.n_stolen > 0;
            secrets.extend(rival.secrets.iter().cloned());
        }
        // The secrets that nodes still use come last, and are the last to be evicted.
        secrets.sort_by_key(|it| it.state as u8);
        for KeyringSecret { secret, .. } in secrets.into_iter().rev() {
            let is_new = keyring.secrets.iter().all(|it| it.secret != secret);
            if is_new && keyring.secrets.len() < MAX_SECRETS - 1 {
                keyring.secrets.insert(0, KeyringSecret { secret, state: SecretState::Removed });
            }
        }
        keyring.n_stolen = if is_compromise { keyring.secrets.len() } else { 0 };
        keyring.secrets.push(KeyringSecret { secret: fresh, state: SecretState::Used });
        if let Some(roster) = &self.roster {
            keyring.excluded = roster.exclusions().clone();
        }
    }

    /// Returns the key with which this node signs keyrings that other nodes accept.
    fn signing_key(&self, keys: &SigningKeys) -> Result<SecretKey, Refusal> {
        let key = keys.operator.as_ref().filter(|key| self.trusts(&key.public()));
        match (&self.roster, key) {
            (Some(roster), _) if !roster.operators().contains(&self.me) => {
                Err(RosterRefusal::NotOperator.into())
            }
            (Some(_), key) => Ok(key.unwrap_or(&keys.identity).clone()),
            (None, Some(key)) => Ok(key.clone()),
            (None, None) if keys.operator.is_some() => Err(Refusal::Distrusted),
            (None, None) => Err(Refusal::NoKey),
        }
    }

    /// Completes, signs and adopts `keyring`.
    fn sign(
        &mut self,
        mut keyring: Keyring,
        key: &SecretKey,
        now: Duration,
    ) -> Result<(), Refusal> {
        if let Some(roster) = &self.roster {
            // Every member fetches the keyring, so a list of all would cost the square of the
            // roster. A node that has lost its roster needs only the operators, to follow them.
            keyring.members = roster.operators().iter().copied().collect();
        }
        keyring.members.insert(self.me);
        let Keyring { excluded, members, .. } = &mut keyring;
        members.retain(|member| !excluded.contains(member));
        let is_whole = self.roster.is_none() && keyring.n_stolen > 0;
        // A node that does not fit into the list still gets the keyring from peers that know it.
        while keyring.members.len() + keyring.excluded.len() > MAX_MEMBERS {
            if is_whole || keyring.members.pop_last().is_none() {
                return Err(Refusal::TooManyNodes);
            }
        }
        keyring.operator = key.public();
        let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        // Ignore an untrusted keyring whose version is over a year ahead. A removed operator may
        // have chosen the highest version so that no keyring can follow it.
        let is_honest = |it: &&SignedKeyring| {
            self.trusts(&it.operator) || it.version < now.saturating_add(YEAR_MS)
        };
        let versions = self.keyring.iter().chain(&self.rivals).filter(is_honest);
        keyring.version =
            versions.map(|it| it.version + 1).fold(now, u64::max).min(MAX_KEYRING_VERSION);
        self.set(SignedKeyring::sign(keyring, key).map_err(|_| Refusal::InvalidSecret)?);
        self.is_signer = true;
        self.review_rivals();
        Ok(())
    }

    /// Returns the current secrets as an unsigned keyring.
    fn to_unsigned(&self) -> Result<Keyring, Refusal> {
        let wanted = self.wanted();
        if !wanted.used.is_private() {
            return Err(Refusal::Public);
        }
        if let Some(keyring) = &self.keyring {
            let mut keyring = Keyring::clone(keyring);
            // Includes configured secrets, which `remove` and `exclude` would otherwise leave
            // valid.
            for network in &wanted.accepted {
                add(&mut keyring, network.invitation().secret)?;
            }
            return Ok(keyring);
        }
        let Invitation { topic, secret } = wanted.used.invitation();
        let accepted = wanted.accepted.iter().map(Network::invitation);
        let accepted = accepted.filter(|it| it.topic == topic);
        let mut secrets: Vec<_> = accepted
            .map(|it| KeyringSecret { secret: it.secret, state: SecretState::Accepted })
            .collect();
        secrets.insert(0, KeyringSecret { secret, state: SecretState::Used });
        Ok(Keyring {
            operator: self.me,
            version: 0,
            topic,
            secrets,
            excluded: BTreeSet::new(),
            members: BTreeSet::new(),
            n_stolen: 0,
        })
    }

    /// Revokes nodes and marks all current secrets as compromised. A caller that knows only those
    /// gets the next secret only if the operator has confirmed it as a member.
    fn exclude(&self, keyring: &mut Keyring, exclusion: &Exclusion) -> Result<(), Refusal> {
        let named = exclusion.excluded().and_then(|it| Ok((it, exclusion.members()?)));
        let (excluded, members) = named.map_err(|_| Refusal::InvalidNodeId)?;
        if excluded.contains(&self.me) {
            return Err(Refusal::SelfExclusion);
        }
        keyring.excluded.extend(excluded);
        keyring.members = members;
        keyring.n_stolen = keyring.secrets.len();
        Ok(())
    }
}

/// Makes the newest secret that is not removed the one in use. Returns whether this changed the
/// secret in use.
fn use_newest(keyring: &mut Keyring) -> bool {
    let mut live = keyring.secrets.iter_mut().filter(|it| it.state != SecretState::Removed);
    let Some(newest) = live.next_back() else { return false };
    live.for_each(|it| it.state = SecretState::Accepted);
    std::mem::replace(&mut newest.state, SecretState::Used) != SecretState::Used
}

fn remove_accepted(keyring: &mut Keyring) {
    let accepted = keyring.secrets.iter_mut().filter(|it| it.state == SecretState::Accepted);
    accepted.for_each(|it| it.state = SecretState::Removed);
}

fn add(keyring: &mut Keyring, secret: String) -> Result<(), Refusal> {
    let known = keyring.secrets.iter().find(|it| it.secret == secret);
    match known.map(|it| it.state) {
        Some(SecretState::Removed) => return Err(Refusal::Replaced),
        // The request may be a retry.
        Some(_) => return Ok(()),
        None => {}
    }
    let is_private = Network::derive(&keyring.topic, &secret).is_ok_and(|it| it.is_private());
    if !is_private {
        return Err(Refusal::InvalidSecret);
    }
    if keyring.secrets.len() >= MAX_SECRETS {
        let oldest = keyring.secrets.iter().position(|it| it.state == SecretState::Removed);
        let oldest = oldest.ok_or(Refusal::TooManySecrets)?;
        keyring.secrets.remove(oldest);
        keyring.n_stolen -= usize::from(oldest < keyring.n_stolen);
    }
    keyring.secrets.push(KeyringSecret { secret, state: SecretState::Accepted });
    Ok(())
}
