//! Measurements of the real programs: `cargo xtask bench`, `testnet` and `soak`.

mod crawl;
mod far;
mod farm;
mod faults;
mod idle;
mod large;
mod nodes;
mod record;
mod soak;
mod testnet;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use id_testbed::project::{Project, pass};

use self::{farm::Programs, record::Report};
pub use self::{
    soak::Soak,
    testnet::{Testnet, check_rest},
};

/// Runs the named benchmark in release builds, or `crawl` and `far`.
///
/// The exit code is 1 if a figure misses what is asked of it. The machine should have nothing else to do.
#[derive(Debug, Args)]
pub struct Bench {
    #[command(subcommand)]
    command: Option<Command>,
    /// Write what was found into docs/benchmarks/recorded.md
    #[arg(long, global = true)]
    write: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Crawls of thousands of peers, compared with nothing but the calls
    Crawl,
    /// A crawl at a round trip of 50 ms, compared with one query at a time; in the lab
    Far,
    /// Failure detection under network faults, beside Serf; runs only if named
    Faults(faults::Faults),
    /// Hundreds of real nodes that start together or lack processor time, beside Serf; runs only if named
    Scale(faults::Scale),
    /// Traffic at rest with a DHT, with a relay, and of a node that is alone; runs only if named
    Idle(nodes::Options),
    /// Real nodes in networks of 1,000 to 50,000, at rest and under churn; runs only if named
    Large(large::Large),
    /// Runs one trial of `faults`; only inside its sandbox
    #[command(hide = true)]
    FaultsTrial(faults::TrialArgs),
}

/// The name of a crawl benchmark, and the function that measures it.
type Crawl = (&'static str, fn(&Programs, &mut Report) -> Result<()>);

const CRAWL: Crawl = ("crawl", crawl::measure);
const FAR: Crawl = ("far", far::measure);

impl Bench {
    /// Runs the selected benchmark.
    pub fn run(&self, project: &Project) -> Result<()> {
        match &self.command {
            None => self.run_crawls(project, &[CRAWL, FAR]),
            Some(Command::Crawl) => self.run_crawls(project, &[CRAWL]),
            Some(Command::Far) => self.run_crawls(project, &[FAR]),
            Some(Command::Faults(faults)) => faults.run(project, self.write),
            Some(Command::Idle(options)) => options.run("idle", project, self.write, idle::measure),
            Some(Command::Scale(scale)) => scale.run(project, self.write),
            Some(Command::Large(large)) => large.run(project, self.write),
            Some(Command::FaultsTrial(trial)) => trial.run(),
        }
    }

    fn run_crawls(&self, project: &Project, crawls: &[Crawl]) -> Result<()> {
        pass(project.workspace("build").args(["--release", "--bins", "--example", "crawl_speed"]))?;
        let programs = Programs { dir: project.target_dir().join("release") };
        let mut n_missed = 0;
        for (name, measure) in crawls {
            let mut report = Report::begin(name);
            measure(&programs, &mut report)?;
            n_missed += report.n_missed();
            if self.write {
                report.write_into(project)?;
            }
        }
        ensure!(n_missed == 0, "{n_missed} figures miss their targets");
        Ok(())
    }
}
