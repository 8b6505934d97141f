//! SIGHUP: what may change while a node runs is read again, and taken over as a whole or not at all.

use std::{collections::BTreeSet, net::SocketAddr};

use anyhow::Result;
use id_node::{
    AccessList, Node, ReloadEnd,
    data_dir::DataDir,
    settings::{
        ACCEPT_SECRET_FILE, Args, REMEMBER_GONE, SECRET_OPERATOR, Settings, TAG, Values, live,
    },
};
use id_proto::Network;
use serde_json::Value;
use tracing::{error, info, warn};

use super::{
    logging::{self, Logger},
    show::Shown,
};
use crate::cli;

/// What reads settings again, and has a node take them over.
#[derive(Debug)]
pub(crate) struct Reloader<'a> {
    node: &'a Node,
    dir: Option<&'a DataDir>,
    logger: &'a Logger,
    /// Where the node serves HTTP.
    http: Option<SocketAddr>,
    /// What the process was started with, by key.
    started: Values,
    /// Those of the last time that all was well.
    last: Settings,
}

impl<'a> Reloader<'a> {
    pub(crate) fn new(
        node: &'a Node,
        dir: Option<&'a DataDir>,
        logger: &'a Logger,
        http: Option<SocketAddr>,
        settings: Settings,
    ) -> Self {
        let started = values(&settings);
        Self { node, dir, logger, http, started, last: settings }
    }

    /// Reads again what may change, and has the node take it over; what is wrong changes nothing. Cancel
    /// safe, but some of it may have been taken over.
    pub(crate) async fn reload(&mut self) {
        if !has_files(&self.last) {
            return info!("SIGHUP: there is no configuration file and no list to read again");
        }
        match self.read().await {
            Ok((settings, access, next)) => self.take_over(settings, access, next).await,
            Err(error) => {
                self.node.note_reload(ReloadEnd::Failed);
                let error = format!("{error:#}");
                error!(event = "reload_failed", error, "SIGHUP: nothing is changed");
            }
        }
    }

    /// The settings, their lists, and the network that a restart would join.
    async fn read(&self) -> Result<(Settings, AccessList, Result<Network>)> {
        let (given, network) = (self.last.layers.given().clone(), self.last.network.clone());
        // A file may be on a disk that is slow to answer, or a pipe; the node goes on meanwhile.
        let read = tokio::task::spawn_blocking(move || {
            let settings = Settings::again(&given, network)?;
            // Another secret that can't be read would leave this node behind when the old one is removed.
            settings.secrets(settings.network.clone())?;
            let next = settings.next_network();
            anyhow::Ok((settings, next))
        });
        let (settings, next) = read.await??;
        let access = settings.live.access(self.dir)?;
        Ok((settings, access, next))
    }

    async fn take_over(&mut self, new: Settings, access: AccessList, next: Result<Network>) {
        let (before, after) = (values(&self.last), values(&new));
        let mut changed = differing(&before, &after, is_live);
        let mut stale = differing(&self.started, &after, |key| !is_live(key));
        self.change_secrets(&new, next, &mut stale).await;
        let secrets = differing(&before, &after, |key| key.starts_with("topic-secret"));
        changed.extend(secrets.into_iter().filter(|key| !stale.contains(key)));
        cli::warn_of_misplaced(&new.tags());
        if !stale.is_empty() {
            let settings = stale.join(", ");
            warn!(
                event = "restart_needed",
                settings, "SIGHUP: the old values of these settings stay in force until a restart"
            );
        }
        for peer in new.live.bootstrap.iter().filter(|peer| !access.admits(&peer.id)) {
            warn!(peer = %peer.id, "a --bootstrap peer isn't admitted any more; the next start will refuse it");
        }
        let (denied, allowed) = (access.deny.len(), access.allow.as_ref().map(BTreeSet::len));
        let (n_before, whom) = (self.node.view().entries.len(), access.to_string());
        self.node.set_access(access).await;
        let removed = n_before.saturating_sub(self.node.view().entries.len());
        self.change(&new, &changed).await;
        self.node.note_reload(ReloadEnd::Applied);
        let changed = (!changed.is_empty()).then(|| changed.join(", "));
        info!(
            event = "reloaded",
            denied, allowed, removed, changed, "SIGHUP: reloaded; allowed: {whom}"
        );
        if let Some(Err(error)) =
            self.dir.map(|dir| dir.write_settings(&Shown::with_whole_paths(&new).to_json()))
        {
            warn!(%error, "SIGHUP: programs on this machine are told the settings of before");
        }
        self.last = new;
    }

