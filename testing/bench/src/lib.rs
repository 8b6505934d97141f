//! Measurements of the real programs: `cargo xtask bench`, `testnet` and `soak`.

mod crawl;
mod far;
mod farm;
mod faults;
mod idle;
mod large;
mod nodes;
mod published;
mod report;
mod soak;
mod testnet;

use anyhow::Result;
use clap::{Args, Subcommand};
use id_harness::project::{Project, pass};

use self::{farm::Programs, report::Report};
pub use self::{
    soak::Soak,
    testnet::{Testnet, check_rest},
};

/// Runs the named benchmark, or `crawl` and `far`.
///
/// The exit code is 1 if a figure misses what is asked of it. The machine should have nothing else to do.
#[derive(Debug, Args)]
pub struct Bench {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures the published figures, and writes the tables of docs/internals/benchmarks.md
    All(published::Published),
    /// Crawls of thousands of peers, compared with nothing but the calls
    Crawl,
    /// A crawl at a round trip of 50 ms, compared with one query at a time; in the lab
    Far,
    /// Failure detection under network faults, beside Serf; runs only if named
    Faults(faults::Faults),
    /// Hundreds of real nodes that start together or lack processor time, beside Serf; runs only if named
    Scale(faults::Scale),
    /// The time of each command, HTTP route and DNS query, beside Serf or the bare work; runs only if named
    Calls(faults::Calls),
    /// Traffic at rest with a DHT, with a relay, and of a node that is alone; runs only if named
    Idle(nodes::Options),
    /// Real nodes in networks of 1,000 to 50,000, at rest and under churn; runs only if named
    Large(large::Large),
    /// Runs one trial of `faults`; only inside its sandbox
    #[command(hide = true)]
    FaultsTrial(faults::TrialArgs),
}

type Crawl = fn(&Programs, &mut Report) -> Result<()>;

impl Bench {
    /// Runs the selected benchmark.
    pub fn run(&self, project: &Project) -> Result<()> {
        match &self.command {
            None => run_crawls(project, &[crawl::measure, far::measure]),
            Some(Command::All(published)) => published.run(project),
            Some(Command::Crawl) => run_crawls(project, &[crawl::measure]),
            Some(Command::Far) => run_crawls(project, &[far::measure]),
            Some(Command::Faults(faults)) => faults.run(project),
            Some(Command::Idle(options)) => options.run(project, idle::measure),
            Some(Command::Scale(scale)) => scale.run(project),
            Some(Command::Calls(calls)) => calls.run(project),
            Some(Command::Large(large)) => large.run(project),
            Some(Command::FaultsTrial(trial)) => trial.run(),
        }
    }
}

fn run_crawls(project: &Project, crawls: &[Crawl]) -> Result<()> {
    pass(project.workspace("build").args(["--release", "--bins", "--example", "crawl_speed"]))?;
    let (programs, mut report) =
        (Programs { dir: project.target_dir().join("release") }, Report::default());
    crawls.iter().try_for_each(|measure| measure(&programs, &mut report))?;
    report.finish()
}
