//! The server side of `id/meta/1` and of the blob protocol.
//!
//! [`Service`] accepts connections within the limits of [`callers`], and [`dispatch`] routes each
//! request through the irpc service to its handler.

#[cfg(feature = "blobs")]
mod blob_provider;
pub(crate) mod callers;
mod dispatch;
mod handlers;
mod keyrings;
mod listing;
#[cfg(feature = "daemon")]
pub(crate) mod local;
#[cfg(feature = "blobs")]
mod names;
pub(crate) mod networks;
pub(crate) mod operator;
mod paths;
mod receipts;
mod revoked;
mod secrets;
mod snapshot;
pub(crate) mod subscription;
#[cfg(any(test, feature = "test-util"))]
pub(crate) mod synthetic;
mod tags;
mod watch;

use std::{
    future::{pending, ready},
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

#[cfg(feature = "blobs")]
pub(crate) use blob_provider::Provider;
use callers::{Callers, Host, Limits, ip_of};
use dispatch::respond;
pub use handlers::{Responder, n_tasks};
use id_client::local::socket::Audience;
use id_core::Counts;
use id_proto::{iroh_base::PublicKey, limits::MAX_REQUEST_LEN};
use iroh::{
    endpoint::{
        Accepting, Connection, ConnectionState, Incoming, IncomingAddr, IncomingZeroRttConnection,
    },
    protocol::{AcceptError, IncomingFilter, IncomingFilterOutcome, ProtocolHandler},
};
pub(crate) use listing::MAX_SYNC_ENTRIES;
pub(crate) use receipts::{RollCallHandle, RollCallQueues};
pub(crate) use secrets::{ChangeRequest, SecretsHandle};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

use self::callers::{Busy, MAX_STREAMS, Stream};
use crate::{net::tracked, rpc::networks::Networks};

/// Most requests served concurrently on one connection; others wait. Origin: a guess.
const MAX_REQUESTS: usize = 16;
/// Expected lifetime of a single-request connection. Origin: a response takes a few round trips,
/// and iroh's path discovery only benefits connections that last seconds.
const SINGLE_REQUEST_LIFETIME: Duration = Duration::from_secs(1);
/// A connection's receive window. Origin: one request of maximum size on each stream.
const RECEIVE_WINDOW: u32 = MAX_STREAMS * MAX_REQUEST_LEN as u32;

/// The protocol handler of `id/meta/1`.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    networks: Networks,
    callers: Callers,
}

impl Service {
    /// Creates a service for all of `networks`.
    pub(crate) fn new(networks: Networks, busy: Counts<Busy>) -> Self {
        let callers = Callers::new(Limits::default(), networks.access().clone(), busy);
        Self { networks, callers }
    }

    /// Creates a service for one network.
    #[cfg(test)]
    pub(crate) fn of(node: Responder) -> Self {
        let (networks, busy) = (Networks::default(), node.busy.clone());
        // Dropping the handle does not remove the last network.
        drop(networks.add(node.into()));
        Self::new(networks, busy)
    }

    /// Returns a filter that requires address validation under load, and rate-limits attempts whose
    /// first packet has no ALPN.
    pub(crate) fn incoming_filter(&self) -> IncomingFilter {
        let callers = self.callers.clone();
        Arc::new(move |incoming| {
            let now = Instant::now();
            let is_under_load = callers.must_prove_address(now);
            if is_under_load && !incoming.remote_addr_validated() {
                IncomingFilterOutcome::Retry
            } else if !has_alpn(incoming) && !callers.accepts_without_alpn(now) {
                callers.busy.count(Busy::Unclear);
                IncomingFilterOutcome::Ignore
            } else {
                IncomingFilterOutcome::Accept
            }
        })
    }
}

/// Returns whether `caller` stands for the local users who may not read the secret.
fn is_guest(caller: &PublicKey) -> bool {
    *caller == Audience::Guests.id()
}

/// Returns whether an attempt's first packet lists its ALPNs.
fn has_alpn(incoming: &Incoming) -> bool {
    incoming.decrypt().is_some_and(|packet| packet.alpns().is_some())
}

