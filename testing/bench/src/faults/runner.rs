//! Concurrent execution of runs, with a sandbox for each trial.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use id_harness::namespaces;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    case::{Case, Fault, Scenario, System},
    trial::{Outcome, Trial},
};

/// Least time between the starts of two runs. Origin: 32 members of each system start in less.
const STAGGER: Duration = Duration::from_secs(5);
/// Mounts memory over the scratch directory, and hides the machine's resolver from the members.
///
/// `clear` ignores signals: after Ctrl-C, the closing lifeline sends a second one.
const SET_UP: &str = r#"
scratch=$1; shift
mount -t tmpfs -o mode=0700 faults "$scratch" || exit
clear() { trap '' HUP INT TERM; umount -l "$scratch" && rmdir "$scratch"; }
[ ! -e /etc/resolv.conf ] || mount --bind /dev/null /etc/resolv.conf || exit
[ ! -d /run/nscd ] || mount -t tmpfs faults /run/nscd || exit
"#;

/// The outcomes of all runs of a scenario.
#[derive(Debug)]
pub(super) struct Measurement {
    pub(super) scenario: Scenario,
    pub(super) id: Vec<Outcome>,
    pub(super) serf: Vec<Outcome>,
    /// A line for each trial that has no outcome.
    pub(super) errors: Vec<String>,
}

impl Measurement {
    /// Returns one system's outcomes.
    pub(super) fn outcomes(&self, system: System) -> &[Outcome] {
        match system {
            System::Id => &self.id,
            System::Serf => &self.serf,
        }
    }
}

/// The settings that all runs share.
#[derive(Debug)]
pub(super) struct Runner {
    pub(super) xtask: PathBuf,
    pub(super) programs: PathBuf,
    pub(super) keep: Option<PathBuf>,
    pub(super) has_serf: bool,
    pub(super) n_runs: usize,
    pub(super) at_once: usize,
}

/// The result of each trial of a run.
type Results = Vec<(System, Result<Outcome>)>;

impl Runner {
    /// Runs all scenarios, and prints a line for each finished run.
    pub(super) fn run(&self, scenarios: Vec<Scenario>) -> Vec<Measurement> {
        let runs = schedule(&scenarios, self.n_runs);
        let (start, n_total) = (Instant::now(), runs.len());
        println!("runs: {n_total}, at once: {}", self.at_once);
        let queue = Mutex::new((runs.into_iter(), start));
        let next = || {
            let (runs, earliest) = &mut *queue.lock().expect("a worker panicked");
            let run = runs.next()?;
            thread::sleep(earliest.saturating_duration_since(Instant::now()));
            *earliest = Instant::now() + STAGGER;
            Some(run)
        };
        let finished = Mutex::new(Vec::new());
        let work = || {
            while let Some((index, run)) = next() {
                let scenario = &scenarios[index];
                let results = self.run_once(scenario, run);
                let mut finished = finished.lock().expect("a worker panicked");
                let (n, secs) = (finished.len() + 1, start.elapsed().as_secs());
                let summary = summarize(scenario, &results);
                println!("[{n}/{n_total}, {secs} s] {scenario}, run {run}: {summary}");
                finished.push((index, run, results));
            }
        };
        thread::scope(|scope| (0..self.at_once).for_each(|_| _ = scope.spawn(work)));
        collect(scenarios, finished.into_inner().expect("a worker panicked"))
    }

    /// Runs a scenario's trials concurrently, so that both systems see the same load.
    fn run_once(&self, scenario: &Scenario, run: usize) -> Results {
        let with_serf = self.has_serf && !scenario.has(Fault::RelayOutage);
        thread::scope(|scope| {
            let spawn = |system| scope.spawn(move || (system, self.trial(scenario, run, system)));
            let trials = [Some(spawn(System::Id)), with_serf.then(|| spawn(System::Serf))];
            trials.into_iter().flatten().map(|it| it.join().expect("a trial panicked")).collect()
        })
    }

    fn trial(&self, scenario: &Scenario, run: usize, system: System) -> Result<Outcome> {
        let scratch = tempfile::Builder::new().prefix("id-faults-").tempdir()?;
        let kept = self.log_dir(scenario, run, system)?;
        let trial = Trial {
            system,
            flag: scenario.setting.map(|setting| setting.flag(system)),
            n_members: scenario.n_members,
            phases: scenario.phases.clone(),
            programs: self.programs.clone(),
            scratch: scratch.path().to_owned(),
            log_dir: kept.unwrap_or_else(|| scratch.path().to_owned()),
        };
        in_sandbox(&self.xtask, &["faults-trial"], scratch.path(), &trial)
    }

