//! The other side of the fallback: on a healthy line, a direct path stays direct, and `doctor`
//! finds no fault. The traffic of the idle cells compares two builds.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use super::{
    super::name, HOSTS, HUB, Layout, MEMBER, PEER, Row, diagnosis, session::Session, start_hub,
    start_members, tabulate,
};
use crate::{catalog::PATIENCE, report::Finding, world::World};

/// The time from the joins to the measurement, in which their connections close.
const SETTLE_TIME: Duration = Duration::from_secs(30);
/// Origin: four announce intervals, and two rounds of iroh's hole punching.
const WINDOW: Duration = Duration::from_secs(120);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);
/// The bytes of one echo in a bulk transfer.
const CHUNK_LEN: usize = 200_000;
/// The share of a bulk transfer's line that TCP may have, for keep-alives and handshakes.
const MAX_TCP_PERCENT: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Load {
    /// No service is used.
    Rest,
    /// The member has idle connections to the peer and to the hub.
    Open,
    /// Those connections fill the member's line.
    Bulk,
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    /// Whether each host's packets take 80 ms, and 5 % of them are lost.
    is_lossy: bool,
    load: Load,
    layout: Layout,
}

pub(crate) fn run(world: &mut World) -> Result<Finding> {
    let mut cells = Vec::new();
    for is_lossy in [false, true] {
        for load in [Load::Rest, Load::Open, Load::Bulk] {
            cells.extend([Layout::Public, Layout::Nat].map(|layout| Cell {
                is_lossy,
                load,
                layout,
            }));
        }
    }
    let rows = world.play_cells(&cells, HOSTS.len(), set_up, play)?;
    Ok(tabulate(&["UDP, B/s", "TCP, B/s", "sum, B/s", "relayed"], rows)
        .noting("the rates are the mean of the two members' lines"))
}

fn set_up(world: &mut World, cell: Cell) -> Result<()> {
    let (loss_percent, millis) = if cell.is_lossy { (5, 80) } else { (0, 2) };
    start_hub(world, cell.layout, loss_percent, Duration::from_millis(millis))?;
    world.network().limit_rate(MEMBER, "1mbit")?;
    start_members(world)
}

fn play(world: &mut World, cell: Cell) -> Result<Row> {
    let (world, settled) = (&*world, Instant::now() + SETTLE_TIME);
    let mut sessions = Vec::new();
    for to in [PEER, HUB] {
        let session = Session::open(world, (MEMBER, to), 1, Instant::now() + PATIENCE)?;
        session.await_direct(world, Instant::now() + 2 * PATIENCE).context("at the start")?;
        sessions.extend((cell.load != Load::Rest).then_some(session));
    }
    thread::sleep(settled.saturating_duration_since(Instant::now()));

    let traffic = || {
        let [member, peer] = [MEMBER, PEER].map(|host| world.network().traffic(host));
        let (member, peer) = (member?, peer?);
        anyhow::Ok([member.udp + peer.udp, member.tcp + peer.tcp])
    };
    let (before, start) = (traffic()?, Instant::now());
    let relayed = thread::scope(|scope| {
        let fill = |session: &Session| {
            while cell.load == Load::Bulk && start.elapsed() < WINDOW {
                session.echo(CHUNK_LEN, Instant::now() + 2 * PATIENCE)?;
            }
            anyhow::Ok(())
        };
        let transfers: Vec<_> = sessions.iter().map(|it| scope.spawn(move || fill(it))).collect();
        let relayed = watch_paths(world, start);
        transfers
            .into_iter()
            .try_for_each(|it| it.join().ok().context("a thread has panicked")?)?;
        relayed
    })?;
    let (after, secs) = (traffic()?, start.elapsed().as_secs_f64());
    let [udp, tcp] = [0, 1].map(|at| after[at] - before[at]);

    let mut row = Row::default();
    row.figures.extend([udp, tcp, udp + tcp].map(|it| format!("{:.0}", it as f64 / 2.0 / secs)));
    row.figures.push(relayed.len().to_string());
    row.violations.extend((!relayed.is_empty()).then(|| relayed.join("; ")));
    if cell.load == Load::Bulk && 100 * tcp > MAX_TCP_PERCENT * (udp + tcp) {
        row.violations.push(format!("the hub has carried {tcp} of {} bytes", udp + tcp));
    }
    for session in &sessions {
        if !session.is_direct(world)? {
            row.violations.push(format!("{session} has moved to the hub"));
        }
    }
    let blamed = diagnosis::blamed(&world.doctor(MEMBER, &[])?.json)?;
    row.violations.extend(blamed.map(|it| format!("doctor is wrong: {it}")));
    Ok(row)
}

/// Samples the members' paths until the window ends, and describes each that is relayed.
fn watch_paths(world: &World, start: Instant) -> Result<Vec<String>> {
    let mut relayed = Vec::new();
    for host in [MEMBER, PEER].into_iter().cycle().take_while(|_| start.elapsed() < WINDOW) {
        let status = world.document(host, &["status"])?;
        let channels = status["status"]["channels"].as_object().context("no status")?;
        if let Some(peers) = channels.get("relayed") {
            let secs = start.elapsed().as_secs();
            relayed.push(format!("at {secs} s, {} relays to {peers}", name(host)));
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(relayed)
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = if self.is_lossy { "lossy" } else { "clean" };
        write!(f, "{line}-{}-{}", format!("{:?}", self.load).to_lowercase(), self.layout)
    }
}
