//! Schedules the `Sync` requests that spread a roster and its keyring. Sans-IO.
//!
//! A node pulls from a peer that has reported a different summary, in an
//! [update](super::roster_links) or in a notice. A notice is a `Sync` request that only carries the
//! summary, and is sent to the peers that get no updates.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    iroh_base::{EndpointAddr, PublicKey},
    roster::Summary,
};

use crate::core::{make_room, timings::ROSTER_SYNC, with_jitter};

/// Maximum number of queued requests and of remembered peers. Origin: it covers the peers to which
/// a node has gossip connections.
const MAX_PEERS: usize = 256;
/// The number of attempts at a request. Origin: a guess.
const MAX_ATTEMPTS: u8 = 3;

/// The kind of a `Sync` request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SyncKind {
    /// Tells the peer our summary, so that it can pull.
    Notice,
    /// Fetches the difference.
    Pull,
}

/// A request to make.
#[derive(Debug, Clone)]
pub(crate) struct SyncJob {
    pub(crate) peer: EndpointAddr,
    pub(crate) kind: SyncKind,
    n_failed: u8,
    /// The peer's summary, if its notice caused this pull.
    noticed: Option<Summary>,
}

impl SyncJob {
    /// Returns a pull that is not retried, because its caller has a schedule of its own.
    pub(crate) fn once(peer: EndpointAddr) -> Self {
        Self { n_failed: MAX_ATTEMPTS, ..Self::new(peer, SyncKind::Pull) }
    }

