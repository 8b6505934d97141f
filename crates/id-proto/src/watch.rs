//! The request `Watch`, whose response is a node's list and then its changes.
//!
//! The response is an endless sequence of runs of pages, whose items are [`WatchItem`]s. A run that
//! begins with the status is a snapshot. Any other has events, or is empty and shows that the node
//! is alive.

use serde::{Deserialize, Serialize};

use crate::{
    error::DecodeError,
    limits::MAX_RESPONSE_LEN,
    list_all::{bounded_tags, newest_tags},
    network::{MembershipProof, NetworkTag},
    wire,
};

/// A request for the peer list and all its later changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// Proofs made with the caller's other accepted secrets.
    pub more_proofs: Vec<MembershipProof>,
    #[serde(deserialize_with = "bounded_tags")]
    former: Vec<[u8; 16]>,
}

impl WatchRequest {
    /// Creates a request. `former` is as in
    /// [`ListAllPeersRequest::new`](crate::ListAllPeersRequest::new).
    pub fn new(
        proof: Option<MembershipProof>,
        more_proofs: Vec<MembershipProof>,
        former: impl IntoIterator<Item = NetworkTag>,
    ) -> Self {
        Self { proof, more_proofs, former: newest_tags(former) }
    }

    /// Returns the tags of the removed secrets whose announcements the caller accepts.
    pub fn former(&self) -> Vec<NetworkTag> {
        self.former.iter().copied().map(NetworkTag).collect()
    }
}

/// An item of the response to `Watch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WatchItem<'a> {
    /// An encoded [`StatusReport`](crate::StatusReport), which begins a snapshot.
    Status(#[serde(borrow, with = "serde_bytes")] &'a [u8]),
    /// A peer of a snapshot or of an event.
    Peer {
        /// The [name](crate::PeerEvent::name) of the event. It is empty in a snapshot.
        event: &'a str,
        /// The [name](crate::PeerState::as_str) of the peer's state.
        state: &'a str,
        /// The time since the peer departed, or zero if it is present.
        gone_for_ms: u64,
        /// The peer's signed announcement.
        #[serde(borrow, with = "serde_bytes")]
        announcement: &'a [u8],
        /// The [`TagSet`](crate::TagSet) whose digest the announcement signs. It is empty if there
        /// is none, or if the server lacks it.
        #[serde(borrow, with = "serde_bytes")]
        tags: &'a [u8],
    },
    /// The number of events that the server has dropped. A snapshot follows.
    Missed(u64),
}

impl<'a> WatchItem<'a> {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Decodes an item of a page. One of a later release is [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes, MAX_RESPONSE_LEN, 3)
    }
}
