//! The data directory: a node's persistent state, locked by one instance and written atomically.
//!
//! ```text
//! identity        the secret key as 64 hex digits; mode 0600
//! lock            locked while an instance runs
//! port            the last UDP port, at which peers redial the node after a restart
//! http-port       the last HTTP port, unless one was configured
//! seq             the highest sequence number that may have been announced
//! network         the last network, as an invitation without peers; mode 0600
//! enrolling       empty; `init` or `join` has not succeeded yet, so no open network is joined
//! keyring         that network's old and new secrets, after a rotation; mode 0600
//! keyring.behind-*  empty; the keyring of that version lacks a revocation that could not be saved
//! roster          that network's signed members, operators and invitations, if it has a roster
//! hosts           the hosts through which the node joined that roster
//! hubs            the members that relay for the node, each at the address where it was reached
//! previous-N/     the keys and files of a private network that was left or replaced
//! peers           the last live peers, dialled first after a restart
//! known           live and departed peers, each with its state and the time of that state
//! targets         the addresses at which peers last served metrics, once `/targets` was requested
//! drained         the names of the services that are drained
//! saved.*         the daemon's saved settings, their lock, and those of the previous network
//! cli-key         the key with which id-cli queries a node that restricts callers; mode 0600
//! operator-key    the key with which id-cli submits peers and blobs; mode 0600
//! relay-token     the relay access token, for local programs; mode 0600
//! blobs/          the iroh-blobs store, created with the first blob
//! *.unfinished    temporary files of interrupted writes, removed at the next start
//! settings.json   the running instance's settings, as in `config show --json`; mode 0600
//! node.json       the running instance's addresses, for local programs
//! ```

#[cfg(feature = "daemon")]
mod drained;
pub(crate) mod files;
mod hosts;
mod hubs;
pub(crate) mod keyring;
pub(crate) mod known;
pub(crate) mod lock;
mod peer_cache;
pub(crate) mod previous;
pub(crate) mod roster;
#[cfg(feature = "daemon")]
mod runtime_file;
#[cfg(feature = "daemon")]
mod saved_settings;
#[cfg(feature = "daemon")]
pub(crate) mod targets;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError, atomic::AtomicBool},
};

use id_proto::{
    Invitation, Network, NetworkTag, SignedAnnouncement, Ticket, iroh_base::SecretKey,
    limits::MAX_TICKET_LEN,
};

#[cfg(feature = "blobs")]
pub(crate) use self::files::sync_dir;
pub use self::hosts::hosts;
pub use self::hubs::hubs;
pub use self::keyring::{KeptKeyring, keyring, secret_history};
use self::peer_cache::PeerCache;
pub use self::roster::roster;
#[cfg(feature = "daemon")]
pub use self::runtime_file::{RuntimeFile, RuntimeFileError};
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub use self::saved_settings::SavedSettingsFile;
pub use crate::core::keyring::history::SecretHistory;

/// A node's data directory, which keeps its identity and its peers across restarts.
///
/// The directory is locked against other instances until this value is dropped. Pass it to
/// [`Builder::data_dir`](crate::Builder::data_dir).
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    peer_cache: Mutex<PeerCache>,
    /// The highest sequence number reserved in this run.
    reserved_seq: Mutex<u64>,
    /// Whether a running network stores its secrets here.
    has_secrets_owner: AtomicBool,
    // Held for its lock, which the operating system releases when the process ends.
    _lock: File,
}

/// An error from opening or using a [`DataDir`]. The affected file is left unchanged.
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
        "{path} may be read by others (mode {mode:04o}): run `chmod 600 {path}`, and treat its content as exposed"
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

const SETTINGS: &str = "settings.json";
/// Maximum length of the settings file. Origin: ten times what flags may hold on Linux.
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

