//! Handlers for requests about a node and its peer table.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use id_client::{Client, local::socket::Audience};
use id_core::{
    Counts, Entitlements, KeyringHint, Named, Role, View, membership::stated, roster::Roster,
};
use id_proto::{
    About, BeaconRequest, DiscoverRequest, ErrorCode, ExplainRequest, ForgetRequest,
    MembershipProof, MetaResponse, Network, PeersPage, ReconcileRequest, StatesRequest,
    StatusReport, WhoamiResponse, iroh_base::PublicKey, version::ProtocolVersion,
};
use irpc::channel::{SendError, mpsc};
use tokio::{runtime::Handle, sync::watch};

use super::{
    SecretsHandle,
    callers::{Busy, Callers},
    dispatch::{malformed, send_items},
    is_guest,
};
#[cfg(feature = "blobs")]
use crate::store::blobs::{Blobs, Passes};
use crate::{
    net::{Access, Clock, Evidence, GossipCount, Routes, hubs::HubConfig, status::Reports},
    rpc::operator::{self, OperatorQueue, Reloads},
};

/// A `Reconcile` request for more entries than this is charged to the rate limit of listings.
/// Origin: even a request with the maximum number of small ranges yields fewer.
const LISTING_THRESHOLD: usize = 1024;

/// The state from which the requests under one secret are served.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the field types are documented")]
pub struct Responder {
    pub me: PublicKey,
    pub network: Network,
    /// An observer serves no requests.
    pub(crate) role: Role,
    pub(crate) agent: String,
    pub features: Vec<String>,
    pub clock: Clock,
    /// The table, which all secrets share.
    pub view: watch::Receiver<Arc<View>>,
    /// Whether the node is on standby for another node with its key.
    pub(crate) standby: watch::Receiver<bool>,
    /// Dials peers for local callers. `None` for a fixed table.
    pub(crate) client: Option<Client>,
    pub channels: Reports,
    #[cfg(feature = "daemon")]
    pub(crate) endpoint: iroh::metrics::EndpointMetrics,
    pub gossip: Counts<GossipCount>,
    pub access: Access,
    pub(crate) evidence: Evidence,
    pub busy: Counts<Busy>,
    pub(crate) reloads: Reloads,
    /// Set once the node has started.
    pub(crate) secrets: Arc<OnceLock<SecretsHandle>>,
    pub(crate) operator_queue: OperatorQueue,
    pub(crate) subscriptions: tokio::sync::mpsc::Sender<super::subscription::Subscribe>,
    /// The known route to each peer.
    pub routes: Routes,
    /// The state of the hubs, and of the node's own relay.
    pub hubs: HubConfig,
    /// The table's capacity.
    pub max_entries: usize,
    /// The maximum number of concurrent probes.
    pub max_probes: usize,
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<Blobs>,
    /// Callers that recently proved membership, and so may use the blob protocol.
    #[cfg(feature = "blobs")]
    pub(crate) passes: Passes,
}

/// Returns the number of live tasks in the runtime.
pub fn n_tasks() -> u64 {
    Handle::current().metrics().num_alive_tasks() as u64
}

impl Responder {
    pub(super) fn admits(&self, caller: PublicKey, proof: Option<MembershipProof>) -> bool {
        // The callers of the node's sockets are no peers, so the access lists do not apply.
        match Audience::of(&caller) {
            Some(Audience::Owner) => return self.network.admits(&caller, &self.me, proof.as_ref()),
            Some(Audience::Guests) => return true,
            None => {}
        }
        let is_member =
            self.network.admits(&caller, &self.me, proof.as_ref()) && self.access.admits(&caller);
        if is_member && self.network.is_private() {
            self.evidence.note_proof(caller);
        }
        #[cfg(feature = "blobs")]
        if is_member && self.blobs.is_some() {
            self.passes.give(caller, Instant::now());
        }
        is_member
    }

    /// Authorizes a caller, and returns the table.
    pub(super) fn view_for(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
    ) -> Result<Arc<View>, MetaResponse> {
        let view = self.admits(caller, proof).then(|| self.view.borrow().clone());
        view.and_then(|it| self.under_secret(caller, &it)).ok_or_else(not_a_member)
    }

    /// Returns `view` with this node's announcement under the secret of an admitted caller, unless
    /// the node no longer serves that secret. A guest has none.
    pub(super) fn under_secret(&self, caller: PublicKey, view: &Arc<View>) -> Option<Arc<View>> {
        if is_guest(&caller) { Some(view.clone()) } else { view.under(self.network.tag()) }
    }

