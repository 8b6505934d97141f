//! Two nodes with one key: one yields, and both report the duplicate.

use std::time::Duration;

use id_proto::{
    PeerAnnouncement, SignedAnnouncement,
    iroh_base::{PublicKey, TransportAddr},
};

use super::fixture::{
    UNIX_START, World, announced, config, facts, forge, gossip_message, millis, secret, secs, start,
};
use crate::{
    interface::{Input, Output, TopicOutput},
    membership::{Membership, Now, OwnFacts, floor_without_record},
};

/// Nodes with the same key, in a network that delivers each one's messages to the other.
struct Clones {
    nodes: Vec<Membership>,
    now: Duration,
    /// The announcements that peers would accept, with sender and time.
    said: Vec<(usize, Duration, PeerAnnouncement)>,
}

fn at(mono: Duration) -> Now {
    Now { mono, unix: UNIX_START + mono }
}

fn neighbour() -> PublicKey {
    secret(1000).public()
}

fn port(port: u16) -> OwnFacts {
    OwnFacts { addrs: vec![TransportAddr::Ip(([192, 0, 2, 1], port).into())], ..facts() }
}

impl Clones {
    fn new() -> Self {
        Self { nodes: Vec::new(), now: Duration::ZERO, said: Vec::new() }
    }

    fn start(&mut self, facts: OwnFacts) {
        let now = at(self.now);
        let floor = floor_without_record(now.unix);
        let (mut node, _) = start(secret(0), config(), facts, floor, now);
        let outputs = node.handle(Input::NeighbourUp(neighbour()), now);
        self.nodes.push(node);
        self.carry(self.nodes.len() - 1, outputs);
    }

    fn carry(&mut self, from: usize, outputs: Vec<Output>) {
        let newest = self.said.iter().map(|(.., it)| it.seq).max().unwrap_or_default();
        let believed = announced(&outputs).into_iter().filter(|it| it.seq > newest);
        self.said.extend(believed.map(|it| (from, self.now, it)));
        for output in outputs {
            let Output::Topic(TopicOutput::Broadcast(message)) = output else { continue };
            for to in (0..self.nodes.len()).filter(|to| *to != from) {
                let event = Input::Gossip { message: &message, from: neighbour() };
                let outputs = self.nodes[to].handle(event, at(self.now));
                self.nodes[to].check_invariants(at(self.now));
                self.carry(to, outputs);
            }
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            let next = self.nodes.iter().map(Membership::next_deadline);
            let (due, node) = next.zip(0..).min().expect("there are nodes");
            if due > end {
                break;
            }
            self.now = self.now.max(due);
            let outputs = self.nodes[node].handle(Input::Tick, at(self.now));
            self.carry(node, outputs);
        }
        self.now = end;
    }

    fn speakers_since(&self, start: Duration) -> Vec<usize> {
        let mut speakers: Vec<_> =
            self.said.iter().filter(|(_, at, _)| *at >= start).map(|(by, ..)| *by).collect();
        speakers.sort_unstable();
        speakers.dedup();
        speakers
    }

    fn sees_other(&mut self, node: usize) -> Option<bool> {
        self.nodes[node].view().knowledge.duplicate.map(|other| other.yields_to_duplicate)
    }
}

#[test]
fn later_duplicate_yields_and_both_report_it() {
    let mut twins = Clones::new();
    twins.start(port(1));
    twins.run_for(secs(100));
    assert_eq!(twins.sees_other(0), None);
    // It has the lower address, and the higher numbers.
    twins.start(port(0));
    twins.run_for(secs(5));
    let settled = twins.now;
    twins.run_for(secs(600));
    assert_eq!(twins.speakers_since(settled), [0]);
    assert_eq!((twins.sees_other(0), twins.sees_other(1)), (Some(false), Some(true)));
    let n_said = twins.said.iter().filter(|(_, at, _)| (secs(100)..settled).contains(at)).count();
    assert!(n_said <= 4, "{n_said} announcements to decide it");
}

#[test]
fn duplicate_report_expires() {
    let mut twins = Clones::new();
    twins.start(port(1));
    twins.run_for(secs(100));
    twins.start(port(2));
    twins.run_for(secs(900));
    assert!(twins.sees_other(0).is_some());
    twins.nodes.pop();
    twins.run_for(secs(150));
    assert_eq!(twins.sees_other(0), None);
}

#[test]
fn one_of_two_simultaneous_duplicates_yields() {
    for (ports, gap) in [([1, 0], 5000), ([0, 1], 5000), ([0, 1], 1), ([1, 0], 1), ([1, 0], 900)] {
        let mut twins = Clones::new();
        twins.start(port(ports[0]));
        twins.run_for(millis(gap));
        twins.start(port(ports[1]));
        twins.run_for(secs(3));
        let settled = twins.now;
        twins.run_for(secs(300));
        let speakers = twins.speakers_since(settled);
        assert_eq!(speakers.len(), 1, "{ports:?} {gap}");
        assert_eq!(twins.sees_other(1 - speakers[0]), Some(true), "{ports:?} {gap}");
        assert_eq!(twins.sees_other(speakers[0]), Some(false), "{ports:?} {gap}");
    }
}

