//! The secret of a private network is changed under load, while nodes are restarted and killed: is anybody missing meanwhile?

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Stdio,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::poll;
use id_testbed::{
    project::{Binaries, capture},
    swarm::{Node, REST, Swarm},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::Value;

use super::{
    costs::Reading,
    phases::{agree, secs, since, start_all},
    rest::{self, Windows},
    with_nodes,
};

/// How many are restarted during each change.
const N_RESTARTED: usize = 3;
/// How long a node may be missing. Origin: what was asked for.
const MISSING_LIMIT: Duration = Duration::from_secs(3);
/// How soon all have left the old network. Origin: the same.
const ALONE_LIMIT: Duration = Duration::from_secs(30);
/// How long nodes may take to know each other.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(60);
/// How long the first node may wait for the others, in seconds. Origin: [`AGREEMENT_LIMIT`].
const PATIENCE: &str = "60";
/// Crawls of all nodes, one after another, that go on during the change.
const N_CRAWLERS: usize = 2;
const SECRET: &str = "correct horse battery staple";

/// When a process of a node ran, and whom it listed when.
struct Life {
    id: String,
    name: String,
    from: SystemTime,
    to: SystemTime,
    listed: BTreeMap<String, Vec<std::ops::Range<SystemTime>>>,
}

/// Changes the secret so often, and prints the longest times.
pub(super) fn change(
    binaries: &Binaries,
    n_nodes: u16,
    n_times: u64,
    windows: Windows,
) -> Result<()> {
    let (mut missing, mut alone) = (Vec::new(), Vec::new());
    for seed in 1..=n_times {
        let measured = with_nodes(binaries, |swarm| {
            start_private(swarm, &binaries.cli, n_nodes)?;
            if seed == 1 {
                costs(swarm, &binaries.cli, windows)?;
            }
            let rng = StdRng::seed_from_u64(seed);
            let (missing, alone) = Round { swarm, cli: &binaries.cli, rng }.play()?;
            println!(
                "seed {seed}: a live node was missing for {} at most; all were in the new network alone {} after the last step",
                secs(missing),
                secs(alone)
            );
            // Here, so that the logs stay.
            ensure!(missing <= MISSING_LIMIT, "a node was missing for too long");
            ensure!(alone <= ALONE_LIMIT, "the old network was left too late");
            Ok((missing, alone))
        })?;
        missing.push(measured.0);
        alone.push(measured.1);
    }
    let [missing, alone] =
        [missing, alone].map(|times| times.into_iter().max().unwrap_or_default());
    println!("at worst {} and {}", secs(missing), secs(alone));
    Ok(())
}

/// Starts nodes that trust the operator of the first.
fn start_private(swarm: &mut Swarm, cli: &Path, n_nodes: u16) -> Result<()> {
    let secret = swarm.dir().join("secret");
    fs::write(&secret, SECRET)?;
    let secret = secret.to_str().context("an odd path")?.to_owned();
    swarm.add_flags(&["--topic", "office", "--topic-secret-file", &secret, "--no-mdns"]);
    swarm.start("n00")?;
    let status: Value = serde_json::from_str(&secret_command(swarm, cli, &["status", "--json"])?)?;
    let operator = status["operators"][0].as_str().context("no operator")?.to_owned();
    swarm.add_flags(&["--secret-operator", &operator]);
    start_all(swarm, n_nodes - 1)?;
    agree(swarm, cli, AGREEMENT_LIMIT)
}

/// Runs a step at the first node.
fn secret_command(swarm: &Swarm, cli: &Path, step: &[&str]) -> Result<String> {
    let mut command = swarm.program(cli);
    id_harness::forget_settings(&mut command);
    command.arg("secret").args(step).arg("--data-dir").arg(swarm.dir().join("n00"));
    capture(&mut command)
}

/// What nodes cost at rest in one network and in two.
fn costs(swarm: &mut Swarm, cli: &Path, windows: Windows) -> Result<()> {
    let measure = |swarm: &mut Swarm| {
        let start = Reading::take(swarm)?;
        rest::watch(swarm, windows, &start, Instant::now())
    };
    let one = measure(swarm)?;
    secret_command(swarm, cli, &["add", "--timeout", PATIENCE])?;
    let two = measure(swarm)?;
    println!("at rest in one network: {}, {:.1} MiB", one.rest, one.rss_mib);
    println!("at rest in two:         {}, {:.1} MiB", two.rest, two.rss_mib);
    secret_command(swarm, cli, &["remove", "--yes"]).map(drop)
}

struct Round<'a> {
    swarm: &'a mut Swarm,
    cli: &'a Path,
    rng: StdRng,
}

