//! Allow and deny lists.

use std::sync::Arc;

use id_proto::{GossipMessage, PeerEntry, Source, iroh_base::PublicKey};

use super::fixture::{Peer, World, asked_for_table, forgotten, millis, probed, secs, unverified};
use crate::{
    AccessList,
    interface::{Input, Output},
    membership::{Membership, Refusal, RemovalReason, SyncEnd},
};

impl Membership {
    /// Asserts that no denied peer is listed or dialled.
    pub(super) fn check_access(&self) {
        let admits = |peer: &PublicKey| *peer == self.me || self.access.admits(peer);
        for entry in self.table.iter() {
            assert!(admits(&entry.node_id()) && admits(&entry.introducer), "{entry:?}");
            if let Source::Told(by) = entry.source {
                assert!(admits(&by), "{entry:?}");
            }
        }
        assert!(self.neighbours().iter().all(admits));
        assert!(self.lost().all(|lost| admits(&lost.node_id)));
    }
}

fn deny<'a>(peers: impl IntoIterator<Item = &'a PublicKey>) -> AccessList {
    AccessList { deny: peers.into_iter().copied().collect(), ..AccessList::default() }
}

fn allow<'a>(peers: impl IntoIterator<Item = &'a PublicKey>) -> AccessList {
    AccessList { allow: Some(peers.into_iter().copied().collect()), ..AccessList::default() }
}

impl World {
    fn access(&mut self, list: AccessList) -> Vec<Output> {
        self.handle(Input::AccessChanged(Arc::new(list)))
    }

    /// Delivers the peer's announcement in a sync response from `by`.
    fn told_by(&mut self, by: PublicKey, peer: &mut Peer) -> Vec<Output> {
        let announcement = peer.announce(self.now);
        let (age, source) = (millis(0), Source::Gossip);
        let entry = PeerEntry { announcement, age, source, verified_age: None };
        self.handle(Input::Told { item: &entry.encode(), by })
    }
}

#[test]
fn denied_author_is_refused_on_every_path() {
    let mut peer = Peer::new(1);
    let mut world = World::settled_with(|config| config.access = deny(&[peer.id()]));
    let announcement = peer.announce(world.now);
    world.hear(&announcement);
    world.told(&announcement, millis(0));
    world.probe_answers(&peer, &announcement);
    let leave = peer.leave(world.now);
    world.hear_leave(&leave);
    assert!(!world.has(&peer));
    assert_eq!(world.refused(Refusal::Denied), 3);
    assert_eq!(world.n_refused(), 3);
    // The response was unsolicited, so it does not count as an answered probe.
    assert_eq!(world.node.out.stats.probes_answered, 0);
}

#[test]
fn denied_sender_is_ignored() {
    let (mut peer, bad) = (Peer::new(1), Peer::new(2).id());
    let mut world = World::settled_with(|config| config.access = deny(&[bad]));
    let announcement = peer.announce(world.now);
    world.handle(Input::Gossip { message: &GossipMessage::announce(&announcement), from: bad });
    world.told_by(bad, &mut peer);
    // The message was not even decoded.
    world.handle(Input::Gossip { message: b"no message", from: bad });
    assert!(!world.has(&peer));
    assert_eq!((world.refused(Refusal::Denied), world.n_refused()), (3, 3));
    world.hear(&announcement);
    assert!(world.has(&peer), "another may bring it");
}

#[test]
fn allow_list_admits_only_listed_peers() {
    let (mut friend, mut stranger) = (Peer::new(1), Peer::new(2));
    let mut world = World::settled();
    let neighbour = world.neighbour();
    world.access(allow(&[friend.id(), neighbour]));
    let (of_friend, of_stranger) = (friend.announce(world.now), stranger.announce(world.now));
    world.hear(&of_friend);
    world.hear(&of_stranger);
    assert!(world.has(&friend) && !world.has(&stranger));
    assert_eq!(world.refused(Refusal::Denied), 1);
}

#[test]
fn denying_a_peer_removes_only_that_peer() {
    let (mut bad, mut good) = (Peer::new(1), Peer::new(2));
    let mut world = World::settled();
    world.meet(&mut bad);
    world.meet(&mut good);
    let outputs = world.access(deny(&[bad.id()]));
    assert_eq!(forgotten(&outputs), [(bad.id(), RemovalReason::Denied)]);
    assert_eq!(world.node.out.stats.removed(RemovalReason::Denied), 1);
    assert!(!world.has(&bad) && world.has(&good));
    let view = world.node.view();
    assert!(view.entries.iter().all(|entry| entry.node_id() == good.id()));
    assert!(forgotten(&world.access(deny(&[bad.id()]))).is_empty(), "nothing has changed");
}

#[test]
fn deny_list_overrides_eviction_protection() {
    let (mut verified, mut configured, mut near) = (Peer::new(1), Peer::new(2), Peer::new(3));
    let (id, me) = (configured.id(), near.id());
    let mut world = World::settled_with(|config| {
        config.configured.insert(id);
    });
    let answer = verified.announce(world.now);
    world.probe_answers(&verified, &answer);
    world.meet(&mut configured);
    world.handle(Input::NeighbourUp(me));
    world.meet(&mut near);
    let outputs = world.access(deny(&[verified.id(), configured.id(), near.id()]));
    assert_eq!(forgotten(&outputs).len(), 3);
    let view = world.node.view();
    assert_eq!((view.entries.len(), view.neighbours), (0, vec![world.neighbour()]));
}

