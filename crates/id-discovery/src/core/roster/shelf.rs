//! The *shelf*: the records that a roster has dropped only because they have expired or are dated
//! in the future.
//!
//! They are never sent, and are no part of the digest, so nodes need not agree on them. A node
//! keeps them because its clock may have been wrong, and to know whose lease has ended.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, SignedRecord},
};

use crate::core::make_room;

/// Maximum number of records. Origin: a guess; they add up to 70 kB to each write of the roster.
const MAX_SHELVED: usize = 256;

/// An invitation's key, and the user if the record is a join.
type Slot = (PublicKey, Option<PublicKey>);

/// The newest dropped record of each invitation, and of each of its users. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Shelf(Arc<BTreeMap<Slot, Shelved>>);

#[derive(Debug, Clone)]
struct Shelved {
    record: SignedRecord,
    /// The range of Unix times in which the record belongs in the roster.
    valid: Range<u64>,
}

impl Shelf {
    pub(super) fn insert(&mut self, record: SignedRecord, valid: Range<u64>, now: u64) {
        let slot = match &record.action {
            RecordAction::Join { voucher, .. } => (voucher.invitation(), Some(record.author)),
            RecordAction::Invite { key, .. } => (*key, None),
            _ => return,
        };
        // Keep the newer record of a slot, unless the clock has gone back. In that case, the newer
        // record is left over from an earlier clock error.
        if now >= valid.start && self.0.get(&slot).is_some_and(|it| it.record.time > record.time) {
            return;
        }
        let all = Arc::make_mut(&mut self.0);
        // A reusable invitation may still have members of which this node has not heard.
        let is_reusable = |it: &Shelved| {
            matches!(it.record.action, RecordAction::Invite { lease_secs: Some(_), .. })
        };
        make_room(all, MAX_SHELVED, &slot, |it| (is_reusable(it), it.valid.end));
        all.insert(slot, Shelved { record, valid });
    }

    /// Removes and returns the records that are valid at `now`, with the invitations that they
    /// need.
    pub(super) fn take_valid(&mut self, now: u64) -> Vec<SignedRecord> {
        let valid = self.0.iter().filter(|(_, it)| it.valid.contains(&now));
        let slots: Vec<_> = valid.flat_map(|(slot, _)| [*slot, (slot.0, None)]).collect();
        slots.into_iter().filter_map(|slot| self.take(slot)).collect()
    }

    /// Returns the range of Unix times around `now` in which no shelved record is valid.
    pub(super) fn stable_around(&self, now: u64) -> Range<u64> {
        let ranges = || self.0.values().map(|it| &it.valid);
        let start = ranges().map(|it| it.end).filter(|end| *end <= now).max();
        let end = ranges().map(|it| it.start).filter(|start| *start > now).min();
        start.unwrap_or(0)..end.unwrap_or(u64::MAX)
    }

    /// Returns whether the join of `node` was dropped because the clock has gone back.
    pub(super) fn has_future_join(&self, invitation: PublicKey, node: PublicKey, now: u64) -> bool {
        self.0.get(&(invitation, Some(node))).is_some_and(|it| now < it.valid.start)
    }

    pub(super) fn has_invitation(&self, key: PublicKey) -> bool {
        self.0.contains_key(&(key, None))
    }

    pub(super) fn take(&mut self, slot: Slot) -> Option<SignedRecord> {
        self.0.get(&slot)?;
        Some(Arc::make_mut(&mut self.0).remove(&slot)?.record)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &SignedRecord> {
        self.0.values().map(|it| &it.record)
    }

    /// Returns the authors of the joins that have expired, each with the time at which it was
    /// dropped.
    pub(super) fn lapsed(&self, now: u64) -> impl Iterator<Item = (PublicKey, u64)> {
        let ended = self.0.iter().filter(move |(_, it)| it.valid.end <= now);
        ended.filter_map(|((_, user), it)| Some(((*user)?, it.valid.end)))
    }
}
