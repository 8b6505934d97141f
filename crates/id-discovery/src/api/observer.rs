//! A passive member of the gossip topic, for `id-cli`.

use std::time::Duration;

use id_core::Role;
use id_proto::{PeerEntry, SignedAnnouncement, Source};
use iroh::Endpoint;
use tokio::time::timeout;

use super::discovery::Discovery;
use crate::{
    bootstrap::checkup::DhtContact,
    runtime::{NodeConfig, NodeError, acceptor::Acceptor},
};

/// Time without a new peer after which the table counts as settled. Origin: this is longer than a
/// table sync takes, and longer than a broadcast takes to reach 1,000 nodes.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// A passive member of the gossip topic. It validates announcements as a node does, but neither
/// announces itself nor serves requests.
#[derive(Debug)]
pub struct Observer {
    discovery: Discovery,
    acceptor: Acceptor,
}

impl Observer {
    /// Starts joining the network of `config`, typically [`NodeConfig::observer`] with bootstrap
    /// peers. The role in `config` is ignored, and nothing is advertised. No other code may accept
    /// connections on `endpoint`.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid. Unreachable peers are not an error.
    pub async fn join(endpoint: Endpoint, config: NodeConfig) -> Result<Self, NodeError> {
        let config = NodeConfig { role: Role::Observer, advertise: Vec::new(), ..config };
        let builder = Discovery::builder(endpoint, config.network.clone()).without_preset_advice();
        let discovery = builder.configure(|defaults| *defaults = config).spawn().await?;
        let acceptor = discovery.serve_with(Vec::new(), true).expect("nothing serves it yet");
        Ok(Self { discovery, acceptor })
    }

    /// Waits until at least one peer is known and no new one has appeared for a second. Never
    /// completes on an empty network, so callers need a timeout. Cancel safe.
    pub async fn settled(&self) {
        let mut views = self.discovery.watch();
        let mut n_known = 0;
        loop {
            let more = views.wait_for(|view| view.entries.len() > n_known);
            match timeout(SETTLE_TIME, more).await {
                Ok(Ok(view)) => n_known = view.entries.len(),
                Err(_) if n_known > 0 => break,
                Err(_) => {}
                // The node has stopped.
                Ok(Err(_)) => return,
            }
        }
        // Peers are held back for a few seconds at most while their large tags are fetched.
        let _ = views.wait_for(|view| view.visible().count() == view.entries.len()).await;
    }

    /// Returns the signed announcements of the peers known so far.
    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        let entries = self.discovery.entries().into_iter();
        entries.filter(|entry| entry.source != Source::Own).collect()
    }

    /// Returns whether the observer has yet to receive a neighbour's table.
    pub fn is_joining(&self) -> bool {
        self.discovery.try_peers().is_err_and(|it| it.is_joining())
    }

    /// Returns what the DHT has shown while no peer is known, if it is enabled.
    pub fn dht_contact(&self) -> Option<DhtContact> {
        self.discovery.answerer().channels.dht_contact()
    }

    /// Returns the number of gossip neighbours.
    pub fn n_neighbours(&self) -> usize {
        self.discovery.view().neighbours.len()
    }

    /// Leaves the topic and closes the endpoint. An unresponsive peer delays this by about three
    /// seconds. Not cancel safe: the endpoint may stay open.
    pub async fn leave(self) {
        self.discovery.say_goodbye().await;
        self.acceptor.shutdown().await;
        self.discovery.close().await;
    }
}
