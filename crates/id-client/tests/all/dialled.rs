//! Dial outcomes for each address, over real connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::server::{End, Script, Server, bind, page};
use id_client::{
    CrawledPeer, Crawler, FailKind, Limits, PeerStatus,
    id_proto::{MetaResponse, Network},
    internals::{DialOutcome, FailStage},
    iroh::{EndpointAddr, SecretKey, TransportAddr},
};

/// The timeout for peers that never respond.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns an address on which no endpoint listens.
async fn nowhere() -> TransportAddr {
    let gone = bind(None).await;
    let addr = gone.addr().addrs.pop_first().expect("it was bound");
    gone.close().await;
    addr
}

/// Crawls a single seed, and returns its report entry.
async fn crawled(seed: EndpointAddr) -> CrawledPeer {
    crawled_within(Limits::default().connect_timeout, seed).await
}

async fn crawled_within(connect_timeout: Duration, seed: EndpointAddr) -> CrawledPeer {
    let endpoint = bind(None).await;
    let limits = Limits { connect_timeout, max_depth: 0.into(), ..Limits::default() };
    let id = seed.id;
    let report =
        Crawler::builder(endpoint.clone()).seeds([seed]).limits(limits).start().run().await;
    endpoint.close().await;
    report.peers.into_iter().find(|peer| peer.node_id == id).expect("a seed is known")
}

fn outcomes(peer: &CrawledPeer) -> BTreeMap<TransportAddr, DialOutcome> {
    peer.dialled.iter().map(|it| (it.addr.clone(), it.outcome)).collect()
}

fn all_of(
    addrs: &BTreeSet<TransportAddr>,
    outcome: DialOutcome,
) -> BTreeMap<TransportAddr, DialOutcome> {
    addrs.iter().map(|addr| (addr.clone(), outcome)).collect()
}

#[tokio::test]
async fn carrying_address_is_distinguished_from_dead_one() {
    let (server, dead) = (Server::honest(Network::public()).await, nowhere().await);
    let live = server.addr().addrs;
    let seed = EndpointAddr::from_parts(server.id(), live.iter().cloned().chain([dead.clone()]));
    let peer = crawled(seed).await;
    assert_eq!((&peer.status, peer.stage), (&PeerStatus::Answered, None));
    let mut expected = all_of(&live, DialOutcome::Carried);
    expected.insert(dead, DialOutcome::Unknown);
    assert_eq!(outcomes(&peer), expected);
    server.close().await;
}

#[tokio::test]
async fn timeout_applies_to_all_addresses() {
    let addrs = BTreeSet::from([nowhere().await, nowhere().await]);
    let id = SecretKey::from_bytes(&[9; 32]).public();
    let peer = crawled_within(SHORT_TIMEOUT, EndpointAddr::from_parts(id, addrs.clone())).await;
    assert_eq!(outcomes(&peer), all_of(&addrs, DialOutcome::Failed(FailKind::Timeout)));
    assert_eq!((peer.stage, peer.attempts), (Some(FailStage::Connect), 1));
}

#[tokio::test]
async fn connect_error_is_recorded_for_address() {
    let server = Server::honest(Network::public()).await;
    let (addrs, somebody_else) = (server.addr().addrs, SecretKey::from_bytes(&[9; 32]).public());
    let peer = crawled(EndpointAddr::from_parts(somebody_else, addrs.clone())).await;
    assert_eq!(outcomes(&peer), all_of(&addrs, DialOutcome::Failed(FailKind::Handshake)));
    assert_eq!(peer.stage, Some(FailStage::Connect));
    server.close().await;
}

#[tokio::test]
async fn lost_response_fails_at_query_stage() {
    let first = MetaResponse::Peers(page(3, true));
    let server = Server::scripted(Script::new([first], End::Reset)).await;
    let peer = crawled(server.addr()).await;
    let kind = peer.error.as_ref().expect("it was lost").kind;
    assert_eq!((kind, peer.stage), (FailKind::Lost, Some(FailStage::Query)));
    assert_eq!(outcomes(&peer), all_of(&server.addr().addrs, DialOutcome::Carried));
    assert_eq!(peer.attempts, 2);
    server.close().await;
}

#[tokio::test]
async fn looked_up_address_is_reported() {
    let server = Server::honest(Network::public()).await;
    let endpoint = bind(None).await;
    let known = id_client::iroh::address_lookup::memory::MemoryLookup::new();
    known.add_endpoint_info(server.addr());
    endpoint.address_lookup().expect("the endpoint is open").add(known);
    let crawl = Crawler::builder(endpoint.clone()).seeds([server.id().into()]);
    let report =
        crawl.limits(Limits { max_depth: 0.into(), ..Limits::default() }).start().run().await;
    endpoint.close().await;
    assert_eq!(outcomes(&report.peers[0]), all_of(&server.addr().addrs, DialOutcome::Carried));
    server.close().await;
}

#[test]
fn outcome_names_are_stable() {
    assert_eq!(DialOutcome::Forbidden.as_str(), "forbidden_address");
    assert_eq!(DialOutcome::Failed(FailKind::Refused).as_str(), "refused");
    assert_eq!(DialOutcome::Carried.as_str(), "carried");
    assert_eq!(DialOutcome::Unknown.as_str(), "unknown");
    assert_eq!(DialOutcome::from_name("refused"), Some(DialOutcome::Failed(FailKind::Refused)));
    assert_eq!(DialOutcome::from_name("forbidden_address"), Some(DialOutcome::Forbidden));
    assert_eq!(DialOutcome::from_name("unheard_of"), None);
}
