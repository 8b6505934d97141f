//! Answers queries: the RPC over irpc, behind a reader that a stranger can't exhaust.
//!
//! irpc's own reader allocates what the caller claims, and ends the connection at the first request
//! that it doesn't know. Ours reads a bounded frame and answers what it can't decode with an error;
//! from there on the request is irpc's.

mod answerer;
#[cfg(feature = "blobs")]
mod blob_provider;
pub(crate) mod callers;
mod keyrings;
#[cfg(any(test, feature = "test-util"))]
pub(crate) mod made_up;
#[cfg(feature = "blobs")]
mod names;
pub(crate) mod networks;
pub(crate) mod operator;
mod secrets;
mod states;

use std::{
    future::{pending, ready},
    sync::Arc,
    time::{Duration, Instant},
};

pub use answerer::{Answerer, n_tasks};
use answerer::{Question, read_question};
#[cfg(feature = "blobs")]
pub(crate) use blob_provider::Provider;
use callers::{Callers, Host, Limits, host_of};
use id_proto::{
    iroh_base::PublicKey,
    limits::{MAX_KEYRING_LEN, MAX_REQUEST_LEN},
};
use iroh::{
    endpoint::{
        Accepting, Connection, ConnectionState, Incoming, IncomingAddr, IncomingZeroRttConnection,
    },
    protocol::{AcceptError, IncomingFilter, IncomingFilterOutcome, ProtocolHandler},
};
use irpc::channel::oneshot;
pub(crate) use secrets::{ChangeRequest, SecretsHandle, ToldSecrets};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::debug;

use self::callers::{Busy, MAX_STREAMS, Stream};
use crate::{core::counters::Counts, rpc::networks::Networks};

/// Most requests of one connection that are answered at once; others wait. Origin: protocol.md.
const MAX_REQUESTS: usize = 16;
/// How long a connection lasts that is for one question. Origin: answers take some round trips; the paths that iroh looks for
/// then are of use to what lasts for seconds.
const BRIEF: Duration = Duration::from_secs(1);
/// Most bytes that a connection may hold for us to read. Origin: a longest request on each stream.
const RECEIVE_WINDOW: u32 = MAX_STREAMS * MAX_REQUEST_LEN as u32;
/// How long a caller may take to read a whole answer. Origin: a full table at 2 Mbit/s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The protocol handler of `id/meta/1`.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    networks: Networks,
    callers: Callers,
}

impl Service {
    /// Answers for all of `networks`.
    pub(crate) fn new(networks: Networks, busy: Counts<Busy>) -> Self {
        let callers = Callers::new(Limits::default(), networks.access().clone(), busy);
        Self { networks, callers }
    }

    /// Answers for one network.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn of(node: Answerer) -> Self {
        let (networks, busy) = (Networks::default(), node.busy.clone());
        // The only one stays.
        drop(networks.add(node.into()));
        Self::new(networks, busy)
    }

    /// Lets callers prove their addresses while there are many of them, and ignores most attempts
    /// whose first packet doesn't say what they want.
    pub(crate) fn incoming_filter(&self) -> IncomingFilter {
        let callers = self.callers.clone();
        Arc::new(move |incoming| {
            let now = Instant::now();
            let in_a_rush = callers.must_prove_address(now);
            if in_a_rush && !incoming.remote_addr_validated() {
                IncomingFilterOutcome::Retry
            } else if !names_protocol(incoming) && !callers.hears_unclear(now) {
                callers.busy.count(Busy::Unclear);
                IncomingFilterOutcome::Ignore
            } else {
                IncomingFilterOutcome::Accept
            }
        })
    }
}

/// Whether the first packet of an attempt says which protocols it speaks.
fn names_protocol(incoming: &Incoming) -> bool {
    incoming.decrypt().is_some_and(|packet| packet.alpns().is_some())
}

impl ProtocolHandler for Service {
    async fn on_accepting(&self, accepting: Accepting) -> Result<Connection, AcceptError> {
        self.callers.finish(accepting).await
    }

    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let (caller, host) = (connection.remote_id(), host_of(&connection));
        self.receive(&connection, caller, host, None, JoinSet::new()).await;
        Ok(())
    }
}

