//! What a node keeps on disk: one directory, one running instance, and nothing written over.
//!
//! ```text
//! identity        the secret key, 64 hex digits, mode 0600
//! lock            held while an instance runs
//! port            the UDP port of the last run, where peers will look for us after a restart
//! http-port       the TCP port on which the last run served HTTP, unless it was told where
//! seq             the highest sequence number that may have been announced
//! network         the network that the node was in last: an invitation without peers; mode 0600
//! keyring         the secrets of that network, old and new, once they were changed; mode 0600
//! peers           the peers that were there last, to be dialled first after a restart
//! known           whom people know: the peers that were there last, and those that were gone, since when
//! cli-key         the key as which id-cli asks this node, while that answers only some; mode 0600
//! operator-key    the key as which id-cli hands peers and blobs to this node; mode 0600
//! blobs/          the blobs that it holds, and their names: iroh-blobs' own files; made with the first
//! *.unfinished    what is being written; left by a process that was killed, and removed at the next start
//! settings.json   the settings of the running instance, as `config show --json` prints them; mode 0600
//! node.json       where the running instance can be reached, for programs on this machine
//! ```

pub(crate) mod files;
pub(crate) mod keyring;
pub(crate) mod known;
pub(crate) mod lock;
mod remembered;
#[cfg(feature = "daemon")]
mod runtime_file;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use id_proto::{
    Invitation, Network, NetworkTag, SignedAnnouncement, Ticket, iroh_base::SecretKey,
    limits::MAX_TICKET_LEN,
};

#[cfg(feature = "blobs")]
pub(crate) use self::files::sync_dir;
pub use self::keyring::{KeptKeyring, keyring, secret_history};
use self::remembered::Remembered;
#[cfg(feature = "daemon")]
pub use self::runtime_file::{RuntimeFile, RuntimeFileError};
pub use crate::core::keyring::history::SecretHistory;

/// The data directory of a node, locked for this instance until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    remembered: Mutex<Remembered>,
    /// The highest sequence number that this run has reserved.
    reserved_seq: Mutex<u64>,
    // Held for its lock, which the operating system releases however the process ends.
    _lock: File,
}

/// Why a data directory can't be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another instance runs on it.
    #[error("another id-node runs on {0}: give this one a --data-dir of its own")]
    InUse(PathBuf),
    /// The file system has no locks, so nothing would keep a second instance out.
    #[error("the file system of {path} doesn't lock files: {why}")]
    NoLocks {
        /// The directory.
        path: PathBuf,
        /// What the system says.
        why: io::Error,
    },
    /// The key file can be read by others.
    #[error(
        "{path} may be read by others (mode {mode:04o}): run `chmod 600 {path}`, and consider the key known"
    )]
    LooseMode {
        /// The key file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The key file holds no key.
    #[error(
        "{0} holds no key (64 hex digits are expected): restore it from a backup, or move it away to get a new one"
    )]
    CorruptIdentity(PathBuf),
    /// The file that says in which network the node was holds something else.
    #[error(
        "{0} is damaged, so nobody knows in which network this node was: delete it, and give the --topic and the secret"
    )]
    CorruptNetwork(PathBuf),
    /// The file system refused.
    #[error("{path}: {why}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        why: io::Error,
    },
}

const SETTINGS: &str = "settings.json";
/// Longest file of settings that is read. Origin: ten times what flags may hold on Linux.
const MAX_SETTINGS_LEN: u64 = 2 * 1024 * 1024;
const RELAY_TOKEN: &str = "relay-token";
const PEERS: &str = "peers";
const KNOWN: &str = "known";
const PORT: &str = "port";
const HTTP_PORT: &str = "http-port";
const CLI_KEY: &str = "cli-key";
const OPERATOR_KEY: &str = "operator-key";
/// The files that contain keys or secrets.
#[cfg(unix)]
const SECRET_FILES: [&str; 6] =
    ["identity", CLI_KEY, OPERATOR_KEY, NETWORK, keyring::KEYRING, RELAY_TOKEN];

impl DataDirError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |why| Self::Io { path: path.to_owned(), why }
    }
}

/// The data directory of the packages' service.
pub const SERVICE_DIR: &str = "/var/lib/id-node";

/// Where the packages' service says to all users of the machine how it can be reached.
pub const SERVICE_RUNTIME_DIR: &str = "/run/id-node";

