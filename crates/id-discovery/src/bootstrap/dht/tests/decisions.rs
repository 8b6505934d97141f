//! Unit tests of the search's decisions.

use std::net::{Ipv4Addr, SocketAddrV4};

use SlotKind::{Announced, Connected, Isolated, Tracker};
use id_core::{Counts, Role, standing::DhtContact};

use super::fixture::{
    MINUTE, UNIX_START, World, announced_by, id, ids, item, joined_by, millis, published_in,
    reports, secs,
};
use crate::bootstrap::dht::{
    Item, PublishError,
    poll::{MAX_ANNOUNCED, MAX_ANNOUNCED_OF_ADDR, MAX_AUTHORS, MAX_VALUES},
    record::{SlotId, SlotKind},
    search::{Effect, Event, MAX_MERGES, MAX_NAMED, POLL_TIMEOUT, Severity, TRACKER_SEQ},
};

/// Returns a node with neighbours 1 and 2 and table entries 1 to 9, during a poll.
fn connected_and_polling() -> World {
    let mut world = World::with(Role::Member, &[1, 2], &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    world.next_poll();
    world.set_view(&[1, 2], &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    world
}

fn failed(why: &str) -> PublishError {
    PublishError::Failed(why.to_owned())
}

/// Returns the sequence number of a record published now.
fn seq_now(world: &World) -> i64 {
    (UNIX_START + world.mono).as_micros().try_into().unwrap()
}

#[test]
fn isolated_node_publishes_before_reading() {
    let mut world = World::new();
    let effects = world.tick();
    let Effect::Poll(slots) = &effects[0] else {
        panic!("{effects:?}");
    };
    let (slot, seq) = (SlotId::new(Isolated, MINUTE), seq_now(&world));
    assert!(effects.contains(&Effect::Publish { slot, seq, neighbours: vec![] }));
    for minute in [MINUTE, MINUTE - 1] {
        assert!(effects.contains(&Effect::FindAnnounced { minute }), "{minute}");
    }
    for kind in [Connected, Isolated, Tracker] {
        for minute in [MINUTE, MINUTE - 1] {
            assert!(slots.contains(&SlotId::new(kind, minute)), "{kind:?} {minute}");
        }
    }
}

#[test]
fn isolated_node_republishes_until_read_back() {
    let mut world = World::new();
    assert_eq!(published_in(&world.tick()), [Isolated]);
    world.handle(Event::Published(Ok(())));
    // An unreachable peer has overwritten the record.
    world.finds_in(Isolated, 1, &[]);
    world.handle(Event::PollEnded);
    assert_eq!(published_in(&world.next_poll()), [Isolated]);
    world.handle(Event::Published(Ok(())));
    world.finds_in(Isolated, 0, &[]);
    world.handle(Event::PollEnded);
    assert_eq!(published_in(&world.next_poll()), []);
    let mut effects = Vec::new();
    while world.minute() == MINUTE {
        world.finds_in(Isolated, 0, &[]);
        world.handle(Event::PollEnded);
        effects = world.next_poll();
    }
    assert_eq!(published_in(&effects), [Isolated], "a minute has a slot of its own");
}

#[test]
fn seq_exceeds_that_of_a_fast_clock() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Ok(())));
    let ahead = Item { seq: seq_now(&world) + 20_000_000, ..item(1, MINUTE, &[]) };
    world.handle(Event::Item { slot: SlotId::new(Isolated, MINUTE), item: ahead.clone() });
    world.handle(Event::PollEnded);
    let effects = world.next_poll();
    let published =
        |effect: &Effect| matches!(effect, Effect::Publish { seq, .. } if *seq > ahead.seq);
    assert!(effects.iter().any(published), "{effects:?}");
}

#[test]
fn blocked_slot_is_not_written() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Ok(())));
    for seq in [i64::MAX, i64::MIN] {
        let item = Item { seq, ..item(1, MINUTE, &[]) };
        world.handle(Event::Item { slot: SlotId::new(Isolated, MINUTE), item });
    }
    world.handle(Event::PollEnded);
    assert_eq!(published_in(&world.next_poll()), []);
}

