//! Several networks seen as one: those that a node is in while the secret of its network is being changed.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::iroh_base::PublicKey;

use super::{Entry, Stats, View, presence::ShownPresence, view::Knowledge};

impl View {
    /// What is known in this network and in `others`, which have the same members, or will have. Of a peer that is in several,
    /// this network's word counts, then that of the first other one.
    pub(crate) fn united(self: &Arc<Self>, others: &[Arc<Self>]) -> Arc<Self> {
        if others.is_empty() {
            return self.clone();
        }
        let all = || std::iter::once(self).chain(others);
        let mut entries: Vec<Arc<Entry>> = all().flat_map(|it| &it.entries).cloned().collect();
        // Both keep the order of those who are equal, and the sorted parts make it fast.
        entries.sort_by_key(|entry| entry.node_id());
        entries.dedup_by_key(|entry| entry.node_id());
        let neighbours: BTreeSet<_> = all().flat_map(|it| &it.neighbours).copied().collect();
        let presences: Vec<_> = all().map(|it| &it.knowledge.presence).collect();
        let is_suspected = |peer: &PublicKey| {
            all().filter(|it| it.entry(peer).is_some()).all(|it| it.is_suspected(peer))
        };
        Arc::new(Self {
            own: self.own.clone(),
            neighbours: neighbours.into_iter().collect(),
            isolated: all().all(|it| it.isolated),
            n_unverified: entries.iter().filter(|entry| entry.verified.is_none()).count(),
            introducers: self.introducers.clone(),
            stats: all().fold(Stats::default(), |sum, it| sum.plus(&it.stats)),
            knowledge: Knowledge {
                presence: ShownPresence::united(&presences, &entries, is_suspected),
                ..self.knowledge.clone()
            },
            entries,
        })
    }

    /// Whether the peer is there, and nobody doubts it.
    pub(crate) fn has_unsuspected(&self, peer: &PublicKey) -> bool {
        self.entry(peer).is_some() && !self.is_suspected(peer)
    }
}
