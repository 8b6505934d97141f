//! Where a target's node is, and how each call finds it.

use id_proto::{
    Network, PeerRef,
    hub::Hub,
    iroh_base::{EndpointAddr, SecretKey, TransportAddr},
};
use iroh::Endpoint;

use super::start::Need;
use crate::{AskError, Client, FailKind};

/// How a call reaches its nodes.
pub(super) struct Found {
    pub(super) network: Network,
    /// The nodes, unless a host has yet to be looked up.
    pub(super) nodes: Vec<EndpointAddr>,
    /// A client that needs no endpoint, because it has the socket of this machine's node.
    pub(super) client: Option<Client>,
}

#[derive(Debug, Clone)]
pub(super) enum Location {
    Peer(PeerRef),
    /// A name or address, which is resolved for each call.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    Host(id_proto::Seed),
    /// This machine's node, in this data directory or in the usual ones.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    Local(Option<std::path::PathBuf>),
}

impl Location {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        #[cfg(all(target_family = "wasm", target_os = "unknown"))]
        let peer = text.parse().map(Self::Peer);
        #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
        let peer = text.parse().map(|address| match address {
            crate::hosts::NodeAddress::Peer(peer) => Self::Peer(peer),
            crate::hosts::NodeAddress::Host(seed) => Self::Host(seed),
        });
        peer.map_err(|error: id_proto::ParsePeerError| error.to_string())
    }

    pub(super) fn peer(&self) -> Option<&PeerRef> {
        match self {
            Self::Peer(peer) => Some(peer),
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            _ => None,
        }
    }

    /// Returns the hubs that a ticket names.
    pub(super) fn hubs(&self) -> impl Iterator<Item = Hub> {
        self.peer().into_iter().flat_map(PeerRef::addrs).flat_map(Hub::all_in)
    }

    pub(super) fn is_local(&self) -> bool {
        match self {
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Local(_) => true,
            _ => false,
        }
    }

    /// Returns whether the node is local, or has only loopback addresses.
    pub(super) fn is_on_this_machine(&self) -> bool {
        let is_loopback =
            |addr: &TransportAddr| matches!(addr, TransportAddr::Ip(it) if it.ip().is_loopback());
        match self {
            Self::Peer(peer) => peer
                .addrs()
                .iter()
                .cloned()
                .map(id_proto::hub::without_hubs)
                .all(|it| !it.is_empty() && it.addrs.iter().all(is_loopback)),
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Host(seed) => {
                seed.host.ip().map_or(seed.host.host() == "localhost", |ip| ip.is_loopback())
            }
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Local(_) => true,
        }
    }

    /// Returns the key with which local programs pass the allow list of this machine's node.
    /// Returns `None` for other locations.
    pub(super) fn key(&self) -> Option<SecretKey> {
        match self {
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Local(dir) => crate::local::LocalNode::find(dir.as_deref()).ok()?.key(),
            _ => None,
        }
    }

    /// Fails if a ticket names no peer, or another network.
    pub(super) fn check(&self, network: &Network) -> Result<(), AskError> {
        let Some(PeerRef::Ticket(ticket)) = self.peer() else { return Ok(()) };
        if ticket.peers.is_empty() {
            return Err(AskError::new(FailKind::NoAddress, "the ticket names no peer"));
        }
        // Only an open network's tag is compared: a private network's ticket may be older than its
        // current secret.
        if !network.is_private() && ticket.network_tag != network.tag() {
            let why = "the ticket is for another network: name it with `Target::with_network`, \
                       or use `id-cli ticket --with-secret`";
            return Err(AskError::new(FailKind::NotMember, why));
        }
        Ok(())
    }

    /// Finds the network and the nodes. `network` is `None` only for this machine's node, whose
    /// network is then read from its files. `accepted` is a further secret of that node.
    #[cfg_attr(all(target_family = "wasm", target_os = "unknown"), expect(unused_variables))]
    pub(super) async fn find(
        &self,
        (network, accepted): (Option<&Network>, Option<&Network>),
        need: Need,
    ) -> Result<Found, AskError> {
        let given = network.cloned().unwrap_or_else(Network::public);
        self.check(&given)?;
        let nodes = match self {
            Self::Peer(peer) => peer.addrs().to_vec(),
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Host(_) => Vec::new(),
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Local(dir) => {
                return native::local(dir.clone(), network.cloned(), accepted, need).await;
            }
        };
        Ok(Found { network: given, nodes, client: None })
    }

    /// Returns `nodes`, or the node at the location's host.
    #[cfg_attr(all(target_family = "wasm", target_os = "unknown"), expect(unused_variables))]
    pub(super) async fn look_up(
        &self,
        endpoint: &Endpoint,
        network: &Network,
        nodes: Vec<EndpointAddr>,
    ) -> Result<Vec<EndpointAddr>, AskError> {
        match self {
            #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
            Self::Host(seed) => Ok(vec![native::host(endpoint, network, seed).await?]),
            _ => Ok(nodes),
        }
    }
}

