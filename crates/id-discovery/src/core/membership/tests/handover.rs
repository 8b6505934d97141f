//! Peers that move to the network of a new secret.

use std::{sync::Arc, time::Duration};

use id_proto::{Network, iroh_base::SecretKey};

use super::fixture::{
    Peer, World, announced, asked_for_table, config, effects_of, facts, millis, secret, secs,
};
use crate::core::{
    PeerEvent,
    membership::{Effect, Event, Membership, Tenure, announce::jitter},
    rotation::Merger,
};

/// A node's old and new network.
struct Both {
    old: World,
    new: World,
    merger: Merger,
}

impl Both {
    /// Returns a node at which `peer` has left the old network, and is unknown in the new one.
    fn after_leave_of(peer: &mut Peer, next: &Network) -> Self {
        let (mut old, mut new) =
            (World::settled(), World::settled_with(|it| it.network_tag = next.tag()));
        old.node.begin_with_known(Vec::new(), true, old.now);
        new.node.begin_with_known(Vec::new(), true, new.now);
        old.node.set_tenure(Tenure::Superseded);
        let merger = Merger::new(Arc::new(old.node.view()));
        let mut both = Self { old, new, merger };
        both.old.hear(&peer.announce(both.old.now));
        assert!(matches!(both.merge()[..], [PeerEvent::Up(_)]));
        both.old.hear_leave(&peer.leave(both.old.now));
        assert!(both.merge().is_empty() && both.merger.view().entry(&peer.id()).is_some());
        both
    }

    fn merge(&mut self) -> Vec<PeerEvent> {
        let views = [&mut self.new, &mut self.old].map(|it| Arc::new(it.node.view()));
        let mut merged = self.merger.on_views(views.to_vec(), self.old.now);
        for (world, view) in [&mut self.new, &mut self.old].into_iter().zip(views) {
            let events = world.events.drain(..);
            merged.extend(events.flat_map(|it| self.merger.on_event(view.own.network_tag, it)));
        }
        merged
    }
}

#[test]
fn leave_that_overtakes_the_new_announcement_is_not_reported() {
    let (mut peer, next) = (Peer::new(1), Network::derive("office", "next").unwrap());
    let mut both = Both::after_leave_of(&mut peer, &next);
    peer.network = next;
    both.new.hear(&peer.announce(both.new.now));
    assert!(both.merge().is_empty());
    both.new.hear_leave(&peer.leave(both.new.now));
    assert!(matches!(both.merge()[..], [PeerEvent::Left(_)]));
}

#[test]
fn peer_that_never_arrives_leaves_with_the_old_network() {
    let mut both =
        Both::after_leave_of(&mut Peer::new(1), &Network::derive("office", "next").unwrap());
    let events = both.merger.on_views(vec![Arc::new(both.new.node.view())], both.new.now);
    assert!(matches!(events[..], [PeerEvent::Left(_)]));
}

#[test]
fn takeover_announces_once_and_then_syncs() {
    let mut world = World::new();
    world.node.take_over(100, world.now);
    world.tick();
    let mut effects = Vec::new();
    for seed in 1..=4 {
        effects.extend(world.handle(Event::NeighbourUp(secret(seed).public())));
        effects.extend(effects_of(world.run_for(millis(100))));
    }
    assert!(announced(&effects).is_empty());
    effects.extend(effects_of(world.run_for(secs(2))));
    assert_eq!((announced(&effects).len(), asked_for_table(&effects).len()), (1, 0));
    assert_eq!(announced(&effects)[0].interval_secs, 1600, "that of 100 peers, not of none");
    let later = effects_of(world.run_for(secs(5)));
    assert_eq!((announced(&later).len(), asked_for_table(&later).len()), (0, 1));
}

#[test]
fn takeover_syncs_only_if_gossip_has_missed_a_peer() {
    for n_missed in [0, 1] {
        let mut world = World::new();
        world.node.take_over(20, world.now);
        let mut effects = world.handle(Event::NeighbourUp(world.neighbour()));
        for mut peer in (1..=20 - n_missed).map(Peer::new) {
            effects.extend(world.hear(&peer.announce(world.now)));
        }
        assert_eq!(world.node.has_synced(), n_missed == 0);
        effects.extend(effects_of(world.run_for(secs(8))));
        assert_eq!(asked_for_table(&effects).len(), usize::from(n_missed));
    }
}

/// Returns a node with a late turn that takes over from `n_peers`, and whose polls came `late`.
fn taking_over(n_peers: usize, late: Duration) -> World {
    let is_late = |key: &SecretKey| (0.7..0.75).contains(&jitter::of_node(&key.public()));
    let key = (2000..).map(secret).find(is_late).unwrap();
    let mut world = World::new();
    world.node = Membership::new(key, config(), facts(), 0, world.now).0;
    world.node.take_over(n_peers, world.now);
    world.tick();
    world.handle(Event::NeighbourUp(world.neighbour()));
    for _ in 0..2 {
        world.advance(world.node.poll_interval().unwrap() + late);
        world.node.on_links(&[], world.now);
    }
    world
}

#[test]
fn only_a_lagging_node_among_hundreds_waits_for_its_turn() {
    for (n_peers, late, expected) in [(200, 0, 1..10), (120, 400, 1..10), (200, 400, 120..132)] {
        let mut world = taking_over(n_peers, millis(late));
        let n_heard = (1..=n_peers as u16).find(|seed| {
            let mut effects = world.hear(&Peer::new(*seed).announce(world.now));
            effects.extend(effects_of(world.run_for(millis(300))));
            assert!(asked_for_table(&effects).is_empty());
            !announced(&effects).is_empty()
        });
        assert!(expected.contains(&n_heard.unwrap()), "{n_peers}, {late}: {n_heard:?}");
    }
}

#[test]
fn turn_comes_although_no_other_node_announces_itself() {
    let mut world = taking_over(200, millis(400));
    assert!(announced(&effects_of(world.run_until(secs(10)))).is_empty());
    assert_eq!(announced(&effects_of(world.run_until(secs(15)))).len(), 1);
}

#[test]
fn only_a_vacated_network_is_left_without_a_broadcast() {
    for (tenure, has_leave) in [(Tenure::Superseded, true), (Tenure::Vacated, false)] {
        let mut world = World::settled();
        world.node.set_tenure(tenure);
        let effects = world.handle(Event::Leaving);
        assert_eq!(effects.iter().any(|it| matches!(it, Effect::Broadcast(_))), has_leave);
    }
}
