//! The `keyring` file: the network's signed secrets and the trusted operators, with a checksum.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

pub(super) use id_client::local::KEYRING;
use id_client::local::keyring_file::{KeyringFile, STATES, VERSION};
use id_core::keyring::SecretHistory;
pub use id_core::trust::KeptKeyring;
use id_proto::{Network, SignedKeyring};
use tracing::warn;

use super::{
    DataDir, DataDirError,
    files::{quarantine, with_checksum},
};

/// A claim to exclusive use of a directory's `network`, `keyring` and `roster` files. Dropping it
/// releases the claim.
#[derive(Debug)]
pub(crate) struct SecretsClaim(pub(crate) Arc<DataDir>);

impl Drop for SecretsClaim {
    fn drop(&mut self) {
        self.0.has_secrets_owner.store(false, Ordering::Release);
    }
}

pub(super) const NETWORK_STALE: &str = "network.stale";

impl DataDir {
    /// Claims the directory for one network's secrets. Returns `None` if another network has
    /// claimed it.
    pub(crate) fn claim_secrets(self: &Arc<Self>) -> Option<SecretsClaim> {
        let was_claimed = self.has_secrets_owner.swap(true, Ordering::Acquire);
        (!was_claimed).then(|| SecretsClaim(self.clone()))
    }

    /// Loads the state of an earlier run. A corrupt file is renamed; other members will send the
    /// keyring again.
    pub(crate) fn load_keyring(&self) -> KeptKeyring {
        let path = self.path.join(KEYRING);
        read(&path).unwrap_or_else(|error| {
            quarantine(&path, &error.to_string());
            KeptKeyring::default()
        })
    }

    /// Replaces a corrupt `keyring`, so that the node does not return to a `configured` secret that
    /// may have been removed.
    pub(crate) fn repair_keyring(&self, configured: &Network) {
        let saved = self.network().ok().flatten();
        let kept = saved.and_then(|it| KeptKeyring::replacing_damaged(configured, &it));
        let Some(kept) = kept.filter(|_| read(&self.path.join(KEYRING)).is_err()) else { return };
        warn!(
            "the keyring is damaged, so the node keeps its saved secret: the configured one may have \
             been revoked. If that secret is new, stop the node and delete the files `keyring` \
             and `network`"
        );
        // This moves the damaged file aside.
        self.load_keyring();
        if let Err(error) = self.save_keyring(&kept) {
            warn!(%error, "cannot save which secrets were replaced");
        }
    }

    pub(crate) fn save_keyring(&self, kept: &KeptKeyring) -> Result<(), DataDirError> {
        self.write(KEYRING, &encode(kept))
    }

    /// Records that the saved keyring, which has `version`, lacks a revocation. The marker is an empty file, which can
    /// usually be created even on a full disk.
    pub(crate) fn mark_behind(&self, version: u64) {
        let _ = fs::File::create(self.behind_marker(version));
    }

    pub(crate) fn unmark_behind(&self, version: u64) {
        let _ = fs::remove_file(self.behind_marker(version));
    }

    pub(crate) fn is_marked_behind(&self, version: u64) -> bool {
        self.behind_marker(version).exists()
    }

    /// Returns the marker's path. It names the version, so saving another keyring invalidates it.
    fn behind_marker(&self, version: u64) -> PathBuf {
        self.path.join(format!("{KEYRING}.behind-{version}"))
    }

    /// Records whether the file `network` may have a secret that a revoked machine knows.
    pub(crate) fn set_network_stale(&self, is_stale: bool) {
        let path = self.path.join(NETWORK_STALE);
        let _ = if is_stale { fs::File::create(path).map(drop) } else { fs::remove_file(path) };
    }

    pub(crate) fn is_network_stale(&self) -> bool {
        self.path.join(NETWORK_STALE).exists()
    }
}

/// Reads the secret history in `data_dir`. Returns an empty one if the file is unreadable.
pub fn secret_history(data_dir: &Path) -> SecretHistory {
    read_in(data_dir).history
}

/// Reads the file in `data_dir`. An unreadable one counts as empty.
pub(crate) fn read_in(data_dir: &Path) -> KeptKeyring {
    read(&data_dir.join(KEYRING)).unwrap_or_default()
}

fn read(path: &Path) -> io::Result<KeptKeyring> {
    KeyringFile::read(path).map(kept)
}

#[cfg(any(test, feature = "test-util"))]
pub(crate) fn decode(bytes: &[u8]) -> Option<KeptKeyring> {
    KeyringFile::decode(bytes).map(kept)
}

fn kept(KeyringFile { keyring, trusted, network, history }: KeyringFile) -> KeptKeyring {
    KeptKeyring { keyring, trusted, network, history: SecretHistory(history) }
}

pub(crate) fn encode(kept: &KeptKeyring) -> Vec<u8> {
    let trusted: Vec<u8> = kept.trusted.iter().flat_map(|id| *id.as_bytes()).collect();
    let keyring = kept.keyring.as_ref().map_or(&[][..], SignedKeyring::bytes);
    let item = (VERSION, &trusted[..], keyring);
    let mut body = postcard::to_stdvec(&item).expect("bytes encode into memory");
    if let Some(network) = kept.network {
        body.extend(network.0);
        for (tag, state) in &kept.history.0 {
            body.extend(tag.0);
            body.extend((0..).zip(STATES).find_map(|(n, it)| (it == *state).then_some::<u8>(n)));
        }
    }
    with_checksum(&body)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use id_proto::{Keyring, KeyringSecret, NetworkTag, SecretState, iroh_base::SecretKey};

    use super::*;

    #[test]
    fn only_a_corrupt_file_outdates_the_configured_secret() {
        let network = |topic, secret| Network::derive(topic, secret).unwrap();
        for (is_corrupt, topic, is_removed) in
            [(true, "office", true), (false, "office", false), (true, "lab", false)]
        {
            let home = tempfile::tempdir().unwrap();
            let dir = DataDir::open(home.path()).unwrap();
            dir.save_network(&network("office", "new")).unwrap();
            let file = if is_corrupt { vec![0; 64] } else { encode(&KeptKeyring::default()) };
            dir.write(KEYRING, &file).unwrap();
            let configured = network(topic, "old");
            dir.repair_keyring(&configured);
            assert_eq!(dir.load_keyring().history.is_removed(configured.tag()), is_removed);
        }
    }

    #[test]
    fn round_trip_and_corruption() {
        let key = SecretKey::from_bytes(&[1; 32]);
        let keyring = Keyring {
            operator: key.public(),
            version: 7,
            topic: "office".to_owned(),
            secrets: vec![KeyringSecret { secret: "s".to_owned(), state: SecretState::Used }],
            excluded: BTreeSet::new(),
            members: [key.public()].into(),
            n_stolen: 0,
        };
        let keyring = Some(SignedKeyring::sign(keyring, &key).unwrap());
        let network = Some(NetworkTag([3; 16]));
        let history = SecretHistory((1..4).map(|n| NetworkTag([n; 16])).zip(STATES).collect());
        let kept = KeptKeyring { keyring, trusted: [key.public()].into(), network, history };
        let earlier =
            KeptKeyring { network: None, history: SecretHistory::default(), ..kept.clone() };
        for kept in [KeptKeyring::default(), earlier, kept] {
            let file = encode(&kept);
            assert_eq!(decode(&file), Some(kept));
            assert_eq!(decode(&file[..file.len() - 1]), None);
        }
        assert_eq!(decode(&with_checksum(&[VERSION + 1, 0, 0])), None);
    }
}
