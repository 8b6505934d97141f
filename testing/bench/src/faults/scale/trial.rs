//! The phases of one run of a case, inside its sandbox, and their figures.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, usage::Usage};
use serde::{Deserialize, Serialize};

use super::{
    Case,
    fleet::{Fleet, Kind, Options, Query},
    slow_clock, wide_area,
};

pub(super) const START_GAP: Duration = Duration::from_millis(100);
/// The timeout of each phase.
pub(super) const LIMIT: Duration = Duration::from_secs(240);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A network is at rest if its members send fewer bytes per second than this, over [`WINDOW`].
const REST_RATE: f64 = 1000.0;
const WINDOW: Duration = Duration::from_secs(5);
const MINUTE: Duration = Duration::from_secs(60);
/// The time until the costs at rest are measured, and for which they are. Origin: a new node has
/// then verified eight peers.
const REST_TIME: Duration = Duration::from_secs(300);
/// The same for a young network. Origin: the interval of announcements.
pub(super) const SHORT_REST_TIME: Duration = Duration::from_secs(30);
/// The time that is counted for each of [`N_JOINS`] single joins. Origin: twice a join's duration.
const JOIN_GAP: Duration = Duration::from_secs(4);
const N_JOINS: usize = 5;
/// How long the costs of a revocation count after the lists are correct. Origin: the refutations
/// and repairs that follow it have ended by then.
const AFTERMATH: Duration = Duration::from_secs(20);
/// The crawls whose failed queries are counted.
const N_CRAWLS: usize = 100;
/// The calls of a query whose median is its time.
const N_CALLS: usize = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Figure {
    Complete,
    Cpu,
    Bytes,
    CpuPerMember,
    BytesPerMember,
    Busy,
    Rest,
    IdleCpu,
    IdleTraffic,
    Resident,
    Private,
    Joins,
    NamedJoins,
    Revocation,
    RevocationCpu,
    RevocationBytes,
    RevocationExcess,
    RevocationBusy,
    Crashes,
    FalseEvents,
    Restart,
    RestartEvents,
    Table,
    List,
    Crawl,
    ListAtCrash,
    CrawlAtCrash,
    CrawlBesideLost,
    FailedQueries,
}

impl Figure {
    /// Returns the label and the number of decimals.
    pub(super) fn format(self) -> (&'static str, usize) {
        match self {
            Self::Complete => ("lists complete after, s", 1),
            Self::Cpu => ("processor time to form, s", 1),
            Self::Bytes => ("traffic to form, MB", 1),
            Self::CpuPerMember => ("processor time per member, s", 3),
            Self::BytesPerMember => ("traffic per member to form, MB", 2),
            Self::Busy => ("their share of the machine, %", 0),
            Self::RevocationBusy => ("its share of the machine, %", 0),
            Self::Rest => ("at rest after, s", 0),
            Self::IdleCpu => ("processor per member, % of a core", 2),
            Self::IdleTraffic => ("traffic per member, kB/s", 2),
            Self::Resident => ("resident memory, MiB", 1),
            Self::Private => ("private memory, MiB", 1),
            Self::Joins => ("five more joins, MB", 1),
            Self::NamedJoins => ("five named invitations and joins, MB", 1),
            Self::Revocation => ("a revocation or new key, s", 1),
            Self::RevocationCpu => ("its processor time, s", 1),
            Self::RevocationBytes => ("its traffic, MB", 1),
            Self::RevocationExcess => ("its traffic above rest, kB per member", 0),
            Self::Restart => ("all restart: complete after, s", 1),
            Self::RestartEvents => ("members reported lost meanwhile", 0),
            Self::Crashes => ("ten crashes known after, s", 1),
            Self::FalseEvents => ("false events", 0),
            Self::Table => ("one node's table, ms", 0),
            Self::List => ("its list as JSON, ms", 0),
            Self::Crawl => ("a crawl, ms", 0),
            Self::ListAtCrash => ("the list just after a crash, ms", 0),
            Self::CrawlAtCrash => ("a crawl just after a crash, ms", 0),
            Self::CrawlBesideLost => ("a crawl once the member is lost, ms", 0),
            Self::FailedQueries => ("live members that a crawl fails", 0),
        }
    }
}

/// The figures of the phases that ran; `None` for one that timed out or failed.
pub(super) type Outcome = BTreeMap<Figure, Option<f64>>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) kind: Kind,
    pub(super) case: Case,
    pub(super) programs: PathBuf,
    pub(super) scratch: PathBuf,
}

