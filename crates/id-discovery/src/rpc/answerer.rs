//! What a node answers to each question.

use std::{
    fmt, io,
    sync::Arc,
    time::{Duration, Instant},
};

use id_client::frame::{FrameError, read_frame};
use id_proto::{
    About, DecodeError, DiscoverRequest, ErrorCode, ExplainRequest, LaterRequest, ListPeersRequest,
    MembershipProof, MetaMessage, MetaRequest, MetaResponse, Network, PeerEntry, PeersPage, Source,
    StatusReport, WhoamiResponse, iroh_base::PublicKey, version::ProtocolVersion,
};
use iroh::endpoint::RecvStream;
use irpc::{
    channel::{SendError, mpsc},
    rpc::RemoteService,
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
    time::timeout,
};

use super::callers::{Busy, Callers, Stream};
#[cfg(feature = "blobs")]
use crate::store::blobs::{Blobs, Passes};
use crate::{
    core::{
        Role,
        counters::{Counts, Named},
        membership::View,
    },
    net::{
        access::Access,
        address_book::Routes,
        clock::Clock,
        status::{GossipCount, Reports},
    },
    rpc::operator::{self, Handover, Reloads},
};

/// How long a caller may take to send a request. Origin: a few round trips by satellite.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a caller may take to read a page. Origin: 64 KiB at 26 kbit/s.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// What answers are made of.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the types say it")]
pub struct Answerer {
    pub me: PublicKey,
    pub network: Network,
    /// An observer answers nobody.
    pub(crate) role: Role,
    pub(crate) agent: String,
    pub(crate) features: Vec<String>,
    pub clock: Clock,
    pub view: watch::Receiver<Arc<View>>,
    pub channels: Reports,
    #[cfg(feature = "daemon")]
    pub(crate) endpoint: iroh::metrics::EndpointMetrics,
    pub gossip: Counts<GossipCount>,
    pub access: Access,
    pub busy: Counts<Busy>,
    pub(crate) reloads: Reloads,
    pub(crate) handover: Handover,
    /// How peers are reached.
    pub routes: Routes,
    /// Of the table.
    pub max_entries: usize,
    /// At a time.
    pub max_probes: usize,
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<Blobs>,
    /// Who may ask for blobs themselves, because they asked us before.
    #[cfg(feature = "blobs")]
    pub(crate) passes: Passes,
}

/// A request of either kind.
pub(super) enum Question {
    Meta(MetaRequest),
    Later(LaterRequest),
}

impl Question {
    /// What shows which network it is about.
    pub(super) fn proof(&self) -> Option<&MembershipProof> {
        match self {
            Self::Meta(request) => request.proof(),
            Self::Later(request) => request.proof(),
        }
    }
}

/// Tasks of this program that haven't ended.
pub fn n_tasks() -> u64 {
    Handle::current().metrics().num_alive_tasks() as u64
}

/// Whether a request may be answered that somebody else may only have repeated.
fn changes_nothing(request: &MetaRequest) -> bool {
    use MetaRequest::{Explain, Introducers, ListPeers, Status, Whoami};
    matches!(request, Whoami(_) | ListPeers(_) | Status(_) | Introducers(_) | Explain(_))
}

impl Answerer {
    pub(super) async fn answer(
        &self,
        caller: PublicKey,
        callers: &Callers,
        question: Question,
        (send, mut recv): Stream,
        is_new: impl Future<Output = bool>,
        slots: &Semaphore,
    ) -> Result<(), SendError> {
        let request = match question {
            Question::Meta(request) => request,
            Question::Later(request) => {
                let _ = recv.stop(0_u32.into());
                let _slot = slots.acquire().await;
                let changes_nothing =
                    matches!(request, LaterRequest::States(_) | LaterRequest::Authenticate(_));
                if !changes_nothing && !is_new.await {
                    return Ok(());
                }
                return self.answer_later(caller, callers, request, send.into()).await;
            }
        };
        // Nothing follows a request. What does is let go, and not kept until there is room.
        let _ = recv.stop(0_u32.into());
        let _slot = slots.acquire().await;
        if !changes_nothing(&request) && !is_new.await {
            return Ok(());
        }
        match request.with_remote_channels(recv, send) {
            MetaMessage::Whoami(ask) => ask.tx.send(self.whoami(caller, ask.inner.proof)).await,
            MetaMessage::ListPeers(ask) => {
                self.list_peers(caller, callers, ask.inner, ask.tx).await
            }
            MetaMessage::Status(ask) => ask.tx.send(self.status(caller, ask.inner.proof)).await,
            MetaMessage::Introducers(ask) => {
                ask.tx.send(self.introducers(caller, ask.inner.proof)).await
            }
            MetaMessage::Explain(ask) => {
                ask.tx.send(self.explain(caller, callers, &ask.inner)).await
            }
            MetaMessage::Discover(ask) => {
                ask.tx.send(self.discover(caller, callers, ask.inner).await).await
            }
            about_blobs => self.about_blobs(caller, callers, about_blobs).await,
        }
    }

