//! The guide to clusters, with its scripts and a real etcd.

use anyhow::{Result, ensure};
use id_harness::Program;

use super::{Machine, machines, relocate};
use crate::{catalog::manual, network::addr, report::Finding, world::World};

const BOOT: &str = include_str!("../../../../../examples/cluster/etcd-boot.sh");
const DISPATCH: &str = include_str!("../../../../../examples/cluster/dispatch.sh");

/// A worker's program. It fails for the job `bad`, and blocks if the worker has a pipe `stuck`.
const WORK: &str = r#"#!/bin/sh
job=$(cat)
[ ! -p stuck ] || read -r _ <stuck
[ "$job" != bad ] && echo "$job" | tr a-z A-Z
"#;

pub(crate) fn etcd(world: &mut World) -> Result<Finding> {
    let [cellar, a, b, c, spare] = machines(world, ["cellar", "a", "b", "c", "spare"]);
    let [invite, join, boot, put, get, ..] = manual::CLUSTER.commands()?;
    let _operator = cellar.start_node("id-node init office")?;
    cellar.run(&invite)?;
    for machine in [a, b, c, spare] {
        machine.write("etcd-boot.sh", BOOT)?;
        machine.run("cp ../cellar/etcd.invitation . && mkdir -p var/lib")?;
    }
    let start_script = |machine: Machine, grace: u32| {
        machine.start(&format!("GRACE={grace} {}", relocate(&boot)), "waiting for machines")
    };
    let start_node =
        |machine: Machine| machine.start_node(&join.replace("$IP", &addr(machine.host)));
    // The script starts first, so it has to wait for its own node too.
    let power_on = |machine| anyhow::Ok((start_script(machine, 1)?, start_node(machine)?));

    let (_a, _b, third) = (power_on(a)?, power_on(b)?, power_on(c)?);
    a.eventually(&put, &["OK"])?;
    c.eventually(&get, &["hello"])?;
    let (mut script, _spare) = power_on(spare)?;
    ensure_refused(&mut script, "the cluster is complete")?;

    // A member that returns in time keeps its place.
    let founders = a.run("etcdctl member list")?;
    let await_loss = || {
        let listing = format!("id-cli peers --local --depth 0 --tag etcd.ip={}", addr(c.host));
        spare.eventually(&format!("{listing} --json | jq '.peers == []'"), &["true"])
    };
    drop(third);
    await_loss()?;
    let mut script = start_script(spare, 300)?;
    script.hear(&[&addr(c.host), "to return"])?;
    let third = power_on(c)?;
    ensure_refused(&mut script, "is back")?;
    c.eventually(&get, &["hello"])?;
    ensure!(a.run("etcdctl member list")? == founders, "a reboot has changed the members");

    drop(third);
    await_loss()?;
    let script = start_script(spare, 1)?;
    script.hear(&["joining the cluster"])?;
    spare.eventually(&get, &["hello"])?;
    let members = spare.expect("etcdctl member list", 0, &[", started,", &addr(spare.host)])?;
    ensure!(
        members.lines().count() == 3 && !members.contains(&addr(c.host)),
        "the lost member is not replaced:\n{members}"
    );
    Ok(Finding::count(0))
}

fn ensure_refused(script: &mut Program, reason: &str) -> Result<()> {
    script.hear(&["error: ", reason])?;
    ensure!(!script.ended()?.success(), "the script succeeds although {reason}");
    Ok(())
}

pub(crate) fn jobs(world: &mut World) -> Result<Finding> {
    let [cellar, first, second] = machines(world, ["cellar", "first", "second"]);
    let [.., invite, serve, join, watch] = manual::CLUSTER.commands()?;
    let _operator = cellar.start_node("id-node init office")?;
    cellar.run(&invite)?;
    cellar.write("dispatch.sh", DISPATCH)?;
    for job in ["a", "bad", "c d"] {
        cellar.write(&format!("todo/{job}"), job)?;
    }
    let power_on = |worker: Machine| {
        worker.write("work", WORK)?;
        worker.run("cp ../cellar/worker.invitation .")?;
        // With `-d -d`, socat reports when it listens.
        let backend = worker.start(&serve.replace("socat", "socat -d -d"), "listening on")?;
        anyhow::Ok((backend, worker.start_node(&join)?))
    };

    // Only `--initial` reports the first worker, and only an event the second.
    first.run("mkfifo stuck")?;
    let (backend, node) = power_on(first)?;
    cellar.eventually("id-cli services job", &["unchecked"])?;
    let scheduler = cellar.start(&watch, "a: sent to worker-")?;
    backend.hear(&["accepting connection"])?;
    let _second = power_on(second)?;
    scheduler.hear(&["bad: failed on worker-"])?;
    scheduler.hear(&["c d: done by worker-"])?;

    drop(node);
    scheduler.hear(&["a: interrupted on worker-"])?;
    scheduler.hear(&["a: done by worker-"])?;
    let files = cellar.run("grep '' done/* todo/*")?;
    ensure!(files == "done/a:A\ndone/c d:C D\ntodo/bad:bad", "unexpected results:\n{files}");
    Ok(Finding::count(0))
}
