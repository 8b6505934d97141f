//! The schedule of announcements.

use std::time::Duration;

use id_proto::{
    PeerAnnouncement, Statement as _,
    iroh_base::{RelayUrl, TransportAddr},
};

use super::fixture::{
    Peer, World, announced, config, facts, millis, outputs_of, secret, secs, start,
};
use crate::{
    interface::{Input, Output, TopicOutput},
    membership::{OwnFacts, Refusal},
};

/// Returns the announcements with their times.
fn announcements(done: &[(Duration, Output)]) -> Vec<(Duration, PeerAnnouncement)> {
    let one = |(at, output): &(Duration, Output)| {
        announced(std::slice::from_ref(output)).pop().map(|announcement| (*at, announcement))
    };
    done.iter().filter_map(one).collect()
}

fn times(done: &[(Duration, Output)]) -> Vec<Duration> {
    announcements(done).into_iter().map(|(at, _)| at).collect()
}

/// Returns a node that has just started, with a different key than [`World::new`].
fn other() -> World {
    let mut other = World::new();
    (other.node, other.first) = start(secret(77), config(), facts(), 0, other.now);
    other
}

fn changed(blob_count: u64) -> Input<'static> {
    Input::OwnChanged(OwnFacts { blob_count, ..facts() })
}

#[test]
fn node_announces_at_start() {
    let mut world = World::new();
    assert_eq!(world.node.next_deadline(), world.now.mono);
    assert_eq!(announced(&world.tick()).len(), 1);
}

#[test]
fn jitter_is_at_most_an_eighth_early_and_never_late() {
    let mut world = World::settled();
    let at = times(&world.run_for(secs(3600)));
    let gaps: Vec<_> = at.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(gaps.len() >= 118);
    assert!(gaps.iter().all(|gap| (millis(26_250)..=secs(30)).contains(gap)), "{gaps:?}");
    let shortest = *gaps.iter().min().unwrap();
    assert!(*gaps.iter().max().unwrap() - shortest > secs(2), "they jitter");
}

#[test]
fn jitter_separates_nodes_that_start_together() {
    let mut others = other();
    let mut mine = World::new();
    let (a, b) = (times(&mine.run_until(secs(300))), times(&others.run_until(secs(300))));
    assert_ne!(a[1..], b[1..]);
}

#[test]
fn first_neighbour_triggers_an_announcement() {
    let mut world = World::new();
    world.tick();
    world.advance(millis(100));
    let outputs = world.handle(Input::NeighbourUp(secret(1).public()));
    assert_eq!(announced(&outputs).len(), 1, "what was said before, nobody heard");
}

#[test]
fn five_neighbours_trigger_one_announcement() {
    let mut world = World::new();
    world.tick();
    let mut outputs = Vec::new();
    for seed in 1..=5 {
        world.advance(millis(50));
        outputs.extend(world.handle(Input::NeighbourUp(secret(seed).public())));
    }
    assert_eq!(announced(&outputs).len(), 1);
    assert!(times(&world.run_for(secs(20))).is_empty());
}

#[test]
fn settled_node_does_not_announce_for_a_new_neighbour() {
    let mut world = World::settled();
    world.run_for(secs(5));
    assert!(announced(&world.handle(Input::NeighbourUp(secret(1).public()))).is_empty());
    assert!(times(&world.run_for(secs(15))).is_empty(), "it asks for the table");
}

#[test]
fn changes_are_debounced() {
    let mut world = World::settled();
    world.run_for(secs(10));
    let before = world.now.mono;
    for blob_count in 1..=10 {
        assert!(announced(&world.handle(changed(blob_count))).is_empty());
        world.advance(millis(10));
    }
    let done = announcements(&world.run_for(secs(10)));
    let [(at, announcement)] = &done[..] else { panic!("{done:?}") };
    assert_eq!(*at, before + millis(200));
    assert_eq!(announcement.blob_count, 10);
}

#[test]
fn unchanged_facts_trigger_no_announcement() {
    let mut world = World::settled();
    world.handle(Input::OwnChanged(facts()));
    assert!(world.run_for(secs(10)).is_empty());
}

#[test]
fn constant_changes_stay_within_the_author_limit() {
    let mut world = World::settled();
    world.run_for(secs(20));
    let start = world.now.mono;
    let mut at = Vec::new();
    for blob_count in 1..=6000 {
        world.handle(changed(blob_count));
        at.extend(times(&world.run_for(millis(50))));
    }
    for from in &at {
        let within = |time: Duration| {
            let end = *from + time;
            at.iter().filter(|at| (*from..=end).contains(*at)).count()
        };
        assert!(within(millis(4_999)) <= 3, "a burst of three");
        assert!(within(secs(60)) <= 3 + 10 + 2, "one per 6 s, and the regular ones");
    }
    assert!(at.len() >= 50 && at[0] - start <= millis(250), "and is heard: {}", at.len());
}

/// The schedule plans with a burst of three, of which one is kept for an immediate restart.
#[test]
fn burst_reserves_one_announcement_for_a_restart() {
    let mut world = World::new();
    let mut n_said = 0;
    for n in 1..=40 {
        n_said += announced(&world.handle(Input::NeighbourUp(Peer::new(n).id()))).len();
        n_said += announced(&world.handle(changed(n.into()))).len();
        n_said += announcements(&world.run_for(millis(100))).len();
    }
    assert_eq!(n_said, 2);
}

