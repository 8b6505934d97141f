//! Another node with our identity: a copied disk, or a backup that was restored while the original ran.
//!
//! Others have one entry for both, and list the one that spoke last. So one of the two stands aside: for as long as it hears the other, it says
//! nothing of itself that others believe. It answers each announcement with one of a lower sequence number, which tells the other that it is
//! still there. That is the one that started last; if they started together, or have
//! run for long when they meet, their addresses decide. Nobody else can silence a node so: only its key can sign what it would believe.
//!
//! What we said in an earlier life, and don't remember, looks the same, but was heard before our start. It is answered, so
//! that others believe us again, and that is all.

use std::time::Duration;

use id_proto::{
    GossipMessage, PeerAnnouncement, Statement, UnverifiedAnnouncement, UnverifiedLeave,
    iroh_base::{PublicKey, TransportAddr},
};

use super::{
    Membership,
    event::{Effect, Now, Provenance},
    refusals::Refusal,
};

/// For how long after its start a node gives way at once. Origin: by then it has heard the network's tables, twice.
const NEWCOMER: Duration = Duration::from_secs(60);
/// For how long after its start a node doesn't know whether the other one has just started, too. Origin: two that are
/// started together differ by less.
const JUST_STARTED: Duration = Duration::from_secs(3);
/// What the other says so soon after us is its answer. Origin: it answers within half a second, and that has to travel.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How often the other is answered before addresses decide. Origin: a newcomer gives way to the first answer, and each may
/// get lost.
const MAX_ANSWERS: u32 = 3;
/// For how long answers are remembered. Origin: a guess; a copy that is restored again within the hour is the same mistake.
const REMEMBERED: Duration = Duration::from_secs(60 * 60);

/// The other node, as it was heard last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duplicate {
    pub(crate) addrs: Vec<TransportAddr>,
    pub(crate) heard_at: Duration,
    /// Until when it is shown: for as long as it may be silent.
    shown_until: Duration,
    /// Whether this node says nothing of itself for its sake.
    pub(crate) yields_to_duplicate: bool,
}

/// What to do about a statement in our name that we didn't make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Response {
    /// Say something newer.
    Answer,
    /// Say nothing until then.
    Yield(Duration),
    /// Both are at the same addresses, so it doesn't matter who speaks.
    Ignore,
}

#[derive(Debug)]
pub(super) struct Duplicates {
    started: Duration,
    n_answers: u32,
    yields_until: Duration,
    last: Option<Duplicate>,
    is_shown: bool,
}

impl Duplicates {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            started: now,
            n_answers: 0,
            yields_until: Duration::ZERO,
            last: None,
            is_shown: false,
        }
    }

    /// Whether we say nothing of ourselves.
    pub(super) fn yields_to_duplicate(&self, now: Duration) -> bool {
        now < self.yields_until
    }

    /// The other node, if it was there lately.
    pub(super) fn shown(&self, now: Duration) -> Option<&Duplicate> {
        self.last.as_ref().filter(|last| now < last.shown_until)
    }

    /// Whether the other node isn't shown any more, and was the last time.
    pub(super) fn fade(&mut self, now: Duration) -> bool {
        let is_shown = self.shown(now).is_some();
        std::mem::replace(&mut self.is_shown, is_shown) && !is_shown
    }

    /// Takes in a sign of the other node that changes nothing. Returns whether it is one: our own earlier announcements look alike.
    fn on_sign(&mut self, theirs: &PeerAnnouncement, now: Duration) -> bool {
        let same = self.last.as_mut().filter(|last| last.addrs == theirs.addrs);
        let Some(last) = same else { return false };
        last.shown_until = last.shown_until.max(now + theirs.lifetime());
        self.is_shown = true;
        true
    }

    /// Takes in what somebody heard `age` ago. We spoke last at `spoke_at`.
    fn on_announcement(
        &mut self,
        theirs: &PeerAnnouncement,
        own: &PeerAnnouncement,
        age: Duration,
        spoke_at: Option<Duration>,
        now: Duration,
    ) -> Response {
        let Some(heard_at) = now.checked_sub(age).filter(|at| *at >= self.started) else {
            return Response::Answer;
        };
        if self.last.as_ref().is_none_or(|last| now >= last.heard_at + REMEMBERED) {
            self.n_answers = 0;
        }
        let is_answer = spoke_at.is_some_and(|at| heard_at < at + ANSWER_TIME);
        let is_newcomer = now < self.started + NEWCOMER;
        let may_be_a_tie = now < self.started + JUST_STARTED && self.n_answers == 0;
        let is_undecided = self.n_answers >= MAX_ANSWERS;
        let yields_to_duplicate = self.yields_to_duplicate(now)
            || is_newcomer && is_answer && !may_be_a_tie
            || (may_be_a_tie || is_undecided) && theirs.addrs < own.addrs;
        let (addrs, shown_until) = (theirs.addrs.clone(), heard_at + theirs.lifetime());
        self.last = Some(Duplicate { addrs, heard_at, shown_until, yields_to_duplicate });
        self.is_shown = true;
        if yields_to_duplicate {
            self.yields_until = heard_at + theirs.lifetime();
            Response::Yield(self.yields_until)
        } else if is_undecided && theirs.addrs == own.addrs {
            Response::Ignore
        } else {
            self.n_answers += 1;
            Response::Answer
        }
    }
}

