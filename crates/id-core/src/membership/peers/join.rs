//! This node's own isolations and first tables, which are evidence about all its peers.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Evidence, Peers, RecordState, wait::DISPUTED_REUNION_TIME};
use crate::{
    failure_detector::{FailureDetector, FailureTimeout},
    membership::{Moment, Now, Outbox, Table},
};

/// How often an isolated node checks for further silent peers.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long an isolated node shows a peer as reachable after its response to a dial. Origin: such a
/// node dials its peers at least every 30 s.
const RESPONSE_VALID_FOR: Duration = Duration::from_secs(60);

/// How far this node has joined.
#[derive(Debug, Default)]
pub(super) struct Join {
    /// While isolated: since when, and when to check for unreachable peers next.
    isolated: Option<(Duration, Duration)>,
    /// Whether a neighbour's table was read since the last isolation.
    has_synced: bool,
    /// Whether a neighbour's table was read since the node started.
    has_ever_synced: bool,
    /// Whether the join still waits for other bootstrap candidates, because the first table may
    /// cover only one partition.
    is_pending: bool,
}

impl Peers {
    pub(in crate::membership) fn has_synced(&self) -> bool {
        self.join.has_synced
    }

    pub(in crate::membership) fn has_ever_synced(&self) -> bool {
        self.join.has_ever_synced
    }

    /// Returns whether a table has arrived, and no other is needed to complete the join.
    pub(in crate::membership) fn has_joined(&self) -> bool {
        self.join.has_synced && !self.join.is_pending
    }

    /// Returns whether the node has never had a peer in this private network. Its saved peers, if
    /// any, are then those that its sponsor has listed.
    pub(in crate::membership) fn is_first_run(&self) -> bool {
        let n_known = self.count(|it| it.is_departed() || it == RecordState::Undecided);
        self.is_private && n_known == 0 && !self.join.has_ever_synced
    }

    /// Returns the number of peers of the last run about which there is no evidence yet.
    pub(in crate::membership) fn n_undecided(&self) -> usize {
        self.count(|it| it == RecordState::Undecided)
    }

    /// Records whether the join still waits for candidates. Returns whether that has changed.
    pub(in crate::membership) fn set_join_pending(&mut self, is_pending: bool) -> bool {
        std::mem::replace(&mut self.join.is_pending, is_pending) != is_pending
    }

    /// Returns when [`Self::on_isolated`] next has work to do.
    pub(in crate::membership) fn isolation_due(&self) -> Option<Duration> {
        self.join.isolated.map(|(_, check_at)| check_at)
    }

    /// Records that the node is isolated, and marks silent peers as out of reach when that is due.
    /// The delay is the suspicion timeout that would apply if all peers were suspected at once.
    pub(in crate::membership) fn on_isolated(
        &mut self,
        table: &Table,
        detector: &FailureDetector,
        now: Now,
        out: &mut Outbox,
    ) {
        let (health, n_peers) = (detector.health(), table.len().max(self.n_undecided()));
        let grace = |timeout: FailureTimeout| {
            timeout.refutation().mul_f64(health.slowdown()) + timeout.for_many(n_peers, n_peers)
        };
        let first = || (now.mono, now.mono + grace(detector.timeout()));
        let (since, check_at) = self.join.isolated.get_or_insert_with(first);
        *check_at = health.held_until().max(*check_at);
        if now.mono < *check_at {
            return;
        }
        let since = *since;
        (*check_at, self.join.has_synced) = (now.mono + RECHECK_INTERVAL, false);
        let may_be_silent_for = RESPONSE_VALID_FOR.min(now.mono - since);
        let isolation = Evidence::Isolation(Moment::before(now.mono, may_be_silent_for));
        for peer in self.ids(|it| it == RecordState::Undecided) {
            self.depart(&peer, None, isolation.clone(), now, out);
            self.retain(&peer, now.mono);
        }
        for entry in table.iter() {
            let (peer, silent_for) = (entry.node_id(), entry.heard.age(now.mono));
            // A failed dial cancels the peer's earlier response, as after a revocation of this node.
            let has_failed = entry.last_dial.is_some_and(|dial| {
                dial.end.result().is_err() && dial.at.age(now.mono) < silent_for
            });
            let is_due =
                entry.timeout() <= detector.timeout() || now.mono >= since + grace(entry.timeout());
            if (silent_for >= may_be_silent_for || has_failed)
                && !self.is_out_of_reach(&peer)
                && is_due
            {
                self.depart(&peer, Some(entry), isolation.clone(), now, out);
            }
        }
    }

    /// Ends the isolation. Returns whether there was one.
    pub(in crate::membership) fn end_isolation(&mut self, now: Duration) -> bool {
        if self.join.isolated.take().is_none() {
            return false;
        }
        let mut unheard =
            self.ids(|it| matches!(it, RecordState::OutOfReach | RecordState::Unheard));
        // The peers of the last run are awaited only soon after the start.
        if now < DISPUTED_REUNION_TIME {
            unheard.extend(self.ids(|it| it == RecordState::Undecided));
        }
        unheard.iter().for_each(|peer| self.apply(peer, Evidence::Reconnection, now));
        true
    }

    /// Records that a neighbour's table was read. Returns whether it is the first since isolation.
    pub(in crate::membership) fn on_synced(&mut self, now: Duration) -> bool {
        self.join.has_ever_synced = true;
        if std::mem::replace(&mut self.join.has_synced, true) {
            return false;
        }
        for peer in self.ids(|it| matches!(it, RecordState::Undecided | RecordState::Unheard)) {
            self.apply(&peer, Evidence::Omission, now);
            let is_replaced =
                self.last_entry(&peer).is_some_and(|it| self.newcomers.has_namesake(it));
            self.apply(
                &peer,
                if is_replaced { Evidence::Successor } else { Evidence::PossibleLeave },
                now,
            );
            self.retain(&peer, now);
        }
        true
    }

    /// Records that a neighbour lists the peer. Returns `true` if this node awaits the peer, and
    /// now waits longer.
    pub(in crate::membership) fn on_mention(&mut self, peer: &PublicKey, now: Duration) -> bool {
        self.move_wait(peer, Evidence::Mention, now)
    }

    /// Applies evidence to a peer that has a wait. Returns whether the wait has changed.
    pub(super) fn move_wait(
        &mut self,
        peer: &PublicKey,
        evidence: Evidence,
        now: Duration,
    ) -> bool {
        let wait = |this: &Self| this.get(peer).and_then(|it| it.wait());
        let Some(before) = wait(self) else { return false };
        self.apply(peer, evidence, now);
        wait(self) != Some(before)
    }
}
