//! Redialling and rejoining lost peers.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{FailKind, iroh_base::PublicKey};

use super::fixture::{Peer, World, announced, asked_for_table, outputs_of, probed, secs};
use crate::{
    interface::{Input, Output},
    membership::{DialReason, SyncEnd, peers::MAX_LOST},
    roster::ReservedNames,
    timings::RECONNECT,
};

fn joined(outputs: &[Output]) -> Vec<PublicKey> {
    let join = |output: &Output| match output {
        Output::Connect(peer) => Some(*peer),
        _ => None,
    };
    outputs.iter().filter_map(join).collect()
}

/// Returns a settled node and its second neighbour, which has fallen silent and disconnected.
fn with_lost_neighbour() -> (World, Peer) {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.handle(Input::NeighbourUp(peer.id()));
    world.handle(Input::NeighbourDown(peer.id()));
    (world, peer)
}

/// Runs until the lost peer is dialled.
fn until_dialled(world: &mut World, peer: &Peer) -> Duration {
    let start = world.now.mono;
    while world.now.mono < start + secs(300) {
        if probed(&outputs_of(world.run_for(secs(1)))) == [peer.id()] {
            return world.now.mono - start;
        }
    }
    panic!("nobody asked");
}

#[test]
fn lost_neighbour_is_dialled_once_overdue() {
    let (mut world, peer) = with_lost_neighbour();
    assert!(probed(&outputs_of(world.run_for(secs(45)))).is_empty());
    let waited = until_dialled(&mut world, &peer);
    assert!(waited <= secs(60), "{waited:?}");
}

#[test]
fn former_neighbour_that_is_heard_is_not_dialled() {
    let (mut world, mut peer) = with_lost_neighbour();
    for _ in 0..60 {
        assert!(probed(&outputs_of(world.run_for(secs(30)))).is_empty());
        world.meet(&mut peer);
    }
}

#[test]
fn neighbour_that_left_is_not_dialled() {
    let (mut world, mut peer) = with_lost_neighbour();
    world.hear_leave(&peer.leave(world.now));
    assert!(probed(&outputs_of(world.run_for(secs(3600)))).is_empty());
}

#[test]
fn peer_that_left_is_dialled_for_minutes_while_another_is_lost() {
    let ((mut world, _), mut peer) = (with_lost_neighbour(), Peer::new(2));
    let announcement = world.meet(&mut peer);
    world.probe_answers(&peer, &announcement);
    world.hear_leave(&peer.leave(world.now));
    assert!(probed(&outputs_of(world.run_for(secs(360)))).contains(&peer.id()));
    assert!(!probed(&outputs_of(world.run_for(secs(3600)))).contains(&peer.id()));
}

#[test]
fn answering_lost_peer_is_joined_and_synced() {
    let (mut world, mut peer) = with_lost_neighbour();
    until_dialled(&mut world, &peer);
    let answer = peer.announce(world.now);
    assert_eq!(joined(&world.probe_answers(&peer, &answer)), [peer.id()]);
    let outputs = world.handle(Input::NeighbourUp(peer.id()));
    assert_eq!(asked_for_table(&outputs), [peer.id()], "although it is in our table");
}

#[test]
fn returning_lost_peer_is_synced() {
    let (mut world, peer) = with_lost_neighbour();
    world.advance(secs(60));
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(peer.id()))), [peer.id()]);
}

#[test]
fn peer_removed_as_dead_is_redialled() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let announcement = world.meet(&mut peer);
    world.probe_answers(&peer, &announcement);
    assert_eq!(probed(&outputs_of(world.run_for(secs(181)))), [peer.id()]);
    world.probe_fails(&peer);
    assert!(!world.has(&peer));
    until_dialled(&mut world, &peer);
    let answer = peer.announce(world.now);
    assert_eq!(joined(&world.probe_answers(&peer, &answer)), [peer.id()]);
    assert!(world.has(&peer));
}

#[test]
fn unverified_dead_peer_is_not_redialled() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    assert_eq!(probed(&outputs_of(world.run_for(secs(181)))), [peer.id()]);
    world.probe_fails(&peer);
    assert!(probed(&outputs_of(world.run_for(secs(86_400)))).is_empty());
}

