//! The high-level API, which lists peers given this machine's node, a ticket or an address.

mod fallback;
mod location;
mod peer_list;
mod table;
pub(crate) mod watch;

use std::{
    str::FromStr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use id_proto::{Invitation, Network, PeerRef, SignedAnnouncement, hub, iroh_base::EndpointAddr};
use iroh::{
    Endpoint, RelayMode,
    endpoint::{
        Builder, PortmapperConfig,
        presets::{self, Preset},
    },
};
use tracing::warn;

pub use self::peer_list::PeerList;
use self::{
    fallback::{Candidates, select_fallbacks},
    location::Location,
    table::Table,
};
use crate::{
    AskError, FailKind, Hubs, PeerStatus, SecretSwitch, StopReason, Verdict,
    client::{Client, snapshot::Scope},
    clock::{Instant, timeout},
    crawl::{CrawlReport, Crawler, Limits},
    quic::{compatible_crypto_provider, crypto_provider},
};

/// How long a listing waits for a table that is still filling. Origin: it exceeds the 15 s for
/// which a joining node searches for peers.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

const STALE_SECRET: &str = "the network refuses this client. Most likely its secret has changed, as after any \
    revocation: get a new ticket from `id-cli ticket --with-secret`. `Target::local` beside a node, and \
    an invited observer of id-discovery, follow such changes by themselves";
const UNUSED_HUBS: &str = "this endpoint cannot use the network's hubs, and so cannot reach members behind \
    NAT: bind it with the preset `&Target` or `&Hubs`";
const UNUSED_RELAYS: &str = "this endpoint has hubs in place of the relays that peers announce, and so cannot \
    reach them behind NAT: bind it with `presets::N0` and `crypto_provider()`, or with the network's relays";

/// A node to query, and its network. Keep it between calls; clones share what it has learned.
///
/// [`Target::local`] is this machine's node. Parsing accepts a ticket, a node id and `[ID@]HOST[:PORT]`.
/// The network is then that of a ticket with a secret, or else the public one.
///
/// In a private network, a parsed target falls back to the ticket's hubs and to members of its last
/// list if its node does not respond. It cannot follow a change of the secret.
///
/// `&Target` is a preset for [`Endpoint::bind`]. For a remote node in a network without a secret,
/// it selects the relays and address lookup of n0, as a default node does. Otherwise it selects
/// only the relays in the ticket, or else [`Hubs`]. Relay certificates are also accepted if they
/// chain to the system's root certificates. One endpoint with hubs can be used for any number of
/// targets. The target can be used right after binding: do not await `Endpoint::online`.
#[derive(Debug, Clone)]
pub struct Target {
    location: Location,
    /// `None` for the network of this machine's node.
    network: Option<Network>,
    hubs: Hubs,
    memory: Arc<Mutex<Memory>>,
}

/// The state that a target keeps between calls.
#[derive(Debug, Default)]
struct Memory {
    /// Members from the last complete list, which are tried if the target's own nodes do not
    /// respond.
    fallbacks: Vec<EndpointAddr>,
    /// The handle for this target's hubs on the most recently used endpoint that was bound with a
    /// different `Hubs` preset than the target's own.
    hubs: Option<Hubs>,
    has_warned: bool,
}

/// An error parsing a [`Target`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct ParseTargetError(String);

impl FromStr for Target {
    type Err = ParseTargetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let location = Location::parse(text).map_err(ParseTargetError)?;
        let network = Invitation::choose(None, None, location.peer()).network();
        Ok(Self::new(location, Some(network.map_err(|it| ParseTargetError(it.to_string()))?)))
    }
}

impl Target {
    fn new(location: Location, network: Option<Network>) -> Self {
        let hubs = Hubs::default();
        network.iter().for_each(|network| hubs.set(network, location.hubs()));
        Self { location, network, hubs, memory: Arc::default() }
    }

