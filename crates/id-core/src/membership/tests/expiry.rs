//! Removal of stale peers: only after a probe, and never during isolation.

use std::time::Duration;

use id_proto::{FailKind, Network, PeerState};

use super::fixture::{Peer, World, forgotten, millis, outputs_of, probed, secret, secs};
use crate::{
    interface::Input,
    membership::{Refusal, RemovalReason},
};

/// Returns a settled node and a stale peer whose probe is in flight.
fn probing() -> (World, Peer) {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let outputs = outputs_of(world.run_for(secs(181)));
    assert_eq!(probed(&outputs), [peer.id()]);
    (world, peer)
}

#[test]
fn peer_is_stale_after_four_intervals() {
    let mut world = World::settled();
    for (seed, interval_secs) in [(1, 1), (2, 30), (3, 600)] {
        let mut peer = Peer { interval_secs, ..Peer::new(seed) };
        world.meet(&mut peer);
        let stale_at = world.now.mono + secs(4 * u64::from(interval_secs));
        assert!(!world.entry(&peer).is_stale(stale_at));
        assert!(world.entry(&peer).is_stale(stale_at + millis(1)));
    }
}

#[test]
fn stale_peer_is_probed_before_removal() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let heard = world.now.mono;
    let done = world.run_for(secs(600));
    let probes: Vec<_> = done
        .iter()
        .filter(|(_, output)| !probed(std::slice::from_ref(output)).is_empty())
        .map(|(at, _)| *at)
        .collect();
    assert!(probes[0] > heard + secs(120), "{probes:?}");
    assert!(probes[0] <= heard + secs(180), "staleness and one sweep: {probes:?}");
    assert!(world.has(&peer), "without the probe's answer nobody goes");
}

#[test]
fn failed_probe_removes_and_leaves_a_tombstone() {
    let (mut world, mut peer) = probing();
    let last = world.entry(&peer).announcement.clone();
    let outputs = world.probe_fails(&peer);
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::ProbeFailed)]);
    world.hear(&last);
    assert_eq!(world.refused(Refusal::Departed), 1, "a replay doesn't bring it back");
    world.meet(&mut peer);
}

#[test]
fn unchanged_answer_keeps_the_peer() {
    let (mut world, peer) = probing();
    let unchanged = world.entry(&peer).announcement.clone();
    world.probe_answers(&peer, &unchanged);
    let entry = world.entry(&peer);
    assert_eq!(entry.verified, Some(world.now.mono));
    assert!(!entry.is_stale(world.now.mono + secs(120)));
    assert!(probed(&outputs_of(world.run_for(secs(119)))).is_empty());
}

#[test]
fn newer_answer_updates_the_entry() {
    let (mut world, mut peer) = probing();
    let news = peer.announce(world.now);
    world.probe_answers(&peer, &news);
    assert_eq!(world.entry(&peer).announcement, news);
    assert_eq!(world.entry(&peer).verified, Some(world.now.mono));
}

#[test]
fn answer_with_a_wrong_clock_proves_liveness() {
    let (mut world, mut peer) = probing();
    let mut draft = peer.draft(world.now);
    draft.timestamp_secs += 100_000;
    world.probe_answers(&peer, &peer.sign(draft));
    assert_eq!(world.refused(Refusal::FutureDated), 1);
    assert!(world.entry(&peer).verified.is_some());
}

#[test]
fn answer_from_another_network_removes_the_peer() {
    let (mut world, mut peer) = probing();
    peer.network = Network::derive("another", "secret").unwrap();
    let elsewhere = peer.announce(world.now);
    let outputs = world.probe_answers(&peer, &elsewhere);
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::ProbeFailed)]);
}

#[test]
fn answer_with_another_id_is_a_failure() {
    let (mut world, peer) = probing();
    let other = Peer::new(2).announce(world.now);
    let outputs = world.probe_answers(&peer, &other);
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::ProbeFailed)]);
    assert_eq!(world.node.table_size(), 0);
}