impl Service {
    /// Serves a caller that probably has one question only. iroh isn't told of the connection before it has lasted for
    /// [`BRIEF`], since it would look for other paths at once; but for a caller behind a relay, who needs one.
    pub(crate) async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        let IncomingAddr::Ip(addr) = accepting.remote_addr() else {
            return self.accept(self.on_accepting(accepting).await?).await;
        };
        let connection = accepting.into_0rtt();
        let first = async { timeout(BRIEF, connection.accept_bi()).await.ok().transpose() };
        let first = self.callers.finish(first).await?;
        let is_proven = first.as_ref().is_some_and(|(_, recv)| !recv.is_0rtt());
        if !is_proven {
            return self.answer_early(&connection, first).await;
        }
        let caller = connection.remote_id()?;
        let told_later = async {
            sleep(BRIEF).await;
            let _lasting = connection.handshake_completed().await;
            pending().await
        };
        tokio::select! {
            () = self.receive(&connection, caller, addr.ip().into(), first, JoinSet::new()) => {}
            () = told_later => {}
        }
        Ok(())
    }

    /// Serves a caller whose handshake hasn't ended. What it asks with its first packet is answered meanwhile. That may be
    /// another's words, repeated, and come from anywhere, so a change waits, and no host's place is taken for it.
    async fn answer_early(
        &self,
        early: &IncomingZeroRttConnection,
        mut first: Option<Stream>,
    ) -> Result<(), AcceptError> {
        let mut requests = JoinSet::new();
        // The handshake before this one proved who it is.
        let admitted = |caller: &PublicKey| self.callers.access.admits(caller);
        let known = early.remote_id().ok().filter(admitted);
        if let Some(caller) = known
            && let Some(stream) = first.take()
        {
            let early = early.clone();
            let is_new = async move { early.handshake_completed().await.is_ok() };
            let (networks, callers) = (self.networks.clone(), self.callers.clone());
            requests.spawn(respond(caller, networks, callers, stream, is_new, slots()));
        }
        let completed = early.handshake_completed();
        let connection = self.callers.finish(completed).await?;
        let (caller, host) = (connection.remote_id(), host_of(&connection));
        self.receive(&connection, caller, host, first, requests).await;
        Ok(())
    }

    /// As [`Callers::serve`].
    async fn receive<S: ConnectionState>(
        &self,
        connection: &Connection<S>,
        caller: PublicKey,
        host: Host,
        first: Option<Stream>,
        requests: JoinSet<()>,
    ) {
        connection.set_max_concurrent_bi_streams(MAX_STREAMS.into());
        connection.set_receive_window(RECEIVE_WINDOW.into());
        let slots = slots();
        let answer = |stream| {
            let (networks, callers) = (self.networks.clone(), self.callers.clone());
            respond(caller, networks, callers, stream, ready(true), slots.clone())
        };
        self.callers.serve(connection, (caller, host), first, requests, answer).await;
    }
}

/// Room for the requests of one connection.
fn slots() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(MAX_REQUESTS))
}

/// Answers a request, if its caller takes the answer in time.
async fn respond(
    caller: PublicKey,
    networks: Networks,
    callers: Callers,
    (send, mut recv): Stream,
    is_new: impl Future<Output = bool>,
    slots: Arc<Semaphore>,
) {
    let answered = async {
        // Who changes the secret after a theft names all members.
        let is_owner = networks.access().list().is_owner(&caller);
        let max_len = if is_owner { MAX_KEYRING_LEN } else { MAX_REQUEST_LEN };
        let question = match read_question(&mut recv, max_len).await {
            Ok(question) => question,
            Err(refusal) => return oneshot::Sender::from(send).send(refusal).await,
        };
        if let Question::Later(request) = &question
            && keyrings::is_about_secrets(request)
        {
            let _ = recv.stop(0_u32.into());
            let _slot = slots.acquire().await;
            return keyrings::answer(&networks, caller, &callers, question, is_new, send.into())
                .await;
        }
        match networks.answerer_for(&caller, question.proof()) {
            Some(node) => {
                node.answer(caller, &callers, question, (send, recv), is_new, &slots).await
            }
            None => Ok(()),
        }
    };
    match timeout(ANSWER_TIMEOUT, answered).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            debug!(%error, caller = %caller.fmt_short(), "a caller didn't take its answer");
        }
        Err(_) => debug!(caller = %caller.fmt_short(), "a caller took too long"),
    }
}

#[cfg(test)]
mod tests;
