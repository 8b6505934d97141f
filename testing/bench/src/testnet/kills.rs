//! How soon everybody knows that members were killed.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use id_testbed::{
    swarm::{Node, Swarm},
    tables::{await_forgotten, await_logs},
};

use super::phases::{secs, since};

/// How many are killed at once in the end, if there are three times as many.
const AT_ONCE: usize = 10;

/// Members that can be killed.
pub(super) trait Mortal {
    fn n_members(&self) -> usize;

    /// Kills these, the last first, and returns how soon all others knew it.
    fn kill(&mut self, victims: &[usize]) -> Result<Duration>;

    /// Starts one more, and waits until everybody knows it.
    fn replace(&mut self) -> Result<()>;
}

/// From each SIGKILL until the last of the others knew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kills {
    /// One by one, the shortest first.
    times: Vec<Duration>,
    /// Of several at once, until all of them were known to be gone.
    at_once: Duration,
}

impl Kills {
    /// Kills one after another, and has others take their places; then several at once.
    pub(super) fn watch(members: &mut impl Mortal, n_kills: u16) -> Result<Self> {
        let n_members = members.n_members();
        let mut times = Vec::new();
        for number in 0..n_kills {
            times.push(members.kill(&[victim(number.into(), n_members)])?);
            members.replace()?;
        }
        times.sort();
        let n_at_once = AT_ONCE.min(n_members / 3).max(1);
        let victims: Vec<usize> = (1..=n_at_once).rev().collect();
        let kills = Self { times, at_once: members.kill(&victims)? };
        println!(
            "  {n_kills:<3} killed    known to all after {} in the median, {} at worst",
            secs(kills.median()),
            secs(kills.worst())
        );
        println!("  {n_at_once:<3} at once   known to all after {}", secs(kills.at_once));
        Ok(kills)
    }

    pub(super) fn median(&self) -> Duration {
        self.times.get(self.times.len() / 2).copied().unwrap_or_default()
    }

    pub(super) fn worst(&self) -> Duration {
        self.times.last().copied().unwrap_or_default()
    }

    pub(super) fn at_once(&self) -> Duration {
        self.at_once
    }
}

/// Never the first, whom newcomers are told of.
fn victim(number: usize, n_members: usize) -> usize {
    const STRIDE: usize = 7;
    1 + number * STRIDE % (n_members - 1)
}

/// Nodes of ours, and how long they may take to know.
pub(super) struct Nodes<'a> {
    swarm: &'a mut Swarm,
    limit: Duration,
    n_replaced: usize,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(swarm: &'a mut Swarm, limit: Duration) -> Self {
        Self { swarm, limit, n_replaced: 0 }
    }
}

impl Mortal for Nodes<'_> {
    fn n_members(&self) -> usize {
        self.swarm.nodes().len()
    }

    fn kill(&mut self, victims: &[usize]) -> Result<Duration> {
        let at = SystemTime::now();
        let gone: Vec<Node> = victims.iter().map(|index| self.swarm.kill_one(*index)).collect();
        let deadline = Instant::now() + self.limit;
        let mut last = Duration::ZERO;
        for node in gone {
            let forgotten_at = await_forgotten(self.swarm, &node.id, deadline)?
                .with_context(|| format!("{} was killed, and is still listed", node.name))?;
            last = last.max(since(at, forgotten_at));
        }
        Ok(last)
    }

    fn replace(&mut self) -> Result<()> {
        self.n_replaced += 1;
        let name = format!("later{}", self.n_replaced);
        self.swarm.start(&name)?;
        let agreed = await_logs(self.swarm, Instant::now() + self.limit)?;
        agreed.map(drop).with_context(|| format!("not everybody knows {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_is_never_killed_and_the_others_take_turns() {
        let victims: std::collections::BTreeSet<_> = (0..29).map(|n| victim(n, 30)).collect();
        assert_eq!(victims, (1..30).collect());
        assert_eq!(victim(5, 2), 1);
    }
}