    /// Handles `Whoami`. Non-members receive only the protocol versions.
    pub(super) fn whoami(&self, caller: PublicKey, proof: Option<MembershipProof>) -> MetaResponse {
        let about = self.view_for(caller, proof).ok().map(|view| {
            let about = About {
                node_id: self.me,
                agent: self.agent.clone(),
                network_tag: self.network.tag(),
                features: self.features.clone(),
                table_size: view.entries.len() as u64,
                announcement: view.own.clone(),
            };
            about.encode()
        });
        let versions = ProtocolVersion::ALL.iter().map(|version| version.number());
        MetaResponse::Whoami(WhoamiResponse { protocol_versions: versions.collect(), about })
    }

    /// Returns this node's proof of membership if the caller's is valid.
    pub(super) fn authenticate(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
    ) -> MetaResponse {
        if !self.admits(caller, proof) {
            return not_a_member();
        }
        let mut page = PeersPage::default();
        let fits = page.push(&self.network.prove(&self.me, &caller));
        debug_assert!(fits, "an empty page has room for a proof");
        MetaResponse::Peers(page)
    }

    pub(super) fn status(&self, caller: PublicKey, proof: Option<MembershipProof>) -> MetaResponse {
        match self.view_for(caller, proof) {
            Ok(view) => MetaResponse::Status(self.status_report(caller, &view).encode()),
            Err(refusal) => refusal,
        }
    }

    /// Returns the status for an admitted caller.
    pub(super) fn status_report(&self, caller: PublicKey, view: &View) -> StatusReport {
        if is_guest(&caller) {
            return self.guest_report(view);
        }
        let mut channels = self.channels(view);
        // Only the operator's local tools get the paths, because other members need not learn which
        // peers this node is connected to.
        if self.access.list().own.contains(&caller) || caller == Audience::Owner.id() {
            channels.extend(self.hubs.path_channels(view));
        }
        StatusReport {
            uptime_secs: self.clock.now().mono.as_secs(),
            table_size: view.entries.len() as u64,
            neighbours: view.neighbours.clone(),
            isolated: view.isolated,
            channels,
            counters: self.counters(view),
        }
    }

    /// Returns the status for a guest, which has only what the node's HTTP server shows too.
    fn guest_report(&self, view: &View) -> StatusReport {
        let counters = [
            ("reachable", view.n_reachable()),
            ("gone", view.n_gone()),
            ("neighbours", view.neighbours.len()),
            ("joining", self.doubt(view).is_some_and(|it| it.is_joining()).into()),
        ];
        StatusReport {
            uptime_secs: self.clock.now().mono.as_secs(),
            table_size: view.entries.len() as u64,
            neighbours: Vec::new(),
            isolated: view.isolated,
            channels: self.judge(view, |it| it.standing()).into_channels().collect(),
            counters: counters.map(|(name, n)| (name.to_owned(), n as u64)).into(),
        }
    }

    /// Returns advice on how to get a working hub, if the network has hubs and none relays for this
    /// node.
    pub fn hub_fault(&self) -> Option<String> {
        self.hubs.fault()
    }

    /// Returns the network's roster, if it has one.
    pub fn roster(&self) -> Option<Roster> {
        self.secrets.get()?.current().roster().cloned()
    }

    /// Returns the nodes that are entitled to services. `view` must come from this responder.
    pub fn entitlements(&self, view: &View) -> Entitlements {
        let of = |it: &SecretsHandle| Entitlements::of(&it.current(), view, it.now());
        self.secrets.get().map(of).unwrap_or_default()
    }

    /// Has the node pull the records that `peer` has and it lacks. The caller must limit its rate.
    pub fn pull_roster_from(&self, peer: PublicKey) {
        if let Some(secrets) = self.secrets.get() {
            // If the queue is full, the node is pulling anyway.
            let _ = secrets.hints.try_send(KeyringHint::Elsewhere(peer.into()));
        }
    }

