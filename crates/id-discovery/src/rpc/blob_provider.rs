//! The iroh-blobs protocol, with access control and limits. By itself it would serve any number of
//! callers, and accept any push.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use id_proto::{BlobHash, iroh_base::PublicKey};
use iroh::{
    endpoint::{Accepting, Connection, RecvStream, VarInt},
    protocol::{AcceptError, ProtocolHandler},
};
use iroh_blobs::{
    api::Store,
    protocol::{ERR_INTERNAL, ERR_LIMIT, ERR_PERMISSION, PushRequest, Request},
    provider::{
        StreamPair,
        events::{EventMask, EventSender, RequestMode},
        handle_get, handle_get_many, handle_observe, handle_push,
    },
    store::mem::MemStore,
    util,
};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::timeout,
};
use tracing::debug;

use crate::{
    core::Counts,
    net::refuse,
    rpc::{
        callers::{Busy, Callers, DONE, Host, Limits, Stream, ip_of},
        networks::Networks,
    },
    store::blobs::{Blobs, Passes, StoreError},
};

/// Most connections. Origin: a guess; each may hold half a mebibyte of unread data.
const MAX_CONNECTIONS: usize = 128;
/// Most connections of one caller. Origin: a guess; one is enough.
const MAX_PER_CALLER: usize = 4;
/// Most connections from one host. Origin: a guess.
const MAX_PER_HOST: usize = 64;
/// Most requests served concurrently on one connection; others wait. Origin: a guess; more are not
/// faster.
const MAX_REQUESTS: usize = 8;
/// Longest request, in bytes, excluding a pushed blob. Origin: a guess; the ranges for every fifth
/// chunk group of a 1 GB blob take as much.
const MAX_REQUEST_LEN: usize = 32 * 1024;
/// Timeout for receiving a request. Origin: a few round trips by satellite.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The close reason for a caller that has not proved membership. Origin: protocol.md.
const NOT_A_MEMBER: &[u8] = b"not a member: prove membership on id/meta/1 first";

/// The protocol handler of iroh-blobs' ALPN.
#[derive(Debug, Clone)]
pub(crate) struct Provider {
    blobs: Blobs,
    passes: Passes,
    networks: Networks,
    callers: Callers,
    /// An empty store, which serves reads until the real one is created.
    empty_store: Arc<OnceLock<MemStore>>,
}

impl Provider {
    pub(crate) fn new(
        blobs: Blobs,
        networks: Networks,
        passes: Passes,
        busy: Counts<Busy>,
    ) -> Self {
        let limits = Limits {
            max_connections: MAX_CONNECTIONS,
            max_per_caller: MAX_PER_CALLER,
            max_per_host: MAX_PER_HOST,
            ..Limits::default()
        };
        let callers = Callers::new(limits, networks.access().clone(), busy);
        Self { blobs, passes, networks, callers, empty_store: Arc::default() }
    }
}

impl ProtocolHandler for Provider {
    async fn on_accepting(&self, accepting: Accepting) -> Result<Connection, AcceptError> {
        self.callers.finish(accepting).await
    }

    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let caller = connection.remote_id();
        let mut withdrawals = self.passes.withdrawals();
        let is_admitted = self.callers.access.admits(&caller);
        let is_member =
            || self.networks.are_public() || self.passes.admits(&caller, Instant::now());
        if is_admitted && !is_member() {
            connection.close(DONE.into(), NOT_A_MEMBER);
            return Ok(());
        }
        let (slots, id) = (Arc::new(Semaphore::new(MAX_REQUESTS)), connection.stable_id() as u64);
        let respond = |stream| {
            let (provider, slots) = (self.clone(), slots.clone());
            async move { provider.respond(caller, id, stream, &slots).await }
        };
        let host = ip_of(&connection).map_or(Host::Relay, Host::from);
        tokio::select! {
            () = self.callers.serve(&connection, (caller, host), None, JoinSet::new(), respond) => {}
            _ = withdrawals.changed() => connection.close(DONE.into(), NOT_A_MEMBER),
        }
        Ok(())
    }
}

