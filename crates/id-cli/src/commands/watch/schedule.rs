//! The polling schedule of `watch`.
//!
//! Each round is a crawl that uses the cached response of every peer that isn't due. It so covers
//! the whole network, at a cost proportional to the number of due peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_client::{
    CrawlReport,
    id_proto::{SignedAnnouncement, iroh_base::PublicKey},
    internals::{Answer, Named, Past, Use},
};

/// Growth factor of a responsive peer's polling interval. Origin: Nebula's.
const GROWTH: f64 = 1.2;

/// Maximum polling interval, unless `--every` is longer. Origin: Nebula's.
const MAX_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// Retry delay after a failure, unless the next round is sooner. Origin: the query timeout, so that
/// one outage isn't counted twice.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Maximum number of edges in cached responses. Origin: the limit on printed edges, 64 MB. A peer
/// whose response doesn't fit is queried in each round.
pub(super) const MAX_NAMED: usize = 1_000_000;

/// The per-peer schedule. Times are relative to the start.
#[derive(Debug)]
pub(super) struct Schedule {
    every: Duration,
    seeds: BTreeSet<PublicKey>,
    peers: BTreeMap<PublicKey, Up>,
    announcements: BTreeMap<PublicKey, SignedAnnouncement>,
    n_named: usize,
}

/// A peer that has responded, and failed at most once since.
#[derive(Debug)]
struct Up {
    answer: Arc<Answer>,
    answered_at: Duration,
    due: Duration,
    has_missed: bool,
}

/// The treatment of a round's failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failures {
    /// The peers count as failed.
    Count,
    /// The failures are inconclusive: no seed responded, or the round timed out.
    Inconclusive,
}

impl Schedule {
    pub(super) fn new(every: Duration, seeds: impl IntoIterator<Item = PublicKey>) -> Self {
        Self {
            every,
            seeds: seeds.into_iter().collect(),
            peers: BTreeMap::new(),
            announcements: BTreeMap::new(),
            n_named: 0,
        }
    }

    /// Returns the cached responses for a round that starts at `now`. Peers without one are
    /// queried, and have no fallback.
    pub(super) fn past(&self, now: Duration) -> Past {
        let mut past = Past::default();
        self.announcements.values().for_each(|announcement| past.learn(announcement.clone()));
        for up in self.peers.values() {
            match up {
                Up { due, .. } if *due > now => {
                    past.keep(Arc::clone(&up.answer), Use::InsteadOfAsking);
                }
                Up { has_missed: false, .. } => past.keep(Arc::clone(&up.answer), Use::IfItFails),
                Up { has_missed: true, .. } => {}
            }
        }
        past
    }

    /// Records a response in the round that started at `now`.
    pub(super) fn on_answered(&mut self, answer: Answer, now: Duration) {
        let peer = answer.peer;
        let before = self.forget(&peer);
        if let Some(before) = &before {
            self.recheck_unlisted(&before.answer, &answer, now);
        }
        if self.n_named + size(&answer) > MAX_NAMED {
            return;
        }
        self.n_named += size(&answer);
        let due = now.saturating_add(self.interval(&peer, before.as_ref(), now));
        let up = Up { answer: Arc::new(answer), answered_at: now, due, has_missed: false };
        self.peers.insert(peer, up);
    }

    /// Records the failure of a previously responsive peer, and schedules a retry.
    pub(super) fn on_missed(&mut self, peer: &PublicKey, now: Duration) {
        let due = now + RETRY_AFTER.min(self.every);
        if let Some(up) = self.peers.get_mut(peer) {
            (up.has_missed, up.due) = (true, due);
        }
    }

    /// Drops the cached responses of `peers`, and their entries in the responses of others.
    pub(super) fn invalidate(&mut self, peers: &BTreeSet<PublicKey>) {
        if peers.is_empty() {
            return;
        }
        peers.iter().for_each(|peer| drop(self.forget(peer)));
        let is_outdated = |named: &Named| peers.contains(&named.peer);
        for up in self.peers.values_mut().filter(|up| up.answer.named.iter().any(is_outdated)) {
            self.n_named -= size(&up.answer);
            Arc::make_mut(&mut up.answer).named.retain(|named| !is_outdated(named));
            self.n_named += size(&up.answer);
        }
    }

    /// Ends the round that started at `now`.
    pub(super) fn on_round(
        &mut self,
        report: &CrawlReport,
        failed: &[PublicKey],
        failures: Failures,
        now: Duration,
    ) {
        for peer in failed {
            match failures {
                Failures::Count => drop(self.forget(peer)),
                Failures::Inconclusive => self.on_missed(peer, now),
            }
        }
        let known: BTreeSet<_> = report.peers.iter().map(|peer| peer.node_id).collect();
        if failures == Failures::Count {
            let gone = self.peers.keys().filter(|peer| !known.contains(*peer)).copied();
            gone.collect::<Vec<_>>().iter().for_each(|peer| drop(self.forget(peer)));
        }
        let shown = report.peers.iter().filter_map(|peer| peer.announcement.clone());
        self.announcements.extend(shown.map(|shown| (shown.node_id, shown)));
        // An inconclusive round doesn't show which announcements are obsolete, so prune only to
        // bound memory.
        if failures == Failures::Count
            || self.announcements.len() > 2 * (known.len() + self.peers.len())
        {
            let up = &self.peers;
            self.announcements.retain(|peer, _| known.contains(peer) || up.contains_key(peer));
        }
    }

    /// Returns the start of the round after the one that started at `last`.
    pub(super) fn next_round(&self, last: Duration) -> Duration {
        let missed = self.peers.values().filter(|up| up.has_missed).map(|up| up.due);
        let regular = last.saturating_add(self.every);
        // A retry stays overdue if the round didn't reach the peer, such as beyond the depth limit.
        missed.filter(|due| *due > last).min().map_or(regular, |due| due.min(regular))
    }

    /// Returns a peer's next polling interval. Seeds are queried in each round, because they reveal
    /// new peers.
    fn interval(&self, peer: &PublicKey, before: Option<&Up>, now: Duration) -> Duration {
        match before {
            Some(before) if !before.has_missed && !self.seeds.contains(peer) => {
                let longer = (now - before.answered_at).mul_f64(GROWTH);
                longer.clamp(self.every, MAX_INTERVAL.max(self.every))
            }
            _ => self.every,
        }
    }

    /// Schedules the peers that a response no longer lists for the next round.
    fn recheck_unlisted(&mut self, before: &Answer, after: &Answer, now: Duration) {
        let named: BTreeSet<_> = after.named.iter().map(|named| named.peer).collect();
        for lost in before.named.iter().filter(|before| !named.contains(&before.peer)) {
            if let Some(up) = self.peers.get_mut(&lost.peer) {
                up.due = up.due.min(now.saturating_add(self.every));
            }
        }
    }

    fn forget(&mut self, peer: &PublicKey) -> Option<Up> {
        let up = self.peers.remove(peer)?;
        self.n_named -= size(&up.answer);
        Some(up)
    }
}

/// Returns the cache cost of a response, which is 1 even if it is empty.
fn size(answer: &Answer) -> usize {
    1 + answer.named.len()
}
