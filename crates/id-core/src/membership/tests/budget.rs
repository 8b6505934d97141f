//! Rate limits per author and per introducer.

use std::time::Duration;

use id_proto::{PeerAnnouncement, SignedAnnouncement, Statement, iroh_base::PublicKey};

use super::fixture::{
    Peer, World, announced, facts, forge, gossip_message, millis, secret, secs, unverified,
};
use crate::{
    Bucket, Rate,
    interface::{Input, Output},
    membership::{
        MembershipConfig, OwnFacts, Refusal, SyncEnd,
        table::budgets::{AUTHOR_BURST, Budget, Budgets, MAX_BUDGETED_PEERS},
    },
};

/// A table size that gives introducers a quota of 128.
const SMALL: usize = 2048;
const QUOTA: u16 = 128;
const BURST: u16 = 64;

fn announcements(world: &World, seeds: std::ops::Range<u16>) -> Vec<SignedAnnouncement> {
    // A long interval keeps all peers fresh during a test.
    let peers = seeds.map(|seed| Peer { interval_secs: 86_400, ..Peer::new(seed) });
    peers.map(|mut peer| peer.announce(world.now)).collect()
}

/// Has the neighbour deliver new peers at once. Returns how many were accepted.
fn deliver(world: &mut World, seeds: std::ops::Range<u16>) -> usize {
    let from = world.neighbour();
    deliver_from(world, from, seeds)
}

fn deliver_from(world: &mut World, from: PublicKey, seeds: std::ops::Range<u16>) -> usize {
    let new = announcements(world, seeds);
    let is_new = |output: &Output| matches!(output, Output::Learned { is_new: true, .. });
    new.iter().filter(|it| world.hear_from(from, it).iter().any(is_new)).count()
}

/// Returns a settled node with a small table, after its join window.
fn settled(configure: impl FnOnce(&mut MembershipConfig)) -> World {
    let mut world = World::settled_with(|config| {
        config.max_entries = SMALL;
        configure(config);
    });
    world.run_for(secs(61));
    world
}

fn share(world: &mut World, introducer: PublicKey) -> usize {
    let view = world.node.view();
    let share = view.introducers.iter().find(|it| it.share.introducer == introducer);
    share.map_or(0, |it| it.share.n_entries)
}

#[test]
fn bucket_allows_a_burst_then_refills() {
    let rate = Rate { burst: 3, gap: secs(5) };
    let mut bucket = Bucket::default();
    for left in [3, 2, 1, 0, 0] {
        assert_eq!(bucket.left(rate, secs(100)), left);
        bucket.take(rate, secs(100));
    }
    assert_eq!(bucket.left(rate, millis(104_999)), 0);
    assert_eq!(bucket.left(rate, secs(105)), 1);
    assert_eq!(bucket.left(rate, millis(114_999)), 2);
    assert_eq!(bucket.left(rate, secs(115)), 3);
    assert_eq!(bucket.left(rate, secs(100_000)), 3, "never more than a burst");
    bucket.give_back(rate);
    assert_eq!(bucket.left(rate, secs(100)), 1);
}

#[test]
fn author_limit_is_five_at_once_then_one_per_five_seconds() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    for _ in 0..AUTHOR_BURST {
        world.meet(&mut peer);
    }
    let last = world.entry(&peer).announcement.clone();
    for _ in 0..100 {
        assert!(world.hear(&peer.announce(world.now)).is_empty());
    }
    assert_eq!(world.entry(&peer).announcement, last);
    assert_eq!(world.refused(Refusal::AuthorBudget), 100);
    world.advance(millis(4_999));
    assert!(world.hear(&peer.announce(world.now)).is_empty());
    world.advance(millis(1));
    let next = peer.announce(world.now);
    world.hear(&next);
    assert_eq!(world.entry(&peer).announcement, next);
    assert!(world.hear(&peer.announce(world.now)).is_empty());
}

