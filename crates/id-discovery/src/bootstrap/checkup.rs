//! Diagnostics of the bootstrap channels, for `id-cli doctor`.
//!
//! The checks announce nothing and write nothing that a node reads, so they do not disturb a
//! running node.

use std::net::IpAddr;
#[cfg(feature = "mdns")]
use std::time::Duration;

#[cfg(any(feature = "dht", feature = "mdns"))]
use id_proto::Network;
#[cfg(feature = "mdns")]
use id_proto::iroh_base::EndpointAddr;
use id_proto::iroh_base::PublicKey;

#[doc(hidden)]
pub use id_core::standing::DhtContact;

#[cfg(feature = "mdns")]
use crate::bootstrap;
use crate::bootstrap::DhtBootstrap;
#[cfg(feature = "dht")]
use crate::bootstrap::dht::diagnosis;
#[cfg(feature = "dht")]
#[doc(hidden)]
pub use crate::bootstrap::dht::oneshot::IdLookup;
#[cfg(feature = "mdns")]
#[doc(hidden)]
pub use crate::bootstrap::mdns::lookup::LanLookup;
#[doc(hidden)]
pub use crate::bootstrap::relay_clock::{note_proxy, seconds_ahead};
pub use id_client::default_route::way_out;

/// The result of a DHT check.
#[derive(Debug, Clone)]
pub struct DhtCheck {
    /// The number of addresses that the bootstrap names resolved to.
    pub n_bootstrap: usize,
    /// Whether any DHT node responded.
    pub has_answered: bool,
    /// The result of storing a test item under a random key.
    pub written: Result<(), String>,
    /// Whether the test item was read back.
    pub read_back: bool,
    /// The authors of this network's records in the current and the previous minute.
    pub authors: Vec<PublicKey>,
}

/// The result of an mDNS check.
#[derive(Debug, Clone)]
pub struct MdnsCheck {
    /// The local address of the first interface on which queries were sent.
    pub way_out: Option<IpAddr>,
    /// The result of binding the sockets.
    pub bound: Result<(), String>,
    /// The number of members that responded.
    pub n_found: usize,
}

/// The detailed result of an mDNS check.
#[cfg(feature = "mdns")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LocalNetworkCheck {
    /// The summary.
    pub summary: MdnsCheck,
    /// The members that responded.
    pub peers: Vec<EndpointAddr>,
    /// Whether the check received its own multicast query. If not, a local firewall drops UDP port
    /// 5353.
    pub hears_itself: bool,
    /// The number of other private networks that have nodes on other machines of the local network.
    /// Only nodes that respond to a DNS-SD enumeration of services are counted.
    pub n_other_private: usize,
    /// Whether the public network has nodes on the link. Always `false` if it is the checked
    /// network.
    pub has_public: bool,
}

/// Joins the DHT as a client, writes and reads a test item, and fetches the records of `network`.
///
/// Takes up to about 15 s; a shorter deadline is up to the caller. Cancel safe.
#[cfg(feature = "dht")]
pub async fn dht(bootstrap: &DhtBootstrap, network: &Network) -> DhtCheck {
    diagnosis::run(bootstrap, network).await
}

/// Returns the DHT's bootstrap nodes, each as `host:port`.
pub fn dht_names(bootstrap: &DhtBootstrap) -> Vec<String> {
    match bootstrap {
        #[cfg(feature = "dht")]
        DhtBootstrap::Public => diagnosis::names(bootstrap),
        #[cfg(not(feature = "dht"))]
        DhtBootstrap::Public => Vec::new(),
        DhtBootstrap::Private(names) => names.clone(),
    }
}

/// Queries mDNS for members of `network` for `time`, ignoring the node `except`. Cancel safe.
#[cfg(feature = "mdns")]
pub async fn mdns(network: &Network, except: Option<PublicKey>, time: Duration) -> MdnsCheck {
    local_network(network, except, time).await.summary
}

/// Runs the same check as [`mdns`], and also returns the members that responded.
#[cfg(feature = "mdns")]
pub async fn local_network(
    network: &Network,
    except: Option<PublicKey>,
    time: Duration,
) -> LocalNetworkCheck {
    bootstrap::mdns::listen(network.tag(), except, time, |_| ()).await
}
