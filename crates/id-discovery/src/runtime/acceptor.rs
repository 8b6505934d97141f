//! The accept loop of an endpoint without a router.
//!
//! Most connections to a node carry one request and last for milliseconds. A
//! [`Router`](iroh::protocol::Router) runs MTU discovery and hole punching on each, which is more
//! than half of their bytes. This loop defers both until a connection has lasted for a while.

use std::{collections::BTreeMap, sync::Arc};

use id_client::internals::{is_dial_marker, request_transport};
use id_proto::{roster::JOIN_ALPN_PREFIX, version::META_ALPN};
use iroh::{
    Endpoint,
    endpoint::{Accepting, Connection, Incoming, QuicTransportConfigBuilder, ServerConfig, VarInt},
    protocol::{
        AcceptError, DynProtocolHandler, IncomingFilter, IncomingFilterOutcome, ProtocolHandler,
    },
};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::{debug, error};

use super::{gate::Gate, registration::Handlers};
use crate::{
    gossip::congestion,
    net::{Supervisor, joins::Joins, knock, plain_quic::KEY_ALPN},
};

/// Maximum number of connections queued for the application. Origin: a guess; Linux's TCP backlog
/// is 4096.
const MAX_WAITING: usize = 1024;

/// The close reason for connections that overflow the queue.
const BUSY: &[u8] = b"busy";

/// The server settings that replace the endpoint's for a protocol.
#[derive(Clone)]
struct Configs {
    rpc: Option<Arc<ServerConfig>>,
    others: Arc<BTreeMap<&'static [u8], Arc<ServerConfig>>>,
}

/// A further protocol of a daemon.
#[derive(Debug)]
pub struct Protocol {
    /// Its name.
    pub alpn: &'static [u8],
    /// The settings of its incoming connections.
    pub transport: QuicTransportConfigBuilder,
    /// Its handler.
    pub handler: Box<dyn DynProtocolHandler>,
}

/// A handle to the accept loop, which stops when the handle is dropped.
#[derive(Debug)]
pub struct Acceptor {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Acceptor {
    /// Starts the loop. If `has_hooks` is set, RPC connections are accepted like all others instead
    /// of by the fast path, so that the endpoint's hooks run for them.
    pub(crate) fn spawn(
        endpoint: Endpoint,
        supervisor: &Supervisor,
        mut handlers: Handlers,
        protocols: Vec<Protocol>,
        has_hooks: bool,
    ) -> Self {
        let mut transports = vec![(iroh_gossip::ALPN, congestion::transport())];
        for Protocol { alpn, transport, handler } in protocols {
            handlers.add(alpn, handler);
            transports.push((alpn, transport));
        }
        let alpns = handlers.alpns();
        endpoint.set_alpns(alpns.clone());
        let config = |transport: QuicTransportConfigBuilder| {
            let builder = endpoint.create_server_config_builder(alpns.clone());
            Arc::new(builder.set_transport_config(transport.build()).build())
        };
        let configs = Configs {
            rpc: (!has_hooks).then(|| config(request_transport())),
            others: Arc::new(transports.into_iter().map(|(alpn, it)| (alpn, config(it))).collect()),
        };
        let stop = CancellationToken::new();
        let accepting = run(endpoint, Arc::new(handlers), configs, stop.clone());
        Self { stop, task: supervisor.spawn("acceptor", accepting) }
    }

