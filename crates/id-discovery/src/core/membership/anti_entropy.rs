//! Anti-entropy: what gossip didn't bring, a neighbour's table shows.
//!
//! A node asks a neighbour for its whole table some seconds after it has joined, or after several peers died at once, and
//! now and then. That brings whom it lacks. Whomever the neighbour doesn't list it dials, and removes if there is no
//! answer: they may have died while it was joining, or cut off.
//!
//! That costs as much as the network is large, so a budget bounds it where somebody dies all the time.

use std::{collections::BTreeSet, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::core::rate_limit::{Bucket, Rate};

/// Why a table may be wrong, and when to compare it then: so long after that, and after each comparison. The neighbour
/// may have been cut off, too, or be as young.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The node has just come. Origin: a death that began before is decided after six seconds; in simulations, two
    /// comparisons left one entry in a million wrong where a hundred nodes joined each second.
    Joined,
    /// Several have died, or all neighbours at once. Origin: most deaths are decided four seconds after they were noticed.
    Deaths,
}

impl Cause {
    fn waits(self) -> &'static [Duration] {
        const JOINED: [Duration; 3] = secs([6, 12, 60]);
        const DEATHS: [Duration; 4] = secs([4, 4, 12, 60]);
        match self {
            Self::Joined => &JOINED,
            Self::Deaths => &DEATHS,
        }
    }
}

const fn secs<const N: usize>(secs: [u64; N]) -> [Duration; N] {
    let (mut waits, mut n) = ([Duration::ZERO; N], 0);
    while n < N {
        waits[n] = Duration::from_secs(secs[n]);
        n += 1;
    }
    waits
}

/// How often a node compares at least…
const PERIOD: Duration = Duration::from_secs(300);
/// … and how much more rarely for each node of the network. Origin: an entry takes 330 bytes, so this costs 0.1 kB/s.
const PERIOD_PER_NODE: Duration = Duration::from_secs(3);
/// How many comparisons may come early. Origin: twice those after deaths.
const MAX_EARLY: u32 = 8;
/// Larger tables aren't compared: what is in them in vain goes when it is stale. Origin: a megabyte.
const MAX_COMPARED: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct AntiEntropy {
    due: Option<Duration>,
    is_wanted: bool,
    /// How long after each of the next comparisons another one follows.
    waits: &'static [Duration],
    budget: Bucket,
    /// With whom, and whom it hasn't told of yet.
    under_way: Option<(PublicKey, BTreeSet<PublicKey>)>,
}

/// How often a node of a network of `n_nodes` compares in the long run.
fn rate(n_nodes: usize) -> Rate {
    Rate { burst: MAX_EARLY, gap: PERIOD.max(PERIOD_PER_NODE * n_nodes as u32) }
}

impl AntiEntropy {
    /// The node was alone until now, and may have missed anything.
    pub(super) fn begin(&mut self, cause: Cause, now: Duration) {
        self.budget = Bucket::default();
        self.want(cause, 1, now);
    }

    /// The table may be wrong, in a network of `n_nodes`.
    pub(super) fn want(&mut self, cause: Cause, n_nodes: usize, now: Duration) {
        let [first, then @ ..] = cause.waits() else { return };
        let soon = now + self.budget.next_in(rate(n_nodes), now).max(*first);
        self.due = Some(self.due.filter(|due| (now..soon).contains(due)).unwrap_or(soon));
        self.waits = then;
    }

    /// When to ask for a table, unless we wait for one already.
    pub(super) fn due(&self) -> Option<Duration> {
        self.due.filter(|_| !self.is_wanted)
    }

    /// Whether a table is to be asked for, as soon as may be.
    pub(super) fn is_wanted(&mut self, now: Duration) -> bool {
        self.is_wanted |= self.due.is_some_and(|due| now >= due);
        self.is_wanted
    }

    /// One has been asked for. `spread` within 0..1 keeps nodes that started together out of step.
    pub(super) fn start(
        &mut self,
        with: PublicKey,
        listed: impl Iterator<Item = PublicKey>,
        spread: f64,
        now: Duration,
    ) {
        let listed: BTreeSet<_> = listed.take(MAX_COMPARED + 1).collect();
        let rate = rate(listed.len());
        self.budget.take(rate, now);
        let next = match self.waits {
            [] => rate.gap.mul_f64(0.75 + spread / 2.0),
            [next, later @ ..] => {
                self.waits = later;
                self.budget.next_in(rate, now).max(*next)
            }
        };
        self.due = Some(now + next);
        self.is_wanted = false;
        self.under_way = (listed.len() <= MAX_COMPARED).then_some((with, listed));
    }

    /// Whether all that `by` tells is to be read.
    pub(super) fn is_with(&self, by: &PublicKey) -> bool {
        self.under_way.as_ref().is_some_and(|(with, _)| with == by)
    }

    pub(super) fn told(&mut self, by: &PublicKey, peer: &PublicKey) {
        if let Some((with, unlisted)) = &mut self.under_way
            && with == by
        {
            unlisted.remove(peer);
        }
    }

    /// `with` has told all, or else another neighbour is to be asked. Returns whom it doesn't list.
    pub(super) fn ended(
        &mut self,
        with: &PublicKey,
        is_whole: bool,
    ) -> Option<BTreeSet<PublicKey>> {
        let ended = self.under_way.take_if(|(peer, _)| peer == with).map(|(_, unlisted)| unlisted);
        self.is_wanted |= ended.is_some() && !is_whole;
        ended.filter(|_| is_whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a node of a network of `n_nodes` compares in a day on which somebody dies each second.
    fn n_compared(n_nodes: usize) -> u64 {
        let keys = (0..n_nodes as u64).map(|n| {
            let mut bytes = [7; 32];
            bytes[..8].copy_from_slice(&n.to_le_bytes());
            id_proto::iroh_base::SecretKey::from_bytes(&bytes).public()
        });
        let (keys, mut anti_entropy): (Vec<_>, _) = (keys.collect(), AntiEntropy::default());
        let mut n_compared = 0;
        for now in (0..86_400).map(Duration::from_secs) {
            anti_entropy.want(Cause::Deaths, n_nodes, now);
            if anti_entropy.is_wanted(now) {
                anti_entropy.start(keys[0], keys.iter().copied(), 0.5, now);
                n_compared += 1;
            }
        }
        n_compared
    }

    #[test]
    fn deaths_all_the_time_cost_no_more_in_a_larger_network() {
        assert!((280..=300).contains(&n_compared(10)), "{}", n_compared(10));
        assert!((30..=40).contains(&n_compared(1000)), "{}", n_compared(1000));
    }
}
