//! The record of the last network, and of an unfinished enrolment.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use id_proto::{Invitation, Network, Ticket, limits::MAX_TICKET_LEN};

use super::{DataDir, DataDirError, files, modes::refuse_loose_mode};

pub(super) const NETWORK: &str = "network";

/// The file that marks a directory as meant for a private network, until one is recorded.
pub(super) const ENROLLING: &str = "enrolling";

impl DataDir {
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

/// Marks the directory as meant for a private network, unless it has one. Needs no lock.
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
