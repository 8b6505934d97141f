//! `cargo xtask package`: installs and runs what `packaging/build` makes.

mod debian;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use id_harness::project::{self, Binaries, Project, capture, pass};
use id_scenarios::system::bindings::{js, python};
use tempfile::TempDir;

use crate::{arm::ARMV7, demo};

/// Files that every package must contain.
const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];
/// Matches an installation from a clone, and a relative link.
const UNPUBLISHED: &str = r"a clone|--path |\{ path = |\]\((\.\.|[a-z]+)/";
/// The scenarios that resolve host names, which static programs do without the C library.
const RESOLVING: [&str; 6] = [
    "dns-second-server",
    "dns-search-list",
    "dns-hosts-file",
    "dns-servfail",
    "dns-aaaa",
    "bootstrap-hosts",
];

/// Builds this system's packages into target/packages, and installs and runs each as a user would.
///
/// It needs root, and the tools of `.ci/install --release`.
#[derive(Debug, Args)]
pub(crate) struct Package {
    /// Check the packages that an earlier build left
    #[arg(long)]
    no_build: bool,
    /// Only these
    kinds: Vec<Kind>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    Archive,
    Armv7,
    Debian,
    Python,
    Node,
    Source,
}

impl Package {
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        let dir = project.root.join("target/packages");
        let kinds = if self.kinds.is_empty() { Kind::value_variants() } else { &self.kinds };
        if !self.no_build {
            let _ = fs::remove_dir_all(&dir);
            let mut build = Command::new(project.root.join("packaging/build"));
            build.env("REPOSITORY_URL", "https://example.org/id");
            pass(build.args(kinds.iter().flat_map(|kind| kind.builds())).arg("sums"))?;
        }
        // The tests of the libraries and the lab use these.
        project.build_binaries()?;
        kinds.iter().try_for_each(|kind| kind.check(project, &dir))
    }
}

impl Kind {
    /// Returns the arguments of `packaging/build`.
    fn builds(self) -> &'static [&'static str] {
        match self {
            Self::Archive => &["archive"],
            Self::Armv7 => &["armv7"],
            Self::Debian => &["debian"],
            Self::Python => &["python"],
            Self::Node => &["node", "npm"],
            Self::Source => &["source", "crates"],
        }
    }

    fn check(self, project: &Project, dir: &Path) -> Result<()> {
        let find = |suffix, n| licensed_packages(project, dir, suffix, n);
        match self {
            Self::Archive => {
                let unpacked = unpack(&find("-musl.tar.gz", 1)?[0])?;
                debian::install_archive(dir)?;
                let mut lab = Command::new(project::xtask()?);
                lab.args(["lab", "run", "readme"]).args(RESOLVING);
                pass(lab.args(["--no-build", "--programs"]).arg(unpacked.path()))
            }
            Self::Armv7 => {
                let unpacked = unpack(&find("-gnueabihf.tar.gz", 1)?[0])?;
                ARMV7.check_programs(project, &Binaries::in_dir(unpacked.path())?)
            }
            Self::Debian => find(".deb", 2).and_then(|_| debian::install_packages(dir)),
            Self::Python => python::check_wheel(project, &find(".whl", 1)?[0]),
            Self::Node => js::check_tarballs(project, &find(".tgz", 2)?),
            Self::Source => {
                find("-source.tar.gz", 1)?;
                find(".crate", 6)?;
                install_from_git(project)
            }
        }
    }
}

/// Returns the `n` packages whose names end with `suffix`. Each must have both licences in full, and
/// one for a registry a README that fits there.
fn licensed_packages(
    project: &Project,
    dir: &Path,
    suffix: &str,
    n: usize,
) -> Result<Vec<PathBuf>> {
    let mut packages = fs::read_dir(dir)?.map(|it| Ok(it?.path())).collect::<Result<Vec<_>>>()?;
    packages.retain(|path| path.to_string_lossy().ends_with(suffix));
    ensure!(packages.len() == n, "expected {n} of *{suffix}, found {packages:?}");
    for package in &packages {
        let unpacked = unpack(package)?;
        for licence in LICENCES {
            let text = fs::read(project.root.join(licence))?;
            let found =
                capture(Command::new("find").arg(unpacked.path()).args(["-name", licence]))?;
            let is_included = found.lines().any(|file| fs::read(file).is_ok_and(|it| it == text));
            ensure!(is_included, "{} lacks {licence}", package.display());
        }
        if !suffix.ends_with(".tar.gz") && suffix != ".deb" {
            let mut grep = Command::new("grep");
            grep.args([
                "-rE",
                "--include=README.md",
                "--include=METADATA",
                "--exclude-dir=examples",
            ]);
            let found = grep.arg(UNPUBLISHED).arg(unpacked.path()).output()?.stdout;
            ensure!(found.is_empty(), "unfit for a registry: {}", String::from_utf8_lossy(&found));
        }
    }
    Ok(packages)
}

fn unpack(package: &Path) -> Result<TempDir> {
    let (program, args): (_, &[&str]) = match package.extension().and_then(|it| it.to_str()) {
        Some("whl") => ("python3", &["-m", "zipfile", "--extract"]),
        Some("deb") => ("dpkg-deb", &["--extract"]),
        _ => ("tar", &["--extract", "--strip-components=1", "--file"]),
    };
    let (dir, mut unpack) = (tempfile::tempdir()?, Command::new(program));
    unpack.current_dir(dir.path()).args(args).arg(package);
    capture(unpack.args((program != "tar").then_some(".")))?;
    Ok(dir)
}

/// Installs the last commit, and runs the demo with it. The other packages cover the optimised build.
fn install_from_git(project: &Project) -> Result<()> {
    let (prefix, url) = (tempfile::tempdir()?, format!("file://{}", project.root.display()));
    let mut install = project.cargo(["install", "--locked", "--debug", "--git", &url]);
    install.args(["id", "--target-dir"]).arg(project.target_dir().join("installed"));
    pass(install.arg("--root").arg(prefix.path()))?;
    demo::show(&Binaries::in_dir(&prefix.path().join("bin"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_without_both_licence_texts_is_rejected() {
        let (project, dir) = (Project::load().unwrap(), tempfile::tempdir().unwrap());
        let (dir, content) = (dir.path(), dir.path().join("id"));
        let is_accepted = || {
            pass(Command::new("tar").current_dir(dir).args(["-czf", "id.tgz", "id"])).unwrap();
            licensed_packages(&project, dir, ".tgz", 1).is_ok()
        };
        fs::create_dir(&content).unwrap();
        for licence in LICENCES {
            fs::copy(project.root.join(licence), content.join(licence)).unwrap();
        }
        assert!(is_accepted());
        // A symbolic link that was checked out as a plain file.
        fs::write(content.join(LICENCES[1]), "../../LICENSE-APACHE").unwrap();
        assert!(!is_accepted());
    }

    #[test]
    fn all_manifests_have_the_version_of_the_workspace() {
        let manifest = include_str!("../../Cargo.toml");
        let version = manifest.lines().find_map(|it| it.strip_prefix("version = ")).unwrap();
        let archive = include_str!("../../packaging/dist.toml");
        assert!(archive.contains(&format!("\nversion = {version}")));
        let npm = include_str!("../../crates/id-js/package.json");
        assert!(npm.contains(&format!("\"version\": {version}")));
    }
}
