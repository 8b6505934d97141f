//! Request handlers and static assets of the peers page.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Instant,
};

use super::{Context, Members, Services, doubts, full, query::Query};
use crate::http::{
    ServerState,
    documents::{listing_of, respond_with_page},
    expectation::Expectation,
    unavailable,
};
use axum::{
    extract::{Path, RawQuery, State},
    http::{
        HeaderName, HeaderValue, StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    },
    response::{IntoResponse, Redirect, Response},
};
use id_discovery::StandingState;
use maud::Html;

/// The page's content security policy: same-origin resources only, nothing inline.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     frame-ancestors 'none'; base-uri 'none'; form-action 'self'";

/// Reports the render time to a browser's developer tools.
const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// Serves a view.
pub(in crate::http) async fn whole(
    State(node): State<Arc<ServerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    render_page(&node, Query::read(&query.unwrap_or_default()), |_, cx| full(cx)).await
}

/// Redirects the page's path with a final slash.
pub(in crate::http) async fn without_slash(RawQuery(query): RawQuery) -> Redirect {
    Redirect::temporary(&Query::read(&query.unwrap_or_default()).url())
}

/// Serves the page of one machine.
pub(in crate::http) async fn details(
    State(node): State<Arc<ServerState>>,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    /// Origin: a guess; half a screen.
    const N_EVENTS: usize = 20;
    let Ok(id) = id.parse::<id_proto::iroh_base::PublicKey>().map(|id| id.to_string()) else {
        return (StatusCode::NOT_FOUND, "invalid node id\n").into_response();
    };
    let version = Query::read(&query.unwrap_or_default()).version;
    render_page(&node, Query { version, ..Query::default() }, move |node, cx| {
        super::details::page(cx, &id, &node.journal.events_of(&id, N_EVENTS))
    })
    .await
}

/// Serves a static asset.
pub(in crate::http) async fn asset(Path(name): Path<String>) -> Response {
    let Some(asset) = find(&name) else {
        return (StatusCode::NOT_FOUND, "no such file\n").into_response();
    };
    let headers = [(CONTENT_TYPE, asset.content_type), (CACHE_CONTROL, CACHE_FOREVER)];
    (headers, asset.bytes).into_response()
}

/// Returns a value that changes with everything that the page shows, and as its ages grow stale.
fn version(node: &ServerState) -> String {
    /// Origin: a guess; the smallest unit that a reader of "3m10s" would miss.
    const AGE_STEP_SECS: u64 = 10;
    let responder = node.responder();
    let (own, step) = (responder.view.borrow().own.seq, responder.clock.now().unix.as_secs());
    let roster = responder.roster().map_or(0, |it| it.size());
    let (events, standing) = (node.journal.newest(), responder.standing().state.as_str());
    let lacks_hub = u8::from(responder.hub_fault().is_some());
    let lacks_dht = u8::from(responder.channels.is_dht_silent());
    format!("{events}-{own}-{roster}-{standing}-{lacks_hub}{lacks_dht}-{}", step / AGE_STEP_SECS)
}

