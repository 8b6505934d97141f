//! Lists and crawls of a server that offers only `ListPeers`.

use id_client::{
    Depth, Limits, PeerStatus, Target,
    frame::read_frame,
    id_proto::{
        ErrorCode, MetaRequest, MetaResponse, Network, PeersPage, Source, limits::MAX_REQUEST_LEN,
        version::META_ALPN,
    },
    iroh::{Endpoint, endpoint::Connection},
};
use tokio::task::JoinSet;

use crate::server::{Server, announce, bind, entry, frame};

async fn accept(endpoint: Endpoint, page: PeersPage) {
    let mut connections = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        if let Ok(connection) = incoming.await {
            connections.spawn(serve(connection, page.clone()));
        }
    }
}

async fn serve(connection: Connection, page: PeersPage) {
    while let Ok((mut send, mut recv)) = connection.accept_bi().await {
        let request = read_frame(&mut recv, MAX_REQUEST_LEN).await.unwrap().unwrap();
        let response = match MetaRequest::decode(&request) {
            Ok(MetaRequest::ListPeers(_)) => MetaResponse::Peers(page.clone()),
            _ => MetaResponse::error(ErrorCode::Unsupported, "unknown request"),
        };
        send.write_all(&frame(response.encode())).await.unwrap();
    }
}

#[tokio::test]
async fn minimal_server_is_listed_and_crawled() {
    let (server, peer) = (bind(Some(META_ALPN)).await, Server::honest(Network::public()).await);
    let mut page = PeersPage::default();
    assert!(page.push(&entry(&announce(&server, &Network::public()), Source::Own)));
    assert!(page.push(&peer.entry(Source::Gossip)));
    let mut tasks = JoinSet::new();
    tasks.spawn(accept(server.clone(), page));
    let target: Target = format!("{}@{}", server.id(), server.bound_sockets()[0]).parse().unwrap();
    let endpoint = bind(None).await;

    assert_eq!(target.peers(&endpoint).await.unwrap().len(), 2);
    let list = target.list(&endpoint).await.unwrap();
    assert!(list.verdict.is_complete(), "{}", list.verdict);
    assert_eq!(list.peers.len(), 2);

    let limits = Limits { max_depth: Depth::Hops(1), ..Limits::default() };
    let report = target.crawl(&endpoint, limits).await.unwrap();
    assert!(report.is_complete());
    let statuses: Vec<_> = report.peers.into_iter().map(|it| it.status).collect();
    assert_eq!(statuses, [PeerStatus::Answered, PeerStatus::Answered]);
    tokio::join!(endpoint.close(), server.close(), peer.close());
}
