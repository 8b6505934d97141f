//! Whom this node dials, and why: one list of dials, and one place for what comes of each.
//!
//! A peer may be dialled for several reasons at once. There is one dial then, and its end counts for all of them.
//!
//! Stale peers are probed. That bounds how long a dead peer stays in a table: its own staleness, one sweep and one probe,
//! 190 s by default and never less than the 120 s of staleness. If more peers die at once than there
//! are slots, each further lot takes one probe longer. Nodes sweep at different times on purpose: a
//! peer that is alive and only unheard isn't dialled by everyone in the same moment.
//!
//! Peers that once answered come first. Those of whom we were only told take turns, one for each
//! introducer, and only as long as its word is good for another dial ([`super::accounts`]): or
//! else whoever makes up a thousand peers would have them dialled, and nobody else. Who waits in
//! vain for [`PATIENCE`] is given up unasked.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};

use id_client::FailKind;
use id_proto::{
    UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{
    Membership, Removal,
    accounts::Budget,
    detection::{CHECK_TIMEOUT, CONFIRM_TIMEOUT},
    event::{Effect, Now, Provenance},
    table::{DialEnd, Dialled, Entry},
};

/// A dial that hasn't reported for so long is given up, so that a lost report costs a slot for a
/// while and not for ever. Origin: far longer than any dial may take (10 s).
pub(super) const LOST_AFTER: Duration = Duration::from_secs(60);

/// How long a stale peer that never answered waits for a probe. Origin: as long as a default node
/// may be silent before it is stale.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// How long after it came a peer may be dialled to verify it. Origin: a guess; many come together,
/// and some of them say goodbye at once.
pub(super) const VERIFY_AFTER: Duration = Duration::from_secs(1);
/// How long after it was tried in vain a peer may be dialled again to verify it. Origin: a guess; a
/// peer that can't be dialled is as alive as its announcements say.
const VERIFY_AGAIN: Duration = Duration::from_secs(600);

/// How much more rarely peers are verified while it doesn't matter who is real. Origin: a dial costs 20 kB at
/// both ends together; one a minute is a tenth of what a node of a hundred costs at rest.
const UNHURRIED: u32 = 60;

/// Why a peer is dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DialReason {
    /// It is silent. It has answered before, or we were told to know it.
    Silent,
    /// It is silent, or to be verified, and only its introducer vouches for it: the dial is on that one's account.
    Claimed(PublicKey),
    /// It may be dead: the network hears of it if it doesn't answer.
    Check,
    /// There is other evidence that it is dead: it goes if it doesn't answer.
    Final,
    /// It was lost, and may be there again.
    Lost,
    /// A source names it, and it isn't heard: it may be in another part of the network.
    Named,
    /// This node is isolated, and anybody will do.
    Isolated,
}

impl DialReason {
    /// Whether it takes one of the slots for probes. The others are few, by rates of their own.
    fn is_probe(&self) -> bool {
        matches!(self, Self::Silent | Self::Claimed(_)) || self.is_urgent()
    }

    /// Whether it ends soon ([`CHECK_TIMEOUT`]), because others wait for it.
    fn is_urgent(&self) -> bool {
        matches!(self, Self::Check | Self::Final)
    }
}

impl Membership {
    /// Dials a peer, unless that is under way for another reason: then its end counts for this one too. What is urgent
    /// doesn't wait for a dial that isn't.
    pub(crate) fn dial(&mut self, addr: EndpointAddr, reason: DialReason, now: Duration) {
        if self.dials.start(addr.id, reason, now) {
            self.effects.push(Effect::Probe(addr));
        }
    }

    /// Records whether this node fails to dial most live peers.
    pub(crate) fn set_confined(&mut self, is_confined: bool) {
        self.dials.is_confined = is_confined;
    }

    /// Dials from before lead where nobody is any more: whoever is dialled again gets a dial of its own.
    pub(crate) fn forget_dials(&mut self) {
        self.dials.under_way.clear();
    }

    pub(super) fn dial_entry(&mut self, entry: &Entry, reason: DialReason, now: Now) {
        if let DialReason::Claimed(introducer) = reason {
            self.accounts.charge(introducer, Budget::Dial, now.mono);
        }
        self.dial(self.dialable(&entry.announcement), reason, now.mono);
    }

