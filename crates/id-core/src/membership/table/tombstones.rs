//! The last sequence numbers of removed peers, so that replayed announcements cannot restore them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{Statement, iroh_base::PublicKey, limits};

use super::{Dialled, Entry};
use crate::{
    Bucket,
    membership::{
        Removal,
        event::{Now, valid_for},
    },
};

/// Maximum number of tombstones. Origin: an eighth of the table; 2 MiB. A network of 20,000 peers
/// with a mean stay of an hour has 4,000 leaves in a tombstone's twelve minutes.
pub(in crate::membership) const MAX_DEPARTED: usize = 8192;

/// How much longer a tombstone lasts than an announcement's lifetime. The clocks of the author and
/// of the replaying peer may each be off in either direction.
const SKEW: Duration = Duration::from_secs(2 * limits::MAX_CLOCK_SKEW.as_secs());

/// Up to this many tombstones, views show every change at once. Origin: a copy takes ten
/// microseconds.
const SMALL: usize = 256;
/// The gap between snapshots of more tombstones. Origin: a guess; copying 16,384 took half a
/// millisecond, and a snapshot looks up each of [`MAX_SHOWN`].
const SHOW_GAP: Duration = Duration::from_secs(1);
/// Maximum number of tombstones in a snapshot: the highest ranks, newest first. Origin: half of the
/// total, since two snapshots exist while a reader holds the old one.
pub(in crate::membership) const MAX_SHOWN: usize = MAX_DEPARTED / 2;

/// How well a peer was known when it was removed. Keys are free, so leaves of Sybil identities must
/// not displace the tombstones of real peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::membership) enum TombstoneRank {
    /// Only its leave was received.
    Stranger,
    /// It was in the table, but unverified.
    Claimed,
    /// It had answered a dial.
    Verified,
}

#[derive(Debug, Clone, Copy)]
pub(in crate::membership) struct Tombstone {
    pub(in crate::membership) seq: u64,
    /// The remaining rate limit on the peer's announcements.
    pub(in crate::membership) author: Bucket,
    rank: TombstoneRank,
    pub(in crate::membership) reason: Removal,
    pub(in crate::membership) last_dial: Option<Dialled>,
    pub(in crate::membership) at: Duration,
    pub(in crate::membership) until: Duration,
}

/// A snapshot of the tombstones, for views.
pub(in crate::membership) type TombstoneSnapshot = Arc<BTreeMap<PublicKey, Tombstone>>;

#[derive(Debug, Default)]
pub(in crate::membership) struct Tombstones {
    max: usize,
    gone: BTreeMap<PublicKey, Tombstone>,
    /// The eviction order: lowest rank first, then oldest.
    order: BTreeSet<(TombstoneRank, Duration, PublicKey)>,
    shown: TombstoneSnapshot,
    shown_at: Duration,
    changed: bool,
}

impl Tombstones {
    pub(in crate::membership) fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    pub(in crate::membership) fn get(&self, peer: &PublicKey) -> Option<&Tombstone> {
        self.gone.get(peer)
    }

    pub(in crate::membership) fn contains(&self, peer: &PublicKey) -> bool {
        self.gone.contains_key(peer)
    }

    /// Returns whether the peer was removed for silence.
    pub(in crate::membership) fn fell_silent(&self, peer: &PublicKey) -> bool {
        self.gone.get(peer).is_some_and(|gone| gone.reason.is_silence())
    }

    /// Returns a snapshot. If there are many tombstones, it may be a second old.
    pub(in crate::membership) fn snapshot(&mut self, now: Duration) -> TombstoneSnapshot {
        let is_due = self.gone.len() <= SMALL || now >= self.shown_at + SHOW_GAP;
        if self.changed && is_due {
            let last = self.order.iter().rev().take(MAX_SHOWN);
            let gone = last.filter_map(|(_, _, peer)| self.gone.get_key_value(peer));
            self.shown = Arc::new(gone.map(|(peer, gone)| (*peer, *gone)).collect());
            (self.shown_at, self.changed) = (now, false);
        }
        self.shown.clone()
    }

    /// Returns the rate limit that applies to the peer's announcements if it returns.
    pub(in crate::membership) fn author(&self, peer: &PublicKey) -> Bucket {
        self.gone.get(peer).map_or_else(Bucket::default, |gone| gone.author)
    }

    /// Adds a tombstone for a removed entry. It lasts until all of the peer's announcements have
    /// expired, assuming the lifetime of the last one. For an unverified peer that did not leave,
    /// it lasts only until that last one expires.
    pub(in crate::membership) fn remember(
        &mut self,
        entry: &Entry,
        seq: u64,
        reason: Removal,
        now: Now,
    ) {
        let is_given_up = entry.verified.is_none() && !matches!(reason, Removal::Left { .. });
        let memory = if is_given_up {
            valid_for(&*entry.announcement, now)
        } else {
            entry.announcement.lifetime() + SKEW
        };
        let rank = entry.verified.map_or(TombstoneRank::Claimed, |_| TombstoneRank::Verified);
        let gone = Tombstone {
            seq,
            author: entry.author,
            rank,
            reason,
            last_dial: entry.last_dial,
            at: now.mono,
            until: now.mono + memory,
        };
        self.insert(entry.node_id(), gone);
    }

    /// Adds a tombstone for a peer that was not in the table. Its announcements' lifetime is
    /// unknown, so the default is assumed.
    pub(in crate::membership) fn remember_stranger(&mut self, peer: PublicKey, seq: u64, now: Now) {
        let gone = Tombstone {
            seq,
            author: self.author(&peer),
            rank: TombstoneRank::Stranger,
            reason: Removal::Left { seq },
            last_dial: self.gone.get(&peer).and_then(|gone| gone.last_dial),
            at: now.mono,
            until: now.mono + limits::LEAVE_LIFETIME + SKEW,
        };
        self.insert(peer, gone);
    }

    pub(in crate::membership) fn expire(&mut self, now: Now) {
        let Self { gone, order, changed, .. } = self;
        gone.retain(|peer, it| {
            let keep = now.mono < it.until;
            if !keep {
                *changed = true;
                order.remove(&(it.rank, it.at, *peer));
            }
            keep
        });
    }

    fn insert(&mut self, peer: PublicKey, mut gone: Tombstone) {
        if let Some(old) = self.remove(&peer) {
            gone.seq = gone.seq.max(old.seq);
            gone.rank = gone.rank.max(old.rank);
            gone.until = gone.until.max(old.until);
        }
        self.changed = true;
        self.order.insert((gone.rank, gone.at, peer));
        self.gone.insert(peer, gone);
        if self.gone.len() > self.max
            && let Some(&(_, _, first)) = self.order.first()
        {
            self.remove(&first);
        }
    }

    fn remove(&mut self, peer: &PublicKey) -> Option<Tombstone> {
        let gone = self.gone.remove(peer)?;
        self.order.remove(&(gone.rank, gone.at, *peer));
        Some(gone)
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(in crate::membership) fn check_invariants(&self) {
        let order = self.gone.iter().map(|(peer, gone)| (gone.rank, gone.at, *peer));
        assert_eq!(order.collect::<BTreeSet<_>>(), self.order);
        assert!(self.gone.len() <= self.max);
    }
}
