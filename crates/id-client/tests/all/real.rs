//! Requests over real connections, to honest and hostile peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::server::{End, Script, Server, bind, frame, page};
use futures::{FutureExt, StreamExt, TryStreamExt};
use id_client::{
    AskError, Client, CrawlReport, Crawler, Depth, FailKind, Limits, MAX_ENTRIES, PathKind,
    PeerStatus, RejectReason, StopReason,
    id_proto::{
        DiscoverReport, ErrorCode, Explanation, MetaResponse, Network, PeerAnnouncement, PeerEntry,
        PeersPage, SignedAnnouncement, Source,
        iroh_base::PublicKey,
        limits::{MAX_REQUEST_LEN, MAX_RESPONSE_LEN},
        version::META_ALPN,
    },
    iroh::{EndpointAddr, SecretKey},
};

use tokio::time::timeout;

/// Long enough for loopback on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for peers that never respond.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `test` with a client, and then closes the client's endpoint.
async fn with_client<T>(timeout: Duration, test: impl AsyncFnOnce(Client) -> T) -> T {
    let endpoint = bind(None).await;
    let outcome = test(Client::new(endpoint.clone()).with_timeout(timeout)).await;
    endpoint.close().await;
    outcome
}

/// Returns the timeout for `script`, which is short if it never responds.
fn timeout_for(script: &Script) -> Duration {
    if script.hangs() { SHORT_TIMEOUT } else { TIMEOUT }
}

/// Sends `Whoami` to a scripted server.
async fn whoami_of(script: Script) -> Result<id_client::Whoami, AskError> {
    let timeout = timeout_for(&script);
    let server = Server::scripted(script).await;
    let answer = with_client(timeout, async |client| client.whoami(server.addr()).await).await;
    server.close().await;
    answer
}

/// Lists the peers of a scripted server. Returns the pages and the final error, if any.
async fn pages_of(script: Script, max_entries: u32) -> (Vec<PeersPage>, Option<FailKind>) {
    let timeout = timeout_for(&script);
    let server = Server::scripted(script).await;
    let outcome = with_client(timeout, async |client| {
        let session = client.connect(server.addr()).await.expect("the server accepts");
        let (mut pages, mut failure) = (Vec::new(), None);
        let mut answer = Box::pin(session.list_peers(max_entries));
        while let Some(page) = answer.next().await {
            match page {
                Ok(page) => pages.push(page),
                Err(error) => failure = Some(error.kind),
            }
        }
        (pages, failure)
    });
    let outcome = outcome.await;
    server.close().await;
    outcome
}

async fn connect_error(addr: EndpointAddr, timeout: Duration) -> AskError {
    with_client(timeout, async |client| client.whoami(addr).await.unwrap_err()).await
}

/// Starts servers whose tables contain `edges`.
async fn network(n: usize, edges: &[(usize, usize)]) -> Vec<Server> {
    let mut servers = Vec::new();
    for _ in 0..n {
        servers.push(Server::honest(Network::public()).await);
    }
    for (from, to) in edges {
        let entry = servers[*to].entry(Source::Gossip);
        servers[*from].learn(entry);
    }
    servers
}

async fn crawl(servers: &[Server], limits: Limits) -> CrawlReport {
    let endpoint = bind(None).await;
    let crawler = Crawler::builder(endpoint.clone()).seeds([servers[0].addr()]).limits(limits);
    let report = crawler.start().run().await;
    endpoint.close().await;
    report
}

async fn close_all(servers: Vec<Server>) {
    futures::future::join_all(servers.into_iter().map(Server::close)).await;
}

fn sample_id() -> PublicKey {
    SecretKey::from_bytes(&[9; 32]).public()
}

#[tokio::test]
async fn whoami_returns_identity() {
    let server = Server::honest(Network::public()).await;
    let whoami = with_client(TIMEOUT, async |client| client.whoami(server.addr()).await).await;
    let whoami = whoami.unwrap();
    assert_eq!(whoami.protocol_versions, [1]);
    let about = whoami.about.unwrap();
    assert_eq!((about.node_id, about.table_size), (server.id(), 0));
    assert_eq!(about.announcement, server.announcement());
    server.close().await;
}

