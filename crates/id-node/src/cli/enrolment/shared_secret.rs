//! `join` with a ticket that contains the secret. The start itself changes the network.

use std::path::PathBuf;

use anyhow::Result;
use id_discovery::daemon::enrolment::Stored;
use id_proto::{Network, Ticket};

use super::confirmation::Confirmation;
use crate::{
    cli::logging::note,
    data_dir::DataDir,
    settings::{Given, Join, Settings},
};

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
        if given.flags_to_save().is_empty() && stored.is_some_and(|it| !it.knows(&network)) {
            given.keep_saved();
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
        if !stored.is_private() || stored.knows(&self.network) {
            return Ok(());
        }
        // The secret may be one that this member has missed, and only its roster can change that.
        if stored.is_home() && stored.topic() == Some(self.network.topic()) {
            note(
                "this machine stays in its network, which has a roster: if the ticket is for another \
                 one of that name, run `id-node leave` first",
            );
            return Ok(());
        }
        let _stopped = DataDir::open(path)?;
        self.confirmation.before_switch(&stored, path)
    }
}
