//! Suspicion, refutation and removal.

use std::time::Duration;

use id_proto::{
    GossipMessage, Retraction, SignedAnnouncement, SignedRetraction, SignedSuspicion, Suspicion,
    iroh_base::PublicKey,
};

use super::fixture::{Peer, World, announced, forgotten, millis, outputs_of, probed, secs};
use crate::{
    interface::{Input, Output, TopicOutput},
    membership::{DialReason, MembershipConfig, Refusal, RemovalReason, SyncEnd},
};

/// Longer than the time to refute three accusers in a small network.
const SOON: Duration = Duration::from_millis(2500);

impl Peer {
    /// Returns this peer's suspicion of `suspect`, for its latest announcement.
    pub(super) fn suspect(&mut self, world: &World, suspect: &Peer) -> Vec<u8> {
        self.suspect_id(world, suspect.id(), suspect.seq)
    }

    pub(super) fn suspect_id(
        &mut self,
        world: &World,
        suspect: PublicKey,
        suspect_seq: u64,
    ) -> Vec<u8> {
        self.seq += 1;
        let suspicion = Suspicion {
            node_id: self.id(),
            timestamp_secs: world.now.unix.as_secs(),
            seq: self.seq,
            network_tag: self.network.tag(),
            suspect,
            suspect_seq,
        };
        GossipMessage::suspect(&SignedSuspicion::sign(suspicion, &self.key).unwrap())
    }
}

/// Returns a node that knows all `n` other peers of its network.
pub(super) fn network(n: u16) -> (World, Vec<Peer>) {
    network_with(n, |_| {})
}

fn network_with(n: u16, configure: impl FnOnce(&mut MembershipConfig)) -> (World, Vec<Peer>) {
    let mut world = World::settled_with(configure);
    let mut peers: Vec<_> = (1..=n).map(Peer::new).collect();
    peers.iter_mut().for_each(|peer| drop(world.meet(peer)));
    world.run_for(secs(5));
    (world, peers)
}

fn suspected(outputs: &[Output]) -> Vec<PublicKey> {
    let suspect = |output: &Output| match output {
        Output::Topic(TopicOutput::Broadcast(bytes)) => match GossipMessage::decode(bytes).unwrap()
        {
            GossipMessage::Suspect(suspicion) => Some(suspicion.verify().unwrap().suspect),
            _ => None,
        },
        _ => None,
    };
    outputs.iter().filter_map(suspect).collect()
}

#[test]
fn silent_neighbour_is_suspected_unless_isolated() {
    let (mut world, peers) = network(2);
    let silent = peers[0].id();
    let outputs = world.silence(silent, true);
    assert!(matches!(outputs[..], [Output::Disconnect(it)] if it == silent), "it is no neighbour");
    world.handle(Input::NeighbourUp(silent));
    assert_eq!(suspected(&world.silence(silent, true)), [silent]);
    assert!(!world.node.is_isolated());
    let other = world.neighbour();
    assert_eq!(suspected(&world.silence(other, true)), [], "it may be us");
    assert!(world.node.is_isolated());
    world.silence(other, false);
    assert!(!world.node.is_isolated());
}

#[test]
fn withheld_suspicions_are_sent_after_isolation_and_hold() {
    let (mut world, peers) = network(2);
    let (silent, other) = (peers[0].id(), world.neighbour());
    world.handle(Input::NeighbourUp(silent));
    world.silence(other, true);
    assert_eq!(suspected(&world.silence(silent, true)), [], "it may be us");
    world.run_for(secs(1));
    let new = peers[1].id();
    assert_eq!(suspected(&world.handle(Input::NeighbourUp(new))), [], "it may be recovering too");
    world.run_for(secs(2));
    assert_eq!(suspected(&world.silence(new, false)), [silent]);
}

#[test]
fn node_with_only_silent_neighbours_announces_only_to_refute() {
    let (mut world, mut peers) = network(2);
    let (me, neighbour) = (world.node.me, world.neighbour());
    world.silence(neighbour, true);
    assert_eq!(announced(&outputs_of(world.run_for(secs(40)))), []);
    world.silence(neighbour, false);
    assert_eq!(announced(&world.tick()).len(), 1, "the withheld one");
    world.run_for(secs(1));
    world.silence(neighbour, true);
    assert_eq!(announced(&world.gossip(&peers[0].suspect_id(&world, me, u64::MAX))).len(), 1);
}

