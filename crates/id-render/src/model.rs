//! The document: all that a format shows of a network's peers.
//!
//! Its structs mirror the JSON format field by field, and a test checks them against
//! `docs/peers.schema.json`. Unknown values are `None`. A field of the type `Option<Option<_>>` is
//! omitted from the JSON if it is `None`, and `null` if it is `Some(None)`.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
    time::{Duration, SystemTime},
};

use id_client::{
    CrawlReport, Depth, Limits, Peer, PeerList, PeerStatus, StandingState, StopReason, Verdict,
    id_proto::{
        Network, PeerEntry, SignedAnnouncement, Source,
        iroh_base::{PublicKey, TransportAddr},
    },
    internals::{Agreement, Alone, Graph, Told},
};
use serde::{Deserialize, Serialize};

use crate::{Handed, Row};

/// Version of the JSON format. Minor versions add fields; major versions break readers.
pub const FORMAT_VERSION: &str = "1.9";

/// The depth of an unlimited crawl, as on the command line.
const UNLIMITED_DEPTH: i64 = -1;

/// A snapshot of a network's peers. It serialises as the [JSON format](crate::json), and
/// deserialises from any of its minor versions.
#[derive(Debug, Clone)]
pub struct Document {
    /// The format version, time, tool and network.
    pub header: Header,
    /// The method and limits by which the peers were found.
    pub crawl: Crawl,
    /// Peer counts by status. [`Self::counts`] completes them.
    pub summary: Counts,
    /// The peers, sorted by node id.
    pub peers: Vec<Row>,
    /// The peers that are lost, have left or are out of reach, if a node was queried for them.
    pub gone: Option<Vec<Row>>,
    /// The replaced and revoked peers. They are not missing, so only detailed tables show them.
    pub former: Vec<Row>,
    /// Edges from each responder to the peers it listed, as indices into `peers`, if requested.
    pub graph: Option<Graph>,
    /// The comparison of the responders' views, if requested. It is unknown if edges are missing.
    pub agreement: Option<Option<Agreement>>,
    /// The result of importing the peers into a node, if requested. It is unknown if no peer was
    /// sent.
    pub discover: Option<Option<Handed>>,
}

/// The fields of a document that are known before the crawl starts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Header {
    /// The format version: [`FORMAT_VERSION`], unless the document was read.
    pub format_version: String,
    /// The creation time, in RFC 3339, UTC.
    pub generated_at: String,
    /// The program that wrote the document.
    pub tool: Tool,
    /// The network that the peers belong to.
    pub network: NetworkInfo,
    /// The id of the writing machine's node, if one runs in that network.
    #[serde(rename = "self", default)]
    pub own: Option<String>,
}

/// The program that wrote the document.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Tool {
    name: Cow<'static, str>,
    version: Cow<'static, str>,
}

/// The identity of a network.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NetworkInfo {
    /// The topic's name.
    #[serde(default)]
    pub topic: String,
    /// The network tag, as 32 hex digits.
    pub tag: String,
    /// Whether joining requires a secret.
    #[serde(default)]
    pub private: bool,
}

/// The method, limits and duration of a crawl.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Crawl {
    /// The source of the peers.
    pub source: SourceKind,
    /// The depth limit: `-1` if unlimited, `None` for gossip.
    pub depth: Option<i64>,
    /// Whether the crawl ran to its end, and its start node reported a complete list.
    pub complete: bool,
    /// The limit or interrupt that has stopped the crawl, if any.
    pub stopped_by: Option<StopReason>,
    /// The duration, in milliseconds.
    #[serde(default)]
    pub duration_ms: u64,
    /// The limits that applied.
    #[serde(default)]
    pub limits: LimitsInfo,
}

/// The source of a document's peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceKind {
    /// A crawl by RPC.
    Rpc,
    /// Announcements on the gossip topic.
    Gossip,
}

/// The limits of a crawl.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LimitsInfo {
    /// Maximum number of peers.
    pub max_peers: usize,
    /// Timeout of the whole crawl, in seconds.
    pub timeout_secs: f64,
    /// Maximum number of concurrent queries.
    pub concurrency: usize,
}

