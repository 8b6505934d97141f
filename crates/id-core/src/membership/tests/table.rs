//! The table's bound and its eviction policy.

use std::{sync::Arc, time::Duration};

use id_proto::{Source, iroh_base::PublicKey};

use super::fixture::{Peer, World, forgotten, millis, secret, secs, unverified};
use crate::{
    interface::{Input, Output},
    membership::{
        Entry, Moment, News, Refusal, RemovalReason,
        table::{EvictionPriority, Table},
    },
};

/// Returns a settled node whose table is full with three peers, heard a second apart.
fn full() -> (World, Vec<Peer>) {
    let mut world = World::settled_with(|config| config.max_entries = 3);
    let mut peers: Vec<_> = (1..=3).map(Peer::new).collect();
    for peer in &mut peers {
        world.meet(peer);
        world.advance(secs(1));
    }
    (world, peers)
}

fn verify(world: &mut World, peer: &mut Peer) {
    let answer = peer.announce(world.now);
    world.probe_answers(peer, &answer);
    assert!(world.entry(peer).verified.is_some());
}

#[test]
fn full_table_evicts_the_oldest() {
    let (mut world, mut peers) = full();
    // A peer that was heard again is no longer the oldest.
    world.meet(&mut peers[0]);
    let mut newcomer = Peer::new(4);
    let announcement = newcomer.announce(world.now);
    let outputs = world.hear(&announcement);
    assert_eq!(forgotten(&outputs), [(peers[1].id(), RemovalReason::Evicted)]);
    assert!(matches!(outputs.last(), Some(Output::Learned { is_new: true, .. })));
    assert_eq!(world.node.table_size(), 3);
}

#[test]
fn update_causes_no_eviction() {
    let (mut world, mut peers) = full();
    let news = peers[2].announce(world.now);
    assert!(forgotten(&world.hear(&news)).is_empty());
    assert_eq!(world.node.table_size(), 3);
}

#[test]
fn verified_peer_is_never_evicted() {
    let (mut world, mut peers) = full();
    verify(&mut world, &mut peers[0]);
    world.advance(secs(100));
    for seed in 4..50 {
        world.advance(secs(1));
        world.meet(&mut Peer::new(seed));
        assert!(world.has(&peers[0]));
    }
}

#[test]
fn table_of_verified_peers_refuses_new_ones() {
    let (mut world, mut peers) = full();
    peers.iter_mut().for_each(|peer| verify(&mut world, peer));
    let announcement = Peer::new(4).announce(world.now);
    assert!(world.hear(&announcement).is_empty());
    assert_eq!(world.refused(Refusal::TableFull), 1);
    // Updates of its peers are still accepted, and they stay verified.
    world.meet(&mut peers[1]);
    assert!(world.entry(&peers[1]).verified.is_some());
}

#[test]
fn older_entry_cannot_evict_newer_ones() {
    let (mut world, _) = full();
    let announcement = Peer::new(4).announce(world.now);
    assert!(world.told(&announcement, secs(50)).is_empty());
    assert_eq!(world.refused(Refusal::TableFull), 1);
    assert_eq!(forgotten(&world.told(&announcement, secs(0))).len(), 1);
}

#[test]
fn evicted_peer_may_return() {
    let (mut world, peers) = full();
    let last = world.entry(&peers[0]).announcement.clone();
    world.meet(&mut Peer::new(4));
    assert!(!world.has(&peers[0]));
    world.advance(secs(1));
    world.hear(&last);
    assert!(world.has(&peers[0]));
}

#[test]
fn answer_after_eviction_is_admitted_as_new() {
    let (mut world, mut peers) = full();
    world.meet(&mut Peer::new(4));
    world.advance(secs(1));
    let answer = peers[0].announce(world.now);
    world.handle(Input::Probed { peer: peers[0].id(), answer: Ok(unverified(&answer)) });
    assert!(world.entry(&peers[0]).verified.is_some());
    assert_eq!(world.node.table_size(), 3);
}

