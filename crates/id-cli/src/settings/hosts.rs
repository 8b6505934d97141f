//! Peers that are given as `[ID@]HOST[:PORT]`. They are resolved once, before the command runs.

use anyhow::{Context, Result};
use clap::{ArgMatches, FromArgMatches};
use futures::future::join_all;
pub(crate) use id_client::hosts::seed;
use id_client::id_proto::{BootstrapList, Network, PeerRef, Seed, iroh_base::EndpointAddr};
use id_node::{
    endpoint::{self, EndpointOptions},
    resolve_seed,
};

use crate::{cli::NetworkArgs, context::CLOSE_TIMEOUT, exit::CliError, stderr};

/// A valid node id that stands for a host until the rest of the command line is parsed.
pub(crate) const PLACEHOLDER: &str =
    "5866666666666666666666666666666666666666666666666666666666666666@127.0.0.1:1";

/// Resolves a NODE argument of the command in `matches` to `id@ip:port`. `session` has the defaults
/// of a REPL.
pub(crate) fn resolve_node(
    seed: &Seed,
    matches: &ArgMatches,
    session: Option<&NetworkArgs>,
) -> Result<String, CliError> {
    let network = match matches.subcommand() {
        Some(("secret" | "forget", _)) => {
            return Err(CliError::usage(format!("`{seed}`: expected the name or id of a peer")));
        }
        // These commands diagnose nodes of any network, so the host is resolved without a secret.
        Some(("ping" | "doctor", _)) | None => Network::public(),
        Some((_, command)) => network_of(command, session).map_err(|error| {
            error.downcast().unwrap_or_else(|error| CliError::usage(format!("{error:#}")))
        })?,
    };
    let peer = resolve(std::slice::from_ref(seed), &network)?.remove(0)?;
    let addrs: Vec<_> = peer.ip_addrs().map(ToString::to_string).collect();
    Ok(format!("{}@{}", peer.id, addrs.join(",")))
}

/// Resolves `seeds`, and appends their nodes to `peers`. A seed that fails causes only a warning,
/// unless that leaves no peer to start from.
pub(super) fn extend(
    peers: &mut Vec<PeerRef>,
    seeds: &[Seed],
    node: Option<&PeerRef>,
    network: &Network,
) -> Result<(), CliError> {
    let mut errors = Vec::new();
    for result in resolve(seeds, network)? {
        match result {
            Ok(peer) => peers.push(PeerRef::Addr(peer)),
            Err(error) => errors.push(error),
        }
    }
    let fatal = errors.pop_if(|_| peers.is_empty() && node.is_none());
    errors.iter().for_each(|error| stderr::warning(&error.to_string()));
    fatal.map_or(Ok(()), Err)
}

/// Returns the network that `command` will use, which an invitation among its arguments may select.
fn network_of(command: &ArgMatches, session: Option<&NetworkArgs>) -> Result<Network> {
    let mut args = NetworkArgs::from_arg_matches(command)?;
    if let Some(session) = session {
        args.fill_in(command, session);
    }
    let values = command.ids().filter_map(|id| command.try_get_raw(id.as_str()).ok()?).flatten();
    let lists = values.filter_map(|value| value.to_str()?.parse::<BootstrapList>().ok());
    let peers: Vec<_> = lists.flat_map(|list| list.peers).collect();
    super::network(&args, peers.iter())
}

/// Returns one result per seed. Uses its own thread, because callers are synchronous both inside
/// and outside the runtime.
fn resolve(
    seeds: &[Seed],
    network: &Network,
) -> Result<Vec<Result<EndpointAddr, CliError>>, CliError> {
    if seeds.is_empty() {
        return Ok(Vec::new());
    }
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let endpoint = &endpoint::bind(EndpointOptions::default())
                .await
                .context("cannot open a socket")?;
            let lookups = seeds.iter().map(|seed| async move {
                let peer = resolve_seed(endpoint, network, seed).await;
                peer.map_err(|why| CliError::no_source(format!("{}: {why}", seed.host)))
            });
            let results = join_all(lookups).await;
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.close()).await;
            anyhow::Ok(results)
        })
    };
    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(CliError::no_source)
}
