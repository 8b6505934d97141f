use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use id_proto::{
    Network, PeerAnnouncement, PeerEntry, ReconcileRequest, SignedAnnouncement, Source,
    iroh_base::{SecretKey, TransportAddr},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::membership::{Entry, Knowledge, Moment, Stats};

const NOW: Duration = Duration::ZERO;

type Versions = BTreeMap<PublicKey, u64>;

fn announcement(seed: u32) -> SignedAnnouncement {
    let key = SecretKey::from_bytes(blake3::hash(&seed.to_le_bytes()).as_bytes());
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: Some(format!("node-{seed}")),
        blob_count: 0,
        timestamp_secs: 1_800_000_000,
        seq: 1_800_000_000_000,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: vec![TransportAddr::Ip(([1, 1, 1, 1], 4433).into())],
        agent: "test".to_owned(),
    };
    SignedAnnouncement::sign(announcement, &key).unwrap()
}

/// Returns a server with `n` entries, its own included, and their versions.
fn server(n: u32) -> (View, Versions) {
    let (own, heard) = (announcement(0), Moment::before(NOW, NOW));
    let entry = |seed| Entry::new(announcement(seed), Source::Gossip, own.node_id, heard);
    let mut entries: Vec<_> = (1..n).map(entry).map(Arc::new).collect();
    entries.sort_by_key(|entry| entry.node_id());
    let all = entries.iter().map(|entry| &entry.announcement).chain([&own]);
    let versions = all.map(|it| (it.node_id, it.seq)).collect();
    let view = View {
        own,
        n_unverified: entries.len(),
        entries,
        neighbours: Vec::new(),
        isolated: false,
        introducers: Vec::new(),
        stats: Stats::default(),
        knowledge: Knowledge::default(),
    };
    (view, versions)
}

#[derive(Debug, Default)]
struct Outcome {
    /// The server's table as the caller has deduced it.
    deduced: Versions,
    n_entries: usize,
    n_bytes: usize,
    requests: Vec<Request>,
}

/// Runs a sync in which `respond` serves the queries, and `server` the whole table.
fn sync_with(
    local: &Versions,
    server: &View,
    mut respond: impl FnMut(&RangeQuery) -> Vec<Vec<u8>>,
) -> Outcome {
    let mut reconciler = Reconciler::new(local.clone().into_iter(), [1; 16]);
    let (local, mut outcome) = (Vec::from_iter(local.clone()), Outcome::default());
    while let Some(request) = reconciler.next_request() {
        let items = match &request {
            Request::Table => server.encoded_entries(IdRange::ALL, NOW).collect(),
            Request::Ranges(query) => {
                let request = ReconcileRequest::new(Some([0; 32]), query);
                assert_eq!(request.query().as_ref(), Ok(query), "a server accepts it");
                outcome.n_bytes += id_proto::MetaRequest::Reconcile(request).encode().len();
                respond(query)
            }
        };
        for item in items {
            outcome.n_bytes += item.len();
            match reconciler.on_item(&item) {
                Item::Summary(matching) => {
                    let same = matching.iter().flat_map(|range| range.select(&local, |it| &it.0));
                    outcome.deduced.extend(same.copied());
                }
                Item::Entry => {
                    let entry = PeerEntry::decode(&item).unwrap();
                    let claimed = entry.announcement.claimed();
                    outcome.deduced.insert(claimed.node_id, claimed.seq);
                    outcome.n_entries += 1;
                }
            }
        }
        outcome.requests.push(request);
    }
    outcome
}

fn sync(local: &Versions, server: &View) -> Outcome {
    sync_with(local, server, |query| server.reconcile(query, NOW).collect())
}

/// Returns `versions` with `n` missing, outdated or additional entries.
fn differing(versions: &Versions, n: usize, rng: &mut StdRng) -> Versions {
    let (ids, mut local) = (Vec::from_iter(versions.keys().copied()), versions.clone());
    for _ in 0..n {
        let id = ids[rng.random_range(..ids.len())];
        match rng.random_range(0..3) {
            0 => local.remove(&id),
            1 => local.insert(id, 1),
            _ => local.insert(SecretKey::from_bytes(&rng.random()).public(), 1),
        };
    }
    local
}

#[test]
fn caller_deduces_the_servers_table() {
    let mut rng = StdRng::seed_from_u64(1);
    for n in [1, 16, 17, 100, 600] {
        let (server, versions) = server(n);
        for n_differences in [0, 1, 5, 50, 1000] {
            let outcome = sync(&differing(&versions, n_differences, &mut rng), &server);
            assert_eq!(outcome.deduced, versions, "{n_differences} differences among {n}");
            assert!(outcome.n_entries <= versions.len(), "no entry is sent twice");
        }
    }
}

#[test]
fn equal_tables_take_one_summary() {
    let (server, versions) = server(300);
    let outcome = sync(&versions, &server);
    assert_eq!((outcome.requests.len(), outcome.n_entries), (1, 0));
    assert!(outcome.n_bytes < 250, "{}", outcome.n_bytes);
}

#[test]
#[ignore = "long"]
fn cost_among_50_000_follows_the_difference() {
    let ((server, versions), mut rng) = (server(50_000), StdRng::seed_from_u64(1));
    for (n_differences, max_bytes) in [(10, 15_000), (1000, 700_000)] {
        let outcome = sync(&differing(&versions, n_differences, &mut rng), &server);
        let (n_bytes, n_requests) = (outcome.n_bytes, outcome.requests.len());
        println!("{n_differences} differences: {n_bytes} bytes in {n_requests} requests");
        assert!(outcome.deduced == versions && n_bytes <= max_bytes, "{n_bytes}");
    }
}

#[test]
fn server_without_summaries_is_asked_for_its_table() {
    let (server, versions) = server(40);
    for response in [vec![], vec![vec![0xff]]] {
        let outcome = sync_with(&versions, &server, |_| response.clone());
        assert!(matches!(outcome.requests[..], [Request::Ranges(_), Request::Table]));
        assert_eq!(outcome.deduced, versions);
    }
}

#[test]
fn lying_server_causes_a_bounded_number_of_requests() {
    let ((server, versions), mut ranges) = (server(40), BTreeSet::new());
    // Each part claims seven entries, so that the caller descends into all of them.
    let lie = [7, 1, 1, 1, 1, 1, 1, 1, 1].repeat(16);
    let outcome = sync_with(&versions, &server, |query| {
        assert!(query.compare.iter().all(|range| ranges.insert(range.bounds().into_inner())));
        vec![lie.clone(); query.compare.len()]
    });
    assert_eq!(outcome.requests.len(), MAX_QUERIES as usize + 1);
    assert_eq!(outcome.requests.last(), Some(&Request::Table));
}
