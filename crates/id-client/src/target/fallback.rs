//! The order in which a target tries its own nodes, and then the other members that it knows as
//! fallbacks.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::{Network, SignedAnnouncement, hub, iroh_base::EndpointAddr};

use crate::{
    AddressPolicy, AskError, Client, FailKind, Hubs, Verdict, clock::sleep, default_route,
    start_node::StartNode,
};

/// Delay of the second dial. Origin: it covers a handshake through a relay, so that the first node
/// usually responds first.
const HEAD_START: Duration = Duration::from_secs(1);
/// Delay between further dials. Origin: Happy Eyeballs (RFC 8305) recommends this delay.
const STAGGER: Duration = Duration::from_millis(250);
/// Maximum number of members to fall back to. Origin: a guess. With this many, a total outage takes
/// 3 s longer to report.
const MAX_FALLBACKS: usize = 8;

/// The nodes that one call has yet to try.
pub(super) struct Candidates {
    pub(super) client: Client,
    pub(super) network: Network,
    /// The network's hubs, if the endpoint can use them.
    pub(super) hubs: Option<Hubs>,
    /// The nodes that the target names, after the node that has responded last.
    pub(super) seeds: Vec<EndpointAddr>,
    /// The seeds that have not responded yet.
    named: Vec<EndpointAddr>,
    fallbacks: Vec<EndpointAddr>,
    /// The error from resolving the target's host name or address to a node, if that failed.
    failure: Option<AskError>,
}

impl Candidates {
    pub(super) fn new(
        client: Client,
        (network, hubs): (Network, Option<Hubs>),
        named: Result<Vec<EndpointAddr>, AskError>,
        others: Vec<EndpointAddr>,
    ) -> Self {
        let (failure, named) = (named.as_ref().err().cloned(), named.unwrap_or_default());
        let mut fallbacks: Vec<EndpointAddr> = Vec::new();
        for addr in others.into_iter().filter(|_| !failure.as_ref().is_some_and(is_refusal)) {
            if named.iter().chain(&fallbacks).all(|it| it.id != addr.id) {
                fallbacks.push(addr);
            }
        }
        fallbacks.truncate(MAX_FALLBACKS);
        let (client, seeds) = (client.with_network(network.clone()), named.clone());
        Self { client, network, hubs, seeds, named, fallbacks, failure }
    }

    /// Returns whether a node has yet to be tried.
    pub(super) fn has_more(&self) -> bool {
        !self.named.is_empty() || !self.fallbacks.is_empty()
    }

    pub(super) fn is_refused_by_hubs(&self) -> bool {
        let hubs = self.hubs.as_ref().zip(self.client.endpoint());
        hubs.is_some_and(|(hubs, endpoint)| hubs.have_refused(endpoint))
    }

    /// Dials the candidates at staggered times, without waiting for earlier dials to fail, and
    /// returns the first that responds.
    ///
    /// Once a node or a hub has refused the client, fallbacks are no longer accepted. The client's
    /// secret may be outdated, and a revoked machine, which keeps the old secret, would still
    /// respond.
    ///
    /// The named nodes get `timeout` for each request.
    pub(super) async fn first_responding(&mut self, timeout: Duration) -> StartNode {
        let mut node = match self.race(timeout).await {
            Ok((addr, node)) => {
                self.seeds.retain(|it| it.id != addr.id);
                self.seeds.insert(0, addr);
                node
            }
            Err(error) => StartNode::failed(&self.client, error),
        };
        node.hubs.clone_from(&self.hubs);
        node
    }

    async fn race(&mut self, timeout: Duration) -> Result<(EndpointAddr, StartNode), AskError> {
        let (n_named, mut queries) = (self.named.len(), FuturesUnordered::new());
        for (rank, addr) in self.named.iter().chain(&self.fallbacks).cloned().enumerate() {
            let client = self.client.clone();
            let client = if rank < n_named { client.with_timeout(timeout) } else { client };
            queries.push(async move {
                if rank > 0 {
                    sleep(HEAD_START + STAGGER * (rank as u32 - 1)).await;
                }
                (rank, StartNode::query(&client, addr).await)
            });
        }
        let (mut errors, mut n_awaited, mut is_refused) = (Vec::new(), n_named, false);
        errors.extend(self.failure.take().map(|error| (0, error)));
        while let Some((rank, node)) = queries.next().await {
            is_refused |= self.is_refused_by_hubs();
            match node.verdict() {
                Verdict::Failed(error) => {
                    n_awaited -= usize::from(rank < n_named);
                    is_refused |= is_refusal(&error);
                    errors.push((rank, error));
                }
                _ if rank < n_named => {
                    self.fallbacks.clear();
                    return Ok((self.named.remove(rank), node));
                }
                _ if is_refused => {}
                _ => {
                    self.named.clear();
                    return Ok((self.fallbacks.remove(rank - n_named), node));
                }
            }
            if is_refused && n_awaited == 0 {
                break;
            }
        }
        let first = errors.into_iter().min_by_key(|(rank, error)| (!is_refusal(error), *rank));
        Err(first.map_or_else(|| AskError::new(FailKind::NoAddress, "no node is left"), |it| it.1))
    }
}

fn is_refusal(error: &AskError) -> bool {
    matches!(error.kind, FailKind::NotMember | FailKind::Refused)
}

/// Returns the members to fall back to. Hubs come first, since they can be reached from anywhere.
pub(super) fn select_fallbacks<'a>(
    peers: impl IntoIterator<Item = &'a SignedAnnouncement>,
    Candidates { client, network, hubs, seeds, .. }: &Candidates,
) -> Vec<EndpointAddr> {
    let Some(endpoint) = client.endpoint() else { return Vec::new() };
    let policy = AddressPolicy::of_crawl(network, &endpoint.addr(), seeds);
    let policy = hubs.iter().fold(policy, |policy, hubs| policy.through(&hubs.list()));
    let mut peers: Vec<_> = peers.into_iter().collect();
    peers.sort_by_cached_key(|it| it.tag(hub::TAG).is_none());
    // Take one more than the limit, because one of them may be the target's own node.
    let addrs = peers.iter().take(MAX_FALLBACKS + 1).map(|it| policy.select(it.endpoint_addr()));
    addrs.map(default_route::select).collect()
}
