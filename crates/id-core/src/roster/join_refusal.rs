//! The reasons why a sponsor refuses a join, and their form on the wire.

use id_proto::{AskError, FailKind};

/// The reason why a join is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.wire_text())]
pub enum JoinRefusal {
    /// The roster has no such invitation.
    Unknown,
    /// The invitation was already used.
    Used,
    /// The invitation has expired.
    Expired,
    /// An operator has revoked the invitation.
    Revoked,
    /// The clocks of the node and its sponsor differ too much.
    Clock,
    /// The roster has no room for another member.
    Full,
    /// The requested name is reserved for another member.
    NameTaken,
}

impl JoinRefusal {
    /// The refusals that share the error code `NotMember`.
    const CODELESS: [Self; 6] =
        [Self::Used, Self::Expired, Self::Revoked, Self::Clock, Self::Full, Self::NameTaken];

    /// Returns the message of the error response. It is part of the protocol, and must never
    /// change: released nodes tell the refusals apart by it.
    fn wire_text(self) -> &'static str {
        match self {
            Self::Unknown => "unknown invitation",
            Self::Used => "the invitation was already used",
            Self::Expired => "the invitation has expired",
            Self::Revoked => "the invitation was revoked",
            Self::Clock => "the clocks of the two machines differ too much",
            Self::Full => "the roster is full",
            Self::NameTaken => {
                "this machine's name is reserved for another: join with another name"
            }
        }
    }

    /// Returns the refusal in a sponsor's response, unless its error code already identifies it.
    pub fn decode(error: &AskError) -> Option<Self> {
        let is_it = |it: &Self| error.message.contains(it.wire_text());
        Self::CODELESS.into_iter().find(is_it).filter(|_| error.kind == FailKind::NotMember)
    }

    /// Returns whether the invitation can never admit the node again.
    pub(crate) fn is_permanent(self) -> bool {
        matches!(self, Self::Used | Self::Expired | Self::Revoked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_those_of_the_releases() {
        for (message, refusal, is_permanent) in [
            ("the invitation was already used", JoinRefusal::Used, true),
            ("the invitation has expired", JoinRefusal::Expired, true),
            ("the invitation was revoked", JoinRefusal::Revoked, true),
            ("the clocks of the two machines differ too much", JoinRefusal::Clock, false),
            ("the roster is full", JoinRefusal::Full, false),
            (
                "this machine's name is reserved for another: join with another name",
                JoinRefusal::NameTaken,
                false,
            ),
        ] {
            let decode = |kind| JoinRefusal::decode(&AskError::new(kind, message));
            assert_eq!(
                (refusal.to_string(), refusal.is_permanent()),
                (message.into(), is_permanent)
            );
            assert_eq!(
                [FailKind::NotMember, FailKind::Internal].map(decode),
                [Some(refusal), None]
            );
        }
        assert_eq!(JoinRefusal::decode(&AskError::new(FailKind::NotMember, "not a member")), None);
    }
}
