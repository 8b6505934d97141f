//! The interface between a crawl and the network.

use std::time::Duration;

use futures::{TryStreamExt, future::BoxFuture, stream::BoxStream};
use id_proto::{PeersPage, SignedAnnouncement};
use iroh::{EndpointAddr, TransportAddr, endpoint::Connection};

use crate::{
    AskError,
    client::{
        MAX_ENTRIES,
        snapshot::{TablePart, TableRequest},
    },
};

/// A way to request peer tables. [`crate::Client`] implements it over iroh.
pub trait Transport: Send + Sync + 'static {
    /// Dials `peer` and requests at most `max_entries` of its table.
    ///
    /// The stream yields one [`Reply::Connected`], optionally [`Reply::Paths`], and then pages. It
    /// ends after the last page or the first error. Dropping it cancels the request. The caller
    /// enforces deadlines.
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>>;

    /// Like [`Self::list_peers`], for transports that can serve the options of `request`. The
    /// default ignores them.
    #[doc(hidden)]
    fn table(
        &self,
        peer: EndpointAddr,
        _request: TableRequest,
    ) -> BoxStream<'static, Result<TablePart, AskError>> {
        Box::pin(self.list_peers(peer, MAX_ENTRIES).map_ok(TablePart::Reply))
    }

    /// Requests the [missing tags](SignedAnnouncement::missing_tags) of `announcements` from `peer`,
    /// and returns the announcements with the sets that it holds. The transport enforces a deadline.
    ///
    /// The default requests nothing.
    fn complete_tags(
        &self,
        _peer: EndpointAddr,
        announcements: Vec<SignedAnnouncement>,
    ) -> BoxFuture<'static, Vec<SignedAnnouncement>> {
        Box::pin(std::future::ready(announcements))
    }
}

/// One step of a response.
#[derive(Debug, Clone)]
pub enum Reply {
    /// The connection is established.
    Connected(Route),
    /// The peer's addresses on the connection's paths.
    Paths(Vec<TransportAddr>),
    /// The peer has proved the network's secret, so that its further entries may have the tags of
    /// earlier secrets.
    Vouched,
    /// An unverified page of the peer's table.
    Page(PeersPage),
}

/// The path of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// Whether the path is direct or relayed.
    pub path: PathKind,
    /// The round-trip time measured by QUIC.
    pub rtt: Duration,
}

impl Route {
    /// Returns the connection's current route, or `None` if it has no open path.
    pub fn of(connection: &Connection) -> Option<Self> {
        let paths = connection.paths();
        let selected = paths.iter().find(|path| path.is_selected());
        let path = selected.or_else(|| paths.iter().next())?;
        let kind = if path.is_relay() { PathKind::Relay } else { PathKind::Direct };
        Some(Self { path: kind, rtt: path.rtt() })
    }
}

/// The kind of a connection's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathKind {
    /// A direct path to the peer's address.
    Direct,
    /// A path through a relay server.
    Relay,
}

impl PathKind {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Relay => "relay",
        }
    }
}
