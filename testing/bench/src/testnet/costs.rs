//! Traffic and processor time per member of a network, between two moments.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::Result;
use id_harness::swarm::{Loopback, Node, Swarm};

/// What was used up to a moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    at: Instant,
    /// Unknown without a network namespace of their own.
    n_bytes: Option<u64>,
    cpu: Duration,
}

/// What each member used, on average.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Costs {
    pub(super) over: Duration,
    /// Sent over the loopback interface.
    pub(super) kb_per_s: Option<f64>,
    /// Of one core.
    pub(super) cpu_percent: f64,
}

impl Reading {
    /// What the processes have used since they started.
    pub(super) fn take(swarm: &Swarm) -> Result<Self> {
        let cpu = swarm.nodes().iter().filter_map(Node::usage).map(|usage| usage.cpu).sum();
        let n_bytes = swarm.loopback().map(Loopback::n_bytes).transpose()?;
        Ok(Self { at: Instant::now(), n_bytes, cpu })
    }

    /// What each of `n_members` used from here to `later`.
    pub(super) fn until(&self, later: &Self, n_members: usize) -> Costs {
        const KB: f64 = 1000.0;
        let over = later.at.duration_since(self.at);
        let member_seconds = over.as_secs_f64() * n_members as f64;
        let n_bytes = later.n_bytes.zip(self.n_bytes).map(|(later, sooner)| later - sooner);
        Costs {
            over,
            kb_per_s: n_bytes.map(|n_bytes| n_bytes as f64 / KB / member_seconds),
            cpu_percent: (later.cpu.saturating_sub(self.cpu)).as_secs_f64() / member_seconds
                * 100.0,
        }
    }
}

impl fmt::Display for Costs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kb_per_s {
            Some(kb_per_s) => write!(f, "{kb_per_s:.2} kB/s")?,
            None => f.write_str("unknown traffic")?,
        }
        write!(f, ", {:.2} % of a core", self.cpu_percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_per_member_and_second() {
        let start =
            Reading { at: Instant::now(), n_bytes: Some(1000), cpu: Duration::from_secs(3) };
        let end = Reading {
            at: start.at + Duration::from_secs(10),
            n_bytes: Some(41_000),
            cpu: Duration::from_secs(4),
        };
        let costs = start.until(&end, 2);
        assert_eq!((costs.kb_per_s, costs.cpu_percent), (Some(2.0), 5.0));
        assert_eq!(costs.to_string(), "2.00 kB/s, 5.00 % of a core");
        let unseen = Reading { n_bytes: None, ..start };
        assert_eq!(unseen.until(&end, 2).kb_per_s, None);
    }
}
