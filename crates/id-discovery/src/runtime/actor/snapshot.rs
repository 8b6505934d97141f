//! What readers and the disk are shown of the membership, and how often.

use std::{sync::Arc, time::Duration};

use tracing::warn;

use super::Actor;
use crate::{
    core::{Role, membership::News},
    rpc::operator,
};

/// Below this many peers every change of them is shown at once; above, at most every [`VIEW_GAP`],
/// and more rarely by [`VIEW_SIZE`].
const SMALL_TABLE: usize = 1024;

/// Origin: copying 65,536 shared entries takes 2 ms; this makes it at most 2 % of a core.
const VIEW_GAP: Duration = Duration::from_millis(100);

/// Each time a table has so many more, its views come as much more rarely: making one and dropping the one
/// before takes time by their length. Origin: views of a few thousand took a tenth of the time of nodes that
/// were flooded.
const VIEW_SIZE: usize = 4096;

/// So many events don't wait for the next view. Origin: as many as a program may be behind.
const MAX_UNTOLD: usize = 1024;

/// How often the peers are saved. Origin: what a crash may forget.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

impl Actor {
    pub(super) fn view_gap(&self) -> Duration {
        let sizes = 1 + self.members().table_size() / VIEW_SIZE;
        VIEW_GAP * u32::try_from(sizes).unwrap_or(u32::MAX)
    }

    pub(super) fn show(&mut self, now: Duration) {
        self.shown_at = now;
        let view = Arc::new(self.core.view());
        let before = self.view.send_replace(view.clone());
        self.untold.drain(..).for_each(|event| self.events.send(event));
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
                "a --bootstrap peer answers from another network: is its topic or its secret another one? If the secret was replaced, a node that was off for too long needs a new invitation"
            );
        }
    }

    pub(super) fn do_what_is_due(&mut self) {
        let now = self.context.clock.now().mono;
        let at_once = self.members().table_size() <= SMALL_TABLE;
        let is_due = match self.members().news() {
            _ if self.untold.len() >= MAX_UNTOLD => true,
            News::Nothing => !self.untold.is_empty(),
            News::Peers if at_once => true,
            News::Peers | News::Counters => now >= self.shown_at + self.view_gap(),
        };
        if is_due {
            self.show(now);
        }
        if now >= self.save_at {
            self.save_at = now + SAVE_INTERVAL;
            self.save();
        }
    }

    /// Saves the peers, those that answered our own dial first, then the last heard; and behind them
    /// those that were lost lately.
    pub(super) fn save(&self) {
        let Some(dir) = self.data_dir.as_ref().filter(|_| self.context.role == Role::Member) else {
            return;
        };
        let mut entries: Vec<_> = self.members().entries().cloned().collect();
        entries.sort_by_key(|entry| std::cmp::Reverse((entry.verified, entry.heard)));
        let peers =
            entries.iter().map(|entry| &entry.announcement).chain(self.members().lost()).cloned();
        let (tag, peers) = (self.context.network.tag(), peers.collect::<Vec<_>>());
        // An isolated node's empty table must not erase the way back.
        if !peers.is_empty()
            && let Err(error) = dir.save_peers_of(tag, peers)
        {
            warn!(%error, "can't save the peers: a restart will need a bootstrap peer");
        }
        let now = self.context.clock.now();
        let known = self.members().known(now.mono);
        let known = known.map(|(peer, state, age)| (peer, state, now.unix.saturating_sub(age)));
        if let Err(error) = dir.save_known_of(tag, known) {
            warn!(%error, "can't save who is gone: a restart will forget it");
        }
    }
}
