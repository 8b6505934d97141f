//! Admits only members of the network to an application's protocols.
//!
//! The application's protocol carries no proof of membership, so that any iroh protocol can be
//! wrapped. Instead, the gate checks the caller's id, which TLS has authenticated. It dials a peer
//! in the table back and requests a proof of the secret, unless the peer has given one already. It
//! dials callers that are not in the table back too, because their announcements may still be in
//! transit.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use id_client::FailKind;
use id_core::View;
use id_proto::{hub, iroh_base::PublicKey};
use iroh::{
    endpoint::{ConnectError, Connection, VarInt, WeakConnectionHandle},
    protocol::{AcceptError, ProtocolHandler},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tracing::debug;

use crate::net::{Context, contain};

/// The QUIC error code that closes the connection of a peer that is not a member, or no longer.
pub const NOT_A_MEMBER: u32 = 403;
const REASON: &[u8] = b"not a member of the network";
/// The QUIC error code with which a node on standby for another with its key closes connections.
const DUPLICATE: u32 = 409;

/// Timeout for verifying a peer. Origin: it equals the timeout of a request.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a peer without a valid proof has to appear in the table. The peer may already use a
/// newer secret that this node has yet to receive. Origin: a broadcast or a new secret reaches all
/// nodes within a second.
const GRACE: Duration = Duration::from_secs(2);
/// How long the peer of an open connection has to prove another secret, once the secret that
/// admitted it no longer does. Origin: a former member's connection is then closed within 10 s.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(9);
/// Initial delay before a request for a proof is retried. It doubles with each retry. Origin: it
/// allows for a few round trips.
const FIRST_RETRY: Duration = Duration::from_millis(200);
/// Maximum number of callers that wait to be verified. Origin: a guess at the number of joins
/// during one timeout.
const MAX_WAITING: usize = 256;
/// Maximum number of concurrent requests for a proof. Origin: a guess; one takes two round trips.
const MAX_DIALS: usize = 16;

/// An error from [`Discovery::connect_member`](crate::Discovery::connect_member).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectMemberError {
    /// The peer cannot be reached, or does not serve the protocol.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The peer is not a member, or this node has left. The connection is closed.
    #[error("the peer is not a member of the network")]
    NotMember,
    /// The peer was lost during the dial, or was gone already and has not responded within 3 s.
    #[error("the peer is lost")]
    Lost,
}

/// A protocol handler that serves only members, returned by
/// [`Discovery::members_only`](crate::Discovery::members_only).
#[derive(Debug, Clone)]
pub struct MembersOnly<H> {
    gate: Gate,
    handler: H,
}

// `on_accepting` is not forwarded, because it would expose the handler to callers whose id is not
// yet known.
impl<H: ProtocolHandler> ProtocolHandler for MembersOnly<H> {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        match self.gate.admit_caller(&connection).await {
            true => self.handler.accept(connection).await,
            false => Ok(()),
        }
    }

    async fn shutdown(&self) {
        self.handler.shutdown().await;
    }
}

/// The membership check of a node's network, under all its accepted secrets. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Gate {
    /// The sender is dropped when the node stops.
    networks: watch::Receiver<Vec<Context>>,
    view: watch::Receiver<Arc<View>>,
    /// Peers in the table have their own limits, which strangers cannot exhaust.
    listed: Arc<Limits>,
    unlisted: Arc<Limits>,
}

#[derive(Debug)]
struct Limits {
    waiting: Semaphore,
    dials: Semaphore,
}

impl Limits {
    /// Requests a proof until the peer gives a definite response. The caller sets the deadline.
    async fn prove(&self, network: &Context, peer: PublicKey) -> Result<(), FailKind> {
        let mut delay = FIRST_RETRY;
        loop {
            let slot = self.dials.acquire().await;
            match network.prove(peer).await {
                Err(kind) if kind.is_transient() => drop(slot),
                result => return result,
            }
            sleep(delay).await;
            delay *= 2;
        }
    }
}

impl Gate {
    pub(crate) fn new(
        networks: watch::Receiver<Vec<Context>>,
        view: watch::Receiver<Arc<View>>,
    ) -> Self {
        let limits =
            || Limits { waiting: Semaphore::new(MAX_WAITING), dials: Semaphore::new(MAX_DIALS) };
        Self { networks, view, listed: limits().into(), unlisted: limits().into() }
    }

