//! A `join` or `connect` that cannot work on a line names the line's fault.

use std::{fmt, time::Instant};

use anyhow::{Result, ensure};

use super::{
    super::{DELAY, name},
    HOSTS, HUB, Layout, MEMBER, PEER, Row, start_hub, start_members, tabulate,
};
use crate::{network::Fault, report::Finding, world::World};

/// The words with which an error introduces the result of a measurement.
const LINE: &str = "the line between this machine and the hub";

#[derive(Debug, Clone, Copy)]
struct Cell {
    /// Whether the member joins through the faulty line, instead of restarting there and connecting.
    is_join: bool,
    fault: Fault,
    /// What the error must say.
    cause: &'static str,
}

pub(crate) fn run(world: &mut World) -> Result<Finding> {
    // Joining needs UDP once, and only the hub's TCP port joins two strict NATs.
    let cells = [
        (true, Fault::UdpIn, "incoming UDP"),
        (true, Fault::UdpOut, "outgoing UDP"),
        (true, Fault::Above(1124), "packets above 112"),
        (false, Fault::Tcp, "not TCP"),
    ];
    let cells = cells.map(|(is_join, fault, cause)| Cell { is_join, fault, cause });
    Ok(tabulate(&["error"], world.play_cells(&cells, HOSTS.len(), set_up, play)?))
}

fn set_up(world: &mut World, cell: Cell) -> Result<()> {
    start_hub(world, Layout::Strict, 0, DELAY)?;
    if !cell.is_join {
        start_members(world)?;
        world.stop(&[MEMBER])?;
    }
    world.network().set_fault(MEMBER, Some(cell.fault))
}

fn play(world: &mut World, cell: Cell) -> Result<Row> {
    let start = Instant::now();
    let error = if cell.is_join {
        let [invitation, _] = world.expect(HUB, &["invite"], 0)?;
        // The limit ends a node that has joined after all.
        let script = format!(
            "timeout 60 id-node join {invitation} --timeout 8 --data-dir \"$ID_CLI_DATA_DIR\""
        );
        let output = world.shell(MEMBER, &script).output()?;
        ensure!(!matches!(output.status.code(), Some(0 | 124)), "the join does not fail");
        String::from_utf8(output.stderr)?
    } else {
        world.start(MEMBER, &[])?;
        let [_, error] = world.expect(MEMBER, &["connect", &name(PEER), "echo"], 5)?;
        error
    };
    std::fs::write(world.file("error"), &error)?;
    let is_named = error.contains(LINE) && error.contains(cell.cause);
    Ok(Row {
        figures: vec![format!("{:.1} s", start.elapsed().as_secs_f64())],
        violations: (!is_named).then(|| error.replace('\n', " ")).into_iter().collect(),
    })
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", if self.is_join { "join" } else { "connect" }, self.fault)
    }
}
