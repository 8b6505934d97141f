//! The cost of peers without a watcher, and of tables that keep differing.

use id_proto::{Extensions, SignedAnnouncement, Tags, Watchers};

use super::{
    fixture::{Peer, World, outputs_of, probed, secs},
    recalls::recalled,
};
use crate::interface::Input;

fn judge() -> World {
    World::settled_with(|config| config.verify_gap = Some(secs(3600)))
}

/// Delivers an announcement with an empty set of watchers.
fn announce_unwatched(world: &mut World, peer: &mut Peer) {
    let (draft, tags, watchers) =
        (peer.draft(world.now), Tags::default(), Some(Watchers::default()));
    let extensions = Extensions { watchers, ..Extensions::new(&tags) };
    let signed = SignedAnnouncement::sign_with(draft, extensions, &peer.key);
    world.hear(&signed.unwrap());
}

#[test]
fn unwatched_peer_that_responds_stays_and_is_recalled_ever_less_often() {
    let (mut world, mut peer, mut n_recalls) =
        (judge(), Peer { interval_secs: 3600, ..Peer::new(1) }, 0);
    announce_unwatched(&mut world, &mut peer);
    for _ in 0..3600 {
        if !recalled(&outputs_of(world.run_for(secs(1)))).is_empty() {
            n_recalls += 1;
            announce_unwatched(&mut world, &mut peer);
        }
        assert!(world.has(&peer) && !world.node.peers.is_suspect(&peer.id()));
    }
    assert!((8..=12).contains(&n_recalls), "{n_recalls} recalls in an hour");
}

#[test]
fn invented_peers_are_removed_within_the_limits_on_dials() {
    for is_private in [false, true] {
        let mut world = judge();
        world.node.begin_with_known(Vec::new(), is_private, world.now);
        (1..=200).for_each(|seed| announce_unwatched(&mut world, &mut Peer::new(seed)));
        // In a private network, dials do not wait for a budget, since the challenge would then
        // fail.
        let n_dials = if is_private { world.node.config.max_probes } else { 16 };
        assert_eq!(probed(&outputs_of(world.run_for(secs(10)))).len(), n_dials);
        // Only a node of a private network redials unverified peers after their removal.
        let n_redials = probed(&outputs_of(world.run_for(secs(20)))).len();
        assert!(n_redials <= if is_private { 8 } else { 0 }, "{n_redials}");
        assert_eq!(world.node.table_size(), 0);
    }
}

/// An observer's suspicion is never broadcast, so only its dial can find a restarted neighbour.
#[test]
fn challenge_does_not_rely_on_the_dial_of_an_earlier_one() {
    let (mut world, mut peer) = (World::settled(), Peer::new(1));
    world.meet(&mut peer);
    world.handle(Input::NeighbourUp(peer.id()));
    world.silence(peer.id(), true);
    assert_eq!(probed(&outputs_of(world.run_for(secs(2)))), [peer.id()]);
    let restarted = world.meet(&mut peer);
    world.silence(peer.id(), true);
    world.run_for(secs(2));
    world.probe_fails(&peer);
    assert_eq!(probed(&outputs_of(world.run_for(secs(1)))), [peer.id()]);
    world.probe_answers(&peer, &restarted);
    world.run_for(secs(5));
    assert!(world.has(&peer));
}

#[test]
fn node_that_keeps_stalling_postpones_its_challenges() {
    let mut world = judge();
    for second in 0..20 {
        world.node.on_stall(secs(1) / 2, world.now);
        if second == 1 {
            announce_unwatched(&mut world, &mut Peer::new(1));
        }
        assert!(recalled(&outputs_of(world.run_for(secs(1)))).is_empty());
    }
    assert_eq!(recalled(&outputs_of(world.run_for(secs(6)))).len(), 1);
}
