//! A node's list and its changes, across interruptions of the connection.
//!
//! This module reconnects, and [`tracker`] turns each new snapshot into events.

#[cfg(test)]
mod tests;
mod tracker;

use std::{fmt, future::ready, time::Duration};

use futures::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use id_proto::{Network, Peer, PeerEvent, iroh_base::PublicKey};
use iroh::Endpoint;

use self::tracker::Tracker;
use super::{PeerList, Target, start::Need};
use crate::{
    AskError, Client, FailKind, Session, Verdict,
    client::{DEFAULT_TIMEOUT, watch::Update},
    clock::{Instant, sleep, timeout},
};

/// How long a broken stream may take to resume before that is reported. Origin: this machine's node
/// may refuse a secret for as long while it switches to another.
const RESUME_TIMEOUT: Duration = Duration::from_secs(4);
/// The same after a silence, which may have been this process's own pause. Origin: a few round trips.
const RESUME_TIMEOUT_AFTER_SILENCE: Duration = Duration::from_secs(2);
/// Delay between attempts within that time. Origin: a guess.
const RESUME_DELAY: Duration = Duration::from_millis(100);
/// Delay between later attempts at this machine's node. Origin: its service restarts after 2 s.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The limit to which that delay doubles for any other node. Origin: the timeout of a dial.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// A node's list of peers and its changes, returned by [`Target::watch`].
pub struct Watch {
    updates: BoxStream<'static, Result<Update, AskError>>,
    tracker: Tracker,
}

/// An item of a [`Watch`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The node's list. It comes once, and only a failed [`Self::Verdict`] can precede it.
    List(PeerList),
    /// A change of the list. The event is always about a peer, or about the node itself.
    Peer(PeerEvent),
    /// The new verdict on the list. [`Verdict::Failed`] means that the node does not respond or
    /// refuses the client, so that the list stays as it is until [`Self::Resumed`].
    Verdict(Verdict),
    /// The stream was interrupted. The events up to the next [`Self::Verdict`] lead to the node's
    /// current list, and omit the changes that were undone meanwhile.
    Resumed {
        /// The number of events that the node has dropped for a slow reader, if that is the cause.
        n_missed: Option<u64>,
    },
}

impl Target {
    /// Returns the node's list, and then each of its changes as soon as the node notices it.
    ///
    /// The events leave no gap: applied to the list, they yield the node's current one. After a
    /// restart of the node, a change of the secret or an overflow, the watch takes a new list and
    /// reports the difference. It never ends, and reconnects by itself. Failures are reported within
    /// seconds as [`Verdict::Failed`], with [`FailKind::Unsupported`] if the node lacks `Watch`.
    ///
    /// Unlike [`Self::list`], this does not wait for a node that is joining: the verdict says so,
    /// and its peers arrive as events. Nothing happens before the first [`Watch::next`].
    pub fn watch(&self, endpoint: &Endpoint) -> Watch {
        self.watch_through(through(endpoint))
    }

    /// Like [`Self::watch`], but calls `bind` for each connection that needs an endpoint.
    #[doc(hidden)]
    pub fn watch_through(&self, bind: Bind) -> Watch {
        Watch { updates: Follower::start(self, bind), tracker: Tracker::default() }
    }

    /// Connects to the node to watch.
    async fn session(&self, bind: &Bind) -> Result<(Client, Session), AskError> {
        let mut candidates = self.candidates(Need::Events, bind).await?;
        let node = candidates.first_responding(DEFAULT_TIMEOUT).await;
        let session = node.connection().map_err(|error| self.add_advice(error, &candidates))?;
        Ok((node.client().clone(), session.clone()))
    }
}

type Bind = Box<dyn Fn(Network) -> BoxFuture<'static, Result<Endpoint, AskError>> + Send + Sync>;

fn through(endpoint: &Endpoint) -> Bind {
    let endpoint = endpoint.clone();
    Box::new(move |_| Box::pin(ready(Ok(endpoint.clone()))))
}

