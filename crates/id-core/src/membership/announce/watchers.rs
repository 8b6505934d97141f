//! Chooses the neighbours that this node's announcements name as its watchers.

use id_proto::{IdPrefix, Watchers, iroh_base::PublicKey};

use super::{Announcer, jitter};
use crate::membership::{
    Now, Table,
    liveness::{challenges::STAGE_STEPS, watch_graph::WatchGraph},
};

impl Announcer {
    /// Returns whether the last broadcast names `peer` as a watcher.
    pub(in crate::membership) fn has_named(&self, peer: &PublicKey) -> bool {
        self.named.is_some_and(|named| named.contains(peer))
    }

    /// Sets the watchers that the next announcement names.
    pub(in crate::membership) fn set_watchers(&mut self, watchers: Watchers) {
        self.signer.watchers = self.signer.watchers.map(|_| watchers);
    }

    /// Chooses the watchers for the next announcement, among the neighbours that are
    /// `heard`. If it `may_announce`, the node does so at once if they at least double its
    /// component of the watch graph, and soon if a named watcher is alive but no longer heard.
    pub(in crate::membership) fn name_watchers(
        &mut self,
        graph: &WatchGraph,
        mut heard: Vec<PublicKey>,
        table: &Table,
        may_announce: bool,
        now: Now,
    ) {
        let me = self.own().node_id;
        let named = self.named.unwrap_or_default();
        if let Some(forwarder) = self.forwarder()
            && heard.iter().filter(|it| **it != forwarder && table.contains(it)).count() > 1
        {
            heard.retain(|peer| *peer != forwarder);
            self.stop_waiting(now.mono);
        }
        heard.sort_by_cached_key(|peer| {
            let adds_link = table.get(peer).map(|entry| !entry.names(&me));
            (adds_link, jitter::bits(peer) ^ jitter::bits(&me))
        });
        let heard: Vec<_> = heard.iter().map(IdPrefix::from).collect();
        let best = graph.choose(&heard);
        self.set_watchers(best);
        if !may_announce || heard.is_empty() {
            return;
        }
        if graph.reach(best) >= 2 * graph.reach(named) {
            self.refute(now);
        } else if named.iter().any(|it| graph.contains(it) && !heard.contains(&it)) {
            self.schedule.want(now.mono + self.signer.timeout.step() * 2 * STAGE_STEPS);
        }
    }
}
