//! A node's standing: a summary of its membership and connectivity, which logs, tools and libraries
//! all report.

use std::{borrow::Cow, fmt};

use crate::StatusReport;

/// The keys in a status report's `channels` under which the state, the cause and the advice are
/// sent.
const CHANNELS: [&str; 3] = ["standing", "standing_cause", "standing_advice"];

/// A node's standing in its network.
///
/// The texts are for people, and may change between releases. They may contain a member's name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The state.
    pub state: StandingState,
    /// The reason for the state.
    pub cause: Cow<'static, str>,
    /// The next step, if one is needed.
    pub advice: Option<Cow<'static, str>>,
}

/// The state of a [`Standing`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StandingState {
    /// The node's table is still filling, after a start, an isolation or a change of the secret.
    Joining,
    /// The node is connected to its network.
    Member,
    /// The node has no peer, and expects none.
    Alone,
    /// The node reaches none of the peers that it expects.
    Isolated,
    /// The node has the secret, but is not on the roster, so it will not receive the next secret.
    Unlisted,
    /// The node's lease has ended, and cannot be renewed.
    Expired,
    /// An operator has revoked the node.
    Revoked,
}

impl StandingState {
    /// All states.
    pub const ALL: &[Self] = &[
        Self::Joining,
        Self::Member,
        Self::Alone,
        Self::Isolated,
        Self::Unlisted,
        Self::Expired,
        Self::Revoked,
    ];

    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Member => "member",
            Self::Alone => "alone",
            Self::Isolated => "isolated",
            Self::Unlisted => "unlisted",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
        }
    }

    /// Returns whether the state needs an administrator's attention.
    pub fn is_fault(self) -> bool {
        !matches!(self, Self::Joining | Self::Member | Self::Alone)
    }

    /// Returns whether the node has lost its membership.
    #[doc(hidden)]
    pub fn is_out(self) -> bool {
        matches!(self, Self::Revoked | Self::Expired)
    }

    /// Returns a standing with this state.
    #[doc(hidden)]
    pub fn because(self, cause: impl Into<Cow<'static, str>>) -> Standing {
        Standing { state: self, cause: cause.into(), advice: None }
    }
}

impl Standing {
    /// Returns whether the node's table is still filling, so that waiting helps.
    pub fn is_joining(&self) -> bool {
        self.state == StandingState::Joining
    }

    /// Sets the advice.
    #[doc(hidden)]
    pub fn advising(self, advice: &'static str) -> Self {
        Self { advice: Some(advice.into()), ..self }
    }

    /// Returns the standing if it means that the node's list of peers cannot be trusted to be
    /// complete. `is_isolated` is whether the node has no live neighbour.
    #[doc(hidden)]
    pub fn into_doubt(self, is_isolated: bool) -> Option<Self> {
        match self.state {
            StandingState::Member | StandingState::Alone => None,
            // An unlisted node takes part in the network until the secret changes.
            StandingState::Unlisted if !is_isolated => None,
            _ => Some(self),
        }
    }

    /// Returns the standing in a status report, if that node's list cannot be trusted.
    #[doc(hidden)]
    pub fn doubt_in(mut status: StatusReport) -> Option<Self> {
        Self::take_from(&mut status.channels)?.into_doubt(status.isolated)
    }

    /// Returns the entries for the channels of a status report.
    #[doc(hidden)]
    pub fn into_channels(self) -> impl Iterator<Item = (String, String)> {
        let texts = [self.state.as_str().into(), self.cause].into_iter().chain(self.advice);
        CHANNELS.map(str::to_owned).into_iter().zip(texts.map(Cow::into_owned))
    }

    /// Removes the standing from the channels of a status report. Returns `None` if it is missing
    /// or unknown.
    #[doc(hidden)]
    pub fn take_from(channels: &mut Vec<(String, String)>) -> Option<Self> {
        let text = |name| Some(channels.iter().find(|it| it.0 == name)?.1.clone());
        let [state, cause, advice] = CHANNELS.map(text);
        let state = *StandingState::ALL.iter().find(|it| Some(it.as_str()) == state.as_deref())?;
        channels.retain(|it| !CHANNELS.contains(&it.0.as_str()));
        Some(Self { state, cause: cause?.into(), advice: advice.map(Into::into) })
    }
}

/// Formats as `state: cause`, followed by the advice.
impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.state.as_str(), self.cause)?;
        self.advice.iter().try_for_each(|advice| write!(f, "; {advice}"))
    }
}
