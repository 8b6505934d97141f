//! A peer's status, address and version, as tables display them.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use id_client::{
    AddressPolicy, PathKind, PeerState, PeerStatus,
    id_proto::iroh_base::{PublicKey, TransportAddr},
    internals::DialOutcome,
};

use crate::{Document, Row, model::addr_text, text};

/// Peer counts by displayed status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PresenceCounts {
    /// Peers for which [`Row::is_up`] holds.
    pub up: usize,
    /// The document's other peers.
    pub not_reached: usize,
    /// Gone peers, which the document does not list.
    pub gone: usize,
}

impl PresenceCounts {
    /// Returns each count with its label. Zero counts are omitted, except for `up`.
    pub fn parts(self) -> impl Iterator<Item = (usize, &'static str)> {
        let others = [(self.not_reached, "not reached"), (self.gone, "gone")];
        [(self.up, "up")].into_iter().chain(others.into_iter().filter(|(n, _)| *n > 0))
    }
}

/// Formats as `4 up, 2 gone`.
impl fmt::Display for PresenceCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.parts().map(|(n, word)| format!("{n} {word}")).collect();
        f.write_str(&parts.join(", "))
    }
}

impl Document {
    /// Counts the peers by displayed status.
    pub fn presence_counts(&self) -> PresenceCounts {
        let up = self.peers.iter().filter(|peer| peer.is_up()).count();
        PresenceCounts { up, not_reached: self.peers.len() - up, gone: self.gone().len() }
    }

    /// Chooses the IP address to display for each peer: the address of the crawl's connection, else
    /// the one in `paths`, else the announced address that the fewest peers share. For example,
    /// many peers announce the same docker0 address.
    ///
    /// If a peer has several paths, a race decides which one a connection uses. To keep the choice
    /// stable, two kinds of address take precedence over the connection's, provided that only this
    /// peer announces them:
    ///
    /// - An IPv4 address, if the connection uses IPv6.
    /// - An address that comes earlier in the announcement, as advertised addresses do, if it is
    ///   public or in a subnet of the start node.
    pub fn choose_ips(&mut self, paths: &BTreeMap<PublicKey, SocketAddr>) {
        let ip = |addr: &String| addr.parse::<SocketAddr>().ok().map(|addr| addr.ip());
        let paths: HashMap<_, _> =
            paths.iter().map(|(id, addr)| (id.to_string(), addr.ip())).collect();
        let mut counts = HashMap::<_, usize>::new();
        for addr in self.peers.iter().flat_map(|peer| peer.addrs.iter().flatten()).filter_map(ip) {
            *counts.entry(addr).or_default() += 1;
        }
        let seeds = self.peers.iter().filter(|peer| peer.depth == Some(0));
        let own = seeds.flat_map(|peer| peer.addrs.iter().flatten()).filter_map(ip);
        let subnets: HashSet<_> = own.map(subnet).collect();
        for peer in &mut self.peers {
            let mut announced: Vec<_> = peer.addrs.iter().flatten().filter_map(ip).collect();
            announced.sort_by_key(|addr| counts[addr]);
            let carried: Vec<_> = peer.carried().filter_map(|addr| ip(&addr)).collect();
            let carried = carried.into_iter();
            let proved = carried.clone().chain(paths.get(&peer.node_id).copied());
            peer.record_direct_ip(&announced, proved, &subnets);
            let has_ipv4 =
                announced.iter().any(|ip| ip.is_ipv4() && !ip.is_loopback() && counts[ip] == 1);
            let all = carried.chain(paths.get(&peer.node_id).copied()).chain(announced.clone());
            let is_usable = |ip: &IpAddr| !ip.is_loopback() && (ip.is_ipv4() || !has_ipv4);
            let Some(path) = all.into_iter().find(is_usable) else { continue };
            // Addresses that a relay has observed come after the relay's URL in the announcement,
            // and may belong to a NAT.
            let before_relay = peer.addrs.iter().flatten().map_while(ip);
            let is_preferred = |ip: &IpAddr| match AddressPolicy::is_global(*ip) {
                true => before_relay.clone().any(|it| it == *ip),
                false => subnets.contains(&subnet(*ip)) && !AddressPolicy::is_global(path),
            };
            let earlier = &announced[..announced.iter().position(|ip| *ip == path).unwrap_or(0)];
            let earlier =
                earlier.iter().find(|ip| is_usable(ip) && counts[ip] == 1 && is_preferred(ip));
            peer.ip = Some(Some(earlier.copied().unwrap_or(path)));
        }
        let is_shared = |ip| counts.get(&ip) > Some(&1) && !AddressPolicy::is_global(ip);
        self.peers
            .iter_mut()
            .for_each(|peer| peer.has_shared_ip = peer.ip().is_some_and(is_shared));
    }
}

