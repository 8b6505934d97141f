//! Handlers for failure detection: suspicions, dial results and sweeps.
//!
//! Suspicion works as in SWIM. A node whose connection to a neighbour falls silent broadcasts a
//! suspicion, and the suspect refutes it with a newer announcement, or the accuser retracts it. A
//! peer that several nodes suspect is removed unless that happens in time. If only one node
//! suspects it, a few others [challenge](self::challenges) it.
//!
//! Forged suspicions cannot remove a peer that is able to refute them, and no node removes a
//! neighbour whose connection is alive. As a last resort, a stale peer is probed (see
//! [`super::dials`]).
//!
//! The submodules implement the stages. `links` suspects silent neighbours, and `watch_graph` finds
//! the peers that no live node watches. `challenges` requests a response from these peers, and
//! `suspicions` decides when a suspect is removed. `lanes` is a table of timers.

pub(super) mod challenges;
pub(super) mod lanes;
pub(super) mod links;
pub(super) mod suspicions;
pub(super) mod watch_graph;

use std::time::Duration;

use id_client::FailKind;
use id_proto::{
    NetworkTag, Suspicion, UnverifiedRetraction, UnverifiedSuspicion,
    iroh_base::{EndpointAddr, PublicKey},
};

use self::challenges::{STAGE_STEPS, Stage};
use super::{
    Budget, DialReason, Membership, Moment, Now, Output, Refusal, Release, Removal,
    event::{ProbeResult, Provenance},
    peers::Evidence,
    statement::Recall,
    table::{DialEnd, Dialled},
};

impl Membership {
    /// Ends the suspicion and the challenge of a peer that has proved alive.
    pub(super) fn acquit(&mut self, peer: &PublicKey, now: Now) {
        self.challenges.on_response(peer, now.mono);
        self.transition(peer, |this| {
            this.suspicions.clear(peer);
            this.peers.apply(peer, Evidence::Acquittal, now.mono);
        });
    }

    /// Broadcasts a suspicion of the peer.
    pub(super) fn suspect(&mut self, peer: PublicKey, now: Now) {
        let entry = self.table.get(&peer).filter(|entry| entry.release >= Release::Refuting);
        // Skip a suspicion that adds nothing: a hub has hundreds of neighbours, and each of their
        // suspicions would reach every node.
        let is_needed = !self.suspicions.is_certain(&peer);
        let Some(entry) = entry.filter(|_| is_needed && self.may_accuse(now)) else { return };
        let subjects = self.subjects(&peer, entry.announcement.seq);
        let suspicion = self.announcer.suspect(peer, &subjects, now, &mut self.out);
        self.note_suspicion(&suspicion, now);
    }

    /// Withdraws this node's suspicion of a neighbour that responds again. On a slow path, the
    /// retraction spreads a round trip sooner than the neighbour's own refutation would.
    pub(super) fn retract(&mut self, peer: PublicKey, now: Now) {
        if let Some(entry) =
            self.table.get(&peer).filter(|_| self.suspicions.is_by(&self.me, &peer))
        {
            let subjects = self.subjects(&peer, entry.announcement.seq);
            self.announcer.retract(peer, &subjects, now, &mut self.out);
            self.note_retraction(peer, self.me, now);
        }
    }

    pub(super) fn admit_retraction(
        &mut self,
        tag: NetworkTag,
        retraction: UnverifiedRetraction,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_origin(tag, retraction.claimed(), now)?;
        let Suspicion { node_id: by, suspect, suspect_seq, seq, .. } = retraction.claimed().0;
        // If it names this node's current announcement, the node has missed the suspicion, and may
        // have been removed.
        if suspect == self.me && suspect_seq == self.announcer.own_in(tag).seq {
            let recall = Recall { by, peer: suspect, known_seq: suspect_seq };
            return self.admit_recall(tag, recall, retraction, from, now);
        }
        if !self.suspicions.is_retractable(&suspect, &by, seq) {
            return Err(Refusal::NotNewer);
        }
        self.check_signature(retraction, Provenance::Gossip(from), now)?;
        self.note_retraction(suspect, by, now);
        Ok(())
    }

