//! The checks that need other programs or namespaces, as named tests.
//!
//! A name `release::PART::…` puts a test into that part of the release tier. A missing tool is a
//! failure.

use std::process::{Command, ExitCode, Stdio};

use anyhow::{Result, ensure};
use clap::ValueEnum;
use id_harness::project::{Project, in_dir, pass};
use id_scenarios::{
    SCENARIOS, Tier, compat,
    system::{
        adversary,
        bindings::{js, languages, python},
        daemon, examples, metrics,
        page::Page,
        systemd,
    },
};
use libtest_mimic::{Arguments, Trial};

use crate::{arm, features, test::SIMULATOR};

const N_HISTORIES: u32 = 10_000;
/// The number of shards into which the simulated histories are split. Each part of the release tier
/// runs two shards at once. Origin: one history takes 0.4 s of CPU time.
const N_SHARDS: u32 = 4;

/// Files that a setup script of `.config/nextest.toml` builds before any test starts.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Fixture {
    Programs,
    Bindings,
    LastRelease,
}

impl Fixture {
    pub(crate) fn prepare(self, project: &Project) -> Result<()> {
        match self {
            Self::Programs => {
                pass(project.workspace("build").args(["--lib", "--bins", "--examples"]))
            }
            Self::Bindings => {
                python::Package::assemble(project)?;
                js::install(project)
            }
            Self::LastRelease => compat::prepare(project),
        }
    }
}

/// Lists or runs the tests, with the command line of any Rust test program.
pub fn main() -> ExitCode {
    libtest_mimic::run(&Arguments::from_args(), all()).exit_code()
}

pub(crate) fn all() -> Vec<Trial> {
    let mut tests = vec![
        xtask("demo", "demo"),
        test("examples", |it| {
            examples::check(&it.root.join("examples"), &it.target_dir().join("debug"))
        }),
        test("metrics", metrics::check),
        test("page", |it| Page::default().look(it)),
        test("bindings::python", python::check),
        test("bindings::python-types", python::check_types),
        test("bindings::javascript", js::check),
        test("bindings::languages", languages::check),
        test("service::kills", |it| daemon::kill(&it.built_binaries()?, 10)),
        test("release::lab::hundred-kills", |it| daemon::kill(&it.built_binaries()?, 100)),
        test("service::power-cut", |it| daemon::cut_power(&it.built_binaries()?)),
        test("service::unit-file", systemd::verify),
        test("service::systemd", systemd::live),
        test("compat::network", compat::check_network),
        test("compat::secret", compat::check_secret),
        test("compat::programs", compat::check_programs),
        test("compat::bindings", compat::check_bindings),
        test("release::compat::revocation", compat::check_revocation),
        test("release::compat::own-lock", compat::check_own_lock),
        test("release::lab::hundred-at-rest::alone", |it| {
            id_bench::check_rest(&it.built_binaries()?)
        }),
        test("release::features::sets", features::check_sets),
        test("release::features::crates", features::check_alone),
        test("release::features::msrv", features::check_minimum_rust),
        test("release::fuzz::all", |it| {
            pass(&mut in_dir(Command::new(it.root.join("testing/fuzz/run")), &it.root))
        }),
        xtask("release::examples::browser", "page --only crawler"),
        xtask("release::examples::standalone", "standalone"),
        xtask("release::archive::install", "package archive"),
        xtask("release::debian::install", "package debian"),
        xtask("release::libraries::install", "package python node"),
        xtask("release::source::install", "package source"),
        xtask("release::targets::all", "cross"),
        test("release::arm::arm64", |it| arm::ARM64.check(it)),
        test("release::arm::armv7", |it| arm::ARMV7.check(it)),
        xtask("release::archive::armv7", "package armv7"),
        test("release::containers::podman", |it| {
            pass(&mut in_dir(Command::new(it.root.join("testing/containers/run")), &it.root))
        }),
    ];
    for scenario in SCENARIOS.iter() {
        let name = match scenario.tier {
            Tier::Ci => format!("lab::{}", scenario.name),
            Tier::Release => format!("release::lab::{}", scenario.name),
            Tier::Bench => continue,
        };
        // cargo-nextest can select a test only by its name.
        let name = name + if scenario.runs_alone { "::alone" } else { "" };
        tests.push(xtask(name, &format!("lab run {} --no-build --no-speed-bounds", scenario.name)));
    }
    for (role, secs) in adversary::tests() {
        let args = format!("adversary {role} --secs {secs} --no-build --no-speed-bounds");
        tests.push(xtask(format!("release::hostile::{role}"), &args));
    }
    for shard in 0..N_SHARDS {
        let name = format!("release::histories-{}::shard-{shard}", shard / 2 + 1);
        tests.push(test(name, move |it| check_histories(it, shard)));
    }
    tests
}

/// Runs one shard of the simulated histories.
fn check_histories(project: &Project, shard: u32) -> Result<()> {
    let n_seeds = N_HISTORIES / N_SHARDS;
    let mut cargo = project.cargo(["test", "--profile=simulation"]);
    cargo.args(SIMULATOR).args(["--", "--ignored", "simulation::histories::histories_by_hand"]);
    cargo.env("SEED", (shard * n_seeds).to_string()).env("N", n_seeds.to_string());
    let output = String::from_utf8(cargo.stderr(Stdio::inherit()).output()?.stdout)?;
    // The exit code would also be 0 if no test had that name.
    ensure!(output.contains("test result: ok. 1 passed"), "{output}");
    Ok(())
}

/// Creates a test that `cargo test --workspace` ignores, since only cargo-nextest builds its
/// fixtures.
fn test(name: impl Into<String>, run: impl Fn(&Project) -> Result<()> + Send + 'static) -> Trial {
    let run = move || Project::load().and_then(|project| run(&project));
    Trial::test(name, move || Ok(run().map_err(|it| format!("{it:#}"))?)).with_ignored_flag(true)
}

/// Creates a test that runs `cargo xtask` with `args`.
fn xtask(name: impl Into<String>, args: &str) -> Trial {
    let args = args.to_owned();
    test(name, move |project| {
        let xtask = Command::new(project.target_dir().join("debug/xtask"));
        pass(in_dir(xtask, &project.root).args(args.split(' ')))
    })
}
