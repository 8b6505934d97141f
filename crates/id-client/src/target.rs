//! The short path from a ticket or an id to a list of peers.

use std::{str::FromStr, time::Duration};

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
    Hubs, StartNode, StopReason, Verdict,
    client::Client,
    clock::Instant,
    crawl::{CrawlReport, Crawler, Limits},
    error::{AskError, FailKind},
    quic::{compatible_crypto_provider, crypto_provider},
};

/// How long a listing waits for a table that is filling. Origin: a node searches for 15 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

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

/// The result of [`Target::list`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PeerList {
    /// The verified announcements of the node and its peers.
    pub peers: Vec<SignedAnnouncement>,
    /// Whether they are all, or why not.
    pub verdict: Verdict,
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

    /// Returns the verified announcements of the node and all its peers.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::list`], and with [`FailKind::Incomplete`] if the list may lack peers, as
    /// that of an isolated or revoked node does.
    pub async fn peers(&self, endpoint: &Endpoint) -> Result<Vec<SignedAnnouncement>, AskError> {
        let PeerList { peers, verdict } = self.list(endpoint).await?;
        match verdict {
            Verdict::Complete => Ok(peers),
            Verdict::Truncated(error) => Err(error),
            verdict => Err(AskError::new(FailKind::Incomplete, verdict)),
        }
    }

    /// Returns the first complete list among those of the ticket's nodes, or else the first partial
    /// one. Waits for up to 20 s while a node's table is filling.
    ///
    /// # Errors
    ///
    /// Fails if none of the ticket's nodes responds, or if they are in another network. Fails with
    /// [`FailKind::Busy`] if an endpoint keeps listing more than once a second.
    pub async fn list(&self, endpoint: &Endpoint) -> Result<PeerList, AskError> {
        self.check()?;
        let (client, started) = (self.client(endpoint), Instant::now());
        let mut result = Err(AskError::new(FailKind::NoAddress, "the ticket names no peer"));
        for addr in self.node.addrs() {
            let mut node = StartNode::query(&client, addr.clone()).await;
            node.await_table(JOIN_TIMEOUT.saturating_sub(started.elapsed())).await;
            result = match node.list().await {
                (peers, verdict @ Verdict::Complete) => return Ok(PeerList { peers, verdict }),
                (_, Verdict::Failed(error)) => result.or(Err(error)),
                (peers, verdict) => result.or(Ok(PeerList { peers, verdict })),
            };
        }
        result
    }

    /// Crawls the network from the node. [`Crawler`] has more options, and reports progress.
    ///
    /// Waits for up to half of the timeout while the node's table is filling. If its list may lack
    /// peers, the report is not [complete](CrawlReport::is_complete).
    ///
    /// # Errors
    ///
    /// Fails like [`Self::list`]. The failures of other peers are in the report.
    pub async fn crawl(
        &self,
        endpoint: &Endpoint,
        limits: Limits,
    ) -> Result<CrawlReport, AskError> {
        self.check()?;
        let (seeds, started) = (self.node.addrs(), Instant::now());
        let client = self.client(endpoint);
        let mut first = StartNode::query_briefly(&client, seeds[0].clone(), limits.timeout).await;
        first.await_table((limits.timeout / 2).min(JOIN_TIMEOUT)).await;
        let waited = started.elapsed();
        if let Some(hubs) = Hubs::of(endpoint) {
            hubs.discover(endpoint, seeds, &limits).await;
        }
        let rest = Limits { timeout: limits.timeout.saturating_sub(waited), ..limits.clone() };
        let crawler = Crawler::builder(endpoint.clone()).network(self.network.clone());
        let mut report = crawler.seeds(seeds.to_vec()).limits(rest).start().run().await;
        (report.limits, report.duration) = (limits, report.duration + waited);
        match Verdict::of_crawl(&report, &client, seeds, Some(&first)).await {
            Verdict::Complete => {}
            Verdict::Doubtful(_) => _ = report.stopped_by.get_or_insert(StopReason::Incomplete),
            Verdict::Truncated(_) | Verdict::Failed(_) => {
                report.failure().map_or(Ok(()), Err)?;
                report.stopped_by.get_or_insert(StopReason::Incomplete);
            }
        }
        Ok(report)
    }

    fn client(&self, endpoint: &Endpoint) -> Client {
        Client::new(endpoint.clone()).with_network(self.network.clone())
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
