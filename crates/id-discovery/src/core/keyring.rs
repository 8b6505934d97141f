//! Which secrets the network has, as far as this node knows; who told it, and who is told.
//!
//! No I/O, and time is an argument. A keyring counts if an operator signed it whom this node trusts, and if it has the secret in
//! it that this node uses: then who sent it doesn't matter.

pub(crate) mod history;

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Exclusion, Invitation, Keyring, KeyringSecret, MembershipProof, Network, NetworkTag,
    SecretChange, SecretState, SignedKeyring,
    iroh_base::{PublicKey, SecretKey},
    limits::MAX_SECRETS,
};

use self::history::SecretHistory;

/// Most nodes that a keyring names. Origin: as many fit into one, with the longest secrets.
const MAX_MEMBERS: usize = 8000;

/// The networks that a node is to be in.
#[derive(Debug, Clone)]
pub(crate) struct Wanted {
    /// The one whose secret is handed on.
    pub(crate) used: Network,
    /// Those of the other secrets that are accepted.
    pub(crate) accepted: Vec<Network>,
}

impl Wanted {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Network> {
        std::iter::once(&self.used).chain(&self.accepted)
    }

    pub(crate) fn has(&self, tag: NetworkTag) -> bool {
        self.all().any(|network| network.tag() == tag)
    }
}

/// Why secrets stay as they are, or aren't told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this network is public: it has no secret")]
    Public,
    #[error(
        "that is no secret of a private network: it has 1 to 1,024 bytes, and isn't the default one"
    )]
    NoSecret,
    #[error("that secret was replaced before: take a new one")]
    Replaced,
    #[error("no other secret is accepted: add one first")]
    NothingAccepted,
    #[error("there are too many secrets: remove the old ones first")]
    TooMany,
    #[error("more than {MAX_MEMBERS} nodes would have to be named")]
    TooManyNodes,
    #[error("that names something that is no node")]
    NoNode,
    #[error("a node can't exclude itself")]
    Oneself,
    #[error("this network is private")]
    NotMember,
}

/// The secrets of a node's network.
#[derive(Debug)]
pub(crate) struct Secrets {
    me: PublicKey,
    configured: Wanted,
    /// What is used in place of a configured secret that was replaced.
    successor: Option<Network>,
    history: SecretHistory,
    /// The operators whose keyrings count.
    trusted: BTreeSet<PublicKey>,
    keyring: Option<SignedKeyring>,
    /// The networks of its secrets.
    networks: Vec<(Network, SecretState)>,
}

/// What an earlier run has left.
#[derive(Debug, Default)]
pub(crate) struct Earlier {
    pub(crate) keyring: Option<SignedKeyring>,
    pub(crate) history: SecretHistory,
    /// The network whose secret it used.
    pub(crate) used: Option<Network>,
}

impl Secrets {
    /// Those that the settings name. What an earlier run had is of no use if it doesn't know them.
    pub(crate) fn new(
        me: PublicKey,
        configured: Wanted,
        trusted: BTreeSet<PublicKey>,
        earlier: Earlier,
    ) -> Self {
        let Earlier { keyring, history, used } = earlier;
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
        // Its bounds are those of a network's.
        self.networks = keyring.networks().unwrap_or_default();
        self.keyring = Some(keyring);
        self.note_history();
    }

    fn note_history(&mut self) {
        let removed: Vec<_> = self.removed().map(Network::tag).collect();
        self.history.note(&self.wanted(), &removed);
        self.history.trim(&self.configured);
    }

    pub(crate) fn history(&self) -> &SecretHistory {
        &self.history
    }

    /// The networks to be in.
    pub(crate) fn wanted(&self) -> Wanted {
        let with = |state| self.networks.iter().filter(move |it| it.1 == state).map(|it| &it.0);
        let used = with(SecretState::Used).next().or(self.successor.as_ref());
        let used = used.unwrap_or(&self.configured.used).clone();
        // What only this node's settings accept is no business of the others. They can't take back what an operator has removed.
        let is_own = |it: &&Network| {
            let is_removed = self.keyring.is_some() && self.history.is_removed(it.tag());
            it.tag() != used.tag() && !self.is_in_keyring(it.tag()) && !is_removed
        };
        let own = self.configured.accepted.iter().filter(is_own);
        Wanted { accepted: with(SecretState::Accepted).chain(own).cloned().collect(), used }
    }

    /// Takes over what the settings say now. Returns whether they still name this network.
    pub(crate) fn configure(&mut self, configured: Wanted) -> bool {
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
        self.note_history();
        is_same
    }

    /// Whether that is the network of one of our secrets, also of one that was replaced.
    pub(crate) fn knows(&self, tag: NetworkTag) -> bool {
        self.history.has(tag) || self.is_in_keyring(tag)
    }

    fn is_in_keyring(&self, tag: NetworkTag) -> bool {
        self.networks.iter().any(|(network, _)| network.tag() == tag)
    }

    /// Whether the keyring is one of our network: it knows the secret that we use.
    fn is_ours(&self, keyring: &Keyring) -> bool {
        let Invitation { topic, secret } = self.wanted().used.invitation();
        topic == keyring.topic && keyring.secrets.iter().any(|it| it.secret == secret)
    }

    /// Whether the secret that the settings name was replaced, so that they need a change.
    pub(crate) fn is_configured_replaced(&self) -> bool {
        self.history.is_removed(self.configured.used.tag())
    }

