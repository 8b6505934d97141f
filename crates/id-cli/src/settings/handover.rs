//! Settings of `--discover` and `--discover-to`.

use std::path::Path;

use anyhow::{Context, Result};
use id_client::id_proto::{
    Network, PeerRef,
    iroh_base::{EndpointAddr, SecretKey},
};
use id_discovery::daemon::data_dir::read_key;

use super::relay;
use crate::{
    cli::PeersArgs,
    exit::{CliError, Exit},
    local_node::{LocalNode, other_network},
    output::short_id,
    relays::Relays,
};

/// The import of a crawl's results into a node.
#[derive(Debug)]
pub(crate) struct Handover {
    /// The node's description in messages.
    pub(crate) whose: String,
    /// The node, or the reason why it is unavailable. The results are printed either way.
    pub(crate) to: Result<Receiver, CliError>,
}

/// The importing node.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) node: EndpointAddr,
    /// The operator's key.
    pub(crate) key: SecretKey,
    pub(crate) relay: Relays,
}

/// Returns the requested import, if any. Fails if the arguments are invalid.
pub(super) fn handover(
    args: &PeersArgs,
    local: &LocalNode,
    network: &Network,
) -> Result<Option<Handover>> {
    match (&args.discover_to, &args.operator_key) {
        (Some(node), Some(key)) => {
            let relay = relay(&args.network, local, network, [&**node])?;
            to_node(node, key, relay, network).map(Some)
        }
        _ if args.discover => to_local(local, network).map(Some),
        _ => Ok(None),
    }
}

fn to_local(local: &LocalNode, network: &Network) -> Result<Handover> {
    let to = match local.in_network(network)? {
        // The local node needs no relay.
        Some(node) => local_key(local).map(|key| Receiver { node, key, relay: Relays::NONE }),
        None => Err(local.missing()),
    };
    Ok(Handover { whose: "this machine's node".to_owned(), to })
}

pub(super) fn local_key(local: &LocalNode) -> Result<SecretKey, CliError> {
    let failed = |message: String| CliError { exit: Exit::Failure, message, hint: None };
    match local.operator_key() {
        Ok(Some(key)) => Ok(key),
        Ok(None) => Err(failed("this machine's node has no operator-key".to_owned())
            .with_hint("restart the node, which creates one")),
        Err(error) => Err(failed(error.to_string())
            .with_hint("only users who can read the node's data directory may do this")),
    }
}

fn to_node(node: &PeerRef, key: &Path, relay: Relays, network: &Network) -> Result<Handover> {
    if let PeerRef::Ticket(ticket) = node
        && ticket.network_tag != network.tag()
    {
        let tag = ticket.network_tag.to_string();
        return Err(other_network("the ticket of --discover-to", &tag, network).into());
    }
    let [node] = node.addrs() else {
        return Err(CliError::usage("--discover-to: the ticket must name one peer").into());
    };
    let read = read_key(key).context("--key")?;
    let key =
        read.ok_or_else(|| CliError::usage(format!("--key: {} doesn't exist", key.display())))?;
    let whose = short_id(&node.id.to_string()).to_owned();
    Ok(Handover { whose, to: Ok(Receiver { node: node.clone(), key, relay }) })
}
