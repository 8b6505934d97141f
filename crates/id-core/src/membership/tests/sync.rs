//! The timing and the sources of syncs.

use id_proto::{PeerEntry, Source, iroh_base::PublicKey};

use super::fixture::{Peer, World, asked_for_table, millis, outputs_of, secret, secs};
use crate::{
    interface::Input,
    membership::{Refusal, SyncEnd},
};

fn id(seed: u16) -> PublicKey {
    secret(seed).public()
}

/// Returns the ids of the seeds, sorted.
fn ids(seeds: std::ops::Range<u16>) -> Vec<PublicKey> {
    let mut ids: Vec<_> = seeds.map(id).collect();
    ids.sort();
    ids
}

/// Returns a node with these known neighbours, after its first sync.
fn with_neighbours(seeds: std::ops::Range<u16>) -> World {
    let mut world = World::new();
    world.tick();
    for seed in seeds.clone() {
        world.meet(&mut Peer::new(seed));
        world.handle(Input::NeighbourUp(id(seed)));
    }
    world.handle(Input::Synced { peer: id(seeds.start), end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs_of(world.run_for(secs(10)))).is_empty());
    world
}

#[test]
fn first_neighbour_is_synced_at_once() {
    let mut world = World::new();
    world.tick();
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(id(1)))), [id(1)]);
}

#[test]
fn entries_age_while_a_response_is_read() {
    let mut world = World::new();
    world.handle(Input::NeighbourUp(world.neighbour()));
    let mut peers = [1, 2].map(Peer::new);
    for announcement in peers.each_mut().map(|peer| peer.announce(world.now)) {
        world.told(&announcement, secs(7));
        world.advance(secs(20));
    }
    assert_eq!(peers.map(|it| world.entry(&it).heard.age(world.now.mono)), [secs(47); 2]);
}

/// Returns a joiner that has synced `n` peers from the first of two neighbours. If `was_heard`, it
/// knew them before.
fn joiner_with_table_of(n: u16, was_heard: bool) -> (World, Vec<PublicKey>) {
    let mut world = World::new();
    world.tick();
    let first = world.neighbour();
    let mut asked = asked_for_table(&world.handle(Input::NeighbourUp(first)));
    world.handle(Input::NeighbourUp(id(1)));
    let peers: Vec<_> = (1..=n).map(|seed| Peer::new(seed).announce(world.now)).collect();
    for announcement in &peers {
        if was_heard {
            world.hear(announcement);
        }
        world.told(announcement, secs(0));
    }
    world.handle(Input::Synced { peer: first, end: SyncEnd::Complete });
    asked.extend(asked_for_table(&outputs_of(world.run_for(secs(10)))));
    (world, asked)
}

#[test]
fn joiner_syncs_from_a_second_neighbour() {
    let (world, asked) = joiner_with_table_of(5, true);
    assert_eq!(asked, [world.neighbour(), id(1)]);
}

#[test]
fn large_table_that_introduces_the_other_neighbours_ends_the_syncs() {
    let (world, asked) = joiner_with_table_of(100, false);
    assert_eq!(asked, [world.neighbour()]);
}

#[test]
fn neighbour_that_the_table_did_not_introduce_is_synced() {
    let (world, asked) = joiner_with_table_of(100, true);
    assert_eq!(asked, [world.neighbour(), id(1)]);
}

#[test]
fn unknown_neighbour_is_synced() {
    let mut world = with_neighbours(1..4);
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(id(9)))), [id(9)]);
    assert_eq!(world.node.out.stats.syncs, 2);
}

#[test]
fn self_introduced_neighbour_is_synced() {
    let mut world = with_neighbours(1..4);
    let mut stranger = Peer::new(9);
    world.hear_from(stranger.id(), &stranger.announce(world.now));
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(id(9)))), [id(9)]);
}

#[test]
fn known_neighbour_is_not_synced() {
    let mut world = with_neighbours(1..3);
    world.meet(&mut Peer::new(3));
    assert!(asked_for_table(&world.handle(Input::NeighbourUp(id(3)))).is_empty());
}

#[test]
fn first_neighbour_after_isolation_is_always_synced() {
    let mut world = with_neighbours(1..2);
    world.handle(Input::NeighbourDown(id(1)));
    assert!(asked_for_table(&outputs_of(world.run_for(secs(10)))).is_empty());
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(id(1)))), [id(1)]);
}

#[test]
fn gossip_lag_triggers_a_sync() {
    let mut world = with_neighbours(1..2);
    assert_eq!(asked_for_table(&world.handle(Input::Lagged)), [id(1)]);
    assert_eq!(world.node.out.stats.lagged, 1);
}