#[test]
fn author_budget_is_checked_before_the_signature() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    (0..AUTHOR_BURST).for_each(|_| drop(world.meet(&mut peer)));
    let forged = forge::<PeerAnnouncement>(peer.announce(world.now).bytes());
    world.gossip(&gossip_message(0, &forged));
    assert_eq!(world.refused(Refusal::AuthorBudget), 1);
    assert_eq!(world.refused(Refusal::BadSignature), 0);
}

#[test]
fn forgery_is_not_charged_to_author_or_introducer() {
    let mut world = settled(|_| {});
    let mut peer = Peer::new(1);
    for _ in 0..500 {
        let forged = forge::<PeerAnnouncement>(peer.announce(world.now).bytes());
        world.gossip(&gossip_message(0, &forged));
    }
    assert_eq!(world.refused(Refusal::BadSignature), 64);
    assert_eq!(world.refused(Refusal::SignatureBudget), 500 - 64);
    world.advance(millis(20));
    (0..3).for_each(|_| drop(world.meet(&mut peer)));
    assert_eq!(deliver(&mut world, 2..2 + QUOTA + BURST - 1), usize::from(QUOTA + BURST - 1));
}

#[test]
fn leave_does_not_refill_the_author_budget() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    for _ in 0..AUTHOR_BURST {
        world.meet(&mut peer);
        world.hear_leave(&peer.leave(world.now));
        assert!(!world.has(&peer));
    }
    world.hear(&peer.announce(world.now));
    assert_eq!(world.refused(Refusal::AuthorBudget), 1);
    world.advance(secs(5));
    world.meet(&mut peer);
}

#[test]
fn quick_restart_fits_the_author_budget() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    // Start, second neighbour, leave; then the same again.
    world.meet(&mut peer);
    world.advance(secs(1));
    world.meet(&mut peer);
    world.advance(secs(2));
    world.hear_leave(&peer.leave(world.now));
    world.advance(secs(1));
    world.meet(&mut peer);
    world.advance(secs(1));
    world.meet(&mut peer);
    assert_eq!(world.n_refused(), 0);
}

#[test]
fn restart_after_a_burst_fits_the_author_budget() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    // The peer joins, gets a second neighbour, changes, and refutes a suspicion.
    for wait in [1, 5, 1, 1] {
        world.meet(&mut peer);
        world.advance(secs(wait));
    }
    world.hear_leave(&peer.leave(world.now));
    world.advance(secs(1));
    world.meet(&mut peer);
}

#[test]
fn short_interval_raises_the_author_rate() {
    let mut world = World::settled();
    let mut peer = Peer { interval_secs: 1, ..Peer::new(1) };
    for _ in 0..300 {
        world.meet(&mut peer);
        world.advance(millis(875));
    }
    assert_eq!(world.n_refused(), 0);
}

#[test]
fn own_announcements_stay_within_the_author_budget() {
    let mut mine = World::settled();
    let mut other = World::settled();
    other.run_until(mine.now.mono);
    for step in 0_u16..4000 {
        let mut outputs = match step % 40 {
            0 => mine.handle(Input::NeighbourUp(secret(step + 1).public())),
            n if n % 7 == 0 => {
                let blob_count = u64::from(step);
                mine.handle(Input::OwnChanged(OwnFacts { blob_count, ..facts() }))
            }
            _ => Vec::new(),
        };
        outputs.extend(mine.run_for(millis(97)).into_iter().map(|(_, output)| output));
        other.run_until(mine.now.mono);
        if !announced(&outputs).is_empty() {
            // The receiver is a different node, although the fixture gives both the same key.
            let mut as_peer =
                Peer { interval_secs: mine.node.announcer.own().interval_secs, ..Peer::new(1) };
            as_peer.seq = u64::from(step);
            other.hear(&as_peer.announce(other.now));
        }
    }
    assert!(other.node.out.stats.believed > 60, "{}", other.node.out.stats.believed);
    assert_eq!(other.n_refused(), 0);
}

