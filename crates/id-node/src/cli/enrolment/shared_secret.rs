//! `join` with a ticket that contains the secret. The start itself changes the network.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use id_discovery::{
    DataDir,
    daemon::{data_dir::keyring, enrolment::Stored},
};
use id_proto::{Network, Ticket};
use id_settings::{Given, Join, Settings};

use super::confirmation::Confirmation;

/// A validated `join` with such a ticket.
pub(crate) struct SharedSecret {
    /// `None` for an ephemeral node.
    path: Option<PathBuf>,
    network: Network,
    confirmation: Confirmation,
}

impl SharedSecret {
    /// Adds `ticket`, which is for `network`, to the bootstrap peers.
    pub(super) fn new(
        ticket: &Ticket,
        network: Network,
        args: &Join,
        given: &mut Given,
    ) -> Result<Self> {
        let path = Settings::data_dir_of(given);
        let stored = path.as_deref().and_then(|dir| Stored::read(dir).ok());
        // A return without flags keeps the saved ones.
        if given.flags_to_save().is_empty()
            && stored.is_some_and(|it| !it.has_held_secret(&network))
        {
            given.disable_saving();
        }
        let bootstrap = given.with_file()?.options.bootstrap;
        let others = bootstrap.map(|it| format!(",{it}")).unwrap_or_default();
        given.args.options.bootstrap = Some(format!("{ticket}{others}"));
        Ok(Self { path, network, confirmation: Confirmation::of_join(args) })
    }

    /// Gets the confirmation, if the start will leave a private network.
    pub(super) fn confirm(&self) -> Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let stored = Stored::read(path)?;
        if !stored.is_private() || stored.has_held_secret(&self.network) {
            return Ok(());
        }
        // The start would stay in the roster's network, whose operators choose the secret.
        let is_namesake = stored.is_home() && stored.topic() == Some(self.network.topic());
        if is_namesake && !stored.has_left(&self.network) {
            // Without its keyring, the node does not recognise the ticket that it has joined with.
            ensure!(
                !keyring(path).is_ok_and(|it| it.is_some()),
                "this machine is in a network of that name, which has a roster and does not know the \
                 ticket's secret: start it without the ticket, or run `id-node leave` first"
            );
            return Ok(());
        }
        let _stopped = DataDir::open(path)?;
        self.confirmation.before_switch(&stored, path)
    }
}
