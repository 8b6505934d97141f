//! One trial, inside its sandbox: starts a cluster, injects faults, and measures their effects.

use std::{
    fs,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, sleep},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Result, ensure};
use clap::Args;
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::{
    case::{Fault, Phase, System},
    cluster::{self, Cluster},
    count::{self, Counts, Spread, Window},
    journal::Journal,
    network::{QUEUE_DEVICE, RELAY, addr},
    queue,
};

/// Time between the last member's start and the first fault.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// Timeout for complete member lists, and for the last tag value.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for which paused members run between two pauses.
const PAUSE_GAP: Duration = Duration::from_secs(4);
/// Time into an outage from which readiness checks are polled.
const ISOLATION_DELAY: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of the instance in the sandbox.
#[derive(Debug, Args)]
pub(crate) struct TrialArgs {
    /// The trial, as JSON
    trial: String,
}

impl TrialArgs {
    /// Runs the trial, and prints its outcome or error as JSON.
    pub(crate) fn run(&self) -> Result<()> {
        let trial: Trial = serde_json::from_str(&self.trial)?;
        let result = trial.run().map_err(|error| format!("{error:#}"));
        println!("{}", serde_json::to_string(&result)?);
        Ok(())
    }
}

/// One system's part in a run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) system: System,
    /// The flag that selects a setting other than the default.
    pub(super) flag: Option<String>,
    pub(super) n_members: usize,
    pub(super) phases: Vec<Phase>,
    pub(super) programs: PathBuf,
    pub(super) scratch: PathBuf,
    pub(super) log_dir: PathBuf,
}

/// The result of a trial.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) phases: Vec<Figures>,
    /// The most that a sleeping thread woke late, in seconds: the load as the members felt it.
    pub(super) lag: f64,
}

/// The result of a phase.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Figures {
    pub(super) counts: Counts,
    /// Traffic sent per member during the fault.
    pub(super) kb_per_s: f64,
    /// Seconds from the fault's end until all member lists stayed correct; `None` if they did not.
    pub(super) recovery: Option<f64>,
    /// Members whose readiness check did not show an outage; `None` if it was not polled.
    pub(super) n_still_ready: Option<usize>,
    pub(super) tag_delays: Option<Spread>,
}

impl Trial {
    /// Returns whether any phase injects `fault`.
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.phases.iter().any(|phase| phase.fault == fault)
    }

    fn run(&self) -> Result<Outcome> {
        let journal = Journal::new();
        let cluster = Cluster::start(self, &journal)?;
        let mut driver = Driver { trial: self, cluster, journal, n_alive: self.n_members };
        sleep(SETTLE_TIME);
        let is_complete = driver.wait_until_correct(CONVERGENCE_TIMEOUT);
        driver.cluster.ensure_observed(0..self.n_members)?;
        ensure!(is_complete, "member lists are incomplete before the first fault");

        let lag = watch_lag();
        let (origin, unix_time) = (driver.journal.now(), SystemTime::now());
        let phases: Result<_> = self.phases.iter().map(|phase| driver.run(*phase)).collect();
        let unix_time = unix_time.duration_since(UNIX_EPOCH)?.as_secs_f64();
        let header = format!("# seconds since the first fault, at Unix time {unix_time:.2}\n");
        fs::write(self.log_dir.join("events"), header + &driver.journal.to_text(origin))?;
        let lag = Duration::from_micros(lag.load(Ordering::Relaxed)).as_secs_f64();
        Ok(Outcome { phases: phases?, lag })
    }
}

/// A trial in progress.
#[derive(Debug)]
struct Driver<'a> {
    trial: &'a Trial,
    cluster: Cluster<'a>,
    journal: Journal,
    /// The number of members that have not been killed. They are the first ones.
    n_alive: usize,
}

