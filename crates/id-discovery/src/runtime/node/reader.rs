//! Read-only handles to a node's networks, which may outlive it.

use std::sync::Arc;

use id_proto::{Network, NetworkTag, iroh_base::EndpointAddr};
use tokio::sync::watch;

use crate::{
    rpc::Responder,
    runtime::{Instance, actor::ServedSecrets},
};

/// A subscription to changes of the secrets, returned by
/// [`Discovery::watch_networks`](crate::Discovery::watch_networks).
#[derive(Debug)]
pub struct NetworkChanges {
    networks: watch::Receiver<ServedSecrets>,
    seen: Vec<NetworkTag>,
}

impl NetworkChanges {
    pub(crate) fn new(networks: watch::Receiver<ServedSecrets>) -> Self {
        let seen = networks.borrow().iter().map(|it| it.responder.network.tag()).collect();
        Self { networks, seen }
    }

    /// Waits for a change and returns the networks, the one in use first, or `None` once the node
    /// has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Network>> {
        let tags = |networks: &ServedSecrets| -> Vec<_> {
            networks.iter().map(|it| it.responder.network.tag()).collect()
        };
        let seen = &self.seen;
        let changed = self.networks.wait_for(|now| tags(now) != *seen).await.ok()?.clone();
        self.seen = tags(&changed);
        Some(changed.iter().map(|it| it.responder.network.clone()).collect())
    }
}

/// A read-only handle to a node's state.
#[derive(Debug, Clone)]
pub struct Reader(ReadFrom);

#[derive(Debug, Clone)]
enum ReadFrom {
    Node(Arc<Instance>),
    /// A fixed table, for tests.
    #[cfg(feature = "test-util")]
    Table(Arc<Responder>),
}

impl Reader {
    pub(crate) fn new(node: Arc<Instance>) -> Self {
        Self(ReadFrom::Node(node))
    }

    /// Returns a reader of a fixed table.
    #[cfg(feature = "test-util")]
    pub fn of_table(responder: Responder) -> Self {
        Self(ReadFrom::Table(responder.into()))
    }

    /// Returns the service state of the secret in use. Its view has the whole table.
    pub fn responder(&self) -> Arc<Responder> {
        match &self.0 {
            ReadFrom::Node(node) => node.responder(),
            #[cfg(feature = "test-util")]
            ReadFrom::Table(responder) => responder.clone(),
        }
    }

    /// Adds relays to the address of `peer`, so that a connection to it survives the loss of its
    /// direct path.
    #[doc(hidden)]
    pub fn with_relays(&self, peer: EndpointAddr) -> EndpointAddr {
        match &self.0 {
            ReadFrom::Node(node) => node.with_relays(peer),
            #[cfg(feature = "test-util")]
            ReadFrom::Table(_) => peer,
        }
    }

    /// Returns whether the node's actor responds. Cancel safe.
    pub async fn turn(&self) -> bool {
        match &self.0 {
            ReadFrom::Node(node) => node.is_responsive().await,
            #[cfg(feature = "test-util")]
            ReadFrom::Table(_) => false,
        }
    }
}
