//! The sanitized display fields that live and gone peers have in common.

use std::borrow::Cow;

use id_proto::{PeerState, services::Offer};
use id_render::{Extras, GonePeer, Peer, sanitize, text::short_id};

use crate::http::expectation::ABSENT;

/// The status of a member that is not up, if the node does not know whether it is lost or has left.
pub(super) const GONE: &str = "gone";

/// A peer's fields for a table row and for the search.
#[derive(Debug)]
pub(super) struct Machine<'a> {
    pub(super) node_id: &'a str,
    /// The announced name, if any.
    pub(super) name: Option<Cow<'a, str>>,
    pub(super) address: Option<String>,
    pub(super) status: Cow<'static, str>,
    pub(super) kind: Kind,
    /// The time since its last sign of life.
    pub(super) seen: String,
    pub(super) is_hub: bool,
    /// Each service, and whether it has no health check.
    pub(super) services: Vec<(Offer, bool)>,
    pub(super) blob_count: Option<u64>,
    pub(super) version: Option<Cow<'a, str>>,
    /// All tags, for the search.
    pub(super) tags: Option<String>,
    /// The tags that a row shows.
    pub(super) tags_summary: Option<String>,
    /// All announced addresses, with ports.
    pub(super) addrs: &'a [String],
}

/// The category of a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Up,
    NotReached,
    /// Unknown, because this node is cut off.
    OutOfReach,
    /// Gone without a known reason, as after a crash.
    Missing,
    /// Gone for a reason, such as a leave or a revocation.
    Left,
}

impl<'a> Machine<'a> {
    pub(super) fn present(peer: &'a Peer, extras: &Extras) -> Self {
        Self {
            node_id: &peer.node_id,
            name: name(peer.name.as_deref()),
            address: extras.address_of(peer),
            status: peer.shown_status(extras),
            kind: if peer.is_up(extras) { Kind::Up } else { Kind::NotReached },
            seen: peer.seen(extras),
            is_hub: extras.is_hub(peer),
            services: services_of(peer, extras),
            version: peer.shown_version().map(sanitize::text),
            tags: extras.tags_text(peer).as_deref().map(sanitized),
            tags_summary: extras.tags_summary(peer).as_deref().map(sanitized),
            blob_count: peer.blob_count,
            addrs: peer.addrs.as_deref().unwrap_or_default(),
        }
    }

    pub(super) fn gone(peer: &'a GonePeer, extras: &Extras) -> Self {
        Self {
            node_id: &peer.node_id,
            name: name(peer.name.as_deref()),
            address: peer.shown_address(),
            status: if peer.state == ABSENT { GONE.into() } else { peer.presence().into() },
            kind: match peer.is_missing() {
                _ if peer.state == PeerState::OutOfReach.as_str() => Kind::OutOfReach,
                true => Kind::Missing,
                false => Kind::Left,
            },
            seen: peer.seen(extras),
            is_hub: peer.is_hub(),
            services: peer.services().into_iter().map(|it| (it, false)).collect(),
            version: peer.shown_version().map(sanitize::text),
            tags: peer.tags_text().as_deref().map(sanitized),
            tags_summary: peer.tags_summary().as_deref().map(sanitized),
            blob_count: None,
            addrs: &peer.addrs,
        }
    }

    /// Returns the name, or else the short id.
    pub(super) fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(short_id(self.node_id))
    }
}

impl Kind {
    /// Returns the CSS class of the status cell.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::NotReached | Self::OutOfReach => "not_reached",
            Self::Missing => "gone",
            Self::Left => "left",
        }
    }
}

/// Returns each service of a live peer, and whether it has no health check.
pub(super) fn services_of(peer: &Peer, extras: &Extras) -> Vec<(Offer, bool)> {
    let marked = |offer: Offer| {
        let is_unchecked = extras.is_unchecked(peer, &offer.name);
        (offer, is_unchecked)
    };
    extras.services_of(peer).into_iter().map(marked).collect()
}

/// Returns the sanitized name, or `None` if it is blank.
pub(super) fn name(name: Option<&str>) -> Option<Cow<'_, str>> {
    name.filter(|name| !name.trim().is_empty()).map(sanitize::text)
}

fn sanitized(text: &str) -> String {
    sanitize::text(text).into_owned()
}
