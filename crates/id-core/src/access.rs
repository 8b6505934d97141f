//! The operator's allow, deny, operator and writer lists.
//!
//! [`AccessList::admits`] is the only admission rule. The membership applies it before any costly
//! work, and the network layers apply it to every connection.

use std::{collections::BTreeSet, fmt};

use id_proto::iroh_base::PublicKey;

/// The peers that a node communicates with, and their privileges. The default admits every peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessList {
    /// Peers that are refused, even if they are in [`AccessList::allow`].
    pub deny: BTreeSet<PublicKey>,
    /// If set, the only peers that are admitted. An empty list isolates the node.
    pub allow: Option<BTreeSet<PublicKey>>,
    /// The keys of the operator's local tools, which are admitted regardless of both lists.
    pub own: BTreeSet<PublicKey>,
    /// Peers that may import announcements and forget gone peers. They must also be admitted.
    pub operators: BTreeSet<PublicKey>,
    /// Peers that may upload, rename and delete blobs, as operators may. They must also be
    /// admitted.
    pub writers: BTreeSet<PublicKey>,
}

impl AccessList {
    /// Returns whether the node communicates with `peer`.
    pub fn admits(&self, peer: &PublicKey) -> bool {
        let is_allowed = self.allow.as_ref().is_none_or(|allow| allow.contains(peer));
        (is_allowed && !self.deny.contains(peer)) || self.own.contains(peer)
    }

    /// Returns whether `peer` is refused by name, so that no allow list can admit it.
    #[doc(hidden)]
    pub fn denies(&self, peer: &PublicKey) -> bool {
        self.deny.contains(peer) && !self.own.contains(peer)
    }

    /// Returns whether `peer` is an admitted operator. Announcements that it imports are validated
    /// like any others.
    pub fn is_operator(&self, peer: &PublicKey) -> bool {
        self.operators.contains(peer) && self.admits(peer)
    }

    /// Returns whether `peer` holds the operator key from the data directory, which permits
    /// everything.
    #[doc(hidden)]
    pub fn is_owner(&self, peer: &PublicKey) -> bool {
        self.own.contains(peer) && self.operators.contains(peer)
    }

    /// Returns whether `peer` may upload, rename and delete blobs.
    #[doc(hidden)]
    pub fn is_writer(&self, peer: &PublicKey) -> bool {
        let is_named = self.writers.contains(peer) || self.operators.contains(peer);
        is_named && self.admits(peer)
    }

    /// Returns a list that admits every peer that either list admits.
    #[doc(hidden)]
    pub fn or(&self, other: &Self) -> Self {
        let allowed_ids = |list: &Self| -> BTreeSet<PublicKey> {
            let allowed = list.allow.iter().flatten().chain(&list.own).copied();
            allowed.filter(|peer| list.admits(peer)).collect()
        };
        let (deny, allow) = match (&self.allow, &other.allow) {
            (None, None) => (&self.deny & &other.deny, None),
            (None, Some(_)) => (&self.deny - &allowed_ids(other), None),
            (Some(_), None) => (&other.deny - &allowed_ids(self), None),
            (Some(_), Some(_)) => (BTreeSet::new(), Some(&allowed_ids(self) | &allowed_ids(other))),
        };
        Self {
            deny,
            allow,
            own: &self.own | &other.own,
            operators: &self.operators | &other.operators,
            writers: &self.writers | &other.writers,
        }
    }

    /// Returns whether there is an allow list and it admits `peer`.
    pub(crate) fn vouches_for(&self, peer: &PublicKey) -> bool {
        self.allow.is_some() && self.admits(peer)
    }
}

