//! The `keyring` file: the network's signed secrets and the trusted operators, with a checksum.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use id_proto::{
    NetworkTag, SecretState, SignedKeyring, iroh_base::PublicKey, limits::MAX_KEYRING_LEN,
};

use super::{
    DataDir, DataDirError,
    files::{quarantine, read_bounded, verify_checksum, with_checksum},
    modes::refuse_loose_mode,
};
use crate::core::keyring::history::{MAX_HISTORY, SecretHistory};

pub(super) const KEYRING: &str = "keyring";
/// Maximum number of trusted operators. Origin: a guess; a network has one or two.
pub(crate) const MAX_TRUSTED: usize = 64;
/// Length of a history entry: a network tag, and an index into [`STATES`].
const ENTRY_LEN: usize = 17;
const STATES: [SecretState; 3] = [SecretState::Removed, SecretState::Accepted, SecretState::Used];
const MAX_LEN: u64 = (MAX_KEYRING_LEN + MAX_TRUSTED * 32 + MAX_HISTORY * ENTRY_LEN + 64) as u64;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// The persistent state of secret rotation.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct KeptKeyring {
    /// The newest keyring that the node has adopted.
    pub keyring: Option<SignedKeyring>,
    /// The operators named by the member that invited the node.
    pub trusted: BTreeSet<PublicKey>,
    /// The network in which these operators are trusted. Absent in the oldest files.
    pub network: Option<NetworkTag>,
    /// The network's past and present secrets.
    pub history: SecretHistory,
}

/// The exclusive use of a directory's files `network`, `keyring` and `roster`, until it is dropped.
#[derive(Debug)]
pub(crate) struct SecretsClaim(pub(crate) Arc<DataDir>);

impl Drop for SecretsClaim {
    fn drop(&mut self) {
        self.0.has_secrets_owner.store(false, Ordering::Release);
    }
}

impl DataDir {
    /// Returns `None` if another network stores its secrets here.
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

    pub(crate) fn save_keyring(&self, kept: &KeptKeyring) -> Result<(), DataDirError> {
        self.write(KEYRING, &encode(kept))
    }

    /// Records that the saved keyring lacks a revocation. An empty file usually fits on a full disk.
    pub(crate) fn mark_behind(&self, saved: &KeptKeyring) {
        let _ = fs::File::create(self.behind_marker(saved));
    }

    pub(crate) fn unmark_behind(&self, saved: &KeptKeyring) {
        let _ = fs::remove_file(self.behind_marker(saved));
    }

    pub(crate) fn is_marked_behind(&self, saved: &KeptKeyring) -> bool {
        self.behind_marker(saved).exists()
    }

    /// Returns the marker's path. It names the version, so saving another keyring invalidates it.
    fn behind_marker(&self, saved: &KeptKeyring) -> PathBuf {
        let version = saved.keyring.as_ref().map_or(0, |it| it.version);
        self.path.join(format!("{KEYRING}.behind-{version}"))
    }
}

/// Reads the keyring in `data_dir`. Returns `None` if the secret was never rotated.
///
/// # Errors
///
/// Fails if the file is unreadable, corrupt, or accessible to other users.
pub fn keyring(data_dir: &Path) -> Result<Option<SignedKeyring>, DataDirError> {
    let path = data_dir.join(KEYRING);
    let kept = read(&path).map_err(DataDirError::io(&path))?;
    if kept.keyring.is_some() {
        refuse_loose_mode(&path)?;
    }
    Ok(kept.keyring)
}

/// Reads the secret history in `data_dir`. Returns an empty one if the file is unreadable.
pub fn secret_history(data_dir: &Path) -> SecretHistory {
    read(&data_dir.join(KEYRING)).unwrap_or_default().history
}

fn read(path: &Path) -> io::Result<KeptKeyring> {
    match read_bounded(path, MAX_LEN)? {
        None => Ok(KeptKeyring::default()),
        Some(bytes) => decode(&bytes).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "invalid checksum or content")
        }),
    }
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

pub(crate) fn decode(bytes: &[u8]) -> Option<KeptKeyring> {
    let body = verify_checksum(bytes)?;
    let (item, rest) = postcard::take_from_bytes::<(u8, &[u8], &[u8])>(body).ok()?;
    let (version, trusted, keyring) = item;
    let (trusted, remainder) = trusted.as_chunks::<32>();
    if version != VERSION || !remainder.is_empty() || trusted.len() > MAX_TRUSTED {
        return None;
    }
    let (network, history) = match rest.split_first_chunk() {
        Some((tag, history)) => (Some(NetworkTag(*tag)), history),
        None => (None, rest),
    };
    Some(KeptKeyring {
        keyring: match keyring.is_empty() {
            true => None,
            false => Some(SignedKeyring::decode(keyring).ok()?),
        },
        trusted: trusted.iter().map(|id| PublicKey::from_bytes(id).ok()).collect::<Option<_>>()?,
        network,
        history: decode_history(history)?,
    })
}

fn decode_history(bytes: &[u8]) -> Option<SecretHistory> {
    let (entries, remainder) = bytes.as_chunks::<ENTRY_LEN>();
    if !remainder.is_empty() || entries.len() > MAX_HISTORY {
        return None;
    }
    let entry = |&[tag @ .., state]: &[u8; ENTRY_LEN]| {
        Some((NetworkTag(tag), *STATES.get(usize::from(state))?))
    };
    entries.iter().map(entry).collect::<Option<_>>().map(SecretHistory)
}

#[cfg(test)]
mod tests {
    use id_proto::{Keyring, KeyringSecret, iroh_base::SecretKey};

    use super::*;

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
