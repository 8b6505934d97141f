//! The document model. Its structs mirror the JSON format field by field.
//!
//! They are separate from the client's types, so that those can change without changing the output.
//! A test checks them against `docs/peers.schema.json`. Unknown values are `None`.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use id_client::{
    CrawlReport, CrawledPeer, Depth, FailStage, Graph, Limits, PeerStatus, Route, StopReason,
    id_proto::{
        Network, PeerEntry, SignedAnnouncement, Source as EntrySource,
        iroh_base::{PublicKey, TransportAddr},
    },
};
use serde::{Serialize, Serializer};

pub use crate::agreement::thousandths;
use crate::{agreement::Check, handed::HandedOver};

/// Version of the JSON format. Minor versions add fields; major versions break readers.
pub const FORMAT_VERSION: &str = "1.8";

/// The depth of an unlimited crawl, as on the command line.
const UNLIMITED_DEPTH: i64 = -1;

/// A snapshot of a network's peers.
#[derive(Debug, Clone, Serialize)]
pub struct Document {
    /// The format version, time, tool and network.
    #[serde(flatten)]
    pub header: Header,
    /// The method and limits by which the peers were found.
    pub crawl: Crawl,
    /// Peer counts by status.
    pub summary: Summary,
    /// The peers, sorted by node id.
    pub peers: Vec<Peer>,
    /// Edges from each responder to the peers it listed, as indices into `peers`, if requested.
    #[serde(skip)]
    pub graph: Option<Graph>,
    /// The comparison of the responders' views, if requested.
    #[serde(skip)]
    pub check: Check,
    /// The result of importing the peers into a node, if requested.
    #[serde(skip)]
    pub discover: HandedOver,
}

/// The edges, serialized as `[["from", "to"], …]`.
pub struct Edges<'a>(&'a Document);

/// The fields of a document that are known before the crawl starts.
#[derive(Debug, Clone, Serialize)]
pub struct Header {
    /// The format version: [`FORMAT_VERSION`].
    pub format_version: &'static str,
    /// The creation time, in RFC 3339, UTC.
    pub generated_at: String,
    /// The program that wrote the document.
    pub tool: Tool,
    /// The network that the peers belong to.
    pub network: NetworkInfo,
}

/// The program that wrote the document.
#[derive(Debug, Clone, Serialize)]
pub struct Tool {
    /// The program's name.
    pub name: &'static str,
    /// The program's version.
    pub version: &'static str,
}

/// The identity of a network.
#[derive(Debug, Clone, Serialize)]
pub struct NetworkInfo {
    /// The topic's name.
    pub topic: String,
    /// The network tag, as 32 hex digits.
    pub tag: String,
    /// Whether joining requires a secret.
    pub private: bool,
}

/// The method, limits and duration of a crawl.
#[derive(Debug, Clone, Serialize)]
pub struct Crawl {
    /// The source of the peers.
    pub source: SourceKind,
    /// The depth limit: `-1` if unlimited, `None` for gossip.
    pub depth: Option<i64>,
    /// Whether the crawl ran to its end, and its start node reported a complete list.
    pub complete: bool,
    /// The reason for stopping early, if any.
    pub stopped_by: Option<&'static str>,
    /// The duration, in milliseconds.
    pub duration_ms: u64,
    /// The limits that applied.
    pub limits: LimitsInfo,
}

/// The source of a document's peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceKind {
    /// A crawl by RPC.
    Rpc,
    /// Announcements on the gossip topic.
    Gossip,
}

/// The limits of a crawl.
#[derive(Debug, Clone, Serialize)]
pub struct LimitsInfo {
    /// Maximum number of peers.
    pub max_peers: usize,
    /// Timeout of the whole crawl, in seconds.
    pub timeout_secs: f64,
    /// Maximum number of concurrent queries.
    pub concurrency: usize,
}

/// Peer counts by status: `known = asked + not_asked`, `asked = answered + failed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// All peers.
    pub known: usize,
    /// Peers that were queried.
    pub asked: usize,
    /// Peers that responded.
    pub answered: usize,
    /// Peers whose query failed.
    pub failed: usize,
    /// Peers that were not queried.
    pub not_asked: usize,
    /// Entries in responses that failed validation, by reason.
    pub rejected: BTreeMap<&'static str, u64>,
}

/// The reachability of a document's peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Reach {
    /// The number of peers that did not fail, including the writer if it is a node.
    pub reachable: usize,
    /// Whether other peers are known, but none is reachable.
    pub isolated: bool,
}

/// A [`Summary`] and a [`Reach`], serialized as the JSON `summary` object.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Counts<'a> {
    #[serde(flatten)]
    pub(crate) summary: &'a Summary,
    #[serde(flatten)]
    pub(crate) reach: Reach,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) selected: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) omitted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) standing: Option<&'static str>,
}

