//! The guides to networking and to relays.

use anyhow::Result;

use super::{machines, quote, relocate};
use crate::{
    catalog::{manual, readme},
    network::{Dns, NODE_PORT, Nat, RELAY_NAME},
    report::Finding,
    world::{CERTIFY, World},
};

/// A wrapper that runs Debian's `update-ca-certificates` on directories under the home directory.
const UPDATE_CERTIFICATES: &str = r#"#!/bin/sh
exec /usr/sbin/update-ca-certificates --certsconf /dev/null --hooksdir "$HOME/no-hooks" \
    --localcertsdir "$HOME/usr/local/share/ca-certificates" --etccertsdir "$HOME/certs"
"#;

pub(crate) fn hub(world: &mut World) -> Result<Finding> {
    world.move_home(1, Nat::Forwarding(NODE_PORT))?;
    world.move_home(2, Nat::Usual)?;
    let [hub, laptop] = machines(world, ["hub", "laptop"]);
    let [status, second_hub, _routes, listen, join, trial, peers] =
        manual::NETWORKING.commands()?;
    let node = laptop.start_node(&trial)?;
    laptop.expect(&peers, 0, &[&node.value("node id")?[..10]])?;
    drop(node);

    let join = join.replace("203.0.113.7:4433", &world.network().outer_addr(1));
    let nodes = [hub.start_node(&listen)?, laptop.start_node(&join)?];
    hub.await_peers(&nodes[1].value("node id")?)?;
    laptop.await_peers(&nodes[0].value("node id")?)?;
    drop(nodes);

    // Start the README's hub behind the same router.
    let [cellar, attic] = machines(world, ["cellar", "attic"]);
    let [init, ..] = readme::commands::<5>("Three machines in a private network")?;
    let outer = world.network().outer_addr(1).replace(&format!(":{NODE_PORT}"), "");
    let _hub = cellar.start_node(&format!("{init} --advertise {outer}"))?;
    let _spoke = cellar.invite(attic)?;
    attic.eventually(&status, &["hubs", "cellar", &outer])?;
    attic.expect(&second_hub, 0, &["serve-relay: restart the node"])?;
    Ok(Finding::count(0))
}

pub(crate) fn relay(world: &mut World) -> Result<Finding> {
    let fill = |line: String| relocate(&line).replace("relay.example.org", RELAY_NAME);
    let [enter, certify, token, trust, start, proxied] = manual::RELAYS.commands()?.map(fill);
    let [server] = machines(world, ["server"]);
    server.write("packaging/relay/certify", CERTIFY)?;
    server.run(&[enter, certify.replace("/path/to", "~"), token].join(" && "))?;
    server.ensure_private("etc/iroh-relay/token")?;
    let (dir, token) = (server.file("etc/iroh-relay"), server.run("cat etc/iroh-relay/token")?);
    let (url, proxy) = (world.start_certified_relay(&dir, &token)?, world.start_proxy()?);
    // All traffic needs the relay, and host 3 needs the proxy to resolve its name.
    world.network().filter("udp dport != 53 drop")?;
    world.set_dns(3, Dns::BlackHole)?;

    let [debian, cellar, office] = machines(world, ["debian", "cellar", "office"]);
    let authority = "../server/etc/iroh-relay/ca.crt";
    debian.write("bin/update-ca-certificates", UPDATE_CERTIFICATES)?;
    debian.run(&format!("mkdir -p certs usr/local/share/ca-certificates && cp {authority} ."))?;
    debian.run(&trust)?;
    cellar.run(&format!("install -D {authority} etc/id/ca.crt"))?;
    let proxied = proxied.replace("http://user:password@proxy.example.org:3128", &quote(&proxy));
    let proxied = format!("SSL_CERT_FILE={authority} {proxied}");
    for node in [cellar.start_node(&start)?, office.start_node(&proxied)?] {
        let ping = format!("id-cli ping {} --relay {url} --timeout 3", node.value("node id")?);
        debian.eventually(&format!("mount --bind certs /etc/ssl/certs && {ping}"), &["relay"])?;
    }
    Ok(Finding::count(0))
}
