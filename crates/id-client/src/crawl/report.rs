//! The result of a crawl.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{Peer, SignedAnnouncement, iroh_base::PublicKey};
use serde::{Deserialize, Serialize};

use crate::{
    AskError, FailKind,
    crawl::{
        dialled::{Dialled, FailStage},
        graph::Graph,
        limits::Limits,
    },
    transport::{PathKind, Route},
};

/// The result of a crawl, complete or not.
#[derive(Debug, Clone)]
pub struct CrawlReport {
    /// All peers found, sorted by node id.
    pub peers: Vec<CrawledPeer>,
    /// The reason why the crawl ended early; `None` if it is complete within its depth.
    pub stopped_by: Option<StopReason>,
    /// The crawl's duration.
    pub duration: Duration,
    /// The crawl's limits.
    pub limits: Limits,
    /// The graph of accepted entries, over indices into [`CrawlReport::peers`]. It has edges only
    /// if [`Limits::max_edges`] is positive.
    pub graph: Graph,
}

impl CrawlReport {
    /// Returns whether the crawl ran to completion, and [got a response](Self::failure).
    ///
    /// This does not check that the start nodes had complete tables. After running a
    /// [`Crawler`](crate::Crawler) directly, check that with
    /// [`Verdict::of_crawl`](crate::Verdict::of_crawl).
    pub fn is_complete(&self) -> bool {
        self.stopped_by.is_none() && self.failure().is_none()
    }

    /// Returns the error of the first failed peer if the whole crawl has failed, which means that
    /// no peer has responded, or that every response contained only invalid entries.
    pub fn failure(&self) -> Option<AskError> {
        let mut first = None;
        for peer in &self.peers {
            let error = match peer.status {
                PeerStatus::NotAsked => continue,
                PeerStatus::Failed => peer.error.clone()?,
                PeerStatus::Answered if peer.has_valid_entry() => return None,
                PeerStatus::Answered => RejectReason::into_error(*peer.rejected.keys().next()?),
            };
            first.get_or_insert(error);
        }
        first
    }

    /// Counts [`CrawlReport::peers`] by status.
    pub fn summary(&self) -> Summary {
        let count = |status| self.peers.iter().filter(|peer| peer.status == status).count();
        let (answered, failed) = (count(PeerStatus::Answered), count(PeerStatus::Failed));
        Summary {
            known: self.peers.len(),
            asked: answered + failed,
            answered,
            failed,
            not_asked: count(PeerStatus::NotAsked),
        }
    }
}

/// Peer counts by status: `known = asked + not_asked`, `asked = answered + failed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// Peers in the report.
    pub known: usize,
    /// Peers that were queried.
    pub asked: usize,
    /// Peers that sent a complete response.
    pub answered: usize,
    /// Peers whose request failed or was still in flight at the end.
    pub failed: usize,
    /// Peers beyond the depth limit, or still queued at the end.
    pub not_asked: usize,
}

/// A [peer](Self::peer) that a crawl has found, and the outcome of querying it.
#[derive(Debug, Clone)]
pub struct CrawledPeer {
    /// The peer's id.
    pub node_id: PublicKey,
    /// The peer's newest verified announcement. `None` for a seed that no response listed. It has
    /// all its tags, unless [no responder held them](SignedAnnouncement::missing_tags).
    pub announcement: Option<SignedAnnouncement>,
    /// The smallest age that any responder reported for the peer.
    pub age: Option<Duration>,
    /// The shortest time since a successful dial that any responder reported. Unverified.
    pub verified_age: Option<Duration>,
    /// The outcome of querying the peer.
    pub status: PeerStatus,
    /// The error, if the request failed.
    pub error: Option<AskError>,
    /// The stage at which the request failed, if it did.
    pub stage: Option<FailStage>,
    /// The addresses of the last dial and their outcomes; empty if the peer was not dialled.
    pub dialled: Box<[Dialled]>,
    /// The number of attempts. A transient failure is retried once.
    pub attempts: u8,
    /// Hops from the seeds; a seed has 0.
    pub depth: u32,
    /// The first eight other peers that listed this one, in order of arrival.
    pub via: Vec<PublicKey>,
    /// The connection's route, if one was established.
    pub route: Option<Route>,
    /// The number of rejected entries in the peer's response, by reason; the maximum over attempts.
    pub rejected: BTreeMap<RejectReason, u64>,
    /// A summary of the peer's response; `None` if it sent no page.
    pub told: Option<Told>,
}

/// A summary of the entries in a peer's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// The number of other peers listed; the maximum over attempts. Excludes rejected entries, but
    /// includes those dropped for lack of room, which may be unverified.
    #[serde(rename = "peers")]
    pub n_peers: u64,
    /// The outcomes of the peers that only this peer listed. `None` until the crawl has ended.
    pub alone: Option<Alone>,
}

