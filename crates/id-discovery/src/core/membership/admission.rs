//! What is believed: a statement's way from its bytes into the table, or out of it.
//!
//! [`Gate`] has the checks that look at one statement and cost next to nothing. The budgets, the signature and the table
//! come after them.

use std::{sync::Arc, time::Duration};

use id_proto::{
    GossipMessage, NetworkTag, PeerAnnouncement, SealedEntry, Signed, Statement, Unverified,
    UnverifiedAnnouncement, UnverifiedLeave, iroh_base::PublicKey, limits,
};

#[cfg(test)]
use super::memo::{decode, verify};
use super::{
    Membership, Removal,
    accounts::{Budget, Space},
    dials::VERIFY_AFTER,
    event::{Effect, Moment, Now, Provenance, Verdict, valid_for},
    refusals::{Refusal, Refused},
    table::{Entry, EvictionPriority, Table, TableFull},
    tombstones::Tombstones,
};
use crate::core::{access::AccessList, event::PeerEvent, rate_limit::Rate};

impl Membership {
    pub(super) fn on_gossip(&mut self, message: &[u8], from: PublicKey, now: Now) {
        if !self.access.admits(&from) {
            return self.stats.count_refusal(Refusal::Denied);
        }
        match decode(message) {
            Ok(GossipMessage::Announce(announcement)) => {
                self.admit_announcement(
                    announcement,
                    Provenance::Gossip(from),
                    Duration::ZERO,
                    now,
                );
            }
            Ok(GossipMessage::Leave(leave)) => self.on_leave(leave, from, now),
            Ok(GossipMessage::Suspect(suspicion)) => self.on_suspicion(suspicion, from, now),
            Ok(_) => self.stats.count_refusal(Refusal::UnknownVersion),
            Err(error) => self.stats.count_refusal(Refusal::from(&error)),
        }
    }

    pub(super) fn on_told(&mut self, item: &[u8], by: PublicKey, now: Now) {
        if !self.access.admits(&by) {
            return self.stats.count_refusal(Refusal::Denied);
        }
        let sealed = SealedEntry::decode(item);
        if let Some(held) = sealed.as_ref().ok().and_then(|sealed| self.held_already(sealed)) {
            self.welcome_back(&held);
            self.syncs.told(by, &held, false);
            return self.stats.count_refusal(Refusal::NotNewer);
        }
        match sealed.and_then(SealedEntry::open) {
            // What the responder hasn't heard for a while doesn't get younger by being told.
            Ok(entry) => {
                let size = self.table.len();
                let author = entry.announcement.claimed().node_id;
                // A neighbour that tells of itself what we haven't heard has said it to nobody here.
                let was_heard =
                    author != by && self.table.contains(&author) && self.hears(&author, now.mono);
                let was_removed = self.tombstones.contains(&author);
                let verdict = self.admit_announcement(
                    entry.announcement,
                    Provenance::Told(by),
                    entry.age,
                    now,
                );
                // Its last word may have reached only those next to it.
                if verdict == Verdict::New && was_removed {
                    self.suspect_and_dial(author, now);
                }
                self.syncs.told(by, &author, self.table.len() > size);
                let is_news = matches!(verdict, Verdict::New | Verdict::Newer);
                if is_news && !was_heard && self.hears(&author, now.mono) {
                    self.pass_on(author, by, now);
                }
            }
            Err(error) => self.stats.count_refusal(Refusal::from(&error)),
        }
    }

    /// Whose entry we hold as it is told. That is most of a table, and found without decoding the announcement.
    fn held_already(&self, told: &SealedEntry<'_>) -> Option<PublicKey> {
        let held = self.table.get_by_bytes(&told.claimed_author()?)?;
        (held.announcement.bytes() == told.signed).then(|| held.node_id())
    }

    /// What an operator hands over passes the same gate. Nobody says when it was heard, so it is as
    /// old as its author's clock makes it, and gets no younger by being handed on.
    pub(super) fn on_handed(&mut self, signed: &[u8], by: PublicKey, now: Now) {
        let verdict = if self.access.is_operator(&by) {
            match UnverifiedAnnouncement::decode(signed) {
                Ok(announcement) => {
                    let age = age_by_timestamp(announcement.claimed(), now);
                    self.admit_announcement(announcement, Provenance::Imported(by), age, now)
                }
                Err(error) => self.dismiss(Refusal::from(&error)),
            }
        } else {
            self.dismiss(Refusal::Denied)
        };
        self.effects.push(Effect::Judged(verdict));
    }