#[test]
fn syncs_are_serial_with_a_gap() {
    let mut world = with_neighbours(1..3);
    let first = asked_for_table(&world.handle(Input::Lagged))[0];
    world.advance(millis(300));
    assert!(asked_for_table(&world.handle(Input::Lagged)).is_empty());
    let outputs = world.handle(Input::Synced { peer: first, end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs).is_empty(), "too soon");
    assert_eq!(world.node.next_deadline(), world.now.mono + millis(700));
    world.advance(millis(699));
    assert!(asked_for_table(&world.tick()).is_empty());
    world.advance(millis(1));
    assert_eq!(asked_for_table(&world.tick()).len(), 1);
    world.advance(secs(60));
    assert!(asked_for_table(&world.handle(Input::Lagged)).is_empty(), "it hasn't ended");
}

#[test]
fn failure_moves_on_to_the_next_neighbour() {
    let neighbours = ids(1..4);
    let mut world = with_neighbours(1..4);
    let mut asked = asked_for_table(&world.handle(Input::Lagged));
    for turn in 0..3 {
        let outputs = world.handle(Input::Synced { peer: asked[turn], end: SyncEnd::Failed });
        assert!(asked_for_table(&outputs).is_empty(), "the gap holds after a failure, too");
        asked.extend(asked_for_table(&outputs_of(world.run_for(secs(1 << (turn + 1))))));
    }
    let start = neighbours.iter().position(|peer| *peer == asked[0]).unwrap();
    let expected: Vec<_> = (0..4).map(|turn| neighbours[(start + turn) % 3]).collect();
    assert_eq!(asked, expected);
}

#[test]
fn repeated_failures_back_off() {
    let mut world = World::new();
    world.tick();
    let mut asked = asked_for_table(&world.handle(Input::NeighbourUp(id(1)))).len();
    for _ in 0..3600 {
        world.handle(Input::Synced { peer: id(1), end: SyncEnd::Failed });
        asked += asked_for_table(&outputs_of(world.run_for(secs(1)))).len();
    }
    assert!((100..130).contains(&asked), "{asked} times in an hour");
    // A new neighbour gets its chance as soon as the shortest gap is over.
    world.handle(Input::NeighbourUp(id(2)));
    assert!(asked_for_table(&outputs_of(world.run_for(secs(2)))).len() <= 1);
    assert_eq!(world.node.next_sync(), None);
}

#[test]
fn unsolicited_sync_result_is_ignored() {
    let mut world = with_neighbours(1..3);
    let asked = asked_for_table(&world.handle(Input::Lagged))[0];
    let other = if asked == id(1) { id(2) } else { id(1) };
    world.handle(Input::Synced { peer: other, end: SyncEnd::Failed });
    world.handle(Input::Synced { peer: asked, end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs_of(world.run_for(secs(60)))).is_empty());
}

#[test]
fn lost_sync_result_times_out() {
    let mut world = with_neighbours(1..3);
    let asked = asked_for_table(&world.handle(Input::Lagged))[0];
    world.handle(Input::NeighbourDown(asked));
    world.handle(Input::Lagged);
    let other = if asked == id(1) { id(2) } else { id(1) };
    assert_eq!(asked_for_table(&outputs_of(world.run_for(secs(121)))), [other]);
    // The late report changes nothing.
    world.handle(Input::Synced { peer: asked, end: SyncEnd::Failed });
    world.handle(Input::Synced { peer: other, end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs_of(world.run_for(secs(300)))).is_empty());
}

#[test]
fn neighbour_down_abandons_its_sync() {
    let mut world = with_neighbours(1..3);
    let asked = asked_for_table(&world.handle(Input::Lagged))[0];
    let other = if asked == id(1) { id(2) } else { id(1) };
    let mut outputs = world.handle(Input::NeighbourDown(asked));
    outputs.extend(outputs_of(world.run_for(secs(5))));
    assert_eq!(asked_for_table(&outputs), [other]);
}

#[test]
fn neighbour_down_cancels_its_pending_sync() {
    let mut world = with_neighbours(1..2);
    world.handle(Input::Lagged);
    world.handle(Input::NeighbourUp(id(9)));
    world.handle(Input::NeighbourDown(id(9)));
    world.handle(Input::Synced { peer: id(1), end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs_of(world.run_for(secs(60)))).is_empty());
}

#[test]
fn isolated_node_does_not_busy_poll() {
    let mut world = World::new();
    world.handle(Input::Lagged);
    let done = world.run_for(secs(600));
    assert!(asked_for_table(&outputs_of(done)).is_empty());
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(id(1)))), [id(1)]);
}

/// Returns a node whose only neighbour has turned out to have no table.
fn beside_a_stock_peer() -> World {
    let mut world = World::new();
    world.tick();
    let stock = world.neighbour();
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(stock))), [stock]);
    let outputs = world.handle(Input::Synced { peer: stock, end: SyncEnd::NoSource });
    assert!(asked_for_table(&outputs).is_empty(), "there is nobody else");
    world
}

#[test]
fn neighbour_without_a_table_is_skipped() {
    let mut world = beside_a_stock_peer();
    let neighbour = world.neighbour();
    world.handle(Input::Lagged);
    world.handle(Input::NeighbourDown(neighbour));
    world.handle(Input::NeighbourUp(neighbour));
    assert!(asked_for_table(&outputs_of(world.run_for(secs(500)))).is_empty());
    assert_eq!(asked_for_table(&outputs_of(world.run_for(secs(200)))), [neighbour]);
}

