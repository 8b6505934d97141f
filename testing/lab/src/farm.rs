//! A farm of peers: thousands of `id/meta/1` servers in one process, for crawlers to be measured with.
//!
//! Each has its own key and, because iroh knows no other way, its own endpoint. What they say is signed and true
//! to the protocol; only who knows whom is made up.

use std::{
    io::{BufRead, stdin},
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    ops::Range,
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use id_client::{crypto_provider, transport_config};
use id_proto::{
    About, ErrorCode, MetaRequest, MetaResponse, Network, PeerAnnouncement, PeerEntry, PeersPage,
    SignedAnnouncement, SnapshotItem, SnapshotRequest, Source, StatusReport, WhoamiResponse,
    iroh_base::{SecretKey, TransportAddr},
    version::META_ALPN,
};
use iroh::{
    Endpoint, RelayMode,
    endpoint::{PortmapperConfig, presets},
};
use irpc::channel::{SendError, mpsc};
use irpc_iroh::IncomingRemoteConnection;
use sha2::{Digest, Sha256};
use tokio::task::JoinSet;

/// Sockets that those who don't answer share: whoever dials them hears nothing at all.
const N_SILENT_SOCKETS: usize = 16;
/// How often a peer promises to announce itself, in seconds: so rarely that nothing gets old while it is
/// measured.
const INTERVAL_SECS: u32 = 86_400;

type Message = <MetaRequest as irpc::Service>::Message;

/// What stands in the farm.
#[derive(Debug, Args)]
pub(crate) struct Farm {
    /// Peers that answer
    #[arg(long, default_value_t = 100)]
    peers: usize,
    /// Peers that don't: nothing comes back from where they are
    #[arg(long, default_value_t = 0)]
    silent: usize,
    /// How many of these each one that answers names
    #[arg(long, default_value_t = 16)]
    named: usize,
    /// How many peers that don't answer it names besides, and nobody else does
    #[arg(long, default_value_t = 0)]
    alone: usize,
    /// They accept connections as iroh does by default
    #[arg(long)]
    stock: bool,
    /// Where they listen
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST)]
    bind: Ipv4Addr,
    /// How many processes share the farm: each peer has a socket or two, and a process may open only so many.
    /// Each says `bound` when its own peers are, and reads from stdin where all are, in the order of the parts
    #[arg(long, default_value_t = 1)]
    parts: usize,
    /// Which of these processes this is
    #[arg(long, default_value_t = 0)]
    part: usize,
    /// When all peers announced themselves, in unix milliseconds [default: now]. Parts that don't say the same of a peer
    /// give a crawl more to check
    #[arg(long)]
    announced_at: Option<u64>,
}

impl Farm {
    /// Says where those are who answer, `id@addr` a line, then `ready`; and answers until it is killed.
    pub(crate) async fn run(self) -> Result<()> {
        let silent = silent_sockets(self.bind)?;
        let mut endpoints = Vec::new();
        for n in self.own() {
            endpoints.push(bind(key("answers", n), (self.bind, 0).into(), self.stock).await?);
        }
        let mut places: Vec<_> = endpoints.iter().map(bound).collect::<Result<_>>()?;
        for (endpoint, place) in endpoints.iter().zip(&places) {
            println!("{}@{place}", endpoint.id());
        }
        if self.parts > 1 {
            println!("bound");
            places = read_places(stdin().lock(), self.peers)?;
        }
        let everybody = self.everybody(&places, &silent)?;
        let mut serving = JoinSet::new();
        for (n, endpoint) in self.own().zip(endpoints) {
            let table = Arc::new(self.table(n, &everybody, &silent)?);
            serving.spawn(serve(endpoint, table, self.stock));
        }
        println!("ready");
        while serving.join_next().await.is_some() {}
        drop(silent);
        Ok(())
    }

    /// The numbers of the peers of this part.
    fn own(&self) -> Range<usize> {
        let first = |part| self.peers * part / self.parts;
        first(self.part)..first(self.part + 1)
    }

    /// What each says that may be named: first those who answer.
    fn everybody(
        &self,
        places: &[SocketAddr],
        silent: &[Silent],
    ) -> Result<Vec<SignedAnnouncement>> {
        let when = self.when()?;
        let answering = places.iter().enumerate();
        let answering = answering.map(|(n, at)| announce(&key("answers", n), *at, when));
        let others = (0..self.silent).map(|n| announce(&key("silent", n), place(silent, n), when));
        answering.chain(others).collect()
    }

