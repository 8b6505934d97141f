//! The configuration of a node, and its changes while the node runs.

use std::{mem::replace, sync::Arc, time::Duration};

use id_client::AddressPolicy;
use id_core::{FailureTimeout, Role, membership::MembershipConfig, overlay::Input};
use id_proto::{
    HostPort, Network, Seed, Tags,
    iroh_base::{EndpointAddr, RelayUrl},
    limits::{DEFAULT_FAILURE_TIMEOUT, DEFAULT_REMEMBER_GONE},
};

use super::{error::NodeError, node::Node};
#[cfg(feature = "blobs")]
use crate::store::blobs::BlobStore;
use crate::{
    bootstrap::DhtBootstrap,
    net::{AnnounceAddrs, HostConfig, hosts::MAX_SEEDS},
    store::data_dir::DataDir,
};

/// Maximum number of DNS bootstrap names. Origin: a guess; a network has one, or one per site.
pub const MAX_DNS_NAMES: usize = 8;

/// The configuration of a node. Start from [`NodeConfig::new`], because later releases add fields.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The network to join.
    pub network: Network,
    /// The name to announce: 1 to 64 bytes, without control characters.
    pub name: Option<String>,
    /// The tags to announce.
    pub tags: Tags,
    /// Whether the node is a member or an observer.
    pub role: Role,
    /// Peers to join through, besides those found by mDNS, DNS or the DHT.
    pub bootstrap: Vec<EndpointAddr>,
    /// Up to 64 further peers, named by their host. See [`Builder::seeds`](crate::Builder::seeds).
    pub seeds: Vec<Seed>,
    /// The port of seeds and of A or AAAA records that have none, if it is not 4433.
    pub default_port: Option<u16>,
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
    /// Whether the endpoint uses the system's name servers, as with the preset
    /// [`Relay`](crate::Relay). SRV records are then looked up for every name in `bootstrap_dns`.
    pub uses_system_dns: bool,
    /// The policy for which addresses to announce.
    pub announce_addrs: AnnounceAddrs,
    /// Whether to dial announced private addresses by the default route even if its source address
    /// is public. Hosting providers take that for a scan. Once set, it applies to the whole process.
    pub dial_private: bool,
    /// External addresses of this node. See [`Builder::advertise`](crate::Builder::advertise).
    pub advertise: Vec<HostPort>,
    /// The relays that the endpoint was configured with, which iroh does not expose.
    ///
    /// Unresponsive peers are dialled at all of them, and the endpoint switches within seconds when
    /// its home relay fails.
    pub relays: Vec<RelayUrl>,
    /// About how long a node may be unresponsive before it is reported lost. See
    /// [`Builder::failure_timeout`](crate::Builder::failure_timeout).
    pub failure_timeout: Duration,
    /// How long [`Discovery::gone`](crate::Discovery::gone) lists a peer.
    pub remember_gone: Duration,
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
            tags: Tags::default(),
            role: Role::Member,
            bootstrap: Vec::new(),
            seeds: Vec::new(),
            default_port: None,
            gossip: true,
            dht: None,
            mdns: false,
            bootstrap_dns: Vec::new(),
            uses_system_dns: false,
            announce_addrs: AnnounceAddrs::default(),
            dial_private: false,
            advertise: Vec::new(),
            relays: Vec::new(),
            failure_timeout: DEFAULT_FAILURE_TIMEOUT,
            remember_gone: DEFAULT_REMEMBER_GONE,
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
        check_failure_timeout(self.failure_timeout)?;
        self.name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
        self.membership.check().map_err(NodeError::OutOfBounds)?;
        if self.dht.is_some() && cfg!(not(feature = "dht")) {
            return Err(NodeError::Lacks("dht"));
        }
        if self.mdns && cfg!(not(feature = "mdns")) {
            return Err(NodeError::Lacks("mdns"));
        }
        if self.seeds.len() > MAX_SEEDS {
            return Err(NodeError::OutOfBounds("seeds"));
        }
        Ok(())
    }

    /// Returns what the lookup of hosts needs.
    #[doc(hidden)]
    pub fn hosts(&self) -> HostConfig {
        let Self { default_port, uses_system_dns, .. } = *self;
        HostConfig { seeds: self.seeds.clone(), default_port, uses_system_dns }
    }

    /// Returns the dial policy, which includes the networks of the bootstrap peers.
    pub(crate) fn address_policy(&self) -> AddressPolicy {
        address_policy(&self.network, &self.bootstrap)
    }
}

/// The configuration of a running node.
#[derive(Debug)]
pub(crate) struct Running {
    config: NodeConfig,
    /// Whether the last change was cancelled, so that the node may have only a part of `config`.
    is_interrupted: bool,
}

impl Running {
    /// Completes the start of `node` with `config`. It has started with the fields that its first
    /// announcement and its first dials need, and with the defaults of the others.
    pub(crate) async fn start(node: &Node, config: NodeConfig) -> Result<Self, NodeError> {
        let NodeConfig { name, tags, bootstrap, seeds, membership, network, .. } = config.clone();
        let started =
            NodeConfig { name, tags, bootstrap, seeds, membership, ..NodeConfig::new(network) };
        let mut running = Self { config: started, is_interrupted: false };
        running.change(node, |it| *it = config).await?;
        Ok(running)
    }

    /// Validates a change, and passes on to `node` each field that differs and can change.
    pub(crate) async fn change(
        &mut self,
        node: &Node,
        change: impl FnOnce(&mut NodeConfig),
    ) -> Result<(), NodeError> {
        let mut new = self.config.clone();
        change(&mut new);
        new.check()?;
        let failure_timeout = check_failure_timeout(new.failure_timeout)?;
        let old = replace(&mut self.config, new);
        let (new, all) = (&self.config, replace(&mut self.is_interrupted, true));
        if all || new.membership.access != old.membership.access {
            node.node().perform(Input::AccessChanged(new.membership.access.clone().into())).await;
        }
        if all || new.name != old.name {
            node.node().set_name(new.name.clone()).await;
        }
        if all || new.tags != old.tags {
            node.node().send(Input::Tags(new.tags.clone())).await;
        }
        if all || new.remember_gone != old.remember_gone {
            node.node().send(Input::RememberGone(new.remember_gone)).await;
        }
        if all || new.relays != old.relays {
            node.node().set_relays(new.relays.clone()).await;
        }
        if all || new.failure_timeout != old.failure_timeout {
            node.node().send(Input::FailureTimeout(failure_timeout)).await;
        }
        if all || new.seeds != old.seeds {
            node.set_seeds(new.seeds.clone());
        }
        if all || new.bootstrap != old.bootstrap {
            node.node().set_bootstrap(new.bootstrap.clone()).await;
        }
        self.is_interrupted = false;
        Ok(())
    }
}

/// Returns the dial policy of a member of `network` that joins through `bootstrap`.
pub(crate) fn address_policy(network: &Network, bootstrap: &[EndpointAddr]) -> AddressPolicy {
    bootstrap.iter().fold(AddressPolicy::new(network), AddressPolicy::open)
}

fn check_failure_timeout(timeout: Duration) -> Result<FailureTimeout, NodeError> {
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