#[tokio::test]
async fn status_and_ping_succeed() {
    let server = Server::honest(Network::public()).await;
    with_client(TIMEOUT, async |client| {
        assert_eq!(client.status(server.addr()).await.unwrap().table_size, 0);
        let pong = client.ping(server.addr()).await.unwrap();
        assert_eq!(pong.route.path, PathKind::Direct);
        assert!(pong.route.rtt > Duration::ZERO && pong.route.rtt <= pong.elapsed);
    })
    .await;
    server.close().await;
}

#[tokio::test]
async fn list_peers_starts_with_responder() {
    let servers = network(4, &[(0, 1), (0, 2), (0, 3)]).await;
    let entries = with_client(TIMEOUT, async |client| {
        client.list_peers(servers[0].addr()).try_collect::<Vec<_>>().await
    });
    let entries = entries.await.unwrap();
    let ids: Vec<_> = entries.iter().map(|entry| entry.announcement.node_id).collect();
    let expected: Vec<_> = servers.iter().map(Server::id).collect();
    assert_eq!(ids, expected);
    assert_eq!(entries[0].source, Source::Own);
    close_all(servers).await;
}

#[tokio::test]
async fn session_carries_several_requests() {
    let server = Server::honest(Network::public()).await;
    with_client(TIMEOUT, async |client| {
        let session = client.connect(server.addr()).await.unwrap();
        let (whoami, status) = futures::join!(session.whoami(), session.status());
        whoami.unwrap();
        status.unwrap();
        assert_eq!(session.remote_id(), server.id());
    })
    .await;
    assert_eq!(server.n_connections(), 1);
    server.close().await;
}

#[tokio::test]
async fn last_drop_closes_connection_with_code_0() {
    let mut server = Server::honest(Network::public()).await;
    with_client(TIMEOUT, async |client| {
        let session = client.connect(server.addr()).await.unwrap();
        let pages = session.list_peers(10);
        drop(session);
        assert_eq!(pages.try_collect::<Vec<_>>().await.unwrap().len(), 1);
        assert_eq!(server.next_close_code().await, Some(0));
    })
    .await;
    server.close().await;
}

/// The server must not be able to open streams, since the client would buffer their data without
/// ever reading it.
#[tokio::test]
async fn server_cannot_open_streams() {
    let (asked, caller) = (bind(None).await, bind(None).await);
    asked.set_alpns(vec![META_ALPN.to_vec()]);
    let question = Client::new(caller.clone()).with_timeout(TIMEOUT).connect(asked.addr());
    let accepting = async { asked.accept().await.unwrap().await.unwrap() };
    let (session, connection) = futures::join!(question, accepting);
    let (uni, bi) = (connection.open_uni(), connection.open_bi());
    let opened = futures::future::select(Box::pin(uni), Box::pin(bi));
    assert!(timeout(Duration::from_millis(300), opened).await.is_err());
    drop(session);
    futures::join!(asked.close(), caller.close());
}

#[tokio::test]
async fn private_network_serves_only_members() {
    let network = Network::derive("ours", "secret").unwrap();
    let server = Server::honest(network.clone()).await;
    with_client(TIMEOUT, async |client| {
        assert!(client.whoami(server.addr()).await.unwrap().about.is_none());
        assert_eq!(client.status(server.addr()).await.unwrap_err().kind, FailKind::NotMember);
        let member = client.with_network(network);
        assert!(member.whoami(server.addr()).await.unwrap().about.is_some());
        let entries = member.list_peers(server.addr()).try_collect::<Vec<_>>().await;
        assert_eq!(entries.unwrap().len(), 1);
    })
    .await;
    server.close().await;
}

#[tokio::test]
async fn crawl_merges_differing_tables() {
    let servers = network(5, &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 0)]).await;
    for (max_depth, n_asked, n_known) in
        [(0.into(), 1, 2), (1.into(), 2, 3), (2.into(), 3, 4), (Depth::Unlimited, 5, 5)]
    {
        let report = crawl(&servers, Limits { max_depth, ..Limits::default() }).await;
        let known: BTreeSet<_> = report.peers.iter().map(|peer| peer.node_id).collect();
        let expected: BTreeSet<_> = servers[..n_known].iter().map(Server::id).collect();
        assert_eq!(known, expected, "{max_depth:?}");
        assert_eq!(report.summary().answered, n_asked, "{max_depth:?}");
        assert!(report.is_complete());
    }
    close_all(servers).await;
}

