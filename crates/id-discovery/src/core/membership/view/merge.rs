//! Merges the views of the networks that a node is in during a secret rotation.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::{PeerState, iroh_base::PublicKey};

use super::{Knowledge, presence::PresenceSnapshot};
use crate::core::membership::{Entry, Stats, TagState, View};

impl View {
    /// Returns whether this network's secret was removed.
    pub(crate) fn is_superseded(&self) -> bool {
        self.knowledge.is_superseded
    }

    /// Returns whether a peer that has gone from this network may just have moved to the `new` one,
    /// where its announcement has yet to arrive.
    pub(crate) fn is_in_transit(&self, peer: &PublicKey, new: &Self) -> bool {
        let may_have_moved = |state| match state {
            PeerState::Left => true,
            // All neighbours may have moved.
            PeerState::OutOfReach => !new.isolated,
            _ => false,
        };
        let was_there = new.absent(peer).map(|it| it.entry.announcement.network_tag);
        self.knowledge.is_superseded
            && !new.knowledge.is_superseded
            && self.absent(peer).is_some_and(|it| may_have_moved(it.state))
            && new.entry(peer).is_none()
            && was_there != Some(new.own.network_tag)
    }

    /// Merges this view with `others`, whose networks have or will have the same members. For a
    /// peer in several views, this view's entry wins, then that of the first other view. An entry
    /// that has only its inline tags comes last. The peers `in_transit` are in none, and stay listed.
    pub(crate) fn united(
        self: &Arc<Self>,
        others: &[Arc<Self>],
        in_transit: &[Arc<Entry>],
    ) -> Arc<Self> {
        if others.is_empty() {
            return self.clone();
        }
        let all = || std::iter::once(self).chain(others);
        let mut entries: Vec<Arc<Entry>> =
            all().flat_map(|it| &it.entries).chain(in_transit).cloned().collect();
        // Both steps are stable, and sorting is fast on presorted runs.
        let is_bare =
            |it: &Entry| it.tags != TagState::Complete && it.announcement.tag_set().is_none();
        entries.sort_by_key(|entry| (entry.node_id(), is_bare(entry), entry.is_held()));
        entries.dedup_by_key(|entry| *entry.node_id().as_bytes());
        let neighbours: BTreeSet<_> = all().flat_map(|it| &it.neighbours).copied().collect();
        let presences: Vec<_> = all().map(|it| &it.knowledge.presence).collect();
        let is_suspected = |peer: &PublicKey| {
            all().filter(|it| it.entry(peer).is_some()).all(|it| it.is_suspected(peer))
        };
        let mut tags = self.knowledge.tags.clone();
        tags.delays_join = all().any(|it| it.knowledge.tags.delays_join);
        Arc::new(Self {
            own: self.own.clone(),
            neighbours: neighbours.into_iter().collect(),
            isolated: all().all(|it| it.isolated),
            n_unverified: entries.iter().filter(|entry| entry.verified.is_none()).count(),
            introducers: self.introducers.clone(),
            stats: all().fold(Stats::default(), |sum, it| sum.plus(&it.stats)),
            knowledge: Knowledge {
                presence: PresenceSnapshot::united(&presences, &entries, is_suspected),
                tags,
                ..self.knowledge.clone()
            },
            entries,
        })
    }
}
