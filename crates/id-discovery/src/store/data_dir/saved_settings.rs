//! `saved.toml`: the daemon's saved settings, which other processes change while a node runs.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use super::{DataDirError, files, lock};
use crate::store::text;

const SAVED: &str = "saved.toml";
const PREVIOUS: &str = "saved.previous.toml";
const LOCK: &str = "saved.lock";
/// Origin: that of a configuration file.
const MAX_LEN: u64 = 128 * 1024;
/// Number of attempts at a write. Origin: each starting node can make one of them fail.
const MAX_ATTEMPTS: usize = 3;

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
        data_dir.join(SAVED)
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

    /// Takes the lock, and creates a missing directory. Returns `None` if another process holds it.
    pub fn try_lock(data_dir: &Path) -> Result<Option<Self>, DataDirError> {
        files::create_private_dir(data_dir).map_err(DataDirError::io(data_dir))?;
        let path = data_dir.join(LOCK);
        let file = refuse_special(&path).and_then(|()| files::open_or_create(&path));
        let file = file.map_err(DataDirError::io(&path))?;
        match lock::try_lock(&file) {
            Ok(()) => Ok(Some(Self { dir: data_dir.to_owned(), _lock: file })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(why)) => Err(DataDirError::NoLocks { path, why }),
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

    /// Copies the file, in place of an earlier copy. Returns the copy's path.
    pub fn back_up(&self) -> Result<PathBuf, DataDirError> {
        let (path, text) = (self.dir.join(PREVIOUS), Self::read(&self.dir)?);
        write(&path, &text.unwrap_or_default()).map_err(DataDirError::io(&path))?;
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
