//! Tells a caller its UDP address, which it then offers to peers for hole punching.

use std::{net::SocketAddr, time::Duration};

use futures::StreamExt;
use id_discovery::daemon::Protocol;
use id_proto::{hub, iroh_base::TransportAddr};
use iroh::{
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler},
};
use tokio::{sync::Semaphore, time::timeout};

use super::Admission;

/// Origin: the caller's own timeout.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent callers that are not known as members. Origin: a guess; each takes a
/// round trip.
const MAX_STRANGERS: usize = 64;

#[derive(Debug)]
struct Handler {
    admission: Admission,
    strangers: Semaphore,
}

pub(super) fn protocol(admission: Admission) -> Protocol {
    let handler = Handler { admission, strangers: Semaphore::new(MAX_STRANGERS) };
    let transport =
        id_client::internals::limited_transport().max_concurrent_bidi_streams(0_u32.into());
    Protocol {
        alpn: hub::ALPN,
        transport: id_client::internals::for_questions(transport),
        handler: handler.into(),
    }
}

impl ProtocolHandler for Handler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let is_member = self.admission.current()(&connection.remote_id(), "").is_some();
        let permit = self.strangers.try_acquire().ok().filter(|_| !is_member);
        if is_member || permit.is_some() {
            let _ = timeout(TIMEOUT, respond(&connection)).await;
        }
        Ok(())
    }
}

async fn respond(connection: &Connection) -> Option<()> {
    // The handshake may have come through the relay.
    let mut changes = connection.path_events();
    let addr = loop {
        match direct(connection) {
            Some(addr) => break addr,
            None => changes.next().await?,
        };
    };
    let mut stream = connection.open_uni().await.ok()?;
    stream.write_all(addr.to_string().as_bytes()).await.ok()?;
    stream.finish().ok()?;
    connection.closed().await;
    Some(())
}

fn direct(connection: &Connection) -> Option<SocketAddr> {
    connection.paths().iter().find_map(|path| match path.remote_addr() {
        TransportAddr::Ip(addr) => Some(SocketAddr::new(addr.ip().to_canonical(), addr.port())),
        _ => None,
    })
}
