use id_proto::{
    GossipMessage, Network, PeerAnnouncement, SignedAnnouncement, UnverifiedAnnouncement,
    iroh_base::{SecretKey, TransportAddr},
};

use super::*;
use crate::{
    membership::{Membership, MembershipConfig, OwnFacts},
    overlay::{Input, TopicOutput},
};

const START: Duration = Duration::from_secs(1_800_000_000);
const SECOND: Duration = Duration::from_secs(1);
/// The seeds of the keys.
const TWINS: u8 = 1;
const MEMBER: u8 = 2;

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn addrs(port: u16) -> Vec<TransportAddr> {
    vec![TransportAddr::Ip(([8, 8, 8, 8], port).into())]
}

fn announcement(seed: u8, seq: u64, port: u16) -> SignedAnnouncement {
    let announcement = PeerAnnouncement {
        node_id: key(seed).public(),
        name: None,
        blob_count: 0,
        timestamp_secs: START.as_secs(),
        seq,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: addrs(port),
        agent: "test".to_owned(),
    };
    SignedAnnouncement::sign(announcement, &key(seed)).unwrap()
}

fn listed(announcement: &SignedAnnouncement) -> BeaconResult {
    let unverified = UnverifiedAnnouncement::decode(announcement.bytes()).unwrap();
    BeaconResult::Listed(unverified.into(), Duration::ZERO)
}

fn is_broadcast(output: &Output) -> bool {
    matches!(output, Output::Topic(TopicOutput::Broadcast(_)))
}

struct Node {
    core: Core,
    now: Duration,
}

impl Node {
    /// Starts a node that has one neighbour, and lists it.
    fn start(seed: u8, neighbour: &SignedAnnouncement) -> Self {
        let (network, now) = (Network::public(), Now { mono: Duration::ZERO, unix: START });
        let config = MembershipConfig { verify_gap: None, ..MembershipConfig::new(&network) };
        let facts = OwnFacts { name: None, blob_count: 0, addrs: addrs(2) };
        let membership = Membership::start(key(seed), config, facts, 0, now);
        let mut node = Self { core: Core::new(membership, network, 7, now.mono), now: SECOND };
        node.handle(Input::NeighbourUp(neighbour.node_id));
        node.hear(neighbour, neighbour.node_id);
        node
    }

    /// Starts a copy, which yields to the response of its original. Returns that response too.
    fn yielding() -> (Self, SignedAnnouncement) {
        let mut copy = Self::start(TWINS, &announcement(MEMBER, 1, 3));
        let (response, outputs) = copy.hear_response();
        let position = |is_meant: fn(&Output) -> bool| outputs.iter().position(is_meant).unwrap();
        assert!(position(is_broadcast) < position(|it| matches!(it, Output::Standby(true))));
        (copy, response)
    }

    fn hear_response(&mut self) -> (SignedAnnouncement, Vec<Output>) {
        let response = announcement(TWINS, self.core.view().own.seq + 65, 1);
        let outputs = self.hear(&response, key(MEMBER).public());
        (response, outputs)
    }

    fn handle(&mut self, input: Input<'_>) -> Vec<Output> {
        self.core.handle(input, Now { mono: self.now, unix: START + self.now })
    }

    fn hear(&mut self, announcement: &SignedAnnouncement, from: PublicKey) -> Vec<Output> {
        self.handle(Input::Gossip { message: &GossipMessage::announce(announcement), from })
    }

    /// Responds to each beacon with `result`, and returns the time at which the standby ends, if it
    /// does before `until`.
    fn poll(&mut self, until: Duration, result: impl Fn() -> BeaconResult) -> Option<Duration> {
        while self.now < until {
            self.now = self.now.max(self.core.next_deadline());
            let mut outputs = self.handle(Input::Tick);
            if outputs.iter().any(|it| matches!(it, Output::SendBeacon(..))) {
                let peer = key(MEMBER).public();
                outputs.extend(self.handle(Input::BeaconSent { peer, result: result() }));
            }
            if outputs.iter().any(|it| matches!(it, Output::Standby(false))) {
                return Some(self.now);
            }
            assert!(!outputs.iter().any(|it| matches!(it, Output::Topic(TopicOutput::Join(_)))));
        }
        None
    }

    fn yields(&mut self) -> bool {
        self.core.view().duplicate().is_some_and(|it| it.yields_to_duplicate)
    }
}

#[test]
fn standby_lasts_while_the_other_node_is_listed() {
    let (mut copy, response) = Node::yielding();
    for round in 1..20 {
        let newer = announcement(TWINS, response.seq + u64::from(round), 1);
        assert_eq!(copy.poll(30 * round * SECOND, || listed(&newer)), None);
    }
    assert!(copy.yields() && copy.core.view().neighbours.is_empty());
}

#[test]
fn copy_takes_over_at_the_first_poll_after_the_other_node_is_gone() {
    let own = |copy: &mut Node| copy.core.view().own;
    for is_own_listed in [false, true] {
        let (mut copy, response) = Node::yielding();
        assert_eq!(copy.poll(70 * SECOND, || listed(&response)), None);
        let (gone_at, before) = (copy.now, own(&mut copy));
        let result = || if is_own_listed { listed(&before) } else { BeaconResult::Removed };
        assert!(copy.poll(200 * SECOND, result).unwrap() <= gone_at + POLL_GAP);
        copy.now += SECOND;
        assert!(copy.handle(Input::NeighbourUp(key(MEMBER).public())).iter().any(is_broadcast));
        assert!(!copy.yields() && own(&mut copy).seq > response.seq + 8);
        // The peer was wrong, and the original responds.
        copy.hear_response();
        assert!(copy.yields());
    }
}

#[test]
fn unconfirmed_standby_ends_without_a_takeover() {
    let (mut copy, _) = Node::yielding();
    let ended_at = copy.poll(60 * SECOND, || BeaconResult::Unknown).unwrap();
    assert!((36 * SECOND..=36 * SECOND + POLL_GAP).contains(&ended_at), "{ended_at:?}");
    assert!(copy.yields());
}

#[test]
fn only_a_callers_own_outdated_beacon_is_broadcast() {
    let mut member = Node::start(MEMBER, &announcement(TWINS, 10, 1));
    member.hear(&announcement(3, 10, 1), key(TWINS).public());
    let mut broadcasts = |signed: &[u8], by: u8| {
        member.handle(Input::Beacon { signed, by: key(by).public() }).iter().any(is_broadcast)
    };
    let beacon = announcement(TWINS, 9, 2);
    assert!(!broadcasts(beacon.bytes(), 3), "of another caller");
    assert!(!broadcasts(announcement(TWINS, 11, 2).bytes(), TWINS), "newer than the entry");
    assert!(!broadcasts(announcement(4, 9, 2).bytes(), 4), "of an unlisted id");
    assert!(!broadcasts(&beacon.bytes()[1..], TWINS), "malformed");
    assert_eq!([(); 3].map(|()| broadcasts(beacon.bytes(), TWINS)), [true, true, false]);
}
