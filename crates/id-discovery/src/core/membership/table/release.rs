//! What a peer's release takes part in. Every rule for older peers asks here.

use id_proto::SignedAnnouncement;

/// A generation of the protocol. Each does all that the earlier ones do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core::membership) enum Release {
    /// It only announces itself, so a missing refutation is no evidence of its failure.
    Announcing,
    /// It refutes suspicions. The last such release is 0.1.1.
    Refuting,
    /// It names watchers, responds to recalls, and sends digests to its neighbours.
    Watching,
}

impl Release {
    pub(in crate::core::membership) fn of(announcement: &SignedAnnouncement) -> Self {
        match announcement.watchers() {
            Some(_) => Self::Watching,
            None if announcement.refutes() => Self::Refuting,
            None => Self::Announcing,
        }
    }
}
