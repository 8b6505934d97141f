//! Passes links and statements to failure detection, and performs its decisions.

use std::time::Duration;

use id_proto::{
    NetworkTag, Suspicion, UnverifiedRetraction, UnverifiedSuspicion, iroh_base::PublicKey,
};

use crate::{
    failure_detector::{Findings, LinkCounters},
    membership::{
        Budget, DialReason, Membership, Now, Output, Refusal, Removal,
        event::Provenance,
        liveness::{Decision, Liveness, Situation, challenges::Scope},
        peers::Evidence,
        statement::Recall,
    },
};

/// The packet counters of the links to neighbours.
pub type Links = Vec<(PublicKey, LinkCounters)>;

impl Membership {
    /// Passes an input to failure detection, and performs the decisions in order.
    pub(in crate::membership) fn judge<T>(
        &mut self,
        now: Now,
        input: impl FnOnce(&mut Liveness, &mut Situation<'_>) -> T,
    ) -> T {
        let mut cx = Situation {
            is_large: self.is_large(),
            is_muted: self.announcer.duplicates.yields_to_duplicate(now.mono),
            table: &self.table,
            records: &self.peers,
            neighbours: &mut self.neighbours,
            budgets: &mut self.budgets,
            now: now.mono,
            decisions: Vec::new(),
        };
        let result = input(&mut self.liveness, &mut cx);
        cx.decisions.into_iter().for_each(|decision| self.perform(decision, now));
        result
    }

    fn perform(&mut self, decision: Decision, now: Now) {
        match decision {
            Decision::Accuse { peer, seq } => {
                self.announcer.suspect(peer, seq, now, &mut self.out);
                self.out.changed = true;
            }
            Decision::Retract { peer, seq } => {
                self.announcer.retract(peer, seq, now, &mut self.out);
            }
            Decision::Recall { peer, seq } => {
                self.repeat_leave(&peer, seq);
                self.announcer.recall(peer, seq, now, &mut self.out);
            }
            Decision::Dial(peer) => self.queue_probe(peer, DialReason::Challenged, now.mono),
            Decision::Disconnect(peer) => self.out.push(Output::Disconnect(peer)),
            Decision::Suspect(peer, doubted_at) => self.transition(&peer, |this| {
                let timeout = this.liveness.timeout_of(&peer, &this.table);
                let entry = this.table.get(&peer).into_iter();
                entry.for_each(|it| this.peers.on_suspicion(it, doubted_at, timeout, now.mono));
            }),
            Decision::Acquit(peer) => {
                self.transition(&peer, |this| {
                    this.peers.apply(&peer, Evidence::Acquittal, now.mono)
                });
            }

            Decision::Remove(peer) => self.remove(peer, Removal::Suspected, now),
            Decision::MassFailure => self.syncs.reset_timer(now.mono),
        }
    }

    /// Handles evidence that the peer was alive at `at`. It must be part of a [`Self::transition`].
    pub(in crate::membership) fn on_refutation(&mut self, peer: PublicKey, at: Duration, now: Now) {
        if self.liveness.on_alive(peer, at, &self.table, &mut self.budgets, now.mono) {
            self.peers.apply(&peer, Evidence::Acquittal, now.mono);
        }
    }

    /// Runs the timers of suspicions and challenges, and renews this node's watchers after a change.
    pub(in crate::membership) fn detect_failures(&mut self, now: Now) {
        self.judge(now, Liveness::resolve_suspicions);
        if let Some(survey) = self.liveness.survey(&self.table, &self.peers, now.mono) {
            let (heard, may_announce) = (self.neighbours.heard().collect(), !self.is_resuming());
            self.announcer.name_watchers(&survey.graph, heard, &self.table, may_announce, now);
            // With a partial table, live peers would look unwatched. An observer does not challenge
            // them either, since its recalls reach no peer.
            let can_judge = self.config.verify_gap.is_some()
                && self.peers.has_synced()
                && !self.syncs.is_partial()
                && !self.table.is_full()
                && !self.is_resuming();
            let configured = &self.configured.clone();
            self.judge(now, |it, cx| it.scan(survey, Scope { can_judge, configured }, cx));
        }
        self.judge(now, Liveness::run_challenges);
    }

    pub(in crate::membership) fn admit_suspicion(
        &mut self,
        tag: NetworkTag,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_origin(tag, suspicion.claimed(), now)?;
        let Suspicion { suspect, suspect_seq, .. } = *suspicion.claimed();
        if suspect == self.me {
            self.budgets.verify(suspicion, Provenance::Gossip(from), &self.table, now.mono)?;
            self.out.suspicions.refuted += 1;
            self.announcer.on_suspected(suspect_seq, now);
            return Ok(());
        }
        self.judge(now, |it, cx| it.on_suspicion(suspicion, from, cx))
    }

    pub(in crate::membership) fn admit_retraction(
        &mut self,
        tag: NetworkTag,
        retraction: UnverifiedRetraction,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        let Suspicion { node_id: by, suspect, suspect_seq, .. } = retraction.claimed().0;
        // If it names this node's current announcement, the node has missed the suspicion, and may
        // have been removed.
        if suspect == self.me && suspect_seq == self.announcer.own().seq {
            let recall = Recall { by, peer: suspect, known_seq: suspect_seq };
            return self.admit_recall(tag, recall, retraction, from, now);
        }
        self.check_origin(tag, retraction.claimed(), now)?;
        self.judge(now, |it, cx| it.on_retraction(retraction, from, cx))
    }

    pub(in crate::membership) fn admit_recall(
        &mut self,
        tag: NetworkTag,
        recall: Recall,
        signed: UnverifiedRetraction,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_origin(tag, signed.claimed(), now)?;
        let Recall { by, peer, known_seq } = recall;
        if peer == self.me && self.announcer.needs_recall_response(known_seq, now.mono) {
            self.budgets.verify(signed, Provenance::Gossip(from), &self.table, now.mono)?;
            self.announcer.on_recalled(now);
            return Ok(());
        }
        self.peers.on_recall(&peer, self.is_large(), now.mono);
        let is_missed = by == from && self.peers.leave_after(&peer, known_seq).is_some();
        if is_missed && self.budgets.has(&from, Budget::Return, now.mono) {
            self.budgets.verify(signed, Provenance::Gossip(from), &self.table, now.mono)?;
            self.budgets.charge(from, Budget::Return, now.mono);
            self.repeat_leave(&peer, known_seq);
            return Ok(());
        }

        self.judge(now, |it, cx| it.on_recall(recall, signed, from, cx))
    }

    /// Returns the interval at which to call [`Self::on_links`], or `None` if the node has no peer
    /// to lose. A lone node then does not wake up for polls.
    pub(crate) fn poll_interval(&self) -> Option<Duration> {
        let has_peers = !self.neighbours().is_empty() || self.peers.has_reachable(&self.table);
        (self.is_in_topic() && has_peers).then(|| self.liveness.timeout().poll_interval())
    }

    /// Records that this node has not run for `length`.
    pub(crate) fn on_stall(&mut self, length: Duration, now: Now) {
        self.liveness.on_stall(length, now.mono);
        // An overloaded node does not announce itself after a stall, because nodes that share a
        // processor would stall each other again with these announcements. If peers have removed
        // it, the digests reveal that.
        if !self.liveness.health().is_lagging() {
            self.announcer.on_stall(length, now);
        }
        if length >= self.liveness.timeout().get() {
            self.syncs.begin_recovery(self.liveness.timeout(), now.mono);
        }
    }

    /// Runs the failure detector on the counters of all links.
    pub(crate) fn on_links(&mut self, links: &[(PublicKey, LinkCounters)], now: Now) -> Findings {
        let findings = self.judge(now, |it, cx| it.poll_links(links, cx));
        self.on_findings(&findings, now);
        findings
    }

    pub(in crate::membership) fn on_findings(&mut self, findings: &Findings, now: Now) {
        for peer in &findings.recovered {
            self.on_sign_of_life(peer);
            // The link has outlasted a partition in which the peer was removed.
            if self.tombstones.fell_silent(peer) && !self.table.contains(peer) {
                self.syncs.want_from(*peer, now.mono);
            }
        }
        let was_isolated = self.is_isolated();
        self.judge(now, |it, cx| it.mark_links(findings, cx));
        self.out.changed |= self.is_isolated() != was_isolated;
        self.observe_isolation(now);
        self.judge(now, |it, cx| it.review_links(&findings.recovered, cx));
    }

    /// Handles a connection that ended without a `Disconnect`.
    pub(crate) fn on_link_lost(&mut self, peer: PublicKey, now: Now) {
        self.judge(now, |it, cx| it.on_link_lost(peer, cx));
    }

    /// Marks peers as out of reach while the node is isolated, and resyncs when that ends.
    pub(in crate::membership) fn observe_isolation(&mut self, now: Now) {
        if self.is_isolated() && !self.announcer.is_leaving() {
            if self.table.len() > 0 {
                self.liveness.detector.on_isolated(now.mono);
            }
            return self.peers.on_isolated(
                &self.table,
                &self.liveness.detector,
                now,
                &mut self.out,
            );
        }
        self.liveness.detector.on_connected(self.peers.has_out_of_reach(), now.mono);
        self.announcer.on_connected(now);
        if self.peers.end_isolation(now.mono) {
            self.judge(now, Liveness::on_reconnected);
            self.announcer.overtake_stand_in(now);
            self.syncs.on_reconnected(self.liveness.timeout(), now.mono);
            if !self.peers.has_synced() {
                self.syncs.want();
            }
        }
    }
}
