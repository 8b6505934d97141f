//! Challenges: a peer in doubt must prove that it is alive.
//!
//! A peer is in doubt if it is suspected, if it has no [live watcher](super::watch_graph), or if a
//! neighbour's table disagrees about it. A newer announcement ends a challenge at any stage, unless
//! it may have been sent before the peer was suspected. A peer that answers only the dial is alive
//! outside the overlay, and becomes a neighbour.
//!
//! | stage | action | next | after |
//! |---|---|---|---|
//! | `Turn` | waits for this node's turn and for [`INITIAL_RECALL_RATE`], then broadcasts a recall, or dials the peer if it is a suspect | `Dial` after a recall, `Accuse` after a dial | [`STAGE_STEPS`] |
//! | `Recall` | broadcasts a recall, unless another node just has | `Dial` | the same |
//! | `Dial` | dials the peer, unless it is a responsive neighbour | `Accuse` | the same |
//! | `Dial`, if the peer is not in the table | nothing | the end | [`REMOVED_STAGES`] times that |
//! | `Accuse` | acquits a responsive neighbour, and otherwise suspects the peer | `Recall` | [`RETRY_STAGES`] times that |
//! | `Accuse`, if this node is unhealthy | nothing | `Dial` | [`STAGE_STEPS`] |

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{IdPrefix, NetworkTag, iroh_base::PublicKey};

use super::{links::RECOVERY_STEPS, watch_graph::WatchGraph};
use crate::core::{
    Bucket, Rate,
    membership::{
        Budget, DialReason, Entry, Membership, Moment, Now, Release, announce::jitter,
        table::tombstones::MAX_DEPARTED,
    },
};

/// The time that a peer has to respond to a recall or a dial, in steps. Origin: a ping may stay
/// unanswered for the same time.
pub(in crate::core::membership) const STAGE_STEPS: u32 = 2;

/// The time, in stages, for which a recalled peer that is not in the table is not recalled again.
const REMOVED_STAGES: u32 = 4;
/// The time, in stages, from suspecting a peer to challenging it again if it is still listed.
const RETRY_STAGES: u32 = 5;
/// The stages of a whole challenge.
const N_STAGES: u32 = 3;

/// The rate limit that the recalls and dials of all challenges share. Origin: a thousand peers are
/// then recalled in 20 s.
const RATE: Rate = Rate { burst: 16, gap: Duration::from_millis(20) };

/// The initial rate at which a node of a large network recalls unsuspected peers. Each unanswered
/// recall allows another burst. Without this limit, a gap in one node's table would make every peer
/// announce itself. Origin: the growth follows TCP's slow start, and reaches [`RATE`] within two
/// stages.
const INITIAL_RECALL_RATE: Rate = Rate { burst: 8, gap: Duration::from_secs(1) };
/// The pause between two scans for unwatched peers, per entry in the table. Origin: scans then take
/// under 1 % of a core.
const SCAN_GAP_PER_ENTRY: Duration = Duration::from_micros(100);
/// The pause between two passes over the open challenges grows by the gap of [`RATE`] for this many
/// challenges. Origin: a guess; with thousands of challenges, a pass for every token would take
/// most of a node's processor time.
const CHALLENGES_PER_PASS_GAP: u32 = 256;

/// The next action of a challenge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core::membership) enum Stage {
    /// Wait for this node's turn, which each scan recomputes, and then recall.
    Turn,
    Recall,
    Dial,
    Accuse,
}

#[derive(Debug)]
struct Challenge {
    stage: Stage,
    due: Duration,
    since: Duration,
    /// The sequence number of the announcement about which tables disagree. If there is none, the
    /// challenge ends as soon as the peer has a live watcher.
    disputed: Option<u64>,
    /// How often the peer has responded but stayed unwatched, as when its only watcher is a denied
    /// node. Each such response doubles the wait before the next challenge.
    n_responses: u32,
    /// Until when this node sends no recall, because another node has just sent one.
    recalled_until: Duration,
    /// The sequence number of the announcement that a neighbour has recalled. It becomes `disputed`
    /// if the peer gains a watcher while that recall is pending, since the watcher may have removed
    /// the peer.
    recalled: Option<u64>,
    /// For a peer that this node has removed: the node that still lists it, whose budget is charged
    /// for the recall.
    payer: Option<PublicKey>,
}

impl Challenge {
    fn new(stage: Stage, due: Duration, since: Duration, disputed: Option<u64>) -> Self {
        let (recalled_until, recalled, payer) = (Duration::ZERO, None, None);
        Self { stage, due, since, disputed, n_responses: 0, recalled_until, recalled, payer }
    }
}

