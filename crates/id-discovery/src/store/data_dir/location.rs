//! Where data directories are by default.

#[cfg(feature = "daemon")]
use std::path::{Path, PathBuf};

/// The data directory of the packaged system service.
pub const SERVICE_DIR: &str = "/var/lib/id-node";

/// The directory in which the packaged service publishes `node.json` for all local users.
pub const SERVICE_RUNTIME_DIR: &str = "/run/id-node";

/// Returns the first entry of systemd's `$STATE_DIRECTORY`, or else `id-node` in the user's local
/// data directory. Returns `None` if the user has no home directory.
#[cfg(feature = "daemon")]
pub fn default_data_dir() -> Option<PathBuf> {
    let from_systemd = std::env::var_os("STATE_DIRECTORY").filter(|dir| !dir.is_empty());
    from_systemd.and_then(|dirs| std::env::split_paths(&dirs).next()).or_else(|| {
        directories::ProjectDirs::from("", "", "id-node").map(|dirs| {
            // Not the roaming directory: Windows copies that between machines, and each machine
            // needs its own identity.
            dirs.data_local_dir().to_owned()
        })
    })
}

/// Returns `dir`, or `dir` plus a carriage return if only that exists. Earlier releases kept the
/// trailing carriage return of an environment variable in the name.
#[cfg(feature = "daemon")]
pub fn as_created(dir: PathBuf) -> PathBuf {
    let mut name = dir.clone().into_os_string();
    name.push("\r");
    if !dir.exists() && Path::new(&name).join("identity").exists() { name.into() } else { dir }
}
