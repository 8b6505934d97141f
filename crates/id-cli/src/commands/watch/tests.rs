//! Rounds over in-memory networks, in virtual time.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use id_client::{
    Crawler, Depth, FailKind, Limits,
    id_proto::{Network, Peer, PeerState},
    memory::{Behaviour, MemoryNetwork},
};

use id_render::{Document, Header, samples};

use super::{
    rounds::Rounds,
    schedule::{MAX_NAMED, RETRY_AFTER},
    view::{Extent, View},
};
use crate::{changes::News, commands::watch::rounds::Reached, output::TOOL};

const EVERY: Duration = Duration::from_secs(30);

/// A watch from peer 0, with its virtual clock.
struct Watcher {
    rounds: Rounds,
    every: Duration,
    now: Duration,
    limits: Limits,
    /// The nodes that count as having responded to a round that reaches any.
    reached: Reached,
}

/// The result of a round.
struct Seen {
    news: Vec<String>,
    asked: BTreeSet<usize>,
}

impl Watcher {
    fn new(network: &MemoryNetwork) -> Self {
        Self::every(EVERY, network)
    }

    fn every(every: Duration, network: &MemoryNetwork) -> Self {
        let limits = Limits { max_depth: Depth::Unlimited, ..Limits::default() };
        Self {
            rounds: Rounds::new(every, [network.id(0)]),
            every,
            now: Duration::ZERO,
            limits,
            reached: Reached::SomeNode,
        }
    }

    /// Runs a round, and advances the clock to the next one.
    async fn round(&mut self, network: &MemoryNetwork) -> Seen {
        self.round_with(network, None).await
    }

    /// Runs a round at whose end peer 0 may report its `gone` peers.
    async fn round_with(&mut self, network: &MemoryNetwork, gone: Option<&[usize]>) -> Seen {
        let n_before = network.asked().len();
        let past = self.rounds.begin(self.now);
        let crawler = Crawler::with_transport(network.clone()).seeds([network.addr(0)]);
        let crawler = crawler.limits(self.limits.clone()).past(past).keep_answers(MAX_NAMED);
        let mut crawl = crawler.start();
        while let Some(event) = crawl.next().await {
            self.rounds.on_event(&event, |peer| crawl.take_answer(peer));
        }
        let mut news = gone.map(|gone| self.report(network, gone)).unwrap_or_default();
        let report = crawl.finish().await;
        let header = Header::new(TOOL, &Network::public(), SystemTime::UNIX_EPOCH);
        let document = Document::of_crawl(header, &report);
        let last = self.rounds.end(
            &report,
            &document,
            report.failure().map_or(self.reached, |_| Reached::NoNode),
        );
        news.extend(last.iter().map(|news| short(network, news)));
        let began = std::mem::replace(&mut self.now, self.rounds.next());
        assert!(self.now >= began + RETRY_AFTER.min(self.every), "the next round is too early");
        let asked = network.asked().split_off(n_before);
        Seen { news, asked: asked.iter().map(|id| network.index_of(id).unwrap()).collect() }
    }

    /// Simulates peer 0 reporting the `gone` peers as lost, and returns the changes.
    fn report(&mut self, network: &MemoryNetwork, gone: &[usize]) -> Vec<String> {
        let lost = gone.iter().map(|peer| peer_of(network, *peer).in_state(PeerState::Lost, None));
        lost.flat_map(|peer| self.event(network, &peer)).collect()
    }

    /// Simulates an event of peer 0, and returns the changes.
    fn event(&mut self, network: &MemoryNetwork, peer: &Peer) -> Vec<String> {
        let news = self.rounds.on_peer(peer, network.id(0), self.limits.max_peers.get());
        news.iter().map(|news| short(network, news)).collect()
    }
}

fn peer_of(network: &MemoryNetwork, peer: usize) -> Peer {
    Peer::new(network.announcement(peer).clone())
}