    pub(crate) fn protect<H>(&self, handler: H) -> MembersOnly<H> {
        MembersOnly { gate: self.clone(), handler }
    }

    /// Returns whether the peer of `connection` is a member. If it is not, the connection is closed
    /// now. If it is, the connection is closed once the peer ceases to be a member.
    pub async fn admit(&self, connection: &Connection) -> bool {
        let network = self.verify(connection.remote_id()).await;
        self.decide(connection, network)
    }

    /// Returns whether `peer` may use this node's relay: it is on the roster or in the table, or
    /// its `token` proves an accepted secret. The token alone is not enough, because iroh keeps
    /// sending the old token after the secret has changed.
    pub fn admits_to_relay(&self, peer: &PublicKey, token: &str, is_on_roster: bool) -> bool {
        self.current().iter().filter(|it| it.access.admits(peer)).any(|it| {
            is_on_roster || it.lists(peer) || hub::is_valid_token(&it.network, peer, token)
        })
    }

    /// Like [`Self::admit`], for an incoming connection. Any node can open one, so the number of
    /// callers that wait to be verified is limited.
    async fn admit_caller(&self, connection: &Connection) -> bool {
        // A node on standby ignores most handshakes, but not those from its own machine, or on a
        // router without its filter.
        if self.networks.borrow().first().is_some_and(|it| *it.standby.borrow()) {
            close_as_duplicate(connection);
            return false;
        }
        let peer = connection.remote_id();
        let listings = self.listings(&peer);
        let limits = if listings.is_empty() { &self.unlisted } else { &self.listed };
        let proven = listings.into_iter().find(|it| it.is_proven(&peer));
        let network = match (proven, limits.waiting.try_acquire()) {
            (Some(network), _) => Some(network),
            (None, Ok(_slot)) => tokio::select! {
                network = self.verify(peer) => network,
                _ = connection.closed() => None,
            },
            (None, Err(_)) => None,
        };
        self.decide(connection, network)
    }

    fn decide(&self, connection: &Connection, network: Option<Context>) -> bool {
        let Some(network) = network else {
            self.refuse(connection);
            return false;
        };
        // The task ends with the connection or the node, and keeps neither alive.
        let (gate, peer, handle) = (self.clone(), connection.remote_id(), connection.weak_handle());
        tokio::spawn(network.supervisor.serving().track(gate.guard(peer, handle, network)));
        true
    }

    fn refuse(&self, connection: &Connection) {
        debug!(peer = %connection.remote_id(), "closing the connection of a non-member");
        self.current().iter().take(1).for_each(|network| network.access.count_refused());
        connection.close(VarInt::from_u32(NOT_A_MEMBER), REASON);
    }

    async fn guard(self, peer: PublicKey, connection: WeakConnectionHandle, network: Context) {
        let (access, me) = (network.access.clone(), network.endpoint.id());
        let mut standby = network.standby.subscribe();
        let expulsion = async {
            let is_expelled = self.expulsion(peer, network).await;
            // If this node is the revoked one, it waits for the member to close the connection
            // first. The local application receives the error code only if the peer closes.
            if is_expelled && access.list().denies(&me) {
                sleep(GRACE).await;
            }
            is_expelled
        };
        tokio::select! {
            _ = connection.closed() => {}
            true = standby.wait_for(|it| *it).map(|it| it.is_ok()) => {
                connection.upgrade().inspect(close_as_duplicate);
            }
            is_expelled = contain(expulsion) => {
                connection.upgrade().filter(|_| is_expelled != Some(false)).inspect(|it| self.refuse(it));
            }
        }
    }

