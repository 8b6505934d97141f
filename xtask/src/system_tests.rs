//! The checks that need other programs or namespaces, as named tests.
//!
//! Names that start with `release::` belong to the release tier. A missing tool is a failure.

use std::process::{Command, ExitCode};

use anyhow::Result;
use clap::ValueEnum;
use id_compat::{NEWEST_AND_OLDEST, RELEASES};
use id_scenarios::{SCENARIOS, Tier};
use id_system::{
    adversary,
    bindings::{js, languages, python},
    daemon, examples, metrics,
    page::Page,
    systemd,
};
use id_testbed::project::{Project, in_dir, pass};
use libtest_mimic::{Arguments, Trial};

use crate::features;

/// Files that a setup script of `.config/nextest.toml` builds before any test starts.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Fixture {
    Programs,
    Bindings,
    Releases,
    AllReleases,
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
            Self::Releases => id_compat::prepare(project, &NEWEST_AND_OLDEST),
            Self::AllReleases => id_compat::prepare(project, &RELEASES),
        }
    }
}

/// Lists or runs the tests, with the command line of any Rust test program.
pub fn main() -> ExitCode {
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
        test("compat::api", |it| id_compat::check_api(it, &RELEASES[..1])),
        test("compat::network", |it| id_compat::check_network(it, &NEWEST_AND_OLDEST)),
        test("compat::secret", |it| id_compat::check_secret(it, &NEWEST_AND_OLDEST)),
        test("release::compat::api", |it| id_compat::check_api(it, &RELEASES[1..])),
        test("release::compat::network", |it| id_compat::check_network(it, &RELEASES)),
        test("release::compat::secret", |it| id_compat::check_secret(it, &RELEASES)),
        test("release::hundred-at-rest", |it| id_bench::check_rest(&it.built_binaries()?)),
        test("release::features", features::check_sets),
        test("release::msrv", features::check_minimum_rust),
        test("release::fuzz", |it| {
            pass(&mut in_dir(Command::new(it.root.join("testing/fuzz/run")), &it.root))
        }),
        xtask("release::browser-example", "page --only crawler"),
        xtask("release::standalone", "standalone"),
        xtask("release::packages", "package"),
        xtask("release::targets", "cross"),
    ];
    for commit in RELEASES {
        let name = |prefix| format!("{prefix}::{}", &commit[..7]);
        let is_ci = NEWEST_AND_OLDEST.contains(&commit);
        let clients = name(if is_ci { "compat::clients" } else { "release::compat::clients" });
        tests.push(test(clients, |it| id_compat::check_clients(it, commit)));
        tests.push(test(name("release::own-lock"), |it| id_compat::check_own_lock(it, commit)));
    }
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
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

/// Creates a test that `cargo test --workspace` ignores, since only cargo-nextest prepares it.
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
