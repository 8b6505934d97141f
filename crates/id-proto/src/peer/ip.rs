//! Selects one of a peer's addresses for protocols that cannot try several, or punch holes.

use std::{net::IpAddr, sync::LazyLock};

use iroh_base::TransportAddr;

use super::Peer;

impl Peer {
    /// Returns the best IP address for a plain TCP or UDP service on the peer's machine, whose port
    /// is typically in a tag. `None` if the peer announces only relays.
    ///
    /// This is the address that the peer advertises, or else that of its
    /// default route. A peer behind NAT also knows its public address, which is used unless this
    /// machine is known to be in the same private network, as it is for the peers of a `Discovery`.
    ///
    /// The peer has signed the address, but need not own it, and it may be unreachable.
    pub fn ip(&self) -> Option<IpAddr> {
        let own = LazyLock::new(self.own_ips);
        select(&self.announcement().addrs, |ip| own.iter().any(|own| is_same_site(*own, ip)))
    }

    /// Sets the function from which [`Self::ip`] gets the addresses of this machine.
    #[doc(hidden)]
    pub fn seen_from(self, own_ips: fn() -> Vec<IpAddr>) -> Self {
        Self { own_ips, ..self }
    }
}

/// Selects from `announced`, which has advertised addresses, then relays, then addresses that a relay
/// has observed, and then interface addresses.
fn select(announced: &[TransportAddr], is_nearby: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let relay = announced.iter().position(TransportAddr::is_relay).unwrap_or(announced.len());
    let (before, after) = announced.split_at(relay);
    let default_route = || usable(after).find(|ip| !is_global(*ip));
    let nearby = || default_route().filter(|ip| is_nearby(*ip));
    usable(before).next().or_else(nearby).or_else(|| usable(after).next())
}

fn usable(addrs: &[TransportAddr]) -> impl Iterator<Item = IpAddr> {
    let ips = addrs.iter().filter_map(|addr| match addr {
        TransportAddr::Ip(addr) => Some(addr.ip().to_canonical()),
        _ => None,
    });
    let needs_scope = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    ips.filter(move |ip| !(ip.is_unspecified() || ip.is_multicast() || needs_scope(ip)))
}

fn is_global(ip: IpAddr) -> bool {
    !match ip {
        _ if ip.is_loopback() => true,
        IpAddr::V4(ip) => {
            ip.is_private() || ip.is_link_local() || matches!(ip.octets(), [100, 64..=127, ..])
        }
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Returns whether two addresses share a /16 or a /48, as in the address policy of a crawl.
fn is_same_site(one: IpAddr, other: IpAddr) -> bool {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => one.octets()[..2] == other.octets()[..2],
        (IpAddr::V6(one), IpAddr::V6(other)) => one.octets()[..6] == other.octets()[..6],
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(announced: &str, own: &str) -> String {
        let addr = |text: &str| match text.parse::<IpAddr>() {
            Ok(ip) => TransportAddr::Ip((ip, 4433).into()),
            Err(_) => TransportAddr::Relay("https://relay.example".parse().unwrap()),
        };
        let announced: Vec<_> = announced.split(' ').map(addr).collect();
        let ip = select(&announced, |ip| is_same_site(own.parse().unwrap(), ip));
        ip.map(|ip| ip.to_string()).unwrap_or_default()
    }

    #[test]
    fn advertised_address_wins_over_a_nearby_one() {
        assert_eq!(selected("8.8.4.4 relay 172.17.0.2", "172.17.0.3"), "8.8.4.4");
        assert_eq!(selected("10.0.0.5 172.17.0.2", "172.17.0.3"), "10.0.0.5");
    }

    #[test]
    fn nat_address_is_used_only_from_other_sites() {
        let announced = "relay 8.8.4.4 10.244.1.7 172.17.0.1";
        assert_eq!(selected(announced, "10.244.2.9"), "10.244.1.7");
        assert_eq!(selected(announced, "192.168.1.2"), "8.8.4.4");
        assert_eq!(selected(announced, "172.17.0.2"), "8.8.4.4");
    }

    #[test]
    fn unusable_addresses_are_skipped() {
        assert_eq!(selected("0.0.0.0 fe80::1 224.0.0.1 ::ffff:10.0.0.5", "::1"), "10.0.0.5");
        assert_eq!(selected("127.0.0.1", "10.0.0.5"), "127.0.0.1");
        assert_eq!(selected("relay", "10.0.0.5"), "");
    }
}