#[tokio::test]
async fn crawl_reports_routes_and_failures() {
    let mut servers = network(3, &[(0, 1), (0, 2)]).await;
    let gone = servers.pop().unwrap();
    let gone_id = gone.id();
    gone.close().await;
    let limits = Limits { ask_timeout: SHORT_TIMEOUT, ..Limits::default() };
    let report = crawl(&servers, limits).await;
    let by_id: BTreeMap<_, _> = report.peers.iter().map(|peer| (peer.node_id, peer)).collect();
    assert_eq!(by_id[&servers[1].id()].path(), Some(PathKind::Direct));
    assert_eq!(by_id[&gone_id].path(), None);
    assert_eq!((report.summary().answered, report.summary().failed), (2, 1));
    close_all(servers).await;
}

#[tokio::test]
async fn crawl_counts_invalid_entries_by_reason() {
    let mut servers = network(2, &[(0, 1)]).await;
    let mut forged = servers[0].entry(Source::Gossip);
    forged[5] ^= 1;
    servers[1].learn(forged);
    servers[1].learn(vec![99]);
    let report = crawl(&servers, Limits::default()).await;
    let liar = report.peers.iter().find(|peer| peer.node_id == servers[1].id()).unwrap();
    assert!(liar.rejected.contains_key(&RejectReason::UnknownVersion), "{:?}", liar.rejected);
    assert_eq!(report.summary().known, 2);
    close_all(servers).await;
}

#[tokio::test]
async fn crawl_stops_at_max_peers_and_timeout() {
    let servers = network(5, &[(0, 1), (0, 2), (0, 3), (0, 4)]).await;
    let max_peers = 3.try_into().unwrap();
    let report = crawl(&servers, Limits { max_peers, ..Limits::default() }).await;
    assert_eq!(report.summary().known, 3);
    assert_eq!(report.stopped_by, Some(StopReason::MaxPeers));
    close_all(servers).await;

    let silent = Server::scripted(Script::new([], End::Hang)).await;
    let started = Instant::now();
    let report = crawl(&[silent], Limits { timeout: SHORT_TIMEOUT, ..Limits::default() }).await;
    assert!(started.elapsed() < TIMEOUT, "{:?}", started.elapsed());
    assert_eq!(report.stopped_by, Some(StopReason::Timeout));
}

#[tokio::test]
async fn missing_address_is_no_address() {
    let error = connect_error(sample_id().into(), TIMEOUT).await;
    assert_eq!(error.kind, FailKind::NoAddress, "{error}");
    assert!(!error.message.contains('\n'), "{error}");
}

#[tokio::test]
async fn wrong_node_is_handshake_failure() {
    let server = Server::honest(Network::public()).await;
    let addr = EndpointAddr::from_parts(sample_id(), server.addr().addrs);
    let error = connect_error(addr, TIMEOUT).await;
    assert_eq!(error.kind, FailKind::Handshake, "{error}");
    server.close().await;
}

#[tokio::test]
async fn unknown_alpn_is_refused() {
    let other = Server::foreign().await;
    let error = connect_error(other.addr(), TIMEOUT).await;
    assert_eq!(error.kind, FailKind::Refused, "{error}");
    other.close().await;
}

#[tokio::test]
async fn immediate_close_is_refused() {
    for server in [Server::refusing().await, Server::hanging_up().await] {
        let error = connect_error(server.addr(), TIMEOUT).await;
        assert_eq!(error.kind, FailKind::Refused, "{error}");
        server.close().await;
    }
}

#[tokio::test]
async fn dead_address_times_out() {
    let gone = bind(None).await;
    let addr = gone.addr();
    gone.close().await;
    let error = connect_error(addr, SHORT_TIMEOUT).await;
    assert_eq!(error.kind, FailKind::Timeout, "{error}");
}

