//! `saved.toml`: the daemon's saved settings, which other processes change while a node runs.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use super::{DataDirError, PREVIOUS_SETTINGS, SAVED_SETTINGS, files, lock};
use crate::store::text;

const LOCK: &str = "saved.lock";
/// Origin: that of a configuration file.
const MAX_LEN: u64 = 128 * 1024;
/// Number of attempts at a write. Origin: each starting node can make one of them fail.
const MAX_ATTEMPTS: usize = 3;
/// Timeout for the lock. Origin: each holder waits for a reload, and a playbook may start dozens.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The exclusive right to change the saved settings. It is independent of the directory's lock.
#[doc(hidden)]
#[derive(Debug)]
pub struct SavedSettingsFile {
    dir: PathBuf,
    _lock: File,
}

impl SavedSettingsFile {
    /// Returns the path of the file in `data_dir`.
    pub fn path(data_dir: &Path) -> PathBuf {
        data_dir.join(SAVED_SETTINGS)
    }

    /// Reads the file, which needs no lock. Returns `None` if it is missing.
    pub fn read(data_dir: &Path) -> Result<Option<String>, DataDirError> {
        let path = Self::path(data_dir);
        let read = || files::read_bounded(&path, MAX_LEN)?.map(|it| text::decode(&it)).transpose();
        match refuse_special(&path).and_then(|()| read()) {
            // `DataDir::open` reports that the path is not a directory.
            Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(None),
            result => result.map_err(DataDirError::io(&path)),
        }
    }

    /// Waits for the lock, and creates a missing directory.
    pub fn lock(data_dir: &Path) -> Result<Self, DataDirError> {
        files::create_private_dir(data_dir).map_err(DataDirError::io(data_dir))?;
        let path = data_dir.join(LOCK);
        let file = refuse_special(&path).and_then(|()| files::open_or_create(&path));
        let file = file.map_err(DataDirError::io(&path))?;
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match lock::try_lock(&file) {
                Ok(()) => return Ok(Self { dir: data_dir.to_owned(), _lock: file }),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    thread::sleep(POLL_INTERVAL);
                }
                Err(TryLockError::WouldBlock) => {
                    let why =
                        "another id-node is changing the settings: try again when it has ended";
                    return Err(DataDirError::Io { path, why: io::Error::other(why) });
                }
                Err(TryLockError::Error(why)) => return Err(DataDirError::NoLocks { path, why }),
            }
        }
    }

    /// Replaces the file atomically. `None` removes it.
    pub fn write(&self, text: Option<&str>) -> Result<(), DataDirError> {
        let path = Self::path(&self.dir);
        let written = match text {
            Some(text) => write(&path, text),
            None => fs::remove_file(&path).and_then(|()| files::sync_dir(&self.dir)),
        };
        written.map_err(DataDirError::io(&path))
    }

    /// Writes the settings of the previous network, in place of earlier ones. Returns their path.
    pub fn back_up(&self, text: &str) -> Result<PathBuf, DataDirError> {
        let path = self.dir.join(PREVIOUS_SETTINGS);
        write(&path, text).map_err(DataDirError::io(&path))?;
        Ok(path)
    }
}

/// Writes a file atomically, even if `DataDir::open` removes the temporary file meanwhile.
fn write(path: &Path, text: &str) -> io::Result<()> {
    for _ in 1..MAX_ATTEMPTS {
        match files::write_atomic(path, text.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => return result,
        }
    }
    files::write_atomic(path, text.as_bytes())
}

/// Fails if `path` is a symbolic link or a pipe, which root must not open for the directory's owner.
fn refuse_special(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(file) if !file.is_file() => Err(io::Error::other("not a regular file")),
        _ => Ok(()),
    }
}
