//! The node's view of the network's secrets, and of the nodes that are entitled to them.
//!
//! Sans-IO. Secrets travel in keyrings. The roster decides which keys may sign a keyring and which
//! nodes may fetch it. In a network without a roster, the settings and the keyring's own lists do.
//!
//! - `admission`: how the node itself becomes a member again.
//! - `adoption`: which received keyrings and records are accepted.
//! - `sharing`: which callers are served, and what they may fetch.
//! - `revocation`: what a revoked node is told.
//! - `changes`: the keyrings that an operator's node signs, on request or by itself.

mod admission;
mod adoption;
mod changes;
mod history;
mod receipts;
mod revocation;
mod sharing;

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    ErrorCode, Network, NetworkTag, SecretState, SignedKeyring,
    iroh_base::PublicKey,
    roster::{RosterChange, Summary, Unfinished},
};

pub use self::{
    admission::Admission,
    changes::SigningKeys,
    history::SecretHistory,
    sharing::{Caller, Restrictions},
};
use super::roster::{Currency, JoinRefusal, Roster, RosterRefusal};
use super::rotation::Follow;

/// Maximum number of nodes in a keyring. Origin: this many ids still fit into a keyring whose
/// secrets have the maximum length.
const MAX_MEMBERS: usize = 8000;

/// The networks that a node should be in.
#[derive(Debug, Clone)]
pub struct ActiveNetworks {
    /// The network of the primary secret, which invitations contain.
    pub used: Network,
    /// The networks of the other accepted secrets.
    pub(crate) accepted: Vec<Network>,
}

impl ActiveNetworks {
    /// Returns all networks, beginning with that of the primary secret.
    pub fn all(&self) -> impl Iterator<Item = &Network> {
        std::iter::once(&self.used).chain(&self.accepted)
    }

    pub(crate) fn has(&self, tag: NetworkTag) -> bool {
        self.all().any(|network| network.tag() == tag)
    }
}

/// The reason why a change of secrets or a keyring request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The network has no secret to change.
    #[error("this network is public: it has no secret")]
    Public,
    /// The secret is empty, too long, or the default one.
    #[error("invalid secret: expected 1 to 1,024 bytes that differ from the default secret")]
    InvalidSecret,
    /// The secret was used and replaced before.
    #[error("that secret was already replaced: choose a new one")]
    Replaced,
    /// The change needs a second accepted secret.
    #[error("no other secret is accepted: add one first")]
    NothingAccepted,
    /// The keyring has no room for another secret.
    #[error("too many secrets: remove the old ones first")]
    TooManySecrets,
    /// The keyring has no room for so many nodes.
    #[error("too many nodes: a keyring lists at most {MAX_MEMBERS}")]
    TooManyNodes,
    /// An exclusion names something that is not a node id.
    #[error("the exclusion contains an invalid node id")]
    InvalidNodeId,
    /// An exclusion names this node.
    #[error("a node can't exclude itself")]
    SelfExclusion,
    /// The caller has not proved that it is a member.
    #[error("this network is private")]
    NotMember,
    /// The operator key of this node was revoked.
    #[error("this machine's operator key was revoked")]
    Distrusted,
    /// This node has no operator key.
    #[error("this node has no operator key to sign with")]
    NoKey,
    /// The change could not be saved.
    #[error("this node cannot save the roster")]
    Unsaved,
    /// The roster refuses the change.
    #[error(transparent)]
    Roster(#[from] RosterRefusal),
    /// The roster refuses the joining node.
    #[error(transparent)]
    Join(#[from] JoinRefusal),
}

impl Refusal {
    /// Returns the code of the error response.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NoKey | Self::Unsaved => ErrorCode::Internal,
            Self::Roster(RosterRefusal::NotOperator) => ErrorCode::NotOperator,
            Self::Join(JoinRefusal::Unknown) => ErrorCode::NotFound,
            Self::NotMember | Self::Join(_) => ErrorCode::NotMember,
            _ => ErrorCode::Malformed,
        }
    }
}

