//! The HTTP proxy on loopback, through which iroh reaches the multiplexer.
//!
//! Other local users can connect to the port, so it has a random password. A program may give its
//! endpoint further relays or lookup services, whose `CONNECT` and `GET` requests are passed on.

use std::{
    fmt, io,
    net::Ipv4Addr,
    sync::{Arc, Weak},
    time::Duration,
};

use data_encoding::{BASE64, HEXLOWER};
use futures::{SinkExt, StreamExt};
use http::{HeaderValue, header::SEC_WEBSOCKET_PROTOCOL};
use httparse::{EMPTY_HEADER, Header, Status};
use id_proto::hub::ALL_HUBS_HOST;
use iroh::endpoint::Builder;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_websockets::{Error, Message, ServerBuilder};

use super::{
    Mux, frame,
    uplink::{MAX_BATCH, config, limits, next_frame, write_all},
};

const USER: &str = "id";
/// Maximum number of connections to the proxy. Origin: a guess. iroh keeps one open, and opens a
/// few more for its probes.
const MAX_CONNECTIONS: usize = 64;
/// Maximum length of a request's head. Origin: iroh's requests are shorter than 300 bytes.
const MAX_REQUEST_LEN: usize = 2048;
/// Maximum number of a request's headers. Origin: iroh's requests have fewer than ten.
const MAX_HEADERS: usize = 64;
/// Timeout for reading a request's head, and for connecting to its target. Origin: this equals
/// iroh's timeout for a relay connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after `accept` has failed, which usually means a lack of file descriptors. Origin: a
/// guess.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// A proxy that is bound to its loopback port.
pub(in crate::hubs) struct Proxy<L = std::net::TcpListener> {
    listener: L,
    port: u16,
    password: String,
}

/// What an authorised request asks for.
#[derive(Debug, PartialEq, Eq)]
enum Request<'a> {
    Relay,
    /// A latency probe of the multiplexer. iroh selects a home relay only after probing it.
    Probe,
    Tunnel(&'a str),
    /// A plain HTTP request, such as the probe of another relay.
    Get {
        host: &'a str,
        /// The head to send to `host`.
        head: Vec<u8>,
    },
}

impl Proxy {
    pub(in crate::hubs) fn bind() -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (port, password) = (listener.local_addr()?.port(), rand::random::<[u8; 16]>());
        Ok(Self { listener, port, password: HEXLOWER.encode(&password) })
    }

    pub(in crate::hubs) fn apply(&self, builder: Builder) -> Builder {
        let url = format!("http://{USER}:{}@127.0.0.1:{}", self.password, self.port);
        builder.proxy_url(url.parse().expect("a valid URL"))
    }

    /// Returns whether `settings`, the debug output of an endpoint, shows that it uses this proxy.
    /// The program may have set another proxy, and iroh exposes the setting in no other way.
    pub(in crate::hubs) fn is_named_in(&self, settings: &str) -> bool {
        settings.contains(&self.password)
    }

    pub(super) fn listen(self) -> io::Result<Proxy<TcpListener>> {
        let Self { listener, port, password } = self;
        Ok(Proxy { listener: TcpListener::from_std(listener)?, port, password })
    }
}

impl Proxy<TcpListener> {
    /// Accepts and serves connections. Never returns.
    pub(super) async fn serve(self, mux: Weak<Mux>) {
        let credentials = BASE64.encode(format!("{USER}:{}", self.password).as_bytes());
        let expected = blake3::hash(format!("Basic {credentials}").as_bytes());
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.join_next() => {}
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) if connections.len() < MAX_CONNECTIONS => {
                        connections.spawn(respond(stream, expected, mux.clone()));
                    }
                    Ok(_) => {}
                    Err(_) => sleep(ACCEPT_DELAY).await,
                },
            }
        }
    }
}

impl<L> fmt::Debug for Proxy<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proxy").field(&self.port).finish()
    }
}

async fn respond(
    mut stream: TcpStream,
    expected: blake3::Hash,
    mux: Weak<Mux>,
) -> Result<(), Error> {
    const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    stream.set_nodelay(true)?;
    let head =
        timeout(REQUEST_TIMEOUT, read_head(&mut stream)).await.map_err(io::Error::from)??;
    match parse(&head, expected) {
        Some(Request::Relay) => {
            stream.write_all(OK).await?;
            if let Some(mux) = mux.upgrade() {
                relay(stream, mux).await?;
            }
        }
        Some(Request::Probe) => stream.write_all(OK).await?,
        Some(Request::Tunnel(target)) => {
            let mut other = connect(target).await?;
            stream.write_all(OK).await?;
            copy_bidirectional(&mut stream, &mut other).await?;
        }
        Some(Request::Get { host, head }) => {
            let has_port = host.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
            let mut other =
                connect(&format!("{host}{}", if has_port { "" } else { ":80" })).await?;
            other.write_all(&head).await?;
            // A further request on this connection would carry the password, so none is passed on.
            copy(&mut other, &mut stream).await?;
        }
        None => stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").await?,
    }
    Ok(())
}