    fn when(&self) -> Result<Duration> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        Ok(self.announced_at.map_or(now, Duration::from_millis))
    }

    /// Whom the peer number `n` names: the next one that answers, so that all are found, others by a
    /// hash, and those that it names alone.
    fn table(
        &self,
        n: usize,
        everybody: &[SignedAnnouncement],
        silent: &[Silent],
    ) -> Result<Table> {
        let mut named = vec![n, (n + 1) % self.peers];
        for i in 0..self.named.saturating_sub(1) {
            let hash = Sha256::digest(format!("named {n} {i}"));
            let hash = u64::from_le_bytes(hash[..8].try_into().expect("eight of 32 bytes"));
            named.push((hash % everybody.len() as u64) as usize);
        }
        named[1..].sort_unstable();
        named.dedup();
        let mut seen = std::collections::BTreeSet::new();
        named.retain(|one| seen.insert(*one));
        let mut entries: Vec<_> = named.iter().map(|one| everybody[*one].clone()).collect();
        let when = self.when()?;
        for i in 0..self.alone {
            let i = n * self.alone + i;
            entries.push(announce(&key("alone", i), place(silent, i), when)?);
        }
        Ok(Table::of(entries))
    }
}

/// A socket that nobody reads.
#[derive(Debug)]
struct Silent {
    addr: SocketAddr,
    _socket: UdpSocket,
}

fn silent_sockets(at: Ipv4Addr) -> Result<Vec<Silent>> {
    let bind = |_| {
        let socket = UdpSocket::bind((at, 0))?;
        Ok(Silent { addr: socket.local_addr()?, _socket: socket })
    };
    (0..N_SILENT_SOCKETS).map(bind).collect()
}

fn place(silent: &[Silent], n: usize) -> SocketAddr {
    silent[n % silent.len()].addr
}

fn key(what: &str, n: usize) -> SecretKey {
    SecretKey::from_bytes(&Sha256::digest(format!("farm {what} {n}")).into())
}

/// Where the peers of all parts are, `id@addr` a line.
fn read_places(lines: impl BufRead, n: usize) -> Result<Vec<SocketAddr>> {
    let place = |line: std::io::Result<String>| {
        let line = line?;
        let (_, addr) = line.split_once('@').context("a line is `id@addr`")?;
        Ok(addr.parse()?)
    };
    let places: Vec<_> = lines.lines().take(n).map(place).collect::<Result<_>>()?;
    ensure!(places.len() == n, "{} places of {n}", places.len());
    Ok(places)
}

pub(crate) async fn bind(key: SecretKey, at: SocketAddr, is_stock: bool) -> Result<Endpoint> {
    let mut builder = Endpoint::builder(presets::Minimal);
    if !is_stock {
        builder = builder.crypto_provider(crypto_provider());
    }
    let builder = builder
        .secret_key(key)
        .portmapper_config(PortmapperConfig::Disabled)
        .relay_mode(RelayMode::Disabled)
        .clear_ip_transports()
        .alpns(vec![META_ALPN.to_vec()]);
    Ok(builder.bind_addr(at)?.bind().await?)
}

fn bound(endpoint: &Endpoint) -> Result<SocketAddr> {
    endpoint.bound_sockets().first().copied().context("an endpoint without a socket")
}

/// The announcement of whoever has `key`, is at `at`, and said so at the unix time `when`.
fn announce(key: &SecretKey, at: SocketAddr, when: Duration) -> Result<SignedAnnouncement> {
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: when.as_secs(),
        seq: when.as_millis() as u64,
        network_tag: Network::public().tag(),
        interval_secs: INTERVAL_SECS,
        addrs: vec![TransportAddr::Ip(at)],
        agent: "farm".to_owned(),
    };
    Ok(SignedAnnouncement::sign(announcement, key)?)
}

/// What a peer answers with.
#[derive(Debug)]
struct Table {
    about: MetaResponse,
    status: StatusReport,
    pages: Vec<MetaResponse>,
}

