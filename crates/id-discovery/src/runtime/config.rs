//! What a node is told when it is spawned.

use std::sync::Arc;

use id_client::AddressPolicy;
use id_proto::{HostPort, Network, iroh_base::EndpointAddr};

use super::error::NodeError;
#[cfg(feature = "blobs")]
use crate::store::blobs::BlobStore;
use crate::{
    bootstrap::DhtBootstrap,
    core::{Role, membership::MembershipConfig},
    net::announce::AnnounceAddrs,
    store::data_dir::DataDir,
};

/// Most names that are asked for in the DNS. Origin: a guess; a network has one, or one per site.
pub const MAX_DNS_NAMES: usize = 8;

/// The configuration of a node.
#[derive(Debug)]
pub struct NodeConfig {
    /// The network to join.
    pub network: Network,
    /// What others shall call it; checked by [`check_name`].
    pub name: Option<String>,
    /// Whether it is a member or only watches.
    pub role: Role,
    /// Peers to join through. Others may be found besides.
    pub bootstrap: Vec<EndpointAddr>,
    /// Whether to join the gossip topic. Without it, a node knows nobody, but can be asked.
    pub gossip: bool,
    /// The mainline DHT in which to meet others by records; none if there is none.
    pub dht: Option<DhtBootstrap>,
    /// Whether to look for others on the local network by multicast DNS, and, as a member, to be
    /// found there.
    pub mdns: bool,
    /// DNS names that lead to peers; see [`parse_dns_names`]. `NAME:PORT` stands for its A and AAAA records. `NAME` stands for
    /// the peers in its TXT records, else its SRV records if it starts with `_`, else its A and AAAA records with port 4433.
    ///
    /// SRV queries go to the system's name servers. All others use the endpoint's resolver, which may fall back to public ones.
    pub bootstrap_dns: Vec<String>,
    /// Which of its addresses a node announces.
    pub announce_addrs: AnnounceAddrs,
    /// The knobs of the table and its schedule.
    pub membership: MembershipConfig,
    /// Where to keep what shall survive a restart; nowhere if there is none.
    pub data_dir: Option<Arc<DataDir>>,
    /// Where to keep blobs; a node without such a place holds none.
    #[cfg(feature = "blobs")]
    pub blobs: Option<BlobStore>,
}

impl NodeConfig {
    /// A member of `network` that keeps nothing on disk, holds no blobs, and uses gossip, but neither DHT nor DNS.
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

    /// One who watches `network` in silence: announces nothing, serves nothing.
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

    /// Which announced addresses may be dialled: peers may be where the configured ones are.
    pub(crate) fn address_policy(&self) -> AddressPolicy {
        address_policy(&self.network, &self.bootstrap)
    }
}

/// Which announced addresses may be dialled by a member of `network` that is to join through `bootstrap`.
pub(crate) fn address_policy(network: &Network, bootstrap: &[EndpointAddr]) -> AddressPolicy {
    bootstrap.iter().fold(AddressPolicy::new(network), AddressPolicy::open)
}

/// Checks a name that an operator gives: short enough, and harmless in a terminal.
///
/// # Errors
///
/// One line that says what is wrong.
pub fn check_name(name: &str) -> Result<(), String> {
    let max = id_proto::limits::MAX_NAME_LEN;
    match name {
        "" => Err("a name has at least one character".to_owned()),
        long if long.len() > max => Err(format!("{} bytes, a name has at most {max}", long.len())),
        odd if odd.chars().any(char::is_control) => {
            Err("a name has no control characters".to_owned())
        }
        _ => Ok(()),
    }
}

/// Reads a comma-separated list of `NAME[:PORT]`: at most [`MAX_DNS_NAMES`].
///
/// # Errors
///
/// One line that says what is wrong.
pub fn parse_dns_names(list: &str) -> Result<Vec<String>, String> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    let names: Vec<_> = names.map(str::to_owned).collect();
    if let Some(wrong) =
        names.iter().find(|name| !is_dns_name(name) && name.parse::<HostPort>().is_err())
    {
        return Err(format!("`{wrong}` is no name in the DNS"));
    }
    match names.len() {
        0 => Err("at least one name is expected".to_owned()),
        1..=MAX_DNS_NAMES => Ok(names),
        n => Err(format!("{n} names are too many: at most {MAX_DNS_NAMES}")),
    }
}

/// Whether a name can be asked for: labels of letters, digits, `-` and `_`, with a dot at the end or
/// without.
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
    fn dns_names_are_names_and_few() {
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
    fn names_are_short_and_harmless() {
        assert!(check_name("käse-1").is_ok());
        for wrong in ["", "a\nb", "\u{1b}[31m", &"x".repeat(65)] {
            assert!(check_name(wrong).is_err(), "{wrong:?}");
        }
    }
}
