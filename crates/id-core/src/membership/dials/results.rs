//! Passes the result of a dial to the components that wait for it.

use std::time::Duration;

use id_proto::{
    FailKind, NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::DialReason;
use crate::membership::{
    Budget, Membership, Moment, Now, Output, Removal,
    event::{ProbeResult, Provenance},
    peers::Evidence,
    table::{DialEnd, Dialled},
};
use crate::scale::may_vanish_together;

impl Membership {
    pub(in crate::membership) fn on_probed(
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
            let is_ours = id == peer && claimed == tag && self.rules.admits_under(tag, &id);
            is_ours.then_some(answer).ok_or(DialEnd::OtherNetwork)
        });
        self.note_network(peer, answer.as_ref().err().copied());
        self.audits.on_dialled(&peer, answer.is_ok(), &mut self.budgets, now.mono);
        let answer = match answer {
            Ok(answer) => answer,
            Err(end) => {
                self.out.changed = true;
                let dialled = Dialled { at: Moment::at(now.mono), end };
                self.table.update(&peer, |it| it.last_dial = Some(dialled));
                self.peers.apply(&peer, Evidence::FailedDial(dialled), now.mono);
                self.out.stats.probes_failed += u64::from(dial.is_probe());
                // An isolated node removes no peer, since the fault is probably its own, unless the
                // DHT shows otherwise.
                let is_gone = self.is_isolated()
                    && self.is_online
                    && may_vanish_together(self.is_private(), self.table.len())
                    && self.table.contains(&peer)
                    && !self.configured.contains(&peer);
                let is_stale = self.table.get(&peer).is_some_and(|it| it.is_stale(now.mono));
                let is_refused = end.result() == Err(FailKind::NotMember) && self.is_private();
                if is_gone
                    || is_refused && self.outdated.applies(now.mono)
                    || is_stale
                        && !self.is_isolated()
                        && dial.is_probe()
                        && dial.reasons[0] != DialReason::Challenged
                {
                    self.remove(peer, Removal::ProbeFailed, now);
                } else if is_refused && dial.reasons.contains(&DialReason::Challenged) {
                    self.on_challenge_refused(peer, now);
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
            || self.liveness.awaits(&peer))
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
    pub(in crate::membership) fn mark_verified(&mut self, peer: PublicKey, now: Now) {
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
}
