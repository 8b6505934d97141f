//! The probes' results. Text may come from peers, and must be sanitized for a terminal.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use id_client::{
    FailKind, PathKind,
    id_proto::iroh_base::{EndpointAddr, PublicKey},
};
use id_discovery::{
    Standing, StandingState,
    daemon::{
        HUB_ADVICE_CHANNEL, HUBS_CHANNEL,
        checkup::{DhtCheck, MdnsCheck},
        line::Report,
    },
};
use id_settings::LanOnly;

/// The results of all probes.
#[derive(Debug)]
pub(crate) struct Facts {
    pub(crate) config: Config,
    pub(crate) data_dir: DataDir,
    pub(crate) key: Key,
    pub(crate) instance: Instance,
    /// The local node's response.
    pub(crate) own: Own,
    pub(crate) routes: Routes,
    /// Every name that the configuration needs.
    pub(crate) names: Vec<Name>,
    /// The verdict on the measured lines. `None` if no hub or peer is known.
    pub(crate) line: Option<Report>,
    /// `None` if no relay reports our public address.
    pub(crate) outside: Option<Outside>,
    /// Empty if no relay is configured.
    pub(crate) relays: Vec<Relay>,
    /// `None` if the DHT is disabled.
    pub(crate) dht: Option<DhtCheck>,
    /// `None` if mDNS is disabled.
    pub(crate) mdns: Option<LocalNetwork>,
    pub(crate) peers: Vec<Peer>,
    /// Named and bootstrap hosts at which no node responds, each with the reason.
    pub(crate) silent_seeds: Vec<(Why, String)>,
    /// The running node and its live peers.
    pub(crate) listed: Vec<Listed>,
    /// The names of the running node's lost peers.
    pub(crate) lost: Vec<String>,
    /// The gossip listener's result, if no node runs.
    pub(crate) heard: Option<TopicPeers>,
}

/// The result of the mDNS probe.
#[derive(Debug)]
pub(crate) struct LocalNetwork {
    pub(crate) check: MdnsCheck,
    /// Whether our own multicast query was looped back.
    pub(crate) hears_itself: bool,
    /// The number of other private networks on the LAN.
    pub(crate) n_other_private: usize,
    pub(crate) has_public: bool,
}

/// The relevant settings, without secrets.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) topic: String,
    pub(crate) tag: String,
    pub(crate) is_private: bool,
    pub(crate) has_weak_secret: bool,
    pub(crate) gossip: bool,
    /// Whether the subject is an existing node, and not settings that are being tried.
    pub(crate) expects_node: bool,
    /// Whether the node is bound to loopback.
    pub(crate) is_local: bool,
    /// The third parties that this configuration contacts.
    pub(crate) third_parties: Vec<String>,
    /// Set if the node can find peers only on its local network.
    pub(crate) lan_only: Option<LanOnly>,
}

/// The data directory.
#[derive(Debug)]
pub(crate) enum DataDir {
    /// The node is ephemeral.
    Unused,
    /// It will be created at the first start.
    Missing(PathBuf),
    /// It is writable.
    Usable(PathBuf),
    /// The file system is full.
    Full(PathBuf, String),
    /// Another error.
    Unusable(PathBuf, String),
    /// It belongs to another user, and is inaccessible.
    Foreign(PathBuf),
}

/// The node's key.
#[derive(Debug)]
pub(crate) enum Key {
    /// The node is ephemeral.
    Unused,
    /// It will be created at the first start.
    Missing,
    Good(PublicKey),
    /// Others can read it.
    Loose {
        path: PathBuf,
        mode: u32,
    },
    /// It is invalid, or reading it has failed.
    Bad(String),
    /// This user owns the directory, but may not read the key in it.
    Unreadable(PathBuf),
    /// It belongs to another user.
    Foreign,
}

/// The process that owns the data directory.
#[derive(Debug)]
pub(crate) enum Instance {
    None,
    /// The last node exited without removing its runtime file.
    Crashed {
        pid: u32,
    },
    /// A running node.
    Node {
        pid: u32,
        topic: String,
        tag: String,
    },
    /// This data directory has left its network, or has failed to join one.
    Unenrolled(PathBuf),
    /// An unidentified process holds the lock.
    Unknown(PathBuf),
}

/// The result of querying the local node.
#[derive(Debug)]
pub(crate) enum Own {
    NotRunning,
    /// The running node is in another network.
    OtherNetwork,
    Fails {
        kind: FailKind,
        message: String,
    },
    Answers(Box<OwnStatus>),
}

/// The local node's status.
#[derive(Debug, Clone)]
pub(crate) struct OwnStatus {
    /// `None` if the node reports none that this release knows.
    pub(crate) standing: Option<Standing>,
    pub(crate) node_id: PublicKey,
    pub(crate) versions: Vec<u16>,
    /// Program and release, such as `id-node/0.1.1+05d117e`.
    pub(crate) agent: Option<String>,
    pub(crate) uptime_secs: u64,
    pub(crate) table_size: u64,
    pub(crate) neighbours: BTreeSet<PublicKey>,
    pub(crate) channels: BTreeMap<String, String>,
    pub(crate) counters: BTreeMap<String, u64>,
}

/// The source addresses of the default routes.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub(crate) v4: Option<IpAddr>,
    pub(crate) v6: Option<IpAddr>,
}

/// A name that must resolve.
#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) name: String,
    /// The use of the name.
    pub(crate) purpose: &'static str,
    pub(crate) resolved: Result<(), String>,
}

