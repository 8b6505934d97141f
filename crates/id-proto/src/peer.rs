//! A peer, as one node knows it.

mod ip;

use std::{net::IpAddr, time::SystemTime};

use iroh_base::{EndpointAddr, PublicKey};

use crate::{PeerState, SignedAnnouncement};

/// A peer, as one node knows it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The peer's id.
    pub id: PublicKey,
    /// The peer's state as seen by the node.
    pub state: PeerState,
    announcement: SignedAnnouncement,
    gone_since: Option<SystemTime>,
    /// Returns the addresses of this machine, which this crate cannot read.
    own_ips: fn() -> Vec<IpAddr>,
}

impl Peer {
    /// Creates a present peer.
    pub fn new(announcement: SignedAnnouncement) -> Self {
        Self {
            id: announcement.node_id,
            state: PeerState::Here,
            announcement,
            gone_since: None,
            own_ips: Vec::new,
        }
    }

    /// Sets the peer's state, and the time at which it went.
    pub fn in_state(self, state: PeerState, gone_since: Option<SystemTime>) -> Self {
        Self { state, gone_since, ..self }
    }

    /// Returns the peer's state as seen by this node.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Returns the local time at which the peer went, or `None` if it is present.
    pub fn gone_since(&self) -> Option<SystemTime> {
        self.gone_since
    }

    /// Returns the announced name. It is untrusted and may contain control characters.
    pub fn name(&self) -> Option<&str> {
        self.announcement.name.as_deref()
    }

    /// Returns the value of the tag `key`.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.announcement.tag(key)
    }

    /// Returns all tags, sorted by key.
    pub fn tags(&self) -> Vec<(&str, &str)> {
        self.announcement.tags()
    }

    /// Returns whether [`Self::tags`] are the peer's current and complete tags.
    ///
    /// Tags that [do not fit](crate::Tags::is_inline) into an announcement are fetched
    /// separately. A new peer appears once they have arrived, and a known one keeps its earlier tags
    /// until then. If they cannot be fetched, the peer has only a few short tags.
    pub fn has_all_tags(&self) -> bool {
        self.announcement.missing_tags().is_none()
    }

    /// Returns the announced program name and version.
    pub fn agent(&self) -> &str {
        &self.announcement.agent
    }

    /// Returns the announced addresses. They are not needed to dial the peer.
    pub fn addr(&self) -> EndpointAddr {
        self.announcement.endpoint_addr()
    }

    /// Returns the peer's signed announcement.
    pub fn announcement(&self) -> &SignedAnnouncement {
        &self.announcement
    }
}