/// Responds with a page, or with no content if the query names its current version. Either tells the
/// script that the page is current, which only a node whose main loop responds can know.
async fn render_page(
    node: &Arc<ServerState>,
    query: Query,
    render: impl FnOnce(&ServerState, &Context<'_>) -> Html + Send + 'static,
) -> Response {
    let started = Instant::now();
    if !node.is_fixed && !node.is_alive().await {
        return unavailable("the node is unresponsive\n".to_owned());
    }
    if query.version.as_ref().is_some_and(|it| *it == version(node)) {
        return StatusCode::NO_CONTENT.into_response();
    }
    let mut response = respond_with_page(node, move |node| {
        // Read first, so that a change during the rendering causes another.
        let version = version(node);
        let responder = node.responder();
        let (view, now) = (responder.view.borrow().clone(), responder.clock.now().unix.as_secs());
        let members = responder.roster().map(|roster| Members { roster, now });
        let roster = members.as_ref().map(|it| (&it.roster, now));
        let expectation = Expectation::new(responder.network.is_private(), roster);
        let mut document = listing_of(node, &view);
        let absent = expectation.absent(&view, document.gone().iter().chain(&document.former));
        document.gone.get_or_insert_default().extend(absent);
        let standing = responder.standing();
        doubts::doubt_suspects(&mut document);
        let lacks_peers = matches!(
            standing.state,
            StandingState::Joining | StandingState::Isolated | StandingState::Revoked
        );
        if view.isolated && lacks_peers && !node.is_fixed {
            doubts::doubt_all(&mut document);
        }
        let own = &responder.me.to_string();
        let hub_advice = responder.hub_fault();
        let cx = Context {
            document: &document,
            services: &Services::of(&document).with_errors(own, node.check_errors()),
            members: members.as_ref(),
            expectation,
            is_dht_silent: responder.channels.is_dht_silent(),
            standing: &standing,
            is_cut_off: doubts::is_cut_off(&document, expectation, standing.state),
            hub_advice: hub_advice.as_deref(),
            own,
            query: &query,
            version: &version,
        };
        render(node, &cx).into_string().into_bytes()
    })
    .await;
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    let timing = format!("page;dur={:.1}", started.elapsed().as_secs_f64() * 1e3);
    headers.insert(SERVER_TIMING, HeaderValue::try_from(timing).expect("a number is ASCII"));
    response
}

/// Assets are cached indefinitely, because their names contain a content hash.
pub(super) const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

/// Length of the hash in an asset's name. Origin: a guess; it only has to differ between releases.
const N_HASH_DIGITS: usize = 16;

/// A static file, embedded in the binary.
#[derive(Debug)]
pub(super) struct Asset {
    stem: &'static str,
    extension: &'static str,
    hash: String,
    pub(super) content_type: &'static str,
    pub(super) bytes: &'static [u8],
}

/// The stylesheet.
pub(super) static STYLE: LazyLock<Asset> = LazyLock::new(|| {
    Asset::new("peers", "css", "text/css; charset=utf-8", include_bytes!("static/peers.css"))
});

/// The script that updates the page, shows its age, and copies ids.
pub(super) static SCRIPT: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("peers", "js", JAVASCRIPT, include_bytes!("static/peers.js")));

/// The favicon.
pub(super) static ICON: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("icon", "svg", "image/svg+xml", include_bytes!("static/icon.svg")));

const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

impl Asset {
    fn new(
        stem: &'static str,
        extension: &'static str,
        content_type: &'static str,
        bytes: &'static [u8],
    ) -> Self {
        let hash = blake3::hash(bytes).to_hex()[..N_HASH_DIGITS].to_owned();
        Self { stem, extension, hash, content_type, bytes }
    }
}

/// Formats the file name.
impl fmt::Display for Asset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.{}", self.stem, self.hash, self.extension)
    }
}

/// Returns the asset with this file name.
pub(super) fn find(name: &str) -> Option<&'static Asset> {
    let all: [&'static Asset; 3] = [&STYLE, &SCRIPT, &ICON];
    all.into_iter().find(|asset| asset.to_string() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_forbids_inline_and_foreign_resources() {
        assert!(!POLICY.contains("unsafe") && !POLICY.contains("http") && !POLICY.contains('*'));
        assert!(POLICY.starts_with("default-src 'none'"));
    }

    #[test]
    fn assets_are_found_by_hashed_name() {
        let name = STYLE.to_string();
        assert!(name.starts_with("peers-") && name.ends_with(".css"), "{name}");
        assert_eq!(find(&name).unwrap().bytes, STYLE.bytes);
        assert!(find("peers.css").is_none() && find("").is_none());
    }

    #[test]
    fn assets_load_no_foreign_resources() {
        for asset in [&*STYLE, &*SCRIPT, &*ICON] {
            let text = std::str::from_utf8(asset.bytes).unwrap();
            let text = text.replace("http://www.w3.org/2000/svg", "");
            assert!(!text.contains("http") && !text.contains("@import"), "{asset}");
        }
    }
}
