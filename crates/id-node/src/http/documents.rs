//! Builds the peers document from the node's view, and serves its renderings.
//!
//! The format is that of `id-cli peers`. A peer's status is the result of the node's last dial, or
//! `not_asked` if it was never dialled. Signatures were verified on receipt.

mod permits;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::{Arc, LazyLock},
    time::{Duration, SystemTime},
};

use axum::{
    body::Body,
    extract::{RawQuery, State},
    http::{
        HeaderValue, StatusCode,
        header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    },
    response::{AppendHeaders, IntoResponse, Response},
};
use data_encoding::BASE64;
use id_client::{PeerStatus, internals::Graph};
use id_discovery::daemon::{
    PROBE_TIMEOUT,
    membership::{Entry, View},
    stated,
};
use id_proto::{Peer, TagError, TagFilter, iroh_base::PublicKey};
use id_render::{
    Document, Header, Row, Tool,
    model::{Crawl, LimitsInfo, SourceKind, millis},
};
use sha2::{Digest, Sha256};
use tokio::task::spawn_blocking;

pub(super) use self::permits::{Permit, Permits};
use super::{
    ServerState,
    connections::{PermitBody, busy, client},
};

/// Maximum number of documents being rendered or sent. Origin: it bounds memory, as the document of
/// a full table takes 60 MB.
pub(super) const MAX_DOCUMENTS: usize = 8;

/// The content security policy of the SVG, which allows only its inline style.
static SVG_POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let style = BASE64.encode(&Sha256::digest(id_render::svg::style()));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{style}'; frame-ancestors 'none'; base-uri 'none'"
    );
    HeaderValue::try_from(policy).expect("a policy is ASCII")
});

/// Serves the document described by `docs/peers.schema.json`.
pub(super) async fn json(
    State(node): State<Arc<ServerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let filters = match tag_filters(query.as_deref().unwrap_or_default()) {
        Ok(filters) => filters,
        Err(why) => return (StatusCode::BAD_REQUEST, format!("{why}\n")).into_response(),
    };
    respond(&node, "application/json", move |node| {
        let mut document = listing(node);
        document.retain(|peer| peer.matches(&filters));
        written(|out| id_render::json::render(&document, out))
    })
    .await
}

/// Parses the filters in a query such as `tag=role=db&tag=!old`.
fn tag_filters(query: &str) -> Result<Vec<TagFilter>, TagError> {
    let pairs = form_urlencoded::parse(query.as_bytes());
    pairs.filter(|(key, _)| key == "tag").map(|(_, filter)| filter.parse()).collect()
}

/// Serves the graph of introductions as SVG.
pub(super) async fn svg(State(node): State<Arc<ServerState>>) -> Response {
    let mut response = respond(&node, "image/svg+xml", |node| {
        let document = svg_document(node);
        written(|out| id_render::svg::render(&document, out))
    })
    .await;
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, SVG_POLICY.clone());
    response
}

/// Returns the document to draw. The SVG colours peers by status, so every peer that is up gets
/// `Answered`, even if this node could not dial it.
fn svg_document(node: &ServerState) -> Document {
    let mut document = listing(node);
    document.graph = Some(graph(&document.peers));
    let up = document.peers.iter_mut().filter(|peer| peer.is_up());
    up.for_each(|peer| peer.status = PeerStatus::Answered);
    document
}

/// Runs `render` on a blocking thread, so that it delays no other request, and responds with the
/// result.
pub(super) async fn respond(
    node: &Arc<ServerState>,
    content_type: &'static str,
    render: impl FnOnce(&ServerState) -> Vec<u8> + Send + 'static,
) -> Response {
    respond_with_headers(node, content_type, |node| (Vec::new(), render(node))).await
}

