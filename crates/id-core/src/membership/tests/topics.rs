//! The peer table while the network's secret changes.

use std::{sync::Arc, time::Duration};

use id_proto::{
    GossipMessage, Network, NetworkTag, PeerEvent, PeerState, SignedAnnouncement, SignedSuspicion,
    Suspicion, iroh_base::PublicKey,
};
use rand::{SeedableRng, rngs::StdRng};

use super::fixture::{Peer, World, millis, secs};
use crate::{
    interface::{Input, Output, TopicOutput},
    keyring::Restrictions,
    membership::{MembershipConfig, Refusal, SyncEnd, View},
    rotation::{Follow, Switch},
};

fn network(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn tag(secret: &str) -> NetworkTag {
    network(secret).tag()
}

/// A node with some members, of which the first is its neighbour.
struct Office {
    world: World,
    switch: Switch,
    members: Vec<Peer>,
    events: Vec<PeerEvent>,
    broadcasts: Vec<(NetworkTag, GossipMessage)>,
}

impl Office {
    fn new(n_members: u16) -> Self {
        let mut world = World::with(|it| {
            *it = MembershipConfig { verify_gap: None, ..MembershipConfig::new(&network("old")) }
        });
        world.node.begin_with_known(Vec::new(), true, world.now);
        let switch = Switch::new(network("old"), &world.node);
        let members = (1..=n_members).map(Peer::new).collect();
        let mut office =
            Self { world, switch, members, events: Vec::new(), broadcasts: Vec::new() };
        let peer = office.neighbour();
        office.handle("old", Input::NeighbourUp(peer));
        office.handle("old", Input::Synced { peer, end: SyncEnd::Complete });
        (0..usize::from(n_members)).for_each(|member| office.announce(member, "old"));
        office.run_for(secs(5));
        (office.events, office.broadcasts) = Default::default();
        office
    }

    fn neighbour(&self) -> PublicKey {
        self.members[0].id()
    }

    fn handle(&mut self, secret: &str, input: Input<'_>) {
        let World { node, now, .. } = &mut self.world;
        node.take_in_topic(tag(secret), input, *now);
        self.switch.poll(node, &mut StdRng::seed_from_u64(0), *now);
        node.take(Input::Tick, *now);
        node.check_invariants(*now);
        for output in node.take_outputs() {
            match output {
                Output::Emit(event) => self.events.push(event),
                Output::In(tag, TopicOutput::Broadcast(bytes)) => {
                    self.broadcasts.push((tag, GossipMessage::decode(&bytes).unwrap()))
                }
                Output::Probe(addr) => {
                    let answer = Err(id_proto::FailKind::Timeout);
                    node.take(Input::Probed { peer: addr.id, answer }, *now);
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

    /// Replaces the secret, as after a revocation if `is_confined`.
    fn replace(&mut self, secret: &str, is_confined: bool) {
        let World { node, now, .. } = &mut self.world;
        let confined = node.topics.iter().map(|it| it.tag).filter(|_| is_confined).collect();
        let members = self.members.iter().map(Peer::id).collect();
        self.switch.restrict(
            Restrictions { confined, members, ..Restrictions::default() },
            node,
            *now,
        );
        let (wanted, unsaved) = (vec![network(secret)], Default::default());
        self.switch.follow(
            &Follow { wanted, version: Some(7), unsaved, is_news: false, source: None },
            node,
            *now,
        );
        self.handle(secret, Input::NeighbourUp(self.neighbour()));
    }

    fn deliver(&mut self, secret: &str, message: &[u8]) {
        self.handle(secret, Input::Gossip { message, from: self.neighbour() });
    }

    fn announce(&mut self, member: usize, secret: &str) {
        self.members[member].network = network(secret);
        let announcement = self.members[member].announce(self.world.now);
        self.deliver(secret, &GossipMessage::announce(&announcement));
    }

    fn leave(&mut self, member: usize, secret: &str) {
        self.members[member].network = network(secret);
        let leave = self.members[member].leave(self.world.now);
        self.deliver(secret, &GossipMessage::leave(&leave));
    }

    fn accuse(&mut self, by: usize, member: usize, secret: &str) {
        let (by, suspect) = (&self.members[by], &self.members[member]);
        let suspicion = Suspicion {
            node_id: by.id(),
            timestamp_secs: self.world.now.unix.as_secs(),
            suspect: suspect.id(),
            suspect_seq: suspect.seq,
            seq: 1000,
            network_tag: tag(secret),
        };
        let signed = SignedSuspicion::sign(suspicion, &by.key).unwrap();
        self.deliver(secret, &GossipMessage::suspect(&signed));
    }

    fn view(&mut self) -> Arc<View> {
        Arc::new(self.world.node.view())
    }

    fn n_topics(&self) -> usize {
        self.world.node.topics.len()
    }

    fn has_sent_leave(&self) -> bool {
        self.broadcasts.iter().any(|(_, it)| matches!(it, GossipMessage::Leave(_)))
    }
}

#[test]
fn change_causes_no_event_and_one_broadcast() {
    let mut office = Office::new(4);
    office.replace("new", true);
    for member in 0..4 {
        assert_eq!((office.view().entries.len(), office.n_topics()), (4, 2));
        office.announce(member, "new");
        office.run_for(secs(1));
    }
    office.run_for(secs(4));
    assert_eq!((office.view().entries.len(), office.n_topics()), (4, 1));
    assert!(office.events.is_empty(), "{:?}", office.events);
    assert!(
        matches!(office.broadcasts[..], [(sent_in, GossipMessage::Announce(_))] if sent_in == tag("new"))
    );
}

/// Returns the seconds for which the old topic is kept, if one of `n_members` never follows, and
/// another follows every 30 s.
fn time_in_confined_topic(n_members: u16) -> usize {
    let mut office = Office::new(n_members);
    office.replace("new", true);
    let n_members = usize::from(n_members);
    for step in 0..40 {
        for member in 0..n_members {
            let has_followed = member + 1 < n_members && step >= 3 * member;
            office.announce(member, if has_followed { "new" } else { "old" });
        }
        assert!(office.events.is_empty() && !office.has_sent_leave());
        office.run_for(millis(10_100));
        if office.n_topics() == 1 {
            assert!(office.has_sent_leave());
            assert_eq!(office.view().entries.len(), n_members, "no peer is removed for that");
            return 10 * (step + 1);
        }
    }
    panic!("the topic is never left");
}

#[test]
fn confined_topic_is_kept_while_members_arrive() {
    assert_eq!([2, 4, 14].map(time_in_confined_topic), [40, 100, 300]);
}

#[test]
fn removed_secret_is_served_briefly() {
    let mut office = Office::new(2);
    office.replace("new", false);
    office.announce(0, "new");
    office.run_for(secs(11));
    assert!(office.n_topics() == 1 && office.has_sent_leave());
}

#[test]
fn peer_that_cannot_be_challenged_is_probed_once_its_topic_is_left() {
    let mut office = Office::new(2);
    let first_release = &mut office.members[1];
    let (peer, draft) = (first_release.id(), first_release.draft(office.world.now));
    let announcement = SignedAnnouncement::sign(draft, &first_release.key).unwrap();
    office.deliver("old", &GossipMessage::announce(&announcement));
    office.replace("new", false);
    office.announce(0, "new");
    office.run_for(secs(9));
    assert!(office.view().entry(&peer).is_some());
    office.run_for(secs(3));
    assert_eq!(office.view().absent(&peer).map(|it| it.state), Some(PeerState::Lost));
}

#[test]
fn series_of_changes_keeps_three_topics() {
    let mut office = Office::new(2);
    for n in 0..20 {
        office.replace(&format!("secret {n}"), true);
        office.announce(0, &format!("secret {n}"));
        office.run_for(secs(1));
        assert!(office.n_topics() <= 3, "{}", office.n_topics());
    }
    assert!(office.world.node.topic(tag("old")).is_some(), "a member lags there");
}

#[test]
fn leave_that_overtakes_the_new_announcement_is_not_reported() {
    let mut office = Office::new(2);
    office.replace("new", true);
    office.run_for(secs(3));
    office.leave(1, "old");
    office.announce(1, "new");
    office.run_for(secs(20));
    assert!(office.events.is_empty(), "{:?}", office.events);
    office.leave(1, "new");
    assert!(matches!(office.events[..], [PeerEvent::Left(_)]));
}

#[test]
fn peer_that_stops_before_it_follows_has_left() {
    // Only a late leave can come from a peer that has moved to the new topic, so only that one
    // causes a challenge.
    for (stops_after, known_after) in [(0, 0), (2, 0), (3, 15)] {
        let mut office = Office::new(2);
        office.replace("new", true);
        office.announce(0, "new");
        office.run_for(secs(stops_after));
        office.leave(1, "old");
        office.run_for(secs(known_after));
        let peer = office.members[1].id();
        assert_eq!(office.view().absent(&peer).map(|it| it.state), Some(PeerState::Left));
    }
}

#[test]
fn peer_that_stops_after_it_has_followed_leaves_at_once() {
    for order in [["old", "new"], ["new", "old"]] {
        let mut office = Office::new(2);
        office.replace("new", true);
        office.announce(1, "new");
        order.into_iter().for_each(|secret| office.leave(1, secret));
        assert!(matches!(office.events[..], [PeerEvent::Left(_)]), "{order:?}");
        assert_eq!(office.view().under(tag("old"), |_| true).unwrap().entries.len(), 1);
    }
}

#[test]
fn peer_is_judged_only_in_its_newest_topic() {
    let mut office = Office::new(3);
    office.replace("new", true);
    office.announce(1, "new");
    office.accuse(0, 1, "old");
    assert!(office.events.is_empty());
    // Member 2 is still on the old secret. A suspicion of it counts in the new topic too, because
    // its accuser may have left the old one.
    office.accuse(0, 1, "new");
    office.accuse(0, 2, "new");
    assert!(matches!(office.events[..], [PeerEvent::Suspect(_), PeerEvent::Suspect(_)]));
    office.announce(2, "old");
    assert!(matches!(office.events[2], PeerEvent::Back(_)));
}

#[test]
fn new_tag_is_refused_in_the_old_topic() {
    let mut office = Office::new(1);
    office.replace("new", true);
    let mut thief = Peer::new(99);
    for (secret, refusal) in [("new", Refusal::OtherNetwork), ("old", Refusal::Denied)] {
        thief.network = network(secret);
        office.deliver("old", &GossipMessage::announce(&thief.announce(office.world.now)));
        assert_eq!(office.view().stats.refused(refusal), 1);
    }
    assert!(office.view().entry(&thief.id()).is_none());
}

#[test]
fn each_secret_shows_its_own_announcements() {
    let mut office = Office::new(2);
    office.replace("new", true);
    office.announce(0, "new");
    office.members.extend([Peer::new(3), Peer::new(4)]);
    (2..4).for_each(|newcomer| office.announce(newcomer, "new"));
    office.leave(3, "new");
    let view = office.view();
    let tags = |secret, knows_former: bool| {
        let part = view.under(tag(secret), |_| knows_former).unwrap();
        assert_eq!(part.own.network_tag, tag(secret));
        let all: Vec<_> = part.entries.iter().chain(part.gone().map(|it| it.entry)).collect();
        let n_old = all.iter().filter(|it| it.tag() == tag("old")).count();
        (n_old, all.len() - n_old)
    };
    assert_eq!(
        [tags("old", true), tags("new", false), tags("new", true)],
        [(2, 0), (0, 3), (1, 3)]
    );
    assert!(
        view.is_changing_for(tag("new"), &[]) && !view.is_changing_for(tag("new"), &[tag("old")])
    );
    assert!(view.under(tag("other"), |_| true).is_none());
}

#[test]
fn each_secret_shows_the_same_suspects() {
    let mut office = Office::new(2);
    office.replace("new", true);
    (0..2).for_each(|member| office.announce(member, "new"));
    office.accuse(0, 1, "new");
    for secret in ["old", "new"] {
        let part = office.view().under(tag(secret), |_| false).unwrap();
        let states =
            office.members.iter().map(|it| part.peer(part.entry(&it.id()).unwrap()).state());
        assert_eq!(Vec::from_iter(states), [PeerState::Here, PeerState::Suspected], "{secret}");
    }
}

#[test]
fn member_that_lags_delays_lists_only_while_the_topic_fills() {
    let mut office = Office::new(2);
    office.replace("new", true);
    office.announce(0, "new");
    for (time, is_changing) in [(9, true), (2, false)] {
        office.run_for(secs(time));
        let view = office.view();
        assert_eq!(view.is_changing_for(tag("new"), &[]), is_changing);
        assert_eq!(view.omitted_in(tag("new")).count(), 1);
        assert!(view.is_changing_for(tag("old"), &[]), "a removed secret gets no complete list");
    }
}

#[test]
fn nothing_about_a_newcomer_enters_the_old_topic() {
    let mut office = Office::new(1);
    office.replace("new", true);
    office.members.push(Peer::new(2));
    office.announce(1, "new");
    let newcomer = office.members[1].id();
    office.world.node.judge(office.world.now, |it, cx| it.accuse(newcomer, cx));
    office.run_for(secs(1));
    assert!(office.broadcasts.iter().any(|(_, it)| matches!(it, GossipMessage::Suspect(_))));
    assert!(office.broadcasts.iter().all(|(sent_in, _)| *sent_in == tag("new")));
}
