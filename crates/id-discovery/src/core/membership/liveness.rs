//! Handlers for failure detection: suspicions, dial results and sweeps.
//!
//! Suspicion works as in SWIM. A node whose connection to a neighbour falls silent broadcasts a
//! suspicion, and the suspect refutes it with a newer announcement, or the accuser retracts it. A
//! peer that several nodes suspect is removed unless that happens in time. If only one node
//! suspects it, a few others dial it, and suspect it too if the dial fails.
//!
//! Forged suspicions cannot remove a peer that is able to refute them, and no node removes a
//! neighbour whose connection is alive. A dead peer that no neighbour watches is probed once it is
//! stale (see [`super::dials`]).

use std::time::Duration;

use id_client::FailKind;
use id_proto::{
    Suspicion, UnverifiedRetraction, UnverifiedSuspicion,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{
    Budget, DialReason, Effect, Entry, Membership, Moment, Now, Refusal, Removal,
    anti_entropy::Cause,
    event::{ProbeResult, Provenance},
    suspicions::Decision,
    table::{DialEnd, Dialled},
};

/// How long after its refutation a suspicion may still arrive. Origin: the latencies of gossip
/// paths differ by less.
const GOSSIP_REORDERING: Duration = Duration::from_secs(1);

impl Membership {
    /// Drops a suspicion that no other node has confirmed.
    pub(super) fn acquit(&mut self, peer: &PublicKey) {
        self.suspicions.clear(peer);
        match self.is_isolated() {
            true => self.presence.on_unresolved(*peer, &mut self.out),
            false => self.presence.on_acquitted(peer, &self.table, &mut self.out),
        }
    }

    /// Broadcasts a suspicion of the peer.
    pub(super) fn suspect(&mut self, peer: PublicKey, now: Now) {
        let entry = self.table.get(&peer).filter(|entry| entry.announcement.refutes());
        // A hub has hundreds of neighbours, and each suspicion reaches every node.
        let is_needed = !self.suspicions.is_certain(&peer);
        let Some(entry) = entry.filter(|_| is_needed && self.may_accuse(now)) else { return };
        let seq = self.announcer.suspect(&entry.announcement, now, &mut self.out);
        self.note_suspicion(peer, (self.me, seq), now);
    }

    /// Withdraws this node's suspicion of a neighbour that responds again. On a slow path, that is
    /// a round trip sooner than its refutation.
    pub(super) fn retract(&mut self, peer: PublicKey, now: Now) {
        if let Some(entry) =
            self.table.get(&peer).filter(|_| self.suspicions.is_by(&self.me, &peer))
        {
            self.announcer.retract(&entry.announcement, now, &mut self.out);
            self.note_retraction(peer, self.me, now);
        }
    }

    pub(super) fn admit_retraction(
        &mut self,
        retraction: UnverifiedRetraction,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_origin(retraction.claimed(), now)?;
        let Suspicion { node_id: by, suspect, suspect_seq, seq, .. } = retraction.claimed().0;
        // A recall: this node has missed the suspicion, and may have been removed.
        if suspect == self.me && suspect_seq == self.announcer.own().seq {
            self.check_signature(retraction, Provenance::Gossip(from), now)?;
            self.announcer.refute(now);
            return Ok(());
        }
        if !self.suspicions.is_retractable(&suspect, &by, seq) {
            return Err(Refusal::NotNewer);
        }
        self.check_signature(retraction, Provenance::Gossip(from), now)?;
        self.note_retraction(suspect, by, now);
        Ok(())
    }

    fn note_retraction(&mut self, peer: PublicKey, by: PublicKey, now: Now) {
        if self.suspicions.retract(&peer, &by, now.mono) {
            self.on_refutation(peer, now.mono, now);
            self.acquit(&peer);
        }
    }

    pub(super) fn admit_suspicion(
        &mut self,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        let claimed = suspicion.claimed();
        self.check_origin(claimed, now)?;
        let Suspicion { node_id: by, seq, suspect, suspect_seq, .. } = *claimed;
        if suspect == self.me {
            self.check_signature(suspicion, Provenance::Gossip(from), now)?;
            self.out.suspicions.refuted += 1;
            // Refute even if a newer announcement is out: a peer's rate limit may have dropped it.
            self.announcer.refute(now);
            return Ok(());
        }
        // Older releases cannot refute a suspicion.
        let held = self.table.get(&suspect).filter(|entry| entry.announcement.refutes());
        let Some(held) = held else { return Err(Refusal::NotNewer) };
        // The suspect may have sent the newer announcement only to this node, and then died.
        let is_outdated = suspect_seq < held.announcement.seq;
        if is_outdated && held.heard.age(now.mono) < GOSSIP_REORDERING {
            return Err(Refusal::NotNewer);
        }
        if !self.table.contains(&by) || !self.budgets.has(&by, Budget::Suspicion, now.mono) {
            return Err(Refusal::AuthorBudget);
        }
        self.check_signature(suspicion, Provenance::Gossip(from), now)?;
        self.budgets.charge(by, Budget::Suspicion, now.mono);
        if is_outdated {
            self.check_outdated_suspect(suspect, now);
            return Err(Refusal::NotNewer);
        }
        self.note_suspicion(suspect, (by, seq), now);
        Ok(())
    }

    /// Dials a suspect whose accusers hold an older announcement, so their suspicions do not count
    /// here. If the dial fails, this node raises a suspicion of its own.
    fn check_outdated_suspect(&mut self, peer: PublicKey, now: Now) {
        if self.checks.has_budget(now.mono) && self.check_liveness(peer, DialReason::Check, now) {
            self.checks.charge(now.mono);
        }
    }

    fn note_suspicion(&mut self, peer: PublicKey, by: (PublicKey, u64), now: Now) {
        let timeout = self.timeout_of(&peer);
        if self.suspicions.note(peer, by, timeout, now.mono) {
            self.presence.on_suspected(&peer, timeout, &self.table, now.mono, &mut self.out);
        }
    }

    /// Handles an announcement that the peer sent at `at`. Returns whether it refutes a suspicion.
    pub(super) fn on_refutation(&mut self, peer: PublicKey, at: Duration, now: Now) -> bool {
        let Some(delay) = self.suspicions.refute(&peer, at) else { return false };
        self.dials.disregard_checks(&peer);
        if self.detector.health().is_healthy(now.mono) {
            self.suspicions.record_delay(peer, delay, self.timeout_of(&peer), now.mono);
        }
        true
    }

    /// Acts on the suspicions whose timers have expired.
    pub(super) fn resolve_suspicions(&mut self, now: Now) {
        // A removal shrinks the table, which may bring other timers forward.
        while self.resolve_due_suspicions(now) {}
    }

    /// Returns whether any decision was due.
    fn resolve_due_suspicions(&mut self, now: Now) -> bool {
        let decisions = self.suspicions.decide(self.table.len(), self.detector.health(), now.mono);
        for &(peer, decision) in &decisions {
            let is_heard = self.neighbours.is_heard(&peer);
            if is_heard && decision == Decision::Check {
                // The accuser may have noticed the silence sooner than this node will.
                continue;
            }
            if is_heard && decision == Decision::Remove && self.detector.awaits(&peer) {
                self.suspicions.defer(&peer, now.mono);
                continue;
            }
            if is_heard || !self.neighbours.hears_any() {
                self.acquit(&peer);
                continue;
            }
            match decision {
                Decision::Remove => self.remove_dead(peer, now),
                Decision::Check => self.check(peer, now),
                Decision::Acquit => self.acquit(&peer),
            }
        }
        !decisions.is_empty()
    }

    /// Removes a confirmed suspect, and looks for peers that may have died with it.
    fn remove_dead(&mut self, peer: PublicKey, now: Now) {
        let is_correlated = self.checks.on_death(self.table.len(), now.mono);
        if is_correlated {
            self.syncs.want_comparison(Cause::Deaths, now.mono);
        }
        self.remove(peer, Removal::Suspected, now);
        let n_dials = self.syncs.on_dead(&peer);
        self.dial_unlisted(n_dials, now);
        let is_watched = |id: &PublicKey| self.is_watched(id) || self.suspicions.is_suspect(id);
        if is_correlated
            && let Some(orphan) = self.checks.next_orphan(&self.table, is_watched, now.mono)
            && self.check_liveness(orphan, DialReason::Check, now)
        {
            self.checks.on_orphan_dialled(orphan, now.mono);
        }
    }

    /// Dials a suspect if it is this node's turn.
    fn check(&mut self, peer: PublicKey, now: Now) {
        if let Some(reason) = self.checks.duty(&peer, &self.table, &self.suspicions, now.mono) {
            self.check_liveness(peer, reason, now);
        }
    }

    /// Returns whether a live connection or a probe will reveal the peer's failure.
    fn is_watched(&self, peer: &PublicKey) -> bool {
        self.neighbours.is_heard(peer) || self.dials.is_probed(peer)
    }

    /// Dials a peer unless it is already watched. Returns whether it was dialled.
    fn check_liveness(&mut self, peer: PublicKey, reason: DialReason, now: Now) -> bool {
        let may_dial = !self.is_watched(&peer) && self.dials.has_slot();
        let entry = self.table.get(&peer).filter(|entry| may_dial && entry.announcement.refutes());
        let Some(entry) = entry.cloned() else { return false };
        self.dial_entry(&entry, reason, now);
        true
    }

    /// Dials and suspects a peer that is probably dead. The suspicion lets a live peer that accepts
    /// no dials refute. Returns whether it was dialled.
    pub(super) fn suspect_and_dial(&mut self, peer: PublicKey, now: Now) -> bool {
        let is_dialled = self.check_liveness(peer, DialReason::Final, now);
        if is_dialled {
            self.suspect(peer, now);
        }
        is_dialled
    }

    pub(super) fn dial_entry(&mut self, entry: &Entry, reason: DialReason, now: Now) {
        if let DialReason::Claimed(introducer) = reason {
            self.budgets.charge(introducer, Budget::Dial, now.mono);
        }
        self.dial(self.dialable(&entry.announcement), reason, now.mono);
    }

    pub(super) fn on_probed(&mut self, peer: PublicKey, answer: ProbeResult, now: Now) {
        let reasons = self.dials.ended(&peer);
        // A denied peer, or one that answers with another id, counts as being in another network.
        let answer = answer.map_err(DialEnd::Failed).and_then(|answer| {
            let (id, tag) = (answer.claimed().node_id, answer.claimed().network_tag);
            let is_ours = id == peer && tag == self.config.network_tag && self.access.admits(&id);
            is_ours.then_some(answer).ok_or(DialEnd::OtherNetwork)
        });
        self.note_network(peer, answer.as_ref().err().copied());
        self.on_audited(&peer, answer.is_ok(), now.mono);
        let answer = match answer {
            Ok(answer) => answer,
            Err(end) => {
                self.out.changed = true;
                let dialled = Dialled { at: Moment::at(now.mono), end };
                self.table.note_dial(&peer, dialled);
                self.healer.note_dial(&peer, dialled);
                return self.on_dial_failed(peer, &reasons, now);
            }
        };
        let introducer = reasons.iter().find_map(|reason| match reason {
            DialReason::Claimed(introducer) => Some(introducer),
            _ => None,
        });
        // Joining a peer that was merely verified could displace two of its neighbours.
        let is_verified_only = introducer.is_some() && self.healer.expects(&peer, now.mono);
        let is_back = !is_verified_only && self.healer.answered(&peer, now.mono);
        // An isolated node dials all known peers, and joins any that answers.
        if (is_back || self.is_isolated()) && !self.neighbours.contains(&peer) {
            self.out.effects.push(Effect::Join(peer));
        }
        self.out.stats.probes_answered += 1;
        introducer.into_iter().for_each(|it| self.budgets.give_back(it, Budget::Dial));
        self.admit_announcement(answer, Provenance::Dialled, Duration::ZERO, now);
        // The handshake proves that the peer is alive, even if its announcement is not new.
        self.mark_verified(peer, now);
        if self.suspicions.is_suspect(&peer) {
            self.acquit(&peer);
        }
    }

    /// Records whether a known or configured peer answered from another network.
    fn note_network(&mut self, peer: PublicKey, error: Option<DialEnd>) {
        let is_elsewhere = error.is_some_and(|end| end.result() == Err(FailKind::NotMember));
        if is_elsewhere {
            let missing = self.healer.missing().get(&peer).map(|missing| &missing.entry);
            let known = missing.or_else(|| self.table.get(&peer));
            let addr = known.map(|known| self.dialable(&known.announcement));
            let configured = || self.is_configured(&peer).then(|| EndpointAddr::new(peer));
            let found = addr.or_else(configured);
            self.out.found_elsewhere.retain(|found| found.id != peer);
            self.out.found_elsewhere.extend(found);
        }
        self.out.changed |= self.configured.on_dial(peer, is_elsewhere, error.is_none());
    }

    /// Suspects or removes a peer whose probe failed, unless it was heard meanwhile. An isolated
    /// node removes no peer, since the fault is probably its own.
    fn on_dial_failed(&mut self, peer: PublicKey, reasons: &[DialReason], now: Now) {
        if !reasons.iter().any(DialReason::is_probe) {
            return;
        }
        self.out.stats.probes_failed += 1;
        if reasons.contains(&DialReason::Final) {
            // The dial may have failed at once or at a NAT, so the peer still has time to refute.
            return self.suspicions.note_unreachable(&peer);
        }
        if reasons.contains(&DialReason::Check) || self.suspicions.is_suspect(&peer) {
            self.suspect(peer, now);
        }
        let is_stale = self.table.get(&peer).is_some_and(|entry| entry.is_stale(now.mono));
        if is_stale && !self.is_isolated() {
            self.remove(peer, Removal::ProbeFailed, now);
        }
    }

    pub(super) fn mark_verified(&mut self, peer: PublicKey, now: Now) {
        self.syncs.note_alive(&peer);
        self.verifier.on_answered(&peer, &mut self.table);
        if let Some(before) = self.table.mark_verified(&peer, now.mono) {
            self.out.changed = true;
            self.on_sign_of_life(&peer);
            if before.verified.is_none() {
                self.budgets.give_back(&before.introducer, Budget::Insert);
            }
        }
    }

    /// Expires old state, and queues stale peers for a probe.
    pub(super) fn sweep(&mut self, now: Now) {
        self.tombstones.expire(now);
        self.budgets.expire(now.mono);
        self.audits.expire(now.mono);
        self.recalls.expire(now.mono);
        self.suspicions.expire(now.mono);
        self.out.changed |=
            self.presence.expire(now.mono) | self.announcer.expire_duplicate(now.mono);
        // Silence from all peers indicates this node's isolation, not their failure.
        let may_expire = !self.is_isolated();
        let table = &self.table;
        let stale = table.iter().filter(|entry| may_expire && entry.is_stale(now.mono));
        let stale = stale.map(|entry| {
            let is_claimed = entry.verified.is_none() && !table.is_protected(&entry.node_id());
            (entry.node_id(), is_claimed.then_some(entry.introducer))
        });
        for peer in self.dials.sweep(stale, now.mono) {
            self.remove(peer, Removal::Unasked, now);
        }
    }

    /// Starts queued probes while there are free slots.
    pub(super) fn probe(&mut self, now: Now) {
        self.dials.abandon_overdue(now.mono);
        if self.is_isolated() {
            return self.dials.cancel_waiting();
        }
        while let Some((peer, reason)) =
            self.dials.next(|introducer| self.budgets.has(introducer, Budget::Dial, now.mono))
        {
            // The peer may have been heard while it was queued.
            let entry = self.table.get(&peer).filter(|entry| entry.is_stale(now.mono)).cloned();
            if let Some(entry) = entry {
                self.dial_entry(&entry, reason, now);
            }
        }
    }

    /// Dials an unverified peer, if one is due.
    pub(super) fn verify(&mut self, now: Now) {
        let can_pay = |by: &PublicKey| self.budgets.has(by, Budget::Dial, now.mono);
        if !self.is_isolated()
 && let Some(entry) = self.verifier.poll(&mut self.table, &self.dials, can_pay, now.mono)
            // Without a dialable address it would take a lookup: too costly for a mere claim.
            && !self.dialable(&entry.announcement).is_empty()
            && !self.dials.is_probed(&entry.node_id())
        {
            self.out.stats.verifications += 1;
            self.detector.on_optional_dial(now.mono);
            self.dial_entry(&entry, DialReason::Claimed(entry.introducer), now);
        }
    }
}
