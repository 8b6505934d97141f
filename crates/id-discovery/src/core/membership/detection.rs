//! Failure detection: neighbours notice first, and say so.
//!
//! Whoever has a connection to a peer that falls silent tells the network that it suspects it. The suspect
//! refutes that by a newer announcement. If it doesn't in time, and others say the same of their own connections,
//! it is removed. If only one suspects it, a few nodes dial it, and say so if it doesn't answer.
//!
//! No number of forged suspicions removes a peer that can speak: each is answered. And nobody removes a peer that
//! it hears itself. A peer that nobody watches is found by its staleness (`dials`).

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use id_proto::{
    GossipMessage, PeerAnnouncement, PeerState, SignedSuspicion, Statement, Suspicion,
    UnverifiedSuspicion,
    iroh_base::{PublicKey, TransportAddr},
};

use super::{
    DialReason, Entry, Membership, Removal,
    accounts::Budget,
    anti_entropy::Cause,
    event::{Effect, Now, Provenance},
    refusals::Refusal,
    suspicions::Decision,
};
use crate::core::{
    event::{Peer, PeerEvent},
    rate_limit::Rate,
};

/// How long a check's dial may take. Origin: a handshake takes two round trips; a death is known the sooner.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a dial whose failure only raises a suspicion, which the peer can refute. Origin: a node behind
/// NAT has one watcher, and its crash shall be known in 8 s.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_millis(1750);
/// How much later than a refutation the suspicion may arrive that it answers. Origin: ways within gossip differ by less.
const REFUTATION_TRAVELS: Duration = Duration::from_secs(1);
/// Two deaths within this time may be of one cause, which may have killed all who watched a third peer.
const SAME_CAUSE: Duration = Duration::from_secs(10);
/// How many others a node dials then. Origin: 20 kB each.
const ORPHAN_CHECKS: Rate = Rate { burst: 8, gap: Duration::from_secs(10) };
/// So many suspects at the same time may be of one cause, too.
const SEVERAL: usize = 3;
/// How many are looked at to find one that nobody watches, as far as we know. Origin: more than neighbours and suspects in a row.
const MAX_LOOKED_AT: usize = 32;
/// How many nodes dial a peer that one alone suspects. Origin: one that finds the same is enough, and one in
/// three may be busy or wrong.
const CHECKERS: usize = 3;

/// How long before a connection falls silent its peer may have said that it is elsewhere now. Origin: silence is noticed
/// after 3 s.
const MOVES_WITHIN: Duration = Duration::from_secs(5);

/// A silent neighbour is reported each 10 s. If it was heard in another way in between, it lives.
const HEARD_WITHIN: Duration = Duration::from_secs(8);

impl Membership {
    /// Whether a silent neighbour is there, so that only the connection to it is dead.
    fn is_link_dead(&self, peer: &PublicKey, now: Now) -> bool {
        let has_moved = self.moved.get(peer).is_some_and(|at| now.mono < *at + MOVES_WITHIN);
        // It was silent before, and has been heard since.
        let was_silent = self.silent.contains(peer);
        let is_heard = |entry: &Arc<Entry>| entry.heard.age(now.mono) < HEARD_WITHIN;
        self.neighbours.contains(peer)
            && (has_moved || was_silent && self.table.get(peer).is_some_and(is_heard))
    }

    /// A neighbour announces itself at other addresses than before. If its connection is silent, a program was started again
    /// with its key, and the connection leads to the old one. New dials would go there too.
    pub(super) fn note_moved(&mut self, old: &PeerAnnouncement, new: &PeerAnnouncement, now: Now) {
        let (peer, before, after) = (new.node_id, direct(old), direct(new));
        if before.is_empty() || !before.is_disjoint(&after) || !self.neighbours.contains(&peer) {
            return;
        }
        if self.silent.contains(&peer) {
            self.dead_links.push(peer);
        } else {
            self.moved.insert(peer, now.mono);
        }
    }

    /// The connection to a neighbour has been silent for too long, or isn't any more.
    pub(crate) fn on_silence(&mut self, peer: PublicKey, is_silent: bool, now: Now) {
        if !is_silent {
            self.silent.remove(&peer);
            self.welcome_back(&peer);
        } else if self.is_link_dead(&peer, now) {
            self.dead_links.push(peer);
        } else if self.neighbours.contains(&peer) {
            self.silent.insert(peer);
            self.suspect(peer, now);
        }
        self.observe_presence(now);
    }

    /// How many neighbours are heard.
    pub(crate) fn n_heard(&self) -> usize {
        self.neighbours.len() - self.silent.len()
    }

    /// Whether any neighbour is heard. If none is, the silence is more likely ours than theirs.
    pub(super) fn hears_anybody(&self) -> bool {
        self.n_heard() > 0
    }

    /// Says who is silent after nobody was there to hear it.
    pub(super) fn suspect_the_silent(&mut self, now: Now) {
        self.silent.clone().into_iter().for_each(|peer| self.suspect(peer, now));
    }

