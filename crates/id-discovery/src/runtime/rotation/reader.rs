//! Read-only handles to a node's networks, which may outlive it.

use std::sync::Arc;

use futures::future::join_all;
use id_proto::{Network, NetworkTag};
use tokio::sync::watch;

use super::merged_view::Networks;
use crate::{core::View, rpc::Responder};

/// A subscription to changes of the secrets, returned by
/// [`Discovery::watch_networks`](crate::Discovery::watch_networks).
#[derive(Debug)]
pub struct NetworkChanges {
    networks: watch::Receiver<Networks>,
    seen: Vec<NetworkTag>,
}

impl NetworkChanges {
    pub(super) fn new(networks: watch::Receiver<Networks>) -> Self {
        let seen = networks.borrow().iter().map(|it| it.network().tag()).collect();
        Self { networks, seen }
    }

    /// Waits for a change and returns the networks, the one in use first, or `None` once the node
    /// has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Network>> {
        let tags = |networks: &Networks| -> Vec<_> {
            networks.iter().map(|it| it.network().tag()).collect()
        };
        let seen = &self.seen;
        let changed = self.networks.wait_for(|now| tags(now) != *seen).await.ok()?.clone();
        self.seen = tags(&changed);
        Some(changed.iter().map(|it| it.network().clone()).collect())
    }
}

/// A read-only handle to a node's state in all its networks.
#[derive(Debug, Clone)]
pub struct Reader(ReadFrom);

#[derive(Debug, Clone)]
enum ReadFrom {
    Node {
        networks: watch::Receiver<Networks>,
        view: watch::Receiver<Arc<View>>,
    },
    /// A fixed table, for tests.
    #[cfg(feature = "test-util")]
    Table(Arc<Responder>),
}

impl Reader {
    pub(super) fn new(
        networks: watch::Receiver<Networks>,
        view: watch::Receiver<Arc<View>>,
    ) -> Self {
        Self(ReadFrom::Node { networks, view })
    }

    /// Returns a reader of a fixed table.
    #[cfg(feature = "test-util")]
    pub fn of_table(responder: Responder) -> Self {
        Self(ReadFrom::Table(responder.into()))
    }

    /// Returns the service state of the network in use, with the merged view.
    pub fn responder(&self) -> Arc<Responder> {
        match &self.0 {
            ReadFrom::Node { networks, view } => {
                let current = networks.borrow()[0].responder.clone();
                Arc::new(Responder { view: view.clone(), is_merged: true, ..(*current).clone() })
            }
            #[cfg(feature = "test-util")]
            ReadFrom::Table(responder) => responder.clone(),
        }
    }

    /// Returns whether the actors of all networks respond. Cancel safe.
    pub async fn turn(&self) -> bool {
        let all = match &self.0 {
            ReadFrom::Node { networks, .. } => networks.borrow().clone(),
            #[cfg(feature = "test-util")]
            ReadFrom::Table(_) => return false,
        };
        join_all(all.iter().map(|it| it.is_responsive()))
            .await
            .into_iter()
            .all(|has_turned| has_turned)
    }
}
