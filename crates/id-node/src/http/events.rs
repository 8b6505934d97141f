//! `/events`: a stream of membership events.
//!
//! The format is JSON Lines, or server-sent events if the client accepts them. A client can resume
//! after any event id that is still in the journal.

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{RawQuery, State},
    http::{
        HeaderMap, StatusCode,
        header::{ACCEPT, CONTENT_TYPE, HOST, ORIGIN},
    },
    response::{IntoResponse, Response},
};
use futures::stream;
use id_discovery::{Peer, PeerEvent, PeerEvents};
use id_render::{
    model::{addr_text, generated_at},
    sanitize,
};
use serde::Serialize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{ServerState, connections::Streaming};

/// Maximum concurrent streams. Origin: leaves three quarters of the connections free.
const MAX_STREAMS: usize = 16;
/// Number of events kept for resuming. Origin: the capacity of a subscriber's queue; about 0.5 MB.
const MAX_KEPT: usize = 1024;
const FORMAT_VERSION: &str = "1.0";

/// A ring buffer of recent events, shared by all streams.
#[derive(Debug)]
pub(super) struct Journal {
    /// Identifies the process run, so that ids from another run are not resumed.
    run: u32,
    kept: Mutex<Buffer>,
    /// The number of the newest event.
    newest: watch::Sender<u64>,
    streams: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Buffer {
    /// The number of events evicted so far.
    first: u64,
    lines: VecDeque<Arc<str>>,
}

/// An event as JSON.
#[derive(Debug, Serialize)]
struct Line<'a> {
    id: String,
    at: String,
    event: &'static str,
    #[serde(flatten)]
    about: Option<About<'a>>,
    /// The number of missed events; `null` if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    missed: Option<Option<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    format_version: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct About<'a> {
    node_id: String,
    name: Option<&'a str>,
    state: &'static str,
    addrs: Vec<String>,
    agent: &'a str,
    tags: BTreeMap<&'a str, &'a str>,
}

impl Default for Journal {
    fn default() -> Self {
        Self {
            run: SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as u32),
            kept: Mutex::default(),
            newest: watch::Sender::new(0),
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
        }
    }
}

