//! Limits and timeouts of a crawl.

use std::time::Duration;

use tokio::time::Instant;

use super::*;
use crate::{
    CrawlEvent, FailKind, StopReason,
    crawl::limits::MAX_PARKED,
    memory::{Behaviour, Lie},
};

/// Allowance for a busy machine in real-time tests.
const BUSY: Duration = Duration::from_secs(10);

fn max_peers(max: usize) -> Limits {
    Limits { max_peers: n(max), ..unlimited() }
}

fn seconds(timeout: u64, ask_timeout: u64) -> Limits {
    let (timeout, ask_timeout) = (Duration::from_secs(timeout), Duration::from_secs(ask_timeout));
    Limits { timeout, ask_timeout, ..unlimited() }
}

fn failed_by(peer: &CrawledPeer) -> Option<FailKind> {
    peer.error.as_ref().map(|it| it.kind)
}

#[tokio::test]
async fn max_peers_is_exact_and_reported() {
    for network in [MemoryNetwork::star(50), MemoryNetwork::line(50), MemoryNetwork::ring(11)] {
        let report = crawl(&network, max_peers(10)).await;
        assert_eq!(report.summary().known, 10);
        assert_eq!(report.stopped_by, Some(StopReason::MaxPeers));
    }
}

#[tokio::test]
async fn network_at_max_peers_is_complete() {
    for network in [MemoryNetwork::star(10), MemoryNetwork::line(10), MemoryNetwork::ring(10)] {
        let report = crawl(&network, max_peers(10)).await;
        assert_eq!(report.summary().answered, 10);
        assert!(report.is_complete());
    }
}

#[tokio::test]
async fn forged_peer_does_not_trip_max_peers() {
    let network = MemoryNetwork::star(10);
    let network = Lie::ALL.iter().fold(network, |network, lie| network.with_lie(0, *lie));
    let report = crawl(&network, max_peers(10)).await;
    assert!(report.is_complete(), "{:?}", report.stopped_by);
}

#[tokio::test]
async fn known_peers_are_queried_at_max_peers() {
    let network = MemoryNetwork::star(50).with(1, Behaviour::Refuses);
    let report = crawler(&network, &[1, 2, 0], max_peers(10)).start().run().await;
    assert_adds_up(&report);
    assert_eq!(report.stopped_by, Some(StopReason::MaxPeers));
    let summary = report.summary();
    assert_eq!((summary.answered, summary.failed, summary.not_asked), (9, 1, 0));
}

#[tokio::test]
async fn too_many_seeds_stop_crawl() {
    let network = MemoryNetwork::line(5);
    let mut crawl = crawler(&network, &[0, 1, 2], max_peers(2)).start();
    let event = crawl.next().await;
    assert!(matches!(event, Some(CrawlEvent::LimitHit(StopReason::MaxPeers))), "{event:?}");
    let report = crawl.run().await;
    assert_eq!((report.summary().known, report.summary().asked), (2, 0));
}

#[tokio::test]
async fn limit_hit_is_last_event() {
    let network = MemoryNetwork::star(50);
    let mut crawl = crawler(&network, &[0], max_peers(10)).start();
    let mut last = None;
    while let Some(event) = crawl.next().await {
        last = Some(event);
    }
    assert!(matches!(last, Some(CrawlEvent::LimitHit(StopReason::MaxPeers))), "{last:?}");
}

/// Returns a star whose 200 outer peers are unreachable.
fn silent_star() -> MemoryNetwork {
    (1..=200).fold(MemoryNetwork::star(201), |network, i| network.with(i, Behaviour::Silent))
}

#[tokio::test(start_paused = true)]
async fn silent_peers_do_not_delay_crawl_timeout() {
    let network = silent_star();
    let report = crawl(&network, seconds(3, 10)).await;
    assert_eq!(report.duration.as_secs_f32().round(), 3.0);
    assert_eq!(report.stopped_by, Some(StopReason::Timeout));
    let summary = report.summary();
    assert_eq!((summary.known, summary.answered, summary.failed), (201, 1, 200));
    let failures: Vec<_> = report.peers.iter().filter_map(failed_by).collect();
    assert!(failures.iter().all(|kind| *kind == FailKind::Timeout));
    assert_eq!(network.n_being_asked(), 0);
}