#[test]
fn denying_the_last_neighbour_isolates_the_node() {
    let mut world = World::settled();
    let neighbour = world.neighbour();
    assert!(!world.node.is_isolated());
    world.access(deny(&[neighbour]));
    assert!(world.node.is_isolated() && world.node.view().neighbours.is_empty());
    world.handle(Input::NeighbourUp(neighbour));
    assert!(world.node.is_isolated(), "gossip may have it for a moment longer");
    world.handle(Input::NeighbourDown(neighbour));
    world.access(AccessList::default());
    world.handle(Input::NeighbourUp(neighbour));
    assert!(!world.node.is_isolated());
}

#[test]
fn denied_neighbour_loses_protection_unless_configured() {
    let (configured, other) = (Peer::new(1).id(), Peer::new(2).id());
    let mut world = World::settled_with(|config| config.configured = [configured].into());
    world.handle(Input::NeighbourUp(configured));
    world.handle(Input::NeighbourUp(other));
    world.access(deny(&[configured, other]));
    world.access(AccessList::default());
    assert!(world.node.table.is_protected(&configured));
    assert!(!world.node.table.is_protected(&other));
}

#[test]
fn denying_an_introducer_removes_its_peers_and_resyncs() {
    let (mut synthetic, mut real, liar) = (Peer::new(1), Peer::new(2), Peer::new(3).id());
    let mut world = World::settled();
    world.handle(Input::NeighbourUp(liar));
    world.told_by(liar, &mut synthetic);
    world.told_by(liar, &mut real);
    let answer = real.announce(world.now);
    world.probe_answers(&real, &answer);
    assert_eq!(world.entry(&real).source, Source::Told(liar));
    world.advance(secs(10));

    let outputs = world.access(deny(&[liar]));
    assert_eq!(forgotten(&outputs), [(synthetic.id(), RemovalReason::Denied)]);
    let entry = world.entry(&real);
    assert_eq!((entry.introducer, entry.source), (real.id(), Source::Gossip));
    assert!(world.node.view().introducers.iter().all(|it| it.share.introducer != liar));
    assert_eq!(asked_for_table(&outputs), [world.neighbour()]);
}

#[test]
fn allowed_peer_outlives_its_denied_introducer() {
    let (mut friend, mut stranger, liar) = (Peer::new(1), Peer::new(2), Peer::new(3).id());
    let mut world = World::settled();
    world.told_by(liar, &mut friend);
    world.told_by(liar, &mut stranger);
    let neighbour = world.neighbour();
    let outputs = world.access(allow(&[friend.id(), neighbour]));
    assert_eq!(forgotten(&outputs), [(stranger.id(), RemovalReason::Denied)]);
    assert_eq!(world.entry(&friend).introducer, friend.id());
}

#[test]
fn denied_peer_is_not_probed_and_its_answer_is_ignored() {
    let mut peer = Peer::new(1);
    let mut world = World::settled();
    world.meet(&mut peer);
    let dialled = world.run_for(secs(200));
    assert!(dialled.iter().any(|(_, output)| probed(std::slice::from_ref(output)) == [peer.id()]));
    world.access(deny(&[peer.id()]));
    let answer = peer.announce(world.now);
    let answered = world.handle(Input::Probed { peer: peer.id(), answer: Ok(unverified(&answer)) });
    assert!(!world.has(&peer));
    assert!(!answered.iter().any(|output| matches!(output, Output::Connect(_))));
    let later = world.run_for(secs(600));
    assert!(later.iter().all(|(_, output)| probed(std::slice::from_ref(output)).is_empty()));
}

#[test]
fn denied_lost_neighbour_is_not_redialled() {
    let looked_for = |is_denied: bool| {
        let mut peer = Peer::new(1);
        let mut world = World::settled();
        world.handle(Input::NeighbourUp(peer.id()));
        world.meet(&mut peer);
        world.handle(Input::NeighbourDown(peer.id()));
        if is_denied {
            world.access(deny(&[peer.id()]));
        }
        let later = world.run_for(secs(600)).into_iter().map(|(_, output)| output);
        probed(&later.collect::<Vec<_>>()).contains(&peer.id())
    };
    assert!(looked_for(false));
    assert!(!looked_for(true));
}

#[test]
fn readmitted_peer_is_accepted_at_once() {
    let mut peer = Peer::new(1);
    let mut world = World::settled();
    let announcement = world.meet(&mut peer);
    world.access(deny(&[peer.id()]));
    world.hear(&announcement);
    assert!(!world.has(&peer));
    world.advance(secs(10));
    let outputs = world.access(AccessList::default());
    assert_eq!(asked_for_table(&outputs), [world.neighbour()], "others still know it");
    world.told(&announcement, secs(10));
    assert!(world.has(&peer));
    world.handle(Input::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
}

#[test]
fn denying_a_gone_peer_changes_the_view() {
    let (mut world, mut peer) = (World::settled(), Peer::new(1));
    world.node.begin_with_known(Vec::new(), true, world.now);
    world.meet(&mut peer);
    world.hear_leave(&peer.leave(world.now));
    assert_eq!(world.node.view().n_gone(), 1);
    world.node.out.changed = false;
    world.node.on_access_changed(Arc::new(deny([&peer.id()])), world.now);
    assert!(world.node.out.changed && world.node.view().n_gone() == 0);
}
