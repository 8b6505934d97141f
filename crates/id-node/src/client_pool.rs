//! The connections of a server, of which idle and stalled ones make room for new ones.
//!
//! The pool groups its connections by their [`Class`], and evicts from the largest group. A crowd of
//! idle clients thus displaces its own members, and no client that behaves differently.

use std::{
    any::Any,
    collections::BTreeMap,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// Time for which a client may be inactive before it can be evicted. A pool that is as large as the
/// listener's backlog drains that within this time. Origin: half of a Kubernetes probe's timeout.
const GRACE: Duration = Duration::from_millis(500);
/// Time after a response has first blocked, from which progress proves that the client reads.
/// Origin: the buffers of a client that does not read fill within a few round trips.
const FILL_TIME: Duration = Duration::from_millis(500);
/// Time for which that proof lasts. Origin: a window reopens in steps of 64 KiB or more, so this
/// allows for about 10 kB/s.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a write must be blocked before the client can lose a shared resource. Origin:
/// half of the time for which a request waits for one.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between searches for a victim, while a limit is exceeded. Origin: a guess.
pub(crate) const EVICTION_INTERVAL: Duration = Duration::from_millis(20);

/// The tasks that serve a listener's clients. Dropping the pool aborts them.
#[derive(Debug)]
pub(crate) struct ClientPool {
    max: usize,
    tasks: JoinSet<()>,
    open: Vec<Arc<Activity>>,
}

impl ClientPool {
    /// Creates a pool that evicts a client whenever it has more than `max`.
    pub(crate) fn new(max: usize) -> Self {
        Self { max, tasks: JoinSet::new(), open: Vec::new() }
    }

    /// Makes room for a client, and accepts it. Cancel safe.
    pub(crate) async fn accept(
        &mut self,
        listener: &TcpListener,
    ) -> io::Result<(TcpStream, SocketAddr)> {
        self.accept_from(listener.accept()).await
    }

    /// Like [`Self::accept`], for any listener.
    pub(crate) async fn accept_from<T>(&mut self, accept: impl Future<Output = T>) -> T {
        let mut accept = pin!(accept);
        loop {
            self.open.retain(|it| !it.closed.is_cancelled());
            let is_full = self.tasks.len() > self.max;
            if self.open.len() > self.max
                && let Some(victim) = victim(&self.open, Instant::now())
            {
                victim.evict();
            }
            tokio::select! {
                biased;
                Some(_) = self.tasks.join_next() => {}
                accepted = &mut accept, if !is_full => return accepted,
                () = sleep(EVICTION_INTERVAL), if is_full => {}
            }
        }
    }

    /// Spawns the task of a client, which must end on [`Activity::evicted`].
    pub(crate) fn spawn<S, F>(&mut self, stream: S, serve: impl FnOnce(Client<S>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let client = Client::new(stream);
        self.open.push(client.activity.clone());
        self.tasks.spawn(serve(client));
    }

    /// Waits until all tasks have ended.
    pub(crate) async fn join_all(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Returns the client of the largest class that has been inactive for the longest time, unless that
/// is shorter than [`GRACE`].
fn victim(open: &[Arc<Activity>], now: Instant) -> Option<&Activity> {
    let mut classes = BTreeMap::<_, Vec<_>>::new();
    for activity in open {
        let state = activity.lock();
        if state.n_exemptions == 0 {
            classes.entry(state.class(now)).or_default().push((state.since, activity));
        }
    }
    let members = classes.into_values().max_by_key(Vec::len)?;
    let (since, oldest) = members.into_iter().min_by_key(|(since, _)| *since)?;
    (now >= since + GRACE).then_some(&**oldest)
}

/// The behaviour of a client. Of two equally large classes, the later one loses a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// It reads a response slowly.
    Reading,
    /// It waits for a response.
    Served,
    /// It is idle after several requests.
    Reused,
    /// It is idle after its first request.
    UsedOnce,
    /// It has not completed a request.
    Silent,
    /// It does not read its response.
    Blocked,
}

/// The record of a client's progress.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    state: Mutex<State>,
    /// Cancelled on eviction, and when the connection is dropped.
    closed: CancellationToken,
}

#[derive(Debug)]
struct State {
    /// The time of the last request, response or write. Parts of a request do not count.
    since: Instant,
    n_requests: u8,
    is_served: bool,
    is_blocked: bool,
    /// The time at which the current response has first blocked.
    filled_at: Option<Instant>,
    n_exemptions: usize,
}

impl Default for State {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            n_requests: 0,
            is_served: false,
            is_blocked: false,
            filled_at: None,
            n_exemptions: 0,
        }
    }
}

impl State {
    fn class(&self, now: Instant) -> Class {
        let has_read = self.filled_at.is_some_and(|it| self.since >= it + FILL_TIME);
        match self.n_requests {
            _ if self.is_blocked && has_read && now < self.since + READ_TIMEOUT => Class::Reading,
            _ if self.is_blocked => Class::Blocked,
            _ if self.is_served => Class::Served,
            0 => Class::Silent,
            1 => Class::UsedOnce,
            _ => Class::Reused,
        }
    }