    /// The networks whose secrets were replaced.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &Network> {
        let removed = self.networks.iter().filter(|(_, state)| *state == SecretState::Removed);
        removed.map(|(network, _)| network)
    }

    /// The operators whose keyrings count.
    pub(crate) fn trusted(&self) -> &BTreeSet<PublicKey> {
        &self.trusted
    }

    /// Trusts these from now on, besides those that a member has named who invited us.
    pub(crate) fn trust(&mut self, operators: BTreeSet<PublicKey>) {
        self.trusted = operators;
    }

    pub(crate) fn keyring(&self) -> Option<&SignedKeyring> {
        self.keyring.as_ref()
    }

    /// The version of the keyring; 0 if there is none.
    pub(crate) fn version(&self) -> u64 {
        self.keyring.as_ref().map_or(0, |keyring| keyring.version)
    }

    /// Whom to have nothing to do with.
    pub(crate) fn excluded(&self) -> impl Iterator<Item = &PublicKey> {
        self.keyring.iter().flat_map(|keyring| &keyring.excluded)
    }

    /// Whether somebody whom an old network knows may be remembered: not whom a thief may have made up.
    pub(crate) fn is_credible(&self, peer: &PublicKey) -> bool {
        self.keyring.as_ref().is_none_or(|it| it.n_stolen == 0 || it.members.contains(peer))
    }

    /// Takes a keyring over that somebody has sent. Returns whether it counts, and is newer.
    pub(crate) fn offer(&mut self, keyring: SignedKeyring) -> bool {
        let counts = keyring.version > self.version()
            && self.trusted.contains(&keyring.operator)
            && !keyring.excluded.contains(&self.me)
            && self.is_ours(&keyring);
        if counts {
            self.set(keyring);
        }
        counts
    }

    /// The keyring for somebody with an older one. `is_known` says whether this node knew it before.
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
        // Who knows the newest one learns no other.
        let newest = self.networks.iter().rposition(|(_, state)| *state != SecretState::Removed);
        let may_know = proven == newest
            || keyring.members.contains(caller)
            || (proven.is_some_and(|at| at >= keyring.n_stolen) && is_known());
        if proven.is_none() || keyring.excluded.contains(caller) || !may_know {
            return Err(Refusal::NotMember);
        }
        Ok(Some(keyring).filter(|keyring| keyring.version > version))
    }

    /// What becomes of the secrets if the operator with this key changes them. `known` are the other nodes that this one knows in a
    /// network, also those that are gone; `fresh` is a new secret.
    pub(crate) fn changed(
        &self,
        change: SecretChange,
        key: &SecretKey,
        known: impl Fn(&Network) -> BTreeSet<PublicKey>,
        fresh: String,
        unix: Duration,
    ) -> Result<SignedKeyring, Refusal> {
        let mut keyring = self.editable()?;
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
                // It may have been asked for twice.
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
        // A thief may be among those whom the network of a stolen secret knows.
        let is_clean = |network: &&Network| {
            let Invitation { secret, .. } = network.invitation();
            !keyring.secrets[..keyring.n_stolen].iter().any(|it| it.secret == secret)
        };
        let known: Vec<_> = self.wanted().all().filter(is_clean).flat_map(known).collect();
        keyring.members.extend(known);
        keyring.members.insert(self.me);
        let Keyring { excluded, members, .. } = &mut keyring;
        members.retain(|member| !excluded.contains(member));
        if keyring.n_stolen > 0 && keyring.members.len() + keyring.excluded.len() > MAX_MEMBERS {
            return Err(Refusal::TooManyNodes);
        }
        // Who is left out is told by those who know it.
        while keyring.members.len() + keyring.excluded.len() > MAX_MEMBERS {
            keyring.members.pop_last();
        }
        keyring.operator = key.public();
        let now = u64::try_from(unix.as_millis()).unwrap_or(u64::MAX);
        keyring.version = now.max(self.version() + 1);
        SignedKeyring::sign(keyring, key).map_err(|_| Refusal::NoSecret)
    }

    /// Those that there are, to be changed.
    fn editable(&self) -> Result<Keyring, Refusal> {
        let wanted = self.wanted();
        if !wanted.used.is_private() {
            return Err(Refusal::Public);
        }
        if let Some(keyring) = &self.keyring {
            let mut keyring = Keyring::clone(keyring);
            // Also those of the settings, which `remove` and `exclude` would otherwise leave in force.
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

    /// All secrets so far are stolen: who knows no other is told the next only if the operator has confirmed it.
    fn exclude(&self, keyring: &mut Keyring, exclusion: &Exclusion) -> Result<(), Refusal> {
        let named = exclusion.excluded().and_then(|it| Ok((it, exclusion.members()?)));
        let (excluded, members) = named.map_err(|_| Refusal::NoNode)?;
        if excluded.contains(&self.me) {
            return Err(Refusal::Oneself);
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
        // It may have been asked for twice.
        Some(_) => return Ok(()),
        None => {}
    }
    let is_private = Network::derive(&keyring.topic, &secret).is_ok_and(|it| it.is_private());
    if !is_private {
        return Err(Refusal::NoSecret);
    }
    if keyring.secrets.len() >= MAX_SECRETS {
        let oldest = keyring.secrets.iter().position(|it| it.state == SecretState::Removed);
        let oldest = oldest.ok_or(Refusal::TooMany)?;
        keyring.secrets.remove(oldest);
        keyring.n_stolen -= usize::from(oldest < keyring.n_stolen);
    }
    keyring.secrets.push(KeyringSecret { secret, state: SecretState::Accepted });
    Ok(())
}

#[cfg(test)]
mod tests;