    /// Whether the peer is being dialled for this reason.
    pub(crate) fn is_dialled_for(&self, peer: &PublicKey, reason: DialReason) -> bool {
        self.dials.is_for(peer, |it| *it == reason)
    }

    /// Returns the timeout of a dial that decides whether the peer is dead.
    pub(crate) fn dial_timeout(&self, peer: &PublicKey) -> Option<Duration> {
        let timeouts = [(DialReason::Final, CHECK_TIMEOUT), (DialReason::Check, CONFIRM_TIMEOUT)];
        timeouts
            .into_iter()
            .find(|(reason, _)| self.is_dialled_for(peer, *reason))
            .map(|(_, it)| it)
    }

    pub(super) fn on_probed(
        &mut self,
        peer: PublicKey,
        answer: Result<UnverifiedAnnouncement, FailKind>,
        now: Now,
    ) {
        let reasons = self.dials.ended(&peer);
        let answer = self.answer_of(peer, answer);
        self.note_network(peer, answer.as_ref().map(|_| ()).map_err(|end| *end));
        let answer = match answer {
            Ok(answer) => answer,
            Err(end) => {
                self.changed = true;
                self.table.note_dial(&peer, Dialled { at: now.mono, end });
                self.healer.note_dial(&peer, Dialled { at: now.mono, end });
                return self.on_dial_failed(peer, &reasons, now);
            }
        };
        let introducer = reasons.iter().find_map(|reason| match reason {
            DialReason::Claimed(introducer) => Some(introducer),
            _ => None,
        });
        // Joining a peer that was merely verified could cost two of its neighbours a place.
        let is_verified_only = introducer.is_some() && self.healer.expects(&peer, now.mono);
        let is_back = !is_verified_only && self.healer.answered(&peer, now.mono);
        // Whoever is alone asks all that it knows of, and any of them will do.
        if (is_back || self.is_isolated()) && !self.neighbours.contains(&peer) {
            self.effects.push(Effect::Join(peer));
        }
        self.stats.probes_answered += 1;
        introducer.into_iter().for_each(|it| self.accounts.give_back(it, Budget::Dial));
        self.admit_announcement(answer, Provenance::Dialled, Duration::ZERO, now);
        // Even if the answer tells nothing new: the handshake proved that the peer is alive.
        self.mark_verified(peer, now);
        self.suspicions.clear(&peer);
    }

    /// A peer that says, on a connection of its own, that it is in another network isn't in ours.
    /// Whom our operator denies isn't either, and nothing is remembered of its dial.
    fn answer_of(
        &self,
        peer: PublicKey,
        answer: Result<UnverifiedAnnouncement, FailKind>,
    ) -> Result<UnverifiedAnnouncement, DialEnd> {
        let answer = answer.map_err(DialEnd::Failed)?;
        let claimed = answer.claimed();
        let is_ours = claimed.node_id == peer && claimed.network_tag == self.config.network_tag;
        if is_ours && self.access.admits(&peer) { Ok(answer) } else { Err(DialEnd::OtherNetwork) }
    }