    fn is_heard_neighbour(&self, peer: &PublicKey) -> bool {
        self.neighbours.contains(peer) && !self.silent.contains(peer)
    }

    /// Tells the network that we don't hear the peer.
    pub(super) fn suspect(&mut self, peer: PublicKey, now: Now) {
        let entry = self.table.get(&peer).filter(|entry| entry.announcement.refutes());
        // Who stands aside would speak for another.
        let may_speak = self.hears_anybody() && !self.duplicates.yields_to_duplicate(now.mono);
        // A hub has hundreds of watchers, and each suspicion goes to all nodes.
        let is_needed = !self.suspicions.is_certain(&peer);
        let Some(entry) = entry.filter(|_| may_speak && is_needed) else { return };
        let suspicion = Suspicion {
            node_id: self.me,
            timestamp_secs: now.unix.as_secs(),
            suspect: peer,
            suspect_seq: entry.announcement.seq,
            seq: self.seq.next(now, &mut self.effects),
            network_tag: self.config.network_tag,
        };
        let signed = SignedSuspicion::sign(suspicion, &self.key).expect("it is always in bounds");
        self.effects.push(Effect::Broadcast(GossipMessage::suspect(&signed)));
        self.suspicions.counts.raised += 1;
        self.note_suspicion(peer, self.me, now);
    }

    pub(super) fn on_suspicion(
        &mut self,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        now: Now,
    ) {
        if let Err(refusal) = self.admit_suspicion(suspicion, from, now) {
            self.stats.count_refusal(refusal);
        }
    }

    fn admit_suspicion(
        &mut self,
        suspicion: UnverifiedSuspicion,
        from: PublicKey,
        now: Now,
    ) -> Result<(), Refusal> {
        let claimed = suspicion.claimed();
        self.gate().check_origin(claimed, now)?;
        let (by, suspect, suspect_seq) = (claimed.author(), claimed.suspect, claimed.suspect_seq);
        if suspect == self.me {
            self.check_signature(suspicion, Provenance::Gossip(from), now)?;
            self.suspicions.counts.refuted += 1;
            // Even if we have announced ourselves meanwhile: somebody may have had no room for that.
            self.schedule.refute(now);
            return Ok(());
        }
        // Whoever knows no suspicions can't refute one.
        let held = self.table.get(&suspect).filter(|entry| entry.announcement.refutes());
        let Some(held) = held else { return Err(Refusal::NotNewer) };
        // The suspect may have said that to us alone, when we asked it, and then have died.
        let is_outdated = suspect_seq < held.announcement.seq;
        if is_outdated && held.heard.age(now.mono) < REFUTATION_TRAVELS {
            return Err(Refusal::NotNewer);
        }
        if !self.table.contains(&by) || !self.accounts.has(&by, Budget::Suspicion, now.mono) {
            return Err(Refusal::AuthorBudget);
        }
        self.check_signature(suspicion, Provenance::Gossip(from), now)?;
        self.accounts.charge(by, Budget::Suspicion, now.mono);
        if is_outdated {
            self.check_by_ourselves(suspect, now);
            return Err(Refusal::NotNewer);
        }
        self.note_suspicion(suspect, by, now);
        Ok(())
    }

    /// Dials a suspect of which others may know less than we do: their suspicions don't count here. If it doesn't
    /// answer, it is suspected anew, and can refute that.
    fn check_by_ourselves(&mut self, suspect: PublicKey, now: Now) {
        if self.orphan_checks.has(ORPHAN_CHECKS, now.mono)
            && self.check_liveness(suspect, DialReason::Check, now)
        {
            self.orphan_checks.take(ORPHAN_CHECKS, now.mono);
        }
    }

    fn note_suspicion(&mut self, peer: PublicKey, by: PublicKey, now: Now) {
        if self.suspicions.note(peer, by, now.mono) {
            self.changed = true;
            let is_shown = !self.presence.is_out_of_reach(&peer);
            let suspect = self.table.get(&peer).filter(|_| is_shown).cloned().map(Peer::new);
            let suspect = suspect.map(|peer| peer.in_state(PeerState::Suspected, None));
            self.events.extend(suspect.map(PeerEvent::Suspect));
        }
    }

    /// Removes those who had the time to refute what is said of them, and has a look at others.
    pub(super) fn decide(&mut self, now: Now) {
        for (peer, decision) in self.suspicions.decide(self.table.len() + 1, now.mono) {
            let is_heard = self.is_heard_neighbour(&peer);
            if is_heard && decision == Decision::Check {
                // Who says that it is silent may have noticed sooner than we will.
                continue;
            }
            if is_heard || !self.hears_anybody() {
                self.acquit(&peer);
                continue;
            }
            match decision {
                Decision::Remove => {
                    let is_alarming = self.may_be_of_one_cause(now);
                    self.remove_dead(peer, now);
                    if is_alarming {
                        self.check_a_possible_orphan(now);
                    }
                }
                Decision::Check => self.check(peer, now),
                Decision::Acquit => self.acquit(&peer),
            }
        }
    }

