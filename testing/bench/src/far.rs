//! `cargo xtask bench far`: a crawl over long wires, in the lab.

use anyhow::Result;
use id_harness::project::Binaries;

use super::{Report, farm::Programs};

/// The scenarios that measure.
const SCENARIOS: [&str; 2] = ["far-crawl", "farther-crawl"];

/// What the scenario finds; its count is of the figures that miss what is asked of them.
pub(super) fn measure(programs: &Programs, report: &mut Report) -> Result<()> {
    let binaries = Binaries::in_dir(&programs.dir)?;
    for scenario in SCENARIOS {
        let note = id_scenarios::measure(&binaries, &binaries, scenario)?.note;
        note.lines().for_each(|line| report.line(line));
    }
    Ok(())
}