#[test]
fn responses_are_exempt_from_the_author_budget() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    for _ in 0..10 {
        let answer = peer.announce(world.now);
        world.probe_answers(&peer, &answer);
        assert_eq!(world.entry(&peer).announcement, answer);
        let told = peer.announce(world.now);
        world.told(&told, secs(0));
        assert_eq!(world.entry(&peer).announcement, told);
    }
    (0..3).for_each(|_| drop(world.meet(&mut peer)));
}

#[test]
fn introducer_gets_its_quota_then_the_evict_rate() {
    let mut world = settled(|_| {});
    assert_eq!(deliver(&mut world, 1..500), usize::from(QUOTA + BURST));
    assert_eq!(world.refused(Refusal::IntroducerBudget), u64::from(499 - QUOTA - BURST));
    world.advance(secs(10));
    assert_eq!(deliver(&mut world, 500..600), 10);
}

#[test]
fn introducer_budget_is_checked_before_the_signature() {
    let mut world = settled(|_| {});
    deliver(&mut world, 1..500);
    let forged = forge::<PeerAnnouncement>(Peer::new(600).announce(world.now).bytes());
    let before = world.refused(Refusal::IntroducerBudget);
    world.gossip(&gossip_message(0, &forged));
    assert_eq!(world.refused(Refusal::IntroducerBudget), before + 1);
    assert_eq!(world.refused(Refusal::BadSignature), 0);
}

#[test]
fn introducer_budgets_are_independent() {
    let mut world = settled(|_| {});
    deliver(&mut world, 1..500);
    let other = secret(1001).public();
    assert_eq!(deliver_from(&mut world, other, 500..600), 100);
}

#[test]
fn updates_of_known_peers_are_free() {
    let mut world = settled(|_| {});
    let mut peer = Peer::new(1000 - 1);
    world.meet(&mut peer);
    deliver(&mut world, 1..500);
    world.advance(Duration::ZERO);
    let news = peer.announce(world.now);
    world.hear(&news);
    assert_eq!(world.entry(&peer).announcement, news);
}

#[test]
fn verification_refunds_the_insert_budget() {
    let mut world = settled(|_| {});
    deliver(&mut world, 1..1 + QUOTA);
    for seed in 1..=10 {
        let mut peer = Peer { seq: 200, ..Peer::new(seed) };
        let answer = peer.announce(world.now);
        world.handle(Input::Probed { peer: peer.id(), answer: Ok(unverified(&answer)) });
    }
    assert_eq!(deliver(&mut world, 600..700), usize::from(10 + BURST));
}

#[test]
fn introducer_over_quota_pays_from_the_evict_budget() {
    let mut world = settled(|_| {});
    let from = world.neighbour();
    deliver(&mut world, 1..QUOTA + 1);
    world.run_for(secs(2 * u64::from(QUOTA)));
    assert_eq!(world.node.table.n_claimed(&from), usize::from(QUOTA));
    let left = |world: &mut World| {
        let view = world.node.view();
        let it = view.introducers.iter().find(|it| it.share.introducer == from).copied();
        it.map(|it| (it.room, it.squeeze))
    };
    assert_eq!(left(&mut world), Some((u32::from(QUOTA), u32::from(BURST))));
    assert_eq!(deliver(&mut world, QUOTA + 1..QUOTA + 2), 1);
    assert_eq!(left(&mut world), Some((u32::from(QUOTA), u32::from(BURST) - 1)));
}

#[test]
fn refilled_budgets_are_dropped() {
    let mut world = settled(|config| config.verify_gap = None);
    deliver(&mut world, 1..11);
    assert_eq!(world.node.budgets.len(), 1);
    world.run_for(secs(120));
    assert_eq!(world.node.budgets.len(), 0);
}

#[test]
fn number_of_budgets_is_bounded() {
    let mut budgets = Budgets::new(SMALL);
    for seed in 0..1100 {
        budgets.charge(secret(seed).public(), Budget::Evict, secs(100));
        budgets.check_invariants(secs(100));
    }
    assert_eq!(budgets.len(), MAX_BUDGETED_PEERS);
}