impl Journal {
    /// Records events until they end or the handle is dropped.
    pub(super) fn follow(self: &Arc<Self>, mut events: PeerEvents) -> AbortOnDropHandle<()> {
        let journal = self.clone();
        AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(event) = events.next().await {
                journal.record(&event);
            }
        }))
    }

    fn record(&self, event: &PeerEvent) {
        let (name, peer, missed) = match event {
            PeerEvent::Up(peer) => ("up", Some(peer), None),
            PeerEvent::Changed(peer) => ("changed", Some(peer), None),
            PeerEvent::Suspect(peer) => ("suspect", Some(peer), None),
            PeerEvent::Back(peer) => ("back", Some(peer), None),
            PeerEvent::Left(peer) => ("left", Some(peer), None),
            PeerEvent::Lost(peer) => ("lost", Some(peer), None),
            PeerEvent::Missed(n) => ("missed", None, Some(Some(*n))),
            _ => return,
        };
        let mut kept = self.lock();
        let number = kept.first + kept.lines.len() as u64 + 1;
        let line = self.line(number, name, peer.map(About::new), missed);
        kept.lines.push_back(line);
        if kept.lines.len() > MAX_KEPT {
            kept.lines.pop_front();
            kept.first += 1;
        }
        drop(kept);
        self.newest.send_replace(number);
    }

    fn line(
        &self,
        number: u64,
        event: &'static str,
        about: Option<About<'_>>,
        missed: Option<Option<u64>>,
    ) -> Arc<str> {
        let format_version = (event == "start").then_some(FORMAT_VERSION);
        let (id, at) = (self.id(number), generated_at(SystemTime::now()));
        let line = Line { id, at, event, about, missed, format_version };
        sanitize::json(&serde_json::to_string(&line).expect("plain fields encode")).as_ref().into()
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
                let missed = Some(Some(kept.first - number));
                Some((kept.first, self.line(kept.first, "missed", None, missed)))
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> About<'a> {
    fn new(peer: &'a Peer) -> Self {
        Self {
            node_id: peer.id.to_string(),
            name: peer.name(),
            state: peer.state().as_str(),
            addrs: peer.addr().addrs.iter().map(addr_text).collect(),
            agent: peer.agent(),
            tags: peer.tags().into_iter().collect(),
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
    is_sse: bool,
    stop: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Reader {
    /// Returns the next chunk, or `None` when the server stops.
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        let line = loop {
            if let Some(first) = self.first.take() {
                break first;
            }
            if let Some((number, line)) = self.journal.after(self.number) {
                self.number = number;
                break line;
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return None,
                changed = self.newest.changed() => changed.ok()?,
            }
        };
        let chunk = match self.is_sse {
            true => format!("id: {}\ndata: {line}\n\n", self.journal.id(self.number)),
            false => format!("{line}\n"),
        };
        Some((Ok(chunk.into()), self))
    }
}

pub(super) async fn events(
    State(node): State<Arc<ServerState>>,
    Extension(stop): Extension<CancellationToken>,
    Extension(streaming): Extension<Streaming>,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    if is_cross_origin(&headers) {
        return (StatusCode::FORBIDDEN, "cross-origin requests are not allowed\n").into_response();
    }
    let journal = node.journal.clone();
    let Ok(permit) = journal.streams.clone().try_acquire_owned() else {
        let why = format!("too many event streams: at most {MAX_STREAMS}\n");
        return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    };
    let newest = journal.newest.subscribe();
    let now = *newest.borrow();
    let (number, first) = match last_seen(&headers, query.as_deref()) {
        None => (now, journal.line(now, "start", None, None)),
        Some(id) => match journal.position_of(&id) {
            Some(number) => (number, journal.line(number, "start", None, None)),
            None => (now, journal.line(now, "missed", None, Some(None))),
        },
    };
    let accepts = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let is_sse = accepts.contains("text/event-stream");
    let content_type = if is_sse { "text/event-stream" } else { "application/x-ndjson" };
    streaming.begin();
    let first = Some(first);
    let reader = Reader { journal, newest, number, first, is_sse, stop, _permit: permit };
    let body = Body::from_stream(stream::unfold(reader, Reader::next));
    ([(CONTENT_TYPE, content_type)], body).into_response()
}

/// Returns the id to resume after: `?after=ID`, else the `Last-Event-ID` header.
fn last_seen(headers: &HeaderMap, query: Option<&str>) -> Option<String> {
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let asked = pairs.find(|(key, _)| key == "after").map(|(_, id)| id.into_owned());
    let sent = || headers.get("last-event-id")?.to_str().ok().map(str::to_owned);
    asked.or_else(sent).filter(|id| !id.is_empty())
}

/// Returns whether a browser sent the request from another origin. Such a page could not read the
/// response, but could occupy a stream.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let text = |value: Option<&axum::http::HeaderValue>| {
        value.and_then(|it| it.to_str().ok()).map(str::to_owned)
    };
    let site = text(headers.get("sec-fetch-site"));
    let is_elsewhere = site.is_some_and(|site| !["same-origin", "none"].contains(&site.as_str()));
    let (origin, host) = (text(headers.get(ORIGIN)), text(headers.get(HOST)));
    let is_foreign = origin.is_some_and(|origin| {
        let authority = origin.split_once("://").map(|(_, authority)| authority.to_owned());
        authority.is_none() || authority != host
    });
    is_elsewhere || is_foreign
}

#[cfg(test)]
mod tests {
    use super::*;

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
        (0..MAX_KEPT + 3).for_each(|_| journal.record(&PeerEvent::Missed(1)));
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
        ] {
            assert_eq!(is_cross_origin(&headers(pairs)), is_foreign, "{pairs:?}");
        }
    }
}
