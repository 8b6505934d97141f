//! The peer states shared by events, responses and JSON documents.

use std::fmt;

/// A peer's liveness, as seen by one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PeerState {
    /// The peer is present.
    Here,
    /// A neighbour has lost contact with the peer. Usually resolves to `Here` or `Lost` within
    /// seconds.
    Suspected,
    /// The node has lost contact with all peers, and may itself be partitioned.
    OutOfReach,
    /// The peer disappeared without sending a leave.
    Lost,
    /// The peer sent a leave.
    Left,
    /// The peer was lost or has left, and a new identity has taken over its name, as when a
    /// container restarts without its data directory.
    Replaced,
    /// An operator has revoked the peer, or this node's access lists exclude it. It has not failed,
    /// and is not missing.
    Revoked,
}

impl PeerState {
    /// All states.
    pub const ALL: &[Self] = &[
        Self::Here,
        Self::Suspected,
        Self::OutOfReach,
        Self::Lost,
        Self::Left,
        Self::Replaced,
        Self::Revoked,
    ];

    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Here => "here",
            Self::Suspected => "suspected",
            Self::OutOfReach => "out_of_reach",
            Self::Lost => "lost",
            Self::Left => "left",
            Self::Replaced => "replaced",
            Self::Revoked => "revoked",
        }
    }

    /// Parses a name returned by [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|state| state.as_str() == name)
    }

    /// Returns whether the state is `Here` or `Suspected`. A peer in any other state has departed.
    pub fn is_present(self) -> bool {
        matches!(self, Self::Here | Self::Suspected)
    }

    /// Returns whether the state is `Lost` or `OutOfReach`: the peer should be present, but is not.
    pub fn is_missing(self) -> bool {
        matches!(self, Self::Lost | Self::OutOfReach)
    }
}

impl fmt::Display for PeerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
