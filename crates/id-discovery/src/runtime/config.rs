//! The configuration of a node.

use std::{sync::Arc, time::Duration};

use id_client::AddressPolicy;
use id_proto::{HostPort, Network, iroh_base::EndpointAddr};

use super::error::NodeError;
#[cfg(feature = "blobs")]
use crate::store::blobs::BlobStore;
use crate::{
    bootstrap::DhtBootstrap,
    core::{Role, failure_detector::FailureTimeout, membership::MembershipConfig},
    net::AnnounceAddrs,
    store::data_dir::DataDir,
};

/// Maximum number of DNS bootstrap names. Origin: a guess; a network has one, or one per site.
pub const MAX_DNS_NAMES: usize = 8;

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The network to join.
    pub network: Network,
    /// The name to announce: 1 to 64 bytes, without control characters.
    pub name: Option<String>,
    /// Whether the node is a member or an observer.
    pub role: Role,
    /// Peers to join through, besides those found by mDNS, DNS or the DHT.
    pub bootstrap: Vec<EndpointAddr>,
    /// Whether to join the gossip topic. Without it, the node finds no peers but still serves
    /// requests.
    pub gossip: bool,
    /// The mainline DHT in which to look up peers, if any.
    pub dht: Option<DhtBootstrap>,
    /// Whether to find peers on the local network by multicast DNS. A member also announces itself
    /// there.
    pub mdns: bool,
    /// DNS names to bootstrap from. `NAME:PORT` stands for its A and AAAA records. `NAME` stands
    /// for the peers in its TXT records, else its SRV records if it starts with `_`, else its A and
    /// AAAA records with port 4433.
    ///
    /// SRV queries go to the system's name servers. All others use the endpoint's resolver, which
    /// may fall back to public ones.
    pub bootstrap_dns: Vec<String>,
    /// The policy for which addresses to announce.
    pub announce_addrs: AnnounceAddrs,
    /// The limits and timers of the peer table.
    pub membership: MembershipConfig,
    /// The directory for state that survives a restart. Without one, nothing is saved.
    pub data_dir: Option<Arc<DataDir>>,
    /// The blob store. Without one, the node holds no blobs.
    #[cfg(feature = "blobs")]
    pub blobs: Option<BlobStore>,
}

impl NodeConfig {
    /// Returns the configuration of a member of `network` that uses gossip, but no data directory,
    /// blob store, DHT, mDNS or DNS.
    pub fn new(network: Network) -> Self {
        Self {
            name: None,
            role: Role::Member,
            bootstrap: Vec::new(),
            gossip: true,
            dht: None,
            mdns: false,
            bootstrap_dns: Vec::new(),
            announce_addrs: AnnounceAddrs::Auto,
            membership: MembershipConfig::new(&network),
            data_dir: None,
            #[cfg(feature = "blobs")]
            blobs: None,
            network,
        }
    }

    /// Like [`NodeConfig::new`], but for an [observer](Role::Observer).
    pub fn observer(network: Network) -> Self {
        Self { role: Role::Observer, ..Self::new(network) }
    }

    /// Validates the name, the limits, and that the required features are enabled.
    pub(crate) fn check(&self) -> Result<(), NodeError> {
        self.name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
        self.membership.check().map_err(NodeError::OutOfBounds)?;
        if self.dht.is_some() && cfg!(not(feature = "dht")) {
            return Err(NodeError::Lacks("dht"));
        }
        if self.mdns && cfg!(not(feature = "mdns")) {
            return Err(NodeError::Lacks("mdns"));
        }
        Ok(())
    }

    /// Returns the dial policy, which includes the networks of the bootstrap peers.
    pub(crate) fn address_policy(&self) -> AddressPolicy {
        address_policy(&self.network, &self.bootstrap)
    }
}

/// Returns the dial policy of a member of `network` that joins through `bootstrap`.
pub(crate) fn address_policy(network: &Network, bootstrap: &[EndpointAddr]) -> AddressPolicy {
    bootstrap.iter().fold(AddressPolicy::new(network), AddressPolicy::open)
}

pub(crate) fn check_failure_timeout(timeout: Duration) -> Result<FailureTimeout, NodeError> {
    FailureTimeout::new(timeout).ok_or(NodeError::OutOfBounds("failure_timeout"))
}

/// Checks that a node name is short enough and safe to print.
///
/// # Errors
///
/// Returns a one-line description of the fault.
pub fn check_name(name: &str) -> Result<(), String> {
    let max = id_proto::limits::MAX_NAME_LEN;
    match name {
        "" => Err("expected at least one character".to_owned()),
        long if long.len() > max => {
            Err(format!("expected at most {max} bytes, got {}", long.len()))
        }
        odd if odd.chars().any(char::is_control) => {
            Err("control characters are not allowed".to_owned())
        }
        _ => Ok(()),
    }
}

/// Parses a comma-separated list of at most [`MAX_DNS_NAMES`] `NAME[:PORT]`.
///
/// # Errors
///
/// Returns a one-line description of the fault.
pub fn parse_dns_names(list: &str) -> Result<Vec<String>, String> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    let names: Vec<_> = names.map(str::to_owned).collect();
    if let Some(wrong) =
        names.iter().find(|name| !is_dns_name(name) && name.parse::<HostPort>().is_err())
    {
        return Err(format!("invalid DNS name {wrong:?}: expected NAME or NAME:PORT"));
    }
    match names.len() {
        0 => Err("expected at least one name".to_owned()),
        1..=MAX_DNS_NAMES => Ok(names),
        n => Err(format!("expected at most {MAX_DNS_NAMES} names, got {n}")),
    }
}

/// Returns whether `name` consists of labels of letters, digits, `-` and `_`, with an optional
/// trailing dot.
fn is_dns_name(name: &str) -> bool {
    // Origin of the lengths: RFC 1035.
    let is_label = |label: &str| {
        let of_label = |c: u8| c.is_ascii_alphanumeric() || c == b'-' || c == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(of_label)
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    name.len() <= 253 && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_names_are_validated_and_capped() {
        let two = parse_dns_names("peers.example.org, _id.example.org.,").unwrap();
        assert_eq!(two, ["peers.example.org", "_id.example.org."]);
        assert_eq!(parse_dns_names("peers:4433").unwrap(), ["peers:4433"]);
        let long = format!("{}.org", "x".repeat(64));
        for wrong in ["", ",", "a b", "a..b", ".", "käse.org", "http://a.org", "a@b", &long] {
            assert!(parse_dns_names(wrong).is_err(), "{wrong:?}");
        }
        assert!(parse_dns_names(&["a"; MAX_DNS_NAMES + 1].join(",")).is_err());
    }

    #[test]
    fn empty_long_and_control_names_are_rejected() {
        assert!(check_name("käse-1").is_ok());
        for wrong in ["", "a\nb", "\u{1b}[31m", &"x".repeat(65)] {
            assert!(check_name(wrong).is_err(), "{wrong:?}");
        }
    }
}
