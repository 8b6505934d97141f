//! Queries in the DHT: the I/O of a [`Walk`], and what later queries reuse from it.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddrV4,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use mainline::Id;
use tokio::{
    sync::{OwnedMutexGuard, watch},
    time::{Instant, timeout_at},
};
use tracing::debug;

use super::{
    PublishError,
    krpc::{Reply, Request, Response, Server, Write},
    line::{Failures, Line},
    socket::Socket,
    walk::{Ask, Walk, is_same_host},
};

/// Maximum number of remembered nodes. Origin: the responders of some thirty walks.
const MAX_KNOWN: usize = 512;
/// Maximum number of targets whose holders are remembered. Origin: the slots of two polls.
const MAX_TARGETS: usize = 64;
/// How long a write may use the holders that a walk has found. Origin: a write follows its poll
/// within a minute, and tokens are valid for at least five.
const HOLDERS_LIFETIME: Duration = Duration::from_secs(60);

/// The state that a client's queries share.
#[derive(Debug)]
pub(super) struct Queries {
    socket: Socket,
    bootstrap: Vec<SocketAddrV4>,
    line: Line,
    /// The nodes that responded to their last request, oldest first. This replaces a routing table:
    /// a client's targets are few, and it asks for each several times.
    known: Mutex<VecDeque<Server>>,
    /// The recent targets, oldest first. A walk locks its target's entry.
    targets: Mutex<VecDeque<(Id, Arc<tokio::sync::Mutex<Holders>>)>>,
    pub(super) failures: watch::Sender<Failures>,
    started: Instant,
}

/// The nodes that store a target's value, with their write tokens.
#[derive(Debug, Default)]
struct Holders {
    tokens: Vec<(SocketAddrV4, Vec<u8>)>,
    until: Duration,
}

/// What a walk asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    pub(super) target: Id,
    /// [`Request::Get`] or [`Request::GetPeers`].
    pub(super) request: fn(Id) -> Request<'static>,
    /// The number of nodes to find.
    pub(super) n_wanted: usize,
}

impl Queries {
    pub(super) fn new(socket: Socket, bootstrap: Vec<SocketAddrV4>, line: Line) -> Self {
        Self {
            socket,
            bootstrap,
            line,
            known: Mutex::default(),
            targets: Mutex::default(),
            failures: watch::Sender::default(),
            started: Instant::now(),
        }
    }

    /// Returns the nodes that have responded, newest first.
    pub(super) fn known(&self) -> Vec<Server> {
        lock(&self.known).iter().rev().copied().collect()
    }

    /// Starts a walk, whose responses [`Query::next`] returns.
    pub(super) fn read(self: Arc<Self>, goal: Goal) -> Query {
        let holders = self.holders(goal.target).try_lock_owned().ok();
        Query::new(self, goal, holders)
    }

    /// Sends `write` to each holder of the target. Uses the result of a running or recent walk, if
    /// there is one.
    pub(super) async fn write(
        self: Arc<Self>,
        goal: Goal,
        write: Write,
    ) -> Result<(), PublishError> {
        let holders = self.holders(goal.target).lock_owned().await;
        let tokens = if holders.tokens.is_empty() || self.started.elapsed() >= holders.until {
            let mut query = Query::new(self.clone(), goal, Some(holders));
            while query.next().await.is_some() {}
            query.holders()
        } else {
            let tokens = holders.tokens.clone();
            drop(holders);
            tokens
        };
        let (mut sent, time) = (Vec::new(), self.line.request_timeout());
        for (to, token) in &tokens {
            sent.push(self.socket.request(*to, Request::Write { write: &write, token }, time));
        }
        let written = outcome(&join_all(sent).await);
        if matches!(written, Err(PublishError::Failed(_))) {
            // Tokens are bound to this machine's address, which may have changed.
            lock(&self.targets).retain(|(target, _)| *target != goal.target);
        }
        written
    }

    fn holders(&self, target: Id) -> Arc<tokio::sync::Mutex<Holders>> {
        let mut targets = lock(&self.targets);
        if let Some((_, holders)) = targets.iter().find(|(id, _)| *id == target) {
            return holders.clone();
        }
        if targets.len() >= MAX_TARGETS {
            targets.pop_front();
        }
        let holders = Arc::default();
        targets.push_back((target, Arc::clone(&holders)));
        holders
    }