/// The outcome of querying a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The peer responded.
    Answered,
    /// The connection or the query failed.
    Failed,
    /// The peer was not queried.
    NotAsked,
}

/// A peer, and the outcome of querying it.
#[derive(Debug, Clone, Serialize)]
pub struct Peer {
    /// The node id, as 64 hex digits.
    pub node_id: String,
    /// The announced name.
    pub name: Option<String>,
    /// The announced number of blobs.
    pub blob_count: Option<u64>,
    /// The announcement's timestamp by its author's clock, in Unix seconds.
    pub timestamp_secs: Option<u64>,
    /// Seconds since any responder last received news of the peer.
    pub age_secs: Option<f64>,
    /// The outcome of the query.
    pub status: Status,
    /// The error kind from `docs/reference/errors.md`, if the query failed.
    pub error: Option<&'static str>,
    /// A human-readable error message.
    pub error_message: Option<String>,
    /// The stage that failed: `connect` or `query`.
    pub error_stage: Option<&'static str>,
    /// The addresses dialled in the last attempt.
    pub dialled: Vec<Dialled>,
    /// The number of query attempts.
    pub attempts: u8,
    /// Hops from the crawl's start nodes.
    pub depth: Option<u32>,
    /// The ids of the nodes that listed this peer.
    pub via: Vec<String>,
    /// Whether an announcement with a valid signature was seen. Implies nothing about reachability.
    pub verified: bool,
    /// Seconds since the peer last answered a responder's dial, as reported by the responders.
    pub answered_dial_age_secs: Option<f64>,
    /// The announced addresses: `ip:port` or relay URLs.
    pub addrs: Option<Vec<String>>,
    /// The path of the connection: `direct` or `relay`.
    pub path: Option<&'static str>,
    /// The round-trip time on that path, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The announced agent string.
    pub agent: Option<String>,
    /// Entries in this peer's response that failed validation, by reason.
    pub rejected: BTreeMap<&'static str, u64>,
    /// Statistics of the peers that it listed, if it returned any.
    pub told: Option<Told>,
}

/// A dialled address and its outcome.
#[derive(Debug, Clone, Serialize)]
pub struct Dialled {
    /// The address: `ip:port` or a relay URL.
    pub addr: String,
    /// `carried`, `unknown`, or an error kind.
    pub outcome: &'static str,
}

/// Statistics of the peers that a responder listed.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Told {
    /// The number of peers listed.
    pub peers: u64,
    /// The peers that no other responder listed; `None` while the crawl is running.
    pub alone: Option<Alone>,
}

/// Counts of the peers that only one responder listed.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Alone {
    /// The number of such peers.
    pub known: usize,
    /// The number that were queried.
    pub asked: usize,
    /// The number whose query failed.
    pub failed: usize,
    /// Whether nearly all of a sufficient sample failed, which warrants a warning about the
    /// responder.
    #[serde(skip)]
    pub is_barren: bool,
}

/// The result of listening on the gossip topic.
#[derive(Debug)]
pub struct Heard<'a> {
    /// The announcements received.
    pub entries: Vec<PeerEntry<SignedAnnouncement>>,
    /// The reason for stopping early, if any.
    pub stopped_by: Option<StopReason>,
    /// The time spent listening.
    pub duration: Duration,
    /// The limits that applied.
    pub limits: &'a Limits,
}

impl Header {
    /// Creates the header of a document that `tool` writes at `now`.
    pub fn new(tool: Tool, network: &Network, now: SystemTime) -> Self {
        Self {
            format_version: FORMAT_VERSION,
            generated_at: generated_at(now),
            tool,
            network: network.into(),
        }
    }
}

impl From<&Network> for NetworkInfo {
    fn from(network: &Network) -> Self {
        let (topic, tag) = (network.topic().to_owned(), network.tag().to_string());
        Self { topic, tag, private: network.is_private() }
    }
}

impl Document {
    /// Builds a document from an RPC crawl.
    pub fn of_crawl(header: Header, report: &CrawlReport) -> Self {
        let crawl = Crawl {
            source: SourceKind::Rpc,
            depth: Some(depth_number(report.limits.max_depth)),
            complete: report.is_complete(),
            // `Incomplete` is not reported as a stop reason: documents list only limits and
            // interrupts there.
            stopped_by: report
                .stopped_by
                .filter(|it| *it != StopReason::Incomplete)
                .map(StopReason::as_str),
            duration_ms: millis(report.duration),
            limits: LimitsInfo::new(&report.limits),
        };
        let graph = (report.limits.max_edges > 0).then(|| report.graph.clone());
        Self::new(header, crawl, report.peers.iter().map(Peer::crawled).collect(), graph)
    }

