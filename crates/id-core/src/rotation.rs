//! Decides which secrets a node serves while the network's secret changes.
//!
//! A network keeps one mesh and one table for its whole life. A change of the secret only changes
//! the [`SecretRules`]: which links stay open, and which statements are valid.
//!
//! 1. A revocation *confines* each secret that the revoked node may hold. Such a secret admits only
//!    members.
//! 2. The node serves the new secret, and [proves](crate::gossip::gate) it on its links.
//! 3. It *holds* a removed secret for a fixed time, so that the members that lag can follow.

mod rules;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{Network, NetworkTag, iroh_base::PublicKey};

pub(crate) use self::rules::Lineage;
pub use self::rules::{SecretRule, SecretRules};
use crate::{
    AccessList, Now, keyring::Restrictions, membership::Membership, timings::SECRET_CHANGE,
};

/// The secrets that a node has to accept.
#[derive(Debug, Clone)]
pub struct Follow {
    /// The networks of the secret in use and of the accepted ones.
    pub wanted: Vec<Network>,
    /// The keyring's version.
    pub version: Option<u64>,
    /// Whether this node is the first to have the keyring.
    pub is_news: bool,
    /// The peer that has delivered the keyring, from which the node requests a link. `None` for a
    /// neighbour.
    pub source: Option<PublicKey>,
}

/// The secrets that a node serves, and their rules.
#[derive(Debug, Clone)]
pub struct Served {
    /// The secret in use, the accepted ones, and then the held ones, the newest first.
    pub networks: Vec<Network>,
    /// The rules, with the secrets in the same order.
    pub rules: Arc<SecretRules>,
}

impl Served {
    /// Returns the secrets of a node that has only ever had that of `network`.
    pub fn only(network: Network, access: Arc<AccessList>) -> Self {
        Self { rules: SecretRules::only(network.tag(), access).into(), networks: vec![network] }
    }

    /// Returns each secret with its rule.
    pub fn iter(&self) -> impl Iterator<Item = (&Network, &SecretRule)> {
        self.networks.iter().zip(self.rules.secrets())
    }
}

#[derive(Debug)]
pub(crate) struct Rotation {
    /// In the order of [`Served::networks`], each with the time of its removal.
    secrets: Vec<(Network, Option<Duration>)>,
    /// When the node has learned that each of the confined secrets is.
    confined_at: BTreeMap<NetworkTag, Duration>,
    configured: Arc<AccessList>,
    pub(crate) restrictions: Restrictions,
}

impl Rotation {
    pub(crate) fn new(network: Network, members: &Membership) -> Self {
        Self {
            secrets: vec![(network, None)],
            confined_at: BTreeMap::new(),
            configured: members.access().clone(),
            restrictions: Restrictions::default(),
        }
    }

    /// Returns when to call [`Self::poll`].
    pub(crate) fn due(&self) -> Option<Duration> {
        self.secrets.iter().filter_map(|it| hold_end(it, &self.confined_at)).min()
    }

    /// Replaces the operator's access lists.
    pub(crate) fn configure(
        &mut self,
        access: Arc<AccessList>,
        members: &mut Membership,
        now: Now,
    ) {
        if std::mem::replace(&mut self.configured, access) != self.configured {
            self.apply(members, now);
        }
    }

    /// Applies the revocations, members and reserved names of the roster or keyring.
    pub(crate) fn restrict(&mut self, new: Restrictions, members: &mut Membership, now: Now) {
        let old = std::mem::replace(&mut self.restrictions, new);
        let new = &self.restrictions;
        let since =
            |tag: &NetworkTag| (*tag, self.confined_at.get(tag).copied().unwrap_or(now.mono));
        self.confined_at = new.confined.iter().map(since).collect();
        if (&old.denied, &old.confined, &old.lineage) != (&new.denied, &new.confined, &new.lineage)
        {
            self.apply(members, now);
        }
        if old.names != new.names {
            members.reserve_names(new.names.clone(), now);
        }
    }

    /// Serves the wanted secrets, and holds the others. Returns whether any secret is new.
    pub(crate) fn follow(&mut self, follow: &Follow, members: &mut Membership, now: Now) -> bool {
        // A public network shares its mesh with no other, because anyone can listen to it.
        let is_private = follow.wanted[0].is_private();
        let accepted = follow.wanted[1..].iter().filter(|it| is_private && it.is_private());
        let wanted: Vec<_> = follow.wanted[..1].iter().chain(accepted).collect();
        let is_wanted = |tag: NetworkTag| wanted.iter().any(|it| it.tag() == tag);

        let mut old = std::mem::take(&mut self.secrets);
        let is_new = |it: &&Network| old.iter().all(|(served, _)| served.tag() != it.tag());
        let has_gained = wanted.iter().any(is_new);
        let is_related = |it: &Network| {
            let is_former = self.restrictions.lineage.tags.contains(&it.tag());
            is_wanted(it.tag()) || is_private && it.is_private() && is_former
        };
        if !old.iter().any(|(it, _)| is_related(it)) {
            members.leave_network(now);
            old.clear();
        }
        let removed = old.into_iter().filter(|(it, _)| !is_wanted(it.tag()));
        let mut removed: Vec<_> = removed.map(|(it, at)| (it, at.or(Some(now.mono)))).collect();
        // In a series of changes, a member that lags has either missed all or only the last one.
        if removed.len() > 2 {
            removed.drain(1..removed.len() - 1);
        }
        self.secrets = wanted.iter().map(|it| ((*it).clone(), None)).chain(removed).collect();

        members.set_keyring(follow.version, follow.is_news, now);
        self.apply(members, now);
        has_gained
    }

    /// Stops serving the removed secrets whose hold has ended.
    pub(crate) fn poll(&mut self, members: &mut Membership, now: Now) {
        if self.due().is_some_and(|due| now.mono >= due) {
            let is_served = |it: &_| hold_end(it, &self.confined_at).is_none_or(|at| now.mono < at);
            self.secrets.retain(is_served);
            self.apply(members, now);
        }
    }

    fn apply(&self, members: &mut Membership, now: Now) {
        let restrictions = &self.restrictions;
        let secrets = self.secrets.iter().map(|(network, removed_at)| SecretRule {
            tag: network.tag(),
            access: Arc::new(restrictions.narrow(&self.configured, network.tag())),
            is_confined: restrictions.confined.contains(&network.tag()),
            is_removed: removed_at.is_some(),
        });
        let rules = SecretRules::new(secrets.collect(), restrictions.lineage.clone()).into();
        let networks = self.secrets.iter().map(|(network, _)| network.clone()).collect();
        members.serve(Served { networks, rules }, &restrictions.former, now);
    }
}

/// Returns when the hold of a removed secret ends. Nothing extends it, because a revoked node can
/// listen through any member that lags.
fn hold_end(
    (network, removed_at): &(Network, Option<Duration>),
    confined_at: &BTreeMap<NetworkTag, Duration>,
) -> Option<Duration> {
    let confined_until = confined_at.get(&network.tag()).map(|at| *at + SECRET_CHANGE.confined_for);
    Some(((*removed_at)? + SECRET_CHANGE.removed_for).max(confined_until.unwrap_or_default()))
}
