//! Listening in the topic, without announcing anything.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use anyhow::{Context, Result};
use id_client::{
    StopReason,
    id_proto::{PeerEntry, SignedAnnouncement, Source, iroh_base::EndpointAddr},
};
use id_node::{DhtBootstrap, HostConfig, NodeConfig, Observer, endpoint::Relay};
use tokio::time::{Instant, interval, sleep_until, timeout};

use super::{Outcome, Reached, Search};
use id_render::{Absence, Document, Extras, Header, model::Heard};

use crate::{commands::node_state::absence, exit::CliError};

/// Interval for checking `--max-peers` and updating the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of the query for gone peers. Origin: a guess; the node has just sent its table.
const GONE_TIMEOUT: Duration = Duration::from_secs(2);

impl Search<'_> {
    /// Listens until no new peers appear and `--min-peers` is met, or until a limit or an
    /// interrupt.
    pub(super) async fn listen(
        &mut self,
        header: Header,
        bootstrap: &[EndpointAddr],
    ) -> Result<Outcome> {
        let (settings, started) = (self.settings, Instant::now());
        let config = NodeConfig {
            bootstrap: bootstrap.to_vec(),
            dht: (cfg!(feature = "dht") && self.may_use_dht(bootstrap)).then(DhtBootstrap::default),
            mdns: settings.mdns,
            bootstrap_dns: settings.bootstrap_dns.clone(),
            ..NodeConfig::observer(settings.network.clone())
        };
        if !can_bootstrap(&config) {
            return Err(no_bootstrap().into());
        }
        let hosts = HostConfig { uses_system_dns: true, ..HostConfig::default() };
        let observer = Observer::join_with_hosts(self.endpoint.clone(), config, hosts);
        let observer = observer.await.context("can't join the network")?;
        let stopped_by = self.hear(&observer, started + settings.limits.timeout).await;
        let mut entries = observer.entries();
        entries.truncate(settings.limits.max_peers.get());
        let heard =
            Heard { entries, stopped_by, duration: started.elapsed(), limits: &settings.limits };
        let reached = if heard.entries.is_empty() { Reached::NoNode } else { Reached::SomeNode };
        let document = Document::of_gossip(header, &heard);
        let mut extras =
            Extras::of_announcements(heard.entries.iter().map(|entry| &entry.announcement));
        let absence = match stopped_by {
            Some(StopReason::Interrupted | StopReason::Timeout) => None,
            _ => self.gone_peers(&heard.entries).await,
        };
        extras.absence = Some(absence.unwrap_or_default().beside(&document));
        extras.choose_ips(&document, &BTreeMap::new());
        let found = heard.entries.into_iter().map(|entry| entry.announcement).collect();
        Ok(Outcome { document, extras, stopped_by, reached, doubt: None, found, not_handed: None })
    }

    /// Queries the node that has sent its table. A listener has missed the departures.
    async fn gone_peers(&self, entries: &[PeerEntry<SignedAnnouncement>]) -> Option<Absence> {
        let teller = entries.iter().find_map(|entry| match entry.source {
            Source::Told(by) => Some(by),
            Source::Own | Source::Gossip => None,
        });
        let node = teller.unwrap_or(entries.first()?.announcement.node_id);
        timeout(GONE_TIMEOUT, absence(self.client(), node.into())).await.ok()?.ok()
    }

    fn has_enough(&self, observer: &Observer) -> bool {
        let has_tags = |peer: &SignedAnnouncement| {
            self.settings.only.tags.iter().all(|it| it.matches_all(|key| peer.tag(key)))
        };
        observer.entries().iter().filter(|it| has_tags(&it.announcement)).count()
            >= self.settings.min_peers
    }

    /// Waits for the table to settle. Returns the reason if it stops early.
    async fn hear(&mut self, observer: &Observer, deadline: Instant) -> Option<StopReason> {
        let max_peers = self.settings.limits.max_peers.get();
        let mut settled = pin!(observer.settled());
        let mut polls = interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                () = &mut settled => match observer.entries().len() {
                    n if n > max_peers => return Some(StopReason::MaxPeers),
                    _ if self.has_enough(observer) => return None,
                    _ => settled.set(observer.settled()),
                },
                _ = polls.tick() => match observer.entries().len() {
                    n if n > max_peers => return Some(StopReason::MaxPeers),
                    n => self.progress.on_known(n),
                },
                () = sleep_until(deadline) => return Some(StopReason::Timeout),
                () = self.interrupt.asked() => return Some(StopReason::Interrupted),
                () = self.progress.tick() => {}
            }
        }
    }

    /// Returns whether to use the DHT. It is a third party, so it is used only with relays enabled,
    /// or on the public network without a bootstrap peer.
    fn may_use_dht(&self, bootstrap: &[EndpointAddr]) -> bool {
        let is_only_way = bootstrap.is_empty() && !self.settings.network.is_private();
        is_only_way || self.settings.relay.servers != Relay::Disabled
    }
}

/// Returns whether any bootstrap mechanism is enabled.
fn can_bootstrap(config: &NodeConfig) -> bool {
    let is_named = !config.bootstrap.is_empty() || !config.bootstrap_dns.is_empty();
    is_named || config.dht.is_some() || config.mdns
}

fn no_bootstrap() -> CliError {
    CliError::no_source(
        "no bootstrap peer is given, and a private network contacts no third party",
    )
    .with_hint(
        "name a NODE or --bootstrap PEER,…, omit --no-mdns to search the local network, or allow \
         third parties with --relay default",
    )
}