#[test]
fn late_refutation_extends_the_next_suspicion() {
    let (mut world, mut peers) = network(9);
    let mut slow = peers.pop().unwrap();
    let mut is_removed_after = |world: &mut World, slow: &Peer, time| {
        peers[..3].iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(world, slow))));
        world.run_for(time);
        !world.has(slow)
    };
    assert!(is_removed_after(&mut world, &slow, secs(4)));
    world.meet(&mut slow);
    assert!(!is_removed_after(&mut world, &slow, secs(7)));
    world.meet(&mut slow);
    world.run_for(secs(60));
    assert!(is_removed_after(&mut world, &slow, SOON), "the delay is forgotten");
}

/// A slow link notices a pause of 6 s after 4 s, and a fast one after 2 s.
#[test]
fn pause_that_was_noticed_late_is_tolerated_when_noticed_early() {
    let (mut world, mut peers) = network(9);
    let mut slow = peers.pop().unwrap();
    for delay in [2000, 4500] {
        peers[..3].iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &slow))));
        world.run_for(millis(delay));
        assert!(world.has(&slow));
        world.meet(&mut slow);
    }
}

#[test]
fn large_network_verifies_no_fourth_suspicion() {
    let (mut world, mut peers) = network(20);
    let dead = peers.pop().unwrap();
    for peer in &mut peers[..5] {
        let mut forged = peer.suspect(&world, &dead);
        forged[10] ^= 1;
        world.gossip(&forged);
        world.gossip(&peer.suspect(&world, &dead));
    }
    assert_eq!(world.refused(Refusal::BadSignature), 3);
    world.run_for(SOON);
    assert!(!world.has(&dead));
}

#[test]
fn stalled_node_neither_suspects_nor_removes_at_once() {
    let (mut world, mut peers) = network(9);
    let (suspect, silent) = (peers.pop().unwrap(), peers[0].id());
    world.handle(Input::NeighbourUp(silent));
    peers.iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &suspect))));
    world.advance(secs(3));
    world.node.on_stall(secs(3), world.now);
    assert_eq!(suspected(&world.silence(silent, true)), []);
    world.run_for(secs(5));
    assert!(world.has(&suspect));
    world.run_for(secs(1));
    assert!(!world.has(&suspect));
}

#[test]
fn retraction_withdraws_only_its_authors_earlier_suspicion() {
    let retraction = |by: &Peer, suspicion: &[u8], seq| {
        let Ok(GossipMessage::Suspect(it)) = GossipMessage::decode(suspicion) else { panic!() };
        let fields = Suspicion { node_id: by.id(), seq, ..it.claimed().clone() };
        GossipMessage::retract(&SignedRetraction::sign(Retraction(fields), &by.key).unwrap())
    };
    // The indices of the peers that retract, and their sequence numbers.
    for (retracting, seq, stays) in [(0..2, 200, true), (0..2, 50, false), (3..5, 200, false)] {
        let (mut world, mut peers) = network(9);
        let suspect = peers.pop().unwrap();
        let suspicions: Vec<_> = peers.iter_mut().map(|it| it.suspect(&world, &suspect)).collect();
        suspicions[..3].iter().for_each(|suspicion| drop(world.gossip(suspicion)));
        retracting.for_each(|n| drop(world.gossip(&retraction(&peers[n], &suspicions[n], seq))));
        world.run_for(secs(3));
        assert_eq!(world.has(&suspect), stays);
    }
}

#[test]
fn only_the_first_retraction_extends_the_time_to_refute() {
    let (mut world, mut peers) = network(9);
    let suspect = peers.pop().unwrap();
    let suspicions: Vec<_> = peers.iter_mut().map(|it| it.suspect(&world, &suspect)).collect();
    suspicions[..3].iter().for_each(|suspicion| drop(world.gossip(suspicion)));
    for n in 0..2 {
        world.run_for(secs(1));
        let Ok(GossipMessage::Suspect(it)) = GossipMessage::decode(&suspicions[n]) else {
            panic!()
        };
        let retraction = Retraction(Suspicion { seq: 200, ..it.claimed().clone() });
        let retraction = SignedRetraction::sign(retraction, &peers[n].key).unwrap();
        world.gossip(&GossipMessage::retract(&retraction));
        world.gossip(&suspicions[3 + n]);
    }
    world.run_for(secs(32) / 10);
    assert!(world.has(&suspect));
    world.run_for(secs(2) / 10);
    assert!(!world.has(&suspect));
}

