//! The permissions of files with keys or secrets.

use std::{fs, path::Path};

use id_client::local::{CLI_KEY, KEYRING, NETWORK, files::is_on_group_volume};

use super::{RELAY_TOKEN, keys::OPERATOR_KEY};

/// The files that contain keys or secrets.
const SECRET_FILES: [&str; 6] = ["identity", CLI_KEY, OPERATOR_KEY, NETWORK, KEYRING, RELAY_TOKEN];

/// Restores mode 0600 on the files that `fsGroup` has opened to the group. Files of another user
/// are left unchanged.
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
