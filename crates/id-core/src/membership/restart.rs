//! Restarts a node of a large private network, whose other members may be restarting too.
//!
//! If each node joined as usual, the nodes would form small partitions, merge them, and announce
//! themselves several times. Unless a neighbour shows that the network is running, a restarted node
//! therefore:
//!
//! - looks for no further neighbours once it has a link,
//! - announces itself once, batched with the other nodes' announcements, and syncs only after that
//!   surge,
//! - neither challenges peers nor rebroadcasts entries because of gaps in its table.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Membership, Now, announce::jitter, neighbours::FEW_NEIGHBOURS};
use crate::{
    scale::LARGE,
    timings::{RESTART, SURGE},
};

/// The state of a node whose whole network may have restarted.
#[derive(Debug)]
pub(super) struct Restart {
    /// The number of peers in the last run.
    pub(super) n_peers: usize,
    pub(super) until: Duration,
}

impl Membership {
    /// Begins a restart if the last run, with `n_peers`, was in a large private network.
    pub(super) fn resume_run(&mut self, n_peers: usize, now: Now) {
        let reads_digests = self.config.gossip && self.config.verify_gap.is_some();
        if n_peers > LARGE && self.is_private() && reads_digests {
            let until = now.mono + RESTART.fill;
            self.restart = Some(Restart { n_peers, until });
            // All nodes would verify their first peer at the same time.
            self.verifier.postpone(until, jitter::of_node(&self.me));
        }
    }

    /// Returns whether the node has restarted, and its whole network may have.
    pub(crate) fn is_resuming(&self) -> bool {
        self.restart.is_some()
    }

    /// Handles the size of a neighbour's table. If that table has most peers of the last run while
    /// this node's has few, the network is running and only this node has restarted. It then joins
    /// without delay.
    pub(super) fn on_neighbour_table(&mut self, n_entries: usize, now: Duration) {
        let is_running = |it: &mut Restart| {
            n_entries.saturating_mul(2) > it.n_peers && 8 * self.table.len() <= it.n_peers
        };
        if self.restart.take_if(is_running).is_some() {
            self.announcer.stop_waiting(now);
            self.liveness.on_change();
        }
    }

    /// Returns from when the node may look for neighbours by itself.
    pub(crate) fn searches_from(&self) -> Duration {
        self.restart.as_ref().filter(|_| !self.is_isolated()).map_or(Duration::ZERO, |it| it.until)
    }

    /// Returns the earliest time of a sync. During a restart that is the end of the surge, since
    /// gossip delivers most of the table.
    pub(super) fn sync_allowed_at(&self) -> Duration {
        let is_filling = |it: &Restart| !self.peers.has_synced() && self.table.len() < it.n_peers;
        match self.restart.as_ref().is_some_and(is_filling) {
            true => self.syncs.surge.until(),
            false => Duration::ZERO,
        }
    }

    /// Handles a new neighbour, before it is recorded.
    pub(super) fn on_restart_link(&mut self, peer: &PublicKey, now: Duration) {
        let Some(restart) = &mut self.restart else { return };
        restart.until = restart.until.max(now + SURGE.join);
        let other = self.neighbours.heard().next();
        self.announcer.set_watchers([*peer].iter().chain(&other).map(Into::into).collect());

        match self.neighbours.n_heard() + 1 {
            1 => {
                self.announcer.defer_first(now + SURGE.join);
                self.syncs.surge.expect(restart.n_peers, now + SURGE.join);
            }
            FEW_NEIGHBOURS => self.announcer.stop_waiting(now + RESTART.announce_delay),
            _ => {}
        }
    }

    /// Records a new peer in the table.
    pub(super) fn on_restart_progress(&mut self, now: Duration) {
        if let Some(restart) = self.restart.as_mut().filter(|it| self.table.len() <= it.n_peers) {
            restart.until = now + RESTART.fill;
        }
    }

    /// Ends the restart once all peers of the last run are listed again, or new peers have stopped
    /// arriving.
    pub(super) fn review_restart(&mut self, now: Duration) {
        let is_calm = self.peers.has_synced() && now >= self.syncs.surge.until();
        let is_over =
            |it: &mut Restart| now >= it.until || is_calm && self.table.len() >= it.n_peers;
        if self.restart.take_if(is_over).is_some() {
            self.liveness.on_change();
        }
    }
}
