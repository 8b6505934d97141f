//! The guides to monitoring, backups, settings, failure detection and troubleshooting.

use anyhow::{Context, Result, ensure};
use id_harness::Signal;

use super::{has_line, machines, relocate};
use crate::{catalog::manual, network::addr, report::Finding, world::World};

/// A replacement for `sudo`, since the lab has only the root user. It runs the command with the
/// machine's own /var/lib and a separate home directory.
const SUDO: &str = "#!/bin/sh\nmount --bind ~/var/lib /var/lib && HOME=~/root exec env \"$@\"";
/// Starts a node with the data directory that systemd gives it.
const SERVICE: &str = "sudo STATE_DIRECTORY=/var/lib/id-node id-node";

pub(crate) fn monitoring(world: &mut World) -> Result<Finding> {
    let [cellar, attic, garage] = machines(world, ["cellar", "attic", "garage"]);
    let [expect, path, mail_to, entry, watch, exempt, _, _, events] =
        manual::MONITORING.commands()?;
    let mut node = cellar.start_node("id-node init office --http 127.0.0.1:9479")?;
    let (mut victim, mut second) = (cellar.invite(garage)?, cellar.invite(attic)?);

    // The crontab's `PATH` finds `id-cli` only in the directory where `cargo install` puts it.
    cellar.run("mkdir -p .cargo/bin && ln -s \"$(command -v id-cli)\" .cargo/bin")?;
    let job = entry.splitn(6, ' ').nth(5).context("the crontab entry has no command")?;
    let job = format!("{} {mail_to} {job}", path.replace("/home/ash", "\"$HOME\""));
    let mail = cellar.eventually(&job, &[])?;
    ensure!(mail.is_empty(), "cron sends mail although all machines are up:\n{mail}");

    cellar.write("on-event.sh", manual::MONITORING.recipe("#!/bin/sh")?)?;
    cellar.write("bin/logger", "#!/bin/sh\necho \"$2\" >>~/syslog")?;
    let _watcher = cellar.start(&watch, "ready: ")?;
    let stream = cellar.start(&events, r#""event":"start""#)?;
    victim.kill();
    stream.hear(&[r#""event":"lost""#, r#""name":"garage""#])?;
    cellar.eventually("cat syslog", &["garage is lost"])?;
    for check in [expect, job] {
        cellar.expect(&check, 3, &["`garage` is missing"])?;
    }

    attic.expect(&exempt, 0, &["tag: applied"])?;
    cellar.eventually("id-cli peers --depth 0 --tag intermittent=true", &["attic"])?;
    attic.run("id-node config unset tag.intermittent")?;
    cellar.eventually("id-cli peers --depth 0 --tag '!intermittent'", &["attic"])?;

    // The handler must also report a crash that happens while the node is stopped, although no
    // other peer is left to confirm it.
    node.stop(Signal::SIGTERM)?;
    cellar.eventually("cat syslog", &["node has stopped"])?;
    second.kill();
    let _node = cellar.start_node("id-node")?;
    cellar.eventually("cat syslog", &["attic is "])?;
    Ok(Finding::count(0))
}

/// Makes a node's HTTP server reachable from another machine: first as a forwarded service, and
/// then by listening on all addresses.
pub(crate) fn http(world: &mut World) -> Result<Finding> {
    let [cellar, laptop] = machines(world, ["cellar", "laptop"]);
    let [.., offer, forward, _] = manual::MONITORING.commands()?;
    let (mut node, _peer) = (cellar.start_node("id-node init office")?, cellar.invite(laptop)?);
    let mut change = |line: &str| {
        cellar.expect(line, 0, &["http: restart the node"])?;
        node.stop(Signal::SIGTERM)?;
        node = cellar.start_node("id-node")?;
        anyhow::Ok(())
    };
    change(&offer)?;
    let _forward = laptop.start(&forward, "listening: 127.0.0.1:8001")?;
    laptop.eventually("curl --silent http://127.0.0.1:8001/peers", &["<title>", "cellar"])?;

    let [expose, metrics, targets] = manual::PROMETHEUS.commands()?;
    change(&expose)?;
    for (name, status) in [("id-node", "200"), ("id-node.example.org", "200"), ("other", "421")] {
        let get = format!("curl --silent --head -H 'Host: {name}' http://{}:9479/peers", addr(1));
        laptop.expect(&get, 0, &["HTTP/", status])?;
    }
    cellar.eventually(&metrics, &["id_reachable_peers 1"])?;
    cellar.eventually(&targets, &[":9479", r#""__meta_id_name":"cellar""#])?;
    Ok(Finding::count(0))
}

/// Moves a node to a user's account on a second machine, and to a system service on a third.
pub(crate) fn backup(world: &mut World) -> Result<Finding> {
    let [cellar, attic, spare, server] = machines(world, ["cellar", "attic", "spare", "server"]);
    let [back_up, unpack, start, as_root @ ..] = manual::BACKUP.commands()?.map(|it| relocate(&it));
    let (mut node, _peer) = (cellar.start_node("id-node init office")?, cellar.invite(attic)?);
    let id = node.value("node id")?;
    cellar.run("mkdir -p mnt/backup")?;
    // tar exits with 1 if the node saves a file meanwhile.
    cellar.eventually(&back_up, &[])?;
    cellar.ensure_private("mnt/backup/cellar.tgz")?;

    spare.run("cp -r ../cellar/mnt .")?;
    spare.run(&unpack)?;
    server.write("bin/sudo", SUDO)?;
    server.write("var/lib/private/id-node/identity", "that of an earlier node")?;
    server.run("cp -r ../cellar/mnt . && ln -s private/id-node var/lib/id-node")?;
    server.run(&as_root.join(" && "))?;
    for (machine, start, sudo) in [(spare, start.as_str(), ""), (server, SERVICE, "sudo")] {
        node.stop(Signal::SIGTERM)?;
        node = machine.start_node(start)?;
        ensure!(node.value("node id")? == id, "{} has another identity", machine.name);
        machine.eventually(&format!("{sudo} id-cli members"), &["attic", " up "])?;
        machine.run(&format!("{sudo} id-cli invite"))?;
        attic.eventually("id-cli ping cellar --timeout 3", &[])?;
    }
    Ok(Finding::count(0))
}

pub(crate) fn diagnosis(world: &mut World) -> Result<Finding> {
    let [cellar, server, laptop] = machines(world, ["cellar", "server", "laptop"]);
    let [start] = manual::FAILURE_TIMEOUT.commands()?;
    cellar.run("id-node init office --no-start")?;
    let node = cellar.start_node(&start)?;
    cellar.expect("id-node config show", 0, &["failure-timeout", "30s", "# flag"])?;
    cellar.run("id-cli invite --name server >invitation")?;
    server.write("bin/sudo", SUDO)?;
    server.run("mkdir -p var/lib")?;
    let service = server
        .start_node(&format!("{SERVICE} join --file ../cellar/invitation --bind 0.0.0.0:4433"))?;
    let (id, ticket) = (service.value("node id")?, node.value("ticket")?);
    let fill = |text: &str| text.replace("192.0.2.7", &addr(2)).replace("idticket…", &ticket);

    let [changes @ .., show] = manual::SETTINGS.commands()?;
    let config = fill(manual::SETTINGS.recipe("name = ")?).replace("b668c0cf…", &id);
    let config = config.replace("/etc", &laptop.file("etc").to_string_lossy());
    laptop.write("etc/id-node/id-node.toml", &config)?;
    laptop.write("etc/id/secret", &cellar.run("id-cli secret show 2>/dev/null")?)?;
    let shown = laptop.expect(&relocate(&show), 0, &[r#"name = "attic""#, "# flag"])?;
    ensure!(has_line(&shown, &[r#"bind = "0.0.0.0:4433""#, "id-node.toml, line 5"]), "{shown}");

    // Root has no node of its own, so these commands act on the service.
    let [tag, offer, withdraw] = changes.map(|it| format!("sudo {it}"));
    server.expect(&tag, 0, &["/var/lib/id-node/saved.toml"])?;
    server.expect(&offer, 0, &["service: applied"])?;
    cellar.eventually("id-cli peers --depth 0 --tag svc.ssh", &["server", "role=db"])?;
    server.expect(&withdraw, 0, &["service: applied"])?;
    server.expect("sudo id-node config show", 0, &["role=db", "saved.toml"])?;
    server.expect("sudo id-node leave", 1, &["another id-node runs on /var/lib/id-node"])?;
    server.expect("sudo id-cli status", 0, &["page: http://127.0.0.1:"])?;

    let [_, own, of_service, named, ..] = manual::TROUBLESHOOTING.commands()?;
    let _laptop = cellar.invite(laptop)?;
    cellar.expect(&own, 0, &["standing", "member"])?;
    server.expect(&of_service, 0, &["/var/lib/id-node"])?;
    laptop.expect(&fill(&named).replace("9f86…", &id), 0, &["peers", "2 of 2"])?;
    Ok(Finding::count(0))
}

/// Causes each fault of the guide to troubleshooting, and expects the diagnosis that it shows.
pub(crate) fn faults(world: &mut World) -> Result<Finding> {
    let [cellar, attic, garage, shed, laptop] =
        machines(world, ["cellar", "attic", "garage", "shed", "laptop"]);
    let [status, doctor, _, _, join, ping, ping_lost, explain] =
        manual::TROUBLESHOOTING.commands()?;
    let _nodes = [cellar.start_node("id-node init office")?, cellar.invite(attic)?];
    let mut victim = cellar.invite(garage)?;
    attic.eventually(&status, &["standing: member: connected to the network"])?;
    victim.kill();

    shed.run("umask 077; openssl rand -hex 32 >secret")?;
    let _stranger = shed.start_node("id-node --topic office --topic-secret-file secret")?;
    let cause = "Most likely the cause is membership";
    shed.eventually(&format!("{doctor}; test $? = 3"), &[cause])?;

    laptop
        .run("nft 'add table inet t; add chain inet t c { type filter hook input priority 0; }'")?;
    laptop.run("nft add rule inet t c meta l4proto udp drop")?;
    cellar.run("id-cli invite --name laptop >../laptop/invitation")?;
    laptop.expect(&join, 1, &["no member accepted the invitation", "no response"])?;

    cellar.eventually(&ping, &["answered in", "direct path"])?;
    cellar.eventually("id-cli peers", &["garage", " lost "])?;
    cellar.expect(&ping_lost, 5, &["hint: garage was lost"])?;
    cellar.at_terminal(&explain, "", &["garage has been gone for"])?;
    Ok(Finding::count(0))
}
