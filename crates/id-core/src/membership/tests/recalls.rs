//! Recalls of removed peers that another node lists, and the response to one.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    GossipMessage, Retraction, SignedAnnouncement, SignedRetraction, Suspicion,
    iroh_base::PublicKey,
};

use super::{
    detection::network,
    fixture::{Peer, World, announced, forge, gossip_message, outputs_of, secs},
};
use crate::{
    interface::{Output, TopicOutput},
    membership::{Refusal, Removal},
};

/// Returns a node that has just removed `n` peers, and their last announcements.
fn with_removed(n: u16, why: Removal) -> (World, Vec<SignedAnnouncement>) {
    let mut world = World::settled();
    let last: Vec<_> = (1..=n).map(|seed| world.meet(&mut Peer::new(seed))).collect();
    world.run_for(secs(5));
    last.iter().for_each(|it| world.node.remove(it.node_id, why, world.now));
    (world, last)
}

pub(super) fn recalled(outputs: &[Output]) -> Vec<(PublicKey, u64)> {
    let recall = |output: &Output| match output {
        Output::Topic(TopicOutput::Broadcast(bytes)) => match GossipMessage::decode(bytes).unwrap()
        {
            GossipMessage::Retract(it) => Some(it.verify().unwrap().0.clone()),
            _ => None,
        },
        _ => None,
    };
    let cancels_nothing = |it: &Suspicion| assert_eq!(it.seq, 0);
    outputs
        .iter()
        .filter_map(recall)
        .inspect(cancels_nothing)
        .map(|it| (it.suspect, it.suspect_seq))
        .collect()
}

#[test]
fn listed_peer_is_recalled_once_in_10s_and_stays_removed() {
    for why in [Removal::Suspected, Removal::Left { seq: u64::MAX }, Removal::ProbeFailed] {
        let (mut world, last) = with_removed(1, why);
        let last = &last[0];
        for _ in 0..2 {
            assert_eq!(recalled(&world.told(last, secs(0))), [(last.node_id, last.seq)]);
            assert_eq!(recalled(&outputs_of(world.run_for(secs(9)))), []);
            assert_eq!(recalled(&world.told(last, secs(0))), []);
            world.run_for(secs(1));
        }
        assert_eq!((world.node.table_size(), world.refused(Refusal::Departed)), (0, 4));
    }
}

#[test]
fn recalls_are_paced_and_skip_returned_peers() {
    let (mut world, last) = with_removed(100, Removal::Suspected);
    world.run_for(secs(20));
    let at_once: Vec<_> = last.iter().flat_map(|it| world.told(it, Duration::ZERO)).collect();
    assert_eq!(recalled(&at_once).len(), 16);
    let mut returned = Peer::new(100);
    returned.seq = last[99].seq;
    world.meet(&mut returned);
    assert_eq!(recalled(&outputs_of(world.run_for(secs(2)))).len(), 100 - 16 - 1);
}

#[test]
fn long_backlog_of_recalls_keeps_its_rate_in_fewer_passes() {
    let (mut world, last) = with_removed(700, Removal::Suspected);
    last.iter().for_each(|it| drop(world.told(it, Duration::ZERO)));
    let done = world.run_for(secs(2));
    let times: BTreeSet<_> = done.iter().map(|(at, _)| *at).collect();
    assert_eq!((recalled(&outputs_of(done)).len(), times.len()), (99, 50));
}

#[test]
fn one_neighbour_causes_one_unanswered_recall_a_second() {
    let (mut world, last) = with_removed(500, Removal::Suspected);
    let mut n_recalls = |n_secs| {
        let mut outputs = Vec::new();
        for _ in 0..n_secs {
            outputs.extend(last.iter().flat_map(|it| world.told(it, Duration::ZERO)));
            outputs.extend(outputs_of(world.run_for(secs(1))));
        }
        recalled(&outputs).len()
    };
    assert!(n_recalls(5) <= 128 + 5);
    assert!((19..=21).contains(&n_recalls(20)));
}

#[test]
fn answered_recalls_are_free() {
    let (mut world, last) = with_removed(500, Removal::Suspected);
    world.run_for(secs(20));
    let mut outputs: Vec<_> = last.iter().flat_map(|it| world.told(it, Duration::ZERO)).collect();
    for _ in 0..12 {
        for (id, seq) in recalled(&outputs) {
            let seed = 1 + last.iter().position(|it| it.node_id == id).unwrap();
            let mut peer = Peer::new(seed as u16);
            peer.seq = seq;
            let announcement = peer.announce(world.now);
            world.hear(&announcement);
        }
        outputs = outputs_of(world.run_for(secs(1)));
    }
    assert_eq!(world.node.table_size(), 500);
}

#[test]
fn expired_entries_of_one_table_cause_few_recalls() {
    let mut world = World::settled();
    let stale: Vec<_> = (1..=100).map(|seed| Peer::new(seed).announce(world.now)).collect();
    let mut outputs: Vec<_> = stale.iter().flat_map(|it| world.told(it, secs(121))).collect();
    outputs.extend(outputs_of(world.run_for(secs(5))));
    assert_eq!((recalled(&outputs).len(), world.refused(Refusal::Expired)), (32, 100));
}

#[test]
fn only_a_valid_recall_of_the_current_announcement_is_answered() {
    for (n_behind, is_forged, n_announced) in [(0, false, 1), (1, false, 0), (0, true, 0)] {
        let (mut world, _) = network(2);
        let (stranger, own) = (Peer::new(9), world.node.announcer.own());
        let fields = Suspicion {
            node_id: stranger.id(),
            timestamp_secs: world.now.unix.as_secs(),
            seq: 1,
            network_tag: own.network_tag,
            suspect: own.node_id,
            suspect_seq: own.seq - n_behind,
        };
        let recall = SignedRetraction::sign(Retraction(fields), &stranger.key).unwrap();
        let message = match is_forged {
            true => gossip_message(3, &forge::<Retraction>(recall.bytes())),
            false => GossipMessage::retract(&recall),
        };
        assert_eq!(announced(&world.gossip(&message)).len(), n_announced);
    }
}
