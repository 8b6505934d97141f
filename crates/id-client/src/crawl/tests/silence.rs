//! When a crawl gives up on dials that get no response.

use std::{future::ready, time::Duration};

use futures::{StreamExt, stream, stream::BoxStream};
use tokio::time::{advance, sleep};

use super::*;
use crate::{
    AskError, FailKind, Reply, Transport,
    client::snapshot::{TablePart, TableRequest},
    memory::Behaviour,
};

/// A network whose dials take time.
#[derive(Clone)]
struct Distant {
    network: MemoryNetwork,
    /// For some peers, the time until the dial is underway and then until it connects, in ms.
    times: BTreeMap<usize, (u64, u64)>,
}

impl Distant {
    /// Returns a star of ten, whose peer 1 is silent.
    fn new(times: impl IntoIterator<Item = (usize, (u64, u64))>) -> Self {
        let network = MemoryNetwork::star(10).with(1, Behaviour::Silent);
        Self { network, times: times.into_iter().collect() }
    }

    fn crawler(&self, seeds: &[usize]) -> Crawler {
        Crawler::with_transport(self.clone()).seeds(seeds.iter().map(|i| self.network.addr(*i)))
    }

    /// Returns the peers that have failed, and the crawl's duration in ms.
    async fn outcome(&self, crawler: Crawler) -> (Vec<usize>, u128) {
        self.read(&crawler.start().run().await)
    }

    fn read(&self, report: &CrawlReport) -> (Vec<usize>, u128) {
        assert_adds_up(report);
        let errors = report.peers.iter().filter_map(|it| it.error.as_ref());
        assert!(errors.into_iter().all(|it| it.kind == FailKind::Timeout));
        let failed = numbers(&self.network, report, |it| it.status == PeerStatus::Failed);
        (failed.into_iter().collect(), report.duration.as_millis())
    }
}

impl Transport for Distant {
    fn list_peers(&self, _: EndpointAddr, _: u32) -> BoxStream<'static, Result<Reply, AskError>> {
        unreachable!("a crawl requests tables")
    }

    fn table(
        &self,
        peer: EndpointAddr,
        request: TableRequest,
    ) -> BoxStream<'static, Result<TablePart, AskError>> {
        let index = self.network.index_of(&peer.id).unwrap();
        let (until_underway, until_connected) = self.times.get(&index).copied().unwrap_or_default();
        let after = |millis, part: Option<TablePart>| {
            let waited = stream::once(sleep(Duration::from_millis(millis)));
            waited.map(|()| None).chain(stream::iter([part])).filter_map(ready).map(Ok)
        };
        after(until_underway, request.reports_dial.then_some(TablePart::Underway))
            .chain(after(until_connected, None))
            .chain(self.network.table(peer, request))
            .boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn silent_peer_delays_the_end_by_three_flights() {
    let network = Distant::new([]);
    assert_eq!(network.outcome(network.crawler(&[0])).await, (vec![1], 1200));
}

#[tokio::test(start_paused = true)]
async fn distant_peer_among_near_ones_is_reached_after_a_lost_packet() {
    let network = Distant::new([(2, (0, 300 + 600))]);
    assert_eq!(network.outcome(network.crawler(&[0])).await, (vec![1], 900 + 2 * 900));
}

#[tokio::test(start_paused = true)]
async fn slow_handshakes_extend_the_wait_up_to_the_timeout() {
    let network = Distant::new([(2, (0, 1000)), (3, (0, 2800))]);
    assert_eq!(network.outcome(network.crawler(&[0])).await, (vec![1], 5000));
}

#[tokio::test(start_paused = true)]
async fn time_of_a_dial_counts_from_when_its_relay_is_connected() {
    let network = Distant::new([(1, (2000, 0))]);
    assert_eq!(network.outcome(network.crawler(&[0])).await, (vec![1], 3200));
    let network = Distant::new([(2, (2000, 1100))]);
    assert_eq!(network.outcome(network.crawler(&[0])).await.0, [1]);
}

#[tokio::test(start_paused = true)]
async fn busy_peer_is_awaited_as_a_seed_or_on_request() {
    let network = Distant::new([(2, (0, 4000))]);
    assert_eq!(network.outcome(network.crawler(&[0])).await.0, [1, 2]);
    assert_eq!(network.outcome(network.crawler(&[0, 2])).await.0, [1]);
    assert_eq!(network.outcome(network.crawler(&[0]).patient(true)).await, (vec![1], 5000));
    let limits = Limits { connect_timeout: Duration::from_secs(6), ..Limits::default() };
    assert_eq!(network.outcome(network.crawler(&[0]).limits(limits)).await, (vec![1], 6000));
}

#[tokio::test(start_paused = true)]
async fn dial_continues_while_another_response_is_read() {
    let mut network = Distant::new([(2, (0, 2500))]);
    network.network = network.network.with(3, Behaviour::Mute);
    assert_eq!(network.outcome(network.crawler(&[0])).await.0, [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn time_in_which_the_crawl_has_not_run_does_not_count() {
    let network = Distant::new([(2, (0, 2500))]);
    let mut crawl = network.crawler(&[0]).start();
    let begun = async { while crawl.next().await.is_some() {} };
    tokio::time::timeout(Duration::from_millis(500), begun).await.unwrap_err();
    advance(Duration::from_millis(1500)).await;
    assert_eq!(network.read(&crawl.run().await).0, [1]);
}
