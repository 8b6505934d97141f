//! The directories `previous-N`, which keep the keys, files and settings of a network that was left.
//!
//! Each is a data directory itself. Its keys and its roster are hard links where possible: all files
//! are replaced atomically, so a link is a snapshot. Its *belongings*, the blobs and the saved
//! settings, exist only once. Each is renamed in one step, and only between two directories that
//! record its network, so a crash neither loses it nor gives it to another network.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use id_proto::Network;

use super::{
    DataDir, DataDirError, PREVIOUS_SETTINGS, SAVED_SETTINGS, admission::ADMISSION, files,
    keyring::NETWORK_STALE, network::ENROLLING, network_of_peers,
};

const PREFIX: &str = "previous-";
/// The files of a network, in the order in which they are removed. `network` comes first, because
/// no node starts in the network without that file.
const NETWORK_FILES: [&str; 10] = [
    "network",
    "hosts",
    "hubs",
    "drained",
    "peers",
    "known",
    "keyring",
    "roster",
    ADMISSION,
    NETWORK_STALE,
];
const BLOBS: &str = "blobs";
const BELONGINGS: [&str; 2] = [BLOBS, SAVED_SETTINGS];
const IDENTITY_FILES: [&str; 3] = ["seq", "operator-key", "identity"];
/// Maximum length of a file that is copied. Origin: this exceeds the size of `known`, the largest
/// of these files, for a full table.
const MAX_COPY_LEN: u64 = 256 << 20;

/// Returns the kept directories by number, the oldest first.
fn numbered(data_dir: &Path) -> Vec<(u32, PathBuf)> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
    let number = |it: &fs::DirEntry| it.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok();
    let mut all: Vec<_> = dirs.filter_map(|it| Some((number(&it)?, it.path()))).collect();
    all.sort();
    all
}

/// Returns the kept directories, the oldest first.
pub(crate) fn all(data_dir: &Path) -> Vec<PathBuf> {
    numbered(data_dir).into_iter().map(|(_, path)| path).collect()
}

/// Returns whether `dir` has blobs or saved settings.
pub(crate) fn has_belongings(dir: &Path) -> bool {
    BELONGINGS.iter().any(|name| exists(&dir.join(name)))
}

impl DataDir {
    /// Moves the network's files and belongings into a new directory with a copy of the keys, and
    /// returns that. The node then starts only in a private network.
    pub(crate) fn leave_network(&self) -> Result<PathBuf, DataDirError> {
        let last = numbered(&self.path).pop().map_or(0, |(n, _)| n);
        let kept = self.path.join(format!("{PREFIX}{}", last.saturating_add(1)));
        files::create_subdir(&kept).map_err(DataDirError::io(&kept))?;
        if let Err(error) = self.fill(&kept) {
            // A service that keeps restarting must not leave a directory at each attempt.
            if !has_belongings(&kept) {
                let _ = fs::remove_dir_all(&kept);
            }
            return Err(error);
        }
        self.write(ENROLLING, &[])?;
        NETWORK_FILES.iter().try_for_each(|name| self.remove(name))?;
        files::sync_dir(&self.path).map_err(DataDirError::io(&self.path))?;
        Ok(kept)
    }

    fn fill(&self, kept: &Path) -> Result<(), DataDirError> {
        let copy = || {
            for name in IDENTITY_FILES.iter().chain(&NETWORK_FILES) {
                link(&self.path.join(name), &kept.join(name))?;
            }
            files::sync_dir(kept).and_then(|()| files::sync_dir(&self.path))
        };
        copy().map_err(DataDirError::io(kept))?;
        #[cfg(feature = "daemon")]
        let _settings = super::SavedSettingsFile::lock(&self.path)?;
        BELONGINGS.iter().try_for_each(|name| move_entry(name, &self.path, kept))
    }

    /// Takes back the belongings in `kept`, which must be those of this directory's network. Returns
    /// `false` if its blobs stay there, because this directory has others by now.
    pub(crate) fn reclaim(&self, kept: &Path) -> Result<bool, DataDirError> {
        #[cfg(feature = "daemon")]
        let _settings = super::SavedSettingsFile::lock(&self.path)?;
        for name in BELONGINGS.iter().filter(|name| !exists(&self.path.join(name))) {
            move_entry(name, kept, &self.path)?;
        }
        // Settings that newer ones have superseded must not return once those are unset.
        let superseded = kept.join(SAVED_SETTINGS);
        if exists(&superseded) {
            fs::rename(&superseded, kept.join(PREVIOUS_SETTINGS))
                .map_err(DataDirError::io(&superseded))?;
        }
        Ok(!exists(&kept.join(BLOBS)))
    }

    /// Returns to `network`, whose roster and keyring are in `from`: this directory or a kept one.
    pub(crate) fn restore_network(
        &self,
        from: &Path,
        network: &Network,
    ) -> Result<(), DataDirError> {
        let restore = |from: &Path, name: &str| {
            self.remove(name)?;
            link(&from.join(name), &self.path.join(name)).map_err(DataDirError::io(from))
        };
        if from != self.path {
            NETWORK_FILES[1..].iter().rev().try_for_each(|name| restore(from, name))?;
        }
        // In a stored directory, only these files may have been replaced by another network's.
        let has_peers = |dir: &PathBuf| network_of_peers(dir) == Some(network.tag());
        if !has_peers(&self.path)
            && let Some(kept) = all(&self.path).into_iter().rfind(has_peers)
        {
            ["peers", "known"].iter().try_for_each(|name| restore(&kept, name))?;
        }
        self.save_network(network).map(drop)
    }

    /// Moves the network's files, its belongings and the keys into a new directory, and returns it.
    /// The node then starts only in a private network.
    #[doc(hidden)]
    pub fn set_aside(&self) -> Result<PathBuf, DataDirError> {
        let kept = self.leave_network()?;
        IDENTITY_FILES.iter().try_for_each(|name| self.remove(name))?;
        Ok(kept)
    }
}

/// Returns whether `path` exists, even as a dangling link.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Moves the entry `name` durably to another directory, if it exists.
fn move_entry(name: &str, from: &Path, to: &Path) -> Result<(), DataDirError> {
    let source = from.join(name);
    match fs::rename(&source, to.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        moved => moved
            .and_then(|()| files::sync_dir(to))
            .and_then(|()| files::sync_dir(from))
            .map_err(DataDirError::io(&source)),
    }
}

/// Links or copies a file, if it exists.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            let bytes = files::read_bounded(from, MAX_COPY_LEN)?;
            bytes.map_or(Ok(()), |bytes| files::write_atomic(to, &bytes))
        }
        result => result,
    }
}
