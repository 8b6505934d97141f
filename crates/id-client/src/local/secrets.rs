//! The files with a node's keys and network.

use std::{
    io,
    path::{Path, PathBuf},
};

use id_proto::{Invitation, Ticket, iroh_base::SecretKey, limits::MAX_TICKET_LEN};

use super::{
    DataDirError,
    files::{self, refuse_loose_mode},
};

/// The file with the key of local programs.
pub const CLI_KEY: &str = "cli-key";

/// The file with the node's last network.
pub const NETWORK: &str = "network";

/// The file that marks a directory as meant for a private network, until `init` or `join` has
/// recorded that network.
pub const ENROLLING: &str = "enrolling";

/// Returns whether a node has ever run in `data_dir`.
pub fn is_used(data_dir: &Path) -> bool {
    data_dir.join("identity").exists()
}

/// Returns whether a node has run in `dir`, or `init` or `join` was tried on it.
pub fn is_set_up(dir: &Path) -> bool {
    is_used(dir) || pending_enrolment(dir).is_some()
}

/// Returns the file that marks an unfinished `init` or `join`, if it exists.
#[doc(hidden)]
pub fn pending_enrolment(data_dir: &Path) -> Option<PathBuf> {
    Some(data_dir.join(ENROLLING)).filter(|file| file.exists())
}

/// Reads the key with which local programs query a node that restricts its callers. The directory may
/// belong to another user. Returns `None` if it is missing or unreadable.
pub fn cli_key(data_dir: &Path) -> Option<SecretKey> {
    load_key(&data_dir.join(CLI_KEY)).ok().flatten()
}

/// Reads a key file. Returns `None` if it is missing.
pub fn load_key(path: &Path) -> Result<Option<SecretKey>, DataDirError> {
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

/// Returns the current or last network of the node in `data_dir`. Returns `None` if the node never
/// ran, or its directory has no record of the network.
///
/// # Errors
///
/// Fails if the file is unreadable, corrupt, or accessible to other users.
pub fn last_network(data_dir: &Path) -> Result<Option<Invitation>, DataDirError> {
    load_network(&data_dir.join(NETWORK))
}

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
