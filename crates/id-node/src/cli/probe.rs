//! Warns of saved addresses on which the node's next start could not listen.
//!
//! These are no errors: an address may appear later, as a VPN's does, and a port may become free.

use std::{
    io::{self, ErrorKind},
    net::{SocketAddr, TcpListener, UdpSocket},
    path::Path,
};

use id_discovery::daemon::data_dir::{RuntimeFile, is_locked};
use id_settings::{Listen, Settings};

use super::{hints::bind_advice, reload::Response, target};

#[derive(Clone, Copy)]
enum Protocol {
    Tcp,
    Udp,
}

/// Returns a warning for each of `keys` whose address is unusable now.
pub(super) fn warnings(
    settings: &Settings,
    dir: &Path,
    keys: &[&str],
    response: &Response,
) -> Vec<String> {
    let runtime = RuntimeFile::read(dir).ok().flatten().filter(|_| is_locked(dir));
    let own = runtime.iter().flat_map(|it| it.addrs.iter().chain(&it.http));
    let own_ports: Vec<_> = own.map(SocketAddr::port).collect();
    // The running node may be the one that has the port.
    let may_be_own = |key: &str, addr: SocketAddr| match response {
        Response::Stopped => false,
        Response::Unreachable(_) => true,
        Response::Reloaded(outcome, _) => {
            !outcome.restart_needed.iter().any(|it| it == key)
                || (key != "serve-relay" && own_ports.contains(&addr.port()))
        }
    };
    let warning = |(key, addr, protocols): (&str, SocketAddr, &[Protocol])| {
        let error = protocols.iter().find_map(|it| try_bind(*it, addr, dir).err())?;
        if error.kind() == ErrorKind::AddrInUse && may_be_own(key, addr) {
            return None;
        }
        let (subject, flag) = match key {
            "serve-relay" => ("the node will be no hub", "listen-port or bind"),
            _ => ("the node will fail to start", key),
        };
        let advice = bind_advice(error.kind(), flag).unwrap_or_else(|| error.to_string());
        Some(format!("warning: {subject}, because it cannot listen on {addr}: {advice}"))
    };
    let is_named = |key: &str| {
        keys.contains(&key)
            || key == "serve-relay" && keys.iter().any(|it| ["bind", "listen-port"].contains(it))
    };
    let mut warnings = Vec::new();
    for socket in sockets(settings).into_iter().filter(|(key, ..)| is_named(key)) {
        // A node that cannot start needs no second warning about its relay.
        if socket.0 != "serve-relay" || warnings.is_empty() {
            warnings.extend(warning(socket));
        }
    }
    warnings
}

/// Returns the configured addresses, each with its key.
fn sockets(settings: &Settings) -> Vec<(&'static str, SocketAddr, &'static [Protocol])> {
    use Protocol::{Tcp, Udp};

    let http = match settings.http {
        Some(Listen::At(addr)) => Some(addr),
        _ => None,
    };
    let on_all = settings.layers.listen_port().map(|port| SocketAddr::from(([0; 4], port)));
    let all: [(_, _, &'static [Protocol]); 6] = [
        ("listen-port", on_all, &[Udp]),
        ("bind", settings.bind, &[Udp]),
        ("serve-relay", settings.relay_rate().and(settings.bind.or(on_all)), &[Tcp]),
        ("http", http, &[Tcp]),
        ("dns", settings.layers.dns(), &[Udp, Tcp]),
        ("dht-server", settings.layers.dht_server().map(SocketAddr::V4), &[Udp]),
    ];
    all.into_iter().filter_map(|(key, addr, protocols)| Some((key, addr?, protocols))).collect()
}

fn try_bind(protocol: Protocol, addr: SocketAddr, dir: &Path) -> io::Result<()> {
    // Root runs this command, but the service has no capabilities.
    if (1..first_unprivileged_port()).contains(&addr.port()) && target::is_service(dir) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    match protocol {
        Protocol::Tcp => TcpListener::bind(addr).map(drop),
        Protocol::Udp => UdpSocket::bind(addr).map(drop),
    }
}

/// Returns 0 on other systems than Linux.
fn first_unprivileged_port() -> u16 {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}
