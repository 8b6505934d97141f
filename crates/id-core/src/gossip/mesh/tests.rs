use std::collections::BTreeSet;

use id_proto::iroh_base::SecretKey;
use rand::SeedableRng;

use super::*;
use crate::{
    gossip::{notice::Degree, wire::FrameRules},
    trust::links::{RosterUpdate, UpdateKind},
};

const TOPIC: TopicId = TopicId::from_bytes([7; 32]);
const BATCH_TIME: Duration = Duration::from_secs(1);
const JOIN: &[u8] = &[0, 0, 0];
const CONTENT: &[u8] = b"\0an announcement";

fn peer(n: u8) -> PublicKey {
    SecretKey::from_bytes(&[n; 32]).public()
}

/// Returns a node of a public network that peers 1 to `n` have joined.
fn hub(n: u8) -> Mesh {
    let (config, rng) = (Config::new(TOPIC, false), StdRng::seed_from_u64(1));
    let mut mesh = Mesh::new(peer(0), PeerData::default(), config, rng, Instant::now());
    mesh.input(Input::Join(Vec::new()));
    for n in 1..=n {
        assert!(receivers(&mesh.frame(peer(n), JOIN), wire::is_last).is_empty());
    }
    mesh
}

impl Mesh {
    fn input(&mut self, input: Input) -> Vec<Output> {
        self.handle(input, self.now + Duration::from_millis(1))
    }

    fn frame(&mut self, from: PublicKey, frame: &[u8]) -> Vec<Output> {
        let (frame, _) = wire::decode(FrameRules { topic: TOPIC, max_len: 100 }, frame).unwrap();
        self.input(Input::Frame(from, frame))
    }

    fn offer(&mut self, from: PublicKey) -> Vec<Output> {
        self.frame(from, &wire::ihave(&[*blake3::hash(CONTENT).as_bytes()]).unwrap())
    }
}

fn receivers(outputs: &[Output], is_meant: impl Fn(&[u8]) -> bool) -> BTreeSet<PublicKey> {
    let sent = outputs.iter().filter_map(|output| match output {
        Output::Send(peer, frame) if is_meant(frame) => Some(*peer),
        _ => None,
    });
    sent.collect()
}

fn is_content(frame: &[u8]) -> bool {
    wire::message_id(frame).is_some()
}

#[test]
fn dependents_are_eager_and_never_dismissed() {
    let mut hub = hub(20);
    (1..=20).for_each(|n| drop(hub.frame(peer(n), &Notice::Degree(Degree::Few).to_frame())));
    assert_eq!(receivers(&hub.input(Input::Broadcast(CONTENT.into())), is_content).len(), 20);
    (1..=20).for_each(|n| drop(hub.offer(peer(n))));
    assert_eq!(hub.neighbours.len(), 20);
}

#[test]
fn trial_closes_the_redundant_link_and_keeps_the_bridge() {
    let mut hub = hub(7);
    let [redundant, bridge] = hub.neighbours.spare().collect::<Vec<_>>()[..] else { panic!() };
    assert_eq!(receivers(&hub.input(Input::Broadcast(CONTENT.into())), is_content).len(), 5);
    assert_eq!(receivers(&hub.offer(redundant), wire::is_last), [redundant].into());
    assert_eq!(receivers(&hub.input(Input::Timer(Timer::TrialEnd)), is_content), [bridge].into());
    hub.offer(bridge);
    assert!(hub.neighbours.contains(&bridge) && !hub.neighbours.contains(&redundant));
}

#[test]
fn repeated_join_gets_one_response_unless_it_crossed_the_first() {
    let n_responses = |hub: &mut Mesh, n| {
        let is_response = |it: &&Output| matches!(it, Output::Send(to, frame) if *to == peer(n) && wire::is_neighbour_request(frame));
        hub.frame(peer(n), JOIN).iter().filter(is_response).count()
    };
    let mut hub = hub(2);
    // Only the first peer confirms the response to its join.
    hub.frame(peer(1), &wire::neighbour_request(Priority::High, &PeerData::default()).unwrap());
    assert_eq!(n_responses(&mut hub, 2), 0);
    hub.now += CROSSED_DIAL_WINDOW;
    assert_eq!([1, 1, 2, 2].map(|n| n_responses(&mut hub, n)), [1; 4]);
}

