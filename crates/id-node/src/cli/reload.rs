//! Reloads the settings on SIGHUP. If any of them is invalid, none is applied.

mod request;

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Result;
use id_discovery::{
    AccessList, DataDir, NodeConfig,
    daemon::{ReloadEnd, data_dir::SavedSettingsFile, text::without_tickets},
};
use id_proto::Network;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tracing::{error, info, warn};

pub(crate) use self::request::{Response, request};
use id_settings::{Args, SERVICE, SERVICE_USER, Saved, Settings, TAG, Values, reloads};

use super::{
    logging::{self, Logger},
    show::Report,
};
use crate::{Node, cli, services::Services};

/// The result of the last reload, which `settings.json` carries to `config set`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    /// The number of reloads since the start.
    count: u64,
    /// The digest of the saved settings when the reload began.
    saved: String,
    /// The reason why the old settings stay.
    pub(crate) error: Option<String>,
    /// The keys that have changed since the start, and need a restart.
    pub(crate) restart_needed: Vec<String>,
    /// Whether `RUST_LOG` overrides the log level.
    pub(crate) has_log_filter: bool,
}

impl Outcome {
    fn digest(saved: Option<&str>) -> String {
        blake3::hash(saved.unwrap_or_default().as_bytes()).to_string()
    }
}

/// State for reloading the settings of a running node.
#[derive(Debug)]
pub(crate) struct Reloader<'a> {
    node: &'a Node,
    services: &'a Services,
    dir: Option<&'a Arc<DataDir>>,
    logger: &'a Logger,
    /// The address of the HTTP server.
    listening: cli::listeners::Listening,
    /// The settings at startup, by key.
    at_startup: Values,
    /// The last valid settings.
    last: Settings,
    outcome: Outcome,
    /// The outcome of the last reload that has ended.
    published: watch::Sender<Outcome>,
}

impl<'a> Reloader<'a> {
    pub(crate) fn new(
        node: &'a Node,
        services: &'a Services,
        dir: Option<&'a Arc<DataDir>>,
        logger: &'a Logger,
        listening: cli::listeners::Listening,
        settings: Settings,
    ) -> Self {
        let at_startup = values(&settings);
        Self {
            node,
            services,
            dir,
            logger,
            listening,
            at_startup,
            last: settings,
            outcome: Outcome::default(),
            published: watch::Sender::default(),
        }
    }

    /// Returns a receiver of the outcomes.
    pub(crate) fn watch(&self) -> watch::Receiver<Outcome> {
        self.published.subscribe()
    }

    /// Returns whether the saved settings have changed since they were read.
    pub(crate) async fn is_outdated(&self) -> bool {
        let now = self.in_dir(|dir| Saved::read(dir.path()).ok()).await.flatten();
        let now = now.filter(|it| it.is_for(Some(self.last.network.topic())));
        now.as_ref().and_then(Saved::text) != self.last.layers.saved().and_then(Saved::text)
    }

    /// Reloads and applies the settings; invalid ones change nothing. If cancelled, they may be
    /// partly applied.
    pub(crate) async fn reload(&mut self) {
        if !has_files(&self.last) {
            return info!("SIGHUP: there is no configuration file or list to reload");
        }
        let saved = self.in_dir(|dir| SavedSettingsFile::read(dir.path())).await;
        let saved = Outcome::digest(saved.and_then(Result::ok).flatten().as_deref());
        self.outcome = Outcome {
            count: self.outcome.count + 1,
            saved,
            error: None,
            has_log_filter: logging::filter_by_variable().is_some(),
            ..self.outcome.clone()
        };
        match self.read().await {
            Ok((settings, access, next)) => self.apply(settings, access, next).await,
            Err(error) => {
                self.node.discovery().note_reload(ReloadEnd::Failed);
                let error = without_tickets(&format!("{error:#}"));
                error!(
                    event = "reload_failed",
                    error, "SIGHUP: reload failed; the old settings stay"
                );
                self.outcome.error = Some(error);
                self.record().await;
            }
        }
    }

    /// Publishes the outcome, and writes `settings.json`.
    async fn record(&self) {
        self.published.send_replace(self.outcome.clone());
        let json = Report::to_record(&self.last, self.outcome.clone());
        if let Some(Err(error)) = self.in_dir(move |dir| dir.write_settings(&json)).await {
            warn!(%error, "SIGHUP: can't update settings.json: local clients still see the old settings");
        }
    }

