mod discover;
mod explain;
mod listing;
mod post_quantum;
mod reconcile;
mod snapshot;
mod watch;

use std::{collections::BTreeSet, fs, process::Command, time::Instant};

use futures::TryStreamExt;
use id_client::{Client, frame::read_frame};
use id_core::{AccessList, Counts, Rate};
use id_proto::{
    ChangeSecretsRequest, DiscoverRequest, ErrorCode, Exclusion, ListPeersRequest, MetaRequest,
    MetaResponse, Network, PeerAnnouncement, PeerEntry, PeersPage, SecretChange,
    SignedAnnouncement, UnverifiedAnnouncement, WhoamiRequest,
    iroh_base::{EndpointAddr, SecretKey, TransportAddr},
    limits::{MAX_RESPONSE_LEN, MAX_SIGNED_LEN},
    version::META_ALPN,
};
use iroh::{Endpoint, endpoint::ConnectionError, protocol::Router};

use super::{
    dispatch::{PAGE_TIMEOUT, REQUEST_TIMEOUT},
    synthetic::responder,
    *,
};
use crate::{
    net::Access,
    testing::{announcement_with as sign, endpoint as bind_on_loopback},
};

/// A timeout that a busy machine does not reach.
const TIMEOUT: Duration = Duration::from_secs(40);

/// A service with a synthetic table, and a caller's endpoint.
struct Served {
    router: Router,
    caller: Endpoint,
    busy: Counts<Busy>,
}

impl Served {
    async fn with_table(peers: Vec<SignedAnnouncement>) -> Self {
        // Tests exceed the default rate limit.
        Self::start(
            peers,
            Limits {
                listings: Rate { burst: 100, gap: Duration::from_secs(1) },
                ..Limits::default()
            },
        )
        .await
    }

    async fn start(peers: Vec<SignedAnnouncement>, limits: Limits) -> Self {
        let (endpoint, caller) = (bind_on_loopback().await, bind_on_loopback().await);
        let own = sign(endpoint.secret_key(), short);
        let responder = responder(own, peers);
        let busy = responder.busy.clone();
        let mut service = Service::of(responder);
        service.callers = Callers::new(limits, service.networks.access().clone(), busy.clone());
        let router = Router::builder(endpoint).incoming_filter(service.incoming_filter());
        Self { router: router.accept(META_ALPN, service).spawn(), caller, busy }
    }

    fn addr(&self) -> EndpointAddr {
        self.router.endpoint().addr()
    }

    async fn connect(&self) -> Connection {
        self.caller.connect(self.addr(), META_ALPN).await.unwrap()
    }

    /// Returns the non-zero counters of refused work.
    fn refusals(&self) -> Vec<(&'static str, u64)> {
        self.busy.all().filter(|(_, n)| *n > 0).collect()
    }

    fn client(&self) -> Client {
        Client::new(self.caller.clone()).with_timeout(TIMEOUT)
    }
}

/// Runs a test against a service that lists `peers`, and then closes its endpoints.
async fn served(peers: Vec<SignedAnnouncement>, test: impl AsyncFnOnce(&Served)) {
    close_after(Served::with_table(peers).await, test).await;
}

async fn close_after(served: Served, test: impl AsyncFnOnce(&Served)) {
    use futures::FutureExt;
    let outcome = std::panic::AssertUnwindSafe(test(&served)).catch_unwind().await;
    futures::join!(served.caller.close(), served.router.endpoint().close());
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
}

fn short(_: &mut PeerAnnouncement) {}

/// Pads an announcement to nearly the maximum size.
fn long(announcement: &mut PeerAnnouncement) {
    announcement.name = Some("n".repeat(64));
    announcement.agent = "a".repeat(32);
    let relay = |c: &str| format!("https://{}.example", c.repeat(90)).parse().unwrap();
    announcement.addrs = ["a", "b"].map(|c| TransportAddr::Relay(relay(c))).into();
}