impl Name {
    /// The error of a name that resolves to 0.0.0.0 or `::`.
    pub(crate) const FILTERED: &str = "a DNS filter blocks it";

    pub(super) fn is_filtered(&self) -> bool {
        self.resolved.as_ref().is_err_and(|it| it == Self::FILTERED)
    }
}

/// This machine's public addresses and NAT behaviour, as relays report them.
#[derive(Debug)]
pub(crate) struct Outside {
    pub(crate) udp_v4: bool,
    pub(crate) udp_v6: bool,
    pub(crate) addrs: Vec<SocketAddr>,
    /// Whether the NAT is symmetric: it maps a new port for each destination.
    pub(crate) mapping_varies: Option<bool>,
    pub(crate) captive_portal: bool,
}

/// A configured relay.
#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) url: String,
    pub(crate) state: RelayState,
    /// How many seconds this machine's clock is ahead of the relay's, if that was asked.
    pub(crate) secs_ahead: Option<i64>,
}

/// The state of the connection to a relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RelayState {
    Connected,
    /// Unused, because another relay is the home relay.
    Spare,
    Failed(String),
}

/// A queried peer.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) node_id: PublicKey,
    pub(crate) why: Why,
    /// Whether it is on this machine, so that reaching it proves nothing about the network.
    pub(crate) is_here: bool,
    /// Whether the lists in this node's settings admit it.
    pub(crate) is_admitted: bool,
    /// Whether it refuses the node's own identity; `None` if untested.
    pub(crate) refuses_node: Option<bool>,
    pub(crate) outcome: Result<Answer, Failure>,
}

/// A live entry of the node's table.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) name: Option<String>,
    /// The announced addresses.
    pub(crate) addr: EndpointAddr,
    pub(crate) dial: Dial,
}

/// The outcome of a dial at the announced addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dial {
    Skipped,
    /// The peer responded, possibly with a refusal.
    Reached,
    Failed(FailKind),
}

/// The reason for querying a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// It was named on the command line.
    Named,
    /// It is a bootstrap peer.
    Bootstrap,
    /// It was discovered.
    Found,
}

/// A peer's response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) versions: Vec<u16>,
    /// Program and release, such as `id-node/0.1.1+05d117e`.
    pub(crate) agent: Option<String>,
    pub(crate) standing: NetworkMatch,
    pub(crate) path: PathKind,
    /// Our time of the response, in Unix seconds.
    pub(crate) asked_at: u64,
    /// The timestamp and interval of its newest announcement.
    pub(crate) announced: Option<Announced>,
}

/// A peer's newest announcement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Announced {
    pub(crate) timestamp_secs: u64,
    pub(crate) interval_secs: u32,
}

/// The relation between a peer's network and ours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NetworkMatch {
    Member,
    /// Its network is private, and our membership proof failed.
    Stranger,
    /// It is in the network of this tag.
    Elsewhere(String),
}

/// The error of a failed query.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) kind: FailKind,
    pub(crate) message: String,
}

/// The gossip listener's counts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicPeers {
    pub(crate) n_peers: usize,
    pub(crate) n_neighbours: usize,
}

impl Peer {
    /// Returns the abbreviated id.
    pub(crate) fn short_id(&self) -> String {
        self.node_id.fmt_short().to_string()
    }
}

impl Facts {
    /// Returns the peers that responded.
    pub(super) fn answers(&self) -> impl Iterator<Item = (&Peer, &Answer)> {
        self.peers.iter().filter_map(|peer| Some((peer, peer.outcome.as_ref().ok()?)))
    }

    /// Returns the number of peers that the node has, or would have if it ran.
    pub(super) fn n_peers(&self) -> u64 {
        match (&self.own, &self.heard) {
            (Own::Answers(own), _) => own.table_size,
            (_, Some(heard)) => heard.n_peers as u64,
            _ => 0,
        }
    }

    /// Returns how to find peers beyond the local network, if that may be why some are missing.
    pub(super) fn reach_advice(&self) -> Option<String> {
        let is_listed = |id: &PublicKey| self.listed.iter().any(|it| it.addr.id == *id);
        let limit = self.config.lan_only.as_ref()?;
        limit.applies(self.n_peers() > 0, is_listed).then(|| limit.to_string())
    }

    /// Names the lost members of a private network. Strangers come and go in a public one.
    pub(super) fn lost_members(&self) -> Option<String> {
        let verb = if self.lost.len() == 1 { "is" } else { "are" };
        (self.config.is_private && !self.lost.is_empty())
            .then(|| format!("{} {verb} lost", super::first_few(&self.lost)))
    }

    /// Describes the hubs, if the network has some and none relays for the node.
    pub(super) fn dead_hubs(&self) -> Option<&String> {
        let channels = &self.own_status()?.channels;
        channels
            .get(HUBS_CHANNEL)
            .filter(|it| *it != "none" && channels.contains_key(HUB_ADVICE_CHANNEL))
    }

    /// Returns whether a hub relays for the node.
    pub(super) fn has_working_hub(&self) -> bool {
        self.own_status().is_some_and(|it| it.counters.get("hubs_up").is_some_and(|n| *n > 0))
    }

    pub(super) fn standing(&self) -> Option<StandingState> {
        Some(self.own_status()?.standing.as_ref()?.state)
    }

    pub(super) fn own_status(&self) -> Option<&OwnStatus> {
        match &self.own {
            Own::Answers(status) => Some(status),
            Own::NotRunning | Own::OtherNetwork | Own::Fails { .. } => None,
        }
    }
}
