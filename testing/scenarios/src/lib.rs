//! The checks of the built programs: in the lab, beside [other software](system), and beside the
//! [last release](compat).
//!
//! The lab has real nodes, each in a network namespace of its own, and a real mainline DHT.
//! Each scenario runs in a new instance of this program, inside user, network, mount and PID
//! namespaces. No packet leaves them, and the kernel cleans them up however the scenario ends. The
//! result is returned as a line of JSON. See testing/README.md.

mod catalog;
pub mod compat;
mod network;
mod report;
mod runs;
mod sandbox;
pub mod system;
mod third_parties;
mod world;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use id_harness::project::{Binaries, Project};

pub use self::{
    catalog::{ALL as SCENARIOS, Scenario, Tier},
    network::{add_wire, batch, in_namespace, make_namespace, no_tap},
    report::Finding,
    sandbox::obstacle,
};
use self::{
    report::Verdict,
    sandbox::{Programs, Sandbox},
    world::{Tools, World},
};

/// Runs real nodes in network namespaces, joined by a bridge, beside a real mainline DHT.
///
/// Needs Linux, iproute2 and util-linux, but neither root nor the internet: its traffic can't leave
/// its namespaces.
#[derive(Debug, Args)]
pub struct Lab {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Lists the scenarios
    List,
    /// Runs scenarios, and prints what each shows, its figure and its bound
    Run(Run),
    /// Keeps a lab until Ctrl-C or `lab down`, and says how to get into it
    Up(Up),
    /// Ends the labs that are kept
    Down,
    /// Runs one scenario; only inside the sandbox
    #[command(hide = true)]
    Inside(Inside),
}

#[derive(Debug, Args)]
struct Run {
    /// Scenario names, a prefix such as `heal-*`, or `all`
    #[arg(value_name = "SCENARIO", required = true)]
    scenarios: Vec<String>,
    /// Runs of each scenario; the median time counts, and any violation fails
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=99))]
    times: u8,
    /// Don't fail on the bounds marked "benchmark", which assume an otherwise idle machine
    #[arg(long)]
    no_speed_bounds: bool,
    /// Take the programs that an earlier build left
    #[arg(long)]
    no_build: bool,
    /// Run the id-node and id-cli of this directory; the lab's own programs are those of the build
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Up {
    /// How many nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    nodes: u8,
    /// Flags for every node
    #[arg(last = true, value_name = "FLAG")]
    flags: Vec<String>,
}

#[derive(Debug, Args)]
struct Inside {
    #[arg(long)]
    scratch: PathBuf,
    /// Where the lab's own programs are.
    #[arg(long)]
    build: PathBuf,
    /// Where those are that it is about.
    #[arg(long)]
    programs: PathBuf,
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    Scenario { name: String },
    Up(Up),
}

impl Lab {
    /// Does what was asked for.
    pub fn run(&self, project: &Project) -> Result<()> {
        match &self.command {
            Command::List => list(),
            Command::Run(run) => run.run(project),
            Command::Up(up) => up.run(project),
            Command::Down => down(project),
            Command::Inside(inside) => inside.run(),
        }
    }
}

/// Runs a scenario with the `tested` programs and the helpers of `build`. Fails if it has no result.
pub fn measure(build: &Binaries, tested: &Binaries, name: &str) -> Result<Finding> {
    if let Some(obstacle) = sandbox::obstacle() {
        bail!("the lab can't run here: {obstacle}");
    }
    let scenarios = catalog::named(&[name.to_owned()])?;
    let scenario = scenarios.first().context("a name is of one scenario")?;
    let mut programs = Programs::of_build(build);
    programs.tested = tested.clone();
    let finding = run_in_sandbox(&programs, scenario)?;
    ensure!(finding.value().is_some(), "{name} has failed: {}", finding.note);
    Ok(finding)
}

fn list() -> Result<()> {
    for Scenario { tier, name, shows, bound, .. } in SCENARIOS.iter() {
        println!("{name:<26}{:<9}{shows} ({bound})", format!("{tier:?}"));
    }
    Ok(())
}