    /// Returns the counters and the table's gauges.
    fn counters(&self, view: &View) -> Vec<(String, u64)> {
        let n_unverified = view.n_unverified as u64;
        let bootstrap = view.bootstrap_peers(self.clock.now().mono);
        let (raised, refuted) = view.suspicions();
        let tag = self.network.tag();
        let is_joining = self.doubt(view).is_some_and(|it| it.is_joining());
        let now = [
            ("table_verified", view.entries.len() as u64 - n_unverified),
            ("table_unverified", n_unverified),
            ("reachable", view.n_reachable() as u64),
            ("joining", is_joining.into()),
            ("secret_removed", (!view.accepts(tag)).into()),
            ("gone", view.n_gone() as u64),
            ("tags_missing", view.n_missing_tags() as u64),
            ("suspicions", raised),
            ("refutations", refuted),
            #[cfg(feature = "daemon")]
            ("connections", self.n_connections()),
            ("tasks", n_tasks()),
            ("bootstrap_heard", bootstrap.heard),
            ("bootstrap_unheard", bootstrap.unheard),
        ];
        let mut counters = view.stats.counters();
        counters.extend(now.map(|(name, n)| (name.to_owned(), n)));
        counters.extend(named("gossip", &self.gossip));
        counters.extend(self.access.counters());
        counters.extend(self.hubs.counters());
        counters.extend(named("busy", &self.busy));
        #[cfg(feature = "dht")]
        counters.extend(named("dht", &self.channels.dht_counts));
        #[cfg(feature = "blobs")]
        counters.extend(self.blobs.iter().flat_map(Blobs::counters));
        counters
    }

    /// Returns the number of open connections. iroh counts them only with metrics enabled.
    #[cfg(feature = "daemon")]
    fn n_connections(&self) -> u64 {
        let closed = self.endpoint.socket.num_conns_closed.get();
        self.endpoint.socket.num_conns_opened.get().saturating_sub(closed)
    }

    fn channels(&self, view: &View) -> Vec<(String, String)> {
        let mut channels = self.channels.list(view.neighbours.len());
        if let (Some((_, gossip)), Some(limit)) = (channels.first_mut(), view.neighbour_limit()) {
            *gossip = format!("{gossip}, {limit}");
        }
        let reloaded = self.reloads.describe(self.clock.now().mono);
        let duplicate = operator::duplicate(view, self.clock.now().mono);
        channels.extend(duplicate.map(|what| ("identity".to_owned(), what)));
        channels.extend(foreign_bootstrap_peers(view).map(|what| ("network".to_owned(), what)));
        channels.push(("access".to_owned(), format!("{}{reloaded}", self.access.list())));
        channels.extend(self.hubs.channels());
        #[cfg(feature = "blobs")]
        channels.extend(self.blobs.as_ref().and_then(Blobs::channel));
        channels.extend(self.judge(view, |it| it.standing()).into_channels());
        channels
    }

    pub(super) fn introducers(
        &self,
        caller: PublicKey,
        proof: Option<MembershipProof>,
    ) -> MetaResponse {
        let view = match self.view_for(caller, proof) {
            Ok(view) => view,
            Err(refusal) => return refusal,
        };
        MetaResponse::Introducers(view.introducers_report(self.clock.now().mono).encode())
    }

    /// Handles `Explain`. The request may scan the whole table, so it is charged to the rate limit
    /// of listings.
    pub(super) fn explain(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &ExplainRequest,
    ) -> MetaResponse {
        let view = match self.view_for(caller, request.proof) {
            Ok(view) => view,
            Err(refusal) => return refusal,
        };
        if !self.charge_list(caller, callers) {
            return self.too_many_listings();
        }
        let peer = match request.node_id() {
            Ok(peer) => peer,
            Err(error) => return malformed(error),
        };
        MetaResponse::Explanation(view.explain(&peer, self.clock.now().mono).encode())
    }

    /// Handles `Beacon`, which the core may broadcast.
    pub(super) fn beacon(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: BeaconRequest,
    ) -> MetaResponse {
        if !self.admits(caller, request.proof) {
            return not_a_member();
        }
        if !self.charge_list(caller, callers) {
            return self.too_many_listings();
        }
        self.operator_queue.offer_beacon(self.network.tag(), request.beacon.into_vec(), caller);
        MetaResponse::Peers(PeersPage::default())
    }

    /// Handles `Discover`, which imports announcements. Only an operator may call it.
    pub(super) async fn discover(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: DiscoverRequest,
    ) -> MetaResponse {
        if !self.admits(caller, request.proof) {
            return not_a_member();
        }
        if !self.access.is_operator(&caller) {
            return not_an_operator("submit");
        }
        if !callers.charge_import(caller, Instant::now()) {
            self.busy.count(Busy::OperatorQueue);
            return MetaResponse::error(ErrorCode::Busy, "rate limit exceeded: retry in a second");
        }
        match self.operator_queue.submit(caller, request).await {
            Some(report) => MetaResponse::Discovered(report.encode()),
            None => shutting_down(),
        }
    }

