//! Verdicts on the lists of a node that changes between two requests.

use id_client::{
    Depth, FailKind, Limits, Target, Verdict,
    id_proto::{Network, Source},
};

use crate::server::{Server, bind};

/// Returns a server that has one peer, lists `n_items` entries and then leaves the network.
async fn leaving_server(n_items: usize) -> (Server, Target) {
    let (mut server, peer) =
        (Server::honest(Network::public()).await, Server::honest(Network::public()).await);
    server.learn(peer.entry(Source::Gossip));
    peer.close().await;
    server.leave_after_listing(n_items);
    let text = format!("{}@{}", server.id(), server.addr().ip_addrs().next().unwrap());
    (server, text.parse().unwrap())
}

#[tokio::test]
async fn list_that_the_node_does_not_confirm_is_incomplete() {
    let endpoint = bind(None).await;
    let (server, target) = leaving_server(1).await;
    assert_eq!(target.peers(&endpoint).await.unwrap_err().kind, FailKind::NotMember);
    server.close().await;

    let (server, target) = leaving_server(1).await;
    let list = target.list(&endpoint).await.unwrap();
    assert!(matches!(list.verdict, Verdict::Truncated(_)), "{}", list.verdict);
    assert_eq!(list.peers.len(), 1);
    server.close().await;
    endpoint.close().await;
}

#[tokio::test]
async fn crawl_survives_its_start_node_only_with_a_whole_list() {
    let endpoint = bind(None).await;
    for (n_items, is_complete) in [(1, false), (2, true)] {
        let (server, target) = leaving_server(n_items).await;
        let limits = Limits { max_depth: Depth::Hops(0), ..Limits::default() };
        let report = target.crawl(&endpoint, limits).await.unwrap();
        assert_eq!((report.peers.len(), report.is_complete()), (n_items, is_complete));
        server.close().await;
    }
    endpoint.close().await;
}
