//! Chooses the neighbours that this node's announcements name as its watchers.

use id_proto::{IdPrefix, NetworkTag, Watchers, iroh_base::PublicKey};

use super::{Announcer, jitter};
use crate::membership::{
    Now, Table,
    liveness::{challenges::STAGE_STEPS, watch_graph::WatchGraph},
};

impl Announcer {
    pub(in crate::membership) fn named(&self, tag: NetworkTag) -> Option<Watchers> {
        self.in_topic(tag).named
    }

    /// Returns whether an announcement in any topic names `peer` as a watcher.
    pub(in crate::membership) fn has_named(&self, peer: &PublicKey) -> bool {
        self.per_topic.iter().any(|it| it.named.is_some_and(|named| named.contains(peer)))
    }

    /// Sets the watchers that the next announcement in a topic names.
    pub(in crate::membership) fn set_watchers(&mut self, tag: NetworkTag, watchers: Watchers) {
        if let Some(named) = self.in_topic_mut(tag).and_then(|it| it.fields.watchers.as_mut()) {
            *named = watchers;
        }
    }

    pub(in crate::membership) fn set_all_watchers(&mut self, watchers: Watchers) {
        self.per_topic
            .iter_mut()
            .flat_map(|it| &mut it.fields.watchers)
            .for_each(|it| *it = watchers);
    }

    /// Chooses the watchers for the next announcement in a topic, among the neighbours that are
    /// `heard` there. If it `may_announce`, the node does so at once if they at least double its
    /// component of the watch graph, and soon if a named watcher is alive but no longer heard.
    pub(in crate::membership) fn name_watchers(
        &mut self,
        tag: NetworkTag,
        graph: &WatchGraph,
        mut heard: Vec<PublicKey>,
        table: &Table,
        may_announce: bool,
        now: Now,
    ) {
        let me = self.own().node_id;
        let named = self.named(tag).unwrap_or_default();
        let is_entering = self.is_entering(tag);
        if let Some(forwarder) = self.forwarder()
            && heard.iter().filter(|it| **it != forwarder && table.contains(it)).count() > 1
        {
            heard.retain(|peer| *peer != forwarder);
            self.stop_waiting(now.mono);
        }
        heard.sort_by_cached_key(|peer| {
            let adds_link = table.get(peer).map(|entry| !entry.names(&me));
            // The graph stays connected if all nodes keep their watchers in a new topic.
            let is_kept = is_entering && self.has_named(peer);
            (is_kept, adds_link, jitter::bits(peer) ^ jitter::bits(&me))
        });
        let heard: Vec<_> = heard.iter().map(IdPrefix::from).collect();
        let best = graph.choose(&heard);
        self.set_watchers(tag, best);
        if !may_announce || is_entering || heard.is_empty() {
            return;
        }
        if graph.reach(best) >= 2 * graph.reach(named) {
            self.refute(now);
        } else if named.iter().any(|it| graph.contains(it) && !heard.contains(&it)) {
            self.schedule.want(now.mono + self.signer.timeout.step() * 2 * STAGE_STEPS);
        }
    }
}
