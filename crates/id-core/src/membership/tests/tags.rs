//! Tags that an announcement signs by digest: their requests, events and memory.

use std::time::Duration;

use id_proto::{
    Extensions, SignedAnnouncement, TagSet, Tags,
    iroh_base::{PublicKey, TransportAddr},
};

use super::{
    events::told,
    fixture::{Peer, World, millis, secs},
};
use crate::{
    interface::Input,
    membership::{
        SyncEnd, TagRequest,
        tags::{EARLIER_TAGS_FOR, HOLD_FOR},
    },
};

/// Returns tags whose `version` is inline, and whose `url` is not.
fn large(version: u32) -> Tags {
    Tags::new([("version", version.to_string()), ("url", version.to_string().repeat(100))]).unwrap()
}

fn set(version: u32) -> TagSet {
    TagSet::from(&large(version))
}

/// The seeds of the neighbour, and of a second member.
const NEIGHBOUR: u16 = 1000;
const OTHER: u16 = 1001;

/// Returns a settled node that lists the neighbour and the second member.
fn settled() -> World {
    let mut world = World::settled();
    for seed in [NEIGHBOUR, OTHER] {
        world.meet(&mut Peer { interval_secs: 86_400, ..Peer::new(seed) });
    }
    world.tick();
    world
}

impl Peer {
    fn announce_tags(&mut self, world: &World, tags: &Tags) -> SignedAnnouncement {
        let mut draft = self.draft(world.now);
        draft.addrs.push(TransportAddr::Ip(([1, 1, 1, 1], 1).into()));
        SignedAnnouncement::sign_with(draft, Extensions::new(tags), &self.key).unwrap()
    }
}

impl World {
    fn hear_tags(&mut self, peer: &mut Peer, version: u32) {
        let announcement = peer.announce_tags(self, &large(version));
        self.hear(&announcement);
    }

    /// Advances to the next request for tags.
    fn next_request(&mut self) -> TagRequest {
        loop {
            let due = self.node.tag_request_due().expect("a set is missing");
            self.run_until(due.max(self.now.mono));
            if let Some(request) = self.node.next_tag_request(self.now.mono) {
                return request;
            }
        }
    }

    fn respond(&mut self, request: &TagRequest, sets: &[TagSet], end: SyncEnd) {
        self.node.on_tag_sets(request.id, sets, self.now);
        self.node.on_tag_request_ended(request.id, end, self.now);
        self.node.check_invariants(self.now);
    }

    /// Delivers the peer's announcement and its set.
    fn meet_tagged(&mut self, peer: &mut Peer, version: u32) {
        self.hear_tags(peer, version);
        let request = self.next_request();
        self.respond(&request, &[set(version)], SyncEnd::Complete);
    }

    /// Returns the peer's `version`, and whether it has a `url`.
    fn shown(&self, peer: &Peer) -> (u32, bool) {
        let announcement = &self.entry(peer).announcement;
        (announcement.tag("version").unwrap().parse().unwrap(), announcement.tag("url").is_some())
    }

    /// Fails `n` requests, and returns their sources.
    fn fail_requests(&mut self, n: usize, end: SyncEnd) -> Vec<PublicKey> {
        let fail = |_| {
            let request = self.next_request();
            self.respond(&request, &[], end);
            request.source
        };
        (0..n).map(fail).collect()
    }
}

#[test]
fn newcomer_is_up_with_its_set_which_is_fetched_once() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.meet_tagged(&mut peer, 1);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![("up", 1)], (1, true)));
    world.run_for(secs(30));
    world.hear_tags(&mut peer, 1);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![], (1, true)));
    assert_eq!(world.node.tag_request_due(), None);
}

#[test]
fn held_peer_causes_no_events() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.hear_tags(&mut peer, 1);
    assert!(told(&mut world).is_empty() && world.entry(&peer).is_held());
    world.hear_leave(&peer.leave(world.now));
    assert_eq!((told(&mut world), world.node.tag_request_due()), (vec![], None));
}

#[test]
fn newcomer_is_up_with_inline_tags_after_the_hold() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.hear_tags(&mut peer, 1);
    world.run_for(HOLD_FOR);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![("up", 1)], (1, false)));
    assert_eq!(world.node.view().n_missing_tags(), 1);
    let request = world.next_request();
    world.respond(&request, &[set(1)], SyncEnd::Complete);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![("changed", 1)], (1, true)));
}

#[test]
fn earlier_tags_stand_in_for_a_limited_time() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.meet_tagged(&mut peer, 1);
    world.hear_tags(&mut peer, 2);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![], (1, true)));
    world.run_for(EARLIER_TAGS_FOR);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![("changed", 1)], (2, false)));
}

#[test]
fn overtaken_sets_show_in_order() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.meet_tagged(&mut peer, 1);
    let [second, third] = [2, 3].map(|version| {
        world.hear_tags(&mut peer, version);
        world.next_request()
    });
    world.hear_tags(&mut peer, 4);
    world.respond(&third, &[set(3)], SyncEnd::Complete);
    world.respond(&second, &[set(2)], SyncEnd::Complete);
    assert_eq!((told(&mut world), world.shown(&peer)), (vec![("changed", 1)], (3, true)));
    let fourth = world.next_request();
    world.respond(&fourth, &[set(4)], SyncEnd::Complete);
    assert_eq!((world.shown(&peer), world.node.tag_request_due()), ((4, true), None));
}

#[test]
fn set_with_another_digest_is_ignored() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.hear_tags(&mut peer, 1);
    let request = world.next_request();
    world.respond(&request, &[set(2)], SyncEnd::Complete);
    assert!(world.entry(&peer).is_held());
    assert_eq!(world.next_request().wanted, [(peer.id(), set(1).digest())]);
}

