//! Requests to a single peer.

mod authenticate;
mod dial;
mod failure;
mod fallback;
mod irpc_connection;
mod keyring;
pub(crate) mod names;
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
mod no_socket;
mod paths;
mod receipts;
pub(crate) mod response;
mod session;
pub(crate) mod snapshot;
mod states;
mod tags;
mod underway;
pub(crate) mod watch;

use std::time::Duration;

use futures::{
    FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use id_proto::{
    BlobKey, MembershipProof, MetaRequest, NamedBlob, Network, PeerEntry, PeersPage,
    SignedAnnouncement, StatusReport, StatusRequest, WhoamiRequest,
};
use iroh::{Endpoint, EndpointAddr, endpoint::QuicTransportConfig};
use tracing::debug;

pub(crate) use failure::TLS_ALERTS;
pub use keyring::ToldKeyring;
pub use response::Whoami;
pub use session::Session;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use self::no_socket::Socket;
use self::{
    dial::Sent,
    session::list_request,
    snapshot::{TablePart, TableRequest},
};
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use crate::local::socket::Socket;
use crate::{
    AskError, FailKind, clock,
    crawl::RejectReason,
    entry::{self, Validator, VerifiedEntry},
    quic,
    transport::{Reply, Route, Transport},
    verification::Checker,
};

/// The maximum number of entries read from one response.
///
/// Origin: this is twice the default capacity of a node's table, which is 65,536 entries.
pub const MAX_ENTRIES: u32 = 1 << 17;

/// The default request timeout.
///
/// Origin: this equals the protocol's probe timeout. A live peer responds within two round trips.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// An RPC client that opens a connection for each call. Cheap to clone.
///
/// The caller binds and closes the endpoint. Every future and stream is `Send + 'static`, starts
/// when first polled, and cancels its request when dropped.
#[derive(Debug, Clone)]
pub struct Client {
    /// Dials peers. A client of this machine's node may have none.
    endpoint: Option<Endpoint>,
    /// The way to this machine's node, which is then not dialled.
    socket: Option<Socket>,
    network: Network,
    timeout: Duration,
    transport: QuicTransportConfig,
}

/// The result of [`Client::ping`].
#[derive(Debug, Clone)]
pub struct Pong {
    /// The peer's identity.
    pub whoami: Whoami,
    /// The connection's path and round-trip time.
    pub route: Route,
    /// The time from the dial to the response.
    pub elapsed: Duration,
}

impl Client {
    /// Creates a client for the public network.
    pub fn new(endpoint: Endpoint) -> Self {
        Self::with_links(Some(endpoint), None)
    }

    pub(crate) fn with_links(endpoint: Option<Endpoint>, socket: Option<Socket>) -> Self {
        let (network, transport) = (Network::public(), quic::client_config());
        Self { endpoint, socket, network, timeout: DEFAULT_TIMEOUT, transport }
    }

    /// Sets the network. The client proves membership in it, and accepts only its announcements.
    pub fn with_network(self, network: Network) -> Self {
        Self { network, ..self }
    }

    /// Sets the request timeout, from the dial to the end of the response. In a listing it applies
    /// to the dial and to each page separately. Default: 10 s.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) fn endpoint(&self) -> Option<&Endpoint> {
        self.endpoint.as_ref()
    }

    /// Sets the endpoint that dials peers.
    #[doc(hidden)]
    pub fn with_endpoint(self, endpoint: Endpoint) -> Self {
        Self { endpoint: Some(endpoint), ..self }
    }

    /// Opens a connection to `peer` for several requests.
    pub fn connect(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Session, AskError>> + Send + 'static + use<> {
        with_deadline(self.timeout, self.clone().dial(peer))
    }

    /// Requests the identity of `peer`.
    pub fn whoami(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Whoami, AskError>> + Send + 'static + use<> {
        let id = peer.id;
        let sent = self.clone().dial_and_send(peer, whoami_request);
        with_deadline(self.timeout, async move { sent.await?.response?.whoami(id).await })
    }

    /// Requests the status of `peer`.
    pub fn status(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<StatusReport, AskError>> + Send + 'static + use<> {
        let request = |proof| MetaRequest::Status(StatusRequest { proof: Some(proof) });
        let sent = self.clone().dial_and_send(peer, request);
        with_deadline(self.timeout, async { sent.await?.response?.status().await })
    }

    /// Checks that `peer` responds, and measures the path to it.
    pub fn ping(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<Pong, AskError>> + Send + 'static + use<> {
        let sent = self.clone().dial_and_send(peer, whoami_request);
        with_deadline(self.timeout, async {
            let started = clock::Instant::now();
            let Sent { session, response } = sent.await?;
            let whoami = response?.whoami(session.remote_id()).await?;
            Ok(Pong { whoami, route: session.route(), elapsed: started.elapsed() })
        })
    }

    /// Requests the peer table of `peer`, including its own entry, up to [`MAX_ENTRIES`].
    ///
    /// Invalid entries (see [`RejectReason`]) are skipped and logged at debug level. Pages are
    /// verified in parallel on the runtime's blocking threads, up to one page per core. The stream
    /// ends after the last entry or the first error; entries before an error are valid. The stream
    /// also fails if all entries are invalid, which happens if `peer` is in another network.
    ///
    /// If the table is still filling, the stream ends in [`FailKind::Busy`]. An isolated node
    /// returns an incomplete table without any error. [`Target::peers`](crate::Target::peers)
    /// detects both cases.
    ///
    /// After a change of the secret, members may still be listed with the tag of an earlier one. Such
    /// entries are accepted if `peer` proves the client's secret.
    ///
    /// The entries have all their tags, unless `peer` [lacks them](SignedAnnouncement::missing_tags).
    pub fn list_peers(
        &self,
        peer: EndpointAddr,
    ) -> impl Stream<Item = Result<PeerEntry<SignedAnnouncement>, AskError>> + Send + 'static + use<>
    {
        self.list_peers_of(self.connect(peer), MAX_ENTRIES)
    }

    /// Lists the first `max_entries` of a table over an open `session`, which may have been opened
    /// without this client's secret.
    #[doc(hidden)]
    pub fn list_peers_over(
        &self,
        session: &Session,
        max_entries: u32,
    ) -> impl Stream<Item = Result<PeerEntry<SignedAnnouncement>, AskError>> + Send + 'static + use<>
    {
        self.list_peers_of(std::future::ready(Ok(self.over(session))), max_entries)
    }

    /// Returns a session that shares the connection of `session`, but uses this client's network
    /// and proof of membership.
    #[doc(hidden)]
    pub fn over(&self, session: &Session) -> Session {
        session.in_network(&self.network)
    }

    /// Returns the `open` connection to `peer` with this client's settings, or else dials.
    pub(crate) async fn reconnect(
        &self,
        peer: &EndpointAddr,
        open: Option<&Session>,
    ) -> Result<Session, AskError> {
        match open {
            Some(open) => Ok(self.reuse(open)),
            None => self.connect(peer.clone()).await,
        }
    }

    pub(crate) fn reuse(&self, open: &Session) -> Session {
        let mut session = self.over(open);
        session.timeout = self.timeout;
        session
    }

    /// Applies this client's timeout to several requests together.
    pub(crate) async fn within_timeout<T>(
        &self,
        requests: impl Future<Output = Result<T, AskError>>,
    ) -> Result<T, AskError> {
        with_deadline(self.timeout, requests).await
    }

    fn list_peers_of<F: Future<Output = Result<Session, AskError>> + Send + 'static>(
        &self,
        session: F,
        max_entries: u32,
    ) -> impl Stream<Item = Result<PeerEntry<SignedAnnouncement>, AskError>> + Send + 'static + use<F>
    {
        let client = self.clone();
        let entries = session.map_ok(move |session| {
            let (first, others) =
                (session.list_peers(max_entries), session.for_accepted_secrets(&client.network));
            client.verified(session, fallback::pages(first.boxed(), others, max_entries))
        });
        entries.try_flatten_stream()
    }

    /// Returns the valid entries of `pages`, with the tags that the peer of `session` holds.
    pub(crate) fn verified<P: Stream<Item = Result<PeersPage, AskError>> + Send + 'static>(
        &self,
        session: Session,
        pages: P,
    ) -> impl Stream<Item = Result<VerifiedEntry, AskError>> + Send + 'static + use<P> {
        let checker = Checker::new();
        let n_threads = checker.n_threads();
        let sender = session.clone();
        let check = move |page| {
            let sender = sender.clone();
            checker.clone().run(move || check_entries(&page, &sender)).map(Ok)
        };
        let voucher = session.clone();
        let pages = pages.and_then(move |page| voucher.clone().vouch_for_page(page));
        // `try_buffered` would yield an error before earlier pages that are still being verified.
        let pages = pages.map_ok(check).map(|page| async { page?.await }).buffered(n_threads);
        let pages = require_valid_entry(pages)
            .and_then(move |entries| session.clone().entries_with_tags(entries).map(Ok));
        pages.map_ok(|entries| stream::iter(entries).map(Ok)).try_flatten()
    }

    /// Returns the replies that describe the connection of `session`.
    fn reached(&self, session: &Session) -> [Reply; 2] {
        let paths = match self.endpoint() {
            Some(it) => crate::hubs::name_hubs(it, &session.remote_id(), session.paths()),
            None => session.paths(),
        };
        [Reply::Connected(session.route()), Reply::Paths(paths)]
    }

    /// Looks up a blob at `peer`; see [`Session::get_name`].
    pub fn get_name(
        &self,
        peer: EndpointAddr,
        key: &BlobKey,
    ) -> impl Future<Output = Result<NamedBlob, AskError>> + Send + 'static + use<> {
        let (dial, key) = (self.clone().dial(peer), key.clone());
        with_deadline(self.timeout, async move { dial.await?.get_name(&key).await })
    }
}

