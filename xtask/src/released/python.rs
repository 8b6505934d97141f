//! Runs a release's Python code, unchanged, against today's package and nodes.

use std::{path::Path, process::Command};

use anyhow::Result;

use super::release::Release;
use crate::{
    examples,
    project::{Project, pass, succeeds},
    python::package::{NO_BINDGEN, Package},
    swarm::no_loopback,
};

/// Compares the Python API and runs the released tests and examples, if the release has any.
///
/// `programs` holds today's programs and the release's Rust examples. Returns the missing tool.
pub(super) fn check(
    project: &Project,
    release: &Release,
    programs: &Path,
) -> Result<Option<&'static str>> {
    if !release.has("id-ffi") {
        return Ok(None);
    }
    if !succeeds(Command::new("uniffi-bindgen").arg("--version")) {
        return Ok(Some(NO_BINDGEN));
    }
    let package = Package::assemble(project, "debug")?.with_sources(release.package("id-ffi"));
    let script = project.root.join("xtask/src/released/python_api.py");
    pass(&mut package.python([script, release.package("id-ffi")]))?;
    if no_loopback().is_some() {
        return Ok(Some("no network namespace for the released examples (unshare -rn)"));
    }
    package.run_examples(&programs.join("examples"))?;
    println!("  the Python API, tests and examples of {} work with today's package", release.name);
    // The standalone client is read from `root`.
    let mut released = Project::load()?;
    released.root = release.source();
    examples::check_python(&released, programs)
}
