//! Sites: LANs behind a router that forwards, filters or translates. The routers share the main bridge.

use std::{fmt::Write as _, path::PathBuf, process::Command};

use anyhow::{Context, Result};
use id_harness::project::pass;

use super::{
    HUB, Network, add_wire, batch, configure, has_ipv6, in_namespace, interfaces::in_annex,
    make_namespace, port, renumbering::renumbered,
};

/// The UDP port of nodes with a fixed port. Origin: the manual.
pub(crate) const NODE_PORT: u16 = 4433;
/// The subnet of Docker's default bridge.
pub(crate) const DOCKER_SUBNET: &str = "172.17.0";

/// A kind of address translation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Nat {
    /// A random outer port for each destination.
    Strict,
    /// One outer port for all destinations, as in most home routers.
    Usual,
    /// Like `Usual`, and forwards this outer port to [`NODE_PORT`] of the first host.
    Forwarding(u16),
    /// Maps all ports to the first host, like the public address of a cloud VM.
    OneToOne,
}

/// The gateway of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Router {
    /// Routes IPv4 and IPv6 in both directions.
    Open,
    /// Routes outbound flows and their replies.
    Firewall,
    /// Translates IPv4. The site has no IPv6.
    Nat(Nat),
}

/// A LAN behind a router.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(crate) router: Router,
    /// The first three octets of its addresses.
    pub(crate) subnet: String,
    /// At least one host. The first one numbers the site.
    pub(crate) hosts: Vec<usize>,
}

impl Network {
    /// Moves hosts, on which nothing runs yet, into a new site.
    pub(crate) fn add_site(&mut self, site: Site) -> Result<()> {
        let (router, n) = (self.router(&site), site.number());
        make_namespace(&router)?;
        add_wire(&format!("outer{n}"), &router, "eth0")?;
        add_wire(&format!("inner{n}"), &router, "lan")?;
        let mut bridges = format!(
            "link add site{n} up type bridge\n\
             link set outer{n} master here up\nlink set inner{n} master site{n} up\n"
        );
        for (index, host) in site.hosts.iter().enumerate() {
            writeln!(bridges, "link set {} master site{n}", port(*host))?;
            self.configure(*host, &site.host_script(index))?;
        }
        batch(Command::new("ip"), &bridges)?;
        let routes: String = self.sites.iter().map(|it| it.routes("add")).collect();
        configure(&router, &(site.router_script() + &routes))?;
        let mut nft = in_namespace(&router, "nft");
        nft.args(["-f", "-"]);
        batch(nft, &site.rules())?;
        let forward = "cd /proc/sys/net; echo 1 >ipv4/ip_forward; \
                       [ ! -e ipv6 ] || echo 1 >ipv6/conf/all/forwarding";
        pass(in_namespace(&router, "sh").args(["-c", forward]))?;
        if site.is_routed() {
            self.configure(super::DHT_HOST, &site.routes("add"))?;
            for other in &self.sites {
                configure(&self.router(other), &site.routes("add"))?;
            }
        }
        self.sites.push(site);
        Ok(())
    }

    /// Moves a host into the site of `other`.
    pub(crate) fn move_beside(&self, host: usize, other: usize) -> Result<()> {
        let (site, _) = self.site_of(other).context("no such site")?;
        batch(
            Command::new("ip"),
            &format!("link set {} master site{}", port(host), site.number()),
        )?;
        self.configure(host, &site.host_script(site.hosts.len()))
    }

    /// Removes the routes between sites that were not added consecutively.
    pub(crate) fn chain_sites(&self) -> Result<()> {
        let unroute =
            |site: &Site| format!("{}route add blackhole {}\n", site.routes("del"), site.outer());
        for (here, site) in self.sites.iter().enumerate() {
            let far = self.sites.iter().enumerate().filter(|(there, _)| here.abs_diff(*there) > 1);
            configure(&self.router(site), &far.map(|(_, it)| unroute(it)).collect::<String>())?;
        }
        Ok(())
    }

    /// Returns the addresses of a host's own interface.
    pub(crate) fn addrs(&self, host: usize) -> (String, Option<String>) {
        let (v4, v6) = match self.site_of(host) {
            Some((site, index)) => return site.addrs(index),
            None if self.annexed.contains(&host) => in_annex(host),
            None if self.renumbered => renumbered(host),
            None => (super::addr(host), super::addr6(host)),
        };
        (v4, Some(v6))
    }

    /// Returns the `ip:port` that leads from other sites to [`NODE_PORT`] of a host, if its router admits callers.
    pub(crate) fn outer_addr(&self, host: usize) -> String {
        match self.site_of(host).map(|(site, _)| (site.router, site.outer())) {
            Some((Router::Nat(Nat::Forwarding(port)), ip)) => format!("{ip}:{port}"),
            Some((Router::Nat(_), ip)) => format!("{ip}:{NODE_PORT}"),
            _ => format!("{}:{NODE_PORT}", self.addrs(host).0),
        }
    }

