//! Detects another node with the same key: a cloned disk, or a backup restored while the original
//! runs.
//!
//! Peers hold one entry for both nodes and list the one that announced last, so one node yields. It
//! stays silent while it hears the other, except for a beacon in response to each announcement. The
//! beacon has a lower sequence number: peers ignore it, but it shows the other node that the
//! duplicate still runs. The node that yields also goes on [standby](crate::overlay).
//!
//! The node that started later yields. If both have run for long, their addresses
//! decide. Only the holder of the key can make a node yield.
//!
//! An announcement from a forgotten earlier run looks similar, but was received before this run
//! started. It is only overridden by a newer one.

use std::time::Duration;

use id_proto::{PeerAnnouncement, SignedAnnouncement, Statement, iroh_base::TransportAddr};

/// How long after its start a node yields at once. Origin: by then it has synced twice.
const NEWCOMER: Duration = Duration::from_secs(60);
/// An announcement this soon after this node's response counts as a response to that. Origin: a response
/// is sent within half a second, and has to travel.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How many sequence numbers a response skips. The other node may have used the next few meanwhile,
/// and would take the response for an announcement of its own. The gap also marks it as a response.
/// Origin: a guess; a starting node uses about five.
pub(in crate::membership) const SKIPPED: u64 = 64;
/// How often the other node is overridden before addresses decide. Origin: a newcomer yields to the
/// first response, but responses may be lost.
const MAX_ANSWERS: u32 = 3;
/// How long responses are counted. Origin: a guess; a copy that is restored again within the hour
/// is the same mistake.
const REMEMBERED: Duration = Duration::from_secs(60 * 60);

/// How long after a sign of life the other node is taken to run. Origin: the default interval of
/// announcements with its jitter.
const RECENT: Duration = Duration::from_secs(35);

/// Another node with this node's key, as last heard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duplicate {
    pub addrs: Vec<TransportAddr>,
    pub heard_at: Duration,
    /// Until when it is reported: the lifetime of its last announcement.
    shown_until: Duration,
    /// Whether this node stays silent in its favour.
    pub yields_to_duplicate: bool,
}

/// The reaction to a foreign announcement with this node's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum Response {
    /// Override it with a newer announcement.
    Answer,
    /// Stay silent until the given time.
    Yield(Duration),
    /// Do nothing: both nodes announce the same addresses.
    Ignore,
}

#[derive(Debug, Default)]
pub(in crate::membership) struct Duplicates {
    started: Duration,
    /// When this node started, or last took over from the other one.
    arrived: Duration,
    n_answers: u32,
    yields_until: Duration,
    /// When the other node last announced itself, or a peer listed it.
    listed_at: Duration,
    /// The last beacon that this node has signed.
    pub(in crate::membership) beacon: Option<SignedAnnouncement>,
    last: Option<Duplicate>,
    is_shown: bool,
}

impl Duplicates {
    pub(in crate::membership) fn new(now: Duration) -> Self {
        Self { started: now, arrived: now, ..Self::default() }
    }

    pub(in crate::membership) fn yields_to_duplicate(&self, now: Duration) -> bool {
        now < self.yields_until
    }

    /// Returns the beacon if this node yields, and the other one has just shown that it runs.
    pub(in crate::membership) fn standby_beacon(
        &self,
        now: Duration,
    ) -> Option<&SignedAnnouncement> {
        let is_due = self.yields_to_duplicate(now) && now < self.listed_at + RECENT;
        is_due.then_some(self.beacon.as_ref()).flatten()
    }

    /// Records that a peer lists the other node.
    pub(in crate::membership) fn on_listed(&mut self, now: Duration) {
        self.listed_at = now;
    }

    /// Records that this node takes over on a peer's word. It yields again to the first response,
    /// as if it had just started.
    pub(in crate::membership) fn on_takeover(&mut self, now: Duration) {
        self.arrived = now;
    }

    pub(in crate::membership) fn stop_yielding(&mut self) {
        self.yields_until = Duration::ZERO;
        self.last.iter_mut().for_each(|last| last.yields_to_duplicate = false);
    }

    /// Returns the other node, if it was heard recently.
    pub(in crate::membership) fn shown(&self, now: Duration) -> Option<&Duplicate> {
        self.last.as_ref().filter(|last| now < last.shown_until)
    }

    /// Returns whether the other node has expired, or this one has stopped yielding, since the last
    /// call.
    pub(in crate::membership) fn expire(&mut self, now: Duration) -> bool {
        let is_shown = self.shown(now).is_some();
        let has_yielded = self.last.as_ref().is_some_and(|last| last.yields_to_duplicate);
        let has_resumed = has_yielded && !self.yields_to_duplicate(now);
        if has_resumed {
            self.stop_yielding();
        }
        std::mem::replace(&mut self.is_shown, is_shown) && !is_shown || has_resumed
    }

    /// Returns whether the other node last announced these addresses.
    pub(in crate::membership) fn is_at(&self, addrs: &[TransportAddr]) -> bool {
        self.last.as_ref().is_some_and(|last| last.addrs == addrs)
    }

    /// Keeps reporting the other node until at least the given time.
    pub(in crate::membership) fn show_until(&mut self, until: Duration) {
        self.last.iter_mut().for_each(|last| last.shown_until = last.shown_until.max(until));
        self.is_shown = true;
    }

    /// Decides on an announcement that was received `age` ago. This node last announced at
    /// `sent_at`.
    pub(in crate::membership) fn on_announcement(
        &mut self,
        theirs: &PeerAnnouncement,
        own: &PeerAnnouncement,
        age: Duration,
        sent_at: Option<Duration>,
        now: Duration,
    ) -> Response {
        let Some(heard_at) = now.checked_sub(age).filter(|at| *at >= self.started) else {
            return Response::Answer;
        };
        if self.last.as_ref().is_none_or(|last| now >= last.heard_at + REMEMBERED) {
            self.n_answers = 0;
        }
        // A beacon may not arrive, since gossip returns no message to its sender's id. So a node
        // yields only to a response, which shows that the other knows of it.
        let is_marked = theirs.seq.saturating_sub(own.seq).abs_diff(SKIPPED) <= SKIPPED / 8;
        let is_prompt = sent_at.is_some_and(|at| heard_at < at + ANSWER_TIME);
        let is_answer = is_marked || is_prompt && self.n_answers > 0;
        let is_newcomer = now < self.arrived + NEWCOMER;
        let is_undecided = self.n_answers >= MAX_ANSWERS;
        let yields_to_duplicate = self.yields_to_duplicate(now)
            || is_newcomer && is_answer
            || is_undecided && theirs.addrs < own.addrs;
        let (addrs, shown_until) = (theirs.addrs.clone(), heard_at + theirs.lifetime());
        self.last = Some(Duplicate { addrs, heard_at, shown_until, yields_to_duplicate });
        self.is_shown = true;
        if yields_to_duplicate {
            self.yields_until = heard_at + theirs.lifetime();
            self.listed_at = self.listed_at.max(heard_at);
            Response::Yield(self.yields_until)
        } else if is_undecided && theirs.addrs == own.addrs {
            Response::Ignore
        } else {
            self.n_answers += 1;
            Response::Answer
        }
    }
}
