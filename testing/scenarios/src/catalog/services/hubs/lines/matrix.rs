//! Each fault of a line, at the start or later, at a member or at the hub.
//!
//! The invariant: after the fault, new connections carry a download within 30 s, and open connections
//! within 90 s. After `doctor` has run, both kinds work within 30 s. When the fault ends, all become
//! direct again. `doctor` names the true cause in nine of ten cells, and a false one in none.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    super::DELAY,
    FAULTS, HOSTS, HUB, Layout, MEMBER, PEER, Row,
    diagnosis::{self, Diagnosis},
    session::Session,
    start_hub, start_members, tabulate,
};
use crate::{catalog::PATIENCE, network::Fault, report::Finding, world::World};

/// Origin: the manual's promise for any fault.
const BOUND: Duration = Duration::from_secs(30);
/// The same for a connection that was open. Origin: the manual. The dead path is abandoned after
/// 15 s, and its last acknowledgements then arrive through the hub. noq takes their age for a round
/// trip, and retransmits the path's other packets after three probe timeouts, which is 51 s.
const OPEN_BOUND: Duration = Duration::from_secs(90);
/// The time beyond its bound after which a transfer is abandoned. A slow one thus reports its time.
const OVERTIME: Duration = Duration::from_secs(15);
/// The time in which a path must become direct. Origin: the manual allows three minutes.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(200);
/// The age from which a direct connection has a path through the hub too. Origin: iroh tries to open
/// it every 333 ms, and took up to 1.1 s on a busy machine.
const ESTABLISHED: Duration = Duration::from_secs(3);
/// The bytes that a download carries in each direction.
const DOWNLOAD_LEN: usize = 200_000;
/// The same for the other transfers. It fills several packets of any size.
const SHORT_LEN: usize = 20_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Onset {
    /// The member restarts into the fault, and so does the hub if the line is its own.
    Start,
    /// The fault begins under running nodes, with connections open.
    Later,
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    fault: Fault,
    onset: Onset,
    /// The host whose line has the fault.
    host: usize,
    layout: Layout,
}

/// Plays every combination of fault, onset and line. The layouts take turns, so that each fault
/// meets all of them.
pub(crate) fn all(world: &mut World) -> Result<Finding> {
    let mut layouts = [Layout::Public, Layout::Nat, Layout::Strict].into_iter().cycle();
    let mut cells = Vec::new();
    for fault in FAULTS {
        for onset in [Onset::Start, Onset::Later] {
            for (host, turn) in [MEMBER, HUB].into_iter().zip(&mut layouts) {
                // Without TCP, nothing can join two strict NATs, and no hub can arrange the hole
                // punching that a restarted member needs. `line-hints` checks the error there.
                let layout = match (fault, onset) {
                    (Fault::Tcp, Onset::Start) => Layout::Public,
                    (Fault::Tcp, Onset::Later) => Layout::Nat,
                    _ => turn,
                };
                cells.push(Cell { fault, onset, host, layout });
            }
        }
    }
    play_all(world, &cells)
}

/// Plays one cell for each way in which a node recovers.
pub(crate) fn sample(world: &mut World) -> Result<Finding> {
    let cells = [
        (Fault::UdpIn, Onset::Start, MEMBER, Layout::Public),
        (Fault::UdpOut, Onset::Later, HUB, Layout::Nat),
        (Fault::Tcp, Onset::Later, MEMBER, Layout::Nat),
        (Fault::Above(1124), Onset::Later, MEMBER, Layout::Public),
        (Fault::Above(1280), Onset::Start, MEMBER, Layout::Strict),
    ];
    play_all(world, &cells.map(|(fault, onset, host, layout)| Cell { fault, onset, host, layout }))
}

fn play_all(world: &World, cells: &[Cell]) -> Result<Finding> {
    let mut results = world.play_cells(cells, HOSTS.len(), set_up, play)?;
    let is_true = |it: &Result<_>| matches!(it, Ok((_, Diagnosis::True)));
    let (n_true, n_cells) = (results.iter().filter(|it| is_true(&it.1)).count(), results.len());
    for (row, diagnosis) in results.iter_mut().filter_map(|it| it.1.as_mut().ok()) {
        match diagnosis {
            Diagnosis::False(said) => row.violations.push(format!("doctor is wrong: {said}")),
            Diagnosis::Unknown(said) if 10 * n_true < 9 * n_cells => {
                row.violations.push(format!("doctor misses the cause: {said}"));
            }
            _ => {}
        }
    }
    let rows = results.into_iter().map(|(cell, result)| (cell, result.map(|it| it.0))).collect();
    let finding = tabulate(&["new", "open", "doctor", "new again", "open again", "direct"], rows);
    Ok(finding.noting(format!("doctor names the true cause in {n_true} of {n_cells} cells")))
}

fn set_up(world: &mut World, cell: Cell) -> Result<()> {
    start_hub(world, cell.layout, 0, DELAY)?;
    start_members(world)
}

