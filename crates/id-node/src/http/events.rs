//! `/events`: a stream of membership events.
//!
//! The format is JSON Lines, or server-sent events if the client accepts them. A client can resume
//! after any event id that is still in the journal.

mod slots;

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{RawQuery, State},
    http::{
        HeaderMap, HeaderName, Method, StatusCode, Version,
        header::{ACCEPT, CONTENT_TYPE, HOST, ORIGIN},
    },
    response::{IntoResponse, Response},
};
use futures::stream;
use id_discovery::{Peer, PeerEvents, daemon::Responder};
use id_render::events::{EventLine, Healths};
use serde::Deserialize;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::slots::{Route, Slots};
use super::{ServerState, connections::Streaming};

/// Silence after which a heartbeat is sent. Origin: the HTML standard suggests 15 s; nginx closes
/// a stream after 60.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Delay before a browser reconnects, in milliseconds. Origin: events are due within a second, and
/// Chromium's default is 3 s.
const RETRY_MILLIS: u32 = 500;
/// The response header that turns off nginx's buffering.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// Request headers that proxies add.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];
/// Number of events kept for resuming. Origin: the capacity of a subscriber's queue; about 0.5 MB,
/// or 5 MB with the largest tags.
const MAX_KEPT: usize = 1024;

/// A ring buffer of recent events, shared by all streams.
#[derive(Debug)]
pub(super) struct Journal {
    /// Identifies the process run, so that ids from another run are not resumed.
    run: u32,
    kept: Mutex<Buffer>,
    /// The number of the newest event.
    newest: watch::Sender<u64>,
    slots: Slots,
}

#[derive(Debug, Default)]
struct Buffer {
    /// The number of events evicted so far.
    first: u64,
    lines: VecDeque<Arc<str>>,
}

/// An event of one peer, for its page.
#[derive(Debug, Deserialize)]
pub(super) struct PastEvent {
    pub(super) at: String,
    pub(super) event: String,
    pub(super) service: Option<String>,
    pub(super) health: Option<String>,
    node_id: String,
}

impl Default for Journal {
    fn default() -> Self {
        Self {
            run: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as u32),
            kept: Mutex::default(),
            newest: watch::Sender::new(0),
            slots: Slots::default(),
        }
    }
}

impl Journal {
    /// Records events until they end, and in a private network the changes of all services.
    pub(super) async fn follow(self: Arc<Self>, mut events: PeerEvents, node: Arc<Responder>) {
        let (mut view, has_services) = (node.view.clone(), node.network.is_private());
        drop(node);
        let (mut healths, mut own_seq) = (Healths::default(), None);
        view.mark_changed();
        loop {
            let host = tokio::select! {
                event = events.next() => {
                    let Some(event) = event else { return };
                    EventLine::of(&event, SystemTime::now()).into_iter().for_each(|it| self.push(it));
                    event.peer().cloned()
                }
                Ok(()) = view.changed(), if has_services => {
                    let own = view.borrow_and_update().own.clone();
                    (own_seq.replace(own.seq) != Some(own.seq)).then(|| Peer::new(own))
                }
            };
            if has_services && let Some(host) = host {
                let changes = EventLine::of_services(&host, &mut healths, SystemTime::now());
                changes.into_iter().for_each(|it| self.push(it));
            }
        }
    }

    /// Returns the number of the newest event.
    pub(super) fn newest(&self) -> u64 {
        *self.newest.borrow()
    }

    /// Returns the last `n` kept events of a peer, the newest first.
    pub(super) fn events_of(&self, node_id: &str, n: usize) -> Vec<PastEvent> {
        let lines = self.lock().lines.clone();
        let mentions = lines.iter().rev().filter(|line| line.contains(node_id));
        let events = mentions.flat_map(|line| serde_json::from_str::<PastEvent>(line));
        events.filter(|it| it.node_id == node_id).take(n).collect()
    }

    fn push(&self, event: EventLine) {
        let mut kept = self.lock();
        let number = kept.first + kept.lines.len() as u64 + 1;
        let line = self.line(number, event);
        kept.lines.push_back(line);
        if kept.lines.len() > MAX_KEPT {
            kept.lines.pop_front();
            kept.first += 1;
        }
        drop(kept);
        self.newest.send_replace(number);
    }

    fn line(&self, number: u64, mut event: EventLine) -> Arc<str> {
        event.id = Some(self.id(number));
        event.to_json().into()
    }

    fn id(&self, number: u64) -> String {
        format!("{:08x}-{number}", self.run)
    }

    /// Returns the number of the event with this id, or `None` if the stream cannot resume there.
    fn position_of(&self, id: &str) -> Option<u64> {
        let (run, number) = id.split_once('-')?;
        let number: u64 = number.parse().ok()?;
        let kept = self.lock();
        let is_known = (kept.first..=kept.first + kept.lines.len() as u64).contains(&number);
        (u32::from_str_radix(run, 16) == Ok(self.run) && is_known).then_some(number)
    }