impl Trial {
    pub(super) fn run(&self) -> Result<Outcome> {
        slow_clock::enter(self.case.slowdown(), &self.scratch)?;
        let is_wide = matches!(self.case, Case::Wide100 | Case::WideCrawls);
        if is_wide {
            wide_area::install(self.case == Case::WideCrawls)?;
        }
        let fleet = Fleet::found(self.kind, &self.programs, &self.scratch, Options::default())?;
        let mut run = Run { fleet, slowdown: self.case.slowdown(), outcome: Outcome::new() };
        run.play(self.case, self.kind)?;
        if is_wide {
            ensure!(received(wide_area::DEVICE)? > 0.0, "the members have bypassed the delay");
        }
        let has_restarted = run.outcome.contains_key(&Figure::Restart);
        let figure = if has_restarted { Figure::RestartEvents } else { Figure::FalseEvents };
        run.record(figure, run.fleet.n_false_events()? as f64);
        Ok(run.outcome)
    }
}

struct Run<'a> {
    fleet: Fleet<'a>,
    slowdown: u8,
    outcome: Outcome,
}

impl<'a> Run<'a> {
    fn play(&mut self, case: Case, kind: Kind) -> Result<()> {
        let start = Instant::now();
        let mut since = start + Duration::from_secs(1);
        for _ in 1..case.n_members() {
            since += if case == Case::Burst { Duration::ZERO } else { START_GAP };
            sleep(since.saturating_duration_since(Instant::now()));
            self.fleet.join()?;
        }
        let is_complete = self.await_lists(Figure::Complete, since)?;
        let (cpu, sent, n_members) = (self.cpu(), megabytes()?, case.n_members() as f64);
        self.record(Figure::Cpu, cpu);
        self.record(Figure::Bytes, sent);
        self.record(Figure::CpuPerMember, cpu / n_members);
        self.record(Figure::BytesPerMember, sent / n_members);
        self.record(Figure::Busy, self.percent_busy(cpu, start)?);
        if !is_complete || case == Case::Form150 || !self.await_rest(since)? {
            return Ok(());
        }
        match case {
            Case::Idle => self.rest(since, REST_TIME),
            Case::Life => self.live(since, kind),
            Case::Starved => self.starve(),
            Case::Form100 => self.revoke(),
            Case::Wide100 => {
                self.rest(since, SHORT_REST_TIME)?;
                self.revoke().and_then(|()| self.crash())
            }
            Case::Queries => self.query(since, kind),
            Case::WideCrawls => self.crawl_often(),
            Case::Form300 | Case::Slow300 | Case::Slow1000 => {
                self.revoke().and_then(|()| self.crash())
            }
            Case::Form150 | Case::Burst => Ok(()),
        }
    }

    fn live(&mut self, since: Instant, kind: Kind) -> Result<()> {
        self.rest(since, SHORT_REST_TIME)?;
        self.add(Figure::Joins, Fleet::join)?;
        self.add(Figure::NamedJoins, Fleet::join_by_name)?;
        if kind == Kind::Roster {
            self.revoke()?;
        }
        self.record(Figure::FalseEvents, self.fleet.n_false_events()? as f64);
        let since = Instant::now();
        self.fleet.restart()?;
        self.await_lists(Figure::Restart, since).map(drop)
    }

    /// Times the queries of a script in a network at rest, and during and after a crash.
    fn query(&mut self, since: Instant, kind: Kind) -> Result<()> {
        let can_crawl = kind != Kind::Serf;
        sleep(SHORT_REST_TIME.saturating_sub(since.elapsed()));
        self.time(Figure::Table, Query::Table, N_CALLS)?;
        self.time(Figure::List, Query::List, N_CALLS)?;
        if can_crawl {
            self.time(Figure::Crawl, Query::Crawl, N_CALLS)?;
        }
        self.fleet.crash(1);
        self.time(Figure::ListAtCrash, Query::List, 1)?;
        if can_crawl {
            self.time(Figure::CrawlAtCrash, Query::Crawl, 1)?;
            let is_lost = || Ok(self.fleet.are_lists_correct().then_some(()));
            poll(Instant::now() + LIMIT, POLL_INTERVAL, is_lost)?
                .context("no crash is reported")?;
            self.time(Figure::CrawlBesideLost, Query::Crawl, N_CALLS)?;
        }
        Ok(())
    }

    /// Records the failed queries of many crawls, and the median time of further ones.
    fn crawl_often(&mut self) -> Result<()> {
        let n_failed = (0..N_CRAWLS).map(|_| self.fleet.n_unanswered()).sum::<Result<usize>>()?;
        self.record(Figure::FailedQueries, n_failed as f64);
        self.time(Figure::Crawl, Query::Crawl, N_CALLS)
    }

    /// Records the median time of `n` calls.
    fn time(&mut self, figure: Figure, query: Query, n: usize) -> Result<()> {
        let mut times = (0..n).map(|_| self.fleet.time(query)).collect::<Result<Vec<_>>>()?;
        times.sort();
        self.record(figure, times[n / 2].as_secs_f64() * 1000.0);
        Ok(())
    }

    fn record(&mut self, figure: Figure, value: f64) {
        self.outcome.insert(figure, Some(value));
    }

