//! Verification dials and the dial budget.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    AddressPolicy, FailKind, Network, SignedAnnouncement,
    iroh_base::{PublicKey, TransportAddr},
};

use super::fixture::{
    Peer, VERIFY_GAP, World, forgotten, outputs_of, probed, secret, secs, unverified,
};
use crate::{
    interface::{Input, Output},
    membership::{DialReason, RemovalReason, SyncEnd},
};

/// The burst of failed dials per introducer.
const DIALS: usize = 16;

/// Returns an announcement of the peer with these addresses.
fn announce_at(world: &World, peer: &mut Peer, addrs: &[&str]) -> SignedAnnouncement {
    let mut draft = peer.draft(world.now);
    let ip = |addr: &&str| TransportAddr::Ip(addr.parse().unwrap());
    draft.addrs = addrs.iter().map(ip).collect();
    peer.sign(draft)
}

/// Returns a settled node that verifies one peer per second.
fn settled() -> World {
    World::settled_with(|config| config.verify_gap = Some(VERIFY_GAP))
}

/// Delivers dialable peers from one neighbour.
fn meet(world: &mut World, from: PublicKey, seeds: std::ops::Range<u16>) -> Vec<Peer> {
    let mut peers: Vec<_> = seeds.map(Peer::new).collect();
    for peer in &mut peers {
        peer.interval_secs = 3600;
        let announcement = announce_at(world, peer, &["1.1.1.1:1"]);
        world.hear_from(from, &announcement);
    }
    peers
}

/// Runs for `time`, answering or failing each probe at once. Returns the probes and their times.
fn run(
    world: &mut World,
    time: Duration,
    mut answer: impl FnMut(&PublicKey) -> Option<SignedAnnouncement>,
) -> Vec<(Duration, PublicKey)> {
    let end = world.now.mono + time;
    let mut dials = Vec::new();
    while world.now.mono < end {
        let step = world.node.next_deadline().min(end);
        let mut waiting = probed(&outputs_of(world.run_until(step)));
        while let Some(peer) = waiting.pop() {
            dials.push((world.now.mono, peer));
            let answer = answer(&peer).as_ref().map(unverified);
            waiting.extend(probed(
                &world.handle(Input::Probed { peer, answer: answer.ok_or(FailKind::Timeout) }),
            ));
        }
    }
    dials
}

fn n_verified(world: &World) -> usize {
    world.node.table_size() - world.node.table.n_unverified()
}

#[test]
fn verification_slows_down_after_eight_peers() {
    let mut world = settled();
    let from = world.neighbour();
    let peers = meet(&mut world, from, 1..31);
    let held: Vec<_> = peers.iter().map(|peer| world.entry(peer).announcement.clone()).collect();
    let dials = run(&mut world, secs(240), |id| held.iter().find(|it| it.node_id == *id).cloned());
    assert_eq!(dials.len(), 30, "each once");
    let gaps: Vec<_> = dials.windows(2).map(|pair| (pair[1].0 - pair[0].0).as_secs()).collect();
    assert_eq!(gaps, [&[1; 8][..], &[10; 21]].concat());
    assert_eq!(n_verified(&world), 30);
    assert_eq!(world.node.out.stats.verifications, 30);
}

#[test]
fn urgent_verification_is_sixty_times_faster() {
    let n_dials = |max_entries, n: u16| {
        let mut world = World::settled_with(|config| {
            (config.verify_gap, config.max_entries) = (Some(secs(1)), max_entries);
        });
        let from = world.neighbour();
        meet(&mut world, from, 1..n + 1);
        run(&mut world, secs(600), |_| None).len()
    };
    // The introducer's burst of 16 and then one per 40 s; or one per minute if not urgent.
    assert!((16..=16 + 16).contains(&n_dials(57, 51)));
    assert!((10..=11).contains(&n_dials(58, 51)));
}

/// Returns the credible size of a table of 2,000 peers, and the dials in an hour. The peers that
/// `answer` come first.
fn sampled(n_answering: usize) -> (usize, usize) {
    let mut world = World::settled_with(|config| config.verify_gap = Some(secs(1)));
    let from = world.neighbour();
    let peers = meet(&mut world, from, 1..2001);
    let held =
        peers[..n_answering].iter().map(|it| (it.id(), world.entry(it).announcement.clone()));
    let held: BTreeMap<_, _> = held.collect();
    let dials = run(&mut world, secs(3600), |id| held.get(id).cloned());
    (world.node.table.n_credible(), dials.len())
}

