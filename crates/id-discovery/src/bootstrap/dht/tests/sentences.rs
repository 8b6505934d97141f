//! What a search decides, one sentence each.

use std::net::{Ipv4Addr, SocketAddrV4};

use SlotKind::{Announced, Connected, Isolated, Tracker};

use super::fixture::{
    MINUTE, UNIX_START, World, announced_by, id, ids, item, led_to, left_in, millis, reports, secs,
};
use crate::{
    bootstrap::dht::{
        Item, NotPublished,
        look::{MAX_ANNOUNCED, MAX_ANNOUNCED_OF_ADDR, MAX_AUTHORS, MAX_VALUES},
        record::{SlotId, SlotKind},
        search::{
            Effect, Event, LEAVE_TIMEOUT, LOOK_TIMEOUT, MAX_MERGES, MAX_NAMED, TRACKER_SEQ, Tone,
        },
    },
    core::{Role, counters::Counts},
};

/// A node with neighbours 1 and 2, whose table holds 1 to 9, and whose next look has begun.
fn looking_from_within() -> World {
    let mut world = World::with(Role::Member, &[1, 2], &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    world.next_look();
    world.knows(&[1, 2], &[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    world
}

fn failed(why: &str) -> NotPublished {
    NotPublished::Failed(why.to_owned())
}

/// The sequence number of a record that is left now.
fn seq_now(world: &World) -> i64 {
    (UNIX_START + world.mono).as_micros().try_into().unwrap()
}

#[test]
fn a_lonely_node_leaves_a_record_before_it_knows_of_any() {
    let mut world = World::new();
    let effects = world.tick();
    let Effect::Look(slots) = &effects[0] else {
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
fn a_lonely_node_leaves_its_record_again_until_it_is_found_there() {
    let mut world = World::new();
    assert_eq!(left_in(&world.tick()), [Isolated]);
    world.handle(Event::Published(Ok(())));
    // Somebody who can't be reached has written later.
    world.finds_in(Isolated, 1, &[]);
    world.handle(Event::LookEnded);
    assert_eq!(left_in(&world.next_look()), [Isolated]);
    world.handle(Event::Published(Ok(())));
    world.finds_in(Isolated, 0, &[]);
    world.handle(Event::LookEnded);
    assert_eq!(left_in(&world.next_look()), []);
    let mut effects = Vec::new();
    while world.minute() == MINUTE {
        world.finds_in(Isolated, 0, &[]);
        world.handle(Event::LookEnded);
        effects = world.next_look();
    }
    assert_eq!(left_in(&effects), [Isolated], "a minute has a slot of its own");
}

#[test]
fn a_record_replaces_that_of_an_author_whose_clock_is_ahead() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Ok(())));
    let ahead = Item { seq: seq_now(&world) + 20_000_000, ..item(1, MINUTE, &[]) };
    world.handle(Event::Item { slot: SlotId::new(Isolated, MINUTE), item: ahead.clone() });
    world.handle(Event::LookEnded);
    let effects = world.next_look();
    let left = |effect: &Effect| matches!(effect, Effect::Publish { seq, .. } if *seq > ahead.seq);
    assert!(effects.iter().any(left), "{effects:?}");
}

#[test]
fn a_slot_whose_record_cant_be_replaced_is_left_alone() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Ok(())));
    for seq in [i64::MAX, i64::MIN] {
        let item = Item { seq, ..item(1, MINUTE, &[]) };
        world.handle(Event::Item { slot: SlotId::new(Isolated, MINUTE), item });
    }
    world.handle(Event::LookEnded);
    assert_eq!(left_in(&world.next_look()), []);
}

#[test]
fn a_lonely_node_announces_a_slot_of_its_own_once_a_minute() {
    let mut world = World::new();
    let mut announced = announced_by(&world.tick());
    while world.minute() < MINUTE + 3 {
        world.handle(Event::LookEnded);
        announced.extend(announced_by(&world.next_look()));
    }
    let minutes: Vec<_> = announced.iter().map(|slot| slot.minute).collect();
    assert_eq!(minutes, [MINUTE, MINUTE + 1, MINUTE + 2, MINUTE + 3]);
    announced.dedup_by_key(|slot| slot.kind);
    assert_eq!(announced.len(), 4, "each is chosen anew");
}

