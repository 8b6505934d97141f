//! Has the running node reload, from another process, and waits for its [`Outcome`].

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_client::local::other_host;
use id_discovery::daemon::data_dir::{RuntimeFile, SavedSettingsFile, is_locked};

use super::Outcome;
use crate::cli::show::Report;

/// Timeout of a reload. Origin: it takes milliseconds, unless a list is long or its disk is slow.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of a request.
pub(crate) enum Response {
    /// No node runs.
    Stopped,
    /// The node has reloaded, or has refused to. The report has its settings.
    Reloaded(Outcome, Box<Report>),
    /// The node could not be asked. Holds advice.
    Unreachable(String),
}

/// Requests a reload, and waits until the node has read the saved settings. The caller
/// holds their lock.
///
/// A node that has not written its runtime files yet checks the saved settings afterwards.
pub(crate) fn request(dir: &Path) -> Result<Response> {
    if !is_locked(dir) {
        return Ok(Response::Stopped);
    }
    let before = Report::recorded(dir).and_then(|(_, outcome)| outcome);
    let Some((before, runtime)) = before.zip(RuntimeFile::read(dir).ok().flatten()) else {
        return Ok(Response::Unreachable(
            "the node is still starting: restart it to be sure".into(),
        ));
    };
    if let Some(host) = other_host(dir) {
        return Ok(Response::Unreachable(format!(
            "the node of this directory runs on {host}, and has not been told: repeat this command \
             there"
        )));
    }
    if !signal(dir, runtime.pid) {
        return Ok(Response::Unreachable(advice(runtime.pid)));
    }
    let digest = Outcome::digest(SavedSettingsFile::read(dir)?.as_deref());
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some((report, Some(outcome))) = Report::recorded(dir)
            && outcome.count != before.count
            && outcome.saved == digest
        {
            return Ok(Response::Reloaded(outcome, report.into()));
        }
        if !is_locked(dir) {
            return Ok(Response::Stopped);
        }
        ensure!(
            Instant::now() < deadline,
            "the change is saved, but the node has not confirmed it: see its log, or restart it"
        );
        thread::sleep(POLL_INTERVAL);
    }
}

/// Sends SIGHUP, if the process has the directory's lock open. The id in `node.json` may be stale,
/// belong to another PID namespace, or have been forged by the directory's owner.
#[cfg(target_os = "linux")]
fn signal(dir: &Path, pid: u32) -> bool {
    use std::{fs, os::unix::fs::MetadataExt};

    use nix::{
        sys::signal::{Signal, kill},
        unistd::Pid,
    };

    let id = |file: fs::Metadata| file.is_file().then(|| (file.dev(), file.ino()));
    let Some(lock) = fs::symlink_metadata(dir.join("lock")).ok().and_then(id) else { return false };
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    open.any(|fd| fs::metadata(fd.path()).ok().and_then(id) == Some(lock))
        && i32::try_from(pid).is_ok_and(|pid| kill(Pid::from_raw(pid), Signal::SIGHUP).is_ok())
}

/// Sends nothing: other systems offer no such check of the process.
#[cfg(not(target_os = "linux"))]
fn signal(_: &Path, _: u32) -> bool {
    false
}

fn advice(pid: u32) -> String {
    let reload = match std::env::consts::OS {
        "windows" => "or reload the service with `sc.exe control id-node paramchange`".to_owned(),
        "linux" => "or repeat this command as its user, in its container if it has one".to_owned(),
        _ => format!("or reload it with `kill -HUP {pid}`"),
    };
    format!("the running node has not been told: restart it, {reload}")
}
