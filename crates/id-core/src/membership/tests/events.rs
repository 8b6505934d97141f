//! The peer events that applications receive.

use id_proto::PeerEvent;

use super::{
    detection::network,
    fixture::{Peer, World, secs},
};
use crate::interface::Input;

/// Returns the events of the last input, each with the peer's seed.
pub(super) fn told(world: &mut World) -> Vec<(&'static str, u16)> {
    let who =
        |peer: &id_proto::Peer| (1..20).find(|seed| Peer::new(*seed).id() == peer.id).unwrap();
    let name = |event| match event {
        PeerEvent::Up(entry) => ("up", who(&entry)),
        PeerEvent::Changed(entry) => ("changed", who(&entry)),
        PeerEvent::Suspect(entry) => ("suspect", who(&entry)),
        PeerEvent::Left(entry) => ("left", who(&entry)),
        PeerEvent::Lost(entry) => ("lost", who(&entry)),
        PeerEvent::Back(entry) => ("back", who(&entry)),
        other => panic!("{other:?}"),
    };
    world.take_outputs();
    world.events.drain(..).map(name).collect()
}

#[test]
fn join_change_and_leave_are_reported() {
    let (mut world, mut peers) = network(1);
    let peer = &mut peers[0];
    world.run_for(secs(20));
    world.hear(&peer.announce(world.now));
    assert_eq!(told(&mut world), [], "it says the same again");
    world.run_for(secs(20));
    let mut draft = peer.draft(world.now);
    draft.blob_count += 1;
    world.hear(&peer.sign(draft));
    assert_eq!(told(&mut world), [("changed", 1)]);
    let leave = peer.leave(world.now);
    world.hear_leave(&leave);
    assert_eq!(told(&mut world), [("left", 1)]);
    world.run_for(secs(20));
    world.hear(&peer.announce(world.now));
    assert_eq!(told(&mut world), [("up", 1)]);
}

#[test]
fn suspect_lost_and_back_are_reported() {
    let (mut world, mut peers) = network(9);
    let mut dead = peers.pop().unwrap();
    let suspicions: Vec<_> =
        peers[..3].iter_mut().map(|peer| peer.suspect(&world, &dead)).collect();
    world.gossip(&suspicions[0]);
    assert_eq!(told(&mut world), [("suspect", 9)]);
    world.gossip(&suspicions[1]);
    assert_eq!(told(&mut world), []);
    world.hear(&dead.announce(world.now));
    assert_eq!(told(&mut world), [("back", 9)]);

    for peer in &mut peers[..3] {
        let suspicion = peer.suspect(&world, &dead);
        world.gossip(&suspicion);
    }
    world.advance(secs(3));
    world.tick();
    assert_eq!(told(&mut world), [("lost", 9)]);
    world.run_for(secs(20));
    world.hear(&dead.announce(world.now));
    assert_eq!(told(&mut world), [("back", 9)]);
}

#[test]
fn suspect_that_answers_a_dial_is_reported_back() {
    let (mut world, mut peers) = network(3);
    let suspicion = {
        let (accuser, suspect) = peers.split_at_mut(1);
        accuser[0].suspect(&world, &suspect[0])
    };
    world.gossip(&suspicion);
    assert_eq!(told(&mut world), [("suspect", 2)]);
    world.run_for(secs(2));
    let unchanged = world.entry(&peers[1]).announcement.clone();
    world.probe_answers(&peers[1], &unchanged);
    assert_eq!(told(&mut world), [("back", 2)]);
}

#[test]
fn denied_peer_is_reported_lost() {
    let (mut world, peers) = network(1);
    let list = crate::access::AccessList {
        deny: [peers[0].id()].into(),
        ..crate::access::AccessList::default()
    };
    world.handle(Input::AccessChanged(std::sync::Arc::new(list)));
    assert_eq!(told(&mut world), [("lost", 1)]);
}