#[test]
fn view_is_an_immutable_copy() {
    let (mut world, peers) = full();
    let view = world.node.view();
    assert_eq!(world.node.news(), News::Nothing);
    world.meet(&mut Peer::new(4));
    assert_eq!(world.node.news(), News::Peers);
    let mut ids: Vec<_> = peers.iter().map(Peer::id).collect();
    ids.sort();
    assert_eq!(view.entries.iter().map(|entry| entry.node_id()).collect::<Vec<_>>(), ids);
    assert_eq!(view.neighbours, [world.neighbour()]);
    assert_eq!(view.to_wire(world.now.mono).count(), 4, "the node itself comes first");
}

/// Returns a full table with this many peers per introducer, heard a second apart, and their ids.
fn brought(n_by: &[(PublicKey, u16)]) -> (Table, Vec<PublicKey>) {
    let n: u16 = n_by.iter().map(|(_, n)| n).sum();
    let mut table = Table::new(n.into());
    let introducers = n_by.iter().flat_map(|(by, n)| std::iter::repeat_n(*by, (*n).into()));
    let mut peers = Vec::new();
    for (seed, introducer) in (1..).zip(introducers) {
        let announcement = Peer::new(seed).announce(World::new().now);
        let heard = heard_at(u64::from(seed));
        peers.push(announcement.node_id);
        table.insert(Arc::new(Entry::new(announcement, Source::Gossip, introducer, heard)));
    }
    table.check_invariants();
    (table, peers)
}

fn heard_at(seconds: u64) -> Moment {
    Moment::before(secs(seconds), Duration::ZERO)
}

/// Returns three introducers, sorted by id.
fn introducers() -> [PublicKey; 3] {
    let mut ids = [2001, 2002, 2003].map(|seed| secret(seed).public());
    ids.sort();
    ids
}

#[test]
fn largest_introducer_loses_its_oldest() {
    let [a, b, nobody] = introducers();
    let (table, peers) = brought(&[(a, 4), (b, 2)]);
    let place = |by, at| table.eviction_for(&by, heard_at(at), EvictionPriority::Claimed);
    assert_eq!(place(b, 9), Ok(Some(peers[0])));
    assert_eq!(place(nobody, 9), Ok(Some(peers[0])));
    assert_eq!(place(a, 9), Ok(Some(peers[0])), "its own");
    assert_eq!(place(a, 1), Err(Refusal::TableFull), "heard in the same moment as its oldest");
    assert_eq!(place(a, 2), Ok(Some(peers[0])));
}

#[test]
fn tied_introducer_evicts_its_own() {
    let [a, b, _] = introducers();
    let (table, peers) = brought(&[(a, 3), (b, 3)]);
    let place = |by| table.eviction_for(&by, heard_at(9), EvictionPriority::Claimed);
    assert_eq!((place(a), place(b)), (Ok(Some(peers[0])), Ok(Some(peers[3]))));
}

/// The quota of a table of two hundred is 64.
#[test]
fn introducer_at_quota_evicts_its_own() {
    let [a, b, _] = introducers();
    for (n, of_whom) in [(63, 0), (64, 136), (65, 135)] {
        let (table, peers) = brought(&[(a, 200 - n), (b, n)]);
        let place = table.eviction_for(&b, heard_at(999), EvictionPriority::Claimed);
        assert_eq!(place, Ok(Some(peers[of_whom])), "{n}");
        let place = table.eviction_for(&b, heard_at(999), EvictionPriority::Certain);
        assert_eq!(place, Ok(Some(peers[0])), "a certain peer evicts from the largest introducer");
    }
}

#[test]
fn overdue_after_one_and_a_half_intervals_stale_after_lifetime() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let (entry, heard) = (world.entry(&peer), world.now.mono);
    let nano = Duration::from_nanos(1);
    assert!(!entry.is_overdue(heard + secs(45)) && entry.is_overdue(heard + secs(45) + nano));
    assert!(!entry.is_stale(heard + secs(120)) && entry.is_stale(heard + secs(120) + nano));
    assert_eq!(entry.overdue_at(heard + millis(500)), heard + secs(45));
    assert_eq!(entry.overdue_at(heard + secs(46)), heard + secs(46));
}
