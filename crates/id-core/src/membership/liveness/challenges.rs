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

mod scan;

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

pub(in crate::membership) use self::scan::Scope;
use super::{Decision, Liveness, RECOVERY_STEPS, Situation};
use crate::{
    Bucket, Rate,
    membership::{Budget, Moment, Participation, table::tombstones::MAX_DEPARTED},
};

/// The time that a peer has to respond to a recall or a dial, in steps. Origin: a ping may stay
/// unanswered for the same time.
pub(in crate::membership) const STAGE_STEPS: u32 = 2;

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
/// The pause between two passes over the open challenges grows by the gap of [`RATE`] for this many
/// challenges. Origin: a guess; with thousands of challenges, a pass for every token would take
/// most of a node's processor time.
const CHALLENGES_PER_PASS_GAP: u32 = 256;

/// The next action of a challenge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum Stage {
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
pub(super) struct Challenges {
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
    pub(super) mass_failure: Option<Moment>,
}

impl Challenges {
    /// Records that the table or the neighbours have changed.
    pub(super) fn on_change(&mut self) {
        self.scan_by(Duration::ZERO);
    }

    /// Requests a scan without the usual pause after the last one.
    pub(super) fn scan_at_once(&mut self) {
        (self.scan_wanted, self.scan_at) = (Some(Duration::ZERO), Duration::ZERO);
    }

    /// Requests a scan by `at`.
    pub(super) fn scan_by(&mut self, at: Duration) {
        self.scan_wanted = Some(self.scan_wanted.map_or(at, |wanted| wanted.min(at)));
    }

    fn scan_due(&self) -> Option<Duration> {
        self.scan_wanted.map(|at| at.max(self.scan_at))
    }