#[test]
fn accuser_retracts_and_disregards_its_dial() {
    let (mut world, peers) = network(9);
    let slow = &peers[0];
    world.handle(Input::NeighbourUp(slow.id()));
    world.silence(slow.id(), true);
    assert_eq!(probed(&outputs_of(world.run_for(secs(1)))), [slow.id()]);
    let is_retraction =
        |output: &Output| matches!(output, Output::Topic(TopicOutput::Broadcast(it)) if it[0] == 3);
    assert!(world.silence(slow.id(), false).iter().any(is_retraction));
    assert!(!world.node.peers.is_suspect(&slow.id()));
    assert_eq!(suspected(&world.probe_fails(slow)), []);
}

#[test]
fn only_a_stall_that_may_cause_a_removal_is_followed_by_an_announcement() {
    for (length, n_announced) in [(4, 0), (5, 1)] {
        let (mut world, _) = network(2);
        world.advance(secs(length));
        world.node.on_stall(secs(length), world.now);
        assert_eq!(announced(&outputs_of(world.run_for(secs(1)))).len(), n_announced);
    }
}

#[test]
fn node_of_a_large_network_stops_announcing_after_stalls_that_go_on() {
    let (mut world, _) = network(20);
    let mut stall = |n_timely_polls| {
        for _ in 0..n_timely_polls {
            world.run_for(Duration::from_millis(400));
            world.node.on_links(&[], world.now);
        }
        world.advance(secs(5));
        world.handle(Input::Tick);
        let due = world.node.announcer.next_due();
        world.node.on_stall(secs(5), world.now);
        world.node.on_links(&[], world.now);
        world.node.announcer.next_due() < due
    };
    assert_eq!([50, 0, 0, 0, 0, 50].map(&mut stall), [true, true, false, false, false, true]);
}

/// Each node's announcement would lengthen the backlog of all others.
#[test]
fn backlog_of_polls_counts_as_lag() {
    let (mut world, _) = network(20);
    let due = world.node.announcer.next_due();
    for n_secs in [1, 2, 3].into_iter().chain([10; 40]) {
        world.node.on_stall(secs(n_secs), world.now);
        world.node.on_links(&[], world.now);
    }
    assert_eq!(world.node.announcer.next_due(), due);
}

#[test]
fn more_accusers_shorten_the_suspicion_timeout() {
    for (n, within) in [(3, SOON), (2, SOON * 2), (1, SOON * 2)] {
        let (mut world, mut peers) = network(9);
        let dead = peers.pop().unwrap();
        let start = world.now.mono;
        for accuser in &mut peers[..n] {
            world.gossip(&accuser.suspect(&world, &dead));
            world.gossip(&accuser.suspect(&world, &dead));
        }
        let done = world.run_for(secs(90));
        let gone = done.iter().find(|(_, output)| matches!(output, Output::Forgotten { .. }));
        let is_dial = |(_, output): &(_, Output)| matches!(output, Output::Probe(_));
        assert_eq!(done.iter().any(is_dial), n == 1, "a single suspicion needs a failed dial");
        assert!(gone.is_some_and(|(at, _)| *at - start <= within), "{n}: {gone:?}");
        let expected = gone.map(|_| (dead.id(), RemovalReason::ProbeFailed));
        assert_eq!(forgotten(&outputs_of(done)), expected.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn two_accusers_suffice_among_three_nodes() {
    let (mut world, mut peers) = network(2);
    assert_eq!(world.node.table.len(), 2);
    let dead = peers.pop().unwrap();
    world.handle(Input::NeighbourUp(dead.id()));
    world.silence(dead.id(), true);
    world.gossip(&peers[0].suspect(&world, &dead));
    assert_eq!(
        forgotten(&outputs_of(world.run_for(SOON))),
        [(dead.id(), RemovalReason::ProbeFailed)]
    );
}

#[test]
fn only_a_later_announcement_refutes_a_suspicion() {
    let (mut world, mut peers) = network(9);
    let mut suspect = peers.pop().unwrap();
    let suspicions: Vec<_> = peers.iter_mut().map(|peer| peer.suspect(&world, &suspect)).collect();
    suspicions.iter().for_each(|suspicion| drop(world.gossip(suspicion)));
    world.advance(secs(1));
    world.meet(&mut suspect);
    world.run_for(secs(10));
    assert!(world.has(&suspect));
    suspicions.iter().for_each(|suspicion| drop(world.gossip(suspicion)));
    assert!(!world.node.peers.is_suspect(&suspect.id()), "it has refuted them");
    peers.iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &suspect))));
    world.run_for(secs(10));
    assert!(!world.has(&suspect));
}

