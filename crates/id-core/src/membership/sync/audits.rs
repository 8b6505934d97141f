//! Samples of long tables, which let an honest responder exceed its quota of unverified peers.
//!
//! Shortly before a sync would exhaust the quota, the node stops reading and dials a random sample
//! of the responder's newly added peers. The share that answers no longer counts against the quota.
//! Each entry is sampled once, so on average the credit equals the number of peers that answer
//! dials, and unreachable peers stay within the quota.
//!
//! QUIC's flow control holds the rest of the table meanwhile, so nothing is sent twice. Only
//! entries that have arrived are sampled: a responder could answer a request for random ranges with
//! real peers alone.
//!
//! An overloaded node misses answers, so later syncs dial the silent peers of a sample again. Drawing
//! other peers instead would give a responder further chances with the same entries.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    make_room,
    membership::{Budget, Budgets, Table},
};

/// The size of a sample. Origin: its dials add 4 % to the 8,192 entries that it stands for.
const SIZE: usize = 8;
/// The fewest entries that are worth a sample. Origin: they take four times its bytes.
const MIN_ENTRIES: usize = 1024;
/// The remaining quota at which a sample is due. Origin: more than the entries of one page.
const MARGIN: usize = 512;
/// How long a responder's credit lasts after its last entry. Origin: several failed syncs. Later,
/// the real peers may have left, and invented ones could take their place.
const VALID_FOR: Duration = Duration::from_secs(600);
/// The delay before a silent peer is dialled again. Origin: a dial's timeout.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often a sampled peer is dialled. Origin: a guess.
const MAX_ATTEMPTS: u8 = 3;
/// Maximum number of draws per responder. Origin: the samples of a full table.
const MAX_DRAWS: usize = 8 * SIZE;
/// Maximum number of responders with credit. Origin: three times HyParView's active view.
const MAX_RESPONDERS: usize = 16;

#[derive(Debug)]
pub(in crate::membership) struct Audits {
    rng: StdRng,
    of: BTreeMap<PublicKey, Audit>,
}

/// The samples of one responder.
#[derive(Debug, Default)]
struct Audit {
    /// The number of peers that it has added since the last sample, and a uniform sample of them.
    n_added: usize,
    reservoir: Vec<PublicKey>,
    /// The sampled peers that have not answered.
    draws: BTreeMap<PublicKey, Draw>,
    n_credited: usize,
    until: Duration,
}

/// A sampled peer.
#[derive(Debug, Clone, Copy)]
struct Draw {
    /// The number of entries that it stands for.
    worth: usize,
    n_attempts: u8,
    /// When to queue its dial; `None` once that is done.
    due: Option<Duration>,
}

impl Audits {
    /// Other nodes must not know `seed`.
    pub(in crate::membership) fn new(seed: [u8; 32]) -> Self {
        Self { rng: StdRng::from_seed(seed), of: BTreeMap::new() }
    }

    /// Records a new peer from the table of `by`.
    pub(in crate::membership) fn on_added(
        &mut self,
        by: PublicKey,
        peer: PublicKey,
        now: Duration,
    ) {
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
    pub(in crate::membership) fn credit(&self, by: &PublicKey) -> usize {
        self.of.get(by).map_or(0, |audit| audit.n_credited)
    }

    pub(in crate::membership) fn expire(&mut self, now: Duration) {
        self.of.retain(|_, audit| now < audit.until);
    }

    /// Returns the sampled peers of `by` that have not answered.
    pub(in crate::membership) fn drawn(&self, by: &PublicKey) -> impl Iterator<Item = &PublicKey> {
        self.of.get(by).into_iter().flat_map(|audit| audit.draws.keys())
    }

    /// Samples the table of `by`, which is being read and near its quota. Returns the peers to dial
    /// now.
    pub(in crate::membership) fn poll(&mut self, by: &PublicKey, now: Duration) -> Vec<PublicKey> {
        let Some(audit) = self.of.get_mut(by) else { return Vec::new() };
        if audit.n_added >= MIN_ENTRIES {
            let worth = std::mem::take(&mut audit.n_added) / SIZE;
            for peer in audit.reservoir.drain(..) {
                make_room(&mut audit.draws, MAX_DRAWS, &peer, |it| MAX_ATTEMPTS - it.n_attempts);
                audit.draws.insert(peer, Draw { worth, n_attempts: 0, due: Some(now) });
            }
        }
        let draws = audit.draws.iter_mut();
        draws
            .filter_map(|(peer, draw)| draw.due.take_if(|due| *due <= now).map(|_| *peer))
            .collect()
    }

    /// Credits the responder whose sample includes `peer`, if the peer `has_answered`.
    pub(in crate::membership) fn on_dialled(
        &mut self,
        peer: &PublicKey,
        has_answered: bool,
        budgets: &mut Budgets,
        now: Duration,
    ) {
        for (by, audit) in &mut self.of {
            match audit.draws.remove(peer) {
                Some(Draw { worth, .. }) if has_answered => {
                    // The peer itself becomes verified.
                    audit.n_credited += worth - 1;
                    (1..worth).for_each(|_| budgets.give_back(by, Budget::Insert));
                }
                Some(Draw { worth, n_attempts: n, .. }) if n + 1 < MAX_ATTEMPTS => {
                    let due = Some(now + RETRY_AFTER);
                    audit.draws.insert(*peer, Draw { worth, n_attempts: n + 1, due });
                }
                _ => {}
            }
        }
    }

    /// Returns how many peers of `by` count against its quota in a sync.
    pub(in crate::membership) fn n_unproven(&self, by: &PublicKey, table: &Table) -> usize {
        table.n_claimed(by).saturating_sub(self.credit(by))
    }

    /// Returns whether the quota of `by`, and not the table's size, may refuse a part of a page.
    /// `joining` is the higher quota of a joining node, or zero.
    pub(in crate::membership) fn is_near_quota(
        &self,
        by: &PublicKey,
        table: &Table,
        budgets: &Budgets,
        joining: usize,
        now: Duration,
    ) -> bool {
        let n_unproven = self.n_unproven(by, table);
        let n_tokens = budgets.left(by, Budget::Insert, now) as usize;
        let usual = (budgets.quota() as usize).saturating_sub(n_unproven).min(n_tokens);
        usual.max(joining.saturating_sub(n_unproven)) < MARGIN && !table.is_full()
    }
}
