//! Decides which gone peers are missing, for the page and the metrics. Sans-IO.

use std::collections::HashSet;

use id_discovery::daemon::{Roster, membership::View};
use id_proto::{PeerState, iroh_base::PublicKey};
use id_render::Row;

/// The machines that a network expects to be up.
#[derive(Debug, Clone, Copy)]
pub(super) enum Expectation<'a> {
    /// The public network, in which strangers come and go.
    Public,
    /// A private network without a roster, in which a peer that has left is not expected back.
    Secret,
    /// A network with this roster, at this Unix time.
    Roster(&'a Roster, u64),
}

impl<'a> Expectation<'a> {
    pub(super) fn new(is_private: bool, roster: Option<(&'a Roster, u64)>) -> Self {
        match roster {
            Some((roster, now)) => Self::Roster(roster, now),
            None if is_private => Self::Secret,
            None => Self::Public,
        }
    }

    /// Returns the permanent members that are neither present nor among the `gone` peers. The node
    /// has forgotten them, never met them, or seen them leave longer ago than it lists peers.
    pub(super) fn absent<'b>(
        self,
        view: &View,
        gone: impl IntoIterator<Item = &'b Row>,
    ) -> Vec<Row> {
        let Self::Roster(roster, now) = self else { return Vec::new() };
        let listed: HashSet<PublicKey> =
            gone.into_iter().filter_map(|it| it.node_id.parse().ok()).collect();
        let mut absent = Vec::new();
        let is_listed = |id: &PublicKey| {
            *id == view.own.node_id || view.entry(id).is_some() || listed.contains(id)
        };
        let permanent = roster.members(now).filter(|(_, member)| member.expires.is_none());
        for (id, member) in permanent.filter(|(id, _)| !is_listed(id)) {
            let has_left = view.is_excused(id);
            // Services are listed only for as long as their host is.
            let announcement = view.last_announcement(id);
            let tags = announcement.into_iter().flat_map(|it| it.tags());
            let tags = tags.filter(|(key, _)| !key.starts_with("svc.") && !key.starts_with("id."));
            let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            absent.push(Row {
                node_id: id.to_string(),
                name: member.name.clone(),
                verified: announcement.is_some(),
                state: Some(has_left.then_some(PeerState::Left)),
                gone_secs: Some(f64::INFINITY),
                agent: Some("-".to_owned()),
                tags: Some(Some(tags)),
                ..Row::default()
            });
        }
        absent
    }

    /// Returns whether `peer` belongs to the network until an operator removes it.
    pub(super) fn is_permanent(self, peer: &Row) -> bool {
        match self {
            Self::Public => false,
            Self::Secret => peer.is_missing(),
            Self::Roster(roster, now) => {
                let member = peer.node_id.parse().ok().and_then(|id| roster.member(&id, now));
                member.is_some_and(|it| it.expires.is_none())
            }
        }
    }

    /// Returns whether it is a fault that `peer`, which may still be listed, is not up.
    pub(super) fn is_fault(self, peer: &Row) -> bool {
        let is_silent = !peer.is_gone() && peer.churn.is_none();
        let has_vanished = !matches!(self, Self::Public) && (is_silent || peer.is_missing());
        (has_vanished || self.is_permanent(peer)) && !peer.is_intermittent()
    }

    /// Returns the name by which the roster knows this member and no other.
    pub(super) fn vouched_name(self, node_id: &str) -> Option<&'a str> {
        let Self::Roster(roster, now) = self else { return None };
        roster.unambiguous_name(&node_id.parse().ok()?, now)
    }
}