/// The secrets of a node's network. A clone shares the roster and the keyrings.
#[derive(Debug, Clone)]
pub struct Secrets {
    me: PublicKey,
    configured: ActiveNetworks,
    /// The network used instead of a configured secret that was replaced.
    successor: Option<Network>,
    history: SecretHistory,
    /// The trusted operator keys. Without a roster, the node accepts the keyrings that they sign,
    /// and a roster that one of them has founded.
    trusted: BTreeSet<PublicKey>,
    /// The operator key of the data directory, which other nodes may not trust.
    own_key: Option<PublicKey>,
    roster: Option<Roster>,
    /// Whether `roster` has all joins that the network has accepted.
    currency: Currency,
    admission: Option<Admission>,
    /// The Unix time in seconds at which this node's lease is renewed.
    renew_at: Option<u64>,
    /// The Unix time in seconds at which `renew_at` was computed. It is computed again if the clock
    /// goes back, because a clock that was ahead may have shown the lease or the invitation as
    /// expired.
    renewal_planned_at: u64,
    /// The member that has last refused this node and its invitations.
    refused_by: Option<PublicKey>,
    /// A copy of the roster that includes the records which revoke this node. It is not saved, so a
    /// restarted node requests those records again.
    revoking: Option<Roster>,
    /// Whether the last peer had a roster that this node did not accept.
    lacks_roster: bool,
    /// The removals that this operator has to sign again, because it has replaced its damaged roster
    /// by a copy that lacks them.
    lost_removals: Vec<RosterChange>,
    keyring: Option<SignedKeyring>,
    /// The networks of the keyring's secrets.
    networks: Vec<(Network, SecretState)>,
    /// Whether this node has signed the current keyring since it started.
    is_signer: bool,
    /// Valid keyrings that conflict with ours, until an operator merges them.
    rivals: Vec<SignedKeyring>,
    /// The Unix time at which this node completes an exclusion that its operator began.
    finish_at: Option<Duration>,
    /// Whether the roster or the keyring has changed since it was saved.
    is_unsaved: bool,
    /// The networks whose secret a restart would lose.
    unsaved_secrets: BTreeSet<NetworkTag>,
    /// The subset of `unsaved_secrets` that the write in progress contains.
    saving_secrets: BTreeSet<NetworkTag>,
    /// The Unix time in seconds by which the records that neighbours have pushed must be saved.
    save_at: Option<u64>,
    /// Whether the last attempt to save has failed. A save that is only pending is not a failure.
    has_save_failed: bool,
    /// Whether the previous run failed to save a revocation.
    is_behind: bool,
}

/// The state persisted by the previous run.
#[derive(Debug, Default)]
pub(crate) struct PersistedSecrets {
    pub(crate) keyring: Option<SignedKeyring>,
    pub(crate) history: SecretHistory,
    /// The network of the previous run's primary secret.
    pub(crate) used: Option<Network>,
    pub(crate) roster: Option<Roster>,
    pub(crate) admission: Option<Admission>,
    /// Whether the previous run knew a revocation that `keyring` lacks.
    pub(crate) is_behind: bool,
}

impl Secrets {
    /// Combines the configured secrets with the persisted state. Without a roster, the persisted
    /// secrets are discarded if they include none of the configured ones.
    pub(crate) fn new(
        me: PublicKey,
        configured: ActiveNetworks,
        trusted: BTreeSet<PublicKey>,
        persisted: PersistedSecrets,
    ) -> Self {
        let PersistedSecrets { keyring, history, used, roster, admission, is_behind } = persisted;
        let networks = keyring.iter().flat_map(|it| it.networks().unwrap_or_default()).collect();
        let mut secrets = Self {
            me,
            configured: configured.clone(),
            successor: used,
            history,
            trusted,
            own_key: None,
            revoking: None,
            lacks_roster: false,
            lost_removals: Vec::new(),
            roster,
            currency: Currency::default(),
            admission: admission.map(|it| it.of(&me)),
            renew_at: None,
            renewal_planned_at: 0,
            refused_by: None,
            keyring,
            networks,
            is_signer: false,
            rivals: Vec::new(),
            finish_at: None,
            is_unsaved: false,
            unsaved_secrets: BTreeSet::new(),
            saving_secrets: BTreeSet::new(),
            save_at: None,
            has_save_failed: false,
            is_behind,
        };
        secrets.configure(configured);
        secrets.update_admission();
        secrets
    }

    fn set(&mut self, keyring: SignedKeyring) {
        // Cannot fail: a keyring's secrets have the same bounds as a network's.
        let networks = keyring.networks().unwrap_or_default();
        let is_unsaved =
            |tag: &NetworkTag| !self.has_held_secret(*tag) || self.unsaved_secrets.contains(tag);
        self.unsaved_secrets = networks.iter().map(|it| it.0.tag()).filter(is_unsaved).collect();
        (self.networks, self.keyring) = (networks, Some(keyring));
        (self.is_unsaved, self.is_behind, self.is_signer) = (true, false, false);
        self.refused_by = None;
        self.update_history();
    }

