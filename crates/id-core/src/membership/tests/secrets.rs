//! The peer table while the network's secret changes.

use std::time::Duration;

use id_proto::{GossipMessage, Network, NetworkTag, PeerEvent, PeerState, limits::MAX_SECRETS};

use super::fixture::{Peer, World, millis, secs};
use crate::{
    gossip::gate::Neighbourhood,
    interface::{Input, Output, TopicOutput},
    keyring::Restrictions,
    membership::{MembershipConfig, Refusal, Removal, SyncEnd},
    rotation::{Follow, Lineage, Rotation},
};

fn network(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn tag(secret: &str) -> NetworkTag {
    network(secret).tag()
}

/// A member with three peers: its neighbour, another member, and a guest.
struct Office {
    world: World,
    rotation: Rotation,
    peers: Vec<Peer>,
    /// The tags of all secrets so far.
    tags: Vec<NetworkTag>,
    events: Vec<PeerEvent>,
    /// The tag of each broadcast, and whether it is a leave.
    broadcasts: Vec<(NetworkTag, bool)>,
}

const GUEST: usize = 2;

impl Office {
    fn new() -> Self {
        let mut world = World::with(|it| {
            *it = MembershipConfig { verify_gap: None, ..MembershipConfig::new(&network("old")) }
        });
        world.node.begin_with_known(Vec::new(), true, world.now);
        let (rotation, (events, broadcasts)) =
            (Rotation::new(network("old"), &world.node), Default::default());
        let peers = (1..=3).map(Peer::new).collect();
        let mut office =
            Self { world, rotation, peers, tags: vec![tag("old")], events, broadcasts };
        let peer = office.peers[0].id();
        office.handle("old", Input::NeighbourUp(peer));
        office.handle("old", Input::Synced { peer, end: SyncEnd::Complete });
        (0..3).for_each(|peer| office.announce(peer, "old", "old"));
        office.run_for(secs(1));
        (office.events, office.broadcasts) = Default::default();
        office
    }

    fn handle(&mut self, carrier: &str, input: Input<'_>) {
        let World { node, now, .. } = &mut self.world;
        self.rotation.poll(node, *now);
        node.take_under(tag(carrier), input, *now);
        node.check_invariants(*now);
        for output in node.take_outputs() {
            match output {
                Output::Emit(event) => self.events.push(event),
                Output::Topic(TopicOutput::Broadcast(bytes)) => {
                    self.broadcasts
                        .push((GossipMessage::claimed_tag(&bytes).unwrap(), bytes[0] == 1));
                }
                _ => {}
            }
        }
    }

    fn run_for(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / 100 {
            self.world.advance(millis(100));
            self.handle("old", Input::Tick);
        }
    }

    /// Replaces the secret by a keyring, as after a revocation if `is_confined`.
    fn replace(&mut self, secret: &str, is_confined: bool) {
        let confined = self.tags.iter().copied().filter(|_| is_confined).collect();
        self.tags.push(tag(secret));
        let members = self.peers[..GUEST].iter().map(Peer::id).chain([self.world.node.me()]);
        let lineage = Lineage {
            members: members.collect::<std::collections::BTreeSet<_>>().into(),
            tags: self.tags.iter().copied().collect(),
            lasting: self.tags[self.tags.len().saturating_sub(MAX_SECRETS - 1)..].to_vec(),
            is_known: true,
        };
        let World { node, now, .. } = &mut self.world;
        self.rotation.restrict(
            Restrictions { confined, lineage, ..Restrictions::default() },
            node,
            *now,
        );
        self.follow(&[secret]);
    }

    fn follow(&mut self, secrets: &[&str]) {
        let wanted = secrets.iter().map(|it| network(it)).collect();
        let follow = Follow { wanted, version: None, is_news: false, source: None };
        self.rotation.follow(&follow, &mut self.world.node, self.world.now);
        self.handle(secrets[0], Input::Tick);
    }

    fn announce(&mut self, peer: usize, under: &str, carrier: &str) {
        self.peers[peer].network = network(under);
        let message = &GossipMessage::announce(&self.peers[peer].announce(self.world.now));
        self.handle(carrier, Input::Gossip { message, from: self.peers[0].id() });
    }

    fn lists(&self, peer: usize) -> bool {
        self.world.node.entry(&self.peers[peer].id()).is_some()
    }

    fn n_served(&self) -> usize {
        self.world.node.rules().secrets().len()
    }
}

#[test]
fn revocation_removes_guests_and_causes_no_broadcast() {
    let mut office = Office::new();
    office.replace("new", true);
    office.run_for(secs(20));
    assert!(
        matches!(&office.events[..], [PeerEvent::Lost(it)] if it.state() == PeerState::Revoked)
    );
    assert_eq!([0, 1, GUEST].map(|it| office.lists(it)), [true, true, false]);
    assert_eq!(office.broadcasts, []);
}

#[test]
fn member_signs_with_the_old_tag_until_the_hold_ends() {
    for (is_confined, hold) in [(true, 30), (false, 10)] {
        let mut office = Office::new();
        office.replace("new", is_confined);
        office.run_for(secs(hold - 1));
        for (secret, n_served) in [("old", 2), ("new", 1)] {
            office.world.node.announcer.refute(office.world.now);
            office.run_for(millis(600));
            assert_eq!(
                (office.broadcasts.pop(), office.n_served()),
                (Some((tag(secret), false)), n_served)
            );
            office.run_for(secs(1));
        }
    }
}

#[test]
fn member_announces_itself_once_in_seven_changes() {
    let mut office = Office::new();
    for n in 0..MAX_SECRETS + 3 {
        office.replace(&format!("secret {n}"), true);
        office.run_for(secs(1));
        assert!(office.n_served() <= MAX_SECRETS + 1);
        let last = office.broadcasts.last().map_or(tag("old"), |it| it.0);
        assert!(
            office.tags.iter().rev().take(MAX_SECRETS).any(|it| *it == last),
            "a newcomer knows the tag"
        );
    }
    assert_eq!(office.broadcasts.len(), 1);
}

#[test]
fn leave_of_a_member_counts_under_its_network_tags_only() {
    let mut office = Office::new();
    office.replace("new", true);
    office.announce(1, "new", "new");
    for (under, is_listed) in [("other", true), ("old", false)] {
        office.peers[1].network = network(under);
        let message = &GossipMessage::leave(&office.peers[1].leave(office.world.now));
        office.handle("new", Input::Gossip { message, from: office.peers[0].id() });
        assert_eq!(office.lists(1), is_listed);
    }
}

#[test]
fn guest_needs_the_new_tag_and_a_carrier_that_has_proved_it() {
    let mut office = Office::new();
    office.replace("new", true);
    for (under, carrier, refusal) in
        [("new", "old", Refusal::OtherNetwork), ("old", "new", Refusal::Denied)]
    {
        office.announce(GUEST, under, carrier);
        assert_eq!(
            (office.world.node.view().stats.refused(refusal), office.lists(GUEST)),
            (1, false)
        );
    }
    office.announce(GUEST, "new", "new");
    assert!(office.lists(GUEST));
}

#[test]
fn gaining_a_secret_drops_the_entries_that_were_borrowed_under_its_tag() {
    let mut office = Office::new();
    let neighbourhood = Neighbourhood { shared: None, has_other_tags: true };
    office.world.node.on_neighbourhood(neighbourhood, office.world.now);
    office.announce(GUEST, "new", "old");
    assert_eq!(office.world.node.entry(&office.peers[GUEST].id()).unwrap().tag(), tag("new"));
    office.follow(&["old", "new"]);
    assert_eq!([0, 1, GUEST].map(|it| office.lists(it)), [true, true, false]);
}

#[test]
fn gaining_a_secret_forgets_the_absent_peers_that_were_borrowed_under_its_tag() {
    let mut office = Office::new();
    let neighbourhood = Neighbourhood { shared: None, has_other_tags: true };
    office.world.node.on_neighbourhood(neighbourhood, office.world.now);
    office.announce(GUEST, "new", "old");
    let absent = [1, GUEST].map(|it| office.peers[it].id());
    absent
        .iter()
        .for_each(|it| office.world.node.remove(*it, Removal::ProbeFailed, office.world.now));
    let saved = |office: &Office| {
        let known = || office.world.node.known(office.world.now.mono);
        absent.map(|peer| known().any(|it| it.0.node_id == peer))
    };
    assert_eq!(saved(&office), [true, true]);
    office.follow(&["old", "new"]);
    assert_eq!(saved(&office), [true, false]);
    assert!(office.world.node.peers_to_save().iter().all(|it| it.node_id != absent[1]));
}

#[test]
fn unrelated_secret_is_another_network() {
    let mut office = Office::new();
    office.follow(&["unrelated"]);
    assert_eq!((office.n_served(), office.world.node.table_size()), (1, 0));
    assert_eq!(office.broadcasts.first(), Some(&(tag("old"), true)));
}
