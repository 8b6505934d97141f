//! A peer's status, address and version, as tables display them.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use id_client::{
    AddressPolicy, PathKind,
    id_proto::{PeerState, iroh_base::PublicKey},
};

use crate::{
    extras::{Extras, tags_summary, tags_text},
    gone::GonePeer,
    model::{Document, Peer, Status},
    text,
};

/// Peer counts by displayed status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PresenceCounts {
    /// Peers for which [`Peer::is_up`] holds.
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
    pub fn presence_counts(&self, extras: &Extras) -> PresenceCounts {
        let up = self.peers.iter().filter(|peer| peer.is_up(extras)).count();
        let gone = extras.absence.as_ref().map_or(0, |absence| absence.gone.len());
        PresenceCounts { up, not_reached: self.peers.len() - up, gone }
    }
}

impl Extras {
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
    pub fn choose_ips(&mut self, document: &Document, paths: &BTreeMap<PublicKey, SocketAddr>) {
        let ip = |addr: &String| addr.parse::<SocketAddr>().ok().map(|addr| addr.ip());
        let paths: HashMap<_, _> =
            paths.iter().map(|(id, addr)| (id.to_string(), addr.ip())).collect();
        let mut counts = HashMap::<_, usize>::new();
        for addr in
            document.peers.iter().flat_map(|peer| peer.addrs.iter().flatten()).filter_map(ip)
        {
            *counts.entry(addr).or_default() += 1;
        }
        let shared = counts.iter().filter(|(ip, n)| **n > 1 && !AddressPolicy::is_global(**ip));
        self.shared_ips = shared.map(|(ip, _)| *ip).collect();
        let seeds = document.peers.iter().filter(|peer| peer.depth == Some(0));
        let own = seeds.flat_map(|peer| peer.addrs.iter().flatten()).filter_map(ip);
        let subnets: HashSet<_> = own.map(subnet).collect();
        for peer in &document.peers {
            let mut announced: Vec<_> = peer.addrs.iter().flatten().filter_map(ip).collect();
            announced.sort_by_key(|addr| counts[addr]);
            let carried = peer.carried().filter_map(ip);
            let proved = carried.clone().chain(paths.get(&peer.node_id).copied());
            self.record_direct_ip(peer, &announced, proved, &subnets);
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
            self.ips.insert(peer.node_id.clone(), earlier.copied().unwrap_or(path));
        }
    }

    /// Returns whether a node reports the peer as `here` or `suspected`, even if it cannot be dialled.
    pub fn is_present(&self, peer: &Peer) -> bool {
        let state = self.absence.as_ref().and_then(|absence| absence.state_of(peer));
        peer.verified && state.and_then(PeerState::from_name).is_some_and(PeerState::is_present)
    }

    /// Returns the address that tables show for a peer. A relayed peer is shown as `by relay` if
    /// other peers announce the same private address, because the peer is at another site and that
    /// address does not identify it.
    pub fn address_of(&self, peer: &Peer) -> Option<String> {
        let is_relayed = peer.path == Some(PathKind::Relay.as_str());
        match self.ip_of(peer) {
            Some(ip) if is_relayed && self.shared_ips.contains(&ip) => Some("by relay".to_owned()),
            ip => ip.map(|ip| ip.to_string()).or_else(|| peer.shown_address()),
        }
    }

    /// Returns the IP address that the JSON output shows for a peer.
    pub fn ip_of(&self, peer: &Peer) -> Option<IpAddr> {
        self.ips.get(&peer.node_id).copied().or_else(|| peer.shown_address()?.parse().ok())
    }
}

impl Peer {
    /// Returns whether the peer responded or is a live member. A peer behind a firewall may be
    /// undialable, yet still announce itself through its neighbours.
    pub fn is_up(&self, extras: &Extras) -> bool {
        let state = extras.absence.as_ref().and_then(|absence| absence.state_of(self));
        self.status == Status::Answered || self.verified && state == Some(PeerState::Here.as_str())
    }