/// Returns `n` peers, sorted as in a table.
fn peers(n: u32, kind: impl Fn(&mut PeerAnnouncement)) -> Vec<SignedAnnouncement> {
    let mut peers = Vec::with_capacity(n as usize);
    for i in 0..n {
        let mut seed = [0; 32];
        seed[..4].copy_from_slice(&i.to_le_bytes());
        peers.push(sign(&SecretKey::from_bytes(&seed), &kind));
    }
    peers.sort_by_key(|peer| peer.node_id);
    peers
}

fn frame(content: &[u8]) -> Vec<u8> {
    postcard::to_stdvec(content).unwrap()
}

fn whoami() -> Vec<u8> {
    frame(&MetaRequest::Whoami(WhoamiRequest { proof: None }).encode())
}

fn list_peers(max_entries: u32) -> Vec<u8> {
    frame(&MetaRequest::ListPeers(ListPeersRequest { proof: None, max_entries }).encode())
}

/// Sends bytes on a new stream, finishes it, and reads every response.
async fn call(connection: &Connection, bytes: &[u8]) -> Vec<MetaResponse> {
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(bytes).await.unwrap();
    send.finish().unwrap();
    responses(&mut recv).await
}

async fn responses(recv: &mut iroh::endpoint::RecvStream) -> Vec<MetaResponse> {
    let mut responses = Vec::new();
    while let Some(frame) = read_frame(recv, MAX_RESPONSE_LEN).await.unwrap() {
        responses.push(MetaResponse::decode(&frame).unwrap());
    }
    responses
}

#[track_caller]
fn assert_error(responses: &[MetaResponse], code: ErrorCode) {
    let [MetaResponse::Error(error)] = responses else { panic!("{responses:?}") };
    assert_eq!(error.code(), code, "{}", error.message);
}

async fn assert_lives(connection: &Connection) {
    let responses = call(connection, &whoami()).await;
    assert!(matches!(responses[..], [MetaResponse::Whoami(_)]), "{responses:?}");
}

#[tokio::test]
async fn unknown_request_is_unsupported_and_keeps_connection() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        for later in [&[31][..], &[99, 1, 2, 3], &[0xff, 0xff, 0xff, 0xff, 0x0f]] {
            assert_error(&call(&connection, &frame(later)).await, ErrorCode::Unsupported);
        }
        assert_lives(&connection).await;
    })
    .await;
}

#[tokio::test]
async fn invalid_request_is_malformed_and_keeps_connection() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        let behind = [MetaRequest::Whoami(WhoamiRequest { proof: None }).encode(), vec![0]];
        let no_requests = [
            ("nothing", Vec::new()),
            ("an empty frame", frame(&[])),
            ("an option that is neither", frame(&[0, 7])),
            ("bytes behind the request", frame(&behind.concat())),
            ("half a request", frame(&[1, 1, 2, 3])),
            ("half a frame", whoami()[..2].to_vec()),
            ("a length that is none", vec![0xff; 11]),
            ("the longest request", frame(&[0; MAX_REQUEST_LEN])),
        ];
        for (what, bytes) in no_requests {
            println!("{what}");
            assert_error(&call(&connection, &bytes).await, ErrorCode::Malformed);
        }
        assert_lives(&connection).await;
    })
    .await;
}

/// The caller sends only the length prefix, so a server that read on would time out.
#[tokio::test]
async fn oversized_request_is_refused_before_reading() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        for claim in [MAX_REQUEST_LEN as u64 + 1, 16 << 20, u64::MAX] {
            let (mut send, mut recv) = connection.open_bi().await.unwrap();
            send.write_all(&postcard::to_stdvec(&claim).unwrap()).await.unwrap();
            let asked = Instant::now();
            assert_error(&responses(&mut recv).await, ErrorCode::TooLarge);
            assert!(asked.elapsed() < REQUEST_TIMEOUT);
        }
        assert_lives(&connection).await;
    })
    .await;
}