#[test]
fn pruned_neighbour_is_grafted_again() {
    let mut hub = hub(4);
    for n in 1..=4 {
        hub.frame(peer(n), &wire::PRUNE);
        assert_eq!(receivers(&hub.input(Input::Broadcast(vec![0, n])), is_content).len(), 3);
        hub.input(Input::GraftAll);
        assert_eq!(receivers(&hub.input(Input::Broadcast(vec![1, n])), is_content).len(), 4);
    }
}

#[test]
fn suspicions_are_never_withheld() {
    let sent = hub(7).input(Input::Broadcast(b"\x02a suspicion".into()));
    assert_eq!(receivers(&sent, is_content).len(), 7);
}

#[test]
fn small_network_requests_a_possible_refutation_sooner() {
    let graft_timeout = |mut mesh: Mesh, content: &[u8]| {
        mesh.input(Input::RoundTrips(vec![Duration::from_millis(100)]));
        mesh.input(Input::Broadcast(content.into()));
        mesh.offer(peer(1)).into_iter().find_map(|output| match output {
            Output::Schedule(delay, Timer::Protocol(_)) => Some(delay.as_millis()),
            _ => None,
        })
    };
    assert_eq!(graft_timeout(hub(3), b"\x02a suspicion"), Some(80));
    assert_eq!(graft_timeout(hub(3), b"\0another announcement"), Some(400));
    assert_eq!(graft_timeout(large(3, false, Vec::new()), b"\x02a suspicion"), Some(400));
}

#[test]
fn request_past_the_limit_is_refused_until_a_neighbour_leaves() {
    let (mut hub, late) = (hub(133), peer(200));
    let outputs = hub.frame(late, JOIN);
    assert_eq!(receivers(&outputs, |frame| frame == Notice::Full.to_frame()), [late].into());
    assert_eq!(receivers(&outputs, wire::is_last), [late].into());
    assert!(matches!(outputs.last(), Some(Output::LimitReached)));
    let retained = hub.neighbours.spare().next().unwrap();
    hub.frame(retained, &wire::QUIT);
    hub.frame(late, JOIN);
    assert!(hub.neighbours.contains(&late) && hub.neighbours.len() == 133);
}

#[test]
fn newcomers_replace_newest_neighbour_after_ban() {
    let mut hub = hub(5);
    hub.input(Input::PeerBanned);
    for n in 6..60 {
        hub.frame(peer(n), JOIN);
        let neighbours: BTreeSet<_> = hub.neighbours.iter().collect();
        assert_eq!(neighbours, [1, 2, 3, 4, n].map(peer).into());
    }
}

#[test]
fn quit_flushes_trial_and_disconnects_all() {
    let mut hub = hub(9);
    hub.input(Input::Broadcast(CONTENT.into()));
    let outputs = hub.input(Input::Quit);
    assert_eq!(receivers(&outputs, is_content).len(), 4);
    assert_eq!(receivers(&outputs, wire::is_last).len(), 9);
}

#[test]
fn one_sided_neighbour_is_corrected() {
    let outputs = hub(2).frame(peer(9), &Notice::Degree(Degree::Few).to_frame());
    assert_eq!(receivers(&outputs, wire::is_last), [peer(9)].into());
}

#[test]
fn all_links_but_the_closest_are_slow_if_both_ends_agree() {
    let slow = Notice::Pace { is_slow: true }.to_frame();
    let slow_links = |node: &mut Mesh| -> BTreeSet<_> {
        node.input(Input::Timer(Timer::Notices));
        node.neighbours.iter().filter(|peer| node.neighbours.is_slow(peer)).collect()
    };
    let mut node = hub(5);
    // Peer 5 runs stock iroh-gossip.
    for n in 1..=4 {
        node.frame(peer(n), &Notice::Degree(Degree::Enough).to_frame());
        node.frame(peer(n), &slow);
    }
    let mut peers = [1, 2, 3, 4].map(peer);
    peers.sort_by_key(|it| it.as_bytes()[0] ^ peer(0).as_bytes()[0]);
    assert_eq!(slow_links(&mut node), peers[1..].iter().copied().collect());
    node.input(Input::Relayed(peers[..3].to_vec()));
    assert_eq!(
        slow_links(&mut node),
        peers[..3].iter().copied().collect(),
        "a direct link is cheaper"
    );
    node.input(Input::Relayed(Vec::new()));
    node.input(Input::Disconnected(peers[0]));
    assert_eq!(slow_links(&mut node), [peers[2], peers[3]].into());
    node.frame(peers[2], &Notice::Pace { is_slow: false }.to_frame());
    assert_eq!(slow_links(&mut node), [peers[3]].into());
    node.input(Input::Disconnected(peer(5)));
    assert_eq!(slow_links(&mut node), [].into(), "three neighbours are few");
}

