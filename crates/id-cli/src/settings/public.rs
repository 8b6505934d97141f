//! The options of `peers` that would give a wrong result among strangers.

use std::env;

use id_client::id_proto::{DEFAULT_TOPIC, Network};

use super::{OutputSettings, ticket};
use crate::{cli::PeersArgs, exit::CliError, known::is_id, local_node::LocalNode};

/// Checks the arguments of a search in `network`, which has no secret.
pub(super) fn check(
    args: &PeersArgs,
    output: &OutputSettings,
    network: &Network,
    local: &LocalNode,
) -> Result<(), CliError> {
    let is_chosen = network.topic() != DEFAULT_TOPIC
        || args.network.topic.is_some()
        || args.node.is_some()
        || local.runs()
        || args.crawl.bootstrap_peers().any(|peer| ticket(peer).is_some());
    if !is_chosen {
        check_fallback(args, local)?;
    }
    match output.expected.iter().find(|it| !it.is_empty() && !is_id(it)) {
        Some(name) => Err(CliError::usage(format!(
            "--expect needs whole node ids in a public network: anyone can pose as `{name}`"
        ))
        .with_hint("`id-cli status` on that machine prints its id")),
        None => Ok(()),
    }
}

/// Fails if the arguments show that the caller has a particular network in mind.
fn check_fallback(args: &PeersArgs, local: &LocalNode) -> Result<(), CliError> {
    let needs_network =
        |option| CliError::no_source(format!("{}, and {option} needs a network", local.missing()));
    let has_bootstrap =
        !args.crawl.bootstrap.is_empty() || env::var_os("ID_CLI_BOOTSTRAP").is_some();
    let error = if has_bootstrap && args.crawl.bootstrap_peers().next().is_none() {
        CliError::usage("--bootstrap names no peer")
    } else if !args.expect.is_empty() {
        needs_network("--expect")
    } else if !args.tag.is_empty() {
        needs_network("--tag")
    } else {
        return Ok(());
    };
    Err(error.with_hint(format!(
        "start the node or run this as its user, or give --topic and --topic-secret-file; --topic {DEFAULT_TOPIC} is the \
         public network"
    )))
}