/// Like [`respond`], for a body with further headers.
pub(super) async fn respond_with_headers(
    node: &Arc<ServerState>,
    content_type: &'static str,
    render: impl FnOnce(&ServerState) -> (Vec<(&'static str, HeaderValue)>, Vec<u8>) + Send + 'static,
) -> Response {
    respond_within(&node.documents, node, content_type, render).await
}

/// Like [`respond`], for the page, which does not wait for the readers of other documents.
pub(super) async fn respond_with_page(
    node: &Arc<ServerState>,
    render: impl FnOnce(&ServerState) -> Vec<u8> + Send + 'static,
) -> Response {
    respond_within(&node.pages, node, "text/html; charset=utf-8", |node| (Vec::new(), render(node)))
        .await
}

async fn respond_within(
    permits: &Permits,
    node: &Arc<ServerState>,
    content_type: &'static str,
    render: impl FnOnce(&ServerState) -> (Vec<(&'static str, HeaderValue)>, Vec<u8>) + Send + 'static,
) -> Response {
    let Some(permit) = permits.acquire(client()).await else { return busy() };
    let node = node.clone();
    // The thread holds the permit, because it continues if the client disconnects.
    match spawn_blocking(move || (render(&node), permit)).await {
        Ok(((headers, rendered), permit)) => {
            let body = Body::new(PermitBody::new(rendered.into(), permit));
            ([(CONTENT_TYPE, content_type)], AppendHeaders(headers), body).into_response()
        }
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

pub(super) fn written(render: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Vec<u8> {
    let mut out = Vec::new();
    render(&mut out).expect("writing to a Vec cannot fail");
    out
}

const TOOL: Tool = Tool::new(env!("CARGO_PKG_NAME"), id_settings::VERSION);

/// Returns the node's current view as a document, with its tags and gone peers.
pub(in crate::http) fn listing(node: &ServerState) -> Document {
    let view = node.responder().view.borrow().clone();
    listing_of(node, &view)
}

/// Returns `view` as a document, with its tags and gone peers.
pub(in crate::http) fn listing_of(node: &ServerState, view: &View) -> Document {
    let responder = node.responder();
    let now = responder.clock.now().mono;
    let header = Header::new(TOOL, &responder.network, SystemTime::now());
    let (tree, routes) = (Introductions::of(view), responder.peer_routes());
    let row = |entry: &Arc<Entry>| {
        let mut row = row(entry, &tree, now);
        row.set_route(routes.get(&entry.node_id()).copied());
        row
    };
    let mut peers: Vec<Row> = view.entries.iter().map(row).collect();
    let own = own(view);
    let at = peers.partition_point(|peer| peer.node_id < own.node_id);
    peers.insert(at, own);
    let mut document = Document::new(header, crawl(node, now), peers, None);
    // A node is isolated only if its standing says so, whatever its dials have found.
    document.summary.isolated = Some(false);
    let stated = stated_peers(view, now);
    // An answered dial may be hours old, and must not keep a peer `here` that is out of reach.
    let unreached = stated.iter().filter(|it| !it.state.is_present()).map(|it| it.id.to_string());
    let unreached: BTreeSet<_> = unreached.collect();
    for row in document.peers.iter_mut().filter(|it| unreached.contains(&it.node_id)) {
        if row.status == PeerStatus::Answered {
            row.status = PeerStatus::NotAsked;
        }
    }
    document.set_states(&stated);
    document.mark_own(&view.own.node_id);
    document.choose_ips(&responder.routes.direct());
    if let Some(roster) = responder.roster() {
        let now = responder.clock.now().unix.as_secs();
        document.mark_unlisted(roster.members(now).map(|it| it.0));
        document.mark_churn(|id, name, state| roster.churn(id, name, state));
    }
    if let Some(doubt) = responder.doubt(view) {
        document.distrust(doubt.state);
    }
    document
}

/// Returns the suspected and gone peers of `view`.
pub(in crate::http) fn stated_peers(view: &View, now: Duration) -> Vec<Peer> {
    let wall = SystemTime::now();
    stated(view, now).map(|it| Peer::stated(it, wall)).collect()
}

fn crawl(node: &ServerState, now: Duration) -> Crawl {
    Crawl {
        // Peers come from gossip; the node's own dials show in their status.
        source: SourceKind::Gossip,
        depth: None,
        complete: true,
        stopped_by: None,
        duration_ms: millis(now),
        limits: LimitsInfo {
            max_peers: node.responder().max_entries,
            timeout_secs: PROBE_TIMEOUT.as_secs_f64(),
            concurrency: node.responder().max_probes,
        },
    }
}

fn own(view: &View) -> Row {
    Row {
        age_secs: Some(0.0),
        status: PeerStatus::Answered,
        depth: Some(0),
        ..Row::of(&Peer::new(view.own.clone()))
    }
}

fn row(entry: &Entry, tree: &Introductions<'_>, now: Duration) -> Row {
    let verified_age = entry.verified.map(|at| now.saturating_sub(at));
    let peer =
        Peer::new(entry.announcement.clone()).with_ages(Some(entry.heard.age(now)), verified_age);
    let (status, error) = match entry.last_dial() {
        None => (PeerStatus::NotAsked, None),
        Some(Ok(())) => (PeerStatus::Answered, None),
        Some(Err(kind)) => (PeerStatus::Failed, Some(kind.as_str().into())),
    };
    Row {
        status,
        error,
        depth: Some(tree.depth(entry)),
        via: vec![tree.by(entry).to_string()],
        ..Row::of(&peer)
    }
}

/// The tree of introductions, rooted at this node.
struct Introductions<'a> {
    view: &'a View,
    /// The length of each peer's chain of introducers.
    depths: BTreeMap<PublicKey, u32>,
}

impl<'a> Introductions<'a> {
    fn of(view: &'a View) -> Self {
        let mut tree = Self { view, depths: BTreeMap::from([(view.own.node_id, 0)]) };
        let mut introduced: BTreeMap<PublicKey, Vec<PublicKey>> = BTreeMap::new();
        for entry in &view.entries {
            introduced.entry(tree.by(entry)).or_default().push(entry.node_id());
        }
        let mut queue = VecDeque::from([view.own.node_id]);
        while let Some(by) = queue.pop_front() {
            let depth = tree.depths[&by] + 1;
            for peer in introduced.remove(&by).unwrap_or_default() {
                tree.depths.entry(peer).or_insert(depth);
                queue.push_back(peer);
            }
        }
        tree
    }

    fn depth(&self, entry: &Entry) -> u32 {
        // A peer has no depth if its introducer is gone, or if its chain of introducers is a cycle.
        self.depths.get(&entry.node_id()).copied().unwrap_or(1)
    }

    /// Returns a peer's introducer: this node, if the peer is a neighbour or introduced itself.
    fn by(&self, entry: &Entry) -> PublicKey {
        let is_near =
            entry.introducer == entry.node_id() || self.view.neighbours.contains(&entry.node_id());
        if is_near { self.view.own.node_id } else { entry.introducer }
    }
}

/// Returns an edge to each peer from its introducer, or from this node if the introducer is gone.
fn graph(peers: &[Row]) -> Graph {
    let positions: BTreeMap<&str, u32> =
        peers.iter().map(|peer| peer.node_id.as_str()).zip(0..).collect();
    let own = peers.iter().position(|peer| peer.depth == Some(0)).unwrap_or_default() as u32;
    let from = |peer: &Row| {
        let by = peer.via.first().and_then(|by| positions.get(by.as_str()).copied());
        by.filter(|_| peer.depth != Some(1)).unwrap_or(own)
    };
    let edges = peers.iter().zip(0..).map(|(peer, to)| (from(peer), to));
    Graph::new(peers.len(), edges)
}
