//! The relays at which a node dials its peers.

use id_proto::{
    GossipMessage, Network, PeerAnnouncement, SignedAnnouncement,
    iroh_base::{RelayUrl, SecretKey, TransportAddr},
};

use super::*;
use crate::{
    failure_detector::FailureTimeout,
    membership::{MembershipConfig, OwnFacts},
};

const START: Duration = Duration::from_secs(1_800_000_000);
const SECOND: Duration = Duration::from_secs(1);

fn at(mono: Duration) -> Now {
    Now { mono, unix: START + mono }
}

fn relay(name: &str) -> RelayUrl {
    format!("https://{name}.example").parse().unwrap()
}

fn core() -> Core {
    let config = MembershipConfig { verify_gap: None, ..MembershipConfig::new(&Network::public()) };
    let facts = OwnFacts { name: None, blob_count: 0, addrs: Vec::new() };
    let key = SecretKey::from_bytes(&[1; 32]);
    let membership = Membership::start(key, config, facts, 0, at(Duration::ZERO));
    let mut core = Core::new(membership, Network::public(), 7, Duration::ZERO);
    core.handle(Input::Relays(vec![relay("a"), relay("b")]), at(Duration::ZERO));
    core
}

/// Adds a neighbour that announces relay a, or no relay.
fn neighbour(core: &mut Core, has_relay: bool, now: Duration) -> PublicKey {
    let key = SecretKey::from_bytes(&[2; 32]);
    let addr = match has_relay {
        true => TransportAddr::Relay(relay("a")),
        false => TransportAddr::Ip(([8, 8, 8, 8], 1).into()),
    };
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: at(now).unix.as_secs(),
        seq: 1,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: vec![addr],
        agent: "test".to_owned(),
    };
    let signed = SignedAnnouncement::sign(announcement, &key).unwrap();
    let (from, message) = (key.public(), GossipMessage::announce(&signed));
    core.handle(Input::NeighbourUp(from), at(now));
    core.handle(Input::Gossip { message: &message, from }, at(now));
    from
}

/// Polls an unresponsive link until it is reported silent, and returns the outputs of that poll.
fn fall_silent(core: &mut Core, peer: PublicKey, from: Duration) -> Vec<Output> {
    let poll = |n| {
        let now = from + FailureTimeout::default().poll_interval() * n;
        core.handle(Input::Links(now, vec![(peer, LinkCounters::default())]), at(now))
    };
    let is_silent = |output: &Output| matches!(output, Output::Silence { is_silent: true, .. });
    (0..10).map(poll).find(|outputs| outputs.iter().any(is_silent)).unwrap()
}

/// Returns the relays at which the peer is dialled.
fn asked_at(effects: &[Output], peer: PublicKey) -> Vec<RelayUrl> {
    let asked = effects.iter().filter_map(|effect| match effect {
        Output::Probe(addr) if addr.id == peer => Some(addr),
        _ => None,
    });
    asked.flat_map(|addr| addr.relay_urls().cloned()).collect()
}

#[test]
fn silent_last_neighbour_is_dialled_at_all_relays() {
    let mut core = core();
    let peer = neighbour(&mut core, true, SECOND);
    let effects = fall_silent(&mut core, peer, SECOND);
    assert_eq!(asked_at(&effects, peer), [relay("a"), relay("b")]);
}

#[test]
fn peer_without_a_relay_is_not_dialled_at_relays() {
    let mut core = core();
    let peer = neighbour(&mut core, false, SECOND);
    let effects = fall_silent(&mut core, peer, SECOND);
    let is_probe = |effect: &Output| matches!(effect, Output::Probe(_));
    assert!(effects.iter().any(is_probe));
    assert!(asked_at(&effects, peer).is_empty());
}

#[test]
fn relay_change_closes_silent_links_and_redials() {
    let mut core = core();
    let peer = neighbour(&mut core, true, SECOND);
    let is_disconnect = |effect: &Output| matches!(effect, Output::Disconnect(it) if *it == peer);
    // A neighbour that is still heard uses another path.
    assert!(!core.handle(Input::RelayChanged, at(2 * SECOND)).iter().any(is_disconnect));
    let effects = fall_silent(&mut core, peer, 2 * SECOND);
    assert!(effects.iter().any(is_disconnect));
    assert_eq!(asked_at(&effects, peer).len(), 2);
    let again = core.handle(Input::RelayChanged, at(6 * SECOND));
    assert!(again.iter().any(is_disconnect) && asked_at(&again, peer).len() == 2);
}

#[test]
fn bare_id_is_dialled_at_local_relays() {
    let mut core = core();
    let peer = SecretKey::from_bytes(&[3; 32]).public();
    core.handle(Input::Configured([(peer, peer.into())].into()), at(SECOND));
    let later: Vec<_> =
        (2..20).flat_map(|second| core.handle(Input::Tick, at(second * SECOND))).collect();
    assert!(asked_at(&later, peer).contains(&relay("b")));
}

#[test]
fn leave_follows_a_graft_of_all_neighbours() {
    let mut core = core();
    neighbour(&mut core, false, SECOND);
    let outputs = core.handle(Input::Leaving, at(SECOND));
    let position = |is_meant: fn(&Output) -> bool| outputs.iter().position(is_meant).unwrap();
    assert!(
        position(|it| matches!(it, Output::GraftAll))
            < position(|it| matches!(it, Output::Topic(super::TopicOutput::Broadcast(_))))
    );
}

#[test]
fn long_isolation_has_mostly_brief_dials_and_no_longer_pauses() {
    let mut core = core();
    let peer = neighbour(&mut core, false, SECOND);
    core.handle(Input::Found { peer: peer.into(), source: Source::Remembered }, at(SECOND));
    core.handle(Input::NeighbourDown(peer), at(SECOND));
    let (mut dials, mut n_joins, mut ends_at) = (Vec::new(), 0, None);
    for now in (5..5 * 3600).map(|n| n * SECOND / 5) {
        let event = match ends_at.take_if(|end| now >= *end) {
            Some(_) => Input::Probed { peer, answer: Err(FailKind::Timeout) },
            None => Input::Tick,
        };
        for output in core.handle(event, at(now)) {
            match output {
                Output::Probe(_) => {
                    let timeout = core.membership.dial_timeout(&peer).unwrap_or(10 * SECOND);
                    ends_at = Some(now + timeout);
                    dials.push((now, timeout));
                }
                Output::Topic(TopicOutput::Join(_)) => n_joins += 1,
                _ => {}
            }
        }
    }
    assert!(dials.iter().all(|(at, timeout)| *at > 20 * SECOND || *timeout == 10 * SECOND));
    let n_full = dials.iter().filter(|it| it.1 == 10 * SECOND).count();
    assert!((15..60).contains(&n_full) && dials.len() < 230, "{n_full} of {}", dials.len());
    assert!(n_joins <= 6, "{n_joins}");
    assert!(dials.windows(2).all(|it| it[1].0 <= it[0].0 + it[0].1 + 21 * SECOND), "{dials:?}");
}
