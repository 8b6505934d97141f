//! One stream between two programs, in Python and in Rust.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};
use id_harness::{Program, Watchdog};
use id_system::bindings::python::Package;
use id_testbed::project::{Project, pass};

use super::{farm::Programs, record::Report};

/// How often each is measured, in turns.
const N_RUNS: usize = 7;

/// Builds the package and the Rust example with the release profile.
fn build(project: &Project) -> Result<Package> {
    let build = ["build", "--release", "--package", "id-ffi", "--lib", "--example", "stream"];
    pass(&mut project.cargo(build))?;
    Package::assemble(project, "release")
}

pub(super) fn measure(project: &Project, programs: &Programs, report: &mut Report) -> Result<()> {
    let package = build(project)?;
    let rust = programs.dir.join("examples/stream");
    let mut rounds = Vec::new();
    for _ in 0..N_RUNS {
        let python = transfer(|| package.example("stream.py"))?;
        rounds.push((python, transfer(|| Command::new(&rust))?));
    }
    let median = |of: fn(&(f64, f64)) -> f64| {
        let mut all: Vec<f64> = rounds.iter().map(of).collect();
        all.sort_by(f64::total_cmp);
        all[N_RUNS / 2]
    };
    report.figure("seconds for 1 GiB, Python to Python", format!("{:.2}", median(|it| it.0)));
    report.figure("seconds for 1 GiB, Rust to Rust", format!("{:.2}", median(|it| it.1)));
    report.at_least("speed of Python / Rust, of neighbouring runs", median(|it| it.1 / it.0), 0.7);
    Ok(())
}

/// How many seconds the receiver says that it took.
fn transfer(program: impl Fn() -> Command) -> Result<f64> {
    let watchdog = Watchdog::start(Path::new("/nonexistent"))?;
    let receiver = Program::start(&watchdog, program().arg("receive"))?;
    let ticket = receiver.value("ticket")?;
    let _sender = Program::start(&watchdog, program().args(["send", &ticket]))?;
    let said = receiver.value("received")?;
    let seconds = said.rsplit(' ').nth(1).context("it says no time")?;
    Ok(seconds.parse()?)
}
