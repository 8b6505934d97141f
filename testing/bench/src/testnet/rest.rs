//! What members of a network cost while it settles and at rest.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, ensure};
use id_testbed::{
    swarm::{Node, Swarm},
    usage::Usage,
};

use super::costs::{Costs, Reading};

/// Two consecutive periods of measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Windows {
    /// From the last start to when the network should be at rest.
    pub(super) settle: Duration,
    /// At rest, right behind it.
    pub(super) rest: Duration,
}

/// What members of a network cost in both windows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile {
    /// From the first start on.
    pub(super) first: Costs,
    pub(super) rest: Costs,
    /// Resident memory of each, in the end.
    pub(super) rss_mib: f64,
    /// The private part of it.
    pub(super) private_mib: f64,
    /// The most that was ever resident. Unlike `rss_mib`, it does not fall when pages are reclaimed.
    pub(super) peak_mib: f64,
}

impl Profile {
    pub(super) fn new((first, rest): (Costs, Costs), usages: &[Usage]) -> Self {
        let mean = |mib: fn(&Usage) -> f64| {
            usages.iter().map(mib).sum::<f64>() / usages.len().max(1) as f64
        };
        let (rss_mib, private_mib) = (mean(Usage::rss_mib), mean(Usage::private_mib));
        Self { first, rest, rss_mib, private_mib, peak_mib: mean(Usage::peak_mib) }
    }
}

/// The most that a node may cost at rest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) kb_per_s: f64,
    pub(super) changes_per_min: f64,
}

impl Windows {
    /// Waits for both, and returns the costs of each: from `start` on, and at rest.
    pub(super) fn watch(
        self,
        start: &Reading,
        last_start: Instant,
        n_members: usize,
        read: impl Fn() -> Result<Reading>,
    ) -> Result<(Costs, Costs)> {
        thread::sleep((last_start + self.settle).saturating_duration_since(Instant::now()));
        let settled = read()?;
        thread::sleep(self.rest);
        Ok((start.until(&settled, n_members), settled.until(&read()?, n_members)))
    }
}

/// Measures nodes in both windows. The second figure is the number of neighbour changes per node and minute at rest.
pub(super) fn watch(
    swarm: &mut Swarm,
    windows: Windows,
    start: &Reading,
    last_start: Instant,
) -> Result<(Profile, f64)> {
    const SECS_PER_MIN: f64 = 60.0;
    let (first, rest) = windows.watch(start, last_start, swarm.nodes().len(), || read(swarm))?;
    let until = SystemTime::now();
    swarm.follow_logs()?;
    let changes = |node: &Node| node.log.n_neighbour_changes(until - rest.over, until);
    let n_changes: usize = swarm.nodes().iter().map(changes).sum();
    let node_minutes = swarm.nodes().len() as f64 * rest.over.as_secs_f64() / SECS_PER_MIN;
    let usages: Vec<_> = swarm.nodes().iter().filter_map(Node::usage).collect();
    Ok((Profile::new((first, rest), &usages), n_changes as f64 / node_minutes))
}

/// What the nodes have used up to now.
pub(super) fn read(swarm: &Swarm) -> Result<Reading> {
    Reading::take(swarm.loopback(), swarm.nodes().iter().map(Node::pid))
}

impl Bounds {
    /// Fails if a bound is exceeded, or if traffic wasn't measured.
    pub(super) fn check(self, rest: &Costs, changes_per_min: f64) -> Result<()> {
        let Self { kb_per_s, changes_per_min: max_changes } = self;
        ensure!(
            changes_per_min <= max_changes,
            "{changes_per_min:.2} neighbour changes per node and minute, expected at most {max_changes}"
        );
        ensure!(
            rest.kb_per_s.is_some_and(|actual| actual <= kb_per_s),
            "each node costs {rest} at rest, expected at most {kb_per_s} kB/s"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn churn_and_high_or_unknown_traffic_fail() {
        let bounds = Bounds { kb_per_s: 2.0, changes_per_min: 1.0 };
        let costs = |kb_per_s| Costs { over: Duration::from_secs(1), kb_per_s, cpu_percent: 9.0 };
        bounds.check(&costs(Some(2.0)), 1.0).unwrap();
        assert!(bounds.check(&costs(None), 0.0).is_err());
        assert!(bounds.check(&costs(Some(2.1)), 0.0).is_err());
        assert!(bounds.check(&costs(Some(0.0)), 1.1).is_err());
    }
}
