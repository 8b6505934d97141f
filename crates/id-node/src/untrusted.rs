//! Entry points for fuzzers and benchmarks: raw input and synthetic peer tables.

use std::{io, sync::Arc};

use id_discovery::daemon::Reader;
pub use id_discovery::untrusted::*;
use id_proto::SignedAnnouncement;
use iroh::Endpoint;
use tokio::net::TcpListener;

use crate::http::{HostNames, HttpServer, ServerState};

/// Serves HTTP on `listener` like a node of the public network that announces `own` and knows
/// `peers`.
///
/// # Errors
///
/// Fails if the listener's local address is unavailable.
pub fn serve_http(
    listener: TcpListener,
    endpoint: Endpoint,
    own: SignedAnnouncement,
    peers: Vec<MadeUp>,
) -> io::Result<HttpServer> {
    let served = ServerState::new(Reader::of_table(answerer(own, peers)), endpoint);
    HttpServer::start(listener, HostNames::default(), Arc::new(served), &Default::default())
}
