//! Messages on the gossip topic.

use serde_bytes::Bytes;

use crate::{
    announcement::{
        SignedAnnouncement, SignedLeave, UnverifiedAnnouncement, UnverifiedLeave, claimed_author,
    },
    error::DecodeError,
    limits::MAX_GOSSIP_LEN,
    network::NetworkTag,
    signed::SIGNATURE_LEN,
    suspicion::{SignedRetraction, SignedSuspicion, UnverifiedRetraction, UnverifiedSuspicion},
    wire,
};

/// A received gossip message, decoded but not yet verified.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum GossipMessage {
    /// The author is present.
    Announce(UnverifiedAnnouncement),
    /// The author is leaving.
    Leave(UnverifiedLeave),
    /// The author suspects that a peer has failed.
    Suspect(UnverifiedSuspicion),
    /// The author withdraws its suspicion of a peer.
    Retract(UnverifiedRetraction),
}

impl GossipMessage {
    /// Decodes at most [`MAX_GOSSIP_LEN`] bytes, and requires the shortest encoding of the
    /// envelope.
    ///
    /// Gossip deduplicates by content, and the envelope is unsigned. If padded varints were
    /// accepted, any peer could rebroadcast a statement once for each encoding of the variant
    /// number and the length. Padding is rejected before the statement is decoded.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message: wire::Gossip<'_> = wire::decode(bytes, MAX_GOSSIP_LEN, 4)?;
        let signed = message.signed();
        if bytes.len() > wire::VARIANT_LEN + wire::varint_len(signed.len()) + signed.len() {
            return Err(DecodeError::Padded);
        }
        Ok(match message {
            wire::Gossip::Announce(signed) => {
                Self::Announce(UnverifiedAnnouncement::decode(signed)?)
            }
            wire::Gossip::Leave(signed) => Self::Leave(UnverifiedLeave::decode(signed)?),
            wire::Gossip::Suspect(signed) => Self::Suspect(UnverifiedSuspicion::decode(signed)?),
            wire::Gossip::Retract(signed) => Self::Retract(UnverifiedRetraction::decode(signed)?),
        })
    }

    /// Returns the claimed author cheaply, or `None` if the message is too malformed to have one.
    ///
    /// The rest of the statement is not decoded, the signature is not verified, and the id may not
    /// be a valid key.
    pub fn claimed_author(bytes: &[u8]) -> Option<[u8; 32]> {
        let (envelope, _) = crate::portable::take_from_bytes::<wire::Gossip<'_>>(bytes).ok()?;
        claimed_author(envelope.signed())
    }

    /// Like [`Self::claimed_author`], for the network tag.
    pub fn claimed_tag(bytes: &[u8]) -> Option<NetworkTag> {
        let (envelope, _) = crate::portable::take_from_bytes::<wire::Gossip<'_>>(bytes).ok()?;
        if let wire::Gossip::Announce(signed) = envelope {
            return UnverifiedAnnouncement::claimed_tag(signed);
        }
        // A suspicion and a retraction begin with the fields of a leave.
        let body = envelope.signed().get(SIGNATURE_LEN..)?;
        let (wire::LeaveBody::V1(head), _) = crate::portable::take_from_bytes(body).ok()?;
        Some(NetworkTag(head.network_tag))
    }

    /// Encodes an `Announce` message.
    pub fn announce(signed: &SignedAnnouncement) -> Vec<u8> {
        wire::encode(&wire::Gossip::Announce(Bytes::new(signed.bytes())))
    }

    /// Encodes a `Leave` message.
    pub fn leave(signed: &SignedLeave) -> Vec<u8> {
        wire::encode(&wire::Gossip::Leave(Bytes::new(signed.bytes())))
    }

    /// Encodes a `Retract` message.
    pub fn retract(signed: &SignedRetraction) -> Vec<u8> {
        wire::encode(&wire::Gossip::Retract(Bytes::new(signed.bytes())))
    }

    /// Encodes a `Suspect` message.
    pub fn suspect(signed: &SignedSuspicion) -> Vec<u8> {
        wire::encode(&wire::Gossip::Suspect(Bytes::new(signed.bytes())))
    }
}
