//! Measures how well a history is served, for the [scorecard](super::super::scorecard).

use std::time::Duration;

use super::{Checker, OPERATOR};
use crate::simulation::{Id, histories::cluster::TICK};

/// How long a peer must have been reachable for an event about its failure to count as false.
const FALSE_AFTER: Duration = Duration::from_secs(10);

/// The sums over all hosts of a history. Less is better.
#[derive(Debug, Default, Clone, Copy)]
pub(in crate::simulation::histories) struct Totals {
    /// The time for which a member that can reach another one refuses a reader.
    refusal: Duration,
    /// The time for which a member lacks one that it can reach, or lists a dead or revoked host.
    wrong_lists: Duration,
    /// The reports of a reachable member as suspect, lost or left.
    false_events: u32,
    /// The time for which a revoked host lists a member that has applied the revocation.
    overheard: Duration,
    bytes: u64,
}

impl Totals {
    pub(in crate::simulation::histories) const NAMES: [&str; 5] =
        ["refusal_secs", "wrong_list_secs", "false_events", "overheard_secs", "kilobytes"];

    /// Returns the values in the order of [`Self::NAMES`].
    pub(in crate::simulation::histories) fn values(self) -> [f64; 5] {
        let [refusal, wrong_lists, overheard] =
            [self.refusal, self.wrong_lists, self.overheard].map(|it| it.as_secs_f64());
        [refusal, wrong_lists, self.false_events.into(), overheard, self.bytes as f64 / 1000.0]
    }
}

#[derive(Default)]
pub(super) struct Score {
    totals: Totals,
    /// For each host, the hosts that it can reach now.
    components: Vec<Vec<bool>>,
}

impl Checker<'_> {
    pub(super) fn totals(&self) -> Totals {
        let totals = self.score.as_ref().map(|it| it.totals).unwrap_or_default();
        Totals { bytes: self.cluster.network.counts.bytes, ..totals }
    }

    pub(super) fn update_components(&mut self) {
        let Some(mut score) = self.score.take() else { return };
        let components =
            (0..self.pairs.len()).map(|id| self.reachable_from(vec![id], Duration::ZERO));
        score.components = components.collect();
        self.score = Some(score);
    }

    /// Records that `id` has reported the failure of `of`.
    pub(super) fn score_alarm(&mut self, id: Id, of: Id) {
        let is_false = self.score.is_some() && self.reachable_from(vec![id], FALSE_AFTER)[of];
        self.score.iter_mut().for_each(|it| it.totals.false_events += u32::from(is_false));
    }

    pub(super) fn score_tick(&mut self) {
        let Some(mut score) = self.score.take() else { return };
        let (n, totals) = (self.pairs.len(), &mut score.totals);
        let is_revoked: Vec<_> = (0..n).map(|id| self.is_revoked(id, OPERATOR)).collect();
        for id in (0..n).filter(|id| self.awake_since[*id].is_some()) {
            let (mut peers, reaches) = ((0..n).filter(move |it| *it != id), &score.components[id]);
            let lists = |peer: Id| self.pairs[id][peer].listed.is_some();
            if is_revoked[id] {
                let hears = peers.any(|it| lists(it) && self.is_revoked(id, it));
                totals.overheard += TICK * u32::from(hears);
                continue;
            }
            let refuses = self.refusals.is_refusing(id) && peers.clone().any(|it| reaches[it]);
            totals.refusal += TICK * u32::from(refuses);
            let is_wrong = peers.any(|it| match lists(it) {
                true => self.died_at[it].is_some() || is_revoked[it],
                false => reaches[it],
            });
            totals.wrong_lists += TICK * u32::from(is_wrong);
        }
        self.score = Some(score);
    }
}