    /// Records how long after `since` the lists are correct. Returns whether they are.
    fn await_lists(&mut self, figure: Figure, since: Instant) -> Result<bool> {
        let took = poll(since + LIMIT, POLL_INTERVAL, || {
            Ok(self.fleet.are_lists_correct().then(|| since.elapsed().as_secs_f64()))
        })?;
        self.outcome.insert(figure, took);
        Ok(took.is_some())
    }

    /// Records how long after `since` a quiet window with correct lists begins. Returns whether one does.
    fn await_rest(&mut self, since: Instant) -> Result<bool> {
        let most = REST_RATE * self.fleet.len() as f64 / 1e6;
        let took = poll(Instant::now() + LIMIT, Duration::ZERO, || {
            let at = since.elapsed().as_secs_f64();
            Ok((traffic_rate()? < most && self.fleet.are_lists_correct()).then_some(at))
        })?;
        self.outcome.insert(Figure::Rest, took);
        Ok(took.is_some())
    }

    /// Measures the costs for `time`, starting as long after `since`.
    fn rest(&mut self, since: Instant, time: Duration) -> Result<()> {
        sleep(time.saturating_sub(since.elapsed()));
        let (cpu, sent, secs) = (self.cpu(), megabytes()?, time.as_secs_f64());
        sleep(time);
        for (figure, total) in [
            (Figure::IdleCpu, (self.cpu() - cpu) / secs * 100.0),
            (Figure::IdleTraffic, (megabytes()? - sent) / secs * 1000.0),
            (Figure::Resident, self.fleet.total(Usage::rss_mib)),
            (Figure::Private, self.fleet.total(Usage::private_mib)),
        ] {
            self.record(figure, total / self.fleet.len() as f64);
        }
        Ok(())
    }

    /// Records all traffic while members join one by one, unless a list is incomplete afterwards.
    fn add(&mut self, figure: Figure, join: fn(&mut Fleet<'a>) -> Result<()>) -> Result<()> {
        let sent = megabytes()?;
        for _ in 0..N_JOINS {
            join(&mut self.fleet)?;
            sleep(JOIN_GAP);
        }
        if self.await_lists(figure, Instant::now())? {
            self.record(figure, megabytes()? - sent);
        }
        Ok(())
    }

    /// Records the time until the command has succeeded and the lists are correct, and the costs.
    fn revoke(&mut self) -> Result<()> {
        let rate_before = traffic_rate()?;
        let (since, cpu, sent) = (Instant::now(), self.cpu(), megabytes()?);
        let result = self.fleet.revoke();
        self.await_lists(Figure::Revocation, since)?;
        self.record(Figure::RevocationBusy, self.percent_busy(self.cpu() - cpu, since)?);
        if let Err(error) = result {
            eprintln!("after {:.1?}: {error:#}", since.elapsed());
            self.outcome.insert(Figure::Revocation, None);
        }
        sleep(AFTERMATH - WINDOW);
        let at_rest = rate_before.min(traffic_rate()?) * since.elapsed().as_secs_f64();
        let total = megabytes()? - sent;
        self.record(Figure::RevocationCpu, self.cpu() - cpu);
        self.record(Figure::RevocationBytes, total);
        self.record(Figure::RevocationExcess, (total - at_rest) * 1000.0 / self.fleet.len() as f64);
        Ok(())
    }

    /// Runs one busy thread per member. By their priority, these leave the members 3 % of the machine.
    fn starve(&mut self) -> Result<()> {
        let end = Instant::now() + MINUTE;
        thread::scope(|scope| {
            (0..self.fleet.len()).for_each(|_| _ = scope.spawn(|| while Instant::now() < end {}))
        });
        self.await_rest(end).map(drop)
    }

    fn crash(&mut self) -> Result<()> {
        let since = Instant::now();
        self.fleet.crash(10);
        self.await_lists(Figure::Crashes, since).map(drop)
    }

    fn cpu(&self) -> f64 {
        self.fleet.total(|usage| usage.cpu.as_secs_f64())
    }

    /// Returns the share of the machine that `cpu` seconds of processor time since `since` are.
    fn percent_busy(&self, cpu: f64, since: Instant) -> Result<f64> {
        let real_time = since.elapsed().as_secs_f64() * f64::from(self.slowdown);
        Ok(100.0 * cpu / real_time / thread::available_parallelism()?.get() as f64)
    }
}

/// Returns the megabytes per second of the next [`WINDOW`].
fn traffic_rate() -> Result<f64> {
    let before = megabytes()?;
    sleep(WINDOW);
    Ok((megabytes()? - before) / WINDOW.as_secs_f64())
}

/// Returns the traffic so far.
fn megabytes() -> Result<f64> {
    Ok((received("lo")? + received(wide_area::DEVICE)?) / 1e6)
}

/// Returns the bytes that an interface has received; 0 if it does not exist.
fn received(interface: &str) -> Result<f64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let Some((_, counters)) = devices.split_once(&format!("{interface}:")) else { return Ok(0.0) };
    Ok(counters.split_whitespace().next().context("an interface has no counters")?.parse()?)
}
