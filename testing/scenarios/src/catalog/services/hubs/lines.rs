//! Half-broken lines. Each cell of these scenarios has a hub and two members in a world of its own.

pub(crate) mod control;
mod diagnosis;
pub(crate) mod healthy;
pub(crate) mod hints;
pub(crate) mod matrix;
mod session;

use std::{fmt, time::Duration};

use anyhow::Result;

use super::{
    super::sockets::{echo, listen, serve},
    ECHO, Strict, Usual, await_agreement, await_count, found, homes, join,
};
use crate::{network::Fault, report::Finding, world::World};

const HUB: usize = 1;
/// The member that runs `doctor`. It is always behind NAT.
const MEMBER: usize = 2;
/// The other member, whose line is always healthy.
const PEER: usize = 3;
const HOSTS: [usize; 3] = [HUB, MEMBER, PEER];

/// QUIC needs packets of 1,228 bytes, so the first size stops it, and the others only its larger
/// packets.
const FAULTS: [Fault; 8] = [
    Fault::UdpIn,
    Fault::UdpOut,
    Fault::UdpBoth,
    Fault::Tcp,
    Fault::Above(1124),
    Fault::Above(1280),
    Fault::Above(1400),
    Fault::UdpAbove(1124),
];

/// What lies between the two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// The peer accepts callers.
    Public,
    /// Both are behind ordinary NATs, so a direct path needs hole punching.
    Nat,
    /// Both NATs pick random ports, so the members have direct paths only to the hub.
    Strict,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// Builds the network with metered lines, and starts the hub. Each host's packets are lost and
/// delayed as given.
fn start_hub(world: &mut World, layout: Layout, loss_percent: u8, delay: Duration) -> Result<()> {
    world.impair(loss_percent, delay)?;
    HOSTS.into_iter().try_for_each(|host| world.network().meter(host))?;
    match layout {
        Layout::Public => world.move_home(MEMBER, Usual).and_then(|()| world.mute_mdns())?,
        Layout::Nat => homes(world, &[Usual; 2])?,
        Layout::Strict => homes(world, &[Strict; 2])?,
    }
    serve(listen(world, HUB, 7)?, echo);
    found(world, &["--service", ECHO])
}

/// Lets both members join, and waits until they use the hub.
fn start_members(world: &mut World) -> Result<()> {
    [MEMBER, PEER].into_iter().try_for_each(|host| join(world, host, &[]))?;
    await_agreement(world, &HOSTS)?;
    [MEMBER, PEER].into_iter().try_for_each(|host| await_count(world, host, "hubs_up", 1))
}

/// A cell's line in the table of results.
#[derive(Debug, Default)]
struct Row {
    figures: Vec<String>,
    violations: Vec<String>,
}

/// Counts the cells that have failed. The note has a table of all cells, and then the violations.
fn tabulate(columns: &[&str], rows: Vec<(impl fmt::Display, Result<Row>)>) -> Finding {
    let line = |cell: &str, verdict: &str, figures: &[&str]| {
        let figures: String = figures.iter().map(|it| format!("{it:>11}")).collect();
        format!("{cell:<30}{verdict:<8}{figures}")
    };
    let (mut table, mut details, mut n_failed) = (vec![line("cell", "", columns)], Vec::new(), 0);
    for (cell, row) in rows {
        let Row { figures, violations } =
            row.unwrap_or_else(|it| Row { violations: vec![format!("{it:#}")], ..Row::default() });
        let verdict = if violations.is_empty() { "ok" } else { "FAILED" };
        let figures: Vec<_> = figures.iter().map(String::as_str).collect();
        table.push(line(&cell.to_string(), verdict, &figures));
        details.extend(violations.iter().map(|it| format!("{cell}: {it}")));
        n_failed += usize::from(!violations.is_empty());
    }
    Finding::count(n_failed).noting(table.join("\n")).noting(details.join("\n"))
}