    /// Builds a document from announcements received by gossip.
    pub fn of_gossip(header: Header, heard: &Heard<'_>) -> Self {
        let crawl = Crawl {
            source: SourceKind::Gossip,
            depth: None,
            complete: heard.stopped_by.is_none(),
            stopped_by: heard.stopped_by.map(StopReason::as_str),
            duration_ms: millis(heard.duration),
            limits: LimitsInfo::new(heard.limits),
        };
        let mut peers: Vec<Peer> = heard.entries.iter().map(Peer::heard).collect();
        peers.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        let graph = (heard.limits.max_edges > 0).then(|| introducer_graph(&peers));
        Self::new(header, crawl, peers, graph)
    }

    /// Builds a document from `peers`, which must be sorted by node id. `graph` refers to them by
    /// index.
    pub fn new(header: Header, crawl: Crawl, peers: Vec<Peer>, graph: Option<Graph>) -> Self {
        debug_assert!(peers.is_sorted_by(|a, b| a.node_id < b.node_id), "edges are by position");
        Self {
            header,
            crawl,
            summary: Summary::of(&peers),
            peers,
            graph,
            check: Check::NotWanted,
            discover: HandedOver::NotWanted,
        }
    }

    /// Returns the number of reachable peers, and whether the start nodes are isolated.
    pub fn reach(&self) -> Reach {
        let reachable = self.summary.known - self.summary.failed;
        let is_other = |peer: &&Peer| peer.depth != Some(0);
        let mut others = self.peers.iter().filter(is_other).peekable();
        let has_others = others.peek().is_some();
        Reach {
            reachable,
            isolated: has_others && others.all(|peer| peer.status == Status::Failed),
        }
    }

    /// Returns the JSON `summary` object.
    pub fn counts(&self) -> Counts<'_> {
        Counts {
            summary: &self.summary,
            reach: self.reach(),
            selected: None,
            standing: None,
            omitted: None,
        }
    }

    /// Returns the reachability for a node's own document. `isolated` is whether the node has no
    /// live neighbour.
    pub fn reach_of_node(&self, isolated: bool) -> Reach {
        match isolated {
            true => Reach { reachable: self.summary.known.min(1), isolated },
            false => Reach { isolated, ..self.reach() },
        }
    }

    /// Returns `other` with its peers and graph replaced.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn sample(other: Self, peers: Vec<Peer>, graph: Graph) -> Self {
        Self::new(other.header, other.crawl, peers, Some(graph))
    }

    /// Returns the edges as pairs of node ids.
    pub fn edges(&self) -> impl Iterator<Item = (&str, &str)> {
        let id = |position: u32| self.peers[position as usize].node_id.as_str();
        let edges = self.graph.iter().flat_map(Graph::edges);
        edges.map(move |(from, to)| (id(*from), id(*to)))
    }

    /// Returns the edges, each with the age in seconds of the responder's entry, if known.
    pub fn aged_edges(&self) -> impl Iterator<Item = (&str, &str, Option<u32>)> {
        let ages = self.edge_ages_secs().map_or(&[][..], |ages| ages).iter().copied().map(Some);
        let ages = ages.chain(std::iter::repeat(None));
        self.edges().zip(ages).map(|((from, to), age)| (from, to, age))
    }

    /// Returns the ages of the edges in the same order, if known.
    pub fn edge_ages_secs(&self) -> Option<&[u32]> {
        self.graph.as_ref()?.ages_secs()
    }

    /// Returns the edges for serialization, if they were requested.
    pub fn edges_json(&self) -> Option<Edges<'_>> {
        self.graph.as_ref().map(|_| Edges(self))
    }

    /// Returns the number of edges dropped because of the edge limit.
    pub fn n_edges_left_out(&self) -> u64 {
        self.graph.as_ref().map_or(0, Graph::n_left_out)
    }
}

impl Serialize for Edges<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.edges())
    }
}

/// Returns an edge from each introducer to the peer it introduced, if both are in `peers`.
fn introducer_graph(peers: &[Peer]) -> Graph {
    let positions: BTreeMap<&str, u32> =
        peers.iter().map(|peer| peer.node_id.as_str()).zip(0..).collect();
    let edges = (0..).zip(peers).flat_map(|(to, peer)| {
        let from = peer.via.iter().filter_map(|id| positions.get(id.as_str()).copied());
        from.map(move |from| (from, to))
    });
    Graph::new(peers.len(), edges)
}

impl LimitsInfo {
    fn new(limits: &Limits) -> Self {
        Self {
            max_peers: limits.max_peers.get(),
            timeout_secs: thousandths(limits.timeout.as_secs_f64()),
            concurrency: limits.concurrency.get(),
        }
    }
}

impl Summary {
    fn of(peers: &[Peer]) -> Self {
        let mut summary = Self { known: peers.len(), ..Self::default() };
        for peer in peers {
            match peer.status {
                Status::Answered => summary.answered += 1,
                Status::Failed => summary.failed += 1,
                Status::NotAsked => summary.not_asked += 1,
            }
            for (reason, n) in &peer.rejected {
                *summary.rejected.entry(reason).or_default() += n;
            }
        }
        summary.asked = summary.answered + summary.failed;
        summary
    }
}

