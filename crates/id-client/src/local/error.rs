//! The errors of a data directory.

use std::{
    io,
    path::{Path, PathBuf},
};

/// An error from opening or using a data directory. The affected file is left unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another instance has locked the directory.
    #[error("another id-node runs on {0}: stop it, or use another --data-dir")]
    InUse(PathBuf),
    /// The file system does not support locks, so a second instance could not be excluded.
    #[error("cannot lock {path}: {why}")]
    NoLocks {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        why: io::Error,
    },
    /// A file with a key or secret is accessible to other users.
    #[error(
        "{path} may be read by others (mode {mode:04o}): run `chmod 600 {path}`, and treat its content as exposed; \
         on a disk without modes, such as FAT or a Windows drive in WSL, use a --data-dir on another disk"
    )]
    LooseMode {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A key file does not contain a valid key.
    #[error(
        "invalid key in {0}: expected 64 hex digits; restore it from a backup, or move it away to generate a new key"
    )]
    CorruptIdentity(PathBuf),
    /// The file that records the node's last network is corrupt.
    #[error("corrupt network file {0}: delete it, and pass --topic and the secret again")]
    CorruptNetwork(PathBuf),
    /// An I/O operation failed.
    #[error("{path}: {why}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        why: io::Error,
    },
}

impl DataDirError {
    /// Returns a function that adds `path` to an I/O error.
    #[doc(hidden)]
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |why| Self::Io { path: path.to_owned(), why }
    }
}
