//! A connection to one peer.

use std::{
    fmt, iter,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{
    Stream, StreamExt, TryFutureExt, TryStreamExt,
    stream::{self, BoxStream},
};
use id_proto::{
    BadSignature, BeaconRequest, DiscoverReport, DiscoverRequest, ExplainRequest, Explanation,
    IntroducersReport, IntroducersRequest, ListPeersRequest, MembershipProof, MetaRequest, Network,
    NetworkTag, PeerEntry, PeersPage, RangeQuery, ReconcileRequest, SignedAnnouncement,
    StatusReport, StatusRequest, UnverifiedAnnouncement, WhoamiRequest,
    iroh_base::{PublicKey, TransportAddr},
};
use iroh::endpoint::Connection;
use irpc::{Request, rpc::RemoteConnection};
use tokio::io::AsyncRead;

use crate::{
    AskError, FailKind,
    client::{
        Socket, failure,
        irpc_connection::IrpcConnection,
        response::{Pages, ResponseReader, Whoami, other_network},
    },
    clock::{Instant, sleep},
    entry::{UnverifiedEntry, VerifiedEntry},
    transport::{PathKind, Route},
};

/// Number of concurrent `Discover` requests. Origin: a guess. It is enough to hide the round-trip
/// latency, and a node serves up to 16 concurrent requests.
const DISCOVER_CONCURRENCY: usize = 4;
/// Delay before retrying a busy peer. Origin: protocol.md tells clients to retry after a second.
const BUSY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The stream of a response. Dropping it cancels the request.
pub(super) type Recv = Box<dyn AsyncRead + Send + Unpin>;

/// An open connection to a peer, which can carry concurrent requests.
///
/// The connection closes with code 0 when the session, its clones and all their streams are
/// dropped, or on [`Session::close`].
///
/// The client's timeout applies to each request, and to each page of a listing.
#[derive(Clone)]
pub struct Session {
    link: Link,
    pub(super) proof: MembershipProof,
    /// The tags of the network's current and other secrets.
    pub(super) network_tags: Arc<[NetworkTag]>,
    pub(super) network: Arc<Network>,
    /// Whether the peer has proved a secret of `network`, if it was asked to.
    pub(super) vouched: Arc<OnceLock<bool>>,
    first_route: Route,
    pub(super) timeout: Duration,
}

/// The carrier of a session's requests.
#[derive(Clone)]
enum Link {
    /// A connection, and the id of its local endpoint.
    Quic(Arc<OpenConnection>, PublicKey),
    /// The socket of this machine's node, to which each request connects anew.
    Local(Socket),
}

impl Link {
    /// Returns the ids of the caller and of the peer.
    fn ends(&self) -> (PublicKey, PublicKey) {
        match self {
            Self::Quic(open, me) => (*me, open.0.remote_id()),
            Self::Local(socket) => (socket.caller(), socket.node()),
        }
    }
}

impl Session {
    /// Creates a session on a connection of the endpoint `me`.
    pub(super) fn new(
        connection: Connection,
        me: PublicKey,
        network: &Network,
        timeout: Duration,
    ) -> Result<Self, AskError> {
        let open = OpenConnection(connection);
        let first_route = open
            .route()
            .ok_or_else(|| AskError::new(FailKind::Lost, "the connection has no open path"))?;
        Ok(Self::on(Link::Quic(Arc::new(open), me), first_route, network, timeout))
    }

    /// Creates a session with this machine's node, once that responds on `socket`.
    pub(super) async fn local(
        socket: &Socket,
        network: &Network,
        timeout: Duration,
    ) -> Result<Self, AskError> {
        let started = Instant::now();
        socket.greet().await?;
        let route = Route { path: PathKind::Direct, rtt: started.elapsed() };
        Ok(Self::on(Link::Local(socket.clone()), route, network, timeout))
    }

    /// Returns a session on this connection with the proof and the tags of `network`.
    pub(super) fn in_network(&self, network: &Network) -> Self {
        Self::on(self.link.clone(), self.first_route, network, self.timeout)
    }

    fn on(link: Link, first_route: Route, network: &Network, timeout: Duration) -> Self {
        let (me, peer) = link.ends();
        let (proof, network_tags) = (network.prove(&me, &peer), network.tags().into());
        let (network, vouched) = (Arc::new(network.clone()), Arc::default());
        Self { link, proof, network_tags, network, vouched, first_route, timeout }
    }

    /// Returns the caller's proof of membership in `network`.
    pub(super) fn prove(&self, network: &Network) -> MembershipProof {
        network.prove(&self.caller(), &self.remote_id())
    }

    /// Returns the id by which the peer knows the caller.
    pub(super) fn caller(&self) -> PublicKey {
        self.link.ends().0
    }

    /// Returns whether the session runs over the socket of this machine's node.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.link, Link::Local(_))
    }

    /// Returns whether that socket is the one for users without the secret.
    pub(crate) fn is_guest(&self) -> bool {
        matches!(&self.link, Link::Local(socket) if socket.is_guest())
    }

    /// Verifies an announcement that this session has received, unless this machine's node has done
    /// so.
    pub(crate) fn verify(
        &self,
        announcement: UnverifiedAnnouncement,
    ) -> Result<SignedAnnouncement, BadSignature> {
        if self.is_local() { Ok(announcement.assume_verified()) } else { announcement.verify() }
    }

    /// Like [`Self::verify`], for an entry.
    pub(crate) fn entry(&self, entry: UnverifiedEntry) -> Result<VerifiedEntry, BadSignature> {
        let PeerEntry { announcement, age, source, verified_age } = entry;
        Ok(PeerEntry { announcement: self.verify(announcement)?, age, source, verified_age })
    }

    /// Returns a session on this connection for each other accepted secret of `network`.
    pub(super) fn for_accepted_secrets(&self, network: &Network) -> Vec<Self> {
        let as_member = |it: &Network| Self { proof: self.prove(it), ..self.clone() };
        network.accepted().iter().map(as_member).collect()
    }

    /// Returns the peer's id.
    pub fn remote_id(&self) -> PublicKey {
        self.link.ends().1
    }

    /// Returns the current path and its round-trip time.
    pub fn route(&self) -> Route {
        self.connection().and_then(OpenConnection::route).unwrap_or(self.first_route)
    }

    /// Returns the peer's address on each open path.
    pub fn paths(&self) -> Vec<TransportAddr> {
        let Some(open) = self.connection() else { return Vec::new() };
        open.0.paths().iter().map(|path| path.remote_addr().clone()).collect()
    }

    fn connection(&self) -> Option<&OpenConnection> {
        match &self.link {
            Link::Quic(open, _) => Some(open),
            Link::Local(_) => None,
        }
    }

    /// Requests the peer's identity. Fails with [`FailKind::Protocol`] if the response describes a
    /// node other than [`Session::remote_id`].
    pub fn whoami(
        &self,
    ) -> impl Future<Output = Result<Whoami, AskError>> + Send + 'static + use<> {
        let (session, proof) = (self.clone(), Some(self.proof));
        async move {
            let request = MetaRequest::Whoami(WhoamiRequest { proof });
            let response =
                async { session.send_request(request).await?.whoami(session.remote_id()).await };
            session.with_deadline(response).await
        }
    }

    /// Requests the peer's status.
    pub fn status(
        &self,
    ) -> impl Future<Output = Result<StatusReport, AskError>> + Send + 'static + use<> {
        let (session, proof) = (self.clone(), Some(self.proof));
        async move {
            let request = MetaRequest::Status(StatusRequest { proof });
            let response = async { session.send_request(request).await?.status().await };
            session.with_deadline(response).await
        }
    }

    /// Requests the introducers of the peer's table.
    pub fn introducers(
        &self,
    ) -> impl Future<Output = Result<IntroducersReport, AskError>> + Send + 'static + use<> {
        let (session, proof) = (self.clone(), Some(self.proof));
        async move {
            let request = MetaRequest::Introducers(IntroducersRequest { proof });
            let response = async { session.send_request(request).await?.introducers().await };
            session.with_deadline(response).await
        }
    }

    /// Requests the peer's state for `node_id`.
    ///
    /// An announcement in the response must be signed by `node_id` for the client's network, or the
    /// request fails with [`FailKind::Protocol`]. The other fields are unverified.
    pub fn explain(
        &self,
        node_id: PublicKey,
    ) -> impl Future<Output = Result<Explanation<SignedAnnouncement>, AskError>> + Send + 'static + use<>
    {
        let session = self.clone();
        async move {
            let request = ExplainRequest::new(Some(session.proof), &node_id);
            let response = async {
                let response = session.send_request(MetaRequest::Explain(request)).await?;
                let explanation = response.explanation(node_id).await?;
                let tag = explanation.entry.as_ref().map(|it| it.announcement.network_tag);
                session.vouch_for(tag).await?;
                match tag.is_none_or(|it| session.knows(it)) {
                    true => Ok(explanation),
                    false => Err(other_network()),
                }
            };
            session.with_deadline(response).await
        }
    }

    /// Sends the beacon of a node that yields to another with its key.
    #[doc(hidden)]
    pub async fn beacon(&self, beacon: &SignedAnnouncement) -> Result<(), AskError> {
        let request =
            BeaconRequest { proof: Some(self.proof), beacon: beacon.bytes().to_vec().into() };
        self.request_pages(MetaRequest::Beacon(request), 0).try_collect::<Vec<_>>().await.map(drop)
    }

    /// Requests at most `max_entries` of the peer's table, as unverified pages.
    ///
    /// The stream ends after the last page or the first error; earlier pages remain usable. A
    /// response with more entries is truncated and ends in [`FailKind::TooLarge`]. One that stops
    /// before its last page ends in [`FailKind::Lost`].
    pub fn list_peers(
        &self,
        max_entries: u32,
    ) -> impl Stream<Item = Result<PeersPage, AskError>> + Send + 'static + use<> {
        self.request_pages(list_request(self.proof, max_entries), max_entries)
    }

    /// Requests summaries and entries of parts of the peer's table, as unverified pages: see
    /// [`ReconcileRequest`].
    ///
    /// The stream ends like that of [`Self::list_peers`], with `max_items` counting summaries and
    /// entries.
    pub fn reconcile(
        &self,
        query: &RangeQuery,
        max_items: u32,
    ) -> impl Stream<Item = Result<PeersPage, AskError>> + Send + 'static + use<> {
        let request = ReconcileRequest::new(Some(self.proof), query);
        self.request_pages(MetaRequest::Reconcile(request), max_items)
    }

    pub(super) fn request_pages(
        &self,
        request: MetaRequest,
        max_entries: u32,
    ) -> impl Stream<Item = Result<PeersPage, AskError>> + Send + 'static + use<> {
        let session = self.clone();
        let pages = async move {
            let response = session.with_deadline(session.send_request(request)).await?;
            Ok(session.read_peer_pages(response, max_entries))
        };
        pages.try_flatten_stream()
    }

    /// Reads the pages of a response to [`list_request`].
    pub(super) fn read_peer_pages(
        self,
        response: ResponseReader<Recv>,
        max_entries: u32,
    ) -> impl Stream<Item = Result<PeersPage, AskError>> + Send + 'static + use<> {
        stream::try_unfold((self, Pages::new(response, max_entries)), next_page)
    }

    /// Submits `announcements` to the peer, which validates them and adds them to its table.
    ///
    /// The announcements are split into as many requests as needed, and the stream yields a report
    /// for each, in order. It ends after the last report or the first error; requests after the
    /// failed one may still have been applied. A busy peer is retried every second until the
    /// client's timeout.
    ///
    /// Fails with [`FailKind::NotOperator`] unless the client is one of the peer's operators.
    pub fn discover<I>(
        &self,
        announcements: I,
    ) -> impl Stream<Item = Result<DiscoverReport, AskError>> + Send + 'static + use<I>
    where
        I: IntoIterator<Item = SignedAnnouncement>,
        I::IntoIter: Send + 'static,
    {
        let session = self.clone();
        let requests = requests(self.proof, announcements.into_iter());
        let reports = stream::iter(requests).map(move |request| session.clone().submit(request));
        stream::try_unfold(reports.buffered(DISCOVER_CONCURRENCY).boxed(), next_report)
    }

    /// Closes the connection immediately. Requests in flight fail, unless they use the socket of
    /// this machine's node.
    pub fn close(self) {
        self.connection().inspect(|open| open.close());
    }

    async fn submit(self, request: DiscoverRequest) -> Result<DiscoverReport, AskError> {
        let n_submitted = request.items().count() as u64;
        let submit = || {
            let request = MetaRequest::Discover(request.clone());
            self.with_deadline(async {
                self.send_request(request).await?.discovered(n_submitted).await
            })
        };
        self.while_busy(submit).await
    }

    /// Repeats `request` every second while the peer is busy, until the client's timeout.
    pub(super) async fn while_busy<T, F: Future<Output = Result<T, AskError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, AskError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match request().await {
                Err(AskError { kind: FailKind::Busy, .. })
                    if Instant::now() + BUSY_RETRY_DELAY < deadline =>
                {
                    sleep(BUSY_RETRY_DELAY).await;
                }
                response => return response,
            }
        }
    }

    pub(super) async fn send_request(
        &self,
        request: MetaRequest,
    ) -> Result<ResponseReader<Recv>, AskError> {
        match &self.link {
            Link::Quic(open, _) => send_over(IrpcConnection(open.0.clone()), request).await,
            Link::Local(socket) => Ok(ResponseReader::new(Box::new(socket.send(&request).await?))),
        }
    }

    pub(super) async fn with_deadline<T>(
        &self,
        response: impl Future<Output = Result<T, AskError>>,
    ) -> Result<T, AskError> {
        super::with_deadline(self.timeout, response).await
    }
}

