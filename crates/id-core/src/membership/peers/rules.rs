//! Everything that can happen to a peer: its states, the evidence about it, and the transitions.
//!
//! The specification prints [`RecordState::after`] and [`RecordState::reports`] as a table.

use std::{sync::Arc, time::Duration};

use id_proto::{PeerState, SignedLeave};

use super::{redial::Loss, saved::SavedState, wait::Testimony};
use crate::membership::{Entry, Moment, table::Dialled};

/// What this node knows about a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) enum RecordState {
    /// The peer was never listed, or is not remembered.
    #[default]
    Unknown,
    /// The last run of a public network has listed the peer, but not verified it. A stranger may
    /// have invented it, so it is awaited, but never shown as gone.
    Unverified,
    /// The last run has listed the peer, and this run has no evidence yet.
    Undecided,
    Present,
    Suspected,
    /// The peer is in the table, but this node is isolated. It removes no peers then, because their
    /// silence may be its own fault.
    OutOfReach,
    /// The peer is not in the table, and this node is isolated or revoked.
    Unheard,
    Lost,
    /// A new identity has taken over the peer's name.
    Replaced,
    Left,
    /// The peer left too long ago to be shown, but the node still knows why it is absent.
    Retired,
    Revoked,
}

/// Something that this node has learned or done about a peer.
#[derive(Debug, Clone)]
pub(in crate::membership) enum Evidence {
    /// The last run has saved the peer, which has been in this state `since` then.
    Saved {
        entry: Arc<Entry>,
        state: SavedState,
        since: Moment,
    },
    /// A newer announcement was accepted.
    Announcement,
    /// The peer has responded on a link or to a dial, or a current table lists it.
    SignOfLife,
    /// The peer is suspected, and has been in doubt since this time.
    Suspicion(Moment),
    /// The suspicion was refuted, retracted or dropped.
    Acquittal,
    /// The peer was removed, because a suspicion has expired or a probe has failed.
    Silence,
    /// The peer has signed this leave.
    Leave(SignedLeave),
    /// The access lists or the roster deny the peer.
    Revocation,
    /// This node was revoked, and so denies all members. They have not failed.
    Expulsion,
    /// This node is isolated, and has not heard the peer since this time.
    Isolation(Moment),
    /// The first table after a start or an isolation lacks the peer.
    Omission,
    /// A [newcomer](super::newcomers) has the peer's name.
    Successor,
    /// The time for which the peer is shown, or awaited while unverified, has passed.
    Expiry,
    /// The time for which gone peers are shown was extended.
    Extension,
    /// There is no room for the peer, or it may be invented.
    Eviction,
    /// The operator drops the peer, or the access lists no longer explain its absence.
    Dismissal,

    // The rest changes no state, but only the other fields of a record.
    /// The peer's entry in the table was replaced without news, as when its tags arrive.
    Update,
    /// An isolation has ended, so the [wait](super::wait) for the peer begins again.
    Reconnection,
    /// A neighbour lists the peer, with an announcement that may be too old to accept.
    Mention,
    /// A neighbour's table lacks the peer.
    Testimony(Testimony),
    /// Nothing can prolong the wait any more.
    EndOfWait,
    /// The peer or the link to it has vanished, so [redials](super::redial) begin.
    Disappearance(Arc<Entry>, Loss),
    /// The next redial is due `at` this time. `is_counted` is whether one of an old loss was made.
    NextRedial {
        at: Duration,
        is_counted: bool,
    },
    FailedDial(Dialled),
    /// The peer was found, or is given up.
    EndOfRedials,
    /// This node may have missed the peer's leave, and will [recall](super::recalls) it.
    PossibleLeave,
    /// This node or another has recalled the peer.
    Recall,
}

/// The kind of an event for applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Report {
    Up,
    Back,
    Suspect,
    Lost,
    Left,
}

impl RecordState {
    pub(super) const ALL: [Self; 12] = [
        Self::Unknown,
        Self::Unverified,
        Self::Undecided,
        Self::Present,
        Self::Suspected,
        Self::OutOfReach,
        Self::Unheard,
        Self::Lost,
        Self::Replaced,
        Self::Left,
        Self::Retired,
        Self::Revoked,
    ];

