//! The mDNS sockets: one per interface and IP version, because both the multicast membership and a
//! response's content depend on the interface.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::Arc,
};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::{net::UdpSocket, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::packet::MAX_LEN;
use crate::net::{Interfaces, interfaces::Interface};

/// The mDNS groups and port. Origin: RFC 6762, 3.
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// The IP TTL. Origin: RFC 6762, 11; a routed packet would have less.
const HOPS: u32 = 255;
/// Maximum number of sockets. Origin: a guess; two each for 64 networks. A container host may have
/// more bridges, which are ranked last.
const MAX_SOCKETS: usize = 128;
/// Capacity of the receive queue. Origin: a guess; handling a packet takes microseconds.
const QUEUE_LEN: usize = 64;

/// A received packet.
#[derive(Debug)]
pub(super) struct Datagram {
    pub(super) link: LocalNetwork,
    pub(super) from: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// An interface and IP version, identified by the local address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LocalNetwork {
    index: u32,
    pub(super) ip: IpAddr,
}

/// A socket on one local network, with the caller's state for it.
#[derive(Debug)]
pub(super) struct MulticastSocket<T> {
    pub(super) link: LocalNetwork,
    pub(super) interface: Interface,
    pub(super) state: T,
    socket: Arc<UdpSocket>,
    reader: AbortOnDropHandle<()>,
}

/// The set of all mDNS sockets.
#[derive(Debug)]
pub(super) struct Sockets<T> {
    all: Vec<MulticastSocket<T>>,
    sender: mpsc::Sender<Datagram>,
    received: mpsc::Receiver<Datagram>,
    /// The last error from opening a socket, if none is open.
    error: Option<String>,
    /// The number of interfaces that lack a socket because of [`MAX_SOCKETS`].
    n_left_out: usize,
}

impl<T> Sockets<T> {
    pub(super) fn new() -> Self {
        let (sender, received) = mpsc::channel(QUEUE_LEN);
        Self { all: Vec::new(), sender, received, error: None, n_left_out: 0 }
    }

    /// Opens sockets on new interfaces, each with a new `state`, and closes those of removed ones.
    pub(super) fn refresh(&mut self, interfaces: &Interfaces, mut state: impl FnMut() -> T) {
        let mut wanted: Vec<(LocalNetwork, &Interface)> = interfaces
            .iter()
            .flat_map(|interface| links(interface).map(move |link| (link, interface)))
            .collect();
        let left_out = wanted.split_off(wanted.len().min(MAX_SOCKETS));
        let left_out = left_out.iter().map(|(_, interface)| interface.index);
        self.n_left_out = left_out.collect::<BTreeSet<_>>().len();
        let is_wanted =
            |socket: &MulticastSocket<T>| wanted.iter().any(|(link, _)| *link == socket.link);
        self.all.retain(|socket| is_wanted(socket) && !socket.reader.is_finished());
        let mut error = None;
        for (link, interface) in wanted {
            if let Some(socket) = self.all.iter_mut().find(|socket| socket.link == link) {
                socket.interface = interface.clone();
                continue;
            }
            match open(link) {
                Ok(socket) => {
                    debug!(interface = interface.name, ip = %link.ip, "opened an mDNS socket");
                    let socket = Arc::new(socket);
                    let reader = tokio::spawn(read(link, socket.clone(), self.sender.clone()));
                    let reader = AbortOnDropHandle::new(reader);
                    let (interface, state) = (interface.clone(), state());
                    self.all.push(MulticastSocket { link, interface, state, socket, reader });
                }
                // Tunnels do not support multicast.
                Err(why) => {
                    debug!(interface = interface.name, ip = %link.ip, %why, "cannot open an mDNS socket");
                    error = Some(format!("{}: {why}", interface.name));
                }
            }
        }
        self.error = error.filter(|_| self.all.is_empty());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &MulticastSocket<T>> {
        self.all.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut MulticastSocket<T>> {
        self.all.iter_mut()
    }

    pub(super) fn get_mut(&mut self, link: LocalNetwork) -> Option<&mut MulticastSocket<T>> {
        self.all.iter_mut().find(|socket| socket.link == link)
    }

    /// Returns the reason why no socket is open although there are interfaces.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Returns the number of interfaces that lack a socket because of [`MAX_SOCKETS`].
    pub(super) fn n_left_out(&self) -> usize {
        self.n_left_out
    }

    /// Receives the next packet. Cancel safe.
    pub(super) async fn recv(&mut self) -> Datagram {
        match self.received.recv().await {
            Some(datagram) => datagram,
            None => unreachable!("we hold a sender"),
        }
    }
}

impl<T> MulticastSocket<T> {
    /// Multicasts `packet`. A failed send is treated as packet loss.
    pub(super) fn send(&self, packet: &[u8]) {
        let group = match self.link.ip {
            IpAddr::V4(_) => SocketAddr::from((GROUP_V4, PORT)),
            IpAddr::V6(_) => SocketAddrV6::new(GROUP_V6, PORT, 0, self.link.index).into(),
        };
        // tokio's `try_send_to` fails on a new socket until the reactor has polled it.
        if let Err(error) = SockRef::from(&*self.socket).send_to(packet, &group.into()) {
            debug!(interface = self.interface.name, %error, "cannot send an mDNS packet");
        }
    }
}

/// Returns one link per IP version of `interface`.
fn links(interface: &Interface) -> impl Iterator<Item = LocalNetwork> + use<> {
    let first = |is_wanted: fn(&&IpAddr) -> bool| interface.addrs.iter().find(is_wanted).copied();
    // Every IPv6 interface has a link-local address, which is the multicast source.
    let is_local = |ip: &&IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let index = interface.index;
    let ips = [first(|ip| ip.is_ipv4()), first(is_local).filter(|_| index > 0)];
    ips.into_iter().flatten().map(move |ip| LocalNetwork { index, ip })
}

async fn read(link: LocalNetwork, socket: Arc<UdpSocket>, received: mpsc::Sender<Datagram>) {
    let mut buffer = vec![0; MAX_LEN];
    loop {
        match socket.recv_from(&mut buffer).await {
            // A full queue drops the packet.
            Ok((len, from)) => {
                let _ = received.try_send(Datagram { link, from, bytes: buffer[..len].to_vec() });
            }
            Err(error) if is_transient(&error) => {}
            // The interface went down. The next refresh reopens the socket.
            Err(_) => return,
        }
    }
}

/// Returns whether `error` leaves the socket usable. Windows reports oversized packets, and ICMP
/// errors for sent ones.
fn is_transient(error: &io::Error) -> bool {
    const WSAEMSGSIZE: i32 = 10040;
    cfg!(windows)
        && (error.raw_os_error() == Some(WSAEMSGSIZE)
            || error.kind() == io::ErrorKind::ConnectionReset)
}

fn open(link: LocalNetwork) -> io::Result<UdpSocket> {
    let domain = if link.ip.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // Share the port with other mDNS responders on this machine.
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    let _ = socket.set_reuse_port(true);
    match link.ip {
        IpAddr::V4(ip) => join_v4(&socket, ip)?,
        IpAddr::V6(_) => join_v6(&socket, link.index)?,
    }
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

fn join_v4(socket: &Socket, ip: Ipv4Addr) -> io::Result<()> {
    // Binding to the group avoids taking unicast meant for another responder. Not every system
    // supports it.
    let here = if cfg!(target_os = "linux") { GROUP_V4 } else { Ipv4Addr::UNSPECIFIED };
    socket.bind(&SocketAddr::from((here, PORT)).into())?;
    socket.join_multicast_v4(&GROUP_V4, &ip)?;
    // Otherwise the socket also receives groups that other sockets joined on other interfaces.
    #[cfg(target_os = "linux")]
    socket.set_multicast_all_v4(false)?;
    socket.set_multicast_if_v4(&ip)?;
    socket.set_multicast_ttl_v4(HOPS)?;
    socket.set_multicast_loop_v4(true)
}

fn join_v6(socket: &Socket, index: u32) -> io::Result<()> {
    socket.set_only_v6(true)?;
    let here = if cfg!(target_os = "linux") { GROUP_V6 } else { Ipv6Addr::UNSPECIFIED };
    socket.bind(&SocketAddr::from(SocketAddrV6::new(here, PORT, 0, index)).into())?;
    socket.join_multicast_v6(&GROUP_V6, index)?;
    socket.set_multicast_if_v6(index)?;
    socket.set_multicast_hops_v6(HOPS)?;
    socket.set_multicast_loop_v6(true)
}
