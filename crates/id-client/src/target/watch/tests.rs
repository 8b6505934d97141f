//! Generated histories of a node, whose stream must always lead to its list.

use std::collections::BTreeMap;

use id_proto::{
    Network, PeerAnnouncement, PeerState, SignedAnnouncement,
    iroh_base::{PublicKey, SecretKey},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::{StandingState, verdict::Reading};

const N_PEERS: usize = 6;
const N_VERSIONS: usize = 3;

/// The state and the blob count of each present peer.
type Listed = BTreeMap<PublicKey, (PeerState, u64)>;

fn peer(nth: usize, blob_count: usize) -> Peer {
    let key = SecretKey::from_bytes(&[nth as u8; 32]);
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: Some(nth.to_string()),
        blob_count: blob_count as u64,
        timestamp_secs: 0,
        seq: 0,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    Peer::new(SignedAnnouncement::sign(announcement, &key).unwrap())
}

fn listed<'a>(peers: impl IntoIterator<Item = &'a Peer>) -> Listed {
    let present = peers.into_iter().filter(|it| it.state().is_present());
    present.map(|it| (it.id, (it.state(), it.announcement().blob_count))).collect()
}

fn joining() -> Verdict {
    Verdict::Doubtful(StandingState::Joining.because("a restart"))
}

/// A node, and a program that has only the events of its watch.
struct History {
    own: Peer,
    /// The node's present and gone peers.
    records: BTreeMap<PublicKey, Peer>,
    verdict: Verdict,
    is_connected: bool,
    tracker: Tracker,
    seen: Listed,
    seen_verdict: Option<Verdict>,
}

impl History {
    fn snapshot(&mut self) {
        self.is_connected = true;
        let peers = [&self.own].into_iter().chain(self.records.values()).cloned().collect();
        self.deliver(Ok(Update::Snapshot(peers, self.verdict.clone().into())));
    }

    /// Changes a peer's record, and sends the events that a node would.
    fn change(&mut self, peer: Peer) -> Vec<&'static str> {
        use PeerState::{Here, Left, Suspected};
        let before = self.records.insert(peer.id, peer.clone());
        let is_changed = before.as_ref().is_some_and(|it| it.announcement() != peer.announcement());
        let before = before.map(|it| it.state());
        let name = match (before, peer.state()) {
            (Some(Here), Here) | (Some(Suspected), Suspected) => is_changed.then_some("changed"),
            (Some(Here), Suspected) => Some("suspect"),
            (Some(it), Here) if it == Suspected || it.is_missing() => Some("back"),
            (_, Here) => Some("up"),
            (Some(it), Left) if it.is_present() || it.is_missing() => Some("left"),
            (Some(it), _) if it.is_present() => Some("lost"),
            _ => None,
        };
        let events = name.and_then(|name| PeerEvent::from_name(name, peer));
        if !self.is_connected {
            return Vec::new();
        }
        let reported = self.deliver(Ok(Update::Events(events.into_iter().collect())));
        if self.verdict.is_complete() && name.is_some_and(|it| it != "left") {
            assert_eq!(reported.last().copied(), name, "an event is passed on");
        }
        reported
    }

    /// Applies the events of an update, each of which must be possible and must be news.
    fn deliver(&mut self, update: Result<Update, AskError>) -> Vec<&'static str> {
        self.tracker.handle(update);
        let mut names = Vec::new();
        while let Some(event) = self.tracker.pop() {
            let event = match event {
                WatchEvent::List(list) => {
                    assert!(self.seen.is_empty(), "the list comes once");
                    let peers = list.peers.iter().map(|it| (it.node_id, (it.state, it.blob_count)));
                    (self.seen, self.seen_verdict) = (peers.collect(), Some(list.verdict));
                    continue;
                }
                WatchEvent::Verdict(verdict) => {
                    self.seen_verdict = Some(verdict);
                    continue;
                }
                WatchEvent::Resumed { .. } => {
                    self.seen_verdict = None;
                    continue;
                }
                WatchEvent::Peer(event) => event,
            };
            let peer = event.peer().unwrap();
            let before = self.seen.remove(&peer.id);
            self.seen.extend(listed([peer]));
            let is_valid = match (event.name(), before, self.seen.get(&peer.id).copied()) {
                ("up" | "back", None, Some((PeerState::Here, _))) => true,
                ("back", Some(_), Some((PeerState::Here, _))) => true,
                ("suspect", Some((PeerState::Here, _)), Some((PeerState::Suspected, _))) => true,
                ("changed", Some(before), Some(now)) => before.0 == now.0 && before.1 != now.1,
                ("lost", Some(_), None) | ("left", _, None) => true,
                _ => false,
            };
            assert!(is_valid, "{event:?} after {before:?}");
            names.push(event.name());
        }
        names
    }

    fn check(&self) {
        if !self.is_connected {
            return;
        }
        assert_eq!(self.seen_verdict.as_ref(), Some(&self.verdict));
        assert_eq!(self.seen, listed(self.tracker.peers()));
        let list = listed(self.records.values().chain([&self.own]));
        if self.verdict.is_complete() {
            assert_eq!(self.seen, list);
        } else {
            assert!(list.iter().all(|(id, it)| self.seen.get(id) == Some(it)));
        }
    }
}