#[test]
fn size_of_a_large_table_is_estimated_by_a_sample() {
    let (n_credible, n_dials) = sampled(2000);
    assert!(n_credible >= 2000 && n_dials <= 16 + 7, "{n_credible} after {n_dials} dials");
    let (n_credible, n_dials) = sampled(100);
    assert!(n_credible <= 700 && n_dials <= 16 + 60, "{n_credible} after {n_dials} dials");
}

#[test]
fn verified_former_neighbour_is_not_rejoined() {
    let mut world = settled();
    let peer = meet(&mut world, secret(1000).public(), 1..2).remove(0);
    let announcement = world.entry(&peer).announcement.clone();
    world.handle(Input::NeighbourUp(peer.id()));
    world.handle(Input::NeighbourDown(peer.id()));
    let probe = outputs_of(world.run_for(secs(60)));
    assert_eq!(probed(&probe), [peer.id()]);
    let outputs = world.probe_answers(&peer, &announcement);
    assert!(!outputs.iter().any(|output| matches!(output, Output::Connect(_))), "{outputs:?}");
    assert_eq!(n_verified(&world), 1);
}

#[test]
fn peer_is_not_dialled_twice_at_once() {
    let mut world = settled();
    let mut peer = Peer::new(1);
    let announcement = announce_at(&world, &mut peer, &["1.1.1.1:1"]);
    world.hear(&announcement);
    world.node.dial(peer.id().into(), DialReason::Stale, world.now.mono);
    assert_eq!(probed(&world.take_outputs()), [peer.id()]);
    assert_eq!(probed(&outputs_of(world.run_for(secs(10)))), []);
}

#[test]
fn introducers_take_turns() {
    let mut world = settled();
    let (one, other) = (secret(1001).public(), secret(1002).public());
    meet(&mut world, one, 1..100);
    let few = meet(&mut world, other, 101..106);
    let dials = run(&mut world, secs(12), |_| None);
    let of_few = |(_, id): &&(Duration, PublicKey)| few.iter().any(|peer| peer.id() == *id);
    assert_eq!(dials.iter().filter(of_few).count(), 5);
}

#[test]
fn undialable_peer_stays_while_it_announces() {
    let mut world = settled();
    let from = world.neighbour();
    let peers = meet(&mut world, from, 1..2);
    let dials = run(&mut world, secs(1700), |_| None);
    assert_eq!(dials.len(), 3, "and is tried again every ten minutes");
    assert!(world.has(&peers[0]));
    assert_eq!(n_verified(&world), 0);
}

#[test]
fn failed_dials_are_limited_per_introducer() {
    let mut world = settled();
    let from = world.neighbour();
    meet(&mut world, from, 1..500);
    let dials = run(&mut world, secs(400), |_| None);
    assert!((DIALS..=DIALS + 10).contains(&dials.len()), "{}", dials.len());
}

#[test]
fn answer_refunds_the_dial_budget() {
    // Verification is urgent in a nearly full table.
    let mut world = World::settled_with(|config| {
        (config.verify_gap, config.max_entries) = (Some(secs(1)), 128);
    });
    let from = world.neighbour();
    let peers = meet(&mut world, from, 1..129);
    let held: Vec<_> = peers.iter().map(|peer| world.entry(peer).announcement.clone()).collect();
    let mut n_dials = 0;
    // One in ten is dead.
    let dials = run(&mut world, secs(120), |id| {
        n_dials += 1;
        held.iter().find(|it| it.node_id == *id && n_dials % 10 != 0).cloned()
    });
    assert!(dials.len() >= 119, "{}", dials.len());
}

#[test]
fn answer_from_another_network_is_not_refunded() {
    let mut world = settled();
    let from = world.neighbour();
    meet(&mut world, from, 1..500);
    let elsewhere = Network::derive("another", "secret").unwrap();
    let mut peers: Vec<_> = (1..500).map(Peer::new).collect();
    peers.iter_mut().for_each(|peer| peer.network = elsewhere.clone());
    let now = world.now;
    let dials = run(&mut world, secs(100), |id| {
        peers.iter_mut().find(|peer| peer.id() == *id).map(|peer| peer.announce(now))
    });
    assert!(dials.len() <= DIALS + 3, "{}", dials.len());
}

