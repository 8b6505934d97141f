//! The parts of failure detection that a peer takes part in.

use id_proto::SignedAnnouncement;

/// A level of participation. Each includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) enum Participation {
    /// The peer only announces itself, as another implementation may, so a missing refutation is no
    /// evidence of its failure.
    Announcing,
    /// The peer refutes suspicions, but names no watchers, like a node without gossip.
    Refuting,
    /// The peer names watchers, responds to recalls, and sends digests to its neighbours.
    Watching,
}

impl Participation {
    pub(in crate::membership) fn of(announcement: &SignedAnnouncement) -> Self {
        match announcement.watchers() {
            Some(_) => Self::Watching,
            None if announcement.refutes() => Self::Refuting,
            None => Self::Announcing,
        }
    }
}