#[test]
fn unknown_and_forged_accusers_are_ignored() {
    let (mut world, mut peers) = network(9);
    let suspect = peers.pop().unwrap();
    for stranger in 20..30 {
        world.gossip(&Peer::new(stranger).suspect(&world, &suspect));
    }
    assert_eq!(world.refused(Refusal::AuthorBudget), 10);
    for peer in &mut peers {
        let mut forged = peer.suspect(&world, &suspect);
        let last = forged.len() - 1;
        forged[last] ^= 1;
        world.gossip(&forged);
    }
    world.run_for(secs(10));
    assert!(world.has(&suspect));
}

#[test]
fn peer_that_cannot_refute_is_not_removed() {
    let (mut world, mut peers) = network(9);
    let mut old = Peer::new(50);
    let draft = old.draft(world.now);
    world.hear(&SignedAnnouncement::sign(draft, &old.key).unwrap());
    peers.iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &old))));
    world.run_for(secs(10));
    assert!(world.has(&old));
}

#[test]
fn responsive_neighbour_is_never_removed() {
    let (mut world, mut peers) = network(9);
    let suspect = peers.pop().unwrap();
    world.handle(Input::NeighbourUp(suspect.id()));
    peers.iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &suspect))));
    world.run_for(secs(10));
    assert!(world.has(&suspect));
}

#[test]
fn one_refutation_answers_many_suspicions() {
    let (mut world, mut peers) = network(9);
    world.run_for(secs(20));
    let (me, seq) = (world.node.me, world.node.announcer.own().seq);
    let mut said = Vec::new();
    for peer in &mut peers {
        said.extend(world.gossip(&peer.suspect_id(&world, me, seq)));
        world.advance(millis(10));
    }
    assert_eq!(announced(&said).len(), 1);
    assert_eq!(announced(&outputs_of(world.run_for(secs(2)))).len(), 1, "for all that followed");
}

#[test]
fn suspicion_of_a_future_announcement_is_refuted_twice() {
    let (mut world, mut peers) = network(9);
    world.run_for(secs(20));
    let suspicion = peers[0].suspect_id(&world, world.node.me, u64::MAX);
    assert_eq!(announced(&world.gossip(&suspicion)).len(), 1);
    for expected in [0, 1, 0, 0] {
        assert_eq!(announced(&outputs_of(world.run_for(secs(1)))).len(), expected);
    }
}

#[test]
fn sole_accuser_removes_after_a_failed_dial() {
    let (mut world, peers) = network(9);
    let (dead, alive) = (&peers[0], &peers[1]);
    for peer in [dead, alive] {
        world.handle(Input::NeighbourUp(peer.id()));
        world.silence(peer.id(), true);
    }
    let asked = probed(&outputs_of(world.run_for(secs(2))));
    assert!(asked.contains(&dead.id()) && asked.contains(&alive.id()), "{asked:?}");
    assert!(forgotten(&world.probe_fails(dead)).is_empty(), "it may still refute");
    let answer = alive.clone().announce(world.now);
    world.probe_answers(alive, &answer);
    // Two suspects at once get more time.
    assert!(forgotten(&outputs_of(world.run_for(secs(2)))).is_empty());
    let gone = forgotten(&outputs_of(world.run_for(secs(1))));
    assert_eq!(gone, [(dead.id(), RemovalReason::ProbeFailed)]);
    world.run_for(secs(60));
    assert!(world.has(alive));
}

