//! What the node reports about services, to local programs and to its HTTP server.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use id_client::Standing;
use id_proto::{
    PeerState, SignedAnnouncement,
    services::{
        Offer, ServiceName,
        wire::{Instance, Listed, Response},
    },
};
use id_streams::stream::write_message;
use iroh_metrics::Registry;
use tokio::{io::AsyncWrite, time::sleep};

use super::{JOIN_POLL, Shared, census::Census, metrics::ServiceMetrics};

/// How long a listing waits for the missing hosts of services. Origin: `id-cli peers` waits as long
/// by default, and a node usually gives up on a missing peer after 10 s.
const LIST_WAIT: Duration = Duration::from_secs(15);

/// The servers' handle to the services, which does not keep them alive.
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

    /// Sends the whole response to a `List` request.
    pub(crate) async fn send_list(&self, output: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let Some(shared) = self.0.upgrade() else { return Ok(()) };
        let last = match shared.list(output).await {
            Ok(()) => Response::Done,
            Err(error) => Response::Error(format!("{error:#}")),
        };
        write_message(output, &last).await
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

    /// Sends the instances, after a bounded wait for the hosts that the node expects. Fails after
    /// the last one if the list may be incomplete.
    pub(super) async fn list(&self, output: &mut (impl AsyncWrite + Unpin)) -> Result<()> {
        // An incomplete list is still sent, with the reason.
        let _ = self.await_table().await;
        self.reader.responder().is_ready_within(LIST_WAIT, is_host).await;
        let (instances, doubt) = self.listing();
        for instance in instances {
            write_message(output, &instance).await?;
        }
        doubt.map_or(Ok(()), |standing| bail!("this machine's node is {standing}"))
    }

    /// Returns the instances that the node knows now, each with whether it has no health check, and
    /// the node's standing if there may be more.
    fn listing(&self) -> (Vec<(Listed, bool)>, Option<Standing>) {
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
            let is_unchecked = directory.is_unchecked(instance.node, &instance.offer.name);
            (Listed::from(instance).with_reason(reason), is_unchecked)
        };
        let doubt = self.reader.responder().doubt_about(&directory.view, is_host);
        (directory.instances().map(with_reason).collect(), doubt)
    }
}

fn is_host(peer: &SignedAnnouncement) -> bool {
    peer.missing_tags().is_some() || !Offer::all(&peer.tags()).is_empty()
}
