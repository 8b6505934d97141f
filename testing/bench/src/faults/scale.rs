//! `cargo xtask bench scale`: hundreds of processes that compete for the machine, beside Serf or a
//! bare secret.

mod calls;
mod fleet;
mod slow_clock;
mod trial;
mod wide_area;

use std::{
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum, value_parser};
use id_harness::{
    figures::{Row, runs},
    project::{self, Project, capture},
};
use serde::{Deserialize, Serialize};

pub(crate) use self::calls::Calls;
use self::{
    fleet::Kind,
    trial::{Figure, Outcome, Trial},
};
use super::{runner::in_sandbox, versions};
use crate::{
    Report,
    nodes::{build_dist, side_by_side},
};

/// Options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// Run only these cases
    #[arg(long, value_name = "CASE,...", value_delimiter = ',')]
    only: Vec<Case>,
    /// Runs of each case
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u8).range(1..=20))]
    runs: u8,
    /// Leave Serf out
    #[arg(long)]
    no_serf: bool,
    /// Build nothing, and use the id-node and id-cli in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// The trial to run, as JSON; only inside its sandbox
    #[arg(long, hide = true)]
    trial: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
enum Case {
    /// 100 members rest for ten minutes, of which the last five count
    Idle,
    /// 100 members form, rest, grow, revoke one and restart, beside a bare secret
    Life,
    /// 100 members start, ten a second, and one is revoked
    #[value(name = "form-100")]
    Form100,
    /// 100 start at a round trip of 80 ms and 1 % loss, one is revoked, and ten crash
    #[value(name = "wide-100")]
    Wide100,
    /// A script lists 100 members, before and after one of them crashes
    Queries,
    /// A script crawls 100 members 100 times, at a round trip of 80 ms and 1 % loss
    WideCrawls,
    /// 150 start
    #[value(name = "form-150")]
    Form150,
    /// 300 start, one is revoked, and ten crash, on a saturated machine
    #[value(name = "form-300")]
    Form300,
    /// 300 start, one is revoked, and ten crash, with clocks that are slowed fourfold
    #[value(name = "slow-300")]
    Slow300,
    /// The same with 1,000 and twelvefold. It needs 9 GB, and runs only if it is named
    #[value(name = "slow-1000")]
    Slow1000,
    /// 200 start at once
    Burst,
    /// 200 get almost no processor time for a minute
    Starved,
}

impl Case {
    fn name(self) -> String {
        self.to_possible_value().expect("no case is skipped").get_name().to_owned()
    }

    fn n_members(self) -> usize {
        match self {
            Self::Idle | Self::Life | Self::Form100 | Self::Wide100 => 100,
            Self::Queries | Self::WideCrawls => 100,
            Self::Form150 => 150,
            Self::Burst | Self::Starved => 200,
            Self::Form300 | Self::Slow300 => 300,
            Self::Slow1000 => 1000,
        }
    }

    /// Returns by how much the clocks are slowed. Origin: forming then takes about half of two cores.
    fn slowdown(self) -> u8 {
        match self {
            Self::Slow300 => 4,
            Self::Slow1000 => 12,
            _ => 1,
        }
    }

    /// Returns the network that the one with a roster is compared with.
    fn peer(self) -> Kind {
        if self == Self::Life { Kind::Secret } else { Kind::Serf }
    }

    fn run(self, kind: Kind, programs: &Path) -> Result<Outcome> {
        let dir = tempfile::Builder::new().prefix("id-scale-").tempdir()?;
        let (programs, scratch) = (programs.to_owned(), dir.path().to_owned());
        let trial = Trial { kind, case: self, programs, scratch };
        let outcome = in_sandbox(&project::xtask()?, &["scale", "--trial"], dir.path(), &trial)?;
        // Progress, since the report comes only after the last run.
        eprintln!("{}, {kind:?}: {outcome:.3?}", self.name());
        Ok(outcome)
    }

