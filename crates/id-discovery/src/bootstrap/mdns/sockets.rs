//! The sockets: one for each interface and IP version, because a membership of a multicast group belongs to an interface,
//! and so does what an answer says.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    sync::Arc,
};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::{net::UdpSocket, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::packet::MAX_LEN;
use crate::net::interfaces::{Interface, Interfaces};

/// Where questions go. Origin: RFC 6762, 3.
const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// Origin: RFC 6762, 11; packets that came through a router would have less.
const HOPS: u32 = 255;
/// Most sockets. Origin: a guess; two for each of 64 networks. A host of containers has more bridges, and those come last.
const MAX_SOCKETS: usize = 128;
/// Most packets that wait to be read. Origin: a guess; it takes microseconds.
const MAX_WAITING: usize = 64;

/// What came in on a socket.
#[derive(Debug)]
pub(super) struct Datagram {
    pub(super) place: LocalNetwork,
    pub(super) from: SocketAddr,
    pub(super) bytes: Vec<u8>,
}

/// A local network, by one IP version: from which of our addresses it is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LocalNetwork {
    index: u32,
    pub(super) ip: IpAddr,
}

/// A socket on a local network, and what belongs to it.
#[derive(Debug)]
pub(super) struct MulticastSocket<T> {
    pub(super) place: LocalNetwork,
    pub(super) interface: Interface,
    pub(super) state: T,
    socket: Arc<UdpSocket>,
    reader: AbortOnDropHandle<()>,
}

/// All of them.
#[derive(Debug)]
pub(super) struct Sockets<T> {
    all: Vec<MulticastSocket<T>>,
    sender: mpsc::Sender<Datagram>,
    heard: mpsc::Receiver<Datagram>,
    /// Why a socket couldn't be opened, if there is none at all.
    error: Option<String>,
    /// How many networks have no socket, or too few, because there are too many.
    n_left_out: usize,
}

impl<T> Sockets<T> {
    pub(super) fn new() -> Self {
        let (sender, heard) = mpsc::channel(MAX_WAITING);
        Self { all: Vec::new(), sender, heard, error: None, n_left_out: 0 }
    }

    /// Opens sockets on interfaces that are new, with a state of their own, and closes those of interfaces that are gone.
    pub(super) fn refresh(&mut self, interfaces: &Interfaces, mut state: impl FnMut() -> T) {
        let mut wanted: Vec<(LocalNetwork, &Interface)> = interfaces
            .iter()
            .flat_map(|interface| places(interface).map(move |place| (place, interface)))
            .collect();
        let left_out = wanted.split_off(wanted.len().min(MAX_SOCKETS));
        let left_out = left_out.iter().map(|(_, interface)| interface.index);
        self.n_left_out = left_out.collect::<BTreeSet<_>>().len();
        let is_wanted =
            |socket: &MulticastSocket<T>| wanted.iter().any(|(place, _)| *place == socket.place);
        self.all.retain(|socket| is_wanted(socket) && !socket.reader.is_finished());
        let mut error = None;
        for (place, interface) in wanted {
            if let Some(socket) = self.all.iter_mut().find(|socket| socket.place == place) {
                socket.interface = interface.clone();
                continue;
            }
            match open(place) {
                Ok(socket) => {
                    debug!(interface = interface.name, ip = %place.ip, "multicast DNS");
                    let socket = Arc::new(socket);
                    let reader = tokio::spawn(read(place, socket.clone(), self.sender.clone()));
                    let reader = AbortOnDropHandle::new(reader);
                    let (interface, state) = (interface.clone(), state());
                    self.all.push(MulticastSocket { place, interface, state, socket, reader });
                }
                // A tunnel has no multicast.
                Err(why) => {
                    debug!(interface = interface.name, ip = %place.ip, %why, "no multicast DNS");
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

    pub(super) fn get_mut(&mut self, place: LocalNetwork) -> Option<&mut MulticastSocket<T>> {
        self.all.iter_mut().find(|socket| socket.place == place)
    }

    /// Why there are no sockets, although there are interfaces.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// How many networks aren't asked, or not by both IP versions, because there are too many.
    pub(super) fn n_left_out(&self) -> usize {
        self.n_left_out
    }

    /// The next packet. Cancel safe.
    pub(super) async fn recv(&mut self) -> Datagram {
        match self.heard.recv().await {
            Some(datagram) => datagram,
            None => unreachable!("we hold a sender"),
        }
    }
}

impl<T> MulticastSocket<T> {
    /// Sends to everybody there. What can't be sent now is sent again later, as what gets lost is.
    pub(super) fn send(&self, packet: &[u8]) {
        let group = match self.place.ip {
            IpAddr::V4(_) => SocketAddr::from((GROUP_V4, PORT)),
            IpAddr::V6(_) => SocketAddrV6::new(GROUP_V6, PORT, 0, self.place.index).into(),
        };
        if let Err(error) = self.socket.try_send_to(packet, group) {
            debug!(interface = self.interface.name, %error, "a packet of multicast DNS isn't sent");
        }
    }
}

/// One for each IP version that the interface has.
fn places(interface: &Interface) -> impl Iterator<Item = LocalNetwork> + use<> {
    let first = |is_wanted: fn(&&IpAddr) -> bool| interface.addrs.iter().find(is_wanted).copied();
    // Every interface with IPv6 has a link-local address, and multicast is sent from that.
    let is_local = |ip: &&IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let index = interface.index;
    let ips = [first(|ip| ip.is_ipv4()), first(is_local).filter(|_| index > 0)];
    ips.into_iter().flatten().map(move |ip| LocalNetwork { index, ip })
}

async fn read(place: LocalNetwork, socket: Arc<UdpSocket>, heard: mpsc::Sender<Datagram>) {
    let mut buffer = vec![0; MAX_LEN];
    loop {
        match socket.recv_from(&mut buffer).await {
            // If too many wait, this one is as good as lost.
            Ok((len, from)) => {
                let _ = heard.try_send(Datagram { place, from, bytes: buffer[..len].to_vec() });
            }
            Err(error) if is_of_one_packet(&error) => {}
            // An interface has gone down. The socket is opened again when the interfaces are looked at next.
            Err(_) => return,
        }
    }
}

/// Whether the socket goes on: Windows has an error for a packet that is too long, and for one of ours that reached nobody.
fn is_of_one_packet(error: &io::Error) -> bool {
    const WSAEMSGSIZE: i32 = 10040;
    cfg!(windows)
        && (error.raw_os_error() == Some(WSAEMSGSIZE)
            || error.kind() == io::ErrorKind::ConnectionReset)
}

fn open(place: LocalNetwork) -> io::Result<UdpSocket> {
    let domain = if place.ip.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    // Other responders of this machine have the port as well.
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    let _ = socket.set_reuse_port(true);
    match place.ip {
        IpAddr::V4(ip) => join_v4(&socket, ip)?,
        IpAddr::V6(_) => join_v6(&socket, place.index)?,
    }
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

fn join_v4(socket: &Socket, ip: Ipv4Addr) -> io::Result<()> {
    // Bound to the group, a socket takes no unicast that is meant for another responder. Not every system can.
    let here = if cfg!(target_os = "linux") { GROUP_V4 } else { Ipv4Addr::UNSPECIFIED };
    socket.bind(&SocketAddr::from((here, PORT)).into())?;
    socket.join_multicast_v4(&GROUP_V4, &ip)?;
    // Else it would hear what other sockets joined for on other interfaces.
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
