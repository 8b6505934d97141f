//! Filtering of announced addresses before dialling.
//!
//! A peer can announce any address. Without a filter, it could make a crawler scan a local network,
//! or make a node send packets to services on its own host.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use iroh_base::{EndpointAddr, RelayUrl, TransportAddr};

use crate::{
    Network,
    hub::{self, Hub},
};

/// A filter for announced addresses. It allows global addresses, and local ones only in scopes that
/// were opened.
///
/// | address | dialled |
/// |---|---|
/// | global | always |
/// | loopback | if the scope is open |
/// | link-local, IPv4 | if the scope is open |
/// | private: 10/8, 172.16/12, 192.168/16 | on a private network, or if its /16 is open |
/// | shared (100.64/10) | on a private network, or if the scope is open |
/// | unique local (fc00::/7) | on a private network, or if its /48 is open |
/// | unspecified, multicast, broadcast, reserved, documentation, IPv6 link-local, port 0 | never |
///
/// An IPv6 address that embeds an IPv4 address (mapped, 6to4, NAT64) is treated as that address. A
/// relay is allowed if its URL has a DNS name, which is not resolved here, or an allowed IP address.
///
/// [`AddressPolicy::open`] opens the scopes of the local endpoint, or of a peer that an operator
/// configured. An endpoint with a relay opens no scope, since it is reachable without one.
///
/// Addresses that an operator supplies, for example in a ticket, bypass this filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressPolicy {
    trust: Trust,
    open: BTreeSet<Scope>,
    /// Relays that the local endpoint uses, or that an operator configured.
    relays: BTreeSet<RelayUrl>,
    allows_relays: bool,
    /// Whether a hub reaches a peer that has no allowed address.
    has_hub: bool,
}

/// The trust placed in the authors of announcements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// Any node that knows the topic can announce.
    Strangers,
    /// Only nodes that know the secret can announce.
    Members,
    /// All authors are trusted, as in tests.
    Anyone,
}

/// A range of addresses that has only local meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// This host.
    Loopback,
    /// Self-assigned addresses on this link.
    LinkLocal,
    /// Private addresses, by their first 16 bits. Origin: the subnets of a site, of Docker or of a
    /// lab usually share them, and scanning 65,536 addresses gains little for a peer that is
    /// already there.
    Site([u8; 2]),
    /// Carrier-grade NAT space. Overlay networks spread their members over all of it.
    Shared,
    /// A site's unique local addresses, by their first 48 bits. Origin: RFC 4193, global id.
    UniqueLocal([u8; 6]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Internet,
    Within(Scope),
    Nowhere,
}

impl AddressPolicy {
    /// Creates the policy for members of `network`, with no scope open.
    pub fn new(network: &Network) -> Self {
        Self::of(if network.is_private() { Trust::Members } else { Trust::Strangers })
    }

    /// Creates a policy that allows every address.
    pub fn anything() -> Self {
        Self::of(Trust::Anyone)
    }

    /// Creates a crawl's policy. It opens the scopes of the local endpoint `own`, and those of
    /// `seeds` other than loopback.
    pub fn of_crawl(network: &Network, own: &EndpointAddr, seeds: &[EndpointAddr]) -> Self {
        let elsewhere = seeds.iter().map(without_loopback);
        elsewhere.fold(Self::new(network).open(own), |policy, seed| policy.open(&seed))
    }

    fn of(trust: Trust) -> Self {
        Self {
            trust,
            open: BTreeSet::new(),
            relays: BTreeSet::new(),
            allows_relays: true,
            has_hub: false,
        }
    }

    /// Forbids all relays, for an endpoint that reaches peers through `hubs` instead.
    #[must_use]
    pub fn through(self, hubs: &[Hub]) -> Self {
        Self { allows_relays: false, has_hub: !hubs.is_empty(), ..self }
    }

    /// Returns whether a peer can be dialled without an address, through a hub.
    pub fn has_hub(&self) -> bool {
        self.has_hub
    }

    /// Opens the scopes and relays of `addr`, which must be the local endpoint's or come from an
    /// operator.
    pub fn open(mut self, addr: &EndpointAddr) -> Self {
        let relays = || addr.relay_urls().filter(|url| !hub::is_hub(url));
        self.relays.extend(relays().cloned());
        if relays().next().is_none() {
            self.open.extend(addr.ip_addrs().filter_map(|socket| match reach(socket.ip()) {
                Reach::Within(scope) => Some(scope),
                Reach::Internet | Reach::Nowhere => None,
            }));
        }
        self
    }

    /// Returns whether the announced address `addr` may be dialled.
    pub fn allows(&self, addr: &TransportAddr) -> bool {
        match addr {
            TransportAddr::Relay(_) if !self.allows_relays => false,
            _ if self.trust == Trust::Anyone => true,
            TransportAddr::Ip(socket) => socket.port() != 0 && self.allows_ip(socket.ip()),
            TransportAddr::Relay(url) => self.relays.contains(url) || self.allows_host(url),
            _ => false,
        }
    }

