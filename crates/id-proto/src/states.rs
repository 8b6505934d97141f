//! Which peers of a node aren't simply there, and since when.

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

/// A peer that is suspected or gone: an item of the answer to [`RpcRequest::States`](crate::RpcRequest::States).
#[derive(Debug, Clone)]
pub struct StatedPeer<A> {
    /// The last announcement that was heard of it, and how the responder knew it.
    pub entry: PeerEntry<A>,
    /// Where it is, as far as the responder knows.
    pub state: PeerState,
    /// For how long it is gone; zero for a peer that is there.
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
    /// Decodes an item of a page; the announcement's signature is not yet checked. `None` if this release doesn't know the
    /// state.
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
