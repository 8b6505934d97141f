//! Budgets for bad signatures.

use id_proto::{
    PeerAnnouncement, PeerEntry, SignedAnnouncement, SignedLeave, Source, iroh_base::PublicKey,
};

use super::fixture::{Peer, World, forge, gossip_message, millis, secret, secs};
use crate::{
    interface::{Input, Output},
    membership::{Refusal, table::budgets::MAX_BUDGETED_PEERS},
};

/// The burst of forgeries in unknown names per neighbour.
const STRANGERS: u64 = 64;
/// The burst in known names.
const KNOWN: u64 = 512;
/// The burst in sync responses.
const SYNCED: u64 = 16;

/// The variants of a gossip message.
const ANNOUNCE: u8 = 0;
const LEAVE: u8 = 1;

fn forged(announcement: &SignedAnnouncement) -> Vec<u8> {
    gossip_message(ANNOUNCE, &forge::<PeerAnnouncement>(announcement.bytes()))
}

/// Delivers `n` forged announcements of `peer`, each newer than the last.
fn flood(world: &mut World, from: PublicKey, peer: &mut Peer, n: u64) {
    for _ in 0..n {
        let message = forged(&peer.announce(world.now));
        assert!(world.handle(Input::Gossip { message: &message, from }).is_empty());
    }
}

/// Returns how many refused statements had their signature checked, and how many did not.
fn counted(world: &World) -> (u64, u64) {
    (world.refused(Refusal::BadSignature), world.refused(Refusal::SignatureBudget))
}

fn is_learned(outputs: &[Output]) -> bool {
    outputs.iter().any(|output| matches!(output, Output::Learned { .. }))
}

/// Returns a sync entry that is signed with another key.
fn forged_entry(announcement: SignedAnnouncement) -> Vec<u8> {
    let (good, bad) =
        (announcement.bytes().to_vec(), forge::<PeerAnnouncement>(announcement.bytes()));
    let entry =
        PeerEntry { announcement, age: secs(1), source: Source::Gossip, verified_age: None };
    let mut bytes = entry.encode();
    let at = bytes.windows(64).position(|window| window == &good[..64]).unwrap();
    bytes[at..at + bad.len()].copy_from_slice(&bad);
    bytes
}

#[test]
fn stranger_forgeries_are_checked_64_times_then_every_20_ms() {
    let mut world = World::settled();
    let (from, mut peer) = (world.neighbour(), Peer::new(1));
    flood(&mut world, from, &mut peer, 1000);
    assert_eq!(counted(&world), (STRANGERS, 1000 - STRANGERS));
    world.advance(millis(19));
    flood(&mut world, from, &mut peer, 1);
    assert_eq!(counted(&world), (STRANGERS, 1001 - STRANGERS));
    world.advance(millis(1));
    flood(&mut world, from, &mut peer, 2);
    assert_eq!(counted(&world), (STRANGERS + 1, 1002 - STRANGERS));
    world.run_for(secs(60));
    flood(&mut world, from, &mut peer, 1000);
    assert_eq!(counted(&world).0, 2 * STRANGERS + 1, "never more than 64 at once");
}

#[test]
fn known_peer_forgeries_are_checked_512_times_then_every_2_ms() {
    let mut world = World::settled();
    let (from, mut peer) = (world.neighbour(), Peer::new(1));
    world.meet(&mut peer);
    flood(&mut world, from, &mut peer, 1000);
    assert_eq!(counted(&world), (KNOWN, 1000 - KNOWN));
    world.advance(millis(1));
    flood(&mut world, from, &mut peer, 1);
    assert_eq!(counted(&world).0, KNOWN);
    world.advance(millis(1));
    flood(&mut world, from, &mut peer, 2);
    assert_eq!(counted(&world).0, KNOWN + 1);
}

#[test]
fn valid_signatures_are_free() {
    let mut world = World::settled();
    let from = world.neighbour();
    for seed in 1..900 {
        world.meet(&mut Peer::new(seed));
    }
    flood(&mut world, from, &mut Peer::new(900), STRANGERS);
    assert_eq!(counted(&world), (STRANGERS, 0));
}

#[test]
fn known_peers_are_accepted_during_a_flood() {
    let mut world = World::settled();
    let (from, mut known, mut neighbour) = (world.neighbour(), Peer::new(1), Peer::new(2));
    world.meet(&mut known);
    world.handle(Input::NeighbourUp(neighbour.id()));
    flood(&mut world, from, &mut Peer::new(3), 2_000);
    world.meet(&mut known);
    // A neighbour is known before it has announced itself.
    world.meet(&mut neighbour);
    world.hear_leave(&known.leave(world.now));
    assert!(!world.has(&known));
}

#[test]
fn new_peers_wait_during_a_flood() {
    let mut world = World::settled();
    let (from, mut newcomer) = (world.neighbour(), Peer::new(1));
    flood(&mut world, from, &mut Peer::new(3), 2_000);
    assert!(world.hear(&newcomer.announce(world.now)).is_empty());
    world.advance(millis(20));
    world.meet(&mut newcomer);
}

