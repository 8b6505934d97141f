//! The *shelf*: the records that a roster has dropped only because they have expired or are dated
//! in the future.
//!
//! They are never sent, and are no part of the digest, so nodes need not agree on them. A node
//! keeps them because its clock may have been wrong, and to know whose lease has ended.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range, sync::Arc};

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, SignedRecord},
};

use super::state::Evaluation;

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
    /// Whether it is the join of a node that stayed a member, such as by another invitation.
    is_superseded: bool,
}

impl Shelved {
    /// Returns the lease, if the record is a reusable invitation.
    fn lease_secs(&self) -> Option<u32> {
        match self.record.action {
            RecordAction::Invite { lease_secs, .. } => lease_secs,
            _ => None,
        }
    }
}

impl Shelf {
    pub(super) fn insert(
        &mut self,
        record: SignedRecord,
        valid: Range<u64>,
        state: &Evaluation,
        now: u64,
    ) {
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
        if self.0.len() >= MAX_SHELVED && !self.0.contains_key(&slot) {
            self.evict();
        }
        let member = slot.1.and_then(|user| state.members.get(&user));
        let is_superseded = now >= valid.end && member.is_some_and(|it| it.is_current(now));
        Arc::make_mut(&mut self.0).insert(slot, Shelved { record, valid, is_superseded });
    }

    /// Drops a superseded join, or else the oldest join of the invitation that has the most, so that
    /// a busy invitation does not erase the former members of another. Single-use invitations count
    /// as one such group. A reusable invitation goes last, since it may still have members of which
    /// this node has not heard.
    fn evict(&mut self) {
        let group = |(invitation, user): &Slot| user.map(|_| *invitation.as_bytes());
        let mut sizes: BTreeMap<_, usize> = BTreeMap::new();
        for (slot, _) in self.0.iter().filter(|(_, it)| it.lease_secs().is_none()) {
            *sizes.entry(group(slot)).or_default() += 1;
        }
        let least = self.0.iter().min_by_key(|(slot, it)| {
            let size = Reverse(sizes.get(&group(slot)).copied());
            (it.lease_secs().is_some(), !it.is_superseded, size, it.valid.end)
        });
        let Some((slot, end)) = least.map(|(slot, it)| (*slot, it.valid.end)) else { return };
        // An older join of the same node would otherwise pass for its last one.
        let author = |(_, user): &Slot| user.map(|it| *it.as_bytes());
        Arc::make_mut(&mut self.0).retain(|other, it| match author(&slot) {
            Some(node) => author(other) != Some(node) || it.valid.end > end,
            None => *other != slot,
        });
    }

    /// Returns the lease of the reusable invitation `key`.
    pub(super) fn lease_secs(&self, key: PublicKey) -> Option<u32> {
        self.0.get(&(key, None))?.lease_secs()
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