#[derive(Debug, Default)]
pub(in crate::core::membership) struct Challenges {
    open: BTreeMap<PublicKey, Challenge>,
    budget: Bucket,
    first_recalls: Bucket,
    /// The number of recalls beyond the initial rate that unanswered recalls have allowed.
    n_extra_recalls: u32,
    /// No challenge is due before this time.
    next: Option<Duration>,
    /// The earliest time to read all challenges again.
    pass_at: Duration,
    /// When a scan is wanted, if anything has changed since the last one.
    scan_wanted: Option<Duration>,
    /// The earliest time of the next scan.
    scan_at: Duration,
    /// The time of the last mass failure. Peers of releases that name no watchers are challenged
    /// unless they have been heard since then.
    pub(in crate::core::membership) mass_failure: Option<Moment>,
}

impl Challenges {
    /// Records that the table or the neighbours have changed.
    pub(in crate::core::membership) fn on_change(&mut self) {
        self.scan_by(Duration::ZERO);
    }

    /// Requests a scan by `at`.
    pub(in crate::core::membership) fn scan_by(&mut self, at: Duration) {
        self.scan_wanted = Some(self.scan_wanted.map_or(at, |wanted| wanted.min(at)));
    }

    fn scan_due(&self) -> Option<Duration> {
        self.scan_wanted.map(|at| at.max(self.scan_at))
    }

    /// Returns since when the peer is in doubt.
    pub(in crate::core::membership) fn since(&self, peer: &PublicKey) -> Option<Duration> {
        self.open.get(peer).map(|challenge| challenge.since)
    }

    pub(in crate::core::membership) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns whether a recall of the peer is unanswered.
    pub(in crate::core::membership) fn awaits(&self, peer: &PublicKey) -> bool {
        self.open.get(peer).is_some_and(|it| matches!(it.stage, Stage::Dial | Stage::Accuse))
    }

    /// Opens a challenge about the peer's announcement `seq`, which starts with `stage` at `due`.
    /// Does nothing if an announcement of the peer is already disputed.
    pub(in crate::core::membership) fn dispute(
        &mut self,
        peer: PublicKey,
        seq: u64,
        stage: Stage,
        due: Duration,
    ) {
        let is_new = self.open.get(&peer).is_none_or(|it| it.disputed.is_none());
        if is_new && self.open.len() < MAX_DEPARTED {
            let since = self.since(&peer).unwrap_or(due);
            self.open.insert(peer, Challenge::new(stage, due, since, Some(seq)));
            self.next = Some(Duration::ZERO);
        }
    }

    /// Challenges a peer that this node has removed, but `by` still lists. Such challenges leave
    /// half of the slots free for peers in the table.
    pub(in crate::core::membership) fn dispute_removal(
        &mut self,
        peer: PublicKey,
        seq: u64,
        by: PublicKey,
        now: Duration,
    ) {
        if !self.open.contains_key(&peer) && self.open.len() < MAX_DEPARTED / 2 {
            self.dispute(peer, seq, Stage::Recall, now);
            self.open.entry(peer).and_modify(|it| it.payer = Some(by));
        }
    }

    /// Returns the node that has paid for the pending recall of a removed peer.
    pub(in crate::core::membership) fn payer(&self, peer: &PublicKey) -> Option<PublicKey> {
        self.open.get(peer).filter(|it| it.stage != Stage::Recall)?.payer
    }

    /// Disputes the announcements of `entries`, starting with a recall.
    pub(in crate::core::membership) fn recall<'a>(
        &mut self,
        entries: impl Iterator<Item = &'a Arc<Entry>>,
        now: Now,
    ) {
        for entry in entries {
            self.dispute(entry.node_id(), entry.announcement.seq, Stage::Recall, now.mono);
        }
    }

    /// Records that another node has recalled the peer, which has `until` this time to respond.
    pub(in crate::core::membership) fn on_recall(
        &mut self,
        peer: PublicKey,
        disputed: Option<u64>,
        until: Duration,
    ) {
        if let Some(it) = self.open.get_mut(&peer) {
            (it.recalled, it.recalled_until) = (disputed.or(it.recalled), until);
        }
    }

    fn take_recall(&mut self, now: Duration) -> bool {
        self.first_recalls.take(INITIAL_RECALL_RATE, now)
            || self.n_extra_recalls.checked_sub(1).map(|n| self.n_extra_recalls = n).is_some()
    }

    /// Records a sign of life. The next scan decides whether the peer stays in doubt.
    pub(in crate::core::membership) fn on_response(&mut self, peer: &PublicKey, now: Duration) {
        if let Some(old) = self.open.remove(peer).filter(|it| it.disputed.is_none()) {
            let (n_responses, recalled_until) = (old.n_responses + 1, old.recalled_until);
            let new = Challenge::new(Stage::Turn, Duration::MAX, now, None);
            self.open.insert(*peer, Challenge { n_responses, recalled_until, ..new });
        }
    }

    pub(in crate::core::membership) fn on_removed(&mut self, peer: &PublicKey) {
        self.open.remove(peer);
        self.on_change();
    }

    pub(in crate::core::membership) fn clear(&mut self) {
        self.open.clear();
        self.on_change();
    }

    fn next_pass(&self) -> Option<Duration> {
        self.next.map(|next| next.max(self.pass_at))
    }

    pub(in crate::core::membership) fn due(&self) -> Option<Duration> {
        self.next_pass().into_iter().chain(self.scan_due()).min()
    }
}

