//! Long-running programs that use the libraries from behind strict NATs.

use anyhow::{Result, ensure};
use id_harness::{Program, project::capture};
use serde_json::{Value, json};

use super::{Strict, await_agreement, await_count, counter, found, homes, join, star, until};
use crate::{report::Finding, world::World};

/// A running `id-lab client`.
struct Dialogue {
    program: Program,
    n_commands: usize,
}

impl Dialogue {
    fn start(world: &World, host: usize, flags: &str) -> Result<Self> {
        let program = world.start_dialogue(host, &format!(r#"exec "$LAB" client {flags} 2>&1"#))?;
        Ok(Self { program, n_commands: 0 })
    }

    fn call(&mut self, command: &str, argument: &str) -> Result<Value> {
        self.n_commands += 1;
        self.program.write(&format!("{} {command} {}", self.n_commands, argument.trim()))?;
        Ok(self.program.value(&self.n_commands.to_string())?.parse()?)
    }

    /// Returns the list, which must be complete and have this many peers.
    fn list(&mut self, target: &str, n_peers: usize) -> Result<Value> {
        let list = self.call("list", target)?;
        let n = list["peers"].as_array().map(Vec::len);
        ensure!(list["verdict"]["complete"] == true && n == Some(n_peers), "{list}");
        Ok(list)
    }

    fn fails(&mut self, target: &str, advice: &str) -> Result<()> {
        let list = self.call("list", target)?;
        ensure!(list["error"].as_str().is_some_and(|it| it.contains(advice)), "{list}");
        Ok(())
    }
}

fn ticket(world: &World, host: usize) -> Result<String> {
    Ok(world.expect(host, &["ticket", "--with-secret"], 0)?[0].clone())
}

/// A client on host 3, with its own endpoint, lists peers through two targets: the local node, and
/// a ticket of host 2.
pub(crate) fn client(world: &mut World) -> Result<Finding> {
    star(world, &[Strict; 3], &[])?;
    let (old, local) = (ticket(world, 2)?, world.data_dir(3).display().to_string());
    let mut client = Dialogue::start(world, 3, "")?;
    client.list(&local, 4)?;
    for target in [&old, &local] {
        let report = Dialogue::start(world, 3, "")?.call("crawl", target)?;
        ensure!(report["answered"] == 4, "{report}");
    }
    client.list(&old, 4)?;
    let mut careless = Dialogue::start(world, 3, "--careless")?;
    careless.call("crawl", &old)?;
    careless.program.hear(&["preset_conflict", "`&Hubs`"])?;

    world.kill(&[2]);
    for host in [1, 3, 4] {
        until("the loss is logged", || Ok(!world.logged(host, "member_lost")?.is_empty()))?;
    }
    let gone = &client.list(&old, 3)?["gone"][0];
    let echo = json!([{ "name": "echo", "port": 7, "health": "unreachable" }]);
    ensure!(gone["name"] == "n02" && gone["state"] == "lost" && gone["services"] == echo, "{gone}");
    world.start(2, &[])?;
    await_agreement(world, &[1, 2, 3, 4])?;
    await_count(world, 2, "hubs_up", 1)?;

    world.expect(1, &["revoke", "n04"], 0)?;
    client.list(&local, 3)?;
    client.fails(&old, "get a new ticket")?;
    client.list(&ticket(world, 2)?, 3)?;

    world.stop(&[3])?;
    client.fails(&local, "no node runs")?;
    world.start(3, &[])?;
    client.list(&local, 3)?;
    Ok(Finding::count(0))
}

/// Hosts 1 and 2 are the hubs of two networks, 3 and 4 their members, and 5 has a program in both.
pub(crate) fn two_networks(world: &mut World) -> Result<Finding> {
    homes(world, &[Strict; 3])?;
    found(world, &[])?;
    join(world, 3, &[])?;
    world.start(2, &["init", "shop", "--listen-port", "4433"])?;
    let invite = |world: &World, hub, name| {
        anyhow::Ok(world.expect(hub, &["invite", "--name", name], 0)?[0].clone())
    };
    world.start(4, &["join", invite(world, 2, "n04")?.trim()])?;
    [3, 4].into_iter().try_for_each(|host| await_count(world, host, "hubs_up", 1))?;
    let mut program = Dialogue::start(world, 5, "")?;
    program.call("join", &invite(world, 1, "both")?)?;
    let hubs = program.call("join", &invite(world, 2, "both")?)?;
    ensure!(hubs == json!({ "hubs": 2, "in_tickets": [1, 1] }), "{hubs}");
    for name in ["n03", "n04"] {
        let pong = program.call("ping", name)?;
        ensure!(pong["path"] == "relay", "{name}: {pong}");
    }
    ensure!(program.call("leave", "0")?["hubs"] == 1, "the first hub stays");
    ensure!(program.call("ping", "n04")?["path"] == "relay", "the second network has no hub");
    until("the first hub has lost a client", || Ok(counter(world, 1, "relay_clients")? == 2))?;

    let mut careless = Dialogue::start(world, 5, "--careless")?;
    careless.call("join", &invite(world, 1, "careless")?)?;
    careless.program.hear(&["hubs_unused", "`&Invitation`"])?;
    careless.program.hear(&["gossip_replaced"])?;
    Ok(Finding::count(0))
}

/// A member's firewall drops TCP on loopback.
pub(crate) fn filtered_loopback(world: &mut World) -> Result<Finding> {
    homes(world, &[Strict])?;
    found(world, &[])?;
    let rules = "add table inet host; add chain inet host in { type filter hook input priority 0; }; \
                 add rule inet host in iifname lo meta l4proto tcp drop";
    capture(&mut world.shell(2, &format!("nft '{rules}'")))?;
    join(world, 2, &[])?;
    until("the status names the cause", || {
        ensure!(counter(world, 2, "hubs_up")? == 0, "the hub is reported as up");
        Ok(world.cli(2, &["status"])?.0.contains("TCP connections to 127.0.0.1"))
    })?;
    capture(&mut world.shell(2, "nft flush ruleset"))?;
    await_count(world, 2, "hubs_up", 1)?;
    Ok(Finding::count(0))
}