#[test]
fn queries_see_a_change_before_gossip_does() {
    let mut world = World::settled();
    world.run_for(secs(20));
    for blob_count in 1..=20 {
        world.handle(changed(blob_count));
        let done = world.run_for(millis(500));
        let own = &world.node.view().own;
        assert_eq!(own.blob_count, blob_count);
        let waits = announcements(&done).is_empty();
        assert!(!waits || blob_count > 2, "the first two are announced");
        assert!(world.now.unix.as_secs() - own.timestamp_secs <= 1, "signed anew");
    }
    let asked = world.node.announcer.own().clone();
    let heard = announcements(&world.run_for(secs(10)));
    let (_, last) = heard.last().expect("gossip carries it later");
    assert_eq!(last.blob_count, 20);
    assert!(last.seq > asked.seq, "and everybody takes it for the newer one");
    assert!(
        world
            .run_for(secs(5))
            .iter()
            .all(|(_, output)| !matches!(output, Output::Topic(TopicOutput::Broadcast(_))))
    );
}

/// Peers measure the gap on arrival, and a refused announcement is repeated only an interval later.
#[test]
fn private_tag_changes_are_limited() {
    let mut world = World::settled();
    world.node.begin_with_known(Vec::new(), true, world.now);
    world.run_for(secs(12));
    let mut sent = Vec::new();
    for value in 0..100 {
        world.node.set_tags(id_proto::Tags::new([("n", value.to_string())]).unwrap(), world.now);
        sent.extend(announced(&outputs_of(world.run_for(millis(100)))));
    }
    assert_eq!(sent.len(), 8 + 19, "a burst, and two a second");
    assert_eq!(announced(&outputs_of(world.run_for(secs(1)))).len(), 1, "the last value");
    assert_eq!(announced(&outputs_of(world.run_for(secs(20)))).len(), 0, "and no repetition");
}

#[test]
fn jitter_does_not_trip_author_rate_limit() {
    let (mut author, mut other) = (World::settled(), other());
    author.run_for(secs(20));
    let mut said = Vec::new();
    for blob_count in 1..=1000 {
        assert!(author.handle(changed(blob_count)).is_empty());
        let done = author.run_for(millis(100)).into_iter();
        said.extend(
            done.filter(|(_, output)| matches!(output, Output::Topic(TopicOutput::Broadcast(_)))),
        );
    }
    for (n, (at, output)) in said.iter().enumerate() {
        let Output::Topic(TopicOutput::Broadcast(message)) = output else {
            unreachable!("others are left out")
        };
        let travels = if n < 3 { millis(900) } else { Duration::ZERO };
        other.now.mono = *at + travels;
        other.gossip(message);
    }
    assert!(said.len() > 15, "{}", said.len());
    assert_eq!(other.node.out.stats.believed, said.len() as u64);
    assert_eq!(other.refused(Refusal::AuthorBudget), 0);
}

#[test]
fn interval_grows_with_the_table() {
    let mut world = World::settled_with(|config| {
        config.max_received_per_sec = 16.try_into().unwrap();
    });
    let mut peers: Vec<_> = (1..=90).map(Peer::new).collect();
    peers.iter_mut().for_each(|peer| {
        world.meet(peer);
    });
    let last = world.node.announcer.own().interval_secs;
    assert_eq!(last, 30);
    // The announced interval is honoured first: peers expect the next one after 30 s, not 90 s.
    let done = announcements(&world.run_for(secs(31)));
    assert_eq!(done.len(), 1);
    assert_eq!(done[0].1.interval_secs, 90);
    let next = announcements(&world.run_until(done[0].0 + secs(90)));
    assert_eq!(next.len(), 1);
    assert!(next[0].0 >= done[0].0 + secs(90) * 7 / 8);
}

#[test]
fn interval_stays_within_protocol_limits() {
    for (interval, announced_secs) in
        [(millis(1), 1), (millis(1500), 2), (secs(86_400), 86_400), (secs(1_000_000), 86_400)]
    {
        let mut world = World::with(|config| config.announce_interval = interval);
        assert_eq!(world.node.announcer.own().interval_secs, announced_secs);
        world.tick();
        assert_eq!(world.node.announcer.own().interval_secs, announced_secs);
        let next = world.node.announcer.next_due();
        assert!(next <= secs(announced_secs.into()), "never later than announced");
    }
}

#[test]
fn own_entry_never_goes_stale() {
    for mut world in [World::new(), World::settled()] {
        world.tick();
        for _ in 0..1000 {
            world.run_for(secs(7));
            let age = world.now.unix.as_secs() - world.node.announcer.own().timestamp_secs;
            assert!(age <= 30, "{age} s");
        }
    }
}

#[test]
fn announcement_is_signed_dated_and_numbered() {
    let mut world = World::settled();
    world.handle(changed(42));
    let done = announcements(&world.run_for(secs(1)));
    let (_, announcement) = &done[0];
    assert_eq!(announcement.node_id, secret(0).public());
    assert_eq!(announcement.timestamp_secs, world.now.unix.as_secs() - 1);
    assert_eq!((announcement.blob_count, announcement.name.as_deref()), (42, Some("me")));
    assert_eq!(world.node.view().own.statement(), announcement);
}

#[test]
fn only_oversized_addresses_are_omitted() {
    let relay = |len: usize| {
        let url: RelayUrl = format!("https://{}.example/", "r".repeat(len)).parse().unwrap();
        TransportAddr::Relay(url)
    };
    let socket = |n: u16| TransportAddr::Ip(([192, 0, 2, 1], n).into());
    let mut world = World::settled();
    let mut addrs = vec![relay(200), relay(20), relay(60)];
    addrs.extend((1..=9).map(socket));
    world.handle(Input::OwnChanged(OwnFacts { addrs, ..facts() }));
    world.run_for(secs(1));
    let mut expected = vec![relay(20), relay(60)];
    expected.extend((1..=5).map(socket));
    assert_eq!(world.node.announcer.own().addrs, expected);
    assert_eq!(world.node.announcer.own().author(), secret(0).public());
}
