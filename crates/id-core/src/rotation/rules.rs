//! Decides which statements are valid while a network has several secrets, or has had them.
//!
//! Tags are public, so a statement's tag proves nothing about its author. What counts is who the
//! author is, and which secret the *carrier* has proved: the link or the response that has
//! delivered the statement.
//!
//! - A *member* is on the roster, or without one in the keyring. Its statements are valid under all
//!   of the network's tags, from any carrier.
//! - Any other author is a *guest*. Its statements are valid under the tag of a served secret that
//!   is not confined, from a carrier that has proved that secret.
//! - A node without a keyring knows neither the members nor the tags. Once it is told that there
//!   are other tags, it *borrows* statements under any tag from the holders of an accepted secret.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::{NetworkTag, SealedEntry, iroh_base::PublicKey};

use crate::{AccessList, membership::Refusal};

/// What a node knows of its network's members and secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The members. Empty while the network has had only one secret, which is not confined.
    pub(crate) members: Arc<BTreeSet<PublicKey>>,
    /// The tags of the present and past secrets.
    pub(crate) tags: BTreeSet<NetworkTag>,
    /// The tags that the next keyring will have too, oldest first. Every member knows these.
    pub(crate) lasting: Vec<NetworkTag>,
    /// Whether the node has a keyring and knows all members, so that it borrows no statement.
    pub(crate) is_known: bool,
}

/// The rule for one served secret.
#[derive(Debug, Clone)]
pub struct SecretRule {
    /// The secret's tag.
    pub tag: NetworkTag,
    /// The holders of the secret that the node admits.
    pub access: Arc<AccessList>,
    /// Whether a revoked node may hold the secret, so that `access` admits only members.
    pub is_confined: bool,
    /// Whether the secret was removed, and is only held for the peers that lag.
    pub is_removed: bool,
}

/// The rules for all secrets that a node serves.
#[derive(Debug, Clone, Default)]
pub struct SecretRules {
    /// The secret in use comes first.
    secrets: Vec<SecretRule>,
    lineage: Lineage,
    /// Whether statements may have other tags than that of the secret in use.
    pub(crate) has_other_tags: bool,
}

impl SecretRules {
    pub(crate) fn new(secrets: Vec<SecretRule>, lineage: Lineage) -> Self {
        Self { has_other_tags: secrets.len() > 1 || lineage.tags.len() > 1, secrets, lineage }
    }

    /// Returns the rules of a node that has only ever had the secret with this tag.
    pub(crate) fn only(tag: NetworkTag, access: Arc<AccessList>) -> Self {
        let secret = SecretRule { tag, access, is_confined: false, is_removed: false };
        Self::new(vec![secret], Lineage::default())
    }

    /// Returns the served secrets: the one in use, the accepted ones, and the held ones.
    pub fn secrets(&self) -> &[SecretRule] {
        &self.secrets
    }

    /// Returns the rule of a served secret.
    pub fn get(&self, tag: NetworkTag) -> Option<&SecretRule> {
        self.secrets.iter().find(|it| it.tag == tag)
    }

    /// Returns whether the node uses or accepts the secret with this tag.
    pub fn accepts(&self, tag: NetworkTag) -> bool {
        self.get(tag).is_some_and(|it| !it.is_removed)
    }

    /// Returns whether the node serves this secret to `peer`.
    pub fn admits_under(&self, tag: NetworkTag, peer: &PublicKey) -> bool {
        self.get(tag).is_some_and(|it| it.access.admits(peer))
    }

    /// Returns the secrets with which to dial `peer`, in order. There is at least one.
    pub fn dial_order(&self, peer: &PublicKey) -> Vec<NetworkTag> {
        let admitting = self.secrets.iter().filter(|it| it.access.admits(peer));
        let tags: Vec<_> = admitting.map(|it| it.tag).collect();
        if tags.is_empty() { vec![self.secrets[0].tag] } else { tags }
    }