/// The crawl's transport over iroh. The crawl adds its own deadlines to the client's page timeout.
impl Transport for Client {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        let request = move |proof| list_request(proof, max_entries);
        let sent = self.clone().dial_and_send(peer, request);
        let (sent, client) = (with_deadline(self.timeout, sent), self.clone());
        let replies = async move {
            let Sent { session, response } = sent.await?;
            let (reached, network) = (client.reached(&session), client.network);
            let reader = session.clone();
            let pages = async move { Ok(reader.read_peer_pages(response?, max_entries)) };
            let pages = pages.try_flatten_stream().boxed();
            Ok(stream::iter(reached).map(Ok).chain(fallback::replies(
                pages,
                &session,
                &network,
                max_entries,
            )))
        };
        replies.try_flatten_stream().boxed()
    }

    fn table(
        &self,
        peer: EndpointAddr,
        request: TableRequest,
    ) -> BoxStream<'static, Result<TablePart, AskError>> {
        self.request_table(peer, request)
    }

    fn complete_tags(
        &self,
        peer: EndpointAddr,
        announcements: Vec<SignedAnnouncement>,
    ) -> BoxFuture<'static, Vec<SignedAnnouncement>> {
        self.clone().with_all_tags(peer, announcements).boxed()
    }
}

fn whoami_request(proof: MembershipProof) -> MetaRequest {
    MetaRequest::Whoami(WhoamiRequest { proof: Some(proof) })
}

