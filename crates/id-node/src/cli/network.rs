//! Puts the data directory into the network of a start.

use anyhow::Result;
use id_discovery::{
    DataDir,
    daemon::{
        data_dir::last_network,
        enrolment::{self, Stored},
    },
};
use id_settings::Settings;

use super::{logging::note, saved::Snapshot, warnings};

/// Records the network of `settings` in `dir`. Returns the settings to run with, which differ if the
/// saved ones have left or returned with their network.
pub(crate) fn enter(settings: &Settings, dir: &DataDir) -> Result<Settings> {
    let path = dir.path();
    let (last, before) = (last_network(path)?, Snapshot::take(path)?);
    let secrets = settings.secrets(settings.network.clone())?;
    let mut given = secrets.accepted.iter().chain([&secrets.network]);
    let is_unknown =
        !given.any(|it| before.stored.has_held_secret(it) || before.stored.has_left(it));
    let (network, is_replaced) = enrolment::start(dir, &secrets)?;
    let is_changed = last != Some(network.invitation());
    if is_changed && let Some(last) = last {
        warnings::warn_of_change(&last, &network);
    }
    if is_replaced {
        warnings::warn_of_replaced_secret(settings);
    }
    let is_outdated = before.is_outdated(path)?;
    let has_switched =
        (is_changed || is_outdated) && !Stored::read(path)?.continues(&before.stored);
    if has_switched && is_unknown && before.stored.topic() == Some(network.topic()) {
        note(
            "this secret selects another network of the same name; if only the secret has changed, \
             start once with the old one as --accept-secret-file, which restores the files and settings",
        );
    }
    if !is_outdated {
        return Ok(settings.clone());
    }
    if has_switched {
        before.report_switch(path)?;
    }
    Settings::again(settings.layers.given(), settings.network.clone())
}