    /// Returns the displayed status: `up`, or else the peer's state or error.
    pub fn presence(&self, extras: &Extras) -> Cow<'static, str> {
        let state = extras.absence.as_ref().and_then(|absence| absence.state_of(self));
        match (state, self.status, self.error) {
            _ if self.is_up(extras) => "up".into(),
            (Some(state), ..) if state != PeerState::Here.as_str() => {
                state.replace('_', " ").into()
            }
            (_, Status::Failed, Some(error)) => format!("failed: {error}").into(),
            (_, Status::Failed, None) => "failed".into(),
            _ => "not asked".into(),
        }
    }

    /// Returns [`Self::presence`], with a mark if the peer is not on the network's roster.
    pub fn shown_status(&self, extras: &Extras) -> Cow<'static, str> {
        match extras.unlisted.contains(&self.node_id) {
            true => format!("{} (unlisted)", self.presence(extras)).into(),
            false => self.presence(extras),
        }
    }

    /// Formats the time since the last sign of life. For a peer that is up, this is `now`
    /// regardless of its announcement's age, because its neighbours monitor it continuously.
    pub fn seen(&self, extras: &Extras) -> String {
        let reported = extras.absence.as_ref().and_then(|it| it.seen_secs(&self.node_id));
        if self.is_up(extras) { "now".to_owned() } else { text::age(reported.or(self.age_secs)) }
    }

    /// Returns the address to display, without the port: the one that carried the connection, else
    /// the first announced non-loopback IP, else `by relay`, else a loopback IP.
    pub fn shown_address(&self) -> Option<String> {
        address(self.carried().chain(self.addrs.iter().flatten()))
    }

    /// Returns the addresses that carried the connection. For a start node on this machine, which
    /// responds on every interface, only loopback addresses are returned.
    fn carried(&self) -> impl Iterator<Item = &String> + Clone {
        let is_loopback =
            |addr: &String| addr.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
        let is_local = self.depth == Some(0) && self.dialled.iter().any(|it| is_loopback(&it.addr));
        let carried = self.dialled.iter().filter(|it| it.outcome == "carried").map(|it| &it.addr);
        carried.filter(move |addr| !is_local || is_loopback(addr))
    }

    /// Returns the agent string to display, without an `id-node/` prefix.
    pub fn shown_version(&self) -> Option<&str> {
        self.agent.as_deref().map(version)
    }
}

impl GonePeer {
    /// Returns the displayed status: `lost`, `left`, `out of reach` or `revoked`.
    pub fn presence(&self) -> String {
        self.state.replace('_', " ")
    }

    /// Formats the time since the last sign of life.
    pub fn seen(&self, extras: &Extras) -> String {
        let reported = extras.absence.as_ref().and_then(|it| it.seen_secs(&self.node_id));
        // For a revoked peer, a node keeps the time of the revocation but not that of its last sign
        // of life.
        let is_known = self.gone_secs.is_finite() && self.state != PeerState::Revoked.as_str();
        text::age(is_known.then(|| reported.unwrap_or(0.0).max(self.gone_secs)))
    }

    /// Returns the last address, like [`Peer::shown_address`].
    pub fn shown_address(&self) -> Option<String> {
        address(self.addrs.iter())
    }

    /// Returns the last agent string, like [`Peer::shown_version`].
    pub fn shown_version(&self) -> Option<&str> {
        Some(version(&self.agent))
    }

    /// Returns the last tags, like [`Extras::tags_text`].
    pub fn tags_text(&self) -> Option<String> {
        tags_text(&self.tags)
    }

    /// Returns the last tags, like [`Extras::tags_summary`].
    pub fn tags_summary(&self) -> Option<String> {
        tags_summary(&self.tags)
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
    use crate::{gone::Absence, samples};

    #[test]
    fn undialable_live_peer_is_up() {
        let document = samples::complete();
        let known = Extras { absence: Some(Absence::default()), ..Extras::default() };
        let failed =
            Peer { status: Status::Failed, error: Some("timeout"), ..document.peers[0].clone() };
        assert_eq!(failed.presence(&known), "up");
        assert_eq!(
            failed.presence(&Extras::default()),
            "failed: timeout",
            "no node reports it as live"
        );
        let unheard = Peer { age_secs: None, verified: false, ..failed };
        assert_eq!(unheard.presence(&known), "failed: timeout");
    }

    #[test]
    fn shown_address_prefers_non_loopback() {
        let of = |addrs: &[&str]| {
            let addrs = Some(addrs.iter().map(|addr| (*addr).to_owned()).collect());
            Peer { addrs, dialled: Vec::new(), ..samples::complete().peers[0].clone() }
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
            let (mut document, mut extras) = (samples::complete(), Extras::default());
            document.peers.truncate(1);
            document.peers[0].addrs = Some(addrs.iter().map(|it| (*it).to_owned()).collect());
            document.peers[0].dialled.clear();
            let id = id_client::id_proto::iroh_base::SecretKey::from_bytes(&[1; 32]).public();
            document.peers[0].node_id = id.to_string();
            extras.choose_ips(&document, &[(id, path.parse().unwrap())].into());
            extras.ip_of(&document.peers[0]).unwrap().to_string()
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
            let (mut document, mut extras) = (samples::complete(), Extras::default());
            document.peers.truncate(2);
            for ((peer, addrs), depth) in document.peers.iter_mut().zip([own, addrs]).zip(0..) {
                peer.addrs = Some(addrs.iter().map(|ip| format!("{ip}:1")).collect());
                (peer.depth, peer.dialled) = (Some(depth), Vec::new());
            }
            let paths = [(
                document.peers[1].node_id.parse().unwrap(),
                format!("{path}:1").parse().unwrap(),
            )];
            extras.choose_ips(&document, &paths.into());
            extras.ip_of(&document.peers[1]).unwrap().to_string()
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
        let of_samples = samples::complete().presence_counts(&samples::extras());
        assert_eq!(of_samples.to_string(), "3 up, 1 gone");
    }
}
