//! Plans syncs: when to fetch a peer's table, from which peer, and how to use the result.
//!
//! The source is a neighbour if possible. Neighbours that run another program on the same topic
//! have no table; a peer from the local table, which gossip still fills, is then used instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::{
    anti_entropy::{AntiEntropy, Cause},
    catch_up::CatchUp,
    event::{Now, SyncEnd},
    table::Table,
};
use crate::core::make_room;

/// A sync without a result is abandoned after this time, so that a lost result cannot block all
/// syncs. Origin: a guess; 65,536 entries take seconds.
pub(super) const ABANDON_AFTER: Duration = Duration::from_secs(120);

/// Maximum number of times that the gap doubles while syncs fail. Origin: 2 s grow to about a
/// minute.
const MAX_DOUBLINGS: u32 = 5;

/// A smaller table is cheap and may be incomplete, so it never cancels the pending syncs. Origin: a
/// guess; a page holds about 200 entries.
const SMALL_TABLE: usize = 64;

/// How long a neighbour without a table is skipped. Origin: it needs an upgrade to get one, but a
/// node that is starting or stopping may look the same.
pub(super) const NO_SOURCE_FOR: Duration = Duration::from_secs(600);
/// Maximum number of remembered neighbours without a table. Origin: several times HyParView's
/// active view, whose members change over time.
const MAX_NO_SOURCES: usize = 32;

/// A response is abandoned after this many entries have exceeded the responder's budget. Origin: a
/// guess; five pages. Reading is the cost, and an attacker can invent entries without end.
pub(super) const MAX_OVER_BUDGET: usize = 1024;

/// A response is abandoned after this many known entries in a row. Origin: a guess; a page and a
/// half. Entries are sorted by id, so the rest holds few new ones, and they are announced again
/// soon.
pub(super) const MAX_KNOWN_IN_A_ROW: usize = 256;

/// Unless peers have just died, a neighbour that lacks a peer heard this recently has probably not
/// met it yet. Origin: between the first two comparisons after a join.
pub(super) const NEWCOMER: Duration = Duration::from_secs(10);

/// Maximum number of unlisted peers that are dialled at once. More of them may be a partition that
/// the neighbour does not know.
const MAX_DIALLED: usize = 32;
/// In that case only this many are dialled, and the others as these are found dead. Origin: a
/// guess.
const N_SAMPLED: usize = 4;

/// What an entry of a response has added to the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gain {
    Peer,
    Update,
    Nothing,
}

#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// The minimum time between two starts.
    gap: Duration,
    /// A value in 0..1 that keeps nodes that started together out of step.
    jitter: f64,
    /// Whether a sync is wanted from any source.
    wanted: bool,
    /// New neighbours that the table lacks. They may come from another partition.
    strangers: BTreeSet<PublicKey>,
    /// Peers that serve no table, and until when they are skipped.
    no_sources: BTreeMap<PublicKey, Duration>,
    /// Periodic table comparisons, if enabled.
    anti_entropy: Option<AntiEntropy>,
    catch_up: CatchUp,
    /// Peers that the neighbour in the last comparison did not list, and that were not dialled yet.
    unlisted: BTreeSet<PublicKey>,
    /// The unlisted peers that were dialled.
    dialled_unlisted: BTreeSet<PublicKey>,
    in_flight: Option<(PublicKey, Duration)>,
    /// The number of entries in the current response so far.
    n_received: usize,
    /// How many of them were new.
    n_new_peers: usize,
    n_known_in_a_row: usize,
    /// How many of them exceeded the responder's budget.
    n_over_budget: usize,
    /// Whether to read the next response past known entries, for example because the last one was
    /// cut short.
    reads_all: bool,
    last: Option<PublicKey>,
    /// The start of the gap before the next sync.
    gap_since: Option<Duration>,
    failures_in_a_row: u32,
    /// Whether the next stranger is synced from without a gap.
    is_hurried: bool,
}

impl Syncs {
    pub(super) fn new(gap: Duration, compares: bool, jitter: f64) -> Self {
        let anti_entropy = compares.then(AntiEntropy::default);
        Self { gap, jitter, anti_entropy, ..Self::default() }
    }