    pub(super) fn admits(&self, caller: PublicKey, proof: Option<MembershipProof>) -> bool {
        let is_member =
            self.network.admits(&caller, &self.me, proof.as_ref()) && self.access.admits(&caller);
        #[cfg(feature = "blobs")]
        if is_member && self.blobs.is_some() {
            self.passes.give(caller, Instant::now());
        }
        is_member
    }

    #[cfg(not(feature = "blobs"))]
    async fn about_blobs(
        &self,
        _: PublicKey,
        _: &Callers,
        asked: MetaMessage,
    ) -> Result<(), SendError> {
        asked.refuse(no_blobs()).await
    }

    /// Outsiders learn which versions they could speak if they were members, and nothing else.
    fn whoami(&self, caller: PublicKey, proof: Option<MembershipProof>) -> MetaResponse {
        let about = self.admits(caller, proof).then(|| {
            let view = self.view.borrow();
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

    fn status(&self, caller: PublicKey, proof: Option<MembershipProof>) -> MetaResponse {
        if !self.admits(caller, proof) {
            return not_a_member();
        }
        let view = self.view.borrow().clone();
        let report = StatusReport {
            uptime_secs: self.clock.now().mono.as_secs(),
            table_size: view.entries.len() as u64,
            neighbours: view.neighbours.clone(),
            isolated: view.isolated,
            channels: self.channels(&view),
            counters: self.counters(&view),
        };
        MetaResponse::Status(report.encode())
    }

    /// What was counted, and what the table holds now.
    fn counters(&self, view: &View) -> Vec<(String, u64)> {
        let n_unverified = view.n_unverified as u64;
        let bootstrap = view.bootstrap_peers(self.clock.now().mono);
        let (raised, refuted) = view.suspicions();
        let now = [
            ("table_verified", view.entries.len() as u64 - n_unverified),
            ("table_unverified", n_unverified),
            ("reachable", view.n_reachable() as u64),
            ("gone", view.gone().len() as u64),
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
        counters.extend(named("busy", &self.busy));
        #[cfg(feature = "dht")]
        counters.extend(named("dht", &self.channels.dht_counts));
        #[cfg(feature = "blobs")]
        counters.extend(self.blobs.iter().flat_map(Blobs::counters));
        counters
    }

    /// Connections that are open now. iroh counts them only if it is told to.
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
        channels.extend(elsewhere(view).map(|what| ("network".to_owned(), what)));
        channels.push(("access".to_owned(), format!("{}{reloaded}", self.access.list())));
        channels
    }

    fn introducers(&self, caller: PublicKey, proof: Option<MembershipProof>) -> MetaResponse {
        if !self.admits(caller, proof) {
            return not_a_member();
        }
        let view = self.view.borrow().clone();
        MetaResponse::Introducers(view.introducers_report(self.clock.now().mono).encode())
    }

    /// An explanation may look at every entry, so it costs its caller as much as a listing.
    fn explain(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &ExplainRequest,
    ) -> MetaResponse {
        if !self.admits(caller, request.proof) {
            return not_a_member();
        }
        if !self.charge_list(caller, callers) {
            return self.too_many_listings();
        }
        let peer = match request.node_id() {
            Ok(peer) => peer,
            Err(error) => return MetaResponse::error(ErrorCode::Malformed, error),
        };
        let view = self.view.borrow().clone();
        MetaResponse::Explanation(view.explain(&peer, self.clock.now().mono).encode())
    }

    /// Nothing of the request is looked at unless it is an operator's.
    async fn discover(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: DiscoverRequest,
    ) -> MetaResponse {
        if !self.admits(caller, request.proof) {
            return not_a_member();
        }
        if !self.access.is_operator(&caller) {
            return not_an_operator();
        }
        if !callers.charge_handover(caller, Instant::now()) {
            self.busy.count(Busy::Handover);
            return MetaResponse::error(ErrorCode::Busy, "that were too many peers at once");
        }
        match self.handover.hand(caller, request).await {
            Some(report) => MetaResponse::Discovered(report.encode()),
            None => MetaResponse::error(ErrorCode::Internal, "this node is about to stop"),
        }
    }

    async fn list_peers(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: ListPeersRequest,
        pages: mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        if !self.admits(caller, request.proof) {
            return pages.send(not_a_member()).await;
        }
        if !self.charge_list(caller, callers) {
            return pages.send(self.too_many_listings()).await;
        }
        let view = self.view.borrow().clone();
        let mut page = PeersPage::default();
        for item in items(&view, self.clock.now().mono).take(request.max_entries as usize) {
            if !page.push(&item) {
                page.more = true;
                send_page(&pages, MetaResponse::Peers(std::mem::take(&mut page))).await?;
                let fits = page.push(&item);
                debug_assert!(fits, "an empty page has room for any entry");
            }
        }
        send_page(&pages, MetaResponse::Peers(page)).await
    }

    /// Whether `caller` may have a listing now. Who may read this node's data directory isn't held to the budget of strangers.
    pub(super) fn charge_list(&self, caller: PublicKey, callers: &Callers) -> bool {
        let now = Instant::now();
        match self.access.list().is_owner(&caller) {
            true => callers.charge_handover(caller, now),
            false => callers.charge_list(caller, now),
        }
    }

    pub(super) fn too_many_listings(&self) -> MetaResponse {
        self.busy.count(Busy::Listing);
        let why = "that were too many listings and explanations; one a second is fine";
        MetaResponse::error(ErrorCode::Busy, why)
    }
}

/// Each counter by its stable name.
fn named<'a, K: Named>(
    prefix: &'static str,
    counts: &'a Counts<K>,
) -> impl Iterator<Item = (String, u64)> + 'a {
    counts.all().map(move |(what, n)| (format!("{prefix}_{what}"), n))
}

/// The node's own entry and the peers', encoded one by one. Nothing is cloned for that: there may be
/// tens of thousands.
fn items(view: &View, now: Duration) -> impl Iterator<Item = Vec<u8>> + '_ {
    let own = PeerEntry {
        announcement: &view.own,
        age: Duration::ZERO,
        source: Source::Own,
        verified_age: None,
    };
    let peers = view.entries.iter().map(move |entry| PeerEntry {
        announcement: &entry.announcement,
        age: entry.heard.age(now),
        source: entry.source,
        verified_age: entry.verified.map(|at| now.saturating_sub(at)),
    });
    std::iter::once(own).chain(peers).map(|entry| entry.encode())
}