impl Table {
    /// Of these, the first of whom is the peer itself.
    fn of(entries: Vec<SignedAnnouncement>) -> Self {
        let own = &entries[0];
        let about = About {
            node_id: own.statement().node_id,
            agent: "farm".to_owned(),
            network_tag: own.statement().network_tag,
            features: Vec::new(),
            table_size: entries.len() as u64 - 1,
            announcement: own.clone(),
        };
        let status = StatusReport {
            uptime_secs: 0,
            table_size: about.table_size,
            neighbours: Vec::new(),
            isolated: false,
            channels: Vec::new(),
            counters: Vec::new(),
        };
        let about = WhoamiResponse { protocol_versions: vec![1, 14], about: Some(about.encode()) };
        Self { about: MetaResponse::Whoami(about), status, pages: pages(&entries) }
    }

    async fn send(&self, to: &mpsc::Sender<MetaResponse>) -> Result<(), SendError> {
        for page in &self.pages {
            to.send(page.clone()).await?;
        }
        Ok(())
    }

    /// Unlike a node, it ignores `held` and sends all entries. No two tables of a farm are alike, so
    /// a crawl rarely holds a whole part of one.
    async fn send_snapshot(
        &self,
        request: &SnapshotRequest,
        to: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let mut preface = PeersPage::default();
        if request.wants_status {
            let status = SnapshotItem::Status(&self.status.encode()).encode();
            assert!(preface.push(&status), "a status fits into a page");
        }
        to.send(MetaResponse::Peers(preface)).await?;
        self.send(to).await
    }
}

fn pages(entries: &[SignedAnnouncement]) -> Vec<MetaResponse> {
    let mut pages = Vec::new();
    let mut page = PeersPage::default();
    for (n, announcement) in entries.iter().enumerate() {
        let item = PeerEntry {
            announcement: announcement.clone(),
            age: Duration::ZERO,
            source: if n == 0 { Source::Own } else { Source::Gossip },
            verified_age: None,
        };
        let item = item.encode();
        if !page.push(&item) {
            page.more = true;
            pages.push(std::mem::take(&mut page));
            assert!(page.push(&item), "an entry fits into a page");
        }
    }
    pages.push(page);
    pages.into_iter().map(MetaResponse::Peers).collect()
}

/// Like a node of ours, unless it `is_stock`: only what lasts is given more than a question needs.
async fn serve(endpoint: Endpoint, table: Arc<Table>, is_stock: bool) {
    let brief = endpoint.create_server_config_builder(vec![META_ALPN.to_vec()]);
    let brief = Arc::new(brief.set_transport_config(transport_config()).build());
    while let Some(incoming) = endpoint.accept().await {
        let (table, brief) = (table.clone(), brief.clone());
        tokio::spawn(async move {
            if is_stock {
                if let Ok(connection) = incoming.await {
                    answer(&connection, &table).await;
                    connection.closed().await;
                }
            } else if let Ok(accepting) = incoming.accept_with(brief) {
                let connection = accepting.into_0rtt();
                answer(&connection, &table).await;
                connection.closed().await;
            }
        });
    }
}

