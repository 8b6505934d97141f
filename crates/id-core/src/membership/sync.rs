//! Plans syncs: when to fetch a peer's table, and from which peer.
//!
//! A node syncs from each new neighbour that may come from another partition, called a *stranger*,
//! and from each neighbour whose [digest](self::digests) differs. A timer triggers all other syncs.
//! Its interval triples after each sync, up to [`PERIOD`]. Intervals below that apply only to
//! neighbours that send no digests.
//!
//! `digests` and `exchange` notice the difference, and this module starts the sync. `fetch` follows
//! its response, and `audits` samples a table that exceeds its responder's quota.

pub(super) mod audits;
pub(super) mod digests;
mod exchange;
mod fetch;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use self::{
    digests::Digests,
    fetch::{MAX_WASTED, Sync},
};
use super::{Neighbours, SyncEnd, Table};
use crate::{Bucket, Rate, make_room, scale::Surge};

/// The longest interval between timed syncs. Origin: syncing equal tables at this interval costs
/// 30 B/s.
const PERIOD: Duration = Duration::from_secs(300);

/// A sync without a result is abandoned after this time. Origin: the server gives up then.
pub(super) const ABANDON_AFTER: Duration = Duration::from_secs(120);

/// The number of entries up to which a table counts as small. It also bounds each set of peers in
/// this module. Origin: that many entries take 20 kB, about twice as much as a handshake.
pub(super) const SMALL_TABLE: usize = 64;

/// The highest ordinary rate of new peers. Above it, gossip delivers only some of their
/// announcements, so a sync is needed. Origin: this is five times the join rate of 50,000 peers
/// that each stay for a day.
const ORDINARY_JOIN_RATE: Rate = Rate { burst: 32, gap: Duration::from_millis(333) };

/// The nodes from which a table can be fetched.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sources<'a> {
    pub(super) neighbours: &'a Neighbours,
    pub(super) table: &'a Table,
}

/// The next sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NextSync {
    pub(super) due: Duration,
    pub(super) source: PublicKey,
}

#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// The minimum time between two starts.
    gap: Duration,
    /// This node's jittered [`PERIOD`]; `None` if it makes no optional requests.
    period: Option<Duration>,
    /// The timer's deadline and its current interval.
    timer: Option<(Duration, Duration)>,
    arrivals: Bucket,
    digests: Digests,
    /// The time after this node's last pause or isolation in which it may list long-dead peers.
    recovery: Range<Duration>,
    pub(super) surge: Surge,
    /// Whether a sync is wanted from any source.
    is_wanted: bool,
    /// Neighbours, or peers about to be, that may come from another partition; and since when.
    strangers: BTreeMap<PublicKey, Duration>,
    /// Peers that serve no table, and until when they are skipped.
    no_sources: BTreeMap<PublicKey, Duration>,
    last: Option<Sync>,
    n_failures: u32,
    /// Whether the next sync from a stranger may start without the minimum gap.
    skips_next_gap: bool,
}

impl Syncs {
    /// `jitter` in 0..1 keeps nodes that started together out of step.
    pub(super) fn new(gap: Duration, compares: bool, jitter: f64) -> Self {
        Self {
            gap,
            period: compares.then(|| PERIOD.mul_f64(1.0 + jitter / 4.0)),
            ..Self::default()
        }
    }

    /// Requests a sync from any neighbour.
    pub(super) fn want(&mut self) {
        self.is_wanted = true;
    }

    /// Requests a sync from a peer, once it is a neighbour.
    pub(super) fn want_from(&mut self, stranger: PublicKey, now: Duration) {
        make_room(&mut self.strangers, SMALL_TABLE, &stranger, |since| *since);
        self.strangers.insert(stranger, now);
        self.n_failures = 0;
    }

    /// Resets the timer, because tables may differ.
    pub(super) fn reset_timer(&mut self, now: Duration) {
        self.timer = self.period.map(|_| (now + PERIOD / 150, PERIOD / 150));
        self.digests.reset(now + PERIOD / 150);
    }

