//! Accepts connections and bounds the resources that each can hold.

use std::{
    convert::Infallible,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    Extension, Router,
    body::{Bytes, HttpBody},
};
use hyper::{
    body::{Frame, SizeHint},
    server::conn::http1,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::OwnedSemaphorePermit,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Maximum concurrent connections; further ones wait in the backlog. Origin: a browser opens 6, and
/// there are a few users, a scraper and a probe.
const MAX_CONNECTIONS: usize = 64;
/// Maximum size of a request head, in bytes. Origin: hyper's minimum is 8 KiB; browsers send 1 KiB.
const MAX_HEAD_LEN: usize = 16 * 1024;
/// Maximum number of request headers. Origin: browsers send 20.
const MAX_HEADERS: usize = 64;
/// Timeout for reading a request head, and for idle connections. Origin: a scraper that polls every
/// 15 s can reconnect.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Age at which a connection is closed gracefully. Origin: a guess; a client that stops reading
/// holds its response in memory.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Time to finish a response after [`MAX_AGE`]. Origin: 5 MB at 1 Mbit/s.
const FINISH_TIMEOUT: Duration = Duration::from_secs(40);
/// Time to finish responses at shutdown. Origin: a shutdown takes at most 1.5 s.
const STOP_TIMEOUT: Duration = Duration::from_millis(300);
/// Pause after an accept error, such as running out of file descriptors. Origin: a guess.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Minimum interval between warnings about accept errors. Origin: a guess.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Serves connections until `stop` is cancelled.
pub(super) async fn serve(listener: TcpListener, router: Router, stop: CancellationToken) {
    let mut open = JoinSet::new();
    let mut warned: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_) = open.join_next() => {}
            accepted = listener.accept(), if open.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => {
                    open.spawn(serve_one(stream, router.clone(), stop.clone()));
                }
                Err(error) => {
                    if warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
                        warn!(%error, "can't accept HTTP connections");
                        warned = Some(Instant::now());
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop(listener);
    let all = async { while open.join_next().await.is_some() {} };
    // Dropping the set closes the remaining connections.
    let _ = timeout(STOP_TIMEOUT, all).await;
}

/// A flag that marks a connection's response as endless, exempting it from [`FINISH_TIMEOUT`].
#[derive(Debug, Clone, Default)]
pub(super) struct Streaming(Arc<AtomicBool>);

impl Streaming {
    pub(super) fn begin(&self) {
        self.0.store(true, Relaxed);
    }
}

async fn serve_one(stream: TcpStream, router: Router, stop: CancellationToken) {
    let streaming = Streaming::default();
    let service = TowerToHyperService::new(router.layer(Extension(streaming.clone())));
    let mut connection = pin!(builder().serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        served = &mut connection => {
            return served.unwrap_or_else(|error| debug!(%error, "an HTTP connection failed"));
        }
        () = stop.cancelled() => {}
        () = sleep(MAX_AGE) => {}
    }
    connection.as_mut().graceful_shutdown();
    if streaming.0.load(Relaxed) {
        tokio::select! {
            _ = &mut connection => return,
            () = stop.cancelled() => {}
        }
    }
    if timeout(FINISH_TIMEOUT, connection).await.is_err() {
        debug!("timed out sending an HTTP response");
    }
}

fn builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_LEN);
    builder
}

/// Size of a body frame. Origin: a guess; hyper polls the next once this one is being sent.
const FRAME_LEN: usize = 64 * 1024;

/// A response body that holds a semaphore permit until it is sent.
pub(super) struct PermitBody {
    rest: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl PermitBody {
    pub(super) fn new(whole: Bytes, permit: OwnedSemaphorePermit) -> Self {
        Self { rest: whole, _permit: permit }
    }
}

impl HttpBody for PermitBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let len = self.rest.len().min(FRAME_LEN);
        let frame = (len > 0).then(|| Ok(Frame::data(self.rest.split_to(len))));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
