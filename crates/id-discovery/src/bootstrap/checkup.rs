//! Looking at the ways by which nodes find each other, without being one: nothing is announced, and nothing
//! is written where a node of the network would look.
//!
//! For programs that tell why a node finds nobody. A node that runs isn't disturbed.

use std::net::IpAddr;
#[cfg(feature = "mdns")]
use std::time::Duration;

#[cfg(feature = "mdns")]
use id_proto::iroh_base::EndpointAddr;
use id_proto::{Network, iroh_base::PublicKey};

#[cfg(feature = "mdns")]
use crate::bootstrap;
use crate::bootstrap::DhtBootstrap;
#[cfg(feature = "dht")]
use crate::bootstrap::dht::check;
pub use crate::net::interfaces::way_out;

/// What came of looking at a DHT.
#[derive(Debug, Clone)]
pub struct DhtCheck {
    /// How many addresses there are to enter it through; none if no name resolves.
    pub n_bootstrap: usize,
    /// Whether any node of it has answered.
    pub has_answered: bool,
    /// Whether nodes of it took a test item, under a key that nobody else has.
    pub written: Result<(), String>,
    /// Whether that item was found again.
    pub read_back: bool,
    /// Who left records for this network, in this minute and the last.
    pub authors: Vec<PublicKey>,
}

/// What came of asking the local network.
#[derive(Debug, Clone)]
pub struct MdnsCheck {
    /// The first of this machine's addresses by which a local network is asked.
    pub way_out: Option<IpAddr>,
    /// Whether sockets could be bound.
    pub bound: Result<(), String>,
    /// How many members answered.
    pub n_found: usize,
}

/// What came of asking the local network, with whom it named.
#[cfg(feature = "mdns")]
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LocalNetworkCheck {
    /// How it went.
    pub summary: MdnsCheck,
    /// The members that answered.
    pub peers: Vec<EndpointAddr>,
    /// Whether our own question came in again, as multicast does. If not, a firewall of this machine drops what comes to UDP
    /// port 5353.
    pub hears_itself: bool,
    /// How many other private networks have nodes there. Those of releases before this field don't say.
    pub n_other_private: usize,
    /// Whether the public network has, if it is another one.
    pub has_public: bool,
}

/// Enters the DHT as a client, writes a test item and reads it again, and looks for records of `network`.
/// Takes at most as long as the DHT's own time-outs, about 15 s; the deadline is the caller's. Cancel safe.
#[cfg(feature = "dht")]
pub async fn dht(bootstrap: &DhtBootstrap, network: &Network) -> DhtCheck {
    check::look(bootstrap, network).await
}

/// The names through which a DHT is entered, as `host:port`.
pub fn dht_names(bootstrap: &DhtBootstrap) -> Vec<String> {
    match bootstrap {
        #[cfg(feature = "dht")]
        DhtBootstrap::Public => check::names(bootstrap),
        #[cfg(not(feature = "dht"))]
        DhtBootstrap::Public => Vec::new(),
        DhtBootstrap::Private(names) => names.clone(),
    }
}

/// Asks the local network for members of `network` for that long, as somebody new; `except` isn't counted.
/// Cancel safe.
#[cfg(feature = "mdns")]
pub async fn mdns(network: &Network, except: Option<PublicKey>, time: Duration) -> MdnsCheck {
    local_network(network, except, time).await.summary
}

/// The same as [`mdns`], with who answered.
#[cfg(feature = "mdns")]
pub async fn local_network(
    network: &Network,
    except: Option<PublicKey>,
    time: Duration,
) -> LocalNetworkCheck {
    bootstrap::mdns::listen(network.tag(), except, time).await
}
