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

/// A network with more peers is large. Origin: a guess.
pub(crate) const LARGE: usize = 16;
/// The neighbours that a node of a large network seeks. Origin: one more than broadcasts need. Most
/// peers are full, so a fifth takes several connections.
pub(crate) const ENOUGH_NEIGHBOURS: usize = 4;
/// How long a node collects newcomers' announcements in a surge. Origin: a guess; five hops
/// take at most two seconds.
pub(crate) const BATCH_TIME: Duration = Duration::from_millis(400);
/// How long a join may take to get its links, or its announcement to spread. Origin: five batches,
/// or the ten round trips between continents of a random walk and a handshake.
pub(crate) const JOIN_TIME: Duration = Duration::from_secs(2);

/// What the membership needs from the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MeshPolicy {
    pub(crate) is_large: bool,
    pub(crate) is_surging: bool,
    /// The neighbours whose links an announcement names. Closing one costs a broadcast.
    pub(crate) pinned: Vec<PublicKey>,
}

/// Detects that more than one peer joins per [`BATCH_TIME`].
#[derive(Debug, Default)]
pub(crate) struct Surge {
    arrivals: Bucket,
    until: Duration,
}

impl Surge {
    pub(crate) fn on_new_peer(&mut self, now: Duration) {
        if !self.arrivals.take(Rate { burst: 3, gap: BATCH_TIME }, now) {
            self.until = now + JOIN_TIME;
        }
    }

    /// Returns when the last surge ends, unless more peers join.
    pub(crate) fn until(&self) -> Duration {
        self.until
    }
}
