//! The manual's Prometheus configuration and alert rules, unchanged, on a network in flux.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::poll;
use serde_json::Value;

use super::{PRIVATE, converge};
use crate::{network::has_ipv6, report::Finding, world::World};

pub(super) const CONFIG: &str = include_str!("../../../../examples/service/prometheus.yaml");
pub(super) const RULES: &str = include_str!("../../../../docs/alerts.yml");
/// The host of Prometheus, and of the node that lists its targets.
pub(super) const MONITOR: usize = 1;
/// The host that crashes.
const CRASHED: usize = 3;
/// The deadline of a step. Origin: a false alert fires after two minutes.
const STEP_LIMIT: Duration = Duration::from_secs(200);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Counts false alerts, and interruptions of the alert of a crashed machine.
pub(super) fn through_changes(world: &mut World) -> Result<Finding> {
    ensure!(has_ipv6(), "the kernel has no IPv6");
    let monitor = [&PRIVATE[..], &["--http", "0.0.0.0:9479"]].concat();
    world.start(MONITOR, &monitor)?;
    let (invitation, _) = world.cli(MONITOR, &["ticket", "--with-secret"])?;
    let invited = |http| ["--bootstrap", invitation.trim(), "--http", http];
    let last = world.n_hosts();
    world.start_together(&(2..last).collect::<Vec<_>>(), &invited("0.0.0.0:9479"))?;
    world.start(last, &invited("[::]:9479"))?;
    converge(world)?;
    let rules = world.data_dir(MONITOR).with_file_name("alerts.yml");
    fs::write(&rules, RULES)?;
    // Evaluating more often than the default of a minute shows shorter faults.
    let global = format!("global: {{ evaluation_interval: 1s }}\nrule_files: [{rules:?}]\n");
    world.start_prometheus_with(MONITOR, &(global + CONFIG))?;

    let mut watch = Watch::default();
    watch.settle(world, "start")?;
    world.kill(&[CRASHED]);
    let crashed_at = Instant::now();
    watch.until(world, |watch| Ok(watch.active_at.is_some()))?.context("no alert fires")?;
    watch.steps.push(format!("the alert fires after {:.0?}", crashed_at.elapsed()));

    world.stop(&[MONITOR, 2])?;
    world.start(MONITOR, &monitor)?;
    world.start(2, &invited("0.0.0.0:9479"))?;
    watch.settle(world, "restart")?;
    world.renumber()?;
    watch.settle(world, "address change")?;
    for step in [&["secret", "add"][..], &["secret", "use"], &["secret", "remove", "--yes"]] {
        let (output, exit_code) = world.cli(MONITOR, step)?;
        ensure!(exit_code == Some(0), "{step:?} exits with {exit_code:?}: {output}");
    }
    watch.settle(world, "secret change")?;
    world.kill(&[MONITOR]);
    world.start(MONITOR, &monitor)?;
    watch.settle(world, "restart after a kill")?;

    ensure!(watch.is_missing, "no alert names the crashed machine as missing");
    let Watch { steps, faults, .. } = watch;
    let finding = Finding::count(faults.len()).noting(steps.join("; "));
    Ok(faults.into_iter().fold(finding, Finding::noting))
}

/// The observations so far.
#[derive(Default)]
struct Watch {
    /// The start of the crashed machine's alert, once it fires. An interruption would change it.
    active_at: Option<Value>,
    /// Whether the warning that the crashed machine is missing is pending or firing.
    is_missing: bool,
    /// Whether any other alert is pending or firing.
    has_other_alerts: bool,
    faults: BTreeSet<String>,
    steps: Vec<String>,
}

impl Watch {
    /// Waits until Prometheus has refreshed its targets, all running nodes are up, no alert of
    /// theirs is pending, and all this still holds after another refresh.
    fn settle(&mut self, world: &World, step: &str) -> Result<()> {
        let started = Instant::now();
        let running: Vec<_> = world.running().iter().map(|host| format!("n{host:02}")).collect();
        let mut took = None;
        for _ in 0..2 {
            let before = n_refreshes(world);
            let is_settled = |watch: &Self| {
                Ok(n_refreshes(world) > before
                    && !watch.has_other_alerts
                    && up_since(world, started)? == running)
            };
            self.until(world, is_settled)?.with_context(|| {
                let up = up_since(world, started);
                format!("unsettled after the {step}: up are {up:?}; {:?}", self.faults)
            })?;
            took.get_or_insert(started.elapsed());
        }
        self.steps.extend(took.map(|took| format!("{step}: settled after {took:.0?}")));
        Ok(())
    }