    /// Records a new peer from gossip, and resets the timer if peers arrive unusually fast. The
    /// timer is reset only once its interval is long again, so a lasting flood does not cause
    /// constant syncs.
    pub(super) fn on_new_peer(&mut self, now: Duration) {
        if !self.arrivals.take(ORDINARY_JOIN_RATE, now)
            && self.timer.is_some_and(|it| it.1 > PERIOD / 2)
        {
            self.reset_timer(now);
        }
    }

    /// Lets the next sync from a stranger start without the minimum gap, because this node's join
    /// waits for that table.
    pub(super) fn skip_next_gap(&mut self) {
        self.skips_next_gap = true;
    }

    /// Records that the peer announces itself, and therefore serves a table.
    pub(super) fn announced(&mut self, peer: &PublicKey) {
        self.no_sources.remove(peer);
    }

    /// Handles a new neighbour. If a short interval has long expired because all neighbours send
    /// digests, moves the timer to its full period. The new neighbour has sent no digest yet, and
    /// would otherwise be synced from at once.
    pub(super) fn neighbour_up(&mut self, now: Duration) {
        if let (Some((due, interval)), Some(period)) = (self.timer, self.period)
            && interval < PERIOD
            && now > due + interval
        {
            self.timer = Some((due + period, period));
        }
    }

    /// Abandons the sync from a neighbour that went, since it may never respond.
    pub(super) fn neighbour_down(&mut self, peer: &PublicKey) {
        self.strangers.remove(peer);
        self.digests.forget(peer);
        if let Some(sync) = self.in_flight(peer) {
            sync.end = Some(SyncEnd::Failed);
            self.is_wanted = true;
        }
    }

    /// Returns the peer whose table is being fetched.
    pub(super) fn source(&self) -> Option<PublicKey> {
        self.last.as_ref().filter(|sync| sync.end.is_none()).map(|sync| sync.source)
    }

    /// Returns whether the table of this possible stranger is being fetched, or will be.
    pub(super) fn is_pending(&self, peer: &PublicKey) -> bool {
        self.source() == Some(*peer) || self.strangers.contains_key(peer)
    }

    /// Records the end of a sync. If the whole response was read, returns the peers that the source
    /// did not list. After a failure, another neighbour is tried.
    pub(super) fn ended(
        &mut self,
        peer: PublicKey,
        end: SyncEnd,
        now: Duration,
    ) -> BTreeSet<PublicKey> {
        let Some(sync) = self.in_flight(&peer) else { return BTreeSet::new() };
        sync.end = Some(end);

        let is_whole = end == SyncEnd::Complete && sync.is_wanted();
        let (n_added, n_known, unlisted) =
            (sync.n_added, sync.n_known, std::mem::take(&mut sync.unlisted));
        // The sync has added more peers than a flood could add between two syncs, so a large table
        // is spreading through the network.
        let is_productive = n_added >= 2 * SMALL_TABLE && sync.n_over_budget < n_added;
        self.digests.on_sync_ended(&peer, n_added > 0, is_productive);
        self.is_wanted |= end != SyncEnd::Complete;
        match end {
            SyncEnd::Complete => self.n_failures = 0,
            SyncEnd::Failed => self.n_failures += 1,
            SyncEnd::NoSource => {
                make_room(&mut self.no_sources, SMALL_TABLE, &peer, |until| *until);
                self.no_sources.insert(peer, now + 2 * PERIOD);
            }
        }
        // Each entry that was already known has wasted 330 bytes, and delays the next periodic sync
        // by 3 s. That limits the waste to 0.1 kB/s.
        if let Some((due, _)) = self.timer.as_mut().filter(|it| it.1 >= PERIOD) {
            *due = (now + Duration::from_secs(3 * n_known.min(MAX_WASTED) as u64)).max(*due);
        }
        if is_whole { unlisted } else { BTreeSet::new() }
    }

