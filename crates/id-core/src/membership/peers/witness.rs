//! Lets a neighbour's table decide about the peers that a node [awaits](super::wait).
//!
//! A neighbour in a private network is a *witness* if it has had no fault itself, and reaches at
//! least as many peers as this node misses. The small side of a partition is therefore none.
//!
//! A witness settles a missing peer only if that peer had a link to a node that is present. The
//! witness has also lost the peers whose only path led through this node, such as a hub's spokes,
//! and these are about to return. A link that this node may have relayed proves nothing either, so
//! on a hub the peer must also [need no relay](super::sites).

use std::{collections::BTreeSet, time::Duration};

use id_proto::{IdPrefix, SignedAnnouncement, iroh_base::PublicKey};

use super::{Evidence, Peers, REUNION_TIME, wait::Testimony};
use crate::membership::Table;

impl Peers {
    /// Returns whether this node can be a witness, if its last pause or isolation ended at
    /// `resumed_at`.
    pub(in crate::membership) fn can_witness(&self, resumed_at: Duration, now: Duration) -> bool {
        // The table of a node that has only just joined may be a copy of the asking node's. If another
        // lost peer than that node has just returned, a partition is healing, and more will follow.
        self.is_private
            && now >= resumed_at.max(self.returns[0]) + REUNION_TIME
            && self.has_joined()
            && !self.has_out_of_reach()
            && self.awaited(now).next().is_none()
    }

    /// Applies a witness's table, all of which is in `table`. `hub` is this node's announcement if
    /// it is a hub. Returns whether a wait has changed.
    pub(in crate::membership) fn on_witness(
        &mut self,
        table: &Table,
        hub: Option<&SignedAnnouncement>,
        is_large: bool,
        now: Duration,
    ) -> bool {
        let testimonies: Vec<_> = {
            let is_linked = self.linked_to_present(table);
            let is_direct = hub.map(|own| self.needs_no_relay(own, table));
            let is_settled = |it| is_linked(it) && is_direct.as_ref().is_none_or(|is| is(it));
            let testimony =
                |it| if is_settled(it) { Testimony::Gone } else { Testimony::Unreached };
            self.awaited(now).map(|it| (*it, testimony(it))).collect()
        };
        let mut has_changed = false;
        for (peer, testimony) in testimonies {
            if self.move_wait(&peer, Evidence::Testimony(testimony), now) {
                has_changed = true;
                if testimony == Testimony::Gone {
                    self.hurry_recalls(is_large, now);
                }
            }
        }
        has_changed
    }

    /// Returns a predicate that selects the missing peers that have named a present peer as their
    /// watcher, or that a present peer names.
    fn linked_to_present(&self, table: &Table) -> impl Fn(&PublicKey) -> bool {
        let present = || self.reachable(table);
        let ids: BTreeSet<_> = present().map(|it| IdPrefix::from(&it.node_id())).collect();
        let named: BTreeSet<_> =
            present().flat_map(|it| it.watchers.unwrap_or_default().iter()).collect();
        move |peer| {
            let watchers = self.get(peer).and_then(|it| it.entry().watchers).unwrap_or_default();
            named.contains(&peer.into()) || watchers.iter().any(|it| ids.contains(&it))
        }
    }
}
