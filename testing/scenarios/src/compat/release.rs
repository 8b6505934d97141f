//! Extracts the source of the last release from git, and builds its programs once.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use id_harness::project::{Binaries, Project, capture, cargo, pass};

use super::features;

/// The commit of the last release.
const COMMIT: &str = "5e91652dbca6e0dfc497d26a1c429b06784fc2e6";
/// The abbreviated commit.
pub(super) const NAME: &str = COMMIT.split_at(7).0;

/// Extra arguments for `cargo build`. Building an example enables the dev-dependencies, which gives
/// each dependency the same features as in today's build, so that it is not compiled again.
const SHARE_DEPENDENCIES: [&str; 2] = ["--example", "offline_test"];

/// The versions of the release's dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    /// Today's, which are already compiled.
    Todays,
    /// The versions that it was released with.
    Own,
}

/// The last release, whose source is unpacked in the target directory.
#[derive(Debug)]
pub(super) struct Release {
    /// Its programs.
    pub(super) binaries: Binaries,
    dir: PathBuf,
}

impl Release {
    /// Extracts the release's source from git, unless an earlier run has done so.
    pub(super) fn unpack(project: &Project, lock: Lock) -> Result<Self> {
        let parent = if lock == Lock::Own { "released/own-lock" } else { "released" };
        let dir = project.target_dir().join(parent).join(NAME);
        if !dir.join("source").exists() {
            unpack(project, lock, &dir.join("source"))?;
        }
        let binaries = Binaries { node: dir.join("debug/id-node"), cli: dir.join("debug/id-cli") };
        Ok(Self { binaries, dir })
    }

    /// Builds its programs, unless an earlier run has.
    pub(super) fn build(&self, project: &Project) -> Result<()> {
        if self.binaries.node.exists() && self.binaries.cli.exists() {
            return Ok(());
        }
        let mut cargo = project.workspace("build");
        cargo.current_dir(self.source()).env("CARGO_TARGET_DIR", &self.dir);
        // The build reuses today's compiled dependencies.
        cargo.env("CARGO_BUILD_BUILD_DIR", project.target_dir());
        pass(cargo.args(["--bin", "id-node", "--bin", "id-cli"]).args(SHARE_DEPENDENCIES))
    }

    /// Returns the root of its workspace.
    pub(super) fn source(&self) -> PathBuf {
        self.dir.join("source")
    }

    /// Returns the directory that was `crates` in its commit.
    pub(super) fn crates(&self) -> PathBuf {
        self.source().join(NAME)
    }

    /// Returns the source directory of one of its packages.
    pub(super) fn package(&self, package: &str) -> PathBuf {
        self.crates().join(package)
    }

    /// Returns its target directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }
}

fn unpack(project: &Project, lock: Lock, source: &Path) -> Result<()> {
    // Unpack into a temporary directory, which is renamed to `source` once it is complete.
    let unfinished = source.with_extension("unfinished");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    fs::create_dir_all(&unfinished)?;
    let archive = unfinished.join("archive.tar");
    let output = format!("--output={}", archive.display());
    capture(&mut git(project, &["archive", "--format=tar", &output, COMMIT]))
        .context("a shallow clone lacks the release (git fetch --unshallow)")?;
    capture(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&unfinished))?;
    fs::remove_file(archive)?;

    // Cargo distinguishes crates of the same name and version by their path in the workspace. If
    // the release's crates stayed in `crates`, their artifacts and today's would overwrite each
    // other in the shared build directory.
    fs::rename(unfinished.join("crates"), unfinished.join(NAME))?;
    let manifest = unfinished.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?.replace("\"crates/", &format!("\"{NAME}/"));
    let text = text[..text.find("\n[profile.").unwrap_or(text.len())].to_owned();
    let text = text + &project.profiles()?;
    if lock == Lock::Own {
        fs::write(manifest, text)?;
    } else {
        features::write_package(project, &unfinished.join("todays-features"))?;
        fs::write(manifest, text.replacen("members = [", "members = [\"todays-features\", ", 1))?;
        fs::copy(project.root.join("Cargo.lock"), unfinished.join("Cargo.lock"))?;
        // Adapts the lock file to the packages of the release.
        capture(cargo(&unfinished).args(["metadata", "--format-version", "1"]))?;
    }
    fs::rename(&unfinished, source).with_context(|| format!("can't make {}", source.display()))
}

fn git(project: &Project, args: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.current_dir(&project.root).args(args);
    git
}
