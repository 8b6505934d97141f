//! What a node reports about the peers of its last run.

use std::time::Duration;

use id_proto::PeerState;

use super::{
    events::told,
    fixture::{Peer, World, secs},
};
use crate::core::membership::{Event, SavedState, SyncEnd, stated};

/// Returns a node that has restarted with one saved peer, and has a neighbour but no table yet.
fn restarted(state: SavedState, age: Duration) -> (World, Peer) {
    let (mut world, mut peer) = (World::new(), Peer::new(1));
    let announcement = peer.announce(world.now);
    world.node.remember(vec![announcement.clone()], world.now);
    world.node.begin_with_known(
        vec![(announcement, state, age)],
        state != SavedState::Unverified,
        world.now,
    );
    world.handle(Event::NeighbourUp(world.neighbour()));
    (world, peer)
}

#[test]
fn lost_peer_keeps_the_age_of_its_last_sign_of_life() {
    let (mut world, _) = restarted(PeerState::Lost.into(), secs(3600));
    let ages =
        stated(&world.node.view(), world.now.mono).map(|it| it.entry.age).collect::<Vec<_>>();
    assert_eq!(ages, [secs(3600)]);
}

#[test]
fn peer_is_back_only_if_it_was_shown_as_missing() {
    for (state, has_table, event) in [
        (PeerState::Here, false, "up"),
        (PeerState::Here, true, "back"),
        (PeerState::Lost, false, "back"),
        (PeerState::Left, false, "up"),
    ] {
        // The peer may connect before its announcement arrives.
        for is_linked in [false, true] {
            let (mut world, mut peer) = restarted(state.into(), Duration::ZERO);
            if has_table {
                world.handle(Event::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
            }
            if is_linked {
                world.handle(Event::NeighbourUp(peer.id()));
            }
            world.advance(secs(1));
            world.meet(&mut peer);
            assert_eq!(told(&mut world), [(event, 1)], "{state}, {has_table}, {is_linked}");
        }
    }
}

#[test]
fn leave_or_forget_ends_the_wait_for_a_peer() {
    for state in [SavedState::Present, SavedState::Unverified] {
        for has_left in [false, true] {
            let (mut world, mut peer) = restarted(state, Duration::ZERO);
            world.handle(Event::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
            assert_eq!(world.node.view().undecided(world.now.mono).count(), 1);
            match has_left {
                true => drop(world.hear_leave(&peer.leave(world.now))),
                false => world.node.forget(&peer.id(), world.now),
            }
            assert_eq!(world.node.view().undecided(world.now.mono).count(), 0, "{state:?}");
        }
    }
}