    /// Counts the refusal of what has no author that one could remember it by.
    fn dismiss(&mut self, reason: Refusal) -> Verdict {
        self.stats.count_refusal(reason);
        Verdict::Refused(reason)
    }

    /// Tells our part of the network of an author that a part which we had lost has told us of.
    pub(super) fn pass_on(&mut self, author: PublicKey, by: PublicKey, now: Now) {
        if let Some(entry) = self.table.get(&author)
            && (self.healer.passes_on(&by, now.mono) || self.has_synced() && self.is_forming(now))
        {
            self.effects.push(Effect::Broadcast(GossipMessage::announce(&entry.announcement)));
        }
    }

    /// The one place that decides whether an announcement is believed.
    pub(super) fn admit_announcement(
        &mut self,
        announcement: UnverifiedAnnouncement,
        way: Provenance,
        age: Duration,
        now: Now,
    ) -> Verdict {
        let (author, seq) = (announcement.claimed().node_id, announcement.claimed().seq);
        if author == self.me {
            let refusal = self.on_own_announcement(announcement, way, age, now);
            return self.dismiss(refusal);
        }
        match self.check_and_insert(announcement, way, age, now) {
            Ok((entry, old)) => {
                let is_new = old.is_none();
                self.stats.believed += 1;
                self.changed = true;
                let was_lost = is_new
                    && (self.healer.missing().contains_key(&author)
                        || self.tombstones.fell_silent(&author));
                if !entry.is_overdue(now.mono) {
                    self.healer.found(&entry.node_id());
                }
                let is_refuted = self.suspicions.heard(&author, now.mono.saturating_sub(age));
                if let Some(old) = &old {
                    self.note_moved(&old.announcement, &entry.announcement, now);
                }
                let was_missed = self.note_alive(&author) || was_lost || is_refuted;
                self.note_present(&author);
                let event = PeerEvent::of(old.as_deref(), &entry, was_missed);
                self.events.extend(event);
                if is_new {
                    self.syncs.announced(&entry.node_id());
                }
                self.effects.push(Effect::Learned { entry, is_new });
                if is_new { Verdict::New } else { Verdict::Newer }
            }
            Err(refusal) => {
                self.refuse(author, seq, way, refusal, now);
                Verdict::Refused(refusal)
            }
        }
    }

    /// Counts a refusal, and remembers it if it may be what somebody wonders about.
    fn refuse(&mut self, author: PublicKey, seq: u64, way: Provenance, reason: Refusal, now: Now) {
        self.stats.count_refusal(reason);
        if let (Provenance::Told(by), Refusal::IntroducerBudget) = (way, reason) {
            self.syncs.count_over_budget(by);
        }
        let held = self.table.get(&author).map(|entry| entry.announcement.seq);
        // To be told what one holds, or held, is ordinary; to be sent what is older isn't.
        let is_ordinary = match reason {
            Refusal::OwnId => true,
            Refusal::NotNewer => !matches!(way, Provenance::Gossip(_)) || held == Some(seq),
            _ => false,
        };
        if !is_ordinary {
            let is_known = held.is_some()
                || self.tombstones.contains(&author)
                || self.configured.contains(&author);
            let refused = Refused { reason, by: way.introducer(), at: now.mono };
            Arc::make_mut(&mut self.refusals).note(author, is_known, refused);
        }
    }

