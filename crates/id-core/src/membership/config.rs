//! The settings of a membership.

use std::{collections::BTreeSet, num::NonZeroU64, time::Duration};

use id_proto::{AddressPolicy, Network, NetworkTag, iroh_base::PublicKey, limits};

use crate::AccessList;

/// Maximum time between two sweeps for stale peers. Origin: protocol.md; a sweep of 65,536 entries
/// takes a millisecond.
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Timers and limits of the membership protocol: how often a node announces itself, how many peers
/// it tracks, and how it checks them.
///
/// Start from [`MembershipConfig::new`] and change single fields.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// The tag of the network. Announcements with another tag are refused.
    pub network_tag: NetworkTag,
    /// Whether the node joins the gossip topic. Without gossip it never counts as isolated.
    /// Default: `true`.
    pub gossip: bool,
    /// Minimum interval between this node's periodic announcements. Large networks use a longer
    /// one; see `max_received_per_sec`. Default: 30 s.
    pub announce_interval: Duration,
    /// Target for the announcements per second that each node receives. The announcement interval
    /// grows with the network to meet it. Default: 1.
    ///
    /// Periodic announcements use half of it, falling to a sixteenth between 20 and 72 peers. Each
    /// costs 0.7 kB with gossip overhead. Failure detection by neighbours does not depend on them.
    pub max_received_per_sec: NonZeroU64,
    /// Maximum number of peers in the table. Default: 65,536, which takes about 61 MiB at the
    /// measured 0.97 kB per entry.
    pub max_entries: usize,
    /// Maximum number of unverified peers that one peer may introduce while this node is joining
    /// and the table has room. A peer is verified once it answers a dial. Default: 8,192.
    ///
    /// A lying neighbour can thus cost a joining node about 8 MiB. Of a longer table, the node dials
    /// samples, and the share that answers does not count.
    pub max_joining: usize,
    /// Maximum number of concurrent liveness probes. Each is a QUIC handshake. Default: 64, a
    /// guess.
    pub max_probes: usize,
    /// Minimum time between two dials that verify a peer known only from other peers. Default: 1 s.
    ///
    /// `None` makes the node passive, like an observer. It disables these dials, the comparison of
    /// tables, and the challenges of peers whose watchers have died. Other nodes then challenge them
    /// a few seconds later, and a network of such nodes notices these failures only after minutes.
    ///
    /// The gap applies while the table is nearly full. Otherwise it
    /// is 60 times as long, and 600 times once eight peers are verified. The default is a
    /// guess: a dial costs both ends half a millisecond.
    pub verify_gap: Option<Duration>,
    /// The initial policy for which announced addresses may be dialled. Default: the network's
    /// policy for a node that does not know its own addresses yet.
    pub address_policy: AddressPolicy,
    /// The bootstrap peers that the operator has configured. They are never evicted from a full
    /// table. Default: none.
    pub configured: BTreeSet<PublicKey>,
    /// The initial allow and deny lists. Default: all peers are allowed.
    pub access: AccessList,
    /// Minimum time between two requests for a peer's table. Default: 1 s, the rate at which a node
    /// serves one caller. Of 40 nodes that start within 4 s, the last ones need two requests to
    /// learn all peers.
    pub sync_gap: Duration,
    /// The program name and version in this node's announcements. Default: `id-node/` and the
    /// version.
    pub agent: String,
}

impl MembershipConfig {
    /// Returns the defaults for `network`.
    pub fn new(network: &Network) -> Self {
        Self {
            network_tag: network.tag(),
            gossip: true,
            announce_interval: Duration::from_secs(limits::DEFAULT_INTERVAL_SECS.into()),
            max_received_per_sec: NonZeroU64::MIN,
            max_entries: 65_536,
            max_joining: 8192,
            max_probes: 64,
            verify_gap: Some(Duration::from_secs(1)),
            address_policy: AddressPolicy::new(network),
            configured: BTreeSet::new(),
            access: AccessList::default(),
            sync_gap: Duration::from_secs(1),
            agent: format!("id-node/{}", crate::VERSION),
        }
    }

    /// Returns how often the table is scanned for stale peers: half the time after which a peer
    /// with this configuration is stale, but at least every 60 s, since other peers may announce
    /// more often.
    pub(crate) fn sweep_interval(&self) -> Duration {
        let half = self.announce_interval * (limits::STALE_INTERVALS / 2);
        half.clamp(Duration::from_secs(1), MAX_SWEEP_INTERVAL)
    }

    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns the name of the first field that is out of range.
    pub fn check(&self) -> Result<(), &'static str> {
        let interval = u32::try_from(self.announce_interval.as_secs()).unwrap_or(u32::MAX);
        match self {
            _ if !limits::INTERVAL_SECS.contains(&interval) => Err("announce_interval"),
            config if config.agent.len() > limits::MAX_AGENT_LEN => Err("agent"),
            config if config.max_entries == 0 => Err("max_entries"),
            config if config.max_probes == 0 => Err("max_probes"),
            config if config.verify_gap.is_some_and(|gap| gap.is_zero()) => Err("verify_gap"),
            _ => Ok(()),
        }
    }
}