#[test]
fn graft_all_pushes_to_lazy_neighbours_too() {
    const PRUNE: &[u8] = &[1, 1];
    let mut hub = hub(3);
    hub.frame(peer(1), PRUNE);
    assert_eq!(receivers(&hub.input(Input::Broadcast(CONTENT.into())), is_content).len(), 2);
    hub.input(Input::GraftAll);
    assert_eq!(receivers(&hub.input(Input::Broadcast(vec![1])), is_content).len(), 3);
}

#[test]
fn idle_node_requests_no_link_after_shuffle() {
    let (mut node, reply) = (hub(3), [&[0, 3, 1][..], peer(8).as_bytes(), &[0]].concat());
    node.now += SHUFFLE_INTERVAL;
    for outputs in [node.frame(peer(9), &reply), node.input(Input::Forget(peer(9)))] {
        assert!(receivers(&outputs, wire::is_neighbour_request).is_empty());
    }
    let refill = node.input(Input::Disconnected(peer(1)));
    assert_eq!(receivers(&refill, wire::is_neighbour_request), [peer(8)].into());
}

fn large(n: u8, is_surging: bool, pinned: Vec<PublicKey>) -> Mesh {
    let mut mesh = hub(n);
    let batch_time = if is_surging { BATCH_TIME } else { Duration::ZERO };
    mesh.input(Input::Policy(MeshPolicy {
        is_large: true,
        is_resuming: false,
        batch_time,
        pinned,
    }));
    mesh
}

#[test]
fn named_links_stay_open_up_to_a_limit() {
    let n_spare = |n| large(n, false, (1..=n).map(peer).collect()).neighbours.spare().count();
    assert_eq!([n_spare(8), n_spare(9)], [0, 4]);
}

#[test]
fn joiner_of_a_large_network_is_told_before_it_is_accepted() {
    let outputs = large(5, false, Vec::new()).frame(peer(6), JOIN);
    assert!(
        matches!(&outputs[0], Output::Send(to, frame) if *to == peer(6) && *frame == Notice::Forwarded.to_frame())
    );
}

fn gossip(content: &[u8]) -> Vec<u8> {
    [&[1, 0][..], blake3::hash(content).as_bytes(), &[content.len() as u8], content, &[0, 1]]
        .concat()
}

/// Returns a node with five neighbours that has batched one announcement received from peer 1.
fn batching() -> Mesh {
    let mut mesh = large(5, true, Vec::new());
    let (frame, _) =
        wire::decode(FrameRules { topic: TOPIC, max_len: 100 }, &gossip(CONTENT)).unwrap();
    mesh.frame(peer(5), &wire::PRUNE);
    assert!(receivers(&mesh.input(Input::Newcomer(peer(1), frame)), is_content).is_empty());
    mesh
}

#[test]
fn batch_goes_with_a_ping_or_an_acknowledgement_or_when_it_is_due() {
    let (mut mesh, to) = (batching(), |outputs: Vec<Output>| receivers(&outputs, is_content));
    mesh.now += BATCH_TIME / 2;
    assert!(receivers(&mesh.frame(peer(2), &gossip(CONTENT)), |_| true).is_empty());
    assert_eq!(to(mesh.input(Input::Ping(vec![peer(3)]))), [peer(3)].into());
    assert!(to(mesh.frame(peer(4), &wire::PING)).is_empty(), "more of its batch may follow");
    mesh.now += Duration::from_millis(5);
    assert_eq!(to(mesh.input(Input::Timer(Timer::Batch))), [peer(4)].into());
    mesh.now += BATCH_TIME / 2;
    assert_eq!(to(mesh.input(Input::Timer(Timer::Batch))), [peer(5)].into());
}

#[test]
fn refutation_is_not_batched() {
    let (outputs, content) =
        (batching().frame(peer(1), &gossip(b"\0alive")), blake3::hash(b"\0alive"));
    assert_eq!(receivers(&outputs, |it| wire::message_id(it) == Some(content.into())).len(), 4);
}

#[test]
fn admissions_wait_for_a_batch_and_revocations_do_not() {
    let mut mesh = large(5, true, Vec::new());
    let mut n_sent = |kind| {
        let update = RosterUpdate {
            kind,
            summary: Default::default(),
            n_records: 1,
            records: vec![vec![1]],
        };
        let outputs = mesh.input(Input::Notify(peer(1), Notice::Roster(update)));
        outputs.iter().filter(|it| matches!(it, Output::Send(..))).count()
    };
    assert_eq!([UpdateKind::Complete, UpdateKind::Partial].map(&mut n_sent), [0, 2]);
}

