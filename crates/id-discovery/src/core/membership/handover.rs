//! Hands a large network over to the network of a new secret.
//!
//! All members enter the new network within seconds. If each joined it as usual, they would form
//! islands, merge them, and announce themselves several times. Instead:
//!
//! - A node links to its neighbours in the old network as they prove the secret. It looks for no
//!   others, announces itself once, in a surge's batches, and syncs after the surge if peers are missing.
//! - Among hundreds, a node that is short of processor time waits for its turn to announce itself.
//!   Each announcement that arrives lets another start, so the rate follows what the nodes can handle.
//! - Until the table is complete, gaps in it cause no challenge and no rebroadcast.
//! - A node leaves the old network without a broadcast if all have followed. Once a neighbour has
//!   done so, that network is no longer repaired.
//!
//! Neighbours still suspect a silent peer, in either network.
//!
//! A large network whose members all restart would form islands in the same way. A restarted node
//! therefore takes over from its last run, unless a neighbour shows that the network is running.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Membership, Now, announce::jitter, neighbours::FEW_NEIGHBOURS};
use crate::core::scale::{JOIN_TIME, LARGE, for_size};

/// How long a node waits for a link from its old neighbours before it joins through other peers.
/// Origin: a guess; a pull, a save and a dial on a busy machine.
pub(crate) const LINK_TIME: Duration = Duration::from_secs(5);
/// How long a takeover lasts after the last new peer. Origin: a guess; twice [`LINK_TIME`].
const PATIENCE: Duration = Duration::from_secs(10);
/// The delay from the third link to the announcement. A node with fewer may be in an island, and
/// waits for up to [`JOIN_TIME`]. Origin: a pull and a dial within a continent.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(500);
/// The maximum jitter of that delay, for each peer. Origin: a guess; 200 announcements a second.
const JITTER_PER_PEER: Duration = Duration::from_millis(5);
/// With more peers, lagging nodes take turns. Origin: 110 nodes on two cores handle all announcements
/// at once; of 300, the ones with most links fall 30 s behind.
const MAX_UNPACED: usize = 128;
/// The share of all announcements that may then be under way. Origin: 300 nodes on two cores.
const WINDOW: f64 = 0.1;

/// How often the view of a superseded network reports a lasting overload. Origin: half the shortest
/// wait for members to follow.
const LAG_REPORT_GAP: Duration = Duration::from_secs(5);

/// The future of a network whose node has several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tenure {
    /// Its secret is accepted.
    #[default]
    Wanted,
    /// Its secret was removed, and the node waits for the members to follow.
    Superseded,
    /// All peers have followed, so none needs a leave.
    Vacated,
}

/// The start of a network that replaces a large one.
#[derive(Debug)]
pub(super) struct Takeover {
    /// The number of peers in the old network.
    pub(super) n_peers: usize,
    /// Whether that network is this node's last run, whose neighbours send no proofs.
    is_restart: bool,
    started_at: Duration,
    pub(super) until: Duration,
    /// When the first link, or the last new peer, arrived.
    progressed_at: Duration,
    /// Whether this node has lagged, and takes turns with the others.
    is_paced: bool,
}

impl Takeover {
    /// Returns from when the node at `rank`, in 0..1, may announce itself if it lists `n_listed` peers.
    /// The nodes before it may have failed, so the turn also passes on while nothing arrives.
    fn turn(&self, rank: f64, n_listed: usize) -> Duration {
        let distance = rank - n_listed as f64 / self.n_peers as f64 - WINDOW;
        match distance > 0.0 {
            true => self.progressed_at + LINK_TIME + PATIENCE.mul_f64(distance),
            false => Duration::ZERO,
        }
    }
}

impl Membership {
    /// Begins to take over from a network of `n_peers`.
    pub(crate) fn take_over(&mut self, n_peers: usize, now: Now) {
        let started_at = now.mono;
        let until = started_at + PATIENCE.max(for_size(LINK_TIME, n_peers) + JOIN_TIME);
        self.takeover = Some(Takeover {
            n_peers,
            is_restart: false,
            started_at,
            until,
            progressed_at: started_at,
            is_paced: false,
        });
        // All nodes would verify their first peer at the same time.
        self.verifier.postpone(until, jitter::of_node(&self.me));
    }

    /// Begins to take over from a last run with `n_peers`, if that is a large private network.
    pub(super) fn resume_run(&mut self, n_peers: usize, now: Now) {
        let reads_digests = self.config.gossip && self.config.verify_gap.is_some();
        if n_peers > LARGE && self.is_private() && reads_digests {
            self.take_over(n_peers, now);
            self.takeover.iter_mut().for_each(|it| it.is_restart = true);
        }
    }

    /// Returns whether the node has restarted, and its whole network may have.
    pub(crate) fn is_resuming(&self) -> bool {
        self.takeover.as_ref().is_some_and(|it| it.is_restart)
    }

    /// Handles the size of a neighbour's table. If it has most peers of the last run and this node
    /// has few, then only this node has restarted, and it joins without delay.
    pub(super) fn on_neighbour_table(&mut self, n_entries: usize, now: Duration) {
        let is_running = |it: &mut Takeover| {
            it.is_restart && 2 * n_entries > it.n_peers && 8 * self.table.len() <= it.n_peers
        };
        if self.takeover.take_if(is_running).is_some() {
            self.announcer.stop_waiting(now);
            self.challenges.on_change();
        }
    }