impl Membership {
    /// Takes in an announcement in our name, and returns why it isn't believed.
    pub(super) fn on_own_announcement(
        &mut self,
        announcement: UnverifiedAnnouncement,
        way: Provenance,
        age: Duration,
        now: Now,
    ) -> Refusal {
        let claimed = announcement.claimed();
        let refusal = self.gate().check_origin(claimed, now).err().unwrap_or(Refusal::OwnId);
        let may_be_ours = claimed.seq <= self.seq.last() || age > claimed.lifetime();
        if refusal != Refusal::OwnId || may_be_ours {
            self.note_sign(announcement, way, age, now);
            return refusal;
        }
        let theirs = match self.check_signature(announcement, way, now) {
            Ok(theirs) => theirs,
            Err(refusal) => return refusal,
        };
        self.seq.rise_to(theirs.seq);
        self.changed = true;
        let spoke_at = self.schedule.last_heard();
        let duplicates = &mut self.duplicates;
        match duplicates.on_announcement(&theirs, &self.own, age, spoke_at, now.mono) {
            Response::Answer => self.schedule.retry_announcement(now),
            Response::Yield(until) => {
                self.schedule.hold(until);
                let sign = self.sign(self.interval(), theirs.seq.saturating_sub(1), now);
                self.effects.push(Effect::Broadcast(GossipMessage::announce(&sign)));
            }
            Response::Ignore => {}
        }
        refusal
    }

    /// Goes on showing the other node while it says that it is there.
    fn note_sign(
        &mut self,
        sign: UnverifiedAnnouncement,
        way: Provenance,
        age: Duration,
        now: Now,
    ) {
        let theirs = sign.claimed();
        let may_be_theirs =
            self.duplicates.last.as_ref().is_some_and(|last| last.addrs == theirs.addrs);
        if may_be_theirs
            && theirs.addrs != self.own.addrs
            && age < theirs.lifetime()
            && let Ok(theirs) = self.check_signature(sign, way, now)
        {
            self.changed |= self.duplicates.on_sign(&theirs, now.mono);
        }
    }

    /// Takes in a goodbye in our name: others forget us for it, too.
    pub(super) fn on_own_leave(&mut self, leave: UnverifiedLeave, from: PublicKey, now: Now) {
        let claimed = leave.claimed();
        let refusal = self.gate().check_origin(claimed, now).err().unwrap_or(Refusal::OwnId);
        if refusal != Refusal::OwnId || claimed.seq <= self.seq.last() {
            return self.stats.count_refusal(refusal);
        }
        match self.check_signature(leave, Provenance::Gossip(from), now) {
            Ok(leave) => {
                self.seq.rise_to(leave.seq);
                self.duplicates.yields_until = Duration::ZERO;
                self.schedule.hold(Duration::ZERO);
                self.schedule.refute(now);
                self.stats.count_refusal(refusal);
            }
            Err(refusal) => self.stats.count_refusal(refusal),
        }
    }
}
