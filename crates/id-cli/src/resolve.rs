//! Turns a command's node arguments into peers, once, before the command runs.
//!
//! A name, an id prefix or a bare id is looked up among the nodes that this machine knows, and a
//! host by DNS and a handshake.

mod hosts;
mod names;

use anyhow::Result;
use id_client::{
    Client,
    id_proto::{DEFAULT_TOPIC, Network, PeerRef, Seed},
};

use self::names::Names;
use crate::{
    cli::{BootstrapArg, CrawlArgs, HostRule, NetworkArgs, NodeArg, NodeArgs},
    context::CommandContext,
    exit::CliError,
    settings,
};

/// Resolves all of `args`. This machine's node must have been looked for.
pub(crate) async fn nodes(mut args: NodeArgs<'_>, ctx: &CommandContext) -> Result<()> {
    let mut names = Names::new(args.purpose, ctx);
    // A bare id gets the addresses that this machine knows. Without any, it may still be dialled.
    for arg in &mut args.queried {
        if let Some(id) = arg.bare_id()
            && let Ok(Some(peer)) = names.find(&id).await
        {
            **arg = NodeArg::Peer(peer);
        }
    }
    let (mut peers, mut unresolved) = (Vec::new(), Vec::new());
    for arg in args.queried.iter_mut().chain(&mut args.subjects) {
        if let NodeArg::Word(word) = arg {
            let found = if word.is_name { names.find(&word.text).await? } else { None };
            match (found, word.host.clone()) {
                (Some(peer), _) => **arg = NodeArg::Peer(peer),
                (None, Ok(host)) => {
                    unresolved.push((arg, host));
                    continue;
                }
                (None, Err(why)) => return Err(names.unknown(&word.text, &why).into()),
            }
        }
        peers.extend(arg.peer().cloned());
    }
    for arg in args.crawl.iter_mut().flat_map(|it| &mut it.bootstrap) {
        resolve_start(arg, &mut names).await?;
    }
    peers.extend(args.crawl.iter().flat_map(|it| it.bootstrap_peers()).cloned());
    for (arg, host) in unresolved.into_iter().filter(|_| args.hosts != HostRule::Unresolved) {
        let network = network_at(&host, args.hosts, args.network.as_deref(), &peers, ctx)?;
        let found = hosts::resolve(&[host], &network, ctx).await?.remove(0)?;
        **arg = NodeArg::Peer(PeerRef::Addr(found));
    }
    if let (Some(crawl), Some(network)) = (args.crawl, args.network) {
        let start = args.queried.first().filter(|_| args.has_start).and_then(|it| it.peer());
        select_public_network(start, network, crawl, ctx).await?;
        hosts::resolve_bootstrap(crawl, start, network, ctx).await?;
    }
    Ok(())
}

/// Replaces a value of `--bootstrap` by the known node that it names, if there is one.
async fn resolve_start(arg: &mut BootstrapArg, names: &mut Names<'_>) -> Result<()> {
    let found = match arg.node.take() {
        Some(NodeArg::Word(word)) => match (names.find(&word.text).await?, &word.host) {
            (None, Err(why)) if arg.list.seeds.is_empty() => {
                return Err(names.unknown(&word.text, why).into());
            }
            (None, Ok(host)) if arg.list.seeds.is_empty() => {
                arg.list.seeds.push(host.clone());
                None
            }
            (found, _) => found,
        },
        node => match node.and_then(|it| it.bare_id()) {
            Some(id) => names.find(&id).await.unwrap_or_default(),
            None => None,
        },
    };
    if let Some(peer) = found {
        (arg.list.peers, arg.list.seeds) = (vec![peer], Vec::new());
    }
    Ok(())
}

/// Returns the network in which a node at `host` must be. An invitation among the command's other
/// `peers` may select it.
fn network_at(
    host: &Seed,
    rule: HostRule,
    args: Option<&NetworkArgs>,
    peers: &[PeerRef],
    ctx: &CommandContext,
) -> Result<Network> {
    match (rule, args) {
        (HostRule::Refused, _) => {
            Err(CliError::usage(format!("`{host}`: expected the name or id of a peer")).into())
        }
        (HostRule::Member, Some(args)) => settings::network_of_host(args, &ctx.local(), peers),
        _ => Ok(Network::public()),
    }
}

/// Selects the public network if a start node that is given by bare address reports being in it.
async fn select_public_network(
    start: Option<&PeerRef>,
    args: &mut NetworkArgs,
    crawl: &CrawlArgs,
    ctx: &CommandContext,
) -> Result<()> {
    let Some(ask) = settings::network_probe(start, args, &ctx.local(), crawl.timeout)? else {
        return Ok(());
    };
    let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint).with_network(ask.network).with_timeout(ask.timeout);
    for node in ask.nodes {
        // The crawl reports a failure itself.
        let about = client.whoami(node).await.ok().and_then(|whoami| whoami.about);
        if about.is_some_and(|about| about.network_tag == Network::public().tag()) {
            args.topic = Some(DEFAULT_TOPIC.to_owned());
        }
    }
    Ok(())
}
