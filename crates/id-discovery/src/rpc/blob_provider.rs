//! The iroh-blobs protocol, with access control and limits. By itself it would serve any number of
//! callers, and accept any push.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use id_core::Counts;
use id_proto::{BlobHash, iroh_base::PublicKey, version::BLOBS_NO_SPACE};
use iroh::{
    endpoint::{Accepting, Connection, RecvStream, SendStream, VarInt},
    protocol::{AcceptError, ProtocolHandler},
};
use iroh_blobs::{
    Hash,
    api::Store,
    protocol::{ERR_INTERNAL, ERR_LIMIT, ERR_PERMISSION, ObserveRequest, PushRequest, Request},
    provider::{StreamPair, events::EventSender, handle_get, handle_get_many, handle_observe},
    store::mem::MemStore,
    util,
};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::debug;

use crate::{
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
/// Most failed pushes that a connection remembers. Origin: a guess; several times its concurrent
/// requests.
const MAX_FAILED_PUSHES: usize = 64;
/// How long a failed observation waits for the error code of its push. Origin: a guess; that push
/// first deletes its data.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(3);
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
        let session = Arc::new(Session {
            caller,
            id: connection.stable_id() as u64,
            slots: Semaphore::new(MAX_REQUESTS),
            failed_pushes: watch::Sender::default(),
        });
        let respond = |stream| {
            let (provider, session) = (self.clone(), session.clone());
            async move { provider.respond(&session, stream).await }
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
    async fn respond(&self, session: &Session, (mut send, mut recv): Stream) {
        let mut bounded = Bounded(&mut recv);
        let request = Request::read_async(&mut bounded);
        let Ok(Ok((request, _len))) = timeout(REQUEST_TIMEOUT, request).await else {
            return refuse((send, recv), ERR_LIMIT);
        };
        let _slot = session.slots.acquire().await;
        let served = match request {
            Request::Push(request) => self.receive_push(session, request, &mut recv).await,
            request => self.read(session, request, (&mut send, &mut recv)).await,
        };
        if let Err(code) = served {
            refuse((send, recv), code);
        }
    }

    /// Serves a request that changes nothing.
    async fn read(
        &self,
        session: &Session,
        request: Request,
        (send, recv): (&mut SendStream, &mut RecvStream),
    ) -> Result<(), VarInt> {
        // A writer may be observing its own push, so it creates the store; other callers never do.
        let open_store = match self.callers.access.is_writer(&session.caller) {
            true => self.blobs.made().await.map(Some),
            false => self.blobs.open_store().await,
        };
        let open_store = open_store.map_err(code_of)?;
        let store = match &open_store {
            Some(open_store) => open_store.store().clone(),
            None => Store::from(self.empty_store.get_or_init(MemStore::new).clone()),
        };
        let serving = async {
            let pair = |send, recv| StreamPair::new(session.id, recv, send, EventSender::DEFAULT);
            let served = match request {
                Request::Get(request) => handle_get(pair(send, recv), store, request).await,
                Request::GetMany(it) => handle_get_many(pair(send, recv), store, it).await,
                Request::Observe(it) => {
                    return self.observe(session, store, it, (send, recv)).await;
                }
                _ => Ok(()),
            };
            if let Err(error) = served {
                debug!(%error, caller = %session.caller.fmt_short(), "failed to serve a blob");
                self.blobs.check();
            }
            Ok(())
        };
        let Some(open_store) = &open_store else { return serving.await };
        tokio::select! {
            served = serving => served,
            cause = open_store.failed() => Err(code_of(cause)),
        }
    }

    /// Reports the ranges of a blob until a push of it on this connection fails. A sender that has
    /// sent all data learns of the failure only in this way.
    async fn observe(
        &self,
        session: &Session,
        store: Store,
        request: ObserveRequest,
        (send, recv): (&mut SendStream, &mut RecvStream),
    ) -> Result<(), VarInt> {
        let hash = request.hash;
        let pair = StreamPair::new(session.id, recv, NoReset(&mut *send), EventSender::DEFAULT);
        let is_served = tokio::select! {
            biased;
            code = session.failed_push(hash) => return Err(code),
            served = handle_observe(pair, store, request) => served.is_ok(),
        };
        if is_served {
            return Ok(());
        }
        self.blobs.check();
        tokio::select! {
            code = session.failed_push(hash) => Err(code),
            _ = send.stopped() => Ok(()),
            () = sleep(CAUSE_TIMEOUT) => Err(ERR_INTERNAL),
        }
    }

    /// Receives a single blob from a writer. Hash sequences are refused, because their children
    /// would not be tracked.
    async fn receive_push(
        &self,
        session: &Session,
        request: PushRequest,
        recv: &mut RecvStream,
    ) -> Result<(), VarInt> {
        if !self.callers.access.is_writer(&session.caller) || !request.ranges.is_blob() {
            return Err(ERR_PERMISSION);
        }
        let ranges = request.ranges.iter_infinite().next().filter(|it| !it.is_empty()).cloned();
        let Some(ranges) = ranges else { return Ok(()) };
        session.failed_pushes.send_if_modified(|failed| {
            failed.retain(|(hash, _)| *hash != request.hash);
            false
        });
        let received = self.blobs.receive(BlobHash(*request.hash.as_bytes()), ranges, recv).await;
        received.map_err(|error| {
            debug!(%error, caller = %session.caller.fmt_short(), "failed to receive a blob");
            let code = code_of(error);
            session.failed_pushes.send_modify(|failed| {
                failed.push_front((request.hash, code));
                failed.truncate(MAX_FAILED_PUSHES);
            });
            code
        })
    }
}

/// The state that the requests of a connection share.
#[derive(Debug)]
struct Session {
    caller: PublicKey,
    id: u64,
    slots: Semaphore,
    /// The failed pushes that no observer has reported, with their error codes.
    failed_pushes: watch::Sender<VecDeque<(Hash, VarInt)>>,
}

impl Session {
    /// Waits for a failed push of the blob, and returns its code once. Cancel safe.
    async fn failed_push(&self, hash: Hash) -> VarInt {
        let mut changes = self.failed_pushes.subscribe();
        loop {
            let mut taken = None;
            self.failed_pushes.send_if_modified(|failed| {
                taken = failed.iter().position(|it| it.0 == hash).and_then(|at| failed.remove(at));
                false
            });
            if let Some((_, code)) = taken {
                return code;
            }
            let _ = changes.changed().await;
        }
    }
}

fn code_of(error: StoreError) -> VarInt {
    match error {
        _ if error.is_lack_of_space() => BLOBS_NO_SPACE.into(),
        StoreError::Refused(_) | StoreError::TooMany => ERR_LIMIT,
        _ => ERR_INTERNAL,
    }
}

/// A stream that iroh-blobs cannot reset, so that the provider chooses the error code.
struct NoReset<'a>(&'a mut SendStream);

impl util::SendStream for NoReset<'_> {
    async fn send_bytes(&mut self, bytes: Bytes) -> io::Result<()> {
        util::SendStream::send_bytes(self.0, bytes).await
    }

    async fn send(&mut self, buf: &[u8]) -> io::Result<()> {
        util::SendStream::send(self.0, buf).await
    }

    async fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn reset(&mut self, _: VarInt) -> io::Result<()> {
        Ok(())
    }

    async fn stopped(&mut self) -> io::Result<Option<VarInt>> {
        util::SendStream::stopped(self.0).await
    }

    fn id(&self) -> u64 {
        util::SendStream::id(&*self.0)
    }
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
