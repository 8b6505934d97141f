//! Members in trouble, and what they say about it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::roster::{await_agreement, await_one_network, office, until};
use crate::{
    network::{Dns, addr},
    report::Finding,
    world::World,
};

const HUB: &str = "hub.lab.example";

pub(super) fn invitation(world: &World, by: usize, flags: &[&str]) -> Result<String> {
    let [invitation, _] = world.expect(by, &[&["invite"], flags].concat(), 0)?;
    Ok(invitation)
}

pub(super) fn await_standing(world: &World, host: usize, state: &str) -> Result<()> {
    let metric = format!("id_standing{{state=\"{state}\"}} 1");
    until(&format!("host {host} is {state}"), || Ok(world.get(host, "/metrics")?.contains(&metric)))
        .with_context(|| world.cli(host, &["status"]).unwrap_or_default().0)
}

/// A running and a stopped machine are revoked, say so everywhere, and return by one invitation.
pub(super) fn revoked(world: &mut World) -> Result<Finding> {
    office(world, 3)?;
    world.stop(&[3])?;
    let start = Instant::now();
    world.expect(1, &["revoke", "n02"], 0)?;
    await_standing(world, 2, "revoked")?;
    let running = start.elapsed();
    let again = invitation(world, 1, &["--name", "n03", "--replace"])?;
    world.expect(1, &["revoke", "n03"], 3)?;
    let start = Instant::now();
    world.start(3, &[])?;
    await_standing(world, 3, "revoked")?;
    let restarted = start.elapsed();
    let standing = &world.document(3, &["status"])?["status"]["standing"];
    ensure!(standing["cause"] == "n01 has revoked this machine", "{standing}");
    ensure!(world.document(3, &["doctor"])?["fault"] == "standing", "doctor blames another step");
    world.expect(3, &["members"], 3)?;
    ensure!(world.get(3, "/peers")?.contains("n01 has revoked"), "the page does not say it");
    ensure!(!world.logged(3, "standing")?.is_empty(), "the log does not say it");
    ensure!(world.document(3, &["members"])?["former"][0].is_null(), "it learns other records");
    ensure!(world.run_node(3, &["join", &again, "--no-start"])?.0 == Some(1), "join has no effect");
    world.stop(&[3])?;
    ensure!(world.document(3, &["doctor"])?["fault"] == "instance", "a stopped node is no fault");
    world.start(3, &["join", &again])?;
    await_one_network(world, &[1, 3], &[2])?;
    Ok(Finding::took(running).also_within("the restarted node", restarted, Duration::from_secs(10)))
}

/// `join` names a closed port and a wrong clock, uses no invitation on them, and finds a moved member.
pub(super) fn obstacles(world: &mut World) -> Result<Finding> {
    world.start(1, &["init", "office", "--bind", "0.0.0.0:4433"])?;
    let [first, second] = [invitation(world, 1, &[])?, invitation(world, 1, &[])?];
    world.shift_clock(2, "+10m")?;
    let (code, error) = world.run_node(2, &["join", &first, "--no-start", "--timeout", "5"])?;
    ensure!(code == Some(1) && error.contains("set the time"), "{code:?}: {error}");
    world.renumber()?;
    let blocked = ["join", &first, "--no-start", "--no-mdns", "--timeout", "6"];
    let (code, error) = world.run_node(3, &blocked)?;
    let progress = format!("still trying {}:4433", addr(1));
    ensure!(code == Some(1) && error.contains(&progress) && error.contains("firewall"), "{error}");
    let moved = format!("{}:4433", world.network().addrs(1).0);
    world.start(3, &["join", &first, "--no-mdns", "--bootstrap", &moved])?;
    world.use_small_disk(4)?;
    let (code, said) = world.run_node(4, &["join", &second, "--no-start", "--name", "n04"])?;
    ensure!(code == Some(0) && said.ends_with("joined office as n04\n"), "by mDNS: {said}");
    until("the page lists the member that never ran", || {
        Ok(world.get(1, "/peers?q=n04")?.contains(">gone<"))
    })?;
    world.start(4, &[])?;
    await_agreement(world, &[1, 3, 4])?;
    world.stop(&[4])?;
    world.set_disk_full(4, true)?;
    let launched = world.launch(4, &[])?;
    until("it runs on a full disk", || {
        Ok(world.cli(1, &["peers", "--expect", "n04"])?.1 == Some(0))
    })?;
    world.set_disk_full(4, false)?;
    world.await_file(4, "node.json")?;
    world.await_serving(launched)?;
    Ok(Finding::count(0))
}

/// All addresses change, and only the hub's name leads to it. An earlier invitation still works.
pub(super) fn moving_hub(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    (1..=3).try_for_each(|host| world.set_dns(host, Dns::Served))?;
    world.serve_zone(&[format!("--a={HUB}={}", addr(1))])?;
    world.start(1, &["init", "office", "--bind", "0.0.0.0:4433", "--advertise", HUB])?;
    let [first, second] = [invitation(world, 1, &[])?, invitation(world, 1, &[])?];
    ensure!(world.run_node(2, &["join", &first, "--no-start", "--name", "n02"])?.0 == Some(0));
    world.start(2, &[])?;
    await_agreement(world, &[1, 2])?;
    world.renumber()?;
    await_standing(world, 2, "isolated")?;
    world.expect(2, &["doctor"], 3)?;
    let start = Instant::now();
    world.serve_zone(&[format!("--a={HUB}={}", world.network().addrs(1).0)])?;
    await_standing(world, 2, "member")?;
    let took = start.elapsed();
    world.start(3, &["join", &second])?;
    await_agreement(world, &[1, 2, 3])?;
    Ok(Finding::took(took))
}

/// An ephemeral member is cut off for longer than its lease, and misses a new secret.
pub(super) fn lapsed_lease(world: &mut World) -> Result<Finding> {
    office(world, 2)?;
    let reusable = invitation(world, 1, &["--reusable", "--lease", "10s"])?;
    world.start(3, &["join", &reusable])?;
    await_agreement(world, &[1, 2, 3])?;
    world.cut(&[3])?;
    until("the lease ends", || Ok(world.document(1, &["members"])?["members"][2].is_null()))?;
    world.expect(1, &["revoke", "n02"], 0)?;
    world.heal(&[3])?;
    await_one_network(world, &[1, 3], &[2])?;
    Ok(Finding::count(0))
}
