//! `cargo xtask test`: the tiers of checks. `.config/nextest.toml` selects their tests.

use std::{env, process::Command, thread, time::Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use id_harness::project::{Project, capture, in_dir, line, pass};

/// The parts of the release tier. Each should take at most an hour on two cores, with its builds.
#[rustfmt::skip]
const PARTS: [&str; 21] = [
    "lab", "hostile", "compat",
    "sweeps", "access", "overloads", "handovers", "thousand", "histories-1", "histories-2", "store",
    "fuzz", "features", "targets", "arm", "examples",
    "archive", "debian", "containers", "libraries", "source",
];

/// The arguments of cargo that build the simulator's tests, and no others.
pub(crate) const SIMULATOR: [&str; 4] =
    ["--package=id-core", "--lib", "--all-features", "--locked"];

/// Runs `cargo test`, another tier of checks, or single tests.
///
/// All except the first tier need the tools of `.ci/install`.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Test {
    /// The tier to run
    #[arg(long, value_enum, default_value = "crates")]
    tier: Tier,
    /// Run the tiers `crates`, `lint` and `ci`, as .ci/run does
    #[arg(long)]
    all: bool,
    /// Run one part of the release tier
    #[arg(long, value_parser = PARTS)]
    part: Option<String>,
    /// Run the tests of any tier whose name contains one of these
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Tier {
    /// `cargo test`
    Crates,
    /// `.ci/lint`
    Lint,
    /// Long tests, simulations, lab scenarios, bindings and the last release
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
        let run = |mut command: Command, execute: fn(&mut Command) -> Result<()>| {
            let started = Instant::now();
            let result = execute(command.env("PATH", &path)).inspect_err(|it| eprintln!("{it:#}"));
            (result.is_ok(), started.elapsed().as_secs(), line(&command))
        };
        let mut results = Vec::new();
        for Stage { commands, background } in self.stages(project) {
            thread::scope(|scope| {
                let quietly = |command| run(command, |it| capture(it).map(drop));
                let background = background.map(|it| scope.spawn(move || quietly(it)));
                results.extend(commands.into_iter().map(|it| run(it, pass)));
                results.extend(background.map(|it| it.join().expect("the thread panicked")));
            });
        }
        println!();
        for (has_passed, secs, line) in &results {
            println!("{} {secs:>5} s  {line}", if *has_passed { "passed" } else { "FAILED" });
        }
        let n_failed = results.iter().filter(|(has_passed, ..)| !has_passed).count();
        ensure!(n_failed == 0, "failed commands: {n_failed}");
        Ok(())
    }

    fn stages(&self, project: &Project) -> Vec<Stage> {
        let only = |command| Stage { commands: vec![command], background: None };
        if let Some(name) = &self.part {
            return vec![only(part(project, name))];
        }
        let nextest = |profile, ignored| {
            let mut cargo = project.workspace("nextest run");
            cargo.args(["--profile", profile, "--run-ignored", ignored]).args(&self.names);
            cargo
        };
        let of = |tier| match tier {
            Tier::Crates => vec![only(project.cargo(["test", "--locked"]))],
            Tier::Lint => {
                vec![only(in_dir(Command::new(project.root.join(".ci/lint")), &project.root))]
            }
            Tier::Ci => vec![
                only(nextest("tools", "default")),
                Stage {
                    commands: vec![nextest("ci", "only"), nextest("ci-lab", "only")],
                    background: Some(nextest("ci-simulations", "only")),
                },
            ],
            Tier::Release => PARTS.iter().map(|name| only(part(project, name))).collect(),
        };
        match (self.all, self.names.is_empty()) {
            (true, _) => [Tier::Crates, Tier::Lint, Tier::Ci].into_iter().flat_map(of).collect(),
            (false, true) => of(self.tier),
            (false, false) => vec![only(nextest("default", "all"))],
        }
    }
}

/// Commands that run in turn.
struct Stage {
    commands: Vec<Command>,
    /// Runs beside them. Its output is shown only if it fails.
    background: Option<Command>,
}

/// Returns the command that runs a part of the release tier.
fn part(project: &Project, name: &str) -> Command {
    let mut cargo = project.cargo(["nextest", "run", "--run-ignored", "only"]);
    if let "sweeps" | "access" | "overloads" | "handovers" | "thousand" = name {
        cargo.args(SIMULATOR).args(["--cargo-profile=simulation", "--profile", name]);
        if name == "sweeps" {
            // It simulates the DHT.
            cargo.arg("--package=id-discovery");
        }
    } else if name == "store" {
        cargo.args(["--workspace", "--all-features", "--locked", "--test", "process"]);
        cargo.args(["--profile", name]);
    } else {
        cargo.args(["--workspace", "--all-features", "--locked", "--test", "system"]);
        cargo.args(["--profile", "release", &format!("release::{name}::")]);
    }
    cargo
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_release_test_is_in_a_part() {
        for test in crate::system_tests::all() {
            let part = test.name().strip_prefix("release::").and_then(|it| it.split("::").next());
            assert!(part.is_none_or(|it| PARTS.contains(&it)), "{}", test.name());
        }
    }

    #[test]
    fn each_test_by_hand_is_in_a_part() {
        let mut grep = in_dir(Command::new("git"), &Project::load().unwrap().root);
        grep.args(["grep", "-hoE", r"fn \w+_by_hand\(\) \{", "--", "crates"]);
        let found = id_harness::project::capture(&mut grep).unwrap();
        let parts = [include_str!("../../.config/nextest.toml"), include_str!("system_tests.rs")];
        assert!(found.lines().count() > 0);
        for name in found.lines().filter_map(|it| id_harness::between(it, "fn ", "(")) {
            assert!(
                parts.iter().any(|it| it.contains(&format!("::{name}"))),
                "no tier runs {name}"
            );
        }
    }

    #[test]
    fn workflow_runs_each_part() {
        let workflow = include_str!("../../.github/workflows/ci.yml");
        let listed = id_harness::between(workflow, "part: [", "]").unwrap().split(',');
        let expected = [&PARTS[..], &["advisories"]].concat();
        assert_eq!(listed.map(str::trim).collect::<Vec<_>>(), expected);
    }
}
