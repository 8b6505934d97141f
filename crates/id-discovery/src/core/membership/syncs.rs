//! When to ask a peer for its table, which one, and what to make of its end: the one planner.
//!
//! A neighbour, if one of them has a table: whoever runs another program in the same topic has none.
//! Else somebody out of our own table, which gossip fills even then.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Unbounded},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::{
    Membership,
    anti_entropy::{AntiEntropy, Cause},
    detection::mix,
    event::{Effect, Now, SyncEnd},
    table::Table,
};
use crate::core::rate_limit::make_room;

/// A sync that hasn't reported for so long is given up, so that a lost report can't end all syncs.
/// Origin: a guess; 65,536 entries take seconds.
pub(super) const LOST_AFTER: Duration = Duration::from_secs(120);

/// How often the gap is doubled, at most, while syncs fail. Origin: 2 s become about a minute.
const MAX_DOUBLINGS: u32 = 5;

/// A table that is smaller costs so little, and may be so young, that it never ends the questions.
/// Origin: a guess; a page holds about 200 entries.
const SMALL_TABLE: usize = 64;

/// How long a neighbour without a table isn't asked again. Origin: it takes another release to have
/// one; a node that is starting or stopping may seem so too.
pub(super) const NO_SOURCE_FOR: Duration = Duration::from_secs(600);
/// Most neighbours without a table that are remembered. Origin: several times HyParView's active
/// view, of which a node may have that many one after another.
const MAX_NO_SOURCES: usize = 32;

/// Most entries of one answer that are refused because its teller has no budget left; then the rest isn't
/// read. Origin: a guess; five pages. What costs is to read them, and whoever makes them up has as many as it
/// is asked for.
pub(super) const MAX_TOLD_IN_VAIN: usize = 1024;

/// After so many entries in a row that are no news, the rest isn't read. Origin: a guess; a page and a half. They
/// come in the order of their ids, so the rest hardly holds more news, and what it holds is announced again soon.
pub(super) const MAX_TOLD_WITHOUT_NEWS: usize = 256;

/// Unless peers have just died, a neighbour that lacks one that was heard so recently has probably not met it yet.
/// Origin: between the first two comparisons after a join.
const NEWCOMER: Duration = Duration::from_secs(10);

/// Most peers that are dialled at once. More may be another part of the network, which the neighbour doesn't know…
const MAX_DIALLED: usize = 32;
/// … so only some are dialled, and the others after these have died. Origin: a guess.
const N_SAMPLED: usize = 4;

impl Membership {
    /// Asks a peer for its table, if that is due.
    pub(super) fn sync(&mut self, now: Now) {
        let spread = mix(&self.me, &self.me) as f64 / f64::from(u32::MAX);
        if let Some(peer) = self.syncs.start(&self.neighbours, &self.table, spread, now) {
            self.stats.syncs += 1;
            self.effects.push(Effect::SyncFrom(peer));
        }
    }

    pub(super) fn on_synced(&mut self, peer: PublicKey, end: SyncEnd, now: Now) {
        if let Some(mut unlisted) = self.syncs.ended(peer, end, self.table.len(), now) {
            if self.last_death.is_none_or(|at| now.mono >= at + 2 * NEWCOMER) {
                let age = |peer: &PublicKey| self.table.get(peer).map(|it| it.heard.age(now.mono));
                unlisted.retain(|peer| age(peer) >= Some(NEWCOMER));
            }
            let is_other_part = unlisted.len() > MAX_DIALLED;
            (self.syncs.unlisted, self.syncs.doubted) = (unlisted, BTreeSet::new());
            self.dial_unlisted(if is_other_part { N_SAMPLED } else { MAX_DIALLED }, now);
        }
        self.healer.told_all(&peer);
        // The first table may be that of a node which is joining itself.
        let is_growing = (self.syncs.taught || !self.has_synced()) && self.is_forming(now);
        // It was us who dialled, and a handshake is a handshake.
        if end != SyncEnd::Failed {
            self.note_synced();
        }
        if end == SyncEnd::Complete {
            self.joining.n_tables = self.joining.n_tables.saturating_sub(1);
            if is_growing || self.syncs.was_cut_short() && self.is_joining(now) {
                self.syncs.want();
            }
            self.mark_verified(peer, now);
        }
    }
}

