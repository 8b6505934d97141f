//! This machine's network interfaces, and which of its addresses are of most use to others.
//!
//! Whatever holds a bounded number of addresses keeps those of the best [`Rank`]. A host of containers has a
//! bridge, and with it an address, for each of their networks, and nobody outside gets there.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use if_addrs::get_if_addrs;
use iroh::dns::DnsResolver;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// An address for each family to which only the default route leads. Nothing is sent there. Origin: RFC 5737 and RFC
/// 3849, which keep them for documentation.
const OUTSIDE: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)), 9),
];

/// How likely it is that others reach an address, the likeliest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// No interface has it: a relay saw us there, a router forwards a port, or an operator says so.
    Seen,
    /// Packets to the internet are sent from it.
    Source,
    /// It belongs to the interface that leads to the internet.
    Uplink,
    /// It belongs to another interface.
    Attached,
    /// It belongs to a bridge that doesn't lead to the internet, or to an interface without a carrier. Behind such a
    /// bridge are, most likely, containers of this machine only.
    Internal,
}

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    /// The system's number of it.
    pub(crate) index: u32,
    pub(crate) addrs: Vec<IpAddr>,
    /// That of its addresses, but for [`Rank::Source`].
    rank: Rank,
}

/// The interfaces of this machine but the loopback one, those of the best rank first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Interfaces {
    all: Vec<Interface>,
    /// From where packets to the internet are sent.
    sources: Vec<IpAddr>,
}

impl Interfaces {
    /// Those that there are now. None, if the system doesn't tell.
    pub(crate) fn now() -> Self {
        Self::read(|addr| !addr.is_loopback())
    }

    /// The same; the loopback one, if there is no other: programs of a machine without a network meet there.
    pub(crate) fn now_or_loopback() -> Self {
        let others = Self::now();
        if others.all.is_empty() { Self::read(|_| true) } else { others }
    }

    fn read(is_wanted: fn(&if_addrs::Interface) -> bool) -> Self {
        let sources: Vec<IpAddr> = OUTSIDE.into_iter().filter_map(way_out).collect();
        let mut all: Vec<Interface> = Vec::new();
        let addrs = get_if_addrs().unwrap_or_default();
        for addr in addrs.into_iter().filter(is_wanted) {
            let ip = addr.ip();
            let is_known = |it: &&mut Interface| it.name == addr.name;
            if let Some(known) = all.iter_mut().find(is_known) {
                known.addrs.push(ip);
                continue;
            }
            // One without a carrier is in an unknown state on some systems, and down on others.
            let is_internal = !addr.is_oper_up() || is_bridge(&addr.name);
            let rank = if is_internal { Rank::Internal } else { Rank::Attached };
            let index = addr.index.unwrap_or_default();
            all.push(Interface { name: addr.name, index, addrs: vec![ip], rank });
        }
        Self::new(all, sources)
    }

    /// Those that there are when somebody first looks.
    pub(crate) fn when_needed() -> LazyLock<Self> {
        LazyLock::new(Self::now)
    }