#[test]
fn events_lead_to_the_list_across_restarts_and_overflows() {
    use PeerState::{Here, Left, Lost, OutOfReach, Revoked, Suspected};
    let versions = |nth| (0..N_VERSIONS).map(|version| peer(nth, version)).collect::<Vec<_>>();
    let peers: Vec<_> = (1..=N_PEERS).map(versions).collect();
    for seed in 0..300 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut it = History {
            own: peer(0, 0),
            records: BTreeMap::new(),
            verdict: Verdict::Complete,
            is_connected: false,
            tracker: Tracker::default(),
            seen: Listed::new(),
            seen_verdict: None,
        };
        for _ in 0..100 {
            let peer = &peers[random.random_range(0..N_PEERS)][random.random_range(0..N_VERSIONS)];
            let is_present = it.records.get(&peer.id).is_some_and(|it| it.state().is_present());
            match random.random_range(0..20) {
                // An overflow.
                0 => {
                    it.deliver(Ok(Update::Missed(Some(1))));
                    it.is_connected = false;
                }
                // A restart, after which the node remembers only some gone peers.
                1 => {
                    it.deliver(Err(AskError::new(FailKind::Lost, "a restart")));
                    it.records.retain(|_, it| !it.state().is_present() && random.random());
                    (it.is_connected, it.verdict) = (false, joining());
                }
                2 | 3 if it.is_connected => {
                    it.verdict = Verdict::Complete;
                    it.snapshot();
                }
                2..=6 if !it.is_connected => it.snapshot(),
                _ => {
                    let states = [Here, Here, Suspected, Lost, OutOfReach, Left, Revoked];
                    let state = states[random.random_range(0..states.len())];
                    let has_record = it.records.contains_key(&peer.id);
                    let is_possible = is_present || has_record && state == Left;
                    it.change(peer.clone().in_state(if is_possible { state } else { Here }, None));
                }
            }
            it.check();
        }
    }
}

/// Returns the events that a second snapshot of peers in these states causes.
fn after_restart(states: &[(usize, PeerState)], reading: Reading) -> Vec<String> {
    let mut tracker = Tracker::default();
    let first = (0..3).map(|nth| peer(nth, 0)).chain([peer(3, 0).in_state(PeerState::Lost, None)]);
    tracker.handle(Ok(Update::Snapshot(first.collect(), Verdict::Complete.into())));
    assert!(matches!(tracker.pop(), Some(WatchEvent::List(_))));
    tracker.handle(Ok(Update::Missed(None)));
    let peers = states.iter().map(|(nth, state)| peer(*nth, 0).in_state(*state, None));
    tracker.handle(Ok(Update::Snapshot([peer(0, 0)].into_iter().chain(peers).collect(), reading)));
    assert!(matches!(tracker.pop(), Some(WatchEvent::Resumed { n_missed: None })));
    let mut events = Vec::new();
    while let WatchEvent::Peer(event) = tracker.pop().expect("the verdict ends the difference") {
        let peer = event.peer().unwrap();
        events.push(format!("{} {} {}", peer.name().unwrap(), event.name(), peer.state()));
    }
    events.sort();
    events
}

#[test]
fn unlisted_peer_is_lost_only_by_a_whole_list() {
    let stays = [(1, PeerState::Here)];
    assert_eq!(after_restart(&stays, joining().into()), [""; 0]);
    assert_eq!(after_restart(&stays, Verdict::Complete.into()), ["2 lost lost"]);
    let isolated = Verdict::Doubtful(crate::StandingState::Isolated.because("no neighbour"));
    assert_eq!(after_restart(&stays, isolated.into()), ["2 lost out_of_reach"]);
}

#[test]
fn difference_has_the_reason_of_each_change() {
    use PeerState::{Here, Left, Revoked, Suspected};
    let now = [(1, Left), (2, Revoked), (3, Here), (4, Suspected)];
    let expected =
        ["1 left left", "2 lost revoked", "3 back here", "4 suspect suspected", "4 up here"];
    assert_eq!(after_restart(&now, Verdict::Complete.into()), expected);
}
