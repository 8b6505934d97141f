//! A minimal client for id-node's HTTP server. HTTP/1.0 avoids chunked responses.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context, Result};

/// Timeout for connecting and for each read. Origin: a guess for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A response whose body has not been read.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    body: BufReader<TcpStream>,
}

impl Response {
    /// Reads the whole body.
    pub fn text(mut self) -> Result<String> {
        let mut text = String::new();
        self.body.read_to_string(&mut text)?;
        Ok(text)
    }

    /// Returns the body as a stream without a timeout.
    pub fn into_stream(self) -> Result<impl BufRead> {
        self.body.get_ref().set_read_timeout(None)?;
        Ok(self.body)
    }
}

/// Sends a GET request and reads the response's header.
pub fn get(server: SocketAddr, path: &str) -> Result<Response> {
    request(server, path).with_context(|| format!("GET http://{server}{path} failed"))
}

fn request(server: SocketAddr, path: &str) -> Result<Response> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {server}\r\n\r\n").as_bytes())?;
    let mut body = BufReader::new(stream);
    let mut lines = body.by_ref().lines();
    let first = lines.next().context("empty response")??;
    let status = first.split(' ').nth(1).context("invalid status line")?.parse()?;
    while !lines.next().context("truncated header")??.is_empty() {}
    Ok(Response { status, body })
}