/// The `summary` of a document: `known = asked + not_asked`, `asked = answered + failed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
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
    pub rejected: BTreeMap<Cow<'static, str>, u64>,
    /// The number of peers that did not fail, including the writer if it is a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reachable: Option<usize>,
    /// Whether other peers are known, but none is reachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolated: Option<bool>,
    /// The number of peers that matched a filter, if any other was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selected: Option<usize>,
    /// The number of members that the list omits. Only saved documents have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omitted: Option<u64>,
    /// The standing of the source, if its list cannot be trusted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<String>,
}

impl Header {
    /// Creates the header of a document that `tool` writes at `now`.
    pub fn new(tool: Tool, network: &Network, now: SystemTime) -> Self {
        Self {
            format_version: FORMAT_VERSION.to_owned(),
            generated_at: generated_at(now),
            tool,
            network: network.into(),
            own: None,
        }
    }

    /// Sets the id of this machine's node.
    pub fn with_own(self, own: Option<PublicKey>) -> Self {
        Self { own: own.map(|it| it.to_string()), ..self }
    }
}

impl Tool {
    /// Describes a program by its name and version.
    pub const fn new(name: &'static str, version: &'static str) -> Self {
        Self { name: Cow::Borrowed(name), version: Cow::Borrowed(version) }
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
        let CrawlReport { limits, duration, .. } = report;
        let crawl = Crawl {
            depth: Some(depth_number(limits.max_depth)),
            complete: report.is_complete(),
            // Documents give only limits and interrupts as reasons.
            stopped_by: report.stopped_by.filter(|it| *it != StopReason::Incomplete),
            ..Crawl::new(SourceKind::Rpc, None, limits, *duration)
        };
        let graph = (limits.max_edges > 0).then(|| report.graph.clone());
        Self::new(header, crawl, report.peers.iter().map(Row::crawled).collect(), graph)
    }

    /// Builds a document from the list of `node`, as a crawl of depth 0 finds it.
    pub fn of_list(
        header: Header,
        list: &PeerList,
        node: &PublicKey,
        limits: &Limits,
        duration: Duration,
    ) -> Self {
        let mut document = Self::of_peers(header, &list.peers, node, limits, duration);
        document.set_gone(&list.gone);
        document.apply_verdict(&list.verdict);
        document
    }

    /// Builds a document from the present peers of `node`, as a crawl of depth 0 finds them. If they
    /// exceed the limit, the node itself is kept.
    pub fn of_peers(
        header: Header,
        peers: &[Peer],
        node: &PublicKey,
        limits: &Limits,
        duration: Duration,
    ) -> Self {
        let (node, max_peers) = (node.to_string(), limits.max_peers.get());
        let mut rows: Vec<_> = peers.iter().map(Row::of).collect();
        rows.sort_by(|a, b| (a.node_id != node, &a.node_id).cmp(&(b.node_id != node, &b.node_id)));
        rows.dedup_by(|a, b| a.node_id == b.node_id);
        let stopped_by = (rows.len() > max_peers).then_some(StopReason::MaxPeers);
        let n_peers = rows.len().saturating_sub(1) as u64;
        rows.truncate(max_peers);
        rows.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        let alone = Alone { known: rows.len().saturating_sub(1), asked: 0, failed: 0 };
        for row in &mut rows {
            if row.node_id == node {
                (row.status, row.attempts, row.depth) = (PeerStatus::Answered, 1, Some(0));
                row.told = Some(Told { n_peers, alone: Some(alone) });
            } else {
                (row.via, row.depth) = (vec![node.clone()], Some(1));
            }
        }
        let graph = (limits.max_edges > 0).then(|| {
            let from = rows.iter().position(|it| it.node_id == node).unwrap_or_default() as u32;
            let age = |row: &Row| row.age_secs.unwrap_or_default() as u32;
            Graph::with_ages(rows.len(), rows.iter().zip(0..).map(|(it, to)| ((from, to), age(it))))
        });
        let crawl = Crawl::new(SourceKind::Rpc, stopped_by, limits, duration);
        Self::new(header, Crawl { depth: Some(0), ..crawl }, rows, graph)
    }

