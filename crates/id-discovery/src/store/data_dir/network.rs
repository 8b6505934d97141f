//! The record of the last network, and of an unfinished enrolment.

use std::path::Path;

pub(super) use id_client::local::{ENROLLING, NETWORK};
use id_client::local::{last_network, pending_enrolment};
use id_proto::{Invitation, Network, Ticket};

use super::{DataDir, DataDirError, files};

impl DataDir {
    /// Saves the node's current network. Returns the previous one if it differs.
    #[doc(hidden)]
    pub fn save_network(&self, network: &Network) -> Result<Option<Invitation>, DataDirError> {
        let last = save_network(&self.path, network)?;
        if network.is_private() && pending_enrolment(&self.path).is_some() {
            self.end_enrolment()?;
        }
        Ok(last)
    }

    /// Lets the node start in an open network again.
    pub(crate) fn end_enrolment(&self) -> Result<(), DataDirError> {
        self.remove(ENROLLING)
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

fn save_network(dir: &Path, network: &Network) -> Result<Option<Invitation>, DataDirError> {
    let (last, invitation) = (last_network(dir)?, network.invitation());
    if last.as_ref() == Some(&invitation) {
        return Ok(None);
    }
    let ticket =
        Ticket { network_tag: network.tag(), peers: Vec::new(), invitation: Some(invitation) };
    let text = format!("{ticket}\n");
    let path = dir.join(NETWORK);
    files::write_atomic(&path, text.as_bytes()).map_err(DataDirError::io(&path))?;
    Ok(last)
}
