//! Selects and ranks the addresses that a node announces.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::LazyLock,
};

use id_proto::{
    PeerAnnouncement,
    iroh_base::{EndpointAddr, TransportAddr},
    limits::MAX_ADDRS,
};

use super::interfaces::{Interface, Interfaces, Rank};
use crate::core::counters::{Named, named};

named! {
    /// Which of its addresses a node announces: [`NodeConfig::announce_addrs`](crate::NodeConfig::announce_addrs).
    #[derive(Default)]
    pub enum AnnounceAddrs {
        /// Relays and addresses that anyone can dial; in a private network, or without a relay, those
        /// of the local network too. Loopback only if it listens nowhere else.
        #[default]
        Auto = "auto",
        /// Whatever it has.
        All = "all",
        /// Relays only.
        Relay = "relay",
        /// None: who wants to dial it must look it up.
        None = "none",
    }
}

impl std::str::FromStr for AnnounceAddrs {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let named = <Self as Named>::ALL.iter().find(|it| it.name() == s);
        named.copied().ok_or_else(|| format!("`{s}`: auto, all, relay or none is expected"))
    }
}

impl std::fmt::Display for AnnounceAddrs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl AnnounceAddrs {
    /// Those of `addr` to announce, the most useful first, at most [`MAX_ADDRS`].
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

    /// Those of `addr` to tell the network that `interface` leads to: the addresses there; behind them the others, if
    /// all are wanted. At most [`MAX_ADDRS`].
    ///
    /// Never a relay: who is told to be reached by relays only isn't found on the local network.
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

/// Whether an address means something only together with an interface.
fn is_scoped(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Global,
    Local,
    Loopback,
}

fn reach(ip: IpAddr) -> Reach {
    match ip {
        _ if ip.is_loopback() || ip.is_unspecified() => Reach::Loopback,
        IpAddr::V4(v4) if v4.is_private() || v4.is_link_local() || is_shared(v4) => Reach::Local,
        IpAddr::V6(v6) if v6.is_unique_local() || v6.is_unicast_link_local() => Reach::Local,
        _ => Reach::Global,
    }
}

/// Whether an address is of 100.64/10, which providers and overlay networks use inside. Origin: RFC 6598.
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

/// At most [`MAX_ADDRS`] of the addresses at which somebody is, the most useful ones. Those of a peer come last that are
/// this machine's too, as the bridges of containers are on every host.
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
    fn auto_announces_the_local_network_only_where_it_helps() {
        let auto = AnnounceAddrs::Auto;
        assert_eq!(selected(auto, ALL, false), [RELAY, "8.8.8.8:1"]);
        assert_eq!(selected(auto, ALL, true), [RELAY, "8.8.8.8:1", "192.168.0.2:1"]);
        assert_eq!(selected(auto, &ALL[..3], false), ["8.8.8.8:1", "192.168.0.2:1"]);
    }

    #[test]
    fn auto_announces_loopback_only_when_there_is_nothing_else() {
        assert_eq!(selected(AnnounceAddrs::Auto, &["127.0.0.1:1"], false), ["127.0.0.1:1"]);
        assert_eq!(
            selected(AnnounceAddrs::Auto, &["127.0.0.1:1", "10.0.0.1:1"], true),
            ["10.0.0.1:1"]
        );
    }

    #[test]
    fn policies_are_read_as_they_are_written() {
        use AnnounceAddrs::{All, Auto, None, Relay};
        for policy in [Auto, All, Relay, None] {
            assert_eq!(policy.to_string().parse(), Ok(policy));
        }
    }

    #[test]
    fn all_relay_and_none_mean_what_they_say() {
        assert_eq!(selected(AnnounceAddrs::All, ALL, false).len(), 4);
        assert_eq!(selected(AnnounceAddrs::Relay, ALL, true), [RELAY]);
        assert!(selected(AnnounceAddrs::None, ALL, true).is_empty());
    }

    /// What the endpoint of [`docker_host`] says of itself.
    fn docker_addrs() -> Vec<String> {
        let interfaces = docker_host();
        let ips = interfaces.iter().flat_map(|interface| interface.addrs.clone());
        ips.map(|ip| SocketAddr::new(ip, 1).to_string()).collect()
    }

    #[test]
    fn host_of_containers_announces_where_others_reach_it() {
        let addrs = docker_addrs();
        let mut addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
        addrs.push("8.8.8.8:7");
        let selected = selected_by(AnnounceAddrs::Auto, &addrs, true, &docker_host());
        assert_eq!(selected[..3], ["8.8.8.8:7", "192.168.7.2:1", "192.168.9.2:1"]);
        assert_eq!(selected.len(), MAX_ADDRS);
    }

    #[test]
    fn long_list_of_a_peer_loses_what_this_machine_has_too() {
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
    fn address_behind_a_providers_nat_is_no_public_one() {
        let addrs = ["100.64.0.1:1", "100.127.0.1:1", "100.128.0.1:1", RELAY];
        assert_eq!(selected(AnnounceAddrs::Auto, &addrs, false), [RELAY, "100.128.0.1:1"]);
    }

    fn told_on(policy: AnnounceAddrs, name: &str, addrs: &[&str]) -> Vec<String> {
        let host = docker_host();
        let interface = host.iter().find(|interface| interface.name == name).unwrap();
        policy.select_on(&addr(addrs), interface).iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn each_local_network_is_told_where_we_are_in_it() {
        let addrs = docker_addrs();
        let mut addrs: Vec<&str> = addrs.iter().map(String::as_str).collect();
        addrs.extend(["127.0.0.1:1", "[fe80::1]:1", RELAY]);
        for (name, there) in [("eth0", "192.168.7.2:1"), ("eth1", "192.168.9.2:1")] {
            assert_eq!(told_on(AnnounceAddrs::Auto, name, &addrs), [there]);
            let all = told_on(AnnounceAddrs::All, name, &addrs);
            assert_eq!((all[0].as_str(), all.len()), (there, MAX_ADDRS));
        }
    }

    #[test]
    fn who_announces_no_address_or_relays_only_is_silent_on_the_local_network() {
        for policy in [AnnounceAddrs::None, AnnounceAddrs::Relay] {
            assert!(told_on(policy, "eth0", &["192.168.7.2:1"]).is_empty());
        }
    }
}
