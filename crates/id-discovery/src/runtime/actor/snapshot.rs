//! Publishes views to readers and saves peers to disk, each at a limited rate.

use std::{sync::Arc, time::Duration};

use id_client::{AddressPolicy, default_route};
use id_core::{
    Role,
    membership::{Checkpoint, News},
};
use tokio::{task::spawn_blocking, time::timeout};
use tracing::warn;

use super::Actor;
use crate::rpc::operator;

/// The table size up to which every change of peers is published at once, except while many nodes
/// join a large network. Otherwise views are published at most every [`VIEW_GAP`], scaled by
/// [`ENTRIES_PER_VIEW_GAP`].
const SMALL_TABLE: usize = 1024;

/// Minimum interval between published views. Origin: copying 65,536 shared entries takes 2 ms, so
/// this interval limits the cost to 2 % of a core.
const VIEW_GAP: Duration = Duration::from_millis(100);

/// The interval between views grows by one [`VIEW_GAP`] for this many entries, since the cost of a
/// view is linear in its size. Origin: on flooded nodes, views of a few thousand entries took a
/// tenth of the CPU time.
const ENTRIES_PER_VIEW_GAP: usize = 4096;

/// Number of pending events that forces a view. Origin: the capacity of a subscriber's queue.
const MAX_PENDING_EVENTS: usize = 1024;

/// Interval between checks for changes to save. Origin: a crash may lose the changes of this much
/// time.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// How long broadcasts wait for the reservation of their sequence numbers. Origin: it is well below
/// the shortest failure timeout. A later write only matters if the node crashes first, and its clock
/// then steps back.
const RESERVE_TIMEOUT: Duration = Duration::from_millis(500);

impl Actor {
    pub(super) fn view_gap(&self) -> Duration {
        let sizes = 1 + self.members().table_size() / ENTRIES_PER_VIEW_GAP;
        let gap = VIEW_GAP * u32::try_from(sizes).unwrap_or(u32::MAX);
        // In a surge, batching has already delayed each announcement by more than this at every
        // hop.
        gap.max(self.core.policy().batch_time / 4)
    }

    pub(super) fn publish_view(&mut self, now: Duration) {
        self.published_at = now;
        let view = Arc::new(self.core.view());
        let before = self.view.send_replace(view.clone());
        self.pending_events.drain(..).for_each(|event| self.events.send(event));
        if before.duplicate().is_none()
            && let Some(what) = operator::duplicate(&view, now)
        {
            warn!(event = "duplicate_identity", "this node's identity: {what}");
        }
        if before.neighbour_limit().is_none()
            && let Some(what) = view.neighbour_limit()
        {
            warn!(event = "neighbour_limit", "{what}: add a node that all can reach, or a relay");
        }
        for peer in view.elsewhere().difference(before.elsewhere()) {
            warn!(
                event = "other_network",
                %peer,
                "a bootstrap peer answers from another network: its topic or its secret differs. If the secret was replaced, a node that was off for too long needs a new invitation"
            );
        }
    }

    pub(super) fn run_due(&mut self) {
        let now = self.context.clock.now().mono;
        // Each view costs its readers a pass over the table, so views are throttled in a surge. A
        // change of neighbours is still published at once, because notices are sent to the view's
        // neighbours.
        let can_wait = self.core.policy().is_surging()
            && self.members().is_large()
            && self.members().neighbours().iter().eq(&self.view.borrow().neighbours);
        let at_once = self.members().table_size() <= SMALL_TABLE && !can_wait;
        let is_due = match self.members().news() {
            _ if self.pending_events.len() >= MAX_PENDING_EVENTS => true,
            News::Nothing => !self.pending_events.is_empty(),
            News::Peers if at_once => true,
            News::Peers | News::Counters => now >= self.published_at + self.view_gap(),
        };
        if is_due {
            self.publish_view(now);
        }
    }

    /// Writes the state that is due to the data directory. The writes run on another thread, so
    /// that a slow disk does not delay acknowledgements. Only the reservation of sequence numbers
    /// is awaited, briefly. If it fails, it is repeated with each check for changes to save.
    pub(super) async fn write_due(&mut self) {
        if let Some(seq) = self.unreserved.take()
            && let Some(dir) = self.data_dir.clone()
            && let Ok(Ok(Err(error))) =
                timeout(RESERVE_TIMEOUT, spawn_blocking(move || dir.reserve_seq(seq))).await
        {
            warn!(%error, "cannot reserve sequence numbers: if the clock steps back, peers may ignore this node after a restart");
        }
        let now = self.context.clock.now();
        if now.mono >= self.save_at && self.saves.is_empty() {
            self.save_at = now.mono + SAVE_INTERVAL;
            self.unreserved = self.data_dir.as_ref().and_then(|dir| dir.take_unreserved_seq());
            self.note_ips();
            if self.saves_peers()
                && let Some(checkpoint) = self.checkpoints.take_due(self.core.membership(), now)
            {
                self.save(checkpoint);
            }
        }
    }

    /// Saves the peers at the end of the run, after any save that is under way.
    pub(super) async fn save_last(&mut self) {
        self.saves.join_next().await;
        if self.saves_peers() {
            self.note_ips();
            self.save(Checkpoint::last(self.members(), self.context.clock.now()));
            self.saves.join_next().await;
        }
        self.save_at = Duration::MAX;
    }

    /// Tells the core where the peers are. A hub needs that after a restart or an isolation. Any
    /// other node with a public address needs only the private ones, to dial them after a restart.
    fn note_ips(&mut self) {
        if self.members().is_hub() {
            return self.core.note_ips(self.context.routes.places());
        }
        for source in default_route::sources().filter(|it| AddressPolicy::is_global(*it)) {
            let mut places = self.context.routes.places();
            places.retain(|_, ip| {
                ip.to_canonical().is_ipv4() == source.is_ipv4() && !AddressPolicy::is_global(*ip)
            });
            self.core.note_ips(places);
        }
    }

    fn saves_peers(&self) -> bool {
        self.data_dir.is_some() && self.context.role == Role::Member
    }

    /// Writes the checkpoint on another thread.
    fn save(&mut self, Checkpoint { peers, known, ips }: Checkpoint) {
        let Some(dir) = self.data_dir.clone() else { return };
        let tag = self.context.network.tag();
        let saved_as = std::mem::replace(&mut self.saved_as, tag);
        self.saves.spawn_blocking(move || {
            if saved_as != tag {
                dir.rename_network(saved_as, tag);
            }
            let mut is_saved = true;
            // An isolated node's empty table must not erase the peers to rejoin through.
            if !peers.is_empty()
                && let Err(error) = dir.save_peers_of(tag, peers)
            {
                warn!(%error, "cannot save the peers: a restart will need a bootstrap peer");
                is_saved = false;
            }
            let known = known.iter().map(|it| (&it.0, it.1, it.2));
            if let Err(error) = dir.save_known_of(tag, known, ips) {
                warn!(%error, "cannot save the gone peers: a restart will forget them");
                is_saved = false;
            }
            is_saved
        });
    }
}
