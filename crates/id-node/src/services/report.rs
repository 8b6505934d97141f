//! What the node reports about services, to local programs and to its HTTP server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{Result, ensure};
use id_proto::{
    PeerState, SignedAnnouncement,
    services::{Offer, ServiceName, wire::Instance},
};
use iroh_metrics::Registry;
use tokio::time::sleep;

use super::{JOIN_POLL, Shared, census::Census, metrics::ServiceMetrics};
use crate::shown::Services;

/// How long a listing waits for the missing hosts of services. Origin: `id-cli peers` waits as long
/// by default, and a node usually gives up on a missing peer after 10 s.
const LIST_WAIT: Duration = Duration::from_secs(15);

/// The HTTP server's handle to the services, which does not keep them alive.
#[derive(Debug, Clone)]
pub(crate) struct Reporter(pub(super) Weak<Shared>);

impl Reporter {
    /// Adds the current metrics to `registry`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        if let Some(shared) = self.0.upgrade() {
            registry.register(Arc::new(ServiceMetrics::of(&shared)));
            // In the public network, any stranger could announce services.
            if shared.reader.responder().network.is_private() {
                registry.register(Arc::new(Census::of(&shared.directory())));
            }
        }
    }

    /// Returns the last error of each service of this node that fails its check, or has none.
    pub(crate) fn errors(&self) -> BTreeMap<ServiceName, String> {
        self.0.upgrade().map(|shared| shared.registry.borrow().errors()).unwrap_or_default()
    }

    /// See [`Shared::await_hosts`].
    pub(crate) async fn await_hosts(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.await_hosts().await;
        }
    }

    /// See [`Shared::listing`].
    pub(crate) fn listing(&self) -> Services {
        let doubt = Some("this machine's node is shutting down".to_owned());
        self.0.upgrade().map_or(Services { doubt, ..Services::default() }, |it| it.listing())
    }
}

impl Shared {
    /// Waits while a node that has just started fetches its table. Fails if the node was revoked,
    /// or its lease has expired.
    pub(super) async fn await_table(&self) -> Result<()> {
        // This loop needs no timeout, because the node stops joining after a bounded search.
        while self.is_joining() {
            sleep(JOIN_POLL).await;
        }
        let standing = self.reader.responder().standing();
        ensure!(!standing.state.is_out(), "this machine's node is {standing}");
        Ok(())
    }

    /// Waits for a bounded time while the node expects hosts of services.
    pub(super) async fn await_hosts(&self) {
        // An incomplete list is still sent, with the reason.
        let _ = self.await_table().await;
        self.reader.responder().is_ready_within(LIST_WAIT, is_host).await;
    }

    /// Returns the instances that the node knows now.
    pub(super) fn listing(&self) -> Services {
        let (directory, mut errors) = (self.directory(), self.registry.borrow().errors());
        let with_reason = |(instance, host): (Instance, _)| {
            let reason = match host {
                PeerState::Here if directory.has_lost_roster() => {
                    Some("this machine's roster was damaged".to_owned())
                }
                PeerState::Here if directory.is_unlisted(instance.node) => {
                    Some("its host is not on the roster".to_owned())
                }
                _ if instance.node == self.endpoint.id() => errors.remove(&instance.offer.name),
                PeerState::Left => Some("its host has left".to_owned()),
                PeerState::Lost => Some("its host is lost".to_owned()),
                PeerState::OutOfReach => Some("its host is out of reach".to_owned()),
                _ => None,
            };
            (instance, reason)
        };
        let doubt = self.reader.responder().doubt_about(&directory.view, is_host);
        let instances: Vec<_> = directory.instances().map(with_reason).collect();
        let keys = instances.iter().map(|(it, _)| (it.node, it.offer.name.clone()));
        Services {
            unchecked: keys.filter(|(host, name)| directory.is_unchecked(*host, name)).collect(),
            instances,
            doubt: doubt.map(|standing| format!("this machine's node is {standing}")),
        }
    }
}

fn is_host(peer: &SignedAnnouncement) -> bool {
    peer.missing_tags().is_some() || !Offer::all(&peer.tags()).is_empty()
}
