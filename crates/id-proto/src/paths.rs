//! The request `Paths`, and the items of its response.

use std::net::SocketAddr;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

use crate::{MembershipProof, error::DecodeError, wire};

/// The length of an item with an IPv6 address and the largest port.
const MAX_LEN: usize = 32 + 1 + 16 + 3;

/// A request for the addresses at which the server has reached its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathsRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// The address of the server's last direct connection with a peer, which need not announce it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerPath {
    /// The peer.
    pub peer: PublicKey,
    /// The peer's end of the connection.
    pub addr: SocketAddr,
}

impl PeerPath {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&(self.peer.as_bytes(), self.addr))
    }

    /// Decodes an item.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (id, addr) = wire::decode_exactly(bytes, MAX_LEN)?;
        let peer =
            PublicKey::from_bytes(&id).map_err(|_| DecodeError::OutOfBounds { field: "peer" })?;
        Ok(Self { peer, addr })
    }
}
