//! Recognises a data directory whose node runs on another machine, as in a home directory on NFS.

use std::{fs, io::ErrorKind, net::UdpSocket, path::Path};

use super::{RuntimeFile, lock::is_locked};

/// Returns this machine's host name, on Linux.
pub fn host_name() -> Option<String> {
    Some(fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim_end().to_owned())
}

/// Returns the host name of the machine whose node runs in `dir`, unless that is this machine.
pub fn other_host(dir: &Path) -> Option<String> {
    let runtime = RuntimeFile::read(dir).ok()??;
    if !is_elsewhere(&runtime, dir) || !is_locked(dir) {
        return None;
    }
    Some(runtime.host?.replace(char::is_control, " "))
}

/// Returns whether another machine has written `runtime`. The host name alone does not tell: a
/// container has its own, and a machine may be renamed while its node runs.
pub(super) fn is_elsewhere(runtime: &RuntimeFile, dir: &Path) -> bool {
    let is_bound = |addr| UdpSocket::bind(addr).is_err_and(|it| it.kind() == ErrorKind::AddrInUse);
    runtime.host.as_ref().is_some_and(|host| host_name().is_some_and(|own| own != *host))
        && !runtime.addrs.iter().any(is_bound)
        && !has_listener(runtime, dir)
}

#[cfg(unix)]
fn has_listener(runtime: &RuntimeFile, dir: &Path) -> bool {
    let address = super::socket::Audience::Owner.address(dir, runtime.node_id, runtime.pid);
    // A blocking call would wait for a frozen node, once its queue is full.
    let connect = || {
        let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.connect(&socket2::SockAddr::unix(address)?)
    };
    connect().err().is_none_or(|it| it.kind() == ErrorKind::WouldBlock)
}

#[cfg(not(unix))]
fn has_listener(_: &RuntimeFile, _: &Path) -> bool {
    false
}