    /// Builds a document from the announcements that a listener has received by gossip.
    pub fn of_gossip(
        header: Header,
        entries: &[PeerEntry<SignedAnnouncement>],
        stopped_by: Option<StopReason>,
        limits: &Limits,
        duration: Duration,
    ) -> Self {
        let row = |entry: &PeerEntry<SignedAnnouncement>| Row {
            via: match entry.source {
                Source::Told(by) => vec![by.to_string()],
                Source::Own | Source::Gossip => Vec::new(),
            },
            ..Row::of(&Peer::from(entry.clone()))
        };
        let mut peers: Vec<Row> = entries.iter().map(row).collect();
        peers.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        let graph = (limits.max_edges > 0).then(|| introducer_graph(&peers));
        Self::new(
            header,
            Crawl::new(SourceKind::Gossip, stopped_by, limits, duration),
            peers,
            graph,
        )
    }

    /// Builds a document from `peers`, which must be sorted by node id. `graph` refers to them by
    /// index.
    pub fn new(header: Header, crawl: Crawl, peers: Vec<Row>, graph: Option<Graph>) -> Self {
        debug_assert!(peers.is_sorted_by(|a, b| a.node_id < b.node_id), "edges are by position");
        Self {
            header,
            crawl,
            summary: Counts::of(&peers),
            peers,
            gone: None,
            former: Vec::new(),
            graph,
            agreement: None,
            discover: None,
        }
    }

    /// Marks the document as incomplete, unless `verdict` is complete.
    pub fn apply_verdict(&mut self, verdict: &Verdict) {
        self.crawl.complete &= verdict.is_complete();
        if let Some(standing) = verdict.standing() {
            self.distrust(standing.state);
        }
    }

    /// Marks the document as incomplete because of the `standing` of the node that has listed it.
    pub fn distrust(&mut self, standing: StandingState) {
        let Self { crawl, summary, .. } = self;
        (crawl.complete, summary.standing) = (false, Some(standing.as_str().to_owned()));
        match standing {
            StandingState::Joining => _ = crawl.stopped_by.get_or_insert(StopReason::Timeout),
            StandingState::Expired => {}
            _ => (summary.reachable, summary.isolated) = (Some(summary.known.min(1)), Some(true)),
        }
    }

    /// Marks this machine's node.
    pub fn mark_own(&mut self, own: &PublicKey) {
        self.header.own = Some(own.to_string());
        if let Some(at) = self.position(&own.to_string()) {
            self.peers[at].is_own = true;
        }
    }

    /// Marks the peers that are not on the network's roster.
    pub fn mark_unlisted<'a>(&mut self, members: impl Iterator<Item = &'a PublicKey>) {
        // Printing a key is much faster than parsing one, which checks that it is a curve point.
        let members: HashSet<_> = members.map(ToString::to_string).collect();
        for peer in &mut self.peers {
            peer.is_unlisted = !members.contains(&peer.node_id);
        }
    }

    /// Returns the index of a peer in [`Self::peers`].
    pub fn position(&self, node_id: &str) -> Option<usize> {
        self.peers.binary_search_by(|it| it.node_id.as_str().cmp(node_id)).ok()
    }

    /// Returns the summary with its reachability, which follows from the peers unless it is set.
    pub fn counts(&self) -> Counts {
        let Counts { known, failed, reachable, isolated, .. } = self.summary;
        let is_isolated = || {
            let mut others = self.peers.iter().filter(|it| it.depth != Some(0)).peekable();
            // A node may receive announcements from peers that the crawl cannot dial, for example
            // when their hub is down. Such a node is not isolated.
            others.peek().is_some()
                && others.all(|it| it.status == PeerStatus::Failed && !it.is_present())
        };
        Counts {
            reachable: Some(reachable.unwrap_or(known.saturating_sub(failed))),
            isolated: Some(isolated.unwrap_or_else(is_isolated)),
            ..self.summary.clone()
        }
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

    /// Returns the number of edges dropped because of the edge limit.
    pub fn n_edges_left_out(&self) -> u64 {
        self.graph.as_ref().map_or(0, Graph::n_left_out)
    }
}