#[test]
fn returned_peers_table_is_rebroadcast() {
    let (mut world, mut peer) = with_lost_neighbour();
    until_dialled(&mut world, &peer);
    let answer = peer.announce(world.now);
    world.probe_answers(&peer, &answer);
    world.handle(Input::NeighbourUp(peer.id()));
    let mut newcomer = Peer::new(2);
    let news = newcomer.announce(world.now);
    let tell = |world: &mut World, news| outputs_of_sync_entry(world, &peer, news);
    let passed_on = announced(&tell(&mut world, &news));
    assert_eq!(passed_on.iter().map(|it| it.node_id).collect::<Vec<_>>(), [newcomer.id()]);
    // Peers that are heard anyway are not rebroadcast, nor are any after the sync has ended.
    let again = newcomer.announce(world.now);
    assert!(announced(&tell(&mut world, &again)).is_empty());
    world.handle(Input::Synced { peer: peer.id(), end: SyncEnd::Complete });
    let another = Peer::new(3).announce(world.now);
    assert!(announced(&tell(&mut world, &another)).is_empty());
}

fn outputs_of_sync_entry(
    world: &mut World,
    by: &Peer,
    announcement: &id_proto::SignedAnnouncement,
) -> Vec<Output> {
    let entry = id_proto::PeerEntry {
        announcement: announcement.clone(),
        age: secs(1),
        source: id_proto::Source::Gossip,
        verified_age: None,
    };
    world.handle(Input::Told { item: &entry.encode(), by: by.id() })
}

#[test]
fn ordinary_syncs_are_not_rebroadcast() {
    let mut world = World::settled();
    let announcement = Peer::new(2).announce(world.now);
    assert!(announced(&world.told(&announcement, secs(1))).is_empty());
}

#[test]
fn lost_peers_are_dialled_in_turn_at_a_bounded_rate() {
    let mut world = World::settled();
    let n = MAX_LOST as u16 + 20;
    for seed in 1..=n {
        let mut peer = Peer::new(seed);
        world.meet(&mut peer);
        world.handle(Input::NeighbourUp(peer.id()));
        world.handle(Input::NeighbourDown(peer.id()));
    }
    let mut asked = Vec::new();
    let mut last: Option<Duration> = None;
    let end = world.now.mono + secs(119);
    while world.now.mono < end {
        for (at, output) in world.run_for(secs(1)) {
            for peer in probed(&[output]) {
                assert!(last.is_none_or(|last| at >= last + RECONNECT.redial_gap / 4), "too soon");
                last = Some(at);
                asked.push(peer);
                world.handle(Input::Probed { peer, answer: Err(FailKind::Timeout) });
            }
        }
    }
    assert!(asked.len() >= 3, "{} asked", asked.len());
    asked.sort();
    asked.dedup();
    assert!(asked.len() >= 3, "the same one again and again");
}

/// Runs for `time`, and returns the dials with their timeouts. Each fails at once.
fn failed_dials(world: &mut World, time: Duration) -> Vec<(PublicKey, Option<Duration>)> {
    let (end, mut dials) = (world.now.mono + time, Vec::new());
    while world.now.mono < end {
        for peer in probed(&outputs_of(world.run_for(secs(1)))) {
            dials.push((peer, world.node.dial_timeout(&peer)));
            world.handle(Input::Probed { peer, answer: Err(FailKind::Timeout) });
        }
    }
    dials
}

#[test]
fn most_dials_of_a_long_lost_peer_are_brief() {
    let (mut world, _) = with_lost_neighbour();
    failed_dials(&mut world, secs(600));
    let dials = failed_dials(&mut world, secs(3600));
    let n_full = dials.iter().filter(|(_, timeout)| timeout.is_none()).count();
    assert!(dials.len() > 120 && n_full.abs_diff(dials.len() / 8) <= 1, "{dials:?}");
}

#[test]
fn repeated_dials_of_a_named_peer_replace_its_redials() {
    let (mut world, peer) = with_lost_neighbour();
    failed_dials(&mut world, secs(600));
    for _ in 0..20 {
        world.node.redial(peer.id().into(), DialReason::Named, true, world.now.mono);
        assert_eq!(probed(&world.take_outputs()), [peer.id()]);
        world.handle(Input::Probed { peer: peer.id(), answer: Err(FailKind::Timeout) });
        assert_eq!(failed_dials(&mut world, secs(30)), []);
    }
    assert_eq!(failed_dials(&mut world, secs(10)).len(), 1);
}