    /// Runs the case with a roster, and with its peer after each of the first `n_of_peer` runs.
    fn alternate(
        self,
        n_runs: u8,
        n_of_peer: u8,
        programs: &Path,
    ) -> Result<(Vec<Outcome>, Vec<Outcome>)> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for run in 0..n_runs {
            ours.push(self.run(Kind::Roster, programs)?);
            theirs.extend((run < n_of_peer).then(|| self.run(self.peer(), programs)).transpose()?);
        }
        Ok((ours, theirs))
    }

    /// Returns a row for each figure that any run has reached. Only the first names the size.
    fn rows(self, figures: &[Figure], ours: &[Outcome], theirs: &[Outcome]) -> Vec<Row> {
        let size = format!("{} members:", self.n_members());
        let row = |(at, figure): (usize, &Figure)| {
            let name = format!("{} {}", if at == 0 { &size } else { "…" }, figure.format().0);
            [name, cell(*figure, ours), cell(*figure, theirs)]
        };
        let is_reached = |it: &&Figure| ours.iter().chain(theirs).any(|run| run.contains_key(it));
        figures.iter().filter(is_reached).enumerate().map(row).collect()
    }

    /// Returns the most that a figure of id may be, given the median of its peer.
    fn target(self, figure: Figure, peer: Option<f64>) -> Option<f64> {
        use Figure::{Bytes, Cpu, IdleTraffic, Joins, NamedJoins, Private, Restart};
        match (self, figure) {
            (Self::Life, Cpu | Bytes | Joins | NamedJoins | Restart) => peer.map(|it| 2.0 * it),
            (Self::Life, IdleTraffic | Private) => peer.map(|it| 1.25 * it),
            (Self::Life, Figure::Complete) => Some(5.0),
            (Self::Life, Figure::Revocation) => Some(10.0),
            (Self::Life, Figure::RevocationCpu) => Some(20.0),
            (Self::Life, Figure::RevocationBytes) => Some(40.0),
            (Self::Life | Self::Wide100 | Self::Form150 | Self::Form300, Figure::FalseEvents) => {
                Some(0.0)
            }
            // An overload must end with correct lists, however long that takes.
            (Self::Form300, _) => None,
            (Self::Slow300 | Self::Slow1000, Figure::FalseEvents) => Some(0.0),
            (Self::Slow300 | Self::Slow1000, Figure::Complete) => Some(5.0),
            (Self::Slow300 | Self::Slow1000, Figure::Revocation) => Some(4.0),
            (Self::Slow1000, Figure::RevocationExcess) => Some(30.0),
            (Self::Slow1000, Figure::CpuPerMember) => Some(0.8),
            (Self::Slow1000, Figure::BytesPerMember) => Some(1.0),
            (Self::Burst | Self::Starved, Figure::Rest) => Some(120.0),
            (_, Figure::FailedQueries) => Some(1.0),
            (Self::Queries, Figure::CrawlAtCrash) => Some(1500.0),
            (_, Figure::Crashes) => Some(10.0),
            (Self::Idle, Figure::IdleCpu) => peer.map(|serf| 0.6 * serf),
            _ => None,
        }
    }
}

impl Scale {
    /// Runs the selected cases one after another; fails if a figure misses its target.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        if let Some(trial) = &self.trial {
            let outcome =
                serde_json::from_str::<Trial>(trial)?.run().map_err(|it| format!("{it:#}"));
            println!("{}", serde_json::to_string(&outcome)?);
            return Ok(());
        }
        if let Some(obstacle) = id_scenarios::obstacle() {
            bail!("can't run the benchmark: {obstacle}");
        }
        let programs =
            self.programs.clone().map_or_else(|| build_dist(project), Ok)?.canonicalize()?;
        let serf = capture(Command::new("serf").arg("version")).ok();
        let mut report = Report::default();
        report.line(&versions(&programs, serf.as_deref())?);
        for case in Case::value_variants()
            .iter()
            .copied()
            .filter(|it| self.only.is_empty() && *it != Case::Slow1000 || self.only.contains(it))
        {
            // Go reads its clocks without the C library, so Serf's cannot be slowed.
            let has_serf =
                serf.is_some() && !self.no_serf && case.slowdown() == 1 && case != Case::WideCrawls;
            let has_peer = case.peer() != Kind::Serf || has_serf;
            let n_of_peer = if has_peer { self.runs } else { 0 };
            let (ours, theirs) = case.alternate(self.runs, n_of_peer, &programs)?;
            print(case, &ours, &theirs, &mut report);
        }
        report.finish()
    }
}

/// Returns the published figures of a network that forms.
pub(crate) fn forming_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{Bytes, Complete, Cpu, Revocation, RevocationBytes, RevocationCpu};
    let figures = [Complete, Cpu, Bytes, Revocation, RevocationCpu, RevocationBytes];
    published(Case::Form100, &figures, programs)
}

