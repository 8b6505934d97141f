//! The rules that keep a join cheap in a large network, where every broadcast costs all nodes.
//!
//! - A joiner chooses its neighbours from the table before it announces itself, and links to named
//!   watchers stay open. One announcement per join is then enough.
//! - Nodes seek fewer neighbours, and sync from a new one only if its digest differs.
//! - While many nodes join, their announcements travel in batches, and syncs wait for them.
//! - A node that is short of processor time batches at any rate of joins. Single broadcasts would
//!   take the time that slower joins have freed.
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
/// That time grows by its minimum for this many peers. Origin: 150 nodes on two cores.
const PEERS_PER_BATCH_TIME: u32 = 32;
/// The number of batch times for which a node stays strained. Origin: the gap between the joins that
/// an overloaded sponsor admits.
const STRAINED_BATCHES: u32 = 5;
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
/// The maximum jitter of that delay, for each peer. Origin: a guess; 200 announcements a second.
const JITTER_PER_PEER: Duration = Duration::from_millis(5);
/// A wait for a new secret to spread grows in proportion from this many peers, up to this factor.
/// Origin: it takes 12 s among 300 nodes on two cores.
const PEERS_PER_WAIT: f64 = 100.0;
const MAX_WAITS: f64 = 3.0;

/// Extends a `wait` for a new secret to the time that it may need among `n_peers`.
pub(crate) fn for_size(wait: Duration, n_peers: usize) -> Duration {
    wait.mul_f64((n_peers as f64 / PEERS_PER_WAIT).clamp(1.0, MAX_WAITS))
}

/// Returns the jitter of the announcement with which a node enters a topic, for `share` in 0..1.
pub(crate) fn jitter_for(n_peers: usize, share: f64) -> Duration {
    (JITTER_PER_PEER * n_peers as u32).mul_f64(share)
}

/// What the membership needs from the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MeshPolicy {
    pub(crate) is_large: bool,
    /// Whether all nodes enter or leave the topic, so that lost neighbours are not replaced.
    pub(crate) is_in_handover: bool,
    /// How long newcomers' announcements may wait for a packet to share. Zero outside a surge.
    pub(crate) batch_time: Duration,
    /// Whether peers join while this node is short of processor time, so that other announcements may
    /// wait too.
    pub(crate) is_strained: bool,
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
    strained_until: Duration,
}

impl Surge {
    pub(crate) fn on_new_peer(&mut self, n_peers: usize, is_busy: bool, now: Duration) {
        let time = batch_time(n_peers);
        if is_busy {
            self.strained_until = now + time * STRAINED_BATCHES;
        }
        let rate = Rate { burst: 3, gap: MIN_BATCH_TIME.max(time / 2) };
        if !self.arrivals.take(rate, now) || now < self.strained_until {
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

    /// Returns until when [`MeshPolicy::is_strained`] holds.
    pub(crate) fn strained_until(&self) -> Duration {
        self.strained_until
    }

    /// Returns the value of [`MeshPolicy::batch_time`].
    pub(crate) fn batch_time(&self, n_peers: usize, now: Duration) -> Duration {
        if now < self.until.max(self.strained_until) { batch_time(n_peers) } else { Duration::ZERO }
    }
}
