//! Detects that this process runs in a container on a bridge network.
//!
//! Only the default subnets of Docker and Podman are recognised: any other may be routed, as that of
//! a macvlan network is.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use id_discovery::daemon::checkup::way_out;

/// The files that Docker and Podman create in each container.
const MARKERS: [&str; 2] = [".dockerenv", "run/.containerenv"];
/// An address that matches only the default route. Nothing is sent to it. Origin: RFC 5737.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The subnet of a bridge network, which other machines cannot reach.
#[derive(Debug, Clone, Copy)]
pub(super) struct BridgeNetwork {
    /// The first 16 bits of its IPv4 addresses.
    prefix: [u8; 2],
}

impl BridgeNetwork {
    /// Returns the bridge network of this process, if any.
    pub(super) fn detect() -> Option<Self> {
        if !is_isolated_container(Path::new("/")) {
            return None;
        }
        match way_out((OUTSIDE, 9).into())? {
            IpAddr::V4(own) => Self::around(own),
            IpAddr::V6(_) => None,
        }
    }

    /// Returns the network of `own`, if that address is in a default pool of Docker or Podman.
    pub(super) fn around(own: Ipv4Addr) -> Option<Self> {
        let [a, b, ..] = own.octets();
        matches!([a, b], [172, 17..=31] | [10, 88..=89]).then_some(Self { prefix: [a, b] })
    }

    /// Returns whether `ip` is useless outside this network. The engines number an IPv6 bridge with
    /// unique local addresses.
    pub(super) fn confines(self, ip: IpAddr) -> bool {
        match ip {
            _ if ip.is_loopback() => true,
            IpAddr::V4(ip) => ip.octets().starts_with(&self.prefix),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
        }
    }
}

/// Returns whether `root` is that of a container with only virtual interfaces. On the host's network,
/// a container sees the host's network cards.
fn is_isolated_container(root: &Path) -> bool {
    MARKERS.iter().any(|it| root.join(it).exists())
        && root.join("sys/class/net").read_dir().is_ok_and(|interfaces| {
            interfaces.flatten().all(|it| !it.path().join("device").exists())
        })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn isolation_needs_a_marker_and_no_network_card() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("sys/class/net/eth0")).unwrap();
        assert!(!is_isolated_container(root), "no container");
        fs::write(root.join(".dockerenv"), "").unwrap();
        assert!(is_isolated_container(root));
        fs::create_dir_all(root.join("sys/class/net/ens5/device")).unwrap();
        assert!(!is_isolated_container(root), "the host's network");
    }

    #[test]
    fn only_default_pools_are_bridge_networks() {
        let around = |own: &str| BridgeNetwork::around(own.parse().unwrap());
        for own in ["172.17.0.2", "172.31.0.2", "10.88.0.2", "10.89.3.2"] {
            assert!(around(own).is_some(), "{own}");
        }
        for own in ["192.168.1.20", "172.16.0.2", "10.0.0.2", "203.0.113.7"] {
            assert!(around(own).is_none(), "{own}");
        }
    }

    #[test]
    fn global_ipv6_address_is_reachable() {
        let bridge = BridgeNetwork::around([10, 88, 0, 2].into()).unwrap();
        assert!(bridge.confines("fd00::2".parse().unwrap()));
        assert!(!bridge.confines("2001:db8::2".parse().unwrap()));
    }
}
