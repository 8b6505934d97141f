//! Selects and ranks the addresses that a node announces.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::LazyLock,
};

use id_core::{Named, named};
use id_proto::{
    PeerAnnouncement,
    iroh_base::{EndpointAddr, TransportAddr},
    limits::MAX_ADDRS,
};

use super::interfaces::{Interface, Interfaces, Rank};

named! {
    /// The policy for which of its addresses a node announces. See
    /// [`NodeConfig::announce_addrs`](crate::NodeConfig::announce_addrs).
    #[derive(Default)]
    pub enum AnnounceAddrs {
        /// Relays and public addresses. Local network addresses are added on a private network or
        /// without a relay, and loopback only if the node listens nowhere else.
        #[default]
        Auto = "auto",
        /// All addresses.
        All = "all",
        /// Relays only.
        Relay = "relay",
        /// No addresses. Peers must find the node through an address lookup.
        None = "none",
    }
}

impl std::str::FromStr for AnnounceAddrs {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let named = <Self as Named>::ALL.iter().find(|it| it.name() == s);
        named.copied().ok_or_else(|| {
            format!("invalid address policy {s:?}: expected auto, all, relay or none")
        })
    }
}

impl std::fmt::Display for AnnounceAddrs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl AnnounceAddrs {
    /// Selects at most [`MAX_ADDRS`] addresses of `addr` to announce, the most useful first.
    pub(crate) fn select(self, addr: &EndpointAddr, private: bool) -> Vec<TransportAddr> {
        self.select_by(addr, private, &Interfaces::now())
    }

    fn select_by(
        self,
        addr: &EndpointAddr,
        private: bool,
        interfaces: &Interfaces,
    ) -> Vec<TransportAddr> {
        let has_relay = addr.relay_urls().next().is_some();
        let all_loopback = addr.ip_addrs().all(|addr| addr.ip().is_loopback());
        let wanted = |addr: &&TransportAddr| match (self, addr) {
            (Self::None, _) => false,
            (Self::All, _) | (_, TransportAddr::Relay(_)) => true,
            (Self::Relay, _) => false,
            (Self::Auto, TransportAddr::Ip(addr)) => match reach(addr.ip()) {
                Reach::Global => true,
                Reach::Local => private || !has_relay,
                Reach::Loopback => all_loopback,
            },
            (Self::Auto, _) => false,
        };
        let sendable = |addr: &&TransportAddr| PeerAnnouncement::can_hold(addr);
        let mut selected: Vec<_> =
            addr.addrs.iter().filter(wanted).filter(sendable).cloned().collect();
        selected.sort_by_cached_key(|addr| usefulness(addr, interfaces));
        selected.truncate(MAX_ADDRS);
        selected
    }

    /// Selects at most [`MAX_ADDRS`] addresses of `addr` to announce by mDNS on `interface`: its
    /// own, followed by the others if the policy is `All`.
    ///
    /// Relays are never included, so a relay-only node is not found on the local network.
    pub(crate) fn select_on(self, addr: &EndpointAddr, interface: &Interface) -> Vec<SocketAddr> {
        let is_dialable = |addr: &SocketAddr| {
            let is_there =
                reach(addr.ip()) != Reach::Loopback || interface.addrs.contains(&addr.ip());
            is_there && !is_scoped(addr.ip()) && addr.port() != 0
        };
        let addrs = addr.ip_addrs().copied().filter(is_dialable);
        let (mut here, elsewhere): (Vec<_>, Vec<_>) =
            addrs.partition(|addr| interface.addrs.contains(&addr.ip()));
        match self {
            Self::None | Self::Relay => here.clear(),
            Self::Auto => {}
            Self::All => here.extend(elsewhere),
        }
        here.truncate(MAX_ADDRS);
        here
    }
}

/// Returns whether an address is valid only with a scope id.
fn is_scoped(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Global,
    Local,
    Loopback,
}

pub(super) fn reach(ip: IpAddr) -> Reach {
    match ip {
        _ if ip.is_loopback() || ip.is_unspecified() => Reach::Loopback,
        IpAddr::V4(v4) if v4.is_private() || v4.is_link_local() || is_shared(v4) => Reach::Local,
        IpAddr::V6(v6) if v6.is_unique_local() || v6.is_unicast_link_local() => Reach::Local,
        _ => Reach::Global,
    }
}

/// Returns whether an address is in 100.64/10, used by carrier-grade NAT and VPNs (RFC 6598).
fn is_shared(ip: Ipv4Addr) -> bool {
    matches!(ip.octets(), [100, 64..=127, ..])
}

fn usefulness(addr: &TransportAddr, interfaces: &Interfaces) -> (u8, Rank, Reach) {
    match addr {
        TransportAddr::Relay(_) => (0, Rank::Seen, Reach::Global),
        TransportAddr::Ip(addr) => (1, interfaces.rank(addr.ip()), reach(addr.ip())),
        _ => (2, Rank::Internal, Reach::Loopback),
    }
}

