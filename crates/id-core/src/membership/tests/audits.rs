//! Tables that exceed their responder's quota.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    SignedAnnouncement,
    iroh_base::{PublicKey, TransportAddr},
};

use super::fixture::{Peer, World, probed, secs, unverified};
use crate::{
    interface::Input,
    membership::{Refusal, SyncEnd},
};

/// The allowance of a joining node, which is also the usual quota of this table size.
const QUOTA: usize = 2048;
/// What the budget for evictions admits in addition.
const BURST: usize = 64;
const PAGE: usize = 250;

/// Returns a node that has asked its first neighbour for its table.
fn joiner() -> World {
    let mut world = World::with(|config| {
        (config.max_entries, config.max_joining) = (16 * QUOTA, QUOTA);
        config.verify_gap = Some(secs(1));
    });
    world.tick();
    world.handle(Input::NeighbourUp(world.neighbour()));
    assert_eq!(world.node.syncs.source(), Some(world.neighbour()));
    world
}

fn announcement(world: &World, seed: usize) -> SignedAnnouncement {
    let mut peer = Peer { interval_secs: 86_400, ..Peer::new(2000 + seed as u16) };
    let mut draft = peer.draft(world.now);
    draft.addrs = vec![TransportAddr::Ip(([1, 1, 1, 1], 1).into())];
    peer.sign(draft)
}

/// Reads `n` entries as the runtime does, with dials ending only while the sync is paused. Returns
/// the numbers of real and invented entries that were accepted, and of dials.
fn read(world: &mut World, n: usize, is_real: impl Fn(usize) -> bool) -> (usize, usize, usize) {
    let (by, mut real, mut pending) = (world.neighbour(), BTreeMap::new(), Vec::new());
    let mut n_dials = 0;
    for seed in 0..n {
        let announcement = announcement(world, seed);
        pending.extend(probed(&world.told(&announcement, secs(1))));
        real.extend(is_real(seed).then_some((announcement.node_id, announcement)));
        while seed % PAGE == 0 && world.node.pauses_sync(&by) {
            let peer = pending.remove(0);
            let answer = real.get(&peer).map(unverified).ok_or(id_proto::FailKind::Timeout);
            pending.extend(probed(&world.handle(Input::Probed { peer, answer })));
            n_dials += 1;
        }
        if seed % PAGE == 0 && !world.node.wants_more_of(&by) {
            break;
        }
    }
    let n_real = real.keys().filter(|peer| world.node.table.contains(peer)).count();
    (n_real, world.node.table_size() - n_real, n_dials + pending.len())
}

#[test]
fn honest_table_is_read_whole_at_the_cost_of_a_few_dials() {
    let mut joining = joiner();
    let mut settled = joiner();
    settled.advance(secs(61));
    for world in [&mut joining, &mut settled] {
        let (n_real, _, n_dials) = read(world, 3 * QUOTA, |_| true);
        assert_eq!((n_real, world.refused(Refusal::IntroducerBudget)), (3 * QUOTA, 0));
        assert!(
            n_dials <= 3 * QUOTA / 1024 * 8,
            "{n_dials} dials, at most eight per 1,024 entries"
        );
    }
}

#[test]
fn invented_peers_get_only_the_quota() {
    let (_, n_invented, n_dials) = read(&mut joiner(), 3 * QUOTA, |_| false);
    assert_eq!((n_invented, n_dials), (QUOTA + BURST, 8));
}

/// Starts another sync from the neighbour after `wait`, and returns the peers that are then dialled.
fn sync_again(world: &mut World, wait: Duration) -> Vec<PublicKey> {
    let peer = world.neighbour();
    world.handle(Input::Synced { peer, end: SyncEnd::Complete });
    world.advance(wait);
    world.node.syncs.want();
    let outputs = world.tick();
    assert_eq!(world.node.syncs.source(), Some(peer));
    let is_sampled = |it: &PublicKey| world.node.audits.drawn(&peer).any(|drawn| drawn == it);
    probed(&outputs).into_iter().filter(is_sampled).collect()
}

#[test]
fn sample_that_timed_out_earns_its_credit_in_a_later_sync() {
    let mut world = joiner();
    let by = world.neighbour();
    read(&mut world, 3 * QUOTA, |_| false);
    assert_eq!(world.node.audits.credit(&by), 0);
    let again = sync_again(&mut world, secs(11));
    assert!(!again.is_empty() && world.node.pauses_sync(&by));
    let mut pending = again;
    while let Some(peer) = pending.pop() {
        let answer = Ok(unverified(&world.node.table.get(&peer).unwrap().announcement));
        pending.extend(probed(&world.handle(Input::Probed { peer, answer })));
    }
    assert!(!world.node.pauses_sync(&by));
    let credit = world.node.audits.credit(&by);
    assert!((QUOTA - 512 - 16..QUOTA).contains(&credit), "{credit}");
}

#[test]
fn silent_sample_is_dialled_three_times_and_earns_nothing() {
    let mut world = joiner();
    let by = world.neighbour();
    let (_, _, mut n_dials) = read(&mut world, 3 * QUOTA, |_| false);
    let mut sampled = BTreeSet::new();
    for _ in 0..14 {
        // Another entry keeps the responder's record from expiring.
        world.node.audits.on_added(by, by, world.now.mono);
        for peer in sync_again(&mut world, secs(100)) {
            world.handle(Input::Probed { peer, answer: Err(id_proto::FailKind::Timeout) });
            sampled.insert(peer);
            n_dials += 1;
        }
    }
    assert_eq!((sampled.len(), n_dials, world.node.audits.credit(&by)), (8, 24, 0));
}

#[test]
fn real_peers_earn_no_room_for_invented_ones() {
    let (n_real, n_invented, _) = read(&mut joiner(), 4 * QUOTA, |seed| seed < 1537);
    assert!(n_real == 1537 && n_invented <= QUOTA + BURST, "{n_invented} invented");
}

#[test]
fn mixed_table_earns_about_its_real_share() {
    let (n_real, n_invented, n_dials) = read(&mut joiner(), 6 * QUOTA, |seed| seed % 2 == 0);
    assert!(n_real > QUOTA / 2 + BURST && n_invented <= 2 * QUOTA, "{n_real}, {n_invented}");
    assert!(n_dials <= 32, "{n_dials} dials");
}

#[test]
fn credit_does_not_apply_to_gossip_and_expires() {
    let mut world = joiner();
    let by = world.neighbour();
    read(&mut world, 2 * QUOTA, |_| true);
    let gossiped: Vec<_> = (10_000..10_200).map(|seed| announcement(&world, seed)).collect();
    gossiped.iter().for_each(|it| drop(world.hear(it)));
    assert_eq!(world.node.table_size(), 2 * QUOTA + BURST);
    assert!(world.node.audits.credit(&by) >= QUOTA);
    world.run_for(secs(661));
    assert_eq!(world.node.audits.credit(&by), 0);
}

#[test]
fn only_later_syncs_from_unproven_responders_are_throttled() {
    for is_real in [false, true] {
        let mut world = joiner();
        let peer = world.neighbour();
        assert!(!world.node.throttles_sync(&peer));
        read(&mut world, QUOTA, |_| is_real);
        world.handle(Input::Synced { peer, end: SyncEnd::Complete });
        assert_eq!(world.node.throttles_sync(&peer), !is_real);
    }
}