#[test]
fn isolated_node_announces_one_slot_per_minute() {
    let mut world = World::new();
    let mut announced = announced_by(&world.tick());
    while world.minute() < MINUTE + 3 {
        world.handle(Event::PollEnded);
        announced.extend(announced_by(&world.next_poll()));
    }
    let minutes: Vec<_> = announced.iter().map(|slot| slot.minute).collect();
    assert_eq!(minutes, [MINUTE, MINUTE + 1, MINUTE + 2, MINUTE + 3]);
    announced.dedup_by_key(|slot| slot.kind);
    assert_eq!(announced.len(), 4, "each is chosen anew");
}

#[test]
fn hidden_address_reads_but_does_not_announce() {
    let World { search, mono } = World::new();
    let mut world = World { search: search.hiding_address(), mono };
    let effects = world.tick();
    assert_eq!(announced_by(&effects), []);
    assert!(effects.contains(&Effect::FindAnnounced { minute: MINUTE }));
}

#[test]
fn announced_slots_are_limited_in_total_and_per_address() {
    let mut world = World::new();
    world.tick();
    let by = |addr: u8, number: u16| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, addr), number);
    let mut announced = |by: Vec<SocketAddrV4>| {
        let effects = world.handle(Event::Announced { minute: MINUTE, by });
        effects.iter().filter(|effect| matches!(effect, Effect::ReadSlot(_))).count()
    };
    let many_of_one: Vec<_> = (1..=500).map(|number| by(1, number)).collect();
    assert_eq!(announced(many_of_one.clone()), MAX_ANNOUNCED_OF_ADDR);
    assert_eq!(announced(many_of_one), 0);
    let others = (2..200).map(|addr| by(addr, 600 + u16::from(addr)));
    assert_eq!(announced(others.collect()), MAX_ANNOUNCED - MAX_ANNOUNCED_OF_ADDR);
}

#[test]
fn overwritten_node_announces_a_slot_unless_covered() {
    for blocks in [true, false] {
        let mut world = connected_and_polling();
        let garbage = Item { seq: if blocks { i64::MAX } else { 1 }, value: vec![7; 500] };
        let mut announced = Vec::new();
        for _ in 0..2 {
            let event = Event::Item { slot: world.slot(Connected), item: garbage.clone() };
            world.handle(event);
            let effects = world.handle(Event::PollEnded);
            assert_eq!(published_in(&effects).contains(&Connected), !blocks);
            announced.extend(announced_by(&effects));
            world.next_poll();
        }
        assert_eq!(announced.len(), 1, "{announced:?}");
    }

    let mut world = connected_and_polling();
    let blocked = Item { seq: i64::MAX, value: vec![7; 500] };
    world.handle(Event::Item { slot: world.slot(Connected), item: blocked.clone() });
    let by = vec![SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9)];
    let minute = world.minute();
    let found = world.handle(Event::Announced { minute, by });
    assert_eq!(found, [Effect::ReadSlot(world.slot(Announced(9)))]);
    world.finds_in(Announced(9), 5, &[]);
    assert_eq!(announced_by(&world.handle(Event::PollEnded)), []);
}

#[test]
fn isolated_node_writes_tracker_slot_only_if_empty() {
    let mut world = World::new();
    world.tick();
    world.finds_in(Connected, 1, &[]);
    let published =
        Effect::Publish { slot: world.slot(Tracker), seq: TRACKER_SEQ, neighbours: vec![] };
    assert!(world.handle(Event::PollEnded).contains(&published));
    world.next_poll();
    world.finds(1, &[]);
    assert_eq!(published_in(&world.handle(Event::PollEnded)), [], "it would hide that of 1");
}

#[test]
fn connected_node_publishes_neighbours_in_uncovered_slots() {
    let mut world = connected_and_polling();
    let mut neighbours = ids([1, 2]);
    neighbours.sort();
    let (slot, seq) = (world.slot(Connected), seq_now(&world));
    let published = Effect::Publish { slot, seq, neighbours };
    let effects = world.handle(Event::PollEnded);
    assert!(effects.contains(&published), "{effects:?}");
    assert_eq!(published_in(&effects), [Connected, Tracker]);
}