/// `$STATE_DIRECTORY` (set by systemd, of several the first), else `id-node` in the user's data directory on this machine.
/// `None` if the user has no home.
#[cfg(feature = "daemon")]
pub fn default_data_dir() -> Option<PathBuf> {
    let from_systemd = std::env::var_os("STATE_DIRECTORY").filter(|dir| !dir.is_empty());
    from_systemd.and_then(|dirs| std::env::split_paths(&dirs).next()).or_else(|| {
        directories::ProjectDirs::from("", "", "id-node").map(|dirs| {
            // Windows copies the other one to every machine of the user, and each needs an identity of its own.
            dirs.data_local_dir().to_owned()
        })
    })
}

/// The directory as it was created: earlier releases took a carriage return behind a variable's value for a part of the name.
#[cfg(feature = "daemon")]
pub fn as_created(dir: PathBuf) -> PathBuf {
    let mut name = dir.clone().into_os_string();
    name.push("\r");
    if !dir.exists() && Path::new(&name).join("identity").exists() { name.into() } else { dir }
}

impl DataDir {
    /// Creates the directory if need be, and locks it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DataDirError> {
        let path = path.into();
        files::create_private_dir(&path).map_err(DataDirError::io(&path))?;
        let lock_path = path.join("lock");
        let open = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = open.map_err(DataDirError::io(&lock_path))?;
        match lock::try_lock(&lock) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse(path)),
            Err(TryLockError::Error(why)) => {
                return Err(DataDirError::NoLocks { path, why });
            }
        }
        files::sweep(&path).map_err(DataDirError::io(&path))?;
        #[cfg(unix)]
        revoke_group_access(&path);
        Ok(Self { path, remembered: Mutex::default(), reserved_seq: Mutex::default(), _lock: lock })
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Stores the relay access token for programs on this machine, with mode 0600. `None` removes it.
    pub fn save_relay_token(&self, token: Option<&str>) -> Result<(), DataDirError> {
        let path = self.path.join(RELAY_TOKEN);
        let saved = match token {
            Some(token) => files::write_atomic(&path, token.as_bytes()),
            None if path.exists() => fs::remove_file(&path),
            None => Ok(()),
        };
        saved.map_err(DataDirError::io(&path))
    }

    /// The node's key; made, and synced to disk, at the first start.
    pub fn identity(&self) -> Result<SecretKey, DataDirError> {
        load_or_create(&self.path.join("identity"))
    }

    /// The key as which the programs of whoever may read this directory ask the node that runs on it,
    /// when it answers only some; made anew if there is none.
    pub fn make_cli_key(&self) -> Result<SecretKey, DataDirError> {
        load_or_create(&self.path.join(CLI_KEY))
    }

    /// Takes that key away: this node answers everybody, and nobody shall be recognised.
    pub fn remove_cli_key(&self) -> Result<(), DataDirError> {
        self.remove(CLI_KEY)
    }

    /// The key that shows this node's operator: whoever may read this directory. Made anew if there is
    /// none.
    pub fn make_operator_key(&self) -> Result<SecretKey, DataDirError> {
        load_or_create(&self.path.join(OPERATOR_KEY))
    }

    /// The highest sequence number that an earlier run may have announced; 0 at the first start.
    ///
    /// An unreadable file is set aside: the clock then serves, as on the first start.
    pub fn seq_floor(&self) -> u64 {
        let path = self.path.join("seq");
        match files::read_bounded(&path, 32) {
            Ok(None) => 0,
            Ok(Some(text)) => parse_seq(&text).unwrap_or_else(|| {
                files::set_aside(&path, "no number");
                0
            }),
            Err(error) => {
                files::set_aside(&path, &error.to_string());
                0
            }
        }
    }

    /// Notes that sequence numbers up to `seq` may be announced from now on, in one of the node's networks.
    pub fn reserve_seq(&self, seq: u64) -> Result<(), DataDirError> {
        let mut reserved = self.reserved_seq.lock().unwrap_or_else(PoisonError::into_inner);
        if seq <= *reserved {
            return Ok(());
        }
        *reserved = seq;
        self.write("seq", format!("{seq}\n").as_bytes())
    }

    /// The UDP port of the last run. `None` at the first start, and if the file is no port.
    pub fn last_port(&self) -> Option<u16> {
        self.read_port(PORT)
    }

    /// Notes the UDP port of this run.
    pub fn save_port(&self, port: u16) -> Result<(), DataDirError> {
        self.write(PORT, format!("{port}\n").as_bytes())
    }

    /// The TCP port on which the last run served HTTP, if it chose one by itself.
    pub fn last_http_port(&self) -> Option<u16> {
        self.read_port(HTTP_PORT)
    }

    /// Notes that port of this run.
    pub fn save_http_port(&self, port: u16) -> Result<(), DataDirError> {
        self.write(HTTP_PORT, format!("{port}\n").as_bytes())
    }

    fn read_port(&self, file: &str) -> Option<u16> {
        let text = files::read_bounded(&self.path.join(file), 8).ok()??;
        std::str::from_utf8(&text).ok()?.trim().parse().ok().filter(|port| *port != 0)
    }

    fn write(&self, file: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        let path = self.path.join(file);
        files::write_atomic(&path, bytes).map_err(DataDirError::io(&path))
    }

    /// Notes in which network the node is from now on. Returns the one in which it was, if it was another.
    pub fn save_network(&self, network: &Network) -> Result<Option<Invitation>, DataDirError> {
        save_network(&self.path.join(NETWORK), network)
    }

    /// The peers of the last run, most certain first. A damaged file is set aside.
    pub fn load_peers(&self) -> Vec<SignedAnnouncement> {
        files::load(&self.path.join(PEERS))
    }

    /// Remembers peers for the next run, most certain first; those beyond the bound are dropped.
    pub fn save_peers(&self, announcements: &[SignedAnnouncement]) -> Result<(), DataDirError> {
        self.write(PEERS, &files::encode(announcements))
    }

    /// Says where this instance can be reached.
    #[cfg(feature = "daemon")]
    pub fn write_runtime_file(&self, runtime: &RuntimeFile) -> Result<(), DataDirError> {
        if let Err(error) = RuntimeFile::read(&self.path) {
            files::set_aside(&self.path.join(RuntimeFile::NAME), &error.to_string());
        }
        self.write(RuntimeFile::NAME, &runtime.to_json())
    }

    /// Notes the settings of this instance, for programs on this machine: what `config show --json` prints.
    pub fn write_settings(&self, json: &str) -> Result<(), DataDirError> {
        self.write(SETTINGS, json.as_bytes())
    }

    /// Says that no instance can be reached any more.
    #[cfg(feature = "daemon")]
    pub fn remove_runtime_file(&self) -> Result<(), DataDirError> {
        self.remove(SETTINGS)?;
        self.remove(RuntimeFile::NAME)
    }

    fn remove(&self, file: &str) -> Result<(), DataDirError> {
        let path = self.path.join(file);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(DataDirError::Io { path, why: error })
            }
            _ => Ok(()),
        }
    }
}

