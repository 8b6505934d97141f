//! The guides to services and to DNS.

use anyhow::{Result, ensure};
use id_harness::{Signal, project::capture};

use super::{Machine, machines};
use crate::{
    catalog::{
        manual,
        services::{
            sockets::Web,
            ssh::{SSH, SSHD},
        },
    },
    network::addr,
    report::Finding,
    world::World,
};

const GET: &str = "curl --silent --fail --include http://127.0.0.1:8000/";

pub(crate) fn services(world: &mut World) -> Result<Finding> {
    let [cellar, laptop] = machines(world, ["cellar", "laptop"]);
    let prepare = "ssh-keygen -q -t ed25519 -N '' -f key
                   echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start";
    capture(&mut world.shell(1, prepare))?;
    let _backends = (world.start_shell(1, &SSHD.replace("2222", "22"))?, Web::start(world, 1)?);
    // ssh ignores `HOME`, so a wrapper script passes the paths of its key and configuration.
    laptop.write("bin/ssh", &format!("#!/bin/sh\nPATH=${{PATH#*:}}\nexec {SSH} \"$@\""))?;
    laptop.run("cp ../key . && touch ssh_config")?;

    let [offer, list, forward, curl, ssh, drain, undo, export, key, as_user] =
        manual::SERVICES.commands()?;
    let (_server, mut client) = (cellar.start_node("id-node init office")?, cellar.invite(laptop)?);
    cellar.expect(&offer, 0, &["service: applied"])?;
    laptop.eventually(&list, &["ssh", "cellar", "22", "unchecked"])?;
    laptop.eventually(&list, &["web", "cellar", "8080", "up"])?;
    laptop.expect(&format!("echo 'echo $SSH_CONNECTION' | {ssh}"), 0, &["127.0.0.1 22"])?;
    let _forward = laptop.start(&forward, "listening: 127.0.0.1:8000")?;
    laptop.expect(&format!("{curl} --include"), 0, &["200 OK"])?;

    cellar.run(&drain)?;
    laptop.eventually(&list, &["web", "draining"])?;
    ensure!(laptop.attempt(GET)?.0 != Some(0), "a drained service accepts connections");
    cellar.run(&undo)?;
    laptop.eventually(GET, &["200 OK"])?;

    let [serve_dns, address, instances] = manual::DNS.commands()?;
    laptop.expect(&serve_dns, 0, &["dns: restart the node"])?;

    // Another user sees only what a system service publishes in /run.
    let user = Machine { name: "user", ..laptop };
    let list = format!("mount -n --bind ../laptop/run /run && {export} && {as_user}");
    // The absolute path may be too long for a socket.
    let service = "RUNTIME_DIRECTORY=run/id-node id-node --config id-node.toml";
    client.stop(Signal::SIGTERM)?;
    laptop.run("mkdir -p run/id-node && touch id-node.toml")?;
    let client = laptop.start_node(service)?;
    user.eventually(
        "mount -n --bind ../laptop/run /run && id-cli services",
        &["web", "cellar", "up"],
    )?;
    user.run(&format!("{export} && {key}"))?;
    user.ensure_private(".id-key")?;
    laptop.write("id-node.toml", &format!("service-user = '{}'", user.refused_id(&list)?))?;
    client.signal(Signal::SIGHUP)?;
    user.eventually(&list, &["web", "cellar", "up"])?;

    laptop.eventually(&address, &[&addr(1)])?;
    laptop.eventually(&instances, &["8080 cellar.node.office.internal."])?;
    Ok(Finding::count(0))
}