#[test]
fn who_hides_its_address_announces_nothing_and_reads_what_others_did() {
    let World { search, mono } = World::new();
    let mut world = World { search: search.hiding_address(), mono };
    let effects = world.tick();
    assert_eq!(announced_by(&effects), []);
    assert!(effects.contains(&Effect::FindAnnounced { minute: MINUTE }));
}

#[test]
fn announced_slots_are_read_within_bounds_and_few_of_one_address() {
    let mut world = World::new();
    world.tick();
    let by = |addr: u8, number: u16| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, addr), number);
    let mut announced = |by: Vec<SocketAddrV4>| {
        let effects = world.handle(Event::Announced { minute: MINUTE, by });
        effects.iter().filter(|effect| matches!(effect, Effect::LookInto(_))).count()
    };
    let many_of_one: Vec<_> = (1..=500).map(|number| by(1, number)).collect();
    assert_eq!(announced(many_of_one.clone()), MAX_ANNOUNCED_OF_ADDR);
    assert_eq!(announced(many_of_one), 0);
    let others = (2..200).map(|addr| by(addr, 600 + u16::from(addr)));
    assert_eq!(announced(others.collect()), MAX_ANNOUNCED - MAX_ANNOUNCED_OF_ADDR);
}

#[test]
fn a_node_whose_records_dont_stay_announces_a_slot_unless_another_leads_to_it() {
    for blocks in [true, false] {
        let mut world = looking_from_within();
        let garbage = Item { seq: if blocks { i64::MAX } else { 1 }, value: vec![7; 500] };
        let mut announced = Vec::new();
        for _ in 0..2 {
            let event = Event::Item { slot: world.slot(Connected), item: garbage.clone() };
            world.handle(event);
            let effects = world.handle(Event::LookEnded);
            assert_eq!(left_in(&effects).contains(&Connected), !blocks);
            announced.extend(announced_by(&effects));
            world.next_look();
        }
        assert_eq!(announced.len(), 1, "{announced:?}");
    }

    let mut world = looking_from_within();
    let blocked = Item { seq: i64::MAX, value: vec![7; 500] };
    world.handle(Event::Item { slot: world.slot(Connected), item: blocked.clone() });
    let by = vec![SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9)];
    let minute = world.minute();
    let found = world.handle(Event::Announced { minute, by });
    assert_eq!(found, [Effect::LookInto(world.slot(Announced(9)))]);
    world.finds_in(Announced(9), 5, &[]);
    assert_eq!(announced_by(&world.handle(Event::LookEnded)), []);
}

#[test]
fn a_lonely_node_leaves_a_record_for_trackers_where_there_is_none() {
    let mut world = World::new();
    world.tick();
    world.finds_in(Connected, 1, &[]);
    let left = Effect::Publish { slot: world.slot(Tracker), seq: TRACKER_SEQ, neighbours: vec![] };
    assert!(world.handle(Event::LookEnded).contains(&left));
    world.next_look();
    world.finds(1, &[]);
    assert_eq!(left_in(&world.handle(Event::LookEnded)), [], "it would hide that of 1");
}

#[test]
fn a_node_with_neighbours_leaves_records_that_name_them_where_none_leads_to_them() {
    let mut world = looking_from_within();
    let mut neighbours = ids([1, 2]);
    neighbours.sort();
    let (slot, seq) = (world.slot(Connected), seq_now(&world));
    let left = Effect::Publish { slot, seq, neighbours };
    let effects = world.handle(Event::LookEnded);
    assert!(effects.contains(&left), "{effects:?}");
    assert_eq!(left_in(&effects), [Connected, Tracker]);
}

#[test]
fn one_record_is_enough_for_all_nodes_that_hear_its_author_or_one_it_names() {
    for (author, neighbours) in [(5, &[][..]), (30, &[7]), (0, &[])] {
        let mut world = looking_from_within();
        world.finds_in(Connected, author, neighbours);
        world.finds(author, neighbours);
        assert_eq!(left_in(&world.handle(Event::LookEnded)), [], "{author}");
    }
}

