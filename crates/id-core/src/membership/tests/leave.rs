//! Leaves and tombstones.

use std::{sync::Arc, time::Duration};

use id_proto::{
    GossipMessage, Leave, Network,
    iroh_base::{PublicKey, SecretKey},
};

use super::fixture::{
    Peer, World, announced, forge, forgotten, gossip_message, millis, probed, secret, secs,
};
use crate::{
    interface::{Input, Output, TopicOutput},
    membership::{
        Entry, Now, Refusal, Removal, RemovalReason,
        table::tombstones::{MAX_DEPARTED, Tombstones},
    },
};

/// The maximum number of tombstones in these tests.
const MAX: u16 = 50;

/// The variant of a leave in a gossip message.
const LEAVE: u8 = 1;

#[test]
fn leave_removes_at_once() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let outputs = world.hear_leave(&peer.leave(world.now));
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::Left)]);
    assert!(!world.has(&peer));
    assert_eq!(world.node.out.stats.removed(RemovalReason::Left), 1);
}

#[test]
fn forged_leave_is_ignored() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let leave = peer.leave(world.now);
    let next = peer.announce(world.now);
    let forged = forge::<Leave>(leave.bytes());
    assert!(world.gossip(&gossip_message(LEAVE, &forged)).is_empty());
    assert_eq!(world.refused(Refusal::BadSignature), 1);
    assert!(world.has(&peer));
    world.hear(&next);
    assert_eq!(world.entry(&peer).announcement, next, "nothing sticks to the author");
}

#[test]
fn announcement_is_not_valid_as_a_leave() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let newer = peer.announce(world.now);
    world.gossip(&gossip_message(LEAVE, newer.bytes()));
    assert!(world.has(&peer));
}

#[test]
fn other_networks_leave_is_ignored() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    peer.network = Network::derive("another", "secret").unwrap();
    world.hear_leave(&peer.leave(world.now));
    assert_eq!(world.refused(Refusal::OtherNetwork), 1);
    assert!(world.has(&peer));
}

#[test]
fn leave_from_before_a_restart_is_ignored() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    let leave = peer.leave(world.now);
    world.meet(&mut peer);
    world.hear_leave(&leave);
    assert_eq!(world.refused(Refusal::NotNewer), 1);
    assert!(world.has(&peer));
}

#[test]
fn announcement_before_the_leave_is_refused() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let first = world.meet(&mut peer);
    let unheard = peer.announce(world.now);
    let leave = peer.leave(world.now);
    world.hear_leave(&leave);
    world.hear(&first);
    world.told(&unheard, secs(0));
    world.hear_leave(&leave);
    assert_eq!(world.refused(Refusal::Departed), 3);
    assert!(!world.has(&peer));
}

#[test]
fn higher_seq_rejoins_after_a_leave() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    world.meet(&mut peer);
    world.hear_leave(&peer.leave(world.now));
    world.meet(&mut peer);
    assert_eq!(world.n_refused(), 0);
}

#[test]
fn leave_that_overtakes_the_announcement_is_remembered() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let announcement = peer.announce(world.now);
    assert!(world.hear_leave(&peer.leave(world.now)).is_empty());
    world.hear(&announcement);
    assert_eq!(world.refused(Refusal::Departed), 1);
    assert!(!world.has(&peer));
}

#[test]
fn tombstone_outlasts_replays_at_any_interval() {
    for interval_secs in [1, 30, 600, 86_400] {
        let mut world = World::settled();
        let mut peer = Peer { interval_secs, ..Peer::new(1) };
        let mut draft = peer.draft(world.now);
        // The author's clock is ahead by the maximum skew.
        draft.timestamp_secs += 300;
        let announcement = peer.sign(draft);
        world.hear(&announcement);
        world.hear_leave(&peer.leave(world.now));
        let lifetime = 4 * u64::from(interval_secs);
        let step = secs(lifetime / 10 + 20);
        for _ in 0..40 {
            world.advance(step);
            world.hear(&announcement);
            assert!(!world.has(&peer), "{interval_secs} s, at {:?}", world.now.mono);
        }
        assert!(world.refused(Refusal::Expired) > 0, "the test went on for long enough");
        assert_eq!(
            world.node.tombstones.get(&peer.id()).map(|it| it.seq),
            None,
            "and then it is forgotten"
        );
    }
}

#[test]
fn leaving_node_sends_a_leave_and_stops_announcing() {
    let mut world = World::settled();
    let outputs = world.handle(Input::Leaving);
    let said = outputs.iter().find_map(|output| match output {
        Output::Topic(TopicOutput::Broadcast(bytes)) => GossipMessage::decode(bytes).ok(),
        _ => None,
    });
    let Some(GossipMessage::Leave(leave)) = said else { panic!("{outputs:?}") };
    let leave = leave.verify().unwrap();
    assert_eq!(leave.node_id, secret(0).public());
    assert!(leave.seq > world.node.announcer.own().seq);

    world.handle(Input::NeighbourUp(secret(5).public()));
    let later: Vec<_> = world.run_for(secs(3600)).into_iter().map(|(_, output)| output).collect();
    assert!(announced(&later).is_empty());
}

#[test]
fn leave_during_a_probe_is_final() {
    let mut world = World::settled();
    let mut peer = Peer::new(1);
    let announcement = world.meet(&mut peer);
    let outputs: Vec<_> = world.run_for(secs(200)).into_iter().map(|(_, output)| output).collect();
    assert_eq!(probed(&outputs), [peer.id()]);
    world.hear_leave(&peer.leave(world.now));
    world.probe_answers(&peer, &announcement);
    assert!(!world.has(&peer));
}

