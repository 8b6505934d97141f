//! Which programs a node regards as running on its machine.

use std::{
    net::{SocketAddr, UdpSocket},
    thread,
};

use anyhow::{Result, ensure};
use id_harness::project::capture;

use super::{await_up, fails, sockets::finish};
use crate::{
    network::{NODE_PORT, addr, has_ipv6},
    report::Finding,
    world::World,
};

/// A second address of host 1, in the subnet of its first. The kernel never chooses it as a source.
const SECONDARY: &str = "10.77.0.201";
/// Origin: an endpoint that listens on all addresses leaves loopback in one of three calls.
const N_CALLS: usize = 20;

pub(crate) fn callers(world: &mut World) -> Result<Finding> {
    let service = ["--service", "ssh=22,check=none"];
    world.fix_port(1)?;
    world.start(1, &[&["init", "office"], &service[..]].concat())?;
    await_up(world, 1, 1)?;
    // Another machine is refused, although it reaches the node and holds its key.
    tunnel(world, 2, 1)?;
    drain_from_outside(world, "closed")?;
    // The cause takes a second connection, which starts on the path that the first has selected.
    for _ in 0..N_CALLS {
        fails(world, 1, "connect n01 ssh", 3, "Connection refused")?;
    }
    if has_ipv6() {
        without_ipv4_loopback(world)?;
    }

    world.stop(&[1])?;
    capture(&mut world.shell(1, &format!("ip address add {SECONDARY}/16 dev eth0")))?;
    world.start(1, &[&["--bind", &format!("{SECONDARY}:{NODE_PORT}")], &service[..]].concat())?;
    await_up(world, 1, 1)?;
    drain_from_outside(world, "run this on the node's machine")?;
    fails(world, 1, "connect n01 ssh", 3, "Connection refused")?;
    world.expect(1, &["drain", "ssh"], 0)?;
    fails(world, 1, "connect n01 ssh", 3, "is draining")?;
    Ok(Finding::count(0))
}

/// Checks that `::1` suffices if 127.0.0.1 is filtered, or does not exist.
fn without_ipv4_loopback(world: &World) -> Result<()> {
    let filter = "nft 'table ip t { chain in { type filter hook input priority 0; \
                  meta l4proto udp drop; }; }'";
    let remove = "nft delete table ip t; ip address del 127.0.0.1/8 dev lo";
    for script in [filter, remove] {
        capture(&mut world.shell(1, script))?;
        fails(world, 1, "connect n01 ssh", 3, "the service is failing")?;
    }
    capture(&mut world.shell(1, "ip address add 127.0.0.1/8 dev lo")).map(drop)
}

/// Runs `drain` on host 2 with the data directory of host 1. It must fail with `text`.
fn drain_from_outside(world: &World, text: &str) -> Result<()> {
    let script = format!("! id-cli drain ssh --data-dir {} 2>&1", world.data_dir(1).display());
    let said = capture(&mut world.shell(2, &script))?;
    ensure!(said.contains(text), "{said}");
    Ok(())
}

/// Forwards the nodes' UDP port on `host` to that on `target`, until the scenario ends.
fn tunnel(world: &World, host: usize, target: usize) -> Result<()> {
    let bind = || Ok(UdpSocket::bind(("0.0.0.0", NODE_PORT))?);
    let socket = finish(world.network().thread(host, bind))?;
    let node = SocketAddr::new(addr(target).parse()?, NODE_PORT);
    thread::spawn(move || {
        let (mut packet, mut client) = ([0; 2048], None);
        while let Ok((len, from)) = socket.recv_from(&mut packet) {
            client = Some(from).filter(|it| it.ip().is_loopback()).or(client);
            let to = if from == node { client } else { Some(node) };
            to.inspect(|to| drop(socket.send_to(&packet[..len], to)));
        }
    });
    Ok(())
}
