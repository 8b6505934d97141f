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
//! network.stale     empty; the secret in `network` may be older than a revocation in `roster`
//! roster          that network's signed members, operators and invitations, if it has a roster
//! admission       that roster's id, and the joins with which the node can return to it
//! rekey           an operator's plan for automatic changes of that network's secret
//! hosts           the hosts through which the node joined that roster
//! hubs            the members that relay for the node, each at the address where it was reached
//! previous-N/     the keys, blobs and saved settings of a network that was left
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

pub(crate) mod admission;
#[cfg(feature = "daemon")]
mod drained;
pub(crate) mod files;
mod hosts;
mod hubs;
pub(crate) mod keyring;
mod keys;
pub(crate) mod known;
#[cfg(unix)]
mod modes;
mod network;
mod peer_cache;
pub(crate) mod previous;
pub(crate) mod rekey;
pub(crate) mod roster;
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
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

pub(crate) use id_client::local::lock;
#[doc(hidden)]
pub use id_client::local::pending_enrolment;
pub use id_client::local::{
    DataDirError, SERVICE_DIR, SERVICE_RUNTIME_DIR, cli_key, is_used, keyring_file::keyring,
    last_network, lock::is_locked,
};
#[cfg(feature = "daemon")]
pub use id_client::local::{RuntimeFile, RuntimeFileError, as_created, default_data_dir};
pub use id_core::keyring::SecretHistory;
use id_proto::{NetworkTag, SignedAnnouncement};

pub(crate) use self::peer_cache::SavedPeers;

#[cfg(feature = "blobs")]
pub(crate) use self::files::sync_dir;
pub use self::hosts::hosts;
pub use self::hubs::hubs;
pub use self::keyring::{KeptKeyring, secret_history};
pub use self::keys::{operator_key, read_key};
#[doc(hidden)]
pub use self::network::begin_enrolment;
use self::peer_cache::PeerCache;
pub use self::roster::{has_roster, roster};
#[cfg(feature = "daemon")]
#[doc(hidden)]
pub use self::saved_settings::SavedSettingsFile;

/// A node's data directory, which keeps its identity and its peers across restarts.
///
/// The directory is locked against other instances until this value is dropped. Pass it to
/// [`Builder::data_dir`](crate::Builder::data_dir).
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    peer_cache: Mutex<PeerCache>,
    /// Serialises the writes of the cached peers to disk. The lock of `peer_cache` is not held
    /// during a write, because async tasks take that lock and must not block.
    peer_writes: Mutex<()>,
    /// The highest sequence number reserved in this run.
    reserved_seq: Mutex<u64>,
    /// The highest sequence number whose reservation must be repeated, or 0.
    unreserved_seq: AtomicU64,
    /// Whether a running network stores its secrets here.
    has_secrets_owner: AtomicBool,
    // Held for its lock, which the operating system releases when the process ends.
    _lock: File,
}

