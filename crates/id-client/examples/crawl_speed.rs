//! Measures request throughput in one of several modes. `cargo xtask bench crawl` runs it against a
//! farm of peers.
//!
//! Reads the peers to call, or a crawl's seeds, from stdin as `id@addr` lines. Prints one line of
//! JSON.

use std::{
    env,
    io::{Read, stdin},
    net::SocketAddr,
    num::NonZeroUsize,
    process::exit,
    slice,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use id_client::{
    AskError, Client, CrawlEvent, Crawler, Depth, Endpoints, Limits, Reply, Summary, Transport,
    crypto_provider,
    id_proto::{MetaRequest, Network, PeerRef, WhoamiRequest, version::META_ALPN},
    transport_config,
};
use iroh::{
    Endpoint, EndpointAddr, RelayMode, SecretKey,
    endpoint::{
        self, ConnectOptions, Connection, ConnectionStats, PortmapperConfig, QuicTransportConfig,
        presets,
    },
};
use irpc_iroh::IrohRemoteConnection;
use tokio::time::sleep;

/// Most peers of a crawl here: more than any farm has.
const MAX_PEERS: NonZeroUsize = NonZeroUsize::new(1 << 20).unwrap();
/// The crawl's timeout.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The initial concurrency of `auto`, as in `id-cli peers`.
const FIRST_CONCURRENCY: usize = 64;
const MAX_CONCURRENCY: NonZeroUsize = NonZeroUsize::new(256).unwrap();

/// Enough session tickets for two per peer; iroh counts eight for each.
const MAX_TICKETS: usize = 8 * 4096;

/// Duration of the signature benchmark.
const CHECKING: Duration = Duration::from_secs(3);

/// Upper bound for closing a connection on one machine.
const LAST_PACKETS: Duration = Duration::from_millis(50);

const USAGE: &str =
    "usage: crawl_speed stock|bare|crawl|one-endpoint|again|per-query CONCURRENCY [MAX_DEPTH] < PEERS
       crawl_speed crawl auto [MAX_DEPTH] < PEERS
       crawl_speed question < PEERS
       crawl_speed signatures THREADS";

/// The result of a run.
struct Outcome {
    known: usize,
    asked: usize,
    answered: usize,
    /// The time of the last response.
    last_answer: Duration,
    took: Duration,
}

#[tokio::main]
async fn main() {
    let args: Vec<_> = env::args().skip(1).collect();
    let number = |n: usize| args.get(n).and_then(|arg| arg.parse::<usize>().ok());
    let is_auto = args.get(1).is_some_and(|arg| arg == "auto");
    let first = if is_auto { Some(FIRST_CONCURRENCY) } else { number(1) };
    let concurrency = first.or(Some(1)).and_then(NonZeroUsize::new);
    let (Some(way), Some(concurrency)) = (args.first(), concurrency) else {
        eprintln!("{USAGE}");
        exit(2);
    };
    if way == "question" {
        return println!("{}", question(peers()).await);
    }
    if way == "signatures" {
        return println!("{}", signatures(concurrency.get()));
    }
    let peers = peers();
    let max_depth = number(2).map_or(Depth::Unlimited, |depth| Depth::Hops(depth as u32));
    let limits = Limits {
        max_depth,
        max_peers: MAX_PEERS,
        concurrency,
        timeout: TIMEOUT,
        ..Limits::default()
    };
    let outcome = match way.as_str() {
        "stock" => {
            let endpoint = stock_builder(bind_addr(&peers)).bind().await.expect("a socket");
            bare(endpoint, peers, concurrency.get(), QuicTransportConfig::default()).await
        }
        "bare" => bare(bind(&peers).await, peers, concurrency.get(), transport_config()).await,
        "crawl" => {
            let at = bind_addr(&peers);
            let bind = move || builder(at).bind();
            let endpoints = Endpoints::new(bind().await.expect("a socket"), bind);
            let most = if is_auto { MAX_CONCURRENCY } else { concurrency };
            let crawler = Crawler::in_turns(Arc::new(endpoints)).max_concurrency(most);
            crawled(crawler, peers, limits).await
        }
        "one-endpoint" => {
            let endpoint = bind(&peers).await;
            crawled(Crawler::builder(endpoint), peers, limits).await
        }
        // The second crawl of the same peers.
        "again" => {
            let builder = builder(bind_addr(&peers)).max_tls_tickets(MAX_TICKETS);
            let endpoint = builder.bind().await.expect("a socket");
            let crawler = || Crawler::builder(endpoint.clone());
            crawled(crawler(), peers.clone(), limits.clone()).await;
            crawled(crawler(), peers, limits).await
        }
        "per-query" => crawled(Crawler::with_transport(PerQuery), peers, limits).await,
        _ => {
            eprintln!("{USAGE}");
            exit(2);
        }
    };
    println!("{}", outcome.to_json());
}

fn peers() -> Vec<EndpointAddr> {
    let mut text = String::new();
    stdin().read_to_string(&mut text).expect("stdin is text");
    let peers = text.lines().map(|line| line.parse::<PeerRef>().expect("a line is a peer"));
    peers.flat_map(|peer| peer.addrs().to_vec()).collect()
}

/// Returns a loopback address if the peers are on loopback.
fn bind_addr(peers: &[EndpointAddr]) -> &'static str {
    let mut ips = peers.iter().flat_map(EndpointAddr::ip_addrs).map(SocketAddr::ip);
    if ips.all(|ip| ip.is_loopback()) { "127.0.0.1:0" } else { "0.0.0.0:0" }
}

