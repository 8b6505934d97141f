//! Items of the response to `States`.

use std::time::Duration;

use serde_bytes::Bytes;

use crate::{
    announcement::{SignedAnnouncement, UnverifiedAnnouncement},
    error::{BadSignature, DecodeError},
    limits::MAX_STATED_LEN,
    query::{PeerEntry, millis},
    state::PeerState,
    wire,
};

/// A suspected or departed peer: an item of the response to
/// [`MetaRequest::States`](crate::MetaRequest::States).
#[derive(Debug, Clone)]
pub struct StatedPeer<A> {
    /// The responder's last table entry for the peer.
    pub entry: PeerEntry<A>,
    /// The peer's state at the responder.
    pub state: PeerState,
    /// The time since the peer departed, or zero if it is present.
    pub gone_for: Duration,
}

impl StatedPeer<SignedAnnouncement> {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        let entry = self.entry.encode();
        wire::encode(&wire::StatedPeer::V1(wire::StatedPeerV1 {
            entry: Bytes::new(&entry),
            state: self.state.as_str(),
            gone_for_ms: millis(self.gone_for),
        }))
    }
}

impl StatedPeer<UnverifiedAnnouncement> {
    /// Decodes a page item without verifying the announcement. Returns `None` if the state is
    /// unknown to this release.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, DecodeError> {
        let wire::StatedPeer::V1(v1) = wire::decode(bytes, MAX_STATED_LEN, 1)?;
        let entry = PeerEntry::decode(v1.entry)?;
        let gone_for = Duration::from_millis(v1.gone_for_ms);
        Ok(PeerState::from_name(v1.state).map(|state| Self { entry, state, gone_for }))
    }

    /// Checks the announcement's signature.
    pub fn verify(self) -> Result<StatedPeer<SignedAnnouncement>, BadSignature> {
        Ok(StatedPeer { entry: self.entry.verify()?, state: self.state, gone_for: self.gone_for })
    }
}
