//! Generated histories of faults among hubs and members, on real processes.
//!
//! The invariant: within 30 s after the last fault, every pair of members connects, and every session
//! whose two ends have kept running still works. After a revocation, a session is closed unless both
//! ends prove the new secret within 10 s, so it need not survive a fault of theirs in the same history.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use id_harness::{Program, project::capture};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    super::sockets::{connect, forward, ping},
    DELAY, Nat, Strict, Usual, await_count, await_up, found, join, name, reached_after,
};
use crate::{
    network::{Dns, addr},
    report::Finding,
    world::World,
};

/// Hosts 1 to 3 can be hubs.
const MEMBERS: [usize; 4] = [4, 5, 6, 7];
/// The host that marks the network to which a member can move.
const CAFE: usize = 8;
const HUB_NAME: &str = "hub.example.org";
/// The variable that repeats a history.
const SEED: &str = "LAB_SEED";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Block {
    All,
    Udp,
    Tcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Block(usize, Block),
    Unblock(usize, Block),
    Kill(usize),
    Start(usize),
    Move(usize),
    Renumber(usize),
    Revoke(usize),
}

#[derive(Debug)]
struct History {
    n_hubs: usize,
    /// The NAT of each member, or `None` for a host that has only IPv6.
    nats: [Option<Nat>; 4],
    /// The steps, by their second.
    steps: Vec<(u64, Step)>,
}

impl History {
    /// Each host has at most one fault. Only one fault is permanent, so that one hub always remains
    /// which all members can find.
    fn generate(rng: &mut StdRng) -> Self {
        let n_hubs = rng.random_range(1..=3);
        let nats = MEMBERS.map(|_| {
            [Some(Strict), Some(Strict), Some(Strict), Some(Usual), None][rng.random_range(0..5)]
        });
        let (mut steps, mut hosts, mut has_permanent) = (Vec::new(), BTreeSet::new(), false);
        for _ in 0..5 {
            let is_hub = rng.random_bool(0.5);
            let host = if is_hub { rng.random_range(1..=n_hubs) } else { rng.random_range(4..=7) };
            let start = rng.random_range(0..20);
            let end = start + rng.random_range(2..40);
            let block = [Block::All, Block::Udp, Block::Tcp][rng.random_range(0..3)];
            let permanent = match rng.random_range(0..4) {
                0 if is_hub && n_hubs > 1 => Some(Step::Block(host, block)),
                1 if is_hub && host > 1 => Some(Step::Revoke(host)),
                0..=2 if is_hub => Some(Step::Renumber(host)),
                0 => Some(Step::Block(host, Block::Udp)),
                1 if nats[host - 4].is_some() => Some(Step::Move(host)),
                _ => None,
            };
            // The founder revokes, so it must be running then.
            if matches!(permanent, Some(Step::Revoke(_))) && !hosts.insert(1) {
                continue;
            }
            match permanent {
                _ if !hosts.insert(host) => {}
                Some(step) if !std::mem::replace(&mut has_permanent, true) => {
                    steps.push((start, step))
                }
                _ if rng.random_bool(0.3) => {
                    steps.extend([(start, Step::Kill(host)), (end, Step::Start(host))])
                }
                _ => steps
                    .extend([(start, Step::Block(host, block)), (end, Step::Unblock(host, block))]),
            }
        }
        steps.sort_by_key(|it| it.0);
        Self { n_hubs, nats, steps }
    }

    /// Returns whether `step` may end the sessions of `host`.
    fn may_end(&self, step: Step, host: usize) -> bool {
        let has_revocation = self.steps.iter().any(|it| matches!(it.1, Step::Revoke(_)));
        step == Step::Kill(host)
            || has_revocation && matches!(step, Step::Block(it, _) if it == host)
    }
}

/// Plays a new history, or the one that `LAB_SEED` names.
pub(crate) fn generated(world: &mut World) -> Result<Finding> {
    let seed = std::env::var(SEED).map_or_else(|_| Ok(rand::random::<u32>()), |it| it.parse())?;
    let history = History::generate(&mut StdRng::seed_from_u64(seed.into()));
    let note = format!("{SEED}={seed}: {history:?}");
    Ok(play(world, &history).context(note.clone())?.noting(note))
}

/// The name of the only hub gets a new address.
pub(crate) fn renumbered(world: &mut World) -> Result<Finding> {
    play(
        world,
        &History { n_hubs: 1, nats: [Some(Strict); 4], steps: vec![(0, Step::Renumber(1))] },
    )
}

