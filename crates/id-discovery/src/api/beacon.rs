//! A sign to all local users that a node of a private network runs, so that their commands do not
//! fall back to the public network.
//!
//! It is the name of an abstract socket, which only Linux has. That needs no shared directory, ends
//! with its process, and belongs to one network namespace. Any user can imitate it, so it is only
//! ever a reason to refuse.

use id_proto::iroh_base::PublicKey;

const PREFIX: &str = "id-node/private/";

/// The sign of one node, which lasts until it is dropped.
#[derive(Debug)]
pub struct Beacon {
    #[cfg(target_os = "linux")]
    _socket: std::os::unix::net::UnixDatagram,
}

impl Beacon {
    /// Creates the sign of `node`. Returns `None` if the system does not allow it.
    #[cfg(target_os = "linux")]
    pub fn new(node: PublicKey) -> Option<Self> {
        use std::os::{
            linux::net::SocketAddrExt,
            unix::net::{SocketAddr, UnixDatagram},
        };
        let name = SocketAddr::from_abstract_name(format!("{PREFIX}{}", node.fmt_short())).ok()?;
        let socket = UnixDatagram::bind_addr(&name).ok()?;
        socket.shutdown(std::net::Shutdown::Read).ok()?;
        Some(Self { _socket: socket })
    }

    /// Returns `None`, because this system has no abstract sockets.
    #[cfg(not(target_os = "linux"))]
    pub fn new(_node: PublicKey) -> Option<Self> {
        None
    }
}

/// Returns whether any user runs a node of a private network on this machine.
pub fn is_any_lit() -> bool {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    String::from_utf8_lossy(&sockets).contains(&format!(" @{PREFIX}"))
}
