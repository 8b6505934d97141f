//! The permissions of files with keys or secrets.

#[cfg(unix)]
use std::fs;
use std::path::Path;

use super::DataDirError;
#[cfg(unix)]
use super::{
    RELAY_TOKEN, files, keyring,
    keys::{CLI_KEY, OPERATOR_KEY},
    network::NETWORK,
};

/// The files that contain keys or secrets.
#[cfg(unix)]
const SECRET_FILES: [&str; 6] =
    ["identity", CLI_KEY, OPERATOR_KEY, NETWORK, keyring::KEYRING, RELAY_TOKEN];

/// Rejects a key file that other users can access, unless Kubernetes' `fsGroup` explains its mode.
#[cfg(unix)]
pub(super) fn refuse_loose_mode(path: &Path) -> Result<(), DataDirError> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::metadata(path).map_err(DataDirError::io(path))?;
    let mode = file.mode() & 0o7777;
    match mode & 0o077 == 0 || is_on_group_volume(path, &file) {
        true => Ok(()),
        false => Err(DataDirError::LooseMode { path: path.to_owned(), mode }),
    }
}

#[cfg(not(unix))]
pub(super) fn refuse_loose_mode(_: &Path) -> Result<(), DataDirError> {
    Ok(())
}

/// Returns whether a file is as the kubelet leaves it at each mount: mode 0660, in a setgid
/// directory that the same group can write to. That group could replace the key in any case.
#[cfg(unix)]
fn is_on_group_volume(path: &Path, file: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    const SETGID_RWX: u32 = 0o2070;
    let is_shared =
        |dir: fs::Metadata| dir.mode() & SETGID_RWX == SETGID_RWX && dir.gid() == file.gid();
    file.mode() & 0o7777 == 0o660 && fs::metadata(files::parent(path)).is_ok_and(is_shared)
}

/// Restores mode 0600 on the files that `fsGroup` has opened to the group. Files of another user
/// are left unchanged.
#[cfg(unix)]
pub(super) fn revoke_group_access(dir: &Path) {
    use std::os::unix::fs::PermissionsExt;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if SECRET_FILES.iter().any(|name| entry.file_name() == *name)
            && entry.metadata().is_ok_and(|file| file.is_file() && is_on_group_volume(&path, &file))
            && let Err(error) = fs::set_permissions(&path, fs::Permissions::from_mode(0o600))
        {
            tracing::warn!(file = %path.display(), %error, "cannot revoke the group's access");
        }
    }
}