/// Summarises the sizes of the lists, without the operator's local tools.
impl fmt::Display for AccessList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.allow, self.deny.len()) {
            (None, 0) => f.write_str("everybody"),
            (None, n) => write!(f, "everybody but {n}"),
            (Some(allow), 0) => write!(f, "only {}", allow.len()),
            (Some(allow), n) => write!(f, "only {}, and none of {n}", allow.len()),
        }?;
        match self.operators.difference(&self.own).count() {
            0 => Ok(()),
            1 => f.write_str("; 1 operator"),
            n => write!(f, "; {n} operators"),
        }?;
        match self.writers.len() {
            0 => Ok(()),
            1 => f.write_str("; 1 writer"),
            n => write!(f, "; {n} writers"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{id, ids};

    #[test]
    fn default_admits_all_and_vouches_for_none() {
        let list = AccessList::default();
        assert!(list.admits(&id(1)));
        assert!(!list.vouches_for(&id(1)));
    }

    #[test]
    fn deny_list_refuses_only_listed_peers() {
        let list = AccessList { deny: ids(&[1]), ..AccessList::default() };
        assert!(!list.admits(&id(1)));
        assert!(list.admits(&id(2)));
    }

    #[test]
    fn allow_list_admits_only_listed_peers() {
        let list = AccessList { allow: Some(ids(&[1])), ..AccessList::default() };
        assert!(list.admits(&id(1)) && list.vouches_for(&id(1)));
        assert!(!list.admits(&id(2)) && !list.vouches_for(&id(2)));
        let empty = AccessList { allow: Some(ids(&[])), ..AccessList::default() };
        assert!(!empty.admits(&id(1)));
    }

    #[test]
    fn deny_beats_allow() {
        let list =
            AccessList { deny: ids(&[1]), allow: Some(ids(&[1, 2])), ..AccessList::default() };
        assert!(!list.admits(&id(1)) && !list.vouches_for(&id(1)));
        assert!(list.admits(&id(2)));
    }

    #[test]
    fn own_keys_bypass_both_lists() {
        let list = AccessList {
            deny: ids(&[1]),
            allow: Some(ids(&[])),
            own: ids(&[1]),
            ..AccessList::default()
        };
        assert!(list.admits(&id(1)));
        assert!(!list.admits(&id(2)));
    }

    #[test]
    fn operator_must_be_listed_and_admitted() {
        let list = AccessList { operators: ids(&[1, 2]), ..AccessList::default() };
        assert!(list.is_operator(&id(1)) && list.is_operator(&id(2)));
        assert!(!list.is_operator(&id(3)), "admission does not grant operator rights");
        let list = AccessList { deny: ids(&[1]), ..list };
        assert!(!list.is_operator(&id(1)) && list.is_operator(&id(2)));
        let list = AccessList { allow: Some(ids(&[1])), own: ids(&[3]), ..list };
        assert!(!list.is_operator(&id(1)) && !list.is_operator(&id(2)));
        assert!(!list.is_operator(&id(3)), "an own key is not an operator by itself");
        let list = AccessList { operators: ids(&[3]), ..list };
        assert!(list.is_operator(&id(3)));
    }

    #[test]
    fn display_omits_the_own_operator_key() {
        let with = |operators: &[u16]| AccessList {
            deny: ids(&[9]),
            own: ids(&[1]),
            operators: ids(operators),
            ..AccessList::default()
        };
        assert_eq!(with(&[1]).to_string(), "everybody but 1");
        assert_eq!(with(&[1, 2]).to_string(), "everybody but 1; 1 operator");
        assert_eq!(with(&[1, 2, 3]).to_string(), "everybody but 1; 2 operators");
    }

    proptest! {
        #[test]
        fn admitted_iff_allowed_and_not_denied(
            deny in prop::collection::vec(0_u16..8, 0..8),
            allow in prop::option::of(prop::collection::vec(0_u16..8, 0..8)),
            peer in 0_u16..8,
        ) {
            let list = AccessList { deny: ids(&deny), allow: allow.as_deref().map(ids), ..AccessList::default() };
            let expected = !deny.contains(&peer) && allow.is_none_or(|allow| allow.contains(&peer));
            prop_assert_eq!(list.admits(&id(peer)), expected);
        }
    }
}
