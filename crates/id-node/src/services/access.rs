//! Decides which members an access rule matches, as in `allow=` and `forward --on`. Sans-IO.

use std::collections::BTreeSet;

use id_discovery::daemon::{InviteState, Roster, name_key};
use id_proto::{iroh_base::PublicKey, services::Principal};

/// The attributes of a member that access rules can match.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) id: PublicKey,
    pub(super) name: Option<String>,
    /// Whether the roster guarantees that `name` refers to this member and no other.
    pub(super) is_vouched: bool,
    pub(super) invitation: Option<String>,
    pub(super) is_on_roster: bool,
    /// Whether it is on the roster, or the network has none.
    pub(super) is_entitled: bool,
}

impl Identity {
    pub(super) fn in_roster(roster: &Roster, id: PublicKey, now: u64) -> Self {
        let invite = roster.invitation_of(&id, now).and_then(|key| roster.invitations().get(&key));
        let is_on_roster = roster.member(&id, now).is_some();
        Self {
            id,
            name: roster.member(&id, now).and_then(|it| it.name.clone()),
            is_vouched: roster.unambiguous_name(&id, now).is_some(),
            invitation: invite.and_then(|it| it.name.clone()),
            is_on_roster,
            is_entitled: is_on_roster,
        }
    }

    /// Returns whether an entry of `list` matches this node. An empty list matches every entitled
    /// node.
    pub(super) fn is_among(&self, list: &[Principal]) -> bool {
        let is = |principal: &Principal| match principal {
            Principal::Node(id) => *id == self.id,
            Principal::Member(name) => self.is_vouched && is_same(self.name.as_deref(), name),
            Principal::Invitation(name) => is_same(self.invitation.as_deref(), name),
            Principal::Roster => self.is_on_roster,
            Principal::SecretHolder => true,
            _ => false,
        };
        if list.is_empty() { self.is_entitled } else { list.iter().any(is) }
    }
}

pub(super) fn is_same(name: Option<&str>, other: &str) -> bool {
    name.is_some_and(|name| id_proto::is_same_name(name, other))
}

/// Returns the entries of `list` that match no member and no open invitation. Without a roster,
/// only node ids and `*` can match.
pub(super) fn unmatched<'a>(
    roster: Option<&Roster>,
    list: &'a [Principal],
    now: u64,
) -> Vec<&'a Principal> {
    let (mut members, mut invitations) = (BTreeSet::new(), BTreeSet::new());
    if let Some(roster) = roster.filter(|_| !list.is_empty()) {
        for it in roster.members(now).map(|(id, _)| Identity::in_roster(roster, *id, now)) {
            members.extend(it.name.as_deref().filter(|_| it.is_vouched).map(name_key));
            invitations.extend(it.invitation.as_deref().map(name_key));
        }
        for it in roster.invitations().values().filter(|it| it.state(now) == InviteState::Open) {
            members.extend(it.name.as_deref().filter(|_| it.lease_secs.is_none()).map(name_key));
            invitations.extend(it.name.as_deref().map(name_key));
        }
    }
    let matches = |principal: &Principal| match principal {
        Principal::Node(id) => roster.is_none_or(|it| it.member(id, now).is_some()),
        Principal::Member(name) => members.contains(&name_key(name)),
        Principal::Invitation(name) => invitations.contains(&name_key(name)),
        Principal::Roster => roster.is_some(),
        Principal::SecretHolder => true,
        _ => false,
    };
    list.iter().filter(|it| !matches(it)).collect()
}

#[cfg(test)]
pub(super) mod tests;
