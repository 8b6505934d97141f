//! The settings of a crawl, and its start.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    num::NonZeroUsize,
    sync::Arc,
    time::Duration,
};

use futures::stream::FuturesUnordered;
use id_proto::{Network, iroh_base::PublicKey};
use iroh::{Endpoint, EndpointAddr};

use super::Crawl;
use crate::{
    AddressPolicy, Client,
    appraisal::Call,
    clock::{self, Instant},
    crawl::{
        concurrency::ConcurrencyController, dialler::Dialler, event::CrawlEvent, limits::Limits,
        past::Past, silent_dials::SilentDials, slow_dial::SlowDialThreshold, state::CrawlState,
    },
    endpoints::Endpoints,
    start_node::StartNode,
    transport::Transport,
    verdict::MAX_CHECKED_SEEDS,
    verification::Checker,
    wait::Wait,
};

/// A builder for a [`Crawl`].
///
/// ```no_run
/// # async fn crawl(endpoint: iroh::Endpoint, seeds: Vec<iroh::EndpointAddr>) {
/// use id_client::{Crawler, Limits};
///
/// let limits = Limits { max_depth: 2.into(), ..Limits::default() };
/// let report = Crawler::builder(endpoint).seeds(seeds).limits(limits).start().run().await;
/// println!("{} peers known", report.summary().known);
/// # }
/// ```
#[derive(Debug)]
pub struct Crawler {
    dialler: Dialler,
    seeds: Vec<EndpointAddr>,
    limits: Limits,
    network: Network,
    own_id: Option<PublicKey>,
    call: Option<Call>,
    address_policy: Option<AddressPolicy>,
    paths: BTreeMap<PublicKey, SocketAddr>,
    past: Past,
    max_named: usize,
    max_concurrency: Option<NonZeroUsize>,
    is_patient: bool,
}

impl Crawler {
    /// Returns a builder for crawling the public network through `endpoint`. The endpoint's own id
    /// is neither queried nor listed.
    pub fn builder(endpoint: Endpoint) -> Self {
        let own_id = endpoint.id();
        Self::new(Dialler::Endpoint(endpoint)).own_id(own_id)
    }

    /// Like [`Self::builder`], but rotates through `endpoints`, for networks of thousands of peers.
    /// The first endpoint's id is excluded.
    pub fn in_turns(endpoints: Arc<Endpoints>) -> Self {
        let own_id = endpoints.first().id();
        Self::new(Dialler::Endpoints(endpoints)).own_id(own_id)
    }

    /// Returns a builder for crawling through a custom transport.
    pub fn with_transport(transport: impl Transport) -> Self {
        Self::new(Dialler::Transport(Arc::new(transport)))
    }

    fn new(dialler: Dialler) -> Self {
        Self {
            dialler,
            seeds: Vec::new(),
            limits: Limits::default(),
            network: Network::public(),
            own_id: None,
            call: None,
            address_policy: None,
            paths: BTreeMap::new(),
            past: Past::default(),
            max_named: 0,
            max_concurrency: None,
            is_patient: false,
        }
    }