    fn on_write(&mut self, is_blocked: bool, now: Instant) {
        if is_blocked {
            self.filled_at.get_or_insert(now);
        }
        if !(std::mem::replace(&mut self.is_blocked, is_blocked) && is_blocked) {
            self.since = now;
        }
    }
}

impl Activity {
    /// Records a complete request.
    pub(crate) fn on_request(&self) {
        let mut state = self.lock();
        (state.n_requests, state.is_served) = (state.n_requests.saturating_add(1), true);
        if !state.is_blocked {
            (state.since, state.filled_at) = (Instant::now(), None);
        }
    }

    /// Records that the response is ready to be sent.
    pub(crate) fn on_response(&self) {
        let mut state = self.lock();
        state.is_served = false;
        if !state.is_blocked {
            state.since = Instant::now();
        }
    }

    /// Returns the time of the client's last progress, if it has stopped reading.
    pub(crate) fn stalled_since(&self) -> Option<Instant> {
        let (state, now) = (self.lock(), Instant::now());
        (state.class(now) == Class::Blocked && now >= state.since + STALL_TIMEOUT)
            .then_some(state.since)
    }

    /// Exempts the client from eviction by the pool, while it counts against a smaller limit.
    pub(crate) fn exempt(self: Arc<Self>) -> Exemption {
        self.lock().n_exemptions += 1;
        Exemption(self)
    }

    /// Makes the client's task close the connection.
    pub(crate) fn evict(&self) {
        self.closed.cancel();
    }

    /// Waits until the client is evicted. Cancel safe.
    pub(crate) async fn evicted(&self) {
        self.closed.cancelled().await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that keeps the pool from evicting a client.
#[derive(Debug)]
pub(crate) struct Exemption(Arc<Activity>);

impl Exemption {
    pub(crate) fn activity(&self) -> &Activity {
        &self.0
    }
}

impl Drop for Exemption {
    fn drop(&mut self) {
        self.0.lock().n_exemptions -= 1;
    }
}

/// A connection that records the progress of its writes.
#[derive(Debug)]
pub(crate) struct Client<S = TcpStream> {
    pub(crate) stream: S,
    pub(crate) activity: Arc<Activity>,
    has_small_buffer: bool,
}

impl<S> Client<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, activity: Arc::default(), has_small_buffer: false }
    }

    /// Shrinks the kernel's buffer for a client that holds a shared resource. A slow reader would
    /// otherwise show progress only after a megabyte.
    fn shrink_buffer(&mut self)
    where
        S: Any,
    {
        self.has_small_buffer = true;
        // Origin: one frame of a document. A failure only delays the proof of progress.
        #[cfg(target_os = "linux")]
        if let Some(tcp) = (&self.stream as &dyn Any).downcast_ref::<TcpStream>() {
            let _ = socket2::SockRef::from(tcp).set_tcp_notsent_lowat(64 << 10);
        }
    }
}

impl<S> Drop for Client<S> {
    fn drop(&mut self) {
        self.activity.closed.cancel();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Client<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Any + Unpin> AsyncWrite for Client<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Events are shorter, and the full buffer lets their reader fall further behind.
        let is_bulk = bufs.iter().any(|it| it.len() >= 32 << 10);
        if is_bulk && !self.has_small_buffer && self.activity.lock().n_exemptions > 0 {
            self.shrink_buffer();
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.activity.lock().on_write(written.is_pending(), Instant::now());
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
impl Activity {
    /// Returns the record of a client that has stopped reading.
    pub(crate) fn stalled() -> Arc<Self> {
        let activity = Arc::<Self>::default();
        activity.lock().on_write(true, Instant::now() - STALL_TIMEOUT);
        activity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn idle(n_requests: u8, since: Instant) -> Arc<Activity> {
        let state = Mutex::new(State { n_requests, since, ..State::default() });
        Arc::new(Activity { state, ..Activity::default() })
    }

    #[test]
    fn largest_class_loses_its_oldest_after_the_grace_period() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let open = [idle(5, at(0)), idle(0, at(1)), idle(1, at(3)), idle(1, at(2)), idle(1, at(4))];
        let chosen = |now| {
            let victim = victim(&open, now)?;
            open.iter().position(|it| std::ptr::eq(&**it, victim))
        };
        assert_eq!([at(2), at(2) + GRACE].map(chosen), [None, Some(3)]);
        let _exemption = open[3].clone().exempt();
        assert_eq!(chosen(at(9)), Some(2));
    }

    #[test]
    fn late_progress_distinguishes_a_slow_reader() {
        let (mut state, start) = (State::default(), Instant::now());
        let mut class_after_write = |at| {
            state.on_write(false, at);
            state.on_write(true, at);
            state.on_write(true, at + FILL_TIME);
            [at, at + READ_TIMEOUT].map(|now| state.class(now))
        };
        assert_eq!(class_after_write(start), [Class::Blocked; 2]);
        assert_eq!(class_after_write(start + FILL_TIME / 2), [Class::Blocked; 2]);
        assert_eq!(class_after_write(start + FILL_TIME), [Class::Reading, Class::Blocked]);
    }
}
