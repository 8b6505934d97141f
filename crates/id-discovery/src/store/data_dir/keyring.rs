//! The secrets of the node's network as an operator has signed them, and whose signature counts; behind a checksum.

use std::{collections::BTreeSet, io, path::Path};

use id_proto::{
    NetworkTag, SecretState, SignedKeyring, iroh_base::PublicKey, limits::MAX_KEYRING_LEN,
};

use super::{
    DataDir, DataDirError,
    files::{checked, read_bounded, set_aside, with_checksum},
    refuse_loose_mode,
};
use crate::core::keyring::history::{MAX_HISTORY, SecretHistory};

pub(super) const KEYRING: &str = "keyring";
/// Most operators that a node trusts. Origin: a guess; a network has one or two.
pub(crate) const MAX_TRUSTED: usize = 64;
/// A secret of the history: the tag of its network, and its place in [`STATES`].
const ENTRY_LEN: usize = 17;
const STATES: [SecretState; 3] = [SecretState::Removed, SecretState::Accepted, SecretState::Used];
const MAX_LEN: u64 = (MAX_KEYRING_LEN + MAX_TRUSTED * 32 + MAX_HISTORY * ENTRY_LEN + 64) as u64;
/// The first byte behind the checksum. A later version takes the next number.
const VERSION: u8 = 0;

/// What a node keeps of the secrets of its network.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct KeptKeyring {
    /// The newest keyring that it has taken over.
    pub keyring: Option<SignedKeyring>,
    /// The operators that a member has named who invited the node.
    pub trusted: BTreeSet<PublicKey>,
    /// The network in which they have a say. The first files didn't name it.
    pub network: Option<NetworkTag>,
    /// The secrets that this network has had.
    pub history: SecretHistory,
}

impl DataDir {
    /// What an earlier run has kept. A damaged file is set aside: other members tell the node again.
    pub(crate) fn load_keyring(&self) -> KeptKeyring {
        let path = self.path.join(KEYRING);
        read(&path).unwrap_or_else(|error| {
            set_aside(&path, &error.to_string());
            KeptKeyring::default()
        })
    }

    pub(crate) fn save_keyring(&self, kept: &KeptKeyring) -> Result<(), DataDirError> {
        self.write(KEYRING, &encode(kept))
    }
}

/// The secrets that the node of a data directory knows of its network. `None` if they were never changed.
///
/// # Errors
///
/// If we may not read them, if others may, or if the file is damaged.
pub fn keyring(data_dir: &Path) -> Result<Option<SignedKeyring>, DataDirError> {
    let path = data_dir.join(KEYRING);
    let kept = read(&path).map_err(DataDirError::io(&path))?;
    if kept.keyring.is_some() {
        refuse_loose_mode(&path)?;
    }
    Ok(kept.keyring)
}

/// The secrets that the node of a data directory has had. None, if that can't be read.
pub fn secret_history(data_dir: &Path) -> SecretHistory {
    read(&data_dir.join(KEYRING)).unwrap_or_default().history
}

fn read(path: &Path) -> io::Result<KeptKeyring> {
    match read_bounded(path, MAX_LEN)? {
        None => Ok(KeptKeyring::default()),
        Some(bytes) => decode(&bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "checksum or content")),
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
    let body = checked(bytes)?;
    let (item, rest) = postcard::take_from_bytes::<(u8, &[u8], &[u8])>(body).ok()?;
    let (version, trusted, keyring) = item;
    let (trusted, half) = trusted.as_chunks::<32>();
    if version != VERSION || !half.is_empty() || trusted.len() > MAX_TRUSTED {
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
    let (entries, half) = bytes.as_chunks::<ENTRY_LEN>();
    if !half.is_empty() || entries.len() > MAX_HISTORY {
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
    fn what_is_kept_is_read_and_a_damaged_file_is_none() {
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
