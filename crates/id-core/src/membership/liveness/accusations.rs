//! Raises and judges suspicions, retractions, recalls and refutations.

use std::time::Duration;

use id_proto::{Suspicion, UnverifiedRetraction, UnverifiedSuspicion, iroh_base::PublicKey};

use super::{
    Decision, Liveness, Situation,
    challenges::{STAGE_STEPS, Stage},
    suspicions::Accusation,
};
use crate::{
    AccessList,
    membership::{
        Budget, Budgets, Moment, Participation, Refusal, Table, event::Provenance,
        statement::Recall,
    },
};

impl Liveness {
    /// Suspects the peer, and tells the network.
    pub(in crate::membership) fn accuse(&mut self, peer: PublicKey, cx: &mut Situation<'_>) {
        let entry =
            cx.table.get(&peer).filter(|entry| entry.participation >= Participation::Refuting);
        // Skip a suspicion that adds nothing: a hub has hundreds of neighbours, and each of their
        // suspicions would reach every node.
        let is_needed = !self.suspicions.is_certain(&peer);
        let Some(entry) = entry.filter(|_| is_needed && self.may_accuse(cx)) else { return };
        let seq = entry.announcement.seq;
        cx.decisions.push(Decision::Accuse { peer, seq });
        // No message retracts this node's own suspicion, so its number is not needed.
        self.note(Accusation { by: self.me, seq: 0, peer, known_seq: seq }, cx);
        self.challenges.on_change();
    }

    /// Withdraws this node's suspicion of a neighbour that responds again. On a slow path, the
    /// retraction spreads a round trip sooner than the neighbour's own refutation would.
    pub(super) fn retract(&mut self, peer: PublicKey, cx: &mut Situation<'_>) {
        if let Some(entry) = cx.table.get(&peer).filter(|_| self.suspicions.is_by(&self.me, &peer))
        {
            cx.decisions.push(Decision::Retract { peer, seq: entry.announcement.seq });
            self.withdraw(peer, self.me, cx);
        }
    }

    /// Judges another node's suspicion of a third, which the neighbour `from` has delivered.
    pub(in crate::membership) fn on_suspicion(
        &mut self,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        cx: &mut Situation<'_>,
    ) -> Result<(), Refusal> {
        let Suspicion { node_id: by, seq, suspect: peer, suspect_seq: known_seq, .. } =
            *suspicion.claimed();
        let accusation = Accusation { by, seq, peer, known_seq };
        // A peer that only announces itself cannot refute a suspicion.
        let held =
            cx.table.get(&peer).filter(|entry| entry.participation >= Participation::Refuting);
        let held = held.ok_or(Refusal::NotNewer)?;
        let is_outdated = known_seq < held.announcement.seq;
        if is_outdated && held.heard.age(cx.now) < self.timeout_of(&peer, cx.table).step() {
            return Err(Refusal::NotNewer);
        }
        // All neighbours of a peer may report it at once. Skip the redundant reports, or every node
        // would have to verify each signature.
        if cx.is_large && self.suspicions.is_redundant(accusation) {
            return Ok(());
        }
        // The first suspicions of a peer are not charged to the accuser if it is the peer's watcher
        // or the peer is already challenged. A hub, or the few survivors of a mass failure, must be
        // able to report any number of peers.
        let is_free = (held.names(&by) || self.is_challenged(&peer))
            && !(is_outdated
                || self.suspicions.is_by(&by, &peer)
                || self.suspicions.is_certain(&peer));
        if !cx.table.contains(&by) || !is_free && !cx.budgets.has(&by, Budget::Suspicion, cx.now) {
            return Err(Refusal::AuthorBudget);
        }
        cx.budgets.verify(suspicion, Provenance::Gossip(from), cx.table, cx.now)?;
        if !is_free {
            cx.budgets.charge(by, Budget::Suspicion, cx.now);
        }
        if is_outdated {
            // The suspect may have sent the newer announcement only to this node, and then died.
            self.await_response(peer, held.announcement.seq, Stage::Dial, cx.table, cx.now);
            return Err(Refusal::NotNewer);
        }
        self.note(accusation, cx);
        Ok(())
    }

    fn note(&mut self, accusation: Accusation, cx: &mut Situation<'_>) {
        let peer = accusation.peer;
        let (timeout, doubted_at) =
            (self.timeout_of(&peer, cx.table), self.challenges.since(&peer));
        // A further accuser only moves the deadline.
        if self.suspicions.note(accusation, doubted_at, timeout, cx.now) {
            cx.decisions.push(Decision::Suspect(peer, doubted_at.unwrap_or(cx.now)));
        }
    }

