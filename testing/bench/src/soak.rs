//! `cargo xtask soak`: nodes come and go for hours. Are the tables right meanwhile, and do those grow that stay?

mod growth;
mod truth;

use std::{
    path::PathBuf,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use id_harness::{
    project::{Binaries, Project},
    swarm::{self, Swarm},
    tables,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::{
    growth::Growth,
    truth::{End, Life, Truth},
};

/// Lets nodes come and go for hours, and watches tables and memory.
///
/// A quarter of the nodes stay. Of the others, one after another ends, by SIGTERM or SIGKILL; a new node takes its place, or one
/// that has gone before comes back. The nodes' logs tell how right each table was at any instant. Of those that stay,
/// memory, descriptors, tasks and connections are read every minute.
#[derive(Debug, Args)]
pub struct Soak {
    /// How many nodes run at the same time
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(4..=500))]
    nodes: u16,
    /// How long it takes
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// How many of a hundred nodes are replaced each minute
    #[arg(long, value_name = "PERCENT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=100))]
    churn: u16,
    /// Choose the same nodes as an earlier run
    #[arg(long)]
    seed: Option<u64>,
    /// Run the id-node and id-cli of this directory, instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// How long the first nodes may take to know each other.
const JOIN_LIMIT: Duration = Duration::from_secs(60);
const MINUTE: Duration = Duration::from_secs(60);
/// Of how many one stays.
const ONE_STAYS_OF: usize = 4;

impl Soak {
    /// Fails if tables were wrong, or if nodes grow.
    pub fn run(&self, project: &Project) -> Result<()> {
        let binaries = match &self.programs {
            Some(dir) => Binaries::in_dir(dir)?,
            None => project.build_binaries()?,
        };
        let seed = self.seed.unwrap_or_else(rand::random);
        println!(
            "{} nodes, {} % of them replaced a minute, for {} minutes, seed {seed}",
            self.nodes, self.churn, self.minutes
        );
        let mut swarm = match swarm::no_loopback() {
            None => Swarm::isolated(&binaries.node)?,
            Some(_) => Swarm::new(&binaries.node)?,
        };
        self.play(&mut swarm, &binaries, StdRng::seed_from_u64(seed))?;
        swarm.stop()
    }

    fn play(&self, swarm: &mut Swarm, binaries: &Binaries, rng: StdRng) -> Result<()> {
        for number in 1..=self.nodes {
            swarm.start(&format!("n{number:03}"))?;
        }
        let agreed = tables::await_logs(swarm, Instant::now() + JOIN_LIMIT)?;
        agreed.with_context(|| format!("they don't know each other after {JOIN_LIMIT:?}"))?;

        let n_stay = usize::from(self.nodes) / ONE_STAYS_OF;
        let begin = SystemTime::now();
        let mut churn = Churn { rng, n_stay, n_changes: 0, gone: Vec::new(), lives: Vec::new() };
        let mut growth = Growth::new(&swarm.nodes()[..n_stay]);
        let started = Instant::now();
        let end = started + MINUTE * u32::try_from(self.minutes)?;
        let gap = MINUTE.mul_f64(100.0 / f64::from(self.nodes) / f64::from(self.churn));
        let (mut next_change, mut next_reading) = (started + gap, started);
        while next_change.min(next_reading) < end {
            thread::sleep(next_change.min(next_reading).saturating_duration_since(Instant::now()));
            if next_reading <= next_change {
                growth.read(swarm, &binaries.cli, started.elapsed())?;
                next_reading += MINUTE;
            } else {
                churn.replace_one(swarm)?;
                next_change += gap;
            }
        }
        let window = begin..SystemTime::now();
        let dead = swarm.dead()?;
        ensure!(dead.is_empty(), "ended by themselves: {}", dead.join(", "));
        swarm.follow_logs()?;
        churn
            .lives
            .extend(swarm.nodes().iter().map(|node| Life::of(node, window.end, End::RunsOn)));
        println!("{} nodes were replaced", churn.n_changes);
        let truth = Truth::of(&churn.lives, &window);
        truth.print();
        growth.print();
        truth.check()?;
        growth.check()
    }
}

/// Who came and went.
struct Churn {
    rng: StdRng,
    n_stay: usize,
    n_changes: u32,
    /// Whose turn it is to come back.
    gone: Vec<String>,
    lives: Vec<Life>,
}

impl Churn {
    fn replace_one(&mut self, swarm: &mut Swarm) -> Result<()> {
        self.n_changes += 1;
        let index = self.n_stay + self.rng.random_range(0..swarm.nodes().len() - self.n_stay);
        let at = SystemTime::now();
        let (mut node, end) = match self.rng.random_range(0..2) {
            0 => (swarm.kill_one(index), End::Killed),
            _ => (swarm.stop_one(index)?, End::Stopped),
        };
        node.log.follow()?;
        self.lives.push(Life::of(&node, at, end));
        self.gone.push(node.name);
        let name = match self.rng.random_range(0..2) {
            0 => self.gone.swap_remove(self.rng.random_range(0..self.gone.len())),
            _ => format!("later{}", self.n_changes),
        };
        swarm.start(&name)?;
        Ok(())
    }
}
