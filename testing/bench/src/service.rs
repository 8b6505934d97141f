//! `cargo xtask bench service`: how a node does as a service. `cargo xtask service` measures.

use anyhow::Result;
use id_system::daemon;
use id_testbed::project::Binaries;

use super::{Report, farm::Programs};

/// What it finds, line by line.
pub(super) fn measure(programs: &Programs, report: &mut Report) -> Result<()> {
    if let Some(obstacle) = daemon::obstacle() {
        report.line(&format!("skipped: {obstacle}"));
        return Ok(());
    }
    let found = daemon::look(&Binaries::in_dir(&programs.dir)?)?;
    found.lines().for_each(|line| report.repeat(line));
    Ok(())
}
