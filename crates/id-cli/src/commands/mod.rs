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

use std::{future::Future, net::SocketAddr};

use anyhow::Result;
use id_client::{AskError, FailKind, id_proto::iroh_base::EndpointAddr};

use crate::{
    cli::{Command, Invocation, ServiceCommand},
    context::CommandContext,
    exit::{CliError, Exit},
    resolve, secret_output, stderr,
};

/// Runs a subcommand.
pub(crate) async fn run(invocation: Invocation, is_verbose: bool) -> Result<Exit> {
    if runs_unattended(&invocation) {
        stderr::start_queueing();
    }
    match invocation {
        Invocation::Command(command) => once(command, is_verbose).await,
        Invocation::Service(command) => services::run(command, is_verbose).await,
        Invocation::Repl(args) => repl::run(args, is_verbose).await,
        Invocation::Completions(args) => completions::run(&args),
        Invocation::Man(args) => man::run(&args),
    }
}

/// Returns whether the command has work that must continue beside an unread stderr. The others wait
/// for their reader, which may be a pager.
fn runs_unattended(invocation: &Invocation) -> bool {
    matches!(
        invocation,
        Invocation::Command(Command::Watch(_))
            | Invocation::Service(ServiceCommand::Forward { .. } | ServiceCommand::Connect { .. })
    )
}

async fn once(command: Command, is_verbose: bool) -> Result<Exit> {
    let ctx = CommandContext::once(is_verbose);
    let outcome = perform(command, &ctx).await;
    ctx.close().await;
    outcome
}

/// Performs a command.
async fn perform(mut command: Command, ctx: &CommandContext) -> Result<Exit> {
    secret_output::protect(&command)?;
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
        Some((node, error)) => not_reached_at(node, &error).into(),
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

/// Like [`not_reached`], but chooses the hint by the node's addresses too.
fn not_reached_at(node: &EndpointAddr, error: &AskError) -> CliError {
    let stop = not_reached(&node.id.to_string(), error.kind, &error.message);
    loopback_hint(error.kind.as_str(), node.ip_addrs().copied())
        .into_iter()
        .fold(stop, CliError::with_hint)
}

/// Returns the hint for a timeout if all `dialled` addresses are loopback, where a firewall is
/// unlikely. A container with its own network records such addresses in its data directory.
fn loopback_hint(error: &str, dialled: impl Iterator<Item = SocketAddr>) -> Option<&'static str> {
    let mut dialled = dialled.peekable();
    let is_local = dialled.peek().is_some() && dialled.all(|it| it.ip().is_loopback());
    (is_local && error == FailKind::Timeout.as_str()).then_some(
        "check that the node runs at that loopback address and does not hang; if it is in a \
         container, run this there with `docker exec`",
    )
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
    fn only_timeout_on_loopback_suggests_docker_exec() {
        let suggests = |kind, addrs: &[&str]| {
            let addrs = addrs.iter().map(|it| it.parse().unwrap());
            let node = addrs.fold(crate::local_node::tests::addr(1), EndpointAddr::with_ip_addr);
            not_reached_at(&node, &AskError::new(kind, "")).hint.unwrap().contains("docker exec")
        };
        assert!(suggests(FailKind::Timeout, &["127.0.0.1:4433", "[::1]:4433"]));
        assert!(!suggests(FailKind::Timeout, &["127.0.0.1:4433", "192.0.2.1:4433"]));
        assert!(!suggests(FailKind::Timeout, &[]));
        assert!(!suggests(FailKind::Refused, &["127.0.0.1:4433"]));
    }

    #[test]
    fn failure_names_node_and_cause() {
        let stop = not_reached(&"ab".repeat(32), FailKind::NoAddress, "nowhere");
        assert_eq!(stop.to_string(), "cannot query ababababab: no_address (nowhere)");
        assert_eq!(stop.exit, Exit::NoSource);
        assert!(stop.hint.is_some());
    }
}
