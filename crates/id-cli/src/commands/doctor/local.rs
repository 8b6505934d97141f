//! Local probes: settings, data directory, key and lock.

use std::{
    fs::{File, TryLockError},
    io::{self, Write},
    path::Path,
    time::Duration,
};

use id_discovery::{
    DataDirError, DhtBootstrap, Relay,
    daemon::{
        checkup,
        data_dir::{RuntimeFile, read_key},
        endpoint::configured_proxy,
    },
};
use id_settings::Settings;
use tokio::time::sleep;

use crate::doctor::facts::{Config, DataDir, Instance, Key};

/// Required free space. Origin: the size of a few hundred saved peers.
const MIN_FREE_SPACE: usize = 64 * 1024;
/// How long a starting node may hold the lock before it writes `node.json`. Origin: this is ten
/// times as long as it usually takes.
const STARTUP_GRACE: Duration = Duration::from_secs(1);

/// Returns the relevant settings, without secrets.
pub(super) fn config(settings: &Settings, is_trial: bool) -> Config {
    let network = &settings.network;
    Config {
        topic: network.topic().to_owned(),
        tag: network.tag().to_string(),
        is_private: network.is_private(),
        has_weak_secret: id_discovery::daemon::is_weak_secret(&secret_in_use(settings)),
        gossip: settings.gossip,
        expects_node: !is_trial
            && settings.data_dir.as_deref().is_some_and(id_discovery::daemon::data_dir::is_used),
        is_local: settings.bind.is_some_and(|addr| addr.ip().is_loopback()),
        third_parties: third_parties(settings),
        lan_only: id_settings::LanOnly::of(&settings.in_force(), network),
    }
}

/// Returns the configured secret, or its successor if it was replaced.
fn secret_in_use(settings: &Settings) -> String {
    let (configured, dir) = (&settings.network, settings.data_dir.as_deref());
    let dir = dir.filter(|dir| {
        id_discovery::daemon::data_dir::secret_history(dir).is_removed(configured.tag())
    });
    let successor = dir.and_then(|dir| id_discovery::daemon::data_dir::last_network(dir).ok()?);
    successor.unwrap_or_else(|| configured.invitation()).secret
}

fn third_parties(settings: &Settings) -> Vec<String> {
    let mut all = Vec::new();
    match &settings.relay {
        Relay::Disabled => {}
        Relay::Default => all.push("n0's relays, lookup services and DNS resolvers".to_owned()),
        own @ Relay::Custom(_) => {
            all.extend(own.urls().iter().map(|url| format!("the relay {url}")))
        }
    }
    all.extend(configured_proxy(&settings.relay).map(|proxy| format!("the proxy {proxy}")));
    if let Some(dht) = settings.dht.as_ref().filter(|_| settings.gossip) {
        let which = match dht {
            DhtBootstrap::Public => "the BitTorrent DHT",
            DhtBootstrap::Private(_) => "a DHT of your own",
        };
        all.push(format!("{which}, entered through {}", checkup::dht_names(dht).join(", ")));
    }
    if !settings.bootstrap_dns.is_empty() {
        all.push(format!("the DNS, for {}", settings.bootstrap_dns.join(", ")));
    }
    all
}

/// Checks that the directory is writable, using an unnamed temporary file.
pub(super) fn data_dir(settings: &Settings) -> DataDir {
    let Some(dir) = &settings.data_dir else {
        return DataDir::Unused;
    };
    match write_test_file(dir) {
        Ok(()) => DataDir::Usable(dir.clone()),
        Err(error) => match error.kind() {
            io::ErrorKind::NotFound => DataDir::Missing(dir.clone()),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                DataDir::Full(dir.clone(), error.to_string())
            }
            io::ErrorKind::PermissionDenied if is_owned_by_other_user(dir) => {
                DataDir::Foreign(dir.clone())
            }
            _ => DataDir::Unusable(dir.clone(), error.to_string()),
        },
    }
}

pub(crate) fn write_test_file(dir: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(&[0; MIN_FREE_SPACE])?;
    file.sync_all()
}

#[cfg(unix)]
fn is_owned_by_other_user(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let owner = std::fs::metadata(path).map(|metadata| metadata.uid());
    owner.is_ok_and(|owner| owner != nix::unistd::geteuid().as_raw())
}

#[cfg(not(unix))]
fn is_owned_by_other_user(_: &Path) -> bool {
    false
}

/// Reads the identity key as a starting node would.
pub(super) fn key(settings: &Settings) -> Key {
    let Some(dir) = &settings.data_dir else {
        return Key::Unused;
    };
    match read_key(&dir.join("identity")) {
        Ok(Some(key)) => Key::Good(key.public()),
        Ok(None) => Key::Missing,
        Err(DataDirError::LooseMode { path, mode }) => Key::Loose { path, mode },
        Err(DataDirError::Io { path, why }) if why.kind() == io::ErrorKind::PermissionDenied => {
            match is_owned_by_other_user(dir) {
                true => Key::Foreign,
                false => Key::Unreadable(path),
            }
        }
        Err(error) => Key::Bad(error.to_string()),
    }
}

/// Returns the process that owns the data directory, and its runtime file.
pub(super) async fn instance(settings: &Settings) -> (Instance, Option<RuntimeFile>) {
    let Some(dir) = &settings.data_dir else {
        return (Instance::None, None);
    };
    let mut runtime = RuntimeFile::read(dir).ok().flatten();
    if lock(dir) == Lock::Held && runtime.is_none() {
        sleep(STARTUP_GRACE).await;
        runtime = RuntimeFile::read(dir).ok().flatten();
    }
    match (lock(dir), runtime) {
        (Lock::Held, None) => (Instance::Unknown(dir.join("lock")), None),
        (Lock::Held, Some(runtime)) => (node(&runtime), Some(runtime)),
        // Another user's lock is unreadable, so rely on the process id.
        (Lock::Unknown, Some(runtime)) if is_process_visible(runtime.pid) => {
            (node(&runtime), Some(runtime))
        }
        (Lock::Free, Some(runtime)) => (Instance::Crashed { pid: runtime.pid }, None),
        (Lock::Free | Lock::Unknown, _) => (Instance::None, None),
    }
}

fn node(runtime: &RuntimeFile) -> Instance {
    Instance::Node {
        pid: runtime.pid,
        topic: runtime.topic.clone(),
        tag: runtime.network_tag.clone(),
    }
}

/// The lock of a data directory.
#[derive(Debug, PartialEq, Eq)]
enum Lock {
    Held,
    Free,
    /// The lock file is unreadable.
    Unknown,
}

fn lock(dir: &Path) -> Lock {
    match File::open(dir.join("lock")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Lock::Free,
        Err(_) => Lock::Unknown,
        Ok(file) => match file.try_lock_shared() {
            Ok(()) => Lock::Free,
            Err(TryLockError::WouldBlock) => Lock::Held,
            Err(TryLockError::Error(_)) => Lock::Unknown,
        },
    }
}

fn is_process_visible(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}
