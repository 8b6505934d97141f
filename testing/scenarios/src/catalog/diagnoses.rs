//! Six machines of an office, of which one has a fault: five causes, each in three ways or more. `id-cli doctor`, given nothing but the
//! data directory, must name the cause.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;

use super::Bound;
use crate::{
    report::Finding,
    world::{Report, World},
};

/// How long a doctor may take.
pub(super) const BOUND: Bound = super::doctor::BOUND;

const SICK: usize = 1;
const OFFICE: [&str; 4] = ["--topic", "office", "--topic-secret", "blue"];

/// Something to break, and the steps of which one must be blamed.
struct Fault {
    name: &'static str,
    steps: &'static [&'static str],
    /// Breaks it, and leaves a node on the host, or what one has left.
    cause: fn(&mut World) -> Result<()>,
}

const FAULTS: [Fault; 17] = [
    fault("its firewall drops multicast DNS", &["mdns"], |world| {
        world.set_firewall(SICK, "udp dport 5353 drop")?;
        world.start(SICK, &OFFICE)
    }),
    fault("its firewall lets only answers in", &["mdns"], |world| {
        world.set_firewall(SICK, "ct state established,related accept\nmeta l4proto udp drop")?;
        world.start(SICK, &OFFICE)
    }),
    fault("its firewall drops all UDP", &["udp"], |world| {
        world.set_firewall(SICK, "meta l4proto udp drop")?;
        start_through(world, &OFFICE)
    }),
    fault("its clock is ten minutes ahead", &["clock"], |world| shifted(world, "+10m")),
    fault("its clock is ten minutes behind", &["clock"], |world| shifted(world, "-10m")),
    fault("its clock is a month behind", &["clock"], |world| shifted(world, "-30d")),
    fault("it has another secret", &["membership"], |world| {
        start_through(world, &["--topic", "office", "--topic-secret", "red"])
    }),
    fault("it has no secret", &["membership"], |world| {
        start_through(world, &["--topic", "office", "--no-dht", "--no-relay"])
    }),
    fault("it has another topic", &["membership"], |world| {
        start_through(world, &["--topic", "ofice", "--topic-secret", "blue"])
    }),
    fault("it has another secret, and is told of nobody", &["membership"], |world| {
        world.start(SICK, &["--topic", "office", "--topic-secret", "red"])
    }),
    fault("it has no secret, and is told of nobody", &["membership"], |world| {
        world.start(SICK, &["--topic", "office", "--no-dht", "--no-relay"])
    }),
    fault("its node was killed", &["instance"], |world| ended_by(world, None)),
    fault("its node crashed", &["instance"], |world| ended_by(world, Some(Signal::SIGSEGV))),
    fault("its node hangs", &["rpc"], |world| {
        world.start(SICK, &OFFICE)?;
        world.signal(SICK, Signal::SIGSTOP)
    }),
    fault("the others deny it", &["access"], |world| {
        let id = known_id(world)?;
        world.restart_others(SICK, &[&OFFICE[..], &["--deny", &id]].concat())?;
        world.start(SICK, &OFFICE)
    }),
    fault("the others allow only each other", &["access"], |world| {
        let others =
            (2..=world.n_hosts()).map(|host| world.id(host)).collect::<Result<Vec<_>>>()?;
        world.restart_others(SICK, &[&OFFICE[..], &["--allow", &others.join(",")]].concat())?;
        world.start(SICK, &OFFICE)
    }),
    fault("it denies the others", &["access"], |world| {
        world.restart_others(SICK, &OFFICE)?;
        let others =
            (2..=world.n_hosts()).map(|host| world.id(host)).collect::<Result<Vec<_>>>()?;
        world.start(SICK, &[&OFFICE[..], &["--deny", &others.join(",")]].concat())
    }),
];

const fn fault(
    name: &'static str,
    steps: &'static [&'static str],
    cause: fn(&mut World) -> Result<()>,
) -> Fault {
    Fault { name, steps, cause }
}

pub(super) fn all(world: &mut World) -> Result<Finding> {
    let others: Vec<usize> = (2..=world.n_hosts()).collect();
    world.start_together(&others, &OFFICE)?;
    let mut longest = Duration::ZERO;
    for Fault { name, steps, cause } in &FAULTS {
        cause(world).with_context(|| format!("can't set up: {name}"))?;
        let report = world.doctor(SICK, &[])?;
        let blamed = report.json["fault"].as_str().unwrap_or("nothing");
        let Report { exit_code, took, .. } = &report;
        ensure!(
            steps.contains(&blamed) && *exit_code == Some(3),
            "{name}: doctor blames {blamed} (exit code {exit_code:?}): {}",
            report.json["cause"]
        );
        longest = longest.max(*took);
        heal(world)?;
    }
    Ok(Finding::took(longest).noting(format!("{} faults named", FAULTS.len())))
}

/// The host is as new: another node will be on it.
fn heal(world: &mut World) -> Result<()> {
    world.forget(SICK)?;
    world.set_firewall(SICK, "")?;
    world.shift_clock(SICK, "+0")?;
    Ok(())
}

/// Told of another node, as on most machines.
fn start_through(world: &mut World, flags: &[&str]) -> Result<()> {
    let peer = world.reference(2)?;
    world.start(SICK, &[flags, &["--bootstrap", &peer]].concat())
}

fn shifted(world: &mut World, offset: &str) -> Result<()> {
    world.shift_clock(SICK, offset)?;
    world.start(SICK, &OFFICE)
}

fn ended_by(world: &mut World, signal: Option<Signal>) -> Result<()> {
    world.start(SICK, &OFFICE)?;
    signal.map_or(Ok(()), |signal| world.signal(SICK, signal))?;
    world.kill(&[SICK]);
    Ok(())
}

/// The id of the node that will be on the host.
fn known_id(world: &mut World) -> Result<String> {
    world.start(SICK, &OFFICE)?;
    let id = world.id(SICK)?;
    world.stop(&[SICK])?;
    Ok(id)
}