impl Membership {
    /// Dials some of those whom a neighbour didn't list.
    fn dial_unlisted(&mut self, n: usize, now: Now) {
        let mut n_dialled = 0;
        while n_dialled < n
            && self.dials.has_slot()
            && let Some(peer) = self.syncs.unlisted.pop_first()
        {
            if self.suspect_and_dial(peer, now) {
                self.syncs.doubted.insert(peer);
                n_dialled += 1;
            }
        }
    }

    /// A peer died. If a neighbour didn't list it, the others whom that didn't list are probably dead, too.
    pub(super) fn note_dead(&mut self, peer: &PublicKey, now: Now) {
        if self.syncs.doubted.remove(peer) {
            self.dial_unlisted(2, now);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// Shortest time between two starts.
    gap: Duration,
    /// Whether a sync is wanted, from whomever.
    wanted: bool,
    /// New neighbours that the table lacks: they come from a part of the network that it lacks.
    strangers: BTreeSet<PublicKey>,
    /// Who has no table for us, and until when that is believed.
    no_sources: BTreeMap<PublicKey, Duration>,
    /// Comparisons of tables, if there are any.
    anti_entropy: Option<AntiEntropy>,
    /// Whom the neighbour didn't list with which our table was compared last, and who wasn't dialled yet.
    unlisted: BTreeSet<PublicKey>,
    /// Those of them that were dialled.
    doubted: BTreeSet<PublicKey>,
    under_way: Option<(PublicKey, Duration)>,
    /// How many entries the sync that is under way has told so far, whether one was new, and how many its
    /// teller's budget didn't pay for.
    n_told: usize,
    taught: bool,
    n_without_news: usize,
    n_in_vain: usize,
    /// Whether the last teller's budget didn't pay for all: the rest is behind what we hold by now.
    reads_all: bool,
    last: Option<PublicKey>,
    /// When the gap to the next start began.
    gap_since: Option<Duration>,
    failures_in_a_row: u32,
    /// Whether the next stranger is asked without a gap.
    is_hurried: bool,
}

impl Syncs {
    pub(super) fn new(gap: Duration, compares: bool) -> Self {
        Self { gap, anti_entropy: compares.then(AntiEntropy::default), ..Self::default() }
    }

    /// Returns whether anti-entropy is on.
    pub(super) fn compares(&self) -> bool {
        self.anti_entropy.is_some()
    }

    /// A peer is there. If a neighbour didn't list it, that knows another part of the network than we do.
    pub(super) fn note_alive(&mut self, peer: &PublicKey) {
        if self.doubted.remove(peer) {
            self.unlisted.clear();
        }
    }

    /// The node was alone until now, and may have missed anything.
    pub(super) fn begin(&mut self, cause: Cause, now: Duration) {
        self.wanted = true;
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.begin(cause, now);
        }
    }

    /// The table may be wrong, in a network of `n_nodes`, and is compared with another one soon.
    pub(super) fn want_comparison(&mut self, cause: Cause, n_nodes: usize, now: Duration) {
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.want(cause, n_nodes, now);
        }
    }

    /// Skips the gap before the next stranger's table, which completes a join.
    pub(super) fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// The next table is read to its end: who is in it is there.
    pub(super) fn read_all(&mut self) {
        self.reads_all = true;
    }

    /// The table may lack what any neighbour has.
    pub(super) fn want(&mut self) {
        self.wanted = true;
    }

    /// The table may lack what this neighbour has.
    pub(super) fn want_from(&mut self, stranger: PublicKey) {
        self.strangers.insert(stranger);
        self.failures_in_a_row = 0;
    }

