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
/// The shortest and longest time for which a batch waits for a packet to share. Origin: a poll, and
/// about the gap between the pings of a slow link.
const MIN_BATCH_TIME: Duration = Duration::from_millis(400);
const MAX_BATCH_TIME: Duration = Duration::from_secs(2);
/// That time grows by its minimum for this many peers. Origin: among 300, the shortest time alone
/// costs a sixth more processor time.
const PEERS_PER_BATCH_TIME: u32 = 32;
/// How long a join may take to get its links, or its announcement to spread. Origin: five short
/// batches, or the ten round trips between continents of a random walk and a handshake.
pub(crate) const JOIN_TIME: Duration = Duration::from_secs(2);

/// How long a node waits for its neighbours to enter a new topic. Origin: a guess; a pull, a save
/// and a dial on a busy machine.
pub(crate) const LINK_TIME: Duration = Duration::from_secs(5);
/// How long a topic is kept after all peers have followed, in all releases. Origin: they need this
/// node's announcement in the new topic, with a lost packet.
pub(crate) const LINGER: Duration = Duration::from_secs(3);
/// How long further peers are expected after the last one has entered a topic. Origin: a guess; twice
/// [`LINK_TIME`].
pub(crate) const FILL_TIME: Duration = Duration::from_secs(10);
/// When all nodes enter a topic, the delay from the third link to the announcement. A node with fewer
/// may be in an island, and waits for up to [`JOIN_TIME`]. Origin: a pull and a dial within a continent.
pub(crate) const ANNOUNCE_DELAY: Duration = Duration::from_millis(500);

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
    JOIN_TIME.max(batch_time * 2)
}

/// Returns the batch time among `n_peers`. A broadcast costs each of them, so more wait longer.
fn batch_time(n_peers: usize) -> Duration {
    (MIN_BATCH_TIME * (n_peers as u32 / PEERS_PER_BATCH_TIME)).clamp(MIN_BATCH_TIME, MAX_BATCH_TIME)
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
        let rate = Rate { burst: 3, gap: MIN_BATCH_TIME.max(time / 2) };
        if !self.arrivals.take(rate, now) {
            self.until = self.until.max(now + spread_time(time));
        }
    }

    /// Assumes a surge while this node joins, since it has not seen the recent arrivals.
    pub(crate) fn on_own_join(&mut self, now: Duration) {
        self.until = self.until.max(now + JOIN_TIME);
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
