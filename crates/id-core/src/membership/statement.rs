//! Decodes gossip messages into the statements that a membership handles.

use id_proto::{
    GossipMessage, Suspicion, UnverifiedAnnouncement, UnverifiedLeave, UnverifiedRetraction,
    UnverifiedSuspicion, iroh_base::PublicKey,
};

use super::Refusal;

/// A statement whose signature has not been checked.
#[derive(Debug)]
pub(super) enum Claim {
    Announcement(UnverifiedAnnouncement),
    Leave(UnverifiedLeave),
    Suspicion(UnverifiedSuspicion),
    Retraction(UnverifiedRetraction),
    /// A recall, and the statement that carries its signature.
    Recall(Recall, UnverifiedRetraction),
}

/// A request for a new announcement from one peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Recall {
    pub(super) by: PublicKey,
    pub(super) peer: PublicKey,
    /// The sequence number of the peer's last announcement that the author knows.
    pub(super) known_seq: u64,
}

impl Recall {
    /// On the wire, a recall is a retraction with this sequence number. It is lower than that of
    /// any suspicion, so releases that know no recalls withdraw nothing.
    pub(super) const WIRE_SEQ: u64 = 0;
}

impl Claim {
    pub(super) fn decode(message: &[u8]) -> Result<Self, Refusal> {
        #[cfg(test)]
        let decoded = super::decode_cache::decode(message);
        #[cfg(not(test))]
        let decoded = GossipMessage::decode(message);
        Ok(match decoded.map_err(|error| Refusal::from(&error))? {
            GossipMessage::Announce(it) => Self::Announcement(it),
            GossipMessage::Leave(it) => Self::Leave(it),
            GossipMessage::Suspect(it) => Self::Suspicion(it),
            GossipMessage::Retract(it) => match it.claimed().0 {
                Suspicion { seq: Recall::WIRE_SEQ, node_id: by, suspect, suspect_seq, .. } => {
                    Self::Recall(Recall { by, peer: suspect, known_seq: suspect_seq }, it)
                }
                _ => Self::Retraction(it),
            },
            _ => return Err(Refusal::UnknownVersion),
        })
    }
}