impl Provider {
    async fn respond(&self, caller: PublicKey, id: u64, stream: Stream, slots: &Semaphore) {
        let (send, mut recv) = stream;
        let mut bounded = Bounded(&mut recv);
        let request = Request::read_async(&mut bounded);
        let Ok(Ok((request, _len))) = timeout(REQUEST_TIMEOUT, request).await else {
            return refuse((send, recv), ERR_LIMIT);
        };
        let _slot = slots.acquire().await;
        if let Request::Push(request) = request {
            return self.receive_push(caller, id, request, (send, recv)).await;
        }
        let Ok(store) = self.store_for(&caller).await else {
            return refuse((send, recv), ERR_INTERNAL);
        };
        let pair = StreamPair::new(id, recv, send, EventSender::DEFAULT);
        let served = match request {
            Request::Get(request) => handle_get(pair, store, request).await,
            Request::GetMany(request) => handle_get_many(pair, store, request).await,
            Request::Observe(request) => handle_observe(pair, store, request).await,
            _ => Ok(()),
        };
        if let Err(error) = served {
            debug!(%error, caller = %caller.fmt_short(), "failed to serve a blob");
        }
    }

    /// Returns the store that `caller` reads from. A writer may be observing its own push, so it
    /// creates the store if needed; other callers never do.
    async fn store_for(&self, caller: &PublicKey) -> Result<Store, StoreError> {
        if self.callers.access.is_writer(caller) {
            return Ok(self.blobs.made().await?.store().clone());
        }
        Ok(match self.blobs.open_store().await? {
            Some(open_store) => open_store.store().clone(),
            None => Store::from(self.empty_store.get_or_init(MemStore::new).clone()),
        })
    }

    /// Receives a single blob from a writer. Hash sequences are refused, because their children
    /// would not be tracked.
    async fn receive_push(
        &self,
        caller: PublicKey,
        id: u64,
        request: PushRequest,
        (send, recv): Stream,
    ) {
        if !self.callers.access.is_writer(&caller) || !request.ranges.is_blob() {
            return refuse((send, recv), ERR_PERMISSION);
        }
        let hash = BlobHash(*request.hash.as_bytes());
        let arrival = match self.blobs.take_in(hash).await {
            Ok(arrival) => arrival,
            Err(StoreError::Failed) => return refuse((send, recv), ERR_INTERNAL),
            Err(_) => return refuse((send, recv), ERR_LIMIT),
        };
        let pair = StreamPair::new(id, recv, send, allow_push());
        if let Err(error) = handle_push(pair, arrival.store(), request).await {
            debug!(%error, caller = %caller.fmt_short(), "failed to receive a blob");
        }
    }
}

/// Returns an event sender that allows pushes, which the caller has already authorized.
fn allow_push() -> EventSender {
    let mask = EventMask { push: RequestMode::None, ..EventMask::DEFAULT };
    EventSender::new(mpsc::channel(1).0, mask)
}

/// A stream that limits a request to [`MAX_REQUEST_LEN`]. iroh-blobs would read up to a mebibyte.
struct Bounded<'a>(&'a mut RecvStream);

impl util::RecvStream for Bounded<'_> {
    async fn recv_bytes(&mut self, len: usize) -> io::Result<Bytes> {
        util::RecvStream::recv_bytes(self.0, len.min(MAX_REQUEST_LEN)).await
    }

    async fn recv_bytes_exact(&mut self, len: usize) -> io::Result<Bytes> {
        if len > MAX_REQUEST_LEN {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the request is too long"));
        }
        util::RecvStream::recv_bytes_exact(self.0, len).await
    }

    async fn recv_exact(&mut self, target: &mut [u8]) -> io::Result<()> {
        util::RecvStream::recv_exact(self.0, target).await
    }

    fn stop(&mut self, code: VarInt) -> io::Result<()> {
        util::RecvStream::stop(self.0, code)
    }

    fn id(&self) -> u64 {
        util::RecvStream::id(self.0)
    }
}
