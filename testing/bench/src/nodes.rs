//! What the benchmarks of real nodes on a private loopback share: programs, metrics and traffic.

use std::{
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use id_harness::{
    project::{Binaries, Project, capture, pass},
    swarm::{self, Node, Swarm},
};

use super::Report;

#[derive(Debug, Args)]
pub(super) struct Options {
    /// The length of each measurement of traffic
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    window: u64,
    /// Build nothing, and use the id-node, id-cli and id-lab in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// The programs, and the length of a measurement.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) binaries: Binaries,
    pub(super) lab: PathBuf,
    pub(super) window: Duration,
}

impl Options {
    /// Runs a benchmark; fails if a figure misses its target.
    pub(super) fn run(
        &self,
        project: &Project,
        measure: impl FnOnce(&Setup, &mut Report) -> Result<()>,
    ) -> Result<()> {
        if let Some(obstacle) = swarm::no_loopback() {
            bail!("can't run the benchmark: {obstacle}");
        }
        let (dir, lab_dir) = match &self.programs {
            Some(dir) => (dir.clone(), dir.clone()),
            None => build(project)?,
        };
        let lab = lab_dir.join("id-lab").canonicalize().context("there is no id-lab")?;
        let window = Duration::from_secs(self.window);
        let setup = Setup { binaries: Binaries::in_dir(&dir)?, lab, window };
        let mut report = Report::default();
        report.line(&format!("traffic is measured over {} s", self.window));
        measure(&setup, &mut report)?;
        report.finish()
    }
}

/// Builds the programs as they are packaged, and id-lab. Returns their directories.
fn build(project: &Project) -> Result<(PathBuf, PathBuf)> {
    pass(project.workspace("build").args(["--bin", "id-lab"]))?;
    Ok((build_dist(project)?, project.target_dir().join("debug")))
}

/// Installs the programs by the README's commands, and returns their directory.
pub(super) fn build_dist(project: &Project) -> Result<PathBuf> {
    let root = project.target_dir().join("measured");
    let mut install =
        project.cargo(["install", "--locked", "--profile=dist", "--path=.", "--force"]);
    pass(install.arg("--root").arg(&root))?;
    Ok(root.join("bin"))
}

impl Setup {
    /// Returns a page of the node's HTTP server.
    pub(super) fn get(&self, swarm: &Swarm, node: &Node, path: &str) -> Result<String> {
        capture(swarm.program(&self.lab).args(["get", &node.http_addr()?, path]))
    }

    /// Returns for each node the sum of the metrics whose lines start with `prefix`.
    pub(super) fn metric(&self, swarm: &Swarm, prefix: &str) -> Result<Vec<f64>> {
        swarm
            .nodes()
            .iter()
            .map(|node| Ok(sum(&self.get(swarm, node, "/metrics")?, prefix)))
            .collect()
    }
}

/// Returns the sum of the metrics whose lines start with `prefix`.
pub(super) fn sum(metrics: &str, prefix: &str) -> f64 {
    let lines = metrics.lines().filter(|line| line.starts_with(prefix));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// What each node of a network has used, on average.
#[derive(Debug, Clone, Copy)]
pub(super) struct Costs {
    /// All IP bytes on loopback, so traffic with servers counts in both directions.
    pub(super) kb_per_s: f64,
    /// Of one core.
    pub(super) cpu_percent: f64,
}

/// Returns the bytes that the swarm's loopback has carried.
pub(super) fn n_bytes(swarm: &Swarm) -> Result<u64> {
    swarm.loopback().context("the nodes have no network of their own")?.n_bytes()
}

/// Measures the nodes for `time`, without querying them.
pub(super) fn watch(swarm: &Swarm, time: Duration) -> Result<Costs> {
    let cpu = || swarm.nodes().iter().filter_map(Node::usage).map(|it| it.cpu).sum::<Duration>();
    let (started, bytes_before, cpu_before) = (Instant::now(), n_bytes(swarm)?, cpu());
    thread::sleep(time);
    let node_seconds = started.elapsed().as_secs_f64() * swarm.nodes().len() as f64;
    Ok(Costs {
        kb_per_s: (n_bytes(swarm)? - bytes_before) as f64 / 1000.0 / node_seconds,
        cpu_percent: cpu().saturating_sub(cpu_before).as_secs_f64() * 100.0 / node_seconds,
    })
}

/// Runs all cases at the same time, and returns their results in order.
pub(super) fn side_by_side<C: Sync, T: Send>(
    cases: &[C],
    run: impl Fn(&C) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let threads: Vec<_> = cases.iter().map(|case| scope.spawn(|| run(case))).collect();
        threads.into_iter().map(|it| it.join().map_err(|_| anyhow!("a case panicked"))?).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_by_prefix() {
        let metrics = "# HELP id_a 7\nid_a{x=\"1 2\"} 3\nid_a{x=\"y\"} 0.5\nid_b 9\n";
        assert_eq!([sum(metrics, "id_a"), sum(metrics, "id_c")], [3.5, 0.0]);
    }
}
