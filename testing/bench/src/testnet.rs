//! `cargo xtask testnet`: many real nodes on this machine, when all of them know each other, and what that costs.

mod costs;
mod phases;
mod rest;

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use clap::Args;
use id_harness::{
    project::{Binaries, Project},
    swarm::{self, Swarm},
};

use self::{
    phases::{join, leave, print_sources, prove, settle},
    rest::{Bounds, Windows},
};

/// Starts many nodes on this machine and measures when all of them know each other, and what each costs.
///
/// The nodes are started one after another, each when the one before it serves, and each is told of
/// the first. When every table holds every other node, traffic and processor time are measured while the
/// network settles and at rest. Then one more joins, and one is stopped. It is a failure if a table is wrong at a
/// time limit; who misses whom is printed then.
#[derive(Debug, Args)]
pub struct Testnet {
    /// How many nodes
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(2..=999))]
    nodes: u16,
    /// How long they may take, from the last start, to know each other; so again for the joiner and
    /// for the leaver
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// How many seconds after the last start the network should be at rest
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    settle: u64,
    /// How many seconds to measure at rest
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..))]
    rest: u64,
    /// Run the id-node and id-cli of this directory, instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// How many nodes [`check_rest`] starts. Origin: churn among neighbours shows only above 45 nodes.
const MANY: u16 = 100;
const MANY_LIMIT: Duration = Duration::from_secs(60);
/// The third minute after the last start.
const MANY_WINDOWS: Windows =
    Windows { settle: Duration::from_secs(120), rest: Duration::from_secs(60) };
/// Origin: 100 nodes send 0.6 kB/s each at rest, and 57 kB/s if neighbours keep changing.
const REST: Bounds = Bounds { kb_per_s: 1.5, changes_per_min: 1.0 };

impl Testnet {
    /// Builds the programs and measures them.
    pub fn run(&self, project: &Project) -> Result<()> {
        let binaries = match &self.programs {
            Some(dir) => Binaries::in_dir(dir)?,
            None => project.build_binaries()?,
        };
        let limit = Duration::from_secs(self.seconds);
        let windows = Windows {
            settle: Duration::from_secs(self.settle),
            rest: Duration::from_secs(self.rest),
        };
        with_nodes(&binaries, |swarm| {
            settle(swarm, &binaries.cli, self.nodes, limit, windows)?;
            prove(swarm, &binaries.cli, limit)?;
            join(swarm, &binaries.cli, limit)?;
            leave(swarm, &binaries.cli, limit)
        })?;
        print_sources();
        Ok(())
    }
}

/// Checks that a hundred nodes converge and come to rest.
pub fn check_rest(binaries: &Binaries) -> Result<()> {
    with_nodes(binaries, |swarm| {
        let profile = settle(swarm, &binaries.cli, MANY, MANY_LIMIT, MANY_WINDOWS)?;
        REST.check(&profile.rest, profile.changes_per_min)?;
        prove(swarm, &binaries.cli, MANY_LIMIT)
    })
}

/// Runs `play` with nodes in a network namespace of their own, if the system grants one. Keeps their files if it fails.
fn with_nodes<T>(binaries: &Binaries, play: impl FnOnce(&mut Swarm) -> Result<T>) -> Result<T> {
    let mut swarm = match swarm::no_loopback() {
        None => Swarm::isolated(&binaries.node)?,
        Some(obstacle) => {
            println!("traffic isn't measured: {obstacle}");
            Swarm::new(&binaries.node)?
        }
    };
    let played = play(&mut swarm)?;
    swarm.stop()?;
    Ok(played)
}
