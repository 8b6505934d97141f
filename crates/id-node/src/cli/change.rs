//! `config set` and `config unset`: change the saved settings, and report the effect on the node.

use std::{path::PathBuf, time::UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::daemon::{data_dir::is_used, enrolment::Stored};
use id_settings::{Change, Changed, Given, Saved, Settings, reloads};

use super::{
    logging::note,
    probe,
    reload::{Response, request},
    saved::{Update, in_last_network},
    target,
};

/// A validated change.
pub(crate) struct Plan<'a> {
    change: &'a Change,
    given: Given,
    dir: PathBuf,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(change: &'a Change, given: &Given) -> Result<Self> {
        if let Some(key) = given.flags_to_save().first() {
            bail!("--{key} is not saved as a flag of this command: write `config set {key}=VALUE`");
        }
        let given = target::for_config(given)?;
        given.with_file()?;
        let dir =
            Settings::data_dir_of(&given).context("--ephemeral: such a node saves nothing")?;
        let plan = Self { change, given, dir };
        // Validate the change without taking the lock, because locking would create the directory.
        plan.apply(&in_last_network(&Saved::read(&plan.dir)?)?)?;
        Ok(plan)
    }

    pub(crate) fn perform(self) -> Result<()> {
        super::owner::adopt(&self.dir);
        let update = Update::begin(&self.dir)?;
        let current = update.current()?;
        let (changed, settings) = self.apply(&current)?;
        let (new, mut keys) = (&changed.saved, changed.keys());
        // If no value changes, don't rewrite the file, which would drop the comments that a user
        // added.
        let is_needed = keys.is_empty() || !new.keys_changed_since(&current).is_empty();
        let is_changed = is_needed && new.text() != current.text() && update.write(new)?;
        let (response, path) = (request(&self.dir)?, new.path().display());
        if is_changed && !self.is_repair(&current) {
            undo_if_refused(&update, &response)?;
        }
        note(&match self.change {
            _ if !is_changed => format!("{path} is unchanged"),
            Change::Set { .. } => format!("saved in {path}"),
            Change::Unset { .. } => format!("removed from {path}"),
        });
        new.losses_since(&current).iter().chain(&changed.absent).for_each(|it| note(it));
        let overridden = self.overridden(&changed, &response)?;
        if !is_changed && matches!(self.change, Change::Unset { .. }) {
            keys.retain(|key| overridden.contains(key));
        }
        report(&response, &keys)?;
        if matches!(response, Response::Stopped) {
            note(match is_used(&self.dir) {
                true => "the node is not running, and reads the settings at its next start",
                false => "no node has run in that directory yet; --data-dir selects another one",
            });
        }
        let ends_relay = keys.contains(&"serve-relay")
            && settings.as_ref().is_some_and(|it| it.relay_rate().is_none());
        let warnings = settings.map(|it| {
            let sets_tag = keys.iter().any(|key| key.starts_with("tag"));
            let tags = super::warnings::case_warnings(&it.tags()).into_iter().filter(|_| sets_tag);
            let allows = self.allow_warnings(&it).filter(|_| keys.contains(&"service"));
            let others = tags.chain(allows.into_iter().flatten());
            let others = others.map(|warning| format!("warning: {warning}")).collect();
            [probe::warnings(&it, &self.dir, &keys, &response), others].concat()
        });
        warnings.iter().flatten().for_each(|it| note(it));
        if ends_relay {
            super::enrolment::only_hub(&Stored::read(&self.dir)?, &self.dir).inspect(|it| note(it));
        }
        ensure!(
            overridden.is_empty(),
            "the change of {} has no effect on the node: change or remove what overrides it",
            overridden.join(", ")
        );
        Ok(())
    }

    /// Checks the allow lists of the services against the node's roster, if it has one.
    fn allow_warnings(&self, settings: &Settings) -> Option<Vec<String>> {
        let roster = Stored::read(&self.dir).ok().filter(Stored::is_home)?.roster?;
        let now = UNIX_EPOCH.elapsed().ok()?.as_secs();
        Some(crate::services::allow_warnings(&settings.services().specs, &roster, now))
    }

    /// Returns the changed keys that have no effect, because a layer of higher precedence (flag,
    /// variable or configuration file) sets another value.
    fn overridden(&self, changed: &Changed, response: &Response) -> Result<Vec<&'static str>> {
        let mut keys = changed.keys();
        let values = match response {
            Response::Reloaded(_, report) => {
                keys.retain(|key| report.overrider(key).is_some());
                report.values()
            }
            Response::Stopped | Response::Unreachable(_) => {
                let layers = self.given.with_file()?;
                keys.retain(|key| {
                    let overrider = layers.overrider(key);
                    overrider.inspect(|by| note(&format!("{key}: overridden by {by}"))).is_some()
                });
                layers.options.values()
            }
        };
        keys.retain(|key| !changed.is_in_force(key, &values));
        Ok(keys)
    }

    /// Returns the validated change, and the node's settings after it. The settings are `None` if
    /// they are still invalid after a repair, as defined by `is_repair`.
    fn apply(&self, current: &Saved) -> Result<(Changed, Option<Settings>)> {
        let changed = self.change.apply(current)?;
        let settings = match Settings::with_saved(&self.given, &changed.saved) {
            Err(_) if self.is_repair(current) => return Ok((changed, None)),
            settings => settings?,
        };
        if changed.keys().contains(&"name") && matches!(self.change, Change::Set { .. }) {
            let stored = Stored::read(&self.dir)?;
            super::warnings::ignored_name(&settings, stored.member())
                .map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))?;
        }
        Ok((changed, Some(settings)))
    }

    /// Returns whether the change removes a setting while the settings are invalid. Several such
    /// steps may be needed, so none of them is refused.
    fn is_repair(&self, current: &Saved) -> bool {
        matches!(self.change, Change::Unset { .. })
            && Settings::with_saved(&self.given, current).is_err()
    }
}

/// Restores the file if the node has refused it, because its next start would fail too.
pub(super) fn undo_if_refused(update: &Update, response: &Response) -> Result<()> {
    let Response::Reloaded(outcome, _) = response else { return Ok(()) };
    let Some(error) = &outcome.error else { return Ok(()) };
    let old = update.undo()?;
    // Reload again, only to clear the failed reload from the node's status.
    let _ = request(old.data_dir());
    bail!("the running node has refused the settings, so nothing is changed: {error}")
}

/// Reports what a running node has done with each key.
pub(super) fn report(response: &Response, keys: &[&str]) -> Result<()> {
    match response {
        Response::Stopped => {}
        Response::Unreachable(advice) => {
            note(advice);
            for key in keys.iter().filter(|key| !reloads(key)) {
                note(&format!("{key}: takes effect only after a restart"));
            }
        }
        Response::Reloaded(outcome, report) => {
            let error = outcome.error.as_deref().unwrap_or_default();
            ensure!(error.is_empty(), "the running node keeps its old settings: {error}");
            for key in keys {
                let by_variable = *key == "log-level" && outcome.has_log_filter;
                note(&match report.overrider(key).or(by_variable.then(|| "RUST_LOG".to_owned())) {
                    Some(by) => format!("{key}: overridden by {by}"),
                    None if outcome.restart_needed.iter().any(|it| it == key) => {
                        format!("{key}: restart the node to apply it")
                    }
                    None => format!("{key}: applied by the running node"),
                });
            }
        }
    }
    Ok(())
}
