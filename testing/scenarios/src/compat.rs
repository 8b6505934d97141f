//! Compatibility with the last release: the promise of docs/guides/upgrades.md.
//!
//! Stored data is checked by the fixtures in `crates/*/tests/released`.

mod features;
mod network;
mod programs;
mod release;
mod revocation;
mod secret;

use std::{process::Command, thread};

use anyhow::Result;
use id_harness::project::{Project, capture};

use self::{
    programs::Programs,
    release::{Lock, Release},
};
use crate::system::{
    bindings::{js, languages, python::Package},
    examples, standalone,
};

/// Builds the release's `id-node` and `id-cli`, and compiles its README programs and examples with
/// today's libraries.
pub fn prepare(project: &Project) -> Result<()> {
    let release = Release::unpack(project, Lock::Todays)?;
    // It runs cargo, which would wait for the release's build.
    let compiler = programs::Compiler::new(project)?;
    thread::scope(|scope| {
        let binaries = scope.spawn(|| release.build(project));
        Programs::of(&release).build(&compiler, &project.built_binaries()?)?;
        binaries.join().expect("the build panicked")
    })
}

/// Runs the release's nodes and today's in one network.
pub fn check_network(project: &Project) -> Result<()> {
    network::check(&Release::unpack(project, Lock::Todays)?, &project.built_binaries()?)
}

/// Revokes a node of a small network that has the release's nodes and today's.
pub fn check_secret(project: &Project) -> Result<()> {
    secret::check(&Release::unpack(project, Lock::Todays)?, &project.built_binaries()?)
}

/// Revokes members of a large network in which half of the nodes run the release.
pub fn check_revocation(project: &Project) -> Result<()> {
    revocation::check(&Release::unpack(project, Lock::Todays)?, &project.built_binaries()?)
}

/// Builds the release with its own lock file, and runs it in a network with today's nodes. The other
/// checks use today's dependencies, so only this one detects that a dependency has changed its wire
/// format.
pub fn check_own_lock(project: &Project) -> Result<()> {
    let release = Release::unpack(project, Lock::Own)?;
    release.build(project)?;
    network::check(&release, &project.built_binaries()?)
}

/// Runs the release's scripts, and its README programs and examples in Rust, with today's code.
pub fn check_programs(project: &Project) -> Result<()> {
    let release = Release::unpack(project, Lock::Todays)?;
    let programs = Programs::of(&release);
    capture(&mut Command::new(programs.readme("id-proto")))?;
    standalone::check_discovery(&programs.readme(programs::ROOT))?;
    standalone::check_discovery(&programs.readme("id-discovery"))?;
    standalone::check_listing(&project.built_binaries()?, &programs.readme("id-client"))?;
    standalone::check_pipe(&programs.examples().join("pipe"))?;
    examples::check(&release.source().join("examples"), &programs.dir())
}

/// Runs the release's README programs and examples in Python and Node.js with today's packages.
pub fn check_bindings(project: &Project) -> Result<()> {
    let release = Release::unpack(project, Lock::Todays)?;
    let examples = Programs::of(&release).examples();
    let package = Package::assembled(project).with_sources(release.package("id-ffi"));
    package.run_readme()?;
    package.run_examples(&examples)?;
    js::check_released(project, &release.package("id-js"))?;
    languages::check_released(project, &release.crates(), &examples)
}