    fn until(
        &mut self,
        world: &World,
        is_done: impl Fn(&Self) -> Result<bool>,
    ) -> Result<Option<()>> {
        poll(Instant::now() + STEP_LIMIT, POLL_INTERVAL, || {
            // Prometheus refuses requests while it starts.
            let Some(response) = api(world, "alerts") else { return Ok(None) };
            self.observe(response["alerts"].as_array().context("no array `alerts`")?);
            // An alert outlives its target by two scrape intervals, which may exceed the run.
            if self.active_at.is_some() && !is_target(world, CRASHED)? {
                self.faults.insert("the crashed machine was dropped as a target".to_owned());
            }
            Ok(is_done(self)?.then_some(()))
        })
    }

    fn observe(&mut self, alerts: &[Value]) {
        let name = format!("n{CRASHED:02}");
        let (missing, rest): (Vec<_>, Vec<_>) = alerts.iter().partition(|it| {
            it["labels"]["alertname"] == "IdMemberMissing" && it["labels"]["member"] == *name
        });
        self.is_missing = !missing.is_empty();
        let (due, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(|it| {
            it["labels"]["alertname"] == "IdNodeDown" && it["labels"]["name"] == *name
        });
        let is_firing = |alert: &&Value| alert["state"] == "firing";
        self.has_other_alerts = !others.is_empty();
        let others = others.into_iter().filter(is_firing);
        self.faults.extend(others.map(|it| format!("false alert: {}", it["labels"])));
        let active_at = due.into_iter().find(is_firing).map(|it| it["activeAt"].clone());
        match &self.active_at {
            None => self.active_at = active_at,
            Some(first) if active_at.as_ref() == Some(first) => {}
            Some(_) => drop(self.faults.insert("the true alert has ended".to_owned())),
        }
    }
}

pub(super) fn api(world: &World, path: &str) -> Option<Value> {
    let response = world.query_prometheus(MONITOR, &format!("/api/v1/{path}")).ok()?;
    Some(serde_json::from_str::<Value>(&response).ok()?["data"].take())
}

fn is_target(world: &World, host: usize) -> Result<bool> {
    let data = api(world, "targets").context("Prometheus does not respond")?;
    let targets = data["activeTargets"].as_array().context("no array `activeTargets`")?;
    Ok(targets.iter().any(|it| it["labels"]["name"] == *format!("n{host:02}")))
}

/// Returns the sorted names of the targets whose last scrape succeeded, and was after `since`.
fn up_since(world: &World, since: Instant) -> Result<Vec<String>> {
    let millis = since.elapsed().as_millis();
    let query = format!("query?query=up%3D%3D1+and+time()-timestamp(up)%3C{millis}/1000");
    let data = api(world, &query).context("Prometheus does not respond")?;
    let series = data["result"].as_array().context("no array `result`")?;
    let names = series.iter().filter_map(|it| it["metric"]["name"].as_str().map(str::to_owned));
    Ok(names.collect::<BTreeSet<_>>().into_iter().collect())
}

/// Returns how often Prometheus has requested its targets.
fn n_refreshes(world: &World) -> u64 {
    const METRIC: &str = "prometheus_sd_refresh_duration_seconds_count{mechanism=\"http\"} ";
    let metrics = world.query_prometheus(MONITOR, "/metrics").unwrap_or_default();
    metrics.lines().find_map(|line| line.strip_prefix(METRIC)?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn down(name: &str, state: &str, active_at: &str) -> Value {
        let labels = json!({"alertname": "IdNodeDown", "name": name});
        json!({"labels": labels, "state": state, "activeAt": active_at})
    }

    #[test]
    fn false_and_interrupted_alerts_are_faults() {
        let n_faults = |alerts: &[Value]| {
            let mut watch = Watch::default();
            watch.observe(&[down("n03", "firing", "noon")]);
            watch.observe(alerts);
            watch.faults.len()
        };
        assert_eq!(n_faults(&[down("n03", "firing", "noon"), down("n02", "pending", "one")]), 0);
        assert_eq!(n_faults(&[down("n03", "firing", "noon"), down("n02", "firing", "one")]), 1);
        assert_eq!(n_faults(&[down("n03", "firing", "one")]), 1);
        assert_eq!(n_faults(&[]), 1);
    }

    #[test]
    fn only_the_crashed_machine_may_be_missing() {
        for (member, is_due) in [("n03", true), ("n02", false)] {
            let labels = json!({"alertname": "IdMemberMissing", "member": member});
            let mut watch = Watch::default();
            watch.observe(&[json!({"labels": labels, "state": "firing"})]);
            assert_eq!([watch.is_missing, watch.faults.is_empty()], [is_due; 2]);
        }
    }
}