#[test]
fn a_record_that_leads_elsewhere_is_replaced() {
    let mut world = looking_from_within();
    world.finds_in(Connected, 30, &[31]);
    world.finds(5, &[]);
    assert_eq!(left_in(&world.handle(Event::LookEnded)), [Connected]);
}

#[test]
fn a_record_of_the_minute_before_is_not_enough() {
    let mut world = looking_from_within();
    let minute = world.minute() - 1;
    let slot = SlotId::new(Connected, minute);
    world.handle(Event::Item { slot, item: item(5, minute, &[]) });
    assert_eq!(left_in(&world.handle(Event::LookEnded)), [Connected, Tracker]);
}

#[test]
fn an_observer_leaves_nothing_and_joins_all_the_same() {
    let mut world = World::with(Role::Observer, &[], &[]);
    assert_eq!(left_in(&world.tick()), []);
    assert_eq!(world.finds(1, &[]), ids([1]));
    assert_eq!(left_in(&world.handle(Event::LookEnded)), []);
    world.knows(&[1], &[1]);
    for _ in 0..20 {
        assert_eq!(left_in(&world.next_look()), []);
        assert_eq!(left_in(&world.ends_with([])), []);
    }
}

#[test]
fn a_lonely_node_joins_the_author_of_a_record_and_its_neighbours_at_once() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[2, 3]), ids([1, 2, 3]));
}

#[test]
fn our_own_record_is_ignored_and_nobody_is_led_to_itself() {
    let mut world = World::new();
    world.tick();
    assert!(world.finds(0, &[2, 3]).is_empty());
    assert_eq!(world.finds(1, &[0]), ids([1]));
    let effects = world.handle(Event::LookEnded);
    assert_eq!(reports(&effects), [("found 1 records", Tone::Ordinary)]);
}

#[test]
fn an_author_counts_once_in_a_look_and_is_tried_once() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[]), ids([1]));
    assert_eq!(world.finds(1, &[2]), ids([2]));
    let slot = SlotId::new(Tracker, MINUTE - 1);
    let earlier = Event::Item { slot, item: item(1, MINUTE - 1, &[]) };
    assert!(led_to(&world.handle(earlier)).is_empty());
    let effects = world.handle(Event::LookEnded);
    assert_eq!(reports(&effects), [("found 1 records", Tone::Ordinary)]);
}

#[test]
fn a_record_holds_in_its_own_slot_only() {
    let mut world = World::new();
    world.tick();
    for (slot, made_for) in [(MINUTE, MINUTE - 1), (MINUTE - 1, MINUTE), (MINUTE + 1, MINUTE + 1)] {
        let event = Event::Item { slot: SlotId::new(Tracker, slot), item: item(1, made_for, &[]) };
        assert!(led_to(&world.handle(event)).is_empty(), "{slot} {made_for}");
    }
}

#[test]
fn a_node_with_neighbours_joins_a_part_of_the_network_that_it_doesnt_hear_by_a_few_links() {
    let mut world = looking_from_within();
    assert_eq!(world.finds(20, &[21, 22, 23]), ids([20, 21]));
    assert_eq!(MAX_MERGES, 2);
    assert!(world.finds(30, &[31]).is_empty(), "one look makes no more than that");
    world.handle(Event::LookEnded);
    world.next_look();
    world.knows(&[1, 2], &[1, 2]);
    assert_eq!(world.finds(30, &[31]), ids([30, 31]));
}

#[test]
fn a_node_with_neighbours_joins_nobody_of_its_own_part() {
    let mut world = looking_from_within();
    assert!(world.finds(5, &[1]).is_empty(), "it is in the table");
    assert!(world.finds(5, &[40]).is_empty(), "whoever its neighbours are");
    assert!(world.finds(30, &[40, 7]).is_empty(), "one of its neighbours is in the table");
    assert!(world.finds(31, &[2]).is_empty(), "it shares a neighbour with us");
    assert!(world.finds(32, &[0]).is_empty(), "it is our neighbour itself");
}

