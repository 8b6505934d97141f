//! The external tools that steps use.

use std::process::Command;

use crate::{
    elsewhere, features, js, lab, page,
    project::{Project, succeeds},
    swarm,
};

/// A prerequisite of a step.
#[derive(Debug, Clone, Copy)]
pub(super) enum Tool {
    /// A program, and installation advice.
    Program(&'static str, &'static str),
    /// A subcommand of cargo, and installation advice.
    Cargo(&'static str, &'static str),
    /// A module of `python3`, and its name on PyPI.
    Python(&'static str, &'static str),
    /// A function that returns a message if the prerequisite is missing.
    Probe(fn(&Project) -> Option<String>),
}

use Tool::{Cargo, Probe, Program, Python};

pub(super) const ACTIONLINT: Tool =
    Program("actionlint", "micromamba install -c conda-forge actionlint");
pub(super) const BASH: Tool = Program("bash", "package bash");
pub(super) const JQ: Tool = Program("jq", "package jq");
pub(super) const NSPAWN: Tool = Program("systemd-nspawn", "package systemd-container");
pub(super) const PROMTOOL: Tool = Program("promtool", "package prometheus");
pub(super) const STRACE: Tool = Program("strace", "package strace");
pub(super) const SYSTEMD: Tool = Program("systemd-analyze", "package systemd");
pub(super) const UNIFFI: Tool = Program("uniffi-bindgen", "pip install uniffi-bindgen==0.31.0");

pub(super) const CLIPPY: Tool = Cargo("clippy", "rustup component add clippy");
pub(super) const DENY: Tool = Cargo("deny", "cargo install cargo-deny --locked");
pub(super) const RUSTFMT: Tool = Cargo("fmt", "rustup component add rustfmt");
pub(super) const SEMVER_CHECKS: Tool =
    Cargo("semver-checks", "cargo install cargo-semver-checks --locked");

pub(super) const BLAKE3: Tool = Python("blake3", "blake3");
pub(super) const DASK: Tool = Python("distributed", "distributed");
pub(super) const FLASK: Tool = Python("flask", "flask");
pub(super) const GUNICORN: Tool = Python("gunicorn", "gunicorn");
pub(super) const IROH: Tool = Python("iroh", "iroh");
pub(super) const MYPY: Tool = Python("mypy", "mypy");
pub(super) const PROMETHEUS_CLIENT: Tool = Python("prometheus_client", "prometheus_client");
pub(super) const RUFF: Tool = Python("ruff", "ruff");
pub(super) const YAML: Tool = Python("yaml", "pyyaml");

pub(super) const AXE: Tool = Probe(|project| {
    let advice = "axe-core is missing (npm install --prefix target/axe axe-core)";
    page::axe(project).is_none().then(|| advice.to_owned())
});
pub(super) const BROWSER: Tool = Probe(|_| page::obstacle());
pub(super) const GIT_CLONE: Tool = Probe(|project| {
    let is_clone = project.root.join(".git").exists();
    let missing = Program("git", "package git").missing(project);
    missing.or_else(|| (!is_clone).then(|| "the sources are not a git clone".to_owned()))
});
pub(super) const LAB_HELPERS: Tool = Probe(|_| lab::missing_helper());
pub(super) const MINIMUM_RUST: Tool =
    Probe(|project| features::minimum_toolchain(project).err().map(|error| error.to_string()));
pub(super) const NAMESPACES: Tool = Probe(|_| swarm::no_loopback().or_else(lab::obstacle));
pub(super) const NGINX: Tool = Probe(|_| page::nginx().is_none().then(|| page::NO_NGINX.into()));
pub(super) const NODE: Tool = Probe(|_| js::obstacle());
pub(super) const OTHER_TARGETS: Tool = Probe(|_| elsewhere::missing_other_target());
pub(super) const WASM: Tool = Probe(page::crawler_obstacle);
pub(super) const WINDOWS_TARGET: Tool = Probe(|_| elsewhere::missing_windows_target());

impl Tool {
    /// Returns a message with installation advice if the tool is missing.
    pub(super) fn missing(self, project: &Project) -> Option<String> {
        let probe = |command: &mut Command, name: &str, advice: &str| {
            (!succeeds(command)).then(|| format!("{name} is missing ({advice})"))
        };
        match self {
            Program(name, advice) => probe(Command::new(name).arg("--version"), name, advice),
            Cargo(name, advice) => {
                probe(&mut project.cargo([name, "--version"]), &format!("cargo-{name}"), advice)
            }
            Python(module, package) => probe(
                Command::new("python3").args(["-c", &format!("import {module}")]),
                &format!("Python module {module}"),
                &format!("pip install {package}"),
            ),
            Probe(probe) => probe(project),
        }
    }
}
