//! The service's log file. It replaces stderr, so it also receives panics and fatal errors.

use std::{
    fs::{self, File},
    io::{self, stderr},
    path::PathBuf,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result};
use id_settings::system_service::WindowsDir;
use tokio::task::spawn_blocking;
use tracing::warn;
use windows_sys::Win32::System::Console::{STD_ERROR_HANDLE, STD_OUTPUT_HANDLE};

use super::win32;

/// Length at which the log is rotated. Origin: a guess; Notepad still opens it.
const MAX_LEN: u64 = 10 * 1024 * 1024;
/// Interval between checks of the length. Origin: a guess; debug logs grow by kilobytes a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The file behind stderr.
static FILE: Mutex<Option<File>> = Mutex::new(None);

pub(super) fn path() -> PathBuf {
    WindowsDir::Logs.path().join("id-node.log")
}

/// Appends stderr to the log file, and discards stdout.
pub(super) fn open() -> Result<()> {
    // A full log that can't be renamed is continued; the periodic check reports the error.
    let _ = rename_if_full();
    reopen().with_context(|| format!("can't open {}", path().display()))?;
    let null = Box::leak(Box::new(File::options().write(true).open("NUL")?));
    Ok(win32::set_std_handle(STD_OUTPUT_HANDLE, null)?)
}

/// Starts a new log whenever the current one is full. Cancel safe.
pub(super) async fn rotate_periodically() -> ! {
    let (mut is_renamed, mut has_failed) = (false, false);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let rotation = spawn_blocking(move || (rotate(&mut is_renamed), is_renamed));
        let Ok((rotated, is_still_renamed)) = rotation.await else { continue };
        is_renamed = is_still_renamed;
        if let (Err(error), false) = (&rotated, has_failed) {
            warn!(%error, "can't rotate the log: it grows until this succeeds");
        }
        has_failed = rotated.is_err();
    }
}

/// Rotates a full log. `is_renamed` stays set until a new file is open.
fn rotate(is_renamed: &mut bool) -> io::Result<()> {
    *is_renamed = *is_renamed || rename_if_full()?;
    if *is_renamed {
        reopen()?;
        *is_renamed = false;
    }
    Ok(())
}

/// Replaces the previous log with the current one if that is full, and returns whether it did.
fn rename_if_full() -> io::Result<bool> {
    let path = path();
    match fs::metadata(&path) {
        Ok(log) if log.len() < MAX_LEN => Ok(false),
        Ok(_) => fs::rename(&path, path.with_extension("old.log")).map(|()| true),
        // Deleted or moved by an administrator.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

fn reopen() -> io::Result<()> {
    let file = File::options().create(true).append(true).open(path())?;
    // Held so that no thread writes to the previous file while it is closed.
    let _stderr = stderr().lock();
    win32::set_std_handle(STD_ERROR_HANDLE, &file)?;
    *FILE.lock().unwrap_or_else(PoisonError::into_inner) = Some(file);
    Ok(())
}
