//! A passive gossip listener that stands in for a node that isn't running.

use std::time::Duration;

use id_client::id_proto::iroh_base::EndpointAddr;
use id_discovery::{
    NodeConfig,
    daemon::{
        Observer,
        endpoint::{self, EndpointOptions},
    },
};
use id_settings::Settings;
use tokio::time::timeout;

use crate::doctor::facts::TopicPeers;

/// How long to wait for peers. Origin: nodes meet through the DHT within 5 s.
const LISTEN_TIME: Duration = Duration::from_secs(7);
/// Timeout for leaving. Origin: no peer depends on a listener's goodbye.
const LEAVE_TIME: Duration = Duration::from_millis(300);

/// Returns the peers heard in the topic; none if it can't be joined.
pub(super) async fn listen(settings: &Settings) -> (Vec<EndpointAddr>, Option<TopicPeers>) {
    let Some(observer) = join(settings).await else {
        return (Vec::new(), None);
    };
    let _ = timeout(LISTEN_TIME, observer.settled()).await;
    let entries = observer.entries();
    let heard = TopicPeers { n_peers: entries.len(), n_neighbours: observer.n_neighbours() };
    let _ = timeout(LEAVE_TIME, observer.leave()).await;
    let peers = entries.into_iter().map(|entry| entry.announcement.endpoint_addr());
    (peers.filter(|peer| !peer.is_empty()).collect(), Some(heard))
}

async fn join(settings: &Settings) -> Option<Observer> {
    let options = EndpointOptions {
        bind: settings.bind.map(|addr| (addr.ip(), 0).into()),
        relay: settings.relay.clone(),
        ..EndpointOptions::default()
    };
    let endpoint = endpoint::bind(options).await.ok()?;
    let config = NodeConfig { relays: Vec::new(), ..settings.node_config() };
    Observer::join(endpoint, config).await.ok()
}
