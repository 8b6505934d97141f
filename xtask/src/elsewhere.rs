//! `cargo xtask elsewhere`: which crates compile for other systems, and how the programs do there.

mod compiler;
mod wine;

use std::{collections::BTreeSet, path::Path, process::Command};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;

use crate::{
    architecture::WASM,
    project::{Project, capture, succeeds},
    test::Share,
};

/// The crates that people use, each behind those that it needs.
const CRATES: [&str; 7] =
    ["id-proto", "id-client", "id-discovery", "id-ffi", "id-js", "id-node", "id-cli"];

/// A system that isn't this one.
#[derive(Debug, PartialEq, Eq)]
struct System {
    /// What people call it.
    name: &'static str,
    /// What rustc calls it.
    target: &'static str,
    /// The crates that aren't compiled for it, and why.
    without: &'static [(&'static str, &'static str)],
}

const WINDOWS: System = System {
    name: "windows",
    target: "x86_64-pc-windows-gnu",
    without: &[("id-js", "addons need MSVC")],
};

const SYSTEMS: [System; 5] = [
    WINDOWS,
    System { name: "macos", target: "aarch64-apple-darwin", without: &[] },
    System {
        name: "android",
        target: "aarch64-linux-android",
        without: &[("id-js", "no Node.js")],
    },
    // Fails with libc 0.2.190 and 0.2.191 in Cargo.lock: see "Phones" in id-discovery's README.
    System { name: "ios", target: "aarch64-apple-ios", without: &[("id-js", "no Node.js")] },
    System {
        name: "browsers",
        target: WASM,
        without: &[
            ("id-discovery", "a page has no sockets"),
            ("id-ffi", "a page has no sockets"),
            ("id-js", "a page has no sockets"),
            ("id-node", "a page has no sockets"),
            ("id-cli", "a page has no terminal"),
        ],
    },
];

/// Compiles the crates for other systems, without linking, and prints what compiles where.
#[derive(Debug, Args)]
pub(crate) struct Elsewhere {
    /// Only these systems
    #[arg(value_name = "SYSTEM", value_parser = SYSTEMS.map(|system| system.name))]
    systems: Vec<String>,
    /// Build the programs for Windows instead, and run them under Wine
    #[arg(long, conflicts_with = "systems")]
    wine: bool,
    /// With --wine: only id-node, id-cli and the service, without the demo and the library
    #[arg(long, requires = "wine")]
    only_programs: bool,
}

impl Elsewhere {
    /// Compiles, or runs.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        if self.wine {
            if let Some(missing) = wine::obstacle() {
                println!("SKIPPED: {missing}");
                return Ok(());
            }
            return wine::check(project, self.only_programs);
        }
        let is_wanted = |it: &&System| {
            self.systems.is_empty() || self.systems.iter().any(|name| name == it.name)
        };
        let missing = compile(project, SYSTEMS.iter().filter(is_wanted))?;
        missing.into_iter().for_each(|missing| println!("SKIPPED: {missing}"));
        Ok(())
    }
}

/// Compiles what is shipped to most people.
pub(crate) fn check_windows(project: &Project) -> Result<Option<String>> {
    compile(project, [&WINDOWS])
}

/// Compiles for browsers, and for the system of `share`. Each system takes minutes.
pub(crate) fn check_others(project: &Project, share: Share) -> Result<Option<String>> {
    let [_, rotating @ .., browsers] = &SYSTEMS;
    compile(project, [browsers, share.pick(rotating)])
}

/// Returns a message if the standard library for Windows is missing.
pub(crate) fn missing_windows_target() -> Option<String> {
    missing_targets([&WINDOWS])
}

/// Returns a message if the standard library for any other system is missing.
pub(crate) fn missing_other_target() -> Option<String> {
    missing_targets(SYSTEMS.iter().filter(|system| **system != WINDOWS))
}

