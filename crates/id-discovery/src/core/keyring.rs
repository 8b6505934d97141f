//! The node's view of the network's secrets, and the rules for accepting and sharing keyrings.
//!
//! Sans-IO. A keyring is accepted if a trusted operator signed it and it contains the secret that
//! this node uses. Its sender is irrelevant.

pub(crate) mod history;

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Exclusion, Invitation, Keyring, KeyringSecret, MembershipProof, Network, NetworkTag,
    SecretChange, SecretState, SignedKeyring,
    iroh_base::{PublicKey, SecretKey},
    limits::MAX_SECRETS,
};

use self::history::SecretHistory;

/// Maximum number of nodes in a keyring. Origin: that many fit beside the longest secrets.
const MAX_MEMBERS: usize = 8000;

/// The networks that a node should be in.
#[derive(Debug, Clone)]
pub(crate) struct ActiveNetworks {
    /// The network of the primary secret, which invitations contain.
    pub(crate) used: Network,
    /// The networks of the other accepted secrets.
    pub(crate) accepted: Vec<Network>,
}

impl ActiveNetworks {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Network> {
        std::iter::once(&self.used).chain(&self.accepted)
    }

    pub(crate) fn has(&self, tag: NetworkTag) -> bool {
        self.all().any(|network| network.tag() == tag)
    }
}

/// The reason why a change of secrets or a keyring request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this network is public: it has no secret")]
    Public,
    #[error("invalid secret: expected 1 to 1,024 bytes that differ from the default secret")]
    InvalidSecret,
    #[error("that secret was already replaced: choose a new one")]
    Replaced,
    #[error("no other secret is accepted: add one first")]
    NothingAccepted,
    #[error("too many secrets: remove the old ones first")]
    TooManySecrets,
    #[error("too many nodes: a keyring lists at most {MAX_MEMBERS}")]
    TooManyNodes,
    #[error("the exclusion contains an invalid node id")]
    InvalidNodeId,
    #[error("a node can't exclude itself")]
    SelfExclusion,
    #[error("this network is private")]
    NotMember,
}

/// The secrets of a node's network.
#[derive(Debug)]
pub(crate) struct Secrets {
    me: PublicKey,
    configured: ActiveNetworks,
    /// The network used instead of a configured secret that was replaced.
    successor: Option<Network>,
    history: SecretHistory,
    /// The operators whose keyrings are accepted.
    trusted: BTreeSet<PublicKey>,
    keyring: Option<SignedKeyring>,
    /// The networks of the keyring's secrets.
    networks: Vec<(Network, SecretState)>,
}

/// The state persisted by the previous run.
#[derive(Debug, Default)]
pub(crate) struct PersistedSecrets {
    pub(crate) keyring: Option<SignedKeyring>,
    pub(crate) history: SecretHistory,
    /// The network of its primary secret.
    pub(crate) used: Option<Network>,
}

impl Secrets {
    /// Combines the configured secrets with the persisted state, which is discarded if it knows
    /// none of them.
    pub(crate) fn new(
        me: PublicKey,
        configured: ActiveNetworks,
        trusted: BTreeSet<PublicKey>,
        persisted: PersistedSecrets,
    ) -> Self {
        let PersistedSecrets { keyring, history, used } = persisted;
        let networks = keyring.iter().flat_map(|it| it.networks().unwrap_or_default()).collect();
        let mut secrets = Self {
            me,
            configured: configured.clone(),
            successor: used,
            history,
            trusted,
            keyring,
            networks,
        };
        secrets.configure(configured);
        secrets
    }

    fn set(&mut self, keyring: SignedKeyring) {
        // Cannot fail: a keyring's secrets have the same bounds as a network's.
        self.networks = keyring.networks().unwrap_or_default();
        self.keyring = Some(keyring);
        self.update_history();
    }

    fn update_history(&mut self) {
        let removed: Vec<_> = self.removed().map(Network::tag).collect();
        self.history.record(&self.wanted(), &removed);
        self.history.trim(&self.configured);
    }

    pub(crate) fn history(&self) -> &SecretHistory {
        &self.history
    }

