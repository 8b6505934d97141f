//! The subcommands: one module each, with a `run` that returns the exit code.

#[cfg(feature = "blobs")]
mod blobs;
mod completions;
pub(crate) mod diff;
mod doctor;
mod explain;
mod forget;
mod man;
mod node_state;
mod operator;
mod peers;
mod ping;
mod repl;
mod roster;
mod secret;
mod services;
mod status;
mod ticket;
pub(crate) mod watch;

use std::future::Future;

use anyhow::Result;
use id_client::{AskError, FailKind, id_proto::iroh_base::EndpointAddr};

use crate::{
    cli::{Command, Invocation},
    context::CommandContext,
    exit::{CliError, Exit},
    resolve,
};

/// Runs a subcommand.
pub(crate) async fn run(invocation: Invocation, is_verbose: bool) -> Result<Exit> {
    match invocation {
        Invocation::Command(command) => once(command, is_verbose).await,
        Invocation::Service(command) => services::run(command, is_verbose).await,
        Invocation::Repl(args) => repl::run(args, is_verbose).await,
        Invocation::Completions(args) => completions::run(&args),
        Invocation::Man(args) => man::run(&args),
    }
}

async fn once(command: Command, is_verbose: bool) -> Result<Exit> {
    let ctx = CommandContext::once(is_verbose);
    let outcome = perform(command, &ctx).await;
    ctx.close().await;
    outcome
}

/// Performs a command.
async fn perform(mut command: Command, ctx: &CommandContext) -> Result<Exit> {
    if let Command::Doctor(args) = &command {
        doctor::find_local(args, ctx)?;
    }
    if let Some(args) = command.node_args() {
        if let Some(network) = &args.network {
            ctx.find_local(network.data_dir.as_deref())?;
        }
        resolve::nodes(args, ctx).await?;
    }
    match command {
        Command::Peers(args) => peers::run(args, ctx).await,
        Command::Status(args) => status::run(args, ctx).await,
        Command::Explain(args) => explain::run(args, ctx).await,
        Command::Forget(args) => forget::run(args, ctx).await,
        Command::Ping(args) => ping::run(args, ctx).await,
        Command::Doctor(args) => doctor::run(*args, &ctx.local()).await,
        Command::Ticket(args) => ticket::run(args, ctx).await,
        Command::Secret(args) => secret::run(args, ctx).await,
        Command::Roster(command) => roster::run(command, ctx).await,
        Command::Diff(args) => diff::run(&args),
        Command::Watch(args) => watch::run(&args, ctx).await,
        #[cfg(feature = "blobs")]
        Command::Blobs(command) => blobs::perform(command, ctx).await,
    }
}

/// Queries the nodes in order until one responds.
async fn ask_first<T, F>(nodes: &[EndpointAddr], ask: impl Fn(EndpointAddr) -> F) -> Result<T>
where
    F: Future<Output = Result<T, AskError>>,
{
    let mut first_failure = None;
    for node in nodes {
        match ask(node.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => {
                first_failure.get_or_insert((node, error));
            }
        }
    }
    Err(match first_failure {
        Some((node, error)) => not_reached(&node.id.to_string(), error.kind, &error.message).into(),
        None => CliError::usage("the ticket names no peer").into(),
    })
}

/// Builds the error for a failed query, with a hint.
fn not_reached(node_id: &str, kind: FailKind, message: &str) -> CliError {
    let short_id = crate::output::short_id(node_id);
    let stop = CliError::no_source(format!("cannot query {short_id}: {kind} ({message})"));
    match hint(kind.as_str()) {
        Some(hint) => stop.with_hint(hint),
        None => stop,
    }
}

/// Returns the hint for an [`id_client::FailKind`] name.
fn hint(error: &str) -> Option<&'static str> {
    Some(match error {
        "no_address" => "give its address too (id@ip:port), or a ticket",
        "forbidden_address" => "if you trust the address, give it explicitly (id@ip:port)",
        "timeout" => {
            "check that the node runs, that the address is right, and that no firewall drops UDP"
        }
        "refused" => "the peer denies you access, is shutting down, or is not an id node",
        "handshake" => "another node runs at that address: check the id",
        "not_member" => "its network is private: give its --topic and --topic-secret-file",
        "not_operator" => "the node's administrator must add your id to --admin",
        "not_writer" => "the node's administrator must add your id to --allow-write",
        "not_found" => "`ls` and `find` list the existing names",
        "name_taken" => "--force overwrites the name",
        "unsupported" => "the node runs another release, or doesn't store files",
        "busy" => "try again later",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_match_existing_error_kinds() {
        let hints = FailKind::ALL.iter().filter_map(|kind| hint(kind.as_str()));
        assert_eq!(hints.count(), 12);
    }

    #[test]
    fn failure_names_node_and_cause() {
        let stop = not_reached(&"ab".repeat(32), FailKind::NoAddress, "nowhere");
        assert_eq!(stop.to_string(), "cannot query ababababab: no_address (nowhere)");
        assert_eq!(stop.exit, Exit::NoSource);
        assert!(stop.hint.is_some());
    }
}
