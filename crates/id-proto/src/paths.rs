//! The requests `Paths` and `Routes`, and the items of their responses.

use std::{net::SocketAddr, time::Duration};

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

use crate::{MembershipProof, announcement::decode_key, error::DecodeError, wire};

/// The length of an item with an IPv6 address and the largest port.
const MAX_LEN: usize = 32 + 1 + 16 + 3;
/// The length of a route with the longest times.
const MAX_ROUTE_LEN: usize = 32 + 1 + 10 + 1 + 10;

/// A request for the addresses at which the server has reached its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathsRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// The address of the server's last direct connection with a peer. It may be absent from the peer's
/// announcement.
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

/// A request for the server's routes to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutesRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    ping: Option<[u8; 32]>,
}

impl RoutesRequest {
    /// Creates a request for all known routes. If `ping` is set, the server instead sends a request
    /// to that peer, and returns only the route which that request took.
    pub fn new(proof: Option<MembershipProof>, ping: Option<PublicKey>) -> Self {
        Self { proof, ping: ping.map(|it| *it.as_bytes()) }
    }

    /// Returns the peer to ping, if any.
    pub fn ping(&self) -> Result<Option<PublicKey>, DecodeError> {
        self.ping.map(|id| decode_key(&id, "ping")).transpose()
    }
}

/// The path on which the server reaches a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerRoute {
    /// The peer.
    pub peer: PublicKey,
    /// Whether the path needs no relay.
    pub is_direct: bool,
    /// The round-trip time measured by QUIC.
    pub rtt: Duration,
    /// For a ping, the time from the dial to the response.
    pub elapsed: Option<Duration>,
}

impl PeerRoute {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        wire::encode(&(
            self.peer.as_bytes(),
            self.is_direct,
            micros(self.rtt),
            self.elapsed.map(micros),
        ))
    }

    /// Decodes an item.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (id, is_direct, rtt, elapsed): (_, _, _, Option<_>) =
            wire::decode_exactly(bytes, MAX_ROUTE_LEN)?;
        let (rtt, elapsed) = (Duration::from_micros(rtt), elapsed.map(Duration::from_micros));
        Ok(Self { peer: decode_key(&id, "peer")?, is_direct, rtt, elapsed })
    }
}