#[tokio::test]
async fn self_dial_fails() {
    let endpoint = bind(None).await;
    let error = Client::new(endpoint.clone()).whoami(endpoint.addr()).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Refused, "{error}");
    endpoint.close().await;
}

#[tokio::test]
async fn closed_endpoint_fails_requests() {
    let server = Server::honest(Network::public()).await;
    let endpoint = bind(None).await;
    endpoint.close().await;
    let error = Client::new(endpoint).whoami(server.addr()).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Lost, "{error}");
    server.close().await;
}

#[tokio::test]
async fn mute_peer_times_out() {
    let started = Instant::now();
    let error = whoami_of(Script::new([], End::Hang)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Timeout, "{error}");
    assert!(started.elapsed() < TIMEOUT, "{:?}", started.elapsed());
}

#[tokio::test]
async fn claimed_16_mib_is_too_large() {
    // A length prefix of 16 MiB without content. A client that accepted it would wait.
    let error = whoami_of(Script::raw(vec![0x80, 0x80, 0x80, 0x08], End::Hang)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::TooLarge, "{error}");
}

#[tokio::test]
async fn response_one_byte_over_limit_is_too_large() {
    let too_long = frame(vec![0; MAX_RESPONSE_LEN + 1]);
    let error = whoami_of(Script::raw(too_long, End::Finish)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::TooLarge, "{error}");
}

#[tokio::test]
async fn unknown_response_is_unsupported() {
    let error = whoami_of(Script::raw(frame(vec![99]), End::Finish)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Unsupported, "{error}");
}

#[tokio::test]
async fn malformed_response_is_protocol_error() {
    for bytes in [frame(vec![3, 200]), frame(vec![]), vec![0x80; 10]] {
        let error = whoami_of(Script::raw(bytes.clone(), End::Finish)).await.unwrap_err();
        assert_eq!(error.kind, FailKind::Protocol, "{bytes:?}: {error}");
    }
}

#[tokio::test]
async fn wrong_response_type_is_protocol_error() {
    let page = MetaResponse::Peers(PeersPage::default());
    let error = whoami_of(Script::new([page], End::Finish)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Protocol, "{error}");
}

#[tokio::test]
async fn wrong_node_id_is_protocol_error() {
    let other = Server::honest(Network::public()).await;
    let error = whoami_of(Script::new([other.whoami()], End::Finish)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Protocol, "{error}");
    other.close().await;
}

#[tokio::test]
async fn error_codes_map_to_kinds() {
    for (code, kind) in [
        (ErrorCode::Unsupported, FailKind::Unsupported),
        (ErrorCode::Busy, FailKind::Busy),
        (ErrorCode::Internal, FailKind::Internal),
        (ErrorCode::Other(99), FailKind::Internal),
    ] {
        let script = Script::new([MetaResponse::error(code, "why")], End::Finish);
        let error = whoami_of(script).await.unwrap_err();
        assert_eq!((error.kind, error.message.as_str()), (kind, "why"));
    }
}

#[tokio::test]
async fn missing_last_page_is_lost() {
    for end in [End::Finish, End::Reset, End::Close] {
        let script = Script::new([MetaResponse::Peers(page(2, true))], end);
        let (pages, failure) = pages_of(script, 10).await;
        // A reset or close may discard data in flight.
        assert!(pages.len() <= 1, "{end:?}");
        assert!(failure == Some(FailKind::Lost) || failure == Some(FailKind::Refused), "{end:?}");
    }
}

#[tokio::test]
async fn stall_between_pages_times_out() {
    let script = Script::new([MetaResponse::Peers(page(2, true))], End::Hang);
    let (pages, failure) = pages_of(script, 10).await;
    assert_eq!((pages.len(), failure), (1, Some(FailKind::Timeout)));
}

#[tokio::test]
async fn truncated_frame_is_lost() {
    let mut bytes = frame(MetaResponse::Peers(page(2, false)).encode());
    bytes.pop();
    let error = whoami_of(Script::raw(bytes, End::Finish)).await.unwrap_err();
    assert_eq!(error.kind, FailKind::Lost, "{error}");
}

