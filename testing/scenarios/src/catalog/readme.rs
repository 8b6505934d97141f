//! The README's commands, executed as they are written.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::{Signal, project::capture};
use serde_json::Value;

use super::{manual::Section, roster::until};
use crate::{report::Finding, world::World};

pub(super) fn commands<const N: usize>(heading: &'static str) -> Result<[String; N]> {
    let text = include_str!("../../../../README.md");
    Section { page: "README", text, heading: Some(heading) }.commands()
}

pub(super) fn without_configuration(world: &mut World) -> Result<Finding> {
    let [start, list] = &commands("Without configuration")?;
    let as_user = |host: usize, line: &str| {
        format!("unset ID_CLI_DATA_DIR XDG_DATA_HOME; export HOME=\"$PWD/home{host}\"; exec {line}")
    };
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

pub(super) fn three_machines(world: &mut World) -> Result<Finding> {
    let [init, invite_attic, invite_garage, join, set] =
        &commands("Three machines in a private network")?;
    let [addresses, expect, watch] = &commands("In a script")?;
    let as_user = |host: usize, line: &str| {
        format!("unset ID_CLI_DATA_DIR XDG_DATA_HOME; export HOME=\"$PWD/home{host}\"; {line}")
    };
    let run = |host, line: &str| capture(&mut world.shell(host, &as_user(host, line)));
    let start =
        |host, line: &str| world.start_shell(host, &as_user(host, &format!("exec 2>&1 {line}")));

    let (started, mut nodes) = (Instant::now(), vec![start(1, init)?]);
    nodes[0].value("network")?;
    for (host, invite) in [(2, invite_attic), (3, invite_garage)] {
        fs::write(world.file(&format!("pasted{host}")), run(1, invite)?)?;
        nodes.push(start(host, &format!("{join} <pasted{host}"))?);
    }
    until("all list both newcomers", || Ok((1..=3).all(|host| run(host, expect).is_ok())))?;
    let (took, ips) = (started.elapsed(), run(1, addresses)?);
    let is_listed = |host| ips.lines().any(|ip| ip == world.network().addrs(host).0);
    ensure!([1, 2, 3].map(is_listed) == [false, true, true], "the databases are at {ips:?}");

    let change = Instant::now();
    run(2, set)?;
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