    /// Whoever is being asked and goes is waited for no longer: it may have gone because it is silent.
    pub(super) fn neighbour_down(&mut self, peer: &PublicKey) {
        self.strangers.remove(peer);
        if self.is_asking(peer) {
            self.under_way = None;
            self.wanted = true;
        }
    }

    /// Notes an entry that `by` told.
    pub(super) fn told(&mut self, by: PublicKey, author: &PublicKey, was_new: bool) {
        if let Some(anti_entropy) = &mut self.anti_entropy {
            anti_entropy.told(&by, author);
        }
        if self.is_asking(&by) {
            self.n_told += 1;
            self.taught |= was_new;
            self.n_without_news = if was_new { 0 } else { self.n_without_news + 1 };
        }
    }

    /// Notes an entry that `by` told and has no budget for.
    pub(super) fn count_over_budget(&mut self, by: PublicKey) {
        if self.is_asking(&by) {
            self.n_in_vain += 1;
        }
    }

    /// Whether the last teller's budget didn't pay for all that it told. Another one has a budget of its own.
    pub(super) fn was_cut_short(&self) -> bool {
        self.n_in_vain > 0
    }

    /// Whether the rest of `by`'s answer is worth reading.
    pub(super) fn is_wanted(&self, by: &PublicKey) -> bool {
        let is_compared = self.anti_entropy.as_ref().is_some_and(|it| it.is_with(by));
        is_compared
            || self.is_asking(by) && self.n_in_vain < MAX_TOLD_IN_VAIN && !self.has_no_news()
    }

    fn has_no_news(&self) -> bool {
        !self.reads_all && self.n_without_news >= MAX_TOLD_WITHOUT_NEWS
    }

    /// Returns whether the peer's table is being fetched, or will be.
    pub(super) fn is_pending(&self, peer: &PublicKey) -> bool {
        self.is_asking(peer) || self.strangers.contains(peer)
    }

    fn is_asking(&self, peer: &PublicKey) -> bool {
        self.under_way.is_some_and(|(asked, _)| asked == *peer)
    }

    /// Notes that the peer announces itself as our nodes do: it has a table after all.
    pub(super) fn announced(&mut self, peer: &PublicKey) {
        self.no_sources.remove(peer);
    }

    /// Notes the end of a sync. After a failure another neighbour may do better.
    ///
    /// A joiner's first neighbour may be as young as the joiner, so the others are asked as well,
    /// until one of them has nothing to tell that isn't in our table of `table_size`.
    ///
    /// Returns whom the peer doesn't list, if its whole table was compared with ours.
    fn ended(
        &mut self,
        peer: PublicKey,
        end: SyncEnd,
        table_size: usize,
        now: Now,
    ) -> Option<BTreeSet<PublicKey>> {
        let is_whole = end == SyncEnd::Complete;
        let compared = self.anti_entropy.as_mut().and_then(|it| it.ended(&peer, is_whole));
        if self.is_asking(&peer) {
            self.note_end(peer, end, table_size, now);
        }
        compared
    }

    fn note_end(&mut self, peer: PublicKey, end: SyncEnd, table_size: usize, now: Now) {
        self.under_way = None;
        match end {
            SyncEnd::Complete => {
                self.failures_in_a_row = 0;
                let is_all = self.n_told >= table_size.max(SMALL_TABLE) || self.has_no_news();
                if !self.taught && is_all {
                    self.strangers.clear();
                }
                self.reads_all = false;
            }
            SyncEnd::Failed => {
                self.failures_in_a_row += 1;
                self.wanted = true;
            }
            // It cost nothing, and will cost nothing again: the next one can be asked at once.
            SyncEnd::NoSource => {
                self.remember_no_source(peer, now);
                self.gap_since = None;
                self.wanted = true;
            }
        }
    }

