//! `status`, also called `whoami`: a node's identity and health.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdout},
    time::SystemTime,
};

use anyhow::Result;
use futures::StreamExt;
use id_client::{AskError, Client, iroh::EndpointAddr};

use crate::{
    cli::StatusArgs,
    commands::{ask_first, hint},
    context::CommandContext,
    exit::Exit,
    output::{
        fit,
        status::{Answers, StatusDocument},
    },
    settings::AskSettings,
    stderr,
};

/// Maximum number of peers listed to find the neighbours' names. Origin: neighbours are few, and
/// large tables are slow to list.
const MAX_NAMED: usize = 1000;

pub(crate) async fn run(args: StatusArgs, ctx: &CommandContext) -> Result<Exit> {
    let local = ctx.local();
    let settings = AskSettings::of_status(&args, &local)?;
    // A node reports its paths only to a caller with a key from its data directory.
    let owners_key = || local.operator_key().ok()?.filter(|_| args.node.is_none());
    let key = settings.key.clone().or_else(owners_key);
    let endpoint = ctx.endpoint(settings.relay.clone(), key).await?;
    ctx.locate(&endpoint, &settings.network, &settings.nodes);
    let client =
        Client::new(endpoint).with_network(settings.network.clone()).with_timeout(settings.timeout);
    let answers =
        ask_first(&settings.nodes, |node| ask(client.clone(), node, ctx.is_verbose)).await?;
    let local = Some(local).filter(|it| it.addr().is_some_and(|addr| addr.id == answers.node_id));
    let document = StatusDocument::new(&answers, SystemTime::now());
    let document = document.with_page(local.and_then(|it| it.http()));
    match args.json {
        true => document.render_json(&mut stdout().lock())?,
        false if ctx.is_verbose => {
            let mut text = Vec::new();
            document.render_all(&settings.network, &mut text)?;
            fit::print(&text, fit::value_column)?;
        }
        // If stdout is not a terminal, print all fields, for scripts.
        false if !stdout().is_terminal() => document.render_text(&mut stdout().lock())?,
        false => {
            let mut text = Vec::new();
            document.render_summary(&settings.network, &mut text)?;
            fit::print(&text, fit::value_column)?;
            stderr::note("-v adds discovery channels, introducers and counters");
        }
    }
    if let Err(error) = &answers.status {
        stderr::warning(&format!("the node didn't report its status: {error}"));
        hint(error.kind.as_str()).into_iter().for_each(stderr::hint);
    }
    if let Some(Err(error)) = &answers.introducers {
        stderr::warning(&format!("the node didn't report its introducers: {error}"));
        hint(error.kind.as_str()).into_iter().for_each(stderr::hint);
    }
    Ok(Exit::Ok)
}

/// Queries a node. Only `whoami` must succeed, since non-members are refused the rest.
async fn ask(client: Client, node: EndpointAddr, wants_names: bool) -> Result<Answers, AskError> {
    let session = client.connect(node.clone()).await?;
    let mut whoami = session.whoami().await?;
    let own = whoami.about.iter_mut().map(|about| &mut about.announcement);
    if let Err(error) = session.complete_tags(own.collect()).await {
        stderr::warning(&format!("the node didn't report all its tags: {error}"));
    }
    let status = session.status().await;
    let introducers = match &status {
        Ok(_) => Some(session.introducers().await),
        Err(_) => None,
    };
    let wants_names = wants_names && status.is_ok();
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