    /// Returns the state that follows from `evidence`.
    pub(super) fn after(self, evidence: &Evidence) -> Self {
        use RecordState::*;
        match (evidence, self) {
            (Evidence::Saved { state, .. }, Unknown) => state.restored(),
            // An announcement may be older than the suspicion, so only an acquittal ends that.
            (Evidence::Announcement, Suspected) => Suspected,
            (Evidence::Announcement, _) => Present,
            (Evidence::SignOfLife, OutOfReach) => Present,
            (Evidence::Suspicion(_), Present) => Suspected,
            (Evidence::Acquittal, Suspected) => Present,
            (Evidence::Silence, Present | Suspected | OutOfReach) => Lost,
            (Evidence::Leave(_), Present | Suspected | OutOfReach) => Left,
            (Evidence::Leave(_), Undecided | Unheard | Lost) => Left,
            (Evidence::Leave(_) | Evidence::Revocation, Unknown | Unverified) => Unknown,
            (Evidence::Revocation, _) => Revoked,
            (Evidence::Expulsion, Present | Suspected | OutOfReach) => Unheard,
            (Evidence::Isolation(_), Present | Suspected) => OutOfReach,
            (Evidence::Isolation(_), Undecided) => Unheard,
            (Evidence::Omission, Undecided | Unheard) => Lost,
            (Evidence::Successor, Lost | Left) => Replaced,
            (Evidence::Expiry, Unverified | Unheard | Lost | Replaced) => Unknown,
            (Evidence::Expiry, Left) => Retired,
            (Evidence::Extension, Retired) => Left,
            (Evidence::Eviction, _) => Unknown,
            (Evidence::Dismissal, absent) if !absent.is_listed() => Unknown,
            (_, unchanged) => unchanged,
        }
    }

    /// Returns the events that tell applications of a change to `next`.
    pub(super) fn reports(self, next: Self) -> &'static [Report] {
        use RecordState::*;
        match (self, next) {
            (Present, Present) | (Suspected, Suspected) => &[],
            (Present, Suspected) => &[Report::Suspect],
            (Suspected | OutOfReach | Unheard | Lost, Present) => &[Report::Back],
            (OutOfReach | Unheard | Lost, Suspected) => &[Report::Back, Report::Suspect],
            (_, Present) => &[Report::Up],
            (_, Suspected) => &[Report::Up, Report::Suspect],
            (Present | Suspected | OutOfReach | Unheard | Lost, Left) => &[Report::Left],
            (Present | Suspected, _) => &[Report::Lost],
            _ => &[],
        }
    }

    /// Returns the state that applications see, if they see one.
    pub(in crate::membership) fn shown(self) -> Option<PeerState> {
        Some(match self {
            Self::Unknown | Self::Unverified | Self::Undecided => return None,
            Self::Present => PeerState::Here,
            Self::Suspected => PeerState::Suspected,
            Self::OutOfReach | Self::Unheard => PeerState::OutOfReach,
            Self::Lost => PeerState::Lost,
            Self::Replaced => PeerState::Replaced,
            Self::Left | Self::Retired => PeerState::Left,
            Self::Revoked => PeerState::Revoked,
        })
    }

    /// Returns whether the peer is in the table.
    pub(in crate::membership) fn is_listed(self) -> bool {
        matches!(self, Self::Present | Self::Suspected | Self::OutOfReach)
    }

    /// Returns whether the peer is in the list of gone peers.
    pub(in crate::membership) fn is_gone(self) -> bool {
        self == Self::OutOfReach || self.is_departed()
    }

    /// Returns whether the peer is gone, and not in the table.
    pub(in crate::membership) fn is_departed(self) -> bool {
        matches!(self, Self::Unheard | Self::Lost | Self::Replaced | Self::Left)
    }

    /// Returns whether the peer's absence is explained, but not shown.
    pub(in crate::membership) fn is_retired(self) -> bool {
        matches!(self, Self::Retired | Self::Revoked)
    }

    /// Returns whether the peer is shown as one that should be present.
    pub(in crate::membership) fn is_missing(self) -> bool {
        matches!(self, Self::OutOfReach | Self::Unheard | Self::Lost)
    }

    /// Returns whether the peer has a reason to be absent.
    pub(in crate::membership) fn is_excused(self) -> bool {
        matches!(self, Self::Replaced | Self::Left) || self.is_retired()
    }
}
