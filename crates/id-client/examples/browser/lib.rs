//! Lists and crawls a network from a web page, through a relay server. See the README of
//! `id-client` for how to build it.
#![cfg(all(target_family = "wasm", target_os = "unknown"))]

use futures::TryStreamExt;
use id_client::{
    Client, Crawler, compatible_crypto_provider,
    id_proto::{Invitation, Network, PeerAnnouncement, PeerRef},
    iroh::{Endpoint, EndpointAddr, RelayMap, RelayMode, RelayUrl, endpoint::presets},
};
use wasm_bindgen::prelude::{JsError, wasm_bindgen};

/// A peer as the page shows it.
#[wasm_bindgen(getter_with_clone)]
#[derive(Debug)]
pub struct Peer {
    /// Its node id.
    pub id: String,
    /// The peer's name. Untrusted: it may contain HTML.
    pub name: Option<String>,
    /// Whether it has signed an announcement.
    pub verified: bool,
}

/// Lists the peers that a node knows.
#[wasm_bindgen]
pub async fn list(ticket: String, relay: String) -> Result<Vec<Peer>, JsError> {
    let (endpoint, seeds, network) = prepare(&ticket, &relay).await?;
    let node = seeds.into_iter().next().ok_or_else(|| JsError::new("the ticket names no node"))?;
    let peers = Client::new(endpoint.clone()).with_network(network).list_peers(node);
    let peers: Result<Vec<_>, _> = peers.try_collect().await;
    endpoint.close().await;
    Ok(peers?.iter().map(|peer| signed(&peer.announcement)).collect())
}

/// Crawls the network, starting at one node.
#[wasm_bindgen]
pub async fn crawl(ticket: String, relay: String) -> Result<Vec<Peer>, JsError> {
    let (endpoint, seeds, network) = prepare(&ticket, &relay).await?;
    let crawler = Crawler::builder(endpoint.clone()).network(network).seeds(seeds);
    let report = crawler.start().run().await;
    endpoint.close().await;
    let peers = report.peers.iter().map(|peer| match &peer.announcement {
        Some(announcement) => signed(announcement),
        None => Peer { id: peer.node_id.to_string(), name: None, verified: false },
    });
    Ok(peers.collect())
}

/// Binds an endpoint that uses `relay`, and returns it with the nodes and the network of `ticket`.
async fn prepare(
    ticket: &str,
    relay: &str,
) -> Result<(Endpoint, Vec<EndpointAddr>, Network), JsError> {
    let ticket: PeerRef = ticket.parse()?;
    let network = Invitation::choose(None, None, [&ticket]).network()?;
    let relay: RelayUrl = relay.parse()?;
    let seeds = ticket.addrs().iter().map(|node| node.clone().with_relay_url(relay.clone()));
    let relays = RelayMode::Custom(RelayMap::from(relay.clone()));
    let builder = Endpoint::builder(presets::Minimal).crypto_provider(compatible_crypto_provider());
    let endpoint = builder.relay_mode(relays).bind().await?;
    Ok((endpoint, seeds.collect(), network))
}

fn signed(announcement: &PeerAnnouncement) -> Peer {
    let id = announcement.node_id.to_string();
    Peer { id, name: announcement.name.clone(), verified: true }
}