    pub(super) fn admit_recall(
        &mut self,
        tag: NetworkTag,
        Recall { by, peer, known_seq }: Recall,
        signed: UnverifiedRetraction,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        self.check_origin(tag, signed.claimed(), now)?;
        if peer == self.me && self.announcer.needs_recall_response(tag, known_seq, now.mono) {
            self.check_signature(signed, Provenance::Gossip(from), now)?;
            self.announcer.overtake_stand_in(now);
            self.announcer.refute(now);
            return Ok(());
        }
        self.peers.on_recall(&peer, self.is_large(), now.mono);
        let is_missed = by == from && self.peers.leave_after(&peer, known_seq).is_some();
        if is_missed && self.budgets.has(&from, Budget::Return, now.mono) {
            self.check_signature(signed, Provenance::Gossip(from), now)?;
            self.budgets.charge(from, Budget::Return, now.mono);
            self.repeat_leave(&peer, known_seq);
            return Ok(());
        }
        // A neighbour recalls a peer that it has removed. This node only challenges the peer, and
        // the peer's response to the recall ends that challenge.
        let is_disputed =
            |held: &u64| by == from && *held == known_seq && self.is_judged_in(tag, &peer);
        let disputed = self.entry(&peer).filter(|_| !self.peers.is_suspect(&peer));
        let disputed = disputed.map(|it| it.announcement.seq).filter(is_disputed);
        let is_challenged = self.challenges.since(&peer).is_some();
        if disputed.is_none() && !(is_challenged && self.is_large()) {
            return Err(Refusal::NotNewer);
        }
        self.check_signature(signed, Provenance::Gossip(from), now)?;
        if !is_challenged {
            self.follow_challenge(peer, known_seq, now);
        } else if self.is_large() {
            self.challenges.on_recall(peer, disputed, now.mono + self.step_of(&peer));
        }
        Ok(())
    }

    /// Withdraws the suspicions that denied nodes have raised. A revoked node suspects the members
    /// that disconnect it, although they are alive.
    pub(super) fn void_denied_suspicions(&mut self, now: Now) {
        let denied = self
            .suspicions
            .accusations()
            .filter(|(by, _)| *by != self.me && !self.access.admits(by));
        for (by, peer) in denied.collect::<Vec<_>>() {
            self.note_retraction(peer, by, now);
        }
    }

    fn note_retraction(&mut self, peer: PublicKey, by: PublicKey, now: Now) {
        if self.suspicions.retract(&peer, &by, now.mono) {
            self.transition(&peer, |this| this.on_refutation(peer, now.mono, now));
        }
    }

    pub(super) fn admit_suspicion(
        &mut self,
        tag: NetworkTag,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        let claimed = suspicion.claimed();
        self.check_origin(tag, claimed, now)?;
        let Suspicion { node_id: by, suspect, suspect_seq, .. } = *claimed;
        if suspect == self.me {
            self.check_signature(suspicion, Provenance::Gossip(from), now)?;
            self.out.suspicions.refuted += 1;
            // Refute even if a newer announcement is out: a peer's rate limit may have dropped it.
            self.announcer.refute(now);
            return Ok(());
        }
        // Older releases cannot refute a suspicion.
        let held = self.table.get(&suspect).filter(|entry| entry.release >= Release::Refuting);
        let Some(held) = held.filter(|_| self.is_judged_in(tag, &suspect)) else {
            return Err(Refusal::NotNewer);
        };
        let held_seq = held.announcement.seq;
        let is_outdated = suspect_seq < held_seq;
        if is_outdated && held.heard.age(now.mono) < self.timeout_of(&suspect).step() {
            return Err(Refusal::NotNewer);
        }
        // All neighbours of a peer may report it at once. Skip the redundant reports, or every node
        // would have to verify each signature.
        if self.is_large() && self.suspicions.is_redundant(claimed) {
            return Ok(());
        }
        // The first suspicions of a peer are not charged to the accuser if it is the peer's watcher
        // or the peer is already challenged. A hub, or the few survivors of a mass failure, must be
        // able to report any number of peers.
        let is_free = (held.names(&by) || self.challenges.since(&suspect).is_some())
            && !(is_outdated
                || self.suspicions.is_by(&by, &suspect)
                || self.suspicions.is_certain(&suspect));
        if !self.table.contains(&by)
            || !is_free && !self.budgets.has(&by, Budget::Suspicion, now.mono)
        {
            return Err(Refusal::AuthorBudget);
        }
        let suspicion = self.check_signature(suspicion, Provenance::Gossip(from), now)?;
        if !is_free {
            self.budgets.charge(by, Budget::Suspicion, now.mono);
        }
        if is_outdated {
            // The suspect may have sent the newer announcement only to this node, and then died.
            self.await_response(suspect, held_seq, Stage::Dial, now);
            return Err(Refusal::NotNewer);
        }
        self.note_suspicion(&suspicion, now);
        Ok(())
    }

