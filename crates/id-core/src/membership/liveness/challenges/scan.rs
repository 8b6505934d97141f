//! Scans the table for the peers that are in doubt, and schedules this node's turn to challenge each.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{IdPrefix, iroh_base::PublicKey};

use super::{Challenge, STAGE_STEPS, Stage};
use crate::membership::{
    ConfiguredPeers, Entry, Participation, Table,
    liveness::{Liveness, Situation, watch_graph::WatchGraph},
    peers::Records,
    table::tombstones::MAX_DEPARTED,
};

/// The pause between two scans for unwatched peers, per entry in the table. Origin: scans then take
/// under 1 % of a core.
const SCAN_GAP_PER_ENTRY: Duration = Duration::from_micros(100);

/// The peers that are not in doubt, and the graph of their watchers.
pub(in crate::membership) struct Survey {
    alive: Vec<Arc<Entry>>,
    pub(in crate::membership) graph: WatchGraph,
}

/// Which peers a scan may doubt.
pub(in crate::membership) struct Scope<'a> {
    /// Whether a peer without a live watcher is challenged.
    pub(in crate::membership) can_judge: bool,

    pub(in crate::membership) configured: &'a ConfiguredPeers,
}

fn prefix(entry: &Entry) -> IdPrefix {
    IdPrefix::from(&entry.node_id())
}

impl Liveness {
    /// Begins a scan, if one is due. The caller must pass the survey on to [`Self::scan`].
    pub(in crate::membership) fn survey(
        &mut self,
        table: &Table,
        records: &Records,

        now: Duration,
    ) -> Option<Survey> {
        self.challenges
            .scan_due()
            .filter(|due| now >= self.health().overloaded_until().max(*due))?;
        let gap = (SCAN_GAP_PER_ENTRY * table.len() as u32).max(self.timeout().poll_interval());
        self.challenges.scan_at = now + gap.mul_f64(self.health().load());
        let alive =
            records.reachable(table).filter(|it| !self.suspicions.is_suspect(&it.node_id()));
        let alive: Vec<_> = alive.cloned().collect();
        let links: Vec<_> =
            alive.iter().map(|it| (prefix(it), it.watchers.unwrap_or_default())).collect();
        Some(Survey { graph: WatchGraph::new(IdPrefix::from(&self.me), &links), alive })
    }

    /// Challenges the suspects, and the peers that have no live watcher.
    pub(in crate::membership) fn scan(
        &mut self,
        Survey { alive, mut graph }: Survey,
        Scope { can_judge, configured }: Scope<'_>,
        cx: &Situation<'_>,
    ) {
        let me = IdPrefix::from(&self.me);
        for entry in &alive {
            let is_exempt = match entry.participation {
                Participation::Announcing => true,
                Participation::Refuting => Some(entry.heard) >= self.challenges.mass_failure,
                Participation::Watching => false,
            };
            if !can_judge || is_exempt || cx.neighbours.is_heard(&entry.node_id()) {
                graph.link(me, prefix(entry));
            }
        }
        let challengers = alive.iter().filter(|it| {
            it.participation == Participation::Watching && graph.is_connected(prefix(it))
        });
        let ring: Vec<_> = challengers.map(|entry| entry.node_id()).collect();
        let mut turns = BTreeMap::new();
        for entry in cx.table.iter() {
            let peer = entry.node_id();
            let is_watched = graph.is_connected(prefix(entry));
            if self.suspicions.is_suspect(&peer) || !is_watched && can_judge {
                turns.insert(
                    peer,
                    self.steps_until_turn(entry, &ring, configured.contains(&peer), cx),
                );
            } else if entry.names(&self.me) && !cx.neighbours.contains(&peer) && can_judge {
                // The peer names this node as its watcher but is not a neighbour, and other nodes
                // rely on that name. A live peer announces other watchers within this time.
                turns.insert(peer, 5 * STAGE_STEPS);
            }
        }
        self.schedule_turns(turns, cx);
        (self.challenges.scan_wanted, self.challenges.next) = (None, Some(cx.now));
    }

    /// Returns the number of steps until this node challenges a peer. The first round consists of
    /// the peer's accusers and the three nodes that follow it on the `ring` of ids. Each further
    /// round has four times as many nodes.
    fn steps_until_turn(
        &self,
        entry: &Entry,
        ring: &[PublicKey],
        is_configured: bool,
        cx: &Situation<'_>,
    ) -> u32 {
        let peer = entry.node_id();
        let [from, to] = [peer, self.me].map(|id| ring.partition_point(|it| *it < id));
        let rank = if peer < self.me { to - from } else { to + ring.len() - from };
        // Behind NAT, few nodes can dial the peer. A node that has verified it, or has it
        // configured, probably can.
        let can_dial = is_configured || entry.verified.is_some();
        let is_first = cx.records.is_out_of_reach(&peer)
            || self.suspicions.is_by(&self.me, &peer)
            || can_dial && !self.suspicions.is_suspect(&peer);
        // The first round usually confirms a witnessed suspicion, so later rounds wait longer.
        // Otherwise the peer may only lack a link, and all rounds may be needed to find a node that
        // can dial it.
        let n_stages = if self.suspicions.witnessed_at(&peer).is_some() { 2 } else { 1 };
        1 + if is_first { 0 } else { (rank + 1).ilog(4) * n_stages * STAGE_STEPS }
    }

    fn schedule_turns(&mut self, turns: BTreeMap<PublicKey, u32>, cx: &Situation<'_>) {
        let now = cx.now;
        self.challenges.open.retain(|peer, it| {
            let is_in_doubt = it.disputed.is_some() || turns.contains_key(peer);
            if !is_in_doubt && now < it.recalled_until {
                *it = Challenge::new(Stage::Recall, it.recalled_until, now, it.recalled);
            }
            is_in_doubt || it.disputed.is_some()
        });
        self.challenges.n_extra_recalls = self.challenges.n_extra_recalls.min(turns.len() as u32);
        for (peer, n_steps) in turns.into_iter().take(MAX_DEPARTED) {
            let (step, suspected_at) =
                (self.step_of(&peer, cx.table), self.suspicions.witnessed_at(&peer));
            let new = Challenge::new(Stage::Turn, now, now, None);
            let challenge = self.challenges.open.entry(peer).or_insert(new);
            if challenge.stage == Stage::Turn {
                let backoff = step * ((1 << challenge.n_responses.min(16)) - 1);
                challenge.due = suspected_at.unwrap_or(challenge.since + backoff) + step * n_steps;
            }
        }
    }
}