    /// Returns the further secrets that the source of a sync is asked to prove, after `proved`. Its
    /// table may have guests under each of them.
    pub fn further_for_sync(&self, proved: NetworkTag, source: &PublicKey) -> Vec<NetworkTag> {
        let later = self.secrets.iter().skip_while(|it| it.tag != proved).skip(1);
        let has_guests = |it: &&SecretRule| !it.is_removed && !it.is_confined;
        later.filter(has_guests).filter(|it| it.access.admits(source)).map(|it| it.tag).collect()
    }

    /// Returns the secret under which to check an entry of a sync, whose source has proved the
    /// secrets `proved`: that of its tag, or else the first.
    pub fn carrier_of(entry: &[u8], proved: &[NetworkTag]) -> NetworkTag {
        let tag = || SealedEntry::decode(entry).ok()?.claimed_tag();
        let tag = (proved.len() > 1).then(tag).flatten();
        tag.filter(|it| proved.contains(it)).unwrap_or(proved[0])
    }

    /// Returns the access list that admits the most peers.
    pub(crate) fn widest_access(&self) -> &Arc<AccessList> {
        &self.secrets.iter().find(|it| !it.is_confined).unwrap_or(&self.secrets[0]).access
    }

    /// Returns whether a peer that once had a secret can be assumed to serve it. It cannot if the
    /// node accepts several, because the peer may have dropped any of them.
    pub fn is_unambiguous(&self) -> bool {
        self.secrets.iter().filter(|it| !it.is_removed).count() == 1
    }

    /// Returns whether `peer` is a member of a network that has had several secrets.
    pub fn is_member(&self, peer: &[u8; 32]) -> bool {
        self.lineage.members.contains(peer)
    }

    /// Checks a statement by `author` with `tag`, from a carrier that has proved the secret with
    /// the tag `carrier`. The operator's access lists are not applied.
    pub(crate) fn check(
        &self,
        author: &[u8; 32],
        tag: NetworkTag,
        carrier: NetworkTag,
    ) -> Result<(), Refusal> {
        let secret = self.get(tag);
        let is_lent = || {
            let lends = |it: &SecretRule| !it.is_removed && !it.is_confined;
            self.has_other_tags && !self.lineage.is_known && self.get(carrier).is_some_and(lends)
        };
        match secret {
            Some(it) if tag == carrier && !it.is_confined => Ok(()),
            _ if self.is_member(author)
                && (secret.is_some() || self.lineage.tags.contains(&tag)) =>
            {
                Ok(())
            }
            Some(it) if it.is_confined => Err(Refusal::Denied),
            _ if !self.accepts(tag) && is_lent() => Ok(()),
            _ => Err(Refusal::OtherNetwork),
        }
    }

    /// Checks a statement whose carrier has been checked before, or is trusted.
    ///
    /// # Errors
    ///
    /// Fails if no carrier could make the statement valid.
    pub fn check_held(&self, author: &PublicKey, tag: NetworkTag) -> Result<(), Refusal> {
        self.check(author.as_bytes(), tag, self.get(tag).unwrap_or(&self.secrets[0]).tag)
    }

    /// Returns the tag for the statements of `me`, whose last announcement has the tag `last`.
    /// `shared` is the first accepted secret that a neighbour accepts too.
    ///
    /// A member keeps its tag while it serves several secrets, so that the peers that lag accept
    /// its refutations.
    pub(crate) fn signing_tag(
        &self,
        me: &PublicKey,
        last: NetworkTag,
        shared: Option<NetworkTag>,
    ) -> NetworkTag {
        if self.is_lasting(me, last) && self.secrets.len() > 1 {
            return last;
        }
        shared.filter(|it| self.accepts(*it)).unwrap_or(self.secrets[0].tag)
    }

    /// Returns whether a statement of `me` with this tag stays valid after the next change.
    pub(crate) fn is_lasting(&self, me: &PublicKey, tag: NetworkTag) -> bool {
        self.is_member(me.as_bytes()) && self.lineage.lasting.contains(&tag)
    }
}
