//! The steps of `cargo xtask test`.

use std::{fmt::Write, process::Command};

use anyhow::{Context, Result};

use super::{
    Run, When,
    When::{All, Everyday},
    programs::{self, Tests},
    tools::*,
};
use crate::{
    adversary, architecture, demo, elsewhere, examples, features, js, lab, languages, manual,
    metrics, outcome::Outcome, outside, page, project::pass, python, released, service, testnet,
    unit,
};

/// One check.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) when: When,
    pub(super) input: Input,
    pub(super) lane: Lane,
    /// Whether `--start-within` may skip it. Such a step only checks another way of compiling.
    pub(super) is_optional: bool,
    /// Tools without which the step is skipped.
    pub(super) requires: &'static [Tool],
    /// Tools without which parts of the step are skipped.
    pub(super) uses: &'static [Tool],
    pub(super) run: fn(&Run<'_>) -> Result<Outcome>,
    pub(super) guards: &'static str,
}

/// The inputs whose change makes a step run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// The step always runs; it or cargo tracks changes.
    Sources,
    /// The programs of the step "build", and all files other than Rust sources.
    Programs,
    /// The same, for each share of the rotation.
    ProgramsAndShare,
}

/// The scheduling of a step. Foreground and background run concurrently, after the steps that run alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Alone,
    /// The step mostly waits, and doesn't need cargo's lock on the build directory.
    Foreground,
    /// The step only compiles, and runs at idle priority.
    Background,
    /// The step runs at idle priority too, and needs no lock on the build directory. It starts
    /// right after the everyday steps.
    Separate,
    /// The step runs after the foreground.
    Last,
}

use Input::{Programs, ProgramsAndShare, Sources};
use Lane::{Background, Foreground, Last, Separate};

/// The step that a full run of the step "tests" includes.
pub(super) const DOC_TESTS: &str = "doc tests";

/// All steps; those that fail fastest come first. `docs/testing.md` has the same table.
#[rustfmt::skip]
pub(super) const STEPS: &[Step] = &[
    s("format",       Everyday, Sources,  format,           "formatting (rustfmt)").tools(&[RUSTFMT], &[]),
    s("architecture", Everyday, Sources,  architecture,     "dependencies between crates and layers, clocks and I/O in the core, unbounded channels, links between pages"),
    s("lints",        Everyday, Sources,  lints,            "clippy, without warnings; examples and benches compile").tools(&[CLIPPY], &[]),
    s("build",        Everyday, Sources,  build,            "all programs and tests compile"),
    s("tests",        Everyday, Sources,  short_tests,      "plain `cargo test`; after a change, only the affected test programs").tools(&[], &[BASH, NAMESPACES, STRACE]),
    s("demo",         Everyday, Programs, short_demo,       "five real nodes join, are crawled and leave"),
    s("lab",          Everyday, Programs, short_lab,        "real nodes in real networks: DHT, mDNS, name servers, NAT, relays, reload, doctor").tools(&[NAMESPACES], &[LAB_HELPERS]),
    s("long tests",   All,      Sources,  long_tests,       "tests with many real nodes, full tables, and hostile neighbours"),
    s("simulations",  All,      Sources,  simulations,      "simulations with hundreds of nodes, many seeds, and days of virtual time").lane(Separate),
    s(DOC_TESTS,      All,      Programs, doc_tests,        "examples in the API documentation"),
    s("docs",         All,      Sources,  docs,             "links in the API documentation"),
    s("dependencies", All,      Sources,  dependencies,     "licences, sources and versions of dependencies (cargo-deny)").tools(&[DENY], &[]),
    s("workflow",     All,      Sources,  workflow,         "the GitHub Actions workflow is valid (actionlint)").tools(&[GIT_CLONE, ACTIONLINT], &[]),
    s("python",       All,      Sources,  check_python,     "lints and types of the Python files (ruff, mypy)").tools(&[GIT_CLONE, RUFF, MYPY], &[]),
    s("bindings",     All,      Sources,  python_package,   "the Python package: its tests, and its examples beside those in Rust").tools(&[UNIFFI], &[MYPY, DASK, FLASK, GUNICORN, NAMESPACES]),
    s("javascript",   All,      Sources,  node_package,     "the Node.js package: lints and types (Biome, tsc), and its tests and README from the installed tarball").tools(&[NODE, NAMESPACES], &[]),
    s("languages",    All,      Sources,  mix_languages,    "daemons and programs in Rust, Python and Node.js stay members through new secrets and revocations, and refuse outsiders").tools(&[UNIFFI, NODE, NAMESPACES], &[]),
    s("metrics",      All,      Programs, metrics,          "/metrics as Prometheus parses it, and the alert rules").tools(&[], &[PROMTOOL, PROMETHEUS_CLIENT]),
    s("examples",     All,      Programs, run_examples,     "examples for operators, scripts and programs; the manual's commands parse").tools(&[BASH], &[JQ, YAML, IROH, BLAKE3]),
    s("released",     All,      Sources,  compare_releases, "nodes, examples and public items of earlier releases work with the current code").tools(&[GIT_CLONE], &[JQ, YAML, SEMVER_CHECKS]),
    s("page",         All,      Programs, check_page,       "the peers page in Chromium, including accessibility (axe-core)").tools(&[BROWSER], &[AXE, NGINX, WASM]),
    s("kills",        All,      Programs, some_kills,       "a node restarts intact after a kill at any moment, and keeps its blobs after a power cut"),
    s("unit",         All,      Programs, unit,             "the unit file, as systemd parses it").tools(&[SYSTEMD], &[]),
    s("live unit",    All,      Programs, live_unit,        "a node under systemd: start, reload, watchdog, stop").tools(&[NSPAWN], &[]),
    s("whole lab",    All,      Programs, whole_lab,        "hostile DHTs, packet loss, partitions, and each fault that the doctor names").tools(&[NAMESPACES], &[LAB_HELPERS]).lane(Foreground),
    s("rotation",     All,      ProgramsAndShare, rotation, "one share of the remaining lab scenarios and of the hostile peers").tools(&[NAMESPACES], &[LAB_HELPERS]).lane(Foreground),
    s("rest",         All,      Programs, hundred_at_rest,  "a hundred real nodes converge, and send at most 1.5 kB/s each in the third minute").tools(&[NAMESPACES], &[]).lane(Foreground),
    s("outside",      All,      Sources,  build_outside,    "programs outside the workspace build with the packages and find each other").tools(&[GIT_CLONE], &[NAMESPACES]).optional(Last),
    s("features",     All,      Programs, feature_sets,     "each crate compiles with no feature, with each feature alone, and with its defaults").optional(Background),
    s("msrv",         All,      Sources,  minimum_rust,     "the workspace compiles with the minimum supported Rust version").tools(&[MINIMUM_RUST], &[]).optional(Separate),
    s("windows",      All,      Sources,  check_windows,    "the crates compile for Windows").tools(&[WINDOWS_TARGET], &[]).optional(Separate),
    s("elsewhere",    All,      Sources,  check_others,     "the same for browsers, and for macOS, Android or iOS, depending on the share of the rotation").tools(&[OTHER_TARGETS], &[]).optional(Separate),
];

