//! Judges the polls of the links: silent neighbours and this node's own stalls.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Decision, Liveness, Situation};
use crate::{
    failure_detector::{Findings, LinkCounters},
    membership::neighbours::Silence,
};

/// How long a node may still list long-dead peers after a pause or an isolation, in steps. Origin:
/// this covers the hold in which the node removes no peer, plus the longest suspicion timeout.
pub(in crate::membership) const RECOVERY_STEPS: u32 = 40;

impl Liveness {
    /// Records that this node has not run for `length`.
    pub(in crate::membership) fn on_stall(&mut self, length: Duration, now: Duration) {
        self.detector.on_stall(length, now);
        self.stall = now.saturating_sub(length)..now + self.timeout().poll_interval();
    }

    /// Returns the earliest time at which a message that is read `now` may have arrived. It may have
    /// waited in a buffer while this node was paused.
    pub(in crate::membership) fn arrival(&self, now: Duration) -> Duration {
        if self.stall.contains(&now) { self.stall.start } else { now }
    }

    /// Runs the failure detector on the counters of all links.
    pub(in crate::membership) fn poll_links(
        &mut self,
        links: &[(PublicKey, LinkCounters)],
        cx: &mut Situation<'_>,
    ) -> Findings {
        let links = links.iter().filter(|(peer, _)| cx.neighbours.contains(peer));
        let samples: Vec<_> = links
            .map(|(peer, counters)| (*peer, *counters, self.timeout_of(peer, cx.table)))
            .collect();
        self.detector.on_poll(cx.is_large, cx.now);
        self.detector.poll(samples.into_iter(), cx.now)
    }

    /// Records which neighbours are silent, and closes the links that are dead.
    pub(in crate::membership) fn mark_links(
        &mut self,
        findings: &Findings,
        cx: &mut Situation<'_>,
    ) {
        findings.recovered.iter().for_each(|peer| cx.neighbours.on_heard(peer));
        for peer in &findings.silent {
            let timeout = self.timeout_of(peer, cx.table);
            if cx.neighbours.on_silent(*peer, timeout, cx.now) == Silence::DeadLink {
                cx.decisions.push(Decision::Disconnect(*peer));
            }
        }
        // A neighbour that responds to a new dial while its link stays silent has restarted, so the
        // link is closed. An isolated node receives no refutation from which it could learn that.
        let has_restarted = |peer: &&PublicKey| {
            cx.neighbours
                .answered_at(peer)
                .is_some_and(|at| cx.now >= at + self.step_of(peer, cx.table))
        };
        cx.decisions.extend(
            cx.neighbours.silent().filter(has_restarted).copied().map(Decision::Disconnect),
        );
        if !findings.recovered.is_empty() || !findings.silent.is_empty() {
            self.challenges.on_change();
        }
    }

    /// Retracts the suspicions of the neighbours that have `recovered`, suspects the silent ones, and
    /// closes the dead links of live ones.
    pub(in crate::membership) fn review_links(
        &mut self,
        recovered: &[PublicKey],
        cx: &mut Situation<'_>,
    ) {
        recovered.iter().for_each(|peer| self.retract(*peer, cx));
        if !self.may_accuse(cx) {
            return;
        }
        // A neighbour with enough accusers is reviewed as soon as one of them retracts.
        let open = cx.neighbours.silent().filter(|peer| !self.suspicions.is_certain(peer));
        for peer in open.copied().collect::<Vec<_>>() {
            let Some(seq) = cx.table.get(&peer).map(|it| it.announcement.seq) else { continue };
            match cx.neighbours.review(&peer, seq, self.step_of(&peer, cx.table), cx.now) {
                Some(Silence::Suspect) => self.accuse(peer, cx),
                Some(Silence::DeadLink) => cx.decisions.push(Decision::Disconnect(peer)),
                None => {}
            }
        }
    }

    /// Handles a neighbour's last connection, which has ended without a `Disconnect`: the neighbour
    /// has exited or lost its path. After a fault of this node, the neighbour may instead have closed
    /// the connection because this node was silent.
    pub(in crate::membership) fn on_link_lost(&mut self, peer: PublicKey, cx: &mut Situation<'_>) {
        let timeout = self.timeout_of(&peer, cx.table);
        if cx.neighbours.on_silent(peer, timeout, cx.now) == Silence::Suspect {
            self.accuse(peer, cx);
        }
    }
}