impl Membership {
    /// Follows a challenge that a neighbour has just begun with a recall.
    ///
    /// The doubt is dated from now. With a later date, that neighbour's suspicion would come early
    /// enough to look like the report of a witness, a node that saw the peer's link fail. After a
    /// recent mass failure the later date is kept, because this node has probably missed the
    /// witnesses' reports. That exception is limited to large networks, since any two crashes are a
    /// mass failure in a small one.
    pub(in crate::core::membership) fn follow_challenge(
        &mut self,
        peer: PublicKey,
        seq: u64,
        now: Now,
    ) {
        self.await_response(peer, seq, Stage::Dial, now);
        let is_recent = |at: Moment| at.age(now.mono) < self.step_of(&peer) * RECOVERY_STEPS;
        if !(self.is_large() && self.challenges.mass_failure.is_some_and(is_recent)) {
            self.challenges.open.entry(peer).and_modify(|it| it.since = now.mono);
        }
    }

    /// Scans the table if it has changed, and advances the challenges that are due.
    pub(in crate::core::membership) fn run_challenges(&mut self, now: Now) {
        if now.mono < self.detector.health().overloaded_until() {
            return;
        }
        if self.challenges.scan_due().is_some_and(|due| now.mono >= due) {
            let gap = SCAN_GAP_PER_ENTRY * self.table.len() as u32;
            let gap = gap.max(self.detector.timeout().poll_interval());
            self.challenges.scan_at = now.mono + gap.mul_f64(self.detector.health().load());
            self.scan(now);
            (self.challenges.scan_wanted, self.challenges.next) = (None, Some(now.mono));
        }
        if self.challenges.next_pass().is_none_or(|next| now.mono < next) {
            return;
        }
        let due = self.challenges.open.iter().filter(|(_, it)| now.mono >= it.due);
        // Peers in the table go first, since a neighbour can cause any number of challenges of
        // other peers.
        let mut due: Vec<_> =
            due.map(|(peer, it)| (!self.table.contains(peer), it.due, *peer)).collect();
        due.sort();
        for (.., peer) in due {
            if self.challenges.budget.has(RATE, now.mono) {
                self.advance(peer, now);
            }
        }
        let Challenges { open, budget, next, pass_at, scan_at, .. } = &mut self.challenges;
        let token_at = now.mono + budget.next_in(RATE, now.mono);
        *next = open.values().map(|it| it.due.max(token_at)).min();
        *pass_at =
            now.mono + RATE.gap * RATE.burst.min(open.len() as u32 / CHALLENGES_PER_PASS_GAP);
        if *scan_at <= now.mono {
            *scan_at = now.mono + RATE.gap;
        }
    }

