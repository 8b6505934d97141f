//! The time that Dask workers need to find a scheduler that was restarted on another host.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use super::{python, record::Report};
use crate::{namespaces, project::Project};

/// Number of times that the scheduler is killed.
const N_ROUNDS: usize = 10;
/// Origin: the default failure timeout, and a second for Dask.
const MAX_SECS: f64 = 6.0;

pub(super) fn measure(project: &Project, report: &mut Report) -> Result<()> {
    let package = python::build(project)?;
    // The daemon only admits the programs, so it needs no optimisation.
    project.build_binaries()?;
    let mut script = namespaces::command("clear() { :; }");
    script.arg("python3").arg(project.root.join("xtask/src/bench/dask_failover.py"));
    script
        .arg(project.target_dir().join("debug"))
        .arg(project.root.join("crates/id-ffi/examples/dask_cluster.py"));
    script.arg(N_ROUNDS.to_string()).envs(package.environment()).stdout(Stdio::piped());
    let mut child = namespaces::start(&mut script)?;
    let _lifeline = child.stdin.take();
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "see above; Dask is installed by `pip install distributed`");
    let output = String::from_utf8(output.stdout)?;
    let mut seconds: Vec<f64> = output.lines().map(str::parse).collect::<Result<_, _>>()?;
    seconds.sort_by(f64::total_cmp);
    let slowest = *seconds.last().context("no round was measured")?;
    let median = format!("{:.2}", seconds[seconds.len() / 2]);
    report.figure("seconds from the kill until both workers are back, median", median);
    report.at_most(&format!("the same, slowest of {N_ROUNDS}"), slowest, MAX_SECS);
    Ok(())
}