    fn new(peer: EndpointAddr, kind: SyncKind) -> Self {
        Self { peer, kind, n_failed: 0, noticed: None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct SyncQueue {
    /// The requests, and when each is due.
    jobs: BTreeMap<(SyncKind, PublicKey), (Duration, SyncJob)>,
    next_pull: Duration,
    /// The peers to which a pull from this queue is in flight. The next pull from the same peer
    /// waits until it ends.
    pulling: BTreeSet<PublicKey>,
    /// The time of the last pull from each peer, and the summaries that still differed after it:
    /// the peer's and ours. Pulling again is pointless until one of them changes.
    differences: BTreeMap<PublicKey, (Duration, [Summary; 2])>,
    repair_at: Option<Duration>,
}

impl SyncQueue {
    /// Queues a pull from a peer whose state is unknown.
    pub(crate) fn pull(&mut self, peer: PublicKey, at: Duration) {
        if !self.jobs.contains_key(&(SyncKind::Pull, peer)) {
            self.push(SyncJob::new(peer.into(), SyncKind::Pull), at);
        }
    }

    /// Queues a notice, unless an earlier one is queued.
    pub(crate) fn notify(&mut self, peer: EndpointAddr, at: Duration) {
        let queued = self.jobs.get(&(SyncKind::Notice, peer.id)).map_or(at, |it| it.0);
        self.push(SyncJob::new(peer, SyncKind::Notice), at.min(queued));
    }

    /// Drops the queued requests to a peer that has turned out to exchange updates, except a pull
    /// that its notice has caused.
    pub(crate) fn cancel(&mut self, peer: &PublicKey) {
        self.jobs.retain(|(_, of), (_, job)| of != peer || job.noticed.is_some());
    }

    /// Handles the notice of an authorized peer.
    pub(crate) fn on_notice(
        &mut self,
        peer: PublicKey,
        [theirs, own]: [Summary; 2],
        now: Duration,
    ) {
        if theirs != own && self.differences.get(&peer).is_none_or(|it| it.1 != [theirs, own]) {
            let job = SyncJob::new(peer.into(), SyncKind::Pull);
            self.push(SyncJob { noticed: Some(theirs), ..job }, now);
        }
    }

    /// Records a merged pull.
    pub(crate) fn on_pulled(&mut self, job: &SyncJob, [theirs, own]: [Summary; 2], now: Duration) {
        self.on_ended(job);
        self.next_pull = now;
        if theirs == own {
            self.differences.remove(&job.peer.id);
            return;
        }
        make_room(&mut self.differences, MAX_PEERS, &job.peer.id, |it| it.0);
        self.differences.insert(job.peer.id, (now, [theirs, own]));
    }

    /// Forgets which pulls have left the summaries different, so that they may be repeated.
    pub(crate) fn forget_differences(&mut self) {
        self.differences.clear();
    }

    /// Schedules another attempt of a request that may succeed later.
    pub(crate) fn on_failed(&mut self, job: SyncJob, now: Duration) {
        self.on_ended(&job);
        let n_failed = job.n_failed.saturating_add(1);
        if n_failed < MAX_ATTEMPTS && !self.jobs.contains_key(&(job.kind, job.peer.id)) {
            self.push(SyncJob { n_failed, ..job }, now + ROSTER_SYNC.retry_delay);
        }
    }

    /// Records the end of a request that needs no further one.
    pub(crate) fn on_ended(&mut self, job: &SyncJob) {
        if job.kind == SyncKind::Pull {
            self.pulling.remove(&job.peer.id);
        }
    }

    fn push(&mut self, job: SyncJob, at: Duration) {
        let key = (job.kind, job.peer.id);
        if self.jobs.len() < MAX_PEERS || self.jobs.contains_key(&key) {
            self.jobs.insert(key, (at, job));
        }
    }

    /// Returns the next deadline.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.jobs.values().filter_map(|it| self.due_of(it)).chain(self.repair_at).min()
    }

    fn due_of(&self, (at, job): &(Duration, SyncJob)) -> Option<Duration> {
        match job.kind {
            SyncKind::Notice => Some(*at),
            SyncKind::Pull => {
                (!self.pulling.contains(&job.peer.id)).then(|| self.next_pull.max(*at))
            }
        }
    }

    /// Returns the next request that is due. Pulls for which a peer has sent a notice come first.
    pub(crate) fn poll(&mut self, own: Summary, now: Duration) -> Option<SyncJob> {
        self.jobs.retain(|_, (_, job)| job.noticed != Some(own));
        let due = self.jobs.iter().filter(|(_, it)| self.due_of(it).is_some_and(|at| now >= at));
        let (key, _) = due.min_by_key(|(_, (at, job))| (job.kind, job.noticed.is_none(), *at))?;
        let (_, job) = self.jobs.remove(&key.clone())?;
        if job.kind == SyncKind::Pull {
            self.next_pull = now + ROSTER_SYNC.pull_gap;
            self.pulling.insert(job.peer.id);
        }
        Some(job)
    }

    /// Returns whether a node with a roster should pull from a random peer now. `random` is in
    /// `0.0..1.0`.
    pub(crate) fn take_due_repair(&mut self, has_roster: bool, now: Duration, random: f64) -> bool {
        let is_due = self.repair_at.take_if(|at| now >= *at).is_some();
        if has_roster {
            self.repair_at.get_or_insert(now + with_jitter(ROSTER_SYNC.repair_interval, random));
        }
        is_due && has_roster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    const T: Duration = Duration::from_secs(1000);

    fn summary(n: u8) -> Summary {
        Summary { records: [n; 8], ..Summary::default() }
    }

    fn drain(queue: &mut SyncQueue, own: u8, now: Duration) -> Vec<(SyncKind, PublicKey)> {
        std::iter::from_fn(|| queue.poll(summary(own), now))
            .map(|it| (it.kind, it.peer.id))
            .collect()
    }

    #[test]
    fn equal_notices_cause_one_pull() {
        let mut queue = SyncQueue::default();
        (1..=5).for_each(|peer| queue.on_notice(id(peer), [2, 1].map(summary), T));
        let pull = queue.poll(summary(1), T).unwrap();
        assert_eq!(drain(&mut queue, 1, T), []);
        queue.on_pulled(&pull, [2, 2].map(summary), T);
        assert_eq!((drain(&mut queue, 2, T), queue.due()), (Vec::new(), None));
    }

    #[test]
    fn stalled_pull_delays_the_next_only_briefly() {
        let mut queue = SyncQueue::default();
        (1..=2).for_each(|peer| queue.on_notice(id(peer), [2, 1].map(summary), T));
        assert_eq!(drain(&mut queue, 1, T).len(), 1);
        assert_eq!(drain(&mut queue, 1, T + ROSTER_SYNC.pull_gap).len(), 1);
    }

    #[test]
    fn peer_has_one_pull_in_flight() {
        let mut queue = SyncQueue::default();
        queue.on_notice(id(1), [2, 1].map(summary), T);
        let pull = queue.poll(summary(1), T).unwrap();
        queue.on_notice(id(1), [3, 1].map(summary), T);
        assert_eq!(queue.due(), None);
        queue.on_pulled(&pull, [2, 2].map(summary), T);
        assert_eq!(drain(&mut queue, 2, T), [(SyncKind::Pull, id(1))]);
    }

    #[test]
    fn lasting_difference_causes_no_loop() {
        let mut queue = SyncQueue::default();
        queue.on_notice(id(1), [2, 1].map(summary), T);
        let pull = queue.poll(summary(1), T).unwrap();
        queue.on_pulled(&pull, [2, 1].map(summary), T);
        queue.on_notice(id(1), [2, 1].map(summary), T);
        assert_eq!(queue.due(), None);
        queue.on_notice(id(1), [3, 1].map(summary), T);
        assert_eq!(drain(&mut queue, 1, T), [(SyncKind::Pull, id(1))]);
    }

    #[test]
    fn failed_request_is_retried_a_few_times() {
        let (mut queue, mut n_attempts) = (SyncQueue::default(), 0);
        queue.pull(id(1), T);
        while let Some(now) = queue.due() {
            let job = queue.poll(summary(1), now).unwrap();
            queue.on_failed(job, now);
            n_attempts += 1;
        }
        assert_eq!(n_attempts, MAX_ATTEMPTS);
    }
}