    /// Tells the readers of a superseded network that this node is overloaded. Its missing peers are
    /// then probably in its own backlog.
    pub(super) fn report_lag(&mut self, now: Duration) {
        let health = self.detector.health();
        let is_behind = health.is_lagging() || now < health.overloaded_until();
        let is_due = self.lagged_at.is_none_or(|at| now >= at + LAG_REPORT_GAP);
        if is_behind && is_due && self.tenure != Tenure::Wanted {
            (self.lagged_at, self.out.changed) = (Some(now), true);
        }
    }

    pub(crate) fn set_tenure(&mut self, tenure: Tenure) {
        if std::mem::replace(&mut self.tenure, tenure) != tenure {
            self.out.changed = true;
            self.challenges.on_change();
        }
    }

    /// Returns whether neighbours may leave this network without a broadcast.
    pub(super) fn is_retiring(&self) -> bool {
        self.tenure != Tenure::Wanted && self.is_large()
    }

    /// Returns whether they have begun to. Until then, the new secret may need a repair of the
    /// overlay to pass a revoked node.
    fn is_passive(&self) -> bool {
        self.is_retiring() && self.is_emptying
    }

    /// Records that a neighbour has gone.
    pub(super) fn note_departure(&mut self, peer: &PublicKey) {
        self.is_emptying |= self.is_retiring() && self.access.admits(peer);
    }

    /// Returns whether gaps in the table and the overlay are to be expected.
    pub(super) fn is_in_handover(&self) -> bool {
        self.takeover.is_some() || self.is_passive()
    }

    /// Returns from when the node may look for neighbours by itself.
    pub(crate) fn searches_from(&self) -> Duration {
        match &self.takeover {
            _ if self.is_passive() => Duration::MAX,
            Some(takeover) if self.is_isolated() && takeover.is_restart => Duration::ZERO,
            Some(takeover) if self.is_isolated() => {
                takeover.started_at + for_size(LINK_TIME, takeover.n_peers)
            }
            Some(takeover) => takeover.until,
            None => Duration::ZERO,
        }
    }

    /// Returns from when the node may sync. Gossip brings most of a new network's table.
    pub(super) fn syncs_from(&self) -> Duration {
        match &self.takeover {
            _ if self.is_retiring() => Duration::MAX,
            Some(takeover)
                if !self.presence.has_synced() && self.table.len() < takeover.n_peers =>
            {
                self.syncs.surge.until()
            }
            _ => Duration::ZERO,
        }
    }

    /// Handles a new neighbour, before it is recorded.
    pub(super) fn on_takeover_link(&mut self, peer: &PublicKey, now: Duration) {
        let Some(takeover) = &mut self.takeover else { return };
        takeover.until = takeover.until.max(now + JOIN_TIME);
        let other = self.neighbours.heard().next();
        self.announcer.set_watchers([*peer].iter().chain(&other).map(Into::into).collect());
        let jitter = (JITTER_PER_PEER * takeover.n_peers as u32).mul_f64(jitter::of_node(&self.me));
        match self.neighbours.n_heard() + 1 {
            1 => {
                takeover.progressed_at = now;
                self.announcer.defer_first(now + JOIN_TIME + jitter);
                self.syncs.surge.expect(takeover.n_peers, now + JOIN_TIME);
            }
            FEW_NEIGHBOURS => self.announcer.stop_waiting(now + ANNOUNCE_DELAY + jitter),
            _ => {}
        }
    }

    /// Records a new peer in the table.
    pub(super) fn on_takeover_progress(&mut self, now: Duration) {
        if let Some(takeover) = self.takeover.as_mut().filter(|it| self.table.len() <= it.n_peers) {
            (takeover.progressed_at, takeover.until) = (now, now + PATIENCE);
        }
    }

    /// Returns the number of peers that decides how long batches wait.
    pub(super) fn n_surging(&self) -> usize {
        self.takeover.as_ref().filter(|it| it.is_paced).map_or(self.table.len(), |it| it.n_peers)
    }

    /// Returns this node's turn to announce itself, and keeps the surge open for the turns of others.
    fn pace_takeover(&mut self) -> Option<Duration> {
        let takeover = self.takeover.as_mut().filter(|it| !it.is_restart)?;
        takeover.is_paced |= takeover.n_peers > MAX_UNPACED && self.detector.health().is_lagging();
        if !takeover.is_paced || self.table.len() >= takeover.n_peers {
            return None;
        }
        takeover.until = takeover.until.max(takeover.progressed_at + LINK_TIME + PATIENCE);
        self.syncs.surge.strain(takeover.progressed_at + PATIENCE);
        self.verifier.postpone(takeover.until, jitter::of_node(&self.me));
        Some(takeover.turn(jitter::of_node(&self.me), self.table.len()))
    }

    /// Ends the takeover once all peers have arrived, or no more do.
    pub(super) fn review_takeover(&mut self, now: Duration) {
        let turn = self.pace_takeover();
        self.announcer.await_turn(turn.unwrap_or_default());
        let has_all = |it: &Takeover| !it.is_restart && self.table.len() >= it.n_peers;
        let awaits_table = !self.presence.has_synced() && self.syncs.source().is_none();
        if awaits_table && !self.is_isolated() && self.takeover.as_ref().is_some_and(has_all) {
            // The digests will show any difference that remains.
            self.syncs.cancel();
            self.out.changed |= self.presence.on_synced(now);
        }
        let is_calm = self.presence.has_synced() && now >= self.syncs.surge.until();
        let is_over =
            |it: &mut Takeover| now >= it.until || is_calm && self.table.len() >= it.n_peers;
        if self.takeover.take_if(is_over).is_some() {
            self.challenges.on_change();
        }
    }
}
