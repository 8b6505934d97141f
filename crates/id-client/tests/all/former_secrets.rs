//! Listings of a table whose entries have the tags of former secrets.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use futures::TryStreamExt;
use id_client::{
    Client, Crawler, FailKind, Limits,
    frame::read_frame,
    id_proto::{
        ErrorCode, MetaRequest, MetaResponse, Network, PeersPage, Source, limits::MAX_REQUEST_LEN,
        version::META_ALPN,
    },
    iroh::Endpoint,
};
use tokio::task::JoinSet;

use crate::server::{Server, bind, frame};

fn network(secret: &str) -> Network {
    Network::derive("topic", secret).unwrap()
}

/// Returns a page with one peer under each of `secrets`.
async fn page(secrets: &[&str]) -> MetaResponse {
    let mut page = PeersPage::default();
    for secret in secrets {
        let peer = Server::honest(network(secret)).await;
        assert!(page.push(&peer.entry(Source::Gossip)));
        peer.close().await;
    }
    MetaResponse::Peers(page)
}

/// Serves `table` to any caller. It responds to `Authenticate` with its proof of `secret`, or is busy
/// if it has none.
async fn serve(
    endpoint: Endpoint,
    table: MetaResponse,
    secret: Option<&str>,
    n_proofs: Arc<AtomicUsize>,
) {
    while let Some(incoming) = endpoint.accept().await {
        let connection = incoming.await.unwrap();
        while let Ok((mut send, mut recv)) = connection.accept_bi().await {
            let bytes = read_frame(&mut recv, MAX_REQUEST_LEN).await.unwrap().unwrap();
            let response = match (MetaRequest::decode(&bytes).unwrap(), secret) {
                (MetaRequest::ListPeers(_), _) => table.clone(),
                (MetaRequest::Authenticate(_), Some(secret)) => {
                    n_proofs.fetch_add(1, Ordering::Relaxed);
                    let mut page = PeersPage::default();
                    assert!(
                        page.push(&network(secret).prove(&endpoint.id(), &connection.remote_id()))
                    );
                    MetaResponse::Peers(page)
                }
                (MetaRequest::Authenticate(_), None) => {
                    MetaResponse::error(ErrorCode::Busy, "later")
                }
                _ => MetaResponse::error(ErrorCode::Unsupported, "unknown request"),
            };
            send.write_all(&frame(response.encode())).await.unwrap();
            send.finish().unwrap();
        }
    }
}

/// Lists a table with entries under `tags` from a server that proves `secret`, directly and by a
/// crawl. Returns the number of entries, and of the proofs that the first listing has requested.
async fn list(
    client: Network,
    tags: &[&str],
    secret: Option<&'static str>,
) -> (Result<usize, FailKind>, usize) {
    let (server, endpoint) = (bind(Some(META_ALPN)).await, bind(None).await);
    let (mut tasks, n_proofs) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
    tasks.spawn(serve(server.clone(), page(tags).await, secret, n_proofs.clone()));
    let listing =
        Client::new(endpoint.clone()).with_network(client.clone()).list_peers(server.addr());
    let listed = listing.try_collect::<Vec<_>>().await.map(|it| it.len()).map_err(|it| it.kind);
    let n_proofs = n_proofs.load(Ordering::Relaxed);
    if let Ok(n_listed) = listed {
        let crawler = Crawler::builder(endpoint.clone()).network(client).seeds([server.addr()]);
        let crawl = crawler.limits(Limits { max_depth: 0.into(), ..Limits::default() }).start();
        assert_eq!(crawl.run().await.peers.len(), 1 + n_listed);
    }
    endpoint.close().await;
    server.close().await;
    (listed, n_proofs)
}

#[tokio::test]
async fn unknown_tags_are_accepted_only_from_a_holder_of_the_secret() {
    let tags = ["new", "old", "older"];
    assert_eq!(list(network("new"), &tags, Some("new")).await, (Ok(3), 1));
    assert_eq!(list(network("new"), &tags, Some("old")).await, (Ok(1), 1));
}

#[tokio::test]
async fn known_tags_need_no_proof() {
    let informed = network("new").formerly([network("old").tag()]);
    assert_eq!(list(informed, &["new", "old"], Some("new")).await, (Ok(2), 0));
}

#[tokio::test]
async fn list_fails_instead_of_omitting_members_if_the_proof_does() {
    assert_eq!(list(network("new"), &["new", "old"], None).await, (Err(FailKind::Busy), 0));
}
