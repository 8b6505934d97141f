//! The settings of a node, as the host language passes them.

use std::{collections::HashMap, fmt};

/// Settings of a node. `Debug` shows no secret.
#[derive(Clone, Default, uniffi::Record)]
pub struct Settings {
    /// The network name. Nodes with the same name and secret find each other. Surrounding
    /// whitespace is ignored in both. Optional with an invitation, or a data directory that has
    /// been in a network.
    #[uniffi(default = None)]
    pub network: Option<String>,
    /// The shared secret. Without one, the name is enough to join.
    #[uniffi(default = None)]
    pub secret: Option<String>,
    /// The node name announced to peers.
    #[uniffi(default = None)]
    pub name: Option<String>,
    /// The tags announced to peers.
    #[uniffi(default)]
    pub tags: HashMap<String, String>,
    /// The ALPN protocols to accept.
    #[uniffi(default = [])]
    pub protocols: Vec<String>,
    /// Bootstrap peers: tickets, ids, or `[id@]host:port`. Without a secret, an invitation among
    /// them counts as [`invitation`](Self::invitation).
    #[uniffi(default = [])]
    pub peers: Vec<String>,
    /// The relays, as for `id-node --relay`: `default` for the relays and DNS servers of n0,
    /// `disabled`, or comma-separated URLs. With an invitation, defaults to the relays that it names,
    /// or else to the network's hubs. Without one, defaults to `disabled` with a secret, and to
    /// `default` without.
    #[uniffi(default = None)]
    pub relay: Option<String>,
    /// The socket address to bind, such as `127.0.0.1:0` in a test. Defaults to all interfaces.
    #[uniffi(default = None)]
    pub bind: Option<String>,
    /// Whether to find peers through the BitTorrent DHT. By default it is used only without a
    /// secret, with the relays of n0, and when not bound to loopback.
    #[uniffi(default = None)]
    pub dht: Option<bool>,
    /// External addresses of this node, each `host[:port]`, such as a published container port.
    #[uniffi(default = [])]
    pub advertise: Vec<String>,
    /// About how long a node may be unresponsive before it is reported lost, in seconds, from 1 to
    /// 600. Defaults to 5.
    #[uniffi(default = None)]
    pub failure_timeout: Option<f64>,
    /// An invitation from `id-cli invite` or `id-cli ticket --with-secret`.
    #[uniffi(default = None)]
    pub invitation: Option<String>,
    /// The directory that keeps the identity, port, peers and secrets across restarts. Without a
    /// secret or an invitation, a node restarts in its last private network, as if invited.
    #[uniffi(default = None)]
    pub data_dir: Option<String>,
    /// The token that the relays at the given URLs require.
    #[uniffi(default = None)]
    pub relay_token: Option<String>,
    /// DNS names whose TXT, SRV or address records name bootstrap peers, each `name[:port]`.
    #[uniffi(default = [])]
    pub dns: Vec<String>,
    /// Whether to find peers on the local network. By default it is used unless bound to loopback.
    #[uniffi(default = None)]
    pub mdns: Option<bool>,
    /// Whether to list peers without announcing this node.
    #[uniffi(default = false)]
    pub observer: bool,
    /// For how many seconds a peer is listed as gone. Defaults to 72 hours.
    #[uniffi(default = None)]
    pub remember_gone: Option<f64>,
    /// If set, the ids of the only peers that are admitted.
    #[uniffi(default = None)]
    pub allow: Option<Vec<String>>,
    /// The ids of peers that are never admitted.
    #[uniffi(default = [])]
    pub deny: Vec<String>,
    /// The keys that may change the secret, as printed by `id-cli secret status`. An invited node
    /// learns them from the network.
    #[uniffi(default = [])]
    pub operators: Vec<String>,
    /// How many seconds to wait for a member to accept an invitation from `id-cli invite`. Defaults
    /// to 60.
    #[uniffi(default = None)]
    pub join_timeout: Option<f64>,
    /// Whether connections and gossip topics are restricted to members of the network. Defaults to
    /// true in a private network, and with any invitation. If false, **any caller** is accepted.
    #[uniffi(default = None)]
    pub members_only: Option<bool>,
    /// Whether to fail instead of entering a network without a secret.
    #[uniffi(default = false)]
    pub requires_secret: bool,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("name", &self.name).finish_non_exhaustive()
    }
}