    /// Returns whether anti-entropy is on.
    pub(super) fn compares(&self) -> bool {
        self.anti_entropy.is_some()
    }

    /// Replaces the unlisted peers after a comparison. Returns how many to dial now.
    pub(super) fn set_unlisted(&mut self, unlisted: BTreeSet<PublicKey>) -> usize {
        (self.unlisted, self.dialled_unlisted) = (unlisted, BTreeSet::new());
        if self.unlisted.len() > MAX_DIALLED { N_SAMPLED } else { MAX_DIALLED }
    }

    pub(super) fn pop_unlisted(&mut self) -> Option<PublicKey> {
        self.unlisted.pop_first()
    }

    pub(super) fn on_unlisted_dialled(&mut self, peer: PublicKey) {
        self.dialled_unlisted.insert(peer);
    }

    /// Records a dead peer, and returns how many more unlisted peers to dial. If it was unlisted,
    /// the others are probably dead too.
    pub(super) fn on_dead(&mut self, peer: &PublicKey) -> usize {
        if self.dialled_unlisted.remove(peer) { 2 } else { 0 }
    }

    /// Returns whether the last response added a peer to the table.
    pub(super) fn brought_news(&self) -> bool {
        self.n_new_peers > 0
    }

    /// Records a live peer. If it was unlisted, the neighbour knows a different partition, and the
    /// other unlisted peers are not dialled.
    pub(super) fn note_alive(&mut self, peer: &PublicKey) {
        if self.dialled_unlisted.remove(peer) {
            self.unlisted.clear();
        }
    }