#[test]
fn one_of_two_long_running_duplicates_yields() {
    for ports in [[1, 2], [2, 1]] {
        let mut twins = Clones::new();
        twins.start(port(ports[0]));
        // It runs in another partition.
        let mut other = Clones::new();
        other.start(port(ports[1]));
        twins.run_for(secs(100));
        other.run_for(secs(100));
        twins.nodes.append(&mut other.nodes);
        twins.run_for(secs(60));
        let settled = twins.now;
        twins.run_for(secs(600));
        assert_eq!(twins.speakers_since(settled).len(), 1, "{ports:?}");
        assert!(twins.sees_other(0).is_some() && twins.sees_other(1).is_some());
    }
}

#[test]
fn yielding_node_resumes_when_the_other_is_gone() {
    for says_goodbye in [true, false] {
        let mut twins = Clones::new();
        twins.start(port(1));
        twins.run_for(secs(100));
        twins.start(port(2));
        twins.run_for(secs(200));
        if says_goodbye {
            let outputs = twins.nodes[0].handle(Input::Leaving, at(twins.now));
            twins.carry(0, outputs);
        }
        twins.nodes.remove(0);
        let gone = twins.now;
        twins.run_for(if says_goodbye { secs(1) } else { secs(125) });
        assert!(!twins.speakers_since(gone).is_empty(), "goodbye: {says_goodbye}");
        assert_ne!(twins.sees_other(0), Some(true), "goodbye: {says_goodbye}");
    }
}

#[test]
fn yielding_node_sends_no_leave() {
    let mut twins = Clones::new();
    twins.start(port(1));
    twins.run_for(secs(100));
    twins.start(port(2));
    twins.run_for(secs(200));
    let outputs = twins.nodes[1].handle(Input::Leaving, at(twins.now));
    assert!(
        !outputs.iter().any(|output| matches!(output, Output::Topic(TopicOutput::Broadcast(_)))),
        "{outputs:?}"
    );
}

/// Returns a node whose sequence numbers are those of a start a minute later.
fn restored_copy() -> World {
    let mut copy = World::settled();
    copy.now.unix += secs(60);
    // The numbers follow the clock for a minute after its step.
    copy.run_for(secs(100));
    copy
}

#[test]
fn copy_that_has_announced_again_recognises_the_response() {
    let (mut original, mut copy) = (World::settled(), restored_copy());
    original.run_for(secs(160));
    let first = copy.node.own_announcement().clone();
    original.told(&first, Duration::ZERO);
    original.run_for(secs(1));
    copy.run_for(secs(35));
    assert!(copy.node.own_announcement().seq > first.seq);
    copy.told(&original.node.own_announcement().clone(), Duration::ZERO);
    assert!(original.node.view().knowledge.duplicate.is_some());
    assert!(copy.node.view().knowledge.duplicate.is_some());
}

/// Gossip does not return a message to its sender's id, so the copy would not hear a beacon.
#[test]
fn young_original_does_not_take_a_start_for_a_response() {
    let (mut original, copy) = (World::settled(), restored_copy());
    original.run_for(secs(5));
    let seq = original.node.own_announcement().seq;
    while original.node.own_announcement().seq == seq {
        original.run_for(secs(1));
    }
    assert!(original.now.mono < secs(60), "it is no longer young");
    original.told(&copy.node.own_announcement().clone(), Duration::ZERO);
    let duplicate = original.node.view().knowledge.duplicate;
    assert_eq!(duplicate.map(|it| it.yields_to_duplicate), Some(false));
}

/// The clock was set back, and the stored reservation is lost.
#[test]
fn announcement_of_an_earlier_run_is_overridden_once() {
    let mut earlier = World::settled();
    earlier.now.unix += secs(200);
    earlier.run_for(secs(40));
    let last = earlier.node.own_announcement().clone();

    let mut world = World::settled();
    world.run_for(secs(10));
    assert!(last.seq > world.node.own_announcement().seq);
    let outputs = world.told(&last, secs(15));
    let answers = announced(&outputs);
    assert_eq!(answers.len(), 1);
    assert!(answers[0].seq > last.seq);
    world.told(&last, secs(16));
    assert_eq!(world.node.view().knowledge.duplicate, None);
}

#[test]
fn forged_own_announcement_is_ignored() {
    let mut world = World::settled();
    world.run_for(secs(10));
    let mut claims = (**world.node.own_announcement()).clone();
    claims.seq += 10_000;
    let signed = SignedAnnouncement::sign(claims, &secret(0)).unwrap();
    let forged = forge::<PeerAnnouncement>(signed.bytes());
    for _ in 0..3 {
        let outputs = world.gossip(&gossip_message(0, &forged));
        assert_eq!(announced(&outputs), []);
    }
    assert_eq!(world.node.view().knowledge.duplicate, None);
}