    /// Challenges a peer from `stage` on, unless it responds to another node's broadcast first.
    pub(super) fn await_response(&mut self, peer: PublicKey, seq: u64, stage: Stage, now: Now) {
        self.challenges.dispute(peer, seq, stage, now.mono + self.step_of(&peer) * STAGE_STEPS);
    }

    fn note_suspicion(&mut self, suspicion: &Suspicion, now: Now) {
        let peer = &suspicion.suspect;
        let (timeout, doubted_at) = (self.timeout_of(peer), self.challenges.since(peer));
        // A further accuser only moves the deadline, so skip the new view and the scan that a
        // transition would cause.
        if self.suspicions.is_suspect(peer) && suspicion.node_id != self.me {
            self.suspicions.note(suspicion, doubted_at, timeout, now.mono);
            return;
        }
        self.transition(peer, |this| {
            if this.suspicions.note(suspicion, doubted_at, timeout, now.mono)
                && let Some(entry) = this.table.get(peer)
            {
                this.peers.on_suspicion(entry, doubted_at.unwrap_or(now.mono), timeout, now.mono);
            }
        });
    }

    /// Handles evidence that the peer was alive at `at`.
    pub(super) fn on_refutation(&mut self, peer: PublicKey, at: Duration, now: Now) {
        if let Some(payer) = self.challenges.payer(&peer) {
            self.budgets.give_back(&payer, Budget::Return);
        }
        self.take_leave(&peer);
        let delay = self.suspicions.refute(&peer, at);
        // Evidence from before the suspicion does not refute it, so the challenge must continue.
        if !self.suspicions.is_suspect(&peer) {
            self.challenges.on_response(&peer, now.mono);
            self.peers.apply(&peer, Evidence::Acquittal, now.mono);
        }
        if let Some(delay) = delay
            && self.detector.health().is_healthy(now.mono)
        {
            // Add a step: the delay is measured from the suspicion, and a neighbour with a faster
            // link may suspect the peer sooner in its next pause.
            let timeout = self.timeout_of(&peer);
            self.suspicions.record_delay(peer, delay + timeout.step(), timeout, now.mono);
        }
    }

    /// Removes the suspects whose time is up.
    pub(super) fn resolve_suspicions(&mut self, now: Now) {
        let expired = self.suspicions.expired(self.table.len(), self.detector.health(), now.mono);
        if !expired.is_empty() {
            if self.suspicions.n_suspects() >= self.table.len().div_ceil(10).max(2) {
                self.challenges.mass_failure = self.suspicions.since(&expired[0]).map(Moment::at);
                self.syncs.reset_timer(now.mono);
            }
            for peer in expired {
                match self.neighbours.is_heard(&peer) {
                    false => self.remove(peer, Removal::Suspected, now),
                    true if self.detector.awaits(&peer) => self.suspicions.defer(&peer, now.mono),
                    true => self.acquit(&peer, now),
                }
            }
        }
    }

