//! Requests for tag sets, and tests of how large tags spread and what they cost.

use std::time::Duration;

use id_proto::{Tags, limits::MAX_TAGS_LEN};

use super::{DIAL_TIMEOUT, Id, Network, REQUEST_BYTES, SimEvent, World, node::Node};
use crate::{
    membership::{SyncEnd, TagRequest},
    overlay::Input,
};

impl World<'_> {
    pub(super) fn request_tags(&mut self, request: TagRequest) {
        let Some(after) = self.handshake(self.id(&request.source), 4, DIAL_TIMEOUT / 2) else {
            return self.schedule(DIAL_TIMEOUT / 2, SimEvent::Tags { request, until: None });
        };
        self.network.counts.connections += 1;
        self.network.counts.bytes += REQUEST_BYTES;
        let until = Some(self.now() + after + request.wait);
        self.schedule(after, SimEvent::Tags { request, until });
    }
}

impl Node {
    /// Delivers the sets that the source holds now, and looks again one latency later.
    pub(super) fn on_tags(
        &mut self,
        mut request: TagRequest,
        until: Option<Duration>,
        world: &mut World<'_>,
    ) {
        let (id, source) = (request.id, world.id(&request.source));
        let Some(until) = until.filter(|_| world.is_alive(&request.source)) else {
            return self.step(Input::TagRequestEnded(id, SyncEnd::Failed), world);
        };
        let (view, mut sets) = (world.network.nodes[source].view(), Vec::new());
        request.wanted.retain(|(author, digest)| {
            view.tag_set(author, *digest).inspect(|set| sets.push((*set).clone())).is_none()
        });
        world.counts().bytes +=
            sets.iter().map(|set| set.bytes().len() as u64).sum::<u64>() * 11 / 10;
        world.network.sets_served[source] += sets.len();
        self.step(Input::TagSets(id, sets), world);
        if request.wanted.is_empty() || world.now() >= until {
            return self.step(Input::TagRequestEnded(id, SyncEnd::Complete), world);
        }
        world.schedule(world.latency(source), SimEvent::Tags { request, until: Some(until) });
    }
}

impl Network {
    fn set_tags(&mut self, id: Id, tags: Tags) {
        self.with(id, |node, world| node.step(Input::Tags(tags), world));
    }

    /// Returns the `version` tag of `author` at each other node, if it has a whole set.
    fn versions(&self, author: Id) -> Vec<Option<u32>> {
        let others = self.alive().filter(|(id, _)| *id != author);
        let version = |node: &Node| {
            let announcement = &node.members().entry(&self.nodes[author].key)?.announcement;
            announcement.tag("padding").and(announcement.tag("version")?.parse().ok())
        };
        others.map(|(_, node)| version(node)).collect()
    }

    fn all_have(&self, author: Id, version: u32) -> bool {
        self.versions(author).iter().all(|it| *it == Some(version))
    }
}

/// Returns the largest tags, with enough short ones to fill the inline subset.
fn largest(id: Id, version: u32) -> Tags {
    let mut tags: Vec<_> = (0..20).map(|i| (format!("{i:02}"), format!("{id:04}"))).collect();
    tags.push(("version".to_owned(), version.to_string()));
    let len = tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    tags.push(("padding".to_owned(), "x".repeat(MAX_TAGS_LEN - len - "padding".len())));
    Tags::new(tags).unwrap()
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
#[ignore = "long"]
fn largest_tags_add_under_a_tenth_to_traffic_at_rest() {
    const N: usize = 100;
    let at_rest = |has_tags: bool| {
        let mut network = Network::new(1);
        for id in 0..N {
            network.start(0, &[0][..id.min(1)]);
            if has_tags {
                network.set_tags(id, largest(id, 1));
            }
            network.run_for(SECOND / 10);
        }
        network.run_for(120 * SECOND);
        assert!(!has_tags || (0..N).all(|id| network.all_have(id, 1)));
        let n_requests = network.total("tag_requests");
        let traffic = network.measure(400 * SECOND).bytes_per_sec;
        assert_eq!(network.total("tag_requests"), n_requests, "no requests at rest");
        traffic
    };
    let (without, with) = (at_rest(false), at_rest(true));
    super::tests::report(&format!("{without:.0} B/s without tags, {with:.0} B/s with 4 KiB"));
    assert!(with <= without * 1.1, "{with:.0} B/s against {without:.0} B/s");
}

#[test]
fn change_spreads_within_a_second_and_spares_the_author() {
    let mut network = Network::settled(1, 30);
    network.set_tags(7, largest(7, 1));
    network.run_for(SECOND);
    assert!(network.all_have(7, 1));
    assert_eq!(network.total("tag_requests"), 29, "one request per node");
    assert!(network.sets_served[7] <= network.nodes[7].members().neighbours().len());
}

#[test]
fn frequent_changes_never_regress_or_vanish() {
    let mut network = Network::settled(1, 12);
    network.set_tags(3, largest(3, 0));
    network.run_for(SECOND);
    let mut seen = network.versions(3);
    for version in 1..=40 {
        network.set_tags(3, largest(3, version));
        for _ in 0..10 {
            network.run_for(SECOND / 40);
            let now = network.versions(3);
            assert!(now.iter().zip(&seen).all(|(now, before)| now.is_some() && now >= before));
            seen = now;
        }
        assert!(seen.iter().all(|it| it.unwrap() + 8 >= version), "{seen:?} at {version}");
    }
    network.run_for(2 * SECOND);
    assert!(network.all_have(3, 40));
}

#[test]
fn sets_reach_nodes_that_cannot_dial_the_author() {
    let mut network = Network::settled(1, 20);
    network.undialable.extend((0..20).map(|id| (id, 5)));
    network.set_tags(5, largest(5, 1));
    network.run_for(SECOND);
    assert!(network.all_have(5, 1));
}

#[test]
fn joiner_has_all_sets_once_it_has_joined() {
    let mut network = Network::settled(1, 20);
    (0..20).for_each(|id| network.set_tags(id, largest(id, 1)));
    network.run_for(10 * SECOND);
    let joiner = network.start(0, &[0]);
    let has_joined = (0..100).any(|_| {
        network.run_for(SECOND / 100);
        network.nodes[joiner].has_joined()
    });
    assert!(has_joined && (0..20).all(|id| network.all_have(id, 1)));
}
