//! The events that report changes of peers.

use crate::Peer;

/// A change in the membership of a network.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum PeerEvent {
    /// The peer is present: it has joined, or was present when the subscription started.
    Up(Peer),
    /// The peer has announced a different name, address, agent, blob count or tag.
    Changed(Peer),
    /// A neighbour of the peer suspects that it has failed. `Back` or `Lost` usually follows within
    /// seconds.
    Suspect(Peer),
    /// The peer was suspected or lost, and is present again. Also follows `Lost` or `Left` of a
    /// peer that this one has [replaced](crate::PeerState::Replaced).
    Back(Peer),
    /// The peer has left the network gracefully. It may follow `Lost`, if this node has learned of
    /// the leave only later.
    Left(Peer),
    /// The peer was removed from `peers` without leaving.
    /// [`Peer::state`] has the reason: the peer has failed or was revoked, or this node is cut off.
    Lost(Peer),
    /// This many events were dropped because the subscriber fell behind. Read
    /// `peers` to catch up.
    Missed(u64),
    /// Peers cannot connect to this node, because the application does not serve its protocols.
    Unreachable(RegisterError),
}

impl PeerEvent {
    /// Returns the stable lower-case name.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Up(_) => "up",
            Self::Changed(_) => "changed",
            Self::Suspect(_) => "suspect",
            Self::Back(_) => "back",
            Self::Left(_) => "left",
            Self::Lost(_) => "lost",
            Self::Missed(_) => "missed",
            Self::Unreachable(_) => "unreachable",
        }
    }

    /// Returns the event about `peer` that has this [name](Self::name), if there is one.
    pub fn from_name(name: &str, peer: Peer) -> Option<Self> {
        Some(match name {
            "up" => Self::Up(peer),
            "changed" => Self::Changed(peer),
            "suspect" => Self::Suspect(peer),
            "back" => Self::Back(peer),
            "left" => Self::Left(peer),
            "lost" => Self::Lost(peer),
            _ => return None,
        })
    }

    /// Returns the peer that the event is about.
    pub fn peer(&self) -> Option<&Peer> {
        match self {
            Self::Up(peer)
            | Self::Changed(peer)
            | Self::Suspect(peer)
            | Self::Back(peer)
            | Self::Left(peer)
            | Self::Lost(peer) => Some(peer),
            Self::Missed(_) | Self::Unreachable(_) => None,
        }
    }

    /// Replaces the peer that the event is about.
    #[doc(hidden)]
    pub fn map_peer(self, f: impl FnOnce(Peer) -> Peer) -> Self {
        match self {
            Self::Up(peer) => Self::Up(f(peer)),
            Self::Changed(peer) => Self::Changed(f(peer)),
            Self::Suspect(peer) => Self::Suspect(f(peer)),
            Self::Back(peer) => Self::Back(f(peer)),
            Self::Left(peer) => Self::Left(f(peer)),
            Self::Lost(peer) => Self::Lost(f(peer)),
            Self::Missed(_) | Self::Unreachable(_) => self,
        }
    }
}

/// An error serving the discovery protocols, which leaves the node unreachable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// Neither `register` nor `accept`
    /// was called.
    #[error("no router serves this node's protocols: call `register` with the endpoint's router")]
    Missing,
    /// The protocols are served already.
    #[error("this node's protocols are registered already")]
    Twice,
    /// The router belongs to another endpoint.
    #[error("the router belongs to another endpoint")]
    OtherEndpoint,
    /// The named protocol is no longer served: the router has stopped, another handler has replaced
    /// ours, or the `Connections` were dropped.
    #[error(
        "`{0}` is no longer served: the router has stopped or has another handler for it, or the result of `accept` was dropped"
    )]
    Gone(String),
}