    /// Renews this node's watchers, and finds the peers that have none.
    fn scan(&mut self, now: Now) {
        let (me, prefix) = (IdPrefix::from(&self.me), |it: &Entry| IdPrefix::from(&it.node_id()));
        let alive = self.peers.reachable(&self.table);
        let alive: Vec<_> =
            alive.filter(|it| !self.suspicions.is_suspect(&it.node_id())).cloned().collect();
        let copies =
            self.topics.iter().filter(|it| !it.is_removed).flat_map(|it| it.copies.values());
        let is_alive =
            |it: &&Arc<Entry>| alive.binary_search_by_key(&it.node_id(), |it| it.node_id()).is_ok();
        let links = alive.iter().chain(copies.filter(is_alive));
        let links: Vec<_> = links.map(|it| (prefix(it), it.watchers.unwrap_or_default())).collect();
        let mut graph = WatchGraph::new(me, &links);
        for tag in self.topics.iter().map(|it| it.tag).collect::<Vec<_>>() {
            self.name_watchers(tag, &graph, now);
        }
        let is_abandoned = self.abandoned_topics(now.mono);

        // With a partial table, live peers would look unwatched. An observer does not challenge
        // them either, since its recalls reach no peer.
        let can_judge = self.config.verify_gap.is_some()
            && self.peers.has_synced()
            && !self.syncs.is_partial()
            && !self.table.is_full()
            && !self.is_resuming();
        for entry in &alive {
            let is_exempt = match entry.release {
                Release::Announcing => true,
                Release::Refuting => Some(entry.heard) >= self.challenges.mass_failure,
                Release::Watching => false,
            };
            if !can_judge || is_exempt || self.neighbours.is_heard(&entry.node_id()) {
                graph.link(me, prefix(entry));
            }
        }
        let challengers = alive
            .iter()
            .filter(|it| it.release == Release::Watching && graph.is_connected(prefix(it)));
        let ring: Vec<_> = challengers.map(|entry| entry.node_id()).collect();
        let mut turns = BTreeMap::new();
        for entry in self.table.iter() {
            let peer = entry.node_id();
            let is_watched = graph.is_connected(prefix(entry))
                && (!is_abandoned(entry.tag()) || self.neighbours.is_heard(&peer));
            if self.suspicions.is_suspect(&peer) || !is_watched && can_judge {
                turns.insert(peer, self.steps_until_turn(entry, &ring));
            } else if entry.names(&self.me) && !self.neighbours.contains(&peer) && can_judge {
                // The peer names this node as its watcher but is not a neighbour, and other nodes
                // rely on that name. A live peer announces other watchers within this time.
                turns.insert(peer, 5 * STAGE_STEPS);
            }
        }
        self.schedule_turns(turns, now.mono);
    }

    /// Returns the number of steps until this node challenges a peer. The first round consists of
    /// the peer's accusers and the three nodes that follow it on the `ring` of ids. Each further
    /// round has four times as many nodes.
    fn steps_until_turn(&self, entry: &Entry, ring: &[PublicKey]) -> u32 {
        let peer = entry.node_id();
        let [from, to] = [peer, self.me].map(|id| ring.partition_point(|it| *it < id));
        let rank = if peer < self.me { to - from } else { to + ring.len() - from };
        // Behind NAT, few nodes can dial the peer. A node that has verified it, or has it
        // configured, probably can.
        let can_dial = self.configured.contains(&peer) || entry.verified.is_some();
        let is_first = self.peers.is_out_of_reach(&peer)
            || self.suspicions.is_by(&self.me, &peer)
            || can_dial && !self.suspicions.is_suspect(&peer);
        // The first round usually confirms a witnessed suspicion, so later rounds wait longer.
        // Otherwise the peer may only lack a link, and all rounds may be needed to find a node that
        // can dial it.
        let n_stages = if self.suspicions.witnessed_at(&peer).is_some() { 2 } else { 1 };
        1 + if is_first { 0 } else { (rank + 1).ilog(4) * n_stages * STAGE_STEPS }
    }

    fn schedule_turns(&mut self, turns: BTreeMap<PublicKey, u32>, now: Duration) {
        self.challenges.open.retain(|peer, it| {
            let is_in_doubt = it.disputed.is_some() || turns.contains_key(peer);
            if !is_in_doubt && now < it.recalled_until {
                *it = Challenge::new(Stage::Recall, it.recalled_until, now, it.recalled);
            }
            is_in_doubt || it.disputed.is_some()
        });
        self.challenges.n_extra_recalls = self.challenges.n_extra_recalls.min(turns.len() as u32);
        for (peer, n_steps) in turns.into_iter().take(MAX_DEPARTED) {
            let (step, suspected_at) = (self.step_of(&peer), self.suspicions.witnessed_at(&peer));
            let new = Challenge::new(Stage::Turn, now, now, None);
            let challenge = self.challenges.open.entry(peer).or_insert(new);
            if challenge.stage == Stage::Turn {
                let backoff = step * ((1 << challenge.n_responses.min(16)) - 1);
                challenge.due = suspected_at.unwrap_or(challenge.since + backoff) + step * n_steps;
            }
        }
    }

