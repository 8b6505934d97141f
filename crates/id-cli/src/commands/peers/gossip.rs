//! Listening in the topic, without announcing anything.

use std::{
    collections::BTreeMap,
    pin::pin,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use id_client::{
    AddressPolicy, AskError, FailKind, Hubs, StandingState, StopReason, Verdict, default_route,
    id_proto::{Peer, PeerEntry, SignedAnnouncement, Source, iroh_base::EndpointAddr},
    internals::StartNode,
};
use id_discovery::{DhtBootstrap, NodeConfig, Relay, daemon::Observer};
use id_render::{Document, Header};
use tokio::time::{Instant, interval, sleep_until, timeout};

use super::{Outcome, Search, Silence};
use crate::{commands::node_state::absence, exit::CliError, stderr};

/// Interval for checking `--max-peers` and updating the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of the query for gone peers at a node that has not responded to the first query. Origin:
/// it is that of the first.
const REDIAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Search<'_> {
    /// Listens until no new peers appear and `--min-peers` is met, or until a limit or an
    /// interrupt. Then crawls from these peers, if an option calls for that.
    pub(super) async fn listen(
        &mut self,
        header: Header,
        bootstrap: &[EndpointAddr],
    ) -> Result<Outcome> {
        let (settings, wait) = (self.settings, self.wait);
        let config = NodeConfig {
            bootstrap: bootstrap.to_vec(),
            dht: (cfg!(feature = "dht") && self.may_use_dht(bootstrap)).then(DhtBootstrap::default),
            mdns: settings.mdns,
            bootstrap_dns: settings.bootstrap_dns.clone(),
            uses_system_dns: true,
            ..NodeConfig::observer(settings.network.clone())
        };
        if !can_bootstrap(&config) {
            return Err(no_bootstrap().into());
        }
        let observer = Observer::join(self.endpoint.clone(), config);
        let observer = observer.await.context("can't join the network")?;
        let (stopped_by, first) = self.listen_until_joined(&observer, bootstrap).await;
        let mut entries = observer.entries();
        if let Some((first, addr)) = first.as_ref().filter(|_| settings.crawls) {
            // Keep the observer running during the crawl, because its endpoint has the addresses
            // from mDNS and the DHT.
            let mut seeds = self.start_nodes(&entries, bootstrap);
            seeds.sort_by_key(|it| it.id != addr.id);
            seeds.truncate(settings.limits.max_peers.get());
            return self.crawl(header, &seeds, Some(first)).await;
        }
        entries.truncate(settings.limits.max_peers.get());
        let mut verdict = match first.as_ref().map(|(node, _)| node.verdict()) {
            _ if entries.is_empty() => {
                Verdict::Failed(AskError::new(FailKind::Timeout, "no announcement"))
            }
            Some(verdict @ Verdict::Doubtful(_)) => verdict,
            _ if stopped_by.is_none() && observer.is_joining() => {
                Verdict::Doubtful(StandingState::Joining.because("fetching the table"))
            }
            // The list came from gossip, so it is complete even if no node responded to a query.
            _ => Verdict::Complete,
        };
        let mut document =
            Document::of_gossip(header, &entries, stopped_by, &settings.limits, wait.elapsed());
        // The listener joined after earlier departures were broadcast, so query a node for them.
        let time_left = wait.time_left();
        let absence = match &first {
            Some((node, addr)) => self.absence_at(node, addr, time_left).await,
            None => Ok(Vec::new()),
        };
        if let (Verdict::Complete, Err(error)) = (&verdict, &absence) {
            verdict = Verdict::Truncated(error.clone());
        }
        document.set_states(&absence.unwrap_or_default());
        document.choose_ips(&BTreeMap::new());
        document.apply_verdict(&verdict);
        let found = entries.into_iter().map(|entry| entry.announcement).collect();
        Ok(Outcome { found, silence: self.silence, ..Outcome::new(document, stopped_by, verdict) })
    }

    /// Requests the gone peers of a start node. Fails only if that node has responded before: one
    /// behind a firewall is heard by gossip alone.
    async fn absence_at(
        &self,
        node: &StartNode,
        addr: &EndpointAddr,
        time: Duration,
    ) -> Result<Vec<Peer>, AskError> {
        let Some(session) = node.session() else {
            let asked = timeout(REDIAL_TIMEOUT, absence(self.client.clone(), addr.clone())).await;
            return Ok(asked.ok().and_then(Result::ok).unwrap_or_default());
        };
        let states = self.client.clone().with_timeout(time).states_over(session).await?;
        let now = SystemTime::now();
        Ok(states.into_iter().flatten().map(|it| Peer::stated(it, now)).collect())
    }

    /// Listens until the table settles, and continues while the listener or the node that sent its
    /// table is still joining. Returns the reason if it stopped early. Also returns that node,
    /// unless there is none, time has run out or the command was interrupted.
    async fn listen_until_joined(
        &mut self,
        observer: &Observer,
        bootstrap: &[EndpointAddr],
    ) -> (Option<StopReason>, Option<(StartNode, EndpointAddr)>) {
        let timeout = self.settings.limits.timeout;
        loop {
            let stopped_by =
                self.listen_until_settled(observer, Instant::now() + self.wait.time_left()).await;
            let has_time = matches!(stopped_by, None | Some(StopReason::MaxPeers));
            let source = self.start_nodes(&observer.entries(), bootstrap).into_iter().next();
            let Some(addr) = source.filter(|_| has_time) else { return (stopped_by, None) };
            let client = self.client.clone().with_timeout(self.wait.request_timeout);
            let mut node = StartNode::query(&client, addr.clone()).await;
            node.is_local = self.settings.is_local;
            let is_joining = observer.is_joining() || node.verdict().is_joining();
            if stopped_by.is_some() || !is_joining || self.wait.elapsed() >= timeout / 2 {
                return (stopped_by, Some((node, addr)));
            }
        }
    }

    /// Returns the peers with the addresses that may be dialled. This machine's node comes first, or
    /// else the node that has sent its table.
    fn start_nodes(
        &self,
        entries: &[PeerEntry<SignedAnnouncement>],
        bootstrap: &[EndpointAddr],
    ) -> Vec<EndpointAddr> {
        let policy =
            AddressPolicy::of_crawl(&self.settings.network, &self.endpoint.addr(), bootstrap);
        let policy = Hubs::of(&self.endpoint)
            .iter()
            .fold(policy, |policy, hubs| policy.through(&hubs.list()));
        let addr = |peer: &SignedAnnouncement| {
            let named = bootstrap.iter().find(|it| it.id == peer.node_id && !it.is_empty());
            named
                .cloned()
                .unwrap_or_else(|| default_route::select(policy.select(peer.endpoint_addr())))
        };
        let source = entries.iter().find_map(|entry| match entry.source {
            Source::Told(by) => Some(by),
            Source::Own | Source::Gossip => None,
        });
        let local = bootstrap.first().filter(|_| self.settings.is_local);
        let others = entries.iter().map(|it| &it.announcement);
        let others = others.filter(|it| local.is_none_or(|local| local.id != it.node_id));
        let mut others: Vec<_> = others.map(addr).collect();
        others.sort_by_key(|it| Some(it.id) != source);
        local.cloned().into_iter().chain(others).collect()
    }

    fn has_enough(&self, observer: &Observer) -> bool {
        let has_tags = |peer: &SignedAnnouncement| {
            self.settings.output.only.tags.iter().all(|it| it.matches_all(|key| peer.tag(key)))
        };
        observer.entries().iter().filter(|it| has_tags(&it.announcement)).count()
            >= self.settings.output.min_peers
    }

    /// Waits for the table to settle. Returns the reason if it stops early.
    async fn listen_until_settled(
        &mut self,
        observer: &Observer,
        deadline: Instant,
    ) -> Option<StopReason> {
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
                    // Leave half of the timeout for the crawl, which finds the remaining peers.
                    1.. if self.settings.crawls && self.wait.elapsed() >= self.settings.limits.timeout / 2 => return None,
                    0 => self.explain_silence(observer),
                    n => self.progress.on_known(n),
                },
                () = sleep_until(deadline) => return Some(StopReason::Timeout),
                () = self.interrupt.asked() => return Some(StopReason::Interrupted),
                () = self.progress.tick() => {}
            }
        }
    }

    /// Prints the cause of the silence once it is known. A node may still appear until the timeout.
    fn explain_silence(&mut self, observer: &Observer) {
        self.progress.on_known(0);
        let has_relays = self.settings.relay.servers != Relay::Disabled;
        let silence = Silence::of(observer.dht_contact(), &self.endpoint, has_relays);
        let before = std::mem::replace(&mut self.silence, silence);
        if let Some(new) = silence.filter(|it| Some(*it) != before)
            && self.settings.output.progress.prints_notes()
        {
            self.progress.aside(|| stderr::note(&format!("{}; still listening", new.cause())));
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
         third parties with --internet",
    )
}
