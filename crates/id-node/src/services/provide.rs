//! Joins the streams of members to this node's backends.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use id_proto::{
    iroh_base::PublicKey,
    services::{ServiceName, wire::Refusal},
};
use id_streams::{
    carrier::Carrier,
    splice::{self, End},
    stream::{QuicStream, invalid},
};
use iroh::{
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler},
};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};
use tracing::{debug, warn};

use super::{MAX_CONNECTIONS, REVIEW_INTERVAL, Shared, check, liveness, metrics::Counters};

/// Timeout for a request, and for the backend to accept. Origin: with a full listen queue, Linux
/// repeats its SYN after 1, 3 and 7 s.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum number of streams of a connection. Origin: above a member's share, so that it is refused
/// rather than blocked, even though QUIC announces closed streams only in steps of an eighth.
const MAX_STREAMS: u32 = MAX_CONNECTIONS as u32 / 2 + 256;

/// The handler of connections that have passed the membership check.
#[derive(Debug)]
pub(super) struct Handler {
    shared: Arc<Shared>,
    connections: Semaphore,
    /// Includes the streams that have no backend yet.
    streams: Arc<Semaphore>,
}

impl Handler {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: shared.clone(),
            connections: Semaphore::new(MAX_CONNECTIONS),
            streams: Semaphore::new(2 * MAX_CONNECTIONS).into(),
        }
    }
}

impl ProtocolHandler for Handler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let _slot = self.connections.try_acquire().map_err(AcceptError::from_err)?;
        liveness::watch(&self.shared, &connection);
        connection.set_max_concurrent_bi_streams(MAX_STREAMS.into());
        let (caller, mut tasks) = (connection.remote_id(), JoinSet::new());
        let carrier = Carrier::new(connection);
        carrier.admit();
        while let Ok(stream) = QuicStream::accept(&carrier).await {
            while tasks.try_join_next().is_some() {}
            let Ok(slot) = self.streams.clone().try_acquire_owned() else { continue };
            let shared = self.shared.clone();
            tasks.spawn(async move {
                if let Err(error) = serve(&shared, caller, stream).await {
                    debug!(peer = %caller, %error, "connection to a service failed");
                }
                drop(slot);
            });
        }
        while tasks.join_next().await.is_some() {}
        Ok(())
    }
}

async fn serve(shared: &Arc<Shared>, caller: PublicKey, mut stream: QuicStream) -> io::Result<()> {
    let (service, true) = timeout(TIMEOUT, stream.read()).await?? else { return Err(invalid()) };
    let backend = Backend::open(shared, caller, &service).await;
    let response = backend.as_ref().map(drop).map_err(|refusal| *refusal);
    debug!(peer = %caller, %service, ?response, "request for a service");
    let Ok(backend) = backend else { return timeout(TIMEOUT, stream.end_with(&response)).await? };
    timeout(TIMEOUT, stream.write(&(response, true))).await??;
    backend.join(End::framed(stream, &shared.budget)).await
}

/// Waits for the admission of `caller`, if `service` would refuse it now.
async fn await_permission(shared: &Shared, caller: PublicKey, service: &ServiceName) {
    let identity = shared.directory().identity(caller);
    let verdict = shared.registry.borrow().authorise(service, &identity);
    if verdict == Err(Refusal::NotAllowed) {
        shared.await_admission(&[caller], |_| false).await;
    }
}

/// An authorised connection to a backend.
#[derive(Debug)]
pub(super) struct Backend {
    end: End,
    slot: Slot,
    counters: Arc<Counters>,
}

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
struct Slot {
    shared: Arc<Shared>,
    key: (PublicKey, ServiceName),
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.shared.open.send_modify(|usage| usage.release(&self.key));
    }
}

impl Backend {
    /// Connects on behalf of `caller`, which must have proved the secret.
    pub(super) async fn open(
        shared: &Arc<Shared>,
        caller: PublicKey,
        service: &ServiceName,
    ) -> Result<Self, Refusal> {
        let counters = shared.registry.borrow().counters(service);
        let Some(counters) = counters else {
            shared.log_refusal(caller, service, Refusal::UnknownService);
            return Err(Refusal::UnknownService);
        };
        let opened = Self::connect(shared, caller, service).await;
        let (end, slot) = opened.inspect_err(|refusal| {
            counters.refusals.count(*refusal);
            shared.log_refusal(caller, service, *refusal);
        })?;
        counters.connections.fetch_add(1, Relaxed);
        shared.log_use(caller, service);
        Ok(Self { end, slot, counters })
    }

    async fn connect(
        shared: &Arc<Shared>,
        caller: PublicKey,
        service: &ServiceName,
    ) -> Result<(End, Slot), Refusal> {
        // A caller that may still be refused occupies no slot while it waits.
        await_permission(shared, caller, service).await;
        // Counted first, so that a drain cannot miss a connection that was just admitted.
        let key = (caller, service.clone());
        if !shared.open.send_if_modified(|usage| usage.acquire(&key)) {
            return Err(Refusal::Busy);
        }
        let slot = Slot { shared: shared.clone(), key };
        let identity = shared.directory().identity(caller);
        let admit = || shared.registry.borrow().admit(service, &identity);
        if admit() == Err(Refusal::Failing) {
            check::repeat(shared, service).await;
        }
        let address = admit()?;
        let connect =
            async { End::tcp(timeout(TIMEOUT, shared.connector.connect(&address)).await??) };
        let result = connect.await;
        let error = result.as_ref().err().map(ToString::to_string);
        let is_new = shared
            .registry
            .send_if_modified(|it| it.record_connection(service, &address, error.as_deref()));
        if let Some(error) = error.filter(|_| is_new) {
            warn!(event = "service_failing", %service, backend = %address, error, "connection failed");
        }
        Ok((result.map_err(|_| Refusal::Failing)?, slot))
    }

    /// Copies until both sides are done, or the caller is no longer allowed.
    pub(super) async fn join(self, other: End) -> io::Result<()> {
        let Slot { shared, key: (caller, service) } = &self.slot;
        let mut registry = shared.registry.subscribe();
        let review = async {
            loop {
                let identity = shared.directory().identity(*caller);
                registry
                    .borrow_and_update()
                    .authorise(service, &identity)
                    .inspect_err(|refusal| shared.log_refusal(*caller, service, *refusal))
                    .map_err(io::Error::other)?;
                // A lease may only seem to have ended, because this node's clock has jumped.
                if timeout(REVIEW_INTERVAL, registry.changed()).await.is_err() {
                    await_permission(shared, *caller, service).await;
                }
            }
        };
        tokio::select! {
            biased;
            result = review => result,
            result = splice::join([self.end, other], Some(&self.counters.bytes)) => result,
        }
    }
}
