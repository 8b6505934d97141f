//! What members of a network cost while it settles and at rest.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, ensure};
use id_harness::{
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
    /// The neighbours that each node won or lost a minute, at rest.
    pub(super) changes_per_min: f64,
}

/// The most that a node may cost at rest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) kb_per_s: f64,
    pub(super) changes_per_min: f64,
}

/// Measures the nodes in both windows.
pub(super) fn watch(
    swarm: &mut Swarm,
    windows: Windows,
    start: &Reading,
    last_start: Instant,
) -> Result<Profile> {
    const SECS_PER_MIN: f64 = 60.0;
    let n_nodes = swarm.nodes().len();
    thread::sleep((last_start + windows.settle).saturating_duration_since(Instant::now()));
    let settled = Reading::take(swarm)?;
    thread::sleep(windows.rest);
    let rest = settled.until(&Reading::take(swarm)?, n_nodes);
    let until = SystemTime::now();
    swarm.follow_logs()?;
    let changes = |node: &Node| node.log.n_neighbour_changes(until - rest.over, until);
    let n_changes: usize = swarm.nodes().iter().map(changes).sum();
    let usages: Vec<_> = swarm.nodes().iter().filter_map(Node::usage).collect();
    let mean = |mib: fn(&Usage) -> f64| usages.iter().map(mib).sum::<f64>() / n_nodes as f64;
    Ok(Profile {
        first: start.until(&settled, n_nodes),
        rest,
        rss_mib: mean(Usage::rss_mib),
        private_mib: mean(Usage::private_mib),
        changes_per_min: n_changes as f64 / n_nodes as f64 * SECS_PER_MIN / rest.over.as_secs_f64(),
    })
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
