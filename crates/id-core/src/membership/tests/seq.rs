//! Sequence numbers increase across clock steps and restarts.

use std::time::Duration;

use id_proto::GossipMessage;
use proptest::prelude::*;

use super::fixture::{World, announced, config, facts, secret, secs, start};
use crate::{
    interface::{Input, Output, TopicOutput},
    membership::{
        Now,
        announce::seq::{Seq, floor_without_record},
    },
};

const START: u64 = 1_700_000_000_123;

fn at(unix_millis: u64) -> Now {
    Now { mono: Duration::ZERO, unix: Duration::from_millis(unix_millis) }
}

impl Seq {
    fn next_into(&mut self, now: Now, outputs: &mut Vec<Output>) -> u64 {
        let mut out = crate::membership::Outbox::default();
        let next = self.next(now, &mut out);
        outputs.extend(out.outputs);
        next
    }
}

/// Returns the time after `uptime`, in a run that began at `START`.
fn after(uptime: Duration) -> Now {
    Now { mono: secs(7) + uptime, unix: Duration::from_millis(START) + uptime }
}

#[test]
fn seq_counts_from_the_start_time() {
    let mut seq = Seq::new(0);
    let numbers = [0, 30, 86_400].map(|it| seq.next_into(after(secs(it)), &mut Vec::new()));
    assert_eq!(numbers, [START, START + 1, START + 2]);
}

#[test]
fn corrected_clock_moves_the_start_time() {
    let mut seq = Seq::new(0);
    seq.next_into(Now { unix: Duration::ZERO, ..after(secs(0)) }, &mut Vec::new());
    assert_eq!(seq.next_into(after(secs(90)), &mut Vec::new()), START);
}

#[test]
fn returning_node_overtakes_a_stand_in_and_then_counts_again() {
    for ran_for in [1, 15, 3600] {
        let mut original = Seq::new(0);
        original.next_into(after(secs(0)), &mut Vec::new());
        let (restored, returned) = (secs(500), secs(500 + ran_for));
        let mut stand_in = Seq::new(floor_without_record(after(restored).unix));
        stand_in.follow_clock(after(restored).mono);
        stand_in.next_into(after(restored), &mut Vec::new());
        let last = stand_in.next_into(after(returned), &mut Vec::new());
        original.follow_clock(after(returned).mono);
        let [early, late, later] =
            [0, 61, 900].map(|it| original.next_into(after(returned + secs(it)), &mut Vec::new()));
        assert!((early > last) == (ran_for > 61) && late > last && later == late + 1, "{ran_for}");
    }
}

#[test]
fn idle_node_reserves_three_times_a_day() {
    let (mut seq, mut outputs) = (Seq::new(floor_without_record(after(secs(0)).unix)), Vec::new());
    for uptime in (0..86_400).step_by(30) {
        seq.next_into(after(secs(uptime)), &mut outputs);
    }
    assert_eq!(outputs.len(), 3, "{outputs:?}");
}

#[test]
fn floor_without_record_exceeds_the_numbers_of_a_long_run() {
    let mut seq = Seq::new(floor_without_record(after(secs(0)).unix));
    for uptime in (0..86_400).map(secs) {
        let used = seq.next_into(after(uptime), &mut Vec::new());
        assert!(used < floor_without_record(after(uptime + secs(1)).unix));
    }
}

#[test]
fn restart_after_a_clock_step_continues_above_the_floor() {
    let now = World::new().now;
    let (before, outputs) = start(secret(0), config(), facts(), 0, now);
    let [Output::ReserveSeq(floor)] = outputs[..] else { panic!("{outputs:?}") };
    let stepped_back = Now { unix: now.unix - secs(86_400), ..now };
    let (after, outputs) = start(secret(0), config(), facts(), floor, stepped_back);
    assert!(after.own_announcement().seq > floor && floor >= before.own_announcement().seq);
    assert!(
        matches!(outputs[..], [Output::ReserveSeq(next)] if next >= after.own_announcement().seq)
    );
}

/// The node restarts every other second, each time above the previous reservation, as after a
/// crash.
#[test]
fn restart_with_a_lost_reservation_continues_above_used_numbers() {
    let (mut record, mut last) = (0, 0);
    for run in 0..100 {
        let now = at(1_700_000_000_000 + 2000 * run);
        let without = floor_without_record(now.unix);
        assert!(Seq::new(without).next_into(now, &mut Vec::new()) > last, "start {run}");
        let mut outputs = Vec::new();
        last = Seq::new(without.max(record)).next_into(now, &mut outputs);
        let [Output::ReserveSeq(up_to)] = outputs[..] else { panic!("{outputs:?}") };
        record = up_to;
    }
}

#[test]
fn seq_is_reserved_before_use() {
    let mut world = World::new();
    let first = std::mem::take(&mut world.first);
    let mut reserved = 0;
    let mut done = first;
    for _ in 0..500 {
        done.extend(world.run_for(secs(61)).into_iter().map(|(_, output)| output));
    }
    done.extend(world.handle(Input::Leaving));
    for output in done {
        match &output {
            Output::ReserveSeq(up_to) => {
                assert!(*up_to > reserved);
                reserved = *up_to;
            }
            Output::Topic(TopicOutput::Broadcast(bytes)) => {
                let seq = match GossipMessage::decode(bytes).unwrap() {
                    GossipMessage::Announce(announcement) => announcement.claimed().seq,
                    GossipMessage::Leave(leave) => leave.claimed().seq,
                    other => panic!("{other:?}"),
                };
                assert!(seq <= reserved, "{seq} was used before it was reserved");
            }
            _ => {}
        }
    }
    assert!(announced(&world.handle(Input::Tick)).is_empty());
}

proptest! {
    #[test]
    fn seq_increases_across_clock_steps_and_restarts(
        steps in prop::collection::vec((any::<bool>(), -100_000_i64..100_000), 1..200),
    ) {
        let mut unix = 1_700_000_000_000_u64;
        let mut durable = 0;
        let mut last = 0;
        let mut seq = Seq::new(durable);
        for (restart, step) in steps {
            unix = unix.saturating_add_signed(step);
            if restart {
                seq = Seq::new(durable);
            }
            let mut outputs = Vec::new();
            let next = seq.next_into(at(unix), &mut outputs);
            for output in outputs {
                let Output::ReserveSeq(up_to) = output else { unreachable!() };
                durable = up_to;
            }
            prop_assert!(next > last);
            prop_assert!(next <= durable);
            last = next;
        }
    }
}