async fn connect(target: &str) -> io::Result<TcpStream> {
    let stream = timeout(REQUEST_TIMEOUT, TcpStream::connect(target)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Rewrites the head of a `GET` request for the origin server, and removes the proxy's password.
fn forwarded(path: &str, headers: &[Header<'_>]) -> Vec<u8> {
    let mut head = format!("GET /{path} HTTP/1.1\r\n").into_bytes();
    for Header { name, value } in headers {
        let name = name.to_ascii_lowercase();
        if name != "connection" && !name.starts_with("proxy-") {
            head.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
    }
    head.extend(b"Connection: close\r\n\r\n");
    head
}

async fn read_head(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut head = Vec::with_capacity(MAX_REQUEST_LEN);
    while !head.ends_with(b"\r\n\r\n") {
        let room = MAX_REQUEST_LEN - head.len();
        if stream.take(room as u64).read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}

/// Parses a request's head. Returns `None` if the request is unsupported or its credentials are
/// wrong. `expected` is the hash of the credentials, because hashes compare in constant time.
fn parse(head: &[u8], expected: blake3::Hash) -> Option<Request<'_>> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    request.parse(head).ok().filter(Status::is_complete)?;
    let credentials =
        request.headers.iter().find(|it| it.name.eq_ignore_ascii_case("proxy-authorization"))?;
    match (request.method?, request.path?) {
        _ if blake3::hash(credentials.value) != expected => None,
        ("CONNECT", target) if target.strip_suffix(":80") == Some(ALL_HUBS_HOST) => {
            Some(Request::Relay)
        }
        ("CONNECT", target) => Some(Request::Tunnel(target)),
        ("GET", url) => {
            let (host, path) = url.strip_prefix("http://")?.split_once('/')?;
            if host == ALL_HUBS_HOST {
                return Some(Request::Probe);
            }
            Some(Request::Get { host, head: forwarded(path, request.headers) })
        }
        _ => None,
    }
}

/// Speaks the relay protocol to iroh. The relay's authentication challenge is skipped, because the
/// proxy's password has already authenticated the client.
async fn relay(stream: TcpStream, mux: Arc<Mux>) -> Result<(), Error> {
    let server = ServerBuilder::new().limits(limits()).config(config());
    let server =
        server.add_header(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(frame::PROTOCOL))?;
    let (_, mut socket) = server.accept(stream).await?;
    socket.send(Message::binary(frame::login_accepted())).await?;
    let (mut sink, mut stream) = socket.split();
    let read = async {
        while let Some(bytes) = next_frame(&mut stream).await {
            mux.on_frame(bytes);
        }
        Ok(())
    };
    let write = async {
        let (mut incoming, mut batch) = (mux.incoming.lock().await, Vec::new());
        while incoming.recv_many(&mut batch, MAX_BATCH).await > 0 {
            write_all(&mut sink, &mut batch).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = read => result,
        result = write => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_request_lacks_the_password() {
        let head = b"GET http://a/b HTTP/1.1\r\nhost: a\r\nProxy-Authorization: Basic c\r\n\r\n";
        let expected = "GET /b HTTP/1.1\r\nhost: a\r\nConnection: close\r\n\r\n".into();
        let parsed = parse(head, blake3::hash(b"Basic c"));
        assert_eq!(parsed, Some(Request::Get { host: "a", head: expected }));
    }

    #[test]
    fn every_request_needs_the_password() {
        for (line, expected) in [
            ("CONNECT hubs.invalid:80", Some(Request::Relay)),
            ("GET http://hubs.invalid/ping", Some(Request::Probe)),
            ("CONNECT relay.example:443", Some(Request::Tunnel("relay.example:443"))),
            (
                "GET http://hubs.invalid.example/a",
                Some(Request::Get {
                    host: "hubs.invalid.example",
                    head: "GET /a HTTP/1.1\r\nConnection: close\r\n\r\n".into(),
                }),
            ),
            ("PUT http://hubs.invalid/ping", None),
        ] {
            let [right, wrong, absent] =
                ["Proxy-Authorization: Basic a", "proxy-authorization: Basic b", "Host: a"]
                    .map(|header| format!("{line} HTTP/1.1\r\n{header}\r\n\r\n").into_bytes());
            let hash = blake3::hash(b"Basic a");
            assert_eq!(parse(&right, hash), expected);
            assert_eq!((parse(&wrong, hash), parse(&absent, hash)), (None, None));
        }
    }
}