    fn remember_no_source(&mut self, peer: PublicKey, now: Now) {
        self.no_sources.retain(|_, until| now.mono < *until);
        make_room(&mut self.no_sources, MAX_NO_SOURCES, &peer, |until| *until);
        self.no_sources.insert(peer, now.mono + NO_SOURCE_FOR);
    }

    /// When there is something to do.
    pub(super) fn due(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> Option<Duration> {
        let comparison = self.anti_entropy.as_ref().and_then(AntiEntropy::due);
        [self.sync_due(neighbours, table), comparison].into_iter().flatten().min()
    }

    /// When the next sync may start, if one is wanted and somebody can be asked.
    fn sync_due(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> Option<Duration> {
        let is_wanted = self.wanted && self.has_source(neighbours, table);
        if !is_wanted && !self.strangers.iter().any(|peer| self.is_source(peer)) {
            return None;
        }
        let free = self.under_way.map_or(Duration::ZERO, |(_, since)| since + LOST_AFTER);
        let has_gap = !self.is_hurried || self.strangers.is_empty();
        let after_gap =
            self.gap_since.filter(|_| has_gap).map_or(Duration::ZERO, |at| at + self.current_gap());
        Some(free.max(after_gap))
    }

    /// Whom to ask now. Notes that it is asked. `spread` within 0..1 keeps nodes that started together out of step.
    fn start(
        &mut self,
        neighbours: &BTreeSet<PublicKey>,
        table: &Table,
        spread: f64,
        now: Now,
    ) -> Option<PublicKey> {
        let compares = self.anti_entropy.as_mut().is_some_and(|it| it.is_wanted(now.mono));
        self.wanted |= compares;
        self.no_sources.retain(|_, until| now.mono < *until);
        if self.sync_due(neighbours, table).is_none_or(|due| now.mono < due) {
            return None;
        }
        let stranger = self.strangers.iter().find(|peer| self.is_source(peer)).copied();
        let peer = stranger
            .or_else(|| self.next_neighbour(neighbours))
            .or_else(|| self.next_known(neighbours, table))?;
        self.strangers.remove(&peer);
        if self.under_way.is_some() {
            self.failures_in_a_row += 1;
        }
        (self.wanted, self.is_hurried) = (false, false);
        self.reads_all |= self.n_in_vain > 0;
        (self.n_told, self.taught, self.n_in_vain) = (0, false, 0);
        self.n_without_news = 0;
        self.under_way = Some((peer, now.mono));
        self.last = Some(peer);
        self.gap_since = Some(now.mono);
        // A newcomer lists nothing yet, which says nothing against the peers of this table.
        let compares = compares && stranger.is_none();
        if let Some(anti_entropy) = self.anti_entropy.as_mut().filter(|_| compares) {
            let listed = table.iter().map(|entry| entry.node_id());
            anti_entropy.start(peer, listed, spread, now.mono);
        }
        Some(peer)
    }

    fn is_source(&self, peer: &PublicKey) -> bool {
        !self.no_sources.contains_key(peer)
    }

    /// Whoever has no neighbour waits for one: the first that comes is asked in any case.
    fn has_source(&self, neighbours: &BTreeSet<PublicKey>, table: &Table) -> bool {
        let has_neighbour = neighbours.iter().any(|peer| self.is_source(peer));
        let knows_another = || table.iter().any(|entry| self.is_source(&entry.node_id()));
        has_neighbour || (!neighbours.is_empty() && knows_another())
    }

    /// Each sync takes the next neighbour, so that one bad neighbour costs one turn.
    fn next_neighbour(&self, neighbours: &BTreeSet<PublicKey>) -> Option<PublicKey> {
        let after_last = self.last.map_or(Unbounded, Excluded);
        let later = neighbours.range((after_last, Unbounded));
        later.chain(neighbours).find(|peer| self.is_source(peer)).copied()
    }

    /// Of those in the table the one that was heard last, if it isn't the one that we asked last.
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
