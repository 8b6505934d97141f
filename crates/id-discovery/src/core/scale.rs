//! The rules that keep a join cheap in a large network, where every broadcast costs all nodes.
//!
//! - A joiner chooses its neighbours from the table before it announces itself, and links to named
//!   watchers stay open. One announcement per join is then enough.
//! - Nodes seek fewer neighbours, and sync from a new one only if its digest differs.
//! - While many nodes join, their announcements travel in batches, and syncs wait for them.
//!
//! A small network does without these delays, and needs all its links to survive faults behind NAT.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Bucket, Rate};
use crate::core::timings::SURGE;

/// A network with more peers is large. Origin: a guess.
pub(crate) const LARGE: usize = 16;
/// The neighbours that a node of a large network seeks. Origin: one more than broadcasts need. Most
/// peers are full, so a fifth takes several connections.
pub(crate) const ENOUGH_NEIGHBOURS: usize = 4;
/// That time grows by its minimum for this many peers. Origin: among 300, the shortest time alone
/// costs a sixth more processor time.
const PEERS_PER_BATCH_TIME: u32 = 32;

/// What the membership needs from the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MeshPolicy {
    pub(crate) is_large: bool,
    /// Whether all nodes enter or leave the topic, so that lost neighbours are not replaced.
    pub(crate) is_in_handover: bool,
    /// How long newcomers' announcements may wait for a packet to share. Zero outside a surge.
    pub(crate) batch_time: Duration,
    /// Whether all peers announce themselves in a new topic, so that the announcements of listed peers
    /// may wait too.
    pub(crate) is_filling: bool,
    /// The neighbours whose links an announcement names. Closing one costs a broadcast.
    pub(crate) pinned: Vec<PublicKey>,
}

impl MeshPolicy {
    pub(crate) fn is_surging(&self) -> bool {
        !self.batch_time.is_zero()
    }

    /// Returns how long a batched broadcast may take to spread.
    pub(crate) fn spread_time(&self) -> Duration {
        spread_time(self.batch_time)
    }
}

/// Most hops of a long batch time end early, with a ping.
fn spread_time(batch_time: Duration) -> Duration {
    SURGE.join.max(batch_time * 2)
}

/// Returns the batch time among `n_peers`. A broadcast costs each of them, so more wait longer.
fn batch_time(n_peers: usize) -> Duration {
    (SURGE.min_batch * (n_peers as u32 / PEERS_PER_BATCH_TIME))
        .clamp(SURGE.min_batch, SURGE.max_batch)
}

/// Detects that peers join so often that their announcements would share batches.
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

    /// Assumes a surge until the announcements of `n_peers` that are made `at` this time have spread.
    pub(crate) fn expect(&mut self, n_peers: usize, at: Duration) {
        self.until = self.until.max(at + spread_time(batch_time(n_peers)));
    }

    /// Returns when the last surge ends, unless more peers join.
    pub(crate) fn until(&self) -> Duration {
        self.until
    }

    /// Returns the value of [`MeshPolicy::batch_time`].
    pub(crate) fn batch_time(&self, n_peers: usize, now: Duration) -> Duration {
        if now < self.until { batch_time(n_peers) } else { Duration::ZERO }
    }
}