    /// Returns the node on this machine, which is found as `id-cli` finds it: the user's own, or else
    /// the system's service.
    ///
    /// Each call reads the node's data directory again, and so follows its restarts and every change of
    /// the secret. In a private network, the program must be allowed to read that directory. Calls fail
    /// with [`FailKind::NoAddress`] while no node runs.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    pub fn local() -> Self {
        Self::new(Location::Local(None), None)
    }

    /// Like [`Self::local`], for the node that runs with this `--data-dir`.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    pub fn in_data_dir(dir: impl Into<std::path::PathBuf>) -> Self {
        Self::new(Location::Local(Some(dir.into())), None)
    }

    /// Sets the network: [`Network::open`] for a node with `--topic`, or [`Network::derive`] if it
    /// also has a secret.
    pub fn with_network(self, network: Network) -> Self {
        Self::new(self.location, Some(network))
    }

    /// Returns the verified announcements of the node and all its present peers.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::list`], and with [`FailKind::Incomplete`] if the list may lack peers, as
    /// that of an isolated or revoked node does. Fails with [`FailKind::Busy`] if an endpoint keeps
    /// calling more than once a second.
    pub async fn peers(&self, endpoint: &Endpoint) -> Result<Vec<crate::Peer>, AskError> {
        let Table { peers, verdict, n_omitted, .. } = self.table(endpoint, Scope::Standing).await?;
        crate::verdict::warn_of_omitted(n_omitted);
        match verdict {
            Verdict::Complete => Ok(peers),
            Verdict::Truncated(error) => Err(error),
            verdict => Err(AskError::new(FailKind::Incomplete, verdict)),
        }
    }

    /// Returns the present and the gone peers, and whether that list is complete. Waits for up to
    /// 20 s while the node's table is filling. If a ticket names several nodes, one with a complete
    /// list is preferred. After an initial burst, a node's rate limit allows each endpoint one call
    /// a second, and more frequent calls are delayed.
    ///
    /// # Errors
    ///
    /// Fails if no node responds, and with [`FailKind::NotMember`] if the nodes are in another network or
    /// have changed their secret.
    pub async fn list(&self, endpoint: &Endpoint) -> Result<PeerList, AskError> {
        self.table(endpoint, Scope::States).await.map(PeerList::new)
    }

    /// Crawls the network from the node. [`Crawler`] has more options, and reports progress.
    ///
    /// Waits for up to half of the timeout while the node's table is filling. If its list may lack
    /// peers, the report is not [complete](CrawlReport::is_complete).
    ///
    /// # Errors
    ///
    /// Fails like [`Self::list`]. The failures of other peers are in the report.
    pub async fn crawl(
        &self,
        endpoint: &Endpoint,
        limits: Limits,
    ) -> Result<CrawlReport, AskError> {
        let (started, mut candidates) = (Instant::now(), self.candidates(endpoint).await?);
        let (client, mut seeds) = (candidates.client.clone(), candidates.seeds.clone());
        let first =
            timeout((limits.timeout / 4).min(JOIN_TIMEOUT), candidates.first_responding()).await;
        let mut first = match first {
            Ok(Err(error)) if seeds.is_empty() => return Err(self.add_advice(error, &candidates)),
            first => first.ok().and_then(Result::ok),
        };
        if let Some((addr, node)) = &mut first {
            node.await_table((limits.timeout / 2).min(JOIN_TIMEOUT)).await;
            seeds.retain(|it| it.id != addr.id);
            seeds.insert(0, addr.clone());
        }
        let waited = started.elapsed();
        if let Some(hubs) = &candidates.hubs {
            hubs.discover(endpoint, &seeds, &limits).await;
        }
        let rest = Limits { timeout: limits.timeout.saturating_sub(waited), ..limits.clone() };
        let crawler = Crawler::builder(endpoint.clone()).network(candidates.network.clone());
        let mut report = crawler.seeds(seeds.clone()).limits(rest).start().run().await;
        (report.limits, report.duration) = (limits, report.duration + waited);
        self.warn_of_preset_conflict(&report, endpoint);
        match Verdict::of_crawl(&report, &client, &seeds, first.as_ref().map(|it| &it.1)).await {
            Verdict::Complete => self
                .store_fallbacks(report.peers.iter().flat_map(|it| &it.announcement), &candidates),
            Verdict::Doubtful(_) => _ = report.stopped_by.get_or_insert(StopReason::Incomplete),
            Verdict::Truncated(_) | Verdict::Failed(_) => {
                report
                    .failure()
                    .map_or(Ok(()), |error| Err(self.add_advice(error, &candidates)))?;
                report.stopped_by.get_or_insert(StopReason::Incomplete);
            }
        }
        Ok(report)
    }

    /// Reads a node's table, and retries while the node is joining or changing its secret.
    async fn table(&self, endpoint: &Endpoint, scope: Scope) -> Result<Table, AskError> {
        let (started, mut switch) = (Instant::now(), SecretSwitch::default());
        loop {
            let mut candidates = self.candidates(endpoint).await?;
            let result = self.best_table(&mut candidates, scope, started).await;
            let verdict = match &result {
                Ok(table) => table.verdict.clone(),
                Err(error) => Verdict::Failed(error.clone()),
            };
            let secret = self.network.is_none().then(|| candidates.network.tag());
            if started.elapsed() >= JOIN_TIMEOUT || !switch.retries(&verdict, secret).await {
                return result.map_err(|error| self.add_advice(error, &candidates));
            }
        }
    }

    /// Returns the first complete table of a candidate, or else the first partial one.
    async fn best_table(
        &self,
        candidates: &mut Candidates,
        scope: Scope,
        started: Instant,
    ) -> Result<Table, AskError> {
        let mut best = None;
        loop {
            let result = match candidates.first_responding().await {
                Ok(node) => {
                    Table::read(node, scope, JOIN_TIMEOUT.saturating_sub(started.elapsed())).await
                }
                Err(error) => return best.unwrap_or(Err(error)),
            };
            match (result, &best) {
                (Ok(table), _) if table.verdict.is_complete() => {
                    self.store_fallbacks(
                        table.peers.iter().map(|it| it.announcement()),
                        candidates,
                    );
                    return Ok(table);
                }
                (result, None | Some(Err(_))) => best = Some(result),
                _ => {}
            }
        }
    }

    /// Locates the nodes to query, and lets the endpoint use their hubs.
    async fn candidates(&self, endpoint: &Endpoint) -> Result<Candidates, AskError> {
        let (network, named) = self.location.resolve(endpoint, self.network.as_ref()).await?;
        let hubs = Hubs::of(endpoint).filter(|_| network.is_private()).map(|of_endpoint| {
            let kept = &mut self.memory().hubs;
            let known = [Some(&self.hubs), kept.as_ref()].into_iter().flatten();
            let known = known.into_iter().find(|it| it.is_same_preset(&of_endpoint)).cloned();
            known.unwrap_or_else(|| kept.insert(of_endpoint.for_network()).clone())
        });
        if let Some(hubs) = &hubs {
            hubs.set(&network, self.location.hubs().chain(hubs.own()));
            Hubs::log_in(endpoint);
        }
        let of_ticket =
            self.location.hubs().map(|it| EndpointAddr::new(it.id).with_ip_addr(it.addr));
        let is_private = network.is_private();
        let fallbacks = of_ticket.filter(|_| is_private).chain(self.memory().fallbacks.clone());
        Ok(Candidates::new(Client::new(endpoint.clone()), (network, hubs), named, fallbacks))
    }

    /// Stores some of `peers` as fallbacks for later calls. This is limited to private networks,
    /// because anyone can join an open network and serve a fabricated list.
    fn store_fallbacks<'a>(
        &self,
        peers: impl IntoIterator<Item = &'a SignedAnnouncement>,
        candidates: &Candidates,
    ) {
        if candidates.network.is_private() && !self.location.is_local() {
            self.memory().fallbacks = select_fallbacks(peers, candidates);
        }
    }

    /// Adds the likely cause and its remedy to an error from a remote node of a private network.
    fn add_advice(&self, error: AskError, candidates: &Candidates) -> AskError {
        let is_silence = matches!(error.kind, FailKind::Timeout | FailKind::NoAddress);
        let lacks_hubs = candidates.hubs.is_none() && self.location.hubs().next().is_some();
        let (kind, advice) = match error.kind {
            _ if self.location.is_local() || !candidates.network.is_private() => return error,
            FailKind::NotMember | FailKind::Refused => (error.kind, STALE_SECRET),
            _ if candidates.is_refused_by_hubs() => (FailKind::NotMember, STALE_SECRET),
            kind if is_silence && lacks_hubs => (kind, UNUSED_HUBS),
            _ => return error,
        };
        AskError::new(kind, format!("{advice} ({})", error.message))
    }

    /// Warns once if peers may have failed only because of the endpoint's preset.
    fn warn_of_preset_conflict(&self, report: &CrawlReport, endpoint: &Endpoint) {
        let failed = report.peers.iter().filter(|it| it.status == PeerStatus::Failed);
        let mut failed = failed.filter_map(|it| it.announcement.as_ref());
        let mut all = report.peers.iter().filter_map(|it| it.announcement.as_ref());
        let advice = match Hubs::of(endpoint) {
            Some(_) => {
                failed.any(|it| it.addrs.iter().any(|it| it.is_relay())).then_some(UNUSED_RELAYS)
            }
            None => (failed.next().is_some() && all.any(|it| it.tag(hub::TAG).is_some()))
                .then_some(UNUSED_HUBS),
        };
        if let Some(advice) = advice
            && !std::mem::replace(&mut self.memory().has_warned, true)
        {
            warn!(event = "preset_conflict", "{advice}");
        }
    }

    fn may_use_n0(&self) -> bool {
        let is_open = |it: &Network| !it.is_private() && self.location.check(it).is_ok();
        self.network.as_ref().is_some_and(is_open) && !self.location.is_on_this_machine()
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Preset for &Target {
    fn apply(self, builder: Builder) -> Builder {
        let addrs = self.location.peer().map(PeerRef::addrs).unwrap_or_default();
        let urls = addrs.iter().flat_map(EndpointAddr::relay_urls).filter(|it| !hub::is_hub(it));
        let urls: Vec<_> = urls.cloned().collect();
        let builder = self.location.key().into_iter().fold(builder, Builder::secret_key);
        let builder = builder.portmapper_config(PortmapperConfig::Disabled);
        let builder = match self.may_use_n0() {
            true => presets::N0.apply(builder),
            false if urls.is_empty() && self.network.as_ref().is_none_or(Network::is_private) => {
                return self.hubs.apply(builder);
            }
            false if urls.is_empty() => {
                return builder.relay_mode(RelayMode::Disabled).crypto_provider(crypto_provider());
            }
            false => builder.relay_mode(RelayMode::custom(urls)),
        };
        #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
        let builder = builder.ca_tls_config(
            iroh::tls::CaTlsConfig::embedded()
                .with_extra_roots(rustls_native_certs::load_native_certs().certs),
        );
        builder.crypto_provider(compatible_crypto_provider())
    }
}

#[cfg(test)]
mod tests {
    use id_proto::Ticket;

    use super::*;

    #[test]
    fn only_an_open_network_elsewhere_uses_a_third_party() {
        let id = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let ticket = |network: &Network, invitation| {
            Ticket { network_tag: network.tag(), peers: vec![id.into()], invitation }.to_string()
        };
        let office = Network::derive("office", "a secret").unwrap();
        for (text, expected) in [
            (id.to_string(), true),
            (ticket(&Network::public(), None), true),
            (format!("{id}@127.0.0.1:1"), false),
            ("seed.example:4433".to_owned(), true),
            ("127.0.0.1:4433".to_owned(), false),
            (format!("{id}@localhost"), false),
            (ticket(&office, None), false),
            (ticket(&office, Some(office.invitation())), false),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!(target.may_use_n0(), expected, "{text}");
            assert!(!format!("{target:?}").contains("a secret"));
        }
    }
}
