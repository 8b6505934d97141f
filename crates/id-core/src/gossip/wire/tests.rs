use id_proto::{iroh_base::SecretKey, limits::MAX_GOSSIP_LEN};
use iroh_gossip::proto::{Command, Config, InEvent, OutEvent, PeerData, Scope as Reach, State};
use n0_future::time::Instant;
use rand::{SeedableRng, rngs::StdRng};

use super::*;

const TOPIC: TopicId = TopicId::from_bytes([7; 32]);
const RULES: FrameRules = FrameRules { topic: TOPIC, max_len: MAX_GOSSIP_LEN };
/// Address data as long as a hostile peer can send.
const LONG_ADDRS: &[u8] = &[b'x'; MAX_FRAME];

fn key(n: u8) -> [u8; 32] {
    *SecretKey::from_bytes(&[n; 32]).public().as_bytes()
}

fn peer(n: u8) -> PublicKey {
    SecretKey::from_bytes(&[n; 32]).public()
}

fn bytes(wire: &Wire<'_>) -> Vec<u8> {
    postcard::to_stdvec(wire).unwrap()
}

fn nodes(n: u8, addrs: &[u8]) -> Vec<Node<'_>> {
    (100..100 + n).map(|n| Node { id: key(n), addrs: Some(addrs) }).collect()
}

fn gossip(content: &[u8], round: u16) -> Vec<u8> {
    let id = *blake3::hash(content).as_bytes();
    bytes(&Wire::Gossip(Broadcast::Gossip { id, content, scope: Scope::Swarm(round) }))
}

fn message(frame: &[u8]) -> Box<Message> {
    match decode(RULES, frame) {
        Ok((
            InboundFrame::Message(message)
            | InboundFrame::ShuffleReply(message)
            | InboundFrame::Request(message)
            | InboundFrame::Disconnect(message)
            | InboundFrame::Statement { message, .. },
            _,
        )) => message,
        other => panic!("{other:?}"),
    }
}

