//! Follows the response to a sync, and decides whether the rest is worth reading.

use std::{collections::BTreeSet, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{SMALL_TABLE, Syncs};
use crate::membership::{Refusal, SyncEnd, Verdict};

/// A response is abandoned after this many useless entries, or after a quarter as many that exceed
/// the responder's budget. Origin: this many entries take about a megabyte. The limit is needed
/// because `ListPeers` returns the whole table.
pub(super) const MAX_WASTED: usize = 4096;

/// The current or last sync.
#[derive(Debug)]
pub(super) struct Sync {
    pub(super) source: PublicKey,
    pub(super) started_at: Duration,
    pub(super) first_entry_at: Option<Duration>,
    pub(super) end: Option<SyncEnd>,
    /// Whether the source may come from another partition.
    pub(super) is_merge: bool,
    /// Whether to keep reading the response, however many of its entries are already known.
    pub(super) reads_all: bool,
    pub(super) n_added: usize,
    pub(super) n_known: usize,
    pub(super) n_over_budget: usize,
    /// The peers in this node's table that the source has not listed so far. It is filled only for
    /// a source that has sent no digest, such as a peer that is not a neighbour.
    pub(super) unlisted: BTreeSet<PublicKey>,
}

impl Sync {
    pub(super) fn is_wanted(&self) -> bool {
        self.n_over_budget < MAX_WASTED / 4
            && (self.reads_all || self.n_known < MAX_WASTED + self.n_added)
    }
}

impl Syncs {
    pub(super) fn in_flight(&mut self, source: &PublicKey) -> Option<&mut Sync> {
        self.last.as_mut().filter(|sync| sync.end.is_none() && sync.source == *source)
    }

    /// Returns whether the rest of `by`'s response is worth reading.
    pub(in crate::membership) fn is_wanted(&self, by: &PublicKey) -> bool {
        self.source() == Some(*by) && self.last.as_ref().is_some_and(Sync::is_wanted)
    }

    /// Returns whether the last response exceeded the responder's budget.
    pub(in crate::membership) fn was_cut_short(&self) -> bool {
        self.last.as_ref().is_some_and(|sync| sync.n_over_budget > 0)
    }

    /// Returns whether only a part of a longer table has arrived.
    pub(in crate::membership) fn is_partial(&self) -> bool {
        let is_unfinished = |sync: &Sync| sync.n_added > 0 && sync.end != Some(SyncEnd::Complete);
        self.was_cut_short() || self.last.as_ref().is_some_and(is_unfinished)
    }

    /// Returns how long `by`'s response has been read. Its ages are those at its start.
    pub(in crate::membership) fn time_reading(
        &mut self,
        by: &PublicKey,
        now: Duration,
    ) -> Duration {
        now - self.in_flight(by).map_or(now, |it| *it.first_entry_at.get_or_insert(now))
    }

    /// Records an entry of `by`'s response. With `reads_all`, known entries no longer end the sync.
    pub(in crate::membership) fn on_listed(
        &mut self,
        by: &PublicKey,
        author: &PublicKey,
        verdict: Verdict,
        reads_all: bool,
    ) {
        let Some(sync) = self.in_flight(by) else { return };
        sync.unlisted.remove(author);
        sync.reads_all |= reads_all;
        match verdict {
            Verdict::New => sync.n_added += 1,
            Verdict::Newer => {}
            Verdict::Refused(Refusal::IntroducerBudget) => sync.n_over_budget += 1,
            Verdict::Refused(_) => sync.n_known += 1,
        }
    }

    /// Records that `by` holds the same announcement of `peer`. Such a responder sends only the
    /// ranges that differ.
    pub(in crate::membership) fn on_matched(&mut self, by: &PublicKey, peer: &PublicKey) {
        if let Some(sync) = self.in_flight(by) {
            sync.unlisted.remove(peer);
            sync.reads_all = true;
        }
    }

    /// Returns whether `by` may come from another partition, and its response has added few peers.
    pub(in crate::membership) fn is_merging(&self, by: &PublicKey) -> bool {
        let sync = self.last.as_ref().filter(|_| self.source() == Some(*by));
        sync.is_some_and(|it| it.is_merge && it.n_added <= SMALL_TABLE)
    }
}
