//! Runs the programs for Linux on ARM under qemu-user, beside native programs.
//!
//! This finds faults of word size and of the C library. The emulator keeps this machine's memory
//! order, and lacks the socket options that mDNS needs.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Context, Result};
use id_harness::project::{Binaries, Project, in_dir, pass};

/// A kind of ARM Linux.
#[derive(Debug)]
pub(crate) struct Arm {
    /// The target of rustc.
    target: &'static str,
    /// The prefix of Debian's cross compiler, and its directory in /usr.
    toolchain: &'static str,
    emulator: &'static str,
}

pub(crate) const ARM64: Arm = Arm {
    target: "aarch64-unknown-linux-gnu",
    toolchain: "aarch64-linux-gnu",
    emulator: "qemu-aarch64",
};

pub(crate) const ARMV7: Arm = Arm {
    target: "armv7-unknown-linux-gnueabihf",
    toolchain: "arm-linux-gnueabihf",
    emulator: "qemu-arm",
};

/// Shell patterns for the command lines that run on ARM, in the two mixed runs of the tutorial: the
/// founder, and then its members and `id-cli`.
const MIXES: [&str; 2] = ["id-node*cellar*", "id-node*attic* | id-node*garage* | id-cli*"];

/// The scenarios in which all nodes run on ARM. Beyond the tutorial, they cover several hosts, the
/// DHT, a hub, a path through NAT, services and files.
const SCENARIOS: [&str; 6] =
    ["guide-tutorial", "readme", "dht-three", "relayed-direct", "service-streams", "guide-files"];

impl Arm {
    /// Runs the tests of the wire formats, and the programs as the README installs them.
    pub(crate) fn check(&self, project: &Project) -> Result<()> {
        pass(self.cargo(project, "test").args([
            "--package=id-proto",
            "--all-features",
            "--tests",
        ]))?;
        pass(self.cargo(project, "build").args(["--package=id", "--profile=dist"]))?;
        let programs = project.target_dir().join(self.target).join("dist");
        self.check_programs(project, &Binaries::in_dir(&programs)?)
    }

    /// Runs `programs` in networks with native nodes, and then among themselves.
    pub(crate) fn check_programs(&self, project: &Project, programs: &Binaries) -> Result<()> {
        let native = project.built_binaries()?;
        let mixed = MIXES.map(|it| (it, &SCENARIOS[..1]));
        for (pattern, scenarios) in mixed.into_iter().chain([("*", &SCENARIOS[..])]) {
            println!("{} runs {pattern}", self.emulator);
            let dir = tempfile::tempdir()?;
            self.write_launcher(dir.path(), pattern, &programs.node, &native.node)?;
            self.write_launcher(dir.path(), pattern, &programs.cli, &native.cli)?;
            let xtask = Command::new(project.target_dir().join("debug/xtask"));
            let mut lab = in_dir(xtask, &project.root);
            lab.args(["lab", "run", "--no-build", "--no-speed-bounds"]).args(scenarios);
            pass(lab.arg("--programs").arg(dir.path()))?;
        }
        Ok(())
    }

    /// Writes a script that starts `foreign` if its command line matches `pattern`, and otherwise
    /// `native`.
    fn write_launcher(
        &self,
        dir: &Path,
        pattern: &str,
        foreign: &Path,
        native: &Path,
    ) -> Result<()> {
        let name = native.file_name().context("the program has no name")?;
        let (path, runner) = (dir.join(name), self.runner());
        let (name, foreign, native) = (name.display(), foreign.display(), native.display());
        let script = format!(
            r#"#!/bin/sh
case "{name} $*" in
{pattern}) exec {runner} '{foreign}' "$@" ;;
*) exec '{native}' "$@" ;;
esac
"#
        );
        fs::write(&path, script)?;
        Ok(fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?)
    }

    fn cargo(&self, project: &Project, command: &str) -> Command {
        let mut cargo = project.cargo([command, "--locked", "--target", self.target]);
        let prefix = format!("CARGO_TARGET_{}", self.target.to_uppercase().replace('-', "_"));
        cargo.env(format!("{prefix}_LINKER"), format!("{}-gcc", self.toolchain));
        cargo.env(format!("{prefix}_RUNNER"), self.runner());
        cargo
    }

    fn runner(&self) -> String {
        format!("{} -L /usr/{}", self.emulator, self.toolchain)
    }
}

#[cfg(test)]
mod tests {
    use id_harness::{between, project::capture};

    use super::*;

    #[test]
    fn each_mix_runs_the_tutorial_with_both_kinds_of_node() {
        let (arm, dir) = (Arm { emulator: "echo", ..ARMV7 }, tempfile::tempdir().unwrap());
        let tutorial = include_str!("../../docs/guides/tutorial.md");
        let starts =
            Vec::from_iter(tutorial.lines().filter_map(|it| between(it, "$ id-node --", " >")));
        let native = dir.path().join("native/id-node");
        fs::create_dir(dir.path().join("native")).unwrap();
        std::os::unix::fs::symlink("/bin/sh", &native).unwrap();
        for pattern in MIXES {
            arm.write_launcher(dir.path(), pattern, Path::new("foreign"), &native).unwrap();
            let is_emulated = |args: &&&str| {
                let mut sh = Command::new("sh");
                sh.arg(dir.path().join("id-node")).args(["-c", "true", args]);
                capture(&mut sh).unwrap().contains("foreign")
            };
            let n_emulated = starts.iter().filter(is_emulated).count();
            assert!((1..starts.len()).contains(&n_emulated), "{pattern}: {starts:?}");
        }
    }
}
