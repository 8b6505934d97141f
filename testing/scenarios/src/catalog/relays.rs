//! Relays that go, and relays of an operator's own.

use std::time::{Duration, SystemTime};

use anyhow::{Result, bail};

use super::{PATIENCE, agreed_since, since};
use crate::{network::Nat, report::Finding, world::World};

/// How a relay ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// Its program ends, and its host says so.
    Killed,
    /// Its host is gone.
    Unplugged,
}

pub(super) fn killed(world: &mut World) -> Result<Finding> {
    gone(world, End::Killed)
}

pub(super) fn unplugged(world: &mut World) -> Result<Finding> {
    gone(world, End::Unplugged)
}

/// Two homes whose only way is a relay. When it goes, the other one that they are configured with has just come.
fn gone(world: &mut World, end: End) -> Result<Finding> {
    const RELAYS: [usize; 2] = [3, 4];
    for host in [1, 2] {
        world.move_home(host, Nat::Strict)?;
    }
    let relays = RELAYS.map(|host| world.relay_on(host)).join(",");
    let flags = ["--no-dht", "--relay", &relays];
    world.start_relay_on(RELAYS[0])?;
    world.start(1, &flags)?;
    let peer = world.ticket(1)?;
    world.start(2, &[&flags[..], &["--bootstrap", &peer]].concat())?;
    if let Err(gaps) = world.await_agreement(&[1, 2], PATIENCE)? {
        bail!("they don't meet at the first relay: {gaps}");
    }
    // Connections have come to rest.
    std::thread::sleep(Duration::from_secs(5));
    world.start_relay_on(RELAYS[1])?;
    let gone_at = SystemTime::now();
    match end {
        End::Killed => world.end_helper(&format!("relay-{}", RELAYS[0])),
        End::Unplugged => world.switch_off(&RELAYS[..1])?,
    }
    match world.await_new_neighbours(&[1, 2], gone_at, 2 * PATIENCE)? {
        Some(met_at) => Ok(Finding::took(since(gone_at, met_at))),
        None => Ok(Finding::timed_out(format!("after {:?}", 2 * PATIENCE))),
    }
}

pub(super) fn own(world: &mut World) -> Result<Finding> {
    join_by_own_relay(world, Nat::Usual)?;
    let started_at = world.started_at(2)?;
    Ok(match world.await_direct_path(2, 1, PATIENCE)? {
        Some(direct_at) => Finding::took(since(started_at, direct_at)),
        None => Finding::timed_out("they go on by the relay"),
    })
}

pub(super) fn own_behind_strict_nat(world: &mut World) -> Result<Finding> {
    let (relay, peer) = join_by_own_relay(world, Nat::Strict)?;
    let started_at = world.started_at(2)?;
    let agreed = agreed_since(world, &[1, 2], started_at)?;
    Ok(agreed.noting(world.describe_path(2, &peer, &relay)?))
}

/// Two homes and a relay as `packaging/relay` describes it. Returns its URL, and the ticket of the first.
fn join_by_own_relay(world: &mut World, nat: Nat) -> Result<(String, String)> {
    for host in [1, 2] {
        world.move_home(host, nat)?;
    }
    let relay = world.start_own_relay()?;
    let flags = ["--no-dht", "--relay", relay.as_str()];
    world.start(1, &flags)?;
    let peer = world.ticket(1)?;
    world.start(2, &[&flags[..], &["--bootstrap", &peer]].concat())?;
    Ok((relay, peer))
}