fn play(world: &mut World, cell: Cell) -> Result<(Row, Diagnosis)> {
    let mut sessions = open_sessions(world, cell).context("before the fault")?;
    let mut restarted = Vec::new();
    if cell.onset == Onset::Start {
        sessions.clear();
        restarted.extend([HUB, MEMBER].into_iter().filter(|it| *it == MEMBER || *it == cell.host));
    }
    world.stop(&restarted)?;
    world.network().set_fault(cell.host, Some(cell.fault))?;
    let (start, mut row) = (Instant::now(), Row::default());
    restarted.into_iter().try_for_each(|host| world.start(host, &[]))?;
    transfer(world, cell, start, (DOWNLOAD_LEN, OPEN_BOUND), &mut sessions, &mut row);

    let diagnosis = diagnosis::judge(&world.doctor(MEMBER, &[])?.json, cell.fault, cell.host);
    row.figures.push(diagnosis.to_string());
    // A node that tries the direct path again must not fall for it.
    transfer(world, cell, Instant::now(), (SHORT_LEN, BOUND), &mut sessions, &mut row);
    ensure!(world.network().traffic(cell.host)?.n_dropped > 0, "the fault has dropped nothing");

    world.network().set_fault(cell.host, None)?;
    let end = Instant::now();
    let mut direct = sessions.iter().filter(|it| cell.can_be_direct(it)).peekable();
    let times = direct.peek().is_some().then(|| {
        direct.try_for_each(|it| it.await_direct(world, end + DIRECT_TIMEOUT))?;
        sessions.iter().try_for_each(|it| it.echo(1, Instant::now() + BOUND))?;
        Ok(end.elapsed())
    });
    record(&mut row, "after the fault", DIRECT_TIMEOUT, times);
    world.ensure_running(&HOSTS)?;
    Ok((row, diagnosis))
}

/// Returns sessions of the member that cross the line, direct if possible.
///
/// One pair of nodes across the line is left without a session, since a node would reuse that
/// connection instead of dialling.
fn open_sessions(world: &World, cell: Cell) -> Result<Vec<Session>> {
    let open = |to| {
        let session = Session::open(world, (MEMBER, to), 1, Instant::now() + PATIENCE)?;
        if cell.can_be_direct(&session) {
            session.await_direct(world, Instant::now() + DIRECT_TIMEOUT)?;
        }
        // Lets the path discover that large packets pass, and iroh open the path through the hub.
        let opened = Instant::now();
        while opened.elapsed() < ESTABLISHED {
            session.echo(SHORT_LEN, Instant::now() + PATIENCE)?;
        }
        Ok(session)
    };
    [PEER, HUB].into_iter().filter(|it| *it == PEER || *it == cell.host).map(open).collect()
}

/// Echoes `len` bytes over new sessions and over the open ones, all at once, and records the times
/// since `start`. Afterwards, `sessions` has all that work.
fn transfer(
    world: &World,
    cell: Cell,
    start: Instant,
    (len, open_bound): (usize, Duration),
    sessions: &mut Vec<Session>,
    row: &mut Row,
) {
    let mut pairs = vec![(MEMBER, PEER), (PEER, MEMBER), (MEMBER, HUB)];
    pairs.extend((cell.host == HUB).then_some((PEER, HUB)));
    let [new_end, open_end] = [BOUND, open_bound].map(|it| start + it + OVERTIME);
    let timed = move |session: Result<Session>| session.map(|it| (it, start.elapsed()));
    thread::scope(|scope| {
        let open = |pair| scope.spawn(move || timed(Session::open(world, pair, len, new_end)));
        let reuse = |it: Session| scope.spawn(move || timed(it.echo(len, open_end).map(|()| it)));
        let new: Vec<_> = pairs.into_iter().map(open).collect();
        let old: Vec<_> = sessions.drain(..).map(reuse).collect();
        for (what, bound, threads) in
            [("a new connection", BOUND, new), ("an open connection", open_bound, old)]
        {
            let times = threads.into_iter().map(|thread| {
                let (session, took) = thread.join().ok().context("a thread has panicked")??;
                sessions.push(session);
                Ok(took)
            });
            record(row, what, bound, times);
        }
    });
}

/// Adds the longest of `times` to the row, and a violation for each that is missing or too long.
fn record(
    row: &mut Row,
    what: &str,
    bound: Duration,
    times: impl IntoIterator<Item = Result<Duration>>,
) {
    let (mut longest, mut has_failed) = (None, false);
    for time in times {
        match time {
            Ok(time) => longest = longest.max(Some(time)),
            Err(error) => {
                has_failed = true;
                row.violations.push(format!("{what}: {error:#}"));
            }
        }
    }
    if let Some(time) = longest.filter(|it| *it > bound) {
        row.violations.push(format!("{what} took {time:.1?}"));
    }
    row.figures.push(match longest {
        _ if has_failed => "never".to_owned(),
        Some(time) => format!("{:.1} s", time.as_secs_f64()),
        None => "-".to_owned(),
    });
}

impl Cell {
    fn can_be_direct(self, session: &Session) -> bool {
        self.layout != Layout::Strict || session.to == HUB
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let onset = if self.onset == Onset::Start { "start" } else { "later" };
        let host = if self.host == HUB { "hub" } else { "member" };
        write!(f, "{}-{onset}-{host}-{}", self.fault, self.layout)
    }
}
