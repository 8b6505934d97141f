//! What nodes that stay use, as time goes by.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use id_harness::{
    forget_settings,
    project::capture,
    swarm::{Node, Swarm},
};
use serde_json::Value;

/// From when on memory is judged. Origin: caches and budgets have filled by then.
const WARM_UP: Duration = Duration::from_secs(15 * 60);
/// For how long it has to be watched before a trend is one.
const LEAST_WATCHED: Duration = Duration::from_secs(30 * 60);
/// How much a node may grow, in MiB an hour.
const MOST_GROWTH: f64 = 1.0;

/// One reading of one node.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Duration,
    rss_mib: f64,
    n_descriptors: f64,
    n_tasks: f64,
    n_connections: f64,
}

/// The readings of each node that stays.
#[derive(Debug)]
pub(super) struct Growth {
    nodes: Vec<(String, Vec<Reading>)>,
}

impl Growth {
    pub(super) fn new(nodes: &[Node]) -> Self {
        println!("each of the {} that stay, median and most:", nodes.len());
        println!("minute    RSS, MiB    descriptors     tasks     connections");
        Self { nodes: nodes.iter().map(|node| (node.name.clone(), Vec::new())).collect() }
    }

    /// Reads them all, and prints a line.
    pub(super) fn read(&mut self, swarm: &Swarm, cli: &Path, at: Duration) -> Result<()> {
        for ((_, readings), node) in self.nodes.iter_mut().zip(swarm.nodes()) {
            readings.push(Reading::take(swarm, cli, node, at)?);
        }
        let last = self.nodes.iter().filter_map(|(_, readings)| readings.last());
        let last: Vec<Reading> = last.copied().collect();
        let columns: [fn(&Reading) -> f64; 4] =
            [|it| it.rss_mib, |it| it.n_descriptors, |it| it.n_tasks, |it| it.n_connections];
        let columns = columns.map(|column| {
            let (median, most) = median_and_most(last.iter().map(column));
            format!("{median:>7.1} {most:>6.1}")
        });
        println!("{:>6} {}", at.as_secs() / 60, columns.join(" "));
        Ok(())
    }

    pub(super) fn print(&self) {
        match self.trend() {
            Some((median, most)) => println!(
                "memory of each after {} minutes: {median:+.2} MiB an hour in the median, {most:+.2} at most",
                WARM_UP.as_secs() / 60
            ),
            None => println!(
                "memory isn't judged: that takes {} minutes",
                (WARM_UP + LEAST_WATCHED).as_secs() / 60
            ),
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        let most = self.trend().map_or(0.0, |(_, most)| most);
        ensure!(most <= MOST_GROWTH, "a node grew by {most:.2} MiB an hour");
        Ok(())
    }

    fn trend(&self) -> Option<(f64, f64)> {
        let slopes = self.nodes.iter().map(|(_, readings)| slope(readings));
        Some(median_and_most(slopes.collect::<Option<Vec<_>>>()?))
    }
}

impl Reading {
    fn take(swarm: &Swarm, cli: &Path, node: &Node, at: Duration) -> Result<Self> {
        let usage = node.usage().with_context(|| format!("{} is gone", node.name))?;
        let descriptors = fs::read_dir(format!("/proc/{}/fd", node.pid()))?;
        let mut status = swarm.program(cli);
        status.arg("status").arg(node.reference()).args(["--json", "--no-relay"]);
        forget_settings(&mut status);
        let status: Value = serde_json::from_str(&capture(&mut status)?)?;
        let counter = |name: &str| {
            let n = status["status"]["counters"][name].as_f64();
            n.with_context(|| format!("{} doesn't count {name}", node.name))
        };
        Ok(Self {
            at,
            rss_mib: usage.rss_mib(),
            n_descriptors: descriptors.count() as f64,
            n_tasks: counter("tasks")?,
            n_connections: counter("connections")?,
        })
    }
}

/// By how many MiB an hour memory grows: the straight line with the least squares.
fn slope(readings: &[Reading]) -> Option<f64> {
    const SECS_PER_HOUR: f64 = 3600.0;
    let warm: Vec<&Reading> = readings.iter().filter(|reading| reading.at >= WARM_UP).collect();
    let watched = warm.last()?.at - warm.first()?.at;
    if watched < LEAST_WATCHED {
        return None;
    }
    let n = warm.len() as f64;
    let points = warm.iter().map(|it| (it.at.as_secs_f64() / SECS_PER_HOUR, it.rss_mib));
    let (sum_x, sum_y) = points.clone().fold((0.0, 0.0), |sum, (x, y)| (sum.0 + x, sum.1 + y));
    let (mean_x, mean_y) = (sum_x / n, sum_y / n);
    let (covariance, variance) = points.fold((0.0, 0.0), |sum, (x, y)| {
        (sum.0 + (x - mean_x) * (y - mean_y), sum.1 + (x - mean_x).powi(2))
    });
    Some(covariance / variance)
}

fn median_and_most(figures: impl IntoIterator<Item = f64>) -> (f64, f64) {
    let mut figures: Vec<f64> = figures.into_iter().collect();
    figures.sort_by(f64::total_cmp);
    (figures[figures.len() / 2], figures[figures.len() - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings(minutes: u64, rss_mib: impl Fn(u64) -> f64) -> Vec<Reading> {
        let reading = |minute| Reading {
            at: Duration::from_secs(minute * 60),
            rss_mib: rss_mib(minute),
            n_descriptors: 0.0,
            n_tasks: 0.0,
            n_connections: 0.0,
        };
        (0..minutes).map(reading).collect()
    }

    #[test]
    fn growth_is_what_is_left_after_the_warm_up() {
        let grows = slope(&readings(90, |minute| if minute < 15 { 0.0 } else { minute as f64 }));
        assert!((grows.unwrap() - 60.0).abs() < 1e-6, "{grows:?}");
        let rests = slope(&readings(90, |minute| (minute % 2) as f64)).unwrap();
        assert!(rests.abs() < 0.1, "{rests}");
    }

    #[test]
    fn a_short_time_tells_no_trend() {
        assert_eq!(slope(&readings(40, |_| 1.0)), None);
        assert_eq!(slope(&[]), None);
    }
}
