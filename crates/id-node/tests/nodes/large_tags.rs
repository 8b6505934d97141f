//! Tags that do not fit into an announcement, among real nodes.

use std::time::Duration;

use futures::TryStreamExt;
use id_discovery::{AccessList, Discovery, daemon::Observer};
use id_node::{
    Node, NodeConfig, PeerEvent, PeerEvents,
    id_client::{
        Client, Crawler, FailKind, Limits,
        id_proto::{Network, SignedAnnouncement, TagSet, Tags, limits::MAX_TAGS_WAIT},
    },
};

use crate::lab::{Lab, TIMEOUT, addr, awaited, entry, lab, private, through, until};

const URL: &str =
    "http://scheduler-7d9f8b6c5d-x2k4q.scheduler.analytics.svc.cluster.local:8786/status";
const IMAGE: &str = "sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

/// Returns exactly 4 KiB of tags.
pub(crate) fn pod_tags(region: &str) -> Tags {
    let tags =
        [("role", "db"), ("url", URL), ("image", IMAGE), ("topology.kubernetes.io/region", region)];
    let len: usize = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
    let notes = "n".repeat(4096 - len - "notes".len());
    Tags::new(tags.into_iter().chain([("notes", &*notes)])).unwrap()
}

fn has(announcement: &SignedAnnouncement, tags: &Tags) -> bool {
    announcement.tags().into_iter().eq(tags.iter())
}

async fn tagged(lab: &Lab, config: NodeConfig, tags: &Tags) -> Node {
    let node = lab.node(config).await;
    node.discovery().set_tags(tags.clone()).await;
    until(&node, "it signs its tags", |view| has(&view.own, tags)).await;
    node
}

pub(crate) async fn sees(node: &Node, author: &Node, tags: &Tags) {
    let has_tags =
        |view: &_| entry(view, author.id()).is_some_and(|it| has(&it.announcement, tags));
    until(node, "the tags arrive", has_tags).await;
}

/// Returns the next event's kind, and asserts that its peer has exactly `tags`.
async fn next_with(events: &mut PeerEvents, tags: &Tags) -> &'static str {
    let (kind, peer) = match awaited("an event", events.next()).await.unwrap() {
        PeerEvent::Up(peer) => ("up", peer),
        PeerEvent::Changed(peer) => ("changed", peer),
        PeerEvent::Left(peer) => ("left", peer),
        other => panic!("{other:?}"),
    };
    assert!(peer.has_all_tags() && has(peer.announcement(), tags), "{kind}: {:?}", peer.tags());
    kind
}

#[tokio::test]
async fn application_sees_only_whole_sets() {
    lab(async |lab| {
        let (before, after) = (pod_tags("eu-central-1"), pod_tags("us-east-2"));
        let web = Discovery::builder(lab.endpoint().await, private("s")).spawn().await.unwrap();
        let _web = web.accept(&[]).unwrap();
        let mut events = web.events();
        let db = Discovery::builder(lab.endpoint().await, private("s")).tags(before.iter());
        let db = db.bootstrap([web.endpoint().addr()]).spawn().await.unwrap();
        let _db = db.accept(&[]).unwrap();

        let found = awaited("a match", web.find(|peer| peer.tag("role") == Some("db"))).await;
        assert_eq!((found.tag("url"), found.tag("image")), (Some(URL), Some(IMAGE)));
        assert_eq!(next_with(&mut events, &before).await, "up");
        db.set_tags(after.clone()).await;
        assert_eq!(next_with(&mut events, &after).await, "changed");

        let late = Discovery::builder(lab.endpoint().await, private("s")).observer();
        let late = late.bootstrap([web.endpoint().addr()]).spawn().await.unwrap();
        late.joined(TIMEOUT).await.unwrap();
        assert!(late.peers().any(|peer| has(peer.announcement(), &after)));

        awaited("a goodbye", db.leave()).await;
        assert_eq!(next_with(&mut events, &after).await, "left");
        assert!(web.gone().any(|peer| has(peer.announcement(), &after)));
    })
    .await;
}

#[tokio::test]
async fn neighbour_relays_the_set_of_an_author_that_refuses_the_caller() {
    lab(async |lab| {
        let (before, after) = (pod_tags("eu-central-1"), pod_tags("us-east-2"));
        let relay = lab.slow(&[]).await;
        let mut config = through(&[&relay], NodeConfig::new(Network::public()));
        let endpoint = lab.endpoint().await;
        config.membership.access =
            AccessList { deny: [endpoint.id()].into(), ..AccessList::default() };
        let author = tagged(lab, config, &before).await;
        let config = through(&[&relay], NodeConfig::new(Network::public()));
        let reader = Node::spawn(endpoint, config).await.unwrap();
        sees(&reader, &author, &before).await;
        author.discovery().set_tags(after.clone()).await;
        sees(&reader, &author, &after).await;
        assert_eq!(reader.discovery().view().stats.tags_fetched, 2);
    })
    .await;
}

#[tokio::test]
async fn listing_crawl_and_observer_have_whole_sets() {
    lab(async |lab| {
        let tags = pod_tags("eu-central-1");
        let seed = lab.slow(&[]).await;
        let author =
            tagged(lab, through(&[&seed], NodeConfig::new(Network::public())), &tags).await;
        sees(&seed, &author, &tags).await;

        let listed = Client::new(lab.endpoint().await).list_peers(addr(&seed));
        let listed: Vec<_> = awaited("a listing", listed.try_collect()).await.unwrap();
        assert!(listed.iter().any(|entry| has(&entry.announcement, &tags)));

        let limits = Limits { max_depth: 0.into(), ..Limits::default() };
        let crawl = Crawler::builder(lab.endpoint().await).seeds([addr(&seed)]).limits(limits);
        let report = awaited("a crawl", crawl.start().run()).await;
        assert!(report.peers.iter().flat_map(|peer| &peer.announcement).any(|it| has(it, &tags)));

        let config = through(&[&seed], NodeConfig::observer(Network::public()));
        let observer = Observer::join(lab.endpoint().await, config).await.unwrap();
        awaited("the table", observer.settled()).await;
        assert!(observer.entries().iter().any(|entry| has(&entry.announcement, &tags)));
    })
    .await;
}

#[tokio::test]
async fn request_needs_membership_and_waits_for_the_set() {
    lab(async |lab| {
        let (before, after) = (pod_tags("eu-central-1"), pod_tags("us-east-2"));
        let node = tagged(lab, NodeConfig::new(private("s")), &before).await;
        let endpoint = lab.endpoint().await;
        let request = |secret, tags: &Tags, wait| {
            let wanted = vec![(node.id(), TagSet::from(tags).digest())];
            let client = Client::new(endpoint.clone()).with_network(private(secret));
            awaited("a response", client.tag_sets(addr(&node), wanted, wait).try_concat())
        };
        let refused = request("other", &before, Duration::ZERO).await;
        assert_eq!(refused.unwrap_err().kind, FailKind::NotMember);
        assert_eq!(request("s", &after, Duration::ZERO).await.unwrap(), []);
        let (sets, ()) = tokio::join!(
            request("s", &after, MAX_TAGS_WAIT),
            node.discovery().set_tags(after.clone())
        );
        assert_eq!(sets.unwrap(), [TagSet::from(&after)]);
    })
    .await;
}
