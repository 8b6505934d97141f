//! Cached responses of an earlier crawl.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};

use crate::{crawl::report::RejectReason, transport::Route};

/// The responses of an earlier crawl, and the signed announcements that they refer to.
///
/// An entry without an announcement here is ignored. Announcements are validated again as if
/// received, except for expiry: the response supplies their age.
#[derive(Debug, Clone, Default)]
pub struct Past {
    announcements: BTreeMap<PublicKey, SignedAnnouncement>,
    answers: BTreeMap<PublicKey, (Arc<Answer>, Use)>,
}

/// A peer's recorded response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The responder.
    pub peer: PublicKey,
    /// The time when the last page was read, in Unix seconds.
    pub at_unix_secs: u64,
    /// The connection's route.
    pub route: Option<Route>,
    /// The accepted entries, which may include the responder's own.
    pub named: Vec<Named>,
    /// The number of further entries dropped because of [`crate::Limits::max_peers`].
    pub n_left_out: u64,
    /// The number of rejected entries, by reason.
    pub rejected: BTreeMap<RejectReason, u64>,
}

/// An entry of a recorded response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Named {
    /// The listed peer.
    pub peer: PublicKey,
    /// The time since the responder had last heard from the peer.
    pub age: Duration,
    /// The time since the responder had last dialled the peer successfully, if ever.
    pub verified_age: Option<Duration>,
}

/// The way in which a crawl uses a cached response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Use {
    /// The cached response replaces the request.
    InsteadOfAsking,
    /// The peer is queried. If that fails, the cached response counts as its response.
    IfItFails,
    /// The peer is queried. If that fails, the peer counts as failed, but the cached entries are
    /// still applied.
    WithItsFailure,
}

impl Past {
    /// Stores `announcement`, unless a newer one by its author is stored. Its
    /// [tag set](SignedAnnouncement::tag_set) is cached too.
    pub fn learn(&mut self, announcement: SignedAnnouncement) {
        let held = self.announcements.get(&announcement.node_id);
        let rank = |it: &SignedAnnouncement| (it.seq, it.tag_set().is_some());
        if held.is_none_or(|held| rank(held) < rank(&announcement)) {
            self.announcements.insert(announcement.node_id, announcement);
        }
    }

    /// Stores `answer` with its usage, replacing any other response of that peer.
    pub fn keep(&mut self, answer: Arc<Answer>, usage: Use) {
        self.answers.insert(answer.peer, (answer, usage));
    }

    /// Returns the number of cached responses.
    pub fn n_answers(&self) -> usize {
        self.answers.len()
    }

    /// Returns the newest stored announcement of `peer`.
    pub fn announcement(&self, peer: &PublicKey) -> Option<&SignedAnnouncement> {
        self.announcements.get(peer)
    }

    /// Returns the cached response of `peer`, and its usage.
    pub fn answer(&self, peer: &PublicKey) -> Option<(&Arc<Answer>, Use)> {
        self.answers.get(peer).map(|(answer, usage)| (answer, *usage))
    }
}

/// A response that is being recorded.
#[derive(Debug, Clone, Default)]
pub(super) struct Recording {
    pub(super) at_unix_secs: u64,
    pub(super) named: Vec<Named>,
}
