//! Extracts the source of a release from git, and builds its programs once.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use id_testbed::project::{Binaries, Project, capture, cargo, pass};

use super::features;

/// Commits of all releases, newest first. Their fixtures are in `crates/*/tests/released`.
pub const RELEASES: [&str; 8] = [
    "ea1004715e9e1ae8caf9887020bdbf1cae53f436",
    "3004dad3e0b6371d1e5fd9730cfef5f760c38fca",
    "ccebd70404e28d40666e942ac09fc30897edf212",
    "a0b5ffeea107e3e1b838934fb579908e2cc3793b",
    "a39e9ff6c7d479ef4e00b0814bad88fcd858ad37",
    "ec6c41ba85f1320223f10c5812e3e37919041570",
    "a7b9fe77aeba994adfe4990f84264125ae4b49e3",
    "9d15a8b5ad1602e685d1bbc6934f628d7cd49c3a",
];

/// Extra arguments for `cargo build`. Building an example enables the dev-dependencies, which gives
/// each dependency the same features as in today's build, so that it is not compiled again.
const SHARE_DEPENDENCIES: [&str; 2] = ["--example", "offline_test"];

/// The versions of a release's dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lock {
    /// Today's, which are already compiled.
    Todays,
    /// The versions that it was released with.
    Own,
}

/// A release whose source is unpacked in the target directory.
#[derive(Debug)]
pub(super) struct Release {
    /// The abbreviated commit.
    pub(super) name: &'static str,
    /// Its programs.
    pub(super) binaries: Binaries,
    dir: PathBuf,
}

impl Release {
    /// Extracts the release's source from git, unless an earlier run has done so.
    pub(super) fn unpack(project: &Project, commit: &'static str, lock: Lock) -> Result<Self> {
        let name = &commit[..7];
        let parent = if lock == Lock::Own { "released/own-lock" } else { "released" };
        let dir = project.target_dir().join(parent).join(name);
        if !dir.join("source").exists() {
            unpack(project, commit, lock, &dir.join("source"))?;
        }
        let binaries = Binaries { node: dir.join("debug/id-node"), cli: dir.join("debug/id-cli") };
        Ok(Self { name, binaries, dir })
    }

    /// Builds its programs, unless an earlier run has.
    pub(super) fn build(&self, project: &Project) -> Result<()> {
        if self.binaries.node.exists() && self.binaries.cli.exists() {
            return Ok(());
        }
        let mut cargo = self.cargo(project, "build");
        pass(cargo.args(["--bin", "id-node", "--bin", "id-cli"]).args(SHARE_DEPENDENCIES))
    }

    /// Returns the directory of its example scripts.
    pub(super) fn scripts(&self) -> PathBuf {
        self.source().join("examples")
    }

    /// Returns the root of its workspace.
    fn source(&self) -> PathBuf {
        self.dir.join("source")
    }

    /// Returns the source directory of one of its packages.
    pub(super) fn package(&self, package: &str) -> PathBuf {
        self.source().join(self.name).join(package)
    }

    /// Returns whether the release contains `package`.
    pub(super) fn has(&self, package: &str) -> bool {
        self.package(package).exists()
    }

    /// Returns whether its nodes support secret rotation.
    pub(super) fn has_keyring(&self) -> bool {
        self.package("id-proto").join("src/keyring.rs").exists()
    }

    /// Returns whether its nodes offer services.
    pub(super) fn has_services(&self) -> bool {
        self.package("id-node").join("src/services.rs").exists()
    }

    /// Returns whether its nodes read their network from the data directory.
    pub(super) fn remembers_network(&self) -> bool {
        !RELEASES[RELEASES.len() - 1].starts_with(self.name)
    }

    /// Returns its target directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a cargo command for the release's workspace, which reuses today's compiled
    /// dependencies.
    pub(super) fn cargo(&self, project: &Project, command: &str) -> Command {
        in_source(project, command, &self.dir)
    }
}

fn in_source(project: &Project, command: &str, dir: &Path) -> Command {
    let mut cargo = project.workspace(command);
    cargo.current_dir(dir.join("source")).env("CARGO_TARGET_DIR", dir);
    cargo.env("CARGO_BUILD_BUILD_DIR", project.target_dir());
    cargo
}

fn unpack(project: &Project, commit: &str, lock: Lock, source: &Path) -> Result<()> {
    // Unpack into a temporary directory, which is renamed to `source` once it is complete.
    let unfinished = source.with_extension("unfinished");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    fs::create_dir_all(&unfinished)?;
    let archive = unfinished.join("archive.tar");
    let output = format!("--output={}", archive.display());
    capture(&mut git(project, &["archive", "--format=tar", &output, commit]))
        .context("a shallow clone lacks the releases (git fetch --unshallow)")?;
    capture(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&unfinished))?;
    fs::remove_file(archive)?;

    // Cargo distinguishes crates of the same name and version by their path in the workspace. If
    // the release's crates stayed in `crates`, their artifacts and today's would overwrite each
    // other in the shared build directory.
    let crates = &commit[..7];
    fs::rename(unfinished.join("crates"), unfinished.join(crates))?;
    let manifest = unfinished.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)?.replace("\"crates/", &format!("\"{crates}/"));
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
