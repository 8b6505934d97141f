//! One command, one file, each with a `run` that takes its arguments and says how it ended.

#[cfg(feature = "blobs")]
mod blobs;
mod completions;
pub(crate) mod diff;
mod doctor;
mod explain;
mod forget;
mod man;
mod peers;
mod ping;
mod repl;
mod secret;
mod status;
mod ticket;
pub(crate) mod watch;

use std::{
    future::Future,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use id_client::{
    AskError, Client, FailKind,
    id_proto::{DEFAULT_TOPIC, Network, PeerRef, iroh_base::EndpointAddr},
};
use id_render::Absence;

use crate::{
    cli::{Command, Invocation, NetworkArgs},
    context::CommandContext,
    exit::{CliError, Exit},
    settings::of_unsaid_network,
};

/// Does what the program was started for.
pub(crate) async fn run(invocation: Invocation, is_verbose: bool) -> Result<Exit> {
    match invocation {
        Invocation::Command(command) => once(command, is_verbose).await,
        Invocation::Repl(args) => repl::run(args, is_verbose).await,
        Invocation::Completions(args) => completions::run(&args),
        Invocation::Man(args) => man::run(&args),
    }
}

async fn once(command: Command, is_verbose: bool) -> Result<Exit> {
    let host = CommandContext::once(is_verbose);
    let outcome = perform(command, &host).await;
    host.close().await;
    outcome
}

/// Performs a command.
async fn perform(command: Command, host: &CommandContext) -> Result<Exit> {
    match command {
        Command::Peers(args) => peers::run(args, host).await,
        Command::Status(args) => status::run(args, host).await,
        Command::Explain(args) => explain::run(args, host).await,
        Command::Forget(args) => forget::run(args, host).await,
        Command::Ping(args) => ping::run(args, host).await,
        Command::Doctor(args) => doctor::run(*args).await,
        Command::Ticket(args) => ticket::run(args, host).await,
        Command::Secret(args) => secret::run(args, host).await,
        Command::Diff(args) => diff::run(&args),
        Command::Watch(args) => watch::run(&args, host).await,
        #[cfg(feature = "blobs")]
        Command::Blobs(command) => blobs::perform(command, host).await,
    }
}

/// Takes a crawl into the public network if the node to start from, named by address alone, says that it is there.
async fn find_network(
    node: Option<&PeerRef>,
    args: &mut NetworkArgs,
    timeout: Duration,
    host: &CommandContext,
) -> Result<()> {
    let Some(ask) = of_unsaid_network(node, args, timeout)? else { return Ok(()) };
    let endpoint = host.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint).with_network(ask.network).with_timeout(ask.timeout);
    let asked = ask_first(&ask.nodes, |node| client.whoami(node)).await;
    // Why it doesn't answer is said by the crawl.
    let about = asked.ok().and_then(|whoami| whoami.about);
    if about.is_some_and(|about| about.network_tag == Network::public().tag()) {
        args.topic = Some(DEFAULT_TOPIC.to_owned());
    }
    Ok(())
}

/// Which peers are suspected or gone, as the node says.
async fn absence(client: Client, node: EndpointAddr) -> Result<Absence, AskError> {
    let (states, now) = (client.connect(node).await?.states().await?, SystemTime::now());
    let mut absence = Absence::default();
    for peer in &states {
        absence.add(&peer.entry.announcement, peer.state, peer.gone_for, now);
    }
    Ok(absence)
}

/// Asks one node after the other until one answers.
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

/// What to say when the only node that could be asked, or the first of them, failed.
fn not_reached(node_id: &str, kind: FailKind, message: &str) -> CliError {
    let short_id = crate::output::short_id(node_id);
    let stop = CliError::no_source(format!("cannot query {short_id}: {kind} ({message})"));
    match hint(kind.as_str()) {
        Some(hint) => stop.with_hint(hint),
        None => stop,
    }
}

/// What to try after an error of [`id_client::FailKind`]'s list.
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
        "not_operator" => "the node's operator must add your id to --operator",
        "not_writer" => "the node's operator must add your id to --allow-write",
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
    fn every_hint_belongs_to_an_error_that_exists() {
        let hints = FailKind::ALL.iter().filter_map(|kind| hint(kind.as_str()));
        assert_eq!(hints.count(), 12);
    }

    #[test]
    fn node_that_failed_is_named_with_what_it_said() {
        let stop = not_reached(&"ab".repeat(32), FailKind::NoAddress, "nowhere");
        assert_eq!(stop.to_string(), "cannot query ababababab: no_address (nowhere)");
        assert_eq!(stop.exit, Exit::NoSource);
        assert!(stop.hint.is_some());
    }
}