    /// Every check, the signature's last. Returns the new entry, and its author's entry until now. Only what its author has signed is counted against the
    /// author's and the introducer's budget: or else a forger could use up somebody else's.
    fn check_and_insert(
        &mut self,
        announcement: UnverifiedAnnouncement,
        way: Provenance,
        age: Duration,
        now: Now,
    ) -> Result<(Arc<Entry>, Option<Arc<Entry>>), Refusal> {
        let claimed = announcement.claimed();
        self.gate().check(claimed, age, now)?;
        let (author, rate) = (claimed.node_id, author_rate(claimed.interval_secs));
        let old = self.table.get(&author).cloned();
        let mut budget =
            old.as_ref().map_or_else(|| self.tombstones.author(&author), |it| it.author);
        // What we asked for isn't what its author floods us with, nor is what refutes a suspicion.
        let is_wanted = way.is_asked_for() || self.suspicions.is_suspect(&author);
        if !is_wanted && !budget.has(rate, now.mono) {
            return Err(Refusal::AuthorBudget);
        }
        let heard = Moment::before(now.mono, age);
        let place = match &old {
            Some(old) => TableSlot::of(old),
            None => self.place_for(author, way, heard, now)?,
        };
        let announcement = self.check_signature(announcement, way, now)?;
        if !way.is_asked_for() {
            budget.take(rate, now.mono);
        }
        if let Some(budget) = place.budget {
            self.accounts.charge(place.introducer, budget, now.mono);
        }
        place.evicts.into_iter().for_each(|peer| self.remove(peer, Removal::Evicted, now));
        let relayed = way.introducer().map(|_| heard);
        let new = Entry::new(announcement, way.source(), place.introducer, heard);
        let new = Entry { relayed, ..new };
        let new = match &old {
            Some(old) => new.after(old),
            None => Entry { verify_at: now.mono + VERIFY_AFTER, ..new },
        };
        let entry = Arc::new(Entry { author: budget, ..new });
        self.table.insert(entry.clone());
        Ok((entry, old))
    }

    /// Checks a signature, if whoever delivered the statement may still deliver bad ones.
    pub(super) fn check_signature<T: Statement + Clone + 'static>(
        &mut self,
        statement: Unverified<T>,
        way: Provenance,
        now: Now,
    ) -> Result<Signed<T>, Refusal> {
        let author = statement.claimed().author();
        let is_known = self.table.contains(&author) || self.table.is_protected(&author);
        let (by, budget) = match way {
            Provenance::Gossip(by) if is_known => (by, Budget::ForgedKnown),
            Provenance::Gossip(by) => (by, Budget::ForgedStranger),
            Provenance::Told(by) | Provenance::Imported(by) => (by, Budget::ForgedAnswer),
            // It is the one answer to a dial of ours, and comes from its author.
            Provenance::Dialled => return verify(statement).map_err(|_| Refusal::BadSignature),
        };
        if !self.accounts.has(&by, budget, now.mono) {
            return Err(Refusal::SignatureBudget);
        }
        verify(statement).map_err(|_| {
            self.accounts.charge(by, budget, now.mono);
            Refusal::BadSignature
        })
    }

    /// On whose account somebody whom the table lacks gets a place, and who goes for it.
    fn place_for(
        &self,
        author: PublicKey,
        way: Provenance,
        heard: Moment,
        now: Now,
    ) -> Result<TableSlot, Refusal> {
        let is_protected = self.table.is_protected(&author);
        let Some(by) = way.introducer().filter(|_| !is_protected) else {
            let evicts = self.table.place_for(&author, heard, EvictionPriority::Certain);
            let evicts = evicts.map_err(|TableFull| Refusal::TableFull)?;
            return Ok(TableSlot { introducer: author, budget: None, evicts });
        };
        let evicts = self.table.place_for(&by, heard, EvictionPriority::Claimed);
        let evicts = evicts.map_err(|TableFull| Refusal::TableFull)?;
        let space = self.table.space();
        // Who has just come has nobody to compare with; free room is nobody's loss, but memory.
        let n_claimed = self.table.n_claimed(&by);
        let is_joining = matches!(way, Provenance::Told(_))
            && self.is_joining(now)
            && n_claimed < self.config.max_joining;
        let budget = match self.accounts.pays_for_peer(&by, n_claimed, space, now.mono) {
            _ if is_joining && space == Space::Free => None,
            None => return Err(Refusal::IntroducerBudget),
            budget => budget,
        };
        Ok(TableSlot { introducer: by, budget, evicts })
    }

    pub(super) fn gate(&self) -> Gate<'_> {
        Gate {
            me: &self.me,
            network_tag: self.config.network_tag,
            table: &self.table,
            tombstones: &self.tombstones,
            access: &self.access,
        }
    }

    fn on_leave(&mut self, leave: UnverifiedLeave, from: PublicKey, now: Now) {
        let (author, seq) = (leave.claimed().node_id, leave.claimed().seq);
        if author == self.me {
            return self.on_own_leave(leave, from, now);
        }
        let admitted = self.gate().check(leave.claimed(), Duration::ZERO, now);
        match admitted.and_then(|()| self.check_signature(leave, Provenance::Gossip(from), now)) {
            Ok(leave) => self.on_left(leave.node_id, leave.seq, now),
            Err(refusal) => self.refuse(author, seq, Provenance::Gossip(from), refusal, now),
        }
    }

    fn on_left(&mut self, peer: PublicKey, seq: u64, now: Now) {
        self.healer.found(&peer);
        if self.table.contains(&peer) {
            self.remove(peer, Removal::Left { seq }, now);
        } else {
            self.tombstones.remember_stranger(peer, seq, now);
        }
    }
}

