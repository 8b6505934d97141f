//! Accepts TCP connections, and takes each through one HTTP request and iroh's handshake.

use std::{
    collections::BTreeMap,
    io::Cursor,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::future::select_all;
use hyper::header::SEC_WEBSOCKET_PROTOCOL;
use id_discovery::daemon::{Arrivals, line::ARRIVAL_TIME};
use id_proto::iroh_base::PublicKey;
use iroh_relay::{MAX_PACKET_SIZE, http::ProtocolVersion, protos::handshake, server::Access};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_websockets::{Limits, ServerBuilder};
use tracing::debug;

use super::{
    clients::{Clients, Credentials},
    refusals::Refusal,
    request::{Route, route},
    socket::Socket,
};

/// Maximum number of connections that have proved nothing yet. Origin: 1,000 members reconnect
/// within a second at a round trip of 80 ms.
pub(super) const MAX_HANDSHAKES: usize = 256;
/// Origin: two round trips, each with a retransmission.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Origin: a member's request has 500 bytes.
const MAX_REQUEST_LEN: usize = 2048;
/// Pause after an error, which usually is a lack of file descriptors. Origin: a guess.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);
/// The unsent bytes that the kernel may hold for a client. The rest waits in the fair queue. Origin:
/// one frame.
#[cfg(target_os = "linux")]
const MAX_UNSENT: u32 = 64 << 10;

/// Never returns.
pub(super) async fn run(
    listeners: Vec<TcpListener>,
    me: PublicKey,
    clients: Arc<Clients>,
    arrivals: Arrivals,
) {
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
            let (from, task) = pending.remove(victim(pending.iter().map(|it| it.0)));
            task.abort();
            clients.refuse(from, Refusal::Handshakes);
        }
        let greeting = greet(stream, addr.ip(), me, clients.clone(), arrivals.clone());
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

/// Serves a connection until it is a client, or has ended.
async fn greet(
    stream: TcpStream,
    from: IpAddr,
    me: PublicKey,
    clients: Arc<Clients>,
    arrivals: Arrivals,
) {
    let error =
        match timeout(HANDSHAKE_TIMEOUT, respond(stream, from, me, &clients, &arrivals)).await {
            Ok(result) => result.err(),
            Err(elapsed) => Some(elapsed.into()),
        };
    error.inspect(|error| debug!(%from, "a handshake with the relay has failed: {error:#}"));
}

async fn respond(
    mut stream: TcpStream,
    from: IpAddr,
    me: PublicKey,
    clients: &Arc<Clients>,
    arrivals: &Arrivals,
) -> Result<()> {
    let (mut head, mut padding) = (Vec::new(), String::new());
    while !head.ends_with(b"\r\n\r\n") {
        let room = MAX_REQUEST_LEN - head.len();
        let len = (&mut stream).take(room as u64).read_buf(&mut head).await?;
        ensure!(len > 0, "the request is incomplete or too long");
    }
    let status = match route(&head, &me) {
        Route::Relay { token, binding } => {
            let (token, binding) = (token.to_owned(), binding.to_owned());
            return upgrade(stream, head, Credentials { token, binding, hub: me }, from, clients)
                .await;
        }
        Route::Unsupported => {
            clients.refuse(from, Refusal::NoUpgrade);
            "400 Bad Request"
        }
        Route::Probe => "200 OK",
        // The wait counts as a handshake, and is bounded with those.
        Route::Arrival(nonce) => match timeout(ARRIVAL_TIME, arrivals.wait(nonce)).await {
            Ok(()) => "200 OK",
            Err(_) => "204 No Content",
        },
        Route::Padding => {
            padding = format!("Padding: {}\r\n", "0".repeat(head.len()));
            "200 OK"
        }
        Route::NotFound => "404 Not Found",
    };
    let response =
        format!("HTTP/1.1 {status}\r\n{padding}Content-Length: 0\r\nConnection: close\r\n\r\n");
    Ok(stream.write_all(response.as_bytes()).await?)
}

async fn upgrade(
    stream: TcpStream,
    head: Vec<u8>,
    credentials: Credentials,
    from: IpAddr,
    clients: &Arc<Clients>,
) -> Result<()> {
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT)?;
    let (read, write) = stream.into_split();
    let limits = Limits::default().max_payload_len(Some(MAX_PACKET_SIZE));
    let server = ServerBuilder::new().limits(limits);
    let server =
        server.add_header(SEC_WEBSOCKET_PROTOCOL, ProtocolVersion::V2.to_header_value())?;
    let accepted = server.accept(tokio::io::join(Cursor::new(head).chain(read), write)).await;
    let (_, socket) = accepted.inspect_err(|error| {
        if matches!(error, tokio_websockets::Error::Upgrade(_)) {
            clients.refuse(from, Refusal::NoUpgrade);
        }
    })?;
    let mut socket = Socket(socket);
    #[expect(deprecated, reason = "members speak version 2, and bind their login by a header")]
    let proven = handshake::serverside(&mut socket, None).await.context("no proof of a key")?;
    let client =
        clients.admit(proven.client_key, credentials).inspect_err(|it| clients.refuse(from, *it));
    let access = match &client {
        Ok(_) => Access::Allow,
        Err(refusal) => Access::Deny { reason: Some(refusal.to_string()) },
    };
    proven.authorize_if(access, &mut socket).await?;
    tokio::spawn(client?.serve(socket));
    Ok(())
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
