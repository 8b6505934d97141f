//! Listings by a client that knows former secrets.

use std::sync::{Arc, Mutex};

use futures::{StreamExt, TryStreamExt};
use id_client::{
    Client, FailKind, MAX_ENTRIES, Reply, Transport,
    frame::read_frame,
    id_proto::{
        ErrorCode, ListAllPeersRequest, ListPeersRequest, MetaRequest, MetaResponse, Network,
        PeersPage, Source, limits::MAX_REQUEST_LEN, version::META_ALPN,
    },
    iroh::Endpoint,
};
use tokio::task::JoinSet;

use crate::server::{Server, bind, frame};

fn network(secret: &str) -> Network {
    Network::derive("topic", secret).unwrap()
}

fn informed() -> Network {
    network("new").formerly([network("old").tag()])
}

/// Returns a page with one peer under each of `secrets`.
async fn page(secrets: &[&str], more: bool) -> MetaResponse {
    let mut page = PeersPage::default();
    for secret in secrets {
        let peer = Server::honest(network(secret)).await;
        assert!(page.push(&peer.entry(Source::Gossip)));
        peer.close().await;
    }
    page.more = more;
    MetaResponse::Peers(page)
}

/// The requests of each connection.
type Log = Arc<Mutex<Vec<Vec<MetaRequest>>>>;

/// Responds to `ListAllPeers` with `all`, and to other requests with `plain`.
async fn serve(endpoint: Endpoint, all: Vec<MetaResponse>, plain: MetaResponse, log: Log) {
    while let Some(incoming) = endpoint.accept().await {
        let connection = incoming.await.unwrap();
        log.lock().unwrap().push(Vec::new());
        while let Ok((mut send, mut recv)) = connection.accept_bi().await {
            let bytes = read_frame(&mut recv, MAX_REQUEST_LEN).await.unwrap().unwrap();
            let request = MetaRequest::decode(&bytes).unwrap();
            let responses = match request {
                MetaRequest::ListAllPeers(_) => &all[..],
                _ => std::slice::from_ref(&plain),
            };
            log.lock().unwrap().last_mut().unwrap().push(request);
            let bytes: Vec<_> = responses.iter().flat_map(|it| frame(it.encode())).collect();
            send.write_all(&bytes).await.unwrap();
            send.finish().unwrap();
        }
    }
}

/// An expected request, with the secret of its proof.
enum Request {
    All(&'static str),
    Plain(&'static str),
}

/// Lists a server's table directly, over a session, and as a crawl does. Each listing must send
/// `requests` on one connection, and yield `n_entries` and then `error`.
async fn check(
    client_network: Network,
    all: Vec<MetaResponse>,
    requests: &[Request],
    (n_entries, error): (usize, Option<FailKind>),
) {
    let (server, endpoint, log) = (bind(Some(META_ALPN)).await, bind(None).await, Log::default());
    let mut tasks = JoinSet::new();
    tasks.spawn(serve(server.clone(), all, page(&["new"], false).await, log.clone()));
    let client = Client::new(endpoint.clone()).with_network(client_network);

    let direct = client.list_peers(server.addr()).map_ok(|_| 1).collect::<Vec<_>>().await;
    let session = client.connect(server.addr()).await.unwrap();
    let over = client.list_peers_over(&session, MAX_ENTRIES).map_ok(|_| 1).collect().await;
    session.close();
    let crawled =
        Transport::list_peers(&client, server.addr(), MAX_ENTRIES).map_ok(|it| match it {
            Reply::Page(page) => page.items().count(),
            _ => 0,
        });
    for listing in [direct, over, crawled.collect().await] {
        assert_eq!(listing.iter().flatten().sum::<usize>(), n_entries);
        assert_eq!(listing.into_iter().find_map(Result::err).map(|it| it.kind), error);
    }

    let proof = |secret| Some(network(secret).prove(&endpoint.id(), &server.id()));
    let expected = requests.iter().map(|request| match *request {
        Request::All(secret) => {
            let former = [network("old").tag()];
            MetaRequest::ListAllPeers(ListAllPeersRequest::new(proof(secret), MAX_ENTRIES, former))
        }
        Request::Plain(secret) => MetaRequest::ListPeers(ListPeersRequest {
            proof: proof(secret),
            max_entries: MAX_ENTRIES,
        }),
    });
    assert_eq!(*log.lock().unwrap(), vec![expected.collect::<Vec<_>>(); 3]);
    endpoint.close().await;
    server.close().await;
}

#[tokio::test]
async fn former_tags_add_peers_under_removed_secrets() {
    let all = vec![page(&["new"], true).await, page(&["old", "old"], false).await];
    check(informed(), all, &[Request::All("new")], (3, None)).await;
}

#[tokio::test]
async fn client_without_former_tags_sends_list_peers() {
    check(network("new"), vec![], &[Request::Plain("new")], (1, None)).await;
}

#[tokio::test]
async fn unsupported_falls_back_on_the_same_connection() {
    let all = vec![MetaResponse::error(ErrorCode::Unsupported, "unknown request 25")];
    check(informed(), all, &[Request::All("new"), Request::Plain("new")], (1, None)).await;
}

#[tokio::test]
async fn other_and_later_errors_do_not_fall_back() {
    let all = vec![MetaResponse::error(ErrorCode::Busy, "later")];
    check(informed(), all, &[Request::All("new")], (0, Some(FailKind::Busy))).await;
    let all = vec![page(&["new"], true).await, MetaResponse::error(ErrorCode::Unsupported, "no")];
    check(informed(), all, &[Request::All("new")], (1, Some(FailKind::Unsupported))).await;
}

#[tokio::test]
async fn accepted_secrets_are_listed_with_list_peers() {
    let (client, all) = (informed().accepting(network("next")), vec![page(&["old"], false).await]);
    check(client, all, &[Request::All("new"), Request::Plain("next")], (2, None)).await;
}
