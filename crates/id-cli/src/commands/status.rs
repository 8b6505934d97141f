//! `status`, also called `whoami`: a node's identity and health.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdout},
    time::SystemTime,
};

use anyhow::Result;
use futures::StreamExt;
use id_client::{AskError, Client, iroh::EndpointAddr};
use id_render::model::NetworkInfo;
use id_settings::system_service::ROOT;

use crate::{
    cli::StatusArgs,
    commands::{ask_first, hint},
    context::CommandContext,
    exit::Exit,
    output::{
        fit,
        status::{Answers, StatusDocument},
    },
    settings::{AskSettings, shown_node},
    shown::unreadable,
    stderr,
};

/// Maximum number of peers listed to find the neighbours' names. Origin: neighbours are few, and
/// large tables are slow to list.
const MAX_NAMED: usize = 1000;

/// What is requested besides the node's identity and status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Nothing.
    Guest,
    Introducers,
    /// The introducers, and the names of the peers.
    Names,
}

pub(crate) async fn run(args: StatusArgs, ctx: &CommandContext) -> Result<Exit> {
    let local = ctx.local();
    if args.node.is_none()
        && let Some(node) = shown_node(&args.network, &local)?
    {
        let client = node.client().await?.with_timeout(args.timeout);
        let answers = ask(client, node.addr, Extent::Guest).await.map_err(unreadable)?;
        answers.status.as_ref().map_err(|error| unreadable(error.clone()))?;
        let tag = answers.whoami.about.as_ref().map(|it| it.network_tag.to_string());
        let network =
            NetworkInfo { topic: node.topic, tag: tag.unwrap_or_default(), private: true };
        let document = StatusDocument::new(&answers, SystemTime::now()).for_guest();
        let more = format!("as {ROOT}, -v adds discovery channels, introducers and counters");
        print(&document.with_page(local.http()), &network, (args.json, ctx.is_verbose), &more)?;
        return Ok(Exit::Ok);
    }
    let settings = AskSettings::of_status(&args, &local)?;
    let client = client(&settings, args.node.is_none(), ctx).await?.with_timeout(settings.timeout);
    let extent = if ctx.is_verbose { Extent::Names } else { Extent::Introducers };
    let answers = ask_first(&settings.nodes, |node| ask(client.clone(), node, extent)).await?;
    let local = Some(local).filter(|it| it.addr().is_some_and(|addr| addr.id == answers.node_id));
    let document = StatusDocument::new(&answers, SystemTime::now());
    let document = document.with_page(local.and_then(|it| it.http()));
    let more = "-v adds discovery channels, introducers and counters";
    print(&document, &(&settings.network).into(), (args.json, ctx.is_verbose), more)?;
    if let Err(error) = &answers.status {
        stderr::failure(&format!("the node didn't report its status: {error}"));
        hint(error.kind.as_str()).into_iter().for_each(stderr::hint);
        return Ok(Exit::NoSource);
    }
    if let Some(Err(error)) = &answers.introducers {
        stderr::warning(&format!("the node didn't report its introducers: {error}"));
        hint(error.kind.as_str()).into_iter().for_each(stderr::hint);
    }
    Ok(Exit::Ok)
}

/// Returns a client for the nodes of `settings`. If that is this machine's node by default, it uses
/// the socket.
async fn client(settings: &AskSettings, is_default: bool, ctx: &CommandContext) -> Result<Client> {
    let local = ctx.local();
    let is_local =
        matches!(&settings.nodes[..], [only] if Some(only.id) == local.addr().map(|it| it.id));
    if is_default
        && is_local
        && let Some(client) = local.client(settings.network.clone()).await
    {
        return Ok(client);
    }
    // A node reports its paths only to a caller with a key from its data directory.
    let owners_key = || if is_default { local.operator_key().ok()? } else { None };
    let key = settings.key.clone().or_else(owners_key);
    let endpoint = ctx.endpoint(settings.relay.clone(), key).await?;
    ctx.locate(&endpoint, &settings.network, &settings.nodes);
    Ok(Client::new(endpoint).with_network(settings.network.clone()))
}

/// Prints the document. After a summary, `more` says how to see the rest.
fn print(
    document: &StatusDocument,
    network: &NetworkInfo,
    (is_json, is_verbose): (bool, bool),
    more: &str,
) -> Result<()> {
    let mut text = Vec::new();
    match is_json {
        true => document.render_json(&mut stdout().lock())?,
        false if is_verbose => {
            document.render_all(network, &mut text)?;
            fit::print(&text, fit::value_column)?;
        }
        // If stdout is not a terminal, print all fields, for scripts.
        false if !stdout().is_terminal() => document.render_text(&mut stdout().lock())?,
        false => {
            document.render_summary(network, &mut text)?;
            fit::print(&text, fit::value_column)?;
            stderr::note(more);
        }
    }
    Ok(())
}

/// Queries a node. Only a failed `whoami` is an error, since a non-member still gets that response.
async fn ask(client: Client, node: EndpointAddr, extent: Extent) -> Result<Answers, AskError> {
    let session = client.connect(node.clone()).await?;
    let mut whoami = session.whoami().await?;
    let own = whoami.about.iter_mut().map(|about| &mut about.announcement);
    if let Err(error) = session.complete_tags(own.collect()).await {
        stderr::warning(&format!("the node didn't report all its tags: {error}"));
    }
    let status = session.status().await;
    let introducers = match &status {
        Ok(_) if extent != Extent::Guest => Some(session.introducers().await),
        _ => None,
    };
    let wants_names = extent == Extent::Names && status.is_ok();
    let names = if wants_names { names_of_peers(&client, node).await } else { BTreeMap::new() };
    Ok(Answers {
        node_id: session.remote_id(),
        route: session.route(),
        whoami,
        status,
        introducers,
        names,
    })
}

/// Returns the names of a node's peers, by id.
async fn names_of_peers(client: &Client, node: EndpointAddr) -> BTreeMap<String, String> {
    let entries = client.list_peers(node).take(MAX_NAMED).filter_map(async |entry| {
        let announcement = entry.ok()?.announcement;
        Some((announcement.node_id.to_string(), announcement.name.clone()?))
    });
    entries.collect().await
}