async fn bind(peers: &[EndpointAddr]) -> Endpoint {
    builder(bind_addr(peers)).bind().await.expect("a socket")
}

fn builder(at: &str) -> endpoint::Builder {
    stock_builder(at).crypto_provider(crypto_provider())
}

/// Returns a builder with iroh's defaults, without its background services.
fn stock_builder(at: &str) -> endpoint::Builder {
    let builder = Endpoint::builder(presets::Minimal)
        .portmapper_config(PortmapperConfig::Disabled)
        .relay_mode(RelayMode::Disabled)
        .clear_ip_transports();
    builder.bind_addr(at).expect("an address")
}

/// Connects to each of `peers` and makes one unary call, without verifying or storing anything. No
/// crawler can be faster.
async fn bare(
    endpoint: Endpoint,
    peers: Vec<EndpointAddr>,
    concurrency: usize,
    transport: QuicTransportConfig,
) -> Outcome {
    let (asked, started) = (peers.len(), Instant::now());
    let calls = stream::iter(peers)
        .map(|peer| call(endpoint.clone(), peer, transport.clone()).map(|ended| ended.map(drop)));
    let ended = calls.buffer_unordered(concurrency).collect::<Vec<_>>().await;
    let answered = ended.into_iter().flatten().count();
    let took = started.elapsed();
    Outcome { known: asked, asked, answered, last_answer: took, took }
}

/// Makes one call, and closes the connection.
async fn call(
    endpoint: Endpoint,
    peer: EndpointAddr,
    transport: QuicTransportConfig,
) -> Option<Connection> {
    let proof = Some(Network::public().prove(&endpoint.id(), &peer.id));
    let options = ConnectOptions::new().with_transport_config(transport);
    let connecting = endpoint.connect_with_opts(peer, META_ALPN, options).await.ok()?;
    let connection = connecting.await.ok()?;
    let remote = IrohRemoteConnection::new(connection.clone());
    let client = irpc::Client::<MetaRequest>::boxed(remote);
    client.rpc(WhoamiRequest { proof }).await.ok()?;
    connection.close(0_u32.into(), b"done");
    Some(connection)
}

