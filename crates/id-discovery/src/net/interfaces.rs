//! The machine's network interfaces, and a ranking of its addresses.
//!
//! Bounded address lists keep the best [`Rank`]s. A container host has a bridge, and thus an
//! address, for each container network, none of which is reachable from outside.

use std::{
    fs,
    net::IpAddr,
    path::Path,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use id_client::default_route;
use if_addrs::get_if_addrs;
use iroh::dns::DnsResolver;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The likelihood that peers can reach an address, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Not on any interface: observed by a relay, mapped by a router, or configured.
    Seen,
    /// The source address of the default route.
    Source,
    /// On the interface of the default route.
    Uplink,
    /// On another interface.
    Attached,
    /// On an interface without a carrier, or on a bridge without the default route, which usually
    /// connects only local containers.
    Internal,
}

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    /// The system's interface index.
    pub(crate) index: u32,
    pub(crate) addrs: Vec<IpAddr>,
    /// The rank of its addresses, except one of [`Rank::Source`].
    rank: Rank,
}

/// The machine's interfaces except loopback, best rank first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Interfaces {
    all: Vec<Interface>,
    /// The source addresses of the default routes.
    sources: Vec<IpAddr>,
}

impl Interfaces {
    /// Lists the current interfaces. Empty if the system call fails.
    pub(crate) fn now() -> Self {
        Self::read(|addr| !addr.is_loopback())
    }

    /// Like [`Self::now`], but falls back to loopback so that nodes on an offline machine find each
    /// other.
    pub(crate) fn now_or_loopback() -> Self {
        let others = Self::now();
        if others.all.is_empty() { Self::read(|_| true) } else { others }
    }

    fn read(is_wanted: fn(&if_addrs::Interface) -> bool) -> Self {
        let sources: Vec<IpAddr> = default_route::sources().collect();
        let mut all: Vec<Interface> = Vec::new();
        let addrs = get_if_addrs().unwrap_or_default();
        for addr in addrs.into_iter().filter(is_wanted) {
            let ip = addr.ip();
            let is_known = |it: &&mut Interface| it.name == addr.name;
            if let Some(known) = all.iter_mut().find(is_known) {
                known.addrs.push(ip);
                continue;
            }
            // Systems report an interface without a carrier as either unknown or down.
            let is_internal = !addr.is_oper_up() || is_bridge(&addr.name);
            let rank = if is_internal { Rank::Internal } else { Rank::Attached };
            let index = addr.index.unwrap_or_default();
            all.push(Interface { name: addr.name, index, addrs: vec![ip], rank });
        }
        Self::new(all, sources)
    }

    /// Lists the interfaces on first use.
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

    /// Returns the rank of one of this machine's addresses.
    pub(crate) fn rank(&self, own: IpAddr) -> Rank {
        let interface = self.all.iter().find(|interface| interface.addrs.contains(&own));
        match interface {
            None => Rank::Seen,
            Some(_) if self.sources.contains(&own) => Rank::Source,
            Some(interface) => interface.rank,
        }
    }
}

/// Returns the system's index of the interface `name`.
pub(crate) fn interface_index(name: &str) -> Option<u32> {
    Interfaces::now().iter().find(|it| it.name == name).map(|it| it.index)
}

/// Returns whether an interface is a Linux bridge. Other systems run containers in a virtual
/// machine.
fn is_bridge(name: &str) -> bool {
    Path::new("/sys/class/net").join(name).join("bridge").exists()
}

/// The files that the resolver reads.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/hosts"];
/// The interval for polling [`FILES`]. Origin: a guess; a poll takes microseconds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

type FileStamps = [Option<(SystemTime, u64)>; FILES.len()];

/// A watcher of the system's resolver configuration.
///
/// iroh reloads the configuration only when an interface or the default route changes, which misses
/// a network that came up late.
#[derive(Debug)]
pub(crate) struct NameServers {
    looks: Interval,
    state: FileStamps,
}

impl NameServers {
    pub(crate) fn new() -> Self {
        let mut looks = interval(POLL_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { looks, state: state(&FILES) }
    }

    /// Waits until the configuration changes, and reloads `resolver`. Cancel safe.
    pub(crate) async fn changed(&mut self, resolver: &DnsResolver) {
        loop {
            self.looks.tick().await;
            let now = state(&FILES);
            if std::mem::replace(&mut self.state, now) != now {
                resolver.reset();
                // Another network may resolve names differently.
                resolver.clear_cache();
                return;
            }
        }
    }
}

/// Returns the modification time and length of each file, following links.
fn state<P: AsRef<Path>>(files: &[P; FILES.len()]) -> FileStamps {
    files.each_ref().map(|file| {
        let metadata = fs::metadata(file).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns the interfaces of a container host whose bridges sort first by index and by address.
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
    fn default_route_ranks_first_and_bridges_last() {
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
    fn bridge_with_default_route_is_not_internal() {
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
    fn created_changed_and_removed_files_are_detected() {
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