    /// Returns the networks that the node should be in.
    pub(crate) fn wanted(&self) -> ActiveNetworks {
        let with = |state| self.networks.iter().filter(move |it| it.1 == state).map(|it| &it.0);
        let used = with(SecretState::Used).next().or(self.successor.as_ref());
        let used = used.unwrap_or(&self.configured.used).clone();
        // Secrets that only the local configuration accepts stay accepted, unless an operator has
        // removed them.
        let is_own = |it: &&Network| {
            let is_removed = self.keyring.is_some() && self.history.is_removed(it.tag());
            it.tag() != used.tag() && !self.is_in_keyring(it.tag()) && !is_removed
        };
        let own = self.configured.accepted.iter().filter(is_own);
        ActiveNetworks { accepted: with(SecretState::Accepted).chain(own).cloned().collect(), used }
    }

    /// Applies a new configuration. Returns whether it still names the same network.
    pub(crate) fn configure(&mut self, configured: ActiveNetworks) -> bool {
        let is_same = configured.all().any(|network| self.knows(network.tag()));
        self.successor =
            Some(self.wanted().used).filter(|it| self.history.outdates(&configured, it));
        if self.successor.is_none() && !self.is_in_keyring(configured.used.tag()) {
            (self.keyring, self.networks) = (None, Vec::new());
        }
        if !is_same {
            self.history = SecretHistory::default();
        }
        self.configured = configured;
        self.update_history();
        is_same
    }

    /// Returns whether `tag` belongs to a current or replaced secret.
    pub(crate) fn knows(&self, tag: NetworkTag) -> bool {
        self.history.has(tag) || self.is_in_keyring(tag)
    }

    fn is_in_keyring(&self, tag: NetworkTag) -> bool {
        self.networks.iter().any(|(network, _)| network.tag() == tag)
    }

    /// Returns whether `keyring` has this node's topic and primary secret.
    fn is_ours(&self, keyring: &Keyring) -> bool {
        let Invitation { topic, secret } = self.wanted().used.invitation();
        topic == keyring.topic && keyring.secrets.iter().any(|it| it.secret == secret)
    }

    /// Returns whether the configured secret was replaced, so that the configuration is stale.
    pub(crate) fn is_configured_replaced(&self) -> bool {
        self.history.is_removed(self.configured.used.tag())
    }

