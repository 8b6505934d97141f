//! `Discover`: authorization, rate limit and reports.

use id_client::FailKind;
use id_core::AccessList;
use id_proto::{DiscoverReport, Word};
use tokio::sync::mpsc;

use super::*;
use crate::rpc::operator::{self, Imported, Request};

/// Starts a service in `network` with `operators`, and returns it with its queue to the actor.
async fn start_service(
    network: &Network,
    operators: &[&Endpoint],
) -> (Router, mpsc::Receiver<Request>) {
    let endpoint = bind_on_loopback().await;
    let own = sign(endpoint.secret_key(), short);
    let (operator_queue, queue) = operator::channel();
    let operators = operators.iter().map(|endpoint| endpoint.id()).collect();
    let responder = Responder {
        network: network.clone(),
        access: Access::default().beside(AccessList { operators, ..AccessList::default() }),
        operator_queue,
        ..responder(own, Vec::new())
    };
    let router = Router::builder(endpoint).accept(META_ALPN, Service::of(responder)).spawn();
    (router, queue)
}

/// Submits `n` peers, and returns the reports or the error.
async fn submit(caller: &Endpoint, to: &Router, n: u32) -> Result<Vec<DiscoverReport>, FailKind> {
    submit_as_member(&Network::public(), caller, to, n).await
}

async fn submit_as_member(
    network: &Network,
    caller: &Endpoint,
    to: &Router,
    n: u32,
) -> Result<Vec<DiscoverReport>, FailKind> {
    let client = Client::new(caller.clone()).with_network(network.clone()).with_timeout(TIMEOUT);
    let session = client.connect(to.endpoint().addr()).await.unwrap();
    let reports = session.discover(peers(n, short)).try_collect().await;
    reports.map_err(|error| error.kind)
}

/// Plays the actor: accepts `n` items as new, and returns each with its sender.
async fn accept(queue: &mut mpsc::Receiver<Request>, n: usize) -> Vec<(PublicKey, Vec<u8>)> {
    let mut all = Vec::new();
    while all.len() < n {
        let Some(Request::Import(Imported { by, request, report })) = queue.recv().await else {
            panic!("no import")
        };
        let before = all.len();
        all.extend(request.items().map(|item| (by, item.unwrap().to_vec())));
        let n_new = (all.len() - before) as u64;
        report.send(DiscoverReport { n_new, ..DiscoverReport::default() }).unwrap();
    }
    all
}

async fn close(callers: &[&Endpoint], router: &Router) {
    futures::future::join_all(callers.iter().map(|caller| caller.close())).await;
    router.endpoint().close().await;
}

#[tokio::test]
async fn discover_forwards_signed_bytes_and_returns_report() {
    let caller = bind_on_loopback().await;
    let (router, mut queue) = start_service(&Network::public(), &[&caller]).await;
    let (reports, came) = futures::join!(submit(&caller, &router, 100), accept(&mut queue, 100));
    let reports = reports.unwrap();
    assert!(reports.len() > 1, "they don't fit into one request");
    assert_eq!(reports.iter().map(|report| report.n_new).sum::<u64>(), 100);
    let author = |(by, signed): &(PublicKey, Vec<u8>)| {
        assert_eq!(*by, caller.id());
        UnverifiedAnnouncement::decode(signed).unwrap().verify().unwrap().node_id
    };
    let mut authors: Vec<_> = came.iter().map(author).collect();
    authors.sort();
    assert!(authors.iter().eq(peers(100, short).iter().map(|peer| &peer.node_id)));
    close(&[&caller], &router).await;
}

#[tokio::test]
async fn non_operator_is_refused() {
    let (operator, stranger) = (bind_on_loopback().await, bind_on_loopback().await);
    let (router, mut queue) = start_service(&Network::public(), &[&operator]).await;
    assert_eq!(submit(&stranger, &router, 100).await, Err(FailKind::NotOperator));
    assert!(queue.try_recv().is_err());
    let connection = stranger.connect(router.endpoint().addr(), META_ALPN).await.unwrap();
    assert_lives(&connection).await;
    close(&[&operator, &stranger], &router).await;
}

#[tokio::test]
async fn operator_must_prove_membership() {
    let private = Network::derive("orchard", "correct horse battery staple").unwrap();
    let operator = bind_on_loopback().await;
    let (router, mut queue) = start_service(&private, &[&operator]).await;
    assert_eq!(submit(&operator, &router, 1).await, Err(FailKind::NotMember));
    assert!(queue.try_recv().is_err());
    let as_member = submit_as_member(&private, &operator, &router, 1);
    let (reports, _) = futures::join!(as_member, accept(&mut queue, 1));
    assert_eq!(reports.unwrap().len(), 1);
    close(&[&operator], &router).await;
}

