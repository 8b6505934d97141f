//! What the search makes of the records that it finds: which peers to join.

use std::net::SocketAddrV4;

use id_core::Now;
use id_proto::iroh_base::PublicKey;
use rand::seq::SliceRandom;

use super::{Effect, MAX_MERGES, MAX_NAMED, Search};
use crate::bootstrap::dht::{
    Item,
    record::{Record, SlotId, SlotKind},
};

impl Search {
    /// Adds a random sample of the announced slots to the poll. Attackers can announce any number.
    pub(super) fn on_announced(&mut self, minute: u64, mut by: Vec<SocketAddrV4>) {
        by.shuffle(&mut self.rng);
        let Some(poll) = &mut self.poll else {
            return;
        };
        for peer in by {
            let slot = SlotId::new(SlotKind::Announced(peer.port()), minute);
            if poll.add_slot(slot, *peer.ip()) {
                self.effects.push(Effect::ReadSlot(slot));
            }
        }
    }

    pub(super) fn on_item(&mut self, slot: SlotId, item: &Item, now: Now) {
        let Some(poll) = self.poll.as_mut().filter(|poll| poll.slots.contains(&slot)) else {
            return;
        };
        if matches!(slot.kind, SlotKind::Connected | SlotKind::Isolated) {
            let newest = self.newest.entry(slot).or_insert(item.seq);
            *newest = item.seq.max(*newest);
        }
        if !poll.add_value(slot, &item.value) {
            return;
        }
        let Some(record) = self.records.open(&self.records.slot(slot), &item.value) else {
            return self.on_foreign_value(now);
        };
        if record.author == self.me {
            poll.covered.insert(slot);
            if slot.kind != SlotKind::Tracker && slot.minute == poll.minute {
                poll.kept.insert(slot);
            }
            return;
        }
        if !poll.add_author(record.author) {
            return;
        }
        self.on_foreign_value(now);
        let is_other_partition = !self.is_isolated() && self.is_other_partition(&record, now);
        if !is_other_partition && let Some(poll) = &mut self.poll {
            poll.covered.insert(slot);
            poll.is_shared |= slot.kind == SlotKind::Connected;
        }
        if self.is_isolated() {
            self.join_all(&record, now);
        } else if is_other_partition {
            self.merge(&record, now);
        }
    }

    /// Joins the author and its neighbours, as an isolated node does.
    fn join_all(&mut self, record: &Record, now: Now) {
        self.resolve_and_join(record.author, now);
        for &peer in &record.neighbours {
            if self.poll.as_ref().is_some_and(|poll| poll.n_named < MAX_NAMED)
                && self.resolve_and_join(peer, now)
                && let Some(poll) = &mut self.poll
            {
                poll.n_named += 1;
            }
        }
    }

    /// Joins another partition through a few of its peers.
    fn merge(&mut self, record: &Record, now: Now) {
        for peer in record.peers() {
            if self.poll.as_ref().is_some_and(|poll| poll.n_merges < MAX_MERGES)
                && self.resolve_and_join(peer, now)
                && let Some(poll) = &mut self.poll
            {
                poll.n_merges += 1;
            }
        }
    }

    /// Returns whether a record is from another partition: neither its author nor any of its
    /// neighbours is alive here.
    ///
    /// Presence in the table is not enough, because cut-off peers stay there for two minutes. Nor
    /// is the author alone, because a peer of another program may never announce itself.
    fn is_other_partition(&self, record: &Record, now: Now) -> bool {
        !record.peers().any(|peer| peer == self.me || self.is_alive(&peer, now))
    }

    fn is_alive(&self, peer: &PublicKey, now: Now) -> bool {
        let entries = &self.view.entries;
        let entry = entries.binary_search_by_key(peer, |entry| entry.node_id());
        self.view.neighbours.contains(peer)
            || entry.is_ok_and(|at| !entries[at].is_overdue(now.mono))
    }

    /// Starts an attempt to join `peer`. Returns `false` for this node, a neighbour, or a peer in
    /// back-off.
    fn resolve_and_join(&mut self, peer: PublicKey, now: Now) -> bool {
        let should_try = peer != self.me
            && !self.view.neighbours.contains(&peer)
            && self.attempts.start(peer, now.mono);
        if should_try {
            self.effects.push(Effect::ResolveAndJoin(peer));
        }
        should_try
    }
}
