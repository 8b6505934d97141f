//! The check of one hub: finds an address at which it relays, or the reason why it does not.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use hyper::{Request, header::HOST};
use id_client::AddressPolicy;
use id_core::hubs::{Fault, HubState, Known};
use id_proto::{hub::Hub, iroh_base::PublicKey};
use iroh::Endpoint;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::net::{http::fetch_head, plain_quic::responds_at};

/// Timeout of the UDP handshake that proves a hub's key, and of an HTTP request to its relay.
/// Origin: both retransmit after a second, and this leaves time for that.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_millis(2500);
/// The delay before other addresses are tried. Global addresses are preferred, because a ticket
/// that contains them works everywhere. Origin: the proof of the key and the HTTP request take four
/// round trips.
const HEAD_START: Duration = Duration::from_millis(400);
/// The headers of an upgrade to iroh's relay protocol. The key has no function in a check.
const UPGRADE: &[(&str, &str)] = &[
    ("connection", "Upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
    ("sec-websocket-protocol", "iroh-relay-v2"),
];

/// Returns the hub's id and its new state. `met_at` is the address of the node's last handshake with it.
pub(super) async fn check(
    endpoint: Endpoint,
    hub: Known,
    met_at: Option<SocketAddr>,
) -> (PublicKey, HubState) {
    // Only the first check relies on the earlier handshake. Later checks need a new proof, which
    // also distinguishes a closed TCP port from a machine that is gone.
    let is_first = hub.state == HubState::Unchecked && hub.proven.is_none();
    (hub.candidate.id, search(&endpoint, &hub, met_at.filter(|_| is_first)).await)
}

/// Tries the hub's addresses, and returns its state. An announcement can name any host, so the hub
/// must prove its key at an address by UDP before it gets an HTTP request there, unless it has just
/// done so at `met_at`. The global address of a hub that is an operator is tried even without a
/// proof, since the local network may block UDP.
async fn search(endpoint: &Endpoint, hub: &Known, met_at: Option<SocketAddr>) -> HubState {
    let id = hub.candidate.id;
    let is_own = id == endpoint.id();
    let proven = if is_own { endpoint.bound_sockets().first().map(local) } else { hub.proven };
    let is_global = |addr: &SocketAddr| AddressPolicy::is_global(addr.ip());
    let has_preferred = proven.is_some() || hub.candidate.addrs.iter().any(is_global);
    let is_vouched = |addr: &SocketAddr| {
        hub.candidate.is_operator && is_global(addr) && hub.candidate.addrs.contains(addr)
    };
    let attempt = async |addr: SocketAddr, is_proven: bool| {
        if !is_proven {
            let n_behind =
                u32::from(proven.is_some()) + u32::from(has_preferred && !is_global(&addr));
            // At the proven address, a new proof serves only to explain a failed HTTP request.
            // Defer it if many members may be checking the hub, so as not to add to its load.
            let is_deferred = Some(addr) == proven && hub.is_crowded();
            sleep(if is_deferred { CHECK_TIMEOUT } else { HEAD_START * n_behind }).await;
            if met_at != Some(addr) {
                let proof = timeout(CHECK_TIMEOUT, responds_at(endpoint, id, addr));
                match proof.await {
                    Ok(true) => {}
                    _ if is_vouched(&addr) && Some(addr) != proven => {
                        return request(id, addr).await.ok().map(|()| HubState::Up(addr));
                    }
                    _ => return None,
                }
            }
        }
        // The proven address gets its HTTP request in a separate attempt, which reports every
        // result except a closed port. This attempt only shows that the machine is up.
        let has_own_attempt = !is_proven && Some(addr) == proven;
        let result = if has_own_attempt { Err(Fault::PortClosed) } else { request(id, addr).await };
        match result {
            Ok(()) => Some(HubState::Up(addr)),
            // Report no closed port yet: unless the hub responds by UDP, the whole machine may be
            // gone.
            Err(Fault::PortClosed) if is_proven => None,
            Err(fault) => Some(HubState::Faulty(addr, fault)),
        }
    };
    let routed = hub
        .candidate
        .addrs
        .iter()
        .filter(|it| Some(**it) == proven || id_client::default_route::allows(**it));
    let announced = routed.chain(&hub.named).filter(|_| !is_own).map(|addr| (*addr, false));
    // A new proof at the proven address serves only to explain a failed HTTP request, so skip it
    // for a hub that has long been silent.
    let announced = announced.filter(|(addr, _)| Some(*addr) != proven || !hub.is_off());
    let all = proven.map(|addr| (addr, true)).into_iter().chain(announced);
    let mut attempts: FuturesUnordered<_> = all.map(|(addr, it)| attempt(addr, it)).collect();
    let mut state = HubState::Unreachable;
    while let Some(result) = attempts.next().await {
        state = match (result, state) {
            (Some(up @ HubState::Up(_)), _) => return up,
            (Some(HubState::Faulty(_, Fault::PortClosed)), HubState::Faulty(..)) => state,
            (Some(new), HubState::Unreachable | HubState::Faulty(_, Fault::PortClosed)) => new,
            _ => state,
        };
    }
    state
}

/// Checks that the server at `addr` is the hub `id`, and that it accepts a WebSocket.
async fn request(id: PublicKey, addr: SocketAddr) -> Result<(), Fault> {
    // Two requests are needed, because members upgrade at `/relay`, where the response does not
    // depend on the hub's id.
    let path = Hub::path(&id);
    match tokio::join!(status(addr, &path, &[]), status(addr, "/relay", UPGRADE)) {
        (Some(200), Some(101)) => Ok(()),
        (Some(200), Some(_)) => Err(Fault::NoWebSocket),
        (Some(200) | None, _) => Err(Fault::PortClosed),
        (Some(_), _) => Err(Fault::OtherServer),
    }
}

/// Returns the status code of a request, 0 if the response is not HTTP, or `None` if there is none.
async fn status(addr: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Option<u16> {
    let mut request = Request::get(path).header(HOST, addr.to_string());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let exchange = async {
        let stream = TcpStream::connect(addr).await.ok()?;
        match fetch_head(stream, request.body(String::new()).ok()?).await {
            Ok(head) => Some(head.status.as_u16()),
            Err(error) => error.is_parse().then_some(0),
        }
    };
    timeout(CHECK_TIMEOUT, exchange).await.ok()?
}

/// Returns the address at which this machine reaches a bound socket.
fn local(bound: &SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => *bound,
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;
    use crate::testing::id;

    /// Returns the result of a check at a server that responds to the two requests with these lines.
    async fn checked_at([to_id, to_upgrade]: [&'static str; 2]) -> Result<(), Fault> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serve = async {
            for _ in 0..2 {
                let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                let line = if head.starts_with(b"GET /relay ") { to_upgrade } else { to_id };
                if !line.is_empty() {
                    stream.write_all(format!("{line}\r\n\r\n").as_bytes()).await.unwrap();
                }
            }
        };
        tokio::join!(request(id(1), addr), serve).0
    }

    #[tokio::test]
    async fn faults_are_told_apart() {
        for (responses, expected) in [
            (["HTTP/1.1 200 OK", "HTTP/1.1 101 Switching"], Ok(())),
            (["HTTP/1.1 200 OK", "HTTP/1.1 400 Bad"], Err(Fault::NoWebSocket)),
            (["HTTP/1.1 404 Not Found", "HTTP/1.1 101 Switching"], Err(Fault::OtherServer)),
            (["SSH-2.0-OpenSSH_9.2"; 2], Err(Fault::OtherServer)),
            (["", ""], Err(Fault::PortClosed)),
        ] {
            assert_eq!(checked_at(responses).await, expected, "{responses:?}");
        }
    }
}
