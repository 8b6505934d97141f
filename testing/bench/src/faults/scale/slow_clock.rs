//! Slows the clocks of a trial and of its members, so that each member gets more processor time in
//! each of its seconds. The trial's times and rates are then in the members' seconds.

use std::{env, ffi::OsString, fs, os::unix::process::CommandExt, path::Path, process::Command};

use anyhow::{Context, Result};
use id_harness::project::capture;

const FACTOR: &str = "ID_BENCH_SLOW";
/// The common origin of the clocks, which the library sets.
const SINCE: &str = "ID_BENCH_SLOW_SINCE";
const PRELOAD: &str = "LD_PRELOAD";

/// Starts this process again with a clock that is `factor` times slower, unless it has that clock.
pub(super) fn enter(factor: u8, scratch: &Path) -> Result<()> {
    if factor == 1 || env::var_os(SINCE).is_some() {
        return Ok(());
    }
    let error = slowed_self(factor, scratch)?.args(env::args_os().skip(1)).exec();
    Err(error).context("can't restart with a slowed clock")
}

/// Returns the variables that give a child process this process's clock.
pub(super) fn variables() -> impl Iterator<Item = (&'static str, OsString)> {
    let names = env::var_os(SINCE).into_iter().flat_map(|_| [PRELOAD, FACTOR, SINCE]);
    names.filter_map(|name| Some((name, env::var_os(name)?)))
}

/// Compiles the library in `scratch`, and returns a command that runs this program with it.
fn slowed_self(factor: u8, scratch: &Path) -> Result<Command> {
    let [source, library] = ["slow_clock.c", "slow_clock.so"].map(|it| scratch.join(it));
    fs::write(&source, include_str!("slow_clock.c"))?;
    let flags = ["-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"];
    capture(Command::new("cc").args(flags).args([&library, &source]))?;
    let mut command = Command::new(env::current_exe()?);
    command.env(PRELOAD, library).env(FACTOR, factor.to_string());
    Ok(command)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::mpsc,
        thread,
        time::{Duration, Instant},
    };

    use super::*;

    /// The test runs itself with the slowed clock, and compares that clock with its own.
    #[test]
    fn clock_and_waits_are_slowed_alike() {
        let (start, wait) = (Instant::now(), Duration::from_millis(20));
        if variables().count() > 0 {
            thread::sleep(wait);
            let (_sender, receiver) = mpsc::channel::<()>();
            receiver.recv_timeout(wait).unwrap_err();
            return println!("took {} ms", start.elapsed().as_millis());
        }
        let dir = tempfile::tempdir().unwrap();
        let mut child = slowed_self(10, dir.path()).unwrap();
        let start = Instant::now();
        let output =
            capture(child.args(["clock_and_waits_are_slowed_alike", "--nocapture"])).unwrap();
        let millis = output.split_once("took ").unwrap().1.split(' ').next().unwrap();
        let slowed = Duration::from_millis(millis.parse().unwrap());
        assert!(2 * wait <= slowed && 10 * slowed <= start.elapsed(), "{slowed:?}");
    }
}
