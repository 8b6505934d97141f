//! `cargo xtask bench faults`: speed and accuracy of failure detection, beside Serf.
//!
//! A [`Case`] expands to scenarios. A run of a scenario is two concurrent trials, one of id and one
//! of Serf. Each trial is a new instance of this program in namespaces of its own.

mod case;
mod cluster;
mod count;
mod journal;
mod network;
mod observer;
mod queue;
mod runner;
mod scale;
mod table;
mod trial;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum, value_parser};
use id_harness::{
    figures::Row,
    namespaces,
    project::{self, Project, capture, pass, succeeds},
};

use self::{
    case::{Case, Fault, Scenario, System},
    runner::{Measurement, Runner},
};
pub(super) use self::{
    scale::{
        Calls, Scale, forming_rows, overload_rows, query_rows, rest_rows, roster_rows,
        thousand_rows, wide_area_rows,
    },
    trial::TrialArgs,
};
use super::Report;

const DEFAULT_MEMBERS: [u8; 2] = [16, 32];
const DEFAULT_RUNS: u8 = 3;

/// Options of the benchmark.
#[derive(Debug, Args)]
#[command(after_help = "Takes about 25 minutes. Needs Linux, iproute2, nftables and util-linux, \
                        and `serf` for the comparison.")]
pub(super) struct Faults {
    /// Run only these cases
    #[arg(long, value_name = "CASE,...", value_delimiter = ',')]
    only: Vec<Case>,
    /// Network sizes; `fastest` and `plot` always have 16 members
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_values_t = DEFAULT_MEMBERS)]
    #[arg(value_parser = value_parser!(u8).range(2..=network::MAX_MEMBERS as i64))]
    members: Vec<u8>,
    /// Runs of each case; `fastest` always runs once
    #[arg(long, value_name = "N", default_value_t = DEFAULT_RUNS)]
    #[arg(value_parser = value_parser!(u8).range(1..=20))]
    runs: u8,
    /// Concurrent runs, each with a network of id and one of Serf
    #[arg(long, value_name = "N", default_value_t = 6)]
    #[arg(value_parser = value_parser!(u8).range(1..=32))]
    at_once: u8,
    /// Build nothing, and use the id-node and id-cli in this directory (for relay-8 also id-lab)
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Keep the logs and events of each run in this directory
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

impl Faults {
    /// Runs the selected cases and prints their reports; fails if a figure misses its target.
    pub(super) fn run(&self, project: &Project) -> Result<()> {
        let cases = self.cases();
        let scenarios: Vec<_> = cases.iter().flat_map(|it| it.scenarios(&self.sizes())).collect();
        ensure_runnable(&scenarios)?;
        let serf = capture(Command::new("serf").arg("version")).ok();
        if serf.is_none() {
            println!("`serf` is missing (package serf): measuring id alone");
        }
        let runner = Runner {
            xtask: project::xtask()?,
            programs: self.programs(project, &cases)?,
            keep: self.keep.as_deref().map(create_dir).transpose()?,
            has_serf: serf.is_some(),
            n_runs: self.runs.into(),
            at_once: self.at_once.into(),
        };
        ensure_settings_accepted(&runner.programs, &scenarios)?;
        let versions = versions(&runner.programs, serf.as_deref())?;
        let measurements = runner.run(scenarios);

        let mut report = Report::default();
        report.line(&format!("{versions}; no link delay; runs at once: {}", self.at_once));
        let (plot, others): (Vec<_>, Vec<_>) =
            measurements.iter().partition(|it| it.scenario.case == Case::Plot);
        table::print(&others, &mut report);
        if !plot.is_empty() {
            report
                .line(&format!("crash known after, s | false events in {}", case::describe_mix()));
            table::plot(&plot).iter().for_each(|row| report.line(&row.join(" | ")));
        }
        table::print_validity(&[others, plot].concat(), &mut report);
        report.finish()
    }