    /// Adds peers from which the crawl starts.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = EndpointAddr>) -> Self {
        self.seeds.extend(seeds);
        self
    }

    /// Sets the crawl's limits.
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Lets concurrency grow from [`Limits::concurrency`] up to `most` while that raises
    /// throughput, as it does with distant peers. By default concurrency is fixed.
    ///
    /// The report's limits contain the final value.
    pub fn max_concurrency(self, most: NonZeroUsize) -> Self {
        Self { max_concurrency: Some(most), ..self }
    }

    /// Sets whether every dial gets the whole [`Limits::connect_timeout`]. Default: `false`.
    ///
    /// A crawl that only waits for unanswered dials otherwise gives up on them after 1.2 s, or later
    /// if other handshakes were slow. It may then fail a peer that is only busy. Seeds always get the
    /// whole time.
    pub fn patient(self, is_patient: bool) -> Self {
        Self { is_patient, ..self }
    }

    /// Sets the network to crawl. A custom transport must supply the proof of membership itself.
    pub fn network(self, network: Network) -> Self {
        Self { network, ..self }
    }

    /// Excludes `id` from requests and from the report.
    pub fn own_id(self, id: PublicKey) -> Self {
        Self { own_id: Some(id), ..self }
    }

    /// Continues a call that has queried the `first` seed, or was interrupted before that. Returns
    /// the addresses at which that seed has reached its peers, if it is this machine's node.
    ///
    /// The timeout then counts from the start of `wait`. The first seeds are asked for their standing
    /// and states together with their tables, for [`Crawl::conclude`]. Cancel safe.
    #[doc(hidden)]
    pub async fn continue_from(
        &mut self,
        first: Option<&StartNode>,
        wait: &Wait,
    ) -> BTreeMap<PublicKey, SocketAddr> {
        let Some(endpoint) = self.dialler.endpoint().cloned() else { return BTreeMap::new() };
        let client = Client::new(endpoint.clone()).with_network(self.network.clone());
        let (seeds, since) = (self.seeds.clone(), wait.started);
        self.call = Some(Call { client, seeds, first: first.cloned(), since });
        let Some((first, session)) = first.zip(first.and_then(StartNode::session)) else {
            return BTreeMap::new();
        };
        if let Some(hubs) = &first.hubs {
            hubs.discover(&endpoint, &self.seeds, &self.limits).await;
        }
        // A remote node could use its paths to direct the crawl at any address on the local network.
        if first.is_local {
            self.paths = session.peer_paths().await.unwrap_or_default();
            self.paths.values().for_each(|path| crate::default_route::note_sender(path.ip()));
        }
        self.paths.clone()
    }

    /// Sets the filter for announced addresses.
    ///
    /// The default is [`AddressPolicy::of_crawl`], or no filter with a custom transport. By
    /// default, a machine with a public address also dials no private address by its default route.
    /// The addresses given with seeds are always dialled.
    pub fn address_policy(self, policy: AddressPolicy) -> Self {
        Self { address_policy: Some(policy), ..self }
    }

    /// Also dials these peers at these addresses, if the crawl finds them. The address policy does
    /// not apply, so they must come from a trusted source.
    pub fn paths(self, paths: BTreeMap<PublicKey, SocketAddr>) -> Self {
        Self { paths, ..self }
    }

    /// Sets the cached responses of an earlier crawl, each applied according to its
    /// [`Use`](crate::internals::Use).
    ///
    /// A cached response is applied only when the crawl reaches its peer, as a seed or through
    /// another response. With the same seeds and all responses cached, a crawl reproduces the
    /// earlier result.
    pub fn past(self, past: Past) -> Self {
        Self { past, ..self }
    }

    /// Records responses for [`Crawl::take_answer`], up to `max_named` entries in total. Each entry
    /// takes 64 bytes. By default nothing is recorded.
    pub fn keep_answers(self, max_named: usize) -> Self {
        Self { max_named, ..self }
    }

    /// Starts the crawl's timeout. The crawl makes progress only while [`Crawl::next`] is awaited.
    pub fn start(mut self) -> Crawl {
        let policy = self.address_policy.take();
        let checks_routes = policy.is_none() && self.dialler.endpoint().is_some();
        let policy = policy.unwrap_or_else(|| self.dialler.policy(&self.network, &self.seeds));
        let transport = self.dialler.into_transport(&self.network, &self.limits);
        let waited = self.call.as_ref().map_or(Duration::ZERO, |it| it.since.elapsed());
        let deadline = clock::deadline(self.limits.timeout.saturating_sub(waited));
        let first = self.call.as_ref().and_then(|it| it.first.as_ref());
        // A request through the socket would not show whether the node can be dialled.
        let session = first.and_then(StartNode::session).filter(|it| !it.is_local()).cloned();
        let Limits { ask_timeout, connect_timeout, concurrency, .. } = self.limits;
        let most = self.max_concurrency.unwrap_or(concurrency).max(concurrency);
        let tag = self.network.tag();
        let reporters = self.call.iter().flat_map(|it| &it.seeds).take(MAX_CHECKED_SEEDS);
        let reports = reporters.map(|seed| (seed.id, None)).collect();
        let state = CrawlState::new(self.seeds, self.limits, tag, self.own_id);
        let state = state.network(&self.network);
        let mut state = state.address_policy(policy).keep_answers(self.max_named);
        state.paths = self.paths;
        if checks_routes {
            state.is_routed = crate::default_route::allows_transport;
        }
        Crawl {
            transport,
            events: state.stopped_by().map(CrawlEvent::LimitHit).into_iter().collect(),
            state,
            past: self.past,
            call: self.call,
            waited,
            reports,
            session,
            in_flight: FuturesUnordered::new(),
            started: Instant::now(),
            deadline,
            ask_timeout,
            connect_timeout,
            dialling: BTreeSet::new(),
            failed: BTreeMap::new(),
            checker: Checker::new(),
            n_checking: 0,
            slow_dial: SlowDialThreshold::default(),
            silent_dials: SilentDials::default(),
            is_patient: self.is_patient || connect_timeout > Limits::default().connect_timeout,
            pace: ConcurrencyController::new(concurrency, most),
            last_step: Instant::now(),
            took: None,
        }
    }
}
