//! `cargo xtask released`: checks compatibility with earlier releases.

mod examples;
mod features;
mod interface;
mod network;
mod python;
mod reexports;
mod release;
mod secret;

use anyhow::Result;
use clap::Args;

use self::{
    examples::Compiler,
    release::{RELEASES, Release},
};
use crate::{
    js,
    project::{Binaries, Project},
};

/// Default size of the mixed network: three nodes of each version.
const N_NODES: u16 = 15;

/// Checks the promises of docs/upgrading.md: nodes of all releases share a network, each `id-cli`
/// queries all of them, released examples run with today's libraries, and no public item is gone.
///
/// Each release is built once, from git, into the target directory. The Rust APIs are compared by
/// cargo-semver-checks.
#[derive(Debug, Args)]
pub(crate) struct Released {
    /// Number of nodes, shared evenly among the versions; above 45, the first release's never settle
    #[arg(long, default_value_t = N_NODES, value_parser = clap::value_parser!(u16).range(6..=999))]
    nodes: u16,
}

impl Released {
    /// Builds today's programs and compares them with the releases.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        let binaries = project.build_binaries()?;
        if let Some(missing) = compare(project, &binaries, self.nodes)? {
            println!("SKIPPED: {missing}");
        }
        Ok(())
    }
}

/// Compares programs that are already built. Returns the missing tool, if a check needs one.
pub(crate) fn check(project: &Project, todays: &Binaries) -> Result<Option<&'static str>> {
    compare(project, todays, N_NODES)
}

fn compare(project: &Project, todays: &Binaries, n_nodes: u16) -> Result<Option<&'static str>> {
    let mut releases = Vec::new();
    for commit in RELEASES {
        match Release::build(project, commit)? {
            Some(release) => releases.push(release),
            None => return Ok(Some("git lacks the commit of a release (git fetch --unshallow)")),
        }
    }
    let mut compiler = Compiler::new(project)?;
    let missing_for_rust = interface::compare(project, &releases, &compiler)?;
    network::share(&releases, todays, n_nodes)?;
    network::join_by_address(&releases, todays)?;
    secret::change(&releases, todays)?;
    let mut missing_for_python = None;
    for release in &releases {
        let programs = examples::run(&mut compiler, release, todays)?;
        missing_for_python = missing_for_python.or(python::check(project, release, &programs)?);
    }
    let mut missing_for_js = None;
    for release in releases.iter().filter(|release| release.has("id-js")) {
        if js::obstacle().is_some() {
            missing_for_js = Some("Node.js with npm is missing (see nodejs.org)");
            break;
        }
        js::check_released(project, &release.package("id-js"))?;
        println!("  the Node.js tests of {} compile and pass with today's package", release.name);
    }
    Ok(missing_for_rust.or(missing_for_python).or(missing_for_js))
}
