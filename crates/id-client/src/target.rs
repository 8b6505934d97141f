//! The short path from a ticket or an id to a list of peers.

use std::str::FromStr;

use futures::TryStreamExt;
use id_proto::{
    Invitation, Network, PeerRef, SignedAnnouncement,
    hub::{self, Hub},
    iroh_base::{EndpointAddr, TransportAddr},
};
use iroh::{
    Endpoint, RelayMap, RelayMode,
    endpoint::{
        Builder, PortmapperConfig,
        presets::{self, Preset},
    },
};

use crate::{
    Hubs,
    client::Client,
    crawl::{CrawlReport, Crawler, Limits},
    error::{AskError, FailKind},
    quic::{compatible_crypto_provider, crypto_provider},
};

/// A node to query and its network, parsed from a node id, `id@ip:port` or a ticket.
///
/// The network is that of a ticket with a secret, or else the public one.
///
/// `&Target` is a preset for [`Endpoint::bind`]. In a network without a secret, it selects the relays
/// and address lookup of n0, as a default node does. In a private network, and for a node on loopback,
/// it selects only the relays in the ticket, or else the network's [`Hubs`]. Relays may have certificates from the system's roots.
#[derive(Debug, Clone)]
pub struct Target {
    node: PeerRef,
    network: Network,
    hubs: Hubs,
}

/// An error parsing a [`Target`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct ParseTargetError(String);

impl FromStr for Target {
    type Err = ParseTargetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let node = text.parse::<PeerRef>().map_err(|it| ParseTargetError(it.to_string()))?;
        let network = Invitation::choose(None, None, [&node]).network();
        Ok(Self::new(node, network.map_err(|it| ParseTargetError(it.to_string()))?))
    }
}

impl Target {
    fn new(node: PeerRef, network: Network) -> Self {
        let hubs = Hubs::default();
        hubs.set(&network, node.addrs().iter().flat_map(Hub::all_in));
        Self { node, network, hubs }
    }

    /// Sets the network: [`Network::open`] for a node with `--topic`, or [`Network::derive`] if it
    /// also has a secret.
    pub fn with_network(self, network: Network) -> Self {
        Self::new(self.node, network)
    }

    /// Returns the verified announcements of the node and its peers.
    ///
    /// # Errors
    ///
    /// Fails if none of the ticket's nodes responds, or if they are in another network.
    pub async fn peers(&self, endpoint: &Endpoint) -> Result<Vec<SignedAnnouncement>, AskError> {
        self.check()?;
        let client = Client::new(endpoint.clone()).with_network(self.network.clone());
        let mut result = Ok(Vec::new());
        for node in self.node.addrs() {
            result =
                client.list_peers(node.clone()).map_ok(|it| it.announcement).try_collect().await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Crawls the network from the node. [`Crawler`] has more options, and reports progress.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::peers`]. The failures of other peers are in the report.
    pub async fn crawl(
        &self,
        endpoint: &Endpoint,
        limits: Limits,
    ) -> Result<CrawlReport, AskError> {
        self.check()?;
        let (crawler, seeds) = (Crawler::builder(endpoint.clone()), self.node.addrs().to_vec());
        if let Some(hubs) = Hubs::of(endpoint) {
            hubs.discover(endpoint, &seeds, &limits).await;
        }
        let crawler = crawler.network(self.network.clone());
        let report = crawler.seeds(seeds).limits(limits).start().run().await;
        report.failure().map_or(Ok(report), Err)
    }

    /// Returns the nodes without their hubs, which admit only an endpoint of this preset.
    fn addrs(&self) -> Vec<EndpointAddr> {
        self.node.addrs().iter().cloned().map(hub::without_hubs).collect()
    }

    fn check(&self) -> Result<(), AskError> {
        let PeerRef::Ticket(ticket) = &self.node else { return Ok(()) };
        if ticket.peers.is_empty() {
            return Err(AskError::new(FailKind::NoAddress, "the ticket names no peer"));
        }
        // The ticket of a private network may predate its secret.
        if !self.network.is_private() && ticket.network_tag != self.network.tag() {
            let why = "the ticket is for another network: name it with `Target::with_network`, \
                       or use `id-cli ticket --with-secret`";
            return Err(AskError::new(FailKind::NotMember, why));
        }
        Ok(())
    }

    fn may_use_n0(&self) -> bool {
        let is_loopback =
            |addr: &TransportAddr| matches!(addr, TransportAddr::Ip(it) if it.ip().is_loopback());
        let is_local =
            self.addrs().iter().all(|it| !it.is_empty() && it.addrs.iter().all(is_loopback));
        !is_local && !self.network.is_private() && self.check().is_ok()
    }
}

impl Preset for &Target {
    fn apply(self, builder: Builder) -> Builder {
        let relays: RelayMap =
            self.addrs().iter().flat_map(|it| it.relay_urls().cloned()).collect();
        let builder = builder.portmapper_config(PortmapperConfig::Disabled);
        let builder = match self.may_use_n0() {
            true => presets::N0.apply(builder),
            false if relays.is_empty() && self.network.is_private() => {
                return self.hubs.apply(builder);
            }
            false if relays.is_empty() => {
                return builder.relay_mode(RelayMode::Disabled).crypto_provider(crypto_provider());
            }
            false => builder.relay_mode(RelayMode::Custom(relays)),
        };
        #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
        let builder = builder.ca_tls_config(
            iroh::tls::CaTlsConfig::embedded()
                .with_extra_roots(rustls_native_certs::load_native_certs().certs),
        );
        builder.crypto_provider(compatible_crypto_provider())
    }
}

#[cfg(test)]
mod tests {
    use id_proto::Ticket;

    use super::*;

    #[test]
    fn only_an_open_network_elsewhere_uses_a_third_party() {
        let id = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let ticket = |network: &Network, invitation| {
            Ticket { network_tag: network.tag(), peers: vec![id.into()], invitation }.to_string()
        };
        let office = Network::derive("office", "a secret").unwrap();
        for (text, expected) in [
            (id.to_string(), true),
            (ticket(&Network::public(), None), true),
            (format!("{id}@127.0.0.1:1"), false),
            (ticket(&office, None), false),
            (ticket(&office, Some(office.invitation())), false),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!(target.may_use_n0(), expected, "{text}");
            assert!(!format!("{target:?}").contains("a secret"));
        }
    }
}