#[tokio::test]
async fn removed_operator_is_refused() {
    let operator = bind_on_loopback().await;
    let endpoint = bind_on_loopback().await;
    let own = sign(endpoint.secret_key(), short);
    let (operator_queue, mut queue) = operator::channel();
    let operators = AccessList { operators: [operator.id()].into(), ..AccessList::default() };
    let access = Access::default().beside(operators);
    let responder =
        Responder { access: access.clone(), operator_queue, ..responder(own, Vec::new()) };
    let router = Router::builder(endpoint).accept(META_ALPN, Service::of(responder)).spawn();
    let (reports, _) = futures::join!(submit(&operator, &router, 1), accept(&mut queue, 1));
    assert_eq!(reports.unwrap().len(), 1);
    access.set(Arc::new(AccessList::default()));
    assert_eq!(submit(&operator, &router, 1).await, Err(FailKind::NotOperator));
    close(&[&operator], &router).await;
}

#[tokio::test]
async fn rate_limit_spares_other_requests() {
    let operator = bind_on_loopback().await;
    let (router, mut queue) = start_service(&Network::public(), &[&operator]).await;
    let connection = operator.connect(router.endpoint().addr(), META_ALPN).await.unwrap();
    let empty = frame(&MetaRequest::Discover(DiscoverRequest::new(None)).encode());
    let taken = async {
        let mut n = 0;
        while let Some(Request::Import(Imported { report, .. })) = queue.recv().await {
            report.send(DiscoverReport::default()).unwrap();
            n += 1;
        }
        n
    };
    let asked = async {
        let limits = Limits::default();
        let started = Instant::now();
        let mut n_taken = 0;
        loop {
            match &call(&connection, &empty).await[..] {
                [MetaResponse::Discovered(_)] => n_taken += 1,
                busy => break assert_error(busy, ErrorCode::Busy),
            }
            let earned = started.elapsed().as_millis() / limits.imports.gap.as_millis();
            assert!(n_taken <= u128::from(limits.imports.burst) + earned + 1);
        }
        assert!(n_taken >= u128::from(limits.imports.burst));
        assert_lives(&connection).await;
    };
    tokio::select! {
        () = asked => {}
        n = taken => panic!("the service is gone after {n}"),
    }
    close(&[&operator], &router).await;
}

/// The actor is stalled, so `Discover` requests queue.
#[tokio::test]
async fn queued_discover_does_not_block_others() {
    let operator = bind_on_loopback().await;
    let (router, queue) = start_service(&Network::public(), &[&operator]).await;
    let waiting = submit(&operator, &router, 200);
    tokio::pin!(waiting);
    let stranger = bind_on_loopback().await;
    let connection = stranger.connect(router.endpoint().addr(), META_ALPN).await.unwrap();
    tokio::select! {
        early = &mut waiting => panic!("the actor has not run: {early:?}"),
        () = assert_lives(&connection) => {}
    }
    // The node stops.
    drop(queue);
    assert_eq!(waiting.await, Err(FailKind::Internal));
    close(&[&operator, &stranger], &router).await;
}

#[tokio::test]
async fn shutdown_during_discover_is_internal_error() {
    let operator = bind_on_loopback().await;
    let (router, mut queue) = start_service(&Network::public(), &[&operator]).await;
    let stops = async {
        let taken = queue.recv().await.unwrap();
        drop((taken, queue));
    };
    let (reports, ()) = futures::join!(submit(&operator, &router, 1), stops);
    assert_eq!(reports, Err(FailKind::Internal));
    close(&[&operator], &router).await;
}

#[tokio::test]
async fn false_item_length_counts_as_one_item() {
    let operator = bind_on_loopback().await;
    let (router, mut queue) = start_service(&Network::public(), &[&operator]).await;
    let connection = operator.connect(router.endpoint().addr(), META_ALPN).await.unwrap();
    // Variant 5, without a proof; two bytes of items, whose first claims a length of nine.
    let request_bytes = frame(&[5, 0, 2, 9, 1]);
    let taken = async {
        let Some(Request::Import(Imported { request, report, .. })) = queue.recv().await else {
            panic!("no import")
        };
        assert_eq!(request.items().count(), 1);
        let malformed = (Word::new("refused_malformed").unwrap(), 1);
        let result = DiscoverReport { refused: vec![malformed], ..DiscoverReport::default() };
        report.send(result).unwrap();
    };
    let (responses, ()) = futures::join!(call(&connection, &request_bytes), taken);
    assert!(matches!(responses[..], [MetaResponse::Discovered(_)]), "{responses:?}");
    close(&[&operator], &router).await;
}
