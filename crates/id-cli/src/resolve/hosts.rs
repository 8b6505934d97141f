//! Peers that are given as `[ID@]HOST[:PORT]`.

use anyhow::Result;
use futures::future::join_all;
use id_client::id_proto::{Network, PeerRef, Seed, iroh_base::EndpointAddr};
use id_discovery::daemon::resolve_seed;

use crate::{
    cli::{CrawlArgs, NetworkArgs},
    context::CommandContext,
    exit::CliError,
    relays::Relays,
    settings, stderr,
};

/// Returns the node at each of `seeds`.
pub(super) async fn resolve(
    seeds: &[Seed],
    network: &Network,
    ctx: &CommandContext,
) -> Result<Vec<Result<EndpointAddr, CliError>>> {
    let endpoint = &ctx.own_endpoint(Relays::NONE, None).await?;
    let lookups = seeds.iter().map(|seed| async move {
        let peer = resolve_seed(endpoint, network, seed).await;
        peer.map_err(|why| CliError::no_source(format!("{}: {why}", seed.host)))
    });
    let results = join_all(lookups).await;
    ctx.tidy().await;
    Ok(results)
}

/// Replaces the hosts of `--bootstrap` by their nodes. A host that fails causes only a warning,
/// unless that leaves no peer to start from.
pub(super) async fn resolve_bootstrap(
    crawl: &mut CrawlArgs,
    start: Option<&PeerRef>,
    args: &NetworkArgs,
    ctx: &CommandContext,
) -> Result<()> {
    let seeds: Vec<_> = crawl.bootstrap.iter_mut().flat_map(|it| it.list.seeds.drain(..)).collect();
    if seeds.is_empty() {
        return Ok(());
    }
    let network =
        settings::network(args, &ctx.local(), start.into_iter().chain(crawl.bootstrap_peers()))?;
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for result in resolve(&seeds, &network, ctx).await? {
        match result {
            Ok(peer) => found.push(PeerRef::Addr(peer)),
            Err(error) => errors.push(error),
        }
    }
    crawl.bootstrap.last_mut().into_iter().for_each(|it| it.list.peers.append(&mut found));
    let fatal = errors.pop_if(|_| start.is_none() && crawl.bootstrap_peers().next().is_none());
    errors.iter().for_each(|error| stderr::warning(&error.to_string()));
    fatal.map_or(Ok(()), |error| Err(error.into()))
}
