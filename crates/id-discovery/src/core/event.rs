//! The peers and events that applications see.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use id_proto::{
    PeerState, SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::membership::{Entry, TagState};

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
    /// peer that this one has [replaced](PeerState::Replaced).
    Back(Peer),
    /// The peer has left the network gracefully. It may follow `Lost`, if this node has learned of
    /// the leave only later.
    Left(Peer),
    /// The peer was removed from [`peers`](crate::Discovery::peers) without leaving.
    /// [`Peer::state`] has the reason: the peer has failed or was revoked, or this node is cut off.
    Lost(Peer),
    /// This many events were dropped because the subscriber fell behind. Read
    /// [`peers`](crate::Discovery::peers) to catch up.
    Missed(u64),
    /// Peers cannot connect to this node, because the application does not serve its protocols.
    Unreachable(RegisterError),
}

impl PeerEvent {
    /// Returns the peer that the event is about.
    pub(crate) fn subject(&self) -> Option<&Peer> {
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
}

/// A snapshot of a peer. Cheap to clone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Peer {
    /// The peer's id, which is enough to dial it: the table is an address lookup of the endpoint.
    pub id: PublicKey,
    entry: Arc<Entry>,
    state: PeerState,
    /// The time at which the peer went, since the Unix epoch.
    gone_since: Option<Duration>,
}

impl Peer {
    pub(crate) fn new(entry: Arc<Entry>) -> Self {
        Self { id: entry.node_id(), entry, state: PeerState::Here, gone_since: None }
    }

    pub(crate) fn in_state(self, state: PeerState, gone_since: Option<Duration>) -> Self {
        Self { state, gone_since, ..self }
    }

    pub(crate) fn entry(&self) -> &Arc<Entry> {
        &self.entry
    }

    /// Returns the peer's state as seen by this node.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Returns the local time at which the peer went, or `None` if it is present.
    pub fn gone_since(&self) -> Option<SystemTime> {
        self.gone_since.map(|since| UNIX_EPOCH + since)
    }

    /// Returns the announced name. It is untrusted and may contain control characters.
    pub fn name(&self) -> Option<&str> {
        self.entry.announcement.name.as_deref()
    }

    /// Returns the value of the tag `key`.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.entry.announcement.tag(key)
    }

    /// Returns all tags, sorted by key.
    pub fn tags(&self) -> Vec<(&str, &str)> {
        self.entry.announcement.tags()
    }

    /// Returns whether [`Self::tags`] are the peer's current and complete tags.
    ///
    /// Tags that [do not fit](id_proto::Tags::is_inline) into an announcement are fetched
    /// separately. A new peer appears once they have arrived, and a known one keeps its earlier tags
    /// until then. If they cannot be fetched, the peer has only a few short tags.
    pub fn has_all_tags(&self) -> bool {
        self.entry.tags == TagState::Complete
    }

    /// Returns the announced program name and version.
    pub fn agent(&self) -> &str {
        &self.entry.announcement.agent
    }

    /// Returns the announced addresses. They are not needed to dial the peer.
    pub fn addr(&self) -> EndpointAddr {
        self.entry.announcement.endpoint_addr()
    }

    /// Returns the peer's signed announcement.
    pub fn announcement(&self) -> &SignedAnnouncement {
        &self.entry.announcement
    }
}

/// An error serving the discovery protocols, which leaves the node unreachable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// Neither [`register`](crate::Discovery::register) nor [`accept`](crate::Discovery::accept)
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
    /// ours, or the [`Connections`](crate::Connections) were dropped.
    #[error(
        "`{0}` is no longer served: the router has stopped or has another handler for it, or the result of `accept` was dropped"
    )]
    Gone(String),
}