    /// Handles `Reconcile`. A request for many entries is also charged to the rate limit of
    /// listings.
    pub(super) async fn reconcile(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &ReconcileRequest,
        pages: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let view = match self.view_for(caller, request.proof) {
            Ok(view) => view,
            Err(refusal) => return pages.send(refusal).await,
        };
        if !callers.charge_reconcile(caller, Instant::now()) {
            self.busy.count(Busy::Listing);
            let why = "rate limit exceeded: at most five `Reconcile` requests a second";
            return pages.send(MetaResponse::error(ErrorCode::Busy, why)).await;
        }
        let query = match request.query() {
            Ok(query) => query,
            Err(error) => return pages.send(malformed(error)).await,
        };
        let n_entries: usize = query.list.iter().map(|range| view.entries_in(*range).len()).sum();
        if n_entries > LISTING_THRESHOLD && !self.charge_list(caller, callers) {
            return pages.send(self.too_many_listings()).await;
        }
        send_items(pages, Ok(view.reconcile(&query, self.clock.now().mono))).await
    }

    /// Returns the encoded suspected and departed peers.
    pub(super) fn states(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &StatesRequest,
    ) -> Result<Vec<Vec<u8>>, MetaResponse> {
        let view = self.view_for(caller, request.proof)?;
        if !self.charge_list(caller, callers) {
            return Err(self.too_many_listings());
        }
        let peers = stated(&view, self.clock.now().mono).take(request.max_entries as usize);
        Ok(peers.map(|peer| peer.encode()).collect())
    }

    /// Forgets a departed peer, and returns it encoded if it was known.
    pub(super) async fn forget(
        &self,
        caller: PublicKey,
        request: &ForgetRequest,
    ) -> Result<Option<Vec<u8>>, MetaResponse> {
        let view = self.view_for(caller, request.proof)?;
        if !self.access.is_operator(&caller) {
            return Err(not_an_operator("forget"));
        }
        let peer = request.node_id().map_err(malformed)?;
        let known =
            stated(&view, self.clock.now().mono).find(|it| it.entry.announcement.node_id == peer);
        let was_known = self.operator_queue.forget(peer).await.ok_or_else(shutting_down)?;
        Ok(known.filter(|_| was_known).map(|peer| peer.encode()))
    }

    /// Charges a listing to `caller`, and returns whether it is within its rate limit. The owner of
    /// the data directory is exempt, because each of the owner's commands requests a listing, and
    /// automation runs many commands at once.
    pub(super) fn charge_list(&self, caller: PublicKey, callers: &Callers) -> bool {
        self.access.list().is_owner(&caller) || callers.charge_list(caller, Instant::now())
    }

    pub(super) fn too_many_listings(&self) -> MetaResponse {
        self.busy.count(Busy::Listing);
        let why = "rate limit exceeded: at most one listing or explanation a second";
        MetaResponse::error(ErrorCode::Busy, why)
    }
}

/// Returns the counters under their stable names.
fn named<'a, K: Named>(
    prefix: &'static str,
    counts: &'a Counts<K>,
) -> impl Iterator<Item = (String, u64)> + 'a {
    counts.all().map(move |(what, n)| (format!("{prefix}_{what}"), n))
}

fn not_an_operator(action: &str) -> MetaResponse {
    MetaResponse::error(
        ErrorCode::NotOperator,
        format_args!("only the node's administrators may {action} peers"),
    )
}

fn shutting_down() -> MetaResponse {
    MetaResponse::error(ErrorCode::Internal, "the node is shutting down")
}

pub(super) fn no_blobs() -> MetaResponse {
    MetaResponse::error(ErrorCode::Unsupported, "this node has no blob store")
}

/// Returns the status line about bootstrap peers that are in another network.
fn foreign_bootstrap_peers(view: &View) -> Option<String> {
    let ids: Vec<_> = view.elsewhere().iter().map(|peer| peer.fmt_short().to_string()).collect();
    let ids = (!ids.is_empty()).then(|| ids.join(", "))?;
    Some(format!("not that of the --bootstrap peers {ids}: their topic or secret is another one"))
}

pub(super) fn not_a_member() -> MetaResponse {
    MetaResponse::error(ErrorCode::NotMember, "this network is private")
}