    /// Waits until `peer`, which was admitted in `network`, is no longer a member, and returns
    /// `true`. Returns `false` if this node stops first. A peer that is merely unreachable stays a
    /// member.
    async fn expulsion(&self, peer: PublicKey, mut network: Context) -> bool {
        let mut networks = self.networks.clone();
        loop {
            let tag = network.network.tag();
            let is_left = |all: &Vec<Context>| all.iter().all(|it| it.network.tag() != tag);
            let is_revoked = tokio::select! {
                biased;
                () = network.access.revoked(peer) => true,
                () = network.evidence.retired() => false,
                _ = networks.wait_for(is_left) => false,
            };
            if is_revoked && self.listings(&peer).is_empty() {
                return true;
            }
            // Keep retrying, because the peer may yet switch to the new secret.
            let renewal = async {
                loop {
                    let other = self.verify(peer).await;
                    if other.is_some() || !network.access.admits(&peer) || self.current().is_empty()
                    {
                        break other;
                    }
                }
            };
            let renewed = tokio::select! {
                renewed = timeout(RENEWAL_TIMEOUT, renewal) => renewed.ok().flatten(),
                () = network.access.revoked(peer), if !is_revoked => continue,
            };
            match renewed {
                Some(other) => network = other,
                None => return is_revoked || !self.current().is_empty(),
            }
        }
    }

    /// Returns a network of which `peer` is a member.
    async fn verify(&self, peer: PublicKey) -> Option<Context> {
        let is_denied = |it: &Context| it.access.list().denies(&peer);
        if self.current().iter().all(is_denied) {
            return None;
        }
        let proven = async {
            let network = self.request_proof(peer).await;
            if network.is_none() {
                sleep(GRACE).await;
                // The peer has appeared in the table meanwhile, so give `await_member` the rest of
                // the timeout to get its proof.
                if !self.listings(&peer).is_empty() {
                    sleep(VERIFY_TIMEOUT).await;
                }
            }
            network
        };
        let verdict = async {
            tokio::select! {
                biased;
                network = self.await_member(peer) => network,
                network = proven => network,
            }
        };
        timeout(VERIFY_TIMEOUT, Box::pin(verdict)).await.ok().flatten()
    }

    /// Returns the networks in whose tables `peer` has announced itself.
    fn listings(&self, peer: &PublicKey) -> Vec<Context> {
        self.current().into_iter().filter(|it| it.lists(peer)).collect()
    }

    /// Waits until `peer` is listed in a network and has proved its secret.
    async fn await_member(&self, peer: PublicKey) -> Option<Context> {
        let (mut view, mut proofs) = (self.view.clone(), FuturesUnordered::new());
        let mut requested = Vec::new();
        loop {
            view.mark_unchanged();
            for it in self.listings(&peer) {
                if it.is_proven(&peer) {
                    return Some(it);
                }
                if !requested.contains(&it.network.tag()) {
                    requested.push(it.network.tag());
                    proofs.push(self.await_proof(it, peer));
                }
            }
            tokio::select! {
                changed = view.changed() => changed.ok()?,
                Some(()) = proofs.next() => {}
            }
        }
    }

    /// Requests a proof from a peer in the table, and waits until the peer has proved the secret,
    /// either in the response or in a request of its own.
    async fn await_proof(&self, network: Context, peer: PublicKey) {
        tokio::select! {
            biased;
            () = network.evidence.proven(peer) => {}
            Ok(()) = self.listed.prove(&network, peer) => {}
        }
    }

    /// Requests a proof in each network that does not list `peer`.
    async fn request_proof(&self, peer: PublicKey) -> Option<Context> {
        let is_open = |it: &Context| it.access.admits(&peer) && !it.lists(&peer);
        for it in self.current().into_iter().filter(is_open) {
            let is_proven = self.unlisted.prove(&it, peer).await.is_ok();
            let is_joined = self.current().iter().any(|now| now.network.tag() == it.network.tag());
            if is_proven && is_joined && it.access.admits(&peer) {
                return Some(it);
            }
        }
        None
    }

    /// Returns the networks of the accepted secrets, or none once the node has stopped.
    fn current(&self) -> Vec<Context> {
        match self.networks.has_changed() {
            Ok(_) => self
                .networks
                .borrow()
                .iter()
                .filter(|it| !it.evidence.is_retired())
                .cloned()
                .collect(),
            Err(_) => Vec::new(),
        }
    }
}

fn close_as_duplicate(connection: &Connection) {
    connection.close(VarInt::from_u32(DUPLICATE), b"duplicate identity");
}