#[tokio::test]
async fn crawl_timeout_holds_on_real_clock() {
    let limits = Limits { concurrency: n(1000), ..seconds(3, 10) };
    let limits = Limits { timeout: Duration::from_millis(300), ..limits };
    // As seeds, the peers are dialled without any work that a busy processor could delay.
    let crawler = crawler(&silent_star(), &Vec::from_iter(1..=200), limits);
    let started = Instant::now();
    let report = crawler.start().run().await;
    let took = started.elapsed();
    assert!(took >= Duration::from_millis(300) && took < BUSY, "{took:?}");
    assert_eq!(report.summary().failed, 200);
}

/// 40 % of the peers are dead. Each dial runs to its timeout.
#[tokio::test(start_paused = true)]
async fn unreachable_peers_do_not_block_others() {
    let network = MemoryNetwork::star(2000);
    let is_gone = |i: &usize| i % 5 < 2 && *i > 0;
    let gone = (0..2000).filter(is_gone);
    let network = gone.fold(network, |network, i| network.with(i, Behaviour::Silent));
    let limits = Limits { max_peers: n(2000), ..unlimited() };
    let mut crawl = crawler(&network, &[0], limits.clone()).start();
    let started = tokio::time::Instant::now();
    let (mut n_answered, mut last_answer) = (0, Duration::ZERO);
    while let Some(event) = crawl.next().await {
        if let CrawlEvent::Answered { .. } = event {
            (n_answered, last_answer) = (n_answered + 1, started.elapsed());
        }
    }
    let report = crawl.finish().await;
    assert_eq!((n_answered, report.summary().failed), (1201, 799));
    assert!(last_answer < Duration::from_secs(2), "{last_answer:?}");
    let most = last_answer + limits.connect_timeout + Duration::from_millis(10);
    assert!(report.duration <= most, "{:?}", report.duration);
}

#[tokio::test(start_paused = true)]
async fn concurrency_grows_for_distant_peers() {
    let far = Behaviour::Slow(Duration::from_millis(200));
    let network = (0..3000).fold(MemoryNetwork::star(3000), |it, i| it.with(i, far.clone()));
    let limits = Limits { max_peers: n(3000), ..unlimited() };
    let report = crawl(&network, limits.clone()).await;
    let crawl = crawler(&network, &[0], limits).max_concurrency(n(256)).start();
    let faster = crawl.run().await;
    assert_eq!((report.limits.concurrency, faster.limits.concurrency), (n(64), n(256)));
    assert_eq!(faster.summary(), report.summary());
    assert!(2 * faster.duration < report.duration, "{:?}", [faster.duration, report.duration]);
}

/// A line with a silent peer attached at each level.
#[tokio::test(start_paused = true)]
async fn slow_dials_do_not_block_deeper_levels() {
    let edges = (0..20).flat_map(|i| [(i, i + 1), (i, i + 100)]);
    let network = MemoryNetwork::new(121, edges);
    let network = (100..120).fold(network, |network, i| network.with(i, Behaviour::Silent));
    let mut crawl = crawler(&network, &[0], unlimited()).start();
    let (started, mut last_answer) = (tokio::time::Instant::now(), Duration::ZERO);
    while let Some(event) = crawl.next().await {
        if let CrawlEvent::Answered { .. } = event {
            last_answer = started.elapsed();
        }
    }
    let report = crawl.finish().await;
    assert_eq!((report.summary().answered, report.summary().failed), (21, 20));
    assert!(last_answer < Duration::from_secs(5), "{last_answer:?}");
    assert_eq!(peer(&network, &report, 20).depth, 20);
}

#[tokio::test(start_paused = true)]
async fn parked_dials_are_bounded() {
    let network = MemoryNetwork::star(3000);
    let network = (1..3000).fold(network, |network, i| network.with(i, Behaviour::Silent));
    let limits = Limits { max_peers: n(3000), concurrency: n(30), ..unlimited() };
    let mut crawl = crawler(&network, &[0], limits).start();
    let mut most = 0;
    while crawl.next().await.is_some() {
        most = most.max(network.n_being_asked());
    }
    assert_eq!(most, 30 + MAX_PARKED);
    assert_eq!(crawl.finish().await.summary().failed, 2999);
}

