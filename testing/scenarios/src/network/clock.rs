//! Gives hosts a clock that differs from the real one. Linux namespaces cannot shift the wall
//! clock, so libfaketime is preloaded into each program on such a host.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};

use super::Network;

/// The paths at which Debian's package installs libfaketime, depending on the architecture.
const LIBFAKETIME_PATHS: [&str; 3] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
];

/// Returns the path of libfaketime.
fn library() -> Result<PathBuf> {
    let found = LIBFAKETIME_PATHS.iter().map(PathBuf::from).find(|place| place.exists());
    found.context("libfaketime is missing (package libfaketime)")
}

impl Network {
    /// Shifts the wall clock of programs that are started on `host` from now on: `+1h`, `-10m`.
    pub(crate) fn shift_clock(&mut self, host: usize, offset: &str) -> Result<()> {
        self.clocks.insert(host, offset.to_owned());
        library().map(drop)
    }

    /// Like [`Self::shift_clock`], but a later call also shifts the programs that run by then, within a second.
    pub(crate) fn set_clock(&self, host: usize, offset: &str) -> Result<()> {
        library()?;
        self.replace(&self.offset_file(host), offset)
    }

    /// Puts the clocks of all programs that start from now on under the control of [`Network::set_clocks`].
    pub(crate) fn control_clocks(&mut self) -> Result<()> {
        library()?;
        self.clocks_ahead = Some(Duration::ZERO);
        self.replace(&self.clock_file(), "+0 x1")
    }

    /// Sets the controlled clocks to the real time plus `ahead`, and runs them and their timers at
    /// `speed` times the normal speed.
    ///
    /// An absolute time is set each time, because a program notices a change only when it next reads its clock. That
    /// delay would otherwise add up, and the nodes' clocks would drift apart.
    pub(crate) fn set_clocks(&mut self, ahead: Duration, speed: u32) -> Result<()> {
        self.clocks_ahead = Some(ahead);
        let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)? + ahead;
        self.replace(&self.clock_file(), &format!("@{:.3} x{speed}", time.as_secs_f64()))
    }

    /// Replaces a file atomically: programs read it at any moment.
    fn replace(&self, file: &Path, text: &str) -> Result<()> {
        let new = self.dir.join("clock.new");
        fs::write(&new, text)?;
        Ok(fs::rename(new, file)?)
    }

    /// Returns the environment variables that make libfaketime set the clock of a program on
    /// `host`.
    pub(super) fn clock_variables(&self, host: usize) -> Vec<String> {
        let Ok(library) = library() else {
            return Vec::new();
        };
        let mut variables = match (self.clocks.get(&host), self.clocks_ahead) {
            (Some(offset), _) => shifted(&format!("FAKETIME={offset}")),
            _ if self.offset_file(host).exists() => {
                let file = format!("FAKETIME_TIMESTAMP_FILE={}", self.offset_file(host).display());
                [shifted(&file), vec!["FAKETIME_CACHE_DURATION=1".to_owned()]].concat()
            }
            (None, Some(Duration::ZERO)) => vec![
                format!("FAKETIME_TIMESTAMP_FILE={}", self.clock_file().display()),
                "FAKETIME_FMT=%s".to_owned(),
                "FAKETIME_NO_CACHE=1".to_owned(),
            ],
            // A program that starts later would take the time in the file as the current one.
            (None, Some(ahead)) => shifted(&format!("FAKETIME=+{:.3}", ahead.as_secs_f64())),
            (None, None) => return Vec::new(),
        };
        variables.push(format!("LD_PRELOAD={}", library.display()));
        variables
    }

    fn offset_file(&self, host: usize) -> PathBuf {
        self.dir.join(format!("clock-{host}"))
    }

    fn clock_file(&self) -> PathBuf {
        self.dir.join("clock")
    }
}

/// Returns the variables that shift only the wall clock, by the offset that the assignment `source`
/// provides. The monotonic clock is unaffected.
fn shifted(source: &str) -> Vec<String> {
    ["FAKETIME_DONT_FAKE_MONOTONIC=1", "DONT_FAKE_MONOTONIC=1", source].map(str::to_owned).to_vec()
}
