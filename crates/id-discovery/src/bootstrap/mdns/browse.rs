//! Finds the nodes of all private networks on the link, for a node that has no secret yet.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{Network, iroh_base::EndpointAddr};
use tokio::time::timeout;

use super::{
    FoundPeers,
    packet::{self, Received},
    reachable, service_name,
    sockets::Sockets,
};
use crate::net::Interfaces;

/// Maximum number of networks that are queried. Origin: a guess; a link has one or two.
const MAX_SERVICES: usize = 16;
/// Time to listen. Origin: each of the two responses may be delayed by up to a second.
const LISTEN_TIME: Duration = Duration::from_secs(2);

/// Enumerates the networks, and queries each for its nodes.
pub(crate) async fn private_nodes() -> Vec<EndpointAddr> {
    let mut sockets = Sockets::new();
    sockets.refresh(&Interfaces::now_or_loopback(), || ());
    let (mut services, mut found) = (BTreeSet::new(), FoundPeers::default());
    let (public, mut queries) =
        (service_name(Network::public().tag()), Vec::from_iter(packet::enumeration_query()));
    let listen = async {
        loop {
            for query in queries.drain(..) {
                sockets.iter().for_each(|socket| socket.send(&query));
            }
            let datagram = sockets.recv().await;
            for service in packet::services(&datagram.bytes) {
                if service != public
                    && services.len() < MAX_SERVICES
                    && services.insert(service.clone())
                {
                    queries.extend(packet::question(&service));
                }
            }
            for received in services.iter().filter_map(|it| packet::read(&datagram.bytes, it)) {
                let Received::Answer(peers) = received else { continue };
                for peer in
                    peers.into_iter().filter_map(|(id, it)| reachable(id, it, datagram.from))
                {
                    found.insert(peer, Duration::ZERO);
                }
            }
        }
    };
    let _: Result<(), _> = timeout(LISTEN_TIME, listen).await;
    found.peers.into_values().map(|(peer, _)| peer).collect()
}
