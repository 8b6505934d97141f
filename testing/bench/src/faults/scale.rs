//! `cargo xtask bench scale`: hundreds of processes that compete for the machine, beside Serf.

mod trial;

use std::{env, path::PathBuf, process::Command};

use anyhow::{Result, bail, ensure};
use clap::{Args, ValueEnum, value_parser};
use id_testbed::project::{Project, capture};
use serde::{Deserialize, Serialize};

use self::trial::{Figure, Outcome, Trial};
use super::{case::System, runner::in_sandbox, versions};
use crate::{
    nodes::build_dist,
    record::{self, Report},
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
    /// Measure id alone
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
    /// 100 members rest
    Idle,
    /// 150 members start, ten a second
    #[value(name = "form-150")]
    Form150,
    /// 300 start, and ten of them crash
    #[value(name = "form-300")]
    Form300,
    /// 500 start, ten crash, and the rest are crawled
    #[value(name = "form-500")]
    Form500,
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
            Self::Idle => 100,
            Self::Form150 => 150,
            Self::Burst | Self::Starved => 200,
            Self::Form300 => 300,
            Self::Form500 => 500,
        }
    }

    /// Returns the most that a figure of id may be, given Serf's best.
    fn target(self, figure: Figure, serf: Option<f64>) -> Option<f64> {
        match (self, figure) {
            (Self::Form150, Figure::FalseEvents) => Some(0.0),
            (Self::Form300, Figure::Complete) => Some(30.0),
            (Self::Form500, Figure::Complete) | (Self::Burst | Self::Starved, Figure::Rest) => {
                Some(120.0)
            }
            (_, Figure::Crashes) => Some(10.0),
            (_, Figure::IdleCpu) => serf.map(|serf| 0.6 * serf),
            _ => None,
        }
    }
}

impl Scale {
    /// Runs the selected cases one after another; fails if a figure misses its target.
    pub(crate) fn run(&self, project: &Project, write: bool) -> Result<()> {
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
        let setting = write.then(|| record::setting(project)).transpose()?;
        let mut report = Report::with_arguments("scale", &format!("scale --runs {}", self.runs))
            .of_programs(&programs);
        report.line(&versions(&programs, serf.as_deref())?);
        report.line(&row("", "id", "Serf"));
        for case in Case::value_variants()
            .iter()
            .copied()
            .filter(|it| self.only.is_empty() || self.only.contains(it))
        {
            let run = |system| {
                let dir = tempfile::Builder::new().prefix("id-scale-").tempdir()?;
                let trial = Trial {
                    system,
                    case,
                    programs: programs.clone(),
                    scratch: dir.path().to_owned(),
                };
                in_sandbox::<Outcome>(
                    &env::current_exe()?,
                    &["scale", "--trial"],
                    dir.path(),
                    &trial,
                )
            };
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for _ in 0..self.runs {
                ours.push(run(System::Id)?);
                theirs.extend(
                    (serf.is_some() && !self.no_serf).then(|| run(System::Serf)).transpose()?,
                );
            }
            print(case, &ours, &theirs, &mut report);
        }
        setting.map(|setting| report.write_with_setting(project, &setting)).transpose()?;
        ensure!(report.n_missed() == 0, "{} figures miss their targets", report.n_missed());
        Ok(())
    }
}

/// Prints all runs of a case, and judges the worst.
fn print(case: Case, ours: &[Outcome], theirs: &[Outcome], report: &mut Report) {
    report.line(&format!("{}, {} members", case.name(), case.n_members()));
    let figures: std::collections::BTreeSet<_> =
        ours.iter().flat_map(Outcome::keys).copied().collect();
    for figure in figures {
        let (label, digits) = figure.format();
        let cell = |run: &Outcome| match run.get(&figure) {
            Some(Some(value)) => format!("{value:.digits$}"),
            Some(None) => "never".to_owned(),
            None => "-".to_owned(),
        };
        let cells = |runs: &[Outcome]| runs.iter().map(cell).collect::<Vec<_>>().join(" ");
        let value = |run: &Outcome| run.get(&figure).copied().flatten();
        let target = case.target(figure, theirs.iter().filter_map(value).reduce(f64::min));
        let line = row(label, &cells(ours), &cells(theirs))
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