fn short(network: &MemoryNetwork, news: &News) -> String {
    let number = |id: &str| network.index_of(&id.parse().unwrap()).unwrap();
    match news {
        News::Known(peer) => format!("={}", number(&peer.node_id)),
        News::Came(peer) => format!("+{}", number(&peer.node_id)),
        News::Went { peer, error } => {
            format!("-{} {}", number(&peer.node_id), error.as_deref().unwrap_or("unnamed"))
        }
        News::Service(it) => format!("~{} {}", number(&it.node_id), it.health),
        News::Changed { peer, changes } => {
            let fields: Vec<_> = changes.iter().map(|change| change.field).collect();
            format!("~{} {}", number(&peer.node_id), fields.join(","))
        }
    }
}

fn set<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    items.into_iter().collect()
}

#[tokio::test]
async fn stable_network_reports_no_changes() {
    let network = MemoryNetwork::star(5);
    let mut watcher = Watcher::new(&network);
    let first = watcher.round(&network).await;
    assert_eq!(set(first.news), set(["=0", "=1", "=2", "=3", "=4"].map(str::to_owned)));
    for _ in 0..50 {
        assert_eq!(watcher.round(&network).await.news, [""; 0]);
    }
}

#[tokio::test]
async fn interval_grows_up_to_its_limit() {
    let network = MemoryNetwork::star(3);
    let mut watcher = Watcher::new(&network);
    let mut asked_at = Vec::new();
    while watcher.now < Duration::from_secs(4 * 3600) {
        let now = watcher.now;
        let asked = watcher.round(&network).await.asked;
        assert!(asked.contains(&0), "who was named is asked in each round");
        if asked.contains(&1) {
            asked_at.push(now.as_secs());
        }
    }
    let pauses: Vec<u64> = asked_at.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.is_sorted(), "{pauses:?}");
    assert_eq!((pauses.first(), pauses.last()), (Some(&30), Some(&900)));
}

#[tokio::test]
async fn huge_interval_does_not_overflow() {
    let network = MemoryNetwork::star(3);
    let mut watcher = Watcher::every(Duration::MAX, &network);
    watcher.now = Duration::from_secs(1);
    watcher.round(&network).await;
    assert_eq!(watcher.now, Duration::MAX);
}

#[tokio::test]
async fn new_peer_appears_in_next_round() {
    let network = MemoryNetwork::new(4, [(0, 1), (0, 2), (1, 0), (2, 0)]);
    let larger = MemoryNetwork::star(4);
    let mut watcher = Watcher::new(&network);
    for _ in 0..40 {
        watcher.round(&network).await;
    }
    assert_eq!(watcher.round(&larger).await.news, ["+3"]);
}

#[tokio::test]
async fn arrival_by_event_is_reported_once_and_outlasts_older_responses() {
    let (before, after) = (MemoryNetwork::new(3, [(0, 1), (1, 0)]), MemoryNetwork::star(3));
    let mut watcher = Watcher::new(&before);
    watcher.round(&before).await;
    assert_eq!(watcher.event(&after, &peer_of(&after, 1)), [""; 0]);
    assert_eq!(watcher.event(&after, &peer_of(&after, 2)), ["+2"]);
    assert_eq!(watcher.round(&before).await.news, [""; 0]);
    assert_eq!(watcher.round(&after).await.news, [""; 0]);
    watcher.rounds.on_disconnected();
    let mut news = Vec::new();
    for _ in 0..4 {
        news.extend(watcher.round(&before).await.news);
    }
    assert_eq!(news, ["-2 unnamed"], "without events, the rounds decide");
}

#[tokio::test]
async fn events_respect_the_limit_of_peers() {
    let (before, after) = (MemoryNetwork::new(3, [(0, 1), (1, 0)]), MemoryNetwork::star(3));
    let mut watcher = Watcher::new(&before);
    watcher.limits.max_peers = 2.try_into().unwrap();
    watcher.round(&before).await;
    assert_eq!(watcher.event(&after, &peer_of(&after, 2)), [""; 0]);
}