    fn update_history(&mut self) {
        let removed: Vec<_> = self.removed().map(Network::tag).collect();
        self.history.record(&self.wanted(), &removed);
        self.history.trim(&self.configured);
    }

    /// Returns the past and present secrets of the network.
    pub fn history(&self) -> &SecretHistory {
        &self.history
    }

    /// Returns the networks that the node should be in.
    pub fn wanted(&self) -> ActiveNetworks {
        let with = |state| self.networks.iter().filter(move |it| it.1 == state).map(|it| &it.0);
        let used = self.used().clone();
        // Secrets that only the local configuration accepts stay accepted, unless an operator has
        // removed them. A member that has lost its keyring has to assume that.
        let is_own = |it: &&Network| {
            let is_removed = match self.keyring {
                Some(_) => self.history.is_removed(it.tag()),
                None => self.roster.is_some() || self.has_lost_roster(),
            };
            it.tag() != used.tag() && !self.is_in_keyring(it.tag()) && !is_removed
        };
        let own = self.configured.accepted.iter().filter(is_own);
        ActiveNetworks { accepted: with(SecretState::Accepted).chain(own).cloned().collect(), used }
    }

    /// Applies a new configuration. Returns whether it still names the same network.
    pub(crate) fn configure(&mut self, configured: ActiveNetworks) -> bool {
        let used = &configured.used;
        self.roster.take_if(|it| it.topic() != used.topic() || !used.is_private());
        self.admission.take_if(|it| it.topic != used.topic() || !used.is_private());
        // Only operators change the secret of a network with a roster.
        let has_roster = self.roster.is_some();
        let is_same =
            has_roster || configured.all().any(|network| self.has_held_secret(network.tag()));
        // The history may have been lost with the keyring, so a member does not rely on it to tell
        // that the configured secret is outdated.
        let is_member_of = |it: &Network| {
            (has_roster || self.has_lost_roster()) && it.is_private() && it.topic() == used.topic()
        };
        self.successor = Some(self.wanted().used)
            .filter(|it| is_member_of(it) || self.history.outdates(&configured, it));
        if !has_roster && self.successor.is_none() && !self.is_in_keyring(used.tag()) {
            (self.keyring, self.networks, self.rivals) = (None, Vec::new(), Vec::new());
        }
        if !is_same {
            (self.history, self.is_behind) = (SecretHistory::default(), false);
        }
        self.configured = configured;
        self.update_history();
        is_same
    }

    /// Returns whether `tag` belongs to a current or replaced secret.
    pub fn has_held_secret(&self, tag: NetworkTag) -> bool {
        self.history.has(tag) || self.is_in_keyring(tag)
    }

    fn is_in_keyring(&self, tag: NetworkTag) -> bool {
        self.networks.iter().any(|(network, _)| network.tag() == tag)
    }

    /// Returns whether the configured secret was replaced, so that the configuration is stale.
    pub fn is_configured_replaced(&self) -> bool {
        let configured = self.configured.used.tag();
        self.history.is_removed(configured) || !self.wanted().has(configured)
    }

