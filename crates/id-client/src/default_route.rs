//! Keeps a server from dialling private addresses through its uplink.
//!
//! Members announce the addresses of their LANs and container networks. A machine with a public
//! address would dial them all by its default route, which hosting providers take for a scan.
//!
//! [`AddressPolicy`] decides which announced addresses are safe to dial, and this module which of
//! them may leave this machine. It asks the kernel about one address at a time, so call it just
//! before a dial, and not for each entry of a table. The state belongs to the process, as the
//! routing table does.
//!
//! iroh's hole punching is not covered: it probes every address that the other end of a connection
//! offers, and has neither a filter nor a switch.

#[cfg(target_os = "linux")]
mod netlink;

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::{Mutex, MutexGuard, PoisonError},
};

use id_proto::{
    AddressPolicy,
    iroh_base::{EndpointAddr, TransportAddr},
};
use tracing::debug;

#[cfg(target_os = "linux")]
use self::netlink::prefix_len;
use crate::per_process::PerProcess;

/// One address per family that matches only the default route. Nothing is sent to them. Origin: the
/// documentation ranges of RFC 5737 and RFC 3849.
const OUTSIDE: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)), 9),
];
/// The shortest prefix of a route that was made for a private range. Origin: fc00::/7 is the widest
/// range. VPNs replace the default route by shorter prefixes, such as 0.0.0.0/1.
const MIN_PREFIX_LEN: u8 = 7;
/// Maximum number of configured addresses, and of senders; beyond it, an arbitrary one is evicted.
/// Origin: the default table size.
const MAX_EXEMPT: usize = 65_536;

static EXEMPTIONS: PerProcess<Mutex<Exemptions>> = PerProcess::new();

/// The private addresses that are dialled by any route.
#[derive(Debug, Default)]
struct Exemptions {
    all: bool,
    /// These are kept apart so that a flood of senders cannot evict them.
    configured: BTreeSet<IpAddr>,
    senders: BTreeSet<IpAddr>,
}

impl Exemptions {
    fn contains(&self, ip: IpAddr) -> bool {
        let ip = ip.to_canonical();
        self.all || !is_private(ip) || self.configured.contains(&ip) || self.senders.contains(&ip)
    }
}

/// Returns whether the announced address `addr` may be dialled. It may not if it is private, is not
/// exempt, and would be reached by the default route from a public source address.
pub fn allows(addr: SocketAddr) -> bool {
    if exemptions().contains(addr.ip()) {
        return true;
    }
    let addr = SocketAddr::new(addr.ip().to_canonical(), addr.port());
    let is_withheld = is_public_default(way_out(addr), || prefix_len(addr.ip()));
    if is_withheld {
        debug!(%addr, "not dialling a private address by the default route; see --dial-private");
    }
    !is_withheld
}

/// Like [`allows`], for any kind of address.
pub(crate) fn allows_transport(addr: &TransportAddr) -> bool {
    !matches!(addr, TransportAddr::Ip(addr) if !allows(*addr))
}

/// Removes the addresses that [`allows`] refuses.
pub fn select(mut peer: EndpointAddr) -> EndpointAddr {
    peer.addrs.retain(allows_transport);
    peer
}

/// Exempts the addresses of a peer that an operator or an invitation has named.
pub fn note_configured(peer: &EndpointAddr) {
    peer.ip_addrs().for_each(|addr| insert(&mut exemptions().configured, addr.ip()));
}

/// Exempts an address from which a packet has reached this machine.
pub fn note_sender(ip: IpAddr) {
    insert(&mut exemptions().senders, ip);
}

/// Exempts all addresses, until the process ends.
pub fn lift() {
    exemptions().all = true;
}

/// Returns the source addresses of the default routes.
pub fn sources() -> impl Iterator<Item = IpAddr> {
    OUTSIDE.into_iter().filter_map(way_out)
}

/// Returns the source address of packets to `target`, without sending any.
pub fn way_out(target: SocketAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match target {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    socket.connect(target).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    Some(ip).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

/// Returns whether a route with this source address and prefix length is the default route of a
/// public machine. If the length is unknown, a public source suffices.
fn is_public_default(source: Option<IpAddr>, prefix_len: impl FnOnce() -> Option<u8>) -> bool {
    source.is_some_and(AddressPolicy::is_global)
        && prefix_len().is_none_or(|len| len < MIN_PREFIX_LEN)
}

#[cfg(not(target_os = "linux"))]
fn prefix_len(_: IpAddr) -> Option<u8> {
    None
}

fn is_private(ip: IpAddr) -> bool {
    !AddressPolicy::is_global(ip) && !ip.is_loopback()
}

fn insert(set: &mut BTreeSet<IpAddr>, ip: IpAddr) {
    let ip = ip.to_canonical();
    if !is_private(ip) || set.contains(&ip) {
        return;
    }
    if set.len() >= MAX_EXEMPT {
        set.pop_first();
    }
    set.insert(ip);
}

fn exemptions() -> MutexGuard<'static, Exemptions> {
    EXEMPTIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn only_a_default_route_with_a_public_source_is_avoided() {
        for (source, prefix_len, expected) in [
            ("44.1.0.1", Some(0), true),
            ("44.1.0.1", Some(1), true),
            ("44.1.0.1", None, true),
            ("2a01:44::1", Some(0), true),
            ("44.1.0.1", Some(8), false),
            ("2a01:44::1", Some(7), false),
            ("10.0.0.2", Some(0), false),
            ("100.64.0.2", Some(0), false),
            ("fd00::2", Some(0), false),
            ("192.168.1.2", None, false),
        ] {
            let found = is_public_default(Some(ip(source)), || prefix_len);
            assert_eq!(found, expected, "{source}, {prefix_len:?}");
        }
        assert!(!is_public_default(None, || None));
    }

    #[test]
    fn exemption_covers_one_address_in_both_notations() {
        let mut exemptions = Exemptions::default();
        insert(&mut exemptions.senders, ip("::ffff:10.0.0.2"));
        insert(&mut exemptions.configured, ip("fd00::2"));
        for exempt in ["10.0.0.2", "::ffff:10.0.0.2", "fd00::2", "44.1.0.1", "127.0.0.1", "::1"] {
            assert!(exemptions.contains(ip(exempt)), "{exempt}");
        }
        for other in ["10.0.0.3", "172.17.0.1", "192.168.1.2", "100.64.0.2", "fd00::3"] {
            assert!(!exemptions.contains(ip(other)), "{other}");
        }
    }

    #[test]
    fn flood_of_senders_is_bounded_and_evicts_no_configured_address() {
        let mut exemptions = Exemptions::default();
        insert(&mut exemptions.configured, ip("10.0.0.0"));
        let flood = (0..2 * MAX_EXEMPT as u32).map(|n| Ipv4Addr::from_bits(10 << 24 | n));
        flood.for_each(|ip| insert(&mut exemptions.senders, ip.into()));
        assert_eq!(exemptions.senders.len(), MAX_EXEMPT);
        assert!(exemptions.contains(ip("10.0.0.0")));
    }
}