impl ProtocolHandler for Service {
    async fn on_accepting(&self, accepting: Accepting) -> Result<Connection, AcceptError> {
        self.callers.finish(accepting).await
    }

    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let (caller, ip) = (connection.remote_id(), ip_of(&connection));
        self.receive(&connection, caller, ip, None, JoinSet::new()).await;
        Ok(())
    }
}

impl Service {
    /// Serves a connection that probably carries a single request.
    ///
    /// A direct connection is registered with iroh only after [`SINGLE_REQUEST_LIFETIME`], because
    /// iroh would start path discovery immediately. A relayed one is registered at once, since it
    /// needs a direct path.
    pub(crate) async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        let IncomingAddr::Ip(addr) = accepting.remote_addr() else {
            return self.accept(self.on_accepting(accepting).await?).await;
        };
        let connection = accepting.into_0rtt();
        let first = async {
            timeout(SINGLE_REQUEST_LIFETIME, connection.accept_bi()).await.ok().transpose()
        };
        let first = self.callers.finish(first).await?;
        let is_authenticated = first.as_ref().is_some_and(|(_, recv)| !recv.is_0rtt());
        if !is_authenticated {
            return self.serve_early(&connection, first).await;
        }
        let caller = connection.remote_id()?;
        let register_later = async {
            sleep(SINGLE_REQUEST_LIFETIME).await;
            let _lasting = connection.handshake_completed().await;
            pending().await
        };
        tokio::select! {
            () = self.receive(&connection, caller, Some(addr.ip()), first, JoinSet::new()) => {}
            () = register_later => {}
        }
        Ok(())
    }

    /// Serves a connection whose handshake is incomplete.
    ///
    /// A 0-RTT request may be a replay from a spoofed address. It is served during the handshake
    /// only if it is read-only, and does not count towards a host's connection limit.
    async fn serve_early(
        &self,
        early: &IncomingZeroRttConnection,
        mut first: Option<Stream>,
    ) -> Result<(), AcceptError> {
        let mut requests = JoinSet::new();
        // The id was authenticated by the resumed session's handshake.
        let admitted = |caller: &PublicKey| self.callers.access.admits(caller);
        let known = early.remote_id().ok().filter(admitted);
        if let Some(caller) = known
            && let Some(stream) = first.take()
        {
            let early = early.clone();
            let is_fresh = async move { early.handshake_completed().await.is_ok() };
            let (networks, callers) = (self.networks.clone(), self.callers.clone());
            requests.spawn(tracked(respond(
                (caller, None),
                networks,
                callers,
                stream,
                is_fresh,
                slots(),
            )));
        }
        let completed = early.handshake_completed();
        let connection = self.callers.finish(completed).await?;
        let (caller, ip) = (connection.remote_id(), ip_of(&connection));
        self.receive(&connection, caller, ip, first, requests).await;
        Ok(())
    }

    /// Sets the connection's stream limits, and serves it with [`Callers::serve`].
    async fn receive<S: ConnectionState>(
        &self,
        connection: &Connection<S>,
        caller: PublicKey,
        ip: Option<IpAddr>,
        mut first: Option<Stream>,
        requests: JoinSet<()>,
    ) {
        connection.set_max_concurrent_bi_streams(MAX_STREAMS.into());
        connection.set_receive_window(RECEIVE_WINDOW.into());
        let slots = slots();
        let serve = |stream| {
            let (networks, callers) = (self.networks.clone(), self.callers.clone());
            respond((caller, ip), networks, callers, stream, ready(true), slots.clone())
        };
        let host = ip.map_or(Host::Relay, Host::from);
        if !self.callers.access.admits(&caller) {
            Box::pin(self.notify_revoked(connection, (caller, host), first.take())).await;
        }
        self.callers.serve(connection, (caller, host), first, requests, serve).await;
    }
}

/// Returns the semaphore that limits a connection's concurrent requests.
fn slots() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(MAX_REQUESTS))
}

#[cfg(test)]
mod tests;