type Verdicts = Vec<Result<VerifiedEntry, RejectReason>>;

fn check_entries(page: &PeersPage, sender: &Session) -> Verdicts {
    let network_tags = (!sender.is_vouched()).then(|| sender.network_tags.clone());
    let validator = Validator { network_tags, now_unix_secs: clock::unix_secs() };
    let check = |item| {
        // A guest knows neither the network's tags nor a better clock than the node's.
        let entry = if sender.is_guest() { entry::decode(item) } else { validator.admit(item) };
        sender.entry(entry?).map_err(|_| RejectReason::BadSignature)
    };
    page.items().map(check).collect()
}

/// Keeps the valid entries of each page, and ends in an error if there were only invalid ones.
fn require_valid_entry(
    pages: impl Stream<Item = Result<Verdicts, AskError>> + Send + 'static,
) -> impl Stream<Item = Result<Vec<VerifiedEntry>, AskError>> + Send {
    stream::try_unfold(
        (pages.boxed(), false, None),
        |(mut pages, has_valid, rejected)| async move {
            let Some(page) = pages.try_next().await? else {
                return rejected
                    .filter(|_| !has_valid)
                    .map(RejectReason::into_error)
                    .map_or(Ok(None), Err);
            };
            let rejected =
                rejected.or_else(|| page.iter().find_map(|it| it.as_ref().err().copied()));
            let valid: Vec<_> =
                page.into_iter().filter_map(|it| it.map_err(log_rejected).ok()).collect();
            let state = (pages, has_valid || !valid.is_empty(), rejected);
            Ok(Some((valid, state)))
        },
    )
}

fn log_rejected(reason: RejectReason) {
    debug!(reason = reason.as_str(), "rejected an entry of a response");
}

/// Applies a timeout to a request.
async fn with_deadline<T>(
    timeout: Duration,
    response: impl Future<Output = Result<T, AskError>>,
) -> Result<T, AskError> {
    let timed_out =
        |_| AskError::new(FailKind::Timeout, format_args!("no response in {timeout:?}"));
    clock::timeout(timeout, response).map(|outcome| outcome.map_err(timed_out)).await?
}
