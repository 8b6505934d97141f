//! Single lookups for programs that do not run the channel, such as `id-cli`.

use std::time::Duration;

use futures::future::join_all;
use id_proto::{Network, Seed, iroh_base::EndpointAddr};
use iroh::Endpoint;
use tokio::time::timeout;

use super::{
    lookup::{Lookup, Query, Records},
    probe,
};
use crate::net::HostConfig;

/// Timeout for checking a name. Origin: it leaves time for the second name server, which is queried
/// after 5 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(7);

/// Returns the first node that responds at an address of `seed` and, if `network` is private,
/// proves one of its secrets. A seed with an id is only resolved.
///
/// # Errors
///
/// One line with the reason why there is no such node.
pub async fn resolve_seed(
    endpoint: &Endpoint,
    network: &Network,
    seed: &Seed,
) -> Result<EndpointAddr, String> {
    // Use the node's own way to request a proof. Unlike a plain client's, it also works with nodes
    // that predate `Authenticate`.
    let prove = |network, id, addr| probe::authenticate(endpoint, network, id, addr);
    id_client::hosts::resolve_seed(endpoint, network, seed, prove).await.map_err(|it| it.message)
}

/// A name or an address at which nodes of an unknown network may run.
#[derive(Debug)]
pub(crate) struct Location(Query);

impl Location {
    pub(crate) fn all(names: &[String], seeds: &[Seed]) -> impl Iterator<Item = Self> + use<> {
        Query::all(names, seeds).into_iter().map(Self)
    }

    pub(crate) fn name(&self) -> String {
        self.0.to_string()
    }

    /// Returns the nodes at this location, or the reason why there are none. The nodes have not
    /// proved membership of any network.
    pub(crate) async fn nodes(
        &self,
        endpoint: &Endpoint,
        hosts: &HostConfig,
    ) -> Result<Vec<EndpointAddr>, String> {
        let lookup = Lookup::new(endpoint, &Network::public(), hosts);
        let Records { mut peers, addrs, .. } = non_empty(&lookup, &self.0).await?;
        let keys = join_all(addrs.iter().map(|addr| probe::server_key(endpoint, *addr))).await;
        let mut failure = String::new();
        for (addr, key) in addrs.into_iter().zip(keys) {
            match key {
                Ok(id) => peers.push(EndpointAddr::new(id).with_ip_addr(addr)),
                Err(error) => failure = format!("{error} ({addr})"),
            }
        }
        if peers.is_empty() { Err(failure) } else { Ok(peers) }
    }
}

/// Resolves `names` and the seeds that have host names, as a node does. Returns each name with
/// `Ok`, or with the reason why it yields no peer or address.
pub async fn check_names(
    endpoint: &Endpoint,
    network: &Network,
    names: &[String],
    hosts: &HostConfig,
) -> Vec<(String, Result<(), String>)> {
    let lookup = &Lookup::new(endpoint, network, hosts);
    let queries = Query::all(names, &hosts.seeds).into_iter();
    let names =
        queries.filter(|query| !matches!(query, Query::Host(seed) if seed.host.ip().is_some()));
    join_all(names.map(|query| async move {
        let result = timeout(CHECK_TIMEOUT, non_empty(lookup, &query)).await;
        (query.to_string(), result.unwrap_or_else(|_| Err("lookup timed out".to_owned())).map(drop))
    }))
    .await
}

async fn non_empty(lookup: &Lookup, query: &Query) -> Result<Records, String> {
    let mut records = lookup.resolve(query, None).await?;
    records.why_empty.take().map_or(Ok(records), Err)
}