    /// Returns since when the peer is in doubt.
    pub(super) fn since(&self, peer: &PublicKey) -> Option<Duration> {
        self.open.get(peer).map(|challenge| challenge.since)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns whether this node has requested a new announcement from the peer, and still waits
    /// for it.
    pub(super) fn awaits(&self, peer: &PublicKey) -> bool {
        self.open.get(peer).is_some_and(|it| matches!(it.stage, Stage::Dial | Stage::Accuse))
    }

    /// Opens a challenge about the peer's announcement `seq`, which starts with `stage` at `due`.
    /// Does nothing if an announcement of the peer is already disputed.
    pub(super) fn dispute(&mut self, peer: PublicKey, seq: u64, stage: Stage, due: Duration) {
        let is_new = self.open.get(&peer).is_none_or(|it| it.disputed.is_none());
        if is_new && self.open.len() < MAX_DEPARTED {
            let since = self.since(&peer).unwrap_or(due);
            self.open.insert(peer, Challenge::new(stage, due, since, Some(seq)));
            self.next = Some(Duration::ZERO);
        }
    }

    /// Challenges a peer that this node has removed, but `by` still lists. Such challenges leave
    /// half of the slots free for peers in the table.
    pub(super) fn dispute_removal(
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
    pub(super) fn payer(&self, peer: &PublicKey) -> Option<PublicKey> {
        self.open.get(peer).filter(|it| it.stage != Stage::Recall)?.payer
    }

    /// Records that another node has recalled the peer, which has `until` this time to respond.
    pub(super) fn on_recall(&mut self, peer: PublicKey, disputed: Option<u64>, until: Duration) {
        if let Some(it) = self.open.get_mut(&peer) {
            (it.recalled, it.recalled_until) = (disputed.or(it.recalled), until);
        }
    }

    fn take_recall(&mut self, now: Duration) -> bool {
        self.first_recalls.take(INITIAL_RECALL_RATE, now)
            || self.n_extra_recalls.checked_sub(1).map(|n| self.n_extra_recalls = n).is_some()
    }

    /// Records a sign of life. The next scan decides whether the peer stays in doubt.
    pub(super) fn on_response(&mut self, peer: &PublicKey, now: Duration) {
        if let Some(old) = self.open.remove(peer).filter(|it| it.disputed.is_none()) {
            let (n_responses, recalled_until) = (old.n_responses + 1, old.recalled_until);
            let new = Challenge::new(Stage::Turn, Duration::MAX, now, None);
            self.open.insert(*peer, Challenge { n_responses, recalled_until, ..new });
        }
    }

    pub(super) fn on_removed(&mut self, peer: &PublicKey) {
        self.open.remove(peer);
        self.on_change();
    }

    pub(super) fn clear(&mut self) {
        self.open.clear();
        self.on_change();
    }

    /// Returns when the next open challenge advances to another stage.
    fn next_stage_due(&self) -> Option<Duration> {
        self.next.map(|next| next.max(self.pass_at))
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.next_stage_due().into_iter().chain(self.scan_due()).min()
    }
}

impl Liveness {
    /// Follows a challenge that a neighbour has just begun with a recall.
    ///
    /// The doubt is dated from now. With a later date, that neighbour's suspicion would come early
    /// enough to look like the report of a witness, a node that saw the peer's link fail. After a
    /// recent mass failure the later date is kept, because this node has probably missed the
    /// witnesses' reports. That exception is limited to large networks, since any two crashes are a
    /// mass failure in a small one.
    pub(super) fn follow_challenge(&mut self, peer: PublicKey, seq: u64, cx: &mut Situation<'_>) {
        self.await_response(peer, seq, Stage::Dial, cx.table, cx.now);
        let is_recent =
            |at: Moment| at.age(cx.now) < self.step_of(&peer, cx.table) * RECOVERY_STEPS;
        if !(cx.is_large && self.challenges.mass_failure.is_some_and(is_recent)) {
            self.challenges.open.entry(peer).and_modify(|it| it.since = cx.now);
        }
    }

    /// Advances the challenges that are due.
    pub(in crate::membership) fn run_challenges(&mut self, cx: &mut Situation<'_>) {
        if cx.now < self.health().overloaded_until() {
            return;
        }
        if self.challenges.next_stage_due().is_none_or(|next| cx.now < next) {
            return;
        }
        let due = self.challenges.open.iter().filter(|(_, it)| cx.now >= it.due);
        // Peers in the table go first, since a neighbour can cause any number of challenges of
        // other peers.
        let mut due: Vec<_> =
            due.map(|(peer, it)| (!cx.table.contains(peer), it.due, *peer)).collect();
        due.sort();
        for (.., peer) in due {
            if self.challenges.budget.has(RATE, cx.now) {
                self.advance(peer, cx);
            }
        }
        let Challenges { open, budget, next, pass_at, scan_at, .. } = &mut self.challenges;
        let token_at = cx.now + budget.next_in(RATE, cx.now);
        *next = open.values().map(|it| it.due.max(token_at)).min();
        *pass_at = cx.now + RATE.gap * RATE.burst.min(open.len() as u32 / CHALLENGES_PER_PASS_GAP);
        if *scan_at <= cx.now {
            *scan_at = cx.now + RATE.gap;
        }
    }

    /// Performs the due stage of a challenge, and schedules the next.
    fn advance(&mut self, peer: PublicKey, cx: &mut Situation<'_>) {
        let Some(&Challenge { stage, disputed, since, recalled_until, payer, .. }) =
            self.challenges.open.get(&peer)
        else {
            return;
        };
        if let Some(payer) = payer.filter(|_| stage == Stage::Recall) {
            if !cx.budgets.has(&payer, Budget::Return, cx.now) {
                self.challenges.open.remove(&peer);
                return;
            }
            cx.budgets.charge(payer, Budget::Return, cx.now);
        }
        let entry = cx.table.get(&peer).filter(|it| it.participation >= Participation::Refuting);
        let seq = entry.map(|it| it.announcement.seq).or(disputed);
        let (is_heard, is_suspect) =
            (cx.neighbours.is_heard(&peer), self.suspicions.is_suspect(&peer));
        let seeks_link = self.suspicions.witnessed_at(&peer).is_none()
            && cx.now < since + self.step_of(&peer, cx.table) * N_STAGES * STAGE_STEPS;
        let (next, n_stages) = match (stage, entry, seq) {
            // A suspect needs no recall in its first stage, since the suspicion already makes it
            // announce itself.
            (Stage::Turn | Stage::Recall, _, Some(seq))
                if stage == Stage::Recall || !is_suspect =>
            {
                if cx.now < recalled_until {
                    (Stage::Dial, 1)
                } else if stage == Stage::Turn
                    && cx.is_large
                    && !self.challenges.take_recall(cx.now)
                {
                    (Stage::Turn, 1)
                } else {
                    self.challenges.budget.take(RATE, cx.now);
                    cx.decisions.push(Decision::Recall { peer, seq });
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
            (Stage::Accuse, ..) if is_heard => return self.acquit(peer, cx),
            (Stage::Accuse, ..) if !self.may_accuse(cx) => (Stage::Dial, 1),
            (Stage::Accuse, ..) => {
                if !self.suspicions.is_by(&self.me, &peer) {
                    self.accuse(peer, cx);
                }
                self.suspicions.note_unreachable(&peer);
                (Stage::Recall, RETRY_STAGES)
            }
            (_, Some(_), _) => {
                if !is_heard {
                    self.challenges.budget.take(RATE, cx.now);
                    self.challenges.n_extra_recalls =
                        self.challenges.n_extra_recalls.saturating_add(INITIAL_RECALL_RATE.burst);
                    cx.decisions.push(Decision::Dial(peer));
                }
                (Stage::Accuse, 1)
            }
        };
        let due = cx.now + self.step_of(&peer, cx.table) * STAGE_STEPS * n_stages;
        self.challenges.open.entry(peer).and_modify(|it| (it.stage, it.due) = (next, due));
    }
}
