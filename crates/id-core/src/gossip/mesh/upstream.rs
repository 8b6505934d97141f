//! The behaviours of iroh-gossip's state machine on which the mesh relies, although its interface
//! does not promise them. Each test runs the bare state machine, so it fails if upstream changes.

use id_proto::iroh_base::SecretKey;
use rand::SeedableRng;

use super::*;

const TOPIC: TopicId = TopicId::from_bytes([7; 32]);
const JOIN: &[u8] = &[0, 0, 0];

fn peer(n: u8) -> PublicKey {
    SecretKey::from_bytes(&[n; 32]).public()
}

fn number(key: PublicKey) -> u8 {
    (0..20).find(|n| peer(*n) == key).unwrap()
}

/// An output, with peers by number and frames by the test that the mesh applies to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Send(u8, &'static str),
    Up(u8),
    Down(u8),
    Close(u8),
    Received,
}
use Seen::*;

fn kind(frame: &[u8]) -> &'static str {
    match frame {
        _ if wire::is_last(frame) => "disconnect",
        _ if wire::is_neighbour_request(frame) => "neighbour",
        _ if wire::is_forward_join(frame) => "walk",
        _ if wire::is_broadcast(frame) => "broadcast",
        _ if wire::is_graft(frame) => "graft",
        _ if frame == wire::PRUNE => "prune",
        _ => "other",
    }
}

struct Upstream {
    state: proto::State<PublicKey, StdRng>,
    timers: Vec<(Duration, proto::Timer<PublicKey>)>,
}

impl Upstream {
    /// Returns the mesh's own state machine, which the peers 1 to `n` have joined.
    fn with(n: u8) -> Self {
        let (config, rng) = (Config::new(TOPIC, false), StdRng::seed_from_u64(1));
        let state = Mesh::new(peer(0), PeerData::default(), config, rng, Instant::now()).state;
        let mut this = Self { state, timers: Vec::new() };
        this.step(InEvent::Command(TOPIC, Command::Join(Vec::new())));
        (1..=n).for_each(|n| drop(this.frame(n, JOIN)));
        this
    }

    fn step(&mut self, event: InEvent<PublicKey>) -> Vec<Seen> {
        let seen = self.state.handle(event, Instant::now(), None).filter_map(|out| match out {
            OutEvent::SendMessage(to, it) => {
                Some(Send(number(to), kind(&wire::write(&it).unwrap())))
            }
            OutEvent::EmitEvent(_, proto::Event::NeighborUp(it)) => Some(Up(number(it))),
            OutEvent::EmitEvent(_, proto::Event::NeighborDown(it)) => Some(Down(number(it))),
            OutEvent::EmitEvent(_, proto::Event::Received(_)) => Some(Received),
            OutEvent::DisconnectPeer(it) => Some(Close(number(it))),
            OutEvent::ScheduleTimer(delay, timer) => {
                self.timers.push((delay, timer));
                None
            }
            OutEvent::PeerData(..) => None,
        });
        seen.collect()
    }

    fn frame(&mut self, from: u8, frame: &[u8]) -> Vec<Seen> {
        self.step(InEvent::RecvMessage(peer(from), *wire::read(TOPIC, frame).unwrap()))
    }

    /// Broadcasts a new message, and returns the peers to which it is pushed.
    fn eager(&mut self, content: u8) -> BTreeSet<u8> {
        let seen = self
            .step(InEvent::Command(TOPIC, Command::Broadcast(vec![content].into(), Scope::Swarm)));
        (1..20).filter(|n| seen.contains(&Send(*n, "broadcast"))).collect()
    }

    /// Makes the state machine refill its active view, and returns the peer that it asks.
    fn refill(&mut self) -> Option<u8> {
        let seen = self.frame(1, &wire::EMPTY_SHUFFLE_REPLY);
        (1..20).find(|n| seen.contains(&Send(*n, "neighbour")))
    }

    /// Runs the timers that are scheduled with this delay.
    fn expire(&mut self, delay: Duration) -> Vec<Seen> {
        let due: Vec<_> = self.timers.extract_if(.., |it| it.0 == delay).collect();
        due.into_iter().flat_map(|(_, timer)| self.step(InEvent::TimerExpired(timer))).collect()
    }

    /// Returns the delays of the scheduled timers that the mesh would scale.
    fn graft_delays(&self) -> Vec<Duration> {
        let mut timeouts = GraftTimeouts::default();
        timeouts.set_round_trips(vec![Duration::from_secs(1)]);
        self.timers.iter().map(|it| it.0).filter(|it| timeouts.scale(*it, false) != *it).collect()
    }
}

fn naming(n: u8) -> Vec<u8> {
    [&[0, 3, 1][..], peer(n).as_bytes(), &[0]].concat()
}

fn gossip(content: u8) -> Vec<u8> {
    [&[1, 0][..], blake3::hash(&[content]).as_bytes(), &[1, content, 0, 1]].concat()
}

#[test]
fn eviction_ends_with_outputs_that_the_mesh_can_drop_and_a_graft_undoes_it() {
    let mut node = Upstream::with(ACTIVE_VIEW as u8);
    let seen = node.frame(6, JOIN);
    let evicted = (1..6).find(|n| seen.contains(&Down(*n))).unwrap();
    let position = |output| seen.iter().position(|it| *it == output).unwrap();
    // The mesh must know of the eviction before it sees the outputs to drop.
    assert!(position(Down(evicted)) < position(Send(evicted, "disconnect")));
    assert!(position(Down(evicted)) < position(Close(evicted)));
    assert!(!node.eager(1).contains(&evicted));
    assert_eq!(node.frame(evicted, &wire::GRAFT), []);
    assert_eq!(node.eager(2), (1..=6).collect());
    assert!(node.frame(evicted, &gossip(3)).contains(&Received), "its broadcasts still count");
}