#[tokio::test]
async fn single_failure_is_retried_silently() {
    let network = MemoryNetwork::star(3);
    let deaf = network.clone().with(0, Behaviour::Honest).with(1, Behaviour::Refuses);
    let mut watcher = Watcher::new(&network);
    watcher.round(&network).await;
    let missed_at = watcher.now;
    assert_eq!(watcher.round(&deaf).await.news, [""; 0]);
    assert_eq!(watcher.now, missed_at + RETRY_AFTER);
    let again = watcher.round(&network).await;
    assert_eq!((again.news, again.asked), (vec![], set([1])), "nobody else is bothered");
    assert_eq!(watcher.now, missed_at + RETRY_AFTER + EVERY);
}

#[tokio::test]
async fn two_failures_remove_peer_until_it_responds() {
    let network = MemoryNetwork::star(3);
    let deaf = network.clone().with(1, Behaviour::Refuses);
    let mut watcher = Watcher::new(&network);
    watcher.round(&network).await;
    assert_eq!(watcher.round(&deaf).await.news, [""; 0]);
    assert_eq!(watcher.round(&deaf).await.news, ["-1 refused"]);
    for _ in 0..3 {
        assert_eq!(watcher.round(&deaf).await.news, [""; 0], "it is still named");
    }
    assert_eq!(watcher.round(&network).await.news, ["+1"]);
    assert_eq!(watcher.round(&network).await.news, [""; 0]);
}

#[tokio::test]
async fn round_without_the_seed_removes_a_failed_peer_but_not_a_newer_one() {
    let (network, larger) = (MemoryNetwork::star(3), MemoryNetwork::star(4));
    let mut watcher = Watcher::new(&network);
    watcher.round(&network).await;
    assert_eq!(watcher.event(&larger, &peer_of(&larger, 3)), ["+3"]);
    watcher.rounds.on_disconnected();
    watcher.reached = Reached::OtherNodes;
    let deaf = MemoryNetwork::new(4, [(0, 1), (0, 2)]).with(1, Behaviour::Refuses);
    let mut news = Vec::new();
    for _ in 0..4 {
        news.extend(watcher.round(&deaf).await.news);
    }
    assert_eq!(news, ["-1 refused"]);
}

#[tokio::test]
async fn unlisted_peer_is_removed_despite_cache() {
    // Peers 1 and 2 know each other, so the cached response of peer 1 still lists peer 2.
    let network = MemoryNetwork::new(3, [(0, 1), (0, 2), (1, 2), (2, 1), (1, 0), (2, 0)]);
    let left = MemoryNetwork::new(3, [(0, 1), (1, 0)]).with(2, Behaviour::Refuses);
    let mut watcher = Watcher::new(&network);
    for _ in 0..40 {
        watcher.round(&network).await;
    }
    let mut news = Vec::new();
    for _ in 0..4 {
        news.extend(watcher.round(&left).await.news);
    }
    assert_eq!(news, ["~2 depth", "-2 refused"]);
}

/// The time at which `watch` learns that its start node's list of gone peers has changed.
#[derive(Debug, Clone, Copy)]
enum Told {
    /// The node is on another machine.
    Never,
    BetweenRounds,
    DuringRound,
}

#[tokio::test]
async fn crashed_peer_goes_once_and_returns_once() {
    for told in [Told::Never, Told::BetweenRounds, Told::DuringRound] {
        for (every, depth) in
            [(EVERY, Depth::Hops(1)), (EVERY, Depth::Unlimited), (RETRY_AFTER / 2, Depth::Hops(1))]
        {
            for n_rounds in (0..24).map(|i| [[1, 6, 13, 21][i / 6], i % 3, [0, 2][i % 2]]) {
                let mut watcher = Watcher::every(every, &mesh(3));
                watcher.limits.max_depth = depth;
                let news = crash(watcher, told, n_rounds).await;
                assert_eq!(news, [["-2"], ["+2"]], "{:?}", (told, every, depth, n_rounds));
            }
        }
    }
}

