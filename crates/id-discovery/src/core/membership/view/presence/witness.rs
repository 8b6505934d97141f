//! Lets a neighbour's table decide about the peers that a node [awaits](super::reunion).
//!
//! A neighbour in a private network is a *witness* if it has had no fault itself, and reaches at
//! least as many peers as this node misses. The small side of a partition is therefore none.
//!
//! A witness settles a missing peer only if that peer had a link to a node that is present. The
//! witness has also lost the peers whose only path led through this node, such as a hub's spokes,
//! and these are about to return.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{IdPrefix, iroh_base::PublicKey};

use super::reunion::{REUNION_TIME, Testimony};
use crate::core::membership::{Membership, Topic, sync::digests::Coverage};

impl Membership {
    /// Returns what this node's table in a topic shows about the peers that it lacks.
    pub(in crate::core::membership) fn coverage_of(
        &self,
        topic: &Topic,
        now: Duration,
    ) -> Coverage {
        if topic.is_removed || self.topics.len() > 1 && topic.n_peers < self.table.len() {
            return Coverage::Partial;
        }
        // The table of a node that has only just joined may be a copy of the asking node's. If another
        // lost peer than that node has just returned, a partition is healing, and more will follow.
        let is_whole = self.is_private()
            && now >= self.syncs.resumed_at.max(self.presence.returns[0]) + REUNION_TIME
            && !self.is_isolated()
            && self.presence.has_joined()
            && !self.presence.has_out_of_reach()
            && self.awaited(now).next().is_none();
        if is_whole { Coverage::Whole } else { Coverage::Unproven }
    }

    /// Applies what the neighbours' tables show to the wait for missing peers.
    pub(in crate::core::membership) fn consult_neighbours(&mut self, now: Duration) {
        let awaited: Vec<_> = self.awaited(now).collect();
        if awaited.is_empty() || !self.is_private() {
            return;
        }
        let testimonies: Vec<_> = if self.has_witness(awaited.len()) {
            let is_linked = self.linked_to_present();
            let testimony =
                |it| if is_linked(&it) { Testimony::Gone } else { Testimony::Unreached };
            awaited.into_iter().map(|it| (it, testimony(it))).collect()
        } else if self.syncs.digests.values().any(|it| it.has_partial()) {
            let lags = |peer: &PublicKey| {
                self.presence.last_entry(peer).is_some_and(|it| !self.is_accepted(it.tag()))
            };
            awaited.into_iter().filter(lags).map(|it| (it, Testimony::MayLag)).collect()
        } else {
            return;
        };
        let is_large = self.is_large();
        for (peer, testimony) in testimonies {
            if self.presence.reunion.on_testimony(&peer, testimony, now) {
                self.out.changed = true;
                if matches!(testimony, Testimony::Gone) {
                    self.presence.missed_leaves.hurry(is_large, now);
                }
            }
        }
    }

    fn awaited(&self, now: Duration) -> impl Iterator<Item = PublicKey> {
        self.presence.reunion.deadlines().filter(move |(_, until)| now < *until).map(|it| it.0)
    }

    /// Returns whether this node holds all of a witness's table, and no other table is due.
    fn has_witness(&self, n_missing: usize) -> bool {
        let is_witness_in = |topic: &Topic| {
            let mut sizes =
                self.syncs.digests.get(&topic.tag).into_iter().flat_map(|it| it.whole_tables());
            sizes.any(|n| n > n_missing && n <= topic.n_peers + 1)
        };
        self.topics.iter().filter(|it| !it.is_removed).any(is_witness_in)
            && !self.neighbours.heard().any(|it| self.syncs.is_pending(&it))
    }

    /// Returns a predicate that selects the missing peers that have named a present peer as their
    /// watcher, or that a present peer names.
    fn linked_to_present(&self) -> impl Fn(&PublicKey) -> bool {
        let present = || self.presence.reachable(&self.table);
        let ids: BTreeSet<_> = present().map(|it| IdPrefix::from(&it.node_id())).collect();
        let named: BTreeSet<_> =
            present().flat_map(|it| it.watchers.unwrap_or_default().iter()).collect();
        move |peer| {
            let entry = self.entry(peer).or_else(|| self.presence.last_entry(peer));
            let watchers = entry.and_then(|it| it.watchers).unwrap_or_default();
            named.contains(&peer.into()) || watchers.iter().any(|it| ids.contains(&it))
        }
    }
}
