//! Prints the past events of a node on this host.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;

/// Origin: the server responds within milliseconds.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The HTTP server of a node.
#[derive(Debug, Args)]
pub(crate) struct Events {
    addr: SocketAddr,
}

impl Events {
    /// Prints all events since the node's start. Fails if the node has dropped any.
    pub(crate) fn run(&self) -> Result<()> {
        let start = self.stream("")?.next().context("no start event")?;
        let (run, _) = start["id"].as_str().and_then(|id| id.split_once('-')).context("no id")?;
        for event in self.stream(&format!("?after={run}-0"))? {
            ensure!(event["event"] != "missed", "more events than the node keeps");
            println!("{event}");
            if event["id"] == start["id"] {
                return Ok(());
            }
        }
        bail!("the stream ended early")
    }

    fn stream(&self, query: &str) -> Result<impl Iterator<Item = Value> + use<>> {
        let mut stream = TcpStream::connect_timeout(&self.addr, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        // HTTP/1.0 has no chunked encoding.
        write!(stream, "GET /events{query} HTTP/1.0\r\nHost: {}\r\n\r\n", self.addr)?;
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        Ok(lines.filter_map(|line| serde_json::from_str(&line).ok()))
    }
}
