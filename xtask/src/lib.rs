//! The commands of `cargo xtask`, and the list of the system tests that cargo-nextest runs.
//!
//! This crate has the chores: the demo, packaging, the source rules, and starting the checks.
//! Scenarios, benchmarks and compatibility checks are libraries in `testing/`.

mod architecture;
mod arm;
mod cross;
mod demo;
mod documents;
mod features;
mod package;
mod source;
pub mod system_tests;
mod test;

use std::process::ExitCode;

use clap::Parser;
use id_harness::project::Project;
use id_scenarios::system::{adversary, page, standalone};

/// What a contributor runs.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum Command {
    /// Starts five nodes on this machine, crawls them, prints what was found and stops them
    Demo(demo::Demo),
    /// Starts many nodes on this machine and measures when all of them know each other
    Testnet(id_bench::Testnet),
    /// Runs real nodes in network namespaces, joined by a bridge, beside a real mainline DHT
    Lab(id_scenarios::Lab),
    /// Attacks a network of real nodes, role by role, and measures what its users feel of it
    Adversary(adversary::Adversary),
    /// Runs the named benchmark, or `crawl` and `far`
    Bench(id_bench::Bench),
    /// Looks at the peers page of real nodes in Chromium
    Page(page::Page),
    /// Lets nodes come and go for hours, and watches tables and memory
    Soak(id_bench::Soak),
    /// Runs `cargo test`, another tier of checks, or single tests
    #[command(visible_alias = "ci")]
    Test(test::Test),
    /// Builds what system tests need; cargo-nextest calls it
    #[command(hide = true)]
    Prepare { what: system_tests::Fixture },
    /// Builds the examples of `id-discovery` outside the workspace, and has them meet
    #[command(alias = "outside")]
    Standalone(standalone::Standalone),
    /// Compiles the crates for other systems, and runs the programs for Windows under Wine
    #[command(alias = "elsewhere")]
    Cross(cross::Cross),
    /// Builds this system's packages, and installs and runs each
    Package(package::Package),
    /// Checks only the rules of docs/internals/architecture.md that a program can check
    Architecture(architecture::Architecture),
}

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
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
        Command::Standalone(standalone) => standalone.run(&project),
        Command::Cross(cross) => cross.run(&project),
        Command::Package(package) => package.run(&project),
        Command::Page(page) => page.run(&project),
        Command::Soak(soak) => soak.run(&project),
        Command::Prepare { what } => what.prepare(&project),
        Command::Test(test) => test.run(&project),
        Command::Architecture(architecture) => architecture.run(&project),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_the_manual_parse() {
        id_harness::manual::check("cargo xtask", |words| {
            Command::try_parse_from(words).err().filter(clap::Error::use_stderr)
        });
    }
}