#[test]
fn announcement_during_a_failing_probe_keeps_the_peer() {
    let (mut world, mut peer) = probing();
    world.meet(&mut peer);
    world.advance(secs(3));
    assert!(world.probe_fails(&peer).is_empty());
    assert!(world.has(&peer));
    // Later it falls silent again, and is probed again.
    assert_eq!(probed(&outputs_of(world.run_for(secs(181)))), [peer.id()]);
    world.probe_fails(&peer);
    assert!(!world.has(&peer));
}

#[test]
fn restart_during_a_failing_probe_keeps_the_peer() {
    let (mut world, mut peer) = probing();
    world.hear_leave(&peer.leave(world.now));
    world.meet(&mut peer);
    world.probe_fails(&peer);
    assert!(world.has(&peer));
}

#[test]
fn unsolicited_probe_failure_is_ignored() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.advance(secs(121));
    world.probe_fails(&peer);
    assert!(world.has(&peer));
    assert_eq!(world.node.out.stats.probes_failed, 0);
}

#[test]
fn isolated_node_expires_no_peers() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.handle(Input::NeighbourDown(world.neighbour()));
    assert!(world.node.is_isolated() && world.node.view().isolated);
    assert!(probed(&outputs_of(world.run_for(secs(24 * 3600)))).is_empty());
    assert!(world.has(&peer));
}

#[test]
fn expiry_resumes_after_isolation() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.handle(Input::NeighbourDown(world.neighbour()));
    world.run_for(secs(3600));
    world.handle(Input::NeighbourUp(world.neighbour()));
    assert_eq!(probed(&outputs_of(world.run_for(secs(60)))), [peer.id()]);
}

#[test]
fn probe_failure_during_isolation_is_ignored() {
    let (mut world, peer) = probing();
    world.handle(Input::NeighbourDown(world.neighbour()));
    world.probe_fails(&peer);
    assert!(world.has(&peer));
}

#[test]
fn node_without_gossip_still_probes() {
    let mut world = World::with(|config| config.gossip = false);
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    assert!(!world.node.is_isolated());
    assert_eq!(probed(&outputs_of(world.run_for(secs(181)))), [peer.id()]);
}

#[test]
fn synced_age_counts_toward_staleness() {
    // Also right after the start, when the peer was last heard before the clock's zero.
    for uptime in [Duration::ZERO, secs(1), secs(5000)] {
        let mut world = World::new();
        world.advance(uptime);
        let mut peer = Peer::new(1);
        let announcement = peer.announce(world.now);
        world.told(&announcement, secs(100));
        let told_at = world.now.mono;
        assert!(!world.entry(&peer).is_stale(told_at + secs(20)), "{uptime:?}");
        assert!(world.entry(&peer).is_stale(told_at + secs(20) + millis(1)), "{uptime:?}");
    }
}

#[test]
fn already_stale_entry_is_refused() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let announcement = peer.announce(world.now);
    for age in [secs(120) + millis(1), secs(3600), millis(u64::MAX), Duration::MAX] {
        world.told(&announcement, age);
        assert!(!world.has(&peer), "{age:?}");
    }
    assert_eq!(world.refused(Refusal::Expired), 4);
    world.told(&announcement, secs(120));
    assert!(world.has(&peer));
}

#[test]
fn queued_probe_starts_when_a_slot_frees() {
    let mut world = World::settled_with(|config| config.max_probes = 2);
    let mut peers: Vec<_> = (1..=5).map(Peer::new).collect();
    peers.iter_mut().for_each(|peer| {
        world.meet(peer);
    });
    let mut in_flight = probed(&outputs_of(world.run_for(secs(181))));
    assert_eq!(in_flight.len(), 2);
    for _ in 0..5 {
        let event = Input::Probed { peer: in_flight.remove(0), answer: Err(FailKind::Timeout) };
        in_flight.extend(probed(&world.handle(event)));
    }
    assert_eq!(world.node.table_size(), 0, "all within one sweep");
}

#[test]
fn peer_heard_while_queued_is_not_probed() {
    let mut world = World::settled_with(|config| config.max_probes = 1);
    let mut peers = [Peer::new(1), Peer::new(2)];
    peers.iter_mut().for_each(|peer| {
        world.meet(peer);
    });
    let first = probed(&outputs_of(world.run_for(secs(181))));
    let waiting = peers.iter_mut().find(|peer| peer.id() != first[0]).unwrap();
    world.meet(waiting);
    let outputs = world.handle(Input::Probed { peer: first[0], answer: Err(FailKind::Timeout) });
    assert!(probed(&outputs).is_empty());
}