#[cfg(not(test))]
fn decode(message: &[u8]) -> Result<GossipMessage, id_proto::DecodeError> {
    GossipMessage::decode(message)
}

#[cfg(not(test))]
fn verify<T: Statement>(statement: Unverified<T>) -> Result<Signed<T>, id_proto::BadSignature> {
    statement.verify()
}

/// How long ago the announcement was made, by its author's clock and ours.
fn age_by_timestamp(announcement: &PeerAnnouncement, now: Now) -> Duration {
    now.unix.saturating_sub(Duration::from_secs(announcement.timestamp_secs))
}

/// Where somebody's entry goes.
struct TableSlot {
    introducer: PublicKey,
    /// What the introducer pays with, if it does.
    budget: Option<Budget>,
    /// Who has to go for it.
    evicts: Option<PublicKey>,
}

impl TableSlot {
    /// Its own, for one who is in the table.
    fn of(old: &Entry) -> Self {
        Self { introducer: old.introducer, budget: None, evicts: None }
    }
}

// What is believed: the checks before the signature, cheapest first.

/// What is accepted of one author: one announcement in this time on average… Origin: security.md.
const AUTHOR_GAP: Duration = Duration::from_secs(5);
/// … and as many at once. Origin: what a node may say within seconds if it refutes a suspicion, says goodbye, and starts again.
pub(super) const AUTHOR_BURST: u32 = 5;

/// How often an author who announces every `interval_secs` may do so. Who says that it announces
/// more often than every five seconds, as a node in a test does, may; and a little earlier, because
/// nodes jitter by an eighth.
pub(super) fn author_rate(interval_secs: u32) -> Rate {
    let interval = Duration::from_secs(interval_secs.into());
    Rate { burst: AUTHOR_BURST, gap: AUTHOR_GAP.min(interval * 7 / 8) }
}

/// What the checks compare a statement with.
pub(super) struct Gate<'a> {
    pub(super) me: &'a PublicKey,
    pub(super) network_tag: NetworkTag,
    pub(super) table: &'a Table,
    pub(super) tombstones: &'a Tombstones,
    pub(super) access: &'a AccessList,
}

impl Gate<'_> {
    /// Everything that can be checked without the signature, of a statement that was heard `age`
    /// ago.
    pub(super) fn check<T: Statement>(
        &self,
        claimed: &T,
        age: Duration,
        now: Now,
    ) -> Result<(), Refusal> {
        let author = claimed.author();
        self.check_origin(claimed, now)?;
        // Who tells of a peer that it would have to probe itself tells of a ghost, likely. Taking
        // it in would keep the ghost in one table after another for as long as nodes join.
        if age > claimed.lifetime() {
            return Err(Refusal::Expired);
        }
        let held = self.table.get(&author).map(|entry| entry.announcement.seq);
        if held.is_some_and(|seq| claimed.seq() <= seq) {
            return Err(Refusal::NotNewer);
        }
        if self.tombstones.seq(&author).is_some_and(|seq| claimed.seq() <= seq) {
            return Err(Refusal::Departed);
        }
        Ok(())
    }
}

impl Gate<'_> {
    /// Whether a statement may be news at all, from somebody whom we have to do with.
    pub(super) fn check_origin<T: Statement>(&self, claimed: &T, now: Now) -> Result<(), Refusal> {
        let author = claimed.author();
        if claimed.network_tag() != self.network_tag {
            return Err(Refusal::OtherNetwork);
        }
        if author == *self.me {
            return Err(Refusal::OwnId);
        }
        if !self.access.admits(&author) {
            return Err(Refusal::Denied);
        }
        check_time(claimed, now)
    }
}

fn check_time<T: Statement>(claimed: &T, now: Now) -> Result<(), Refusal> {
    let latest = now.unix.as_secs().saturating_add(limits::MAX_CLOCK_SKEW.as_secs());
    if claimed.timestamp_secs() > latest {
        return Err(Refusal::FutureDated);
    }
    if valid_for(claimed, now).is_zero() {
        return Err(Refusal::Expired);
    }
    Ok(())
}