    /// Returns the networks of the keyring's removed secrets.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &Network> {
        let removed = self.networks.iter().filter(|(_, state)| *state == SecretState::Removed);
        removed.map(|(network, _)| network)
    }

    /// Returns the keys whose keyrings are accepted.
    pub fn operators(&self) -> BTreeSet<PublicKey> {
        let candidates = match &self.roster {
            Some(roster) => [roster.operators(), &[roster.origin().signer]].concat(),
            None => self.trusted.iter().copied().collect(),
        };
        candidates.into_iter().filter(|key| self.trusts(key)).collect()
    }

    /// Returns whether keyrings signed by `key` are accepted.
    pub(crate) fn trusts(&self, key: &PublicKey) -> bool {
        match &self.roster {
            Some(roster) => roster.may_sign(key),
            None => {
                self.trusted.contains(key)
                    && self.keyring.as_ref().is_none_or(|it| !it.excluded.contains(key))
            }
        }
    }

    /// Trusts `operators`, and the operator key of the data directory.
    pub(crate) fn trust(&mut self, operators: BTreeSet<PublicKey>, own_key: Option<PublicKey>) {
        self.trusted = operators.into_iter().chain(own_key).collect();
        self.own_key = own_key;
    }

    pub(crate) fn keyring(&self) -> Option<&SignedKeyring> {
        self.keyring.as_ref()
    }

    /// Returns the networks of the keyring's secrets, the oldest first.
    pub(crate) fn networks(&self) -> &[(Network, SecretState)] {
        &self.networks
    }

    #[cfg(test)]
    pub(crate) fn rivals(&self) -> &[SignedKeyring] {
        &self.rivals
    }

    /// Returns the keyring's version, or 0 without a keyring.
    pub(crate) fn version(&self) -> u64 {
        self.keyring.as_ref().map_or(0, |keyring| keyring.version)
    }

    /// Returns the secrets that the node has to accept.
    pub(crate) fn to_follow(&self) -> Follow {
        Follow {
            wanted: self.wanted().all().cloned().collect(),
            version: self.keyring.as_ref().map(|it| it.version),

            is_news: false,
            source: None,
        }
    }

    /// Returns the network's roster, if it has one.
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// Records whether the roster is current. Returns whether [`Self::settle`] may have new work.
    pub(crate) fn set_currency(&mut self, currency: Currency) -> bool {
        std::mem::replace(&mut self.currency, currency) != currency && currency == Currency::Current
    }

    pub(crate) fn is_current(&self) -> bool {
        self.currency == Currency::Current
    }

    pub(crate) fn lacks_roster(&self) -> bool {
        self.lacks_roster
    }

    /// Returns the state that a response can change without changing the summary.
    pub(crate) fn doubts(&self) -> (bool, bool, Option<u64>) {
        (self.lacks_roster, self.is_refused(), self.roster().and_then(Roster::attested_at))
    }

    /// Returns whether the network has a secret.
    pub fn is_private(&self) -> bool {
        self.used().is_private()
    }

    fn used(&self) -> &Network {
        let keyring = self.networks.iter().find(|it| it.1 == SecretState::Used).map(|it| &it.0);
        keyring.or(self.successor.as_ref()).unwrap_or(&self.configured.used)
    }

    /// Returns the digest of the state that nodes exchange.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            roster: self.roster.as_ref().map(Roster::id),
            records: self.roster.as_ref().map(Roster::digest).unwrap_or_default(),
            keyrings: Summary::digest_keyrings(self.keyring.iter().chain(&self.rivals)),
        }
    }

    /// Returns whether the state has to be saved.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// Returns whether the state has records whose save can wait.
    pub(crate) fn has_deferred_save(&self) -> bool {
        self.save_at.is_some()
    }

    /// Records that a copy of the state is being written.
    pub(crate) fn begin_save(&mut self) {
        (self.is_unsaved, self.save_at) = (false, None);
        self.saving_secrets = self.unsaved_secrets.clone();
    }

    /// Records whether the write that began with `begin_save` has succeeded.
    pub(crate) fn end_save(&mut self, is_saved: bool) {
        self.is_unsaved |= !is_saved;
        self.has_save_failed = !is_saved;
        let covered = std::mem::take(&mut self.saving_secrets);
        self.unsaved_secrets.retain(|tag| !(is_saved && covered.contains(tag)));
    }

    /// Returns the networks whose secret a restart would lose.
    #[cfg(test)]
    pub(crate) fn unsaved_secrets(&self) -> &BTreeSet<NetworkTag> {
        &self.unsaved_secrets
    }

    /// Returns the work that is left for this node or for an operator's node.
    pub(crate) fn unfinished(&self) -> BTreeSet<Unfinished> {
        let all = [
            (self.has_save_failed, Unfinished::Unsaved),
            (self.is_behind, Unfinished::Behind),
            (self.is_outdated() || self.accepts_compromised(), Unfinished::CompromisedSecret),
            (!self.rivals.is_empty(), Unfinished::Conflict),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, it)| it).collect()
    }

    /// Returns whether the roster has a removal that the keyring's signer did not know.
    fn is_outdated(&self) -> bool {
        self.roster.as_ref().is_some_and(|roster| {
            self.keyring.as_ref().map_or(!roster.exclusions().is_empty(), |keyring| {
                !roster.may_sign(&keyring.operator) || keyring.excluded != *roster.exclusions()
            })
        })
    }

    /// Returns the networks of the keyring's compromised secrets.
    fn compromised(&self) -> &[(Network, SecretState)] {
        &self.networks[..self.keyring.as_ref().map_or(0, |it| it.n_stolen)]
    }

    /// Returns whether an exclusion has begun, but has not removed the old secrets yet.
    fn accepts_compromised(&self) -> bool {
        self.compromised().iter().any(|(_, state)| *state != SecretState::Removed)
    }
}

#[cfg(test)]
mod tests;
