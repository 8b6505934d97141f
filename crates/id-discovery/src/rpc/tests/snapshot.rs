//! `Snapshot`, against the listing that it replaces.

use std::sync::Arc;

use futures::stream::BoxStream;
use id_client::{AskError, CrawlReport, Crawler, Reply, Transport};
use id_core::membership::{Entry, Moment};
use id_proto::{SnapshotItem, SnapshotRequest, Source, StatusReport, TableHashes};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::rpc::synthetic::responder_of;

/// A transport without the options of `Snapshot`, which therefore sends `ListPeers`.
struct Plain(Client);

impl Transport for Plain {
    fn list_peers(
        &self,
        peer: EndpointAddr,
        max: u32,
    ) -> BoxStream<'static, Result<Reply, AskError>> {
        Transport::list_peers(&self.0, peer, max)
    }
}

/// Starts nodes that list each other and `others`. Each has all entries except a few, of which it
/// lacks some and has a newer version of others. Ages are whole hours.
async fn network(rng: &mut StdRng, others: &[[SignedAnnouncement; 2]]) -> Vec<Router> {
    let mut nodes = Vec::new();
    for _ in 0..8 {
        let endpoint = bind_on_loopback().await;
        let addrs: Vec<_> = endpoint.addr().addrs.into_iter().collect();
        nodes.push((sign(endpoint.secret_key(), |it| it.addrs.clone_from(&addrs)), endpoint));
    }
    let serve = |(own, endpoint): &(SignedAnnouncement, Endpoint)| {
        let mut table: Vec<_> =
            nodes.iter().map(|it| it.0.clone()).filter(|it| it != own).collect();
        table.extend(others.iter().filter_map(|versions| match rng.random_range(0..60) {
            0 => None,
            n => Some(versions[usize::from(n == 1)].clone()),
        }));
        table.sort_by_key(|it| it.node_id);
        let entries = table.into_iter().map(|it| {
            let age = Duration::from_secs(3600 * rng.random_range(0..100));
            let introducer = it.node_id;
            Arc::new(Entry::new(
                it,
                Source::Gossip,
                introducer,
                Moment::before(Duration::ZERO, age),
            ))
        });
        let service = Service::of(responder_of(own.clone(), entries.collect()));
        Router::builder(endpoint.clone()).accept(META_ALPN, service).spawn()
    };
    nodes.iter().map(serve).collect()
}

/// Returns all that a report says, except what depends on the order or time of responses.
fn facts(report: &CrawlReport) -> impl PartialEq + std::fmt::Debug {
    let peers = report.peers.iter().map(|it| {
        let age = it.age.filter(|_| report.limits.max_edges > 0).map(|age| age.as_secs() / 3600);
        (
            it.node_id,
            it.announcement.clone(),
            it.depth,
            it.told,
            it.via.len(),
            it.rejected.clone(),
            age,
        )
    });
    let ages = report.graph.ages_secs().into_iter().flatten().map(|secs| secs / 3600);
    (peers.collect::<Vec<_>>(), report.graph.edges().to_vec(), ages.collect::<Vec<_>>())
}

#[tokio::test]
async fn crawl_finds_the_same_with_and_without_held_entries() {
    for seed in 0..6 {
        let mut rng = StdRng::seed_from_u64(seed);
        let version = |seq| peers(70, move |it| it.seq = seq);
        let others: Vec<_> = version(1).into_iter().zip(version(2)).map(Into::into).collect();
        let (nodes, caller) = (network(&mut rng, &others).await, bind_on_loopback().await);
        let limits = id_client::Limits {
            max_edges: if seed % 2 == 0 { 100_000 } else { 0 },
            ..Default::default()
        };
        let crawl = async |crawler: Crawler| {
            let crawler = crawler.address_policy(id_client::AddressPolicy::anything());
            crawler.seeds([nodes[0].endpoint().addr()]).limits(limits.clone()).start().run().await
        };
        let plain = crawl(Crawler::with_transport(Plain(Client::new(caller.clone())))).await;
        let held = crawl(Crawler::builder(caller.clone())).await;
        assert_eq!((plain.summary().answered, held.summary().answered), (8, 8), "seed {seed}");
        assert_eq!(facts(&held), facts(&plain), "seed {seed}");
        caller.close().await;
        futures::future::join_all(nodes.iter().map(|it| it.endpoint().close())).await;
    }
}

/// Returns the preface and the entries of the response to `request`, and its length.
async fn snapshot(
    served: &Served,
    request: SnapshotRequest,
) -> (Vec<PeersPage>, Vec<PeersPage>, usize) {
    let responses =
        call(&served.connect().await, &frame(&MetaRequest::Snapshot(request).encode())).await;
    let len = responses.iter().map(|it| it.encode().len()).sum();
    let mut preface = pages(responses);
    let entries = preface.split_off(preface.iter().position(|it| !it.more).unwrap() + 1);
    (preface, entries, len)
}

#[tokio::test]
async fn equal_table_takes_a_few_bytes_at_any_size() {
    for n_peers in [100, 3000] {
        served(peers(n_peers, short), async |served| {
            let all = served.client().list_peers(served.addr()).map_ok(|it| it.announcement);
            let mut all: Vec<_> = all.try_collect().await.unwrap();
            all.sort_by_key(|it| it.node_id);
            let holding = |held: &[SignedAnnouncement]| {
                let mut request = SnapshotRequest::new(None, 65_536, []);
                request.held = Some(TableHashes::new(held).describe(16));
                request
            };
            let (_, entries, len) = snapshot(served, holding(&all)).await;
            assert!(listed(&entries).is_empty() && len < 200, "{len} bytes for {n_peers}");

            // A caller that lacks one entry gets the part of that entry.
            let digit = |id: &id_proto::iroh_base::PublicKey| id.as_bytes()[0] >> 4;
            let part =
                all.iter().map(|it| it.node_id).filter(|id| digit(id) == digit(&all[0].node_id));
            let (_, entries, _) = snapshot(served, holding(&all[1..])).await;
            assert_eq!(BTreeSet::from_iter(listed(&entries)), part.collect());
        })
        .await;
    }
}

#[tokio::test]
async fn status_describes_the_entries_that_follow() {
    served(peers(300, long), async |served| {
        let mut request = SnapshotRequest::new(None, 65_536, []);
        request.wants_status = true;
        let (preface, entries, _) = snapshot(served, request).await;
        let item = preface[0].items().next().unwrap().unwrap();
        let Ok(SnapshotItem::Status(report)) = SnapshotItem::decode(item) else {
            panic!("no status")
        };
        let ids = listed(&entries);
        assert_eq!(StatusReport::decode(report).unwrap().table_size, 300);
        assert_eq!((ids.len(), ids[0]), (301, served.router.endpoint().id()));
    })
    .await;
}