/// The service has no keyring, so a request that decodes gets `Unsupported`.
#[tokio::test]
async fn only_owner_may_send_large_change_secrets() {
    let members = peers(200, short).iter().map(|peer| peer.node_id).collect();
    let change = SecretChange::Exclude(Exclusion::new(&[].into(), &members));
    let request = MetaRequest::from(ChangeSecretsRequest { proof: None, change }).encode();
    assert!(request.len() > MAX_REQUEST_LEN);
    let (endpoint, owner) = (bind_on_loopback().await, bind_on_loopback().await);
    let own = BTreeSet::from([owner.id()]);
    let access = Access::default().beside(AccessList {
        operators: own.clone(),
        own,
        ..AccessList::default()
    });
    let node = Responder { access, ..responder(sign(endpoint.secret_key(), short), Vec::new()) };
    let router = Router::builder(endpoint).accept(META_ALPN, Service::of(node)).spawn();
    let other = bind_on_loopback().await;
    for (caller, code) in [(&owner, ErrorCode::Unsupported), (&other, ErrorCode::TooLarge)] {
        let connection = caller.connect(router.endpoint().addr(), META_ALPN).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        // The server may stop the stream after the length prefix.
        let _ = send.write_all(&frame(&request)).await;
        assert_error(&responses(&mut recv).await, code);
    }
    futures::join!(owner.close(), other.close(), router.endpoint().close());
}

#[tokio::test]
async fn data_after_request_is_ignored() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        let responses = call(&connection, &[whoami(), whoami(), vec![0xff; 100]].concat()).await;
        assert!(matches!(responses[..], [MetaResponse::Whoami(_)]), "{responses:?}");
    })
    .await;
}

#[tokio::test]
async fn slow_request_times_out_alone() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let request = frame(&[0; MAX_REQUEST_LEN]);
        let (started, mut answer) = (Instant::now(), Box::pin(responses(&mut recv)));
        let mut pause = tokio::time::interval(Duration::from_millis(500));
        for byte in request {
            tokio::select! {
                _ = pause.tick() => send.write_all(&[byte]).await.unwrap(),
                answer = &mut answer => {
                    assert_error(&answer, ErrorCode::Malformed);
                    break;
                }
            }
            assert_lives(&connection).await;
            assert!(started.elapsed() < TIMEOUT);
        }
        assert!(started.elapsed() >= REQUEST_TIMEOUT);
    })
    .await;
}

#[tokio::test]
async fn incomplete_requests_do_not_block_others() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        let (request, mut unfinished) = (whoami(), Vec::new());
        for _ in 0..MAX_STREAMS - 1 {
            let (mut send, recv) = connection.open_bi().await.unwrap();
            send.write_all(&request[..1]).await.unwrap();
            unfinished.push((send, recv));
        }
        assert_lives(&connection).await;
        for (send, recv) in &mut unfinished {
            send.write_all(&request[1..]).await.unwrap();
            let responses = responses(recv).await;
            assert!(matches!(responses[..], [MetaResponse::Whoami(_)]), "{responses:?}");
        }
    })
    .await;
}

#[tokio::test]
async fn excess_connection_is_closed_as_busy() {
    let limits = Limits { max_connections: 1, ..Limits::default() };
    close_after(Served::start(Vec::new(), limits).await, async |served| {
        let first = served.connect().await;
        assert_lives(&first).await;
        let second = served.connect().await;
        assert_closed(&second, ErrorCode::Busy.number(), "busy").await;
        assert_lives(&first).await;
        assert_eq!(served.refusals(), [("connection", 1)]);

        first.close(0_u32.into(), b"done");
        let deadline = Instant::now() + TIMEOUT;
        while served.client().whoami(served.addr()).await.is_err() {
            assert!(Instant::now() < deadline, "the slot is freed");
        }
    })
    .await;
}

