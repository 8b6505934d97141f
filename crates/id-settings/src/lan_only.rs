//! Detects settings with which a node of a private network cannot find peers beyond its LAN.

use std::fmt;

use id_discovery::{Relay, daemon::data_dir};
use id_proto::{Network, PeerRef, iroh_base::PublicKey};

use super::{Options, bootstrap_list};

/// The peers that a node can find only on its local network. `Display` names the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LanOnly {
    /// All peers, because no setting provides a way to find one elsewhere.
    AllPeers,
    /// These bootstrap peers, which are given without an address.
    BareIds(Vec<PublicKey>),
}

impl LanOnly {
    /// Returns the limitation, if any, of the options that are [in
    /// force](super::Settings::in_force).
    pub fn of(options: &Options, network: &Network) -> Option<Self> {
        let is_local = options.bind.is_some_and(|it| it.ip().is_loopback());
        // These settings limit the node on purpose. `--no-relay` shows that the user wants no third
        // parties.
        let is_deliberate =
            is_local || options.no_gossip == Some(true) || options.no_relay == Some(true);
        if !network.is_private() || options.no_dht == Some(false) || is_deliberate {
            return None;
        }
        let bootstrap = bootstrap_list(options.bootstrap.as_deref()).ok()?;
        let peers: Vec<_> = bootstrap.peers.iter().flat_map(PeerRef::addrs).collect();
        // A bare id is dialled at the node's own relays.
        let has_relay = options.relay.as_ref().is_some_and(|it| *it != Relay::Disabled);
        let bare: Vec<_> =
            peers.iter().filter(|it| it.is_empty() && !has_relay).map(|it| it.id).collect();
        if !bare.is_empty() {
            return Some(Self::BareIds(bare));
        }
        let has_lead =
            !peers.is_empty() || !bootstrap.seeds.is_empty() || options.bootstrap_dns.is_some();
        // The members of a roster find each other through their invitations.
        let has_roster = options.data_dir.as_deref().is_some_and(data_dir::has_roster);
        (!has_lead && !has_roster).then_some(Self::AllPeers)
    }

    /// Returns whether the limit may explain why a running node lacks a peer.
    pub fn applies(&self, has_peers: bool, is_listed: impl Fn(&PublicKey) -> bool) -> bool {
        match self {
            Self::AllPeers => !has_peers,
            Self::BareIds(ids) => !ids.iter().all(is_listed),
        }
    }
}

impl fmt::Display for LanOnly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (limit, alternative) = match self {
            Self::AllPeers => ("finds peers", "name a reachable one with --bootstrap HOST:PORT"),
            Self::BareIds(_) => ("can locate a bare id in --bootstrap", "write it as id@HOST:PORT"),
        };
        write!(
            f,
            "this node {limit} only on its local network; start all nodes with --internet, which uses \
             the mainline DHT and n0's relays (--no-dht=false --relay default), or {alternative}"
        )
    }
}

#[cfg(test)]
mod tests {
    use id_discovery::DhtBootstrap;

    use super::*;
    use crate::{Given, Settings};

    const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    fn settings(flags: &str) -> Settings {
        let line = format!("id-node --ephemeral --topic lab --topic-secret s {flags}");
        Settings::new(&Given::of(line.split_whitespace().map(Into::into))).unwrap()
    }

    #[test]
    fn limit_is_found_unless_a_setting_leads_further() {
        let limit =
            |flags: &str| LanOnly::of(&settings(flags).in_force(), &settings(flags).network);
        assert_eq!(limit(""), Some(LanOnly::AllPeers));
        assert_eq!(limit("--relay default"), Some(LanOnly::AllPeers));
        assert_eq!(
            limit(&format!("--bootstrap {ID}")),
            Some(LanOnly::BareIds(vec![ID.parse().unwrap()]))
        );
        assert_eq!(limit(&format!("--bootstrap {ID} --internet")), None);
        for flags in ["--bootstrap a.example:1", "--bootstrap-dns a.example", "--no-relay"] {
            assert_eq!(limit(flags), None, "{flags}");
        }
    }

    #[test]
    #[cfg(feature = "dht")]
    fn internet_changes_only_defaults() {
        let uses = |flags| {
            (matches!(settings(flags).dht, Some(DhtBootstrap::Public)), settings(flags).relay)
        };
        assert_eq!(uses(""), (false, Relay::Disabled));
        assert_eq!(uses("--internet"), (true, Relay::Default));
        assert_eq!(uses("serve --internet --no-dht"), (false, Relay::Default));
        assert_eq!(uses("--internet serve --no-relay"), (true, Relay::Disabled));
    }
}