#[test]
fn leave_does_not_refund_the_insert_budget() {
    let mut world = settled(|_| {});
    let mut n_entered = 0;
    for seed in 1..500 {
        let mut peer = Peer::new(seed);
        n_entered += u16::from(!world.hear(&peer.announce(world.now)).is_empty());
        world.hear_leave(&peer.leave(world.now));
    }
    assert_eq!(n_entered, QUOTA + BURST);
    assert_eq!(world.node.table_size(), 0);
}

#[test]
fn joiner_accepts_a_whole_table() {
    let mut world = World::settled_with(|config| config.max_entries = SMALL);
    for announcement in announcements(&world, 1..2001) {
        world.told(&announcement, secs(1));
    }
    assert_eq!(world.node.table_size(), 2000);
    assert_eq!(world.refused(Refusal::IntroducerBudget), 0);
}

#[test]
fn joiner_accepts_at_most_max_joining_per_neighbour() {
    let mut world = World::settled_with(|config| {
        config.max_entries = SMALL;
        config.max_joining = 1000;
    });
    for announcement in announcements(&world, 2001..4001) {
        world.told(&announcement, secs(1));
    }
    assert_eq!(world.node.table_size(), 1000 + usize::from(BURST));
    let more = announcements(&world, 4001..4401);
    let other = secret(1001).public();
    for announcement in more {
        let entry = id_proto::PeerEntry {
            announcement,
            age: secs(1),
            source: id_proto::Source::Gossip,
            verified_age: None,
        };
        world.handle(Input::Told { item: &entry.encode(), by: other });
    }
    assert_eq!(world.node.table_size(), 1400 + usize::from(BURST), "another one brings its own");
}

#[test]
fn join_allowance_ends_after_three_tables() {
    let mut world = World::settled_with(|config| config.max_entries = SMALL);
    for _ in 0..3 {
        let mut done = world.handle(Input::Lagged);
        done.extend(world.run_for(secs(2)).into_iter().map(|(_, output)| output));
        let asked = done.into_iter().find_map(|output| match output {
            Output::SyncFrom(peer) => Some(peer),
            _ => None,
        });
        let peer = asked.unwrap_or(world.neighbour());
        world.handle(Input::Synced { peer, end: SyncEnd::Complete });
    }
    for announcement in announcements(&world, 1..500) {
        world.told(&announcement, secs(1));
    }
    assert_eq!(world.node.table_size(), usize::from(QUOTA + BURST));
}

#[test]
fn join_allowance_ends_after_a_minute() {
    let mut world = settled(|_| {});
    for announcement in announcements(&world, 1..500) {
        world.told(&announcement, secs(1));
    }
    assert_eq!(world.node.table_size(), usize::from(QUOTA + BURST));
}

#[test]
fn neighbour_is_admitted_despite_a_flood() {
    let mut world = settled(|_| {});
    deliver(&mut world, 1..500);
    let mut peer = Peer::new(600);
    world.hear(&peer.announce(world.now));
    assert!(!world.has(&peer));
    world.handle(Input::NeighbourUp(peer.id()));
    world.meet(&mut peer);
    assert_eq!(world.entry(&peer).introducer, peer.id(), "it stands for itself");
}

/// Returns a full table: 3/4 from the neighbour during the join, 1/4 from another one.
fn full() -> (World, PublicKey) {
    let mut world = World::settled_with(|config| config.max_entries = SMALL);
    let other = secret(1001).public();
    for announcement in announcements(&world, 2001..3537) {
        world.told(&announcement, secs(1));
    }
    for announcement in announcements(&world, 4001..4513) {
        let entry = id_proto::PeerEntry {
            announcement,
            age: secs(1),
            source: id_proto::Source::Gossip,
            verified_age: None,
        };
        world.handle(Input::Told { item: &entry.encode(), by: other });
    }
    assert!(world.node.table.is_full());
    world.run_for(secs(61));
    (world, other)
}

