//! Samples of long tables, which let an honest responder exceed its quota of unverified peers.
//!
//! Shortly before a sync would exhaust the quota, the node stops reading and dials a random sample
//! of the responder's newly added peers. The share that answers no longer counts against the quota.
//! Each entry is sampled once, so on average the credit equals the number of peers that answer
//! dials, and unreachable peers stay within the quota.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Budget, DialReason, Membership, Now, budgets::Space};
use crate::core::make_room;

/// The size of a sample. Origin: its dials add 4 % to the 8,192 entries that it stands for.
const SIZE: usize = 8;
/// The fewest entries that are worth a sample. Origin: they take four times its bytes.
const MIN_ENTRIES: usize = 1024;
/// The remaining quota at which a sample is due. Origin: more than the entries of one page.
const MARGIN: usize = 512;
/// How long a responder's credit lasts after its last entry. Origin: several failed syncs. Later,
/// the real peers may have left, and invented ones could take their place.
const VALID_FOR: Duration = Duration::from_secs(600);
/// Maximum number of responders with credit. Origin: three times HyParView's active view.
const MAX_RESPONDERS: usize = 16;

#[derive(Debug)]
pub(super) struct Audits {
    rng: StdRng,
    of: BTreeMap<PublicKey, Audit>,
}

/// The samples of one responder.
#[derive(Debug, Default)]
struct Audit {
    /// The number of peers that it has added since the last sample, and a uniform sample of them.
    n_added: usize,
    reservoir: Vec<PublicKey>,
    /// The peers that are being dialled, and for how many entries each stands.
    dialled: BTreeMap<PublicKey, usize>,
    n_credited: usize,
    until: Duration,
}

impl Audits {
    /// Other nodes must not know `seed`.
    pub(super) fn new(seed: [u8; 32]) -> Self {
        Self { rng: StdRng::from_seed(seed), of: BTreeMap::new() }
    }

    /// Records a new peer from the table of `by`.
    pub(super) fn on_added(&mut self, by: PublicKey, peer: PublicKey, now: Duration) {
        make_room(&mut self.of, MAX_RESPONDERS, &by, |audit| audit.until);
        let audit = self.of.entry(by).or_default();
        (audit.n_added, audit.until) = (audit.n_added + 1, now + VALID_FOR);
        if audit.reservoir.len() < SIZE {
            audit.reservoir.push(peer);
        } else if let Some(slot) = audit.reservoir.get_mut(self.rng.random_range(..audit.n_added)) {
            *slot = peer;
        }
    }

    /// Returns how many of the peers that `by` has introduced count as verified.
    pub(super) fn credit(&self, by: &PublicKey) -> usize {
        self.of.get(by).map_or(0, |audit| audit.n_credited)
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.of.retain(|_, audit| now < audit.until);
    }
}

impl Membership {
    /// Returns whether the next page of `by`'s table should wait for the dials of a sample.
    pub(crate) fn pauses_sync(&self, by: &PublicKey) -> bool {
        self.audits.of.get(by).is_some_and(|audit| !audit.dialled.is_empty())
            && self.syncs.source() == Some(*by)
            && self.is_near_quota(by, self.last_event)
    }

    /// Dials a sample of the table that is being read, if one is due.
    pub(super) fn audit(&mut self, now: Now) {
        let Some(by) = self.syncs.source().filter(|_| self.config.verify_gap.is_some()) else {
            return;
        };
        let is_due = self.audits.of.get(&by).is_some_and(|audit| audit.n_added >= MIN_ENTRIES)
            && self.is_near_quota(&by, now.mono)
            && self.budgets.left(&by, Budget::Dial, now.mono) as usize >= SIZE;
        let Some(audit) = self.audits.of.get_mut(&by).filter(|_| is_due) else { return };
        let worth = std::mem::take(&mut audit.n_added) / SIZE;
        for peer in std::mem::take(&mut audit.reservoir) {
            // A peer that is gone or cannot be dialled counts as invented.
            let entry = self.table.get(&peer).filter(|entry| {
                self.dials.has_slot() && !self.dialable(&entry.announcement).is_empty()
            });
            let Some(entry) = entry.cloned() else { continue };
            self.audits.of.entry(by).or_default().dialled.insert(peer, worth);
            self.out.stats.verifications += 1;
            self.dial_entry(&entry, DialReason::Claimed(by), now);
        }
    }

    /// Credits the responder whose sample includes `peer`, if the peer `has_answered`.
    pub(super) fn on_audited(&mut self, peer: &PublicKey, has_answered: bool) {
        for (by, audit) in &mut self.audits.of {
            if let Some(worth) = audit.dialled.remove(peer).filter(|_| has_answered) {
                // The peer itself becomes verified.
                audit.n_credited += worth - 1;
                (1..worth).for_each(|_| self.budgets.give_back(by, Budget::Insert));
            }
        }
    }

    /// Returns how many peers of `by` count against its quota in a sync.
    pub(super) fn n_unproven(&self, by: &PublicKey) -> usize {
        self.table.n_claimed(by).saturating_sub(self.audits.credit(by))
    }

    /// Returns whether the quota of `by`, and not the table's size, may refuse a part of a page.
    fn is_near_quota(&self, by: &PublicKey, now: Duration) -> bool {
        let n_unproven = self.n_unproven(by);
        let n_tokens = self.budgets.left(by, Budget::Insert, now) as usize;
        let usual = (self.budgets.quota() as usize).saturating_sub(n_unproven).min(n_tokens);
        let joining = self.neighbours.is_joining(now).then_some(self.config.max_joining);
        let room = usual.max(joining.unwrap_or(0).saturating_sub(n_unproven));
        room < MARGIN && self.table.space() == Space::Free
    }
}