#[tokio::test]
async fn excess_entries_are_truncated() {
    let (pages, failure) =
        pages_of(Script::new([MetaResponse::Peers(page(3, true))], End::Repeat), 10).await;
    let n_items: Vec<_> = pages.iter().map(|page| page.items().count()).collect();
    assert_eq!((n_items, failure), (vec![3, 3, 3, 1], Some(FailKind::TooLarge)));
}

#[tokio::test]
async fn excess_page_is_too_large() {
    for (responses, expected) in [
        ([page(3, true), page(3, true)], Some(FailKind::TooLarge)),
        ([page(3, true), page(0, true)], Some(FailKind::Protocol)),
        ([page(3, true), page(0, false)], None),
        ([page(3, false), page(3, false)], None),
    ] {
        let script = Script::new(responses.map(MetaResponse::Peers), End::Finish);
        let (pages, failure) = pages_of(script, 3).await;
        assert_eq!((pages[0].items().count(), failure), (3, expected));
    }
}

#[tokio::test]
async fn duplicate_entry_fails_but_keeps_earlier_entries() {
    let honest = network(2, &[(0, 1), (0, 1)]).await;
    let report = crawl(&honest, Limits::default()).await;
    let peer = |server: &Server| report.peers.iter().find(|it| it.node_id == server.id()).unwrap();
    let error = peer(&honest[0]).error.as_ref().expect("it repeated itself");
    assert_eq!(error.kind, FailKind::Protocol);
    assert!(error.message.contains("duplicate entry"), "{error}");
    assert_eq!(peer(&honest[1]).status, PeerStatus::Answered);
    close_all(honest).await;
}

#[tokio::test]
async fn endless_empty_pages_are_protocol_error() {
    let (pages, failure) =
        pages_of(Script::new([MetaResponse::Peers(page(0, true))], End::Repeat), 10).await;
    assert_eq!((pages.len(), failure), (0, Some(FailKind::Protocol)));
}

#[tokio::test]
async fn empty_table_is_valid() {
    let (pages, failure) =
        pages_of(Script::new([MetaResponse::Peers(page(0, false))], End::Finish), 10).await;
    assert_eq!((pages.len(), failure), (1, None));
}

#[tokio::test]
async fn endless_pages_do_not_delay_crawl_timeout() {
    let endless = Script::new([MetaResponse::Peers(page(3, true))], End::Repeat);
    let server = Server::scripted(endless).await;
    let limits = Limits { timeout: SHORT_TIMEOUT, ..Limits::default() };
    let started = Instant::now();
    let report = crawl(std::slice::from_ref(&server), limits).await;
    assert!(started.elapsed() < TIMEOUT, "{:?}", started.elapsed());
    // On a busy machine, no page may have arrived in time.
    let n_rejected = report.peers[0].rejected.get(&RejectReason::UnknownVersion);
    assert!(n_rejected.is_none_or(|n| *n <= MAX_ENTRIES.into()), "{n_rejected:?}");
    server.close().await;
}

#[tokio::test]
async fn v1_node_rejects_only_v2_requests() {
    let server = Server::honest(Network::public()).await;
    with_client(TIMEOUT, async |client| {
        let session = client.connect(server.addr()).await.unwrap();
        assert_eq!(session.introducers().await.unwrap_err().kind, FailKind::Unsupported);
        assert_eq!(session.explain(server.id()).await.unwrap_err().kind, FailKind::Unsupported);
        assert_eq!(session.status().await.unwrap().table_size, 0);
    })
    .await;
    server.close().await;
}

/// Returns an explanation of `about` that contains the announcement of `key` for `network`.
fn explanation(
    about: PublicKey,
    key: &SecretKey,
    network: &Network,
) -> Explanation<SignedAnnouncement> {
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: Some("kestrel".to_owned()),
        blob_count: 0,
        timestamp_secs: 1_763_632_800,
        seq: 1,
        network_tag: network.tag(),
        interval_secs: 30,
        addrs: vec![],
        agent: "test".to_owned(),
    };
    let entry = PeerEntry {
        announcement: SignedAnnouncement::sign(announcement, key).unwrap(),
        age: Duration::from_secs(1),
        source: Source::Gossip,
        verified_age: None,
    };
    Explanation {
        node_id: about,
        is_listed: true,
        entry: Some(entry),
        is_neighbour: false,
        is_configured: false,
        introducer: None,
        author_budget: None,
        last_dial: None,
        next_dial: None,
        last_refusal: None,
        departed: None,
        lost: None,
    }
}