    fn site_of(&self, host: usize) -> Option<(&Site, usize)> {
        let index = |site: &Site| site.hosts.iter().position(|it| *it == host);
        self.sites.iter().find_map(|site| Some((site, index(site)?)))
    }

    fn router(&self, site: &Site) -> PathBuf {
        self.host_dir(site.number()).join("router")
    }
}

impl Site {
    /// Returns a site of one host behind NAT.
    pub(crate) fn behind(nat: Nat, subnet: &str, host: usize) -> Self {
        Self { router: Router::Nat(nat), subnet: subnet.to_owned(), hosts: vec![host] }
    }

    fn number(&self) -> usize {
        self.hosts[0]
    }

    fn is_routed(&self) -> bool {
        !matches!(self.router, Router::Nat(_))
    }

    fn outer(&self) -> String {
        format!("10.77.2.{}", self.number())
    }

    fn prefix6(&self) -> Option<String> {
        (self.is_routed() && has_ipv6()).then(|| format!("fd80:0:0:{}::", self.number()))
    }

    fn addrs(&self, index: usize) -> (String, Option<String>) {
        let last = index + 2;
        (format!("{}.{last}", self.subnet), self.prefix6().map(|prefix| format!("{prefix}{last}")))
    }

    /// Returns the `ip` commands that `add` or `del` the routes to this site.
    fn routes(&self, verb: &str) -> String {
        let (subnet, outer, n) = (&self.subnet, self.outer(), self.number());
        let v4 = self.is_routed().then(|| format!("route {verb} {subnet}.0/24 via {outer}\n"));
        let v6 = self.prefix6().map(|prefix| format!("route {verb} {prefix}/64 via fd77::2:{n}\n"));
        v4.into_iter().chain(v6).collect()
    }

    fn router_script(&self) -> String {
        let (subnet, outer, n) = (&self.subnet, self.outer(), self.number());
        let mut script = format!(
            "link set lo up\nlink set eth0 up\nlink set lan up\n\
             addr add {outer}/16 brd + dev eth0\nroute add default via {HUB}\n\
             addr add {subnet}.1/24 brd + dev lan\n"
        );
        script.extend(has_ipv6().then(|| format!("addr add fd77::2:{n}/64 dev eth0 nodad\n")));
        script.extend(self.prefix6().map(|it| format!("addr add {it}1/64 dev lan nodad\n")));
        script
    }

    fn host_script(&self, index: usize) -> String {
        let ((v4, v6), subnet) = (self.addrs(index), &self.subnet);
        // A container has no Docker of its own.
        let docker = if subnet == DOCKER_SUBNET { "link del docker0\n" } else { "" };
        let mut script = format!(
            "{docker}addr flush dev eth0 scope global\n\
             addr add {v4}/24 brd + dev eth0\nroute replace default via {subnet}.1\n"
        );
        script.extend(v6.zip(self.prefix6()).map(|(v6, prefix)| {
            format!("addr add {v6}/64 dev eth0 nodad\nroute add ::/0 via {prefix}1\n")
        }));
        script
    }

    fn rules(&self) -> String {
        let first = self.addrs(0).0;
        let outbound = match self.router {
            Router::Open => return String::new(),
            Router::Firewall => "",
            Router::Nat(Nat::Strict) => "oifname eth0 masquerade random",
            Router::Nat(_) => "oifname eth0 masquerade",
        };
        let inbound = match self.router {
            Router::Nat(Nat::Forwarding(port)) => {
                format!("iifname eth0 udp dport {port} dnat to {first}:{NODE_PORT}")
            }
            Router::Nat(Nat::OneToOne) => format!("iifname eth0 dnat to {first}"),
            _ => String::new(),
        };
        let filter = "ct status dnat accept\n\
                      iifname eth0 meta l4proto { tcp, udp } ct state != { established, related } drop";
        format!(
            "table ip translation {{\n\
             chain out {{\ntype nat hook postrouting priority 100\n{outbound}\n}}\n\
             chain in {{\ntype nat hook prerouting priority -100\n{inbound}\n}}\n}}\n\
             table inet firewall {{\n\
             chain in {{\ntype filter hook input priority 0\n{filter}\n}}\n\
             chain through {{\ntype filter hook forward priority 0\n{filter}\n}}\n}}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_behind_nat_has_an_inner_and_an_outer_address() {
        let mut network = Network::unbuilt(&PathBuf::new(), 2);
        assert_eq!(network.addrs(2), ("10.77.0.2".to_owned(), Some("fd77::2".to_owned())));
        network.sites.push(Site::behind(Nat::Forwarding(5000), "192.168.2", 2));
        assert_eq!(network.addrs(2), ("192.168.2.2".to_owned(), None));
        assert_eq!(network.outer_addr(2), "10.77.2.2:5000");
    }
}