#[test]
fn one_record_covers_a_partition() {
    for (author, neighbours) in [(5, &[][..]), (30, &[7]), (0, &[])] {
        let mut world = connected_and_polling();
        world.finds_in(Connected, author, neighbours);
        world.finds(author, neighbours);
        assert_eq!(published_in(&world.handle(Event::PollEnded)), [], "{author}");
    }
}

#[test]
fn record_of_other_partition_is_overwritten() {
    let mut world = connected_and_polling();
    world.finds_in(Connected, 30, &[31]);
    world.finds(5, &[]);
    assert_eq!(published_in(&world.handle(Event::PollEnded)), [Connected]);
}

#[test]
fn previous_minute_does_not_cover_a_slot() {
    let mut world = connected_and_polling();
    let minute = world.minute() - 1;
    let slot = SlotId::new(Connected, minute);
    world.handle(Event::Item { slot, item: item(5, minute, &[]) });
    assert_eq!(published_in(&world.handle(Event::PollEnded)), [Connected, Tracker]);
}

#[test]
fn observer_joins_without_publishing() {
    let mut world = World::with(Role::Observer, &[], &[]);
    assert_eq!(published_in(&world.tick()), []);
    assert_eq!(world.finds(1, &[]), ids([1]));
    assert_eq!(published_in(&world.handle(Event::PollEnded)), []);
    world.set_view(&[1], &[1]);
    for _ in 0..20 {
        assert_eq!(published_in(&world.next_poll()), []);
        assert_eq!(published_in(&world.ends_with([])), []);
    }
}

#[test]
fn isolated_node_joins_author_and_neighbours() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[2, 3]), ids([1, 2, 3]));
}

#[test]
fn own_record_and_own_id_are_ignored() {
    let mut world = World::new();
    world.tick();
    assert!(world.finds(0, &[2, 3]).is_empty());
    assert_eq!(world.finds(1, &[0]), ids([1]));
    let effects = world.handle(Event::PollEnded);
    assert_eq!(reports(&effects), [("found 1 records", Severity::Info)]);
}

#[test]
fn author_is_counted_and_tried_once_per_poll() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[]), ids([1]));
    assert_eq!(world.finds(1, &[2]), ids([2]));
    let slot = SlotId::new(Tracker, MINUTE - 1);
    let earlier = Event::Item { slot, item: item(1, MINUTE - 1, &[]) };
    assert!(joined_by(&world.handle(earlier)).is_empty());
    let effects = world.handle(Event::PollEnded);
    assert_eq!(reports(&effects), [("found 1 records", Severity::Info)]);
}

#[test]
fn record_of_wrong_minute_is_ignored() {
    let mut world = World::new();
    world.tick();
    for (slot, made_for) in [(MINUTE, MINUTE - 1), (MINUTE - 1, MINUTE), (MINUTE + 1, MINUTE + 1)] {
        let event = Event::Item { slot: SlotId::new(Tracker, slot), item: item(1, made_for, &[]) };
        assert!(joined_by(&world.handle(event)).is_empty(), "{slot} {made_for}");
    }
}

#[test]
fn merge_joins_a_limited_number_of_peers() {
    let mut world = connected_and_polling();
    assert_eq!(world.finds(20, &[21, 22, 23]), ids([20, 21]));
    assert_eq!(MAX_MERGES, 2);
    assert!(world.finds(30, &[31]).is_empty(), "the limit is per poll");
    world.handle(Event::PollEnded);
    world.next_poll();
    world.set_view(&[1, 2], &[1, 2]);
    assert_eq!(world.finds(30, &[31]), ids([30, 31]));
}

#[test]
fn own_partition_is_not_joined_again() {
    let mut world = connected_and_polling();
    assert!(world.finds(5, &[1]).is_empty(), "it is in the table");
    assert!(world.finds(5, &[40]).is_empty(), "regardless of its neighbours");
    assert!(world.finds(30, &[40, 7]).is_empty(), "one of its neighbours is in the table");
    assert!(world.finds(31, &[2]).is_empty(), "it shares a neighbour with us");
    assert!(world.finds(32, &[0]).is_empty(), "it is our neighbour itself");
}

