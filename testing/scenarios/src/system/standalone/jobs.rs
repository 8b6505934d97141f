//! Workers come and go, and every job is done.

use std::path::Path;

use anyhow::{Context, Result};
use id_harness::Watchdog;

use super::start;

/// Three workers count primes, and one is killed while they do.
pub(super) fn check(program: &Path) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let first = start(&watchdog, program, &["work"])?;
    let invitation = first.hear(&["more workers join by"])?;
    let ticket = invitation.split(' ').next_back().context("there is no ticket")?.to_owned();
    let mut second = start(&watchdog, program, &["work", &ticket])?;
    let boss = start(&watchdog, program, &["count-primes", &ticket])?;
    boss.hear(&["works for us"])?;
    second.kill();
    boss.hear(&["78498 primes are below 1000000"])?;
    println!("every job is done, also those of a worker that was lost");
    Ok(())
}
