//! The part of a roster that the peer table needs: the reserved names, and the permanent members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use id_proto::iroh_base::PublicKey;

use super::{Member, name_key};

/// The number of added members at which the two layers are merged. Origin: among 10,000 members, a
/// join then copies a few hundred entries on average, which costs a tenth as much as the join's
/// signatures.
const MAX_ADDED: usize = 64;

/// The owner of each reserved name, and the members that never expire. Cheap to clone.
///
/// New members are added to a small separate layer, so that clones can keep sharing the large base
/// layer.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReservedNames {
    base: Arc<Layer>,
    added: Arc<Layer>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Layer {
    owners: BTreeMap<Arc<str>, PublicKey>,
    permanent: BTreeSet<PublicKey>,
}

impl Layer {
    fn insert(&mut self, node: PublicKey, member: &Member) {
        self.owners.extend(member.name.as_deref().map(|name| (name_key(name).into(), node)));
        self.permanent.extend(member.expires.is_none().then_some(node));
    }
}

impl ReservedNames {
    /// Lists `members`, whose names must differ.
    pub(super) fn of(members: &BTreeMap<PublicKey, Member>) -> Self {
        let mut base = Layer::default();
        members.iter().for_each(|(node, member)| base.insert(*node, member));
        Self { base: Arc::new(base), added: Arc::default() }
    }

    #[cfg(test)]
    pub(crate) fn of_permanent(permanent: BTreeSet<PublicKey>) -> Self {
        Self { base: Arc::new(Layer { permanent, ..Layer::default() }), added: Arc::default() }
    }

    /// Adds a member, unless its name has an owner.
    pub(super) fn add(&mut self, node: PublicKey, member: &Member) -> Option<()> {
        member.name.as_ref().is_none_or(|name| self.owner(name).is_none()).then_some(())?;
        Arc::make_mut(&mut self.added).insert(node, member);
        if self.added.owners.len().max(self.added.permanent.len()) >= MAX_ADDED {
            *self = Self { base: Arc::new(self.merged()), added: Arc::default() };
        }
        Some(())
    }

    fn merged(&self) -> Layer {
        let (mut all, added) = (Layer::clone(&self.base), Layer::clone(&self.added));
        all.owners.extend(added.owners);
        all.permanent.extend(added.permanent);
        all
    }

    pub(crate) fn is_permanent(&self, node: &PublicKey) -> bool {
        self.base.permanent.contains(node) || self.added.permanent.contains(node)
    }

    pub(crate) fn owner(&self, name: &str) -> Option<&PublicKey> {
        let key = (!self.is_empty()).then(|| name_key(name))?;
        self.base.owners.get(key.as_str()).or_else(|| self.added.owners.get(key.as_str()))
    }

    /// Returns whether `node` may announce `name`.
    pub(crate) fn permits(&self, node: &PublicKey, name: Option<&str>) -> bool {
        name.and_then(|name| self.owner(name)).is_none_or(|owner| owner == node)
    }

    /// Returns whether `self` is known to differ from `earlier` only by new names, for each of
    /// which [`may_be_added`](Self::may_be_added) is true in `earlier`.
    pub(crate) fn extends(&self, earlier: &Self) -> bool {
        let is_kept = |(name, owner): (_, &PublicKey)| {
            self.added.owners.get(name).is_some_and(|it| it.as_bytes() == owner.as_bytes())
        };
        Arc::ptr_eq(&self.base, &earlier.base)
            && !earlier.is_empty()
            && earlier.added.owners.iter().all(is_kept)
    }

    /// Returns whether `name` has no owner, in a network that reserves names.
    pub(crate) fn may_be_added(&self, name: &str) -> bool {
        !self.is_empty() && self.owner(name).is_none()
    }

    fn is_empty(&self) -> bool {
        self.base.owners.is_empty() && self.added.owners.is_empty()
    }
}

impl PartialEq for ReservedNames {
    fn eq(&self, other: &Self) -> bool {
        match Arc::ptr_eq(&self.base, &other.base) {
            true => self.added == other.added,
            false => self.merged() == other.merged(),
        }
    }
}

impl Eq for ReservedNames {}
