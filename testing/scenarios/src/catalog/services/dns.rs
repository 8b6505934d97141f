//! The node's DNS server, with real clients.

use std::{
    net::TcpListener,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::project::capture;

use super::{
    WEB, await_up, office, served_by,
    sockets::{Web, echo, finish, forward, serve},
    until, write_recipe,
};
use crate::{
    network::{Nat, addr, addr6, has_ipv6},
    report::Finding,
    world::World,
};

pub(super) const DNS: &str = "dns = '127.0.0.1:8600'";
const DNSMASQ: &str =
    "exec dnsmasq --no-daemon --conf-file=dnsmasq.conf --no-resolv --port 5300 2>&1";

/// Runs `dig` against a port of host 1, and returns the sorted lines of its output.
fn dig(world: &World, port: u16, args: &str) -> Result<Vec<String>> {
    let script = format!("dig @127.0.0.1 -p {port} {args} | sort");
    Ok(capture(&mut world.shell(1, &script))?.lines().map(str::to_owned).collect())
}

/// Checks that the first query for a member returns its address, even if the handshake that
/// verifies the address takes longer than the DNS server's short wait.
pub(crate) fn distant_member(world: &mut World) -> Result<Finding> {
    office(world, &[DNS, ""])?;
    until("the server is ready", || {
        Ok(!dig(world, 8600, "+short n01.node.office.internal")?.is_empty())
    })?;
    world.impair(0, Duration::from_millis(420))?;
    let answer = dig(world, 8600, "+short +tries=1 n02.node.office.internal")?;
    Ok(Finding::count(usize::from(answer != [addr(2)])).noting(format!("the answer is {answer:?}")))
}

pub(crate) fn records(world: &mut World) -> Result<Finding> {
    world.move_home(4, Nat::Usual)?;
    let webs = [Web::start(world, 2)?, Web::start(world, 3)?, Web::start(world, 4)?];
    // Host 3 also has a backend without IPv6 and one on loopback, and announces the address of
    // another node.
    for addr in ["0.0.0.0:4", "127.0.0.1:5"] {
        serve(finish(world.network().thread(3, move || Ok(TcpListener::bind(addr)?)))?, echo);
    }
    let services = WEB.replace("'web=", "'four=4; inner=5; web=");
    let liar = format!("{services}\nadvertise = '{}:4433,[{}]'", addr(2), addr6(3));
    world.fix_port(3)?;
    // Host 1 offers a backend on another machine, by its name.
    world.append_etc(1, "hosts", format!("{} printer.lan", addr(2)))?;
    let first = format!("{DNS}\nservice = 'printer=printer.lan:8080'");
    office(world, &[&first, &format!("{WEB}\nbind = '0.0.0.0:4433'"), &liar, WEB])?;
    await_up(world, 1, 6)?;
    let _printer = forward(world, 1, "631 printer")?;
    ensure!(served_by(world, 631)? == [2]);
    write_recipe(world, "dnsmasq.conf", "server=")?;
    write_recipe(world, "haproxy.cfg", "resolvers ")?;
    let _servers = [
        world.start_shell(1, DNSMASQ)?,
        world.start_shell(1, "exec haproxy -q -n 400 -f haproxy.cfg")?,
    ];
    let awaits = |port, query: &str, lines: &[String]| {
        until(&format!("{query} gives {lines:?}"), || {
            Ok(dig(world, port, &format!("+short {query}"))? == lines)
        })
    };
    let targets = [2, 3].map(|host| format!("1 1 8080 n0{host}.node.office.internal."));
    for (port, transport) in [(8600, "+notcp"), (8600, "+tcp"), (5300, "+notcp")] {
        awaits(port, &format!("{transport} web.service.office.internal"), &[addr(2), addr(3)])?;
        awaits(port, &format!("{transport} web.service.office.internal SRV"), &targets)?;
    }
    awaits(8600, "n01.node.office.internal", &[addr(1)])?;
    awaits(8600, "n03.web.service.office.internal", &[addr(3)])?;
    if has_ipv6() {
        awaits(8600, "n03.node.office.internal AAAA", &[addr6(3)])?;
        awaits(8600, "n03.web.service.office.internal AAAA", &[addr6(3)])?;
        let target = "1 1 4 n03.ipv4.office.internal.".to_owned();
        awaits(8600, "four.service.office.internal SRV", &[target])?;
    }
    for name in ["four.service", "n03.ipv4"] {
        awaits(8600, &format!("{name}.office.internal"), &[addr(3)])?;
        awaits(8600, &format!("{name}.office.internal AAAA"), &[])?;
    }
    awaits(8600, "inner.service.office.internal", &[])?;
    for (name, expected) in [
        ("example.org", "REFUSED"),
        ("db.service.office.internal", "NXDOMAIN"),
        ("n02.node.office.internal SSHFP", "NOERROR"),
        ("printer.service.office.internal", "NOERROR"),
        ("printer.service.office.internal", "ANSWER: 0"),
        ("n04.node.office.internal", "ANSWER: 0"),
    ] {
        let response = dig(world, 8600, name)?.join("\n");
        ensure!(response.contains(expected), "{response}");
    }
    let balances = |hosts: &[usize]| {
        until(&format!("HAProxy uses {hosts:?}"), || {
            Ok(served_by(world, 8000).is_ok_and(|it| it == hosts))
        })
    };
    balances(&[2, 3])?;
    webs[0].set_healthy(false);
    awaits(5300, "web.service.office.internal", &[addr(3)])?;
    balances(&[3])?;
    world.expect(3, &["drain", "web"], 0)?;
    let start = Instant::now();
    until("HAProxy drops the last instance", || Ok(served_by(world, 8000).is_err()))?;
    ensure!(start.elapsed().as_secs() < 20, "HAProxy has waited for its default of 30 s");
    Ok(Finding::count(0))
}

/// The node behind the manual's HAProxy restarts, and the node of one instance does not return.
/// Counts the rounds of requests that miss one of the other instances.
pub(crate) fn restart(world: &mut World) -> Result<Finding> {
    let _webs = [Web::start(world, 2)?, Web::start(world, 3)?, Web::start(world, 4)?];
    office(world, &[DNS, WEB, WEB, WEB])?;
    await_up(world, 1, 3)?;
    write_recipe(world, "haproxy.cfg", "resolvers ")?;
    let _proxy = world.start_shell(1, "exec haproxy -q -n 400 -f haproxy.cfg")?;
    let served = |world: &World| served_by(world, 8000).unwrap_or_default();
    until("HAProxy uses all instances", || Ok(served(world) == [2, 3, 4]))?;
    world.stop(&[1])?;
    world.kill(&[2, 3, 4]);
    // The instances restart too, and so have no table that could decide about the dead one.
    [2, 3, 1].into_iter().try_for_each(|host| super::restart(world, host))?;
    let mut n_short = 0;
    until("HAProxy drops the dead instance", || {
        let hosts = served(world);
        n_short += usize::from(!hosts.starts_with(&[2, 3]));
        Ok(hosts == [2, 3])
    })?;
    Ok(Finding::count(n_short))
}