#[test]
fn overdue_peer_counts_as_other_partition() {
    let mut world = World::with(Role::Member, &[1], &[1, 5]);
    world.next_poll();
    world.handle(Event::PollEnded);
    // The entry of 5 is now overdue. A neighbour counts as alive regardless.
    while world.mono < secs(46) {
        world.next_poll();
        world.handle(Event::PollEnded);
    }
    world.next_poll();
    assert_eq!(world.finds(5, &[]), ids([5]));
    assert!(world.finds(6, &[1]).is_empty());
}

#[test]
fn garbage_does_not_hide_a_valid_record() {
    let mut world = World::new();
    world.tick();
    for n in 0..MAX_VALUES as u16 - 1 {
        assert!(world.finds_value(n.to_le_bytes().repeat(200)).is_empty());
    }
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn values_per_poll_are_limited() {
    let mut world = World::new();
    world.tick();
    for n in 0..MAX_VALUES as u16 {
        world.finds_value(n.to_le_bytes().repeat(200));
    }
    assert!(world.finds(1, &[]).is_empty(), "it is one too many");
    world.handle(Event::PollEnded);
    world.next_poll();
    assert_eq!(world.finds(1, &[]), ids([1]), "the limit resets with each poll");
}

#[test]
fn duplicate_values_count_once() {
    let mut world = World::new();
    world.tick();
    for _ in 0..2 * MAX_VALUES {
        world.finds_value(vec![7; 500]);
    }
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn invented_authors_cause_bounded_attempts() {
    let mut world = World::new();
    world.tick();
    let mut tried = 0;
    for n in 0..MAX_AUTHORS as u16 + 10 {
        let author = 100 + n * 6;
        let neighbours: Vec<_> = (author + 1..author + 6).collect();
        tried += world.finds(author, &neighbours).len();
    }
    assert_eq!(tried, MAX_AUTHORS + MAX_NAMED);
}

#[test]
fn one_author_cannot_exhaust_the_author_limit() {
    let mut world = World::new();
    world.tick();
    for _ in 0..2 * MAX_AUTHORS {
        world.finds(1, &[]);
    }
    assert_eq!(world.finds(2, &[]), ids([2]));
}

#[test]
fn unreachable_author_backs_off() {
    let mut world = World::new();
    world.tick();
    let (mut n_polls, mut n_tried) = (1, world.finds(1, &[]).len());
    while world.mono < secs(600) {
        world.handle(Event::PollEnded);
        world.next_poll();
        n_polls += 1;
        n_tried += world.finds(1, &[]).len();
    }
    assert!(n_tried < 20 && n_tried > 8, "{n_tried} of {n_polls}");
}

#[test]
fn first_retries_come_quickly() {
    let mut world = World::new();
    world.tick();
    let mut n_tried = world.finds(1, &[]).len();
    while world.mono < secs(5) {
        world.handle(Event::PollEnded);
        world.next_poll();
        n_tried += world.finds(1, &[]).len();
    }
    assert!(n_tried >= 3, "{n_tried}");
}

#[test]
fn lost_neighbour_is_retried_at_once() {
    let mut world = World::new();
    world.tick();
    for _ in 0..6 {
        world.finds(1, &[]);
        world.handle(Event::PollEnded);
        world.next_poll();
    }
    world.handle(Event::PollEnded);
    world.set_view(&[1], &[]);
    world.mono += secs(1);
    let effects = world.set_view(&[], &[]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Poll(_))), "{effects:?}");
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn stalled_dht_warns_once_and_is_retried() {
    let mut world = World::new();
    world.tick();
    let mut reported = Vec::new();
    let mut n_polls = 1;
    while world.mono < secs(600) {
        let effects = world.next();
        n_polls += effects.iter().filter(|it| matches!(it, Effect::Poll(_))).count();
        reported.extend(
            reports(&effects).into_iter().map(|(state, severity)| (state.to_owned(), severity)),
        );
    }
    let silent = "no response from the DHT, cannot publish ours: timed out";
    assert_eq!(reported.last().unwrap().0, silent);
    let n_warnings = reported.iter().filter(|(_, severity)| *severity == Severity::Warning).count();
    assert_eq!(n_warnings, 1, "{reported:?}");
    assert!((20..60).contains(&n_polls), "{n_polls} polls in ten minutes");
}

#[test]
fn stalled_poll_and_write_time_out() {
    let mut world = World::new();
    world.tick();
    world.mono = POLL_TIMEOUT - millis(1);
    assert!(world.tick().is_empty());
    world.mono = POLL_TIMEOUT.max(POLL_TIMEOUT);
    assert!(world.tick().contains(&Effect::CancelPoll));
    // Late results are ignored.
    assert!(world.handle(Event::Published(Ok(()))).is_empty());
    assert!(world.handle(Event::PollEnded).is_empty());
    assert!(world.finds(1, &[]).is_empty());
}

#[test]
fn failed_write_warns_and_backs_off() {
    let mut world = World::new();
    let (mut n_published, mut effects) = (0, world.tick());
    let mut first_report = None;
    while world.mono < secs(300) {
        if !published_in(&effects).is_empty() {
            n_published += 1;
            world.handle(Event::PollEnded);
            let effects = world.handle(Event::Published(Err(failed("no DHT"))));
            if let [(state, severity)] = reports(&effects)[..] {
                first_report.get_or_insert((state.to_owned(), severity));
            }
        } else {
            world.handle(Event::PollEnded);
        }
        effects = world.next_poll();
    }
    let state = "no response from the DHT, cannot publish ours: no DHT";
    assert_eq!(first_report, Some((state.to_owned(), Severity::Warning)));
    assert!((10..60).contains(&n_published), "{n_published} times in five minutes");
}

#[test]
fn second_outage_warns_again() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Err(failed("no DHT"))));
    let reported = world.handle(Event::PollEnded);
    assert!(reports(&reported).is_empty(), "already reported by the failed write");
    world.next_poll();
    world.finds(1, &[]);
    let found = world.handle(Event::PollEnded);
    let state = "found 1 records, cannot publish ours: no DHT";
    assert_eq!(reports(&found), [(state, Severity::Info)]);
    world.next_poll();
    let [.., (_, severity)] = reports(&world.handle(Event::PollEnded))[..] else {
        panic!("the outage was not reported");
    };
    assert_eq!(severity, Severity::Warning);
}