fn play(world: &mut World, history: &History) -> Result<Finding> {
    set_up(world, history)?;
    let pairs: Vec<_> =
        MEMBERS.into_iter().flat_map(|a| (MEMBERS[0]..a).map(move |b| (a, b))).collect();
    let mut sessions = Vec::new();
    for &(from, to) in &pairs {
        let forwarder = forward(world, from, &format!("700{to} echo --on {}", name(to)))?;
        let stream = connect(world, from, 7000 + to as u16)?;
        ping(&stream).context("before the faults")?;
        sessions.push(((from, to), stream, forwarder));
    }
    let (start, mut commands) = (Instant::now(), Vec::new());
    for &(secs, step) in &history.steps {
        thread::sleep(Duration::from_secs(secs).saturating_sub(start.elapsed()));
        commands.extend(apply(world, step).with_context(|| format!("{step:?}"))?);
        sessions.retain(|((a, b), ..)| !history.may_end(step, *a) && !history.may_end(step, *b));
    }
    let (end, world) = (Instant::now(), &*world);
    let took = thread::scope(|scope| {
        let dials = pairs.iter().map(|&(a, b)| {
            scope.spawn(move || {
                reached_after(world, end, a, b).and_then(|_| reached_after(world, end, b, a))
            })
        });
        let dials: Vec<_> = dials.collect();
        dials
            .into_iter()
            .map(|it| it.join().ok().context("a thread has panicked")?)
            .collect::<Result<Vec<_>>>()
    })?;
    for (pair, stream, _) in &sessions {
        ping(stream).with_context(|| format!("the session of {pair:?}"))?;
    }
    Ok(Finding::took(took.into_iter().max().unwrap_or_default()))
}

fn set_up(world: &mut World, history: &History) -> Result<()> {
    world.impair(0, DELAY)?;
    world.mute_mdns()?;
    world.move_home(CAFE, Strict)?;
    // iroh omits the lab's unique local addresses on a host that has IPv4.
    let add_v6 = |host| format!("ip addr add 2a0a:44::{host}/64 dev eth0 nodad");
    for (host, nat) in MEMBERS.into_iter().zip(history.nats) {
        match nat {
            Some(nat) => world.move_home(host, nat)?,
            None => {
                _ = capture(
                    &mut world.shell(host, &format!("{}; ip -4 addr flush dev eth0", add_v6(host))),
                )?
            }
        }
    }
    (1..=history.n_hubs)
        .try_for_each(|host| capture(&mut world.shell(host, &add_v6(host))).map(drop))?;
    world.serve_zone(&[format!("--a={HUB_NAME}={}", addr(1))])?;
    (1..=world.n_hosts()).try_for_each(|host| world.network().set_dns(host, Dns::Served))?;
    found(world, &["--advertise", HUB_NAME])?;
    (2..=history.n_hubs)
        .try_for_each(|host| join(world, host, &["--serve-relay", "--listen-port", "4433"]))?;
    MEMBERS.into_iter().try_for_each(|host| join(world, host, &[]))?;
    MEMBERS.into_iter().try_for_each(|host| {
        await_count(world, host, "hubs_up", history.n_hubs as u64)?;
        await_up(world, host, MEMBERS.len() + history.n_hubs - 1)
    })
}

/// Returns a command that must keep running.
fn apply(world: &mut World, step: Step) -> Result<Option<Program>> {
    let run =
        |world: &World, host, script: String| capture(&mut world.shell(host, &script)).map(drop);
    match step {
        Step::Block(host, block) => {
            let only = match block {
                Block::All => "",
                Block::Udp => "meta l4proto udp",
                Block::Tcp => "meta l4proto tcp",
            };
            let rules = format!(
                "nft 'add table inet cut
                 add chain inet cut i {{ type filter hook input priority 0; iifname != lo {only} drop; }}
                 add chain inet cut o {{ type filter hook output priority 0; oifname != lo {only} drop; }}'"
            );
            run(world, host, rules)?;
        }
        Step::Unblock(host, _) => run(world, host, "nft delete table inet cut".to_owned())?,
        Step::Kill(host) => world.kill(&[host]),
        Step::Start(host) => world.start(host, &[])?,
        Step::Move(host) => world.move_beside(host, CAFE)?,
        Step::Renumber(host) => {
            let new = format!("10.77.100.{host}");
            let route = capture(&mut world.shell(host, "ip -4 route show default"))?;
            let script = format!(
                "ip -4 addr flush dev eth0; ip addr add {new}/16 dev eth0; ip route add {route}"
            );
            run(world, host, script)?;
            if host == 1 {
                world.serve_zone(&[format!("--a={HUB_NAME}={new}")])?;
            }
        }
        Step::Revoke(host) => return world.start_cli(1, &["revoke", &name(host)]).map(Some),
    }
    Ok(None)
}