#[test]
fn lost_probe_result_frees_its_slot_eventually() {
    let mut world = World::settled_with(|config| config.max_probes = 1);
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let probes = probed(&outputs_of(world.run_for(secs(400))));
    assert!(probes.len() > 1, "{probes:?}");
    world.probe_fails(&peer);
    assert!(!world.has(&peer));
}

#[test]
fn abandoned_slot_is_reused_at_once() {
    let mut world = World::settled_with(|config| config.max_probes = 1);
    let mut peers = [Peer::new(1), Peer::new(2), Peer::new(3)];
    peers.iter_mut().for_each(|peer| {
        world.meet(peer);
    });
    let first = probed(&outputs_of(world.run_for(secs(181))))[0];
    // This delay makes the next probe time out between two sweeps.
    world.run_for(secs(30));
    let outputs = world.handle(Input::Probed { peer: first, answer: Err(FailKind::Timeout) });
    let second = probed(&outputs)[0];
    world.advance(secs(59));
    assert!(probed(&world.tick()).is_empty());
    world.advance(secs(1));
    let third = probed(&world.tick());
    assert!(third.len() == 1 && ![first, second].contains(&third[0]), "{third:?}");
}

#[test]
fn staleness_follows_the_peers_own_interval() {
    let mut world = World::settled_with(|config| config.announce_interval = secs(3600));
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    assert_eq!(probed(&outputs_of(world.run_for(secs(181)))), [peer.id()]);
}

#[test]
fn wall_clock_jump_expires_no_peers() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.now.unix += secs(1_000_000);
    assert!(probed(&outputs_of(world.run_for(secs(119)))).is_empty());
    world.now.unix -= secs(2_000_000);
    assert!(probed(&world.tick()).is_empty());
    assert!(world.node.next_deadline() < world.now.mono + secs(60));
    assert_ne!(peer.id(), secret(0).public());
}

#[test]
fn lost_permanent_member_is_listed_until_it_is_forgotten() {
    let (mut world, mut member, mut guest) = (World::settled(), Peer::new(1), Peer::new(2));
    let network = id_proto::Network::derive("office", "s").unwrap();
    let roster = crate::roster::Roster::found(&network, member.id(), &secret(9), 0).unwrap();
    let lost =
        |peer: &mut Peer| (peer.announce(world.now), PeerState::Lost.into(), secs(100 * 3600));
    let known = vec![lost(&mut member), lost(&mut guest)];
    world.node.reserve_names(roster.reserved_names(), world.now);
    world.node.begin_with_known(known, true, world.now);
    world.run_for(secs(600));
    assert_eq!([member.id(), guest.id()].map(|it| world.node.is_gone(&it)), [true, false]);
    world.node.remember_gone(secs(3600), world.now);
    assert!(!world.node.is_gone(&member.id()), "a shorter retention applies to members too");
}

#[test]
fn gone_peer_retention_survives_a_restart() {
    const HOUR: Duration = secs(3600);
    let (mut world, mut peer) = (World::settled(), Peer::new(1));
    let known = vec![(peer.announce(world.now), PeerState::Lost.into(), 100 * HOUR)];
    world.node.begin_with_known(known, true, world.now);
    world.node.remember_gone(101 * HOUR, world.now);
    world.run_for(HOUR / 2);
    assert!(world.node.is_gone(&peer.id()));
    world.run_for(HOUR);
    assert!(!world.node.is_gone(&peer.id()));
}

#[test]
fn isolated_node_loses_a_few_strangers_only_while_it_is_online() {
    for (is_online, n_others, is_kept) in [(true, 15, false), (false, 15, true), (true, 16, true)] {
        let (mut world, peer) = probing();
        assert!(!world.node.is_private());
        (0..n_others).for_each(|seed| drop(world.meet(&mut Peer::new(10 + seed))));
        world.handle(Input::NeighbourDown(world.neighbour()));
        world.node.set_online(is_online);
        world.probe_fails(&peer);
        assert_eq!(world.has(&peer), is_kept, "online: {is_online}, {n_others} others");
    }
}
