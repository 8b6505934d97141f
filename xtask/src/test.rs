//! `cargo xtask test`: the three tiers of checks. `.config/nextest.toml` selects their tests.

use std::{env, process::Command, time::Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use id_testbed::project::{Project, in_dir, line, pass};

/// Runs `cargo test`, another tier of checks, or single tests.
///
/// All except the first tier need the tools of `.ci/install`.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Test {
    /// The tier to run
    #[arg(long, value_enum, default_value = "crates")]
    tier: Tier,
    /// Run the tiers `crates` and `ci`, as .ci/run does
    #[arg(long)]
    all: bool,
    /// Run the tests of any tier whose name contains one of these
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Tier {
    /// `cargo test`
    Crates,
    /// Lints, long tests, simulations, lab scenarios, bindings and earlier releases
    Ci,
    /// Further scenarios, hostile peers, seed sweeps, other targets, fuzzing and packages
    Release,
}

impl Test {
    /// Runs every command of the selection, and prints their results and times.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        // `.ci/install` puts its tools there.
        let tools = ["target/venv/bin", "target/tools/bin"].map(|dir| project.root.join(dir));
        let path = env::var_os("PATH").context("PATH is not set")?;
        let path = env::join_paths(tools.into_iter().chain(env::split_paths(&path)))?;
        let (mut summary, mut n_failed) = (String::new(), 0);
        for mut command in self.commands(project) {
            let started = Instant::now();
            let result = pass(command.env("PATH", &path)).inspect_err(|it| eprintln!("{it:#}"));
            let verdict = if result.is_ok() { "passed" } else { "FAILED" };
            let secs = started.elapsed().as_secs();
            summary += &format!("{verdict} {secs:>5} s  {}\n", line(&command));
            n_failed += usize::from(result.is_err());
        }
        print!("\n{summary}");
        ensure!(n_failed == 0, "failed commands: {n_failed}");
        Ok(())
    }

    fn commands(&self, project: &Project) -> Vec<Command> {
        let nextest = |profile, ignored| {
            let mut cargo = project.workspace("nextest run");
            cargo.args(["--profile", profile, "--run-ignored", ignored]).args(&self.names);
            cargo
        };
        let of = |tier| match tier {
            Tier::Crates => vec![project.cargo(["test", "--locked"])],
            Tier::Ci => vec![
                in_dir(Command::new(project.root.join(".ci/lint")), &project.root),
                nextest("tools", "default"),
                nextest("ci", "only"),
                nextest("ci-lab", "only"),
            ],
            Tier::Release => vec![nextest("release-lab", "only"), nextest("release", "only")],
        };
        match (self.all, self.names.is_empty()) {
            (true, _) => [Tier::Crates, Tier::Ci].into_iter().flat_map(of).collect(),
            (false, true) => of(self.tier),
            (false, false) => vec![nextest("default", "all")],
        }
    }
}
