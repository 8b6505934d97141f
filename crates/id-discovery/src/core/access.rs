//! The operator's allow, deny, operator and writer lists.
//!
//! [`AccessList::admits`] is the only admission rule. The membership applies it before any costly
//! work, and the network layers apply it to every connection.

use std::{collections::BTreeSet, fmt};

use id_proto::iroh_base::PublicKey;

/// Whom a node has to do with. By default with everybody.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessList {
    /// Not with these, whatever [`AccessList::allow`] says.
    pub deny: BTreeSet<PublicKey>,
    /// If there is such a list, with nobody else. An empty one leaves the node alone.
    pub allow: Option<BTreeSet<PublicKey>>,
    /// The keys of the operator's own tools, to which neither applies.
    pub own: BTreeSet<PublicKey>,
    /// Who may hand peers over, as [`AccessList::is_operator`] says. They aren't admitted for that.
    pub operators: BTreeSet<PublicKey>,
    /// Who, besides the operators, may change the names of the node's blobs, and send it blobs. They aren't
    /// admitted for that.
    pub writers: BTreeSet<PublicKey>,
}

impl AccessList {
    /// Whether a node has to do with `peer`.
    pub fn admits(&self, peer: &PublicKey) -> bool {
        let is_allowed = self.allow.as_ref().is_none_or(|allow| allow.contains(peer));
        (is_allowed && !self.deny.contains(peer)) || self.own.contains(peer)
    }

    /// Whether `peer` may hand peers over. They are believed no more than others are.
    pub fn is_operator(&self, peer: &PublicKey) -> bool {
        self.operators.contains(peer) && self.admits(peer)
    }

    /// Whether `peer` may read this node's data directory, and therefore do everything.
    pub(crate) fn is_owner(&self, peer: &PublicKey) -> bool {
        self.own.contains(peer) && self.operators.contains(peer)
    }

    /// Whether `peer` may change the names of the node's blobs, and send it blobs.
    pub fn is_writer(&self, peer: &PublicKey) -> bool {
        let is_named = self.writers.contains(peer) || self.operators.contains(peer);
        is_named && self.admits(peer)
    }

    /// The list that admits whom this one admits, and whom the other does.
    pub(crate) fn or(&self, other: &Self) -> Self {
        let admitted = |list: &Self| -> BTreeSet<PublicKey> {
            let allowed = list.allow.iter().flatten().chain(&list.own).copied();
            allowed.filter(|peer| list.admits(peer)).collect()
        };
        let (deny, allow) = match (&self.allow, &other.allow) {
            (None, None) => (&self.deny & &other.deny, None),
            (None, Some(_)) => (&self.deny - &admitted(other), None),
            (Some(_), None) => (&other.deny - &admitted(self), None),
            (Some(_), Some(_)) => (BTreeSet::new(), Some(&admitted(self) | &admitted(other))),
        };
        Self {
            deny,
            allow,
            own: &self.own | &other.own,
            operators: &self.operators | &other.operators,
            writers: &self.writers | &other.writers,
        }
    }

    /// Whether the operator has named `peer` as one to have to do with.
    pub(crate) fn vouches_for(&self, peer: &PublicKey) -> bool {
        self.allow.is_some() && self.admits(peer)
    }
}

/// How many are on which list, for people. The operator's own tools are no news.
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
    fn without_lists_everybody_is_admitted_and_nobody_vouched_for() {
        let list = AccessList::default();
        assert!(list.admits(&id(1)));
        assert!(!list.vouches_for(&id(1)));
    }

    #[test]
    fn who_is_denied_is_not_admitted_and_all_others_are() {
        let list = AccessList { deny: ids(&[1]), ..AccessList::default() };
        assert!(!list.admits(&id(1)));
        assert!(list.admits(&id(2)));
    }

    #[test]
    fn with_an_allow_list_nobody_else_is_admitted() {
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
    fn the_operators_own_tools_are_admitted_in_any_case() {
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
    fn an_operator_is_one_who_is_named_and_admitted() {
        let list = AccessList { operators: ids(&[1, 2]), ..AccessList::default() };
        assert!(list.is_operator(&id(1)) && list.is_operator(&id(2)));
        assert!(!list.is_operator(&id(3)), "whoever may ask may not hand over");
        let list = AccessList { deny: ids(&[1]), ..list };
        assert!(!list.is_operator(&id(1)) && list.is_operator(&id(2)));
        let list = AccessList { allow: Some(ids(&[1])), own: ids(&[3]), ..list };
        assert!(!list.is_operator(&id(1)) && !list.is_operator(&id(2)));
        assert!(!list.is_operator(&id(3)), "the tools that crawl hand nothing over");
        let list = AccessList { operators: ids(&[3]), ..list };
        assert!(list.is_operator(&id(3)));
    }

    #[test]
    fn operators_are_counted_for_people_but_for_the_own_one() {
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
        fn who_is_admitted_is_never_denied_and_always_allowed(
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