    /// Removes a peer that others don't hear either. More may have died with it.
    fn remove_dead(&mut self, peer: PublicKey, now: Now) {
        if self.may_be_of_one_cause(now) {
            self.syncs.want_comparison(Cause::Deaths, self.table.len() + 1, now.mono);
        } else {
            self.last_orphan = self.me;
        }
        self.last_death = Some(now.mono);
        self.remove(peer, Removal::Suspected, now);
        self.note_dead(&peer, now);
    }

    /// Whether somebody has just died whose death may have the same cause as another one now.
    fn may_be_of_one_cause(&self, now: Now) -> bool {
        self.last_death.is_some_and(|last| now.mono < last + SAME_CAUSE)
    }

    /// After several deaths: dials somebody whose neighbours may all be dead. Each node begins with those whose ids come
    /// after its own, so that all together dial everybody.
    fn check_a_possible_orphan(&mut self, now: Now) {
        // The spokes of a hub would all accuse each other.
        if self.dials.is_confined || !self.orphan_checks.has(ORPHAN_CHECKS, now.mono) {
            return;
        }
        let is_unwatched = |peer: &&PublicKey| {
            !self.is_heard_neighbour(peer)
                && !self.dials.is_probed(peer)
                && !self.suspicions.is_suspect(peer)
        };
        let next = self.table.after(&self.last_orphan).take(MAX_LOOKED_AT).find(is_unwatched);
        if let Some(peer) = next.copied()
            && self.check_liveness(peer, DialReason::Check, now)
        {
            self.last_orphan = peer;
            self.orphan_checks.take(ORPHAN_CHECKS, now.mono);
        }
    }

    /// Dials a peer, unless somebody watches it already. Returns whether it did.
    pub(super) fn check_liveness(&mut self, peer: PublicKey, reason: DialReason, now: Now) -> bool {
        let is_watched = self.is_heard_neighbour(&peer) || self.dials.is_probed(&peer);
        let entry = self.table.get(&peer).filter(|_| !is_watched && self.dials.has_slot());
        let entry = entry.filter(|entry| entry.announcement.refutes());
        let Some(entry) = entry.cloned() else { return false };
        self.dial_entry(&entry, reason, now);
        true
    }

    /// Dials a peer that is probably dead. It may only be one that can't be dialled, so it is told, and can refute it.
    /// Returns whether it was.
    pub(super) fn suspect_and_dial(&mut self, peer: PublicKey, now: Now) -> bool {
        let is_dialled = self.check_liveness(peer, DialReason::Final, now);
        if is_dialled {
            self.suspect(peer, now);
        }
        is_dialled
    }

    /// Has the peer removed, unless it refutes the suspicion. A dial can fail at once, or because of a NAT, so the
    /// peer still gets the time for that.
    pub(super) fn on_final_dial_failed(&mut self, peer: PublicKey) {
        self.suspicions.note_unreachable(&peer);
    }

    /// Where several die at once, those whose turn it is may be among them.
    fn n_checkers(&self, now: Now) -> usize {
        if self.may_be_of_one_cause(now) || self.suspicions.n_suspects() >= SEVERAL {
            3 * CHECKERS
        } else {
            CHECKERS
        }
    }

    /// Dials the peer if this node suspects it, or is among the few whose ids follow the suspect's.
    fn check(&mut self, peer: PublicKey, now: Now) {
        let position = |id: &PublicKey| (*id <= peer, *id);
        let mut others = self.table.after(&peer).filter(|it| !self.suspicions.is_by(it, &peer));
        let last = others.nth(self.n_checkers(now) - 1);
        let is_checker = last.is_none_or(|last| position(&self.me) < position(last));
        drop(others);
        if self.suspicions.is_by(&self.me, &peer) {
            self.check_liveness(peer, DialReason::Final, now);
        } else if is_checker {
            self.check_liveness(peer, DialReason::Check, now);
        }
    }
}

/// Where a peer says that it can be dialled without a relay.
fn direct(announcement: &PeerAnnouncement) -> BTreeSet<SocketAddr> {
    let ip = |addr: &TransportAddr| match addr {
        TransportAddr::Ip(addr) => Some(*addr),
        _ => None,
    };
    announcement.addrs.iter().filter_map(ip).collect()
}

/// A number that is different for every two peers, and the same at all times.
pub(super) fn mix(a: &PublicKey, b: &PublicKey) -> u64 {
    spread(bits(a) ^ bits(b).rotate_left(32)) >> 32
}

/// Some bits of an id.
pub(crate) fn bits(id: &PublicKey) -> u64 {
    u64::from_le_bytes(id.as_bytes()[..8].try_into().expect("eight bytes"))
}

/// Spreads the low bits over the high ones, by the multiplier of Knuth's linear congruential generator (MMIX).
pub(crate) fn spread(bits: u64) -> u64 {
    bits.wrapping_mul(6_364_136_223_846_793_005)
}
