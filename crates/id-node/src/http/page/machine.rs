//! The sanitized display fields of a live or gone peer.

use std::borrow::Cow;

use id_proto::{PeerState, services::Offer};
use id_render::{Row, sanitize, text::short_id};

use super::Context;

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
    /// Gone for a reason, such as a leave, a revocation or the churn of ephemeral members.
    Left,
}

impl<'a> Machine<'a> {
    pub(super) fn of(peer: &'a Row) -> Self {
        Self {
            node_id: &peer.node_id,
            name: name(peer.name.as_deref()),
            address: peer.address(),
            status: peer.shown_status(),
            kind: Kind::of(peer),
            seen: peer.seen(),
            is_hub: peer.is_hub(),
            services: services_of(peer),
            version: peer.shown_version().map(sanitize::text),
            tags_summary: peer.tags_summary().as_deref().map(sanitized),
            blob_count: peer.shown_blob_count(),
            addrs: peer.addrs.as_deref().unwrap_or_default(),
        }
    }

    /// Like [`Self::of`], and adds the services that are down because this host has departed.
    pub(super) fn with_services(cx: &Context<'_>, peer: &'a Row) -> Self {
        let mut machine = Self::of(peer);
        let missed = cx.services.missed_on(&peer.node_id).iter();
        machine.services.extend(missed.map(|it| (it.clone(), false)));
        machine
    }

    /// Returns the name, or else the short id.
    pub(super) fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(short_id(self.node_id))
    }
}

impl Kind {
    fn of(peer: &Row) -> Self {
        match peer.state() {
            _ if peer.is_up() => Self::Up,
            _ if !peer.is_gone() => Self::NotReached,
            Some(PeerState::OutOfReach) => Self::OutOfReach,
            _ if peer.is_missing() => Self::Missing,
            _ => Self::Left,
        }
    }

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

/// Returns each service of a peer, and whether it has no health check.
pub(super) fn services_of(peer: &Row) -> Vec<(Offer, bool)> {
    let marked = |offer: Offer| {
        let is_unchecked = peer.is_unchecked(&offer.name);
        (offer, is_unchecked)
    };
    peer.services().into_iter().map(marked).collect()
}

/// Returns the sanitized name, or `None` if it is blank.
pub(super) fn name(name: Option<&str>) -> Option<Cow<'_, str>> {
    name.filter(|name| !name.trim().is_empty()).map(sanitize::text)
}

/// Returns a version without its `+commit` suffix, which only the machine's own page shows.
pub(super) fn release(version: &str) -> &str {
    version.split_once('+').map_or(version, |it| it.0)
}

fn sanitized(text: &str) -> String {
    sanitize::text(text).into_owned()
}