#[test]
fn gone_peer_keeps_its_set_and_returns_without_a_request() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    world.node.begin_with_known(Vec::new(), true, world.now);
    world.meet_tagged(&mut peer, 1);
    world.hear_leave(&peer.leave(world.now));
    assert_eq!(world.node.view().tag_set(&peer.id(), set(1).digest()), Some(&set(1)));
    world.hear_tags(&mut peer, 1);
    assert_eq!((told(&mut world), world.node.tag_request_due()), (vec![("up", 1)], None));
}

#[test]
fn sets_of_a_table_share_requests_and_delay_the_join() {
    let mut world = World::new();
    world.handle(Input::NeighbourUp(world.neighbour()));
    for mut peer in (1..=100).map(Peer::new) {
        let announcement = peer.announce_tags(&world, &large(1));
        world.told(&announcement, Duration::ZERO);
    }
    world.handle(Input::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
    let requests = [world.next_request(), world.next_request()];
    assert_eq!(requests.each_ref().map(|it| it.wanted.len()), [64, 36]);
    for request in &requests {
        assert!(!world.node.view().has_joined());
        world.respond(request, &[set(1)], SyncEnd::Complete);
    }
    assert!(world.node.view().has_joined());
}

#[test]
fn sources_are_deliverer_neighbour_and_author_with_backoff() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let (deliverer, other) = (world.neighbour(), Peer::new(OTHER).id());
    world.handle(Input::NeighbourUp(other));
    peer.interval_secs = 86_400;
    world.hear_tags(&mut peer, 1);
    assert_eq!(world.fail_requests(3, SyncEnd::Failed), [deliverer, other, peer.id()]);
    assert!(world.now.mono < millis(100));
    world.fail_requests(3 * 12, SyncEnd::Failed);
    let before = world.now.mono;
    world.fail_requests(3, SyncEnd::Failed);
    assert!((secs(300)..=secs(901)).contains(&(world.now.mono - before)));
}

#[test]
fn source_without_tag_sets_is_queried_only_once() {
    let (mut world, mut peers) = (settled(), [1, 2].map(Peer::new));
    world.hear_tags(&mut peers[0], 1);
    assert_eq!(world.fail_requests(1, SyncEnd::NoSource), [world.neighbour()]);
    let request = world.next_request();
    world.respond(&request, &[set(1)], SyncEnd::Complete);
    world.hear_tags(&mut peers[1], 1);
    assert_eq!([request.source, world.next_request().source], peers.map(|peer| peer.id()));
}

#[test]
fn observer_that_delivers_an_announcement_is_not_queried() {
    let (mut world, observer) = (settled(), Peer::new(2).id());
    world.handle(Input::NeighbourUp(observer));
    let announcement = Peer::new(1).announce_tags(&world, &large(1));
    world.hear_from(observer, &announcement);
    assert!(!world.fail_requests(6, SyncEnd::Failed).contains(&observer));
}

#[test]
fn failed_dials_of_invented_authors_are_limited() {
    let mut world = settled();
    (1..=100).for_each(|seed| world.hear_tags(&mut Peer::new(seed), 1));
    let mut n_dials = 0;
    while world.node.tag_request_due().is_some_and(|due| due < secs(30)) {
        world.run_until(world.node.tag_request_due().unwrap().max(world.now.mono));
        if let Some(request) = world.node.next_tag_request(world.now.mono) {
            n_dials += usize::from(request.source != world.neighbour());
            world.respond(&request, &[], SyncEnd::Failed);
        }
    }
    assert_eq!(n_dials, 16);
}

#[test]
fn stalled_deliverer_delays_no_other() {
    let (mut world, other) = (settled(), Peer::new(OTHER).id());
    for seed in 1..=3 {
        world.hear_tags(&mut Peer::new(seed), 1);
        world.advance(millis(20));
        assert_eq!(world.node.next_tag_request(world.now.mono).is_some(), seed <= 2);
    }
    let announcement = Peer::new(4).announce_tags(&world, &large(1));
    world.hear_from(other, &announcement);
    assert_eq!(world.next_request().source, other);
}

#[test]
fn flood_fills_only_its_share_of_a_public_network() {
    let (mut world, other) = (settled(), Peer::new(OTHER).id());
    world.node.set_tag_slots(4, 0);
    let mut flood: Vec<_> = (1..=6).map(Peer::new).collect();
    flood[..4].iter_mut().for_each(|peer| world.meet_tagged(peer, 1));
    world.hear_tags(&mut flood[4], 1);
    assert_eq!((told(&mut world), world.shown(&flood[4])), (vec![("up", 5)], (1, false)));
    assert_eq!(world.node.tag_request_due(), None);

    let announcement = Peer::new(7).announce_tags(&world, &large(1));
    world.hear_from(other, &announcement);
    assert_eq!((told(&mut world), world.shown(&flood[3])), (vec![("changed", 4)], (1, false)));
    assert_eq!(world.next_request().source, other);
    assert_eq!(world.node.view().stats.tags_over_budget, 2);

    world.node.begin_with_known(Vec::new(), true, world.now);
    world.meet_tagged(&mut flood[5], 1);
    assert_eq!(world.shown(&flood[5]), (1, true), "a private network has no budget");
}

#[test]
fn replaced_own_set_is_still_served() {
    let mut world = settled();
    for version in [1, 2] {
        world.node.set_tags(large(version), world.now);
        world.run_for(secs(1));
    }
    let view = world.node.view();
    let is_served = |version| view.tag_set(&view.own.node_id, set(version).digest()).is_some();
    assert_eq!([1, 2, 3].map(is_served), [true, true, false]);
}
