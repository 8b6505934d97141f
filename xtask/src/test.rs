//! `cargo xtask test`: the checks that must pass before a change is merged.

mod passed;
mod programs;
mod share;
mod steps;
mod tools;

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use clap::Args;

use self::{
    passed::Passed,
    steps::{Input, Lane, STEPS, Step},
};
pub(crate) use self::{share::Share, steps::table};
use crate::{
    outcome::{Limit, Outcome, Skip},
    project::{Project, succeeds},
};

/// Runs the everyday checks: format, lints, architecture, tests, simulations and real nodes.
///
/// The first failure ends the run. A check that passed isn't repeated until its inputs change.
/// Checks that lack a tool are skipped and listed at the end.
#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Also run the long checks, those that need other tools, and one share of the rotation
    #[arg(long)]
    all: bool,
    /// Fail instead of skipping a check, except for the machine limits in docs/testing.md
    #[arg(long)]
    strict: bool,
    /// The share of the rotation to run [default: derived from the commit hash]
    #[arg(long, value_name = "NUMBER", env = "XTASK_SHARE")]
    share: Option<Share>,
    /// Repeat checks that passed and whose inputs are unchanged
    #[arg(long)]
    again: bool,
    /// Skip the optional steps that would start later than this
    #[arg(long, value_name = "MINUTES")]
    start_within: Option<u32>,
    /// List the steps
    #[arg(long)]
    list: bool,
    /// Run only these steps, even if their inputs are unchanged
    #[arg(value_name = "STEP", value_parser = step)]
    steps: Vec<String>,
}

/// The schedule of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum When {
    Everyday,
    /// With `--all`.
    All,
    /// With `--all`, if it belongs to the run's [`Share`].
    Rotating,
    /// Only by name: long measurements and benchmarks.
    ByHand,
}

/// The state that steps share.
struct Run<'a> {
    project: &'a Project,
    passed: Passed,
    share: Share,
    is_strict: bool,
    /// From when optional steps are skipped.
    cutoff: Option<Instant>,
    records: Mutex<Vec<Record>>,
}

/// A finished step.
struct Record {
    name: &'static str,
    took: Duration,
    /// `None` if the step failed.
    outcome: Option<Outcome>,
}

fn step(name: &str) -> Result<String, String> {
    let is_step = STEPS.iter().any(|step| step.name == name);
    let names = || STEPS.iter().map(|step| step.name).collect::<Vec<_>>().join(", ");
    is_step.then(|| name.to_owned()).ok_or_else(|| format!("the steps are {}", names()))
}

impl Test {
    /// Runs the steps, up to the first that fails.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        if self.list {
            print!("{}", steps::table());
            return Ok(());
        }
        let started = Instant::now();
        let steps: Vec<_> = STEPS.iter().filter(|step| self.wants(step)).collect();
        if self.strict {
            ensure_tools(project, &steps)?;
        }
        let run = Run {
            project,
            passed: Passed::load(project, self.again || !self.steps.is_empty()),
            share: self.share.unwrap_or_else(|| Share::of_head(&project.root)),
            is_strict: self.strict,
            cutoff: self.start_within.map(|minutes| started + Duration::from_secs(60) * minutes),
            records: Mutex::default(),
        };
        let lane = |lane| steps.iter().copied().filter(move |step| step.lane == lane);
        run.steps(lane(Lane::Alone).filter(|step| step.when == When::Everyday));
        let long = || lane(Lane::Alone).filter(|step| step.when != When::Everyday);
        let has_foreground = lane(Lane::Foreground).next().is_some();
        // On a slow machine, the share decides which optional steps run.
        let (mut optional, required): (Vec<_>, Vec<_>) =
            lane(Lane::Separate).partition(|step| step.is_optional);
        run.share.rotate(&mut optional);
        run.beside(
            required.into_iter().chain(optional),
            has_foreground || long().next().is_some(),
            || {
                run.steps(long());
                run.beside(lane(Lane::Background), has_foreground, || {
                    run.steps(lane(Lane::Foreground))
                });
                run.steps(lane(Lane::Last));
            },
        );
        let records = run.records.into_inner().expect("a step panicked");
        records.iter().for_each(|record| println!("{}", record.line()));
        println!("{}", conclusion(&records, started.elapsed())?);
        Ok(())
    }

    fn wants(&self, step: &Step) -> bool {
        match self.steps.is_empty() {
            true => step.when == When::Everyday || self.all,
            false => self.steps.iter().any(|name| name == step.name),
        }
    }
}

/// Fails if a tool of any of the steps is missing.
fn ensure_tools(project: &Project, steps: &[&Step]) -> Result<()> {
    let tools = steps.iter().flat_map(|step| [step.requires, step.uses]).flatten();
    let missing: BTreeSet<_> = tools.filter_map(|tool| tool.missing(project)).collect();
    let missing = Vec::from_iter(missing);
    ensure!(missing.is_empty(), "--strict needs all tools:\n  {}", missing.join("\n  "));
    Ok(())
}