    /// Creates an empty directory for a trial's logs, if they are kept.
    fn log_dir(&self, scenario: &Scenario, run: usize, system: System) -> Result<Option<PathBuf>> {
        let Some(keep) = &self.keep else { return Ok(None) };
        let name = format!("{}-n{}-run{run}-{system}", scenario.name, scenario.n_members);
        let dir = keep.join(name.to_lowercase());
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        fs::create_dir(&dir)?;
        Ok(Some(dir))
    }
}

/// Runs a trial by `xtask bench` with `args` in namespaces of its own, and returns its outcome.
pub(super) fn in_sandbox<T: DeserializeOwned>(
    xtask: &Path,
    args: &[&str],
    scratch: &Path,
    trial: &impl Serialize,
) -> Result<T> {
    let mut command = namespaces::command(SET_UP);
    command.arg(scratch).arg(xtask).arg("bench").args(args);
    command.arg(serde_json::to_string(trial)?).stdout(Stdio::piped());
    let mut child = namespaces::start(&mut command)?;
    // The sandbox ends when this pipe closes, however this process ends.
    let _lifeline = child.stdin.take();
    let output = io::read_to_string(child.stdout.take().context("stdout is not a pipe")?)?;
    let status = child.wait()?;
    ensure!(status.success(), "the sandbox ended with {status}");
    serde_json::from_str::<Result<T, String>>(&output)?.map_err(|error| anyhow!(error))
}

/// Returns the index of the scenario and the number of each run, in the order of their starts.
///
/// Runs of one scenario are spread out, so that they see different loads. Each round starts with
/// the last scenarios, which take longest.
fn schedule(scenarios: &[Scenario], n_runs: usize) -> Vec<(usize, usize)> {
    let round = |run| (0..scenarios.len()).rev().map(move |index| (index, run));
    let runs = (1..=n_runs).flat_map(round);
    runs.filter(|(index, run)| *run == 1 || scenarios[*index].case != Case::Fastest).collect()
}

fn summarize(scenario: &Scenario, results: &Results) -> String {
    let summary = |(system, result): &(System, Result<Outcome>)| {
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => return format!("{system} FAILED: {error:#}"),
        };
        let n_removals: usize = outcome.phases.iter().map(|it| it.counts.n_removals).sum();
        let mut summary = format!("{system} {n_removals} removals");
        for (phase, figures) in scenario.phases.iter().zip(&outcome.phases) {
            if let (Fault::Crash | Fault::Deaf, Some(secs)) =
                (phase.fault, figures.counts.detection)
            {
                summary += &format!(", detected in {secs:.1} s");
            }
            if let Some(delays) = figures.tag_delays {
                summary += &format!(", tag delay {:.2} s", delays.median);
            }
        }
        format!("{summary}, lag {:.2} s", outcome.lag)
    };
    results.iter().map(summary).collect::<Vec<_>>().join("; ")
}

/// Groups the results of finished runs by scenario.
fn collect(
    scenarios: Vec<Scenario>,
    mut finished: Vec<(usize, usize, Results)>,
) -> Vec<Measurement> {
    let empty = |scenario| Measurement { scenario, id: vec![], serf: vec![], errors: vec![] };
    let mut measurements: Vec<_> = scenarios.into_iter().map(empty).collect();
    finished.sort_by_key(|(_, run, _)| *run);
    for (index, run, results) in finished {
        let Measurement { scenario, id, serf, errors } = &mut measurements[index];
        for (system, result) in results {
            match (system, result) {
                (System::Id, Ok(outcome)) => id.push(outcome),
                (System::Serf, Ok(outcome)) => serf.push(outcome),
                (_, Err(error)) => {
                    let error = error.to_string();
                    let cause = error.lines().next().unwrap_or_default().trim_end_matches(':');
                    errors.push(format!("{scenario}, run {run} of {system}: {cause}"));
                }
            }
        }
    }
    measurements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fastest_starts_first_and_runs_once() {
        let scenarios = [Case::Loss, Case::Fastest].map(|case| case.scenarios(&[16]));
        let scenarios: Vec<_> = scenarios.into_iter().flatten().collect();
        assert_eq!(schedule(&scenarios, 2), [(1, 1), (0, 1), (0, 2)]);
    }
}