    /// Removes the forbidden addresses from `addr`.
    pub fn select(&self, addr: EndpointAddr) -> EndpointAddr {
        let allowed = addr.addrs.into_iter().filter(|addr| self.allows(addr));
        EndpointAddr::from_parts(addr.id, allowed)
    }

    /// Returns whether `ip` has the same meaning all over the internet.
    pub fn is_global(ip: IpAddr) -> bool {
        reach(ip) == Reach::Internet
    }

    fn allows_ip(&self, ip: IpAddr) -> bool {
        match reach(ip) {
            Reach::Internet => true,
            Reach::Nowhere => false,
            Reach::Within(Scope::Site(_) | Scope::Shared | Scope::UniqueLocal(_))
                if self.trust == Trust::Members =>
            {
                true
            }
            Reach::Within(scope) => self.open.contains(&scope),
        }
    }

    fn allows_host(&self, url: &RelayUrl) -> bool {
        let Some(host) = url.host_str() else {
            return false;
        };
        let host = host.trim_end_matches('.');
        match host.trim_start_matches('[').trim_end_matches(']').parse() {
            Ok(ip) => self.allows_ip(ip),
            Err(_) if host == "localhost" || host.ends_with(".localhost") => {
                self.open.contains(&Scope::Loopback)
            }
            Err(_) => true,
        }
    }
}

fn reach(ip: IpAddr) -> Reach {
    match ip {
        IpAddr::V4(ip) => reach_v4(ip),
        IpAddr::V6(ip) => embedded(ip).map_or_else(|| reach_v6(ip), reach_v4),
    }
}

/// Classifies by the IANA registry of special-purpose addresses.
fn reach_v4(ip: Ipv4Addr) -> Reach {
    let [a, b, c, _] = ip.octets();
    match (a, b, c) {
        (127, ..) => Reach::Within(Scope::Loopback),
        (10, ..) | (172, 16..=31, _) | (192, 168, _) => Reach::Within(Scope::Site([a, b])),
        (100, 64..=127, _) => Reach::Within(Scope::Shared),
        (169, 254, _) => Reach::Within(Scope::LinkLocal),
        // Protocol assignments, documentation, benchmarks.
        (192, 0, 0 | 2) | (198, 51, 100) | (203, 0, 113) | (198, 18 | 19, _) => Reach::Nowhere,
        // "This network"; multicast, reserved, broadcast.
        (0 | 224.., ..) => Reach::Nowhere,
        _ => Reach::Internet,
    }
}

fn reach_v6(ip: Ipv6Addr) -> Reach {
    let [a, b, c, d, e, f, ..] = ip.octets();
    match ip.segments() {
        _ if ip.is_loopback() => Reach::Within(Scope::Loopback),
        [0xfc00..=0xfdff, ..] => Reach::Within(Scope::UniqueLocal([a, b, c, d, e, f])),
        // Documentation; Teredo and other protocol assignments.
        [0x2001, 0xdb8, ..] | [0x2001, 0..=0x1ff, ..] | [0x3fff, 0..=0xfff, ..] => Reach::Nowhere,
        [0x2000..=0x3fff, ..] => Reach::Internet,
        // Unspecified, link-local (which needs a zone that no announcement has), site-local,
        // multicast, discard-only, and what isn't assigned.
        _ => Reach::Nowhere,
    }
}

/// Returns the IPv4 address that `ip` embeds, if any.
fn embedded(ip: Ipv6Addr) -> Option<Ipv4Addr> {
    let [a, b, c, d, e, f, g, h] = ip.segments();
    let v4 = |high: u16, low: u16| {
        let ([a, b], [c, d]) = (high.to_be_bytes(), low.to_be_bytes());
        Ipv4Addr::new(a, b, c, d)
    };
    match (a, b, c, d, e, f) {
        // Mapped, translated (SIIT), NAT64.
        (0, 0, 0, 0, 0, 0xffff) | (0, 0, 0, 0, 0xffff, 0) | (0x64, 0xff9b, 0, 0, 0, 0) => {
            Some(v4(g, h))
        }
        // 6to4.
        (0x2002, ..) => Some(v4(b, c)),
        _ => None,
    }
}

/// Removes loopback addresses. A local seed is dialled over loopback wherever its peers are; its
/// own announcement shows their scopes.
fn without_loopback(seed: &EndpointAddr) -> EndpointAddr {
    let is_loopback = |addr: &TransportAddr| match addr {
        TransportAddr::Ip(socket) => socket.ip().is_loopback(),
        _ => false,
    };
    let addrs = seed.addrs.iter().filter(|addr| !is_loopback(addr));
    EndpointAddr::from_parts(seed.id, addrs.cloned())
}

#[cfg(test)]
mod tests;
