//! Saves the flags of `init` and `join`, once the command has succeeded.

use std::path::Path;

use anyhow::Result;
use id_node::settings::{Given, Layers, Saved, Settings};

use crate::cli::{
    change::{report, undo_if_refused},
    logging::note,
    reload::request,
    saved::{Update, in_last_network},
};

/// Saves the flags after `--no-start`. A node that runs already applies them.
pub(super) fn save_for_later(settings: &Settings, dir: &Path) -> Result<()> {
    let given = settings.layers.given();
    if !is_saved(given, dir) {
        let (update, keys) = (Update::begin(dir)?, given.flags_to_save());
        let new = update.current()?.with_flags(given, &keys)?;
        Settings::with_saved(given, &new)?;
        let is_changed = update.write(&new)?;
        let response = request(dir)?;
        if is_changed {
            undo_if_refused(&update, &response)?;
        }
        report_saved(&settings.layers, &new);
        report(&response, &keys)?;
    }
    report_unsaved(given);
    Ok(())
}

/// Saves the flags with which a node has bound its sockets. Returns its settings, in which they
/// have moved to the saved layer.
pub(crate) fn save_at_start(settings: &Settings) -> Result<Settings> {
    let given = settings.layers.given();
    let Some(dir) = settings.data_dir.as_deref().filter(|_| given.enrolment().is_some()) else {
        return Ok(settings.clone());
    };
    let keys = given.flags_to_save();
    if !is_saved(given, dir) {
        let update = Update::begin(dir)?;
        let new = update.current()?.with_flags(given, &keys)?;
        update.write(&new)?;
        report_saved(&settings.layers, &new);
    }
    report_unsaved(given);
    // The file may have further changes by now, which the node has yet to apply.
    let read = settings.layers.saved().cloned().unwrap_or_else(|| Saved::none(dir));
    let in_force = read.for_topic(Some(settings.network.topic()))?.with_flags(given, &keys)?;
    let layers = settings.layers.clone().with_flags_saved(&keys, in_force);
    Ok(Settings { layers, ..settings.clone() })
}

/// Says so if a start has failed before the flags were saved.
pub(crate) fn report_failure(given: &Given) {
    let is_lost = Settings::data_dir_of(given).is_some_and(|dir| !is_saved(given, &dir));
    if is_lost && !given.flags_to_save().is_empty() {
        note(&format!("not saved: {}; repeat the command", listed(&given.flags_to_save())));
    }
}

/// Returns whether saving the flags would change nothing. Needs no lock, and so no space on the disk.
fn is_saved(given: &Given, dir: &Path) -> bool {
    let compare = |old: Saved| {
        let new = in_last_network(&old)?.with_flags(given, &given.flags_to_save())?;
        Ok(new.text() == old.text())
    };
    Saved::read(dir).and_then(compare).unwrap_or(false)
}

fn report_saved(layers: &Layers, saved: &Saved) {
    let keys = layers.given().flags_to_save();
    if !keys.is_empty() {
        note(&format!("saved {} in {}", listed(&keys), saved.path().display()));
    }
    for (key, by) in keys.iter().filter_map(|key| Some((key, layers.overrider(key)?))) {
        note(&format!("in a start without --{key}, the saved value is overridden by {by}"));
    }
}

fn report_unsaved(given: &Given) {
    let names = given.unsaved();
    if !names.is_empty() {
        note(&format!("not saved: {}; the node needs them at each start", names.join(", ")));
    }
}

fn listed(keys: &[&str]) -> String {
    keys.iter().map(|key| format!("--{key}")).collect::<Vec<_>>().join(", ")
}