    /// Another secret is taken over at once if the node is in its network already, or knows that it was replaced.
    async fn change_secrets(&self, new: &Settings, next: Result<Network>, stale: &mut Vec<&str>) {
        let next = next.and_then(|next| new.secrets(next));
        let secrets = match next {
            Ok(secrets) => secrets,
            Err(error) => {
                let error = format!("{error:#}");
                return warn!(
                    event = "restart_would_fail",
                    error, "SIGHUP: the node couldn't start again"
                );
            }
        };
        let is_known = self.node.knows_secret_of(&secrets.network);
        let names_network = |key: &str| key.starts_with("topic");
        if is_known {
            stale.retain(|key| !names_network(key) || *key == "topic");
            self.node.set_secrets(secrets).await;
            if self.node.is_secret_replaced() {
                cli::warn_of_replaced_secret(new);
            }
        } else if !stale.iter().any(|key| names_network(key)) {
            stale.push("topic-secret");
        }
    }

    /// The lists are in force already.
    async fn change(&self, new: &Settings, changed: &[&str]) {
        if changed.contains(&"name")
            && let Err(error) = self.node.set_name(new.live.name.clone()).await
        {
            warn!(%error, "SIGHUP: the name can't be changed");
        }
        if changed.contains(&TAG) {
            self.node.set_tags(cli::tags(new, self.http)).await;
        }
        if changed.contains(&REMEMBER_GONE) {
            self.node.remember_gone(new.layers.remember_gone()).await;
        }
        if changed.contains(&"bootstrap") {
            self.node.set_seeds(new.hosts().seeds).await;
            self.node.set_bootstrap(new.live.bootstrap.clone()).await;
        }
        if changed.contains(&"log-level") {
            self.set_log_level(new);
        }
    }

    fn set_log_level(&self, new: &Settings) {
        if logging::filter_by_variable().is_some() {
            return warn!("SIGHUP: RUST_LOG beats the log level");
        }
        if let Err(error) = self.logger.set_level(new.live.log_level) {
            warn!(%error, "SIGHUP: the log level can't be changed");
        }
    }
}

/// Whether a later look may find something else. A configuration file may come to name a list.
fn has_files(settings: &Settings) -> bool {
    let Args { config, options, .. } = &settings.layers.given().args;
    let files = [&options.deny_file, &options.allow_file, &options.topic_secret_file];
    let accepted = settings.layers.accept_secret_file();
    config.is_some() || accepted.is_some() || files.into_iter().any(Option::is_some)
}

/// The settings in force; but the topic as it is set, because the network is read at the start only.
fn values(settings: &Settings) -> Values {
    let mut values = settings.layers.values(&settings.in_force());
    values.insert("topic".to_owned(), settings.layers.options.values()["topic"].clone());
    values
}

/// Whether a running node takes it over.
fn is_live(key: &str) -> bool {
    let added = [TAG, REMEMBER_GONE, ACCEPT_SECRET_FILE, SECRET_OPERATOR];
    live::KEYS.contains(&key) || added.contains(&key)
}

fn differing<'a>(one: &'a Values, other: &Values, counts: fn(&str) -> bool) -> Vec<&'a str> {
    let differs = |(key, value): &(&String, &Value)| counts(key) && other.get(*key) != Some(value);
    one.iter().filter(differs).map(|(key, _)| key.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_is_named_whichever_side_sets_it() {
        let values = |values: Value| values.as_object().unwrap().clone();
        let one = values(serde_json::json!({ "a": null, "b": 1, "c": "x" }));
        let other = values(serde_json::json!({ "a": 1, "b": null, "c": "x" }));
        assert_eq!(differing(&one, &other, |_| true), ["a", "b"]);
        assert_eq!(differing(&one, &other, |key| key == "b"), ["b"]);
    }
}