#[tokio::test(start_paused = true)]
async fn silent_peer_times_out_individually() {
    let network = MemoryNetwork::star(5).with(1, Behaviour::Silent).with(2, Behaviour::Mute);
    let report = crawl(&network, seconds(30, 2)).await;
    assert!(report.is_complete());
    assert_eq!((report.summary().answered, report.duration.as_secs()), (3, 2));
    let limits = Limits { connect_timeout: Duration::from_secs(1), ..seconds(30, 2) };
    assert_eq!(crawl(&network.clone(), limits).await.duration.as_secs(), 2, "of the mute one");
    assert_eq!(failed_by(peer(&network, &report, 1)), Some(FailKind::Timeout));
    assert!(peer(&network, &report, 1).route.is_none());
    assert!(peer(&network, &report, 2).route.is_some());
}

/// 100 peers send pages without end, so the crawl is never idle at its deadline.
#[tokio::test]
async fn page_flood_does_not_delay_crawl_timeout() {
    let network = MemoryNetwork::star(100);
    let network = (0..100).fold(network, |network, i| network.with(i, Behaviour::Endless));
    let limits = Limits { concurrency: n(1000), ..seconds(30, 30) };
    let limits = Limits { timeout: Duration::from_millis(300), ..limits };
    let started = Instant::now();
    let report = crawl(&network, limits).await;
    let took = started.elapsed();
    assert!(took >= Duration::from_millis(300) && took < BUSY, "{took:?}");
    assert_eq!(report.stopped_by, Some(StopReason::Timeout));
    assert_eq!(report.summary().known, 100);
}

#[tokio::test]
async fn repeated_page_ends_request() {
    let network = MemoryNetwork::star(3).with(1, Behaviour::RepeatsItself);
    let report = crawl(&network, unlimited()).await;
    assert_eq!(failed_by(peer(&network, &report, 1)), Some(FailKind::Protocol));
    assert_eq!(report.summary().answered, 2);
}

#[tokio::test]
async fn page_flood_does_not_delay_request_timeout() {
    let network = MemoryNetwork::star(3).with(1, Behaviour::Endless);
    let limits = Limits { ask_timeout: Duration::from_millis(200), ..unlimited() };
    let report = crawl(&network, limits).await;
    assert!(report.is_complete());
    assert_eq!(failed_by(peer(&network, &report, 1)), Some(FailKind::Timeout));
    assert_eq!(report.summary().answered, 2);
}

#[tokio::test(start_paused = true)]
async fn timeout_cancels_thousands_of_requests() {
    let network = MemoryNetwork::star(5000);
    let network = (1..5000).fold(network, |network, i| network.with(i, Behaviour::Silent));
    let limits = Limits { concurrency: n(5000), max_peers: n(5000), ..unlimited() };
    let mut crawl = crawler(&network, &[0], limits).start();
    while network.n_being_asked() < 4999 {
        crawl.next().await;
    }
    let started = Instant::now();
    let report = crawl.finish().await;
    assert!(started.elapsed() < Duration::from_millis(300), "{:?}", started.elapsed());
    assert!(report.summary().failed >= 4999);
}

#[tokio::test]
async fn maximum_timeout_does_not_overflow() {
    let limits = Limits { timeout: Duration::MAX, ask_timeout: Duration::MAX, ..unlimited() };
    assert!(crawl(&MemoryNetwork::line(3), limits).await.is_complete());
}

#[tokio::test(start_paused = true)]
async fn zero_timeout_sends_no_request() {
    let limits = Limits { timeout: Duration::ZERO, ..unlimited() };
    let report = crawl(&MemoryNetwork::line(3), limits).await;
    assert_eq!((report.summary().known, report.summary().asked), (1, 0));
    assert_eq!(report.stopped_by, Some(StopReason::Timeout));
}