    fn new(mut all: Vec<Interface>, sources: Vec<IpAddr>) -> Self {
        for interface in &mut all {
            if sources.iter().any(|source| interface.addrs.contains(source)) {
                interface.rank = Rank::Uplink;
            }
        }
        all.sort_by_key(|interface| (interface.rank, interface.index));
        Self { all, sources }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Interface> {
        self.all.iter()
    }

    /// How useful an address of our own is to others.
    pub(crate) fn rank(&self, own: IpAddr) -> Rank {
        let interface = self.all.iter().find(|interface| interface.addrs.contains(&own));
        match interface {
            None => Rank::Seen,
            Some(_) if self.sources.contains(&own) => Rank::Source,
            Some(interface) => interface.rank,
        }
    }
}

/// The system's number of an interface.
pub fn interface_index(name: &str) -> Option<u32> {
    Interfaces::now().iter().find(|it| it.name == name).map(|it| it.index)
}

/// Linux says so; other systems have no network of containers on the host itself.
fn is_bridge(name: &str) -> bool {
    Path::new("/sys/class/net").join(name).join("bridge").exists()
}

/// By which of this machine's addresses packets to `target` would leave it. Sends nothing.
pub fn way_out(target: SocketAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match target {
        SocketAddr::V4(_) => std::net::Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    socket.connect(target).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    Some(ip).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

// Notices that this machine has other settings for names: it joined another network, or its network came up late.
//
// The endpoint's resolver reads them once, and iroh has it read them again only if an interface or the default route
// changes.

/// What the resolver reads.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];
/// How often to look at the files. Origin: a guess; that costs microseconds, and somebody waits for a name.
const LOOK_EVERY: Duration = Duration::from_secs(2);

type State = [Option<(SystemTime, u64)>; FILES.len()];

/// The settings as they were seen last.
#[derive(Debug)]
pub(crate) struct NameServers {
    looks: Interval,
    state: State,
}

impl NameServers {
    pub(crate) fn new() -> Self {
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { looks, state: state(&FILES) }
    }

    /// Waits until the settings are others, and has `resolver` read them. Cancel safe.
    pub(crate) async fn changed(&mut self, resolver: &DnsResolver) {
        loop {
            self.looks.tick().await;
            let now = state(&FILES);
            if std::mem::replace(&mut self.state, now) != now {
                resolver.reset();
                // Another network may have other answers.
                resolver.clear_cache();
                return;
            }
        }
    }
}

/// When each file was written, and how long it is; wherever a link leads.
fn state<P: AsRef<Path>>(files: &[P; FILES.len()]) -> State {
    files.each_ref().map(|file| {
        let metadata = fs::metadata(file).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A host of containers: its bridges come first by number and by address.
    pub(crate) fn docker_host() -> Interfaces {
        let interface = |name: &str, index, addr: &str, rank| Interface {
            name: name.to_owned(),
            index,
            addrs: vec![addr.parse().unwrap()],
            rank,
        };
        let bridges = (1..=9).map(|n| {
            interface(&format!("br-{n}"), n, &format!("172.{}.0.1", 16 + n), Rank::Internal)
        });
        let cards = [
            interface("eth1", 10, "192.168.9.2", Rank::Attached),
            interface("eth0", 11, "192.168.7.2", Rank::Attached),
        ];
        Interfaces::new(bridges.chain(cards).collect(), vec!["192.168.7.2".parse().unwrap()])
    }

    #[test]
    fn route_decides_and_bridges_come_last() {
        let host = docker_host();
        let names: Vec<&str> = host.iter().map(|interface| interface.name.as_str()).collect();
        assert_eq!(names[..3], ["eth0", "eth1", "br-1"]);
        let rank = |ip: &str| host.rank(ip.parse().unwrap());
        assert_eq!(rank("203.0.113.7"), Rank::Seen);
        assert_eq!(rank("192.168.7.2"), Rank::Source);
        assert_eq!(rank("192.168.9.2"), Rank::Attached);
        assert_eq!(rank("172.17.0.1"), Rank::Internal);
    }

    #[test]
    fn bridge_that_leads_to_the_internet_is_no_internal_one() {
        let source: IpAddr = "192.168.7.2".parse().unwrap();
        let addrs = vec![source, "fd00::2".parse().unwrap()];
        let bridge = Interface { name: "br0".to_owned(), index: 1, addrs, rank: Rank::Internal };
        let host = Interfaces::new(vec![bridge], vec![source]);
        assert_eq!(host.rank(source), Rank::Source);
        assert_eq!(host.rank("fd00::2".parse().unwrap()), Rank::Uplink);
    }
}

#[cfg(test)]
mod name_servers_tests {
    use super::*;

    #[test]
    fn file_that_comes_changes_or_goes_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let files = [dir.path().join("resolv.conf"), dir.path().join("hosts")];
        let nothing = state(&files);
        fs::write(&files[0], "nameserver 192.0.2.1").unwrap();
        let first = state(&files);
        assert_eq!(first, state(&files));
        fs::write(&files[0], "nameserver 192.0.2.11").unwrap();
        let second = state(&files);
        fs::remove_file(&files[0]).unwrap();
        assert!(nothing != first && first != second && state(&files) == nothing);
    }
}