/// Sends a request through irpc, and returns the reader for its response.
pub(super) async fn send_over(
    connection: impl RemoteConnection,
    request: MetaRequest,
) -> Result<ResponseReader<Recv>, AskError> {
    let client = irpc::Client::<MetaRequest>::boxed(connection);
    let request_stream = client.request().await.map_err(|e| failure::of_request(&e))?;
    let Request::Remote(sender) = request_stream else {
        unreachable!("the client was made of a connection")
    };
    let sent = sender.write(request).await;
    // Dropping the send stream finishes it.
    let (_send, recv) = sent.map_err(|e| failure::of_write(&e))?;
    Ok(ResponseReader::new(Box::new(recv)))
}

pub(super) fn list_request(proof: MembershipProof, max_entries: u32) -> MetaRequest {
    MetaRequest::ListPeers(ListPeersRequest { proof: Some(proof), max_entries })
}

/// Omits the proof of membership.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("remote_id", &self.remote_id())
            .field("route", &self.route())
            .finish_non_exhaustive()
    }
}

/// A connection that closes on drop.
#[derive(Debug)]
struct OpenConnection(Connection);

impl OpenConnection {
    fn close(&self) {
        self.0.close(0_u32.into(), b"done");
    }

    fn route(&self) -> Option<Route> {
        Route::of(&self.0)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.close();
    }
}

/// Packs `announcements` into as few requests as possible.
fn requests(
    proof: MembershipProof,
    announcements: impl Iterator<Item = SignedAnnouncement>,
) -> impl Iterator<Item = DiscoverRequest> {
    let mut rest = announcements.peekable();
    iter::from_fn(move || {
        rest.peek()?;
        let mut request = DiscoverRequest::new(Some(proof));
        while rest.next_if(|announcement| request.push(announcement)).is_some() {}
        Some(request)
    })
}

type Reports = BoxStream<'static, Result<DiscoverReport, AskError>>;

async fn next_report(mut reports: Reports) -> Result<Option<(DiscoverReport, Reports)>, AskError> {
    Ok(reports.try_next().await?.map(|report| (report, reports)))
}

type PageState = (Session, Pages<Recv, PeersPage>);

async fn next_page(
    (session, mut pages): PageState,
) -> Result<Option<(PeersPage, PageState)>, AskError> {
    let page = session.with_deadline(pages.next()).await?;
    Ok(page.map(|page| (page, (session, pages))))
}
