//! What a contributor runs: `cargo xtask test`, `demo`, `testnet`, `lab`, `adversary`, `fuzz`, `bench`, `service`,
//! `soak`, `unit`, `released`, `examples`, `outside`, `elsewhere`, `package`, `man`, `page`.
//!
//! It builds and starts the real binaries and looks at them from outside, so it depends on none of
//! the workspace's crates and compiles in seconds.

mod adversary;
mod architecture;
mod bench;
mod demo;
mod documents;
mod elsewhere;
mod examples;
mod features;
mod js;
mod lab;
mod languages;
mod logs;
mod man;
mod manual;
mod metrics;
mod namespaces;
mod numbers;
mod outcome;
mod outside;
mod package;
mod page;
mod project;
mod python;
mod released;
mod service;
mod soak;
mod source;
mod speed;
mod swarm;
mod tables;
mod test;
mod testnet;
mod unit;
mod usage;

use std::process::ExitCode;

use clap::Parser;

use crate::project::Project;

/// What a contributor runs.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum Command {
    /// Starts five nodes on this machine, crawls them, prints what was found and stops them
    Demo(demo::Demo),
    /// Starts many nodes on this machine and measures when all of them know each other
    Testnet(testnet::Testnet),
    /// Runs real nodes in network namespaces, joined by a bridge, beside a real mainline DHT
    Lab(lab::Lab),
    /// Attacks a network of real nodes, role by role, and measures what its users feel of it
    Adversary(adversary::Adversary),
    /// Runs the named benchmark, or all of them except `faults`, `idle` and `large`
    Bench(bench::Bench),
    /// Looks at the peers page of real nodes in Chromium
    Page(page::Page),
    /// Checks the unit file, by systemd and under it
    Unit(unit::Unit),
    /// Measures how fast a node starts and stops, and kills it at random moments
    Service(service::Service),
    /// Lets nodes come and go for hours, and watches tables and memory
    Soak(soak::Soak),
    /// Runs the everyday checks; --all adds long tests and those that need other tools
    #[command(visible_alias = "ci")]
    Test(test::Test),
    /// Checks that today's programs and libraries keep what the last release promised
    Released(released::Released),
    /// Runs the examples
    Examples(examples::Examples),
    /// Builds the examples of `id-discovery` outside the workspace, and has them meet
    Outside(outside::Outside),
    /// Compiles the crates for other systems, and runs the programs for Windows under Wine
    Elsewhere(elsewhere::Elsewhere),
    /// Writes manual pages and completions, for packages
    Man(man::Man),
    /// Builds everything that a release offers for download
    Package(package::Package),
    /// Checks only the rules of docs/architecture.md that a program can check
    Architecture(architecture::Architecture),
}

fn main() -> ExitCode {
    match run(Command::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> anyhow::Result<()> {
    let project = Project::load()?;
    match command {
        Command::Demo(demo) => demo.run(),
        Command::Testnet(testnet) => testnet.run(&project),
        Command::Lab(lab) => lab.run(&project),
        Command::Adversary(adversary) => adversary.run(&project),
        Command::Bench(bench) => bench.run(&project),
        Command::Released(released) => released.run(&project),
        Command::Examples(examples) => examples.run(&project),
        Command::Man(man) => man.run(&project),
        Command::Outside(outside) => outside.run(&project),
        Command::Elsewhere(elsewhere) => elsewhere.run(&project),
        Command::Package(package) => package.run(&project),
        Command::Page(page) => page.run(&project),
        Command::Service(service) => service.run(&project),
        Command::Soak(soak) => soak.run(&project),
        Command::Unit(unit) => unit.run(&project),
        Command::Test(test) => test.run(&project),
        Command::Architecture(architecture) => architecture.run(&project),
    }
}