#[test]
fn departed_ephemeral_members_share_one_dial_a_minute() {
    let (mut world, server) = (World::settled(), Peer::new(99).id());
    world.node.reserve_names(ReservedNames::of_permanent([server].into()), world.now);
    let lose = |world: &mut World, seed| {
        let mut peer = Peer::new(seed);
        world.meet(&mut peer);
        world.handle(Input::NeighbourUp(peer.id()));
        world.handle(Input::NeighbourDown(peer.id()));
    };
    (1..=30).for_each(|seed| lose(&mut world, seed));
    failed_dials(&mut world, secs(480));
    let dials = failed_dials(&mut world, secs(1800));
    let peers: BTreeSet<_> = dials.iter().map(|it| it.0).collect();
    assert_eq!((dials.len(), peers.len()), (30, 30));

    // Neither a newly lost peer nor a permanent member waits behind the departed ephemeral members.
    [98, 99].into_iter().for_each(|seed| lose(&mut world, seed));
    failed_dials(&mut world, secs(200));
    let n_dials = |world: &mut World, peer, time| {
        failed_dials(world, secs(time)).iter().filter(|it| it.0 == peer).count()
    };
    assert!(n_dials(&mut world, Peer::new(98).id(), 60) >= 2);
    assert!(n_dials(&mut world, server, 600) >= 20);
}

#[test]
#[ignore = "long"]
fn lost_peer_is_eventually_abandoned() {
    let (mut world, _) = with_lost_neighbour();
    let mut dials = Vec::new();
    while world.now.mono < RECONNECT.lost_for + secs(3600) {
        // One dial at a time: each ends before the next starts.
        let next = world.node.next_deadline();
        for peer in probed(&outputs_of(world.run_until(next))) {
            dials.push(world.now.mono);
            world.handle(Input::Probed { peer, answer: Err(FailKind::Timeout) });
        }
    }
    let last = *dials.last().unwrap();
    assert!(
        last > RECONNECT.lost_for - secs(3600) && last < RECONNECT.lost_for + secs(400),
        "{last:?}"
    );
    assert_eq!(world.node.lost().count(), 0);
    let within = |days: std::ops::Range<u64>| {
        let days = secs(days.start * 86_400)..secs(days.end * 86_400);
        dials.iter().filter(|at| days.contains(*at)).count()
    };
    // A dial in 20 to 40 s on the second day, and one in about ten minutes after four weeks.
    assert!((2_000..=4_500).contains(&within(1..2)), "{}", within(1..2));
    assert!((120..=180).contains(&within(28..29)), "{}", within(28..29));
}

#[test]
fn isolated_node_joins_any_peer_that_answers() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.handle(Input::NeighbourDown(world.neighbour()));
    let answer = peer.announce(world.now);
    assert_eq!(joined(&world.probe_answers(&peer, &answer)), [peer.id()]);
    // A node with a neighbour does not join a peer that answers.
    world.handle(Input::NeighbourUp(world.neighbour()));
    let answer = peer.announce(world.now);
    assert!(joined(&world.probe_answers(&peer, &answer)).is_empty());
}

#[test]
fn healer_is_off_without_gossip() {
    let mut world = World::with(|config| config.gossip = false);
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.run_for(secs(181));
    world.probe_fails(&peer);
    assert!(probed(&outputs_of(world.run_for(secs(3600)))).is_empty());
}

#[test]
fn few_neighbours_and_known_peers_prompt_a_search() {
    let mut world = World::settled();
    let strangers: Vec<_> = (11..13).map(|seed| Peer::new(seed).id()).collect();
    assert!(!world.node.wants_neighbours(), "there is nobody else");
    world.meet(&mut Peer::new(1));
    assert!(world.node.wants_neighbours());
    // Neighbours that never announced themselves count too.
    world.handle(Input::NeighbourUp(strangers[0]));
    world.handle(Input::NeighbourUp(strangers[1]));
    assert!(!world.node.wants_neighbours(), "three are enough");
    strangers.iter().for_each(|peer| drop(world.handle(Input::NeighbourDown(*peer))));
    assert!(world.node.wants_neighbours());
}