    /// Returns the event after `number`, with its own number. If that event was evicted, returns a
    /// `missed` event instead.
    fn after(&self, number: u64) -> Option<(u64, Arc<str>)> {
        let kept = self.lock();
        match number.checked_sub(kept.first) {
            Some(index) => {
                kept.lines.get(usize::try_from(index).ok()?).map(|it| (number + 1, it.clone()))
            }
            None => {
                let missed = EventLine::missed(Some(kept.first - number), SystemTime::now());
                Some((kept.first, self.line(kept.first, missed)))
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The encoding of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    JsonLines,
    Sse,
}

impl Format {
    fn accepted_by(headers: &HeaderMap) -> Self {
        let accepts = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
        match accepts.is_some_and(|accepts| accepts.contains(Self::Sse.content_type())) {
            true => Self::Sse,
            false => Self::JsonLines,
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            Self::JsonLines => "application/x-ndjson",
            Self::Sse => "text/event-stream",
        }
    }

    /// Returns the bytes that keep a quiet stream open, and that clients ignore.
    ///
    /// JSON Lines has no comments, and an empty line breaks parsers, so the next line is indented.
    /// A stream can then end with a blank line, which direct clients are spared.
    fn heartbeat(self, route: Route) -> Option<&'static str> {
        match (self, route) {
            (Self::Sse, _) => Some(":\n\n"),
            (Self::JsonLines, Route::Proxied) => Some(" "),
            (Self::JsonLines, Route::Direct) => None,
        }
    }
}

/// A client's position in the journal.
struct Reader {
    journal: Arc<Journal>,
    newest: watch::Receiver<u64>,
    number: u64,
    /// The `start` or `missed` line that opens the stream.
    first: Option<Arc<str>>,
    format: Format,
    route: Route,
    heartbeat_interval: Duration,
    /// Cancelled on eviction, and when the server stops.
    end: CancellationToken,
    _slot: DropGuard,
}

impl Reader {
    /// Opens a stream after the event `last_seen`, or after the newest one.
    fn new(
        journal: Arc<Journal>,
        last_seen: Option<&str>,
        format: Format,
        route: Route,
        streaming: &Streaming,
    ) -> Self {
        let end = streaming.begin();
        let newest = journal.newest.subscribe();
        let now = *newest.borrow();
        let (number, first) = match last_seen.map_or(Some(now), |id| journal.position_of(id)) {
            Some(number) => {
                (number, journal.line(number, EventLine::new("start", SystemTime::now())))
            }
            None => (now, journal.line(now, EventLine::missed(None, SystemTime::now()))),
        };
        Self {
            _slot: journal.slots.take(route, streaming.client(), end.clone()),
            journal,
            newest,
            number,
            first: Some(first),
            format,
            route,
            heartbeat_interval: HEARTBEAT_INTERVAL,
            end,
        }
    }

    /// Returns the next chunk, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(first) = self.first.take() {
            let event = self.encode(&first);
            return Some(match self.format {
                Format::Sse => format!("retry: {RETRY_MILLIS}\n{event}").into(),
                Format::JsonLines => event.into(),
            });
        }
        let heartbeat = self.format.heartbeat(self.route);
        loop {
            if let Some((number, line)) = self.journal.after(self.number) {
                self.number = number;
                return Some(self.encode(&line).into());
            }
            tokio::select! {
                biased;
                () = self.end.cancelled() => return None,
                changed = self.newest.changed() => changed.ok()?,
                () = sleep(self.heartbeat_interval), if heartbeat.is_some() => {
                    return heartbeat.map(Bytes::from);
                }
            }
        }
    }

    fn encode(&self, line: &str) -> String {
        match self.format {
            Format::Sse => format!("id: {}\ndata: {line}\n\n", self.journal.id(self.number)),
            Format::JsonLines => format!("{line}\n"),
        }
    }
}

pub(super) async fn events(
    State(node): State<Arc<ServerState>>,
    Extension(streaming): Extension<Streaming>,
    method: Method,
    version: Version,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    if is_cross_origin(&headers) {
        return (StatusCode::FORBIDDEN, "cross-origin requests are not allowed\n").into_response();
    }
    let format = Format::accepted_by(&headers);
    let head = [(CONTENT_TYPE, format.content_type()), (X_ACCEL_BUFFERING, "no")];
    // A probe must not evict a listener.
    if method == Method::HEAD {
        let body = Body::from_stream(stream::empty::<Result<Bytes, Infallible>>());
        return (head, body).into_response();
    }
    let (last_seen, route) = (last_seen(&headers, query.as_deref()), route(version, &headers));
    let reader = Reader::new(node.journal.clone(), last_seen.as_deref(), format, route, &streaming);
    let chunks = stream::unfold(reader, |mut reader| async move {
        Some((Ok::<_, Infallible>(reader.next().await?), reader))
    });
    (head, Body::from_stream(chunks)).into_response()
}

