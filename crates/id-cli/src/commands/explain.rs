//! `explain`: a node's knowledge of one peer.

use std::{
    io::{IsTerminal, stdout},
    time::SystemTime,
};

use anyhow::Result;
use id_client::{
    AskError, Client,
    id_proto::{
        PeerState,
        iroh_base::{EndpointAddr, PublicKey},
    },
};

use crate::{
    cli::ExplainArgs,
    commands::ask_first,
    context::CommandContext,
    exit::Exit,
    output::{
        explain::{Answer, ExplainDocument},
        fit,
    },
    settings::ExplainSettings,
    stderr,
};

pub(crate) async fn run(args: ExplainArgs, ctx: &CommandContext) -> Result<Exit> {
    let ExplainSettings { peer, is_revoked, ask } = ExplainSettings::new(&args, &ctx.local())?;
    let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint).with_network(ask.network.clone()).with_timeout(ask.timeout);
    let mut answer = ask_first(&ask.nodes, |node| explain(client.clone(), node, peer)).await?;
    // The node may never have met the peer.
    if is_revoked && answer.state.is_none() {
        answer.state = Some((PeerState::Revoked, None));
    }
    let document = ExplainDocument::new(&answer, SystemTime::now());
    if args.json {
        document.render_json(&mut stdout().lock())?;
        return Ok(Exit::Ok);
    }
    // Scripts get all fields.
    let wants_all = ctx.is_verbose || !stdout().is_terminal();
    let mut text = Vec::new();
    if wants_all {
        document.render_text(&mut text)?
    } else {
        document.render_summary(&mut text)?
    }
    fit::print(&text, fit::value_column)?;
    if !wants_all {
        stderr::note("-v adds the peer's source, introducer and rate limit");
    }
    Ok(Exit::Ok)
}

async fn explain(client: Client, node: EndpointAddr, peer: PublicKey) -> Result<Answer, AskError> {
    let session = client.connect(node).await?;
    let explanation = session.explain(peer).await?;
    // The explanation is useful without the states, which a busy node may refuse.
    let states = session.states().await.unwrap_or_default();
    let stated = states.into_iter().find(|it| it.entry.announcement.node_id == peer);
    let state = match stated {
        Some(it) => Some((it.state, Some(it.gone_for))),
        None => explanation.is_listed.then_some((PeerState::Here, None)),
    };
    Ok(Answer { by: session.remote_id(), route: session.route(), explanation, state })
}