impl DataDir {
    /// Opens and locks the directory at `path`. If it is missing, creates it, on Unix with mode
    /// 0700.
    ///
    /// # Errors
    ///
    /// Returns [`DataDirError::InUse`] if another instance holds the lock, and another variant if
    /// the directory cannot be created or locked.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, DataDirError> {
        let path = path.into();
        files::create_private_dir(&path).map_err(DataDirError::io(&path))?;
        let lock_path = path.join("lock");
        let open = files::open_or_create(&lock_path);
        let lock = open.map_err(DataDirError::io(&lock_path))?;
        match lock::try_lock(&lock) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse(path)),
            Err(TryLockError::Error(why)) => {
                return Err(DataDirError::NoLocks { path, why });
            }
        }
        files::remove_unfinished(&path).map_err(DataDirError::io(&path))?;
        #[cfg(unix)]
        revoke_group_access(&path);
        Ok(Self {
            path,
            peer_cache: Mutex::default(),
            reserved_seq: Mutex::default(),
            has_secrets_owner: AtomicBool::new(false),
            _lock: lock,
        })
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Stores the relay access token for local programs, with mode 0600. `None` removes it.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn save_relay_token(&self, token: Option<&str>) -> Result<(), DataDirError> {
        let path = self.path.join(RELAY_TOKEN);
        let saved = match token {
            Some(token) if fs::read(&path).is_ok_and(|it| it == token.as_bytes()) => Ok(()),
            Some(token) => files::write_atomic(&path, token.as_bytes()),
            None if path.exists() => fs::remove_file(&path),
            None => Ok(()),
        };
        saved.map_err(DataDirError::io(&path))
    }

    /// Returns the node's secret key. The first call generates it and syncs it to disk. If it
    /// replaces a deleted one, the operator key is set aside too.
    ///
    /// # Errors
    ///
    /// Fails if the key file cannot be read or written, is corrupt, or is accessible to other
    /// users.
    pub fn identity(&self) -> Result<SecretKey, DataDirError> {
        // Deleting `identity` is how a cloned disk is made a machine of its own.
        if !is_used(&self.path) && self.path.join("seq").exists() {
            self.set_aside_operator_key()?;
        }
        load_or_create(&self.path.join("identity"))
    }

    fn set_aside_operator_key(&self) -> Result<(), DataDirError> {
        let path = self.path.join(OPERATOR_KEY);
        let mut names = (1..1000).map(|n| path.with_added_extension(format!("previous-{n}")));
        if let Some(aside) = names.find(|it| !it.exists()).filter(|_| path.exists()) {
            fs::rename(&path, &aside).map_err(DataDirError::io(&path))?;
            tracing::warn!(
                event = "operator_key_replaced",
                file = %aside.display(),
                "a new identity gets a new operator key: delete the previous one if this disk is a copy"
            );
        }
        Ok(())
    }

    /// Returns the key with which local programs query a node that restricts its callers. Creates
    /// the key if it is missing.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn make_cli_key(&self) -> Result<SecretKey, DataDirError> {
        load_or_create(&self.path.join(CLI_KEY))
    }

    /// Removes the CLI key. A node that serves all callers must not make its user recognisable.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn remove_cli_key(&self) -> Result<(), DataDirError> {
        self.remove(CLI_KEY)
    }

    /// Returns the key that identifies the node's operator, who is any user that can read this
    /// directory. Creates the key if it is missing.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn make_operator_key(&self) -> Result<SecretKey, DataDirError> {
        load_or_create(&self.path.join(OPERATOR_KEY))
    }

    /// Returns the highest sequence number that an earlier run may have announced, or 0.
    ///
    /// An unreadable file is renamed. Sequence numbers then start from the clock, as in the first
    /// run.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn seq_floor(&self) -> u64 {
        let path = self.path.join("seq");
        match files::read_bounded(&path, 32) {
            Ok(None) => 0,
            Ok(Some(text)) => parse_seq(&text).unwrap_or_else(|| {
                files::quarantine(&path, "invalid number");
                0
            }),
            Err(error) => {
                files::quarantine(&path, &error.to_string());
                0
            }
        }
    }

    /// Records that sequence numbers up to `seq` may be announced, in any of the node's networks.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn reserve_seq(&self, seq: u64) -> Result<(), DataDirError> {
        let mut reserved = self.reserved_seq.lock().unwrap_or_else(PoisonError::into_inner);
        if seq <= *reserved {
            return Ok(());
        }
        *reserved = seq;
        self.write("seq", format!("{seq}\n").as_bytes())
    }

    /// Returns the UDP port of the last run, or `None` if the file is missing or invalid.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn last_port(&self) -> Option<u16> {
        self.read_port(PORT)
    }

    /// Saves the UDP port of this run.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn save_port(&self, port: u16) -> Result<(), DataDirError> {
        self.write(PORT, format!("{port}\n").as_bytes())
    }

    /// Returns the HTTP port of the last run, if that run chose the port itself.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn last_http_port(&self) -> Option<u16> {
        self.read_port(HTTP_PORT)
    }

    /// Saves the HTTP port that this run chose.
    #[cfg_attr(not(semver_check), doc(hidden))]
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

    /// Saves the node's current network. Returns the previous one if it differs.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn save_network(&self, network: &Network) -> Result<Option<Invitation>, DataDirError> {
        let last = save_network(&self.path.join(NETWORK), network)?;
        if let Some(file) = pending_enrolment(&self.path).filter(|_| network.is_private()) {
            fs::remove_file(&file).map_err(DataDirError::io(&file))?;
        }
        Ok(last)
    }

    /// Returns the network that was last recorded, under its newest secret. A node records it when it
    /// redeems an invitation or receives a secret.
    ///
    /// # Errors
    ///
    /// Fails if the record is unreadable.
    pub fn network(&self) -> Result<Option<Network>, DataDirError> {
        Ok(last_network(&self.path)?.and_then(|it| it.network().ok()))
    }

    /// Returns the peers of the last run, most reliable first. A corrupt file is renamed.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn load_peers(&self) -> Vec<SignedAnnouncement> {
        files::load(&self.path.join(PEERS))
    }

    /// Saves peers for the next run, most reliable first. Peers beyond the limit are dropped.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn save_peers(&self, announcements: &[SignedAnnouncement]) -> Result<(), DataDirError> {
        self.write(PEERS, &files::encode(announcements))
    }

    /// Writes `node.json`, from which local programs learn this instance's addresses.
    #[cfg(feature = "daemon")]
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn write_runtime_file(&self, runtime: &RuntimeFile) -> Result<(), DataDirError> {
        if let Err(error) = RuntimeFile::read(&self.path) {
            files::quarantine(&self.path.join(RuntimeFile::NAME), &error.to_string());
        }
        self.write(RuntimeFile::NAME, &runtime.to_json())
    }

    /// Writes this instance's settings for local programs, in the format of `config show --json`.
    #[cfg_attr(not(semver_check), doc(hidden))]
    pub fn write_settings(&self, json: &str) -> Result<(), DataDirError> {
        self.write(SETTINGS, json.as_bytes())
    }

    /// Removes `node.json` and the settings file, at shutdown.
    #[cfg(feature = "daemon")]
    #[cfg_attr(not(semver_check), doc(hidden))]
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

