//! Events of a running crawl.

use id_proto::{PeerEntry, SignedAnnouncement, iroh_base::PublicKey};

use crate::{AskError, crawl::report::StopReason};

/// An event of a crawl. Events are delivered in order.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum CrawlEvent {
    /// A request to a peer has started.
    Dialing {
        /// The peer.
        peer: PublicKey,
        /// Hops from the seeds.
        depth: u32,
    },
    /// The first valid announcement of a peer has arrived. Emitted once for each peer; newer
    /// announcements appear only in the report.
    Found {
        /// The entry, with the responder's metadata.
        entry: PeerEntry<SignedAnnouncement>,
        /// The peer whose response contained the entry.
        via: PublicKey,
        /// Hops from the seeds.
        depth: u32,
    },
    /// A peer's response is complete.
    Answered {
        /// The peer.
        peer: PublicKey,
        /// The number of accepted entries.
        n_entries: usize,
    },
    /// A request failed transiently ([`crate::FailKind::is_transient`]), and is retried when no
    /// other peer is waiting. The entries received so far are kept.
    PutOff {
        /// The peer.
        peer: PublicKey,
        /// The failure.
        error: AskError,
    },
    /// A retry has started.
    AskedAgain {
        /// The peer.
        peer: PublicKey,
    },
    /// A request failed, and the peer's cached response replaces it ([`crate::internals::Use::IfItFails`]).
    /// [`CrawlEvent::Recalled`] follows.
    Missed {
        /// The peer.
        peer: PublicKey,
        /// The failure.
        error: AskError,
    },
    /// A peer's cached response was applied.
    Recalled {
        /// The peer.
        peer: PublicKey,
        /// The number of accepted entries.
        n_entries: usize,
    },
    /// A request failed, and is not retried.
    Failed {
        /// The peer.
        peer: PublicKey,
        /// The failure.
        error: AskError,
    },
    /// A peer that was not yet queried was evicted to make room for another.
    Displaced {
        /// The evicted peer.
        peer: PublicKey,
    },
    /// The crawl ends early. The peers found so far are kept.
    LimitHit(StopReason),
}