    /// Runs `work` on the data directory, if there is one, without blocking the node.
    async fn in_dir<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataDir) -> T + Send + 'static,
    ) -> Option<T> {
        let dir = self.dir.cloned()?;
        tokio::task::spawn_blocking(move || work(&dir)).await.ok()
    }

    /// Returns the settings, their access lists, and the network that a restart would join.
    async fn read(&self) -> Result<(Settings, AccessList, Result<Network>)> {
        let (given, network) = (self.last.layers.given().clone(), self.last.network.clone());
        let dir = self.dir.cloned();
        // A file may be on a slow disk, or be a pipe, and must not block the node.
        let read = tokio::task::spawn_blocking(move || {
            let settings = Settings::again(&given, network)?;
            // An unreadable accepted secret would cut this node off once the old one is removed.
            settings.secrets(settings.network.clone())?;
            let next = settings.next_network();
            let access = settings.access_with_keys(dir.as_deref())?;
            anyhow::Ok((settings, access, next))
        });
        read.await?
    }

    async fn apply(&mut self, new: Settings, access: AccessList, next: Result<Network>) {
        let (before, after) = (values(&self.last), values(&new));
        let mut changed = differing(&before, &after, is_live);
        let mut stale = differing(&self.at_startup, &after, |key| !is_live(key));
        self.change_secrets(&new, next, &mut stale).await;
        let secrets = differing(&before, &after, |key| key.starts_with("topic-secret"));
        changed.extend(secrets.into_iter().filter(|key| !stale.contains(key)));
        cli::warnings::warn_of_misplaced(&new.tags());
        cli::warnings::warn_of_ignored(&new);
        for loss in new.losses_since(&self.last) {
            warn!(event = "setting_replaced", "SIGHUP: {loss}");
        }
        if !stale.is_empty() {
            let settings = stale.join(", ");
            warn!(
                event = "restart_needed",
                settings, "SIGHUP: these settings need a restart to take effect"
            );
        }
        for peer in new.bootstrap.iter().filter(|peer| !access.admits(&peer.id)) {
            warn!(peer = %peer.id, "the access lists now exclude a --bootstrap peer; the next start will fail");
        }
        let (denied, allowed) = (access.deny.len(), access.allow.as_ref().map(BTreeSet::len));
        // These are the node's access lists. Without any, "everybody" would seem to describe the
        // allow list of a service.
        let has_lists = denied > 0 || allowed.is_some();
        let summary = if has_lists { format!("; peers allowed: {access}") } else { String::new() };
        let n_before = self.node.discovery().view().entries.len();
        let configure = |config: &mut NodeConfig| {
            new.configure(config, |key| changed.contains(&key));
            config.membership.access = access;
        };
        self.node.discovery().reconfigure(configure).await.expect("the settings are validated");
        let removed = n_before.saturating_sub(self.node.discovery().view().entries.len());
        self.change(&new, &changed);
        self.outcome.restart_needed = stale.into_iter().map(str::to_owned).collect();
        self.last = new;
        self.record().await;
        self.node.discovery().note_reload(ReloadEnd::Applied);
        let changed = (!changed.is_empty()).then(|| changed.join(", "));
        info!(event = "reloaded", denied, allowed, removed, changed, "SIGHUP: reloaded{summary}");
    }

    /// Applies a changed secret if the node already accepts it or knows that it was rotated out.
    async fn change_secrets(&self, new: &Settings, next: Result<Network>, stale: &mut Vec<&str>) {
        let next = next.and_then(|next| new.secrets(next));
        let secrets = match next {
            Ok(secrets) => secrets,
            Err(error) => {
                let error = format!("{error:#}");
                return warn!(
                    event = "restart_would_fail",
                    error, "SIGHUP: a restart with these settings would fail"
                );
            }
        };
        let is_known = self.node.discovery().knows_secret_of(&secrets.network);
        let names_network = |key: &str| key.starts_with("topic");
        if is_known {
            stale.retain(|key| !names_network(key) || *key == "topic");
            self.node.discovery().set_secrets(secrets).await;
            if self.node.discovery().is_secret_replaced() {
                cli::warnings::warn_of_replaced_secret(new);
            }
        } else if !stale.iter().any(|key| names_network(key)) {
            stale.push("topic-secret");
        }
    }

    /// Applies the changed settings that the library's configuration lacks.
    fn change(&self, new: &Settings, changed: &[&str]) {
        if changed.contains(&"name") {
            cli::warnings::warn_of_ignored_name(new, self.node);
        }
        if [TAG, SERVICE, SERVICE_USER].iter().any(|key| changed.contains(key)) {
            self.services.configure(cli::listeners::announced(new, self.listening));
        }
        if changed.contains(&"log-level") {
            self.set_log_level(new);
        }
    }

    fn set_log_level(&self, new: &Settings) {
        if logging::filter_by_variable().is_some() {
            return warn!("SIGHUP: RUST_LOG overrides the log level");
        }
        if let Err(error) = self.logger.set_level(new.log_level) {
            warn!(%error, "SIGHUP: the log level can't be changed");
        }
    }
}

/// Returns whether any setting comes from a file, so that a reload can change it.
fn has_files(settings: &Settings) -> bool {
    let Args { config, options, .. } = &settings.layers.given().args;
    let files = [&options.deny_file, &options.allow_file, &options.topic_secret_file];
    let accepted = settings.layers.accept_secret_file();
    let is_set = settings.data_dir.is_some() || config.is_some() || accepted.is_some();
    is_set || files.into_iter().any(Option::is_some)
}

/// Returns the effective settings, but with the topic as configured, because the network is only
/// selected at startup.
fn values(settings: &Settings) -> Values {
    let mut values = settings.values(None);
    values.insert("topic".to_owned(), settings.layers.options.values()["topic"].clone());
    values
}

/// Returns whether a reload applies this key whatever its value. A secret must be known already.
fn is_live(key: &str) -> bool {
    reloads(key) && !key.starts_with("topic-secret")
}

fn differing<'a>(one: &'a Values, other: &Values, counts: fn(&str) -> bool) -> Vec<&'a str> {
    let differs = |(key, value): &(&String, &Value)| counts(key) && other.get(*key) != Some(value);
    one.iter().filter(differs).map(|(key, _)| key.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differing_finds_keys_set_on_either_side() {
        let values = |values: Value| values.as_object().unwrap().clone();
        let one = values(serde_json::json!({ "a": null, "b": 1, "c": "x" }));
        let other = values(serde_json::json!({ "a": 1, "b": null, "c": "x" }));
        assert_eq!(differing(&one, &other, |_| true), ["a", "b"]);
        assert_eq!(differing(&one, &other, |key| key == "b"), ["b"]);
    }
}
