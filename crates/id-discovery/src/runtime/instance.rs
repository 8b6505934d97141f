//! A node's running membership of one network.

mod start;

use std::{sync::Arc, time::Duration};

use id_proto::{
    Network, Seed, Tags, Ticket,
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
    actor::Command,
    error::{NobodyMet, NodeError},
    events::{PeerEvents, Subscribe},
};
use crate::{
    bootstrap::Channels,
    core::{AccessList, View, failure_detector::FailureTimeout, overlay::Input},
    net::{AnnounceAddrs, Context, address_book::LookupGuard, hosts::MAX_SEEDS},
    rpc::{Responder, networks::Joined, operator::ReloadEnd},
};

/// Timeout for leaving a network. Origin: the sum of the timeouts of its steps.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A setting that can change while a node runs.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// A validated name.
    Name(Option<String>),
    Tags(Tags),
    Access(AccessList),
    Bootstrap(Vec<EndpointAddr>),
    Relays(Vec<RelayUrl>),
    RememberGone(Duration),
    FailureTimeout(FailureTimeout),
}

impl Change {
    /// Validates a failure timeout.
    pub(crate) fn failure_timeout(timeout: Duration) -> Result<Self, NodeError> {
        let timeout = FailureTimeout::new(timeout).map(Self::FailureTimeout);
        timeout.ok_or(NodeError::OutOfBounds("failure_timeout"))
    }
}

/// The handle to the tasks of one network. Dropping it aborts them without sending a leave.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) context: Context,
    commands: mpsc::Sender<Command>,
    subscriptions: mpsc::Sender<Subscribe>,
    pub(crate) responder: Arc<Responder>,
    joined: Joined,
    /// The relays that the endpoint was configured with.
    relays: watch::Sender<Vec<RelayUrl>>,
    channels: Channels,
    _lookup: LookupGuard,
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Instance {
    pub(crate) fn network(&self) -> &Network {
        &self.context.network
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.context.view.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.context.view.clone()
    }

    pub(crate) fn events(&self) -> PeerEvents {
        PeerEvents::new(self.subscriptions.clone())
    }

    pub(crate) fn ticket(&self) -> Ticket {
        let mut addr = self.context.own_addr();
        // Until the endpoint has a home relay, name a configured one: callers then try all of
        // theirs (`at_relays`).
        if addr.relay_urls().next().is_none()
            && let Some(relay) = self.relays.borrow().first()
        {
            addr = addr.with_relay_url(relay.clone());
        }
        let own = AnnounceAddrs::All.select(&addr, self.network().is_private());
        let addrs = self.context.addresses.advertised.prepend_to(own);
        let hubs = self
            .context
            .addresses
            .hubs
            .hubs
            .as_ref()
            .map(id_client::Hubs::list)
            .unwrap_or_default();
        Ticket {
            network_tag: self.network().tag(),
            peers: vec![id_proto::hub::Hub::ticket_addr(addr.id, &addrs, &hubs)],
            invitation: None,
        }
    }

    pub(crate) async fn apply(&self, change: Change) {
        match change {
            Change::Name(name) => self.send(Command::SetName(name)).await,
            Change::Tags(tags) => self.send(Input::Tags(tags)).await,
            Change::Access(list) => drop(self.request(|done| Command::SetAccess(list, done)).await),
            Change::Bootstrap(peers) => {
                let peers = self.context.addresses.hubs.dialable(peers);
                self.request(|done| Command::SetBootstrap(peers, done)).await;
                self.channels.resubmit();
            }
            Change::Relays(relays) => {
                self.relays.send_replace(relays.clone());
                self.send(Command::SetRelays(relays)).await;
            }
            Change::RememberGone(time) => self.send(Input::RememberGone(time)).await,
            Change::FailureTimeout(timeout) => self.send(Input::FailureTimeout(timeout)).await,
        }
    }

    pub(crate) fn set_seeds(&self, mut seeds: Vec<Seed>) {
        seeds.truncate(MAX_SEEDS);
        self.context.evidence.set_seeds(&seeds);
        self.channels.set_seeds(seeds);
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

    pub(crate) fn note_reload(&self, end: ReloadEnd) {
        self.responder.reloads.note(end, self.context.clock.now().mono);
    }

    /// Broadcasts a leave and stops serving the network.
    pub(crate) async fn leave(&self) {
        if timeout(LEAVE_TIMEOUT, self.request(Command::Leave)).await.is_err() {
            warn!("timed out sending the leave");
        }
        self.joined.leave();
    }

    /// Stops serving the network unless it is the endpoint's last, and returns whether it is.
    #[cfg(feature = "blobs")]
    pub(crate) fn end(&self) -> bool {
        self.joined.end()
    }

    /// Stops at once, without a leave.
    pub(crate) fn abort(&self) {
        self.joined.leave();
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