/// In which network the node of a data directory is, or was last. `None` if it never ran, or only as an earlier release, which
/// didn't note it.
///
/// # Errors
///
/// If we may not read it, if others may, or if it is damaged.
pub fn last_network(data_dir: &Path) -> Result<Option<Invitation>, DataDirError> {
    load_network(&data_dir.join(NETWORK))
}

/// Whether an instance holds the directory's lock. A node that was killed leaves its other files.
pub fn is_locked(data_dir: &Path) -> bool {
    let Ok(lock) = File::open(data_dir.join("lock")) else {
        return false;
    };
    matches!(lock::try_lock_shared(&lock), Err(TryLockError::WouldBlock))
}

/// What [`DataDir::write_settings`] has noted; `None` if nothing is, or if we may not read it. A node that was killed leaves it.
pub fn running_settings(data_dir: &Path) -> Option<String> {
    let bytes = files::read_bounded(&data_dir.join(SETTINGS), MAX_SETTINGS_LEN).ok()??;
    String::from_utf8(bytes).ok()
}

/// Whether a node has run on a data directory.
pub fn is_used(data_dir: &Path) -> bool {
    data_dir.join("identity").exists()
}

/// The network of the peers that a node remembers.
pub fn network_of_peers(data_dir: &Path) -> Option<NetworkTag> {
    files::network_tag(&data_dir.join(PEERS))
}

/// The key of [`DataDir::make_cli_key`], of a directory that may be another user's. `None` if there is
/// none, or none that we may read.
pub fn cli_key(data_dir: &Path) -> Option<SecretKey> {
    load_key(&data_dir.join(CLI_KEY)).ok().flatten()
}

/// The key of [`DataDir::make_operator_key`], of a directory that may be another user's. `None` if there
/// is none.
///
/// # Errors
///
/// If we may not read it, or if others may.
pub fn operator_key(data_dir: &Path) -> Result<Option<SecretKey>, DataDirError> {
    read_key(&data_dir.join(OPERATOR_KEY))
}