impl Status {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Failed => "failed",
            Self::NotAsked => "not_asked",
        }
    }
}

impl Peer {
    /// Converts a peer from a crawl report.
    pub fn crawled(peer: &CrawledPeer) -> Self {
        let (status, error, error_message) = match &peer.status {
            PeerStatus::Answered => (Status::Answered, None, None),
            PeerStatus::NotAsked => (Status::NotAsked, None, None),
            PeerStatus::Failed { kind, message } => {
                (Status::Failed, Some(kind.as_str()), Some(message.clone()))
            }
        };
        Self {
            status,
            error,
            error_message,
            error_stage: peer.stage.map(FailStage::as_str),
            dialled: peer.dialled.iter().map(Dialled::of).collect(),
            attempts: peer.attempts,
            age_secs: peer.age.map(|age| thousandths(age.as_secs_f64())),
            answered_dial_age_secs: peer.verified_age.map(|age| thousandths(age.as_secs_f64())),
            depth: Some(peer.depth),
            via: peer.via.iter().map(PublicKey::to_string).collect(),
            rejected: peer.rejected.iter().map(|(reason, n)| (reason.as_str(), *n)).collect(),
            told: peer.told.map(Told::of),
            ..match &peer.announcement {
                Some(announcement) => Self::announced(announcement),
                None => Self::unknown(peer.node_id.to_string()),
            }
        }
        .routed(peer.route)
    }

    /// Sets the path and round-trip time from `route`.
    pub fn routed(self, route: Option<Route>) -> Self {
        Self {
            path: route.map(|route| route.path.as_str()),
            rtt_ms: route.map(|route| thousandths(route.rtt.as_secs_f64() * 1e3)),
            ..self
        }
    }

    /// Converts an entry received by gossip.
    fn heard(entry: &PeerEntry<SignedAnnouncement>) -> Self {
        Self {
            age_secs: Some(thousandths(entry.age.as_secs_f64())),
            answered_dial_age_secs: entry.verified_age.map(|age| thousandths(age.as_secs_f64())),
            via: match entry.source {
                EntrySource::Told(by) => vec![by.to_string()],
                EntrySource::Own | EntrySource::Gossip => Vec::new(),
            },
            ..Self::announced(&entry.announcement)
        }
    }

    /// Creates an unqueried peer from a verified announcement.
    pub fn announced(announcement: &SignedAnnouncement) -> Self {
        Self {
            name: announcement.name.clone(),
            blob_count: Some(announcement.blob_count),
            timestamp_secs: Some(announcement.timestamp_secs),
            verified: true,
            addrs: Some(announcement.addrs.iter().map(addr_text).collect()),
            agent: Some(announcement.agent.clone()),
            ..Self::unknown(announcement.node_id.to_string())
        }
    }

    pub(crate) fn unknown(node_id: String) -> Self {
        Self {
            node_id,
            name: None,
            blob_count: None,
            timestamp_secs: None,
            age_secs: None,
            status: Status::NotAsked,
            error: None,
            error_message: None,
            error_stage: None,
            dialled: Vec::new(),
            attempts: 0,
            depth: None,
            via: Vec::new(),
            verified: false,
            answered_dial_age_secs: None,
            addrs: None,
            path: None,
            rtt_ms: None,
            agent: None,
            rejected: BTreeMap::new(),
            told: None,
        }
    }
}

impl Dialled {
    fn of(dialled: &id_client::Dialled) -> Self {
        Self { addr: addr_text(&dialled.addr), outcome: dialled.outcome.as_str() }
    }
}

impl Told {
    fn of(told: id_client::Told) -> Self {
        let alone = |alone: id_client::Alone| Alone {
            known: alone.known,
            asked: alone.asked,
            failed: alone.failed,
            is_barren: alone.is_barren(),
        };
        Self { peers: told.n_peers, alone: told.alone.map(alone) }
    }
}

/// Formats a time as RFC 3339 in UTC, to the second.
pub fn generated_at(now: SystemTime) -> String {
    humantime::format_rfc3339_seconds(now).to_string()
}

fn depth_number(depth: Depth) -> i64 {
    match depth {
        Depth::Hops(hops) => hops.into(),
        Depth::Unlimited => UNLIMITED_DEPTH,
    }
}

/// Formats an address as `ip:port` or a relay URL.
pub fn addr_text(addr: &TransportAddr) -> String {
    match addr {
        TransportAddr::Relay(url) => url.to_string(),
        TransportAddr::Ip(addr) => addr.to_string(),
        other => other.to_string(),
    }
}

/// Converts a duration to whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
