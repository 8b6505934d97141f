//! The probes of a hub's TCP port.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use hyper::{Request, header::HOST};
use id_proto::hub::Hub;
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, time::Instant};

use super::{PROBE_TIME, persist};
use crate::net::{arrivals::Nonce, http::fetch_head};

/// The path, below a hub's own, at which it reports the arrival of a knock. The nonce follows as 16
/// hexadecimal digits.
pub const ARRIVAL_PATH: &str = "arrival/";
/// How long a hub waits for that knock. Origin: four attempts.
pub const ARRIVAL_TIME: Duration = Duration::from_secs(2);
/// The path, below a hub's own, whose response is as long as the request.
pub const PADDING_PATH: &str = "padding";
/// Origin: more than a segment on Ethernet, and with the rest of the request less than a hub reads.
const PADDING_LEN: usize = 1600;

/// The result of the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Tcp {
    Untested,
    /// No request gets a response.
    Fails,
    /// The server at the address is not the hub.
    OtherServer,
    /// Small segments pass, but full ones do not.
    Stalls,
    Passes,
}

/// Returns whether the server that responds is the hub, and how long the request has taken.
pub(super) async fn small(hub: Hub) -> Option<(bool, Duration)> {
    persist(|| async move {
        let started = Instant::now();
        Some((status(hub, "", 0).await? == 200, started.elapsed()))
    })
    .await
}

/// Sends a full segment each way, unless the small request `took` so long that a timeout would prove
/// nothing. A hub without that path sends a short response, which tests one direction.
pub(super) async fn large(hub: Hub, took: Duration) -> Tcp {
    if took > PROBE_TIME / 2 {
        return Tcp::Passes;
    }
    // A firewall that limits the rate of connections may drop these too.
    match persist(|| status(hub, PADDING_PATH, PADDING_LEN)).await {
        None if tokio::time::timeout(PROBE_TIME / 4 + took, small(hub)).await.is_ok() => {
            Tcp::Stalls
        }
        _ => Tcp::Passes,
    }
}

/// Returns whether the hub receives a knock with `nonce`, or `None` if it does not tell.
pub(super) async fn arrival(hub: Hub, nonce: Nonce) -> Option<bool> {
    match status(hub, &format!("{ARRIVAL_PATH}{:016x}", u64::from_be_bytes(nonce)), 0).await? {
        200 => Some(true),
        204 => Some(false),
        _ => None,
    }
}

/// Returns whether nothing listens at `addr`. The caller sets the timeout.
pub(super) async fn is_refused(addr: SocketAddr) -> bool {
    TcpStream::connect(addr).await.is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
}

/// Returns the status code of a request, or 0 if the response is not HTTP.
async fn status(hub: Hub, path: &str, padding: usize) -> Option<u16> {
    let request = Request::get(Hub::path(&hub.id) + path).header(HOST, hub.addr.to_string());
    let request = request.header("padding", "0".repeat(padding)).body(String::new()).ok()?;
    match fetch_head(TcpStream::connect(hub.addr).await.ok()?, request).await {
        Ok(head) => Some(head.status.as_u16()),
        Err(error) => error.is_parse().then_some(0),
    }
}