#[test]
fn forged_graft_makes_a_lazy_neighbour_eager_and_sends_nothing() {
    let mut node = Upstream::with(3);
    node.frame(2, &wire::PRUNE);
    assert_eq!(node.eager(1), [1, 3].into());
    assert_eq!(node.frame(2, &wire::GRAFT), []);
    assert_eq!(node.eager(2), [1, 2, 3].into());
}

#[test]
fn forged_shuffle_reply_drops_the_entry_of_a_stranger() {
    let mut node = Upstream::with(2);
    let mentions =
        |node: &Upstream| format!("{:?}", node.state).contains(&format!("{:?}", peer(9)));
    node.frame(9, &wire::PING);
    node.step(InEvent::PeerDisconnected(peer(9)));
    assert!(mentions(&node), "the forged frame is no longer needed");
    assert_eq!(node.frame(9, &wire::EMPTY_SHUFFLE_REPLY), [Close(9)]);
    assert!(!mentions(&node));
}

#[test]
fn forged_disconnect_withdraws_a_request_and_keeps_the_peer_as_a_candidate() {
    let mut node = Upstream::with(2);
    assert_eq!(node.frame(1, &naming(9)), [Send(9, "neighbour")]);
    assert_eq!(node.refill(), None, "the request is pending");
    assert_eq!(node.frame(9, &wire::DISCONNECT), []);
    assert_eq!(node.expire(HyparviewConfig::default().neighbor_request_timeout), []);
    assert_eq!(node.refill(), Some(9));
}

#[test]
fn forged_disconnect_dismisses_a_neighbour_without_a_message() {
    assert_eq!(Upstream::with(3).frame(2, &wire::DISCONNECT), [Down(2), Close(2)]);
}

#[test]
fn forged_request_of_low_priority_is_refused_with_other_peers_to_try() {
    let mut node = Upstream::with(ACTIVE_VIEW as u8);
    let refusal = [Send(9, "other"), Send(9, "disconnect"), Close(9)];
    assert_eq!(node.frame(9, &wire::LOW_PRIORITY_REQUEST), refusal);
    assert_eq!(node.eager(1), (1..=ACTIVE_VIEW as u8).collect());
}

#[test]
fn second_disconnection_drops_a_live_candidate() {
    for (n_disconnections, asked) in [(1, Some(2)), (2, None)] {
        let mut node = Upstream::with(2);
        node.frame(2, &wire::DISCONNECT);
        (0..n_disconnections).for_each(|_| drop(node.step(InEvent::PeerDisconnected(peer(2)))));
        assert_eq!(node.refill(), asked);
    }
}

#[test]
fn response_to_a_request_that_bypassed_the_state_machine_makes_a_neighbour() {
    let response = wire::neighbour_request(Priority::Low, &PeerData::default()).unwrap();
    assert_eq!(Upstream::with(2).frame(9, &response), [Up(9), Send(9, "neighbour")]);
}

#[test]
fn join_starts_a_walk_at_each_other_neighbour() {
    let seen = Upstream::with(3).frame(4, JOIN);
    assert!((1..=3).all(|n| seen.contains(&Send(n, "walk"))), "{seen:?}");
}

#[test]
fn broadcast_is_forwarded_before_it_is_delivered_and_a_duplicate_is_pruned() {
    let mut node = Upstream::with(2);
    assert_eq!(node.frame(1, &gossip(7)), [Send(2, "broadcast"), Received]);
    assert_eq!(node.frame(2, &gossip(7)), [Send(2, "prune")]);
}

#[test]
fn ping_has_no_effect() {
    let mut node = Upstream::with(2);
    node.timers.clear();
    assert_eq!((node.frame(1, &wire::PING), node.timers.len()), (vec![], 0));
}

#[test]
fn graft_timers_have_the_configured_delays() {
    let (mut node, config) = (Upstream::with(2), GraftTimeouts::config());
    let offer = wire::ihave(&[*blake3::hash(&[7]).as_bytes()]).unwrap();
    [1, 2].into_iter().for_each(|n| drop(node.frame(n, &offer)));
    assert_eq!(node.graft_delays(), [config.graft_timeout_1]);
    assert_eq!(node.expire(config.graft_timeout_1), [Send(1, "graft")]);
    assert_eq!(node.graft_delays(), [config.graft_timeout_2]);
    assert_eq!(node.expire(config.graft_timeout_2), [Send(2, "graft")]);
}

#[test]
fn no_other_timer_has_the_delay_of_a_graft() {
    let mut node = Upstream::with(2);
    node.frame(2, &wire::PRUNE);
    node.frame(1, &naming(9));
    node.frame(1, &gossip(7));
    let delays: BTreeSet<_> = node.timers.iter().map(|it| it.0).collect();
    let kinds = ["DoShuffle", "PendingNeighborRequest", "DispatchLazyPush", "EvictCache"];
    assert!(kinds.iter().all(|it| format!("{:?}", node.timers).contains(it)), "{:?}", node.timers);
    assert!(node.graft_delays().is_empty());
    delays.into_iter().for_each(|delay| drop(node.expire(delay)));
    assert!(node.graft_delays().is_empty());
}