    /// Removes a peer that was probed, unless there was news of it meanwhile. If our last
    /// neighbour went meanwhile, the failure says more about us than about the peer.
    fn on_dial_failed(&mut self, peer: PublicKey, reasons: &[DialReason], now: Now) {
        if !reasons.iter().any(DialReason::is_probe) {
            return;
        }
        self.stats.probes_failed += 1;
        if reasons.contains(&DialReason::Final) {
            return self.on_final_dial_failed(peer);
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
        if let Some(before) = self.table.mark_verified(&peer, now.mono) {
            self.changed = true;
            self.welcome_back(&peer);
            if before.verified.is_none() {
                self.accounts.give_back(&before.introducer, Budget::Insert);
            }
        }
    }

    pub(super) fn sweep(&mut self, now: Now) {
        self.tombstones.expire(now);
        self.accounts.expire(now.mono);
        self.changed |= self.presence.expire(now.mono) | self.duplicates.fade(now.mono);
        // Silence is evidence of our own isolation, not of everybody's death.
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

    /// Probes those who wait for it, as many at a time as there are slots.
    pub(super) fn probe(&mut self, now: Now) {
        self.dials.give_up_lost(now.mono);
        if self.is_isolated() {
            return self.dials.cancel_waiting();
        }
        while let Some((peer, reason)) =
            self.dials.next(|introducer| self.accounts.has(introducer, Budget::Dial, now.mono))
        {
            // It may have been heard while it waited.
            let entry = self.table.get(&peer).filter(|entry| entry.is_stale(now.mono)).cloned();
            if let Some(entry) = entry {
                self.dial_entry(&entry, reason, now);
            }
        }
    }

    /// Whether somebody waits to be verified, or may come to.
    pub(super) fn has_to_verify(&self) -> bool {
        let is_wanted = self.config.verify_gap.is_some() && !self.is_isolated() && !self.leaving;
        is_wanted && self.table.n_unverified() > 0
    }

    /// Whether it matters soon who is real: the table is half full, and made-up peers could push others out,
    /// or more are said to be there than are taken at their word when we choose our interval.
    fn must_be_certain(&self) -> bool {
        2 * self.table.len() > self.config.max_entries || self.table.len() > self.n_credible()
    }

    /// Dials one of those who are only said to be there, at most one each [`verify_gap`], and much more rarely
    /// while nothing depends on it: what a dial costs doesn't grow with the network.
    ///
    /// [`verify_gap`]: super::MembershipConfig::verify_gap
    pub(super) fn verify(&mut self, now: Now) {
        let Some(gap) = self.config.verify_gap.filter(|_| self.has_to_verify()) else {
            return;
        };
        if now.mono < self.verification.next {
            return;
        }
        self.verification.next =
            now.mono + if self.must_be_certain() { gap } else { gap * UNHURRIED };
        let may_dial =
            |introducer: &PublicKey| self.accounts.has(introducer, Budget::Dial, now.mono);
        let next = self.table.to_verify(self.verification.last_of, now.mono, may_dial).cloned();
        let Some(entry) = next.filter(|_| self.dials.has_slot()) else {
            return;
        };
        let peer = entry.node_id();
        self.verification.last_of = Some(entry.introducer);
        self.table.verify_later(&peer, now.mono + VERIFY_AGAIN);
        // Where there is nothing to dial, a lookup would say where: too much for a claim.
        let can_be_dialled = !self.dialable(&entry.announcement).is_empty();
        if can_be_dialled && !self.dials.is_probed(&peer) {
            self.stats.verifications += 1;
            self.dial_entry(&entry, DialReason::Claimed(entry.introducer), now);
        }
    }
}

/// A dial under way.
#[derive(Debug)]
struct Dial {
    since: Duration,
    reasons: Vec<DialReason>,
}

/// The dials under way, and who waits for a probe.
#[derive(Debug, Default)]
pub(super) struct Dials {
    /// Most probes at a time.
    max: usize,
    /// Whether most dials of live peers fail, as behind NAT.
    pub(super) is_confined: bool,
    under_way: BTreeMap<PublicKey, Dial>,
    /// Those who are probed on our own account.
    waiting: VecDeque<PublicKey>,
    /// The others, by their introducer. Holds no empty queue.
    claimed: BTreeMap<PublicKey, VecDeque<PublicKey>>,
    /// Whose turn it was last.
    last: Option<PublicKey>,
    /// Since when each of the claimed has waited.
    since: BTreeMap<PublicKey, Duration>,
}

impl Dials {
    pub(super) fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    /// Notes why a peer is dialled. Returns whether there has to be a dial.
    pub(super) fn start(&mut self, peer: PublicKey, reason: DialReason, now: Duration) -> bool {
        self.since.remove(&peer);
        let dial = self.under_way.remove(&peer).filter(|dial| now < dial.since + LOST_AFTER);
        let mut dial = dial.unwrap_or(Dial { since: now, reasons: Vec::new() });
        let is_waited_for = !reason.is_urgent() || dial.reasons.iter().any(DialReason::is_urgent);
        let is_new = dial.reasons.is_empty() || !is_waited_for;
        if !dial.reasons.contains(&reason) {
            dial.reasons.push(reason);
        }
        self.under_way.insert(peer, dial);
        is_new
    }

    /// Notes the end of a dial. Returns why there was one.
    fn ended(&mut self, peer: &PublicKey) -> Vec<DialReason> {
        self.under_way.remove(peer).map_or_else(Vec::new, |dial| dial.reasons)
    }

    fn is_for(&self, peer: &PublicKey, is_meant: impl Fn(&DialReason) -> bool) -> bool {
        self.under_way.get(peer).is_some_and(|dial| dial.reasons.iter().any(is_meant))
    }

    /// Whether the peer is being probed.
    pub(super) fn is_probed(&self, peer: &PublicKey) -> bool {
        self.is_for(peer, DialReason::is_probe)
    }

    /// Who is being dialled.
    pub(super) fn under_way(&self) -> impl Iterator<Item = &PublicKey> {
        self.under_way.keys()
    }

    /// Until when no lost peer may be dialled: there is one such dial at a time.
    pub(super) fn lost_until(&self) -> Duration {
        let lost = self.under_way.values().filter(|dial| dial.reasons.contains(&DialReason::Lost));
        lost.map(|dial| dial.since + LOST_AFTER).max().unwrap_or_default()
    }

    /// Replaces those who wait: the stale, and on whose account each is dialled if not on ours. Each gets its turn as soon
    /// as there is a slot; returned are those who have waited for too long.
    pub(super) fn sweep(
        &mut self,
        stale: impl Iterator<Item = (PublicKey, Option<PublicKey>)>,
        now: Duration,
    ) -> Vec<PublicKey> {
        self.give_up_lost(now);
        let before = std::mem::take(&mut self.since);
        self.cancel_waiting();
        let mut given_up = Vec::new();
        for (peer, introducer) in stale {
            if self.is_probed(&peer) {
                continue;
            }
            let Some(introducer) = introducer else {
                self.waiting.push_back(peer);
                continue;
            };
            let since = before.get(&peer).copied().unwrap_or(now);
            if now >= since + PATIENCE {
                given_up.push(peer);
            } else {
                self.since.insert(peer, since);
                self.claimed.entry(introducer).or_default().push_back(peer);
            }
        }
        given_up
    }

    fn give_up_lost(&mut self, now: Duration) {
        self.under_way.retain(|_, dial| now < dial.since + LOST_AFTER);
    }

    /// Nobody is to be probed any more.
    fn cancel_waiting(&mut self) {
        self.waiting.clear();
        self.claimed.clear();
        self.since.clear();
    }

    pub(super) fn has_slot(&self) -> bool {
        let is_probe = |dial: &&Dial| dial.reasons.iter().any(DialReason::is_probe);
        self.under_way.values().filter(is_probe).count() < self.max
    }

    /// The next in the queue, if there is a slot, and why it is dialled.
    pub(super) fn next(
        &mut self,
        may_dial: impl Fn(&PublicKey) -> bool,
    ) -> Option<(PublicKey, DialReason)> {
        if !self.has_slot() {
            return None;
        }
        if let Some(peer) = self.waiting.pop_front() {
            return Some((peer, DialReason::Silent));
        }
        let introducer = self.next_introducer(may_dial)?;
        let queue = self.claimed.get_mut(&introducer)?;
        let peer = queue.pop_front()?;
        if queue.is_empty() {
            self.claimed.remove(&introducer);
        }
        self.last = Some(introducer);
        Some((peer, DialReason::Claimed(introducer)))
    }

    fn next_introducer(&self, may_dial: impl Fn(&PublicKey) -> bool) -> Option<PublicKey> {
        let behind = self.last.map(|last| self.claimed.range((Excluded(last), Unbounded)));
        let turns = behind.into_iter().flatten().chain(&self.claimed);
        turns.map(|(introducer, _)| *introducer).find(|introducer| may_dial(introducer))
    }

    /// What must hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, may_dial: impl Fn(&PublicKey) -> bool) {
        let n_probes = self.under_way.keys().filter(|peer| self.is_probed(peer)).count();
        assert!(n_probes <= self.max);
        assert!(self.waiting.is_empty() || !self.has_slot(), "a slot is idle");
        let idle = self.has_slot() && self.next_introducer(may_dial).is_some();
        assert!(!idle, "a slot is idle");
        assert!(self.claimed.values().all(|queue| !queue.is_empty()));
    }
}
