//! `cargo xtask bench`: how fast what has to be fast is. Examples measure, in one process or two; this builds
//! them, runs them, says what they found, and writes it down.

mod crawl;
mod far;
mod farm;
mod faults;
mod idle;
mod large;
mod list;
mod local;
mod nodes;
mod python;
mod record;
mod service;
mod soak;
mod testnet;
mod verify;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use id_testbed::project::{Project, pass};

use self::{farm::Programs, record::Report};
pub use self::{
    soak::Soak,
    testnet::{Testnet, check_rest},
};

/// Runs the named benchmark in release builds, or all of them except `faults`, `scale`, `idle` and `large`.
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
    #[command(flatten)]
    Speed(What),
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
enum What {
    /// Announcements through the whole gate, compared with nothing but their signatures
    Verify,
    /// Crawls of thousands of peers, compared with nothing but the calls
    Crawl,
    /// A table of 100,000 entries, compared with a raw stream of as many bytes
    List,
    /// How long somebody waits who asks this machine's node
    Local,
    /// A crawl at a round trip of 50 ms, compared with one query at a time; in the lab
    Far,
    /// A node's start, its end, what it takes when idle, and kills at random moments
    Service,
    /// A stream of 1 GiB between two programs in Python, compared with the same in Rust
    Python,
}

impl What {
    const ALL: &[Self] = &[
        Self::Verify,
        Self::Crawl,
        Self::List,
        Self::Local,
        Self::Far,
        Self::Service,
        Self::Python,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Verify => "verify",
            Self::Crawl => "crawl",
            Self::List => "list",
            Self::Local => "local",
            Self::Far => "far",
            Self::Service => "service",
            Self::Python => "python",
        }
    }
}

/// The figures that a build is asked for.
#[derive(Debug)]
struct Built<'a> {
    project: &'a Project,
    programs: Programs,
}

impl Bench {
    /// Measures what was asked for.
    pub fn run(&self, project: &Project) -> Result<()> {
        let wanted = match &self.command {
            None => What::ALL,
            Some(Command::Speed(what)) => std::slice::from_ref(what),
            Some(Command::Faults(faults)) => return faults.run(project, self.write),
            Some(Command::Idle(options)) => {
                return options.run("idle", project, self.write, idle::measure);
            }
            Some(Command::Scale(scale)) => return scale.run(project, self.write),
            Some(Command::Large(large)) => return large.run(project, self.write),
            Some(Command::FaultsTrial(trial)) => return trial.run(),
        };
        let dir = match wanted {
            // It builds what it needs, which is little.
            [What::Python] => project.target_dir().join("release"),
            _ => build(project)?,
        };
        let built = Built { project, programs: Programs { dir } };
        let mut n_missed = 0;
        for what in wanted {
            let mut report = Report::begin(what.name());
            built.measure(*what, &mut report)?;
            n_missed += report.n_missed();
            if self.write {
                report.write_into(project)?;
            }
        }
        ensure!(n_missed == 0, "{n_missed} figures miss what is asked of them");
        Ok(())
    }
}

impl Built<'_> {
    fn measure(&self, what: What, report: &mut Report) -> Result<()> {
        match what {
            What::Verify => verify::measure(&self.programs, report),
            What::Crawl => crawl::measure(&self.programs, report),
            What::List => list::measure(&self.programs, report),
            What::Local => local::measure(&self.programs, report),
            What::Far => far::measure(&self.programs, report),
            What::Service => service::measure(&self.programs, report),
            What::Python => python::measure(self.project, &self.programs, report),
        }
    }
}

/// Builds the programs, and says where they are.
fn build(project: &Project) -> Result<PathBuf> {
    pass(project.workspace("build").args(["--release", "--bins", "--examples"]))?;
    Ok(project.target_dir().join("release"))
}