    pub(super) fn on_probed(
        &mut self,
        tag: NetworkTag,
        peer: PublicKey,
        answer: ProbeResult,
        now: Now,
    ) {
        let dial = self.dials.in_flight.remove(&peer).unwrap_or_default();
        // A denied peer, or one that answers with another id, counts as being in another network.
        let answer = answer.map_err(DialEnd::Failed).and_then(|answer| {
            let (id, claimed) = (answer.claimed().node_id, answer.claimed().network_tag);
            let is_ours = id == peer && claimed == tag && self.admits_in(tag, &id);
            is_ours.then_some(answer).ok_or(DialEnd::OtherNetwork)
        });
        self.note_network(peer, answer.as_ref().err().copied());
        self.on_audited(&peer, answer.is_ok(), now.mono);
        let answer = match answer {
            Ok(answer) => answer,
            Err(end) => {
                self.out.changed = true;
                let dialled = Dialled { at: Moment::at(now.mono), end };
                self.table.update(&peer, |it| it.last_dial = Some(dialled));
                self.peers.apply(&peer, Evidence::FailedDial(dialled), now.mono);
                self.out.stats.probes_failed += u64::from(dial.is_probe());
                // An isolated node removes no peer, since the fault is probably its own.
                let is_stale = self.table.get(&peer).is_some_and(|it| self.is_stale(it, now.mono));
                if is_stale
                    && !self.is_isolated()
                    && dial.is_probe()
                    && dial.reasons[0] != DialReason::Challenged
                {
                    self.remove(peer, Removal::ProbeFailed, now);
                }
                return;
            }
        };
        // Do not join a former neighbour that is not overdue and was dialled only to verify it. The
        // join could displace two of its neighbours.
        let is_verified_only = dial.payer.is_some() && self.peers.expects(&peer, now.mono);
        let is_back = !is_verified_only && self.peers.on_found(&peer, now.mono);
        // A challenged peer that responds to the dial but not to the recall is outside the overlay.
        // That follows only for releases that name watchers, since only they are sure to respond to
        // a recall.
        let is_outside = (dial.reasons.contains(&DialReason::Challenged)
            || self.challenges.awaits(&peer))
            && self.table.get(&peer).is_some_and(|entry| entry.watchers.is_some())
            && !self.hears(&peer, now.mono);
        // An isolated node dials all known peers, and joins any that answers.
        if (is_back || is_outside || self.is_isolated()) && !self.neighbours.contains(&peer) {
            self.syncs.want_from(peer, now.mono);
            self.out.push(Output::Connect(peer));
        }
        if self.is_isolated() {
            self.neighbours.on_answered(&peer, now.mono);
        }
        self.out.stats.probes_answered += 1;
        dial.payer.iter().for_each(|it| self.budgets.give_back(it, Budget::Dial));
        self.admit_announcement(tag, answer, Provenance::Dialled, Duration::ZERO, now);
        // The handshake proves that the peer is alive, even if its announcement is not new.
        self.mark_verified(peer, now);
        self.transition(&peer, |this| this.on_refutation(peer, now.mono, now));
    }

    /// Records whether a known or configured peer answered from another network.
    fn note_network(&mut self, peer: PublicKey, error: Option<DialEnd>) {
        let kind = error.and_then(|end| end.result().err());
        let is_elsewhere = kind == Some(FailKind::NotMember);
        // Request the peer's keyring. If this node was revoked, it learns that from the response.
        if is_elsewhere || kind == Some(FailKind::Refused) && self.is_isolated() {
            let known = self.entry(&peer).or_else(|| self.peers.entry_to_redial(&peer));
            let addr = known.map(|known| self.dialable(&known.announcement));
            let configured = || self.is_configured(&peer).then(|| EndpointAddr::new(peer));
            self.out.outputs.extend(addr.or_else(configured).map(Output::RequestKeyring));
        }
        self.out.changed |= self.configured.on_dial(peer, is_elsewhere, error.is_none());
    }

    /// Records that the peer answered a dial.
    pub(super) fn mark_verified(&mut self, peer: PublicKey, now: Now) {
        self.verifier.on_answered(&peer, &mut self.table);
        self.table.update(&peer, |entry| {
            if entry.verified.replace(now.mono).is_none() {
                self.budgets.give_back(&entry.introducer, Budget::Insert);
            }
            entry.heard = Moment::at(now.mono);
            entry.last_dial = Some(Dialled { at: entry.heard, end: DialEnd::Answered });
            self.out.changed = true;
        });
        self.on_sign_of_life(&peer);
    }

    /// Expires old state, and queues stale peers for a probe.
    pub(super) fn sweep(&mut self, now: Now) {
        self.next_sweep = now.mono + self.config.sweep_interval();
        self.peers.end_redials(|_| true, now.mono);
        self.tombstones.expire(now);
        self.expire_copies(now);
        self.budgets.expire(now.mono);
        self.audits.expire(now.mono);
        self.syncs.expire(now.mono);
        self.suspicions.expire(now.mono);
        self.out.changed |= self.peers.expire(&self.names, now.mono)
            | self.neighbours.expire(now.mono)
            | self.announcer.duplicates.expire(now.mono);
        let stale = self.table.iter().filter(|it| self.is_stale(it, now.mono));
        for entry in stale.cloned().collect::<Vec<_>>() {
            self.queue_probe(&entry, DialReason::Stale, now.mono);
        }
        self.prune_dials(now);
    }

    /// Dials an unverified peer, if one is due.
    pub(super) fn verify(&mut self, now: Now) {
        let can_pay = |by: &PublicKey| self.budgets.has(by, Budget::Dial, now.mono);
        if !self.is_isolated()
            && let Some(entry) = self.verifier.poll(&mut self.table, can_pay, now.mono)
        {
            self.detector.on_optional_dial(now.mono);
            self.queue_probe(&entry, DialReason::Unverified, now.mono);
        }
    }
}