/// Returns a node with five neighbours that has batched these announcements received from peer 1.
fn holding(numbers: std::ops::Range<u8>) -> Mesh {
    let mut mesh = large(5, true, Vec::new());
    for n in numbers {
        let rules = FrameRules { topic: TOPIC, max_len: 100 };
        mesh.input(Input::Newcomer(peer(1), wire::decode(rules, &gossip(&[0, n])).unwrap().0));
    }
    mesh
}

fn frames_to(to: PublicKey, outputs: Vec<Output>) -> Vec<Vec<u8>> {
    let sent = |output| match output {
        Output::Send(peer, frame) if peer == to => Some(frame),
        _ => None,
    };
    outputs.into_iter().filter_map(sent).collect()
}

fn ids(numbers: std::ops::Range<u8>) -> Vec<wire::MessageId> {
    numbers.map(|n| blake3::hash(&[0, n]).into()).collect()
}

#[test]
fn long_batch_is_advertised_and_sent_on_request() {
    let mut mesh = holding(0..20);
    mesh.now += BATCH_TIME;
    let sent = frames_to(peer(2), mesh.input(Input::Timer(Timer::Batch)));
    assert_eq!(sent, [wire::ihave(&ids(0..20)).unwrap()]);
    let graft = [&[1, 2, 1][..], &ids(7..8)[0], &[0]].concat();
    let sent = frames_to(peer(2), mesh.frame(peer(2), &graft));
    assert_eq!(Vec::from_iter(sent.iter().filter_map(|it| wire::message_id(it))), ids(7..8));
}

#[test]
fn response_omits_all_of_the_neighbours_batch() {
    let mut mesh = holding(0..20);
    let update = |records: &[u8]| {
        let records = records.iter().map(|it| vec![*it]).collect();
        let (kind, summary) = (UpdateKind::Complete, Default::default());
        Notice::Roster(RosterUpdate { kind, summary, n_records: 3, records })
    };
    mesh.input(Input::Notify(peer(2), update(&[1, 2, 3])));
    mesh.now += BATCH_TIME / 2;
    let theirs = [gossip(&[0, 0]), wire::ihave(&ids(1..12)).unwrap(), update(&[1, 3]).to_frame()];
    assert!(theirs.iter().all(|frame| frames_to(peer(2), mesh.frame(peer(2), frame)).is_empty()));
    mesh.now += Duration::from_millis(5);
    let mut sent = frames_to(peer(2), mesh.input(Input::Timer(Timer::Batch)));
    assert_eq!(sent.pop(), Some(update(&[2]).to_frame()));
    assert_eq!(Vec::from_iter(sent.iter().filter_map(|it| wire::message_id(it))), ids(12..20));
}

/// Sending the batched notices after the link has ended would open a new connection.
#[test]
fn batch_ends_with_its_link() {
    let mut mesh = batching();
    mesh.input(Input::Timer(Timer::Notices));
    mesh.input(Input::Disconnected(peer(2)));
    let outputs = mesh.input(Input::Policy(MeshPolicy::default()));
    assert_eq!(receivers(&outputs, |_| true), [1, 3, 4, 5].map(peer).into());
}

#[test]
fn join_in_a_surge_starts_no_walk() {
    let n_walks = |is_surging| {
        receivers(&large(4, is_surging, Vec::new()).frame(peer(6), JOIN), wire::is_forward_join)
            .len()
    };
    assert_eq!([n_walks(false), n_walks(true)], [1, 0]);
}

/// `Notice::Forwarded` makes its receiver dial three peers, so other nodes must ignore it.
#[test]
fn only_a_node_without_neighbours_heeds_a_forwarded_join() {
    let n_outputs = |n, from| hub(n).frame(peer(from), &Notice::Forwarded.to_frame()).len();
    assert_eq!([n_outputs(0, 1), n_outputs(3, 1), n_outputs(3, 9)], [1, 0, 0]);
}

#[test]
fn surge_withholds_a_refutation_no_longer_than_usual() {
    let outputs = large(7, true, Vec::new()).input(Input::Broadcast(CONTENT.into()));
    assert!(outputs.iter().any(|it| matches!(it, Output::Schedule(TRIAL_TIME, Timer::TrialEnd))));
}
