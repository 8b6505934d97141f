//! The crawl's queue: breadth first, at most one level ahead of the slowest request, and fair
//! between introducers.

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::Claims;

/// A peer's index in order of discovery. Smaller than an id, which matters in large crawls.
pub(super) type Number = u32;

/// The peers waiting to be queried, and the number of unfinished peers at each depth.
///
/// A peer's depth is final only when all peers two levels nearer have finished; until then, one of
/// them may still list it. A peer is dequeued only then, so depths need no later correction and no
/// edges need to be stored.
///
/// With unlimited depth, a slow dial may be overtaken: deeper levels stop waiting for it. If it
/// then reveals a shorter path to a peer that was already queried, the depths of that peer and its
/// descendants stay too large.
///
/// Within a level, the introducer with the fewest in-flight or failed peers goes first. An
/// introducer of 1,000 dead peers thus gets no more slots than one of ten live peers.
#[derive(Debug, Default)]
pub(super) struct Frontier {
    /// The queues by introducer; `None` for the seeds.
    queues: BTreeMap<Option<Number>, IntroducerQueue>,
    /// The non-empty queues, by priority.
    order: BTreeSet<(Priority, Option<Number>)>,
    /// Number of queued or in-flight peers by depth. Contains no zeros.
    n_unfinished: BTreeMap<u32, usize>,
    /// In-flight peers that deeper levels do not wait for.
    overtaken: BTreeSet<Number>,
    n_arrived: u32,
}

/// An introducer's claim about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// The introducer has dialled the peer successfully.
    Vouched,
    /// The introducer has only received the peer's announcement.
    Heard,
}

impl From<Claims> for Claim {
    fn from(claims: Claims) -> Self {
        if claims.verified_age.is_some() { Self::Vouched } else { Self::Heard }
    }
}

/// A queue position, ordered by depth, claim and arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) depth: u32,
    claim: Claim,
    arrival: u32,
    pub(super) peer: Number,
    introducer: Option<Number>,
}

/// The outcome of a dequeued peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    Failed,
}

/// The peers of one introducer.
#[derive(Debug, Default)]
struct IntroducerQueue {
    waiting: BTreeSet<Position>,
    n_in_flight: usize,
    n_failed: usize,
}

/// The priority of an introducer's queue; the smallest goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    depth: u32,
    n_in_flight_or_failed: usize,
    claim: Claim,
    arrival: u32,
}

impl IntroducerQueue {
    /// Returns `None` if the queue is empty.
    fn priority(&self) -> Option<Priority> {
        let Position { depth, claim, arrival, .. } = *self.waiting.first()?;
        Some(Priority {
            depth,
            n_in_flight_or_failed: self.n_in_flight + self.n_failed,
            claim,
            arrival,
        })
    }
}

impl Frontier {
    /// Queues `peer` after the peers of the same depth and claim from `introducer`.
    pub(super) fn push(
        &mut self,
        peer: Number,
        depth: u32,
        introducer: Option<Number>,
        claim: Claim,
    ) -> Position {
        self.n_arrived += 1;
        let position = Position { depth, claim, arrival: self.n_arrived, peer, introducer };
        self.change(introducer, |queue| queue.waiting.insert(position));
        *self.n_unfinished.entry(depth).or_default() += 1;
        position
    }

    /// Dequeues the next peer. It counts as unfinished until [`Frontier::finished`] is called.
    pub(super) fn pop(&mut self) -> Option<Position> {
        let (next, introducer) = *self.order.first()?;
        // Queued peers are unfinished, so this map is not empty.
        let lowest = self.n_unfinished.keys().next()?;
        let may_start = next.depth <= lowest + 1;
        may_start.then(|| {
            self.change(introducer, |queue| {
                queue.n_in_flight += 1;
                queue.waiting.pop_first().expect("queues in `order` are not empty")
            })
        })
    }

    /// Removes a queued peer.
    pub(super) fn remove(&mut self, position: Position) {
        if self.change(position.introducer, |queue| queue.waiting.remove(&position)) {
            self.forget(position.depth);
        }
    }

    /// Stops deeper levels from waiting for a dequeued peer.
    pub(super) fn overtake(&mut self, position: Position) {
        if self.overtaken.insert(position.peer) {
            self.forget(position.depth);
        }
    }

    /// Marks a dequeued peer as finished.
    pub(super) fn finished(&mut self, position: Position, result: Outcome) {
        self.change(position.introducer, |queue| {
            queue.n_in_flight -= 1;
            queue.n_failed += usize::from(result == Outcome::Failed);
        });
        if !self.overtaken.remove(&position.peer) {
            self.forget(position.depth);
        }
    }

    /// Returns whether no peer is queued or in flight.
    pub(super) fn is_empty(&self) -> bool {
        self.n_unfinished.is_empty() && self.overtaken.is_empty()
    }

    fn forget(&mut self, depth: u32) {
        let n = self.n_unfinished.get_mut(&depth).expect("a finished peer was queued");
        *n -= 1;
        if *n == 0 {
            self.n_unfinished.remove(&depth);
        }
    }

    /// Modifies an introducer's queue, and updates its position in `order`.
    fn change<T>(
        &mut self,
        introducer: Option<Number>,
        change: impl FnOnce(&mut IntroducerQueue) -> T,
    ) -> T {
        let queue = self.queues.entry(introducer).or_default();
        let before = queue.priority();
        let outcome = change(queue);
        let after = queue.priority();
        if before != after {
            if let Some(priority) = before {
                self.order.remove(&(priority, introducer));
            }
            if let Some(priority) = after {
                self.order.insert((priority, introducer));
            }
        }
        outcome
    }
}