    /// Judges the retraction of another node's suspicion.
    pub(in crate::membership) fn on_retraction(
        &mut self,
        retraction: UnverifiedRetraction,
        from: PublicKey,
        cx: &mut Situation<'_>,
    ) -> Result<(), Refusal> {
        let Suspicion { node_id: by, suspect, seq, .. } = retraction.claimed().0;
        if !self.suspicions.is_retractable(&suspect, &by, seq) {
            return Err(Refusal::NotNewer);
        }
        cx.budgets.verify(retraction, Provenance::Gossip(from), cx.table, cx.now)?;
        self.withdraw(suspect, by, cx);
        Ok(())
    }

    /// Withdraws the suspicions that denied nodes have raised. A revoked node suspects the members
    /// that disconnect it, although they are alive.
    pub(in crate::membership) fn void_denied_suspicions(
        &mut self,
        access: &AccessList,
        cx: &mut Situation<'_>,
    ) {
        let denied =
            self.suspicions.accusations().filter(|(by, _)| *by != self.me && !access.admits(by));
        for (by, peer) in denied.collect::<Vec<_>>() {
            self.withdraw(peer, by, cx);
        }
    }

    fn withdraw(&mut self, peer: PublicKey, by: PublicKey, cx: &mut Situation<'_>) {
        if self.suspicions.retract(&peer, &by, cx.now) {
            self.on_alive(peer, cx.now, cx.table, cx.budgets, cx.now);
            cx.decisions.push(Decision::Acquit(peer));
        }
    }

    /// Judges another node's recall of a third.
    ///
    /// A neighbour recalls a peer that it has removed. This node only challenges the peer, and the
    /// peer's response to the recall ends that challenge.
    pub(in crate::membership) fn on_recall(
        &mut self,
        Recall { by, peer, known_seq }: Recall,
        signed: UnverifiedRetraction,
        from: PublicKey,

        cx: &mut Situation<'_>,
    ) -> Result<(), Refusal> {
        let held = cx.table.get(&peer).filter(|_| !self.suspicions.is_suspect(&peer));
        let is_disputed = by == from && held.is_some_and(|it| it.announcement.seq == known_seq);
        let is_challenged = self.is_challenged(&peer);
        if !(is_disputed || is_challenged && cx.is_large) {
            return Err(Refusal::NotNewer);
        }
        cx.budgets.verify(signed, Provenance::Gossip(from), cx.table, cx.now)?;
        if !is_challenged {
            self.follow_challenge(peer, known_seq, cx);
        } else if cx.is_large {
            let until = cx.now + self.step_of(&peer, cx.table);
            self.challenges.on_recall(peer, is_disputed.then_some(known_seq), until);
        }
        Ok(())
    }

    /// Returns whether an accuser of the peer claims to know its announcement `seq`.
    pub(in crate::membership) fn is_known_to_accuser(&self, peer: &PublicKey, seq: u64) -> bool {
        self.suspicions.covers(peer, seq)
    }

    /// Challenges a peer from `stage` on, unless it responds to another node's broadcast first.
    pub(in crate::membership) fn await_response(
        &mut self,
        peer: PublicKey,
        seq: u64,
        stage: Stage,
        table: &Table,
        now: Duration,
    ) {
        self.challenges.dispute(peer, seq, stage, now + self.step_of(&peer, table) * STAGE_STEPS);
    }

    /// Handles evidence that the peer was alive at `at`. Returns whether it is now free of
    /// suspicion.
    pub(in crate::membership) fn on_alive(
        &mut self,
        peer: PublicKey,
        at: Duration,
        table: &Table,
        budgets: &mut Budgets,
        now: Duration,
    ) -> bool {
        if let Some(payer) = self.challenges.payer(&peer) {
            budgets.give_back(&payer, Budget::Return);
        }
        if let Some(delay) = self.suspicions.refute(&peer, at)
            && self.health().is_healthy(now)
        {
            // Add a step: the delay is measured from the suspicion, and a neighbour with a faster
            // link may suspect the peer sooner in its next pause.
            let timeout = self.timeout_of(&peer, table);
            self.suspicions.record_delay(peer, delay + timeout.step(), timeout, now);
        }
        // Evidence from before the suspicion does not refute it, so the challenge must continue.
        let is_cleared = !self.suspicions.is_suspect(&peer);
        if is_cleared {
            self.challenges.on_response(&peer, now);
        }
        is_cleared
    }

    /// Removes the suspects whose time is up.
    pub(in crate::membership) fn resolve_suspicions(&mut self, cx: &mut Situation<'_>) {
        let expired = self.suspicions.expired(cx.table.len(), self.detector.health(), cx.now);
        let is_mass = self.suspicions.n_suspects() >= cx.table.len().div_ceil(10).max(2);
        if let Some(first) = expired.first().filter(|_| is_mass) {
            self.challenges.mass_failure = self.suspicions.since(first).map(Moment::at);
            cx.decisions.push(Decision::MassFailure);
        }
        for peer in expired {
            match cx.neighbours.is_heard(&peer) {
                false => cx.decisions.push(Decision::Remove(peer)),
                true if self.detector.awaits(&peer) => self.suspicions.defer(&peer, cx.now),
                true => self.acquit(peer, cx),
            }
        }
    }
}
