//! The lines that a node prints when it has started.

use std::{
    io::{IsTerminal, Write, stdout},
    time::Duration,
};

use anyhow::{Context, Result};
use id_settings::Settings;
use tokio::{task::spawn_blocking, time::timeout};

use super::{listeners::local_addr, logging, warnings::describe_network};
use crate::{Node, http::HttpServer};

/// Time after which the start continues beside a blocked stdout. Origin: a guess; a closed one fails
/// at once.
const PRINT_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the lines. Scripts parse them, so only a terminal gets those for a roster's member: its
/// ticket admits no machine, but looks like an invitation.
pub(crate) async fn print(
    node: &Node,
    http: Option<&HttpServer>,
    settings: &Settings,
) -> Result<()> {
    let peers = match settings.gossip {
        true => format!("gossip enabled (topic: {})", node.discovery().network().topic()),
        false => "gossip disabled (--no-gossip)".to_owned(),
    };
    let http = match http {
        Some(http) => format!("http://{}/peers", local_addr(http.addr())),
        None => "disabled (--http off)".to_owned(),
    };
    let (ticket, network) = match node.roster().filter(|_| stdout().is_terminal()) {
        Some(roster) if roster.operators().contains(&node.id()) => {
            (String::new(), "private (to add a machine, run `id-cli invite --name NAME` here)")
        }
        Some(_) => (String::new(), "private (an operator adds machines with `id-cli invite`)"),
        None => {
            (format!("ticket: {}\n", node.ticket()), describe_network(node.discovery().network()))
        }
    };
    // A single write, because the reader may close the pipe after any line.
    let id = node.id();
    let lines =
        format!("node id: {id}\npeers: {peers}\n{ticket}http: {http}\nnetwork: {network}\n");
    let printing = spawn_blocking(move || {
        logging::flush_briefly();
        let mut out = stdout().lock();
        out.write_all(lines.as_bytes()).and_then(|()| out.flush())
    });
    let Ok(printed) = timeout(PRINT_TIMEOUT, printing).await else { return Ok(()) };
    printed?.context("can't print the startup lines")
}
