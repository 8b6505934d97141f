//! Recalls peers that were removed by suspicion, but that another node still lists.
//!
//! Such a peer may have been in another partition, where it did not hear the suspicion. Its
//! tombstone refuses its current announcement, and the next periodic one may be hours away. A
//! retraction of the suspicion makes it announce itself, which restores it in all tables at once.
//! A dead peer stays removed, whatever the other node claims.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::{Membership, Now, Removal, tombstones::MAX_DEPARTED};
use crate::core::{Bucket, Rate};

/// How long nodes of the same partition may still list a dead peer. Origin: the longest extension
/// of the wait for a refutation is 17.5 s.
const REMOVAL_SKEW: Duration = Duration::from_secs(20);
/// The minimum time between two recalls of a peer. Origin: a guess; the first may be lost, but syncs
/// can follow each other every second.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// Origin: the burst is a quarter of the queue of gossip commands, and a thousand peers take 20 s.
const RATE: Rate = Rate { burst: 16, gap: Duration::from_millis(20) };

#[derive(Debug, Default)]
pub(super) struct Recalls {
    queue: VecDeque<PublicKey>,
    /// When peers were last queued.
    recent: BTreeMap<PublicKey, Duration>,
    budget: Bucket,
    /// When to sync again from a node that has listed a removed peer.
    recheck: Option<(Duration, PublicKey)>,
}

impl Recalls {
    fn push(&mut self, peer: PublicKey, now: Duration) {
        let is_repeated = self.recent.get(&peer).is_some_and(|at| now < *at + REPEAT_AFTER);
        if !is_repeated && self.queue.len().max(self.recent.len()) < MAX_DEPARTED {
            self.recent.insert(peer, now);
            self.queue.push_back(peer);
        }
    }

    /// Returns when the next recall or sync is due.
    pub(super) fn due(&self, now: Duration) -> Option<Duration> {
        let next = self.queue.front().map(|_| now + self.budget.next_in(RATE, now));
        next.into_iter().chain(self.recheck.map(|(at, _)| at)).min()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.recent.retain(|_, at| now < *at + REPEAT_AFTER);
    }
}

impl Membership {
    /// Handles a removed peer that is in the table of `by`.
    pub(super) fn on_departed_listed(&mut self, peer: PublicKey, by: PublicKey, now: Now) {
        let Some((_, removed_at)) = self.recallable(&peer) else { return };
        let (is_merging, settled_at) =
            (self.healer.has_returned(&by, now.mono), removed_at + REMOVAL_SKEW);
        if is_merging || peer == by || now.mono >= settled_at {
            self.recalls.push(peer, now.mono);
            self.syncs.read_all();
        }
        // A broadcast may be lost while partitions merge.
        if is_merging || now.mono < settled_at {
            self.recalls.recheck.get_or_insert((settled_at.max(now.mono + REPEAT_AFTER), by));
        }
    }

    /// Broadcasts the recalls that are due.
    pub(super) fn recall(&mut self, now: Now) {
        match self.recalls.recheck.take_if(|(at, _)| now.mono >= *at) {
            Some((_, by)) if self.neighbours.contains(&by) => self.syncs.want_from(by),
            Some(_) => self.syncs.want(),
            None => {}
        }
        while self.recalls.budget.has(RATE, now.mono)
            && let Some(peer) = self.recalls.queue.pop_front()
        {
            if let Some((seq, _)) = self.recallable(&peer) {
                self.recalls.budget.take(RATE, now.mono);
                self.announcer.recall(peer, seq, now, &mut self.out);
            }
        }
    }

    /// Returns the last sequence number and the time of removal of a peer that may be recalled. A
    /// stale peer needs no recall: if it is alive, it has a newer announcement.
    fn recallable(&self, peer: &PublicKey) -> Option<(u64, Duration)> {
        let gone = self.tombstones.get(peer).filter(|_| !self.table.contains(peer))?;
        (gone.reason == Removal::Suspected).then_some((gone.seq, gone.at))
    }
}
