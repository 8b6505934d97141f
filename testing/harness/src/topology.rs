//! Seeded network topologies. The simulation models them, and the lab builds them from network namespaces.
//!
//! A topology is a list of sites. Each is a LAN behind one gateway, and all gateways share a backbone.

use std::{collections::BTreeSet, fmt, ops::RangeInclusive};

/// The router between a site and the backbone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gateway {
    /// Routes packets in both directions.
    Open,
    /// Routes outbound flows and their replies only.
    Firewall,
    /// A NAT that keeps one outer port for all destinations.
    ConeNat,
    /// A NAT that picks a random outer port for each destination.
    SymmetricNat,
    /// A [`Gateway::ConeNat`] that forwards the nodes' port to the first host of the site.
    ForwardedPort,
}

impl Gateway {
    /// Returns whether the gateway translates addresses.
    pub fn is_nat(self) -> bool {
        !matches!(self, Self::Open | Self::Firewall)
    }
}

/// A LAN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Site {
    /// The router to the backbone.
    pub gateway: Gateway,
    /// The number of the site's address range. Only sites behind NAT share ranges.
    pub range: u8,
}

/// A machine that runs one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// An index into [`Topology::sites`].
    pub site: usize,
    /// The hosts that this one is configured to join through. It can dial each of them.
    pub bootstrap: Vec<usize>,
}

/// A network whose graph of possible connections is connected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The sites.
    pub sites: Vec<Site>,
    /// The hosts, ordered by site.
    pub hosts: Vec<Host>,
    /// Whether the backbone carries packets only between consecutive sites.
    pub is_chain: bool,
    /// Whether all hosts reach, and use, one relay.
    pub has_relay: bool,
    /// A host whose crash leaves the bootstrap graph connected.
    pub victim: usize,
}

impl Topology {
    /// Generates a topology of 4 to `max_hosts` hosts. The same arguments give the same result.
    pub fn generate(seed: u64, max_hosts: usize) -> Self {
        let mut rng = SplitMix(seed);
        let n_hosts = rng.pick(4..=max_hosts.max(4));
        let (is_chain, has_relay) = (rng.pick(0..=2) == 0, rng.pick(0..=5) == 0);
        let max_site = [1, 2, 4, 8][rng.pick(usize::from(is_chain)..=3)];
        // In eighths: from a single hub to mostly reachable sites.
        let reachable = if is_chain { 5 } else { [0, 0, 1, 4][rng.pick(0..=3)] };
        let mut topology =
            Self { sites: Vec::new(), hosts: Vec::new(), is_chain, has_relay, victim: 0 };
        while topology.hosts.len() < n_hosts {
            let size = rng.pick(1..=max_site).min(n_hosts - topology.hosts.len());
            let is_reachable = topology.needs_reachable_site() || rng.pick(0..=7) < reachable;
            let gateways = match is_reachable {
                true => [Gateway::Open, Gateway::ForwardedPort, Gateway::Open],
                false => [Gateway::Firewall, Gateway::ConeNat, Gateway::SymmetricNat],
            };
            topology.add_site(gateways[rng.pick(0..=2)], size, rng.pick(0..=1) as u8);
        }
        topology.choose_bootstrap(&mut rng);
        topology
    }

    /// Returns public hubs, followed by spokes behind a NAT each. All join through the first hub.
    pub fn hubs(n_hubs: usize, n_spokes: usize) -> Self {
        let victim = n_hubs + n_spokes - 1;
        let mut topology = Self {
            sites: Vec::new(),
            hosts: Vec::new(),
            is_chain: false,
            has_relay: false,
            victim,
        };
        (0..n_hubs).for_each(|_| topology.add_site(Gateway::Open, 1, 0));
        (0..n_spokes).for_each(|_| topology.add_site(Gateway::ConeNat, 1, 0));
        topology.hosts.iter_mut().skip(1).for_each(|host| host.bootstrap.push(0));
        topology
    }

    /// Returns whether `from` can open a connection to `to` without hole punching.
    pub fn can_dial(&self, from: usize, to: usize) -> bool {
        let (here, there) = (self.hosts[from].site, self.hosts[to].site);
        let is_routed = !self.is_chain || here.abs_diff(there) == 1;
        let is_admitted = match self.sites[there].gateway {
            Gateway::Open => true,
            Gateway::ForwardedPort => to == 0 || self.hosts[to - 1].site != there,
            Gateway::Firewall | Gateway::ConeNat | Gateway::SymmetricNat => false,
        };
        self.has_relay || here == there || (is_routed && is_admitted)
    }

    fn needs_reachable_site(&self) -> bool {
        let is_closed =
            |site: &Site| !matches!(site.gateway, Gateway::Open | Gateway::ForwardedPort);
        !self.has_relay && self.sites.last().is_none_or(|last| self.is_chain && is_closed(last))
    }

    fn add_site(&mut self, gateway: Gateway, n_hosts: usize, nat_range: u8) {
        let site = self.sites.len();
        let range = if gateway.is_nat() { nat_range } else { site as u8 + 2 };
        self.sites.push(Site { gateway, range });
        self.hosts.extend(vec![Host { site, bootstrap: Vec::new() }; n_hosts]);
    }

    /// Grows a random spanning tree, the least that an operator can configure. Its last leaf is the victim.
    fn choose_bootstrap(&mut self, rng: &mut SplitMix) {
        let (n, mut tree) = (self.hosts.len(), BTreeSet::from([0]));
        while tree.len() < n {
            let edges: Vec<_> = (0..n)
                .flat_map(|from| (0..n).map(move |to| (from, to)))
                .filter(|(from, to)| tree.contains(from) != tree.contains(to))
                .filter(|(from, to)| self.can_dial(*from, *to))
                .collect();
            let (from, to) = edges[rng.pick(0..=edges.len() - 1)];
            self.hosts[from].bootstrap.push(to);
            self.victim = if tree.contains(&from) { to } else { from };
            tree.insert(self.victim);
        }
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_chain { "chain of" } else { "sites" })?;
        for (index, site) in self.sites.iter().enumerate() {
            let n_hosts = self.hosts.iter().filter(|host| host.site == index).count();
            write!(f, " {:?}×{n_hosts}", site.gateway)?;
        }
        f.write_str(if self.has_relay { " with a relay" } else { "" })
    }
}

/// SplitMix64. Unlike the generators of `rand`, it keeps the meaning of a seed across upgrades.
struct SplitMix(u64);

impl SplitMix {
    fn pick(&mut self, range: RangeInclusive<usize>) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        range.start() + (mixed >> 32) as usize % (range.end() - range.start() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_peers_form_a_dialable_tree_with_the_victim_as_a_leaf() {
        for topology in (0..200).map(|seed| Topology::generate(seed, 24)) {
            let hosts = topology.hosts.iter().enumerate();
            let edges: Vec<_> = hosts
                .flat_map(|(from, it)| it.bootstrap.iter().map(move |to| [from, *to]))
                .collect();
            assert_eq!(edges.len(), topology.hosts.len() - 1);
            assert!(edges.iter().all(|[from, to]| topology.can_dial(*from, *to)));
            assert_eq!(edges.iter().filter(|edge| edge.contains(&topology.victim)).count(), 1);
        }
    }

    #[test]
    fn twenty_seeds_cover_every_feature() {
        let all: String = (1..=20).map(|seed| Topology::generate(seed, 16).to_string()).collect();
        for feature in ["chain", "relay", "Open", "Firewall", "Cone", "Symmetric", "Forwarded"] {
            assert!(all.contains(feature), "{feature}");
        }
    }
}