#[test]
fn isolated_node_does_not_verify() {
    let mut world = settled();
    let from = world.neighbour();
    meet(&mut world, from, 1..10);
    let neighbour = world.neighbour();
    world.handle(Input::NeighbourDown(neighbour));
    let before = world.node.out.stats.verifications;
    run(&mut world, secs(600), |_| None);
    assert_eq!(world.node.out.stats.verifications, before);
}

#[test]
fn completed_sync_verifies_the_neighbour() {
    for end in [SyncEnd::Complete, SyncEnd::Failed, SyncEnd::NoSource] {
        let mut world = World::settled();
        let mut peer = Peer::new(1);
        world.meet(&mut peer);
        world.handle(Input::Synced { peer: peer.id(), end });
        assert_eq!(world.entry(&peer).verified.is_some(), end == SyncEnd::Complete, "{end:?}");
    }
}

#[test]
fn excess_unverified_dead_peers_are_removed_unprobed() {
    let mut world = World::settled();
    let mut peers: Vec<_> = (1..=100).map(Peer::new).collect();
    peers.iter_mut().for_each(|peer| drop(world.meet(peer)));
    let mut removed = Vec::new();
    let mut n_dials = 0;
    while world.now.mono < secs(420) {
        let mut outputs = world.tick();
        world.advance(secs(1));
        for peer in probed(&outputs) {
            n_dials += 1;
            outputs.extend(world.handle(Input::Probed { peer, answer: Err(FailKind::Timeout) }));
        }
        removed.extend(forgotten(&outputs));
    }
    assert_eq!(world.node.table_size(), 0);
    let n_unasked = removed.iter().filter(|(_, why)| *why == RemovalReason::Unasked).count();
    assert!((DIALS..=DIALS + 8).contains(&n_dials), "{n_dials}");
    assert_eq!(n_dials + n_unasked, 100);
}

#[test]
fn verified_peers_are_always_probed_before_removal() {
    let mut world = World::settled();
    let mut peers: Vec<_> = (1..=100).map(Peer::new).collect();
    for peer in &mut peers {
        let announcement = world.meet(peer);
        world.probe_answers(peer, &announcement);
    }
    // Removed peers are redialled periodically.
    let dials = run(&mut world, secs(200), |_| None);
    let dialled: BTreeSet<_> = dials.into_iter().map(|(_, peer)| peer).collect();
    assert_eq!(dialled.len(), 100);
    assert_eq!(world.node.out.stats.removed(RemovalReason::ProbeFailed), 100);
}

#[test]
fn strangers_local_addresses_are_not_dialled() {
    let mut world = settled();
    let mut peer = Peer::new(1);
    let local = ["127.0.0.1:1", "10.0.0.1:1", "192.168.1.1:1", "169.254.169.254:80"];
    let announcement = announce_at(&world, &mut peer, &local);
    world.hear(&announcement);
    assert!(world.node.dialable(&announcement).is_empty());
    assert!(run(&mut world, secs(100), |_| None).is_empty(), "nor looked up");

    let mut other = Peer::new(2);
    let mixed = announce_at(&world, &mut other, &["10.0.0.1:1", "1.1.1.1:1"]);
    world.hear(&mixed);
    let outputs = outputs_of(world.run_for(secs(2)));
    let dialled = outputs.iter().find_map(|output| match output {
        Output::Probe(addr) => Some(addr.clone()),
        _ => None,
    });
    let addrs: Vec<_> = dialled.unwrap().ip_addrs().map(ToString::to_string).collect();
    assert_eq!(addrs, ["1.1.1.1:1"]);
}

#[test]
fn policy_change_reports_all_peers_again() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let announcement = announce_at(&world, &mut peer, &["10.0.0.1:1"]);
    world.hear(&announcement);
    let own = announce_at(&world, &mut Peer::new(2), &["10.0.9.9:1"]).endpoint_addr();
    let policy = AddressPolicy::new(&Network::public()).open(&own);
    let outputs = world.handle(Input::PolicyChanged(policy.clone()));
    assert!(matches!(&outputs[..], [Output::Learned { is_new: false, .. }]), "{outputs:?}");
    assert_eq!(world.node.dialable(&announcement), announcement.endpoint_addr());
    assert!(world.handle(Input::PolicyChanged(policy)).is_empty());
}