#[test]
fn outdated_write_does_not_warn() {
    let mut world = World::new();
    world.tick();
    let published = world.handle(Event::Published(Err(PublishError::Outdated)));
    let state = "searching, cannot publish ours: a newer record exists";
    assert_eq!(reports(&published), [(state, Severity::Info)]);
}

#[test]
fn echo_of_an_unverified_write_is_no_publication() {
    let mut world = World::new();
    world.tick();
    let published = world.handle(Event::Published(Err(PublishError::Unverified)));
    let failure = "cannot publish ours: only DHT nodes with unverifiable ids accepted it";
    assert_eq!(reports(&published), [(&*format!("searching, {failure}"), Severity::Info)]);
    world.finds_in(SlotKind::Isolated, 0, &[]);
    let ended = world.handle(Event::PollEnded);
    assert_eq!(reports(&ended), [(&*format!("found no record, {failure}"), Severity::Info)]);
    assert_eq!(published_in(&world.next_poll()), [SlotKind::Isolated]);
}

#[test]
fn empty_poll_does_not_warn() {
    let mut world = World::new();
    world.tick();
    let published = world.handle(Event::Published(Ok(())));
    assert_eq!(reports(&published), [("searching, published ours", Severity::Info)]);
    let ended = world.handle(Event::PollEnded);
    assert_eq!(reports(&ended), [("found no record, published ours", Severity::Info)]);
}

#[test]
fn repeated_peer_is_joined_once() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[2, 2, 1]), ids([1, 2]));
    assert_eq!(world.finds(2, &[1]), []);
    assert_ne!(id(1), id(2));
}