impl Watch {
    /// Returns the next event. Cancel safe.
    pub async fn next(&mut self) -> WatchEvent {
        loop {
            if let Some(event) = self.tracker.pop() {
                return event;
            }
            self.tracker.handle(self.updates.next().await.expect("the stream never ends"));
        }
    }

    /// Returns the node and its present peers. They may include the next few events, except right
    /// after [`WatchEvent::List`] or [`WatchEvent::Verdict`].
    pub fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.tracker.peers()
    }

    /// Returns the id of the node that has sent the last list.
    pub fn node(&self) -> Option<PublicKey> {
        self.tracker.node()
    }

    /// Continues with another target of the same network, such as one with a new secret. The
    /// difference between the lists is reported as after any interruption.
    pub fn switch_to(&mut self, target: &Target, endpoint: &Endpoint) {
        self.updates = Follower::start(target, through(endpoint));
        self.tracker.interrupt(None);
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("node", &self.node()).finish_non_exhaustive()
    }
}

/// The connection of a watch.
struct Follower {
    target: Target,
    bind: Bind,
    response: Option<BoxStream<'static, Result<Update, AskError>>>,
    /// Whether the next failure is the first of an interruption.
    is_live: bool,
    /// The time until which a failure is retried without a report, and the last failure.
    resuming: Option<(Instant, AskError)>,
    /// The delay before the next attempt.
    delay: Duration,
}

impl Follower {
    fn start(target: &Target, bind: Bind) -> BoxStream<'static, Result<Update, AskError>> {
        let (target, delay) = (target.clone(), Duration::ZERO);
        // This machine's node may be switching its secret, so its first failure is retried too.
        let is_live = target.location.is_local();
        let follower = Self { target, bind, response: None, is_live, resuming: None, delay };
        stream::unfold(follower, |mut it| async move { Some((it.next().await, it)) }).boxed()
    }

    /// Returns the next update, or a failure that a prompt retry has not repaired.
    async fn next(&mut self) -> Result<Update, AskError> {
        loop {
            let error = match self.read().await {
                Ok(update) => {
                    self.is_live = true;
                    return Ok(update);
                }
                Err(error) => error,
            };
            self.response = None;
            let (was_live, now) = (std::mem::take(&mut self.is_live), Instant::now());
            let mut deadline = self.resuming.take().map(|(deadline, _)| deadline);
            if was_live {
                let is_silent = error.kind == FailKind::Timeout;
                let time = if is_silent { RESUME_TIMEOUT_AFTER_SILENCE } else { RESUME_TIMEOUT };
                (deadline, self.delay) = (Some(now + time), Duration::ZERO);
            }
            // The node has stopped, is stopping, or is too old.
            let is_final = matches!(
                error.kind,
                FailKind::NoAddress | FailKind::Internal | FailKind::Unsupported
            );
            let Some(deadline) = deadline.filter(|it| !is_final && now < *it) else {
                let max =
                    if self.target.location.is_local() { RETRY_DELAY } else { MAX_RETRY_DELAY };
                self.delay = (self.delay * 2).clamp(RETRY_DELAY, max);
                return Err(error);
            };
            self.resuming = Some((deadline, error));
            self.delay = RESUME_DELAY;
            if was_live {
                return Ok(Update::Missed(None));
            }
        }
    }

    async fn read(&mut self) -> Result<Update, AskError> {
        let response = match &mut self.response {
            Some(response) => response,
            none => {
                sleep(self.delay).await;
                let session = self.target.session(&self.bind);
                let (client, session) = match &self.resuming {
                    Some((deadline, error)) => {
                        let left = deadline.saturating_duration_since(Instant::now());
                        timeout(left, session).await.map_err(|_| error.clone())??
                    }
                    None => session.await?,
                };
                none.insert(client.watch(session))
            }
        };
        response.next().await.expect("a response is dropped after its error")
    }
}
