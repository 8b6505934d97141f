//! Writes the saved settings, one process at a time.

use std::path::Path;

use anyhow::Result;
use id_discovery::daemon::{
    data_dir::{SavedSettingsFile, last_network},
    enrolment::Stored,
};
use id_settings::Saved;

use super::logging::note;

/// A change of the saved settings. Other processes wait until it is dropped.
pub(crate) struct Update {
    file: SavedSettingsFile,
    old: Saved,
}

impl Update {
    pub(crate) fn begin(dir: &Path) -> Result<Self> {
        let file = SavedSettingsFile::lock(dir)?;
        Ok(Self { file, old: Saved::read(dir)? })
    }

    /// Returns the settings that the change starts from.
    pub(crate) fn current(&self) -> Result<Saved> {
        in_last_network(&self.old)
    }

    /// Replaces the file, and returns whether it has changed. Keeps a copy of another network's.
    pub(crate) fn write(&self, new: &Saved) -> Result<bool> {
        if new.text() == self.old.text() {
            return Ok(false);
        }
        let other = self.old.text().filter(|_| !self.old.is_for(new.topic()));
        let copy = other.map(|text| self.file.back_up(text)).transpose()?;
        self.file.write(new.text())?;
        copy.inspect(|copy| report_set_aside(Some(&self.old), copy));
        Ok(true)
    }

    /// Restores the file after [`Self::write`] has changed it, and returns its settings.
    pub(crate) fn undo(&self) -> Result<&Saved> {
        self.file.write(self.old.text())?;
        Ok(&self.old)
    }
}

/// Returns the part of `saved` that applies in the network of its data directory.
pub(crate) fn in_last_network(saved: &Saved) -> Result<Saved> {
    saved.for_topic(last_network(saved.data_dir())?.as_ref().map(|it| it.topic.as_str()))
}

/// A data directory's network and saved settings, before a command that may change the network.
pub(crate) struct Snapshot {
    pub(crate) stored: Stored,
    /// The content of the file, even if it is invalid.
    text: Option<String>,
    saved: Option<Saved>,
}

impl Snapshot {
    pub(crate) fn take(dir: &Path) -> Result<Self> {
        let (stored, text) = (Stored::read(dir)?, SavedSettingsFile::read(dir)?);
        Ok(Self { stored, text, saved: Saved::read(dir).ok() })
    }

    /// Returns whether other settings have taken the place of these.
    pub(crate) fn is_outdated(&self, dir: &Path) -> Result<bool> {
        Ok(SavedSettingsFile::read(dir)? != self.text)
    }

    /// Reports the settings that were set aside with their network, and leaves a copy for the next
    /// one. Returns whether the directory has got back the settings of its new network.
    pub(crate) fn report_switch(&self, dir: &Path) -> Result<bool> {
        if !self.stored.is_private() && !self.is_outdated(dir)? {
            return Ok(false);
        }
        if let Some(text) = &self.text {
            let file = SavedSettingsFile::lock(dir)?;
            if SavedSettingsFile::read(dir)?.is_none() && self.are_for_new_network(dir)? {
                file.write(Some(text))?;
                return Ok(true);
            }
            report_set_aside(self.saved.as_ref(), &file.back_up(text)?);
        }
        let is_restored = SavedSettingsFile::read(dir)?.is_some();
        if is_restored {
            note("restored the saved settings of this network");
        }
        Ok(is_restored)
    }

    /// Returns whether these settings belong to the network that `dir` has entered. A stored
    /// directory may have the roster and settings of another network than its last.
    fn are_for_new_network(&self, dir: &Path) -> Result<bool> {
        let (before, after) = (&self.stored, Stored::read(dir)?);
        let was_away = before.roster.is_some() && !before.is_home();
        let is_known = !after.is_private() || after.roster_id() == before.roster_id();
        let topic = last_network(dir)?.map(|it| it.topic);
        let has_topic = self.saved.as_ref().is_some_and(|it| it.topic() == topic.as_deref());
        Ok(was_away && is_known && has_topic)
    }
}

/// Moves the settings of an open network that was left out of the way, even if they are invalid.
/// Settings that were saved for no network stay.
pub(crate) fn set_aside(dir: &Path) -> Result<()> {
    let Some(text) = SavedSettingsFile::read(dir)? else { return Ok(()) };
    let (file, old) = (SavedSettingsFile::lock(dir)?, Saved::read(dir).ok());
    if old.as_ref().is_none_or(|it| it.topic().is_some()) {
        let copy = file.back_up(&text)?;
        file.write(None)?;
        report_set_aside(old.as_ref(), &copy);
    }
    Ok(())
}

fn report_set_aside(old: Option<&Saved>, copy: &Path) {
    let keys = old.map(|it| format!(" ({})", it.keys().join(", "))).unwrap_or_default();
    note(&format!(
        "the saved settings of the previous network{keys} no longer apply, and are kept in {}",
        copy.display()
    ));
    let losses = old.map(|old| Saved::none(old.data_dir()).losses_since(old));
    losses.iter().flatten().for_each(|it| note(it));
}
