//! The schedule of all requests by which a node pulls records and keyrings, or has a peer pull.
//!
//! A request to a known peer waits in the queue. A [`Round`] is a pull whose peers are chosen only
//! when it is due, and then queued too.
//!
//! | reason | when | peer |
//! |---|---|---|
//! | a peer reports another summary | now, paced | that peer |
//! | a new neighbour sends no update | after a second, paced | that neighbour |
//! | a known peer is in another network, or has closed its link | now | that peer |
//! | a newer keyring is announced | after a random delay | one of its holders |
//! | the node starts, or half of its peers are absent | with a backoff | some absent peers |
//! | the node needs a sponsor, a roster or a first agreement | twice a minute | a neighbour |
//! | a report may have been lost | every ten minutes | any known peer |
//!
//! A notice is a `Sync` request that only carries this node's summary. It is sent to the peers that
//! get no [updates](super::links).

mod rounds;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    iroh_base::{EndpointAddr, PublicKey},
    roster::Summary,
};

use self::rounds::Rounds;
pub(super) use self::rounds::{MAX_POLLED, PeerCounts, Round};
use crate::{make_room, timings::ROSTER_SYNC};

/// Maximum number of queued requests of each purpose, and of remembered peers. Origin: it covers
/// the peers to which a node has gossip connections.
const MAX_PEERS: usize = 256;
/// The number of attempts at a request. Origin: a guess.
const MAX_ATTEMPTS: u8 = 3;

/// The purpose of a request, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Pulls from a peer that may well be absent. Such a pull is neither paced nor retried, and
    /// delays no other.
    Poll,
    /// Tells the peer this node's summary, so that it can pull.
    Notice,
    /// Pulls from a peer that has just been in contact.
    Pull,
}

/// A request to make.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) peer: EndpointAddr,
    pub(super) purpose: Purpose,
    n_failed: u8,
    /// The peer's summary, if its report has caused this pull.
    noticed: Option<Summary>,
}

impl Job {
    fn new(peer: EndpointAddr, purpose: Purpose) -> Self {
        Self { peer, purpose, n_failed: 0, noticed: None }
    }

    pub(super) fn is_pull(&self) -> bool {
        self.purpose != Purpose::Notice
    }
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The queue of requests, and when each is due.
    jobs: BTreeMap<(Purpose, PublicKey), (Duration, Job)>,
    pub(super) rounds: Rounds,
    next_pull: Duration,
    /// The peers to which a paced pull is in flight. The next one from the same peer waits until it
    /// ends.
    pulling: BTreeSet<PublicKey>,
    /// The time of the last pull from each peer, and the summaries that still differed after it:
    /// the peer's and ours. Pulling again is pointless until one of them changes.
    differences: BTreeMap<PublicKey, (Duration, [Summary; 2])>,
}

impl Schedule {
    /// Creates the schedule of a starting node, which may have missed a change.
    pub(super) fn new(now: Duration) -> Self {
        Self { rounds: Rounds::new(now), ..Self::default() }
    }

    /// Queues a poll, which is due at once.
    pub(super) fn poll(&mut self, mut peer: EndpointAddr) {
        let queued = self.jobs.remove(&(Purpose::Poll, peer.id));
        peer.addrs.extend(queued.into_iter().flat_map(|(_, job)| job.peer.addrs));
        self.push(Job::new(peer, Purpose::Poll), Duration::ZERO);
    }

    /// Queues a pull from a neighbour whose state is unknown.
    pub(super) fn pull(&mut self, peer: PublicKey, at: Duration) {
        if !self.jobs.contains_key(&(Purpose::Pull, peer)) {
            self.push(Job::new(peer.into(), Purpose::Pull), at);
        }
    }

    /// Queues a notice, unless an earlier one is queued.
    pub(super) fn notify(&mut self, peer: EndpointAddr, at: Duration) {
        let queued = self.jobs.get(&(Purpose::Notice, peer.id)).map_or(at, |it| it.0);
        self.push(Job::new(peer, Purpose::Notice), at.min(queued));
    }

    /// Drops the queued requests to a peer that has turned out to exchange updates, except polls
    /// and a pull that its report has caused.
    pub(super) fn cancel(&mut self, peer: &PublicKey) {
        self.jobs.retain(|(purpose, of), (_, job)| {
            of != peer || *purpose == Purpose::Poll || job.noticed.is_some()
        });
    }

    /// Handles the summary that an authorized peer has reported.
    pub(super) fn on_peer_summary(
        &mut self,
        peer: PublicKey,
        [theirs, own]: [Summary; 2],
        now: Duration,
    ) {
        if theirs != own && self.differences.get(&peer).is_none_or(|it| it.1 != [theirs, own]) {
            self.push(Job { noticed: Some(theirs), ..Job::new(peer.into(), Purpose::Pull) }, now);
        }
    }

    /// Records a merged pull.
    pub(super) fn on_pulled(&mut self, job: &Job, [theirs, own]: [Summary; 2], now: Duration) {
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
    pub(super) fn forget_differences(&mut self) {
        self.differences.clear();
    }

    /// Schedules another attempt of a request that may succeed later.
    pub(super) fn on_failed(&mut self, job: Job, now: Duration) {
        self.on_ended(&job);
        let n_failed = job.n_failed + 1;
        let is_queued = self.jobs.contains_key(&(job.purpose, job.peer.id));
        if job.purpose != Purpose::Poll && n_failed < MAX_ATTEMPTS && !is_queued {
            self.push(Job { n_failed, ..job }, now + ROSTER_SYNC.retry_delay);
        }
    }

    /// Records the end of a request that needs no further one.
    pub(super) fn on_ended(&mut self, job: &Job) {
        if job.purpose == Purpose::Pull {
            self.pulling.remove(&job.peer.id);
        }
    }

    fn push(&mut self, job: Job, at: Duration) {
        let key = (job.purpose, job.peer.id);
        let n_queued = || self.jobs.keys().filter(|it| it.0 == job.purpose).count();
        if self.jobs.len() < MAX_PEERS || self.jobs.contains_key(&key) || n_queued() < MAX_PEERS {
            self.jobs.insert(key, (at, job));
        }
    }

    /// Returns the next deadline.
    pub(super) fn due(&self) -> Option<Duration> {
        self.jobs.values().filter_map(|it| self.due_of(it)).chain(self.rounds.due()).min()
    }

    fn due_of(&self, (at, job): &(Duration, Job)) -> Option<Duration> {
        match job.purpose {
            Purpose::Poll | Purpose::Notice => Some(*at),
            Purpose::Pull => {
                (!self.pulling.contains(&job.peer.id)).then(|| self.next_pull.max(*at))
            }
        }
    }

    /// Returns the next request that is due. Among the paced pulls, those that a report has caused
    /// come first. `own` returns this node's summary.
    pub(super) fn take_job(&mut self, own: impl FnOnce() -> Summary, now: Duration) -> Option<Job> {
        let is_due = |this: &Self, it: &_| this.due_of(it).is_some_and(|at| now >= at);
        let own = self.jobs.values().any(|it| is_due(self, it)).then(own)?;
        self.jobs.retain(|_, (_, job)| job.noticed != Some(own));
        let due = self.jobs.iter().filter(|(_, it)| is_due(self, it));
        let (key, _) =
            due.min_by_key(|(_, (at, job))| (job.purpose, job.noticed.is_none(), *at))?;
        let (_, job) = self.jobs.remove(&key.clone())?;
        if job.purpose == Purpose::Pull {
            self.next_pull = now + ROSTER_SYNC.pull_gap;
            self.pulling.insert(job.peer.id);
        }
        Some(job)
    }
}
