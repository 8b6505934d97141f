//! The part of a view that the holders of one secret may read.

use std::sync::Arc;

use id_proto::{NetworkTag, SignedAnnouncement, iroh_base::PublicKey};

use crate::membership::{Entry, Membership, View};

/// A snapshot of one [topic](crate::membership::topics).
#[derive(Debug, Clone)]
pub(in crate::membership) struct TopicSnapshot {
    own: SignedAnnouncement,
    is_removed: bool,
    is_filling: bool,
    neighbours: Vec<PublicKey>,
    /// Sorted by node id.
    copies: Vec<Arc<Entry>>,
}

impl Membership {
    /// Returns the topics for a view, or none if all peers are in the only one.
    pub(in crate::membership) fn topic_snapshots(&self) -> Vec<TopicSnapshot> {
        let is_mixed = self.topics.len() > 1 || self.topics[0].n_peers < self.table.len();
        let topics = self.topics.iter().filter(|_| is_mixed).map(|it| TopicSnapshot {
            own: self.announcer.own_in(it.tag).clone(),
            is_removed: it.is_removed,
            is_filling: it.filling_until.is_some(),
            neighbours: it.neighbours.iter().copied().collect(),
            copies: it.copies.values().cloned().collect(),
        });
        topics.collect()
    }
}

impl View {
    fn topic(&self, tag: NetworkTag) -> Option<&TopicSnapshot> {
        self.knowledge.topics.iter().find(|it| it.own.network_tag == tag)
    }

    /// Returns whether the node uses or accepts the secret with this tag.
    pub fn accepts(&self, tag: NetworkTag) -> bool {
        self.topic(tag).map_or(tag == self.own.network_tag, |it| !it.is_removed)
    }

    /// Returns the peer's announcement in a topic.
    pub fn entry_in(&self, tag: NetworkTag, peer: &PublicKey) -> Option<&Arc<Entry>> {
        self.copy_of(self.entry(peer)?, tag)
    }

    fn copy_of<'a>(&'a self, entry: &'a Arc<Entry>, tag: NetworkTag) -> Option<&'a Arc<Entry>> {
        if entry.tag() == tag {
            return Some(entry);
        }
        let copies = &self.topic(tag)?.copies;
        copies.binary_search_by_key(&entry.node_id(), |it| it.node_id()).ok().map(|at| &copies[at])
    }

    /// Returns the tag of each visible peer that has no announcement in this topic.
    pub fn omitted_in(&self, tag: NetworkTag) -> impl Iterator<Item = NetworkTag> {
        let entries = if self.knowledge.topics.is_empty() { &[][..] } else { &self.entries };
        let omitted =
            entries.iter().filter(move |it| !it.is_held() && self.copy_of(it, tag).is_none());
        omitted.map(|it| it.tag())
    }

    /// Returns whether known peers are still announcing themselves in a topic for the first time.
    pub fn has_filling_topic(&self) -> bool {
        self.knowledge.topics.iter().any(|it| it.is_filling)
    }

    /// Returns whether the list from [`Self::under`] is incomplete because the secret is changing.
    /// `former` are the tags of the former secrets that the client knows.
    ///
    /// Peers under another accepted secret do not count: they may stay there permanently, and a
    /// client that holds both secrets merges the lists. Once the new topic has filled, neither do
    /// the peers that lag, because waiting cannot help. A client without former tags reads their
    /// number from the status instead; any other client assumes that its list includes them.
    pub fn is_changing_for(&self, tag: NetworkTag, former: &[NetworkTag]) -> bool {
        let is_lagging = |it: NetworkTag| !self.accepts(it) && !former.contains(&it);
        !self.accepts(tag)
            || (self.has_filling_topic() || !former.is_empty())
                && self.omitted_in(tag).any(is_lagging)
    }

    /// Returns the view for the holders of one secret, or `None` if the node has left that secret's
    /// topic. Unless the secret was removed, the view includes the peers that are still on a
    /// removed secret whose tag passes `is_known`.
    pub fn under(
        self: &Arc<Self>,
        tag: NetworkTag,
        is_known: impl Fn(NetworkTag) -> bool,
    ) -> Option<Arc<Self>> {
        let Some(topic) = self.topic(tag) else {
            return (tag == self.own.network_tag).then(|| self.clone());
        };
        let is_shown = |it: &Entry| {
            it.tag() == tag || !topic.is_removed && !self.accepts(it.tag()) && is_known(it.tag())
        };
        let entries = self
            .entries
            .iter()
            .filter_map(|it| self.copy_of(it, tag).or(is_shown(it).then_some(it)));
        let entries: Vec<_> = entries.cloned().collect();
        let is_listed =
            |peer: &PublicKey| entries.binary_search_by_key(peer, |it| it.node_id()).is_ok();
        let is_visible = |peer: &&PublicKey| {
            topic.neighbours.contains(peer) || !topic.is_removed && is_known(tag) && is_listed(peer)
        };
        let neighbours: Vec<_> = self.neighbours.iter().filter(is_visible).copied().collect();
        let mut knowledge = self.knowledge.clone();
        knowledge.topics.clear();
        knowledge.records.conceal(is_shown);
        let introducers = self.introducers.iter().filter(|it| is_listed(&it.share.introducer));
        Some(Arc::new(Self {
            own: topic.own.clone(),
            isolated: self.isolated || neighbours.is_empty() && !self.neighbours.is_empty(),
            neighbours,
            n_unverified: entries.iter().filter(|it| it.verified.is_none()).count(),
            introducers: introducers.copied().collect(),
            stats: self.stats.clone(),
            knowledge,
            entries,
        }))
    }
}
