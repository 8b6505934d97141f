//! The order in which a target tries its own nodes, and the other members that it knows.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::{Network, SignedAnnouncement, hub, iroh_base::EndpointAddr};

use crate::{AddressPolicy, AskError, Client, FailKind, Hubs, StartNode, Verdict, clock::sleep};

/// Delay of the second dial. Origin: a handshake through a relay, so that the first node usually wins.
const HEAD_START: Duration = Duration::from_secs(1);
/// Delay between further dials. Origin: that of Happy Eyeballs (RFC 8305).
const STAGGER: Duration = Duration::from_millis(250);
/// Maximum number of members to fall back to. Origin: a guess; a total outage takes 3 s longer to report.
const MAX_SPARES: usize = 8;

/// The nodes that one call has yet to try.
pub(super) struct Candidates {
    pub(super) client: Client,
    pub(super) network: Network,
    /// The network's hubs, if the endpoint can use them.
    pub(super) hubs: Option<Hubs>,
    /// The nodes that the target names.
    pub(super) seeds: Vec<EndpointAddr>,
    /// The ones among them that have not responded yet.
    named: Vec<EndpointAddr>,
    spares: Vec<EndpointAddr>,
    /// The reason why the target's host has no node.
    failure: Option<AskError>,
}

impl Candidates {
    pub(super) fn new(
        client: Client,
        (network, hubs): (Network, Option<Hubs>),
        named: Result<Vec<EndpointAddr>, AskError>,
        others: impl Iterator<Item = EndpointAddr>,
    ) -> Self {
        let (failure, named) = (named.as_ref().err().cloned(), named.unwrap_or_default());
        let mut spares: Vec<EndpointAddr> = Vec::new();
        for addr in others.filter(|_| !failure.as_ref().is_some_and(is_refusal)) {
            if named.iter().chain(&spares).all(|it| it.id != addr.id) {
                spares.push(addr);
            }
        }
        spares.truncate(MAX_SPARES);
        let (client, seeds) = (client.with_network(network.clone()), named.clone());
        Self { client, network, hubs, seeds, named, spares, failure }
    }

    pub(super) fn hubs_refuse(&self) -> bool {
        self.hubs.as_ref().is_some_and(|it| it.refuse(self.client.endpoint()))
    }

    /// Dials the candidates in turn, without waiting for failures, and takes the first that responds.
    ///
    /// No spare is accepted after a refusal: a revoked machine keeps the old secret, and would respond.
    pub(super) async fn first_responding(&mut self) -> Result<(EndpointAddr, StartNode), AskError> {
        let (n_named, mut queries) = (self.named.len(), FuturesUnordered::new());
        for (rank, addr) in self.named.iter().chain(&self.spares).cloned().enumerate() {
            let client = self.client.clone();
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
            is_refused |= self.hubs_refuse();
            match node.verdict() {
                Verdict::Failed(error) => {
                    n_awaited -= usize::from(rank < n_named);
                    is_refused |= is_refusal(&error);
                    errors.push((rank, error));
                }
                _ if rank < n_named => {
                    self.spares.clear();
                    return Ok((self.named.remove(rank), node));
                }
                _ if is_refused => {}
                _ => {
                    self.named.clear();
                    return Ok((self.spares.remove(rank - n_named), node));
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
pub(super) fn spares_among<'a>(
    peers: impl IntoIterator<Item = &'a SignedAnnouncement>,
    Candidates { client, network, hubs, seeds, .. }: &Candidates,
) -> Vec<EndpointAddr> {
    let policy = AddressPolicy::of_crawl(network, &client.endpoint().addr(), seeds);
    let policy = hubs.iter().fold(policy, AddressPolicy::through);
    let mut peers: Vec<_> = peers.into_iter().collect();
    peers.sort_by_cached_key(|it| it.tag(hub::TAG).is_none());
    // One may be the target's own node.
    peers.iter().take(MAX_SPARES + 1).map(|it| policy.select(it.endpoint_addr())).collect()
}