#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
mod native {
    use std::path::{Path, PathBuf};

    use id_proto::Seed;
    use tokio::task::spawn_blocking;

    use super::{AskError, Endpoint, EndpointAddr, FailKind, Found, Need, Network};
    use crate::{
        Client,
        hosts::{ProbeError, resolve_seed},
        local::{LocalNode, last_network, other_host},
    };

    pub(super) async fn host(
        endpoint: &Endpoint,
        network: &Network,
        seed: &Seed,
    ) -> Result<EndpointAddr, AskError> {
        let prove = |network: &Network, id, addr| {
            let client = Client::new(endpoint.clone()).with_network(network.clone());
            let proof = client.authenticate(EndpointAddr::new(id).with_ip_addr(addr));
            async move { proof.await.map_err(|it| ProbeError::of_authentication(id, it.kind)) }
        };
        let node = resolve_seed(endpoint, network, seed, prove).await;
        node.map_err(|error| AskError::new(error.kind, format!("{}: {}", seed.host, error.message)))
    }

    /// Finds this machine's node, and the socket that serves this user's `need`.
    pub(super) async fn local(
        dir: Option<PathBuf>,
        network: Option<Network>,
        accepted: Option<&Network>,
        need: Need,
    ) -> Result<Found, AskError> {
        let read = spawn_blocking(move || read_files(dir.as_deref(), network)).await;
        let (node, network) = read.map_err(|error| AskError::new(FailKind::Internal, error))??;
        let nodes = node.addr().into_iter().collect();
        let has_guests = node.runtime.as_ref().is_some_and(|it| it.http.is_some());
        let mut network = match network {
            Ok(network) => network,
            Err(error) if need == Need::Crawl || !has_guests => return Err(error),
            Err(_) => {
                let client = node.guest_client().await?;
                return Ok(Found {
                    network: client.network().clone(),
                    nodes,
                    client: Some(client),
                });
            }
        };
        if let Some(accepted) = accepted.filter(|it| !network.tags().contains(&it.tag())) {
            network = network.accepting(accepted.clone());
        }
        let mut client = match need {
            Need::Crawl => None,
            Need::List | Need::Events => node.client(network.clone()).await,
        };
        // An allow list may refuse a dial by another user, to whom HTTP shows the same events.
        if client.is_none() && need == Need::Events && !network.is_private() {
            client = node.guest_client().await.ok();
        }
        Ok(Found { network, nodes, client })
    }

    /// Returns the running node, and its network if this user may read that. Blocks.
    fn read_files(
        dir: Option<&Path>,
        network: Option<Network>,
    ) -> Result<(LocalNode, Result<Network, AskError>), AskError> {
        let node =
            LocalNode::find(dir).map_err(|error| AskError::new(FailKind::NoAddress, error))?;
        let (Some(dir), true) = (&node.data_dir, node.runs()) else {
            let place = node.data_dir.iter().map(|it| format!(" (looked into {})", it.display()));
            let mut why = format!("no node runs on this machine{}", place.collect::<String>());
            if let Some(host) = node.data_dir.as_deref().and_then(other_host) {
                why += &format!("; that directory's node runs on {host}");
            }
            return Err(AskError::new(FailKind::NoAddress, why));
        };
        let saved = || {
            let saved = last_network(dir).map_err(|error| error.to_string());
            let saved = saved.and_then(|it| it.ok_or_else(|| "it has saved none".to_owned()));
            saved.and_then(|it| it.network().map_err(|it| it.to_string())).map_err(|why| {
                let why = format!(
                    "cannot read the secret of this machine's node ({why}): run this program as \
                     the node's user, or give it a ticket"
                );
                AskError::new(FailKind::NotMember, why)
            })
        };
        let network = network.or_else(|| node.open_network()).map_or_else(saved, Ok);
        let network = network.map(|it| node.with_saved_secrets(it));
        Ok((node, network))
    }
}
