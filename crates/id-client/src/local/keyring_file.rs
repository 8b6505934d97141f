//! The `keyring` file: the network's signed secrets and the trusted operators, with a checksum.

use std::{collections::BTreeSet, io, path::Path};

use id_proto::{
    MAX_HISTORY, MAX_TRUSTED, NetworkTag, SecretState, SignedKeyring, iroh_base::PublicKey,
    limits::MAX_KEYRING_LEN,
};

use super::{
    DataDirError,
    files::{read_bounded, refuse_loose_mode, verify_checksum},
};

/// The file's name.
pub const KEYRING: &str = "keyring";
/// Length of a history entry: a network tag, and an index into [`STATES`].
const ENTRY_LEN: usize = 17;
/// The states of secrets, by their number in the file.
pub const STATES: [SecretState; 3] =
    [SecretState::Removed, SecretState::Accepted, SecretState::Used];
const MAX_LEN: u64 = (MAX_KEYRING_LEN + MAX_TRUSTED * 32 + MAX_HISTORY * ENTRY_LEN + 64) as u64;
/// The format version, the first byte after the checksum.
pub const VERSION: u8 = 0;

/// The content of the file.
#[derive(Debug, Default)]
pub struct KeyringFile {
    /// The newest keyring that the node has adopted.
    pub keyring: Option<SignedKeyring>,
    /// The operators named by the member that invited the node.
    pub trusted: BTreeSet<PublicKey>,
    /// The network in which these operators are trusted. Absent in the oldest files.
    pub network: Option<NetworkTag>,
    /// The network's past and present secrets, the oldest first.
    pub history: Vec<(NetworkTag, SecretState)>,
}

/// Reads the keyring in `data_dir`. Returns `None` if the secret was never rotated.
///
/// # Errors
///
/// Fails if the file is unreadable, corrupt, or accessible to other users.
pub fn keyring(data_dir: &Path) -> Result<Option<SignedKeyring>, DataDirError> {
    let path = data_dir.join(KEYRING);
    let kept = KeyringFile::read(&path).map_err(DataDirError::io(&path))?;
    if kept.keyring.is_some() {
        refuse_loose_mode(&path)?;
    }
    Ok(kept.keyring)
}

impl KeyringFile {
    /// Reads the file. A missing one counts as empty.
    pub fn read(path: &Path) -> io::Result<Self> {
        match read_bounded(path, MAX_LEN)? {
            None => Ok(Self::default()),
            Some(bytes) => Self::decode(&bytes).ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidData, "invalid checksum or content")
            }),
        }
    }

    /// Decodes the file. Returns `None` if it is corrupt.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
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
        Some(Self {
            keyring: match keyring.is_empty() {
                true => None,
                false => Some(SignedKeyring::decode(keyring).ok()?),
            },
            trusted: trusted
                .iter()
                .map(|id| PublicKey::from_bytes(id).ok())
                .collect::<Option<_>>()?,
            network,
            history: decode_history(history)?,
        })
    }
}

fn decode_history(bytes: &[u8]) -> Option<Vec<(NetworkTag, SecretState)>> {
    let (entries, remainder) = bytes.as_chunks::<ENTRY_LEN>();
    if !remainder.is_empty() || entries.len() > MAX_HISTORY {
        return None;
    }
    let entry = |&[tag @ .., state]: &[u8; ENTRY_LEN]| {
        Some((NetworkTag(tag), *STATES.get(usize::from(state))?))
    };
    entries.iter().map(entry).collect()
}
