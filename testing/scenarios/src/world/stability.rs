//! Measurements of a running network: neighbour changes, false events and crash detection.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, project::capture};
use serde_json::Value;

use super::World;

/// The pause between two reads of all logs. Figures come from the logs' timestamps.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl World {
    /// Returns the hosts on which a node runs.
    pub(crate) fn running(&self) -> Vec<usize> {
        self.nodes.keys().copied().collect()
    }

    /// Waits until no node has gained or lost a neighbour for `quiet`.
    pub(crate) fn await_stable(&mut self, quiet: Duration, limit: Duration) -> Result<()> {
        let mut changes = Vec::new();
        let stable = poll(Instant::now() + quiet + limit, POLL_INTERVAL, || {
            changes = self.neighbour_changes(SystemTime::now() - quiet)?;
            Ok(changes.is_empty().then_some(()))
        })?;
        stable.with_context(|| format!("neighbours still change after {limit:?}: {changes:?}"))
    }

    /// Watches the network for `time`, and fails at the first neighbour change.
    pub(crate) fn ensure_stable(&mut self, time: Duration) -> Result<()> {
        let start = SystemTime::now();
        let changes = poll(Instant::now() + time, POLL_INTERVAL, || {
            Ok(Some(self.neighbour_changes(start)?).filter(|changes| !changes.is_empty()))
        })?;
        let changes = changes.unwrap_or_default();
        ensure!(changes.is_empty(), "neighbours change at rest: {changes:?}");
        Ok(())
    }

    fn neighbour_changes(&mut self, start: SystemTime) -> Result<Vec<String>> {
        self.follow_logs()?;
        let changes = self.nodes.iter().filter_map(|(host, node)| {
            let n = node.log.n_neighbour_changes(start, SystemTime::now());
            (n > 0).then(|| format!("{n} on host {host}"))
        });
        Ok(changes.collect())
    }

    /// Fails if any node has ever reported a running peer as suspected or gone.
    pub(crate) fn ensure_no_false_events(&self) -> Result<()> {
        let mut wrong = Vec::new();
        for host in self.running() {
            let mut events = self.network.command(host, &self.tools.lab);
            for line in capture(events.args(["events", &self.http_addr(host)?]))?.lines() {
                let event: Value = serde_json::from_str(line)?;
                let kind = event["event"].as_str().context("no event")?;
                let peer = self.nodes.iter().find(|(_, node)| event["node_id"] == node.id);
                if let ("suspect" | "lost" | "left", Some((peer, _))) = (kind, peer) {
                    wrong.push(format!("host {host}: {kind} {peer} at {}", event["at"]));
                }
            }
        }
        let n = wrong.len();
        ensure!(n == 0, "{n} false events: {}", wrong[..n.min(5)].join(", "));
        Ok(())
    }

    /// Kills a node, and returns the time until the last of the others has removed it.
    pub(crate) fn crash(&mut self, host: usize, limit: Duration) -> Result<Duration> {
        let (victim, killed_at) = (self.id(host)?, SystemTime::now());
        self.kill(&[host]);
        poll(Instant::now() + limit, POLL_INTERVAL, || {
            self.follow_logs()?;
            Ok(self.nodes.values().all(|it| it.log.lacks_since(&victim).is_some()).then_some(()))
        })?;
        let mut last = killed_at;
        for (other, node) in &self.nodes {
            let still = || format!("host {other} still lists {host}, {limit:?} after its crash");
            last = last.max(node.log.lacks_since(&victim).with_context(still)?);
        }
        Ok(last.duration_since(killed_at)?)
    }
}
