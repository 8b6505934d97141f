//! Size-limited reads of files that another user may control.

#[cfg(unix)]
use std::fs;
use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use super::DataDirError;

const CHECKSUM_LEN: usize = 32;

/// Reads a file, and fails if it exceeds `max` bytes. Returns `None` if it is missing.
pub fn read_bounded(path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    // Most files then take a single read.
    let mut bytes = Vec::with_capacity(8 * 1024);
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "file too large"));
    }
    Ok(Some(bytes))
}

/// Opens a file for reading. A symbolic link is followed only if it belongs to root, or to the
/// owner of its target. Otherwise the directory's owner could use a link to make a process that
/// runs as root read any file.
fn open(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        // Inspect the path after opening it, so that the link cannot be swapped between the check
        // and the open.
        let (opened, entry) = (file.metadata()?, fs::symlink_metadata(path)?);
        let is_trusted = match entry.is_symlink() {
            true => [0, opened.uid()].contains(&entry.uid()),
            false => {
                (entry.dev(), entry.ino()) == (opened.dev(), opened.ino())
                    || opened.uid() == fs::metadata(parent(path))?.uid()
            }
        };
        if !is_trusted {
            return Err(io::Error::other("a symbolic link to another user's file"));
        }
    }
    Ok(file)
}

/// Returns the directory of a file.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the bytes after the checksum, if it matches.
pub fn verify_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, body) = bytes.split_at_checked(CHECKSUM_LEN)?;
    let checksum = <&[u8; CHECKSUM_LEN]>::try_from(checksum).ok()?;
    (blake3::hash(body) == *checksum).then_some(body)
}

/// Rejects a key file that other users can access, unless Kubernetes' `fsGroup` explains its mode.
#[cfg(unix)]
pub fn refuse_loose_mode(path: &Path) -> Result<(), DataDirError> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::metadata(path).map_err(DataDirError::io(path))?;
    let mode = file.mode() & 0o7777;
    match mode & 0o077 == 0 || is_on_group_volume(path, &file) {
        true => Ok(()),
        false => Err(DataDirError::LooseMode { path: path.to_owned(), mode }),
    }
}

/// Accepts every file: other systems have no modes.
#[cfg(not(unix))]
pub fn refuse_loose_mode(_: &Path) -> Result<(), DataDirError> {
    Ok(())
}

/// Returns whether a file has the permissions that the kubelet sets at each mount: mode 0660, in a
/// setgid directory that the same group can write to. Such a mode exposes nothing more, since that
/// group could replace the key anyway.
#[cfg(unix)]
pub fn is_on_group_volume(path: &Path, file: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    const SETGID_RWX: u32 = 0o2070;
    let is_shared =
        |dir: fs::Metadata| dir.mode() & SETGID_RWX == SETGID_RWX && dir.gid() == file.gid();
    file.mode() & 0o7777 == 0o660 && fs::metadata(parent(path)).is_ok_and(is_shared)
}
