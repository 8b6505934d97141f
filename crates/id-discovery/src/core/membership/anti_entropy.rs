//! Anti-entropy: comparing the table with a neighbour's repairs what gossip has missed.
//!
//! A node reconciles its table with a neighbour's some seconds after joining, after many peers have
//! died at once, and periodically. It adds the peers that it lacks. It dials the peers that the
//! neighbour lacks, and removes them unless they respond: they may have died while this node was
//! joining or cut off.
//!
//! An earlier release sends its whole table. The more entries a comparison has wasted, the longer
//! the next one waits.

use std::{collections::BTreeSet, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::core::{Bucket, Rate};

/// The reason for a series of early comparisons. One is not enough, since the neighbour may have
/// been cut off too, or be just as new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The node has just joined. Origin: an earlier failure is decided within six seconds; in
    /// simulations with a hundred joins per second, two comparisons left one entry in a million
    /// wrong.
    Joined,
    /// Several peers, or all neighbours, have died at once. Origin: most failures are decided four
    /// seconds after they were noticed.
    Deaths,
}

impl Cause {
    /// Returns the seconds until the first comparison, and between the following ones.
    fn waits(self) -> &'static [u64] {
        match self {
            Self::Joined => &[6, 12, 60],
            Self::Deaths => &[4, 4, 12, 60],
        }
    }
}

/// The minimum period of regular comparisons.
const PERIOD: Duration = Duration::from_secs(300);
/// The period per wasted entry, if that gives a longer one. Origin: an entry takes 330 bytes, so
/// this costs 0.1 kB/s.
const PERIOD_PER_ENTRY: Duration = Duration::from_secs(3);
/// The burst of early comparisons. Origin: twice the series after deaths.
const MAX_EARLY: u32 = 8;
/// A comparison is abandoned after this many wasted entries. Origin: a megabyte.
const MAX_WASTED: u32 = 4096;

#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    due: Option<Duration>,
    is_wanted: bool,
    /// The remaining delays of the current series, in seconds.
    waits: &'static [u64],
    budget: Bucket,
    /// The neighbour being compared with, and the sorted local peers, each with whether it has
    /// listed them.
    in_flight: Option<(PublicKey, Vec<(PublicKey, bool)>)>,
    /// The entries of the current or last comparison that were known or refused.
    n_wasted: u32,
}

impl AntiEntropy {
    /// Starts a series with a fresh budget, after a period of isolation.
    pub(super) fn begin(&mut self, cause: Cause, now: Duration) {
        self.budget = Bucket::default();
        self.want(cause, now);
    }

    /// Starts a series of early comparisons.
    pub(super) fn want(&mut self, cause: Cause, now: Duration) {
        let [first, then @ ..] = cause.waits() else { return };
        let soon = now + self.budget.next_in(self.rate(), now).max(Duration::from_secs(*first));
        self.due = Some(self.due.filter(|due| (now..soon).contains(due)).unwrap_or(soon));
        self.waits = then;
    }

    /// Returns the long-term rate of comparisons.
    fn rate(&self) -> Rate {
        Rate { burst: MAX_EARLY, gap: PERIOD.max(PERIOD_PER_ENTRY * self.n_wasted) }
    }

    /// Returns when the next comparison is due, unless one is already waiting to start.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due.filter(|_| !self.is_wanted)
    }

    /// Returns whether a comparison should start as soon as possible.
    pub(super) fn is_wanted(&mut self, now: Duration) -> bool {
        self.is_wanted |= self.due.is_some_and(|due| now >= due);
        self.is_wanted
    }

    /// Starts a comparison of the sorted `local` peers, and schedules the next. `spread` in 0..1
    /// keeps nodes that started together out of step.
    pub(super) fn start(
        &mut self,
        with: PublicKey,
        local: impl Iterator<Item = PublicKey>,
        spread: f64,
        now: Duration,
    ) {
        let rate = self.rate();
        self.budget.take(rate, now);
        let next = match self.waits {
            [] => rate.gap.mul_f64(0.75 + spread / 2.0),
            [next, later @ ..] => {
                self.waits = later;
                self.budget.next_in(rate, now).max(Duration::from_secs(*next))
            }
        };
        self.due = Some(now + next);
        self.is_wanted = false;
        self.in_flight = Some((with, local.map(|peer| (peer, false)).collect()));
        self.n_wasted = 0;
    }

    /// Returns whether `by`'s response is being compared, and must be read in full.
    pub(super) fn is_with(&self, by: &PublicKey) -> bool {
        self.in_flight.as_ref().is_some_and(|(with, _)| with == by)
    }

    pub(super) fn on_listed(&mut self, by: &PublicKey, peer: &PublicKey) {
        if let Some((with, local)) = &mut self.in_flight
            && with == by
            && let Ok(at) = local.binary_search_by(|(it, _)| it.cmp(peer))
        {
            local[at].1 = true;
        }
    }

    pub(super) fn on_wasted(&mut self, by: &PublicKey) {
        self.n_wasted += u32::from(self.is_with(by));
        self.in_flight.take_if(|_| self.n_wasted > MAX_WASTED);
    }

    /// Ends the comparison, and returns the peers that `with` did not list. An incomplete one is
    /// retried with another neighbour.
    pub(super) fn ended(&mut self, with: &PublicKey, is_full: bool) -> Option<BTreeSet<PublicKey>> {
        let (_, local) = self.in_flight.take_if(|(peer, _)| peer == with)?;
        self.is_wanted |= !is_full;
        let unlisted = local.into_iter().filter(|(_, is_listed)| !is_listed);
        is_full.then(|| unlisted.map(|(peer, _)| peer).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of comparisons in one day with a death every second, if each wastes
    /// `n_wasted` entries.
    fn n_compared(n_wasted: u32) -> u64 {
        let peer = id_proto::iroh_base::SecretKey::from_bytes(&[7; 32]).public();
        let (mut anti_entropy, mut n_compared) = (AntiEntropy::default(), 0);
        for now in (0..86_400).map(Duration::from_secs) {
            anti_entropy.want(Cause::Deaths, now);
            if anti_entropy.is_wanted(now) {
                anti_entropy.start(peer, [peer].into_iter(), 0.5, now);
                (0..n_wasted).for_each(|_| anti_entropy.on_wasted(&peer));
                assert_eq!(anti_entropy.ended(&peer, true).is_some(), n_wasted <= MAX_WASTED);
                n_compared += 1;
            }
        }
        n_compared
    }

    #[test]
    fn comparison_cost_under_churn_is_bounded() {
        for (n_wasted, expected) in [(10, 280..=300), (1000, 30..=40), (50_000, 8..=16)] {
            assert!(expected.contains(&n_compared(n_wasted)), "{}", n_compared(n_wasted));
        }
    }
}