/// Returns the id to resume after: the `Last-Event-ID` header, else `?after=ID`. A browser
/// reconnects with its original URL, so the header is the newer one.
fn last_seen(headers: &HeaderMap, query: Option<&str>) -> Option<String> {
    let sent = headers.get("last-event-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let asked = pairs.find(|(key, _)| key == "after").map(|(_, id)| id.into_owned());
    [sent, asked].into_iter().flatten().find(|id| !id.is_empty())
}

/// Returns the route of a request. Debian's nginx adds no header by default, but uses HTTP/1.0.
fn route(version: Version, headers: &HeaderMap) -> Route {
    let is_forwarded = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
    if is_forwarded || version < Version::HTTP_11 { Route::Proxied } else { Route::Direct }
}

/// Returns whether a browser sent the request from another origin. Such a page could not read the
/// response, but could occupy a stream.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let text = |value: Option<&axum::http::HeaderValue>| {
        value.and_then(|it| it.to_str().ok()).map(str::to_owned)
    };
    let site = text(headers.get("sec-fetch-site"));
    // The browser's verdict takes precedence, because a proxy may rewrite `Host`.
    if let Some(site) = site {
        return !["same-origin", "none"].contains(&site.as_str());
    }
    let (origin, host) = (text(headers.get(ORIGIN)), text(headers.get(HOST)));
    origin.is_some_and(|origin| {
        let authority = origin.split_once("://").map(|(_, authority)| authority.to_owned());
        authority.is_none() || authority != host
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missed() -> EventLine {
        EventLine::missed(Some(1), SystemTime::now())
    }

    fn numbers(journal: &Journal, mut from: u64) -> Vec<u64> {
        let mut numbers = Vec::new();
        while let Some((number, _)) = journal.after(from) {
            numbers.push(number);
            from = number;
        }
        numbers
    }

    #[test]
    fn reader_resumes_or_gets_missed_count() {
        let journal = Journal::default();
        (0..MAX_KEPT + 3).for_each(|_| journal.push(missed()));
        let n = MAX_KEPT as u64 + 3;
        assert_eq!(*journal.newest.borrow(), n);
        assert_eq!(numbers(&journal, n - 2), [n - 1, n]);
        let (number, line) = journal.after(1).unwrap();
        assert_eq!(number, 3);
        assert!(line.contains(r#""event":"missed","missed":2"#), "{line}");
        assert_eq!(journal.position_of(&journal.id(n)), Some(n));
        for unknown in [journal.id(1), journal.id(n + 1), "0-1".to_owned(), "x".to_owned()] {
            assert_eq!(journal.position_of(&unknown), None, "{unknown}");
        }
    }

    fn reader(journal: &Arc<Journal>, format: Format, route: Route) -> Reader {
        let reader = Reader::new(journal.clone(), None, format, route, &Streaming::default());
        Reader { heartbeat_interval: Duration::from_millis(1), ..reader }
    }

    async fn chunk(reader: &mut Reader) -> String {
        String::from_utf8(reader.next().await.unwrap().into()).unwrap()
    }

    #[tokio::test]
    async fn quiet_sse_stream_gets_comments() {
        let journal = Arc::default();
        let mut reader = reader(&journal, Format::Sse, Route::Direct);
        assert!(chunk(&mut reader).await.starts_with("retry: 500\nid: "));
        assert_eq!(chunk(&mut reader).await, ":\n\n");
        journal.push(missed());
        assert!(chunk(&mut reader).await.starts_with(&format!("id: {}\n", journal.id(1))));
    }

    #[tokio::test]
    async fn proxied_json_lines_stay_valid_with_heartbeats() {
        let journal = Arc::default();
        let mut reader = reader(&journal, Format::JsonLines, Route::Proxied);
        chunk(&mut reader).await;
        let padding = chunk(&mut reader).await + &chunk(&mut reader).await;
        assert_eq!(padding, "  ");
        journal.push(missed());
        let line = padding + &chunk(&mut reader).await;
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["missed"], 1);
    }

    #[test]
    fn only_proxied_json_lines_are_padded() {
        let forwarded = HeaderMap::from_iter([("via".parse().unwrap(), "1.1 a".parse().unwrap())]);
        for (version, headers, padding) in [
            (Version::HTTP_11, HeaderMap::new(), None),
            (Version::HTTP_10, HeaderMap::new(), Some(" ")),
            (Version::HTTP_11, forwarded, Some(" ")),
        ] {
            assert_eq!(Format::JsonLines.heartbeat(route(version, &headers)), padding);
        }
    }

    #[test]
    fn cross_origin_requests_are_detected() {
        let headers = |pairs: &[(&'static str, &str)]| {
            pairs
                .iter()
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect()
        };
        let own = [("host", "127.0.0.1:80"), ("origin", "http://127.0.0.1:80")];
        for (pairs, is_foreign) in [
            (&[("host", "127.0.0.1:80")][..], false),
            (&own[..], false),
            (&[("host", "127.0.0.1:80"), ("origin", "https://example.com")], true),
            (&[("host", "127.0.0.1:80"), ("origin", "null")], true),
            (&[("sec-fetch-site", "cross-site")], true),
            (&[("sec-fetch-site", "same-origin")], false),
            (&[("sec-fetch-site", "same-origin"), ("origin", "https://proxy.example")], false),
        ] {
            assert_eq!(is_cross_origin(&headers(pairs)), is_foreign, "{pairs:?}");
        }
    }
}
