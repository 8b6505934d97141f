//! `cargo xtask cross`: which crates compile for other systems, and how the programs do there.

mod compiler;

use anyhow::{Context, Result, bail};
use clap::Args;
use id_harness::project::{Project, WASM, pass};
use id_scenarios::system::wine;

/// The crates that people use, each behind those that it needs.
const CRATES: [&str; 8] =
    ["id-proto", "id-core", "id-client", "id-discovery", "id-ffi", "id-js", "id-node", "id-cli"];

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

const SYSTEMS: [System; 5] = [
    System {
        name: "windows",
        target: "x86_64-pc-windows-gnu",
        without: &[("id-js", "addons need MSVC")],
    },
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
            ("id-core", "a page runs no node"),
            ("id-discovery", "a page has no sockets"),
            ("id-ffi", "a page has no sockets"),
            ("id-js", "a page has no sockets"),
            ("id-node", "a page has no sockets"),
            ("id-cli", "a page has no terminal"),
        ],
    },
];

/// Compiles the crates for other systems, without linking.
#[derive(Debug, Args)]
pub(crate) struct Cross {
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

impl Cross {
    /// Compiles, or runs.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        if self.wine {
            if let Some(missing) = wine::obstacle() {
                bail!(missing);
            }
            return wine::check(project, self.only_programs);
        }
        let is_wanted = |it: &&System| {
            self.systems.is_empty() || self.systems.iter().any(|name| name == it.name)
        };
        for system in SYSTEMS.iter().filter(is_wanted) {
            let is_meant = |name: &&str| system.without.iter().all(|(other, _)| other != name);
            let crates: Vec<_> = CRATES.into_iter().filter(is_meant).collect();
            check(project, system.target, &crates).context(system.name)?;
            if system.target == WASM {
                // Beside id-client, id-proto gets features that it doesn't enable itself.
                check(project, WASM, &["id-proto"])?;
            }
            println!("{}: {} compile", system.name, crates.join(", "));
            system.without.iter().for_each(|(name, why)| println!("  without {name}: {why}"));
        }
        Ok(())
    }
}

fn check(project: &Project, target: &str, crates: &[&str]) -> Result<()> {
    let mut cargo = project.cargo(["check", "--locked", "--quiet", "--keep-going"]);
    cargo.args(["--target", target]).args(crates.iter().flat_map(|name| ["--package", name]));
    compiler::stand_in(project, target, &mut cargo)?;
    pass(cargo.env("CARGO_TARGET_DIR", project.target_dir().join("cross")))
}