#[test]
fn refutation_outweighs_a_failed_dial() {
    let (mut world, mut peers) = network(9);
    let mut alive = peers.remove(0);
    world.handle(Input::NeighbourUp(alive.id()));
    world.silence(alive.id(), true);
    assert!(probed(&outputs_of(world.run_for(secs(2)))).contains(&alive.id()));
    world.meet(&mut alive);
    // The refutation came at once, and the timeout fires late.
    world.advance(secs(4));
    assert!(forgotten(&world.probe_fails(&alive)).is_empty());
    assert!(world.has(&alive));
}

/// Runs for 13 s, in which the peer must be dialled, suspected and removed.
fn assert_fails_challenge(world: &mut World, peer: &Peer) {
    let outputs = outputs_of(world.run_for(secs(13)));
    assert_eq!((probed(&outputs), suspected(&outputs)), (vec![peer.id()], vec![peer.id()]));
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::ProbeFailed)]);
}

#[test]
fn peer_that_a_source_without_digests_omits_is_challenged() {
    let (mut world, peers) = network_with(5, |config| config.verify_gap = Some(secs(3600)));
    for is_recent in [true, false] {
        assert_eq!(world.node.syncs.source(), Some(world.neighbour()));
        for peer in &peers[1..] {
            let announcement = world.entry(peer).announcement.clone();
            world.told(&announcement, world.now.mono);
        }
        world.handle(Input::Synced { peer: world.neighbour(), end: SyncEnd::Complete });
        match is_recent {
            true => assert_eq!(probed(&outputs_of(world.run_for(secs(10)))), []),
            false => assert_fails_challenge(&mut world, &peers[0]),
        }
    }
}

/// The accusers hold an older announcement than the one that the peer sent only to this node.
#[test]
fn outdated_suspicion_starts_a_challenge() {
    let (mut world, mut peers) = network(9);
    let mut dead = peers.remove(0);
    let suspicions: Vec<_> = peers.iter_mut().map(|peer| peer.suspect(&world, &dead)).collect();
    world.meet(&mut dead);
    world.gossip(&suspicions[0]);
    assert_eq!(probed(&outputs_of(world.run_for(secs(5)))), [], "it has just spoken");
    world.gossip(&suspicions[1]);
    assert_fails_challenge(&mut world, &dead);
}

#[test]
fn late_announcement_that_the_accusers_knew_does_not_save_a_dead_peer() {
    let (mut world, mut peers) = network(9);
    let mut dead = peers.remove(0);
    let missed = dead.announce(world.now);
    peers.iter_mut().for_each(|peer| drop(world.gossip(&peer.suspect(&world, &dead))));
    world.hear(&missed);
    assert_fails_challenge(&mut world, &dead);
}

#[test]
fn suspicion_of_a_future_announcement_can_be_refuted() {
    let (mut world, mut peers) = network(9);
    let mut alive = peers.remove(0);
    for peer in &mut peers {
        world.gossip(&peer.suspect_id(&world, alive.id(), alive.seq + 1));
    }
    // The refutation, and the response to this node's recall.
    for time in [secs(3), secs(60)] {
        world.meet(&mut alive);
        world.run_for(time);
        assert!(world.has(&alive));
    }
}

#[test]
fn timeout_of_an_older_dial_does_not_fail_a_challenge() {
    let (mut world, mut peers) = network(9);
    let alive = peers.remove(0);
    world.node.dial(alive.id().into(), DialReason::Named, world.now.mono);
    world.gossip(&peers[0].suspect(&world, &alive));
    world.run_for(secs(1));
    assert_eq!(suspected(&world.probe_fails(&alive)), []);
}

#[test]
fn forgotten_neighbour_that_was_out_of_reach_is_not_redialled() {
    let (mut world, peers) = network(1);
    let peer = peers[0].id();
    world.handle(Input::NeighbourUp(peer));
    [peer, world.neighbour()]
        .into_iter()
        .for_each(|it| drop(world.handle(Input::NeighbourDown(it))));
    world.run_for(secs(10));
    world.node.forget(&peer, world.now);
    assert_eq!(probed(&outputs_of(world.run_for(secs(600)))), []);
}

#[test]
fn table_is_not_searched_through_a_relay() {
    let (mut world, _) = network(20);
    world.node.begin_with_known(Vec::new(), true, world.now);
    assert!(world.node.should_search_table(world.now.mono));
    world.node.set_relays(vec!["https://relay.example".parse().unwrap()]);
    assert!(!world.node.should_search_table(world.now.mono));
}
