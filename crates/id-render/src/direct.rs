//! The addresses at which other programs can connect to a peer.
//!
//! A node's own connections also work through a router's address, by hole punching, and a peer's
//! inner address may be that of another machine here. Neither serves a TCP client.

use std::{
    collections::HashSet,
    net::{IpAddr, SocketAddr},
};

use id_client::AddressPolicy;

use crate::{Row, presence::subnet};

impl Row {
    /// Records the first of the addresses at which the peer has `proved` its key that needs no
    /// probe: one in the `subnets` of the start node that the peer announces first, or as the only
    /// one of its family. A router's address follows the inner one or a relay, and is never alone.
    pub(crate) fn record_direct_ip(
        &mut self,
        announced: &[IpAddr],
        proved: impl Iterator<Item = IpAddr>,
        subnets: &HashSet<Vec<u8>>,
    ) {
        let first = self.addrs.iter().flatten().next();
        let first = first.and_then(|it| it.parse::<SocketAddr>().ok()).map(|it| it.ip());
        let is_direct = |ip: &IpAddr| {
            let mut family = announced.iter().filter(|it| it.is_ipv4() == ip.is_ipv4());
            (first == Some(*ip) || announced.contains(ip) && family.all(|it| it == ip))
                && !AddressPolicy::is_global(*ip)
                && subnets.contains(&subnet(*ip))
        };
        let own = if self.is_own { announced } else { &[] }.iter().copied();
        if let Some(ip) = proved.chain(own).filter(is_direct).min_by_key(IpAddr::is_ipv6) {
            self.direct_ip = Some(Some(ip));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::samples;

    /// Returns the direct address of a peer, as seen from 192.168.1.2.
    fn direct(announced: &[&str], path: Option<&str>) -> Option<String> {
        let mut document = samples::complete();
        document.peers.truncate(2);
        let addrs = [&["192.168.1.2"], announced];
        for ((peer, addrs), depth) in document.peers.iter_mut().zip(addrs).zip(0..) {
            peer.addrs = Some(addrs.iter().map(|ip| format!("{ip}:1")).collect());
            (peer.depth, peer.dialled) = (Some(depth), Vec::new());
        }
        let peer = &document.peers[1];
        let path =
            path.map(|ip| (peer.node_id.parse().unwrap(), format!("{ip}:1").parse().unwrap()));
        document.choose_ips(&path.into_iter().collect());
        document.peers[1].direct_ip.flatten().map(|ip| ip.to_string())
    }

    #[test]
    fn only_a_proved_local_address_needs_no_probe() {
        assert_eq!(direct(&["192.168.1.3"], Some("192.168.1.3")).unwrap(), "192.168.1.3");
        let with_docker = ["192.168.1.3", "172.17.0.1"];
        assert_eq!(direct(&with_docker, Some("192.168.1.3")).unwrap(), "192.168.1.3");
        for (announced, path, why) in [
            (&["192.168.1.3"][..], None, "another site may have this subnet"),
            (&["192.168.1.3"], Some("8.8.8.8"), "a hole was punched"),
            (&["8.8.8.8", "192.168.1.3"], Some("8.8.8.8"), "it announces its router"),
            (&["8.8.8.8"], Some("8.8.8.8"), "it announces only its router"),
            (&["10.0.0.2", "192.168.1.9"], Some("192.168.1.9"), "its router is on our network"),
            (&["http://relay", "192.168.1.9", "10.0.0.2"], Some("192.168.1.9"), "a relay saw that"),
            (&["10.0.0.2"], Some("10.0.0.2"), "this machine has moved"),
        ] {
            assert_eq!(direct(announced, path), None, "{why}");
        }
    }
}