/// Returns the current or last network of the node in `data_dir`. Returns `None` if the node never
/// ran, or only in a release that did not record it.
///
/// # Errors
///
/// Fails if the file is unreadable, corrupt, or accessible to other users.
pub fn last_network(data_dir: &Path) -> Result<Option<Invitation>, DataDirError> {
    load_network(&data_dir.join(NETWORK))
}

/// Returns whether an instance holds the directory's lock. Other files outlive a killed node.
pub fn is_locked(data_dir: &Path) -> bool {
    let Ok(lock) = File::open(data_dir.join("lock")) else {
        return false;
    };
    matches!(lock::try_lock_shared(&lock), Err(TryLockError::WouldBlock))
}

/// Returns the text from [`DataDir::write_settings`], or `None` if it is missing or unreadable. The
/// file outlives a killed node.
pub fn running_settings(data_dir: &Path) -> Option<String> {
    let bytes = files::read_bounded(&data_dir.join(SETTINGS), MAX_SETTINGS_LEN).ok()??;
    String::from_utf8(bytes).ok()
}

/// Returns whether a node has ever run in `data_dir`.
pub fn is_used(data_dir: &Path) -> bool {
    data_dir.join("identity").exists()
}

/// The file that marks a directory as meant for a private network, until one is recorded.
const ENROLLING: &str = "enrolling";

/// Marks the directory as meant for a private network, unless it has one. Needs no lock, because a
/// running node is one reason why an enrolment fails.
#[doc(hidden)]
pub fn begin_enrolment(data_dir: &Path) -> Result<(), DataDirError> {
    let last = last_network(data_dir).ok().flatten().and_then(|it| it.network().ok());
    if last.is_some_and(|it| it.is_private()) {
        return Ok(());
    }
    files::create_private_dir(data_dir)
        .and_then(|()| files::write_atomic(&data_dir.join(ENROLLING), &[]))
        .map_err(DataDirError::io(data_dir))
}

/// Returns the file of [`begin_enrolment`], if it exists.
#[doc(hidden)]
pub fn pending_enrolment(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(ENROLLING)).filter(|file| file.exists())
}

/// Returns the network tag of the saved peers.
pub fn network_of_peers(data_dir: &Path) -> Option<NetworkTag> {
    files::network_tag(&data_dir.join(PEERS))
}

/// Reads the key of [`DataDir::make_cli_key`] from a directory that may belong to another user.
/// Returns `None` if it is missing or unreadable.
pub fn cli_key(data_dir: &Path) -> Option<SecretKey> {
    load_key(&data_dir.join(CLI_KEY)).ok().flatten()
}

/// Reads the key of [`DataDir::make_operator_key`] from a directory that may belong to another
/// user. Returns `None` if it is missing.
///
/// # Errors
///
/// Fails as [`read_key`] does.
pub fn operator_key(data_dir: &Path) -> Result<Option<SecretKey>, DataDirError> {
    read_key(&data_dir.join(OPERATOR_KEY))
}

/// Reads a key file in the format of `identity`. Returns `None` if the file is missing.
///
/// # Errors
///
/// Fails if the file is unreadable, corrupt, or accessible to other users.
pub fn read_key(file: &Path) -> Result<Option<SecretKey>, DataDirError> {
    load_key(file)
}

fn parse_seq(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.trim().parse().ok()
}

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

const NETWORK: &str = "network";

fn load_network(path: &Path) -> Result<Option<Invitation>, DataDirError> {
    // Base32 takes 8 characters for 5 bytes.
    let bytes = match files::read_bounded(path, 2 * MAX_TICKET_LEN as u64) {
        Ok(Some(bytes)) => bytes,
        Ok(None) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(DataDirError::CorruptNetwork(path.to_owned()));
        }
        // `DataDir::open` reports that the path is not a directory.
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