    /// Requests a sync and comparisons after a period of isolation.
    pub(super) fn begin(&mut self, cause: Cause, now: Duration) {
        self.wanted = true;
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.begin(cause, now);
        }
    }

    /// Schedules an early comparison.
    pub(super) fn want_comparison(&mut self, cause: Cause, now: Duration) {
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.want(cause, now);
        }
    }

    /// Records a peer that is new to the table.
    pub(super) fn on_new_peer(&mut self, now: Duration) {
        if self.compares() {
            self.catch_up.on_new_peer(now);
        }
    }

    /// Starts the syncs that follow a surge.
    pub(super) fn catch_up(&mut self, now: Duration) {
        if self.compares() {
            self.catch_up.restart(now);
        }
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.due().is_some()
    }

    /// Skips the gap before the next stranger's table, which completes a join.
    pub(super) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// Has the next table read to its end, since each entry is a sign of life.
    pub(super) fn read_all(&mut self) {
        self.reads_all = true;
    }

    /// Requests a sync from any neighbour.
    pub(super) fn want(&mut self) {
        self.wanted = true;
    }

    /// Requests a sync from this neighbour.
    pub(super) fn want_from(&mut self, stranger: PublicKey) {
        self.strangers.insert(stranger);
        self.failures_in_a_row = 0;
    }

    /// Abandons the sync from a neighbour that went, since it may never respond.
    pub(super) fn neighbour_down(&mut self, peer: &PublicKey) {
        self.strangers.remove(peer);
        if self.is_asking(peer) {
            self.in_flight = None;
            self.wanted = true;
        }
    }

    /// Records an entry of `by`'s response.
    pub(super) fn on_entry(&mut self, by: PublicKey, author: &PublicKey, gain: Gain) {
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.on_listed(&by, author);
            if gain == Gain::Nothing {
                anti_entropy.on_wasted(&by);
            }
        }
        if self.is_asking(&by) {
            let was_new = gain == Gain::Peer;
            self.n_received += 1;
            self.n_new_peers += usize::from(was_new);
            self.n_known_in_a_row = if was_new { 0 } else { self.n_known_in_a_row + 1 };
        }
    }

    /// Records that `by` holds the same announcement of `author`, without having sent it.
    pub(super) fn on_match(&mut self, by: PublicKey, author: &PublicKey) {
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.on_listed(&by, author);
        }
        if self.is_asking(&by) {
            self.n_received += 1;
            // The responder sends only the ranges that differ, so all of them are worth reading.
            self.reads_all = true;
        }
    }

    /// Records an entry that exceeded the budget of `by`.
    pub(super) fn count_over_budget(&mut self, by: PublicKey) {
        if self.is_asking(&by) {
            self.n_over_budget += 1;
        }
    }

    /// Returns whether the last response exceeded the responder's budget. Another responder has its
    /// own.
    pub(super) fn was_cut_short(&self) -> bool {
        self.n_over_budget > 0
    }

    /// Returns whether the rest of `by`'s response is worth reading.
    pub(super) fn is_wanted(&self, by: &PublicKey) -> bool {
        let is_compared = self.anti_entropy.as_ref().is_some_and(|it| it.is_with(by));
        is_compared
            || self.is_asking(by) && self.n_over_budget < MAX_OVER_BUDGET && !self.has_no_news()
    }

    fn has_no_news(&self) -> bool {
        !self.reads_all && self.n_known_in_a_row >= MAX_KNOWN_IN_A_ROW
    }

    /// Returns whether a sync is wanted from a neighbour that may be in another partition.
    pub(super) fn has_strangers(&self) -> bool {
        !self.strangers.is_empty()
    }

    /// Returns whether the peer's table is being fetched, or will be.
    pub(super) fn is_pending(&self, peer: &PublicKey) -> bool {
        self.is_asking(peer) || self.strangers.contains(peer)
    }

    /// Returns the peer whose table is being fetched.
    pub(super) fn source(&self) -> Option<PublicKey> {
        self.in_flight.map(|(asked, _)| asked)
    }

    fn is_asking(&self, peer: &PublicKey) -> bool {
        self.source() == Some(*peer)
    }

    /// Records that the peer announces itself, and therefore serves a table.
    pub(super) fn announced(&mut self, peer: &PublicKey) {
        self.no_sources.remove(peer);
    }

    /// Records the end of a sync. After a failure another neighbour is tried.
    ///
    /// A joiner's first neighbour may be just as new, so the others are asked too, until one has
    /// nothing to add to the local table of `table_size` entries.
    ///
    /// Returns the peers that the responder does not list, if the sync was a complete comparison.
    pub(super) fn ended(
        &mut self,
        peer: PublicKey,
        end: SyncEnd,
        table_size: usize,
        now: Now,
    ) -> Option<BTreeSet<PublicKey>> {
        let is_whole = end == SyncEnd::Complete;
        let compared = self.anti_entropy.as_mut().and_then(|it| it.ended(&peer, is_whole));
        if !self.is_asking(&peer) {
            return compared;
        }
        self.in_flight = None;
        self.catch_up.on_synced(self.n_new_peers, now.mono);
        match end {
            SyncEnd::Complete => {
                self.failures_in_a_row = 0;
                let is_all = self.n_received >= table_size.max(SMALL_TABLE) || self.has_no_news();
                if !self.brought_news() && is_all {
                    self.strangers.clear();
                }
                self.reads_all = false;
            }
            SyncEnd::Failed => {
                self.failures_in_a_row += 1;
                self.wanted = true;
            }
            // The attempt cost nothing and is not repeated, so the next one needs no gap.
            SyncEnd::NoSource => {
                self.no_sources.retain(|_, until| now.mono < *until);
                make_room(&mut self.no_sources, MAX_NO_SOURCES, &peer, |until| *until);
                self.no_sources.insert(peer, now.mono + NO_SOURCE_FOR);
                self.gap_since = None;
                self.wanted = true;
            }
        }
        compared
    }

    /// Returns when the next sync or comparison is due.
    pub(super) fn due(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> Option<Duration> {
        let comparison = self.anti_entropy.as_ref().and_then(AntiEntropy::due);
        let catch_up = self.catch_up.due().filter(|_| self.is_idle());
        [self.sync_due(neighbours, table), comparison, catch_up].into_iter().flatten().min()
    }

    /// Returns whether no sync runs or waits. A round of catching up would otherwise be wasted.
    fn is_idle(&self) -> bool {
        self.in_flight.is_none() && !self.wanted
    }

    /// Returns when the next sync may start, if one is wanted and there is a source.
    fn sync_due(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> Option<Duration> {
        let is_wanted = self.wanted && self.has_source(neighbours, table);
        if !is_wanted && !self.strangers.iter().any(|peer| self.is_source(peer)) {
            return None;
        }
        let free = self.in_flight.map_or(Duration::ZERO, |(_, since)| since + ABANDON_AFTER);
        let has_gap = !self.is_hurried || self.strangers.is_empty();
        let after_gap =
            self.gap_since.filter(|_| has_gap).map_or(Duration::ZERO, |at| at + self.current_gap());
        Some(free.max(after_gap))
    }

    /// Starts a sync if one is due, and returns its source.
    pub(super) fn start(
        &mut self,
        neighbours: &BTreeSet<PublicKey>,
        table: &Table,
        now: Now,
    ) -> Option<PublicKey> {
        let compares = self.anti_entropy.as_mut().is_some_and(|it| it.is_wanted(now.mono));
        self.wanted |= (self.is_idle() && self.catch_up.poll(now.mono)) || compares;
        self.no_sources.retain(|_, until| now.mono < *until);
        if self.sync_due(neighbours, table).is_none_or(|due| now.mono < due) {
            return None;
        }
        let stranger = self.strangers.iter().find(|peer| self.is_source(peer)).copied();
        let peer = stranger
            .or_else(|| self.next_neighbour(neighbours))
            .or_else(|| self.next_known(neighbours, table))?;
        self.strangers.remove(&peer);
        if self.in_flight.is_some() {
            self.failures_in_a_row += 1;
        }
        (self.wanted, self.is_hurried) = (false, false);
        self.reads_all |= self.n_over_budget > 0;
        (self.n_received, self.n_new_peers, self.n_over_budget) = (0, 0, 0);
        self.n_known_in_a_row = 0;
        self.in_flight = Some((peer, now.mono));
        self.last = Some(peer);
        self.gap_since = Some(now.mono);
        // A newcomer lists no peers yet, which is no evidence against the local entries.
        let compares = compares && stranger.is_none();
        if let Some(anti_entropy) = self.anti_entropy.as_mut().filter(|_| compares) {
            let local = table.iter().map(|entry| entry.node_id());
            anti_entropy.start(peer, local, self.jitter, now.mono);
        }
        Some(peer)
    }

    fn is_source(&self, peer: &PublicKey) -> bool {
        !self.no_sources.contains_key(peer)
    }

    /// Returns whether any peer can serve a table. An isolated node waits for its first neighbour.
    fn has_source(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> bool {
        let has_neighbour = neighbours.iter().any(|peer| self.is_source(peer));
        let knows_another = || table.iter().any(|entry| self.is_source(&entry.node_id()));
        has_neighbour || (!neighbours.is_empty() && knows_another())
    }

    /// Returns the next neighbour in round-robin order, so that a faulty one costs only one turn.
    fn next_neighbour(&self, neighbours: &BTreeSet<PublicKey>) -> Option<PublicKey> {
        let after_last = self.last.map_or(Unbounded, Excluded);
        let later = neighbours.range((after_last, Unbounded));
        later.chain(neighbours).find(|peer| self.is_source(peer)).copied()
    }

    /// Returns the most recently heard peer of the table, avoiding the previous source.
    fn next_known(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> Option<PublicKey> {
        let sources = table.iter().filter(|entry| self.is_source(&entry.node_id()));
        let best = sources.max_by_key(|entry| (Some(entry.node_id()) != self.last, entry.heard));
        best.filter(|_| !neighbours.is_empty()).map(|entry| entry.node_id())
    }

    fn current_gap(&self) -> Duration {
        self.gap * (1 << self.failures_in_a_row.min(MAX_DOUBLINGS))
    }

    #[cfg(test)]
    pub(super) fn n_no_sources(&self) -> usize {
        self.no_sources.len()
    }
}
