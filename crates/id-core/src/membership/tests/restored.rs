//! What a node reports about the peers of its last run.

use std::{net::IpAddr, time::Duration};

use id_proto::{PeerAnnouncement, PeerState, iroh_base::TransportAddr};

use super::{
    events::told,
    fixture::{Peer, World, facts, secs},
};
use crate::{
    interface::Input,
    membership::{OwnFacts, SavedState, SyncEnd, stated},
};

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
    world.handle(Input::NeighbourUp(world.neighbour()));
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
                world.handle(Input::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
            }
            if is_linked {
                world.handle(Input::NeighbourUp(peer.id()));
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
            world.handle(Input::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
            assert_eq!(world.node.view().undecided(world.now.mono).count(), 1);
            match has_left {
                true => drop(world.hear_leave(&peer.leave(world.now))),
                false => world.node.forget(&peer.id(), world.now),
            }
            assert_eq!(world.node.view().undecided(world.now.mono).count(), 0, "{state:?}");
        }
    }
}

#[test]
fn hub_groups_peers_by_the_address_at_which_it_reached_them() {
    let at = |ip: &str| vec![TransportAddr::Ip((ip.parse::<IpAddr>().unwrap(), 4433).into())];
    // The hub is at 192.168.1.2. One peer is present, behind the public address 44.1.0.2.
    for (announced, reached, is_direct) in [
        ("192.168.1.3", Some("192.168.1.3"), true),
        ("10.20.0.3", Some("44.1.0.2"), true),
        ("10.20.0.3", Some("44.1.0.3"), false),
        ("44.1.0.3", Some("44.1.0.3"), true),
        // Another site uses the same range, and the hub's router may hide that.
        ("192.168.1.3", Some("44.1.0.3"), false),
        ("192.168.1.3", Some("192.168.1.1"), false),
        ("192.168.1.3", None, false),
    ] {
        let (mut world, mut missing, mut present) = (World::new(), Peer::new(1), Peer::new(2));
        let draft = PeerAnnouncement { addrs: at(announced), ..missing.draft(world.now) };
        let known = vec![(missing.sign(draft), SavedState::Present, Duration::ZERO)];
        world.node.begin_with_known(known, true, world.now);
        world.handle(Input::OwnChanged(OwnFacts { addrs: at("192.168.1.2"), ..facts() }));
        world.handle(Input::NeighbourUp(world.neighbour()));
        world.run_for(secs(1));
        world.meet(&mut present);
        let ips =
            reached.map(|ip| (missing.id(), ip)).into_iter().chain([(present.id(), "44.1.0.2")]);
        world.node.note_ips(ips.map(|(peer, ip)| (peer, ip.parse().unwrap())).collect());
        let node = &world.node;
        let selects = node.peers.needs_no_relay(node.announcer.own(), &node.table);
        assert_eq!(selects(&missing.id()), is_direct, "{announced}, {reached:?}");
    }
}
