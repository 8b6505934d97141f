//! Syncs after a surge of new peers, of which gossip delivers only a part.
//!
//! Neighbours rate-limit the announcements of strangers, and a merging partition rebroadcasts only
//! a few of its entries. Every node sees the surge, and pulls the rest from its neighbours in turn.
//! A node does the same when an unknown peer announces the interval of a much larger network.

use std::time::Duration;

use crate::core::{Bucket, Rate};

/// New peers beyond this rate are a surge. Origin: half of what a merge rebroadcasts, and five
/// times the joins of 50,000 peers with one-day sessions.
const ORDINARY: Rate = Rate { burst: 32, gap: Duration::from_millis(333) };
/// The seconds until the first sync, and between the following ones. Origin: each round about doubles
/// the nodes that have an entry, so twelve reach a thousand; the others are for stragglers.
const WAITS: &[u64] = &[1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2, 2, 4, 8];
/// The limit on these syncs, which a Sybil flood could cause without end. Origin: two series; then
/// as much as anti-entropy.
const SYNCS: Rate = Rate { burst: 2 * WAITS.len() as u32, gap: Duration::from_secs(300) };
/// A sync that adds this many peers does not count against that limit, so that a large table can
/// spread hop by hop. Origin: they take three times the bytes of the connection.
const PRODUCTIVE: usize = 128;

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    arrivals: Bucket,
    budget: Bucket,
    due: Option<Duration>,
    /// The remaining delays of the current series.
    waits: &'static [u64],
}

impl CatchUp {
    /// Records a new peer. During a surge, each one restarts the series.
    pub(super) fn on_new_peer(&mut self, now: Duration) {
        if !self.arrivals.take(ORDINARY, now) {
            self.restart(now);
        }
    }

    /// Starts a series, without delaying a sync that is already scheduled.
    pub(super) fn restart(&mut self, now: Duration) {
        let pending = self.due;
        self.waits = WAITS;
        self.schedule(now);
        self.due = self.due.into_iter().chain(pending).min();
    }

    /// Records a sync that has added `n_peers`.
    pub(super) fn on_synced(&mut self, n_peers: usize, now: Duration) {
        if n_peers >= PRODUCTIVE {
            self.budget.give_back(SYNCS);
            self.due = self.due.map(|due| due.min(now + self.budget.next_in(SYNCS, now)));
        }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Returns whether a sync is due, and then schedules the next.
    pub(super) fn poll(&mut self, now: Duration) -> bool {
        let is_due = self.due.is_some_and(|due| now >= due);
        if is_due {
            self.budget.take(SYNCS, now);
            self.schedule(now);
        }
        is_due
    }

    fn schedule(&mut self, now: Duration) {
        let wait = self.waits.split_off_first().map(|secs| Duration::from_secs(*secs));
        self.due = wait.map(|wait| now + wait.max(self.budget.next_in(SYNCS, now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of the syncs in one day, given the number of new peers in each second.
    fn syncs(n_new: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut catch_up = CatchUp::default();
        let is_due = |second: &u64| {
            let now = Duration::from_secs(*second);
            (0..n_new(*second)).for_each(|_| catch_up.on_new_peer(now));
            catch_up.poll(now)
        };
        (0..86_400).filter(is_due).collect()
    }

    #[test]
    fn only_a_surge_causes_syncs() {
        assert_eq!(syncs(|_| 2), [0; 0]);
        assert_eq!(
            syncs(|second| if second == 0 { 33 } else { 0 }),
            Vec::from_iter((1..=12).chain([14, 16, 20, 28]))
        );
    }

    #[test]
    fn productive_syncs_go_on_without_limit() {
        let mut catch_up = CatchUp::default();
        (0..PRODUCTIVE).for_each(|_| catch_up.on_new_peer(Duration::ZERO));
        for now in (1..100).map(Duration::from_secs) {
            assert!(catch_up.poll(now), "{now:?}");
            (0..PRODUCTIVE).for_each(|_| catch_up.on_new_peer(now));
            catch_up.on_synced(PRODUCTIVE, now);
        }
    }

    #[test]
    fn endless_surge_causes_one_sync_in_five_minutes() {
        assert!((288..=288 + 32).contains(&syncs(|_| 4).len()));
    }
}
