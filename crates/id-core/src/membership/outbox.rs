//! The outputs of a membership that wait for its driver, and its counters.

use std::sync::Arc;

use id_proto::PeerEvent;

use super::{
    Refusal, Removal, RemovalReason, liveness::suspicions::SuspicionCounts,
    table::refusals::Refusals,
};
use crate::interface::{Output, TopicOutput};

/// How a view differs from the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// It is identical.
    Nothing,
    /// Only counters differ. A peer that sends garbage can cause this at any rate.
    Counters,
    /// The peers or their states differ.
    Peers,
}

/// The buffer to which handlers and components append. No decision depends on its contents.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) outputs: Vec<Output>,
    /// Shared with views, and copied on write.
    pub(super) refusals: Arc<Refusals>,
    pub(super) suspicions: SuspicionCounts,
    pub(super) stats: Stats,
    /// Whether more than counters has changed since the last view.
    pub(super) changed: bool,
    /// The counters of the last view.
    published: Stats,
}

impl Outbox {
    pub(super) fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    /// Queues a broadcast. An urgent one is pushed to all neighbours at once, including Plumtree's
    /// lazy peers.
    pub(super) fn broadcast(&mut self, message: Vec<u8>, is_urgent: bool) {
        if is_urgent && !self.outputs.iter().any(|it| matches!(it, Output::GraftAll)) {
            self.outputs.push(Output::GraftAll);
        }
        self.outputs.push(Output::Topic(TopicOutput::Broadcast(message)));
    }

    /// Queues the events about a peer, unless it is held back until its tags arrive.
    pub(super) fn emit(
        &mut self,
        about: &super::Entry,
        events: impl IntoIterator<Item = PeerEvent>,
    ) {
        if !about.is_held() {
            self.outputs.extend(events.into_iter().map(Output::Emit));
        }
    }

    pub(super) fn news(&self) -> News {
        match (self.changed, self.stats == self.published) {
            (true, _) => News::Peers,
            (false, false) => News::Counters,
            (false, true) => News::Nothing,
        }
    }

    /// Returns the counters for a new view, and resets [`Self::news`].
    pub(super) fn publish(&mut self) -> Stats {
        (self.changed, self.published) = (false, self.stats.clone());
        self.stats.clone()
    }
}

/// The monotonic counters of a membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Announcements broadcast by this node.
    pub announced: u64,
    /// Announcements accepted from peers.
    pub believed: u64,
    /// Tables requested.
    pub syncs: u64,
    /// Times that gossip reported dropped messages.
    pub lagged: u64,
    /// Probes answered.
    pub probes_answered: u64,
    /// Probes failed.
    pub probes_failed: u64,
    /// Dials to verify a peer that was known only from other peers.
    pub verifications: u64,
    /// Requests for tag sets.
    pub tag_requests: u64,
    /// Tag sets fetched.
    pub tags_fetched: u64,
    /// Tag sets that were not fetched, or were dropped, because the memory budget was exhausted.
    pub tags_over_budget: u64,
    refused: [u64; Refusal::ALL.len()],
    removed: [u64; 5],
    removed_suspected: u64,
}

impl Stats {
    /// Returns how many statements were refused for `reason`.
    pub fn refused(&self, reason: Refusal) -> u64 {
        self.refused[reason as usize]
    }

    /// Returns how many peers were removed for not refuting a suspicion that several nodes shared,
    /// or that a failed dial confirmed.
    pub fn removed_suspected(&self) -> u64 {
        self.removed_suspected
    }

    /// Returns how many entries were removed for `reason`.
    pub fn removed(&self, reason: RemovalReason) -> u64 {
        self.removed[reason as usize]
    }

    /// Returns every counter with its stable name.
    pub fn counters(&self) -> Vec<(String, u64)> {
        let mut counters: Vec<_> = [
            ("announced", self.announced),
            ("believed", self.believed),
            ("syncs", self.syncs),
            ("lagged", self.lagged),
            ("probes_answered", self.probes_answered),
            ("probes_failed", self.probes_failed),
            ("verifications", self.verifications),
            ("tag_requests", self.tag_requests),
            ("tags_fetched", self.tags_fetched),
            ("tags_over_budget", self.tags_over_budget),
            ("removed_left", self.removed(RemovalReason::Left)),
            ("removed_probe_failed", self.removed(RemovalReason::ProbeFailed)),
            ("removed_suspected", self.removed_suspected),
            ("removed_evicted", self.removed(RemovalReason::Evicted)),
            ("removed_unasked", self.removed(RemovalReason::Unasked)),
            ("removed_denied", self.removed(RemovalReason::Denied)),
        ]
        .map(|(name, count)| (name.to_owned(), count))
        .into();
        let refused = Refusal::ALL.iter().map(|r| (r.as_str().to_owned(), self.refused(*r)));
        counters.extend(refused);
        counters
    }

    pub(super) fn count_refusal(&mut self, reason: Refusal) {
        self.refused[reason as usize] += 1;
    }

    pub(super) fn count_removal(&mut self, why: Removal) {
        match why {
            Removal::Suspected => self.removed_suspected += 1,
            why => self.removed[RemovalReason::from(why) as usize] += 1,
        }
    }
}
