//! The rules that keep a join cheap in a large network, where every broadcast costs all nodes.
//!
//! - A joining node chooses its neighbours from the table before it announces itself, and the links
//!   to the watchers that an announcement lists stay open. One announcement per join is then
//!   enough.
//! - Nodes seek fewer neighbours, and sync from a new one only if its digest differs.
//! - While many nodes join, their announcements travel in batches, and syncs wait for them.
//!
//! A small network does without these delays, and needs all its links to survive faults behind NAT.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Bucket, Rate};
use crate::timings::SURGE;

/// A network with more than this many peers is large. Origin: a guess.
pub const LARGE: usize = 16;
/// The number of neighbours that a node of a large network seeks. Origin: it is one more than
/// broadcasts need. Most peers have a full active view, so finding a fifth neighbour takes several
/// connections.
pub(crate) const ENOUGH_NEIGHBOURS: usize = 4;
/// The batch time grows by `SURGE.min_batch` for each multiple of this many peers. Origin: among
/// 300 nodes, always using the minimum costs a sixth more processor time.
const PEERS_PER_BATCH_TIME: u32 = 32;
/// The number of peers up to which batches are brief, unless the processor is busy. Origin: an
/// announcement then reaches all of them in four hops.
const MAX_PEERS_FOR_BRIEF_BATCH: usize = 128;

/// Returns whether `n_peers` can vanish at once without a fault of this node. A few strangers can.
pub(crate) fn may_vanish_together(is_private: bool, n_peers: usize) -> bool {
    !is_private && n_peers <= LARGE
}

/// The settings that the membership passes to a topic's gossip mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MeshPolicy {
    /// Whether the rules for large networks apply.
    pub is_large: bool,
    /// Whether all nodes may be restarting. Lost neighbours are not replaced during that time.
    pub is_resuming: bool,
    /// How long newcomers' announcements may be delayed, so that they can share a packet with other
    /// messages. Zero outside a surge of joins.
    pub batch_time: Duration,

    /// The neighbours that this node's announcement lists as watchers, or whose announcements list
    /// this node. Closing such a link requires a new announcement.
    pub pinned: Vec<PublicKey>,
}

impl MeshPolicy {
    /// Returns whether so many peers join that broadcasts are batched.
    pub fn is_surging(&self) -> bool {
        !self.batch_time.is_zero()
    }

    /// Returns how long a batched broadcast may take to spread.
    pub(crate) fn spread_time(&self) -> Duration {
        spread_time(self.batch_time)
    }
}

/// Returns how long a batched broadcast may take to spread. Twice a long batch time is enough,
/// because at most hops the batch is sent early, together with a ping.
fn spread_time(batch_time: Duration) -> Duration {
    SURGE.join.max(batch_time * 2)
}

/// Returns the batch time in a network of `n_peers`. Every peer has to handle each broadcast, so
/// batches wait longer in a larger network.
fn batch_time(n_peers: usize) -> Duration {
    (SURGE.min_batch * (n_peers as u32 / PEERS_PER_BATCH_TIME))
        .clamp(SURGE.min_batch, SURGE.max_batch)
}

/// A detector of *surges*: periods in which peers join so often that their announcements can be
/// batched.
#[derive(Debug, Default)]
pub(crate) struct Surge {
    arrivals: Bucket,
    until: Duration,
}

impl Surge {
    pub(crate) fn on_new_peer(&mut self, n_peers: usize, now: Duration) {
        let time = batch_time(n_peers);
        let rate = Rate { burst: 3, gap: SURGE.min_batch.max(time / 2) };
        if !self.arrivals.take(rate, now) {
            self.until = self.until.max(now + spread_time(time));
        }
    }

    /// Assumes a surge while this node joins, since it has not seen the recent arrivals.
    pub(crate) fn on_own_join(&mut self, now: Duration) {
        self.until = self.until.max(now + SURGE.join);
    }

    /// Assumes a surge until the announcements that `n_peers` make at the time `at` have spread.
    pub(crate) fn expect(&mut self, n_peers: usize, at: Duration) {
        self.until = self.until.max(at + spread_time(batch_time(n_peers)));
    }

    /// Returns when the last surge ends, unless more peers join.
    pub(crate) fn until(&self) -> Duration {
        self.until
    }

    /// Returns the value of [`MeshPolicy::batch_time`].
    pub(crate) fn batch_time(&self, n_peers: usize, is_busy: bool, now: Duration) -> Duration {
        if now >= self.until {
            Duration::ZERO
        } else if n_peers <= MAX_PEERS_FOR_BRIEF_BATCH && !is_busy {
            SURGE.brief_batch
        } else {
            batch_time(n_peers)
        }
    }
}