/// The outcomes of the peers that only one responder listed, excluding seeds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alone {
    /// The number of such peers in the report.
    pub known: usize,
    /// The number that responded or failed before the crawl ended.
    pub asked: usize,
    /// The number that failed.
    pub failed: usize,
}

/// The minimum sample size for [`Alone::is_barren`].
///
/// Origin: a node allows the same number of failed dials for the entries of one introducer. Even an
/// honest table contains a few dead peers.
pub(super) const MIN_ASKED_ALONE: usize = 16;
/// The threshold for [`Alone::is_barren`], which requires that fewer than one in this many peers
/// respond. Origin: a guess. It is not zero responses, because a hostile peer can list one
/// responsive accomplice among its fabricated entries.
pub(super) const MAX_ANSWERED_SHARE: usize = 16;

impl Alone {
    /// Returns whether nearly all of these peers failed: at least 16 were queried, and fewer than
    /// one in 16 responded.
    ///
    /// Such peers may be fabricated, dead or unreachable from here; a crawl cannot tell which.
    pub fn is_barren(&self) -> bool {
        let n_answered = self.asked.saturating_sub(self.failed);
        self.asked >= MIN_ASKED_ALONE && n_answered.saturating_mul(MAX_ANSWERED_SHARE) < self.asked
    }
}

impl CrawledPeer {
    /// Returns the peer, unless it is a seed that no response listed. A crawl learns no states, so
    /// the peer counts as present.
    pub fn peer(&self) -> Option<Peer> {
        Some(Peer::new(self.announcement.clone()?).with_ages(self.age, self.verified_age))
    }

    pub(crate) fn has_valid_entry(&self) -> bool {
        self.announcement.is_some() || self.told.is_some_and(|it| it.n_peers > 0)
    }

    /// Returns the kind of path, if a connection was established.
    pub fn path(&self) -> Option<PathKind> {
        self.route.map(|route| route.path)
    }
}

/// The maximum length of [`CrawledPeer::via`]. Origin: if all n nodes list each other, the report
/// then stores 8n ids instead of n².
pub(super) const MAX_VIA: usize = 8;

/// The outcome of querying a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerStatus {
    /// The peer sent a complete response.
    Answered,
    /// The request failed. Entries received before the failure are in the report.
    Failed,
    /// The peer is beyond the depth limit, or the crawl ended first.
    #[default]
    NotAsked,
}

impl PeerStatus {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Failed => "failed",
            Self::NotAsked => "not_asked",
        }
    }
}

/// The reason why a crawl ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StopReason {
    /// More than [`Limits::max_peers`] peers were found. The peers within the limit were still
    /// queried.
    MaxPeers,
    /// [`Limits::timeout`] elapsed. Requests in flight fail with [`FailKind::Timeout`].
    Timeout,
    /// The caller ended the crawl, as on Ctrl-C in `id-cli`. Requests in flight fail with
    /// [`FailKind::Timeout`].
    Interrupted,
    /// No start node had a complete list; [`Target::list`](crate::Target::list) tells why. Only
    /// [`Target::crawl`](crate::Target::crawl) checks this.
    Incomplete,
}

impl StopReason {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MaxPeers => "max_peers",
            Self::Timeout => "timeout",
            Self::Interrupted => "interrupted",
            Self::Incomplete => "incomplete",
        }
    }
}

/// The reason why an entry of a response was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RejectReason {
    /// The entry cannot be decoded, or a field is out of bounds.
    Malformed,
    /// The entry or its announcement has an unknown version.
    UnknownVersion,
    /// The announcement is for another network.
    OtherNetwork,
    /// The timestamp is too far ahead of the local clock.
    FutureDated,
    /// The timestamp is too old for a live peer.
    Expired,
    /// The signature is invalid.
    BadSignature,
}

impl RejectReason {
    /// Returns the error for a response whose entries were all rejected for this reason.
    pub(crate) fn into_error(self) -> AskError {
        let (kind, cause) = match self {
            Self::OtherNetwork => (FailKind::NotMember, "the node has another topic or secret"),
            Self::FutureDated | Self::Expired => (FailKind::Protocol, "the clocks differ"),
            other => (FailKind::Protocol, other.as_str()),
        };
        AskError::new(kind, format_args!("no entry of the response is valid: {cause}"))
    }
}

impl RejectReason {
    /// All reasons.
    pub const ALL: &[Self] = &[
        Self::Malformed,
        Self::UnknownVersion,
        Self::OtherNetwork,
        Self::FutureDated,
        Self::Expired,
        Self::BadSignature,
    ];

    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::UnknownVersion => "unknown_version",
            Self::OtherNetwork => "other_network",
            Self::FutureDated => "future_dated",
            Self::Expired => "expired",
            Self::BadSignature => "bad_signature",
        }
    }
}