/// A key in a file like those of a data directory. `None` if there is no such file.
///
/// # Errors
///
/// If we may not read it, if others may, or if it holds no key.
pub fn read_key(file: &Path) -> Result<Option<SecretKey>, DataDirError> {
    load_key(file)
}

fn parse_seq(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.trim().parse().ok()
}

// The key file.

fn load_or_create(path: &Path) -> Result<SecretKey, DataDirError> {
    match load_key(path)? {
        Some(key) => Ok(key),
        None => create(path),
    }
}

fn load_key(path: &Path) -> Result<Option<SecretKey>, DataDirError> {
    let bytes = match files::read_bounded(path, 66) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(DataDirError::CorruptIdentity(path.to_owned()));
        }
        Err(error) => return Err(DataDirError::io(path)(error)),
    };
    refuse_loose_mode(path)?;
    parse(&bytes).map(Some).ok_or_else(|| DataDirError::CorruptIdentity(path.to_owned()))
}

fn create(path: &Path) -> Result<SecretKey, DataDirError> {
    let key = SecretKey::generate();
    let mut text = hex(&key.to_bytes());
    text.push('\n');
    files::create_new_atomic(path, text.as_bytes()).map_err(DataDirError::io(path))?;
    Ok(key)
}

/// Rejects a key file that other users can access, unless Kubernetes' `fsGroup` explains its mode.
#[cfg(unix)]
fn refuse_loose_mode(path: &Path) -> Result<(), DataDirError> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::metadata(path).map_err(DataDirError::io(path))?;
    let mode = file.mode() & 0o7777;
    match mode & 0o077 == 0 || is_on_group_volume(path, &file) {
        true => Ok(()),
        false => Err(DataDirError::LooseMode { path: path.to_owned(), mode }),
    }
}

/// Returns whether a file is as the kubelet leaves it at each mount: mode 0660, in a setgid directory that the same group can
/// write to. That group could replace the key in any case.
#[cfg(unix)]
fn is_on_group_volume(path: &Path, file: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    const SETGID_RWX: u32 = 0o2070;
    let is_shared =
        |dir: fs::Metadata| dir.mode() & SETGID_RWX == SETGID_RWX && dir.gid() == file.gid();
    file.mode() & 0o7777 == 0o660 && fs::metadata(files::parent(path)).is_ok_and(is_shared)
}

/// Restores mode 0600 of the files that `fsGroup` has opened to the group. Files of another user stay as they are.
#[cfg(unix)]
fn revoke_group_access(dir: &Path) {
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

#[cfg(not(unix))]
fn refuse_loose_mode(_: &Path) -> Result<(), DataDirError> {
    Ok(())
}

fn hex(bytes: &[u8; 32]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn parse(text: &[u8]) -> Option<SecretKey> {
    let text = std::str::from_utf8(text).ok()?.trim_end();
    if text.len() != 64 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut key = [0; 32];
    for (i, byte) in key.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * i..2 * i + 2], 16).ok()?;
    }
    Some(SecretKey::from_bytes(&key))
}

// The network that a node was in last.

const NETWORK: &str = "network";

fn load_network(path: &Path) -> Result<Option<Invitation>, DataDirError> {
    // Base32 takes 8 characters for 5 bytes.
    let bytes = match files::read_bounded(path, 2 * MAX_TICKET_LEN as u64) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(DataDirError::CorruptNetwork(path.to_owned()));
        }
        // What isn't a directory is found out by who opens it.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(None),
        Err(error) => return Err(DataDirError::io(path)(error)),
    };
    refuse_loose_mode(path)?;
    let ticket = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
    let invitation = ticket.and_then(|ticket: Ticket| ticket.invitation);
    invitation.map(Some).ok_or_else(|| DataDirError::CorruptNetwork(path.to_owned()))
}

fn save_network(path: &Path, network: &Network) -> Result<Option<Invitation>, DataDirError> {
    let (last, invitation) = (load_network(path)?, network.invitation());
    if last.as_ref() == Some(&invitation) {
        return Ok(None);
    }
    let ticket =
        Ticket { network_tag: network.tag(), peers: Vec::new(), invitation: Some(invitation) };
    let text = format!("{ticket}\n");
    files::write_atomic(path, text.as_bytes()).map_err(DataDirError::io(path))?;
    Ok(last)
}
