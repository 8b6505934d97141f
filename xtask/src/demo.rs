//! `cargo xtask demo`: five nodes, one crawl, one crash, nothing left behind.

use std::{
    env,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use clap::Args;
use id_harness::{
    forget_settings,
    project::{Binaries, line, pass},
    swarm::Swarm,
    tables,
};

const NAMES: [&str; 5] = ["ash", "birch", "cedar", "elm", "oak"];

/// How long the nodes may take to know each other. Two seconds is what they should take.
const LIMIT: Duration = Duration::from_secs(10);
/// Origin: the guarantee for a dead peer. It usually takes five seconds.
const CRASH_LIMIT: Duration = Duration::from_secs(30);

/// Starts five nodes on this machine, crawls them, kills one, and stops the rest.
#[derive(Debug, Args)]
pub(crate) struct Demo {}

impl Demo {
    /// Shows the programs that were built with this one (by `xtask/launcher`).
    pub(crate) fn run(&self) -> Result<()> {
        let program = env::current_exe()?;
        show(&Binaries::in_dir(program.parent().context("programs are in a directory")?)?)
    }
}

/// Shows programs that are built already.
pub(crate) fn show(binaries: &Binaries) -> Result<()> {
    let mut swarm = Swarm::new(&binaries.node)?;
    crawl(&mut swarm, &binaries.cli)?;
    crash(&mut swarm, &binaries.cli)?;
    swarm.stop()?;
    println!("\nThe other four stopped, and everything they wrote is deleted.");
    Ok(())
}

fn crawl(swarm: &mut Swarm, cli: &Path) -> Result<()> {
    println!("Five nodes on this machine; each but the first is told of the first:\n");
    for name in NAMES {
        println!("$ {} &", swarm.start(name)?.command);
    }
    let last_start = Instant::now();
    let agreed = tables::await_logs(swarm, last_start + LIMIT)?;
    tables::prove(swarm, cli, last_start + LIMIT)?;
    agreed.context("the tables are right, but the logs don't say so")?;

    println!("\nEach knows the other four. What the last of them leads to:\n");
    let mut command = crawl_from(swarm, cli);
    println!("$ {}", line(&command));
    pass(&mut command)
}

fn crash(swarm: &mut Swarm, cli: &Path) -> Result<()> {
    let (killed, start) = (swarm.kill_one(0), Instant::now());
    println!("\nNow {} crashes, without a goodbye:\n\n$ kill -9 {}", NAMES[0], killed.pid());
    tables::await_forgotten(swarm, &killed.id, start + CRASH_LIMIT)?
        .context("the crash is not detected")?;
    let took = start.elapsed();
    tables::prove(swarm, cli, start + CRASH_LIMIT)?;
    println!("\nAfter {:.1} s, all others know:\n", took.as_secs_f64());
    let mut command = Command::new(cli);
    command.arg("peers").arg(swarm.nodes()[0].reference()).args(["--depth", "0", "--no-relay"]);
    forget_settings(&mut command);
    println!("$ {}", line(&command));
    pass(&mut command)
}

/// The crawl starts at the node that was told least; it must find all five.
fn crawl_from(swarm: &Swarm, cli: &Path) -> Command {
    let last = &swarm.nodes()[NAMES.len() - 1];
    let mut command = Command::new(cli);
    command.arg("peers").arg(last.reference()).args(["--depth", "-1", "--no-relay"]);
    command.args(["--min-peers", &NAMES.len().to_string()]);
    forget_settings(&mut command);
    command
}