/// Returns three peers, of which the first `n` list each other.
fn mesh(n: usize) -> MemoryNetwork {
    MemoryNetwork::new(3, (0..n * n).map(move |i| (i / n, i % n)))
}

/// Simulates a crash of peer 2 in three phases of `n_rounds` each: it runs, it is dead but still
/// listed, and it is reported lost. Then it is forgotten, and later restarts. Returns the additions
/// and removals before and after the restart.
async fn crash(mut watcher: Watcher, told: Told, n_rounds: [usize; 3]) -> [Vec<String>; 2] {
    let all = mesh(3);
    let (dead, dropped) =
        (mesh(3).with(2, Behaviour::Refuses), mesh(2).with(2, Behaviour::Refuses));
    let mut network = &all;
    let mut news = Vec::new();
    for (next, gone, n_rounds) in [
        (&all, None, n_rounds[0]),
        (&dead, None, n_rounds[1]),
        (&dropped, Some(&[2][..]), n_rounds[2]),
        (&dropped, Some(&[]), 12),
    ] {
        news.extend(match (told, gone) {
            (Told::Never, _) | (_, None) => Vec::new(),
            (Told::BetweenRounds, Some(gone)) => watcher.report(network, gone),
            (Told::DuringRound, gone) => watcher.round_with(network, gone).await.news,
        });
        network = next;
        for _ in 0..n_rounds {
            news.extend(watcher.round(network).await.news);
        }
    }
    [news, watcher.round(&all).await.news].map(|news| {
        news.iter().filter(|it| it.starts_with(['+', '-'])).map(|it| it[..2].to_owned()).collect()
    })
}

#[tokio::test]
async fn peer_that_never_answered_comes_as_failed_and_changes_when_it_answers() {
    let network = MemoryNetwork::star(3);
    let deaf = network.clone().with(1, Behaviour::Refuses);
    let mut watcher = Watcher::new(&network);
    assert_eq!(watcher.round(&deaf).await.news.len(), 3);
    assert_eq!(watcher.round(&deaf).await.news, [""; 0]);
    assert_eq!(watcher.round(&network).await.news, ["~1 status,error,path"]);
}

#[tokio::test]
async fn round_without_seeds_changes_nothing() {
    let network = MemoryNetwork::star(4);
    let deaf = network.clone().with(0, Behaviour::Refuses);
    let mut watcher = Watcher::new(&network);
    watcher.round(&network).await;
    for _ in 0..10 {
        assert_eq!(watcher.round(&deaf).await.news, [""; 0]);
    }
    assert_eq!(watcher.round(&network).await.news, [""; 0], "all are still there");
}

#[tokio::test(start_paused = true)]
async fn timed_out_round_removes_no_peer() {
    let network = MemoryNetwork::star(4);
    let slow = network.clone().with(0, Behaviour::Honest).with(1, Behaviour::Silent);
    let mut watcher = Watcher::new(&network);
    watcher.round(&network).await;
    watcher.limits.timeout = Duration::from_secs(1);
    for _ in 0..5 {
        assert_eq!(watcher.round(&slow).await.news, [""; 0]);
    }
    watcher.limits.timeout = Duration::from_secs(60);
    let mut news = Vec::new();
    for _ in 0..3 {
        news.extend(watcher.round(&slow).await.news);
    }
    assert_eq!(news, [format!("-1 {}", FailKind::Timeout)]);
}

#[test]
fn tag_change_is_reported() {
    let document = samples::partial_with_edges();
    let tagged = samples::detailed(document.clone());
    let mut view = View::default();
    view.on_round(&document, Extent::Whole);
    let news = view.on_round(&tagged, Extent::Whole);
    let fields = |news: &News| match news {
        News::Changed { changes, .. } => changes.iter().map(|change| change.field).collect(),
        other => panic!("{other:?}"),
    };
    let fields: Vec<Vec<_>> = news.iter().map(fields).collect();
    assert!(!fields.is_empty() && fields.iter().all(|it| *it == ["tags"]), "{fields:?}");
    assert!(view.on_round(&tagged, Extent::Whole).is_empty());
}