/// Moves this thread and its future children to Linux's `SCHED_IDLE`, where any other task
/// preempts them. Returns whether that worked.
fn use_idle_priority() -> bool {
    let thread = fs::read_link("/proc/thread-self").unwrap_or_default();
    let chrt = |id| succeeds(Command::new("chrt").args(["--idle", "--pid", "0"]).arg(id));
    thread.file_name().is_some_and(chrt)
}

impl Run<'_> {
    /// Runs `idle` at idle priority during `work`, or after it unless it `is_busy` and the system
    /// has that priority.
    fn beside(
        &self,
        idle: impl Iterator<Item = &'static Step> + Clone + Send,
        is_busy: bool,
        work: impl FnOnce(),
    ) {
        let concurrent = idle.clone();
        let has_run = thread::scope(|scope| {
            let background = scope.spawn(|| {
                let is_concurrent = is_busy && use_idle_priority();
                if is_concurrent {
                    self.steps(concurrent);
                }
                is_concurrent
            });
            work();
            background.join().expect("a step panicked")
        });
        if !has_run {
            self.steps(idle);
        }
    }

    /// Runs steps in order, until a step fails on any thread.
    fn steps(&self, steps: impl Iterator<Item = &'static Step>) {
        let records = || self.records.lock().expect("a step panicked");
        for step in steps {
            if records().iter().any(|record| record.outcome.is_none()) {
                return;
            }
            println!("==> {}", step.name);
            let started = Instant::now();
            let outcome = self.step(step).inspect_err(|error| eprintln!("{error:#}")).ok();
            let record = Record { name: step.name, took: started.elapsed(), outcome };
            println!("{}\n", record.line());
            records().push(record);
        }
    }

    /// Runs a step, unless it passed before with the same inputs.
    fn step(&self, step: &Step) -> Result<Outcome> {
        let key = match step.input {
            Input::Sources => None,
            Input::Programs | Input::ProgramsAndShare => Some(self.key_of_programs()),
        };
        let name = match step.input {
            Input::ProgramsAndShare => self.share.to_string(),
            _ => step.name.to_owned(),
        };
        if key.is_some_and(|key| self.passed.has(&name, key)) {
            return Ok(Outcome::detailed("earlier, with the same inputs"));
        }
        if step.is_optional && self.cutoff.is_some_and(|cutoff| Instant::now() >= cutoff) {
            return Ok(Outcome::skipped(Skip::Machine(Limit::Time)));
        }
        self.passed.remove(&name)?;
        let outcome = self.with_tools(step)?;
        if self.is_strict {
            outcome.ensure_nothing_missing()?;
        }
        if let Some(key) = key.filter(|_| outcome.is_clean()) {
            self.passed.add(&name, key)?;
        }
        Ok(outcome)
    }

    /// Runs as much of a step as the installed tools allow, and reports the rest as skipped.
    fn with_tools(&self, step: &Step) -> Result<Outcome> {
        if let Some(missing) = step.requires.iter().find_map(|tool| tool.missing(self.project)) {
            return Ok(Outcome::skipped(Skip::Missing(missing)));
        }
        let mut outcome = (step.run)(self)?;
        if outcome.skips.is_empty() {
            for missing in step.uses.iter().filter_map(|tool| tool.missing(self.project)) {
                outcome.skip("some checks", Skip::Missing(missing));
            }
        }
        Ok(outcome)
    }

    fn key_of_programs(&self) -> u64 {
        self.passed.key_of_programs(&self.project.target_dir().join("debug"))
    }
}

impl Record {
    fn line(&self) -> String {
        let verdict = self.outcome.as_ref().map_or("FAILED".to_owned(), Outcome::to_string);
        format!("{:<14}{:>7.1} s  {verdict}", self.name, self.took.as_secs_f64())
    }
}

/// Returns the last lines of a run, or an error if a step failed.
fn conclusion(records: &[Record], took: Duration) -> Result<String> {
    let mut remarks = String::new();
    for Record { name, outcome, .. } in records {
        let Some(outcome) = outcome else { bail!("{name} failed") };
        remarks.extend(outcome.remarks().map(|remark| format!("\n  {name}: {remark}")));
    }
    let seconds = took.as_secs_f64();
    Ok(match remarks.is_empty() {
        true => format!("all passed in {seconds:.1} s"),
        false => format!("no step failed in {seconds:.1} s, but:{remarks}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conclude(outcome: Option<Outcome>) -> Result<String> {
        let record = |name, outcome| Record { name, took: Duration::ZERO, outcome };
        let records = [record("lab", outcome), record("docs", Some(Outcome::default()))];
        conclusion(&records, Duration::from_secs(2))
    }

    #[test]
    fn all_passed_requires_clean_steps() {
        assert_eq!(conclude(Some(Outcome::default())).unwrap(), "all passed in 2.0 s");
        let skipped = conclude(Some(Outcome::unless_missing(Some("no ip")))).unwrap();
        assert_eq!(skipped, "no step failed in 2.0 s, but:\n  lab: SKIPPED: no ip");
        let flaky = Outcome { flaky: vec!["mdns: 8 s, then 1 s".into()], ..Outcome::default() };
        assert!(conclude(Some(flaky)).unwrap().ends_with("but:\n  lab: FLAKY mdns: 8 s, then 1 s"));
        assert_eq!(conclude(None).unwrap_err().to_string(), "lab failed");
    }
}
