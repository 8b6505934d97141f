//! The times of the founder's HTTP and DNS servers, beside servers that only send as many bytes.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, UdpSocket},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use id_harness::http;

use super::{N_CALLS, Times, median, server, timed};

/// The address of the DNS server.
pub(super) const DNS: &str = "127.0.0.1:8600";

const ROUTES: [&str; 9] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/peers",
    "/peers?q=n1",
    "/peers.json",
    "/peers.svg",
    "/targets",
    "/events",
];
const NAMES: [&str; 2] = ["n2.node.scale.internal", "web.service.scale.internal"];
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn measure(times: &mut Times) -> Result<()> {
    let mut record = |call: String, ours, floor| {
        times.ours.push((call.clone(), ours));
        times.theirs.insert(call, ("bare server".to_owned(), floor));
    };
    for path in ROUTES {
        let ours = median(|_| timed(|| get(server(0), path)))?;
        let bare = serve(get(server(0), path)?)?;
        record(format!("GET {path}"), ours, median(|_| timed(|| get(bare, path)))?);
    }
    for name in NAMES {
        let ours = median(|_| timed(|| resolve(DNS.parse()?, name)))?;
        let bare = answer(resolve(DNS.parse()?, name)?)?;
        record(format!("A {name}"), ours, median(|_| timed(|| resolve(bare, name)))?);
    }
    Ok(())
}

/// Returns the body, or the first line of the endless one.
fn get(server: SocketAddr, path: &str) -> Result<String> {
    let response = http::get(server, path)?;
    ensure!(response.status == 200, "{path} has status {}", response.status);
    match path {
        "/events" => Ok(response.into_stream()?.lines().next().context("no event")?? + "\n"),
        _ => response.text(),
    }
}

/// Starts a server that responds to the calls of one row with `body`.
fn serve(body: String) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (addr, response) = (listener.local_addr()?, format!("HTTP/1.0 200 OK\r\n\r\n{body}"));
    thread::spawn(move || {
        for mut stream in listener.incoming().take(N_CALLS).flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = stream.write_all(response.as_bytes());
        }
    });
    Ok(addr)
}

/// Returns the response to a query for the A records of `name`, which must have some.
fn resolve(server: SocketAddr, name: &str) -> Result<Vec<u8>> {
    const HEADER: [u8; 12] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    const ROOT_TYPE_AND_CLASS: [u8; 5] = [0, 0, 1, 0, 1];
    let labels = name.split('.').flat_map(|it| [it.len() as u8].into_iter().chain(it.bytes()));
    let query: Vec<u8> = HEADER.into_iter().chain(labels).chain(ROOT_TYPE_AND_CLASS).collect();
    let (socket, mut response) = (UdpSocket::bind("127.0.0.1:0")?, vec![0; 512]);
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send_to(&query, server)?;
    let len = socket.recv(&mut response)?;
    ensure!(response[6..8] != [0, 0], "{name} has no address");
    response.truncate(len);
    Ok(response)
}

/// Starts a server that responds to the queries of one row with `response`.
fn answer(response: Vec<u8>) -> Result<SocketAddr> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let addr = socket.local_addr()?;
    thread::spawn(move || {
        for _ in 0..N_CALLS {
            let client = socket.recv_from(&mut [0; 512]).map(|it| it.1);
            let _ = client.and_then(|client| socket.send_to(&response, client));
        }
    });
    Ok(addr)
}