impl Row {
    /// Returns whether a node reports the peer as `here` or `suspected`, even if it cannot be dialled.
    pub fn is_present(&self) -> bool {
        self.verified && self.state().is_some_and(PeerState::is_present)
    }

    /// Returns whether the peer responded or is a live member. A peer behind a firewall may be
    /// undialable, yet still announce itself through its neighbours.
    pub fn is_up(&self) -> bool {
        self.status == PeerStatus::Answered
            || self.verified && self.state() == Some(PeerState::Here)
    }

    /// Returns the displayed status: `up`, or else the peer's state or error.
    pub fn presence(&self) -> Cow<'static, str> {
        match (self.state(), self.status, &self.error) {
            _ if self.is_up() => "up".into(),
            (Some(state), ..) if state != PeerState::Here => {
                state.as_str().replace('_', " ").into()
            }
            (None, ..) if self.is_gone() => "gone".into(),
            (_, PeerStatus::Failed, Some(error)) => format!("failed: {error}").into(),
            (_, PeerStatus::Failed, None) => "failed".into(),
            _ => "not asked".into(),
        }
    }

    /// Returns [`Self::presence`], with a mark if the peer is not on the network's roster.
    pub fn shown_status(&self) -> Cow<'static, str> {
        if self.is_unlisted {
            format!("{} (unlisted)", self.presence()).into()
        } else {
            self.presence()
        }
    }

    /// Formats the time since the last sign of life. For a peer that is up, this is `now`
    /// regardless of its announcement's age, because its neighbours monitor it continuously.
    pub fn seen(&self) -> String {
        if let Some(gone_secs) = self.gone_secs {
            // For a revoked peer, a node keeps the time of the revocation but not that of its last
            // sign of life.
            let is_known = gone_secs.is_finite() && self.state() != Some(PeerState::Revoked);
            return text::age(is_known.then(|| self.silent_secs.unwrap_or(0.0).max(gone_secs)));
        }
        if self.is_up() { "now".to_owned() } else { text::age(self.silent_secs.or(self.age_secs)) }
    }

    /// Returns the address that tables show. A relayed peer is shown as `by relay` if other peers
    /// announce the same private address, because the peer is at another site and that address does
    /// not identify it.
    pub fn address(&self) -> Option<String> {
        if self.has_shared_ip && self.path == Some(PathKind::Relay) {
            return Some("by relay".to_owned());
        }
        self.ip().map(|ip| ip.to_string()).or_else(|| self.shown_address())
    }

    /// Returns the chosen IP address, or else the one that follows from this row alone.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.ip.flatten().or_else(|| self.shown_address()?.parse().ok())
    }

    /// Returns an address without the port: the one that carried the connection, else the first
    /// announced non-loopback IP, else `by relay`, else a loopback IP.
    pub(crate) fn shown_address(&self) -> Option<String> {
        let carried: Vec<_> = self.carried().collect();
        address(carried.iter().chain(self.addrs.iter().flatten()))
    }

    /// Returns the addresses that carried the connection. For a start node on this machine, which
    /// responds on every interface, only loopback addresses are returned.
    fn carried(&self) -> impl Iterator<Item = String> {
        let is_loopback =
            |addr: &TransportAddr| matches!(addr, TransportAddr::Ip(it) if it.ip().is_loopback());
        let is_local = self.depth == Some(0) && self.dialled.iter().any(|it| is_loopback(&it.addr));
        let carried = self.dialled.iter().filter(|it| it.outcome == DialOutcome::Carried);
        carried.filter(move |it| !is_local || is_loopback(&it.addr)).map(|it| addr_text(&it.addr))
    }

    /// Returns the number of blobs, unless the peer is gone.
    pub fn shown_blob_count(&self) -> Option<u64> {
        if self.is_gone() { None } else { self.blob_count }
    }

    /// Returns the agent string to display, without an `id-node/` prefix.
    pub fn shown_version(&self) -> Option<&str> {
        self.agent.as_deref().map(version)
    }
}

fn address<'a>(addrs: impl Iterator<Item = &'a String> + Clone) -> Option<String> {
    let ips = addrs.clone().filter_map(|addr| addr.parse::<SocketAddr>().ok()).map(|it| it.ip());
    let elsewhere = ips.clone().find(|ip| !ip.is_loopback()).map(|ip| ip.to_string());
    let by_relay = addrs.clone().any(|addr| addr.contains("://")).then(|| "by relay".to_owned());
    elsewhere.or(by_relay).or_else(|| ips.clone().next().map(|ip| ip.to_string()))
}

