//! Accepts connections on an endpoint that has no router: for a node alone, or for a program that wants its own from one loop.
//!
//! Most of a node's carry one question and its answer, and are over after milliseconds. A [`Router`](iroh::protocol::Router)
//! gives each as much as one that lasts for days: it tries greater packets, and other paths to the caller. That is more
//! than half of their bytes. Here it is left out until a connection has lasted for a while.

use std::sync::Arc;

use id_client::limited_transport;
use id_proto::version::META_ALPN;
use iroh::{
    Endpoint,
    endpoint::{Accepting, Connection, Incoming, ServerConfig, VarInt},
    protocol::{AcceptError, IncomingFilterOutcome, ProtocolHandler},
};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::{debug, error};

use crate::runtime::registration::Handlers;

/// How many connections wait for a program. Origin: a guess; Linux lets 4096 wait at a TCP port.
const MAX_WAITING: usize = 1024;
/// What a caller is told whom the program doesn't take in time.
const BUSY: &[u8] = b"busy";

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub struct Acceptor {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Acceptor {
    /// With `hooks`, the endpoint's hooks are asked about every connection, which costs each of them the full price.
    pub(crate) fn spawn(endpoint: Endpoint, handlers: Handlers, has_hooks: bool) -> Self {
        let alpns = handlers.alpns();
        endpoint.set_alpns(alpns.clone());
        let brief = endpoint.create_server_config_builder(alpns);
        let brief = brief
            .set_transport_config(id_client::for_questions(limited_transport()).build())
            .build();
        let brief = (!has_hooks).then(|| Arc::new(brief));
        let stop = CancellationToken::new();
        let accepting = run(endpoint, Arc::new(handlers), brief, stop.clone());
        Self { stop, task: AbortOnDropHandle::new(tokio::spawn(accepting)) }
    }

    /// Ends all connections, and closes the endpoint.
    pub async fn shutdown(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

async fn run(
    endpoint: Endpoint,
    handlers: Arc<Handlers>,
    brief: Option<Arc<ServerConfig>>,
    stop: CancellationToken,
) {
    let filter = handlers.incoming_filter();
    let mut connections = JoinSet::new();
    loop {
        let incoming = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next() => {
                note_end(ended);
                continue;
            }
            incoming = endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else { break };
        match filter(&incoming) {
            IncomingFilterOutcome::Accept => {
                connections.spawn(accept(incoming, handlers.clone(), brief.clone()));
            }
            IncomingFilterOutcome::Retry => {
                if let Err(validated) = incoming.retry() {
                    validated.into_incoming().refuse();
                }
            }
            IncomingFilterOutcome::Ignore => incoming.ignore(),
            _ => incoming.refuse(),
        }
    }
    handlers.shutdown().await;
    endpoint.close().await;
    connections.shutdown().await;
}

fn note_end(ended: Result<Result<(), AcceptError>, tokio::task::JoinError>) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "a connection came to nothing"),
        Err(error) if error.is_panic() => error!(%error, "a connection's task has panicked"),
        Err(_) => {}
    }
}

async fn accept(
    incoming: Incoming,
    handlers: Arc<Handlers>,
    brief: Option<Arc<ServerConfig>>,
) -> Result<(), AcceptError> {
    match brief.filter(|_| is_question(&incoming)) {
        Some(config) => handlers.answer(incoming.accept_with(config)?).await,
        None => {
            let mut accepting: Accepting = incoming.accept()?;
            let alpn = accepting.alpn().await.map_err(AcceptError::from_err)?;
            handlers.accept(&alpn, accepting).await
        }
    }
}

/// Whether the caller offers the protocol of questions, and no other.
fn is_question(incoming: &Incoming) -> bool {
    let alpns = incoming.decrypt().and_then(|packet| packet.alpns());
    alpns.is_some_and(|mut alpns| alpns.all(|alpn| alpn.is_ok_and(|alpn| alpn == META_ALPN)))
}

// For programs.

/// The connections to a program's own protocols, on an endpoint without a router. See [`crate::runtime::instance::Instance::accept`].
#[derive(Debug)]
#[must_use = "others reach this node only as long as it is kept"]
pub struct Connections {
    waiting: mpsc::Receiver<Connection>,
    _acceptor: Acceptor,
}

impl Connections {
    pub(crate) fn accept(endpoint: Endpoint, mut handlers: Handlers, alpns: &[&[u8]]) -> Self {
        let (sender, waiting) = mpsc::channel(MAX_WAITING);
        for alpn in alpns {
            handlers.add(alpn, HandOver(sender.clone()));
        }
        // It may have hooks.
        Self { waiting, _acceptor: Acceptor::spawn(endpoint, handlers, true) }
    }

    /// The next one; its protocol is [`Connection::alpn`]. `None` once the endpoint is closed. Cancel safe.
    pub async fn next(&mut self) -> Option<Connection> {
        self.waiting.recv().await
    }
}

/// Gives connections to who waits for them.
#[derive(Debug)]
struct HandOver(mpsc::Sender<Connection>);

impl ProtocolHandler for HandOver {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if let Err(error) = self.0.try_send(connection) {
            error.into_inner().close(VarInt::from_u32(0), BUSY);
        }
        Ok(())
    }
}
