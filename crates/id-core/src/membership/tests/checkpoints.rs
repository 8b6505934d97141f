//! The peers are saved after a change, and rarely otherwise.

use std::time::Duration;

use id_proto::{
    Extensions, PeerAnnouncement, PeerState, SignedAnnouncement, Tags, iroh_base::TransportAddr,
};

use super::fixture::{Peer, World, secs};
use crate::{
    interface::Input,
    membership::{Checkpoint, Checkpoints},
};

/// Returns a node that has saved one verified peer.
fn saved() -> (World, Peer, Checkpoints) {
    let (mut world, mut peer) = (World::settled(), Peer::new(1));
    let announcement = world.meet(&mut peer);
    world.probe_answers(&peer, &announcement);
    let mut checkpoints = Checkpoints::default();
    assert_eq!(checkpoints.take_due(&world.node, world.now).unwrap().peers, [announcement]);
    (world, peer, checkpoints)
}

#[test]
fn idle_node_saves_eight_times_a_day() {
    let (mut world, mut peer, mut checkpoints) = saved();
    let (mut n_saves, mut present_until) = (0, Duration::MAX);
    for _ in 0..24 * 60 {
        world.run_for(secs(60));
        world.meet(&mut peer);
        if let Some(Checkpoint { known, .. }) = checkpoints.take_due(&world.node, world.now) {
            (n_saves, present_until) = (n_saves + 1, known[0].2);
        }
        assert!(present_until >= world.now.unix, "a restart would date the peer's loss too early");
    }
    assert_eq!(n_saves, 8);
}

#[test]
fn each_change_is_saved_once() {
    fn announce(world: &mut World, peer: &mut Peer, change: fn(&mut PeerAnnouncement)) {
        let mut draft = peer.draft(world.now);
        change(&mut draft);
        world.hear(&peer.sign(draft));
    }
    let changes: [fn(&mut World, &mut Peer); 8] = [
        |world, _| drop(world.meet(&mut Peer::new(2))),
        |world, peer| drop(world.hear_leave(&peer.leave(world.now))),
        |world, peer| drop(world.handle(Input::NeighbourUp(peer.id()))),
        |world, peer| announce(world, peer, |it| it.name = Some("cellar".to_owned())),
        |world, peer| {
            announce(world, peer, |it| it.addrs.push(TransportAddr::Ip(([10, 0, 0, 7], 7).into())))
        },
        |world, peer| {
            let (draft, tags) = (peer.draft(world.now), Tags::new([("role", "web")]).unwrap());
            world.hear(
                &SignedAnnouncement::sign_with(draft, Extensions::new(&tags), &peer.key).unwrap(),
            );
        },
        |world, _| world.now.unix -= secs(86_400),
        |world, _| world.now.unix += secs(86_400),
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let (mut world, mut peer, mut checkpoints) = saved();
        world.advance(secs(30));
        change(&mut world, &mut peer);
        let saves = [(); 2].map(|()| checkpoints.take_due(&world.node, world.now).is_some());
        assert_eq!(saves, [true, false], "change {n}");
    }
}

#[test]
fn failed_save_is_repeated() {
    let (world, _, mut checkpoints) = saved();
    checkpoints.on_failed();
    assert!(checkpoints.take_due(&world.node, world.now).is_some());
}

#[test]
fn last_checkpoint_has_the_end_of_the_run() {
    let (world, ..) = saved();
    let (_, state, at) = Checkpoint::last(&world.node, world.now).known.remove(0);
    assert_eq!((state, at), (PeerState::Here.into(), world.now.unix));
}
