//! Saves the flags of `init` and `join`, once the command has succeeded.

use std::path::Path;

use anyhow::Result;
use id_settings::{Given, Layers, Saved, Settings};

use crate::cli::{
    change::{report, undo_if_refused},
    logging::note,
    probe,
    reload::request,
    saved::{Update, in_last_network},
};

/// Saves the flags after `--no-start`. A node that runs already applies them.
pub(super) fn save_for_later(settings: &Settings, dir: &Path) -> Result<()> {
    let given = settings.layers.given();
    if !is_saved(given, dir) {
        let update = Update::begin(dir)?;
        let old = update.current()?;
        let new = old.with_flags(given)?;
        let settings = Settings::with_saved(given, &new)?;
        let is_changed = update.write(&new)?;
        let response = request(dir)?;
        if is_changed {
            undo_if_refused(&update, &response)?;
        }
        let keys = report_saved(&settings.layers, &old, &new);
        report(&response, &keys)?;
        probe::warnings(&settings, dir, &keys, &response).iter().for_each(|it| note(it));
    }
    report_remainder(given, dir);
    Ok(())
}

/// Saves the flags with which a node has bound its sockets. Returns its settings, in which they
/// have moved to the saved layer.
pub(crate) fn save_at_start(settings: &Settings) -> Result<Settings> {
    let given = settings.layers.given();
    let Some(dir) = settings.data_dir.as_deref().filter(|_| given.is_saving()) else {
        return Ok(settings.clone());
    };
    if !is_saved(given, dir) {
        match save(&settings.layers, dir) {
            // Only the record of the flags is lost, as on a full disk after an upgrade.
            Err(error) if unsaved_keys(given, dir).is_some_and(|it| it.is_empty()) => {
                note(&format!("can't record the flags: {error:#}"));
            }
            result => result?,
        }
    }
    report_remainder(given, dir);
    // The file may have further changes by now, which the node has yet to apply.
    let read = settings.layers.saved().cloned().unwrap_or_else(|| Saved::none(dir));
    let in_force = read.for_topic(Some(settings.network.topic()))?.with_flags(given)?;
    Ok(Settings {
        layers: settings.layers.clone().with_flags_saved(&in_force)?,
        ..settings.clone()
    })
}

fn save(layers: &Layers, dir: &Path) -> Result<()> {
    let update = Update::begin(dir)?;
    let old = update.current()?;
    let new = old.with_flags(layers.given())?;
    update.write(&new)?;
    report_saved(layers, &old, &new);
    Ok(())
}

/// Names the flags of an earlier run, if this one has none and leaves them saved.
pub(super) fn report_kept(given: &Given, dir: &Path) {
    let keys = Saved::read(dir).map(|it| it.flags()).unwrap_or_default();
    if !given.is_saving() && !keys.is_empty() {
        note(&format!("still saved: {}; `id-node config unset` removes one", listed(&keys)));
    }
}

/// Says so if a start has failed before the flags were saved.
pub(crate) fn report_failure(given: &Given) {
    let keys = Settings::data_dir_of(given).and_then(|dir| unsaved_keys(given, &dir));
    let keys = keys.unwrap_or_else(|| given.flags_to_save());
    if !keys.is_empty() {
        note(&format!("not saved: {}; repeat the command", listed(&keys)));
    }
}

/// Returns whether saving the flags would change nothing. Needs no lock, and so no space on the disk.
fn is_saved(given: &Given, dir: &Path) -> bool {
    let compare = |old: Saved| Ok(in_last_network(&old)?.with_flags(given)?.text() == old.text());
    Saved::read(dir).and_then(compare).unwrap_or(false)
}

/// Returns the keys of the settings that saving the flags would change.
fn unsaved_keys(given: &Given, dir: &Path) -> Option<Vec<&'static str>> {
    let old = in_last_network(&Saved::read(dir).ok()?).ok()?;
    Some(old.with_flags(given).ok()?.keys_changed_since(&old))
}

/// Reports a change of the saved settings, and returns its keys.
fn report_saved(layers: &Layers, old: &Saved, new: &Saved) -> Vec<&'static str> {
    let changed = new.keys_changed_since(old);
    let mut flags = layers.given().flags_to_save();
    flags.retain(|key| changed.contains(key));
    if !flags.is_empty() {
        note(&format!("saved {} in {}", listed(&flags), new.path().display()));
    }
    new.losses_since(old).iter().for_each(|it| note(it));
    for (key, by) in flags.iter().filter_map(|key| Some((key, layers.overrider(key)?))) {
        note(&format!("in a start without --{key}, the saved value is overridden by {by}"));
    }
    changed
}

/// Names the flags and variables that a later start without them would miss.
fn report_remainder(given: &Given, dir: &Path) {
    if let Ok(saved) = Saved::read(dir) {
        saved.departures_from(given).iter().for_each(|it| note(it));
    }
    let names = given.unsaved();
    if !names.is_empty() {
        note(&format!("not saved: {}; the node needs them at each start", names.join(", ")));
    }
}

fn listed(keys: &[&str]) -> String {
    keys.iter().map(|key| format!("--{key}")).collect::<Vec<_>>().join(", ")
}
