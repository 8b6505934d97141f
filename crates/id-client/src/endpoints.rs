//! Endpoint rotation for large crawls.

use std::{fmt, mem, num::NonZeroU32, sync::Arc};

use futures::{FutureExt, StreamExt, TryFutureExt, future::BoxFuture, stream::BoxStream};
use id_proto::SignedAnnouncement;
use iroh::{Endpoint, EndpointAddr, endpoint::BindError};
use n0_future::task::JoinSet;
use tokio::sync::{Mutex, mpsc};
use tracing::debug;

use crate::{
    AskError,
    client::{
        Client,
        snapshot::{TablePart, TableRequest},
    },
    transport::{Reply, Transport},
};

/// The number of peers dialled through one endpoint before it is replaced.
///
/// Origin: measured. iroh 1.7 keeps a task for each dialled peer for a minute, and scans all of
/// them on each wake-up: the 5,000th dial costs 50 % more than the first, the 500th 5 % more.
/// Binding an endpoint costs as much as one request.
pub const MAX_DIALLED: NonZeroU32 = NonZeroU32::new(512).unwrap();

/// Most retired endpoints that are still open. Origin: a guess; a request takes at most ten
/// seconds, in which two cores use up ten endpoints.
const MAX_RETIRED: usize = 16;

/// A source of endpoints that rotates after [`MAX_DIALLED`] dials, which keeps the cost of a dial
/// constant in a large crawl.
///
/// The caller provides and closes the first endpoint. Later ones are bound by the caller's
/// function, and closed when their last response ends. [`Endpoints::close`] closes the remainder.
pub struct Endpoints {
    first: Endpoint,
    bind: Box<Bind>,
    max_dialled: u32,
    current: Mutex<Current>,
}

/// Binds an endpoint.
type Bind = dyn Fn() -> BoxFuture<'static, Result<Endpoint, BindError>> + Send + Sync;

struct Current {
    active: Generation,
    /// Tasks that each close a retired endpoint after its last request.
    retired: JoinSet<()>,
}

/// An endpoint and its outstanding leases.
struct Generation {
    endpoint: Endpoint,
    owner: Owner,
    n_dialled: u32,
    /// Cloned into each lease.
    user: mpsc::Sender<()>,
    /// Yields `None` once all leases are dropped.
    users: mpsc::Receiver<()>,
}

/// The party that closes an endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Caller,
    Ourselves,
}

/// A guard that keeps an endpoint open.
struct Lease {
    endpoint: Endpoint,
    _user: mpsc::Sender<()>,
}

impl Endpoints {
    /// Creates a rotation that starts with `first`. If `bind` fails, the current endpoint stays in
    /// use.
    pub fn new<F, B>(first: Endpoint, bind: F) -> Self
    where
        F: Fn() -> B + Send + Sync + 'static,
        B: Future<Output = Result<Endpoint, BindError>> + Send + 'static,
    {
        let active = Generation::new(first.clone(), Owner::Caller);
        let bind = Box::new(move || -> BoxFuture<'static, _> { Box::pin(bind()) });
        let current = Mutex::new(Current { active, retired: JoinSet::new() });
        Self { first, bind, max_dialled: MAX_DIALLED.get(), current }
    }

    /// Sets the number of dials for each endpoint. Default: [`MAX_DIALLED`].
    pub fn with_max_dialled(self, max_dialled: NonZeroU32) -> Self {
        Self { max_dialled: max_dialled.get(), ..self }
    }

    /// Returns the caller's endpoint.
    pub fn first(&self) -> &Endpoint {
        &self.first
    }

    /// Closes all endpoints that were bound here, after their responses have ended.
    ///
    /// iroh waits up to 3 s to notify peers. Dropping the future closes the endpoints immediately,
    /// and iroh logs a complaint.
    pub async fn close(&self) {
        let mut current = self.current.lock().await;
        current.replace(Generation::new(self.first.clone(), Owner::Caller));
        while current.retired.join_next().await.is_some() {}
    }

    async fn lease(&self) -> Lease {
        let mut current = self.current.lock().await;
        if current.active.n_dialled >= self.max_dialled {
            self.rotate(&mut current).await;
        }
        current.active.lease()
    }

    async fn rotate(&self, current: &mut Current) {
        while let Some(Some(_)) = current.retired.join_next().now_or_never() {}
        // If the rotation fails, it is retried after another `max_dialled` dials.
        current.active.n_dialled = 0;
        if current.retired.len() >= MAX_RETIRED {
            return;
        }
        match (self.bind)().await {
            Ok(endpoint) => current.replace(Generation::new(endpoint, Owner::Ourselves)),
            Err(error) => debug!(%error, "failed to bind an endpoint; keeping the current one"),
        }
    }
}

impl Current {
    fn replace(&mut self, next: Generation) {
        let last = mem::replace(&mut self.active, next);
        if last.owner == Owner::Ourselves {
            self.retired.spawn(last.close());
        }
    }
}

impl Generation {
    fn new(endpoint: Endpoint, owner: Owner) -> Self {
        let (user, users) = mpsc::channel(1);
        Self { endpoint, owner, n_dialled: 0, user, users }
    }

    fn lease(&mut self) -> Lease {
        self.n_dialled += 1;
        Lease { endpoint: self.endpoint.clone(), _user: self.user.clone() }
    }

    async fn close(self) {
        let Self { endpoint, user, mut users, .. } = self;
        drop(user);
        users.recv().await;
        endpoint.close().await;
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoints").field("first", &self.first.id()).finish_non_exhaustive()
    }
}

/// A transport that dials each peer through the current endpoint.
pub(crate) struct RotatingTransport {
    pub(crate) endpoints: Arc<Endpoints>,
    /// The client for the first endpoint, and the template for the others.
    pub(crate) client: Client,
}

impl RotatingTransport {
    /// Makes a request through the current endpoint, which stays open until the response ends.
    fn leased<T: Send + 'static>(
        &self,
        request: impl FnOnce(Client) -> BoxStream<'static, Result<T, AskError>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, AskError>> {
        let (endpoints, client) = (self.endpoints.clone(), self.client.clone());
        let replies = async move {
            let lease = endpoints.lease().await;
            Ok(request(client.with_endpoint(lease.endpoint.clone())).inspect(move |_| _ = &lease))
        };
        replies.try_flatten_stream().boxed()
    }
}

impl Transport for RotatingTransport {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        self.leased(move |client| Transport::list_peers(&client, peer, max_entries))
    }

    fn table(
        &self,
        peer: EndpointAddr,
        request: TableRequest,
    ) -> BoxStream<'static, Result<TablePart, AskError>> {
        match request.session {
            // An open connection belongs to the first endpoint.
            Some(_) => self.client.request_table(peer, request),
            None => self.leased(move |client| client.request_table(peer, request)),
        }
    }

    fn complete_tags(
        &self,
        peer: EndpointAddr,
        announcements: Vec<SignedAnnouncement>,
    ) -> BoxFuture<'static, Vec<SignedAnnouncement>> {
        let (endpoints, client) = (self.endpoints.clone(), self.client.clone());
        Box::pin(async move {
            let lease = endpoints.lease().await;
            client.with_endpoint(lease.endpoint.clone()).complete_tags(peer, announcements).await
        })
    }
}
