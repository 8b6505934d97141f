//! The README's commands, executed as they are written.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::{Program, Signal, project::capture};
use serde_json::Value;

use super::{
    manual::Section,
    roster::until,
    services::ssh::{SSH, SSHD},
};
use crate::{network::Nat, report::Finding, world::World};

const LOGIN: &str = "An ssh login behind NAT";

pub(super) fn commands<const N: usize>(heading: &'static str) -> Result<[String; N]> {
    let text = include_str!("../../../../README.md");
    Section { page: "README", text, heading: Some(heading) }.commands()
}

pub(super) fn without_configuration(world: &mut World) -> Result<Finding> {
    let [start, list] = &commands("Without configuration")?;
    let as_user = |host: usize, line: &str| as_user(host, &format!("exec {line}"));
    let named = |host| as_user(host, &start.replace("attic", &format!("host-{host}")));
    let nodes = (1..=3).map(|host| world.start_shell(host, &named(host)));
    let (started, _nodes) = (Instant::now(), nodes.collect::<Result<Vec<_>>>()?);
    until("the table has all three", || {
        let output = world.shell(1, &as_user(1, list)).output()?;
        let table = String::from_utf8_lossy(&output.stdout);
        Ok(output.status.success() && (1..=3).all(|host| table.contains(&format!("host-{host} "))))
    })?;
    let crawl = &format!("{list} --depth -1 --json");
    until("a crawl queries all three", || {
        let output = world.shell(1, &as_user(1, crawl)).output()?;
        let document: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        Ok(output.status.success() && document["summary"]["answered"] == 3)
    })?;
    Ok(Finding::took(started.elapsed()))
}

/// Returns a script that runs `line` with the home directory of a host's user.
fn as_user(host: usize, line: &str) -> String {
    format!("unset ID_CLI_DATA_DIR XDG_DATA_HOME; export HOME=\"$PWD/home{host}\"; {line}")
}

fn run(world: &World, host: usize, line: &str) -> Result<String> {
    capture(&mut world.shell(host, &as_user(host, line)))
}

fn start(world: &World, host: usize, line: &str) -> Result<Program> {
    world.start_shell(host, &as_user(host, &format!("exec 2>&1 {line}")))
}

/// Starts `cellar`, `attic` and `garage` on hosts 1 to 3, and waits until each lists all three.
fn private_network(world: &World) -> Result<Vec<Program>> {
    let [init, invite_attic, invite_garage, join, list] =
        &commands("Three machines in a private network")?;
    let mut nodes = vec![start(world, 1, init)?];
    nodes[0].value("network")?;
    for (host, invite) in [(2, invite_attic), (3, invite_garage)] {
        fs::write(world.file(&format!("pasted{host}")), run(world, 1, invite)?)?;
        nodes.push(start(world, host, &format!("{join} <pasted{host}"))?);
    }
    // Without a node, `peers` would search the public network.
    nodes[1..].iter().try_for_each(|node| node.value("network").map(drop))?;
    let has_all = |table: String| ["cellar", "attic", "garage"].iter().all(|it| table.contains(it));
    until("all list all three", || {
        Ok((1..=3).all(|host| run(world, host, list).is_ok_and(has_all)))
    })?;
    Ok(nodes)
}

/// Both NATs randomise their ports, so the login can only take the hub.
pub(super) fn ssh_login(world: &mut World) -> Result<Finding> {
    let [offer, login] = &commands(LOGIN)?;
    [2, 3].into_iter().try_for_each(|host| world.move_home(host, Nat::Strict))?;
    world.mute_mdns()?;
    let prepare = "ssh-keygen -q -t ed25519 -N '' -f key && touch ssh_config
                   echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start";
    run(world, 2, prepare)?;
    let _sshd = world.start_shell(2, &SSHD.replace("2222", "22"))?;
    until("sshd listens", || Ok(run(world, 2, "grep -q listening sshd.log").is_ok()))?;

    let (started, _nodes) = (Instant::now(), private_network(world)?);
    run(world, 2, offer)?;
    let is_offered = "id-cli services | grep -q attic";
    until("garage lists the service", || Ok(run(world, 3, is_offered).is_ok()))?;
    let login = login.replacen("ssh", SSH, 1);
    let connection = run(world, 3, &format!("{login} 'echo $SSH_CONNECTION'"))?;
    ensure!(connection.trim_end().ends_with("127.0.0.1 22"), "the login printed {connection:?}");
    Ok(Finding::took(started.elapsed()))
}

pub(super) fn three_machines(world: &mut World) -> Result<Finding> {
    let [offer, _] = &commands(LOGIN)?;
    let [addresses, expect, watch] = &commands("In a script")?;
    let run = |host, line: &str| run(world, host, line);
    let start = |host, line: &str| start(world, host, line);

    let (started, mut nodes) = (Instant::now(), private_network(world)?);
    until("all list both newcomers", || Ok((1..=3).all(|host| run(host, expect).is_ok())))?;
    let (took, ips) = (started.elapsed(), run(1, addresses)?);
    let is_listed = |host| ips.lines().any(|ip| ip == world.network().addrs(host).0);
    ensure!([1, 2, 3].map(is_listed) == [false, true, true], "the databases are at {ips:?}");

    let change = Instant::now();
    run(2, &format!("{offer} tag.zone=eu"))?;
    let is_changed = "id-cli peers --depth 0 --tag zone=eu --tag svc.ssh.port=22 | grep -q attic";
    let all_see_it = || [1, 3].iter().all(|host| run(*host, is_changed).is_ok());
    until("all see the change", || Ok(all_see_it()))?;
    // The queries' own time does not count: in an emulator, it takes most of the bound.
    let (change, queries) = (change.elapsed(), Instant::now());
    ensure!(all_see_it(), "a member has lost the change");
    let change = change.saturating_sub(queries.elapsed());

    let list = |host, command: &str, list: &str, fields: &[&str]| {
        let document: Value = serde_json::from_str(&run(host, command)?)?;
        let items = document[list].as_array().into_iter().flatten();
        let item =
            |it: &Value| fields.iter().map(|field| it[field].to_string()).collect::<String>();
        anyhow::Ok(items.map(item).collect::<BTreeSet<_>>())
    };
    let lists = |host| {
        let peer = ["node_id", "name", "state", "ip", "tags"];
        let service = ["service", "member", "port", "health"];
        let peers = list(host, "id-cli peers --depth 0 --json", "peers", &peer)?;
        anyhow::Ok((peers, list(host, "id-cli services --json", "services", &service)?))
    };
    let all_lists = || (1..=3).map(lists).collect::<Result<Vec<_>>>();
    let before = all_lists()?;
    ensure!(before.iter().all(|it| (it.0.len(), it.1.len()) == (3, 1)), "{before:?}");
    nodes.iter_mut().try_for_each(|node| node.stop(Signal::SIGTERM).map(drop))?;
    nodes = (1..=3).map(|host| start(host, "id-node")).collect::<Result<_>>()?;
    nodes.iter().try_for_each(|node| node.value("network").map(drop))?;
    until("the lists are as before the restart", || Ok(all_lists().is_ok_and(|it| it == before)))?;

    let watcher = start(1, watch)?;
    watcher.hear(&["ready"])?;
    nodes.pop();
    watcher.hear(&["garage: lost"])?;
    ensure!(world.shell(1, &as_user(1, expect)).output()?.status.code() == Some(3));
    Ok(Finding::took(took).also_within("a new tag and service", change, Duration::from_secs(2)))
}
