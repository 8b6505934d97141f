//! The first part of every call to a target: find a node, and wait for its table.

use std::time::Duration;

use id_proto::{Network, PeerRef, iroh_base::EndpointAddr};
use iroh::Endpoint;

use super::{
    Target,
    fallback::Candidates,
    location::{Found, Location},
};
use crate::{AskError, Client, Hubs, names::Directory, start_node::StartNode, wait::Wait};

/// What a call needs of a node. Only a crawl always needs an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Its list or its status.
    List,
    /// Its events.
    Events,
    /// A crawl that starts at it.
    Crawl,
}

impl Target {
    /// Returns a target with this node, and no other to fall back to.
    #[doc(hidden)]
    pub fn of_node(node: EndpointAddr, network: Network) -> Self {
        Self::new(Location::Peer(PeerRef::Addr(node)), Some(network)).managed()
    }

    /// Leaves the hubs to the owner of the endpoint, and falls back to no other node.
    #[doc(hidden)]
    pub fn managed(self) -> Self {
        Self { is_managed: true, ..self }
    }

    /// Adds a secret that this machine's node accepts by its settings, and so has not saved.
    #[doc(hidden)]
    pub fn accepting(self, accepted: Option<Network>) -> Self {
        Self { accepted, ..self }
    }

    /// Returns the first node that responds, once its table has filled or `wait` has ended. If none
    /// responds, the result has a failed verdict.
    ///
    /// `bind` returns the endpoint for a network. It is not called if the node's socket suffices.
    #[doc(hidden)]
    pub async fn start<E: From<AskError>, F: Future<Output = Result<Endpoint, E>>>(
        &self,
        need: Need,
        wait: &mut Wait,
        bind: impl Fn(Network) -> F,
    ) -> Result<StartNode, E> {
        Ok(self.start_among(need, wait, &bind).await?.0)
    }

    /// Indexes the peers of this machine's node, even if its table is still filling.
    #[doc(hidden)]
    pub async fn directory<E: From<AskError>, F: Future<Output = Result<Endpoint, E>>>(
        &self,
        timeout: Duration,
        bind: impl Fn(Network) -> F,
    ) -> Result<Directory, E> {
        let mut candidates = self.candidates(Need::List, &bind).await?;
        let node = candidates.first_responding(timeout).await;
        let (list, paths) = tokio::join!(node.list(), node.connection()?.peer_paths());
        let (list, addr) = (list?, &candidates.seeds[0]);
        let mut directory = Directory::of_node(node.network(), addr, &list.peers, &list.gone);
        directory.add_paths(&paths.unwrap_or_default());
        Ok(directory)
    }

    /// Like [`Self::start`], and also returns the nodes that remain.
    pub(super) async fn start_among<E: From<AskError>, F: Future<Output = Result<Endpoint, E>>>(
        &self,
        need: Need,
        wait: &mut Wait,
        bind: &impl Fn(Network) -> F,
    ) -> Result<(StartNode, Candidates), E> {
        loop {
            let mut candidates = self.candidates(need, bind).await?;
            let node = self.next_node(&mut candidates, wait).await;
            if !wait.retries(&node.verdict(), node.saved_secret).await {
                return Ok((node, candidates));
            }
        }
    }

    /// Returns the next candidate that responds, once its table has filled or `wait` has ended.
    pub(super) async fn next_node(
        &self,
        candidates: &mut Candidates,
        wait: &mut Wait,
    ) -> StartNode {
        let mut node = candidates.first_responding(wait.request_timeout).await;
        let network = &candidates.network;
        node.is_local = self.location.is_local();
        node.saved_secret = (self.network.is_none() && network.is_private()).then(|| network.tag());
        wait.until_filled(&mut node).await;
        node
    }

    /// Locates the nodes to query, and lets the endpoint use their hubs.
    pub(super) async fn candidates<E: From<AskError>, F: Future<Output = Result<Endpoint, E>>>(
        &self,
        need: Need,
        bind: &impl Fn(Network) -> F,
    ) -> Result<Candidates, E> {
        let secrets = (self.network.as_ref(), self.accepted.as_ref());
        let Found { network, nodes, client } = self.location.find(secrets, need).await?;
        if let Some(client) = client {
            return Ok(Candidates::new(client, (network, None), Ok(nodes), Vec::new()));
        }
        let endpoint = bind(network.clone()).await?;
        let named = self.location.look_up(&endpoint, &network, nodes).await;
        let (hubs, fallbacks) = if self.is_managed {
            (Hubs::of(&endpoint), Vec::new())
        } else {
            (self.use_hubs(&endpoint, &network), self.fallbacks(&network))
        };
        Ok(Candidates::new(Client::new(endpoint), (network, hubs), named, fallbacks))
    }

    fn use_hubs(&self, endpoint: &Endpoint, network: &Network) -> Option<Hubs> {
        let of_endpoint = Hubs::of(endpoint).filter(|_| network.is_private())?;
        let kept = &mut self.memory().hubs;
        let known = [Some(&self.hubs), kept.as_ref()];
        let known = known.into_iter().flatten().find(|it| it.is_same_preset(&of_endpoint)).cloned();
        let hubs = known.unwrap_or_else(|| kept.insert(of_endpoint.for_network()).clone());
        hubs.set(network, self.location.hubs().chain(hubs.own()));
        Hubs::log_in(endpoint);
        Some(hubs)
    }

    fn fallbacks(&self, network: &Network) -> Vec<EndpointAddr> {
        if !network.is_private() {
            return Vec::new();
        }
        let hubs = self.location.hubs().map(|it| EndpointAddr::new(it.id).with_ip_addr(it.addr));
        hubs.chain(self.memory().fallbacks.clone()).collect()
    }
}
