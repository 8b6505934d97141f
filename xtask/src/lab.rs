//! `cargo xtask lab`: real nodes, each in a network namespace of its own, and a real mainline DHT.
//!
//! Each scenario runs in a new instance of this program, inside user, network, mount and PID
//! namespaces. No packet leaves them, and the kernel cleans them up however the scenario ends. The
//! result is returned as a line of JSON. See docs/testing.md.

mod network;
mod report;
mod runner;
mod runs;
mod sandbox;
mod scenarios;
mod strangers;
mod world;

use std::{
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};

pub(crate) use self::{
    network::{add_wire, batch, in_namespace, make_namespace, no_tap},
    sandbox::obstacle,
};
use self::{
    report::{Figure, Finding, Verdict},
    sandbox::{Programs, Sandbox},
    scenarios::Scenario,
    world::{Tools, World},
};
use crate::{
    namespaces,
    outcome::{Limit, Outcome, Skip},
    project::{Binaries, Project, succeeds},
    test::{Share, When},
};

/// Runs real nodes in network namespaces, joined by a bridge, beside a real mainline DHT.
///
/// Needs Linux, iproute2 and util-linux, but neither root nor the internet: its traffic can't leave
/// its namespaces.
#[derive(Debug, Args)]
pub(crate) struct Lab {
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
    /// Concurrent scenarios; one that only exceeds a time bound is run again, alone
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    at_once: u8,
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
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        match &self.command {
            Command::List => list(),
            Command::Run(run) => run.run(project),
            Command::Up(up) => up.run(project),
            Command::Down => down(project),
            Command::Inside(inside) => inside.run(),
        }
    }
}

/// Concurrent scenarios in `cargo xtask test`. Origin: tried on two cores; they mostly wait.
const AT_ONCE: u8 = 6;

/// Runs the scenarios of a schedule for `cargo xtask test`: all of them, or one share.
pub(crate) fn check(binaries: &Binaries, when: When, share: Option<Share>) -> Result<Outcome> {
    let mut scenarios = scenarios::of(when);
    if let Some(share) = share {
        scenarios = share.select(scenarios);
    }
    let mut outcome = run_all(&Programs::of_build(binaries), &scenarios, 1, AT_ONCE)?;
    let netem = "tc qdisc add dev lo root netem delay 1ms";
    if network::no_tap().is_some() && namespaces::obstacle(&[], netem).is_some() {
        outcome.skip("packet delay", Skip::Machine(Limit::PacketDelay));
    }
    Ok(outcome)
}

/// Returns a message if a tool that only some scenarios need is missing.
pub(crate) fn missing_helper() -> Option<String> {
    let has = |program, flag| succeeds(process::Command::new(program).arg(flag));
    let packages = [
        (has("nft", "--version"), "nftables"),
        (has("tc", "-V"), "iproute2"),
        (crate::page::nginx().is_some(), "nginx"),
        (network::faketime().is_some(), "libfaketime"),
        (world::has_libtorrent(), "python3-libtorrent"),
        (world::has_prometheus(), "prometheus"),
    ];
    let missing: Vec<_> = packages.iter().filter(|(has, _)| !has).map(|(_, name)| *name).collect();
    (!missing.is_empty()).then(|| format!("the lab lacks packages: {}", missing.join(", ")))
}

/// Runs a scenario, and returns its note.
pub(crate) fn look(binaries: &Binaries, name: &str) -> Result<String> {
    if let Some(obstacle) = sandbox::obstacle() {
        return Ok(format!("skipped: the lab can't run here: {obstacle}"));
    }
    let scenarios = scenarios::named(&[name.to_owned()])?;
    let scenario = scenarios.first().context("a name is of one scenario")?;
    let finding = run_in_sandbox(&Programs::of_build(binaries), scenario)?;
    Ok(match finding.figure {
        Figure::Skipped(cause) => format!("skipped: {cause}"),
        _ => finding.note,
    })
}

fn list() -> Result<()> {
    for scenario in scenarios::ALL.iter() {
        println!("{:<20} {} ({})", scenario.name, scenario.shows, scenario.bound);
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
        let scenarios = scenarios::named(&self.scenarios)?;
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
        let outcome = run_all(&programs, &scenarios, self.times, self.at_once)?;
        outcome.remarks().for_each(|remark| println!("{remark}"));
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

fn run_all(programs: &Programs, all: &[&Scenario], times: u8, at_once: u8) -> Result<Outcome> {
    runner::run_all(all, at_once, |scenario| {
        (0..times).map(|_| run_in_sandbox(programs, scenario).context(scenario.name)).collect()
    })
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
    let [scenario] = scenarios::named(&[name.to_owned()])?[..] else {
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