async fn assert_closed(connection: &Connection, code: u16, reason: &str) {
    let closed = timeout(TIMEOUT, connection.closed()).await;
    let Ok(ConnectionError::ApplicationClosed(close)) = closed else {
        panic!("closed by the server: {closed:?}")
    };
    assert_eq!(close.error_code.into_inner(), u64::from(code));
    assert_eq!(close.reason, reason.as_bytes());
}

#[tokio::test]
async fn connection_limit_applies_per_caller() {
    let limits = Limits { max_per_caller: 2, ..Limits::default() };
    close_after(Served::start(Vec::new(), limits).await, async |served| {
        let first = [served.connect().await, served.connect().await];
        for connection in &first {
            assert_lives(connection).await;
        }
        assert_closed(&served.connect().await, ErrorCode::Busy.number(), "busy").await;
        let other = bind_on_loopback().await;
        let connection = other.connect(served.addr(), META_ALPN).await.unwrap();
        assert_lives(&connection).await;
        other.close().await;
    })
    .await;
}

#[tokio::test]
async fn connection_limit_applies_per_host() {
    let limits = Limits { max_per_host: 1, ..Limits::default() };
    close_after(Served::start(Vec::new(), limits).await, async |served| {
        let first = served.connect().await;
        assert_lives(&first).await;
        let other = bind_on_loopback().await;
        let second = other.connect(served.addr(), META_ALPN).await.unwrap();
        assert_closed(&second, ErrorCode::Busy.number(), "busy").await;
        assert_lives(&first).await;
        other.close().await;
    })
    .await;
}

#[tokio::test]
async fn idle_timeout_spares_active_connection() {
    let limits = Limits { idle: Duration::from_millis(500), ..Limits::default() };
    close_after(Served::start(Vec::new(), limits).await, async |served| {
        let (idle, busy) = (served.connect().await, served.connect().await);
        let (mut send, mut recv) = busy.open_bi().await.unwrap();
        send.write_all(&whoami()[..1]).await.unwrap();
        assert_closed(&idle, 0, "idle").await;
        send.write_all(&whoami()[1..]).await.unwrap();
        assert!(matches!(responses(&mut recv).await[..], [MetaResponse::Whoami(_)]));
        assert_closed(&busy, 0, "idle").await;
    })
    .await;
}

#[tokio::test]
async fn listing_rate_limit_applies_per_caller() {
    close_after(Served::start(peers(3, short), Limits::default()).await, async |served| {
        let connection = served.connect().await;
        let mut n_refused = 0;
        for _ in 0..20 {
            let responses = call(&connection, &list_peers(u32::MAX)).await;
            if matches!(responses[..], [MetaResponse::Error(_)]) {
                assert_error(&responses, ErrorCode::Busy);
                n_refused += 1;
            }
        }
        assert!(n_refused > 0, "twenty listings take less than 15 s");
        assert_eq!(served.refusals(), [("listing", n_refused)]);
        assert_lives(&connection).await;
        let other = bind_on_loopback().await;
        let connection = other.connect(served.addr(), META_ALPN).await.unwrap();
        assert_eq!(listed(&pages(call(&connection, &list_peers(u32::MAX)).await)).len(), 4);
        other.close().await;
    })
    .await;
}

#[tokio::test]
async fn stream_limit_holds() {
    served(Vec::new(), async |served| {
        let connection = served.connect().await;
        assert_lives(&connection).await;
        let mut streams = Vec::new();
        let more = loop {
            match timeout(Duration::from_millis(300), connection.open_bi()).await {
                Ok(stream) => streams.push(stream.unwrap()),
                Err(_) => break streams.len(),
            }
            assert!(streams.len() <= MAX_STREAMS as usize);
            let (send, _) = streams.last_mut().unwrap();
            send.write_all(&whoami()[..1]).await.unwrap();
        };
        println!("{more} streams");
        assert!(more >= MAX_REQUESTS);
    })
    .await;
}