/// Returns a valid frame of each kind.
fn valid_frames() -> Vec<Vec<u8>> {
    let addrs_data = &b"somewhere"[..];
    let [node] = <[Node<'_>; 1]>::try_from(nodes(1, addrs_data)).unwrap();
    let swarm = [
        Swarm::Join(None),
        Swarm::Join(Some(addrs_data)),
        Swarm::ForwardJoin { node, ttl: 6 },
        Swarm::Shuffle { origin: key(1), nodes: nodes(8, addrs_data), ttl: 300 },
        Swarm::ShuffleReply(nodes(7, &LONG_ADDRS[..MAX_PEER_DATA])),
        Swarm::Neighbor { priority: WirePriority::High, addrs: Some(addrs_data) },
        Swarm::Neighbor { priority: WirePriority::Low, addrs: None },
        Swarm::Disconnect { alive: true, respond: false },
    ];
    let id = [9; 32];
    let broadcast = [
        Broadcast::Prune,
        Broadcast::Graft { id: None, round: 1 },
        Broadcast::Graft { id: Some(id), round: 300 },
        Broadcast::IHave(vec![(id, 3); 116]),
        Broadcast::Gossip { id, content: b"hello", scope: Scope::Neighbors },
    ];
    let swarm = swarm.into_iter().map(Wire::Swarm);
    let all = swarm.chain(broadcast.into_iter().map(Wire::Gossip));
    all.map(|wire| bytes(&wire)).chain([gossip(&[0; MAX_GOSSIP_LEN], LAST_ROUND - 1)]).collect()
}

#[test]
fn valid_frames_round_trip_through_iroh_gossip() {
    for frame in valid_frames() {
        assert_eq!(write(&message(&frame)), Some(frame));
    }
}

#[test]
fn truncated_frame_or_invalid_key_is_malformed() {
    for frame in valid_frames() {
        for len in 0..frame.len() {
            assert!(decode(RULES, &frame[..len]).is_err(), "{len} of {frame:?}");
        }
    }
    let is_invalid = |id: &[u8; 32]| PublicKey::from_bytes(id).is_err();
    let id = (0..=u8::MAX).map(|n| [n; 32]).find(is_invalid).unwrap();
    let invalid = Node { id, addrs: None };
    let invalid = bytes(&Wire::Swarm(Swarm::ForwardJoin { node: invalid, ttl: 1 }));
    assert!(decode(RULES, &invalid).is_err());
}

#[test]
fn only_disconnect_ends_a_stream() {
    let last: Vec<_> = valid_frames().into_iter().filter(|frame| is_last(frame)).collect();
    assert_eq!(last, [bytes(&Wire::Swarm(Swarm::Disconnect { alive: true, respond: false }))]);
}

#[test]
fn join_and_high_priority_neighbor_are_requests() {
    let is_request =
        |frame: &Vec<u8>| matches!(decode(RULES, frame), Ok((InboundFrame::Request(_), _)));
    let n_requests = valid_frames().iter().filter(|frame| is_request(frame)).count();
    assert_eq!(n_requests, 3, "two joins and one high-priority request");
    assert_eq!(write(&read(TOPIC, &DISCONNECT).unwrap()), Some(DISCONNECT.to_vec()));
    assert!(is_last(&DISCONNECT));
}

#[test]
fn oversized_payload_is_not_forwarded() {
    let content = [1; MAX_GOSSIP_LEN + 1];
    let (inbound, _) = decode(RULES, &gossip(&content, 0)).unwrap();
    assert!(matches!(inbound, InboundFrame::TooLong(inbound) if inbound == content));
}

/// iroh-gossip's hop count would panic or wrap.
#[test]
fn broadcast_at_hop_limit_is_dropped() {
    let (inbound, _) = decode(RULES, &gossip(b"hello", LAST_ROUND)).unwrap();
    assert!(matches!(inbound, InboundFrame::HopLimit));
}

#[test]
fn cost_counts_ids_and_peers() {
    let cost = |wire: Wire<'_>| decode(RULES, &bytes(&wire)).unwrap().1;
    assert_eq!(cost(Wire::Gossip(Broadcast::IHave(vec![([9; 32], 3); 100]))), 100);
    assert_eq!(cost(Wire::Swarm(Swarm::ShuffleReply(nodes(60, b"x")))), 60);
    assert_eq!(cost(Wire::Gossip(Broadcast::IHave(Vec::new()))), 1);
}

/// iroh-gossip's state machine with five neighbours.
struct Harness {
    state: State<PublicKey, StdRng>,
    now: Instant,
    n_too_long: usize,
    n_written: usize,
}

impl Harness {
    fn new() -> Self {
        let state = State::new(
            peer(0),
            PeerData::new(LONG_ADDRS[..MAX_PEER_DATA].to_vec()),
            Config::default(),
            StdRng::seed_from_u64(1),
        );
        let mut harness = Self { state, now: Instant::now(), n_too_long: 0, n_written: 0 };
        harness.step(InEvent::Command(TOPIC, Command::Join(Vec::new())));
        for n in 1..=5 {
            harness.receive(n, &message(&bytes(&Wire::Swarm(Swarm::Join(None)))));
        }
        harness
    }

    fn receive(&mut self, from: u8, message: &Message) {
        self.step(InEvent::RecvMessage(peer(from), message.clone()));
    }

    /// Steps the state machine, and counts the outgoing messages that fit a frame and that don't.
    fn step(&mut self, event: InEvent<PublicKey>) {
        let outputs: Vec<_> = self.state.handle(event, self.now, None).collect();
        for output in outputs {
            match output {
                OutEvent::SendMessage(_, message) if write(&message).is_some() => {
                    self.n_written += 1;
                }
                OutEvent::SendMessage(..) => self.n_too_long += 1,
                _ => {}
            }
        }
    }

    /// Receives the frames, and then provokes every kind of outgoing message.
    fn after(frames: &[Vec<u8>], read: impl Fn(&[u8]) -> Box<Message>) -> Self {
        let mut harness = Self::new();
        for frame in frames {
            harness.receive(1, &read(frame));
            harness.receive(2, &message(&bytes(&Wire::Swarm(Swarm::Join(None)))));
        }
        // A shuffle, a broadcast and quitting all pass on stored data.
        let shuffle = Swarm::Shuffle { origin: key(1), nodes: nodes(8, b""), ttl: 0 };
        harness.receive(1, &message(&bytes(&Wire::Swarm(shuffle))));
        harness.step(InEvent::Command(
            TOPIC,
            Command::Broadcast(vec![1; MAX_GOSSIP_LEN].into(), Reach::Swarm),
        ));
        harness.step(InEvent::Command(TOPIC, Command::Quit));
        harness
    }
}

/// Returns frames that iroh-gossip accepts, and from which it derives oversized ones.
fn hostile_frames() -> Vec<(&'static str, Vec<Vec<u8>>)> {
    let long_addrs = |spare: usize| Some(&LONG_ADDRS[..MAX_FRAME - spare]);
    let newcomer = Swarm::Join(long_addrs(5));
    let two: Vec<_> = [80, 81]
        .map(|n| Node { id: key(n), addrs: long_addrs(50) })
        .map(|node| bytes(&Wire::Swarm(Swarm::ShuffleReply(vec![node]))))
        .into();
    let crowd: Vec<_> = (60..80)
        .map(|n| Node { id: key(n), addrs: Some(&LONG_ADDRS[..1000]) })
        .map(|node| bytes(&Wire::Swarm(Swarm::ShuffleReply(vec![node]))))
        .collect();
    vec![
        ("a Join whose ForwardJoin is longer", vec![bytes(&Wire::Swarm(newcomer))]),
        ("two peers that fill a frame each", two),
        ("many peers with 1 kB of addresses", crowd),
        ("a hop count that grows by a byte", vec![gossip(&[0; MAX_FRAME - 38], 127)]),
        ("the longest frame that iroh-gossip reads", vec![gossip(&[0; MAX_FRAME - 37], 0)]),
    ]
}

#[test]
fn accepted_frames_never_cause_oversized_output() {
    for (max_len, (case, frames)) in [MAX_GOSSIP_LEN, MAX_MESSAGE_LEN]
        .into_iter()
        .flat_map(|max| hostile_frames().into_iter().map(move |p| (max, p)))
    {
        let rules = FrameRules { max_len, ..RULES };
        assert!(
            frames.iter().all(|frame| frame.len() <= MAX_FRAME + 1),
            "{case}: too long to be read"
        );
        let unvalidated = Harness::after(&frames, |frame| read(TOPIC, frame).unwrap());
        assert!(unvalidated.n_too_long > 0, "{case}: harmless without validation");
        let validated = |frame: &[u8]| match decode(rules, frame).unwrap().0 {
            InboundFrame::Message(message)
            | InboundFrame::ShuffleReply(message)
            | InboundFrame::Request(message)
            | InboundFrame::Disconnect(message)
            | InboundFrame::Statement { message, .. } => message,
            InboundFrame::TooLong(_) | InboundFrame::Notice(_) | InboundFrame::HopLimit => {
                read(TOPIC, &EMPTY_SHUFFLE_REPLY).unwrap()
            }
        };
        let harness = Harness::after(&frames, validated);
        assert_eq!(harness.n_too_long, 0, "{case}");
        assert!(harness.n_written > 20, "{case}: {}", harness.n_written);
    }
}