    /// Returns the networks of the keyring's removed secrets.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &Network> {
        let removed = self.networks.iter().filter(|(_, state)| *state == SecretState::Removed);
        removed.map(|(network, _)| network)
    }

    /// Returns the operators whose keyrings are accepted.
    pub(crate) fn trusted(&self) -> &BTreeSet<PublicKey> {
        &self.trusted
    }

    /// Replaces the set of trusted operators.
    pub(crate) fn trust(&mut self, operators: BTreeSet<PublicKey>) {
        self.trusted = operators;
    }

    pub(crate) fn keyring(&self) -> Option<&SignedKeyring> {
        self.keyring.as_ref()
    }

    /// Returns the keyring's version, or 0 without a keyring.
    pub(crate) fn version(&self) -> u64 {
        self.keyring.as_ref().map_or(0, |keyring| keyring.version)
    }

    /// Returns the revoked nodes.
    pub(crate) fn excluded(&self) -> impl Iterator<Item = &PublicKey> {
        self.keyring.iter().flat_map(|keyring| &keyring.excluded)
    }

    /// Returns whether a peer from an old network may be remembered. After a compromise only the
    /// keyring's members may, since an attacker can invent peers.
    pub(crate) fn is_credible(&self, peer: &PublicKey) -> bool {
        self.keyring.as_ref().is_none_or(|it| it.n_stolen == 0 || it.members.contains(peer))
    }

    /// Adopts a received keyring if it is acceptable and newer. Returns whether it was adopted.
    pub(crate) fn offer(&mut self, keyring: SignedKeyring) -> bool {
        let is_acceptable = keyring.version > self.version()
            && self.trusted.contains(&keyring.operator)
            && !keyring.excluded.contains(&self.me)
            && self.is_ours(&keyring);
        if is_acceptable {
            self.set(keyring);
        }
        is_acceptable
    }

    /// Authorizes a keyring request, and returns the keyring if it is newer than `version`.
    /// `is_known` returns whether this node already knew the caller.
    pub(crate) fn tell(
        &self,
        caller: &PublicKey,
        proof: Option<&MembershipProof>,
        version: u64,
        is_known: impl FnOnce() -> bool,
    ) -> Result<Option<&SignedKeyring>, Refusal> {
        let knows =
            |network: &Network| network.is_private() && network.admits(caller, &self.me, proof);
        let Some(keyring) = &self.keyring else {
            let is_member = self.wanted().all().any(knows);
            return if is_member { Ok(None) } else { Err(Refusal::NotMember) };
        };
        let proven = self.networks.iter().position(|(network, _)| knows(network));
        // A caller that proves the newest secret learns no newer one.
        let newest = self.networks.iter().rposition(|(_, state)| *state != SecretState::Removed);
        let is_authorized = proven == newest
            || keyring.members.contains(caller)
            || (proven.is_some_and(|at| at >= keyring.n_stolen) && is_known());
        if proven.is_none() || keyring.excluded.contains(caller) || !is_authorized {
            return Err(Refusal::NotMember);
        }
        Ok(Some(keyring).filter(|keyring| keyring.version > version))
    }

    /// Returns the keyring that results from `change`, signed with the operator's `key`.
    ///
    /// `known` returns the peers that this node knows in a network, including departed ones.
    /// `fresh` is a newly generated secret.
    pub(crate) fn changed(
        &self,
        change: SecretChange,
        key: &SecretKey,
        known: impl Fn(&Network) -> BTreeSet<PublicKey>,
        fresh: String,
        unix: Duration,
    ) -> Result<SignedKeyring, Refusal> {
        let mut keyring = self.to_unsigned()?;
        match change {
            SecretChange::Add(secret) => add(&mut keyring, secret.unwrap_or(fresh))?,
            SecretChange::Use => {
                let is_accepted = |it: &KeyringSecret| it.state == SecretState::Accepted;
                if !keyring.secrets.iter().any(is_accepted) {
                    return Err(Refusal::NothingAccepted);
                }
                let newest =
                    keyring.secrets.iter().rposition(|it| it.state != SecretState::Removed);
                let newest = newest.ok_or(Refusal::NothingAccepted)?;
                // The request may be a retry.
                if let Some(same) = &self.keyring
                    && keyring.secrets[newest].state == SecretState::Used
                {
                    return Ok(same.clone());
                }
                let used = keyring.secrets.iter_mut().filter(|it| it.state == SecretState::Used);
                used.for_each(|it| it.state = SecretState::Accepted);
                keyring.secrets[newest].state = SecretState::Used;
            }
            SecretChange::Remove => {
                let is_accepted = |it: &&mut KeyringSecret| it.state == SecretState::Accepted;
                let n = keyring.secrets.iter_mut().filter(is_accepted);
                if n.map(|it| it.state = SecretState::Removed).count() == 0 {
                    return Err(Refusal::NothingAccepted);
                }
            }
            SecretChange::Exclude(exclusion) => {
                self.exclude(&mut keyring, &exclusion)?;
                add(&mut keyring, fresh)?;
            }
        }
        // The peers known under a compromised secret may include the attacker.
        let is_uncompromised = |network: &&Network| {
            let Invitation { secret, .. } = network.invitation();
            !keyring.secrets[..keyring.n_stolen].iter().any(|it| it.secret == secret)
        };
        let known: Vec<_> = self.wanted().all().filter(is_uncompromised).flat_map(known).collect();
        keyring.members.extend(known);
        keyring.members.insert(self.me);
        let Keyring { excluded, members, .. } = &mut keyring;
        members.retain(|member| !excluded.contains(member));
        if keyring.n_stolen > 0 && keyring.members.len() + keyring.excluded.len() > MAX_MEMBERS {
            return Err(Refusal::TooManyNodes);
        }
        // A node that is left out gets the keyring from peers that know it.
        while keyring.members.len() + keyring.excluded.len() > MAX_MEMBERS {
            keyring.members.pop_last();
        }
        keyring.operator = key.public();
        let now = u64::try_from(unix.as_millis()).unwrap_or(u64::MAX);
        keyring.version = now.max(self.version() + 1);
        SignedKeyring::sign(keyring, key).map_err(|_| Refusal::InvalidSecret)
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

#[cfg(test)]
mod tests;