#[test]
fn who_is_in_the_table_but_silent_is_in_another_part() {
    let mut world = World::with(Role::Member, &[1], &[1, 5]);
    world.next_look();
    world.handle(Event::LookEnded);
    // The table holds 5 as it was heard at the start; the neighbour counts however silent it is.
    while world.mono < secs(46) {
        world.next_look();
        world.handle(Event::LookEnded);
    }
    world.next_look();
    assert_eq!(world.finds(5, &[]), ids([5]));
    assert!(world.finds(6, &[1]).is_empty());
}

#[test]
fn garbage_and_strangers_records_hide_no_good_one() {
    let mut world = World::new();
    world.tick();
    for n in 0..MAX_VALUES as u16 - 1 {
        assert!(world.finds_value(n.to_le_bytes().repeat(200)).is_empty());
    }
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn what_is_read_of_one_look_is_bounded() {
    let mut world = World::new();
    world.tick();
    for n in 0..MAX_VALUES as u16 {
        world.finds_value(n.to_le_bytes().repeat(200));
    }
    assert!(world.finds(1, &[]).is_empty(), "it is one too many");
    world.handle(Event::LookEnded);
    world.next_look();
    assert_eq!(world.finds(1, &[]), ids([1]), "the next look begins anew");
}

#[test]
fn the_same_value_from_many_servers_counts_once() {
    let mut world = World::new();
    world.tick();
    for _ in 0..2 * MAX_VALUES {
        world.finds_value(vec![7; 500]);
    }
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn a_slot_full_of_made_up_authors_costs_a_bounded_number_of_attempts() {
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
fn many_records_of_one_author_hide_no_other() {
    let mut world = World::new();
    world.tick();
    for _ in 0..2 * MAX_AUTHORS {
        world.finds(1, &[]);
    }
    assert_eq!(world.finds(2, &[]), ids([2]));
}

#[test]
fn a_stranger_that_is_never_reached_is_not_tried_at_every_look() {
    let mut world = World::new();
    world.tick();
    let (mut n_looks, mut n_tried) = (1, world.finds(1, &[]).len());
    while world.mono < secs(600) {
        world.handle(Event::LookEnded);
        world.next_look();
        n_looks += 1;
        n_tried += world.finds(1, &[]).len();
    }
    assert!(n_tried < 20 && n_tried > 8, "{n_tried} of {n_looks}");
}

#[test]
fn a_stranger_is_tried_again_soon_because_its_addresses_come_after_its_record() {
    let mut world = World::new();
    world.tick();
    let mut n_tried = world.finds(1, &[]).len();
    while world.mono < secs(5) {
        world.handle(Event::LookEnded);
        world.next_look();
        n_tried += world.finds(1, &[]).len();
    }
    assert!(n_tried >= 3, "{n_tried}");
}

#[test]
fn who_was_a_neighbour_is_tried_at_once_when_it_is_lost() {
    let mut world = World::new();
    world.tick();
    for _ in 0..6 {
        world.finds(1, &[]);
        world.handle(Event::LookEnded);
        world.next_look();
    }
    world.handle(Event::LookEnded);
    world.knows(&[1], &[]);
    world.mono += secs(1);
    let effects = world.knows(&[], &[]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Look(_))), "{effects:?}");
    assert_eq!(world.finds(1, &[]), ids([1]));
}

#[test]
fn a_board_that_hangs_is_reported_once_and_asked_again() {
    let mut world = World::new();
    world.tick();
    let mut told = Vec::new();
    let mut n_looks = 1;
    while world.mono < secs(600) {
        let effects = world.next();
        n_looks += effects.iter().filter(|it| matches!(it, Effect::Look(_))).count();
        told.extend(reports(&effects).into_iter().map(|(state, tone)| (state.to_owned(), tone)));
    }
    let silent = "the DHT doesn't answer, couldn't leave our own: no answer in time";
    assert_eq!(told.last().unwrap().0, silent);
    let loud = told.iter().filter(|(_, tone)| *tone == Tone::Trouble).count();
    assert_eq!(loud, 1, "{told:?}");
    assert!((20..60).contains(&n_looks), "{n_looks} looks in ten minutes");
}

#[test]
fn a_look_and_a_leaving_that_hang_end_at_their_time_outs() {
    let mut world = World::new();
    world.tick();
    world.mono = LOOK_TIMEOUT - millis(1);
    assert!(world.tick().is_empty());
    world.mono = LOOK_TIMEOUT.max(LEAVE_TIMEOUT);
    assert!(world.tick().contains(&Effect::StopLooking));
    // What comes too late is nothing.
    assert!(world.handle(Event::Published(Ok(()))).is_empty());
    assert!(world.handle(Event::LookEnded).is_empty());
    assert!(world.finds(1, &[]).is_empty());
}

#[test]
fn a_board_that_refuses_is_reported_and_tried_again_with_back_off() {
    let mut world = World::new();
    let (mut n_left, mut effects) = (0, world.tick());
    let mut first_report = None;
    while world.mono < secs(300) {
        if !left_in(&effects).is_empty() {
            n_left += 1;
            world.handle(Event::LookEnded);
            let effects = world.handle(Event::Published(Err(failed("no DHT"))));
            if let [(state, tone)] = reports(&effects)[..] {
                first_report.get_or_insert((state.to_owned(), tone));
            }
        } else {
            world.handle(Event::LookEnded);
        }
        effects = world.next_look();
    }
    let state = "the DHT doesn't answer, couldn't leave our own: no DHT";
    assert_eq!(first_report, Some((state.to_owned(), Tone::Trouble)));
    assert!((10..60).contains(&n_left), "{n_left} times in five minutes");
}

#[test]
fn after_an_answer_the_next_silence_is_told_again() {
    let mut world = World::new();
    world.tick();
    world.handle(Event::Published(Err(failed("no DHT"))));
    let told = world.handle(Event::LookEnded);
    assert!(reports(&told).is_empty(), "it was told when the leaving failed");
    world.next_look();
    world.finds(1, &[]);
    let found = world.handle(Event::LookEnded);
    let state = "found 1 records, couldn't leave our own: no DHT";
    assert_eq!(reports(&found), [(state, Tone::Ordinary)]);
    world.next_look();
    let [.., (_, tone)] = reports(&world.handle(Event::LookEnded))[..] else {
        panic!("the silence wasn't told");
    };
    assert_eq!(tone, Tone::Trouble);
}

#[test]
fn a_board_that_keeps_a_newer_record_is_no_trouble() {
    let mut world = World::new();
    world.tick();
    let left = world.handle(Event::Published(Err(NotPublished::Outdated)));
    let state = "looking, couldn't leave our own: a newer record is there";
    assert_eq!(reports(&left), [(state, Tone::Ordinary)]);
}

#[test]
fn an_empty_slot_is_no_trouble() {
    let mut world = World::new();
    world.tick();
    let left = world.handle(Event::Published(Ok(())));
    assert_eq!(reports(&left), [("looking, left our own", Tone::Ordinary)]);
    let ended = world.handle(Event::LookEnded);
    assert_eq!(reports(&ended), [("found no record, left our own", Tone::Ordinary)]);
}

#[test]
fn nobody_is_joined_twice_by_a_record_that_names_it_and_its_own() {
    let mut world = World::new();
    world.tick();
    assert_eq!(world.finds(1, &[2, 2, 1]), ids([1, 2]));
    assert_eq!(world.finds(2, &[1]), []);
    assert_ne!(id(1), id(2));
}

#[test]
fn each_end_of_a_look_and_of_leaving_is_counted_once() {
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
    world.next_look();
    world.ends_with([]);
    world.handle(Event::Published(Ok(())));
    // Both were over before.
    world.handle(Event::LookEnded);
    world.handle(Event::Published(Ok(())));
    assert_eq!(counted(), ["look_found 1", "look_empty 1", "leave_done 2"]);
    world.next_look();
    world.mono += LOOK_TIMEOUT;
    world.tick();
    let look = ["look_found 1", "look_empty 1", "look_timed_out 1"];
    assert_eq!(counted()[..3], look);
    while left_in(&world.next()).is_empty() {}
    world.handle(Event::Published(Err(failed("full"))));
    assert!(counted().contains(&"leave_failed 2".to_owned()), "{:?}", counted());
}