#[test]
fn forgery_budgets_are_per_neighbour() {
    let mut world = World::settled();
    let (from, other, mut peer) = (world.neighbour(), secret(1001).public(), Peer::new(1));
    flood(&mut world, from, &mut peer, 1000);
    let announcement = peer.announce(world.now);
    assert!(is_learned(&world.hear_from(other, &announcement)));
    flood(&mut world, from, &mut peer, 1000);
    let news = peer.announce(world.now);
    assert!(is_learned(&world.hear_from(other, &news)));
}

#[test]
fn gossip_flood_does_not_block_syncs() {
    let mut world = World::settled();
    let (from, mut known) = (world.neighbour(), Peer::new(1));
    world.meet(&mut known);
    flood(&mut world, from, &mut known, 1000);
    flood(&mut world, from, &mut Peer::new(2), 1000);
    let newcomer = Peer::new(3).announce(world.now);
    assert!(is_learned(&world.told(&newcomer, secs(1))));
}

#[test]
fn sixteen_forged_entries_block_a_responder() {
    let mut world = World::settled();
    let (by, mut known) = (world.neighbour(), Peer::new(1));
    world.meet(&mut known);
    for seed in 2..102 {
        let item = forged_entry(Peer::new(seed).announce(world.now));
        assert!(world.handle(Input::Told { item: &item, by }).is_empty());
    }
    assert_eq!(counted(&world), (SYNCED, 100 - SYNCED));
    let news = known.announce(world.now);
    assert!(world.told(&news, secs(0)).is_empty());
    assert_eq!(counted(&world), (SYNCED, 101 - SYNCED));
    // Its gossip has a separate budget.
    assert!(is_learned(&world.hear(&news)));
    world.advance(secs(10));
    assert!(is_learned(&world.told(&Peer::new(2).announce(world.now), secs(0))));
}

#[test]
fn forged_leaves_count_like_forged_announcements() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let from = world.neighbour();
    flood(&mut world, from, &mut peer, KNOWN - 1);
    let forged_leave =
        |leave: SignedLeave| gossip_message(LEAVE, &forge::<id_proto::Leave>(leave.bytes()));
    for _ in 0..2 {
        let message = forged_leave(peer.leave(world.now));
        world.gossip(&message);
    }
    assert_eq!(counted(&world), (KNOWN, 1));
    world.hear_leave(&peer.leave(world.now));
    assert!(world.has(&peer), "not even its own, until the next check");
    world.advance(millis(2));
    world.hear_leave(&peer.leave(world.now));
    assert!(!world.has(&peer));
}

#[test]
fn dial_responses_are_always_checked() {
    let mut world = World::settled();
    let (from, mut peer) = (world.neighbour(), Peer::new(1));
    world.meet(&mut peer);
    flood(&mut world, from, &mut peer, 1000);
    let answer = peer.announce(world.now);
    assert!(is_learned(&world.probe_answers(&peer, &answer)));
}

#[test]
fn peer_silenced_by_a_flood_is_probed() {
    let mut world = World::settled();
    let (from, mut peer) = (world.neighbour(), Peer::new(1));
    world.meet(&mut peer);
    let mut probes = Vec::new();
    for _ in 0..30 {
        flood(&mut world, from, &mut peer, KNOWN);
        assert!(!is_learned(&world.hear(&peer.announce(world.now))));
        let done = world.run_for(secs(10));
        probes.extend(super::fixture::probed(&super::fixture::outputs_of(done)));
        if !probes.is_empty() {
            break;
        }
    }
    assert_eq!(probes, [peer.id()]);
    let answer = peer.announce(world.now);
    world.probe_answers(&peer, &answer);
    assert_eq!(world.entry(&peer).announcement, answer);
}

#[test]
fn number_of_forgery_budgets_is_bounded() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let forger = world.neighbour();
    flood(&mut world, forger, &mut peer, STRANGERS);
    // The invariants are checked after each.
    for seed in 2000..3100 {
        flood(&mut world, secret(seed).public(), &mut peer, 1);
    }
    assert_eq!(world.node.budgets.len(), MAX_BUDGETED_PEERS);
    let refused = counted(&world).1;
    flood(&mut world, forger, &mut peer, 1);
    assert_eq!(counted(&world).1, refused + 1, "the emptiest bucket is remembered");
}

#[test]
fn sweep_drops_only_refilled_budgets() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    flood(&mut world, secret(2000).public(), &mut peer, STRANGERS);
    let just_before = world.node.next_sweep - millis(1);
    world.run_until(just_before);
    let forger = world.neighbour();
    flood(&mut world, forger, &mut peer, STRANGERS);
    assert_eq!(world.node.budgets.len(), 2);
    world.run_for(millis(1));
    assert_eq!(world.node.budgets.len(), 1);
    let refused = counted(&world).1;
    flood(&mut world, forger, &mut peer, 1);
    assert_eq!(counted(&world).1, refused + 1, "its bucket is remembered");
}