const SETTINGS: &str = "settings.json";
/// Maximum length of the settings file. Origin: this is ten times the amount that command-line
/// flags can hold on Linux.
const MAX_SETTINGS_LEN: u64 = 2 * 1024 * 1024;
const SAVED_SETTINGS: &str = "saved.toml";
const PREVIOUS_SETTINGS: &str = "saved.previous.toml";
const RELAY_TOKEN: &str = "relay-token";
const PEERS: &str = "peers";
const KNOWN: &str = "known";
const PORT: &str = "port";
const HTTP_PORT: &str = "http-port";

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
        modes::revoke_group_access(&path);
        Ok(Self {
            path,
            peer_cache: Mutex::default(),
            peer_writes: Mutex::default(),
            reserved_seq: Mutex::default(),
            unreserved_seq: AtomicU64::default(),
            has_secrets_owner: AtomicBool::new(false),
            _lock: lock,
        })
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Stores the relay access token for local programs, with mode 0600. `None` removes it.
    #[doc(hidden)]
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

    /// Returns the highest sequence number that an earlier run may have announced, or 0.
    ///
    /// An unreadable file is renamed. Sequence numbers then start from the clock, as in the first
    /// run.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn reserve_seq(&self, seq: u64) -> Result<(), DataDirError> {
        let mut reserved = self.reserved_seq.lock().unwrap_or_else(PoisonError::into_inner);
        if seq <= *reserved {
            return Ok(());
        }
        self.write("seq", format!("{seq}\n").as_bytes())
            .inspect_err(|_| _ = self.unreserved_seq.fetch_max(seq, Ordering::Relaxed))?;
        *reserved = seq;
        Ok(())
    }

    /// Returns the highest number whose reservation has failed since the last call.
    pub(crate) fn take_unreserved_seq(&self) -> Option<u64> {
        Some(self.unreserved_seq.swap(0, Ordering::Relaxed)).filter(|seq| *seq > 0)
    }

    /// Returns the UDP port of the last run, or `None` if the file is missing or invalid.
    #[doc(hidden)]
    pub fn last_port(&self) -> Option<u16> {
        self.read_port(PORT)
    }

    /// Saves the UDP port of this run.
    #[doc(hidden)]
    pub fn save_port(&self, port: u16) -> Result<(), DataDirError> {
        self.write(PORT, format!("{port}\n").as_bytes())
    }

    /// Returns the HTTP port of the last run, if that run chose the port itself.
    #[doc(hidden)]
    pub fn last_http_port(&self) -> Option<u16> {
        self.read_port(HTTP_PORT)
    }

    /// Saves the HTTP port that this run chose.
    #[doc(hidden)]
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

    /// Returns the peers of the last run, most reliable first. A corrupt file is renamed.
    #[doc(hidden)]
    pub fn load_peers(&self) -> Vec<SignedAnnouncement> {
        self.with_verified(|verified| files::load(&self.path.join(PEERS), verified))
    }

    /// Saves peers for the next run, most reliable first. Peers beyond the limit are dropped.
    #[doc(hidden)]
    pub(crate) fn save_peers(
        &self,
        announcements: &[SignedAnnouncement],
    ) -> Result<(), DataDirError> {
        self.write(PEERS, &files::encode(announcements))
    }

    /// Writes `node.json`, from which local programs learn this instance's addresses.
    #[cfg(feature = "daemon")]
    #[doc(hidden)]
    pub fn write_runtime_file(&self, runtime: &RuntimeFile) -> Result<(), DataDirError> {
        if let Err(error) = RuntimeFile::read(&self.path) {
            files::quarantine(&self.path.join(RuntimeFile::NAME), &error.to_string());
        }
        self.write(RuntimeFile::NAME, &runtime.to_json())
    }

    /// Writes this instance's settings for local programs, in the format of `config show --json`.
    #[doc(hidden)]
    pub fn write_settings(&self, json: &str) -> Result<(), DataDirError> {
        self.write(SETTINGS, json.as_bytes())
    }

    /// Removes `node.json` and the settings file, at shutdown.
    #[cfg(feature = "daemon")]
    #[doc(hidden)]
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

/// Returns the text from [`DataDir::write_settings`], or `None` if it is missing or unreadable. The
/// file outlives a killed node.
pub fn running_settings(data_dir: &Path) -> Option<String> {
    let bytes = files::read_bounded(&data_dir.join(SETTINGS), MAX_SETTINGS_LEN).ok()??;
    String::from_utf8(bytes).ok()
}

/// Returns the tag of the network that has saved the peers. Their own tags may be those of its
/// earlier secrets.
pub fn network_of_peers(data_dir: &Path) -> Option<NetworkTag> {
    let own = files::network_tag(&data_dir.join(PEERS))?;
    Some(known::network_tag(&data_dir.join(KNOWN)).unwrap_or(own))
}

fn parse_seq(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.trim().parse().ok()
}