#[test]
fn missing_table_costs_no_gap() {
    let mut world = World::new();
    world.tick();
    let stock = world.neighbour();
    world.handle(Input::NeighbourUp(stock));
    world.handle(Input::NeighbourUp(id(1)));
    world.advance(millis(1));
    let outputs = world.handle(Input::Synced { peer: stock, end: SyncEnd::NoSource });
    assert_eq!(asked_for_table(&outputs), [id(1)]);
    // The next neighbour's failure counts as the first, with the shortest gap.
    world.handle(Input::Synced { peer: id(1), end: SyncEnd::Failed });
    assert_eq!(asked_for_table(&outputs_of(world.run_for(secs(2)))), [id(1)]);
}

#[test]
fn known_peer_is_synced_if_no_neighbour_has_a_table() {
    let mut world = beside_a_stock_peer();
    world.advance(millis(1));
    let announcement = Peer::new(1).announce(world.now);
    assert_eq!(asked_for_table(&world.hear(&announcement)), [id(1)]);
    // An unreachable peer is not tried twice in a row.
    let announcement = Peer::new(2).announce(world.now);
    world.hear(&announcement);
    world.handle(Input::Synced { peer: id(1), end: SyncEnd::Failed });
    assert_eq!(asked_for_table(&outputs_of(world.run_for(secs(2)))), [id(2)]);
    world.handle(Input::Synced { peer: id(2), end: SyncEnd::Complete });
    assert!(asked_for_table(&outputs_of(world.run_for(secs(100)))).is_empty());
}

#[test]
fn announcing_neighbour_becomes_a_source() {
    let mut world = World::new();
    world.tick();
    let mut peer = Peer::new(1);
    world.handle(Input::NeighbourUp(peer.id()));
    world.handle(Input::Synced { peer: peer.id(), end: SyncEnd::NoSource });
    world.advance(millis(1));
    let announcement = peer.announce(world.now);
    assert_eq!(asked_for_table(&world.hear(&announcement)), [peer.id()]);
}

#[test]
fn number_of_skipped_sources_is_bounded() {
    let mut world = with_neighbours(1..2);
    for seed in 100..200 {
        world.handle(Input::NeighbourUp(id(seed)));
        world.run_for(secs(1));
        world.handle(Input::Synced { peer: id(seed), end: SyncEnd::NoSource });
        world.handle(Input::NeighbourDown(id(seed)));
    }
    assert!(world.node.syncs.n_no_sources() <= 64);
}

/// An attacker can invent entries without end.
#[test]
fn over_budget_response_is_abandoned() {
    let mut world = World::settled_with(|config| config.max_entries = 2048);
    world.run_for(secs(61));
    let teller = id(10_000);
    assert_eq!(asked_for_table(&world.handle(Input::NeighbourUp(teller))), [teller]);
    let tell = |world: &mut World, seed: u16| {
        let announcement = Peer::new(seed).announce(world.now);
        let item =
            PeerEntry { announcement, age: secs(0), source: Source::Gossip, verified_age: None };
        world.handle(Input::Told { item: &item.encode(), by: teller });
    };
    let mut seeds = 1..;
    while world.refused(Refusal::IntroducerBudget) < 1023 {
        tell(&mut world, seeds.next().unwrap());
    }
    assert!(world.node.wants_more_of(&teller));
    assert!(!world.node.wants_more_of(&id(10_001)), "nobody asked it");
    tell(&mut world, seeds.next().unwrap());
    assert!(!world.node.wants_more_of(&teller));
    world.handle(Input::Synced { peer: teller, end: SyncEnd::Complete });
    assert!(!world.node.wants_more_of(&teller));
}

/// Tables are sent in id order, and one neighbour's budget covers only the first part.
#[test]
fn second_neighbour_supplies_the_over_budget_rest() {
    let mut world = World::settled_with(|config| {
        (config.max_entries, config.max_joining) = (4096, 1000);
    });
    let mut peers: Vec<_> = (2001..=3800).map(|seed| Peer::new(seed).announce(world.now)).collect();
    peers.sort_by_key(|announcement| announcement.node_id);
    world.meet(&mut Peer::new(1001));
    world.handle(Input::NeighbourUp(id(1001)));
    let mut done = world.handle(Input::Lagged);
    for _ in 0..2 {
        assert!(world.node.table_size() < 1800);
        done.extend(outputs_of(world.run_for(secs(2))));
        let by = asked_for_table(&done)[0];
        for announcement in &peers {
            if !world.node.wants_more_of(&by) {
                break;
            }
            let (announcement, source) = (announcement.clone(), Source::Gossip);
            let entry = PeerEntry { announcement, age: secs(0), source, verified_age: None };
            world.node.handle(Input::Told { item: &entry.encode(), by }, world.now);
        }
        done = world.handle(Input::Synced { peer: by, end: SyncEnd::Complete });
    }
    assert_eq!(world.node.table_size(), 1801);
}
