//! The record of one peer, and the function that changes it.

use std::{sync::Arc, time::Duration};

use id_proto::{Peer, PeerState, SignedLeave};

use super::{
    recalls::Recalls,
    redial::Redial,
    rules::{Evidence, RecordState},
    wait::Wait,
};
use crate::membership::{Entry, Moment, Now};

/// What this node knows about a peer, beyond its entry in the table.
#[derive(Debug, Clone)]
pub(in crate::membership) struct Record {
    state: RecordState,
    /// The peer's entry in the table, or the last one.
    entry: Arc<Entry>,
    /// For an absent peer: when this node noticed the absence, and the last sign of life.
    since: Moment,
    seen: Moment,
    /// Since when a suspect is in doubt. A peer stays a suspect while it is out of reach.
    doubted_at: Option<Moment>,
    /// The peer's leave, for nodes that have missed it.
    leave: Option<SignedLeave>,
    wait: Option<Wait>,
    redial: Option<Redial>,
    recalls: Recalls,
}

impl Record {
    /// Creates the record of a present or unknown peer.
    pub(super) fn new(state: RecordState, entry: Arc<Entry>) -> Self {
        let (doubted_at, leave, wait, redial, recalls) = Default::default();
        let (since, seen) = (entry.heard, entry.heard);
        Self { state, entry, since, seen, doubted_at, leave, wait, redial, recalls }
    }

    /// Applies a piece of evidence. `listed` is the peer's entry in the table, if the caller has it.
    /// Nothing else changes a record.
    pub(super) fn apply(&mut self, evidence: Evidence, listed: Option<&Arc<Entry>>, now: Duration) {
        let before = self.state;
        // A leave from before the last announcement belongs to an earlier run of the peer.
        if matches!(&evidence, Evidence::Leave(it) if it.seq <= self.entry.announcement.seq)
            && !before.is_listed()
        {
            return;
        }
        self.state = before.after(&evidence);
        listed.into_iter().for_each(|entry| self.entry = entry.clone());
        self.date(before, &evidence, now);
        match evidence {
            Evidence::Saved { entry, since, .. } if self.state != before => {
                (self.entry, self.since, self.seen) = (entry, since, since);
                self.wait = (self.state != RecordState::Lost).then(|| Wait::new(Duration::ZERO));
            }
            Evidence::Announcement => self.leave = None,
            Evidence::Suspicion(at) => self.doubted_at = Some(at),
            Evidence::Acquittal => self.doubted_at = None,
            Evidence::Leave(leave) => (self.leave, self.wait) = (Some(leave), None),
            Evidence::Revocation | Evidence::Dismissal => {
                (self.leave, self.wait, self.redial) = (None, None, None);
            }
            Evidence::Reconnection => self.wait = Some(Wait::new(now)),
            Evidence::Mention => self.wait = self.wait.map(Wait::after_mention),
            Evidence::Testimony(it) => self.wait = self.wait.map(|wait| wait.after(it, now)),
            Evidence::EndOfWait => self.wait = None,
            Evidence::Disappearance(_, loss) => {
                self.redial = Some(Redial::after(self.redial, loss))
            }
            Evidence::NextRedial { at, is_counted } => {
                self.redial = self.redial.map(|it| it.moved_to(at, is_counted));
            }
            Evidence::FailedDial(dialled) => {
                self.redial = self.redial.map(|it| it.after_failure(dialled));
            }
            Evidence::EndOfRedials => self.redial = None,
            Evidence::PossibleLeave => self.recalls = self.recalls.wanted(),
            Evidence::Recall => self.recalls = self.recalls.sent(),
            _ => {}
        }
        // A suspicion that was open while the peer was out of reach applies again.
        if let Some(at) = self.doubted_at {
            self.state = self.state.after(&Evidence::Suspicion(at));
        }
        self.drop_outdated_fields(before);
    }

    /// Sets the times of an absence that `evidence` begins.
    fn date(&mut self, before: RecordState, evidence: &Evidence, now: Duration) {
        let out_of_reach = (before == RecordState::OutOfReach).then_some(self.since);
        let (since, doubted_at) = match evidence {
            _ if self.state == before => return,
            Evidence::Revocation if !before.is_listed() => return self.since = Moment::at(now),
            _ if !before.is_listed() => return,
            Evidence::Isolation(since) => (*since, Some(*since)),
            Evidence::Silence => (Moment::at(now), out_of_reach.or(self.doubted_at)),
            _ => (Moment::at(now), out_of_reach.or(Some(Moment::at(now)))),
        };
        self.since = out_of_reach.unwrap_or(since);
        self.seen = match self.state.is_missing() {
            true => doubted_at.map_or(self.entry.heard, |at| self.entry.last_sign_of_life(at)),
            false => self.since,
        };
    }

    /// Drops the fields that have no meaning in the new state.
    fn drop_outdated_fields(&mut self, before: RecordState) {
        let state = self.state;
        let is_present = state.is_listed() && state != RecordState::OutOfReach;
        let was_removed = before.is_listed() && !state.is_listed();
        self.wait.take_if(|_| is_present || was_removed || state.is_excused());
        self.doubted_at.take_if(|_| !state.is_listed());
        if state != RecordState::Lost {
            self.recalls = Recalls::default();
        }
    }

    /// Returns whether the record says no more than the table, and need not be stored.
    pub(super) fn is_blank(&self) -> bool {
        matches!(self.state, RecordState::Unknown | RecordState::Present)
            && self.doubted_at.is_none()
            && self.wait.is_none()
            && self.redial.is_none()
    }

    pub(in crate::membership) fn state(&self) -> RecordState {
        self.state
    }

    pub(in crate::membership) fn entry(&self) -> &Arc<Entry> {
        &self.entry
    }

    pub(super) fn since(&self) -> Moment {
        self.since
    }

    pub(in crate::membership) fn doubted_at(&self) -> Option<Moment> {
        self.doubted_at
    }

    pub(super) fn leave(&self) -> Option<&SignedLeave> {
        self.leave.as_ref()
    }

    pub(super) fn wait(&self) -> Option<Wait> {
        self.wait
    }

    pub(in crate::membership) fn redial(&self) -> Option<&Redial> {
        self.redial.as_ref()
    }

    /// Returns the redials of a peer that has vanished without a leave.
    pub(in crate::membership) fn search(&self) -> Option<&Redial> {
        self.redial().filter(|_| self.leave.is_none())
    }

    pub(super) fn recalls(&self) -> Recalls {
        self.recalls
    }

    /// Returns the peer if it is gone or retired.
    pub(in crate::membership) fn absent(&self) -> Option<GonePeer<'_>> {
        let state = self.state.shown().filter(|it| !it.is_present())?;
        Some(GonePeer { entry: &self.entry, state, since: self.since, seen: self.seen })
    }
}

/// A peer that is not present.
#[derive(Debug, Clone, Copy)]
pub struct GonePeer<'a> {
    pub(crate) entry: &'a Arc<Entry>,
    pub(crate) state: PeerState,
    /// When this node noticed that the peer was gone.
    pub(crate) since: Moment,
    /// The peer's last sign of life.
    pub(crate) seen: Moment,
}

impl GonePeer<'_> {
    /// Returns the peer as applications see it.
    pub fn shown(self, now: Now) -> Peer {
        let since = now.unix.saturating_sub(self.since.age(now.mono));
        self.entry.peer().in_state(self.state, Some(std::time::UNIX_EPOCH + since))
    }
}