    /// Closes all connections and the endpoint.
    pub async fn shutdown(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

async fn run(
    endpoint: Endpoint,
    handlers: Arc<Handlers>,
    configs: Configs,
    stop: CancellationToken,
) {
    let filter = handlers.incoming_filter();
    let is_observer = !handlers.alpns().iter().any(|it| it == META_ALPN);
    let mut connections = JoinSet::new();
    // Handshakes that read the node's key and requests to join the roster have separate limiters.
    // Any host can read the key, and must not be able to use up the slots of invited nodes.
    let (joins, admissions) = (Joins::new(), Joins::new());
    loop {
        let incoming = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = connections.join_next() => {
                log_result(ended);
                continue;
            }
            incoming = endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else { break };
        let alpns = offered(&incoming);
        let offers = |wanted: &[u8]| alpns.iter().any(|it| it == wanted);
        // A joiner knocks if its handshake for the key is slow. Knocks therefore use the same
        // limiter, or joiners would bypass it.
        if incoming.remote_addr_validated() && offers(knock::ALPN) {
            connections.spawn(answer_knock(incoming, filter.clone(), joins.clone()));
            continue;
        }
        match filter(&incoming) {
            // A node counts as joining until it knows that its only neighbour serves no table. The
            // alert of a failed handshake is sent only once, and may not reach it.
            IncomingFilterOutcome::Accept if is_observer && offers(META_ALPN) => incoming.refuse(),
            IncomingFilterOutcome::Accept => {
                let hint = alpns.iter().find(|it| it.starts_with(JOIN_ALPN_PREFIX));
                let pace = match hint.is_some_and(|it| handlers.networks.is_join_hint(it)) {
                    true => Some(admissions.clone()),
                    false => offers(KEY_ALPN).then(|| joins.clone()),
                };
                let (handlers, configs) = (handlers.clone(), configs.clone());
                connections.spawn(async move {
                    if let Some(joins) = pace
                        && !joins.admit().await
                    {
                        incoming.refuse();
                        return Ok(());
                    }
                    accept(incoming, sole_protocol(alpns), handlers, configs).await
                });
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

fn log_result(ended: Result<Result<(), AcceptError>, tokio::task::JoinError>) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "connection failed"),
        Err(error) if error.is_panic() => error!(%error, "a connection's task has panicked"),
        Err(_) => {}
    }
}

/// Returns the ALPNs in the first packet.
pub(super) fn offered(incoming: &Incoming) -> Vec<Vec<u8>> {
    let alpns = incoming.decrypt().and_then(|packet| packet.alpns());
    alpns.and_then(|all| all.map(|it| Some(it.ok()?.to_vec())).collect()).unwrap_or_default()
}

/// Passes a knock to the `filter`, which responds to it, once a join may begin.
async fn answer_knock(
    incoming: Incoming,
    filter: IncomingFilter,
    joins: Arc<Joins>,
) -> Result<(), AcceptError> {
    if joins.admit().await {
        filter(&incoming);
    }
    incoming.refuse();
    Ok(())
}

async fn accept(
    incoming: Incoming,
    protocol: Option<Vec<u8>>,
    handlers: Arc<Handlers>,
    configs: Configs,
) -> Result<(), AcceptError> {
    let mut accepting: Accepting = match (protocol.as_deref(), configs.rpc) {
        (Some(META_ALPN), Some(config)) => {
            return handlers.answer(incoming.accept_with(config)?).await;
        }
        (alpn, _) => match alpn.and_then(|alpn| configs.others.get(alpn)) {
            Some(config) => incoming.accept_with(config.clone())?,
            None => incoming.accept()?,
        },
    };
    let alpn = accepting.alpn().await.map_err(AcceptError::from_err)?;
    handlers.accept(&alpn, accepting).await
}

/// Returns the protocol that the caller offers, if it offers only one.
fn sole_protocol(alpns: Vec<Vec<u8>>) -> Option<Vec<u8>> {
    let mut protocols =
        alpns.into_iter().filter(|it| !it.starts_with(JOIN_ALPN_PREFIX) && !is_dial_marker(it));
    let first = protocols.next()?;
    protocols.all(|other| other == first).then_some(first)
}

/// The incoming connections for an application's own protocols, returned by
/// [`Discovery::accept_members`](crate::Discovery::accept_members) and
/// [`Discovery::accept`](crate::Discovery::accept).
#[derive(Debug)]
#[must_use = "dropping this makes the node unreachable"]
pub struct Connections {
    waiting: mpsc::Receiver<Connection>,
    _acceptor: Acceptor,
}

impl Connections {
    pub(crate) fn accept(
        endpoint: Endpoint,
        supervisor: &Supervisor,
        mut handlers: Handlers,
        alpns: &[&[u8]],
        gate: Option<&Gate>,
    ) -> Self {
        let (sender, waiting) = mpsc::channel(MAX_WAITING);
        for alpn in alpns {
            let enqueue = Enqueue(sender.clone());
            match gate {
                Some(gate) => handlers.add(alpn, gate.protect(enqueue)),
                None => handlers.add(alpn, enqueue),
            }
        }
        // The application's endpoint may have hooks.
        Self {
            waiting,
            _acceptor: Acceptor::spawn(endpoint, supervisor, handlers, Vec::new(), true),
        }
    }

    /// Returns the next connection, or `None` once the endpoint is closed. Cancel safe.
    ///
    /// [`Connection::alpn`] returns its protocol.
    pub async fn next(&mut self) -> Option<Connection> {
        self.waiting.recv().await
    }
}

/// A protocol handler that queues connections for the application.
#[derive(Debug)]
struct Enqueue(mpsc::Sender<Connection>);

impl ProtocolHandler for Enqueue {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if let Err(error) = self.0.try_send(connection) {
            error.into_inner().close(VarInt::from_u32(0), BUSY);
        }
        Ok(())
    }
}
