//! Writes the saved settings, one process at a time.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::logging::note;
use crate::{
    data_dir::{SavedSettingsFile, last_network},
    settings::Saved,
};

/// Timeout for the lock. Origin: each holder waits for a reload, and a playbook may start dozens.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A change of the saved settings. Other processes wait until it is dropped.
pub(crate) struct Update {
    file: SavedSettingsFile,
    old: Saved,
}

impl Update {
    pub(crate) fn begin(dir: &Path) -> Result<Self> {
        let file = lock(dir)?;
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
        let copy = (!self.old.is_for(new.topic())).then(|| self.file.back_up()).transpose()?;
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

/// Moves the settings of a network that was left out of the way, even if they are invalid. Settings
/// that were saved for no network stay.
pub(crate) fn set_aside(dir: &Path) -> Result<()> {
    if SavedSettingsFile::read(dir)?.is_none() {
        return Ok(());
    }
    let (file, old) = (lock(dir)?, Saved::read(dir).ok());
    if old.as_ref().is_none_or(|it| it.topic().is_some()) {
        let copy = file.back_up()?;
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

fn lock(dir: &Path) -> Result<SavedSettingsFile> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        if let Some(file) = SavedSettingsFile::try_lock(dir)? {
            return Ok(file);
        }
        ensure!(
            Instant::now() < deadline,
            "another id-node is changing the settings in {}: try again when it has ended",
            dir.display()
        );
        thread::sleep(POLL_INTERVAL);
    }
}
