//! Completion of the tags that announcements sign by digest.
//!
//! After its response, a peer is queried for the sets that are still missing. Any node may hold
//! them, so a crawl needs no connection to their authors.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::{SignedAnnouncement, TagSet, iroh_base::PublicKey};

use crate::crawl::{past::Past, state::CrawlState};

/// Most sets requested from one peer. Origin: a node on a public network holds no more.
const MAX_SETS: usize = 4096;
/// Most peers that are queried for one set, besides its author. Origin: a guess; each query costs a
/// connection.
const MAX_QUERIES: u8 = 8;

/// The authors whose sets are missing.
#[derive(Debug, Default)]
pub(super) struct MissingTags {
    /// The authors that were not yet looked up in the cached responses.
    new: BTreeSet<PublicKey>,
    /// The authors that wait for a query, with the number of failed ones.
    waiting: BTreeMap<PublicKey, u8>,
    /// The same for the queries in flight, by responder.
    in_flight: BTreeMap<PublicKey, Vec<(PublicKey, u8)>>,
}

impl MissingTags {
    /// Records the newest announcement of a peer.
    pub(super) fn note(&mut self, announcement: &SignedAnnouncement) {
        if announcement.missing_tags().is_some() {
            self.new.insert(announcement.node_id);
        }
    }

    pub(super) fn remove(&mut self, author: &PublicKey) {
        self.new.remove(author);
        self.waiting.remove(author);
    }
}

impl CrawlState {
    /// Attaches the missing sets that `past` holds.
    pub(super) fn recall_tags(&mut self, past: &Past) {
        for author in std::mem::take(&mut self.missing_tags.new) {
            let cached = past.announcement(&author).and_then(SignedAnnouncement::tag_set);
            cached.into_iter().for_each(|set| self.attach(&author, set));
            if self.lacking(&author).is_some() {
                self.missing_tags.waiting.entry(author).or_default();
            }
        }
    }

    /// Returns the announcements whose sets to request from `from`, whose response is complete.
    /// Unless there are none, the result must be reported to [`Self::on_tags`].
    pub(in crate::crawl) fn request_tags(
        &mut self,
        from: PublicKey,
        past: &Past,
    ) -> Vec<SignedAnnouncement> {
        self.recall_tags(past);
        let waiting = &mut self.missing_tags.waiting;
        // The responder's own set is requested even if another query includes it, so that its
        // report is complete when its request ends.
        let own = (from, waiting.remove(&from).unwrap_or(MAX_QUERIES));
        let others = std::iter::from_fn(|| waiting.pop_first()).take(MAX_SETS);
        let authors: Vec<_> = std::iter::once(own).chain(others).collect();
        let lacking = authors.iter().filter_map(|(author, _)| self.lacking(author));
        let lacking: Vec<_> = lacking.cloned().collect();
        if !lacking.is_empty() {
            self.missing_tags.in_flight.insert(from, authors);
        }
        lacking
    }

    /// Attaches the sets that `from` has sent, and queues the other authors for the next responder.
    pub(in crate::crawl) fn on_tags(&mut self, from: PublicKey, completed: &[SignedAnnouncement]) {
        for announcement in completed {
            announcement
                .tag_set()
                .into_iter()
                .for_each(|set| self.attach(&announcement.node_id, set));
        }
        for (author, n_failed) in self.missing_tags.in_flight.remove(&from).unwrap_or_default() {
            if n_failed + 1 < MAX_QUERIES && self.lacking(&author).is_some() {
                self.missing_tags.waiting.insert(author, n_failed + 1);
            }
        }
    }

    fn lacking(&self, author: &PublicKey) -> Option<&SignedAnnouncement> {
        self.announcement(author).filter(|it| it.missing_tags().is_some())
    }

    /// Attaches `set` if the author's newest announcement signs it.
    fn attach(&mut self, author: &PublicKey, set: &TagSet) {
        if let Some(held) =
            self.peers.get_mut(author).and_then(|it| it.report.announcement.as_mut())
            && let Some(complete) = held.with_tag_set(set)
        {
            *held = complete;
        }
    }
}