/// Returns a table entry for the peer with this seed.
fn entry(seed: u16, verified: Option<Duration>) -> Entry {
    let mut world = World::settled();
    let mut peer = Peer::new(seed);
    world.meet(&mut peer);
    Entry { verified, ..world.entry(&peer).clone() }
}

#[test]
fn tombstones_are_bounded_and_evicted_by_rank() {
    let now = World::new().now;
    let mut departed = Tombstones::new(MAX.into());
    let id = |n: u16| secret(10 + n).public();
    let (verified, claimed) = (entry(1, Some(secs(1))), entry(2, None));
    departed.remember(&verified, 5, Removal::ProbeFailed, now);
    departed.remember(&claimed, 6, Removal::ProbeFailed, now);
    for n in 0..=MAX {
        departed.remember_stranger(id(n), 1, now);
    }
    departed.check_invariants();
    assert_eq!(
        departed.get(&verified.node_id()).map(|it| it.seq),
        Some(5),
        "made-up keys push out nobody real"
    );
    assert_eq!(departed.get(&claimed.node_id()).map(|it| it.seq), Some(6));
    let n_remembered =
        (0..=MAX).filter(|n| departed.get(&id(*n)).map(|it| it.seq).is_some()).count();
    assert_eq!(n_remembered, usize::from(MAX) - 2);
    for n in 0..=MAX {
        departed.remember(&entry(1000 + n, None), 1, Removal::ProbeFailed, now);
    }
    departed.check_invariants();
    assert_eq!(
        departed.get(&verified.node_id()).map(|it| it.seq),
        Some(5),
        "nor do those who were once believed"
    );
}

#[test]
fn tombstone_keeps_the_highest_seq() {
    let now = World::new().now;
    let mut departed = Tombstones::new(MAX.into());
    let known = entry(1, None);
    let peer = known.node_id();
    departed.remember(&known, 5, Removal::ProbeFailed, now);
    departed.remember_stranger(peer, 3, now);
    assert_eq!(departed.get(&peer).map(|it| it.seq), Some(5));
    departed.remember(&known, 9, Removal::ProbeFailed, now);
    assert_eq!(departed.get(&peer).map(|it| it.seq), Some(9));
    departed.check_invariants();
}

#[test]
fn unverified_tombstone_expires_with_the_last_announcement() {
    let mut now = World::new().now;
    let mut departed = Tombstones::new(MAX.into());
    let (verified, claimed) = (entry(1, Some(secs(1))), entry(2, None));
    now.mono += secs(240);
    now.unix += secs(240);
    for known in [&verified, &claimed] {
        departed.remember(known, 5, Removal::Unasked, now);
    }
    let forgotten_after = |departed: &mut Tombstones, peer: &Entry| {
        let is_known = |departed: &mut Tombstones, after| {
            departed.expire(Now { mono: now.mono + after, ..now });
            departed.get(&peer.node_id()).map(|it| it.seq).is_some()
        };
        (0..1000).map(secs).find(|after| !is_known(departed, *after))
    };
    // It was announced 240 s ago, and is valid for 120 s plus the maximum clock skew.
    assert_eq!(forgotten_after(&mut departed, &claimed), Some(secs(120 + 300 + 1 - 240)));
    assert_eq!(forgotten_after(&mut departed, &verified), Some(secs(120 + 600)));
}

#[test]
fn snapshot_prefers_high_ranks_and_recent_tombstones() {
    let now = World::new().now;
    let mut departed = Tombstones::new(MAX_DEPARTED);
    let verified = entry(1, Some(secs(1)));
    departed.remember(&verified, 5, Removal::ProbeFailed, now);
    let last = MAX_DEPARTED - 2;
    for n in 0..=last {
        let later = Duration::from_millis(1 + n as u64);
        departed.remember_stranger(id(n), 1, Now { mono: now.mono + later, ..now });
    }
    let shown = departed.snapshot(now.mono + secs(10));
    assert_eq!(shown.len(), MAX_DEPARTED / 2);
    assert!(shown.contains_key(&verified.node_id()));
    assert!(shown.contains_key(&id(last)) && !shown.contains_key(&id(0)));
    assert!(departed.get(&id(0)).map(|it| it.seq).is_some(), "but remembered");
}

/// Returns the id of the `n`th invented peer.
fn id(n: usize) -> PublicKey {
    let mut seed = [7; 32];
    seed[..8].copy_from_slice(&n.to_le_bytes());
    SecretKey::from_bytes(&seed).public()
}

#[test]
fn large_snapshots_are_refreshed_once_a_second() {
    let now = World::new().now;
    let mut departed = Tombstones::new(MAX_DEPARTED);
    for n in 0..256 {
        departed.remember_stranger(id(n), 1, now);
        assert_eq!(departed.snapshot(now.mono).len(), n + 1);
    }
    departed.remember_stranger(id(256), 1, now);
    assert_eq!(departed.snapshot(now.mono + millis(999)).len(), 256);
    let shown = departed.snapshot(now.mono + secs(1));
    assert_eq!(shown.len(), 257);
    let again = departed.snapshot(now.mono + secs(100));
    assert!(Arc::ptr_eq(&shown, &again), "nobody went since");
}
