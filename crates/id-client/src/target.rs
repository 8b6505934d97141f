//! The high-level API, which lists peers given this machine's node, a ticket or an address.

mod fallback;
mod location;
mod peer_list;
pub(crate) mod start;
pub(crate) mod watch;

use std::{
    future::ready,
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
    start::Need,
};
use crate::{
    AskError, FailKind, Hubs, Peer, PeerStatus, StopReason, Verdict,
    client::snapshot::Scope,
    clock::timeout,
    crawl::{CrawlReport, Crawler, Limits},
    quic::{compatible_crypto_provider, crypto_provider},
    start_node::StartNode,
    wait::Wait,
};

/// The timeout from which a listing's wait for a filling table is derived. Origin: that wait of
/// 20 s exceeds the 15 s for which a joining node searches for peers.
const LIST_TIMEOUT: Duration = Duration::from_secs(40);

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
    /// A further secret of this machine's node.
    accepted: Option<Network>,
    hubs: Hubs,
    /// Whether the endpoint's owner sets the hubs, and wants no fallbacks.
    is_managed: bool,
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
        Self { location, network, accepted: None, hubs, is_managed: false, memory: Arc::default() }
    }

    /// Returns the node on this machine, which is found as `id-cli` finds it: the user's own, or else
    /// the system's service.
    ///
    /// Each call reads the node's data directory again, and so follows its restarts and every change of
    /// the secret. Lists and events come through the node's socket, without a dial. In a private
    /// network, a crawl needs the right to read that directory, and so do the other calls unless the
    /// node serves HTTP. Calls fail with [`FailKind::NoAddress`] while no node runs.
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
        let Self { accepted, is_managed, .. } = self;
        Self { accepted, is_managed, ..Self::new(self.location, Some(network)) }
    }

    /// Returns the verified announcements of the node and all its present peers.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::list`], and with [`FailKind::Incomplete`] if the list may lack peers, as
    /// that of an isolated or revoked node does. Fails with [`FailKind::Busy`] if an endpoint keeps
    /// calling more than once a second.
    pub async fn peers(&self, endpoint: &Endpoint) -> Result<Vec<Peer>, AskError> {
        let PeerList { peers, verdict, .. } = self.read(endpoint, Scope::Standing).await?;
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
        self.read(endpoint, Scope::States).await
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
        let (mut wait, bind) =
            (Wait::before_crawl(limits.timeout), |_| ready(Ok(endpoint.clone())));
        let (mut report, verdict, candidates) = loop {
            let started = self.start_among::<AskError, _>(Need::Crawl, &mut wait, &bind);
            let (first, candidates) = timeout(limits.timeout, started).await.map_err(|_| {
                AskError::new(
                    FailKind::Timeout,
                    format!("no node has responded in {:?}", limits.timeout),
                )
            })??;
            if candidates.seeds.is_empty() {
                first.connection().map_err(|error| self.add_advice(error, &candidates))?;
            }
            let crawler = Crawler::builder(endpoint.clone()).network(candidates.network.clone());
            let mut crawler = crawler.seeds(candidates.seeds.clone()).limits(limits.clone());
            crawler.continue_from(Some(&first), &wait).await;
            let mut crawl = crawler.start();
            while crawl.next().await.is_some() {}
            let (report, appraisal) = crawl.conclude().await;
            if !wait.retries(&appraisal.verdict, first.saved_secret).await {
                break (report, appraisal.verdict, candidates);
            }
        };
        self.warn_of_preset_conflict(&report, endpoint);
        if let Some(error) = report.failure().filter(|_| verdict.standing().is_none()) {
            return Err(self.add_advice(error, &candidates));
        }
        if verdict.is_complete() {
            self.store_fallbacks(report.peers.iter().flat_map(|it| &it.announcement), &candidates);
        } else {
            report.stopped_by.get_or_insert(StopReason::Incomplete);
        }
        Ok(report)
    }

    /// Reads a node's list, and again while the node is joining or changing its secret.
    async fn read(&self, endpoint: &Endpoint, scope: Scope) -> Result<PeerList, AskError> {
        let (mut wait, bind) = (Wait::new(LIST_TIMEOUT), |_| ready(Ok(endpoint.clone())));
        loop {
            let (first, mut candidates) =
                self.start_among::<AskError, _>(Need::List, &mut wait, &bind).await?;
            let secret = first.saved_secret;
            let result = self.best_list(first, &mut candidates, scope, &mut wait).await;
            let verdict = match &result {
                Ok(list) => list.verdict.clone(),
                Err(error) => Verdict::Failed(error.clone()),
            };
            if !wait.retries(&verdict, secret).await {
                return result.map_err(|error| self.add_advice(error, &candidates));
            }
        }
    }

    /// Returns the first complete list of `node` or another candidate, or else the first partial one.
    async fn best_list(
        &self,
        mut node: StartNode,
        candidates: &mut Candidates,
        scope: Scope,
        wait: &mut Wait,
    ) -> Result<PeerList, AskError> {
        node.connection()?;
        let mut best = None;
        loop {
            let result =
                if scope == Scope::States { node.list().await } else { node.read(scope).await };
            let kept = match (result, best) {
                (Ok(list), _) if list.verdict.is_complete() => {
                    self.store_fallbacks(list.peers.iter().map(Peer::announcement), candidates);
                    return Ok(list);
                }
                (_, Some(Ok(partial))) => Ok(partial),
                (result, _) => result,
            };
            if !candidates.has_more() {
                return kept;
            }
            node = self.next_node(candidates, wait).await;
            if node.session().is_none() {
                return kept;
            }
            best = Some(kept);
        }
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