/// Returns the /16 or /48 prefix of an address, which [`AddressPolicy`] treats as one site.
pub(crate) fn subnet(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets()[..2].to_vec(),
        IpAddr::V6(ip) => ip.octets()[..6].to_vec(),
    }
}

fn version(agent: &str) -> &str {
    agent.strip_prefix("id-node/").unwrap_or(agent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn undialable_live_peer_is_up() {
        let mut document = samples::complete();
        let peer = &mut document.peers[0];
        (peer.status, peer.error) = (PeerStatus::Failed, Some("timeout".into()));
        assert_eq!(peer.presence(), "failed: timeout", "no node reports it as live");
        document.set_states(&[]);
        assert_eq!(document.peers[0].presence(), "up");
        (document.peers[0].age_secs, document.peers[0].verified) = (None, false);
        document.set_states(&[]);
        assert_eq!(document.peers[0].presence(), "failed: timeout");
    }

    #[test]
    fn shown_address_prefers_non_loopback() {
        let of = |addrs: &[&str]| {
            let addrs = Some(addrs.iter().map(|addr| (*addr).to_owned()).collect());
            Row { addrs, dialled: Vec::new(), ..samples::complete().peers[0].clone() }
                .shown_address()
        };
        assert_eq!(of(&["127.0.0.1:1", "10.0.0.1:4433"]).unwrap(), "10.0.0.1");
        assert_eq!(of(&["https://relay.example/", "[2001:db8::1]:1"]).unwrap(), "2001:db8::1");
        assert_eq!(of(&["127.0.0.1:1", "https://relay.example/"]).unwrap(), "by relay");
        assert_eq!(of(&["127.0.0.1:1"]).unwrap(), "127.0.0.1");
        assert_eq!(of(&[]), None);
    }

    #[test]
    fn chosen_ip_does_not_depend_on_the_family_of_the_path() {
        let of = |addrs: &[&str], path: &str| {
            let mut document = samples::complete();
            document.peers.truncate(1);
            document.peers[0].addrs = Some(addrs.iter().map(|it| (*it).to_owned()).collect());
            document.peers[0].dialled.clear();
            let id = id_client::id_proto::iroh_base::SecretKey::from_bytes(&[1; 32]).public();
            document.peers[0].node_id = id.to_string();
            document.choose_ips(&[(id, path.parse().unwrap())].into());
            document.peers[0].ip().unwrap().to_string()
        };
        for path in ["10.0.0.2:1", "[fd00::2]:1"] {
            assert_eq!(of(&["10.0.0.2:1", "[fd00::2]:1"], path), "10.0.0.2");
        }
        assert_eq!(of(&["192.0.2.1:1"], "10.0.0.2:1"), "10.0.0.2");
        assert_eq!(of(&["127.0.0.1:1"], "[fd00::2]:1"), "fd00::2");
    }

    #[test]
    fn chosen_ip_does_not_depend_on_the_card_of_the_path() {
        let of = |own: &[&str], addrs: &[&str], path: &str| {
            let mut document = samples::complete();
            document.peers.truncate(2);
            for ((peer, addrs), depth) in document.peers.iter_mut().zip([own, addrs]).zip(0..) {
                peer.addrs = Some(addrs.iter().map(|ip| format!("{ip}:1")).collect());
                (peer.depth, peer.dialled) = (Some(depth), Vec::new());
            }
            let paths = [(
                document.peers[1].node_id.parse().unwrap(),
                format!("{path}:1").parse().unwrap(),
            )];
            document.choose_ips(&paths.into());
            document.peers[1].ip().unwrap().to_string()
        };
        for cards in [["10.1.0.2", "10.2.0.2"], ["10.2.0.2", "10.1.0.2"], ["8.8.8.8", "10.1.0.2"]] {
            assert_eq!(
                cards.map(|path| of(&["10.1.0.1", "10.2.0.1"], &cards, path)),
                [cards[0]; 2]
            );
        }
        let cards = ["10.1.0.2", "10.2.0.2"];
        assert_eq!(
            of(&["10.2.0.1"], &cards, cards[1]),
            cards[1],
            "the first is on another network"
        );
        let home = ["192.168.1.2", "8.8.8.8"];
        assert_eq!(of(&["192.168.1.3"], &home, home[1]), home[1], "another home has that subnet");
    }

    #[test]
    fn zero_counts_are_omitted_except_up() {
        let counts = |up, not_reached, gone| PresenceCounts { up, not_reached, gone }.to_string();
        assert_eq!(counts(4, 0, 2), "4 up, 2 gone");
        assert_eq!(counts(0, 1, 0), "0 up, 1 not reached");
        let of_samples = samples::detailed(samples::complete()).presence_counts();
        assert_eq!(of_samples.to_string(), "3 up, 1 gone");
    }
}