#[test]
fn full_table_evicts_from_the_largest_introducer() {
    let (mut world, other) = full();
    let (most, third) = (world.neighbour(), secret(1002).public());
    assert_eq!((share(&mut world, most), share(&mut world, other)), (1536, 512));
    assert_eq!(deliver_from(&mut world, third, 1..200), usize::from(BURST));
    assert_eq!((share(&mut world, most), share(&mut world, other)), (1536 - 64, 512));
    assert_eq!(share(&mut world, third), 64);
}

#[test]
fn full_table_holds_introducers_to_their_quota() {
    let (mut world, _) = full();
    let third = secret(1002).public();
    for round in 0..20 {
        deliver_from(&mut world, third, 1 + round * 70..1 + (round + 1) * 70);
        world.advance(secs(64));
        assert!(share(&mut world, third) <= usize::from(QUOTA));
    }
    assert_eq!(share(&mut world, third), usize::from(QUOTA));
}

#[test]
fn neighbours_and_configured_peers_are_never_evicted() {
    let configured = Peer::new(1);
    let mut world = World::settled_with(|config| {
        config.max_entries = 3;
        config.configured.insert(configured.id());
    });
    let mut protected = [configured, Peer::new(2)];
    world.handle(Input::NeighbourUp(protected[1].id()));
    protected.iter_mut().for_each(|peer| drop(world.meet(peer)));
    for seed in 3..60 {
        world.advance(secs(1));
        world.meet(&mut Peer::new(seed));
        assert!(protected.iter().all(|peer| world.has(peer)));
    }
    // Protection ends when the peer stops being a neighbour.
    world.handle(Input::NeighbourDown(protected[1].id()));
    assert!(!world.node.table.is_protected(&protected[1].id()));
    assert!(world.node.table.is_protected(&protected[0].id()));
}

#[test]
fn peer_is_protected_only_while_configured() {
    let [named, neighbour, other] = [1, 2, 3].map(Peer::new);
    let mut world = World::settled_with(|config| {
        config.configured.extend([named.id(), neighbour.id()]);
    });
    world.handle(Input::NeighbourUp(neighbour.id()));
    world.handle(Input::Configured([(other.id(), other.id().into())].into()));
    let is_protected = |world: &World| {
        [&named, &neighbour, &other].map(|peer| world.node.table.is_protected(&peer.id()))
    };
    assert_eq!(is_protected(&world), [false, true, true]);
    world.handle(Input::NeighbourDown(neighbour.id()));
    assert_eq!(is_protected(&world), [false, false, true]);
    world.handle(Input::NeighbourUp(other.id()));
    world.handle(Input::NeighbourDown(other.id()));
    assert_eq!(is_protected(&world), [false, false, true], "it is named still");
}

#[test]
fn sybil_peers_do_not_stretch_the_interval() {
    let mut world = World::settled_with(|config| {
        config.max_received_per_sec = 10.try_into().unwrap();
    });
    for announcement in announcements(&world, 1..4000) {
        world.told(&announcement, secs(1));
    }
    world.run_for(secs(60));
    assert_eq!(
        world.node.announcer.own().interval_secs,
        205,
        "128 claims, a sixteenth of 10 a second"
    );
    assert_eq!(world.node.announcer.own().author(), secret(0).public());
}

#[test]
fn shares_add_up_to_the_table() {
    let (mut world, _) = full();
    let view = world.node.view();
    let brought: usize = view.introducers.iter().map(|it| it.share.n_entries).sum();
    assert_eq!(brought, view.entries.len());
    let n_unverified: usize = view.introducers.iter().map(|it| it.share.n_unverified).sum();
    assert_eq!(n_unverified, view.n_unverified);
    assert!(view.introducers.is_sorted_by_key(|it| std::cmp::Reverse(it.share.n_entries)));
}