async fn explained_by(bytes: Vec<u8>) -> Result<Explanation<SignedAnnouncement>, AskError> {
    let response = MetaResponse::Explanation(bytes.into());
    let server = Server::scripted(Script::new([response], End::Finish)).await;
    let answer = with_client(TIMEOUT, async |client| {
        client.connect(server.addr()).await?.explain(sample_id()).await
    });
    let answer = answer.await;
    server.close().await;
    answer
}

#[tokio::test]
async fn explanation_subject_and_signature_are_checked() {
    let (key, other) = (SecretKey::from_bytes(&[9; 32]), SecretKey::from_bytes(&[8; 32]));
    let public = Network::public();
    let honest = explanation(sample_id(), &key, &public).encode().into_vec();
    let read = explained_by(honest.clone()).await.unwrap();
    assert_eq!(read.entry.unwrap().announcement.name.as_deref(), Some("kestrel"));

    let mut forged = honest.clone();
    let name_at = forged.windows(7).position(|bytes| bytes == b"kestrel").unwrap();
    forged[name_at] = b'K';
    let elsewhere = Network::derive("elsewhere", "secret").unwrap();
    let lies = [
        forged,
        explanation(other.public(), &other, &public).encode().into_vec(),
        explanation(sample_id(), &other, &public).encode().into_vec(),
        explanation(sample_id(), &key, &elsewhere).encode().into_vec(),
        [honest, vec![0]].concat(),
    ];
    for lie in lies {
        assert_eq!(explained_by(lie).await.unwrap_err().kind, FailKind::Protocol);
    }
    let of_a_later_version = explained_by(vec![1]).await.unwrap_err();
    assert_eq!(of_a_later_version.kind, FailKind::Unsupported);
}

fn signed(n: usize) -> Vec<SignedAnnouncement> {
    let of = |seed: usize| {
        let key = SecretKey::from_bytes(&[seed as u8 + 1; 32]);
        explanation(key.public(), &key, &Network::public()).entry.unwrap().announcement
    };
    (0..n).map(of).collect()
}

fn all_new(n: u64) -> MetaResponse {
    let report = DiscoverReport { n_new: n, ..DiscoverReport::default() };
    MetaResponse::Discovered(report.encode())
}

/// Submits `n` announcements. Returns the reports and the final error, if any.
async fn submit(n: usize, server: &Server, timeout: Duration) -> (Vec<u64>, Option<FailKind>) {
    with_client(timeout, async |client| {
        let session = client.connect(server.addr()).await.expect("the server accepts");
        let (mut reports, mut failure) = (Vec::new(), None);
        let mut answers = Box::pin(session.discover(signed(n)));
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(report) => reports.push(report.n_new),
                Err(error) => failure = Some(error.kind),
            }
        }
        (reports, failure)
    })
    .await
}

async fn submit_to_scripted(n: usize, answer: MetaResponse) -> (Vec<u64>, Option<FailKind>) {
    let server = Server::scripted(Script::new([answer], End::Finish)).await;
    let outcome = submit(n, &server, TIMEOUT).await;
    server.close().await;
    outcome
}

#[tokio::test]
async fn discover_yields_one_report_per_request() {
    assert_eq!(submit_to_scripted(3, all_new(3)).await, (vec![3], None));
    let server = Server::honest(Network::public()).await;
    assert_eq!(submit(0, &server, TIMEOUT).await, (vec![], None));
    // Each length prefix takes two bytes, and the request's overhead is 36.
    let n_fit = (MAX_REQUEST_LEN - 36) / (signed(1)[0].bytes().len() + 2);
    let n = n_fit as u64;
    assert_eq!(submit_to_scripted(3 * n_fit, all_new(n)).await, (vec![n; 3], None));
    server.close().await;
}

