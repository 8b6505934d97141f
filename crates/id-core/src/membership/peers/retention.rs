//! How long, and how many, absent peers are remembered.

use std::time::Duration;

use id_proto::{iroh_base::PublicKey, limits::DEFAULT_REMEMBER_GONE};

use super::{Evidence, Peers, Record, RecordState};
use crate::roster::ReservedNames;

/// Maximum number of gone peers, and of retired ones. Origin: a guess; they take 1 MiB.
pub(super) const MAX_GONE: usize = 1024;

/// The time for which gone peers are shown.
#[derive(Debug)]
pub(super) struct Retention(Duration);

impl Default for Retention {
    fn default() -> Self {
        Self(DEFAULT_REMEMBER_GONE)
    }
}

impl Retention {
    fn covers(&self, record: &Record, now: Duration) -> bool {
        record.since().age(now) < self.0
    }
}

impl Peers {
    /// Sets how long gone peers are shown. [`Self::expire`] applies it.
    pub(in crate::membership) fn set_retention(&mut self, time: Duration) {
        self.retention = Retention(time);
    }

    /// Applies the retention and the bounds to a peer that has just become absent.
    pub(super) fn retain(&mut self, peer: &PublicKey, now: Duration) {
        // Only `expire` knows whether an old loss is that of a permanent member.
        let has_expired = |it: &Record| match it.state() {
            RecordState::Left => !self.retention.covers(it, now),
            _ => self.retention.0.is_zero(),
        };
        if self.get_if(peer, RecordState::is_departed).is_some_and(has_expired) {
            self.apply(peer, Evidence::Expiry, now);
        }
        if !self.is_private && self.state(peer, false) == RecordState::Retired {
            self.apply(peer, Evidence::Eviction, now);
        }
        for class in [RecordState::is_departed, RecordState::is_retired] {
            if self.count(class) <= MAX_GONE {
                continue;
            }
            // Peers that left are dropped first, then replaced ones: neither is missing.
            let rank = |it: &&Record| {
                let has_left = matches!(it.state(), RecordState::Left | RecordState::Retired);
                (!has_left, it.state() != RecordState::Replaced, it.since())
            };
            let others = self.select(class).filter(|it| it.entry().announcement.node_id != *peer);
            let least = others.min_by_key(rank).map(|it| it.entry().node_id());
            least.iter().for_each(|least| self.apply(least, Evidence::Eviction, now));
        }
    }

    /// Applies the deadlines of waits and of the retention. `members` identifies the permanent
    /// members. Returns whether the lists have changed.
    pub(in crate::membership) fn expire(&mut self, members: &ReservedNames, now: Duration) -> bool {
        let is_over = |it: &Record| it.wait().is_some_and(|it| it.is_over(now));
        let over = self.with_wait().filter(|(_, it)| is_over(it));
        for (peer, state) in over.map(|(peer, it)| (*peer, it.state())).collect::<Vec<_>>() {
            self.apply(&peer, Evidence::EndOfWait, now);
            if state == RecordState::Unverified {
                self.apply(&peer, Evidence::Expiry, now);
            }
        }
        // A missing permanent member stays listed, so that a monitoring alert for it does not end
        // by itself. This does not apply if the retention was shortened.
        let is_kept = |it: &Record| {
            it.state().is_missing()
                && self.retention.0 >= DEFAULT_REMEMBER_GONE
                && members.is_permanent(&it.entry().node_id())
        };
        let due =
            self.select(|it| it.is_departed() || it == RecordState::Retired).filter_map(|it| {
                let evidence = match (it.state(), self.retention.covers(it, now)) {
                    (RecordState::Retired, is_covered) => is_covered.then_some(Evidence::Extension),
                    (_, is_covered) => (!is_covered && !is_kept(it)).then_some(Evidence::Expiry),
                };
                Some((it.entry().node_id(), evidence?))
            });
        let due: Vec<_> = due.collect();
        let has_changed = !due.is_empty();
        for (peer, evidence) in due {
            self.apply(&peer, evidence, now);
            self.retain(&peer, now);
        }
        has_changed
    }
}
