//! Request handlers and static assets of the peers page.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Instant,
};

use super::{Context, Members, Services, full, query::Query};
use crate::http::{
    ServerState,
    documents::{listing_of, respond_with_page},
    expectation::Expectation,
};
use axum::{
    extract::{Path, RawQuery, State},
    http::{
        HeaderName, HeaderValue, StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use maud::Html;

/// The page's content security policy: same-origin resources only, nothing inline.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     frame-ancestors 'none'; base-uri 'none'; form-action 'self'";

/// Reports the render time to a browser's developer tools.
const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// Serves the whole page.
pub(in crate::http) async fn whole(
    State(node): State<Arc<ServerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    render_page(&node, Query::read(&query.unwrap_or_default()), |_, cx| full(cx)).await
}

/// Serves the polled fragment, or no content if the page already shows this version.
pub(in crate::http) async fn part(
    State(node): State<Arc<ServerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let query = Query::read(&query.unwrap_or_default());
    if query.version.as_ref().is_some_and(|it| *it == version(&node)) {
        return StatusCode::NO_CONTENT.into_response();
    }
    render_page(&node, query, |_, cx| super::part(cx)).await
}

/// Serves the page of one machine.
pub(in crate::http) async fn details(
    State(node): State<Arc<ServerState>>,
    Path(id): Path<String>,
) -> Response {
    /// Origin: a guess; half a screen.
    const N_EVENTS: usize = 20;
    let Ok(id) = id.parse::<id_proto::iroh_base::PublicKey>().map(|id| id.to_string()) else {
        return (StatusCode::NOT_FOUND, "invalid node id\n").into_response();
    };
    render_page(&node, Query::default(), move |node, cx| {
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

async fn render_page(
    node: &Arc<ServerState>,
    query: Query,
    render: impl FnOnce(&ServerState, &Context<'_>) -> Html + Send + 'static,
) -> Response {
    let started = Instant::now();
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
        let own = &responder.me.to_string();
        let hub_advice = responder.hub_fault();
        let cx = Context {
            document: &document,
            services: &Services::of(&document).with_errors(own, node.check_errors()),
            members: members.as_ref(),
            expectation,
            is_dht_silent: responder.channels.is_dht_silent(),
            standing: &responder.standing(),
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

/// The script for copying ids, pausing, announcing changes and keeping the focus.
pub(super) static SCRIPT: LazyLock<Asset> =
    LazyLock::new(|| Asset::new("peers", "js", JAVASCRIPT, include_bytes!("static/peers.js")));

/// <https://htmx.org> 4.0.2 (0BSD), which polls the table: the unmodified `dist/htmx.min.js` of
/// its npm package.
pub(super) static HTMX: LazyLock<Asset> = LazyLock::new(|| {
    Asset::new("htmx", "js", JAVASCRIPT, include_bytes!("static/htmx-4.0.2.min.js"))
});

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
    let all: [&'static Asset; 4] = [&STYLE, &SCRIPT, &HTMX, &ICON];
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
}

#[cfg(test)]
mod assets_tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn htmx_matches_upstream_hash() {
        // `sha256sum dist/htmx.min.js` of npm's htmx.org 4.0.2.
        const RELEASED: &str = "fd25ba3fe5e44768756f23862a6daa4f928192199a121e825e882e719bc8aabd";
        let hash = Sha256::digest(HTMX.bytes);
        let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, RELEASED);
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