const fn s(
    name: &'static str,
    when: When,
    input: Input,
    run: fn(&Run<'_>) -> Result<Outcome>,
    guards: &'static str,
) -> Step {
    Step {
        name,
        when,
        input,
        lane: Lane::Alone,
        is_optional: false,
        requires: &[],
        uses: &[],
        run,
        guards,
    }
}

impl Step {
    const fn tools(self, requires: &'static [Tool], uses: &'static [Tool]) -> Self {
        Self { requires, uses, ..self }
    }

    const fn lane(self, lane: Lane) -> Self {
        Self { lane, ..self }
    }

    const fn optional(self, lane: Lane) -> Self {
        Self { lane, is_optional: true, ..self }
    }
}

/// Returns the steps as a Markdown table.
pub(crate) fn table() -> String {
    let mut table = "| step | runs | guards |\n|---|---|---|\n".to_owned();
    for Step { name, when, guards, .. } in STEPS {
        let runs = if *when == Everyday { "always" } else { "`--all`" };
        let _ = writeln!(table, "| {name} | {runs} | {guards} |");
    }
    table
}

fn format(run: &Run<'_>) -> Result<Outcome> {
    pass(&mut run.project.cargo(["fmt", "--all", "--check"]))?;
    // The fuzz targets are only formatted here: building them needs a C++ compiler.
    let fuzzers = "testing/fuzz/libfuzzer/Cargo.toml";
    passed(&mut run.project.cargo(["fmt", "--manifest-path", fuzzers, "--check"]))
}

fn architecture(run: &Run<'_>) -> Result<Outcome> {
    architecture::check(run.project)?;
    Ok(Outcome::default())
}

fn lints(run: &Run<'_>) -> Result<Outcome> {
    passed(run.project.workspace("clippy").args(["--all-targets", "--", "-D", "warnings"]))
}

fn build(run: &Run<'_>) -> Result<Outcome> {
    programs::build(run.project)?;
    Ok(Outcome::default())
}

fn short_tests(run: &Run<'_>) -> Result<Outcome> {
    programs::run(run, Tests::Short)
}

fn long_tests(run: &Run<'_>) -> Result<Outcome> {
    programs::run(run, Tests::Long)
}

fn simulations(run: &Run<'_>) -> Result<Outcome> {
    programs::run(run, Tests::Simulations)
}

fn doc_tests(run: &Run<'_>) -> Result<Outcome> {
    passed(run.project.workspace("test").arg("--doc"))
}

fn docs(run: &Run<'_>) -> Result<Outcome> {
    let mut doc = run.project.workspace("doc");
    doc.args(["--no-deps", "--lib", "--bins"]);
    passed(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

fn dependencies(run: &Run<'_>) -> Result<Outcome> {
    // Advisories are left out: they need the internet, and change independently of the commit.
    passed(&mut run.project.cargo(["deny", "check", "bans", "licenses", "sources"]))
}

fn workflow(run: &Run<'_>) -> Result<Outcome> {
    passed(Command::new("actionlint").current_dir(&run.project.root))
}

fn metrics(run: &Run<'_>) -> Result<Outcome> {
    metrics::check(run.project).map(Outcome::unless_missing)
}

fn hundred_at_rest(run: &Run<'_>) -> Result<Outcome> {
    testnet::check_rest(&run.project.built_binaries()?).map(Outcome::detailed)
}

fn short_demo(run: &Run<'_>) -> Result<Outcome> {
    demo::show(&run.project.built_binaries()?)?;
    Ok(Outcome::default())
}

fn run_examples(run: &Run<'_>) -> Result<Outcome> {
    manual::check(run.project, &run.project.target_dir().join("debug"))?;
    let node = run.project.built_binaries()?.node;
    let programs = node.parent().context("id-node has no parent directory")?;
    pass(run.project.workspace("build").args(["--bins", "--examples"]))?;
    examples::check(&run.project.root.join("examples"), programs)?;
    examples::check_python(run.project, programs).map(Outcome::unless_missing)
}

fn build_outside(run: &Run<'_>) -> Result<Outcome> {
    outside::check(run.project, false)?;
    Ok(Outcome::default())
}

fn compare_releases(run: &Run<'_>) -> Result<Outcome> {
    released::check(run.project, &run.project.built_binaries()?).map(Outcome::unless_missing)
}

fn feature_sets(run: &Run<'_>) -> Result<Outcome> {
    features::check_sets(run.project)?;
    Ok(Outcome::default())
}

fn minimum_rust(run: &Run<'_>) -> Result<Outcome> {
    features::check_minimum_rust(run.project).map(Outcome::detailed)
}

fn check_windows(run: &Run<'_>) -> Result<Outcome> {
    elsewhere::check_windows(run.project).map(Outcome::unless_missing)
}

fn check_others(run: &Run<'_>) -> Result<Outcome> {
    elsewhere::check_others(run.project, run.share).map(Outcome::unless_missing)
}

fn check_page(run: &Run<'_>) -> Result<Outcome> {
    page::look_at_all(run.project, &run.project.built_binaries()?)?;
    Ok(Outcome::default())
}

fn short_lab(run: &Run<'_>) -> Result<Outcome> {
    lab::check(&run.project.built_binaries()?, Everyday, None)
}

fn whole_lab(run: &Run<'_>) -> Result<Outcome> {
    lab::check(&run.project.built_binaries()?, All, None)
}

fn rotation(run: &Run<'_>) -> Result<Outcome> {
    let (binaries, share) = (run.project.built_binaries()?, run.share);
    println!("{share}");
    let outcome = lab::check(&binaries, When::Rotating, Some(share)).context(share)?;
    adversary::check(&binaries, share).context(share)?;
    Ok(Outcome { detail: Some(share.to_string()), ..outcome })
}

fn check_python(run: &Run<'_>) -> Result<Outcome> {
    python::check(run.project).map(Outcome::unless_missing)
}

fn python_package(run: &Run<'_>) -> Result<Outcome> {
    python::package::check(run.project).map(Outcome::unless_missing)
}

fn node_package(run: &Run<'_>) -> Result<Outcome> {
    js::check(run.project)?;
    Ok(Outcome::default())
}

fn mix_languages(run: &Run<'_>) -> Result<Outcome> {
    languages::check(run.project)?;
    Ok(Outcome::default())
}

fn some_kills(run: &Run<'_>) -> Result<Outcome> {
    let binaries = run.project.built_binaries()?;
    service::kill_some(&binaries)?;
    service::cut_power(&binaries)?;
    Ok(Outcome::default())
}

fn unit(run: &Run<'_>) -> Result<Outcome> {
    unit::verify(run.project, &run.project.built_binaries()?)
}

fn live_unit(run: &Run<'_>) -> Result<Outcome> {
    unit::live(run.project, &run.project.built_binaries()?)
}

fn passed(command: &mut Command) -> Result<Outcome> {
    pass(command)?;
    Ok(Outcome::default())
}