    /// Returns the next sync's time and source. Optional ones wait until `optional_at`.
    pub(super) fn next(&self, sources: Sources<'_>, optional_at: Duration) -> Option<NextSync> {
        let Sources { neighbours, table } = sources;
        let is_source =
            |peer: &PublicKey| neighbours.is_heard(peer) && !self.no_sources.contains_key(peer);
        let stranger = self.strangers.keys().copied().find(is_source);
        let (due, source) = stranger.map(|peer| (Duration::ZERO, peer)).or_else(|| {
            let differing = self.digests.differing(self.surge.until());
            let differing = differing.filter(|(_, peer)| is_source(peer));
            let (due, source) = differing.chain(self.next_in_turn(neighbours, table)).min()?;
            Some((due.max(optional_at), source))
        })?;
        let free_at = self.last.as_ref().map(|last| match last.end {
            None => last.started_at + ABANDON_AFTER,
            Some(SyncEnd::NoSource) => last.started_at,
            Some(_) if self.skips_next_gap && stranger.is_some() => last.started_at,
            Some(_) => last.started_at + self.gap * (1 << self.n_failures.min(5)),
        });
        Some(NextSync { due: due.max(free_at.unwrap_or_default()), source })
    }

    /// Returns the time and source of the next requested or timed sync. Neighbours take turns, so a
    /// faulty one spoils only one sync. If no neighbour serves a table, because all run another
    /// program, the source is the most recently heard peer.
    fn next_in_turn(
        &self,
        neighbours: &Neighbours,
        table: &Table,
    ) -> Option<(Duration, PublicKey)> {
        let (due, interval) = if self.is_wanted { (Duration::ZERO, PERIOD) } else { self.timer? };
        let last = self.last.as_ref().map(|sync| sync.source);
        let is_source = |peer: &PublicKey| !self.no_sources.contains_key(peer);
        let can_wait = |peer: &PublicKey| {
            interval < PERIOD
                && (self.is_recovering(peer).is_some() || self.digests.is_expected(peer))
        };
        let sources = neighbours.heard().filter(is_source);
        let source =
            sources.min_by_key(|peer| (can_wait(peer), Some(*peer) <= last)).or_else(|| {
                neighbours.heard().next()?;
                let known =
                    table.iter().filter(|entry| is_source(&entry.node_id())).take(SMALL_TABLE);
                known.max_by_key(|it| (Some(it.node_id()) != last, it.heard)).map(|it| it.node_id())
            })?;
        Some((if can_wait(&source) { due + self.period? } else { due }, source))
    }

    /// Records the start of the sync that [`Self::next`] has returned.
    pub(super) fn start(&mut self, source: PublicKey, table: &Table, now: Duration) {
        let is_stranger = self.digests.on_sync_started(&source, now) && now >= self.surge.until();
        let is_merge = self.strangers.remove(&source).is_some() || is_stranger;
        let mut unlisted = BTreeSet::new();
        if let (Some((due, interval)), Some(period)) = (self.timer, self.period)
            && now >= due
            && !is_merge
        {
            let interval = (interval * 3).max(now - due).min(period);
            self.timer = Some((now + interval, interval));
            // Without digests, the source does not learn that this node lists peers that it has
            // removed, and recalls none of them.
            if self.is_recovering(&source).is_none() {
                unlisted.extend(table.iter().map(|entry| entry.node_id()));
            }
        }
        self.n_failures += u32::from(self.source().is_some());
        (self.is_wanted, self.skips_next_gap) = (false, false);
        self.last = Some(Sync {
            source,
            started_at: now,
            first_entry_at: None,
            end: None,
            is_merge,
            reads_all: self.was_cut_short(),
            n_added: 0,
            n_known: 0,
            n_over_budget: 0,
            unlisted,
        });
    }

    /// Drops the strangers that a complete table has introduced.
    pub(super) fn drop_strangers(&mut self, is_introduced: impl Fn(&PublicKey) -> bool) {
        self.strangers.retain(|peer, _| !is_introduced(peer));
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.no_sources.retain(|_, until| now < *until);
    }

    #[cfg(test)]
    pub(super) fn n_no_sources(&self) -> usize {
        self.no_sources.len()
    }
}
