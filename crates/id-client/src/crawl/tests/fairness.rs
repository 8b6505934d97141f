//! Fairness between honest and hostile introducers.

use std::time::Duration;

use super::*;
use crate::{
    CrawlEvent, StopReason,
    crawl::report::MIN_ASKED_ALONE,
    internals::{Alone, Told},
    memory::Behaviour,
};

/// A network with the hostile seed 0 and the honest seed 1. Honest peers follow from index 2, all
/// listed by 1. The last peers are fabricated: silent, and listed only by 0.
struct World {
    network: MemoryNetwork,
    n_honest: usize,
}

impl World {
    fn new(n_honest: usize, n_made_up: usize) -> Self {
        let (first_honest, first_made_up) = (1, 1 + n_honest);
        let end = first_made_up + n_made_up;
        let lies = (first_made_up..end).map(|i| (0, i));
        let honest = (first_honest..first_made_up)
            .flat_map(|i| (first_honest..first_made_up).map(move |j| (i, j)));
        let network = MemoryNetwork::new(end, lies.chain(honest));
        let silent = |network: MemoryNetwork, i| network.with(i, Behaviour::Silent);
        Self { network: (first_made_up..end).fold(network, silent), n_honest }
    }

    async fn crawl(&self, limits: Limits) -> CrawlReport {
        let report = crawler(&self.network, &[0, 1], limits).start().run().await;
        assert_adds_up(&report);
        report
    }

    fn n_honest_answered(&self, report: &CrawlReport) -> usize {
        let answered = numbers(&self.network, report, |peer| peer.status == PeerStatus::Answered);
        answered.into_iter().filter(|i| (1..=self.n_honest).contains(i)).count()
    }
}

fn limits(max_peers: usize, concurrency: usize) -> Limits {
    Limits { max_peers: n(max_peers), concurrency: n(concurrency), ..unlimited() }
}

#[tokio::test(start_paused = true)]
async fn hostile_seed_does_not_crowd_out_honest_peers() {
    let world = World::new(200, 3000);
    let report = world.crawl(limits(500, 64)).await;
    assert_eq!(world.n_honest_answered(&report), 200);
    assert_eq!(report.summary().known, 500);
    let capped = matches!(report.stopped_by, Some(StopReason::Timeout | StopReason::MaxPeers));
    assert!(capped, "{:?}", report.stopped_by);
}

/// The 1,000 fabricated peers are queued first, and each takes ten seconds to fail.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn dead_peers_do_not_delay_live_ones() {
    for concurrency in [2, 8, 64] {
        let world = World::new(300, 600);
        let crawl = crawler(&world.network, &[0, 1], limits(1000, concurrency));
        let mut crawl = crawl.start();
        let started = tokio::time::Instant::now();
        let mut n_answered = 0;
        while n_answered < 1 + world.n_honest {
            let event = crawl.next().await.expect("the crawl goes on");
            n_answered += usize::from(matches!(event, CrawlEvent::Answered { .. }));
        }
        assert_eq!(started.elapsed(), Duration::ZERO, "{concurrency}");
    }
}

#[tokio::test(start_paused = true)]
async fn deeper_honest_peers_evict_fabricated_ones() {
    // Peer 1 lists 2, and only 2 lists 3 to 52.
    let n_made_up = 400;
    let honest = (3..53).map(|i| (2, i)).chain([(1, 2)]);
    let network = MemoryNetwork::new(53 + n_made_up, honest.chain((53..453).map(|i| (0, i))));
    let network = (53..453).fold(network, |network, i| network.with(i, Behaviour::Silent));
    let report = crawler(&network, &[0, 1], limits(200, 64)).start().run().await;
    let known = known(&network, &report);
    assert!((0..53).all(|i| known.contains(&i)), "{known:?}");
}

#[tokio::test(start_paused = true)]
async fn eviction_is_emitted_and_omitted_from_report() {
    let world = World::new(20, 100);
    // With a concurrency of 1, the hostile seed responds first.
    let mut crawl = crawler(&world.network, &[0, 1], limits(50, 1)).start();
    let mut displaced = BTreeSet::new();
    while let Some(event) = crawl.next().await {
        if let CrawlEvent::Displaced { peer } = event {
            displaced.insert(peer);
        }
    }
    let report = crawl.finish().await;
    assert!(!displaced.is_empty());
    assert!(report.peers.iter().all(|peer| !displaced.contains(&peer.node_id)));
}

#[tokio::test(start_paused = true)]
async fn sole_introducer_outcomes_are_counted() {
    let world = World::new(10, 40);
    let limits = Limits { timeout: Duration::from_secs(60), ..limits(1000, 64) };
    let report = world.crawl(limits).await;
    let told = |i| peer(&world.network, &report, i).told;
    let alone = Alone { known: 40, asked: 40, failed: 40 };
    assert_eq!(told(0), Some(Told { n_peers: 40, alone: Some(alone) }));
    assert!(alone.is_barren());
    // The other nine list each other, and seeds are not counted.
    let honest = Told { n_peers: 9, alone: Some(Alone::default()) };
    assert_eq!((told(1), told(2)), (Some(honest), Some(honest)));
    assert_eq!(told(11), None, "it said nothing");
}

#[tokio::test(start_paused = true)]
async fn aborted_requests_are_not_counted_as_failed() {
    let world = World::new(1, 100);
    // After 5.04 s the first 64 dials have timed out. The others started later, when these freed
    // their slots.
    let report = world.crawl(Limits { timeout: Duration::from_millis(5045), ..unlimited() }).await;
    let alone = peer(&world.network, &report, 0).told.unwrap().alone;
    assert_eq!(alone, Some(Alone { known: 100, asked: 64, failed: 64 }));
}

#[test]
fn is_barren_needs_sample_size_and_failure_rate() {
    let is_barren = |asked, failed| Alone { known: 1000, asked, failed }.is_barren();
    assert!(!is_barren(0, 0) && !is_barren(MIN_ASKED_ALONE - 1, MIN_ASKED_ALONE - 1));
    assert!(is_barren(MIN_ASKED_ALONE, MIN_ASKED_ALONE));
    assert!(!is_barren(16, 15) && is_barren(17, 16) && is_barren(160, 151) && !is_barren(160, 150));
}