/// Returns the published figures of a network whose links have delay and loss.
pub(crate) fn wide_area_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{Bytes, Complete, Crashes, FalseEvents, IdleTraffic, Revocation};
    let figures = [Complete, Bytes, IdleTraffic, Revocation, Crashes, FalseEvents];
    published(Case::Wide100, &figures, programs)
}

/// Returns the published times for which a script waits for a list.
pub(crate) fn query_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{Crawl, CrawlAtCrash, CrawlBesideLost, List, ListAtCrash, Table};
    let figures = [Table, List, Crawl, ListAtCrash, CrawlAtCrash, CrawlBesideLost];
    published(Case::Queries, &figures, programs)
}

/// Returns the published figures of a thousand members with slowed clocks.
pub(crate) fn thousand_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{
        Busy, BytesPerMember, Complete, CpuPerMember, Crashes, FalseEvents, Revocation,
        RevocationBusy, RevocationExcess,
    };
    #[rustfmt::skip]
    let figures = [
        Complete, CpuPerMember, BytesPerMember, Busy, Revocation, RevocationExcess, RevocationBusy,
        Crashes, FalseEvents,
    ];
    published(Case::Slow1000, &figures, programs)
}

/// Returns the published figures of a network that saturates two cores while it forms.
pub(crate) fn overload_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{Busy, Complete, Crashes, FalseEvents, Revocation};
    published(Case::Form300, &[Complete, Busy, Revocation, Crashes, FalseEvents], programs)
}

/// Returns the published costs of a roster that no other table has.
pub(crate) fn roster_rows(programs: &Path) -> Result<Vec<Row>> {
    use Figure::{FalseEvents, Joins, NamedJoins, Restart, RestartEvents};
    published(Case::Life, &[Joins, NamedJoins, FalseEvents, Restart, RestartEvents], programs)
}

/// Runs a case as often as its table needs, and returns a row for each figure.
fn published(case: Case, figures: &[Figure], programs: &Path) -> Result<Vec<Row>> {
    let (n_runs, n_of_peer) = match case {
        // A run takes half an hour.
        Case::Slow1000 => (1, 0),
        // This tests for correct lists, and compares no times.
        Case::Form300 => (1, 0),
        _ => (3, 3),
    };
    let (ours, theirs) = case.alternate(n_runs, n_of_peer, programs)?;
    Ok(case.rows(figures, &ours, &theirs))
}

/// Returns the published costs at rest. The networks start in turn, and rest side by side.
pub(crate) fn rest_rows(programs: &Path) -> Result<Vec<Row>> {
    let runs = side_by_side(&[(Kind::Roster, 20), (Kind::Serf, 45)], |(kind, delay)| {
        thread::sleep(Duration::from_secs(*delay));
        Case::Idle.run(*kind, programs)
    })?;
    let figures = [Figure::IdleTraffic, Figure::IdleCpu, Figure::Resident, Figure::Private];
    Ok(Case::Idle.rows(&figures, &runs[..1], &runs[1..]))
}

fn cell(figure: Figure, outcomes: &[Outcome]) -> String {
    let values = outcomes.iter().filter_map(|it| it.get(&figure));
    runs(values.map(|it| it.unwrap_or(f64::INFINITY)), figure.format().1)
}

/// Prints all runs of a case, and judges the worst.
fn print(case: Case, ours: &[Outcome], theirs: &[Outcome], report: &mut Report) {
    let title = format!("{}, {} members", case.name(), case.n_members());
    report.line(&row(
        &title,
        "roster",
        if case.peer() == Kind::Serf { "Serf" } else { "bare secret" },
    ));
    let figures: std::collections::BTreeSet<_> =
        ours.iter().chain(theirs).flat_map(Outcome::keys).copied().collect();
    for figure in figures {
        let (label, digits) = figure.format();
        let value = |run: &Outcome| run.get(&figure).copied().flatten();
        let mut values: Vec<_> = theirs.iter().filter_map(value).collect();
        values.sort_by(f64::total_cmp);
        let target = case.target(figure, values.get(values.len() / 2).copied());
        let line = row(label, &cell(figure, ours), &cell(figure, theirs))
            + &target.map(|it| format!("<= {it:.digits$}")).unwrap_or_default();
        match ours.iter().all(|run| value(run).is_some_and(|it| it <= target.unwrap_or(it))) {
            true => report.line(&line),
            false => report.failure(&line),
        }
    }
}

fn row(label: &str, id: &str, serf: &str) -> String {
    format!("  {label:<38}{id:<20}{serf:<20}")
}