/// Truncates a peer's addresses to the [`MAX_ADDRS`] most useful.
///
/// Addresses that this machine also has rank last: container bridges are the same on every host.
pub(crate) fn most_useful(addr: EndpointAddr, own: &LazyLock<Interfaces>) -> EndpointAddr {
    if addr.addrs.len() <= MAX_ADDRS {
        return addr;
    }
    let mut addrs: Vec<TransportAddr> = addr.addrs.into_iter().collect();
    addrs.sort_by_cached_key(|addr| usefulness(addr, own));
    EndpointAddr::from_parts(addr.id, addrs.into_iter().take(MAX_ADDRS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::interfaces::tests::docker_host;

    fn addr(addrs: &[&str]) -> EndpointAddr {
        let id = id_proto::iroh_base::SecretKey::from_bytes(&[1; 32]).public();
        addrs.iter().fold(EndpointAddr::new(id), |addr, text| match text.parse() {
            Ok(ip) => addr.with_ip_addr(ip),
            Err(_) => addr.with_relay_url(text.parse().expect("a relay URL")),
        })
    }

    fn selected(policy: AnnounceAddrs, addrs: &[&str], private: bool) -> Vec<String> {
        selected_by(policy, addrs, private, &Interfaces::default())
    }

    fn selected_by(
        policy: AnnounceAddrs,
        addrs: &[&str],
        private: bool,
        interfaces: &Interfaces,
    ) -> Vec<String> {
        let selected = policy.select_by(&addr(addrs), private, interfaces);
        selected
            .iter()
            .map(|addr| match addr {
                TransportAddr::Ip(ip) => ip.to_string(),
                TransportAddr::Relay(url) => url.to_string(),
                other => format!("{other:?}"),
            })
            .collect()
    }

    const RELAY: &str = "https://relay.example/";
    const ALL: &[&str] = &["127.0.0.1:1", "192.168.0.2:1", "8.8.8.8:1", RELAY];

    #[test]
    fn auto_announces_lan_if_private_or_without_relay() {
        let auto = AnnounceAddrs::Auto;
        assert_eq!(selected(auto, ALL, false), [RELAY, "8.8.8.8:1"]);
        assert_eq!(selected(auto, ALL, true), [RELAY, "8.8.8.8:1", "192.168.0.2:1"]);
        assert_eq!(selected(auto, &ALL[..3], false), ["8.8.8.8:1", "192.168.0.2:1"]);
    }

    #[test]
    fn auto_announces_loopback_as_last_resort() {
        assert_eq!(selected(AnnounceAddrs::Auto, &["127.0.0.1:1"], false), ["127.0.0.1:1"]);
        assert_eq!(
            selected(AnnounceAddrs::Auto, &["127.0.0.1:1", "10.0.0.1:1"], true),
            ["10.0.0.1:1"]
        );
    }

    #[test]
    fn policy_roundtrips_through_text() {
        use AnnounceAddrs::{All, Auto, None, Relay};
        for policy in [Auto, All, Relay, None] {
            assert_eq!(policy.to_string().parse(), Ok(policy));
        }
    }

    #[test]
    fn explicit_policies_select_their_addresses() {
        assert_eq!(selected(AnnounceAddrs::All, ALL, false).len(), 4);
        assert_eq!(selected(AnnounceAddrs::Relay, ALL, true), [RELAY]);
        assert!(selected(AnnounceAddrs::None, ALL, true).is_empty());
    }

    /// Returns the addresses of an endpoint on [`docker_host`].
    fn docker_addrs() -> Vec<String> {
        let interfaces = docker_host();
        let ips = interfaces.iter().flat_map(|interface| interface.addrs.clone());
        ips.map(|ip| SocketAddr::new(ip, 1).to_string()).collect()
    }

    #[test]
    fn container_bridges_rank_last() {
        let addrs = docker_addrs();
        let mut addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
        addrs.push("8.8.8.8:7");
        let selected = selected_by(AnnounceAddrs::Auto, &addrs, true, &docker_host());
        assert_eq!(selected[..3], ["8.8.8.8:7", "192.168.7.2:1", "192.168.9.2:1"]);
        assert_eq!(selected.len(), MAX_ADDRS);
    }

    #[test]
    fn truncation_drops_addresses_shared_with_this_host() {
        let addrs = docker_addrs();
        let mut addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
        addrs.extend(["192.168.7.3:1", RELAY]);
        let own = LazyLock::new(docker_host as fn() -> Interfaces);
        let kept = most_useful(addr(&addrs), &own);
        assert_eq!(kept.addrs.len(), MAX_ADDRS);
        assert!(addr(&["192.168.7.3:1", RELAY]).addrs.is_subset(&kept.addrs));
        let few = addr(&addrs[..MAX_ADDRS]);
        assert_eq!(most_useful(few.clone(), &own), few);
    }

    #[test]
    fn carrier_grade_nat_address_is_not_public() {
        let addrs = ["100.64.0.1:1", "100.127.0.1:1", "100.128.0.1:1", RELAY];
        assert_eq!(selected(AnnounceAddrs::Auto, &addrs, false), [RELAY, "100.128.0.1:1"]);
    }

    fn selected_on(policy: AnnounceAddrs, name: &str, addrs: &[&str]) -> Vec<String> {
        let host = docker_host();
        let interface = host.iter().find(|interface| interface.name == name).unwrap();
        policy.select_on(&addr(addrs), interface).iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn mdns_announces_the_address_of_each_interface() {
        let addrs = docker_addrs();
        let mut addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
        addrs.extend(["127.0.0.1:1", "[fe80::1]:1", RELAY]);
        for (name, there) in [("eth0", "192.168.7.2:1"), ("eth1", "192.168.9.2:1")] {
            assert_eq!(selected_on(AnnounceAddrs::Auto, name, &addrs), [there]);
            let all = selected_on(AnnounceAddrs::All, name, &addrs);
            assert_eq!((all[0].as_str(), all.len()), (there, MAX_ADDRS));
        }
    }

    #[test]
    fn none_and_relay_announce_nothing_by_mdns() {
        for policy in [AnnounceAddrs::None, AnnounceAddrs::Relay] {
            assert!(selected_on(policy, "eth0", &["192.168.7.2:1"]).is_empty());
        }
    }
}
