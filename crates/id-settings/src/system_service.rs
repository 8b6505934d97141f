//! The directories of nodes that run as a service, shared by `id-node` and `id-cli`.

use std::{
    io,
    path::{Path, PathBuf},
};

use id_discovery::id_client::local;

/// The user that may read a service's data directory.
pub const ROOT: &str = if cfg!(windows) { "an administrator" } else { "root" };

/// Returns the data directory of the system's service: the Windows service or the systemd unit.
pub fn data_dir() -> PathBuf {
    local::service_dir()
}

/// Returns the directory in which the system's service publishes `node.json` for all local users.
pub fn runtime_dir() -> PathBuf {
    local::service_runtime_dir()
}

/// Returns the configuration file of the service that has `data_dir`.
pub fn config_file(data_dir: &Path) -> PathBuf {
    let dir = if cfg!(windows) { WindowsDir::Config.path() } else { "/etc/id-node".into() };
    dir.join(format!("{}.toml", instance(data_dir).as_deref().unwrap_or("id-node")))
}

/// Returns the file from which the service that has `data_dir` receives a shared secret.
pub fn credential_file(data_dir: &Path) -> PathBuf {
    match instance(data_dir) {
        Some(name) => format!("/etc/credstore/id-node@{name}.topic-secret").into(),
        None if cfg!(windows) => WindowsDir::Config.path().join("topic-secret"),
        None => "/etc/credstore/id-node.topic-secret".into(),
    }
}

/// Returns `NAME` if `data_dir` leads to the directory of the systemd unit `id-node@NAME`.
fn instance(data_dir: &Path) -> Option<String> {
    local::service_instance(&data_dir.canonicalize().ok()?).map(str::to_owned)
}

/// Returns whether a node has run in `dir`, or `init` or `join` was tried on it.
pub fn is_set_up(dir: &Path) -> bool {
    local::is_set_up(dir)
}

/// Returns a service's data directory that this user may not read.
pub fn hidden_data_dir() -> Option<PathBuf> {
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    data_dirs().into_iter().find(|dir| dir.read_dir().is_err_and(is_denied))
}

/// Returns the data directories of the system's service and of Homebrew's, in search order.
pub fn data_dirs() -> Vec<PathBuf> {
    local::service_dirs()
}

/// The name of the Windows service.
pub const WINDOWS_NAME: &str = "id-node";

/// The SID of the virtual account `NT SERVICE\id-node`. Windows derives it from the service's name,
/// so it is the same on all machines.
const ACCOUNT_SID: &str = "S-1-5-80-1934300090-497406031-2934203365-2429775634-2222378567";

/// A directory of the Windows service.
///
/// All are below `%ProgramFiles%`, where only administrators can create files. Any user could
/// create `%ProgramData%\id-node` first, and plant a key for the node or an address for `id-cli`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WindowsDir {
    /// The programs, and the parent of the other directories.
    Programs,
    /// The configuration file and the credentials.
    Config,
    /// The node's data directory.
    Data,
    /// The log files.
    Logs,
    /// The public copy of `node.json`.
    Runtime,
}

impl WindowsDir {
    /// All directories, the parent first.
    pub const ALL: &[Self] = &[Self::Programs, Self::Config, Self::Data, Self::Logs, Self::Runtime];

    /// Returns the directory's absolute path.
    pub fn path(self) -> PathBuf {
        let root = local::windows_root();
        match self {
            Self::Programs => root,
            Self::Config => root.join("config"),
            Self::Data => root.join(local::WINDOWS_DATA),
            Self::Logs => root.join("logs"),
            Self::Runtime => root.join(local::WINDOWS_RUNTIME),
        }
    }

    /// Returns the directory's access control list, in SDDL.
    ///
    /// The list inherits nothing (`P`), and applies to all files and directories below (`OICI`).
    pub fn dacl(self) -> String {
        /// `FILE_GENERIC_READ | FILE_GENERIC_EXECUTE`
        const READ: &str = "0x1200a9";
        /// `READ | FILE_GENERIC_WRITE | DELETE`
        const MODIFY: &str = "0x1301bf";
        const FULL: &str = "FA";
        let (service, users) = match self {
            Self::Programs => (READ, Some(READ)),
            Self::Config => (READ, None),
            Self::Data | Self::Logs => (MODIFY, None),
            Self::Runtime => (MODIFY, Some(READ)),
        };
        let grants = [(FULL, "SY"), (FULL, "BA"), (service, ACCOUNT_SID)];
        let grants = grants.into_iter().chain(users.map(|rights| (rights, "BU")));
        grants.fold("D:P".to_owned(), |dacl, (rights, sid)| {
            format!("{dacl}(A;OICI;{rights};;;{sid})")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_sid_derives_from_the_service_name() {
        let sid = |name: &str| {
            let name: Vec<_> =
                name.to_uppercase().encode_utf16().flat_map(u16::to_le_bytes).collect();
            let hash = sha1_smol::Sha1::from(name).digest().bytes();
            let words = hash.as_chunks().0.iter().copied().map(u32::from_le_bytes);
            words.fold("S-1-5-80".to_owned(), |sid, word| format!("{sid}-{word}"))
        };
        let well_known = "S-1-5-80-956008885-3418522649-1831038044-1853292631-2271478464";
        assert_eq!(sid("TrustedInstaller"), well_known);
        assert_eq!(sid(WINDOWS_NAME), ACCOUNT_SID);
    }

    /// Returns the accounts other than the system and administrators that have any of `rights`.
    fn holders(dir: WindowsDir, rights: u32) -> Vec<String> {
        let dacl = dir.dacl();
        let entries = dacl.strip_prefix("D:P(").expect("inheritance is disabled");
        let holder = |entry: &str| {
            let entry = entry.strip_prefix("A;OICI;").expect("files inherit each entry");
            let (mask, sid) = entry.trim_end_matches(')').split_once(";;;").unwrap();
            let mask = || u32::from_str_radix(&mask[2..], 16).unwrap();
            (!["SY", "BA"].contains(&sid) && mask() & rights != 0).then(|| sid.to_owned())
        };
        entries.split('(').filter_map(holder).collect()
    }

    /// Rights to write, append, delete and change attributes.
    const WRITE: u32 = 0x1_0156;
    /// `WRITE_DAC | WRITE_OWNER`
    const CHANGE_PERMISSIONS: u32 = 0xc_0000;

    #[test]
    fn users_cannot_access_keys_secrets_or_logs() {
        for dir in [WindowsDir::Config, WindowsDir::Data, WindowsDir::Logs] {
            assert_eq!(holders(dir, u32::MAX), [ACCOUNT_SID], "{dir:?}");
        }
    }

    #[test]
    fn only_administrators_change_programs_and_settings() {
        for dir in [WindowsDir::Programs, WindowsDir::Config] {
            assert_eq!(holders(dir, WRITE), [""; 0], "{dir:?}");
        }
        for &dir in WindowsDir::ALL {
            assert_eq!(holders(dir, CHANGE_PERMISSIONS), [""; 0], "{dir:?}");
        }
    }

    #[test]
    fn users_read_but_cannot_replace_the_runtime_file() {
        assert_eq!(holders(WindowsDir::Runtime, 1), [ACCOUNT_SID, "BU"]);
        assert_eq!(holders(WindowsDir::Runtime, WRITE), [ACCOUNT_SID]);
    }
}