fn down(project: &Project) -> Result<()> {
    let ended = runs::end_kept(&project.lab_dir())?;
    if ended.is_empty() {
        println!("no lab is kept here");
    }
    for pid in ended {
        println!("ended the lab of process {pid}");
    }
    Ok(())
}

impl Run {
    fn run(&self, project: &Project) -> Result<()> {
        let scenarios = catalog::named(&self.scenarios)?;
        if let Some(obstacle) = sandbox::obstacle() {
            bail!("the lab can't run here: {obstacle}");
        }
        let build = match self.no_build {
            true => project.built_binaries()?,
            false => project.build_binaries()?,
        };
        let mut programs = Programs::of_build(&build);
        if let Some(dir) = &self.programs {
            programs.tested = Binaries::in_dir(dir)?;
        }
        let mut failed = Vec::new();
        for scenario in scenarios {
            let runs = (0..self.times).map(|_| run_in_sandbox(&programs, scenario));
            let findings = runs.collect::<Result<Vec<_>>>().context(scenario.name)?;
            let mut verdict = Verdict::of(scenario.bound, &findings);
            if self.no_speed_bounds {
                verdict = verdict.without_speed(scenario.bound);
            }
            println!("{}", report::lines(scenario, &findings, &verdict));
            failed.extend(verdict.is_failure().then_some(scenario.name));
        }
        ensure!(failed.is_empty(), "failed scenarios: {}", failed.join(", "));
        Ok(())
    }
}

impl Up {
    fn run(&self, project: &Project) -> Result<()> {
        if let Some(obstacle) = sandbox::obstacle() {
            bail!("the lab can't run here: {obstacle}");
        }
        let sandbox = Sandbox::new(&Programs::of_build(&project.build_binaries()?))?;
        let mut args = vec!["up".to_owned(), "--nodes".to_owned(), self.nodes.to_string()];
        args.push("--".to_owned());
        args.extend(self.flags.iter().cloned());
        sandbox.show(&args)
    }
}

fn run_in_sandbox(programs: &Programs, scenario: &Scenario) -> Result<Finding> {
    let sandbox = Sandbox::new(programs)?;
    let answer = sandbox.ask(&["scenario".to_owned(), scenario.name.to_owned()])?;
    let line = answer.lines().last().context("the sandbox exited without a result")?;
    serde_json::from_str(line).with_context(|| format!("invalid result from the sandbox: {line}"))
}

impl Inside {
    fn run(&self) -> Result<()> {
        let tools = Tools::of(&Binaries::in_dir(&self.build)?, Binaries::in_dir(&self.programs)?)?;
        match &self.task {
            Task::Scenario { name } => {
                let finding = run_scenario(tools, &self.scratch, name)?;
                println!("{}", serde_json::to_string(&finding)?);
                Ok(())
            }
            Task::Up(up) => keep_up(tools, &self.scratch, up),
        }
    }
}

fn run_scenario(tools: Tools, scratch: &Path, name: &str) -> Result<Finding> {
    let [scenario] = catalog::named(&[name.to_owned()])?[..] else {
        bail!("one scenario at a time");
    };
    let mut world = World::new(tools, scratch, scenario.n_hosts)?;
    let finding =
        (scenario.run)(&mut world).unwrap_or_else(|error| Finding::failed(format!("{error:#}")));
    if Verdict::of(scenario.bound, std::slice::from_ref(&finding)).is_failure() {
        sandbox::keep_files(scratch, name)?;
    }
    Ok(finding)
}

fn keep_up(tools: Tools, scratch: &Path, up: &Up) -> Result<()> {
    let mut world = World::new(tools, scratch, up.nodes.into())?;
    world.start_dht()?;
    let flags: Vec<&str> = up.flags.iter().map(String::as_str).collect();
    for host in 1..=world.n_hosts() {
        world.start(host, &flags)?;
        println!("{}", world.describe(host)?);
    }
    println!(
        "until Ctrl-C or `cargo xtask lab down`; the commands lead onto a host, for instance to run id-cli there"
    );
    loop {
        std::thread::sleep(Duration::from_secs(3600));
    }
}