pub(super) async fn send_page(
    pages: &mpsc::Sender<MetaResponse>,
    page: MetaResponse,
) -> Result<(), SendError> {
    let sent = timeout(PAGE_TIMEOUT, pages.send(page)).await;
    sent.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

/// The request, of at most `max_len` bytes, or what to answer instead. The connection and its other streams live on.
pub(super) async fn read_question(
    recv: &mut RecvStream,
    max_len: usize,
) -> Result<Question, MetaResponse> {
    let refuse = |code, why: &dyn fmt::Display| Err(MetaResponse::error(code, why));
    let frame = timeout(REQUEST_TIMEOUT, read_frame(recv, max_len)).await;
    let bytes = match frame {
        Ok(Ok(Some(bytes))) => bytes,
        Ok(Ok(None)) => return refuse(ErrorCode::Malformed, &"no request"),
        Ok(Err(error @ FrameError::TooLarge { .. })) => return refuse(ErrorCode::TooLarge, &error),
        Ok(Err(error)) => return refuse(ErrorCode::Malformed, &error),
        Err(_) => return refuse(ErrorCode::Malformed, &"the request took too long"),
    };
    let question = match MetaRequest::decode(&bytes) {
        Err(DecodeError::UnknownVersion { .. }) => {
            LaterRequest::decode(&bytes).map(Question::Later)
        }
        request => request.map(Question::Meta),
    };
    match question {
        Ok(question) => Ok(question),
        Err(DecodeError::UnknownVersion { number }) => {
            refuse(ErrorCode::Unsupported, &format_args!("request {number} is not known here"))
        }
        Err(error) => refuse(ErrorCode::Malformed, &error),
    }
}

fn not_an_operator() -> MetaResponse {
    MetaResponse::error(ErrorCode::NotOperator, "only operators may hand over peers here")
}

pub(super) fn no_blobs() -> MetaResponse {
    MetaResponse::error(ErrorCode::Unsupported, "this node holds no blobs")
}

/// What an operator is told of those whom it names and who aren't in this network.
fn elsewhere(view: &View) -> Option<String> {
    let ids: Vec<_> = view.elsewhere().iter().map(|peer| peer.fmt_short().to_string()).collect();
    let ids = (!ids.is_empty()).then(|| ids.join(", "))?;
    Some(format!("not that of the --bootstrap peers {ids}: their topic or secret is another one"))
}

pub(super) fn not_a_member() -> MetaResponse {
    MetaResponse::error(ErrorCode::NotMember, "this network is private")
}
