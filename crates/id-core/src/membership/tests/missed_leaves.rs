//! Leaves that arrive after the peer was lost. The simulator checks how they are obtained.

use id_proto::{Leave, PeerState};

use super::{
    events::told,
    fixture::{Peer, World, forge, gossip_message, outputs_of, secs},
};
use crate::membership::Removal;

/// Returns a node of a private network that has lost a peer.
fn with_lost() -> (World, Peer) {
    let (mut world, mut peer) = (World::settled(), Peer::new(1));
    world.node.begin_with_known(Vec::new(), true, world.now);
    world.meet(&mut peer);
    world.node.remove(peer.id(), Removal::Suspected, world.now);
    (world, peer)
}

fn state(world: &mut World, peer: &Peer) -> PeerState {
    world.node.view().absent(&peer.id()).unwrap().state
}

#[test]
fn leave_of_any_age_explains_a_lost_peer_once() {
    for delay in [1, 7200] {
        let (mut world, mut peer) = with_lost();
        let leave = peer.leave(world.now);
        outputs_of(world.run_for(secs(delay)));
        world.hear_leave(&leave);
        assert_eq!(
            (told(&mut world), state(&mut world, &peer)),
            (vec![("left", 1)], PeerState::Left)
        );
        world.hear_leave(&leave);
        assert_eq!(told(&mut world), []);
    }
}

#[test]
fn forged_or_earlier_leave_does_not_hide_a_crash() {
    let (mut world, mut peer) = with_lost();
    let (forged, earlier) =
        (peer.leave(world.now), Peer { seq: 1, ..peer.clone() }.leave(world.now));
    for delay in [1, 7200] {
        world.run_for(secs(delay));
        world.gossip(&gossip_message(1, &forge::<Leave>(forged.bytes())));
        world.hear_leave(&earlier);
        assert_eq!(state(&mut world, &peer), PeerState::Lost);
    }
}
