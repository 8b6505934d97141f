//! Asking one peer.

pub(crate) mod answer;
mod authenticate;
mod carrier;
mod dial;
mod failure;
mod keyring;
pub(crate) mod names;
mod session;
mod states;
mod united;

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, BoxStream},
};
use id_proto::{
    BlobKey, MembershipProof, NamedBlob, Network, NetworkTag, PeerEntry, PeersPage, RpcRequest,
    SignedAnnouncement, StatusReport, StatusRequest, WhoamiRequest,
};
use iroh::{Endpoint, EndpointAddr, endpoint::QuicTransportConfig};
use tracing::debug;

pub use answer::Whoami;
pub(crate) use failure::TLS_ALERTS;
pub use keyring::ToldKeyring;
pub use session::Session;

use self::{dial::Asked, session::list_request};
use crate::{
    checking::Checker,
    clock,
    crawl::RejectReason,
    entry::{Gate, VerifiedEntry},
    error::{AskError, FailKind},
    quic,
    transport::{Reply, Route, Transport},
};

/// Most entries that are taken of one answer.
///
/// Origin: twice the 65,536 that a node's table holds by default.
pub const MAX_ENTRIES: u32 = 1 << 17;

/// How long a peer may take to answer, unless the caller says otherwise.
///
/// Origin: the protocol's probe time-out; a live peer answers within two round trips.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks peers, one connection to each. Cheap to clone.
///
/// The endpoint is the caller's: it is neither bound nor closed here. Every future and stream owns
/// what it needs (`Send + 'static`), starts when it is first polled, and takes its question back
/// when it is dropped.
#[derive(Debug, Clone)]
pub struct Client {
    endpoint: Endpoint,
    network: Network,
    timeout: Duration,
    transport: QuicTransportConfig,
}

/// A peer's sign of life.
#[derive(Debug, Clone)]
pub struct Pong {
    /// Who answered.
    pub whoami: Whoami,
    /// What carried the packets, and the round trip as QUIC measured it.
    pub route: Route,
    /// From the dial to the answer.
    pub elapsed: Duration,
}

impl Client {
    /// A client in the public network.
    pub fn new(endpoint: Endpoint) -> Self {
        let (network, transport) = (Network::public(), quic::asking());
        Self { endpoint, network, timeout: DEFAULT_TIMEOUT, transport }
    }

    /// Speaks as a member of `network`, and believes only announcements for it.
    pub fn with_network(self, network: Network) -> Self {
        Self { network, ..self }
    }

    /// How long a question may take, from the dial to the end of the answer; of a listing, the dial
    /// and every page. Default: 10 s.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The same client at another endpoint.
    pub(crate) fn through(self, endpoint: Endpoint) -> Self {
        Self { endpoint, ..self }
    }

    /// Dials `peer`, for more than one question.
    pub fn connect(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Session, AskError>> + Send + 'static + use<> {
        within(self.timeout, self.clone().dial(peer))
    }

    /// Asks `peer` who it is.
    pub fn whoami(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Whoami, AskError>> + Send + 'static + use<> {
        let id = peer.id;
        let asked = self.clone().dial_and_ask(peer, whoami_request);
        within(self.timeout, async move { asked.await?.answer?.whoami(id).await })
    }

    /// Asks `peer` how it is doing.
    pub fn status(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<StatusReport, AskError>> + Send + 'static + use<> {
        let request = |proof| RpcRequest::Status(StatusRequest { proof: Some(proof) });
        let asked = self.clone().dial_and_ask(peer, request);
        within(self.timeout, async { asked.await?.answer?.status().await })
    }

    /// Finds out whether `peer` is there and how it is reached.
    pub fn ping(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Pong, AskError>> + Send + 'static + use<> {
        let asked = self.clone().dial_and_ask(peer, whoami_request);
        within(self.timeout, async {
            let started = clock::Instant::now();
            let Asked { session, answer } = asked.await?;
            let whoami = answer?.whoami(session.remote_id()).await?;
            Ok(Pong { whoami, route: session.route(), elapsed: started.elapsed() })
        })
    }

    /// Asks `peer` for its table: its own entry and those of the peers that it knows, at most
    /// [`MAX_ENTRIES`].
    ///
    /// Every announcement has been checked by [`RejectReason`]'s list. Entries that fail are left
    /// out, and said so in the log, at debug level. Pages are checked on the runtime's blocking threads,
    /// as many at a time as there are cores. The stream ends with the answer or the first
    /// error; what came before an error is good.
    pub fn list_peers(
        &self,
        peer: EndpointAddr,
    ) -> impl Stream<Item = Result<PeerEntry<SignedAnnouncement>, AskError>> + Send + 'static + use<>
    {
        let network_tags: Arc<[_]> = self.network.tags().into();
        let session = self.connect(peer);
        let pages = async move { Ok(session.await?.list_peers(MAX_ENTRIES)) };
        let checker = Checker::new();
        let n_threads = checker.n_threads();
        let check = move |page| {
            let tags = network_tags.clone();
            checker.clone().run(move || believed(&page, tags)).map(Ok)
        };
        let believed = pages.try_flatten_stream().map_ok(check).try_buffered(n_threads);
        believed.map_ok(|entries| stream::iter(entries).map(Ok)).try_flatten()
    }

    /// Asks `peer` for the blob that `key` calls; see [`Session::get_name`].
    pub fn get_name(
        &self,
        peer: EndpointAddr,
        key: &BlobKey,
    ) -> impl Future<Output = Result<NamedBlob, AskError>> + Send + 'static + use<> {
        let (dial, key) = (self.clone().dial(peer), key.clone());
        within(self.timeout, async move { dial.await?.get_name(&key).await })
    }
}

/// The crawl's way to ask. Deadlines are the crawl's, on top of the client's own for each page.
impl Transport for Client {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        let asked = self.clone().dial_and_ask(peer, move |proof| list_request(proof, max_entries));
        let (asked, me) = (within(self.timeout, asked), self.endpoint.id());
        let network = self.network.clone();
        let replies = async move {
            let Asked { session, answer } = asked.await?;
            let reached = [Reply::Connected(session.route()), Reply::Paths(session.paths())];
            let (others, told_by) = (session.of_other_secrets(me, &network), session.clone());
            let pages = async move { Ok(told_by.peers_told(answer?, max_entries)) };
            let pages = united::tables(pages.try_flatten_stream().boxed(), others, max_entries);
            Ok(stream::iter(reached).map(Ok).chain(pages.map_ok(Reply::Page)))
        };
        replies.try_flatten_stream().boxed()
    }
}

fn whoami_request(proof: MembershipProof) -> RpcRequest {
    RpcRequest::Whoami(WhoamiRequest { proof: Some(proof) })
}

/// The entries of `page` that pass every check.
fn believed(page: &PeersPage, network_tags: Arc<[NetworkTag]>) -> Vec<VerifiedEntry> {
    let gate = Gate { network_tags, now_unix_secs: clock::unix_secs() };
    gate.check_all(page.items()).filter_map(|entry| entry.map_err(log_rejected).ok()).collect()
}

fn log_rejected(reason: RejectReason) {
    debug!(reason = reason.as_str(), "an entry of an answer isn't believed");
}

/// The outcome of `answer`, or a time-out.
async fn within<T>(
    timeout: Duration,
    answer: impl Future<Output = Result<T, AskError>>,
) -> Result<T, AskError> {
    let timed_out = |_| AskError::new(FailKind::Timeout, format_args!("no answer in {timeout:?}"));
    clock::timeout(timeout, answer).map(|outcome| outcome.map_err(timed_out)).await?
}
