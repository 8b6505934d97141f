//! The node's read-only HTTP server: peers page, JSON, events, metrics and health checks.
//!
//! Responses are rendered from the node's view at the time of the request. Only `/targets`
//! contacts peers.

mod connections;
mod documents;
mod events;
mod expectation;
mod guard;
mod metrics;
mod page;
mod targets;

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, Uri},
    middleware::from_fn_with_state,
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use id_discovery::{
    DataDir, Discovery,
    daemon::{Reader, Responder, Supervisor},
};
use id_proto::services::ServiceName;
use iroh::Endpoint;
use tokio::{net::TcpListener, time::timeout};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{documents::Permits, events::Journal, guard::guard, targets::Targets};
pub use id_settings::HostNames;

/// Time for the membership actor to respond before the node counts as stuck. Origin: it normally
/// takes milliseconds; this allows for a swapping machine.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// A running HTTP server. It stops when shut down or dropped.
#[derive(Debug)]
pub struct HttpServer {
    addr: SocketAddr,
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl HttpServer {
    pub(crate) fn start(
        listener: TcpListener,
        names: HostNames,
        node: Arc<ServerState>,
        supervisor: &Supervisor,
    ) -> io::Result<Self> {
        let addr = listener.local_addr()?;
        let stop = CancellationToken::new();
        let serving = connections::serve(listener, router(node, names), stop.clone());
        Ok(Self { addr, stop, task: supervisor.spawn("http", serving) })
    }

    /// Returns the local address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Stops accepting connections, and gives requests in flight a moment to finish. If cancelled,
    /// open connections are closed at once.
    pub async fn shutdown(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

/// State shared by the request handlers.
#[derive(Debug)]
pub(crate) struct ServerState {
    reader: Reader,
    /// Whether `reader` has a fixed table, without a main loop or neighbours.
    is_fixed: bool,
    endpoint: Endpoint,
    /// Limits the number of documents being rendered or sent.
    documents: Permits,
    /// Limits the number of pages likewise.
    pages: Permits,
    targets: Targets,
    journal: Arc<Journal>,
    /// The task that fills the journal.
    _journal_task: Option<AbortOnDropHandle<()>>,
    #[cfg(feature = "program")]
    pub(crate) services: std::sync::OnceLock<crate::services::Reporter>,
}

impl ServerState {
    pub(crate) fn of(node: &Discovery, data_dir: Option<Arc<DataDir>>) -> Self {
        let served = Self::new(node.reader(), node.endpoint().clone());
        let follow = served.journal.clone().follow(node.events(), served.responder());
        let following = Some(node.supervisor().spawn("events", follow));
        Self {
            is_fixed: false,
            targets: Targets::new(data_dir),
            _journal_task: following,
            ..served
        }
    }

    /// Returns the state for a fixed table.
    pub(crate) fn new(reader: Reader, endpoint: Endpoint) -> Self {
        Self {
            reader,
            is_fixed: true,
            endpoint,
            documents: Permits::new(documents::MAX_DOCUMENTS),
            pages: Permits::new(documents::MAX_DOCUMENTS),
            targets: Targets::new(None),
            journal: Arc::default(),
            _journal_task: None,
            #[cfg(feature = "program")]
            services: std::sync::OnceLock::new(),
        }
    }

    /// Returns the state of the current network.
    fn responder(&self) -> Arc<Responder> {
        self.reader.responder()
    }

    /// Returns the last error of each service of this node that fails its check, or has none.
    fn check_errors(&self) -> BTreeMap<ServiceName, String> {
        #[cfg(feature = "program")]
        if let Some(services) = self.services.get() {
            return services.errors();
        }
        BTreeMap::new()
    }

    /// Returns whether the membership actors respond.
    async fn is_alive(&self) -> bool {
        timeout(LIVENESS_TIMEOUT, self.reader.turn()).await.unwrap_or(false)
    }
}

fn router(node: Arc<ServerState>, names: HostNames) -> Router {
    Router::new()
        .route("/", get(async || Redirect::temporary(page::PATH)))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics::metrics))
        .route(page::PATH, get(page::handlers::whole))
        .route("/peers/", get(page::handlers::without_slash))
        .route(page::DETAILS_ROUTE, get(page::handlers::details))
        .route(page::ASSETS_ROUTE, get(page::handlers::asset))
        .route("/peers.json", get(documents::json))
        .route("/peers.svg", get(documents::svg))
        .route("/events", get(events::events))
        .route("/targets", get(targets::targets))
        .fallback(not_found)
        .layer(from_fn_with_state(Arc::new(names), guard))
        .with_state(node)
}

async fn not_found() -> Response {
    let routes = "not found; try /peers, /peers.json, /peers.svg, /events, /metrics, /targets, /livez or /readyz\n";
    (StatusCode::NOT_FOUND, routes).into_response()
}

/// Liveness check. Ignores peers, because an isolated node needs no restart.
async fn livez(State(node): State<Arc<ServerState>>) -> Response {
    let response = match node.is_alive().await {
        true => "live\n".into_response(),
        false => unavailable("the node is unresponsive\n".to_owned()),
    };
    ([(targets::ID_HEADER, node.endpoint.id().to_string())], response).into_response()
}

/// Readiness check: the node is live and can reach `?min_peers=N` other peers (default 0).
async fn readyz(State(node): State<Arc<ServerState>>, uri: Uri) -> Response {
    let min_peers = match min_peers(uri.query()) {
        Ok(min_peers) => min_peers,
        Err(why) => return (StatusCode::BAD_REQUEST, why).into_response(),
    };
    if !node.is_alive().await {
        return unavailable("the node is unresponsive\n".to_owned());
    }
    let standing = node.responder().standing();
    if standing.state.is_out() {
        return unavailable(format!("{standing}\n"));
    }
    let view = node.responder().view.borrow().clone();
    match (view.entries.len(), view.n_reachable()) {
        (known, reachable) if reachable >= min_peers => {
            format!("ready: {known} peers known\n").into_response()
        }
        (known, reachable) if known == reachable => {
            unavailable(format!("{known} peers known, min_peers={min_peers}\n"))
        }
        (known, reachable) => unavailable(format!(
            "{known} peers known, {reachable} reachable, min_peers={min_peers}\n"
        )),
    }
}

fn unavailable(why: String) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, why).into_response()
}

fn min_peers(query: Option<&str>) -> Result<usize, String> {
    let mut min_peers = 0;
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        min_peers = match pair.split_once('=') {
            Some(("min_peers", n)) => {
                n.parse().map_err(|_| "invalid min_peers: expected a number\n".to_owned())?
            }
            _ => return Err("unknown parameter: expected min_peers=N\n".to_owned()),
        };
    }
    Ok(min_peers)
}

#[cfg(test)]
mod health_tests {
    use super::*;

    #[test]
    fn min_peers_query_is_parsed() {
        assert_eq!(min_peers(None), Ok(0));
        assert_eq!(min_peers(Some("")), Ok(0));
        assert_eq!(min_peers(Some("min_peers=3")), Ok(3));
        for wrong in ["min_peers", "min_peers=", "min_peers=-1", "min_peers=x", "peers=3"] {
            assert!(min_peers(Some(wrong)).is_err(), "{wrong}");
        }
    }
}
