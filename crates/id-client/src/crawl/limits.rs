//! Resource limits of a crawl. All are finite by default.

use std::{num::NonZeroUsize, time::Duration};

/// The maximum number of slow dials that continue without a concurrency slot.
///
/// Origin: a crawl of 2,000 peers of which 40 % are dead; each pending dial takes 20 kB.
pub(super) const MAX_PARKED: usize = 1024;

/// The maximum number of attempts for a peer. Only transient failures
/// ([`crate::FailKind::is_transient`]) are retried, when no other peer is waiting.
///
/// Origin: a guess; a request that fails twice, a second apart, usually fails again.
pub(super) const MAX_ATTEMPTS: u8 = 2;

/// The maximum number of queued retries. Further transient failures are final.
///
/// Origin: as [`MAX_PARKED`]; each stores one bit for each known peer.
pub(super) const MAX_PUT_OFF: usize = 1024;

/// The bounds of one crawl.
///
/// `Limits { max_depth: 2.into(), ..Limits::default() }`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum distance from the seeds at which peers are queried. Default: 1, the seeds and
    /// the peers that they list.
    pub max_depth: Depth,
    /// The maximum number of known peers, including seeds. Default: 1000.
    ///
    /// At the limit, the crawl still queries the known peers, and ends with
    /// [`crate::StopReason::MaxPeers`]. A new peer then evicts an unqueried one whose introducer
    /// has a larger share, so that no seed can crowd out the others. With more seeds than this, no
    /// peer is queried.
    pub max_peers: NonZeroUsize,
    /// The number of concurrent requests. Default: 64.
    ///
    /// Up to 1,024 slow dials continue in addition, so that unreachable peers do not delay
    /// the others.
    ///
    /// Origin: 16 saturate two cores when every peer responds immediately; more help when some do
    /// not.
    pub concurrency: NonZeroUsize,
    /// The timeout of the whole crawl. Default: 30 s.
    pub timeout: Duration,
    /// The timeout for one peer, from the dial to the end of its response. Default: 10 s.
    ///
    /// Origin: a table of 65,536 entries takes seconds on a slow link.
    pub ask_timeout: Duration,
    /// The timeout for connecting to one peer, within [`Limits::ask_timeout`]. Default: 5 s.
    ///
    /// A crawl that waits for nothing else [gives up sooner](crate::Crawler::patient), unless this
    /// is longer than the default.
    ///
    /// Origin: it allows for a node that is stalled for seconds; iroh gives up on a dead address
    /// after 30 s.
    pub connect_timeout: Duration,
    /// The maximum number of edges in the report's graph. Default: 0.
    ///
    /// A full mesh has n² edges; each takes 8 bytes during the crawl and 12 in the report. Edges
    /// beyond the limit are only counted.
    pub max_edges: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_depth: Depth::Hops(1),
            max_peers: NonZeroUsize::new(1000).expect("not zero"),
            concurrency: NonZeroUsize::new(64).expect("not zero"),
            timeout: Duration::from_secs(30),
            ask_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            max_edges: 0,
        }
    }
}

/// The maximum distance from the seeds at which a crawl queries peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Queries peers up to this many hops away. Peers one hop further are listed, but not queried.
    Hops(u32),
    /// Queries every peer found.
    ///
    /// Deeper levels do not wait for slow dials and retries. A late response may therefore leave
    /// some depths too large, but does not change which peers are found.
    Unlimited,
}

impl Depth {
    /// Returns whether a peer `hops` away is queried.
    pub fn includes(self, hops: u32) -> bool {
        match self {
            Self::Hops(max) => hops <= max,
            Self::Unlimited => true,
        }
    }
}

impl From<u32> for Depth {
    fn from(hops: u32) -> Self {
        Self::Hops(hops)
    }
}