/// Returns an edge from each introducer to the peer it introduced, if both are in `peers`.
fn introducer_graph(peers: &[Row]) -> Graph {
    let positions: BTreeMap<&str, u32> =
        peers.iter().map(|peer| peer.node_id.as_str()).zip(0..).collect();
    let edges = (0..).zip(peers).flat_map(|(to, peer)| {
        let from = peer.via.iter().filter_map(|id| positions.get(id.as_str()).copied());
        from.map(move |from| (from, to))
    });
    Graph::new(peers.len(), edges)
}

impl Crawl {
    fn new(
        source: SourceKind,
        stopped_by: Option<StopReason>,
        limits: &Limits,
        duration: Duration,
    ) -> Self {
        let limits = LimitsInfo {
            max_peers: limits.max_peers.get(),
            timeout_secs: secs(limits.timeout),
            concurrency: limits.concurrency.get(),
        };
        let (complete, duration_ms) = (stopped_by.is_none(), millis(duration));
        Self { source, depth: None, complete, stopped_by, duration_ms, limits }
    }
}

impl Counts {
    fn of(peers: &[Row]) -> Self {
        let mut summary = Self { known: peers.len(), ..Self::default() };
        for peer in peers {
            match peer.status {
                PeerStatus::Answered => summary.answered += 1,
                PeerStatus::Failed => summary.failed += 1,
                PeerStatus::NotAsked => summary.not_asked += 1,
            }
            for (reason, n) in &peer.rejected {
                *summary.rejected.entry(reason.clone()).or_default() += n;
            }
        }
        summary.asked = summary.answered + summary.failed;
        summary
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

/// Converts a duration to seconds, with three decimals.
pub(crate) fn secs(duration: Duration) -> f64 {
    thousandths(duration.as_secs_f64())
}

/// Rounds to three decimals.
pub fn thousandths(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use std::{num::NonZeroUsize, time::UNIX_EPOCH};

    use super::*;
    use crate::samples;

    #[test]
    fn node_that_hears_undialable_peers_is_not_isolated() {
        let mut document = samples::complete();
        let others = document.peers.iter_mut().filter(|peer| peer.depth != Some(0));
        others.for_each(|peer| peer.status = PeerStatus::Failed);
        assert_eq!(document.counts().isolated, Some(true));
        document.set_states(&[]);
        assert_eq!(document.counts().isolated, Some(false));
        document.distrust(StandingState::Isolated);
        assert_eq!(
            (document.counts().reachable, document.counts().isolated),
            (Some(1), Some(true))
        );
    }

    #[test]
    fn list_keeps_its_node_within_the_limit() {
        let mut peers = [1, 2, 3].map(|seed| Peer::new(samples::announcement(seed, None)));
        peers.sort_by_key(|it| it.id);
        let listed = |max_peers| {
            let max_peers = NonZeroUsize::new(max_peers).unwrap();
            let limits = Limits { max_peers, max_edges: 10, ..Limits::default() };
            let header = Header::new(Tool::default(), &Network::public(), UNIX_EPOCH);
            Document::of_peers(header, &peers, &peers[2].id, &limits, Duration::ZERO)
        };
        let (all, two) = (listed(3), listed(2));
        assert_eq!((all.crawl.complete, all.summary.answered, all.summary.not_asked), (true, 1, 2));
        assert_eq!((two.crawl.complete, two.crawl.stopped_by), (false, Some(StopReason::MaxPeers)));
        let [first, _, node] = peers.map(|it| it.id.to_string());
        assert_eq!(two.edges().collect::<Vec<_>>(), [(&*node, &*first)]);
        assert_eq!(two.peers[1].told.unwrap().n_peers, 2);
        assert!(two.peers.iter().all(Row::is_up));
    }
}
