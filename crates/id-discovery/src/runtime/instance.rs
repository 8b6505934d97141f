//! A node's running membership of one network, under all its secrets.

mod start;

use std::{sync::Arc, time::Duration};

use id_core::{View, overlay::Input};
use id_proto::{
    Network, Seed, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

pub(crate) use self::start::StartOptions;
use super::{
    actor::{Command, ServedSecrets},
    error::NobodyMet,
    events::PeerEvents,
};
use crate::{
    net::{AnnounceAddrs, Context, address_book::LookupGuard, hosts::MAX_SEEDS},
    rpc::{Responder, subscription::Subscribe},
};

/// Timeout for leaving a network. Origin: this is the sum of the timeouts of the individual steps.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The handle to the tasks of one network. Dropping it aborts them without sending a leave.
#[derive(Debug)]
pub(crate) struct Instance {
    /// The context of the secret with which the node started. Its access list is that of the secret
    /// now in use.
    pub(crate) context: Context,
    commands: mpsc::Sender<Command>,
    subscriptions: mpsc::Sender<Subscribe>,
    pub(crate) served: watch::Receiver<ServedSecrets>,
    /// The context of each served secret.
    pub(crate) contexts: watch::Receiver<Vec<Context>>,
    /// The configured name. The roster may overrule it.
    pub(crate) name: watch::Sender<Option<String>>,
    pub(crate) bootstrap: watch::Sender<Vec<EndpointAddr>>,
    /// The relays that the endpoint was configured with.
    relays: watch::Sender<Vec<RelayUrl>>,
    seeds: watch::Sender<Vec<Seed>>,
    _lookup: LookupGuard,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Instance {
    /// Returns the networks of the secret in use, of the accepted ones, and of the removed ones that
    /// are still served.
    pub(crate) fn networks(&self) -> Vec<Network> {
        self.served.borrow().iter().map(|it| it.responder.network.clone()).collect()
    }

    /// Returns the tags of the same networks.
    pub(crate) fn tags(&self) -> Vec<id_proto::NetworkTag> {
        self.served.borrow().iter().map(|it| it.responder.network.tag()).collect()
    }

    /// Returns the responder of the secret in use.
    pub(crate) fn responder(&self) -> Arc<Responder> {
        self.served.borrow()[0].responder.clone()
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.context.view.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.context.view.clone()
    }

    /// Adds relays to the address of `peer`, so that a connection to it survives the loss of its
    /// direct path.
    pub(crate) fn with_relays(&self, peer: EndpointAddr) -> EndpointAddr {
        // Members of a private network use the same relays, but announce one only some seconds
        // after they start. Until then, assume that the peer uses this node's relay.
        let home = self.context.own_addr().relay_urls().next().cloned();
        let own = home.or_else(|| self.relays.borrow().first().cloned());
        let likely = own.filter(|_| self.context.network.is_private());
        self.context.address_book.with_relays(peer, likely)
    }

    pub(crate) fn events(&self) -> PeerEvents {
        PeerEvents::new(self.subscriptions.clone())
    }

    pub(crate) fn ticket(&self) -> Ticket {
        let (mut addr, network) = (self.context.own_addr(), &self.responder().network);
        // Until the endpoint has a home relay, put a configured relay into the ticket. Callers then
        // try all of their own relays (see `at_relays`).
        if addr.relay_urls().next().is_none()
            && let Some(relay) = self.relays.borrow().first()
        {
            addr = addr.with_relay_url(relay.clone());
        }
        let own = AnnounceAddrs::All.select(&addr, network.is_private());
        let addrs = self.context.addresses.advertised.prepend_to(own);
        let hubs = self.context.addresses.hubs.hubs.as_ref();
        let hubs = hubs.map(id_client::Hubs::list).unwrap_or_default();
        Ticket {
            network_tag: network.tag(),
            peers: vec![id_proto::hub::Hub::ticket_addr(addr.id, &addrs, &hubs)],
            invitation: None,
        }
    }

    /// Replaces the configured name, which must be valid.
    pub(crate) async fn set_name(&self, name: Option<String>) {
        self.name.send_replace(name.clone());
        self.send(Command::SetName(name)).await;
    }

    pub(crate) async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.bootstrap.send_replace(peers.clone());
        let peers = self.context.addresses.hubs.dialable(peers);
        self.request(|done| Command::SetBootstrap(peers, done)).await;
    }

    pub(crate) async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.relays.send_replace(relays.clone());
        self.send(Command::SetRelays(relays)).await;
    }

    pub(crate) fn set_seeds(&self, mut seeds: Vec<Seed>) {
        seeds.truncate(MAX_SEEDS);
        self.seeds.send_replace(seeds);
    }

    /// Forgets a gone peer and returns whether it was known.
    pub(crate) async fn forget(&self, peer: PublicKey) -> bool {
        self.request(|done| Command::Forget(peer, done)).await.unwrap_or(false)
    }

    /// Waits for the actor to process a command. Returns `false` if it has ended, or the node has
    /// failed.
    pub(crate) async fn is_responsive(&self) -> bool {
        self.request(Command::Ping).await.is_some() && self.context.supervisor.failure().is_none()
    }

    /// Passes an input to the core, and waits until views and access lists show its result.
    pub(crate) async fn perform(&self, input: Input<'static>) {
        self.request(|done| Command::Perform(input.into(), done)).await;
    }

    /// Broadcasts a leave and stops serving the network.
    pub(crate) async fn leave(&self) {
        if timeout(LEAVE_TIMEOUT, self.request(Command::Leave)).await.is_err() {
            warn!("timed out sending the leave");
        }
        self.stop_serving();
    }

    fn stop_serving(&self) {
        self.served.borrow().iter().for_each(|it| it.joined.leave());
    }

    /// Stops serving the network, unless it is the endpoint's last one. Returns whether it is the
    /// last one.
    #[cfg(feature = "blobs")]
    pub(crate) fn end(&self) -> bool {
        self.served.borrow().iter().any(|it| it.joined.end())
    }

    /// Stops at once, without a leave.
    pub(crate) fn abort(&self) {
        self.stop_serving();
        self.tasks.iter().for_each(AbortOnDropHandle::abort);
    }

    pub(crate) async fn send(&self, command: impl Into<Command>) {
        // The actor ends early only by a panic, which fails the node.
        let _ = self.commands.send(command.into()).await;
    }

    async fn request<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (done, response) = oneshot::channel();
        self.send(command(done)).await;
        response.await.ok()
    }
}

/// Waits until a view shows a completed join.
pub(crate) async fn joined(
    mut views: watch::Receiver<Arc<View>>,
    within: Duration,
) -> Result<(), NobodyMet> {
    match timeout(within, views.wait_for(|view| view.has_joined())).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(NobodyMet { within }),
    }
}
