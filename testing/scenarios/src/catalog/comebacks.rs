//! Machines and secrets that return after a fault: the entitled ones are served, and no others.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::{
    PRIVATE,
    age::{await_members, cli_stderr, entry, roster, set_clocks, zero},
    revocation::{Kind, shared_secret_office},
    roster::{await_agreement, await_one_network, office, secret, until},
    standing::{await_standing, invitation},
};
use crate::{report::Finding, world::World};

const HUB: usize = 1;
const SERVER: usize = 2;
const GUEST: usize = 3;

/// Starts an office with a guest, which then loses power.
fn office_without_guest(world: &mut World) -> Result<()> {
    set_clocks(world, "+0")?;
    office(world, 2)?;
    let flags = ["--name", "guest", "--reusable", "--expires", "90d"];
    world.start(GUEST, &["join", &invitation(world, HUB, &flags)?])?;
    await_members(world, SERVER, &[GUEST])?;
    let id = world.id(GUEST)?;
    world.kill(&[GUEST]);
    until("the guest is lost", || {
        let gone = world.document(HUB, &["peers", "--depth", "0"])?["gone"].clone();
        Ok(gone[0]["node_id"] == id)
    })
}

/// Stops the office until the guest's lease has lapsed.
fn take_holiday(world: &mut World) -> Result<()> {
    world.stop(&[HUB, SERVER])?;
    set_clocks(world, "+3d")
}

/// Starts the guest before the members, which dial their saved peers when they start.
fn ensure_guest_stays_out(world: &mut World, standing: &str) -> Result<Finding> {
    world.start(GUEST, &[])?;
    world.start_together(&[HUB, SERVER], &[])?;
    await_standing(world, GUEST, standing)?;
    await_one_network(world, &[HUB, SERVER], &[GUEST])?;
    ensure!(entry(world, HUB, GUEST)?.is_null(), "the guest is a member again");
    Ok(Finding::count(0))
}

/// The guest's invitation is revoked while the guest is off.
pub(super) fn closed_invitation(world: &mut World) -> Result<Finding> {
    office_without_guest(world)?;
    world.expect(HUB, &["revoke", "--invitation", "guest"], 0)?;
    take_holiday(world)?;
    ensure_guest_stays_out(world, "expired")
}

/// The operator runs the command that `members` advises for a former member.
pub(super) fn advice(world: &mut World) -> Result<Finding> {
    office_without_guest(world)?;
    take_holiday(world)?;
    world.start(HUB, &[])?;
    let said = cli_stderr(world, HUB, &["members", "--timeout", "1"])?;
    ensure!(said.contains("may still be running") && !said.contains("run `"), "alone: {said}");
    world.start(SERVER, &[])?;
    await_agreement(world, &[HUB, SERVER])?;
    let said = cli_stderr(world, HUB, &["members"])?;
    let advice = id_harness::between(&said, "run `id-cli ", "`");
    let advice: Vec<_> =
        advice.with_context(|| format!("members says {said}"))?.split(' ').collect();
    world.expect(HUB, &advice, 0)?;
    let said = cli_stderr(world, HUB, &["members"])?;
    ensure!(!said.contains("may still hold"), "the warning stays: {said}");
    world.stop(&[HUB, SERVER])?;
    ensure_guest_stays_out(world, "revoked")
}

/// A server whose flags have the first secret loses its keyring after a revocation, and restarts
/// alone.
pub(super) fn damaged_keyring(world: &mut World, kind: Kind) -> Result<Finding> {
    shared_secret_office(world, 3)?;
    if kind == Kind::Roster {
        world.expect(HUB, &["members", "adopt", "--yes"], 0)?;
    }
    kind.revoke(world, HUB, "n03")?;
    await_one_network(world, &[HUB, SERVER], &[GUEST])?;
    let current = secret(world, HUB)?;
    world.kill(&[HUB, SERVER]);
    zero(world, SERVER, &["keyring"])?;
    for run in ["the first", "the second"] {
        world.start(SERVER, &PRIVATE)?;
        ensure!(secret(world, SERVER)? == current, "{run} run has returned to the old secret");
        world.expect(GUEST, &["peers", &world.reference(SERVER)?], 5)?;
        world.stop(&[SERVER])?;
    }
    world.start_together(&[HUB, SERVER], &PRIVATE)?;
    await_agreement(world, &[HUB, SERVER])?;
    Ok(Finding::count(0))
}

/// The only operator revokes while the others are off, and then loses its roster. It gets a copy
/// that lacks the revocation.
pub(super) fn damaged_roster(world: &mut World) -> Result<Finding> {
    office(world, 3)?;
    world.stop(&[SERVER, GUEST])?;
    world.expect(HUB, &["revoke", "n03"], 0)?;
    world.kill(&[HUB]);
    zero(world, HUB, &["roster"])?;
    world.start_together(&[SERVER, GUEST], &[])?;
    world.start(HUB, &[])?;
    await_standing(world, GUEST, "revoked")?;
    await_one_network(world, &[HUB, SERVER], &[GUEST])?;
    Ok(Finding::count(0))
}

/// A server is cut off, and its backup runs on a spare, which loses power. Measures how long the
/// server takes to be listed again.
pub(super) fn stand_in(world: &mut World) -> Result<Finding> {
    let (other, spare) = (3, 4);
    office(world, 3)?;
    world.copy_data_dir(SERVER, spare)?;
    std::fs::remove_file(world.data_dir(spare).join("seq"))?;
    let await_state = |world: &World, state: &str| {
        let what = format!("the server is {state}");
        until(&what, || Ok(entry(world, HUB, SERVER)?["state"] == state))
    };
    world.cut(&[SERVER])?;
    await_state(world, "offline")?;
    world.start(spare, &[])?;
    await_state(world, "up")?;
    world.kill(&[spare]);
    await_state(world, "offline")?;
    let start = Instant::now();
    world.heal(&[SERVER])?;
    [HUB, other].into_iter().try_for_each(|host| await_members(world, host, &[SERVER]))?;
    Ok(Finding::took(start.elapsed()))
}

/// The only operator revokes while its clock is years ahead. The workers' invitation must still
/// admit a newcomer afterwards.
pub(super) fn operator_clock(world: &mut World) -> Result<Finding> {
    let (phone, workers) = (2, [3, 4]);
    world.set_clock(HUB, "+0")?;
    office(world, 2)?;
    let web = invitation(world, HUB, &["--name", "web", "--reusable", "--expires", "90d"])?;
    world.start(workers[0], &["join", &web])?;
    await_members(world, HUB, &workers[..1])?;
    let id = world.id(phone)?;
    world.stop(&[phone])?;
    world.set_clock(HUB, "+8y")?;
    until(
        "the node has noticed the jump",
        || Ok(roster(world, HUB).is_ok_and(|it| !it.is_null())),
    )?;
    let said = cli_stderr(world, HUB, &["revoke", &id, "--timeout", "2"])?;
    ensure!(said.contains("revoked: "), "it does not work: {said}");
    world.set_clock(HUB, "+0")?;
    await_one_network(world, &[HUB, workers[0]], &[])?;
    let invitations = roster(world, workers[0])?["invitations"].clone();
    world.start(workers[1], &["join", &web]).with_context(|| format!("beside {invitations}"))?;
    await_members(world, HUB, &workers)?;
    Ok(Finding::count(0))
}
