//! Snapshots of peers.

use std::{collections::HashMap, time::SystemTime};

/// A snapshot of a peer.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Peer {
    /// The node id, used to connect.
    pub id: String,
    /// The announced name. Untrusted: escape it before printing to a terminal.
    pub name: Option<String>,
    /// The announced tags.
    pub tags: HashMap<String, String>,
    /// The announced program and version.
    pub agent: String,
    /// The state as seen by this node.
    pub state: PeerState,
    /// The best IP address for reaching a plain TCP service on the peer's host, if one is known.
    pub ip: Option<String>,
    /// The time at which the peer went, or `None` if it is present.
    pub gone_since: Option<SystemTime>,
}

/// A snapshot of this node's standing.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Standing {
    /// The stable name of the state.
    pub state: String,
    /// The reason, for people.
    pub cause: String,
    /// The next step, if one is needed.
    pub advice: Option<String>,
}

/// The state of a peer, as seen by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, uniffi::Enum)]
pub enum PeerState {
    /// The peer is present.
    Here,
    /// A neighbour of the peer suspects that it has failed.
    Suspected,
    /// This node has lost contact with all peers, and may itself be partitioned.
    OutOfReach,
    /// The peer disappeared without announcing its leave.
    Lost,
    /// The peer left gracefully.
    Left,
    /// The peer is gone, and a new identity has taken over its name.
    Replaced,
    /// An operator has revoked the peer, or this node's access lists exclude it.
    Revoked,
}

impl From<&id_discovery::Peer> for Peer {
    fn from(peer: &id_discovery::Peer) -> Self {
        let tags = peer.tags().into_iter();
        Self {
            id: peer.id.to_string(),
            name: peer.name().map(str::to_owned),
            tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            agent: peer.agent().to_owned(),
            state: peer.state().into(),
            ip: peer.ip().map(|ip| ip.to_string()),
            gone_since: peer.gone_since(),
        }
    }
}

impl From<id_discovery::Standing> for Standing {
    fn from(standing: id_discovery::Standing) -> Self {
        let id_discovery::Standing { state, cause, advice, .. } = standing;
        Self { state: state.as_str().into(), cause: cause.into(), advice: advice.map(Into::into) }
    }
}

impl From<id_discovery::PeerState> for PeerState {
    fn from(state: id_discovery::PeerState) -> Self {
        use id_discovery::PeerState as State;
        match state {
            State::Here => Self::Here,
            State::Suspected => Self::Suspected,
            State::OutOfReach => Self::OutOfReach,
            State::Left => Self::Left,
            State::Replaced => Self::Replaced,
            State::Revoked => Self::Revoked,
            _ => Self::Lost,
        }
    }
}

/// Returns the peers that are present.
pub(crate) fn listed(discovery: &id_discovery::Discovery) -> Vec<Peer> {
    discovery.peers().map(|peer| Peer::from(&peer)).collect()
}
