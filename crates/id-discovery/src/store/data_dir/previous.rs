//! The directories `previous-N`, which keep the keys and the roster of a replaced private network.
//!
//! Each is a data directory itself. Its files are hard links where possible: all files are replaced
//! atomically, so a link is a snapshot.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use id_proto::Network;

use super::{
    DataDir, DataDirError, admission::ADMISSION, files, network::ENROLLING, network_of_peers,
};

const PREFIX: &str = "previous-";
/// The files of a network, in the order in which they are removed. `network` comes first, because
/// no node starts in the network without that file.
const NETWORK_FILES: [&str; 9] =
    ["network", "hosts", "hubs", "drained", "peers", "known", "keyring", "roster", ADMISSION];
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

impl DataDir {
    /// Copies the network's files and the keys into a new directory, and returns it.
    pub(crate) fn keep_network(&self) -> Result<PathBuf, DataDirError> {
        let last = numbered(&self.path).pop().map_or(0, |(n, _)| n);
        let kept = self.path.join(format!("{PREFIX}{}", last.saturating_add(1)));
        let keep = || {
            files::create_subdir(&kept)?;
            for name in IDENTITY_FILES.iter().chain(&NETWORK_FILES) {
                link(&self.path.join(name), &kept.join(name))?;
            }
            files::sync_dir(&kept).and_then(|()| files::sync_dir(&self.path))
        };
        keep().map_err(DataDirError::io(&kept))?;
        Ok(kept)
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
        let has_peers = |dir: &PathBuf| network_of_peers(dir) == Some(network.tag());
        if from != self.path {
            NETWORK_FILES[1..].iter().try_for_each(|name| restore(from, name))?;
        } else if let Some(kept) = all(&self.path).into_iter().rfind(has_peers) {
            // The network in which the node has run since has replaced only these files.
            ["peers", "known"].iter().try_for_each(|name| restore(&kept, name))?;
        }
        self.save_network(network).map(drop)
    }

    /// Moves the network's files, the keys and optionally the blobs into a new directory, and returns
    /// it. The node then starts only in a private network.
    #[doc(hidden)]
    pub fn set_aside(&self, with_blobs: bool) -> Result<PathBuf, DataDirError> {
        let (kept, blobs) = (self.keep_network()?, self.path.join("blobs"));
        self.write(ENROLLING, &[])?;
        if with_blobs && blobs.exists() {
            fs::rename(&blobs, kept.join("blobs")).map_err(DataDirError::io(&blobs))?;
        }
        NETWORK_FILES.iter().chain(&IDENTITY_FILES).try_for_each(|name| self.remove(name))?;
        Ok(kept)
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
