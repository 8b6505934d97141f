//! Machines that return under their name with a new identity.

use std::time::Duration;

use id_proto::{PeerState, SignedAnnouncement};

use super::{
    detection::network,
    events::told,
    fixture::{Peer, World, secs},
};
use crate::{interface::Input, membership::SyncEnd};

/// Seeds of two identities with one name.
const OLD: u16 = 10;
const NEW: u16 = 11;

fn as_pod(peer: &mut Peer, world: &World) -> SignedAnnouncement {
    let mut draft = peer.draft(world.now);
    draft.name = Some("pod".to_owned());
    peer.sign(draft)
}

fn announce(world: &mut World, peer: &mut Peer) {
    let announcement = as_pod(peer, world);
    world.hear(&announcement);
}

/// Returns a node that knows `OLD`, and three peers that can report it.
fn cluster(is_private: bool) -> (World, Vec<Peer>, Peer) {
    let (mut world, accusers) = network(3);
    world.node.begin_with_known(Vec::new(), is_private, world.now);
    let mut old = Peer::new(OLD);
    announce(&mut world, &mut old);
    world.run_for(secs(10));
    (world, accusers, old)
}

fn lose(world: &mut World, accusers: &mut [Peer], peer: &Peer) {
    for accuser in accusers {
        let suspicion = accuser.suspect(world, peer);
        world.gossip(&suspicion);
    }
    world.advance(secs(3));
    world.tick();
    assert!(!world.has(peer));
}

fn state(world: &mut World, seed: u16) -> Option<PeerState> {
    let view = world.node.view();
    view.gone().find(|it| it.entry.node_id() == Peer::new(seed).id()).map(|it| it.state)
}

#[test]
fn newcomer_replaces_lost_namesake_until_that_returns() {
    let (mut world, mut accusers, mut old) = cluster(true);
    lose(&mut world, &mut accusers, &old);
    assert_eq!(state(&mut world, OLD), Some(PeerState::Lost));
    announce(&mut world, &mut Peer::new(NEW));
    assert_eq!(state(&mut world, OLD), Some(PeerState::Replaced));
    announce(&mut world, &mut old);
    assert!(world.has(&old) && state(&mut world, OLD).is_none());
}

#[test]
fn successor_that_precedes_the_loss_is_reported_back() {
    let (mut world, mut accusers, old) = cluster(true);
    announce(&mut world, &mut Peer::new(NEW));
    world.run_for(secs(2));
    lose(&mut world, &mut accusers, &old);
    assert_eq!(told(&mut world), [("lost", OLD), ("back", NEW)]);
    assert_eq!(state(&mut world, OLD), Some(PeerState::Replaced));
}

#[test]
fn rolling_update_replaces_the_peer_that_leaves() {
    let (mut world, _, mut old) = cluster(true);
    announce(&mut world, &mut Peer::new(NEW));
    world.run_for(secs(10));
    let leave = old.leave(world.now);
    world.hear_leave(&leave);
    assert_eq!(told(&mut world), [("left", OLD), ("back", NEW)]);
    assert_eq!(state(&mut world, OLD), Some(PeerState::Replaced));
}

#[test]
fn namesake_that_ran_alongside_hides_no_loss() {
    let (mut world, mut accusers, old) = cluster(true);
    let mut twin = Peer::new(NEW);
    announce(&mut world, &mut twin);
    world.run_for(secs(6));
    lose(&mut world, &mut accusers, &old);
    assert_eq!(told(&mut world), [("lost", OLD)]);
    let leave = twin.leave(world.now);
    world.hear_leave(&leave);
    world.run_for(secs(5));
    announce(&mut world, &mut twin);
    assert!(world.has(&twin));
    assert_eq!(state(&mut world, OLD), Some(PeerState::Lost), "a restart makes no newcomer");
}

#[test]
fn strangers_replace_no_peer() {
    let (mut world, _, mut old) = cluster(false);
    announce(&mut world, &mut Peer::new(NEW));
    let leave = old.leave(world.now);
    world.hear_leave(&leave);
    assert_eq!(told(&mut world), [("left", OLD)]);
}

#[test]
fn restart_distinguishes_successor_from_known_namesake() {
    for (saved, expected) in [(&[OLD][..], PeerState::Replaced), (&[OLD, NEW], PeerState::Lost)] {
        let mut world = World::new();
        let known = saved.iter().map(|seed| as_pod(&mut Peer::new(*seed), &world));
        let known = known.map(|it| (it, PeerState::Here.into(), Duration::ZERO)).collect();
        world.node.begin_with_known(known, true, world.now);
        assert_eq!(world.node.view().awaited().count(), saved.len());
        let neighbour = world.neighbour();
        world.tick();
        world.handle(Input::NeighbourUp(neighbour));
        announce(&mut world, &mut Peer::new(NEW));
        world.handle(Input::Synced { peer: neighbour, end: SyncEnd::Complete });
        assert_eq!(state(&mut world, OLD), Some(expected));
        assert_eq!(world.node.view().awaited().count(), 0);
    }
}
