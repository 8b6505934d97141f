//! The inputs and outputs of the search.

use std::{net::SocketAddrV4, sync::Arc};

use id_core::View;
use id_proto::iroh_base::PublicKey;

use crate::bootstrap::dht::{Item, PublishError, line::Line, record::SlotId};

/// An input of the search.
#[derive(Debug, Clone)]
pub(in crate::bootstrap::dht) enum Event {
    /// The membership view changed.
    View(Arc<View>),
    /// The DHT returned an item of `slot`.
    Item { slot: SlotId, item: Item },
    /// A DHT node responded without an item.
    Empty,
    /// The DHT returned announcements of `minute`. Each port is a slot number.
    Announced { minute: u64, by: Vec<SocketAddrV4> },
    /// All queries of the poll have ended.
    PollEnded,
    /// A write to the `Connected` or `Isolated` slot ended.
    Published(Result<(), PublishError>),
    /// The line to the DHT was measured.
    Line(Line),
    /// The DHT has moved to other servers or was unreachable, or the clock was corrected. The
    /// current slots may lack this node's records.
    Moved,
    /// [`super::Search::next_due`] has passed.
    Tick,
}

/// An output of the search.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::bootstrap::dht) enum Effect {
    /// Starts a poll of these slots, which yields [`Event::Item`] and [`Event::PollEnded`]. At most
    /// one poll runs at a time.
    Poll(Vec<SlotId>),
    /// Adds a query for the announcements of `minute` to the poll. Yields [`Event::Announced`].
    FindAnnounced { minute: u64 },
    /// Adds a slot to the poll.
    ReadSlot(SlotId),
    /// Cancels the poll.
    CancelPoll,
    /// Publishes a record with these neighbours, cancelling a pending write to the same kind of
    /// slot. An announced slot is announced after the write.
    ///
    /// Only `Connected` and `Isolated` slots yield [`Event::Published`]. In the others, a DHT node
    /// reports success even if it keeps another record.
    Publish { slot: SlotId, seq: i64, neighbours: Vec<PublicKey> },
    /// Looks up the peer's addresses and joins it.
    ResolveAndJoin(PublicKey),
    /// Updates the status line.
    Report { state: String, severity: Severity },
}

/// The log level of a status line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::bootstrap::dht) enum Severity {
    /// Normal operation.
    Info,
    /// The DHT stopped responding. Reported once per outage.
    Warning,
}