#[tokio::test]
async fn wrong_discover_total_is_protocol_error() {
    for n in [0, 2, 4] {
        assert_eq!(submit_to_scripted(3, all_new(n)).await, (vec![], Some(FailKind::Protocol)));
    }
    let later = MetaResponse::Discovered(vec![1].into());
    assert_eq!(submit_to_scripted(3, later).await, (vec![], Some(FailKind::Unsupported)));
}

#[tokio::test]
async fn discover_stops_at_first_error() {
    let refused = MetaResponse::error(ErrorCode::NotOperator, "not you");
    assert_eq!(submit_to_scripted(100, refused).await, (vec![], Some(FailKind::NotOperator)));
    let server = Server::honest(Network::public()).await;
    let of_version_1 = submit(100, &server, TIMEOUT).await;
    assert_eq!(of_version_1, (vec![], Some(FailKind::Unsupported)));
    server.close().await;
}

#[tokio::test]
async fn busy_peer_is_retried_until_timeout() {
    let busy = || MetaResponse::error(ErrorCode::Busy, "not now");
    let server = Server::scripted(Script::new([busy()], End::Finish)).await;
    let started = Instant::now();
    let ended = submit(3, &server, Duration::from_millis(2500)).await;
    assert_eq!(ended, (vec![], Some(FailKind::Busy)));
    assert!(started.elapsed() >= Duration::from_secs(2), "it was asked three times");
    server.close().await;
}

#[tokio::test]
async fn crawl_reports_verified_age() {
    let mut servers = network(3, &[(0, 1)]).await;
    let mut claim = |from: usize, secs: Option<u64>| {
        let announcement = servers[2].announcement();
        let entry = PeerEntry {
            announcement,
            age: Duration::from_secs(1),
            source: Source::Gossip,
            verified_age: secs.map(Duration::from_secs),
        };
        servers[from].learn(entry.encode());
    };
    claim(0, Some(60));
    claim(1, Some(20));
    let report = crawl(&servers, Limits { max_depth: Depth::Hops(1), ..Limits::default() }).await;
    let ages = |server: &Server| {
        report.peers.iter().find(|peer| peer.node_id == server.id()).unwrap().verified_age
    };
    assert_eq!(ages(&servers[2]), Some(Duration::from_secs(20)));
    assert_eq!(ages(&servers[1]), None);
    close_all(servers).await;
}

#[tokio::test]
async fn node_of_another_network_is_an_error_until_that_is_named() {
    let network = Network::open("lab").unwrap();
    let server = Server::honest(network.clone()).await;
    let text = format!("{}@{}", server.id(), server.addr().ip_addrs().next().unwrap());
    let target: id_client::Target = text.parse().unwrap();
    let endpoint = iroh::Endpoint::bind(&target).await.unwrap();
    assert_eq!(target.peers(&endpoint).await.unwrap_err().kind, FailKind::NotMember);
    let crawled = target.crawl(&endpoint, Limits::default()).await;
    assert_eq!(crawled.unwrap_err().kind, FailKind::NotMember);

    let target = target.with_network(network);
    assert_eq!(target.peers(&endpoint).await.unwrap()[0].node_id, server.id());
    assert!(target.crawl(&endpoint, Limits::default()).await.unwrap().is_complete());
    endpoint.close().await;
    server.close().await;
}

/// iroh forgets a peer after 60 s. If the runtime is not running at that time, the timer fires
/// during the next dial instead.
#[test]
fn synchronous_program_dials_after_a_long_pause() {
    let background = tokio::runtime::Runtime::new().unwrap();
    let servers = background.block_on(network(1, &[]));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let endpoint = runtime.block_on(bind(None));
    let client = Client::new(endpoint.clone());
    runtime.block_on(async {
        drop(client.connect(servers[0].addr()).await.unwrap());
        // The connection drains in virtual time, and iroh's idle timer starts.
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(10)).await;
        // `advance` moves the clock when first polled. A second poll would let iroh's timer fire
        // before the dial.
        tokio::time::advance(Duration::from_secs(61)).now_or_never();
        tokio::time::resume();
        client.connect(servers[0].addr()).await.unwrap();
        endpoint.close().await;
    });
}