fn missing_targets<'a>(systems: impl IntoIterator<Item = &'a System>) -> Option<String> {
    let targets = systems.into_iter().map(|system| system.target);
    let missing = targets.filter(|target| !is_installed(target)).collect::<Vec<_>>().join(" ");
    (!missing.is_empty()).then(|| format!("a target is missing (rustup target add {missing})"))
}

/// Compiles the crates for each system, and prints a table; what is missing for it, if anything is.
fn compile<'a>(
    project: &Project,
    systems: impl IntoIterator<Item = &'a System>,
) -> Result<Option<String>> {
    let mut faults = Vec::new();
    println!("| | {} |\n|---|{}", CRATES.join(" | "), "---|".repeat(CRATES.len()));
    for system in systems {
        if !has_library(system.target) {
            let target = system.target;
            return Ok(Some(format!("Rust's library is missing (rustup target add {target})")));
        }
        let compiled = compiled(project, system)?;
        let mut row = format!("| {} |", system.name);
        for name in CRATES {
            let excuse = system.without.iter().find(|(without, _)| *without == name);
            let verdict = match (excuse, compiled.crates.contains(name)) {
                (Some((_, reason)), _) => reason,
                (None, true) => "✓",
                (None, false) => {
                    faults.push(format!("{name} for {}:\n{}", system.name, compiled.errors));
                    "✗"
                }
            };
            row += &format!(" {verdict} |");
        }
        println!("{row}");
        if system.target == WASM {
            // Beside id-client, id-proto would get features that it doesn't enable itself.
            let alone = capture(check(project, WASM).args(["--package", "id-proto"]));
            faults.extend(alone.err().map(|error| format!("{error:#}")));
        }
    }
    match faults.is_empty() {
        true => Ok(None),
        false => bail!("{}", faults.join("\n")),
    }
}

/// Returns whether the standard library for `target` is available, after installing it if needed.
fn has_library(target: &str) -> bool {
    is_installed(target)
        || succeeds(Command::new("rustup").args(["target", "add", target])) && is_installed(target)
}

fn is_installed(target: &str) -> bool {
    let dir = capture(Command::new("rustc").args(["--print", "target-libdir", "--target", target]));
    dir.is_ok_and(|dir| Path::new(dir.trim()).exists())
}

/// Returns `cargo check` for `target`, in a build directory whose lock no other step needs.
fn check(project: &Project, target: &str) -> Command {
    let mut cargo = project.cargo(["check", "--locked", "--quiet", "--target", target]);
    cargo.env("CARGO_TARGET_DIR", project.target_dir().join("elsewhere"));
    cargo
}

/// What a system's compiler made of the crates.
struct Compiled {
    crates: BTreeSet<String>,
    errors: String,
}

/// Compiles all at once, so that they share what they need.
fn compiled(project: &Project, system: &System) -> Result<Compiled> {
    let mut cargo = check(project, system.target);
    cargo.args(["--keep-going", "--message-format", "json"]);
    let is_meant = |name: &&&str| system.without.iter().all(|(without, _)| without != *name);
    cargo.args(CRATES.iter().filter(is_meant).flat_map(|name| ["--package", name]));
    compiler::stand_in(project, system.target, &mut cargo)?;
    let output = cargo.output().context("can't run cargo")?;
    let said = String::from_utf8_lossy(&output.stdout);
    let mut compiled = Compiled { crates: BTreeSet::new(), errors: String::new() };
    for message in said.lines().map(serde_json::from_str::<Value>) {
        let message = message.context("cargo says what is no JSON")?;
        if message["reason"] == "compiler-artifact" {
            let name = message["target"]["name"].as_str().unwrap_or_default();
            compiled.crates.insert(name.replace('_', "-"));
        }
        if message["message"]["level"] == "error" {
            compiled.errors += message["message"]["rendered"].as_str().unwrap_or_default();
        }
    }
    if compiled.errors.is_empty() && !output.status.success() {
        compiled.errors = String::from_utf8_lossy(&output.stderr).into_owned();
    }
    Ok(compiled)
}