/// Measures a request's traffic in both directions, as the median over all peers.
async fn question(peers: Vec<EndpointAddr>) -> String {
    let endpoint = bind(&peers).await;
    let mut costs = Vec::new();
    for peer in peers {
        let connection = call(endpoint.clone(), peer, transport_config()).await;
        let connection = connection.expect("all of them answer");
        // Wait for the last packets.
        sleep(LAST_PACKETS).await;
        let ConnectionStats { udp_tx, udp_rx, .. } = connection.stats();
        costs.push((udp_tx.bytes + udp_rx.bytes, udp_tx.datagrams + udp_rx.datagrams));
    }
    let median = |mut of: Vec<u64>| {
        of.sort_unstable();
        of[of.len() / 2]
    };
    let (bytes, packets) = costs.into_iter().unzip();
    format!(r#"{{"bytes":{},"packets":{}}}"#, median(bytes), median(packets))
}

async fn crawled(crawler: Crawler, seeds: Vec<EndpointAddr>, limits: Limits) -> Outcome {
    let crawl = crawler.seeds(seeds).limits(limits);
    let started = Instant::now();
    let (mut crawl, mut last_answer) = (crawl.start(), Duration::ZERO);
    while let Some(event) = crawl.next().await {
        if let CrawlEvent::Answered { .. } = event {
            last_answer = started.elapsed();
        }
    }
    let report = crawl.finish().await;
    let took = started.elapsed();
    let Summary { known, asked, answered, .. } = report.summary();
    Outcome { known, asked, answered, last_answer, took }
}

/// Measures strict signature verifications a second on `n_threads`. Each key is decompressed anew,
/// as for an announcement.
fn signatures(n_threads: usize) -> f64 {
    let key = SecretKey::from_bytes(&[7; 32]);
    let signed: Vec<_> = (0..512_u32).map(|n| [n.to_le_bytes(); 50].concat()).collect();
    let signed: Vec<_> = signed.into_iter().map(|bytes| (key.sign(&bytes), bytes)).collect();
    let author = key.public();
    let check = || {
        let started = Instant::now();
        let turns = signed.iter().cycle().take_while(|_| started.elapsed() < CHECKING);
        turns.filter(|(signature, bytes)| author.verify(bytes, signature).is_ok()).count()
    };
    let n_checked: usize = thread::scope(|scope| {
        let threads: Vec<_> = (0..n_threads).map(|_| scope.spawn(check)).collect();
        threads.into_iter().map(|thread| thread.join().expect("it only counts")).sum()
    });
    n_checked as f64 / CHECKING.as_secs_f64()
}

/// A transport that binds an endpoint for each request, as the first crawlers for iroh did.
struct PerQuery;

impl Transport for PerQuery {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max_entries: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        let replies = async move {
            let endpoint = bind(slice::from_ref(&peer)).await;
            let answer: Vec<_> =
                Transport::list_peers(&Client::new(endpoint.clone()), peer, max_entries)
                    .collect()
                    .await;
            endpoint.close().await;
            stream::iter(answer)
        };
        stream::once(replies).flatten().boxed()
    }
}

impl Outcome {
    fn to_json(&self) -> String {
        let Self { known, asked, answered, .. } = self;
        let (secs, last) = (self.took.as_secs_f64(), self.last_answer.as_secs_f64());
        let (peak, cpu) = (peak_rss_kib().unwrap_or_default(), cpu_secs().unwrap_or_default());
        format!(
            r#"{{"known":{known},"asked":{asked},"answered":{answered},"secs":{secs},"last_answer_secs":{last},"peak_rss_kib":{peak},"cpu_secs":{cpu}}}"#
        )
    }
}

/// Returns this process's peak resident set, or `None` without procfs.
fn peak_rss_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().trim_end_matches("kB").trim().parse().ok()
}

/// Returns the CPU time of this process's live threads, or `None` without procfs.
fn cpu_secs() -> Option<f64> {
    let mut nanos = 0;
    for thread in std::fs::read_dir("/proc/self/task").ok()? {
        let times = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        nanos += times.split(' ').next()?.parse::<u64>().ok()?;
    }
    Some(Duration::from_nanos(nanos).as_secs_f64())
}