impl Driver<'_> {
    fn run(&mut self, Phase { fault, duration, stable_for }: Phase) -> Result<Figures> {
        let (n_members, faulty) = (self.n_alive, fault.faulty(self.n_alive));
        let is_outage = matches!(fault, Fault::Blackout | Fault::RelayOutage);
        let checks_readiness = is_outage && self.trial.system == System::Id;
        if checks_readiness && self.journal.is_correct(n_members) {
            for member in 0..n_members {
                ensure!(!cluster::is_isolated(member)?, "n{member} is isolated before the outage");
            }
        }
        let bytes_before = self.cluster.network.bytes_sent()?;
        let start = self.journal.now();
        let readiness =
            checks_readiness.then(|| thread::spawn(move || count_still_ready(n_members, duration)));

        let mut figures = Figures::default();
        let mut second_round = None;
        match fault {
            Fault::None => sleep(duration),
            Fault::Blackout => self.drop_packets("", duration)?,
            Fault::Loss => self.drop_packets("numgen random mod 100 < 50", duration)?,
            Fault::Deaf => {
                let addrs = format!("{}-{}", addr(faulty.start), addr(faulty.end - 1));
                self.drop_packets(&format!("ip daddr {addrs}"), duration)?;
            }
            Fault::RelayOutage => self.restart_relay(duration)?,
            Fault::Pause { secs } => {
                let rounds = self.pause(&faulty, Duration::from_secs(secs), duration)?;
                second_round = rounds.get(1).copied();
            }
            Fault::Bloat => self.delay_packets(&faulty, duration)?,
            Fault::Tags => figures.tag_delays = self.change_tags(duration)?,
            Fault::Crash => self.crash(&faulty, duration),
        }
        let bytes = self.cluster.network.bytes_sent()? - bytes_before;
        figures.kb_per_s = bytes as f64 / 1000.0 / (self.journal.now() - start) / n_members as f64;
        figures.recovery = self.recover(stable_for);
        figures.n_still_ready =
            readiness.map(|thread| thread.join().expect("polling panicked")).transpose()?;
        self.cluster.ensure_observed(0..self.n_alive)?;
        let window = Window { n_members, faulty, start, second_round };
        figures.counts = count::count(&self.journal.events(), &window);
        Ok(figures)
    }

    fn drop_packets(&self, expression: &str, duration: Duration) -> Result<()> {
        self.cluster.network.drop_packets(expression)?;
        sleep(duration);
        self.cluster.network.repair()
    }

    fn delay_packets(&self, senders: &Range<usize>, duration: Duration) -> Result<()> {
        queue::spawn(QUEUE_DEVICE, queue::bufferbloat(duration))?;
        self.cluster.network.divert(senders.clone())?;
        sleep(duration);
        Ok(())
    }

    fn restart_relay(&mut self, downtime: Duration) -> Result<()> {
        self.cluster.kill(RELAY);
        sleep(downtime);
        self.cluster.start_relay()
    }

    /// Stops `members` in each round that starts within `duration`; returns the rounds' starts.
    fn pause(
        &self,
        members: &Range<usize>,
        pause: Duration,
        duration: Duration,
    ) -> Result<Vec<f64>> {
        let mut rounds = Vec::new();
        for round in 0..duration.as_secs().div_ceil((pause + PAUSE_GAP).as_secs()) {
            if round > 0 {
                sleep(PAUSE_GAP);
            }
            rounds.push(self.journal.now());
            self.cluster.signal(members.clone(), Signal::SIGSTOP)?;
            sleep(pause);
            self.cluster.signal(members.clone(), Signal::SIGCONT)?;
        }
        Ok(rounds)
    }

    /// Changes the last member's tag every second, and returns the delays until all others knew.
    fn change_tags(&self, duration: Duration) -> Result<Option<Spread>> {
        let (subject, n_values, start) = (self.n_alive - 1, duration.as_secs(), Instant::now());
        let mut set_at = Vec::new();
        for value in 1..=n_values {
            sleep(Duration::from_secs(value - 1).saturating_sub(start.elapsed()));
            set_at.push(self.journal.now());
            self.cluster.set_tag(subject, value)?;
        }
        wait_until(CONVERGENCE_TIMEOUT, || self.journal.has_tag(0..subject, n_values));
        Ok(count::tag_delays(&self.journal.events(), 0..subject, &set_at))
    }

    fn crash(&mut self, members: &Range<usize>, timeout: Duration) {
        members.clone().for_each(|member| self.cluster.kill(member));
        self.n_alive = members.start;
        self.wait_until_correct(timeout);
    }

    /// Waits until all member lists have been correct for `stable_for`.
    ///
    /// Returns the seconds until they last became correct, or `None` if they are wrong at the end.
    fn recover(&self, stable_for: Duration) -> Option<f64> {
        let start = Instant::now();
        let mut last_wrong = start;
        wait_until(CONVERGENCE_TIMEOUT, || {
            if !self.journal.is_correct(self.n_alive) {
                last_wrong = Instant::now();
            }
            last_wrong.elapsed() >= stable_for
        });
        self.journal.is_correct(self.n_alive).then(|| (last_wrong - start).as_secs_f64())
    }

    fn wait_until_correct(&self, timeout: Duration) -> bool {
        wait_until(timeout, || self.journal.is_correct(self.n_alive))
    }
}

/// Returns how many members never show isolation between [`ISOLATION_DELAY`] and the outage's end.
fn count_still_ready(n_members: usize, outage: Duration) -> Result<usize> {
    let end = Instant::now() + outage;
    sleep(ISOLATION_DELAY);
    let mut ready: Vec<_> = (0..n_members).collect();
    while !ready.is_empty() && Instant::now() < end {
        for member in std::mem::take(&mut ready) {
            if !cluster::is_isolated(member)? || Instant::now() > end {
                ready.push(member);
            }
        }
        sleep(POLL_INTERVAL);
    }
    Ok(ready.len())
}

/// Polls `condition`, and returns whether it held before the timeout.
fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    let poll = || Ok(condition().then_some(()));
    matches!(id_harness::poll(deadline, POLL_INTERVAL, poll), Ok(Some(())))
}

/// Tracks the most that a thread oversleeps, in microseconds, until the result is dropped.
fn watch_lag() -> Arc<AtomicU64> {
    let worst = Arc::new(AtomicU64::new(0));
    let weak = Arc::downgrade(&worst);
    thread::spawn(move || {
        while let Some(worst) = weak.upgrade() {
            let start = Instant::now();
            sleep(POLL_INTERVAL);
            let lag = start.elapsed().saturating_sub(POLL_INTERVAL);
            worst.fetch_max(lag.as_micros() as u64, Ordering::Relaxed);
        }
    });
    worst
}