    /// Returns the selected cases in the order of the report, each once.
    fn cases(&self) -> Vec<Case> {
        let all = Case::value_variants().iter().copied();
        all.filter(|case| self.only.is_empty() || self.only.contains(case)).collect()
    }

    fn sizes(&self) -> Vec<usize> {
        let mut sizes: Vec<_> = self.members.iter().copied().map(usize::from).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }

    /// Returns the directory of the programs that `cases` need, after building them if necessary.
    fn programs(&self, project: &Project, cases: &[Case]) -> Result<PathBuf> {
        let names: &[_] = match cases.contains(&Case::Relay) {
            true => &["id-node", "id-cli", "id-lab"],
            false => &["id-node", "id-cli"],
        };
        let Some(dir) = &self.programs else {
            let bins = names.iter().flat_map(|name| ["--bin", name]);
            pass(project.workspace("build").arg("--release").args(bins))?;
            return Ok(project.target_dir().join("release"));
        };
        for name in names {
            ensure!(dir.join(name).is_file(), "{} has no {name}", dir.display());
        }
        Ok(dir.canonicalize()?)
    }
}

/// Returns the published figures of single faults among 32 members.
pub(super) fn fault_rows(programs: &Path) -> Result<Vec<Row>> {
    let scenarios = table::published_cases().iter().flat_map(|it| it.scenarios(&[32])).collect();
    Ok(table::published(&beside_serf(programs, scenarios, 3, 4)?))
}

/// Returns the published detection times and false events of each setting.
pub(super) fn setting_rows(programs: &Path) -> Result<Vec<Row>> {
    Ok(table::plot(&Vec::from_iter(&beside_serf(programs, Case::Plot.scenarios(&[]), 2, 8)?)))
}

/// Runs `scenarios` with both systems, and fails unless each trial has an outcome.
fn beside_serf(
    programs: &Path,
    scenarios: Vec<Scenario>,
    n_runs: usize,
    at_once: usize,
) -> Result<Vec<Measurement>> {
    ensure_runnable(&scenarios)?;
    let (xtask, programs) = (project::xtask()?, programs.to_owned());
    let runner = Runner { xtask, programs, keep: None, has_serf: true, n_runs, at_once };
    let (measurements, mut report) = (runner.run(scenarios), Report::default());
    table::print_validity(&Vec::from_iter(&measurements), &mut report);
    report.finish().map(|()| measurements)
}

/// Fails if this machine lacks a tool or kernel feature that the scenarios need.
fn ensure_runnable(scenarios: &[Scenario]) -> Result<()> {
    let nft = || namespaces::obstacle(&[("nft", "--version", "nftables")], "nft add table ip t");
    let needs_queue = scenarios.iter().any(|scenario| scenario.has(Fault::Bloat));
    match id_scenarios::obstacle()
        .or_else(nft)
        .or_else(|| id_scenarios::no_tap().filter(|_| needs_queue))
    {
        Some(obstacle) => bail!("can't run the benchmark: {obstacle}"),
        None => Ok(()),
    }
}

/// Fails if id-node rejects the flag of a scenario's setting, as a baseline's build may.
fn ensure_settings_accepted(programs: &Path, scenarios: &[Scenario]) -> Result<()> {
    for Scenario { case, setting, .. } in scenarios {
        let Some(flag) = setting.map(|setting| setting.flag(System::Id)) else { continue };
        ensure!(
            succeeds(Command::new(programs.join("id-node")).args([&flag, "--version"])),
            "id-node rejects {flag}, which `{}` needs: select other cases with --only",
            case.name()
        );
    }
    Ok(())
}

fn create_dir(dir: &Path) -> Result<PathBuf> {
    fs::create_dir_all(dir).with_context(|| format!("can't create {}", dir.display()))?;
    Ok(dir.canonicalize()?)
}

fn versions(programs: &Path, serf: Option<&str>) -> Result<String> {
    let id = capture(Command::new(programs.join("id-node")).arg("--version"))?;
    let serf = serf.and_then(|version| version.lines().next()).unwrap_or("not installed");
    Ok(format!("{}, Serf {serf}", id.trim()))
}
