//! Compatibility with earlier releases: the promises of docs/guides/upgrades.md.

mod examples;
mod features;
mod interface;
mod network;
mod reexports;
mod release;
mod revocation;
mod secret;

use std::thread;

use anyhow::Result;
use id_system::{
    bindings::{js, python::Package},
    standalone,
};
use id_testbed::project::Project;

pub use self::release::RELEASES;
use self::{
    examples::Compiler,
    release::{Lock, Release},
};

/// A selection of [`RELEASES`], newest first.
pub type Commits<'a> = &'a [&'static str];

/// The releases that each commit is checked against. The release tier checks all.
pub const NEWEST_AND_OLDEST: [&str; 2] = [RELEASES[0], RELEASES[RELEASES.len() - 1]];

/// Builds the programs of these releases, and compiles their examples with today's libraries.
pub fn prepare(project: &Project, commits: Commits<'_>) -> Result<()> {
    let (releases, todays) = (unpack(project, commits)?, project.built_binaries()?);
    let mut compiler = Compiler::new(project)?;
    thread::scope(|scope| {
        let programs = scope.spawn(|| releases.iter().try_for_each(|it| it.build(project)));
        releases.iter().try_for_each(|it| examples::build(&mut compiler, it, &todays))?;
        programs.join().expect("the build panicked")
    })
}

fn unpack(project: &Project, commits: Commits<'_>) -> Result<Vec<Release>> {
    commits.iter().map(|commit| Release::unpack(project, commit, Lock::Todays)).collect()
}

/// Compares today's Rust APIs with those of these releases.
pub fn check_api(project: &Project, commits: Commits<'_>) -> Result<()> {
    interface::compare(project, &unpack(project, commits)?, &Compiler::new(project)?)
}

/// Runs nodes of these releases and today's in one network.
pub fn check_network(project: &Project, commits: Commits<'_>) -> Result<()> {
    network::check(&unpack(project, commits)?, &project.built_binaries()?)
}

/// Rotates the secret of a network that has nodes of these releases and today's.
pub fn check_secret(project: &Project, commits: Commits<'_>) -> Result<()> {
    secret::change(&unpack(project, commits)?, &project.built_binaries()?)
}

/// Revokes members of a network in which half of the nodes run this release. The release must
/// support rosters.
pub fn check_revocation(project: &Project, commit: &'static str) -> Result<()> {
    let release = Release::unpack(project, commit, Lock::Todays)?;
    revocation::check(release.name, &release.binaries, &project.built_binaries()?)
}

/// Builds a release with its own lock file, and runs it in a network with today's nodes. The other
/// checks use today's dependencies, so only this one detects that a dependency has changed its wire
/// format.
pub fn check_own_lock(project: &Project, commit: &'static str) -> Result<()> {
    let release = Release::unpack(project, commit, Lock::Own)?;
    release.build(project)?;
    network::check(&[release], &project.built_binaries()?)
}

/// Runs a release's scripts, examples and tests of the bindings, unchanged, with today's code.
pub fn check_clients(project: &Project, commit: &'static str) -> Result<()> {
    let release = Release::unpack(project, commit, Lock::Todays)?;
    let programs = examples::programs(&release);
    let examples = programs.join("examples");
    id_system::examples::check(&release.scripts(), &programs)?;
    if examples.join("pipe").exists() {
        standalone::check_pipe(&examples.join("pipe"))?;
    }
    if release.has("id-ffi") {
        let package = Package::assembled(project).with_sources(release.package("id-ffi"));
        let script = project.root.join("testing/compat/src/python_api.py");
        package.run_tests([script, release.package("id-ffi")])?;
        package.run_examples(&examples)?;
    }
    if release.has("id-js") {
        js::check_released(project, release.name, &release.package("id-js"))?;
    }
    Ok(())
}
