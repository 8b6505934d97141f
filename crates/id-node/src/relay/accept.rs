//! Accepts TCP connections, and takes each through one HTTP request and iroh's handshake.

use std::{
    collections::BTreeMap,
    io::Cursor,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use futures::future::select_all;
use hyper::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use id_proto::{hub::Hub, iroh_base::PublicKey};
use iroh_relay::{
    MAX_PACKET_SIZE,
    http::{ProtocolVersion, RELAY_PATH, RELAY_PROBE_PATH},
    protos::handshake,
    server::Access,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_websockets::{Limits, ServerBuilder};
use tracing::debug;

use super::{clients::Clients, socket::Socket};

/// Maximum number of connections that have proved nothing yet. Origin: 1,000 members reconnect
/// within a second at a round trip of 80 ms.
pub(super) const MAX_HANDSHAKES: usize = 256;
/// Origin: two round trips, each with a retransmission.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Origin: iroh's request has 400 bytes.
const MAX_REQUEST_LEN: usize = 2048;
/// Pause after an error, which usually is a lack of file descriptors. Origin: a guess.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// The unsent bytes that the kernel may hold for a client. The rest waits in the fair queue. Origin:
/// one frame.
#[cfg(target_os = "linux")]
const MAX_UNSENT: u32 = 64 << 10;

/// Never returns.
pub(super) async fn run(listeners: Vec<TcpListener>, me: PublicKey, clients: Arc<Clients>) {
    let mut pending: Vec<(IpAddr, AbortHandle)> = Vec::new();
    loop {
        let accepted = select_all(listeners.iter().map(|it| Box::pin(it.accept()))).await.0;
        let Ok((stream, addr)) = accepted.inspect_err(|error| debug!(%error, "cannot accept"))
        else {
            sleep(ACCEPT_DELAY).await;
            continue;
        };
        pending.retain(|(_, task)| !task.is_finished());
        if pending.len() >= MAX_HANDSHAKES {
            pending.remove(victim(pending.iter().map(|it| it.0))).1.abort();
            clients.count_refusal();
        }
        let greeting = timeout(HANDSHAKE_TIMEOUT, greet(stream, me, clients.clone()));
        pending.push((source(addr.ip()), tokio::spawn(greeting).abort_handle()));
    }
}

/// Returns the position of the oldest handshake of the source that has the most. Silent connections
/// from few addresses thus cannot keep members out.
fn victim(sources: impl Iterator<Item = IpAddr>) -> usize {
    let mut counts = BTreeMap::new();
    for (at, source) in sources.enumerate() {
        counts.entry(source).or_insert((0, std::cmp::Reverse(at))).0 += 1;
    }
    counts.into_values().max().map_or(0, |(_, first)| first.0)
}

/// Returns the IPv4 address, or the /64 prefix, which usually belongs to one party.
fn source(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

async fn greet(mut stream: TcpStream, me: PublicKey, clients: Arc<Clients>) -> Option<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let room = MAX_REQUEST_LEN - request.len();
        (&mut stream).take(room as u64).read_buf(&mut request).await.ok().filter(|n| *n > 0)?;
    }
    let path = request.strip_prefix(b"GET ").and_then(|it| it.split(|c| *c == b' ').next());
    let status = match path.and_then(|it| str::from_utf8(it).ok()).unwrap_or_default() {
        RELAY_PATH => return upgrade(stream, request, &clients).await,
        path if path == RELAY_PROBE_PATH || path == Hub::path(&me) => "200 OK",
        _ => "404 Not Found",
    };
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(response.as_bytes()).await.ok()
}

async fn upgrade(stream: TcpStream, request: Vec<u8>, clients: &Arc<Clients>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT).ok()?;
    let (read, write) = stream.into_split();
    let server =
        ServerBuilder::new().limits(Limits::default().max_payload_len(Some(MAX_PACKET_SIZE)));
    let server =
        server.add_header(SEC_WEBSOCKET_PROTOCOL, ProtocolVersion::V2.to_header_value()).ok()?;
    let (request, socket) =
        server.accept(tokio::io::join(Cursor::new(request).chain(read), write)).await.ok()?;
    let header = request.headers().get(AUTHORIZATION).and_then(|it| it.to_str().ok());
    let token = header.and_then(|it| it.strip_prefix("Bearer ")).unwrap_or_default();
    let mut socket = Socket(socket);
    let proven = handshake::serverside(&mut socket, None).await.ok()?;
    let client = clients.admit(proven.client_key, token);
    let access = match &client {
        Ok(_) => Access::Allow,
        Err(reason) => Access::Deny { reason: Some((*reason).to_owned()) },
    };
    proven.authorize_if(access, &mut socket).await.ok()?;
    tokio::spawn(client.ok()?.serve(socket));
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busiest_source_loses_its_oldest_handshake() {
        let of = |ips: &[&str]| victim(ips.iter().map(|it| source(it.parse().unwrap())));
        assert_eq!(of(&["44.0.0.1", "44.0.0.2", "44.0.0.3", "44.0.0.2"]), 1);
        assert_eq!(of(&["44.0.0.9", "44.0.0.2"]), 0);
        assert_eq!(of(&["44.0.0.1", "2001:db8::1", "2001:db8::2"]), 1);
    }
}