/// Answers until the caller hangs up.
async fn answer(connection: &impl IncomingRemoteConnection, table: &Table) {
    let refusal = || MetaResponse::error(ErrorCode::Unsupported, "a farm doesn't know");
    while let Ok(Some(message)) = irpc_iroh::read_request::<MetaRequest>(connection).await {
        // Whoever doesn't wait for the answer misses it.
        let _ = match message {
            Message::Whoami(request) => request.tx.send(table.about.clone()).await,
            Message::ListPeers(request) => table.send(&request.tx).await,
            Message::Snapshot(request) => table.send_snapshot(&request.inner, &request.tx).await,
            other => other.refuse(refusal()).await,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use id_client::Crawler;

    use super::*;

    const HERE: Ipv4Addr = Ipv4Addr::LOCALHOST;
    const NOON: Duration = Duration::from_secs(1_800_000_000);

    fn farm() -> Farm {
        Farm {
            peers: 20,
            silent: 5,
            named: 6,
            alone: 3,
            stock: false,
            bind: HERE,
            parts: 1,
            part: 0,
            announced_at: None,
        }
    }

    fn named(table: &Table) -> Vec<[u8; 32]> {
        let pages = table.pages.iter().map(|page| match page {
            MetaResponse::Peers(page) => page,
            other => panic!("{other:?}"),
        });
        let items: Vec<_> = pages.flat_map(PeersPage::items).map(Result::unwrap).collect();
        let decode = |item: &&[u8]| PeerEntry::decode(item).unwrap().verify().unwrap();
        items.iter().map(|item| *decode(item).announcement.node_id.as_bytes()).collect()
    }

    #[test]
    fn everybody_is_found_and_nobody_is_named_twice() {
        let (farm, silent) = (farm(), silent_sockets(HERE).unwrap());
        let everybody: Vec<_> =
            (0..25).map(|n| announce(&key("any", n), place(&silent, n), NOON).unwrap()).collect();
        let mut found = BTreeSet::new();
        for n in 0..farm.peers {
            let table = farm.table(n, &everybody, &silent).unwrap();
            let ids = named(&table);
            assert_eq!(&ids[0], everybody[n].node_id.as_bytes(), "itself first");
            assert!(ids.contains(everybody[(n + 1) % 20].node_id.as_bytes()));
            assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len());
            found.extend(ids);
        }
        assert!((20 + 60..=25 + 60).contains(&found.len()), "{}", found.len());
    }

    #[test]
    fn parts_are_told_where_all_are_and_have_each_peer_once() {
        let parts = (0..3).map(|part| Farm { parts: 3, part, ..farm() });
        assert_eq!(parts.flat_map(|part| part.own()).collect::<Vec<_>>(), Vec::from_iter(0..20));
        let places = [SocketAddr::from((HERE, 1)); 20];
        let said = |part| {
            let farm = Farm { parts: 3, part, silent: 0, announced_at: Some(1), ..farm() };
            farm.everybody(&places, &[]).unwrap()
        };
        assert_eq!(said(0), said(2), "all parts say the same of a peer");
        let lines = "a@127.0.0.1:1\nb@127.0.0.1:2\nc@127.0.0.1:3\n";
        let ports = |places: Vec<SocketAddr>| places.iter().map(SocketAddr::port).collect();
        let read =
            |n| read_places(lines.as_bytes(), n).map(ports).map_err(|error| error.to_string());
        assert_eq!(read(2), Ok(vec![1, 2]));
        assert_eq!(read(4), Err("3 places of 4".to_owned()));
        assert!(read_places("127.0.0.1:1\n".as_bytes(), 1).is_err());
    }

    #[tokio::test]
    async fn a_peer_of_the_farm_says_who_it_is_and_whom_it_names() {
        let farm = Farm { peers: 1, silent: 0, named: 1, alone: 500, ..farm() };
        let silent = silent_sockets(HERE).unwrap();
        let server = bind(key("answers", 0), (HERE, 0).into(), false).await.unwrap();
        let everybody = farm.everybody(&[bound(&server).unwrap()], &silent).unwrap();
        let table = farm.table(0, &everybody, &silent).unwrap();
        assert!(table.pages.len() > 1, "more than a page");
        assert_eq!(named(&table).len(), 501);
        let addr = server.addr();
        let serving = tokio::spawn(serve(server, Arc::new(table), false));
        let caller = bind(key("caller", 0), (HERE, 0).into(), false).await.unwrap();
        let connection = caller.connect(addr, META_ALPN).await.unwrap();
        let client =
            irpc::Client::<MetaRequest>::boxed(irpc_iroh::IrohRemoteConnection::new(connection));
        let answer = client.rpc(id_proto::WhoamiRequest { proof: None }).await.unwrap();
        assert!(matches!(answer, MetaResponse::Whoami(_)), "{answer:?}");
        caller.close().await;
        serving.abort();
    }

    /// Otherwise the benchmarks would measure the second dial with which a crawl falls back.
    #[tokio::test]
    async fn a_crawl_needs_only_one_connection_to_a_peer() {
        let farm = Farm { peers: 1, silent: 0, named: 1, alone: 0, ..farm() };
        let server = bind(key("answers", 0), (HERE, 0).into(), false).await.unwrap();
        let everybody = farm.everybody(&[bound(&server).unwrap()], &[]).unwrap();
        let table = farm.table(0, &everybody, &[]).unwrap();
        let caller = bind(key("caller", 0), (HERE, 0).into(), false).await.unwrap();
        let mut crawler = Crawler::builder(caller.clone()).seeds([server.addr()]);
        crawler.continue_from(None, &id_client::internals::Wait::new(Duration::MAX)).await;
        let crawl = crawler.start();
        let listener = server.clone();
        let serving = tokio::spawn(async move {
            let connection = listener.accept().await.unwrap().await.unwrap();
            answer(&connection, &table).await;
        });
        assert_eq!(crawl.run().await.summary().answered, 1);
        caller.close().await;
        serving.abort();
    }
}