/// 80 concurrent attempts, most of which get a QUIC retry.
#[tokio::test]
async fn callers_are_served_after_address_validation() {
    let limits = Limits { max_connections: 128, ..Limits::default() };
    close_after(Served::start(Vec::new(), limits).await, async |served| {
        let callers = futures::future::join_all((0..10).map(|_| bind_on_loopback())).await;
        let ask_all = callers.iter().flat_map(|caller| (0..8).map(move |_| caller));
        let answers = ask_all.map(|caller| async {
            let connection = caller.connect(served.addr(), META_ALPN).await.unwrap();
            assert_lives(&connection).await;
            connection
        });
        let open = timeout(TIMEOUT, futures::future::join_all(answers)).await.unwrap();
        assert_eq!(open.len(), 80, "more than the unvalidated burst");
        futures::future::join_all(callers.iter().map(Endpoint::close)).await;
    })
    .await;
}

fn pages(responses: Vec<MetaResponse>) -> Vec<PeersPage> {
    let page = |response| match response {
        MetaResponse::Peers(page) => page,
        other => panic!("{other:?}"),
    };
    responses.into_iter().map(page).collect()
}

fn listed(pages: &[PeersPage]) -> Vec<PublicKey> {
    let items = pages.iter().flat_map(PeersPage::items).map(Result::unwrap);
    let entries = items.map(|item| PeerEntry::<UnverifiedAnnouncement>::decode(item).unwrap());
    entries.map(|entry| entry.announcement.claimed().node_id).collect()
}

/// Set in the child process of [`large_table_is_served_in_bounded_memory`], which isolates the
/// measurement from other tests.
const ALONE: &str = "ID_NODE_TEST_ALONE";

#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn large_table_is_served_in_bounded_memory() {
    let name = "rpc::tests::large_table_is_served_in_bounded_memory";
    if std::env::var_os(ALONE).is_some() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        return runtime.block_on(list_100_000());
    }
    let mut alone = Command::new(std::env::current_exe().unwrap());
    let alone =
        alone.args(["--exact", name, "--ignored", "--nocapture"]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&alone.stdout);
    println!("{said}{}", String::from_utf8_lossy(&alone.stderr));
    assert!(alone.status.success() && said.contains("extra peak"));
}

async fn list_100_000() {
    const MIB: u64 = 1 << 20;
    const PROMISED: u64 = 64 * MIB;
    let n_peers = 100_000;
    served(peers(n_peers, long), async |served| {
        let before = memory("VmRSS");
        fs::write("/proc/self/clear_refs", "5").unwrap();
        let started = Instant::now();
        let client = served.client().with_timeout(Duration::from_secs(300));
        let mut entries = Box::pin(client.list_peers(served.addr()));
        let (mut n_entries, mut n_bytes) = (0, 0);
        while let Some(entry) = entries.try_next().await.unwrap() {
            n_entries += 1;
            n_bytes += entry.announcement.bytes().len() as u64;
        }
        let extra = memory("VmHWM").saturating_sub(before);
        println!(
            "{n_entries} entries, {} MiB, in {:?}; extra peak of both sides: {:.1} MiB over {} MiB",
            n_bytes / MIB,
            started.elapsed(),
            extra as f64 / MIB as f64,
            before / MIB,
        );
        assert_eq!(n_entries, n_peers + 1);
        assert!(n_bytes > u64::from(n_peers) * (MAX_SIGNED_LEN as u64 - 100));
        assert!(extra <= PROMISED);
        assert!(extra < n_bytes / 2, "a side holds the whole answer");
    })
    .await;
}

/// Returns a value of `/proc/self/status`, in bytes.
fn memory(what: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(':'));
    let kib = line.unwrap().trim().strip_suffix(" kB").unwrap();
    kib.parse::<u64>().unwrap() * 1024
}