#[test]
fn each_outcome_is_counted_once() {
    let counts = Counts::default();
    let World { search, mono } = World::new();
    let mut world = World { search: search.counting(counts.clone()), mono };
    let counted = || -> Vec<_> {
        counts.all().filter(|(_, n)| *n > 0).map(|(name, n)| format!("{name} {n}")).collect()
    };
    world.tick();
    assert_eq!(counted(), [""; 0]);
    world.ends_with([1, 2]);
    world.handle(Event::Published(Ok(())));
    assert_eq!(counted(), ["look_found 1", "leave_done 1"]);
    world.next_poll();
    world.ends_with([]);
    world.handle(Event::Published(Ok(())));
    // Both operations have already ended.
    world.handle(Event::PollEnded);
    world.handle(Event::Published(Ok(())));
    assert_eq!(counted(), ["look_found 1", "look_empty 1", "leave_done 2"]);
    world.next_poll();
    world.mono += POLL_TIMEOUT;
    world.tick();
    let polls = ["look_found 1", "look_empty 1", "look_timed_out 1"];
    assert_eq!(counted()[..3], polls);
    while published_in(&world.next()).is_empty() {}
    world.handle(Event::Published(Err(failed("full"))));
    assert!(counted().contains(&"leave_failed 2".to_owned()), "{:?}", counted());
}

fn polled(effects: &[Effect]) -> Vec<SlotKind> {
    let slots = |effect: &Effect| match effect {
        Effect::Poll(slots) => slots.clone(),
        _ => Vec::new(),
    };
    effects.iter().flat_map(slots).map(|slot| slot.kind).collect()
}

#[test]
fn first_poll_is_brief_and_the_second_follows_the_write() {
    let mut world = World::at_start();
    let effects = world.tick();
    assert_eq!(polled(&effects), [Connected, Isolated, Isolated, Connected]);
    assert_eq!((effects.len(), published_in(&effects)), (2, vec![Isolated]));
    assert_eq!(polled(&world.handle(Event::PollEnded)), []);
    let effects = world.handle(Event::Published(Ok(())));
    assert!(polled(&effects).contains(&Tracker));
}

#[test]
fn announced_slots_are_used_only_beside_values_of_others() {
    let uses_announced = |effects: &[Effect]| {
        let reads = effects.iter().any(|it| matches!(it, Effect::FindAnnounced { .. }));
        (reads, announced_by(effects).len())
    };
    let mut world = World::at_start();
    world.tick();
    world.finds_in(Isolated, 0, &[]);
    world.handle(Event::PollEnded);
    assert_eq!(uses_announced(&world.handle(Event::Published(Ok(())))), (false, 0));
    world.finds_value(vec![7; 500]);
    world.handle(Event::PollEnded);
    assert_eq!(uses_announced(&world.next_poll()), (true, 1));
}

#[test]
fn successful_first_poll_spares_the_other_slots() {
    let mut world = World::at_start();
    world.tick();
    assert_eq!(world.finds_in(Isolated, 1, &[]), ids([1]));
    let mut effects = world.handle(Event::Published(Ok(())));
    effects.extend(world.handle(Event::PollEnded));
    effects.extend(world.set_view(&[1], &[1]));
    assert_eq!(polled(&effects), []);
    let effects = world.next_poll();
    assert!(!effects.iter().any(|it| matches!(it, Effect::FindAnnounced { .. })), "{effects:?}");
}

#[test]
fn contact_follows_the_responses() {
    let mut world = World::at_start();
    let mut after = |events: Vec<Event>| {
        world.next_poll();
        events.into_iter().for_each(|event| drop(world.handle(event)));
        world.search.contact()
    };
    assert_eq!(after(vec![Event::Empty, Event::PollEnded]), DhtContact::Responds, "it was brief");
    assert_eq!(after(vec![Event::Empty, Event::PollEnded]), DhtContact::Empty);
    assert_eq!(after(vec![Event::PollEnded]), DhtContact::Silent);
    assert_eq!(after(vec![Event::Empty]), DhtContact::Responds);
}

#[test]
fn only_responses_after_the_loss_of_the_last_peer_are_evidence() {
    let mut world = connected_and_polling();
    world.handle(Event::Empty);
    world.set_view(&[], &[1]);
    assert!(!polled(&world.handle(Event::PollEnded)).is_empty(), "it polls again at once");
    assert_eq!(world.search.contact(), DhtContact::Unknown);
    world.handle(Event::Empty);
    assert_eq!(world.search.contact(), DhtContact::Responds);
    world.set_view(&[1], &[1]);
    assert_eq!(world.search.contact(), DhtContact::Unknown);
}