impl Round<'_> {
    /// Returns for how long a live node was missing from another's table, and when all had left the old network.
    fn play(mut self) -> Result<(Duration, Duration)> {
        let crawlers: Vec<_> = (0..N_CRAWLERS).map(|_| self.crawl()).collect::<Result<_>>()?;
        let mut lives = Vec::new();
        // Never the first, at which the steps are made.
        let mut victims: Vec<String> =
            self.swarm.nodes()[1..].iter().map(|node| node.name.clone()).collect();
        victims.shuffle(&mut self.rng);
        victims.truncate(N_RESTARTED + 1);
        let began_at = SystemTime::now();
        // Each of them has its moment before a step, or right behind it.
        let mut moments: Vec<(usize, Duration, String)> = victims
            .into_iter()
            .map(|name| {
                let wait = Duration::from_millis(self.rng.random_range(0..1500));
                (self.rng.random_range(0..3), wait, name)
            })
            .collect();
        moments.sort();
        let killed = moments[self.rng.random_range(0..moments.len())].2.clone();
        let steps: [&[&str]; 3] = [&["add", "--timeout", PATIENCE], &["use"], &["remove", "--yes"]];
        for (number, step) in steps.into_iter().enumerate() {
            let mut command = self.swarm.program(self.cli);
            id_harness::forget_settings(&mut command);
            command.arg("secret").args(step).arg("--data-dir").arg(self.swarm.dir().join("n00"));
            let mut running =
                self.swarm.spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
            for (_, wait, name) in moments.iter().filter(|(at, ..)| *at == number) {
                thread::sleep(*wait);
                self.end(name, *name == killed, &mut lives)?;
            }
            let ended = poll(Instant::now() + AGREEMENT_LIMIT, REST, || running.ended())?;
            ensure!(ended.is_some(), "`secret {}` doesn't end", step[0]);
        }
        let last_step_at = SystemTime::now();
        let alone = self.await_alone(last_step_at)?;
        thread::sleep(MISSING_LIMIT);
        drop(crawlers);
        self.swarm.follow_logs()?;
        let now = SystemTime::now();
        lives.extend(self.swarm.nodes().iter().map(|node| Life::of(node, now)));
        Ok((longest_absence(&lives, began_at)?, alone))
    }

    /// Lists all peers by asking each, again and again.
    fn crawl(&self) -> Result<id_harness::Process> {
        let cli = self.cli.to_str().context("an odd path")?;
        let data_dir = self.swarm.dir().join("n00");
        let script = format!(
            "while :; do '{cli}' peers --depth -1 --format tsv --data-dir '{}'; done",
            data_dir.display()
        );
        let mut command = self.swarm.program(Path::new("sh"));
        command.args(["-c", &script]).stdout(Stdio::null()).stderr(Stdio::null());
        self.swarm.spawn(&mut command)
    }

    /// Kills a node, or stops it and starts it again.
    fn end(&mut self, name: &str, is_killed: bool, lives: &mut Vec<Life>) -> Result<()> {
        let index = self.swarm.nodes().iter().position(|node| node.name == name);
        let index = index.with_context(|| format!("{name} doesn't run"))?;
        let ended_at = SystemTime::now();
        let mut node = match is_killed {
            true => self.swarm.kill_one(index),
            false => self.swarm.stop_one(index)?,
        };
        node.log.follow()?;
        lives.push(Life::of(&node, ended_at));
        if !is_killed {
            self.swarm.start_again(name, lives.len())?;
        }
        Ok(())
    }

    fn await_alone(&mut self, last_step_at: SystemTime) -> Result<Duration> {
        let deadline = Instant::now() + 2 * ALONE_LIMIT;
        let alone = poll(deadline, REST * 4, || {
            self.swarm.follow_logs()?;
            let alone: Option<Vec<_>> =
                self.swarm.nodes().iter().map(|node| node.log.alone_in()).collect();
            let Some(alone) = alone else { return Ok(None) };
            let is_one = alone.iter().all(|(network, _)| *network == alone[0].0);
            Ok(is_one.then(|| alone.iter().map(|(_, at)| *at).max()).flatten())
        })?;
        match alone {
            Some(at) => Ok(since(last_step_at, at)),
            None => {
                let late = self.swarm.nodes().iter().filter(|node| node.log.alone_in().is_none());
                let names: Vec<_> = late.map(|node| node.name.as_str()).collect();
                bail!("still in two networks, or in another one: {}", names.join(", "))
            }
        }
    }
}

impl Life {
    fn of(node: &Node, to: SystemTime) -> Self {
        let from = node.started_at + node.served_after;
        let (id, name) = (node.id.clone(), node.name.clone());
        Self { id, name, from, to, listed: node.log.listed(to) }
    }
}

/// The longest time for which a live node wasn't listed by another live one.
fn longest_absence(lives: &[Life], began_at: SystemTime) -> Result<Duration> {
    let mut longest = Duration::ZERO;
    for by in lives {
        for of in lives.iter().filter(|of| of.id != by.id) {
            let (from, to) = (by.from.max(of.from).max(began_at), by.to.min(of.to));
            if from >= to {
                continue;
            }
            let mut missing_since = from;
            for span in by.listed.get(&of.id).into_iter().flatten() {
                let gap = since(missing_since, span.start.min(to));
                if gap > longest {
                    longest = gap;
                    println!("  {} missed {} for {}", by.name, of.name, secs(gap));
                }
                missing_since = missing_since.max(span.end);
            }
            let gap = since(missing_since, to);
            if gap > longest {
                longest = gap;
                println!("  {} missed {} for {} in the end", by.name, of.name, secs(gap));
            }
        }
    }
    Ok(longest)
}
