//! A raw HTTP client, which can also send malformed requests.

use std::{collections::BTreeMap, net::SocketAddr};

use id_node::{Node, http::HttpServer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::lab::awaited;

/// Serves `node` on a free loopback port, with these accepted host names.
pub(crate) async fn serve(node: &Node, names: &str) -> HttpServer {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node.serve_http(listener, names.parse().unwrap()).unwrap()
}

/// A parsed response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// Keyed by lower-case name.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// Sends a well-formed GET request.
pub(crate) async fn get(server: &HttpServer, path: &str) -> Response {
    let addr = server.addr();
    send(addr, &format!("GET {path} HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n")).await
}

/// Sends these bytes, and reads until the server has closed the connection.
pub(crate) async fn send(addr: SocketAddr, request: &str) -> Response {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    awaited("an answer", stream.read_to_end(&mut answer)).await.unwrap();
    parse(&String::from_utf8(answer).unwrap())
}

fn parse(answer: &str) -> Response {
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer:?}"));
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap().parse().unwrap();
    let headers = lines.map(|line| line.split_once(": ").unwrap());
    let headers = headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()));
    Response { status, headers: headers.collect(), body: body.to_owned() }
}