    /// Records that the node at `addr` has responded with `id`, or has failed.
    fn remember(&self, addr: SocketAddrV4, id: Option<Id>) {
        let mut known = lock(&self.known);
        known.retain(|it| !is_same_host(it.addr, addr));
        known.extend(id.map(|id| Server { id, addr }));
        if known.len() > MAX_KNOWN {
            known.pop_front();
        }
    }
}

/// Returns the result of a write from the holders' replies.
fn outcome(replies: &[Option<Reply>]) -> Result<(), PublishError> {
    /// The error of BEP 44 for a sequence number below the stored one.
    const OUTDATED: i64 = 302;
    let n_stored = replies.iter().flatten().filter(|it| it.is_ok()).count();
    let n_outdated = replies.iter().flatten().filter(|it| **it == Err(OUTDATED)).count();
    let why = match replies.iter().flatten().find_map(|it| it.as_ref().err()) {
        _ if n_outdated > n_stored => return Err(PublishError::Outdated),
        _ if n_stored > 0 => return Ok(()),
        Some(code) => format!("the DHT nodes refused it with error {code}"),
        None => "no DHT node responded".to_owned(),
    };
    Err(PublishError::Failed(why))
}

/// A running walk.
pub(super) struct Query {
    queries: Arc<Queries>,
    goal: Goal,
    walk: Walk,
    open: FuturesUnordered<BoxFuture<'static, (Ask, Option<Reply>)>>,
    tokens: BTreeMap<SocketAddrV4, Vec<u8>>,
    /// Where the result goes, unless another walk to this target was running.
    result: Option<OwnedMutexGuard<Holders>>,
    n_queried: u32,
    n_responded: u32,
}

impl Query {
    fn new(queries: Arc<Queries>, goal: Goal, result: Option<OwnedMutexGuard<Holders>>) -> Self {
        let walk = Walk::new(goal.target, goal.n_wanted, queries.known(), &queries.bootstrap);
        let (open, tokens) = Default::default();
        Self { queries, goal, walk, open, tokens, result, n_queried: 0, n_responded: 0 }
    }

    /// Returns the next response, or `None` once, at the end of the walk.
    pub(super) async fn next(&mut self) -> Option<Response> {
        let (started, line) = (self.queries.started, self.queries.line);
        loop {
            let now = started.elapsed();
            self.walk.poll(now, now + line.slow_after()).into_iter().for_each(|it| self.send(it));
            if self.walk.is_done() {
                break;
            }
            let due = self.walk.next_due(now).unwrap_or(now + line.request_timeout());
            let Ok(next) = timeout_at(started + due, self.open.next()).await else { continue };
            let Some((ask, reply)) = next else { break };
            self.n_responded += u32::from(reply.is_some());
            let response = reply.and_then(Result::ok);
            self.queries.remember(ask.addr(), response.as_ref().map(|it| it.id));
            match (ask, response) {
                (_, None) => self.walk.on_failure(ask),
                (Ask::Bootstrap(_), Some(it)) => self.walk.on_response(ask, it.id, &it.nodes),
                (Ask::Server(addr), Some(it)) => {
                    self.walk.on_response(ask, it.id, &it.nodes);
                    self.tokens.extend(it.token.clone().map(|token| (addr, token)));
                    return Some(it);
                }
            }
        }
        self.end();
        None
    }

    fn send(&mut self, ask: Ask) {
        let (queries, goal) = (self.queries.clone(), self.goal);
        let request = match ask {
            // Not every bootstrap node implements BEP 44.
            Ask::Bootstrap(_) => Request::GetPeers(goal.target),
            Ask::Server(_) => (goal.request)(goal.target),
        };
        let time = queries.line.request_timeout();
        let reply = async move { (ask, queries.socket.request(ask.addr(), request, time).await) };
        self.open.push(reply.boxed());
        self.n_queried += 1;
    }

    fn end(&mut self) {
        let Self { n_queried, n_responded, .. } = *self;
        let (line, now) = (self.queries.line, self.queries.started.elapsed());
        debug!(n_queried, n_responded, "DHT query ended");
        self.queries.failures.send_modify(|it| it.on_query(line, n_queried, n_responded, now));
        if let Some(mut result) = self.result.take() {
            *result = Holders { tokens: self.holders(), until: now + HOLDERS_LIFETIME };
        }
    }

    fn holders(&self) -> Vec<(SocketAddrV4, Vec<u8>)> {
        let with_token = |addr| Some((addr, self.tokens.get(&addr)?.clone()));
        self.walk.holders().filter_map(with_token).collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
