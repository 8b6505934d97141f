//! Where and when the search publishes its record.

use id_core::{Now, Role};
use rand::RngExt;

use super::{ANNOUNCED_SEQ, Effect, Search, TRACKER_SEQ};
use crate::bootstrap::dht::{
    PublishError,
    record::{SlotId, SlotKind},
};
use crate::net::status::DhtOutcome;

impl Search {
    /// Returns whether this node's record was blocked or overwritten in `connected`, a slot that
    /// has no record leading to this node.
    pub(super) fn is_taken(&self, connected: SlotId) -> bool {
        self.is_blocked(connected) || self.connected_in == Some(connected.minute)
    }

    /// Returns whether `slot` holds the maximum sequence number, which only an attacker writes.
    pub(super) fn is_blocked(&self, slot: SlotId) -> bool {
        self.newest.get(&slot) == Some(&i64::MAX)
    }

    /// Publishes to a random slot, at most once a minute because announcements accumulate.
    pub(super) fn publish_announced(&mut self, minute: u64, now: Now) {
        if self.shows_address && self.announced_in != Some(minute) {
            self.announced_in = Some(minute);
            // 0 is not a valid port.
            let number = self.rng.random_range(1..=u16::MAX);
            self.publish(SlotId::new(SlotKind::Announced(number), minute), now);
        }
    }

    /// Publishes a record in `slot`, unless the node is an observer.
    pub(super) fn publish(&mut self, slot: SlotId, now: Now) {
        if self.role == Role::Observer {
            return;
        }
        let seq = match slot.kind {
            SlotKind::Tracker => TRACKER_SEQ,
            SlotKind::Announced(_) => ANNOUNCED_SEQ,
            SlotKind::Connected | SlotKind::Isolated => {
                self.publish_deadline = Some(now.mono + self.line.query_timeout());
                self.next_seq(slot, now)
            }
        };
        self.effects.push(Effect::Publish { slot, seq, neighbours: self.view.neighbours.clone() });
    }

    /// Returns the current time, so that the newest record wins; or more than the stored number, if
    /// its author's clock is ahead.
    fn next_seq(&self, slot: SlotId, now: Now) -> i64 {
        let time = i64::try_from(now.unix.as_micros()).unwrap_or(i64::MAX);
        let above = self.newest.get(&slot).map_or(i64::MIN, |seq| seq.saturating_add(1));
        time.max(above)
    }

    pub(super) fn end_publish(&mut self, result: Result<(), PublishError>, now: Now) {
        if self.publish_deadline.take().is_none() {
            return;
        }
        if result.is_err() {
            self.stay_active(now);
        }
        self.counts.count(if result.is_ok() {
            DhtOutcome::RecordPublished
        } else {
            DhtOutcome::RecordFailed
        });
        self.status.published = Some(result);
        self.report();
    }
}