    /// Chooses the watchers for the next announcement in a topic. Announces at once if they at
    /// least double this node's component of the watch graph, and soon if a named watcher is alive
    /// but no longer a responsive neighbour.
    fn name_watchers(&mut self, tag: NetworkTag, graph: &WatchGraph, now: Now) {
        let named = self.announcer.named(tag).unwrap_or_default();
        let mut heard: Vec<_> = self.heard_in(tag).collect();
        let is_entering = self.announcer.is_entering(tag);
        if let Some(forwarder) = self.announcer.forwarder()
            && heard.iter().filter(|it| **it != forwarder && self.table.contains(it)).count() > 1
        {
            heard.retain(|peer| *peer != forwarder);
            self.announcer.stop_waiting(now.mono);
        }
        heard.sort_by_cached_key(|peer| {
            let adds_link = self.table.get(peer).map(|entry| !entry.names(&self.me));
            // The graph stays connected if all nodes keep their watchers in a new topic.
            let is_kept = is_entering && self.announcer.has_named(peer);
            (is_kept, adds_link, jitter::bits(peer) ^ jitter::bits(&self.me))
        });
        let heard: Vec<_> = heard.iter().map(IdPrefix::from).collect();
        let best = graph.choose(&heard);
        self.announcer.set_watchers(tag, best);
        if self.is_resuming() || is_entering || heard.is_empty() || !self.is_accepted(tag) {
            return;
        }
        if graph.reach(best) >= 2 * graph.reach(named) {
            self.announcer.refute(now);
        } else if named.iter().any(|it| graph.contains(it) && !heard.contains(&it)) {
            self.announcer.announce_by(now.mono + self.detector.timeout().step() * 2 * STAGE_STEPS);
        }
    }

    /// Performs the due stage of a challenge, and schedules the next.
    fn advance(&mut self, peer: PublicKey, now: Now) {
        let Some(&Challenge { stage, disputed, since, recalled_until, payer, .. }) =
            self.challenges.open.get(&peer)
        else {
            return;
        };
        if let Some(payer) = payer.filter(|_| stage == Stage::Recall) {
            if !self.budgets.has(&payer, Budget::Return, now.mono) {
                self.challenges.open.remove(&peer);
                return;
            }
            self.budgets.charge(payer, Budget::Return, now.mono);
        }
        let entry = self.table.get(&peer).filter(|it| it.release >= Release::Refuting).cloned();
        let seq = entry.as_ref().map(|it| it.announcement.seq).or(disputed);
        let (is_heard, is_suspect) =
            (self.neighbours.is_heard(&peer), self.suspicions.is_suspect(&peer));
        let seeks_link = self.suspicions.witnessed_at(&peer).is_none()
            && now.mono < since + self.step_of(&peer) * N_STAGES * STAGE_STEPS;
        let (next, n_stages) = match (stage, entry, seq) {
            // A suspect needs no recall in its first stage, since the suspicion already makes it
            // announce itself.
            (Stage::Turn | Stage::Recall, _, Some(seq))
                if stage == Stage::Recall || !is_suspect =>
            {
                if now.mono < recalled_until {
                    (Stage::Dial, 1)
                } else if stage == Stage::Turn
                    && self.is_large()
                    && !self.challenges.take_recall(now.mono)
                {
                    (Stage::Turn, 1)
                } else {
                    self.challenges.budget.take(RATE, now.mono);
                    self.repeat_leave(&peer, seq);
                    self.announcer.recall(peer, &self.subjects(&peer, seq), now, &mut self.out);
                    (Stage::Dial, 1)
                }
            }
            (Stage::Dial, None, _) => (Stage::Accuse, REMOVED_STAGES),
            (_, None, _) => {
                self.challenges.open.remove(&peer);
                return;
            }
            (Stage::Turn, ..) if self.suspicions.is_confirmed(&peer) && !seeks_link => {
                (Stage::Turn, 1)
            }
            (Stage::Accuse, ..) if is_heard => return self.acquit(&peer, now),
            (Stage::Accuse, ..) if !self.may_accuse(now) => (Stage::Dial, 1),
            (Stage::Accuse, ..) => {
                if !self.suspicions.is_by(&self.me, &peer) {
                    self.suspect(peer, now);
                }
                self.suspicions.note_unreachable(&peer);
                (Stage::Recall, RETRY_STAGES)
            }
            (_, Some(entry), _) => {
                if !is_heard {
                    self.challenges.budget.take(RATE, now.mono);
                    self.challenges.n_extra_recalls =
                        self.challenges.n_extra_recalls.saturating_add(INITIAL_RECALL_RATE.burst);
                    self.queue_probe(&entry, DialReason::Challenged, now.mono);
                }
                (Stage::Accuse, 1)
            }
        };
        let due = now.mono + self.step_of(&peer) * STAGE_STEPS * n_stages;
        self.challenges.open.entry(peer).and_modify(|it| (it.stage, it.due) = (next, due));
    }
}
